"""A real server: what a fork copies, what `used_memory` reports, what is returned; long replies without a copy."""

import random
import re
import sys
from pathlib import Path

import pytest

from bench.footprint import kernel_figure
from gossamer.base.build import compiled
from gossamer.resp.requests import request_bytes
from support.sanitizer import SANITIZED
from support.servers import start_gossamer, wait_until

pytestmark = pytest.mark.processes

KEYS = 12_000  # about 100 MB: some 10 MB stay with CPython however much was freed
WRITES = {
    "strings": lambda n, value: ("SET", n, value * 20),
    "hashes with long values": lambda n, value: ("HSET", n, "a", value * 10, "b", value * 10),
    "large hashes": lambda n, value: (
        "HSET",
        n % 10,
        *(word for i in range(20) for word in (20 * n + i, value)),
    ),
    "large sorted sets": lambda n, value: (
        "ZADD",
        n % 10,
        *(word for i in range(10) for word in (i, b"%d" % (10 * n + i) + value)),
    ),
    "large lists": lambda n, value: ("RPUSH", n % 10, *[value] * 20),
    "large streams": lambda n, value: ("XADD", n % 10, "*", "f", value * 20),
}
# Interpreted code counts references to whatever is outside the arena.
SHAPES = list(WRITES) if compiled() else list(WRITES)[:2]


def figure(client, name: str) -> int:
    return int(client.info()[name])


@pytest.mark.sample(1)
@pytest.mark.skipif(sys.platform != "linux" or SANITIZED, reason="measures Linux and its allocator")
@pytest.mark.parametrize("shape", SHAPES)
def test_data_is_counted_shared_with_a_child_and_returned(shape: str) -> None:
    value = random.Random(0).randbytes(400)
    with (
        start_gossamer("redis:7.2", "--rdbcompression", "no", "--slowlog-log-slower-than", "1000") as server,
        server.client(timeout_s=120) as client,
    ):

        def copied_by_a_save() -> int:
            client.call("BGSAVE")
            wait_until(lambda: figure(client, "rdb_bgsave_in_progress") == 0, 120, "the save")
            return figure(client, "rdb_last_cow_size")

        def resident() -> int:
            return kernel_figure(server.pid, "Anonymous")

        copied_when_empty, empty = copied_by_a_save(), resident()
        for first in range(0, KEYS, 40):
            replies = client.pipeline([WRITES[shape](number, value) for number in range(first, first + 40)])
            assert not any(reply.is_error for reply in replies)
        growth = resident() - empty
        assert figure(client, "used_memory") == pytest.approx(growth, rel=0.15)
        assert copied_by_a_save() - copied_when_empty < 0.1 * growth
        client.call("FLUSHALL")
        if shape == "strings":
            client.call("MEMORY", "PURGE")
            assert resident() - empty < 0.2 * growth
        wait_until(lambda: resident() - empty < 0.2 * growth, 60, "the return of memory")


def peak_bytes(server) -> int:
    return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{server.pid}/status").read_text())[0]) * 1024


def fill_with_lists(client, value: bytes) -> None:
    for first in range(0, 30_000, 100):
        client.pipeline([("RPUSH", number, value) for number in range(first, first + 100)])


@pytest.mark.sample(1)
@pytest.mark.skipif(sys.platform != "linux" or SANITIZED, reason="measures Linux and its allocator")
@pytest.mark.parametrize("diskless_load", ["disabled", "flush-before-load"])
def test_a_full_sync_and_a_reload_need_no_room_for_the_data_that_they_replace(diskless_load: str) -> None:
    options = ("--repl-diskless-sync-delay", "0", "--repl-diskless-load", diskless_load)
    timeout_s = 120 if compiled() else 600  # interpreted, these 90 MB take half a minute of CPU time
    with (
        start_gossamer("valkey:9.1", *options) as primary,
        start_gossamer("valkey:9.1", *options, "--safe-start-guard", "no") as replica,
        primary.client(timeout_s=timeout_s) as writer,
        replica.client(timeout_s=timeout_s) as client,
    ):
        fill_with_lists(writer, b"new" * 1000)
        fill_with_lists(client, b"old" * 1000)
        limit = peak_bytes(replica) + figure(client, "used_memory") // 4
        client.call("REPLICAOF", "127.0.0.1", primary.port)
        wait_until(lambda: client.info()["master_link_status"] == "up", timeout_s, "the full sync")
        assert peak_bytes(replica) < limit
        assert not client.call("DEBUG", "RELOAD").is_error
        assert peak_bytes(replica) < limit
        assert client.call("DEBUG", "DIGEST").plain() == writer.call("DEBUG", "DIGEST").plain()


@pytest.mark.skipif(sys.platform != "linux" or SANITIZED, reason="measures Linux and its allocator")
def test_an_aof_with_a_flush_needs_no_room_for_the_flushed_data() -> None:
    with (
        start_gossamer("redis:7.2", "--appendonly", "yes", "--auto-aof-rewrite-percentage", "0") as server,
        server.client(timeout_s=120) as client,
    ):
        fill_with_lists(client, b"old" * 1000)
        limit = peak_bytes(server) + figure(client, "used_memory") // 4
        client.pipeline([("FLUSHALL",), ("MEMORY", "PURGE")])
        fill_with_lists(client, b"new" * 1000)
        digest = client.call("DEBUG", "DIGEST").plain()
        Path(f"/proc/{server.pid}/clear_refs").write_text("5")  # resets the peak
        assert not client.call("DEBUG", "LOADAOF").is_error
        assert peak_bytes(server) < limit
        assert client.call("DEBUG", "DIGEST").plain() == digest


