"""A hostile or broken primary does not crash its replica, which then follows the next correct one."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from fuzz.hostile_campaign import MODES as CAMPAIGN_MODES
from fuzz.hostile_campaign import Campaign
from support.samples.small_snapshot import snapshot
from support.servers import ServerProcess, wait_until
from support.systems.scripted_primary import REPLICATION_ID, ScriptedPrimary, full_answer, stream_of

pytestmark = pytest.mark.processes

MODES = ["disabled", "on-empty-db", "swapdb"]
UNPRINTABLE = b"\xff" * 40


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def follows(stack: ExitStack, primary: ScriptedPrimary, *options: str) -> ServerProcess:
    words = ["--replicaof", f"127.0.0.1 {primary.port}", "--databases", "4", *options]
    return stack.enter_context(ServerProcess("gossamer", words))


def serve_well(primary: ScriptedPrimary, replica: ServerProcess) -> None:
    """Finally act as a correct primary; the replica then has its data."""
    while True:
        try:
            primary.await_psync()
            break
        except ConnectionError:
            continue
    told = stream_of(("SELECT", 3), ("SET", "k", "v"))
    primary.send_raw(full_answer(snapshot(2), 500) + told)
    primary.await_acknowledgement(500 + len(told))
    with replica.client() as client:
        assert client.call("DBSIZE").plain() == 2
        client.call("SELECT", "3")
        assert client.call("GET", "k").plain() == b"v"


def test_none_of_a_hundred_bad_replies_crashes_a_replica() -> None:
    """A small part of what `make campaign NAME=hostile` tries."""
    with Campaign(4, list(CAMPAIGN_MODES)) as campaign:
        campaign.run(0, 100)
        assert campaign.counts["synchronisations"] > 80
        assert campaign.counts["honest synchronisations"] == 4


NEWER = snapshot(2000).replace(b"REDIS0011", b"REDIS0099")
DAMAGED = snapshot(1) + b"\xf4" * 200_000
LIBRARY = b"#!lua name=broken\nthis is no Lua"


@pytest.mark.sample(6)
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize(
    "snapshot_sent", [NEWER, DAMAGED, b"", b"\n" * 300], ids=["newer", "damaged", "none", "nothing"]
)
def test_a_snapshot_that_cannot_be_loaded_ends_nothing_but_the_attempt(
    stack: ExitStack, mode: str, snapshot_sent: bytes
) -> None:
    primary = stack.enter_context(ScriptedPrimary())
    replica = follows(stack, primary, "--repl-diskless-load", mode)
    primary.await_psync()
    half = len(snapshot_sent) // 2
    answer = full_answer(snapshot_sent)
    begun = len(answer) - half
    primary.send_raw(answer[:begun])
    wait_until(lambda: "sync: receiving" in replica.log_tail(), 60, "the beginning of the snapshot")
    with contextlib.suppress(OSError):  # it may have seen enough, and left
        primary.send_raw(answer[begun:])
    serve_well(primary, replica)


@pytest.mark.parametrize("mode", MODES)
def test_a_function_library_that_does_not_compile_ends_nothing_but_the_attempt(
    stack: ExitStack, mode: str
) -> None:
    """Beside the old data set the old functions stay as well."""
    primary = stack.enter_context(ScriptedPrimary())
    replica = follows(stack, primary, "--repl-diskless-load", mode)
    library = (
        "#!lua name=sound\nredis.register_function{function_name='f', callback=function() return 7 end, "
        "flags={'no-writes'}}"
    )
    primary.await_psync()
    told = stream_of(("FUNCTION", "LOAD", library), ("SET", "old", "1"))
    primary.send_raw(full_answer(snapshot(0)) + told)
    primary.await_acknowledgement(len(told))
    primary.await_psync()
    primary.send_raw(full_answer(snapshot(0, functions=(LIBRARY,)), 0, b"6" * 40))
    wait_until(lambda: "Failed trying to load" in replica.log_tail(), 60, "the refusal")
    with replica.client() as client:
        assert client.call("EXISTS", "old").plain() == 1
        assert client.call("FCALL_RO", "f", "0").plain() == 7
    serve_well(primary, replica)


LIES: dict[str, Callable[[], bytes]] = {
    "an id of no characters": lambda: b"+CONTINUE " + UNPRINTABLE + b"\r\n",
    "a history without a name": lambda: full_answer(snapshot(1), 0, UNPRINTABLE),
    "a database of 5,000 digits": lambda: full_answer(snapshot(1, {b"repl-stream-db": b"9" * 5000})),
    "a database that is not there": lambda: full_answer(snapshot(1, {b"repl-stream-db": b"4"})),
    "the end of all offsets": lambda: full_answer(snapshot(1), (1 << 63) - 1),
    "an error that is not text": lambda: b"-" + UNPRINTABLE + b"\r\n",
    "a stream that is none": lambda: full_answer(snapshot(1)) + b"*1\r\n$-7\r\n" + UNPRINTABLE,
    "a farewell within the stream": lambda: (
        full_answer(snapshot(1)) + stream_of(("QUIT",), ("SET", "k", "w"))
    ),
}


@pytest.mark.parametrize("lie", LIES)
def test_a_bad_reply_only_closes_the_connection(stack: ExitStack, lie: str) -> None:
    primary = stack.enter_context(ScriptedPrimary())
    replica = follows(stack, primary)
    primary.await_psync()
    primary.send_raw(LIES[lie]())
    serve_well(primary, replica)


def test_a_file_with_an_invalid_history_loads_without_one(stack: ExitStack, tmp_path: Path) -> None:
    nonsense = {b"repl-id": UNPRINTABLE, b"repl-offset": b"1e30", b"repl-stream-db": b"9" * 5000}
    (tmp_path / "dump.rdb").write_bytes(snapshot(3, nonsense))
    primary = stack.enter_context(ScriptedPrimary())
    words = ["--replicaof", f"127.0.0.1 {primary.port}", "--databases", "4"]
    replica = stack.enter_context(ServerProcess("gossamer", words, directory=tmp_path))
    assert primary.await_psync()[1] == b"?"
    with replica.client() as client:
        assert client.call("DBSIZE").plain() == 3
    primary.send_raw(full_answer(snapshot(1), 5) + stream_of(("SET", "k", "v")))
    wait_until(lambda: REPLICATION_ID.decode() in replica.log_tail(), 60, "the honest history")


@pytest.mark.parametrize("kind", ["gossamer", pytest.param("redis-server", marks=pytest.mark.peers)])
@pytest.mark.parametrize("source", ["203.0.113.7", "no such name", "..", "\udcff", "a" * 300])
def test_an_invalid_bind_source_address_is_not_retried(stack: ExitStack, kind: str, source: str) -> None:
    primary = stack.enter_context(ScriptedPrimary())
    words = ["--replicaof", f"127.0.0.1 {primary.port}", "--bind-source-addr", source]
    stack.enter_context(ServerProcess(kind, words))
    assert primary.await_psync()[0] == b"PSYNC"
