"""Finds the biggest and the hottest keys, by scanning the keyspace slowly.

Owns the scan and the findings. Sizes come from replicas (MEMORY USAGE), to keep load off the primaries; a
primary is asked only if its shard has no replica. Only primaries know which keys are hot. With LFU or weighted,
they are asked by OBJECT FREQ. Otherwise the hottest slots are found by processor time, if the server counts it
(CLUSTER SLOT-STATS). Must not know who uses the findings.

Invariants: at most `keys_per_second` keys are examined in the whole system. Names are printable text. The
sampler's own requests are counted, so that the rates of commands and hits leave them out.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Generator
from typing import Final

from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, pairs, text_of
from gossamer.ops.common.console import printable
from gossamer.ops.common.inquiries import databases_of
from gossamer.ops.common.key_encoding import key_text
from gossamer.ops.common.reports import Info
from gossamer.ops.common.scanning import scan
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample, by_shard
from gossamer.ops.screens.readings import KeyFindings, KeyRow, Reading

SHOWN: Final = 20
NAME_SHOWN: Final = 200
SLOTS_SHOWN: Final = 10
SLOTS_EVERY: Final = 10  # slot statistics are read on every tenth step
BATCH_KEYS: Final = 100  # so few that a server runs their pipeline without other clients in between
COMMANDS: Final = "total_commands_processed"
NO_LFU: Final = (
    "Sampling finds hot keys only with an LFU or weighted maxmemory-policy; --hot-keys needs neither."
)
FEW_USES: Final = "A weighted policy counts only 8 uses, so other keys may be hotter; --hot-keys ranks them."
MEASURES: Final = {"size": ("MEMORY", "USAGE"), "heat": ("OBJECT", "FREQ")}


class KeySampler:
    """Examines some keys each second. `findings` may be read at any time."""

    def __init__(self, monitor: Monitor, keys_per_second: int) -> None:
        self.monitor = monitor
        self.keys_per_second = keys_per_second
        # By measure and address: the servers that are being scanned, and their scans.
        self.wanted: dict[tuple[str, str], NodeSample] = {}
        self.walks: dict[tuple[str, str], Generator[None]] = {}
        self.numbers: dict[str, dict[tuple[str, int, int, bytes], KeyRow]] = {"size": {}, "heat": {}}
        self.findings = KeyFindings()
        self.steps = 0
        # Each primary's hottest slots; empty if it has no slot statistics.
        self.slots: dict[str, list[KeyRow]] = {}

    def run(self, latest: Callable[[], Reading | None], stopped: threading.Event) -> None:
        """Scan until stopped, one step each second."""
        while not stopped.wait(1.0):
            reading = latest()
            if reading is not None:
                self.step(reading.sample.nodes)
        for walk in self.walks.values():
            walk.close()

    def watch_heat(self, primary: NodeSample) -> None:
        """Sample a primary's most used keys if its policy counts uses; otherwise, read its busiest slots."""
        if (primary.info.get("maxmemory_policy") or "").endswith(("lfu", "weighted")):
            self.wanted["heat", primary.address] = primary
        elif primary.slots and self.steps % SLOTS_EVERY == 0 and self.slots.get(primary.address) != []:
            self.slots[primary.address] = self.hot_slots(primary.address)

    def step(self, nodes: list[NodeSample]) -> None:
        """Examine one second's quota of keys."""
        self.wanted = {}
        holders = [node for node in nodes if node.fields and node.role in (PRIMARY, REPLICA)]
        for members in by_shard(holders).values():
            measured = next((node for node in members if node.role == REPLICA), members[0])
            self.wanted["size", measured.address] = measured
            for node in members:
                if node.role == PRIMARY:
                    self.watch_heat(node)
        self.steps += 1
        for name in self.walks.keys() - self.wanted.keys():
            self.walks.pop(name).close()
        for name in self.wanted:
            try:
                with self.monitor.request_lock:
                    next(self.walks.setdefault(name, self.walk(*name)))
            except (Unreachable, Refused) as error:
                self.findings.note = printable(str(error))
                del self.walks[name]
        self.publish()

    def quota(self) -> int:
        """The keys that each scan examines in one step."""
        return max(1, self.keys_per_second // len(self.wanted))

    def walk(self, what: str, address: str) -> Generator[None]:
        """Scan all databases of a server again and again, and yield after each step."""
        link = self.monitor.find(address)
        with link.connect() as connection:
            node, selected = self.wanted[what, address], 0
            if node.fields.get("cluster_enabled") == "1" and node.role == REPLICA:
                connection.call("READONLY")
            elif node.status.quorum.is_self_electing:  # it may have joined since discovery
                connection.stay_local()
            while True:
                databases = self.wanted[what, address].info.database_counts()
                if databases is None:
                    databases = databases_of(connection)
                if not databases:
                    yield
                for database in databases:
                    if database != selected:
                        connection.call("SELECT", selected := database)
                        link.own[COMMANDS] += 1
                    for keys in scan(connection, count=self.quota):
                        self.examine(what, self.wanted[what, address], connection, database, keys)
                        yield

    def examine(
        self, what: str, node: NodeSample, connection: Connection, database: int, keys: list[bytes]
    ) -> None:
        """Measure the keys from one reply to SCAN, and keep those with the highest numbers."""
        own = self.monitor.find(node.address).own
        own[COMMANDS] += 1
        keys = keys[: self.quota() * 2]  # SCAN may return more keys than requested
        numbers = []
        for at in range(0, len(keys), BATCH_KEYS):
            batch = keys[at : at + BATCH_KEYS]
            requests = [(*command, key) for key in batch for command in (MEASURES[what], ("TYPE",))]
            numbers += call_counted(connection, requests, own)
        self.findings.looked_at += len(keys)
        found = self.numbers[what]
        for key, number, kind in zip(keys, numbers[::2], numbers[1::2], strict=True):
            if isinstance(number, int):
                name = key_text(key)[:NAME_SHOWN]
                row = KeyRow(name, printable(text_of(kind)), float(number), node.address, database)
                found[node.system, node.shard, database, key] = row
            elif number is None:  # the key is gone; an error (a cluster that is down) would not mean that
                found.pop((node.system, node.shard, database, key), None)
        best = sorted(found.items(), key=lambda item: -item[1].number)[:SHOWN]
        self.numbers[what] = dict(best)

    def hot_slots(self, address: str) -> list[KeyRow]:
        """The slots that use most processor time; none if the server does not count it."""
        try:
            with self.monitor.find(address).connect() as connection:
                reply = connection.call(
                    "CLUSTER", "SLOT-STATS", "ORDERBY", "CPU-USEC", "LIMIT", SLOTS_SHOWN, "DESC"
                )
        except Unreachable, Refused:
            return []
        rows = []
        for entry in reply if isinstance(reply, list) else []:
            microseconds = pairs(entry[1]).get("cpu-usec", 0)
            rows.append(KeyRow(f"slot {entry[0]}", "slot", float(str(microseconds)), address, 0))
        return rows

    def publish(self) -> None:
        slots = [row for found in self.slots.values() for row in found]
        slots = sorted(slots, key=lambda row: -row.number)[:SLOTS_SHOWN]
        hottest = list(self.numbers["heat"].values())
        self.findings = KeyFindings(
            list(self.numbers["size"].values()),
            hottest or slots,
            "uses" if hottest else "microseconds",
            self.findings.looked_at,
            self.findings.note,
            self.heat_note(),
        )

    def heat_note(self) -> str:
        policies = [
            node.fields["maxmemory_policy"] for (what, _), node in self.wanted.items() if what == "heat"
        ]
        if not policies:
            return NO_LFU
        return FEW_USES if any(policy.endswith("weighted") for policy in policies) else ""


def call_counted(
    connection: Connection, requests: list[tuple[bytes | str, ...]], own: Counter[str]
) -> list[Reply]:
    """Send requests, and add their effect on the server's counters to `own`.

    Servers differ in which commands count as a hit, so the effect is measured by INFO in the same pipeline.
    """
    first, *replies, last = connection.call_each([("INFO", "stats"), *requests, ("INFO", "stats")])
    before, after = (Info.parse(each, connection.address) for each in (first, last))
    for name in (COMMANDS, "keyspace_hits", "keyspace_misses"):
        if (growth := after.growth_since(before, name)) is not None:
            own[name] += max(0, min(growth, len(requests) + 1))
    own[COMMANDS] += 1  # the second INFO
    return replies
