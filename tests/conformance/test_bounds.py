"""The least and the greatest value of every directive that is a number: set while the server runs, and at its start.

The list of directives drives both. The real server is asked the same; and afterwards both have to serve as before.
"""

from __future__ import annotations

import pytest

from gossamer.base.compat import REDIS_70
from gossamer.config.directives import directives_of
from gossamer.config.kinds import (
    IMMUTABLE,
    INT_MAX,
    LONG_MAX,
    ULONG_MAX,
    MemoryOrPercent,
    Number,
    Octal,
)
from support.servers import ServerAbsent, ServerProcess

pytestmark = pytest.mark.peers

# The peer has none of these.
OURS = (
    "rdb-version",
    "commandlog-",
    "cluster-databases",
    "cluster-voters",
    "allowed-peers",
    "safe-start-",
    "quorum-",
    "group-",
    "repl-backlog-disk-size",
)
# What would end the conversation, not the server: no more clients, no writes, other ports.
NOT_HERE = {"port", "tls-port", "cluster-port", "maxclients", "min-replicas-to-write"}
# What the peer cannot start with on every machine: memory for so many databases, so many threads.
NOT_AT_THE_START = {"databases", "io-threads", "socket-mark-id", "tcp-backlog"}
COMMANDS = """SET a 1000000|APPEND a x|HSET h a b c d|RPUSH l 1 2 3 a|SADD s 1 2|SADD s a|ZADD z 1 a 2 b|XADD x 1-1 a b
PFADD p a b|SETRANGE a 20 x|EXPIRE a 100|CLIENT NO-EVICT on|EVAL redis.call('set','b','c') 0|GET b|DBSIZE|SLOWLOG GET 0
LATENCY RESET nothing|OBJECT FREQ a|SUBSCRIBE c|UNSUBSCRIBE c|FLUSHALL""".replace("\n", "|").split("|")


def numbers() -> list[Number]:
    return [
        directive
        for directive in directives_of(REDIS_70)
        if isinstance(directive, Number)
        and directive.name not in NOT_HERE
        and not directive.name.startswith(OURS)
    ]


def spelled(directive: Number, value: int) -> str:
    return f"{value:o}" if isinstance(directive, Octal) else str(value)


def conversation(server: ServerProcess) -> list[bytes]:
    """The replies that a new client gets."""
    with server.client() as client:
        return [client.call(*line.split(" ")).raw for line in COMMANDS]


def pair(*arguments: str) -> tuple[ServerProcess, ServerProcess]:
    try:
        theirs = ServerProcess("redis-server", arguments)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    return ServerProcess("gossamer", ["--compat", "redis:7.0", *arguments]), theirs


def test_a_running_server_accepts_the_bounds_of_every_directive_and_keeps_serving() -> None:
    ours, theirs = pair()
    different = []
    with ours, theirs, ours.client() as our_client, theirs.client() as their_client:
        for directive in numbers():
            if directive.flags & IMMUTABLE:
                continue
            for value in (directive.low - 1, directive.low, directive.high, directive.high + 1):
                if value > (LONG_MAX if isinstance(directive, MemoryOrPercent) else ULONG_MAX):
                    continue  # a size that the peer wraps round
                word = spelled(directive, value)
                heard = []
                for server, client in ((ours, our_client), (theirs, their_client)):
                    replies = [client.call("CONFIG", "SET", directive.name, word).raw]
                    replies.append(client.call("CONFIG", "GET", directive.name).raw)
                    heard.append(replies + conversation(server))
                    default = directive.spell(directive.default)
                    assert client.call("CONFIG", "SET", directive.name, default).raw == b"+OK\r\n", (
                        directive.name
                    )
                if heard[0] != heard[1]:
                    different.append(
                        (
                            directive.name,
                            word,
                            *[pair for pair in zip(*heard, strict=True) if len(set(pair)) > 1],
                        )
                    )
        assert different == []
        assert "A bug in" not in ours.log_tail(100_000)


@pytest.mark.timing  # the bounds include the shortest node timeout
@pytest.mark.parametrize("bound", ["low", "high"])
def test_a_server_starts_with_all_directives_at_their_bounds(bound: str) -> None:
    arguments = []
    for directive in numbers():
        if directive.name not in NOT_AT_THE_START:
            arguments += [f"--{directive.name}", spelled(directive, getattr(directive, bound))]
    ours, theirs = pair(*arguments)
    with ours, theirs:
        assert conversation(ours) == conversation(theirs)
        values = []
        for server in (ours, theirs):
            with server.client() as client:
                shown = [
                    each.name for each in numbers() if each.name != "repl-backlog-size"
                ]  # ours is raised
                values.append([client.call("CONFIG", "GET", name).raw for name in shown])
        assert values[0] == values[1]
        assert "A bug in" not in ours.log_tail(100_000)


GREATEST = {
    "client-output-buffer-limit": " ".join(
        f"{name} {ULONG_MAX} {ULONG_MAX} {INT_MAX}" for name in ("normal", "replica", "pubsub")
    ),
    "save": f"{LONG_MAX} {INT_MAX}",
    "oom-score-adj-values": "2000 2000 2000",
}


def test_the_maxima_of_directives_with_several_numbers_are_accepted_in_file_and_command() -> None:
    arguments = []
    for name, words in GREATEST.items():
        arguments += [f"--{name}", *words.split(" ")]
    first, at_start = pair(), pair(*arguments)
    with first[0], first[1], at_start[0], at_start[1]:
        heard = []
        for server in (*first, *at_start):
            with server.client() as client:
                for name, words in GREATEST.items():
                    if server in first:
                        assert client.call("CONFIG", "SET", name, words).raw == b"+OK\r\n"
                heard.append([client.call("CONFIG", "GET", name).raw for name in GREATEST])
            heard[-1] += conversation(server)
        assert heard == [heard[1]] * 4
