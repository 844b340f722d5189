"""Clients that append to lists and read them, and record every operation. No operation is ever repeated."""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections.abc import Sequence
from typing import Final

from campaigns.quorum.history import Append, Operation, Read
from campaigns.quorum.topologies import Member, Topology
from support.network.machines import SERVER_PORT
from support.network.namespaces import Machine
from support.wire import Argument, Reply, WireClient

OPERATIONS_A_SECOND: Final = 12  # of a client
APPENDS_A_KEY: Final = 40
REPLY_WITHIN_S: Final = 0.7
PATIENT_REPLY_WITHIN_S: Final = 5.0  # longer than an election
REDIRECTS_MAX: Final = 4


class Workload:
    """What all clients share. Each hash tag has one current list, which is replaced when it has grown."""

    def __init__(self, tags: Sequence[str]) -> None:
        self.tags = tags
        self.history: list[Operation] = []
        self.values = itertools.count(1)
        self.appends = dict.fromkeys(tags, 0)
        self.written_at = dict.fromkeys(tags, 0.0)  # when the last acknowledged append began
        self.last_errors: dict[str, bytes] = {}
        self.stopping = threading.Event()

    def longest_pause_s(self, since: float) -> float:
        """The longest time after `since` in which some tag had no append acknowledged, up to its latest one."""
        appends = [each for each in list(self.history) if isinstance(each, Append) and each.outcome == "ok"]
        pauses = [0.0]
        for tag in self.tags:
            times = [
                each.ended for each in appends if each.ended > since and each.key.startswith(f"{{{tag}}}")
            ]
            pauses += [later - earlier for earlier, later in itertools.pairwise([since, *sorted(times)])]
        return max(pauses)

    def key(self, tag: str, age: int = 0) -> str:
        return f"{{{tag}}}:{max(self.appends[tag] // APPENDS_A_KEY - age, 0)}"


class NotSent(Exception):
    """No connection could be made."""


class Client(threading.Thread):
    """Stays with a server until that refuses or is silent, so it meets deposed primaries.

    With `entry` it knows only that server, and waits through an election.
    """

    def __init__(
        self,
        topology: Topology,
        workload: Workload,
        machine: Machine,
        writes: bool,
        entry: Member | None = None,
    ) -> None:
        super().__init__(daemon=True)
        self.topology = topology
        self.workload = workload
        self.machine = machine
        self.writes = writes
        self.entry = entry
        self.timeout_s = PATIENT_REPLY_WITHIN_S if entry else REPLY_WITHIN_S
        self.served_at = 0.0  # when the last successful operation began
        self.rng = random.Random()
        self.hosts: dict[str, str] = {}  # by tag
        self.connections: dict[str, WireClient] = {}
        self.is_backing_off = False  # abandoned connections would overload a server that is starting

    def run(self) -> None:
        workload = self.workload
        with self.machine.inside():
            while not workload.stopping.wait(self.rng.uniform(0, 2 / OPERATIONS_A_SECOND)):
                if self.is_backing_off:
                    self.is_backing_off = False
                    time.sleep(0.3)
                tag = self.rng.choice(workload.tags)
                if self.writes:
                    self.append(tag)
                else:
                    self.read(tag, workload.key(tag, self.rng.choice((0, 0, 0, 1, 2))))
        self.close()

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()

    def append(self, tag: str) -> None:
        workload = self.workload
        key, value, began = workload.key(tag), next(workload.values), time.monotonic()
        try:
            reply = self.route(tag, [("RPUSH", key, value)])
        except NotSent:
            return
        except OSError:
            workload.history.append(Append(key, value, began, time.monotonic(), "unknown"))
            return
        if reply.is_error:
            workload.history.append(Append(key, value, began, time.monotonic(), "refused"))
            return
        workload.history.append(Append(key, value, began, time.monotonic(), "ok", reply.plain()))
        self.served_at = began
        workload.appends[tag] += 1
        workload.written_at[tag] = max(workload.written_at[tag], began)

    def read(self, tag: str, key: str) -> tuple[int, ...] | None:
        """Where a replica replies too, the role is read in the same transaction."""
        began = time.monotonic()
        request = ("LRANGE", key, 0, -1)
        is_plain = not self.topology.replicas_reply
        try:
            reply = self.route(tag, [request] if is_plain else [("MULTI",), request, ("ROLE",), ("EXEC",)])
        except NotSent, OSError:
            return None
        if reply.is_error:
            return None
        if not is_plain and reply.plain()[1][0] != b"master":
            del self.hosts[tag]
            return None
        values = tuple(map(int, reply.plain() if is_plain else reply.plain()[0]))
        self.workload.history.append(Read(key, values, began, time.monotonic()))
        self.served_at = began
        return values

    def route(self, tag: str, requests: list[Sequence[Argument]]) -> Reply:
        host = self.hosts.pop(tag, None) or self.topology.find_primary(self.rng)
        home = host = self.entry.machine.address if self.entry else host
        asking: list[Sequence[Argument]] = []
        for _ in range(REDIRECTS_MAX):
            reply = self.exchange(host, [*asking, *requests])
            if not reply.raw.startswith((b"-MOVED ", b"-ASK ")):
                break
            host = reply.raw.split()[2].rpartition(b":")[0].decode()
            asking = [("ASKING",)] if reply.raw.startswith(b"-ASK ") else []
            home = home if asking else host
        if reply.is_error:
            self.workload.last_errors[tag] = host.encode() + b" " + reply.raw.strip()
        else:
            self.hosts[tag] = home
        return reply

    def exchange(self, host: str, requests: list[Sequence[Argument]]) -> Reply:
        connection = self.connections.pop(host, None)
        try:
            connection = connection or WireClient(SERVER_PORT, host, timeout_s=self.timeout_s)
        except OSError as error:
            raise NotSent from error
        try:
            reply = connection.pipeline(requests)[-1]
        except OSError:
            connection.close()
            self.is_backing_off = True
            raise
        self.connections[host] = connection
        return reply
