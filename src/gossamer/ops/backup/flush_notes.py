"""Chooses the flushes and losses of keys that `backup list` and `restore` report, from archives and drops."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import reduce
from operator import or_
from typing import Final

from gossamer.base.copies import has_collapsed
from gossamer.ops.backup.drops import Census, Drop, ranges_in
from gossamer.ops.backup.evidence import ALL_SLOTS
from gossamer.ops.backup.flushes import (
    Recovery,
    Request,
    flushes_in,
    shard_recoveries,
    worst_flush,
)
from gossamer.ops.backup.states import State
from gossamer.ops.common.amounts import number_of
from gossamer.ops.stores.backup_records import Manifest, slot_mask
from gossamer.ops.stores.stores import Store

SHOWN: Final = 3  # the number of an archive's last flushes that get a line


def slots_of(found: Iterable[Recovery]) -> int:
    """The `slot_mask` of what these recoveries restore."""
    return reduce(or_, (each.slots or ALL_SLOTS for each in found), 0)


def archived_recoveries(store: Store, end: State, request: Request) -> list[Recovery]:
    """The recoveries from the flushes in an archive."""
    assert end.window is not None
    found = []
    for flush in flushes_in(store, end.backup, end.window, request.key):
        parts = shard_recoveries(store, end.backup, end.window, flush)
        if request.options is not None and len(parts) > 1:
            # The user's own restore needs one moment at which all of its slots had their keys.
            parts = [each for each in parts if each.concerns(request)] or parts
            parts = [replace(parts[0], slots=slots_of(parts))]
        found += parts
    return found


def unarchived_recovery(
    store: Store, states: Sequence[State], backup: Manifest, drops: Sequence[Drop], key: bytes | None
) -> Recovery | None:
    """The recovery from what was lost after a backup, unless the flushes in the archives explain all of it."""
    until_ms = min(drop.at_ms for drop in drops)
    ends = [each for each in states if each.window and each.backup.begun_ms <= backup.begun_ms <= each.at_ms]
    own = next((each for each in ends if each.backup.name == backup.name), None)
    later_drops = [drop for drop in drops if own and drop.is_after(own.window)]
    archived: list[Recovery] = []
    for end in ends:
        found = archived_recoveries(store, end, Request(key))
        archived += [each for each in found if end is own or backup.begun_ms <= each.after_ms < until_ms]
        if end is own and end.window and end.window.has_flush and not (found or later_drops):
            return None  # a flush whose time is unknown
    explained = slots_of(archived)
    slots = 0
    if all(drop.cause_slots for drop in drops):
        slots = slot_mask(each for drop in drops for each in drop.cause_slots) & ~explained
        slots |= slot_mask(each for drop in later_drops for each in ranges_in(drop.part))
    unexplained = [each for each in drops if not is_explained(each, archived)]
    if not (slots or later_drops or unexplained):
        return None
    databases = {
        -1 if drop.hidden_cause else drop.db_index() for drop in [*later_drops, *unexplained] or drops
    }
    db_index = databases.pop() if len(databases) == 1 else -1
    usable = [each for each in ends if precedes_loss(each, backup, until_ms, bool(explained))]
    if source := own if later_drops else next(reversed(usable), None):
        return Recovery(
            source.backup, source.window, source.at_ms, until_ms, source.at_ms, db_index, False, slots
        )
    return Recovery(backup, own.window if own else None, backup.begun_ms, until_ms, 0, db_index, False, slots)


def is_explained(drop: Drop, archived: Sequence[Recovery]) -> bool:
    """Whether one of these flushes has emptied the database or the slots that have lost keys."""
    lost = Request(db_index=drop.db_index(), slots=slot_mask(ranges_in(drop.part)))
    return any(each.concerns(lost) for each in archived)


def precedes_loss(end: State, backup: Manifest, until_ms: int, has_other_flush: bool) -> bool:
    """Whether the end of an archive has the keys that were lost after `backup`, and so is the better source."""
    window = end.window
    if window is None or window.damage or window.snapshot_damage or end.at_ms >= until_ms:
        return False
    if has_other_flush:
        return True
    is_flushed = (
        any(flush.at_ms > backup.begun_ms for flush in window.flushes) if window.flushes else window.has_flush
    )
    return not is_flushed and not has_collapsed(backup.key_count(), end.key_count())


def recoveries(
    store: Store, states: Sequence[State], census: Census | None, backup: Manifest, request: Request
) -> list[Recovery]:
    """Each flush in a backup's archive, and any later flush or restart that has emptied the source."""
    end = next((state for state in states if state.window and state.backup.name == backup.name), None)
    found = archived_recoveries(store, end, request) if end else []
    drops = [
        drop
        for drop in (census.warned_drops() if census else ())
        if drop.backup == backup.name and (drop.is_emptied or drop.may_follow_flush())
    ]
    if drops and (recovery := unarchived_recovery(store, states, backup, drops, request.key)):
        found.append(recovery)
    return [replace(each, newest=states[-1].backup) for each in found if each.concerns(request)]


def notes(store: Store, found: Sequence[Recovery], request: Request) -> list[str]:
    """Lines for one backup's recoveries: the last few, and the one that lost most."""
    window = found[0].window if found else None
    worst = worst_flush(window.flushes, -1, len(window.segments)) if window else None
    shards = len(found[0].backup.shards) if found else 1
    count = max(SHOWN, shards)  # a flush may need a line for each shard
    shown = [each for each in found[:-count] if worst and each.until_ms == worst.at_ms] + list(found[-count:])
    lines = [f"note: {each.line(store, request)}" for each in shown]
    if hidden := len(found) - len(shown):
        command = shlex.join(["gossamer", "backup", "list", store.location, "--json"])
        lines.insert(0, f"note: `{command}` shows {number_of(hidden, 'more flush', 'more flushes')}")
    return lines
