"""Chooses the flushes and losses of keys that `backup list` and `restore` report, from archives and drops."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import replace
from functools import reduce
from operator import or_
from typing import Final

from gossamer.ops.backup.archive import Window
from gossamer.ops.backup.drops import HIDDEN_KEYS, Census, ranges_in
from gossamer.ops.backup.evidence import FLUSH
from gossamer.ops.backup.flushes import (
    Recovery,
    Request,
    flushes_in,
    shard_recoveries,
    worst_flush,
)
from gossamer.ops.backup.records import Manifest, slot_mask
from gossamer.ops.backup.states import State
from gossamer.ops.common.amounts import number_of
from gossamer.ops.stores.stores import Store

SHOWN: Final = 3  # the number of an archive's last flushes that get a line


def slots_of(found: Sequence[Recovery]) -> int:
    return reduce(or_, (each.slots for each in found), 0)


def archived_recoveries(
    store: Store, backup: Manifest, window: Window, lost_slots: int, request: Request
) -> list[Recovery]:
    """The recoveries from the flushes in an archive. `lost_slots` is what later backups have found to be lost."""
    flushes = flushes_in(store, backup, window, request.key)
    by_flush = [shard_recoveries(backup, window, flush) for flush in flushes]
    found = [each for parts in by_flush for each in parts]
    if lost_slots & ~slots_of(found):  # the archive has missed the loss of a shard
        return [replace(parts[0], slots=0) for parts in by_flush]
    if request.options is None:
        return found
    # The user's own restore needs one moment at which all of its slots had their keys.
    selected = [[each for each in parts if each.concerns(request)] or parts for parts in by_flush]
    return [replace(parts[0], slots=slots_of(parts)) for parts in selected]


def recoveries(
    store: Store, states: Sequence[State], census: Census | None, backup: Manifest, request: Request
) -> list[Recovery]:
    """Each flush in a backup's archive, and any later flush or restart that has emptied the source."""
    end = next((state for state in states if state.window and state.backup.name == backup.name), None)
    window = end.window if end else None
    own_drops = [drop for drop in (census.warned_drops() if census else ()) if drop.backup == backup.name]
    lost_slots = slot_mask(each for drop in own_drops for each in drop.cause_slots + ranges_in(drop.part))
    found = []
    if window:
        found = archived_recoveries(store, backup, window, lost_slots, request)
    drops = [
        drop
        for drop in own_drops
        if drop.is_emptied or FLUSH in drop.text
        if drop.is_after(window) or not (found or (window and window.has_flush))
    ]
    if drops:
        databases = {-1 if HIDDEN_KEYS in drop.text else drop.db_index() for drop in drops}
        db_index = databases.pop() if len(databases) == 1 else -1
        to_ms = end.at_ms if end and any(drop.is_after(window) for drop in drops) else 0
        until_ms = min(drop.at_ms for drop in drops)
        slots = lost_slots if all(drop.cause_slots for drop in drops) else 0
        found.append(
            Recovery(backup, window, to_ms or backup.begun_ms, until_ms, to_ms, db_index, False, slots)
        )
    return [each for each in found if each.concerns(request)]


def notes(store: Store, found: Sequence[Recovery], request: Request) -> list[str]:
    """Lines for one backup's recoveries: the last few, and the one that lost most."""
    window = found[0].window if found else None
    worst = worst_flush(window.flushes, -1) if window else None
    count = (
        max(SHOWN, len(found[0].backup.shards)) if found else SHOWN
    )  # a flush may need a line for each shard
    shown = [each for each in found[:-count] if worst and each.until_ms == worst.at_ms] + list(found[-count:])
    lines = [f"note: {each.line(store, request)}" for each in shown]
    if hidden := len(found) - len(shown):
        command = shlex.join(["gossamer", "backup", "list", store.location, "--json"])
        lines.insert(0, f"note: `{command}` shows {number_of(hidden, 'more flush', 'more flushes')}")
    return lines
