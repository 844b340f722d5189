"""Measures the hottest keys with HOTKEYS (Redis 8.6 and later), when the user asks for it.

A server has one tracking session, and HOTKEYS START discards the results of the last. So a session is started only
where there is none; the results of someone else's are shown as they are. Ours is given a duration, so that it ends even
if this process is killed, and is reset once it has been read.

Valkey 9.2 has a command of the same name. It tracks all the time if it is configured to, and is only read.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, pairs, text_of
from gossamer.ops.common.console import printable
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.guard import is_dry_run
from gossamer.ops.common.key_encoding import key_text
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.data.dataset import is_standby_record
from gossamer.ops.diagnosis.groups import clock_text, listed
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.samples import SENTINEL, Sample, number_of

DURATION_S: Final = 5
TIMEOUT_S: Final = 15.0  # the server with the hot key may be slow
SHOWN: Final = 20
NAME_SHOWN: Final = 200
BEGIN: Final = "collection-start-time-unix-ms"
LACKING: Final = (
    "HOTKEYS needs Redis 8.6, Valkey 9.2, or Gossamer with `compat redis:8.8`. "
    "With an LFU maxmemory-policy, --keys finds hot keys on any server."
)
NOT_TRACKED: Final = "Valkey reports no hot key. It tracks them only if its hotkeys-* settings enable that."
UNKNOWN_FORM: Final = "The reply to HOTKEYS GET has an unknown form."


@dataclass
class HotKey:
    """Per second. None: the key is not among the first by that measure, or it was not tracked."""

    name: str
    address: str
    time_us: float | None = None
    network_bytes: float | None = None
    requests: float | None = None


@dataclass
class HotKeys:
    keys: list[HotKey] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)  # which servers were not measured, and why
    servers: int = 0  # that have results


class Tracking:
    """The measurement on one server."""

    def __init__(self, monitor: Monitor, address: str) -> None:
        self.monitor = monitor
        self.address = address
        self.connection: Connection | None = None
        self.own_begin: Reply = None  # identifies our session, while there is one
        self.results: dict[str, Reply] = {}
        self.counted: list[HotKey] = []  # by Valkey
        self.note = ""

    def start(self) -> None:
        try:
            self.connection = connection = self.monitor.find(self.address).connect()
            connection.socket.settimeout(TIMEOUT_S)
            reply = connection.call("HOTKEYS", "GET")
            self.results = results_in(reply)
            if self.results:
                self.note = foreign_note(self.results)
            elif reply == []:
                self.note = NOT_TRACKED
            elif reply is not None:
                self.counted = counted_keys(reply, self.address)
                self.note = "" if self.counted else UNKNOWN_FORM
            elif connection.is_guarded():
                reason = "this is a dry run" if is_dry_run() else "the target is read-only"
                self.note = f"HOTKEYS START was not sent: {reason}."
            else:
                # Without a session this changes nothing, and shows that we will be allowed to clean up.
                connection.call("HOTKEYS", "RESET")
                options = ("METRICS", 2, "CPU", "NET", "COUNT", SHOWN, "DURATION", DURATION_S)
                connection.call("HOTKEYS", "START", *options)
                self.own_begin = results_in(connection.call("HOTKEYS", "GET")).get(BEGIN)
                self.note = UNKNOWN_FORM if self.own_begin is None else ""
        except Refused as refused:
            self.note = LACKING if "unknown command" in refused.text else refused.text
        except Unreachable as error:
            self.note = f"{error.reason}."

    def finish(self) -> None:
        """Read and remove our session, unless someone has replaced it."""
        if self.connection is None:
            return
        with self.connection as connection:
            if self.own_begin is None:
                return
            try:
                results = results_in(connection.call("HOTKEYS", "GET"))
                if results.get(BEGIN) != self.own_begin:
                    self.note = "Someone else has ended the measurement."
                    return
                self.results = results
                if results.get("tracking-active"):
                    connection.call("HOTKEYS", "STOP")
                connection.call("HOTKEYS", "RESET")
            except (Refused, Unreachable) as error:
                reason = error.text if isinstance(error, Refused) else error.reason
                self.note = f"{reason}. The tracking ends by itself; `HOTKEYS RESET` frees its results."

    def keys(self) -> list[HotKey]:
        duration_ms = self.results.get("collection-duration-ms")
        seconds = max(duration_ms, 1) / 1000 if isinstance(duration_ms, int) else 1.0
        found: dict[bytes, HotKey] = {}
        for name, attribute in (("by-cpu-time-us", "time_us"), ("by-net-bytes", "network_bytes")):
            items = as_list(self.results.get(name))
            for key, number in zip(items[::2], items[1::2], strict=False):
                # The monitor itself asks every server for a record of `gossamer standby`, which may not exist.
                if isinstance(key, bytes) and isinstance(number, int) and not is_standby_record(key):
                    hot = found.setdefault(key, HotKey(key_text(key)[:NAME_SHOWN], self.address))
                    setattr(hot, attribute, number / seconds)
        return [*found.values(), *self.counted]


def results_in(reply: Reply) -> dict[str, Reply]:
    """Empty if the server has no session, or the reply is not in Redis's form."""
    return next((each for each in map(pairs, as_list(reply)) if BEGIN in each), {})


def counted_keys(reply: Reply, address: str) -> list[HotKey]:
    """Empty unless the whole reply is in Valkey's form."""
    keys = []
    for entry in map(pairs, as_list(reply)):
        key, rate = entry.get("key"), number_of(text_of(entry.get("qps")))
        if not isinstance(key, bytes) or rate is None:
            return []
        keys.append(HotKey(key_text(key)[:NAME_SHOWN], address, requests=rate))
    return keys


def foreign_note(results: dict[str, Reply]) -> str:
    begin_ms = results.get(BEGIN)
    since = (
        clock_text(begin_ms / 1000, runtime.unix_time()) if isinstance(begin_ms, int) else "an unknown time"
    )
    if results.get("tracking-active"):
        return f"Someone else is tracking hot keys since {since}. These are the results so far."
    return (
        f"These are the results that someone else has tracked from {since}. `HOTKEYS RESET` allows new ones."
    )


def hottest(keys: list[HotKey]) -> list[HotKey]:
    """The first keys by CPU time, and by traffic: a key that fills the network may take little CPU time."""
    by_network = sorted(keys, key=lambda key: -(key.network_bytes or 0))[: SHOWN // 4]
    by_time = sorted(keys, key=lambda key: (-(key.time_us or 0), -(key.requests or 0)))
    return [key for rank, key in enumerate(by_time) if rank < SHOWN or key in by_network]


def measure(monitor: Monitor, sample: Sample) -> HotKeys:
    """Track all servers that hold data at the same time. Takes DURATION_S, if any of them can be tracked."""
    servers = [Tracking(monitor, node.address) for node in sample.nodes if node.role != SENTINEL]
    access = next((link.access for link in list(monitor.links.values()) if link.access.via), None)
    try:
        in_parallel(Tracking.start, servers, access)
        if any(server.own_begin is not None for server in servers):
            runtime.sleep(DURATION_S)
    finally:
        in_parallel(Tracking.finish, servers, access)
    notes: dict[str, list[str]] = {}
    for server in servers:
        if server.note:
            notes.setdefault(server.note, []).append(server.address)
    return HotKeys(
        hottest([key for server in servers for key in server.keys()]),
        [printable(f"{listed(addresses)}: {note}") for note, addresses in notes.items()],
        sum(bool(server.results or server.counted) for server in servers),
    )
