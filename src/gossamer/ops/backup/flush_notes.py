"""Chooses the flushes and losses of keys that `backup list` and `restore` report, from archives and drops."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import Final

from gossamer.ops.backup.drops import HIDDEN_KEYS, Census
from gossamer.ops.backup.evidence import FLUSH
from gossamer.ops.backup.flushes import Recovery, Request, flushes_in, recovery_from, worst_flush
from gossamer.ops.backup.records import Manifest
from gossamer.ops.backup.states import State
from gossamer.ops.common.amounts import number_of
from gossamer.ops.stores.stores import Store

SHOWN: Final = 3  # the number of an archive's last flushes that get a line


def recoveries(
    store: Store, states: Sequence[State], census: Census | None, backup: Manifest, request: Request
) -> list[Recovery]:
    """Each flush in a backup's archive, and any later flush or restart that has emptied the source."""
    end = next((state for state in states if state.window and state.backup.name == backup.name), None)
    window = end.window if end else None
    found = []
    if window:
        flushes = flushes_in(store, backup, window, request.key)
        found = [recovery_from(backup, window, flush) for flush in flushes]
    drops = [
        drop
        for drop in (census.warned_drops() if census else ())
        if drop.backup == backup.name and (drop.is_emptied or FLUSH in drop.text)
        if drop.is_after(window) or not (found or (window and window.has_flush))
    ]
    if drops:
        databases = {-1 if HIDDEN_KEYS in drop.text else drop.db_index() for drop in drops}
        db_index = databases.pop() if len(databases) == 1 else -1
        to_ms = end.at_ms if end and any(drop.is_after(window) for drop in drops) else 0
        until_ms = min(drop.at_ms for drop in drops)
        found.append(Recovery(backup, window, to_ms or backup.begun_ms, until_ms, to_ms, db_index, False))
    return [each for each in found if request.db_index < 0 or each.db_index in (-1, request.db_index)]


def notes(store: Store, found: Sequence[Recovery], request: Request) -> list[str]:
    """Lines for one backup's recoveries: the last few, and the one that lost most."""
    window = found[0].window if found else None
    worst = worst_flush(window.flushes, -1) if window else None
    shown = [each for each in found[:-SHOWN] if worst and each.until_ms == worst.at_ms] + list(found[-SHOWN:])
    lines = [f"note: {each.line(store, request)}" for each in shown]
    if hidden := len(found) - len(shown):
        command = shlex.join(["gossamer", "backup", "list", store.location, "--json"])
        lines.insert(0, f"note: `{command}` shows {number_of(hidden, 'more flush', 'more flushes')}")
    return lines
