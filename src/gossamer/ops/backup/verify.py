"""`gossamer backup verify`: restores a backup into a temporary server, compares the two, and replays its archive."""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.backup.archive import archive_of, backup_damage, moment_text, read_segment
from gossamer.ops.backup.origins import LATEST, Choice, replayed_parts, snapshot_parts
from gossamer.ops.backup.records import Manifest
from gossamer.ops.backup.scratch import SCRATCH, ScratchServer
from gossamer.ops.common.client import Connection
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.compare import Comparison
from gossamer.ops.data.dataset import TIME_MAX_MS, KeyTally, Part, Scope, key_text, loss_lines
from gossamer.ops.data.destination import load_libraries
from gossamer.ops.data.digest import digest_of
from gossamer.ops.data.indexes import carry_indexes
from gossamer.ops.data.reader import DataReader
from gossamer.ops.data.router import Router
from gossamer.ops.data.sides import Side
from gossamer.ops.data.writer import FOREIGN_TYPES, KeyWriter, is_long_bitmap
from gossamer.ops.stores.stores import Store
from gossamer.rdb.entries import Entry
from gossamer.rdb.format import TYPE_BITMAP, TYPE_MODULE_2
from gossamer.rdb.modules import decoded_module

POSTPONED_MS: Final = 100 * 365 * 86_400_000  # so that no key expires before it is compared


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
        with ScratchServer(manifest.server, (), replay_server) as server:
            verify_snapshots(snapshot_parts(store, manifest, key), server, progress, verdict)
    if manifest.follows:
        verify_archive(store, manifest, Choice(key, LATEST, "", replay_server), progress, verdict)
    return verdict


def is_foreign(entry: Entry) -> bool:
    """Whether Gossamer can decode a value, but its server cannot hold it."""
    return is_long_bitmap(entry) if entry.value_type == TYPE_BITMAP else entry.value_type in FOREIGN_TYPES


def prepare(entry: Entry) -> bool:
    """Postpone the expiry of a key. Returns False for a value that Gossamer cannot load."""
    if entry.expire_at_ms >= 0:
        entry.expire_at_ms = min(int(entry.expire_at_ms) + POSTPONED_MS, TIME_MAX_MS)
    if is_foreign(entry):
        return False
    return entry.value_type != TYPE_MODULE_2 or decoded_module(entry.value) is not None


def verify_snapshots(parts: list[Part], server: ScratchServer, progress: Progress, verdict: Verdict) -> None:
    ledger = KeyTally()
    reader = DataReader(parts, Scope(), ledger, progress)
    opaque = foreign = 0
    with Router(server.address, SCRATCH, Connection) as router:
        writer = KeyWriter(router, ledger, False)
        for entry in reader.entries():
            if prepare(entry):
                writer.add(entry)
            elif is_foreign(entry):
                digest_of(entry)
                foreign += 1
            else:
                opaque += 1
        writer.flush()
        load_libraries(router, reader.extras.libraries, False, ledger.losses)
        carry_indexes(router, reader.extras, Scope(), False, ledger.losses)
    restored = Side([Part("the restored data", -1, 0, server.snapshot, is_live=True)])
    with closing(Comparison(Side(parts), restored, Scope(), "keep", progress)) as comparison:
        comparison.scan(prepare)
        differences = comparison.differences(with_opaque=False)
    verdict.lines += [f"saved    {ledger.read:,} keys", f"restored {comparison.target_keys:,} keys"]
    if ledger.expired or ledger.duplicates or ledger.filtered:
        verdict.lines.append(f"         {ledger}")
    if foreign:
        verdict.lines.append(
            f"decoded  {foreign:,} sets with expiring members, path hashes or long bitmaps: "
            "only a server of the source's release can hold them"
        )
    if opaque or reader.extras.opaque():
        verdict.lines.append(
            f"modules  {opaque:,} values and {len(reader.extras.opaque())} aux records, checked by checksum only"
        )
    verdict.lines += [f"omitted  {key_text(each)}" for each in sorted(reader.extras.omitted)]
    verdict.problems += dict.fromkeys([*loss_lines(ledger.losses), *loss_lines(differences)])


def verify_archive(
    store: Store, manifest: Manifest, choice: Choice, progress: Progress, verdict: Verdict
) -> None:
    window = archive_of(store, manifest)
    verdict.problems += window.damage
    segments = [segment for chain in window.segments for segment in chain]
    end_ms = 0
    if window.periods():
        parts = replayed_parts(store, manifest, window, choice)
        ledger = KeyTally()
        count = sum(1 for _ in DataReader(parts, Scope(), ledger, progress).entries())
        if any(part.missing for part in parts):
            verdict.problems += loss_lines(ledger.losses)
        verdict.lines += [f"note     {line}" for line in loss_lines(ledger.notes)]
        end_ms = parts[0].taken_ms
        verdict.lines.append(
            f"archive  {len(segments):,} segments replayed to {moment_text(end_ms)}: {count:,} keys"
        )
    else:
        verdict.lines.append("archive  no recovery window")
    for segment in segments:
        if segment.first_ms > end_ms:
            read_segment(store, segment, choice.key)
