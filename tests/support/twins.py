"""Compares an engine with Redis Stack: with a running one, or with its recorded replies."""

import math
import random
from pathlib import Path

import pytest

from gossamer.rdb.crc64 import crc64
from support.cases import seeds
from support.in_process.engines import new_client
from support.servers import wait_until
from support.stack import StackProcess


def is_close(ours, theirs):
    """Whether two replies differ only in the rounding of doubles."""
    if ours == theirs or ours.kind != theirs.kind:
        return ours == theirs
    if isinstance(ours.value, list):
        return len(ours.items()) == len(theirs.items()) and all(
            map(is_close, ours.items(), theirs.items(), strict=True)
        )
    try:
        return ours.kind != b":" and math.isclose(float(ours.value), float(theirs.value), abs_tol=1e-9)
    except TypeError, ValueError:
        return False


class Twins:
    def __init__(self, connection, protocol):
        self.ours, self.theirs = new_client(), connection
        self.history = []
        for side in (self.ours, self.theirs):
            side.call("HELLO", protocol)
            side.call("FLUSHALL")

    def both(self, *argv):
        self.history.append(" ".join(map(str, argv))[:200])
        return self.ours.call(*argv), self.theirs.call(*argv)

    def same(self, line):
        ours, theirs = self.both(*line.split())
        if not is_close(ours, theirs):
            raise AssertionError(f"{'; '.join(self.history[-5:])}\n{ours.plain()}\n{theirs.plain()}")
        return ours

    def exchange(self, key):
        """Each side continues with the other's value."""
        ours, theirs = self.both("DUMP", key)
        if not ours.is_null:
            assert self.ours.answer("RESTORE", key, 0, theirs.value, "REPLACE") == b"OK"
            assert self.theirs.call("RESTORE", key, 0, ours.value, "REPLACE").value == b"OK"


def check_replication(primary, replica, writes, reads):
    """Half of the writes reach the replica in a snapshot, the others as commands."""
    with primary.client(3) as first, replica.client(3) as second:

        def catch_up(mark):
            first.call("SET", "mark", mark)
            wait_until(lambda: second.call("GET", "mark").value == mark, 60, "the replica catches up")

        first.call("FLUSHALL")
        second.call("FLUSHALL")
        first.call("CONFIG", "SET", "repl-diskless-sync-delay", 0, "repl-diskless-sync", "no")
        first.pipeline(line.split() for line in writes[: len(writes) // 2])
        second.call("REPLICAOF", "127.0.0.1", primary.port)
        try:
            catch_up(b"snapshot")
            replies = first.pipeline(line.split() for line in writes[len(writes) // 2 :])
            assert not [reply for reply in replies if reply.is_error and b"replica" in reply.raw]
            catch_up(b"stream")
            for line in reads:
                expected, found = first.call(*line.split()), second.call(*line.split())
                assert not expected.is_error and is_close(found, expected), (
                    line,
                    found.plain(),
                    expected.plain(),
                )
        finally:
            second.call("REPLICAOF", "NO", "ONE")


@pytest.fixture(scope="module")
def stack():
    with StackProcess() as server:
        yield server


@pytest.fixture
def twins(stack, seed):
    with stack.client() as connection:
        yield Twins(connection, 2 + seed % 2)


@pytest.fixture(params=seeds(4, 40))
def seed(request):
    return request.param


def spelled(reply):
    return repr(reply.raw.replace(b"\r\n", b" ").strip())[2:-1]


def recording(name):
    path = Path(__file__).parents[1] / f"data/modules/{name}-replies.txt"
    return [line.split(" => ") for line in path.read_text().splitlines()]


def check_recording(name, protocol):
    """Each line is `command => RESP2 reply [=> RESP3 reply]`.

    At a DUMP, the engine continues with Redis's value.
    """
    client = new_client()
    client.call("HELLO", protocol)
    for command, *replies in recording(name):
        if command.startswith("DUMP "):
            assert client.answer("RESTORE", command[5:], 0, bytes.fromhex(replies[0]), "REPLACE") == b"OK"
        else:
            assert spelled(client.call(*command.split())) == replies[0 if protocol == 2 else -1], command


def run(client, script):
    """Run commands that semicolons separate, and return the last answer. Only that one may be an error."""
    *setup, last = script.split(";")
    for line in setup:
        assert not client.call(*line.split()).is_error, line
    return client.answer(*last.split())


def check_damage(client, key, uses):
    """A payload with a changed byte is refused, or gives a value that works and can be saved and loaded."""
    rng = random.Random(1)
    original = client.answer("DUMP", key)[:-8]
    refused = 0
    for position in range(10, len(original) - 2):
        body = bytearray(original)
        body[position] = rng.choice([0, 63, 255, body[position] ^ 1 << rng.randrange(8)])
        payload = bytes(body) + crc64(bytes(body)).to_bytes(8, "little")
        if client.call("RESTORE", key, 0, payload, "REPLACE").is_error:
            refused += 1
            continue
        for line in uses.split(";"):
            client.call(*line.split())  # raises on an internal error
        assert client.answer("RESTORE", key, 0, client.answer("DUMP", key), "REPLACE") == b"OK", position
    assert refused >= 5


def check_extreme_arguments(name):
    """No recorded command has an internal error when it is cut short or one of its numbers is extreme."""
    client = new_client()
    for command, *_ in recording(name):
        words = command.split()[:12]
        client.call(*words)
        for at in range(2, len(words)):
            client.call(*words[:at])
            for extreme in (2**63 - 1, -(2**63), "1e308", "5e-324") if words[at][-1].isdigit() else ():
                client.call(*words[:at], extreme, *words[at + 1 :])
                client.call(words[0], "new", *words[2:at], extreme, *words[at + 1 :])
                client.call("COPY", "new", "copy", "REPLACE")
                client.call("DEL", "new")
