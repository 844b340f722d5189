"""`gossamer backup verify`: restores a backup into a temporary server, compares the two, and replays its archive.

The archive is the replication stream that `backup follow` stored after the backup's snapshots.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.backup.archive import archive_of, backup_damage, moment_text, read_segment
from gossamer.ops.backup.origins import LATEST, Choice, replayed_parts, snapshot_parts
from gossamer.ops.backup.scratch import SCRATCH, ScratchServer, connect_buffered, stored_size
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.compare import Comparison
from gossamer.ops.data.dataset import KeyTally, Part, Scope, key_text, loss_lines
from gossamer.ops.data.destination import load_libraries
from gossamer.ops.data.digest import digest_of
from gossamer.ops.data.indexes import carry_indexes
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.router import Router
from gossamer.ops.data.server_clock import read_clock
from gossamer.ops.data.sides import Side
from gossamer.ops.data.writer import FOREIGN_TYPES, KeyWriter
from gossamer.ops.stores.backup_records import Manifest
from gossamer.ops.stores.stores import Store
from gossamer.rdb.format import TYPE_BITMAP, TYPE_MODULE_2
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import is_long_bitmap, of_types
from gossamer.rdb.transfer.entry_times import shifted
from gossamer.rdb.types.modules import decoded_module

FROZEN_MS: Final = 1_000_000_000_000  # before any backup was made, so that no key or field has expired
POSTPONED_MS: Final = 100 * 365 * 86_400_000  # the same for keys in a --replay-server, whose clock runs
DOUBTFUL_TYPES: Final = [*FOREIGN_TYPES, TYPE_MODULE_2]


@dataclass
class Verdict:
    lines: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    @property
    def is_equal(self) -> bool:
        return not self.problems


def verify(
    store: Store, manifest: Manifest, key: bytes | None, progress: Progress, replay_server: str = ""
) -> Verdict:
    """Verify a backup's snapshots and archive. Raises DataError or StoreError if they are damaged."""
    verdict = Verdict()
    if manifest.needs_replay():
        verdict.problems += backup_damage(store, manifest)
    else:
        with ScratchServer(manifest.server, (), replay_server, FROZEN_MS) as server:
            verify_snapshots(snapshot_parts(store, manifest, key), server, progress, verdict)
    if manifest.follows:
        verify_archive(store, manifest, Choice(key, LATEST, "", replay_server), progress, verdict)
    return verdict


def is_foreign(entry: Entry) -> bool:
    """Whether this tool can decode a value that a Gossamer server cannot hold."""
    return is_long_bitmap(entry) if entry.value_type == TYPE_BITMAP else entry.value_type in FOREIGN_TYPES


class Loader:
    """Writes the entries that Gossamer can load, with their expiry postponed, and counts the others."""

    def __init__(self, writer: KeyWriter, server: ScratchServer) -> None:
        self.writer = writer
        self.server = server
        self.opaque = 0
        self.foreign = 0

    def load(self, batch: list[Entry]) -> list[Entry]:
        """Write a batch. Returns the entries that the server must have afterwards."""
        batch = shifted(batch, POSTPONED_MS, -1)
        if left_out := {id(each) for each in of_types(batch, DOUBTFUL_TYPES) if not self.can_load(each)}:
            batch = [entry for entry in batch if id(entry) not in left_out]
        self.server.expect(stored_size(batch))
        self.writer.add_all(batch)
        return batch

    def can_load(self, entry: Entry) -> bool:
        if is_foreign(entry):
            digest_of(entry)
            self.foreign += 1
            return False
        is_opaque = entry.value_type == TYPE_MODULE_2 and decoded_module(entry.value) is None
        self.opaque += is_opaque
        return not is_opaque


def verify_snapshots(parts: list[Part], server: ScratchServer, progress: Progress, verdict: Verdict) -> None:
    """Restore the snapshots into the server and compare the two, reading the backup only once."""
    clock = read_clock(server.connection.call)
    restored = Side([Part("the restored data", -1, 0, server.snapshot, is_live=True, clock=clock)])
    with closing(Comparison(Side(parts), restored, Scope(), "keep", progress)) as comparison:
        reader = comparison.source.reader
        tally = reader.tally
        with Router(server.address, SCRATCH, connect_buffered) as router:
            loader = Loader(KeyWriter(router, tally, False), server)
            comparison.source.read(loader.load)
            loader.writer.flush()
            load_libraries(router, reader.extras.libraries, False, tally.losses)
            carry_indexes(router, reader.extras, Scope(), False, tally.losses)
        restored.parts[0].key_estimate = tally.written
        comparison.scan()
        differences = comparison.differences(with_opaque=False)
    opaque, foreign = loader.opaque, loader.foreign
    verdict.lines += [
        f"saved    {number_of(tally.read, 'key')}",
        f"restored {number_of(comparison.target_keys, 'key')}",
    ]
    if tally.expired or tally.duplicates or tally.filtered:
        verdict.lines.append(f"         {tally}")
    if foreign:
        verdict.lines.append(
            f"decoded  {number_of(foreign, 'value')} (sets with expiring members, path hashes, rate limiters or "
            "long bitmaps): only a server of the source's release can hold them"
        )
    if opaque or reader.extras.opaque():
        verdict.lines.append(
            f"modules  {number_of(opaque, 'value')} and {number_of(len(reader.extras.opaque()), 'aux record')}, "
            "checked by checksum only"
        )
    verdict.lines += [f"omitted  {key_text(each)}" for each in sorted(reader.extras.omitted)]
    verdict.problems += dict.fromkeys([*loss_lines(tally.losses), *loss_lines(differences)])


def verify_archive(
    store: Store, manifest: Manifest, choice: Choice, progress: Progress, verdict: Verdict
) -> None:
    window = archive_of(store, manifest)
    verdict.problems += window.damage
    segments = [segment for chain in window.segments for segment in chain]
    end_ms = 0
    if window.periods():
        parts = replayed_parts(store, manifest, window, choice)
        tally = KeyTally()
        count = sum(map(len, DataReader(parts, Scope(), tally, progress).batches()))
        if any(part.missing for part in parts):
            verdict.problems += loss_lines(tally.losses)
        verdict.lines += [f"note     {line}" for line in loss_lines(tally.notes)]
        end_ms = parts[0].taken_ms
        verdict.lines.append(
            f"archive  {number_of(len(segments), 'segment')} replayed to {moment_text(end_ms)}: "
            f"{number_of(count, 'key')}"
        )
    else:
        verdict.lines.append("archive  no recovery window")
    for segment in segments:
        if segment.first_ms > end_ms:
            read_segment(store, segment, choice.key)