CHURN = {
    "a new string": [("SETRANGE", "k", 20_000_000, "x"), ("DEL", "k")],
    "a grown string": [("SETRANGE", "k", 40_000, "x"), ("SETRANGE", "k", 20_000_000, "x"), ("DEL", "k")],
    "a hash": [
        ("EVAL", "for i = 1, 2000 do redis.call('HSET', 'k', i, ARGV[1]) end", 0, "x" * 10_000),
        ("DEL", "k"),
    ],
    "a database": [("DEBUG", "POPULATE", 2000, "k", 10_000), ("FLUSHALL",)],
}


@pytest.mark.sample(1)
@pytest.mark.skipif(sys.platform != "linux" or SANITIZED, reason="measures Linux and its allocator")
@pytest.mark.parametrize("shape", CHURN)
def test_deleted_data_neither_piles_up_nor_stays_resident(shape: str, all_cases: bool) -> None:
    with start_gossamer("redis:7.2") as server, server.client(timeout_s=120) as client:
        empty = kernel_figure(server.pid, "Anonymous")
        for _ in range(100 if all_cases else 30):  # 20 MB each
            assert not any(reply.is_error for reply in client.pipeline(CHURN[shape]))
        assert peak_bytes(server) < 250_000_000
        wait_until(
            lambda: kernel_figure(server.pid, "Anonymous") < empty + 20_000_000, 60, "the return of memory"
        )


SPARSE = {
    "hashes of a few KB": (
        lambda n, value: ("HSET", n, "a", value * 10, "b", value * 10),
        lambda n: ("HDEL", n, "a", "b") if n % 2 else ("HSET", n, "a", "short"),
    ),
    "short strings": (
        lambda n, value: ("MSET", *(word for i in range(100) for word in (100 * n + i, value[:70]))),
        lambda n: ("DEL", *range(100 * n + 25, 100 * n + 100)),
    ),
    "sets": (
        lambda n, value: ("SADD", n % 600, *(b"%d" % (100 * n + i) + value[:70] for i in range(100))),
        lambda n: ("DEL", n % 600) if n % 4 else ("PING",),
    ),
}


defragments = pytest.mark.skipif(
    sys.platform != "linux" or SANITIZED or not compiled(),
    reason="measures Linux and its allocator, which interpreted code leaves to CPython",
)


@pytest.mark.sample(1)
@defragments
@pytest.mark.parametrize("shape", SPARSE)
def test_holes_that_deleted_data_leaves_are_returned(shape: str) -> None:
    write, remove = SPARSE[shape]
    value = random.Random(0).randbytes(400)
    with start_gossamer("redis:7.2") as server, server.client(timeout_s=120) as client:

        def waste() -> int:
            return kernel_figure(server.pid, "Anonymous") - figure(client, "used_memory") - empty

        empty = kernel_figure(server.pid, "Anonymous")
        used = []
        for request in (lambda n: write(n, value), remove):
            for first in range(0, KEYS, 40):
                replies = client.pipeline([request(number) for number in range(first, first + 40)])
                assert not any(reply.is_error for reply in replies)
            used.append(figure(client, "used_memory"))
        freed = used[0] - used[1]
        assert freed > 60 << 20
        wait_until(lambda: waste() < 0.2 * freed, 120, "the return of memory")


@defragments
def test_holes_that_open_during_a_pass_are_returned() -> None:
    write, remove = SPARSE["sets"]
    value = random.Random(0).randbytes(400)
    with start_gossamer("redis:7.2") as server, server.client(timeout_s=120) as client:
        empty = kernel_figure(server.pid, "Anonymous")
        for first in range(0, KEYS, 40):
            client.pipeline([write(number, value) for number in range(first, first + 40)])
        wait_until(lambda: not figure(client, "active_defrag_running"), 120, "the end of a pass")
        full = figure(client, "used_memory")
        client.call("CONFIG", "SET", "active-defrag-cycle-max", 1)
        misses = figure(client, "active_defrag_misses")
        client.pipeline([remove(number) for number in range(80)])
        wait_until(lambda: figure(client, "active_defrag_misses") > misses, 120, "a pass that has counted")
        client.pipeline([*map(remove, range(600)), ("CONFIG", "SET", "active-defrag-cycle-max", 25)])
        used = figure(client, "used_memory")
        wait_until(
            lambda: kernel_figure(server.pid, "Anonymous") - empty - used < 0.2 * (full - used),
            60,
            "the return of memory",
        )


def test_long_replies_keep_their_place_and_content_while_the_key_changes() -> None:
    values = [random.Random(size).randbytes(size) for size in (32767, 32768, 100_000, 6_000_000, 6_000_000)]
    lines = (b"GET k", b"SETRANGE k 0 changed", b"PING")
    with start_gossamer("redis:7.2") as server, server.client(timeout_s=120) as client:
        for value in values:  # nothing is read until all is sent, so the later replies have to wait
            client.socket.sendall(
                request_bytes([b"SET", b"k", value])
                + b"MULTI\nGET k\nEXEC\nCLIENT REPLY SKIP\nGET k\n"
                + b"\n".join(lines)
                + b"\n"
            )
        for value in values:
            assert [client.read().plain() for _ in range(7)] == [
                b"OK",
                b"OK",
                b"QUEUED",
                [value],
                value,
                len(value),
                b"PONG",
            ]
