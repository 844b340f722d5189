"""JSON beside Redis Stack: random commands, dumps and replication."""

import random

import pytest

from support.in_process.engines import new_client
from support.samples import random_json
from support.servers import start_gossamer, wait_until
from support.stack import StackProcess

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def stack():
    with StackProcess(["--repl-diskless-sync-delay", "0"]) as server:
        yield server


@pytest.mark.parametrize("protocol", [2, 3])
def test_random_commands_and_dumps_agree(stack, protocol):
    ours = new_client()
    ours.call("HELLO", protocol)
    with stack.client(protocol) as theirs:
        for seed in range(200):
            rng = random.Random(2 * seed + protocol)
            large = seed % 5 == 0
            commands = [["FLUSHALL"], ["JSON.SET", "k", "$", random_json.text(rng, 3, large)]]
            for _ in range(10):
                commands += [random_json.command(rng, large, unrestricted=False), ["JSON.GET", "k"]]
            for argv, reply in zip(commands, theirs.pipeline(commands), strict=True):
                expected = reply.raw.decode(
                    "latin-1" if reply.is_error else "utf-8"
                )  # as Redis encodes errors
                assert ours.call(*argv).raw.decode() == expected, (seed, argv)
            for source, target in [(ours, theirs), (theirs, ours)] * ours.answer("EXISTS", "k"):
                target.call("RESTORE", "copy", 0, source.call("DUMP", "k").value)
                assert target.call("JSON.GET", "copy") == source.call("JSON.GET", "k")


def test_a_replica_of_redis_follows_it(stack):
    rng = random.Random(1)
    with stack.client() as primary, start_gossamer("redis:7.4") as server, server.client() as replica:
        primary.call("JSON.SET", "k", "$", random_json.text(rng, 3, True))
        replica.call("REPLICAOF", "127.0.0.1", stack.port)
        wait_until(lambda: replica.call("EXISTS", "k").value == 1, 60, "the full sync")
        primary.pipeline(random_json.command(rng, unrestricted=False) for _ in range(30))
        primary.call("JSON.SET", "last", "$", '{"a":1} ignored')
        wait_until(lambda: replica.call("JSON.GET", "last").value == b'{"a":1}', 60, "the last write")
        assert replica.call("JSON.GET", "k") == primary.call("JSON.GET", "k")


def test_a_stack_replica_follows_the_writes_that_it_would_get_wrong():
    with (
        start_gossamer("redis:7.4", "--repl-diskless-sync-delay", "0") as primary,
        StackProcess(["--replicaof", "127.0.0.1", str(primary.port)]) as replica,
        primary.client() as ours,
        replica.client() as theirs,
    ):
        wait_until(lambda: b"master_link_status:up" in theirs.call("INFO").raw)
        for seed in range(300):
            rng = random.Random(seed)
            commands = [["JSON.SET", "k", "$", random_json.text(rng, 3, False)], ["EXPIRE", "k", 9999]]
            commands += [random_json.command(rng) for _ in range(10)]
            assert ours.pipeline([*commands, ["WAIT", 1, 30_000]])[-1].value == 1
            reads = [["JSON.GET", "k"], ["PEXPIRETIME", "k"]]
            assert theirs.pipeline(reads) == ours.pipeline(reads), commands
