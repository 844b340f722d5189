"""The events that a store has recorded, each with its time, its scope, and the last state before it.

An archive has the time, the database and the slots of each flush (flush_watch.py). A census knows only that an event
lies between two backups (evidence.py). recovery_notes.py turns an observation into a sentence and a command.

Invariant: a scope is never derived from which counts have fallen. If the records do not give it, it is unknown.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.backup.archive import NO_END_MS, Flush, ShardFlush, Window, frames_of, shard_flush_marker
from gossamer.ops.backup.census import TOTAL, Census, Event, Pin, database_in
from gossamer.ops.backup.flush_watch import FLUSH_REQUEST
from gossamer.ops.backup.missing_archives import STARTING_MS
from gossamer.ops.backup.slot_counts import ALL_SLOTS
from gossamer.ops.backup.states import State
from gossamer.ops.data.dataset import now_ms
from gossamer.ops.stores.backup_records import Manifest, slot_mask
from gossamer.ops.stores.stores import Absent, Store, StoreError, Unreadable

SEARCHED_BYTES: Final = 256 << 20  # of an archive without markers; `backup list` must stay cheap
OVERLAP_BYTES: Final = 32  # a request's first lines may span two frames
FLUSHES: Final = (Event.FLUSH, Event.FLUSH_ALL)


@dataclass(frozen=True)
class Observation:
    event: Event
    backup: Manifest  # has the last state before the event
    window: Window | None  # of that backup's archive
    to_ms: int  # the time of that state in the archive; 0: it is the snapshot
    until_ms: int  # the event is later than that state, and no later than this
    is_timed: bool  # `until_ms` is the time of the event
    db_index: int  # -1: all databases, unless the event is a FLUSH; then it is unknown
    slots: int  # a `slot_mask`; 0: unknown
    keys: int = 0  # about how many the source had before a timed event
    may_be_archived: bool = False  # it may be an earlier flush, which has an observation of its own

    @property
    def after_ms(self) -> int:
        return self.to_ms or self.backup.begun_ms

    @property
    def is_scope_known(self) -> bool:
        return self.slots != 0 and (self.event is not Event.FLUSH or self.db_index >= 0)


# -- in archives --------------------------------------------------------------------------------------------


def observation_of(backup: Manifest, window: Window, flush: Flush, slots: int) -> Observation:
    before_ms = flush.at_ms - 1
    to_ms = max((min(end, before_ms) for begin, end in window.periods() if begin <= before_ms), default=0)
    event = Event.FLUSH_ALL if flush.db_index < 0 else Event.FLUSH
    return Observation(event, backup, window, to_ms, flush.at_ms, True, flush.db_index, slots, flush.keys)


def flushed_slots(store: Store, backup: Manifest, part: ShardFlush) -> int | None:
    """The `slot_mask` of a shard when it was flushed; None if that is unknown."""
    if not part.has_slots:
        return slot_mask(backup.shards[part.shard].slots)
    try:
        return slot_mask(json.loads(store.get(shard_flush_marker(backup.name, part))))
    except Absent, Unreadable, ValueError, TypeError:
        return None


def flush_by_shards(store: Store, backup: Manifest, window: Window, flush: Flush) -> list[Observation]:
    """One observation for each time at which a flush has reached some shards that had slots."""
    if len(backup.shards) == 1:
        return [observation_of(backup, window, flush, ALL_SLOTS)]
    parts = sorted(each for each in window.shard_flushes if each.flush_ms == flush.at_ms)
    masks = [flushed_slots(store, backup, part) for part in parts]
    if not parts or None in masks:  # releases up to 0.7.0 recorded no shards
        return [observation_of(backup, window, flush, 0)]
    by_time: dict[int, int] = {}
    for part, mask in zip(parts, masks, strict=True):
        by_time[part.at_ms] = by_time.get(part.at_ms, 0) | (mask or 0)
    return [
        observation_of(backup, window, replace(flush, at_ms=at_ms), slots)
        for at_ms, slots in by_time.items()
        if slots
    ]


def archived_flushes(store: Store, backup: Manifest, window: Window) -> list[Observation]:
    return [each for flush in window.flushes for each in flush_by_shards(store, backup, window, flush)]


def unmarked_flushes(store: Store, backup: Manifest, window: Window, key: bytes | None) -> list[Observation]:
    """Releases up to 0.5.0 recorded only that an archive has a flush. This searches for the first one."""
    size_bytes = sum(segment.end - segment.start for segments in window.segments for segment in segments)
    if window.flushes or not window.has_flush or size_bytes > SEARCHED_BYTES or backup.encrypted != bool(key):
        return []
    found = []
    for shard, segments in zip(backup.shards, window.segments, strict=True):
        tail = b""
        with suppress(StoreError):  # the callers report damage
            for at_ms, data in frames_of(store, segments, shard.offset, NO_END_MS, key):
                if request := FLUSH_REQUEST.search(tail := tail[-OVERLAP_BYTES:] + data):
                    event = Event.FLUSH_ALL if b"flushall" in request[0].lower() else Event.FLUSH
                    slots = ALL_SLOTS if len(backup.shards) == 1 else 0
                    found.append(
                        replace(observation_of(backup, window, Flush(at_ms, 0, -1), slots), event=event)
                    )
                    break
    return sorted(found, key=lambda each: each.until_ms)[:1]


# -- between two backups ------------------------------------------------------------------------------------


def archives_across(states: Sequence[State], snapshot: State) -> list[State]:
    """The ends of the archives that continue a snapshot: its own, and any that was running when it was made."""
    begun_ms = snapshot.backup.begun_ms
    return [each for each in states if each.window and each.backup.begun_ms <= begun_ms <= each.at_ms]


def reaches(end: State, at_ms: int) -> bool:
    """Whether an archive has all writes up to a time, or is about to: a running archiver stores them in intervals."""
    is_running = end.window is not None and not end.window.is_closed and now_ms() - end.at_ms < STARTING_MS
    return end.at_ms >= at_ms or is_running


def last_state_before(states: Sequence[State], snapshot: State, until_ms: int) -> State:
    """The snapshot, or the end of an intact archive that has later writes."""
    ends = [
        each
        for each in archives_across(states, snapshot)
        if each.window and each.at_ms < until_ms and not (each.window.damage or each.window.snapshot_damage)
    ]
    return ends[-1] if ends else snapshot


def counted_event(states: Sequence[State], snapshot: State, pins: Sequence[Pin]) -> Observation:
    """The observation that these pins share."""
    event, until_ms = pins[0].event, pins[0].at_ms
    state = last_state_before(states, snapshot, until_ms)
    emptied = [pin.part for pin in pins if pin.is_emptied]
    slots = pins[0].event_slots
    if not slots and (len(snapshot.backup.shards) == 1 or TOTAL in emptied):
        slots = ALL_SLOTS
    databases = [database_in(part) for part in emptied if database_in(part) >= 0]
    db_index = -1
    if event is Event.FLUSH and len(emptied) > len(databases):  # it has emptied the source or a shard
        event, db_index = (event, databases[0]) if len(databases) == 1 else (Event.FLUSH_ALL, -1)
    to_ms = state.at_ms if state.window else 0
    return Observation(event, state.backup, state.archive, to_ms, until_ms, False, db_index, slots)


def counted_events(
    states: Sequence[State], census: Census, archived: Sequence[Observation]
) -> Iterator[Observation]:
    """The events of a census, except for the flushes that an archive shows more precisely."""
    snapshots = {state.backup.name: state for state in states if state.window is None}
    by_event: dict[tuple[object, ...], list[Pin]] = {}
    for pin in census.reported_pins():
        if pin.event is not Event.NONE and pin.backup in snapshots:
            by_event.setdefault((pin.at_ms, pin.event, pin.event_slots), []).append(pin)
    for pins in by_event.values():
        snapshot = snapshots[max(pin.backup for pin in pins)]
        found = counted_event(states, snapshot, pins)
        if found.event not in FLUSHES:
            yield found
        elif not any(reaches(end, found.until_ms) for end in archives_across(states, snapshot)):
            since_ms = snapshot.backup.begun_ms
            yield from unarchived(
                found, [each for each in archived if since_ms <= each.until_ms <= found.until_ms]
            )


def unarchived(counted: Observation, archived: Sequence[Observation]) -> Iterator[Observation]:
    """What remains of a counted flush, given those in an archive that has ended before the next backup.

    The counters do not show whether a shard that has a flush in the archive had another one later.
    """
    if counted.is_scope_known:
        slots = counted.slots
        for each in archived:
            if each.db_index in (-1, counted.db_index) or len(each.backup.shards) > 1:
                slots &= ~(each.slots or ALL_SLOTS)
        if slots:
            yield replace(counted, slots=slots)
    else:
        yield replace(counted, may_be_archived=bool(archived))


def with_last_state(states: Sequence[State], flush: Observation) -> Observation:
    """An archive may be unable to restore the time just before its flush. Another backup may then have later writes."""
    later = [
        each
        for each in states
        if each.window is None
        and not each.backup.stale
        and flush.after_ms < each.backup.begun_ms <= each.backup.ended_ms < flush.until_ms
    ]
    if not later:
        return flush
    state = last_state_before(states, later[-1], flush.until_ms)
    return replace(flush, backup=state.backup, window=state.archive, to_ms=state.at_ms if state.window else 0)


def observations(
    store: Store, states: Sequence[State], census: Census, key: bytes | None
) -> list[Observation]:
    """All events of a system, by time."""
    archived = []
    for end in states:
        if end.window:
            archived += archived_flushes(store, end.backup, end.window)
            archived += unmarked_flushes(store, end.backup, end.window, key)
    flushes = [with_last_state(states, each) for each in archived]
    return sorted([*flushes, *counted_events(states, census, archived)], key=lambda each: each.until_ms)
