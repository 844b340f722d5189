"""Copies one key to another name or database. Unlike COPY, this works across the slots of a cluster."""

from __future__ import annotations

from gossamer.ops.browse.source import DataSource, Key, SourceRouter
from gossamer.ops.browse.text import BrowseError, escape
from gossamer.ops.browse.transfer.imports import type_name
from gossamer.ops.browse.transfer.problems import problem_lines
from gossamer.ops.data.dataset import KeyTally, Name
from gossamer.ops.data.key_reader import KeyReader, make_entry
from gossamer.ops.data.writer import FOREIGN_TYPES, KeyWriter


def duplicate(source: DataSource, original: Name, copy: Name, shown_type: str = "") -> list[str]:
    """Copy a key with its expiry time, unless `copy` exists. Returns a description of anything that the copy lacks.

    Raises BrowseError if `shown_type` is given, and the value that was read has another type.
    """
    tally = KeyTally()
    with source.changing(), SourceRouter(source) as router:
        entry = KeyReader(router, tally).read_one(original)
        if entry is None:
            raise BrowseError("The key no longer exists.")
        is_foreign = entry.value_type in FOREIGN_TYPES  # only its server knows the name of such a type
        kind = Key(router, *original).type() if is_foreign else type_name(entry)
        if shown_type not in ("", kind):
            raise BrowseError(f"Nothing was copied: the key's type has changed from {shown_type} to {kind}.")
        writer = KeyWriter(router, tally, False)
        writer.add(
            make_entry(
                copy, entry.value_type, entry.value, entry.expire_at_ms, is_protected=entry.is_protected
            )
        )
        writer.flush()
    if tally.existing or tally.identical:
        raise BrowseError(
            f"The key {escape(copy[1])} already exists in database {copy[0]}, and was not overwritten."
        )
    lost = problem_lines(tally)
    if not tally.written:
        raise BrowseError(f"Nothing was written. {'. '.join(lost) or 'The key has expired'}.")
    return lost
