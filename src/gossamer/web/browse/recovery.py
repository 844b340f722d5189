"""The routes of the data browser's Recovery view, which compares a backup with the live system and restores keys.

A "verdict" is the result of the comparison for one key, such as `missing` or `changed`
(ops/browse/transfer/recovery.py).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from gossamer.ops.browse.scans.name_search import NameSearch
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.browse.transfer.differences import key_differences
from gossamer.ops.browse.transfer.recovery import (
    ADDED,
    CHANGED,
    MISSING,
    RESTORABLE,
    Batch,
    Comparison,
    Restore,
)
from gossamer.web.browse.parameters import Parameters, Route


def verdicts_of(given: Parameters, allowed: tuple[str, ...]) -> list[str]:
    chosen = given.typed("verdicts", [])
    if not all(each in allowed for each in chosen):
        raise BrowseError(f"The verdicts must be among {', '.join(allowed)}.")
    return [each for each in allowed if each in chosen]


def compare(given: Parameters) -> Document:
    """Start a comparison, or with `id` report on it."""
    workspace = given.workspace
    if given.text("id"):
        job = workspace.comparisons.get(given.text("id"))
    else:
        search = NameSearch(given.text("search") or "*", finds_parts=False)
        job = Comparison(workspace.source("backup"), workspace.main, search, given.database(-1))
        workspace.comparisons.start(job).ended.wait(0.2)
    name, db_index = given.position("", 0)
    verdicts = verdicts_of(given, (*RESTORABLE, ADDED)) or [*RESTORABLE, ADDED]
    return {"scan": job.status(), **job.listing(verdicts, (name, db_index))}


def compare_key(given: Parameters) -> Document:
    name = given.database(), given.name("key")
    with given.workspace.source("backup").key(*name) as backup, given.workspace.main.key(*name) as live:
        return key_differences(backup, live)


def restore(given: Parameters) -> Document:
    """Restore one key, or all keys that have one of the given verdicts in the comparison `id`."""
    workspace = given.workspace
    backup, live = workspace.source("backup"), workspace.main
    if given.text("id"):
        comparison = workspace.comparisons.get(given.text("id"))
        if comparison.state != "complete":
            raise BrowseError("The comparison is not complete.")
        verdicts = verdicts_of(given, RESTORABLE)
        total = sum(comparison.counts[each] for each in verdicts)
        batches: Iterable[Batch] = comparison.batches(verdicts)
    else:
        versions = {(given.database(), given.name("key")): given.text("version")}
        batches, total = [(versions, CHANGED if given.flag("replaces") else MISSING)], 1
    job = Restore(backup, live, batches, total, workspace.keys_changed, given.flag("confirmed"))
    return workspace.changes.start(job).status()


ROUTES: Final[dict[str, Route]] = {
    "recovery": compare,
    "recovery/key": compare_key,
    "change/restore": restore,
}
