"""Copies keys between two cluster nodes when MIGRATE fails because their RDB versions differ."""

from __future__ import annotations

from collections.abc import Sequence

from gossamer.ops.common.client import Connection
from gossamer.ops.common.console import print_error
from gossamer.ops.data.dataset import DataError, KeyTally, loss_lines
from gossamer.ops.data.expiry import write_with_ttls
from gossamer.ops.data.key_reader import UNKNOWN_PROTECTION, KeyReader
from gossamer.ops.data.router import Router
from gossamer.ops.data.writer import KeyWriter
from gossamer.rdb.types.foreign import LOST_PROTECTION


def copy_keys(
    source: Connection, target: Connection, db_index: int, keys: Sequence[bytes], replaces: bool
) -> None:
    """Copy keys to a node that owns or imports their slots. Raises DataError unless all arrive intact.

    It uses connections of its own, so a WATCH on `source` stays in force. Nothing is deleted.
    """
    tally = KeyTally()
    with (
        Router(source.address, source.access, asks=True) as origin,
        Router(target.address, target.access, asks=True) as destination,
    ):
        writer = KeyWriter(destination, tally, replaces)
        for _, entry in KeyReader(origin, tally).read([(db_index, key) for key in keys]):
            if entry is not None:
                write_with_ttls(writer, [entry], origin)
        writer.flush()
    for what in (LOST_PROTECTION, UNKNOWN_PROTECTION):
        if count := tally.notes.counts.get(what):
            print_error(f"warning: {target.address}: {what}: {count}")
    if tally.losses.counts:
        raise DataError(f"{target.address}: {'; '.join(loss_lines(tally.losses))}")
