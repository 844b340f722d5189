"""Clients in every state, and whatever ends or changes a state: all combinations, beside a real server.

A scenario: a condition of the server (paused, a replica, or none), a client that enters two states one after the
other, an event that another client causes, and finally all clients are unblocked and send a PING. Each client
must have received, byte for byte, what it receives from the real server. As a program:

    PYTHONPATH=tests python -m campaigns.states --peer redis-server --scenarios 500 --seed 1

Owns: which states, events and conditions there are; how a scenario is played and compared.
tests/server/test_states.py plays scenarios within the test's own process, without a peer. The reasons to wait that no
real server has are in wait_pairs.py, whose scenarios this program plays first.

Invariants: scenarios depend on the seed alone; a difference is reported only if it recurs with longer timeouts.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import re
import select
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterator, Sequence

from campaigns import wait_pairs
from support.servers import CURRENT_PEERS, PEERS, ServerProcess, wait_until
from support.wire import WireClient

Words = tuple[str, ...]

END_OF_INPUT: Words = ("the subject closes its sending side",)

# What a client does to be in a state.
STATES: dict[str, Sequence[Words]] = {
    "idle": (),
    "waits for a list": [("BLPOP", "q", "0")],
    "waits to move": [("BLMOVE", "q", "d", "LEFT", "RIGHT", "0")],
    "waits for a sorted set": [("BZPOPMIN", "z", "0")],
    "waits for a stream": [("XREAD", "BLOCK", "0", "STREAMS", "s", "$")],
    "waits in a group": [
        ("XGROUP", "CREATE", "g", "g", "$", "MKSTREAM"),
        ("XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", "g", ">"),
    ],
    "waits for replicas": [("SET", "w", "1"), ("WAIT", "3", "0")],
    "waits for replicas' disks": [("SET", "w", "1"), ("WAITAOF", "0", "3", "0")],
    "waits to claim": [
        ("XGROUP", "CREATE", "g", "claims", "$", "MKSTREAM"),
        ("XREADGROUP", "GROUP", "claims", "c", "BLOCK", "0", "CLAIM", "600000", "STREAMS", "g", ">"),
    ],
    "waits for a host name": [("SET", "m", "v"), ("MIGRATE", "localhost", "1", "m", "0", "1000")],
    "tracks a stream and waits": [
        ("HELLO", "3"),
        ("CLIENT", "TRACKING", "ON", "OPTIN"),
        ("CLIENT", "CACHING", "YES"),
        ("XREAD", "BLOCK", "0", "STREAMS", "s", "0"),
    ],
    "queues": [("MULTI",), ("RPUSH", "q", "queued"), ("BLPOP", "nothing", "0"), ("GET", "k")],
    "watches": [("WATCH", "q", "k"), ("MULTI",), ("SET", "k", "watched")],
    "subscribed": [("SUBSCRIBE", "c"), ("PSUBSCRIBE", "c*")],
    "speaks RESP3": [("HELLO", "3")],
    "subscribed in RESP3": [("HELLO", "3"), ("SUBSCRIBE", "c")],
    "tracks": [("HELLO", "3"), ("CLIENT", "TRACKING", "ON"), ("GET", "k"), ("LLEN", "q")],
    "tracks prefixes": [("HELLO", "3"), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "q")],
    "monitors": [("MONITOR",)],
    "wants no replies": [("CLIENT", "REPLY", "OFF")],
    "skips a reply": [("CLIENT", "REPLY", "SKIP")],
    "writes": [("SET", "k", "mine")],
    "reads": [("GET", "k")],
}
# What only a server in a process of its own survives a test of.
SLOW_STATES: dict[str, Sequence[Words]] = {
    "runs a slow script": [("EVAL", "while true do end", "0")],
}
# A pause never shrinks, so that a short one would last a minute; and Redis 7.0 crashes when it unblocks a
# paused client.
SENSELESS = frozenset(
    ("writes paused", event)
    for event in (
        "all are paused for a moment",
        "unblocked",
        "unblocked with an error",
        "a transaction does several",
        "a list comes as writes are paused",
    )
)
LAST = frozenset(
    ("monitors", "runs a slow script")
)  # nothing that is asked behind them is answered as elsewhere
WRITING = frozenset(
    (
        "writes",
        "waits for replicas",
        "waits for replicas' disks",
        "waits in a group",
        "waits to claim",
        "waits for a host name",
    )
)
PAUSED_COMMANDS = frozenset(("RPUSH", "ZADD", "XADD", "SET", "DEL", "FLUSHALL", "SWAPDB", "PUBLISH", "EVAL"))
CONDITIONS: dict[str, Sequence[Words]] = {
    "": (),
    "writes paused": [("CLIENT", "PAUSE", "60000", "WRITE")],
    "a replica": [("REPLICAOF", "127.0.0.1", "1")],
}
# What another client does meanwhile; {id} is the subject's.
EVENTS: dict[str, Sequence[Words]] = {
    "the pause ends": [("CLIENT", "UNPAUSE")],
    "writes are paused": [("CLIENT", "PAUSE", "60000", "WRITE")],
    "all are paused for a moment": [("CLIENT", "PAUSE", "30")],
    "unblocked": [("CLIENT", "UNBLOCK", "{id}")],
    "unblocked with an error": [("CLIENT", "UNBLOCK", "{id}", "ERROR")],
    "killed": [("CLIENT", "KILL", "ID", "{id}")],
    "a list comes": [("RPUSH", "q", "a", "b")],
    "a sorted set comes": [("ZADD", "z", "1", "m")],
    "entries come": [("XADD", "s", "1-1", "f", "v"), ("XADD", "g", "1-1", "f", "v")],
    "another type comes": [("SET", "q", "v"), ("SET", "g", "v")],
    "the stream goes": [("DEL", "g")],
    "the key changes": [("SET", "k", "new")],
    "all is flushed": [("FLUSHALL",)],
    "databases are swapped": [("SELECT", "1"), ("RPUSH", "q", "other"), ("SWAPDB", "0", "1"), ("SELECT", "0")],
    "a message comes": [("PUBLISH", "c", "m")],
    "it becomes a replica": [("REPLICAOF", "127.0.0.1", "1")],
    "it becomes a primary": [("REPLICAOF", "NO", "ONE")],
    "a failover is asked for": [("FAILOVER",)],
    "a failover is called off": [("FAILOVER", "ABORT")],
    "a shutdown is called off": [("SHUTDOWN", "ABORT")],
    "replicas are missed": [("CONFIG", "SET", "min-replicas-to-write", "5")],
    "memory is full": [("CONFIG", "SET", "maxmemory", "1")],
    "rights are taken": [("ACL", "SETUSER", "default", "-blpop", "-get", "-exec")],
    "a transaction does several": [
        ("MULTI",), ("RPUSH", "q", "a"), ("CLIENT", "UNPAUSE"), ("CLIENT", "UNBLOCK", "{id}"), ("DEL", "g"), ("EXEC",),
    ],
    "a script does several": [("EVAL", "redis.call('RPUSH', 'q', 'a') redis.call('SET', 'k', 's') return 1", "0")],
    "entries come twice": [("XADD", "s", "1-1", "f", "v"), ("XADD", "s", "2-1", "f", "v")],
    "a list comes as writes are paused": [
        ("MULTI",), ("RPUSH", "q", "a"), ("CLIENT", "PAUSE", "60000", "WRITE"), ("EXEC",), ("LLEN", "q"),
        ("CLIENT", "UNBLOCK", "{id}"),
    ],
    "a list comes as replicas are missed": [
        ("MULTI",), ("RPUSH", "q", "a"), ("CONFIG", "SET", "min-replicas-to-write", "5"), ("EXEC",), ("LLEN", "q"),
    ],
    "a list comes as memory is full": [
        ("MULTI",), ("RPUSH", "q", "a", "b"), ("CONFIG", "SET", "maxmemory", "1"), ("EXEC",), ("LLEN", "q"),
    ],
    "a list comes as rights are taken": [("ACL", "SETUSER", "default", "-blpop"), ("RPUSH", "q", "a"), ("LLEN", "q")],
    "the input ends": [END_OF_INPUT, ("RPUSH", "q", "a", "b"), ("LLEN", "q")],
    "scripts are killed": [("SCRIPT", "KILL")],
}  # fmt: skip
# Where a replica is attached that takes nothing.
LAGGING_EVENTS: dict[str, Sequence[Words]] = {
    "a shutdown waits": [("SHUTDOWN",)],
    "a shutdown waits and is called off": [("SHUTDOWN",), ("!", "SHUTDOWN", "ABORT")],
    "a failover waits": [("FAILOVER",)],
    "a failover waits and is called off": [("FAILOVER",), ("!", "FAILOVER", "ABORT")],
    "a failover has too little time": [("FAILOVER", "TIMEOUT", "1")],
}
ENDING: Sequence[Words] = [
    ("SCRIPT", "KILL"), ("FAILOVER", "ABORT"), ("SHUTDOWN", "ABORT"), ("CLIENT", "UNPAUSE"), ("SCRIPT", "KILL"),
    ("REPLICAOF", "NO", "ONE"),
    ("CONFIG", "SET", "min-replicas-to-write", "0", "maxmemory", "0"), ("ACL", "SETUSER", "default", "+@all"),
]  # fmt: skip
# Each client resumes: blocked commands are served, and every client gets one more reply.
SERVING: Sequence[Words] = [
    ("DEL", "q", "z"), ("RPUSH", "q", "x", "y"), ("ZADD", "z", "2", "n"), ("CLIENT", "UNBLOCK", "{id}"),
    ("SCRIPT", "KILL"),
]  # fmt: skip


class Scenario:
    """One combination."""

    def __init__(self, condition: str, first: str, second: str, event: str) -> None:
        self.names = (condition, first, second, event)
        states = STATES | SLOW_STATES
        self.condition = CONDITIONS[condition]
        self.entering = [*states[first], *states[second]]
        self.event = (EVENTS | LAGGING_EVENTS)[event]

    def __str__(self) -> str:
        return " / ".join(name or "-" for name in self.names)


def all_pairs(
    rng: random.Random, states: Sequence[str], events: Sequence[str], conditions: Sequence[str]
) -> Iterator[Scenario]:
    """Every state with every event, in every condition; the other state of each scenario is drawn."""
    pairs = [(c, state, event) for c in conditions for state in states for event in events]
    rng.shuffle(pairs)
    for condition, state, event in pairs:
        if (condition, event) in SENSELESS:
            continue
        two = [state, rng.choice([other for other in states if other not in LAST])]
        rng.shuffle(two)
        two.sort(key=lambda name: name in LAST)
        if "tracks prefixes" in two and event == "databases are swapped":
            continue  # Redis 7.0 does not propagate that a list went to a blocked client
        if condition == "writes paused" and two[0] in WRITING and two[1] == "monitors":
            continue  # whether it sees what others had to wait with is up to chance
        if condition == "writes paused" and "waits for a host name" in two and is_paused_write(event):
            continue  # a known difference: the write runs while MIGRATE waits for DNS
        yield Scenario(condition, two[0], two[1], event)


def is_paused_write(event: str) -> bool:
    """Whether a pause holds back an event, which then resumes together with the subject."""
    return any(words[0] in PAUSED_COMMANDS for words in EVENTS.get(event, ()))


class Cast:
    """The clients of a scenario on one server: the subject, a second blocked client, and the one that causes the
    event.
    """

    def __init__(self, connect: Callable[[], WireClient], settle: Callable[[Cast], None]) -> None:
        self.settle = settle
        self.clients = [connect() for _ in range(4)]
        self.subject, self.beside, self.actor, self.other = self.clients
        self.heard: list[list[bytes]] = [[] for _ in self.clients]
        self.subject_id = str(self.subject.call("CLIENT", "ID").value)

    def do(self, client: WireClient, words: Words) -> None:
        if words == END_OF_INPUT:
            with contextlib.suppress(OSError):  # the server has closed it
                self.subject.socket.shutdown(socket.SHUT_WR)
            self.settle(self)
            return
        if words[0] == "!":  # sent by a client that is not blocked
            client, words = self.other, words[1:]
        client.send(*[word.replace("{id}", self.subject_id) for word in words])
        self.settle(self)

    def listen(self) -> bool:
        """Take what has come; whether anything has."""
        came = False
        for client, heard in zip(self.clients, self.heard, strict=True):
            replies = client.available()
            heard += [plain(reply.raw) for reply in replies]
            came = came or bool(replies)
        return came

    def play(self, scenario: Scenario) -> list[list[bytes]]:
        """What each client has received in the end."""
        for words in scenario.condition:
            self.do(self.actor, words)
        self.do(self.beside, ("BLPOP", "q", "0"))
        for words in scenario.entering:
            self.do(self.subject, words)
        for words in scenario.event:
            self.do(self.actor, words)
        for words in [*ENDING, *SERVING]:
            self.do(self.other, words)
        # Neither real server replies to a SHUTDOWN that was aborted: Redis 7.0 exits then.
        asked_for_shutdown = ("SHUTDOWN",) in scenario.event
        for client in self.clients[: 2 if asked_for_shutdown else 3]:
            if client is not self.subject or END_OF_INPUT not in scenario.event:
                self.do(client, ("PING",))
        return self.heard

    def close(self) -> None:
        for client in self.clients:
            client.close()


def plain(reply: bytes) -> bytes:
    """A reply without what differs from server to server: times, addresses, numbers of clients, versions."""
    if b"proto\r\n:3" in reply:
        return b"HELLO"
    reply = re.sub(rb"(KILL\.)(?:\.\.)? script: [^\r]*", rb"\1", reply)  # where it was killed
    return re.sub(rb"^\+\d+\.\d+ \[(\d+) [^\]]+\]", rb"+[\1]", reply)


# -- beside a real server ------------------------------------------------------------------------------------


COMPAT_OF_PEER = {peer: compat for compat, peer in (PEERS | CURRENT_PEERS).items()}
ONLY_ON = {
    "waits to claim": ["redis-server-8.8"],
    "waits for replicas' disks": [peer for peer in COMPAT_OF_PEER if peer != "redis-server"],
}


class PeerEnded(Exception):
    """The real server does not survive the scenario."""


class Stage:
    """One server process and, where asked for, a replica that takes nothing."""

    def __init__(self, kind: str, compat: str, lagging: bool) -> None:
        words = [
            "--busy-reply-threshold",
            "5",
            "--shutdown-timeout",
            "3600",
            "--repl-diskless-sync-delay",
            "0",
        ]
        words += ["--repl-timeout", "100000"]  # a replica that takes nothing stays
        if kind == "gossamer":
            words += ["--compat", compat]
        self.server = ServerProcess(kind, words)
        self.replica: ServerProcess | None = None
        self.patience = 1.0
        if lagging:
            follow = ["--replicaof", f"127.0.0.1 {self.server.port}"]
            self.replica = ServerProcess((PEERS | CURRENT_PEERS)[compat], follow)
            with self.server.client() as client:
                wait_until(lambda: client.call("WAIT", "1", "100").value == 1, 30, "the replica")
                client.call("SET", "x", "x")
                wait_until(lambda: client.call("WAIT", "1", "100").value == 1, 30, "the replica")
            self.replica.process.send_signal(signal.SIGSTOP)  # type: ignore[union-attr]

    def settle(self, cast: Cast) -> None:
        """Until nothing more comes: a little longer before the first answer than after it."""
        quiet_s = 0.02 * self.patience
        while select.select([c.socket for c in cast.clients if not c.closed_by_server], [], [], quiet_s)[0]:
            cast.listen()
            quiet_s = 0.002 * self.patience

    def play(self, scenario: Scenario, patience: float) -> list[list[bytes]]:
        self.patience = patience
        if self.replica is not None:
            with self.server.client() as client:
                client.call("RPUSH", "lag", "x")  # which the replica does not take
        cast = Cast(self.server.client, self.settle)
        try:
            return cast.play(scenario)
        finally:
            cast.close()
            try:
                with self.server.client() as client:
                    for words in [*ENDING, ("FLUSHALL",)]:
                        client.call(*words)
            except OSError:
                if self.server.kind == "gossamer":
                    raise AssertionError(f"{scenario} ended it:\n{self.server.log_tail()}") from None
                raise PeerEnded(self.server.log_tail()) from None

    def stop(self) -> None:
        if self.replica is not None:
            self.replica.crash()
            self.replica.stop()
        self.server.stop()


def without_known_difference(scenario: Scenario, heard: list[list[bytes]]) -> list[list[bytes]]:
    """A real server's MONITOR shows a blocked command again if a pause has postponed it (compatibility.md).

    The second client has blocked before the subject began to monitor, so such a line can only be the repetition.
    """
    if scenario.names[-1] != "a list comes as writes are paused":
        return heard
    subject, *others = heard
    return [[reply for reply in subject if reply != b'+[0] "BLPOP" "q" "0"\r\n'], *others]


def compare(peer: str, scenarios: Sequence[Scenario], lagging: bool) -> int:
    """Play the scenarios on both; the number of those that differ."""
    compat = COMPAT_OF_PEER[peer]
    differing = 0
    with contextlib.ExitStack() as stack:
        stages = [Stage(kind, compat, lagging) for kind in ("gossamer", peer)]
        for stage in stages:
            stack.callback(stage.stop)
        for number, scenario in enumerate(scenarios):
            for patience in (1.0, 10.0):
                ours = stages[0].play(scenario, patience)
                try:
                    theirs = without_known_difference(scenario, stages[1].play(scenario, patience))
                except PeerEnded:
                    stages[1].stop()
                    print(f"{number}: {scenario}: {peer} does not survive it")
                    stages[1] = Stage(peer, compat, lagging)
                    stack.callback(stages[1].stop)
                    break
                if ours == theirs:
                    break
            else:
                differing += 1
                print(f"{number}: {scenario}")
                for name, mine, real in zip(
                    ("subject", "beside", "actor", "other"), ours, theirs, strict=True
                ):
                    if mine != real:
                        print(f"    {name}\n      gossamer: {mine}\n      {peer}: {real}")
                sys.stdout.flush()
        if "A bug" in stages[0].server.log_tail(10**9):
            print(stages[0].server.log_tail())
            differing += 1
    return differing


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--peer", default="redis-server", choices=COMPAT_OF_PEER)
    parser.add_argument("--only", default="", help="the scenarios whose names match this regular expression")
    parser.add_argument("--scenarios", "--scenes", type=int, default=10**9, help="so many at most")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    rng = random.Random(options.seed)
    states = [each for each in (*STATES, *SLOW_STATES) if options.peer in ONLY_ON.get(each, COMPAT_OF_PEER)]

    def chosen(events: Sequence[str], conditions: Sequence[str]) -> list[Scenario]:
        scenarios = all_pairs(rng, states, events, conditions)
        return [each for each in scenarios if re.search(options.only, str(each))][: options.scenarios]

    plain_scenarios = chosen(list(EVENTS), list(CONDITIONS))
    lagging_scenarios = chosen(list(LAGGING_EVENTS), ["", "writes paused"])
    started = time.monotonic()
    if not options.only:
        with contextlib.closing(wait_pairs.Stage()) as stage:
            wait_pairs.play_all(stage, wait_pairs.all_scenarios())
    differing = compare(options.peer, plain_scenarios, False) + compare(options.peer, lagging_scenarios, True)
    count = len(plain_scenarios) + len(lagging_scenarios)
    print(
        f"{count} scenarios beside {options.peer} in {time.monotonic() - started:.0f} s, {differing} differ"
    )
    return 1 if differing else 0


if __name__ == "__main__":
    sys.exit(main())
