"""Finds the biggest and the hottest keys, by scanning the keyspace slowly.

Owns the scan and the findings. Sizes come from replicas (MEMORY USAGE), to keep load off the primaries; a
primary is asked only if its shard has no replica. Only primaries know which keys are hot. With an LFU policy,
they are asked by OBJECT FREQ. Otherwise the hottest slots are found by processor time, if the server counts it
(CLUSTER SLOT-STATS). Must not know who uses the findings.

Invariants: at most `keys_per_second` keys are examined in the whole system. Names are printable text. The
sampler's own requests are counted, so that the rates of commands and hits leave them out.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from gossamer.base.info import databases_in, info_fields
from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, pairs, text_of
from gossamer.ops.common.console import printable
from gossamer.ops.common.targets import Address
from gossamer.ops.monitor.monitor import Monitor
from gossamer.ops.monitor.readings import KeyFindings, KeyRow, Reading
from gossamer.ops.monitor.samples import PRIMARY, REPLICA, NodeSample, number_of

SHOWN: Final = 20
NAME_SHOWN: Final = 200
SLOTS_SHOWN: Final = 10
SLOTS_EVERY: Final = 10  # slot statistics are read on every tenth step
BATCH_KEYS: Final = 100  # so few that a server runs their pipeline without other clients in between
COMMANDS: Final = "total_commands_processed"
NOT_ASKED: Final = KeyRow("", "slot", 0.0, "", 0)


@dataclass
class Walk:
    """One scan through all keys of one server."""

    address: str
    # Builds the request for a key's size or access frequency.
    measure: Callable[[bytes], tuple[bytes | str, ...]]
    databases: list[int] = field(default_factory=list)  # not yet finished
    cursor: bytes = b"0"
    selected: int = 0
    connection: Connection | None = None


def memory_usage(key: bytes) -> tuple[bytes | str, ...]:
    return ("MEMORY", "USAGE", key)


def use_frequency(key: bytes) -> tuple[bytes | str, ...]:
    return ("OBJECT", "FREQ", key)


class KeySampler:
    """Examines some keys each second. `findings` may be read at any time."""

    def __init__(self, monitor: Monitor, keys_per_second: int) -> None:
        self.monitor = monitor
        self.keys_per_second = keys_per_second
        self.walks: dict[tuple[str, str], Walk] = {}
        self.numbers: dict[str, dict[tuple[str, int, int, bytes], KeyRow]] = {"size": {}, "heat": {}}
        self.findings = KeyFindings()
        self.steps = 0
        # Each primary's hottest slots; empty if it has no slot statistics.
        self.slots: dict[str, list[KeyRow]] = {}

    def run(self, latest: Callable[[], Reading | None], stopped: threading.Event) -> None:
        """Scan until stopped, one step each second."""
        while not stopped.wait(1.0):
            reading = latest()
            if reading is not None and reading.sample is not None:
                self.step(reading.sample.nodes)
        for walk in self.walks.values():
            leave(walk)

    def step(self, nodes: list[NodeSample]) -> None:
        """Examine one second's quota of keys."""
        holders = [node for node in nodes if node.fields and node.role in (PRIMARY, REPLICA)]
        by_shard: dict[tuple[str, int], list[NodeSample]] = {}
        for node in holders:
            by_shard.setdefault((node.system, node.shard), []).append(node)
        wanted: dict[tuple[str, str], NodeSample] = {}
        for members in by_shard.values():
            replicas = [node for node in members if node.role == REPLICA]
            wanted["size", (replicas or members)[0].address] = (replicas or members)[0]
            for node in members:
                if node.role == PRIMARY and "lfu" in node.fields.get("maxmemory_policy", ""):
                    wanted["heat", node.address] = node
                elif node.role == PRIMARY and node.slots and self.steps % SLOTS_EVERY == 0:
                    if self.slots.get(node.address, [NOT_ASKED]):
                        self.slots[node.address] = self.hot_slots(node.address)
        self.steps += 1
        for key in [key for key in self.walks if key not in wanted]:
            leave(self.walks.pop(key))
        budget = max(1, self.keys_per_second // max(1, len(wanted)))
        for (what, address), node in wanted.items():
            walk = self.walks.get((what, address))
            if walk is None:
                measure = memory_usage if what == "size" else use_frequency
                walk = self.walks[what, address] = Walk(address, measure)
            try:
                with self.monitor.request_lock:
                    self.continue_scan(what, walk, node, budget)
            except (Unreachable, Refused) as error:
                self.findings.note = printable(str(error))
                leave(walk)
        slots = [row for found in self.slots.values() for row in found]
        self.publish(sorted(slots, key=lambda row: -row.number)[:SLOTS_SHOWN])

    def continue_scan(self, what: str, walk: Walk, node: NodeSample, budget: int) -> None:
        """Continue a scan for about `budget` keys."""
        node_address = self.address_of(walk.address)
        own = self.monitor.links[node_address].own
        if walk.connection is None:
            walk.connection = self.monitor.connect(node_address, self.monitor.links[node_address].access)
            walk.databases, walk.selected = [], 0
            walk.cursor = b"0"
            if node.fields.get("cluster_enabled") == "1" and node.role == REPLICA:
                walk.connection.call("READONLY")
        connection = walk.connection
        if walk.cursor == b"0":
            if not walk.databases:
                walk.databases = databases_in(node.fields)
            if not walk.databases:
                return
            if walk.selected != walk.databases[0]:
                connection.call("SELECT", walk.databases[0])
                walk.selected = walk.databases[0]
                own[COMMANDS] += 1
        cursor, keys = connection.scan(walk.cursor, "COUNT", budget)
        walk.cursor = cursor
        own[COMMANDS] += 1
        database = walk.databases[0]
        if cursor == b"0":
            walk.databases.pop(0)
        keys = keys[: budget * 2]  # SCAN may return more keys than requested
        numbers = []
        for at in range(0, len(keys), BATCH_KEYS):
            requests = [
                words for key in keys[at : at + BATCH_KEYS] for words in (walk.measure(key), ("TYPE", key))
            ]
            numbers += call_counted(connection, requests, own)
        self.findings.looked_at += len(keys)
        found = self.numbers[what]
        for index, key in enumerate(keys):
            number, kind = numbers[2 * index], numbers[2 * index + 1]
            if isinstance(number, int):
                name = printable(text_of(key))[:NAME_SHOWN]
                row = KeyRow(name, printable(text_of(kind)), float(number), walk.address, database)
                found[node.system, node.shard, database, key] = row
            elif number is None:  # the key is gone; an error (a cluster that is down) would not mean that
                found.pop((node.system, node.shard, database, key), None)
        best = sorted(found.items(), key=lambda item: -item[1].number)[:SHOWN]
        self.numbers[what] = dict(best)

    def hot_slots(self, address: str) -> list[KeyRow]:
        """The slots that use most processor time; none if the server does not count it."""
        try:
            node_address = self.address_of(address)
            with self.monitor.connect(node_address, self.monitor.links[node_address].access) as connection:
                reply = connection.call(
                    "CLUSTER", "SLOT-STATS", "ORDERBY", "CPU-USEC", "LIMIT", SLOTS_SHOWN, "DESC"
                )
        except (Unreachable, Refused):
            return []
        rows = []
        for entry in reply if isinstance(reply, list) else []:
            microseconds = pairs(entry[1]).get("cpu-usec", 0)
            rows.append(KeyRow(f"slot {entry[0]}", "slot", float(str(microseconds)), address, 0))
        return rows

    def publish(self, slots: list[KeyRow]) -> None:
        hottest = list(self.numbers["heat"].values())
        self.findings = KeyFindings(
            list(self.numbers["size"].values()), hottest or slots, "uses" if hottest else "microseconds",
            self.findings.looked_at, self.findings.note,
        )  # fmt: skip

    def address_of(self, address: str) -> Address:
        for node_address in list(self.monitor.links):
            if str(node_address) == address:
                return node_address
        raise Unreachable(Address(address), "it left the system")


def call_counted(
    connection: Connection, requests: list[tuple[bytes | str, ...]], own: Counter[str]
) -> list[Reply]:
    """Send requests, and add their effect on the server's counters to `own`.

    Servers differ in which commands count as a hit, so the effect is measured by INFO in the same pipeline.
    """
    first, *replies, last = connection.call_each([("INFO", "stats"), *requests, ("INFO", "stats")])
    before, after = info_fields(text_of(first)), info_fields(text_of(last))
    for name in (COMMANDS, "keyspace_hits", "keyspace_misses"):
        growth = int(number_of(after.get(name, "")) - number_of(before.get(name, "")))
        own[name] += max(0, min(growth, len(requests) + 1))
    own[COMMANDS] += 1  # the second INFO
    return replies


def leave(walk: Walk) -> None:
    if walk.connection is not None:
        walk.connection.close()
        walk.connection = None
