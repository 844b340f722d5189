"""Copies one key to another name or database. Unlike COPY, this works across the slots of a cluster."""

from __future__ import annotations

from gossamer.ops.browse.source import DataSource, SourceRouter
from gossamer.ops.browse.text import BrowseError, escape
from gossamer.ops.data.dataset import KeyTally, Name, loss_lines
from gossamer.ops.data.key_reader import KeyReader, make_entry
from gossamer.ops.data.writer import KeyWriter


def duplicate(source: DataSource, original: Name, copy: Name) -> list[str]:
    """Copy a key with its expiry time, unless `copy` exists. Returns a description of anything that the copy lacks."""
    tally = KeyTally()
    with source.changing(), SourceRouter(source) as router:
        (entry,) = KeyReader(router).read_batch([original])
        if entry is None:
            raise BrowseError("The key no longer exists.")
        writer = KeyWriter(router, tally, False)
        writer.add(make_entry(copy, entry.value_type, entry.value, entry.expire_at_ms))
        writer.flush()
    if tally.existing or tally.identical:
        raise BrowseError(
            f"The key {escape(copy[1])} already exists in database {copy[0]}, and was not overwritten."
        )
    lost = [*loss_lines(tally.losses), *loss_lines(tally.notes)]
    if not tally.written:
        raise BrowseError(f"Nothing was written: {'; '.join(lost) or 'the key has expired'}.")
    return lost
