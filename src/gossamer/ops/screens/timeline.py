"""What has happened: failovers, restarts, flushes, changed settings, and alerts that begin and end.

Events are found by comparing samples, so a replay has the same ones. Alike events of several servers are one entry.
Alerts and changes have separate limits: an alert that comes and goes cannot displace a failover. Not thread-safe.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.console import printable
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding
from gossamer.ops.diagnosis.groups import likeness
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample, Sample, version_of
from gossamer.ops.sampling.setting_changes import SettingChanges
from gossamer.ops.screens.readings import Reading

KEPT: Final = 200  # changes, and as many events of alerts
MERGED_S: Final = 30.0  # a change that is applied to one server after the other is one entry
MERGED_ENTRIES: Final = 20
ENDS_AFTER_S: Final = 30.0  # an alert that returns sooner has not ended
BEGAN: Final = "alert"
ENDED: Final = "ended"
OK: Final = "ok"


@dataclass(frozen=True)
class Event:
    at: float
    kind: str  # "failover", "restart", "flush", "setting", "joined", "left", BEGAN or ENDED
    severity: str  # an alert's, or OK
    text: str  # printable
    places: tuple[str, ...]
    likeness: object = None  # events are alike if this or, without it, their text is equal

    def is_like(self, other: Event) -> bool:
        return (self.kind, self.likeness or self.text) == (other.kind, other.likeness or other.text)


class Timeline:
    def __init__(self) -> None:
        self.changes: deque[Event] = deque(maxlen=KEPT)
        self.of_alerts: deque[Event] = deque(maxlen=KEPT)
        self.revision = 0  # rises with each event
        self.answers: dict[str, NodeSample | None] = {}  # the last one of each server of the last sample
        self.primaries: dict[tuple[str, int], str] = {}
        self.settings = SettingChanges()
        self.alerts: dict[tuple[str, str, str], tuple[Finding, float]] = {}  # with when it was last seen

    def events(self) -> list[Event]:
        """The latest first."""
        return sorted([*self.changes, *self.of_alerts], key=lambda event: event.at)[::-1]

    def add(self, reading: Reading) -> list[Event]:
        """Returns the new events."""
        changes = merged(self.server_events(reading))
        alerts = merged(self.alert_events(reading))
        for events, kept in ((changes, self.changes), (alerts, self.of_alerts)):
            for event in events:
                keep(kept, event)
                self.revision += 1
        return changes + alerts

    def server_events(self, reading: Reading) -> Iterator[Event]:
        sample, before = reading.sample, self.answers

        def event(kind: str, severity: str, text: str, address: str) -> Event:
            return Event(sample.at, kind, severity, printable(text), (address,))

        self.answers = {
            node.address: node if node.fields else before.get(node.address) for node in sample.nodes
        }
        for address in [address for address in before if address not in self.answers]:
            yield event("left", NOTICE, "Left the system", address)
        for node in sample.nodes:
            if before and node.address not in before:
                yield event("joined", NOTICE, f"Joined as a {node.role}", node.address)
            if node.fields and (last := before.get(node.address)) is not None:
                for kind, severity, text in self.differences(last, node):
                    yield event(kind, severity, text, node.address)
        for at, address, text in self.settings.add(sample):
            yield replace(event("setting", NOTICE, text, address), at=at)
        self.remember_primaries(sample, before)

    def remember_primaries(self, sample: Sample, before: Mapping[str, NodeSample | None]) -> None:
        """Note each shard's primary. A second one counts only if it or the first has changed its role."""
        shards = {(node.system, node.shard) for node in sample.nodes}
        self.primaries = {shard: address for shard, address in self.primaries.items() if shard in shards}
        for node in sample.nodes:
            last = before.get(node.address)
            if node.is_acting_primary:
                shard = (node.system, node.shard)
                former = self.answers.get(self.primaries.get(shard, ""))
                if former is None or not former.is_acting_primary or (last and not last.is_acting_primary):
                    self.primaries[shard] = node.address

    def differences(self, last: NodeSample, node: NodeSample) -> Iterator[tuple[str, str, str]]:
        """Kind, severity and text of what has happened to a server between two of its answers."""
        if node.info.has_restarted_since(last.info):
            old, new = version_of(last), version_of(node)
            text = "Restarted" + (f" with {new}; it had {old}" if old != new else "")
            is_empty = (
                node.role == PRIMARY and not node.status.is_loading and node.info.known_key_count() == 0
            )
            if is_empty and (lost := last.info.known_key_count()):
                text += f", without its {number_of(lost, 'key')}"
            yield "restart", WARNING, text
        elif node.role == PRIMARY:  # its replicas only repeat it
            for command in flushes(last, node):
                counts = last.info.known_key_count(), node.info.known_key_count()
                keys = "" if None in counts else ": the number of keys went from {} to {}".format(*counts)
                yield "flush", WARNING, f"Ran {command}{keys}"
        if node.is_acting_primary and not last.is_acting_primary:
            former = self.primaries.get((node.system, node.shard), node.address)
            if former != node.address:
                yield "failover", WARNING, f"Became the primary in place of {former}"
            elif last.role == REPLICA:
                yield "failover", WARNING, "Became the primary"
        elif (last.role, node.role) == (PRIMARY, REPLICA):
            yield "failover", NOTICE, "Became a replica"

    def alert_events(self, reading: Reading) -> Iterator[Event]:
        now = reading.sample.at
        for alert in reading.alerts:
            if alert.severity == NOTICE:
                continue
            key = (str(alert.kind), alert.where, alert.severity)
            if key not in self.alerts:
                yield Event(
                    now, BEGAN, alert.severity, printable(alert.text), (alert.where,), likeness(alert)
                )
            self.alerts[key] = (alert, now)
        current = {key[:2] for key, (_, seen) in self.alerts.items() if abs(now - seen) < ENDS_AFTER_S}
        for key, (alert, seen) in list(self.alerts.items()):
            if key[:2] in current:  # if only with another severity
                continue
            del self.alerts[key]
            if not any(other[:2] == key[:2] for other in self.alerts):
                yield Event(seen, ENDED, OK, printable(alert.text), (alert.where,), likeness(alert))


def flushes(last: NodeSample, node: NodeSample) -> Iterator[str]:
    if not any(name.startswith("cmdstat_") for name in last.fields):
        return  # without earlier statistics, the calls may be old
    for command in ("flushall", "flushdb", "swapdb"):
        name = f"cmdstat_{command}"
        if node.fields.get(name) != last.fields.get(name):
            calls, before = (succeeded(each, name) for each in (node, last))
            if calls > before:
                yield command.upper()


def succeeded(node: NodeSample, name: str) -> int:
    parts = node.info.parts(name)
    return (parts.number("calls") or 0) - (parts.number("failed_calls") or 0)


def merged(events: Iterable[Event]) -> list[Event]:
    found: dict[object, Event] = {}
    for event in events:
        first = found.setdefault(key := (event.kind, event.likeness or event.text), event)
        if first is not event:
            found[key] = replace(first, places=first.places + event.places)
    return list(found.values())


def keep(kept: deque[Event], event: Event) -> None:
    for back, other in enumerate(islice(reversed(kept), MERGED_ENTRIES), 1):
        if (
            event.is_like(other)
            and abs(event.at - other.at) <= MERGED_S
            and not {*event.places} & {*other.places}
        ):
            kept[-back] = replace(other, places=other.places + event.places)
            return
    kept.append(event)
