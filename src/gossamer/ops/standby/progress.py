"""Combines the records of a standby's shards: what the site as a whole has, and where its copy continues.

A shard may have lost its latest writes in a failover. So the oldest checkpoint counts, and the newest `sent`.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field

from gossamer.ops.common.discovery import System
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.copy.copy_checkpoint import Checkpoint, Position
from gossamer.ops.data.dataset import DataError
from gossamer.ops.standby.records import Saved, Sent, record_key
from gossamer.ops.standby.site import Site


def layout_of(system: System) -> list[str]:
    """Identifies the division of the slots, whichever nodes have them."""
    ranges = sorted(shard.primary.slots for shard in system.shards if shard.primary.slots)
    return [hashlib.sha256(repr(ranges).encode()).hexdigest()[:16]]


def rejecting_nodes(site: Site) -> dict[str, str]:
    """By run ID, the primaries that have skipped writes of their AOF, or of their own primary before a failover."""
    with site.lock:
        infos = site.router.on_primaries(info_of)
    return {
        info.run_id or "": str(at) for at, info in infos.items() if ReplicationStatus(info).rejected_writes
    }


def checkpoint_in(saved: Saved) -> Checkpoint:
    if (checkpoint := Checkpoint.decode(saved.checkpoint.encode())) is None:
        raise DataError("the standby's checkpoint is damaged; `gossamer standby rejoin` starts again")
    return checkpoint


@dataclass
class StoredProgress:
    checkpoint: Checkpoint | None = None
    sent: dict[str, Position] | None = None  # None: unknown
    histories: bytes = b""
    serial: int = 0
    complete_ms: int = 0
    was_complete: bool = False
    is_repairing: bool = False  # the copy had found out that keys may differ
    was_exact: bool = False  # at the last checkpoint
    is_exact: bool = False  # now, provided that nothing is copying
    unrecorded: list[str] = field(
        default_factory=list
    )  # the primaries that have lost their records or writes
    rejecting: list[str] = field(default_factory=list)  # see `Saved`
    evicted: dict[str, int] = field(default_factory=dict)
    switch_evicted: dict[str, int] = field(default_factory=dict)
    stamps: dict[str, int] = field(default_factory=dict)

    @staticmethod
    def of(site: Site, generation: int = 0) -> StoredProgress:
        """From the last `read` of a site that is the standby, or was in `generation`."""
        generation, router = generation or site.known_state.generation, site.router
        records = {slot: record for slot, record in site.records.items() if slot in site.slots}
        saved = {slot: each for slot, record in records.items() if (each := record.saved())}
        saved = {slot: each for slot, each in saved.items() if each.generation == generation}
        sent = [found for slot in saved if (found := records[slot].sent())]
        if not saved:
            return StoredProgress()
        oldest, *_, newest = sorted([*saved.values()] * 2, key=lambda each: each.serial)
        last = max(sent, key=lambda each: each.serial, default=Sent(0, generation, -1, {}, False))
        unrecorded = sorted(
            {str(router.owner_of(record_key(slot))) for slot in site.slots if slot not in saved}
        )
        rejecting = rejecting_nodes(site)
        unrecorded += [address for run_id, address in rejecting.items() if run_id not in newest.rejecting]
        checkpoint, latest = checkpoint_in(oldest), checkpoint_in(newest)
        progress = StoredProgress(
            checkpoint,
            {origin: Position(*position) for origin, position in last.positions.items()},
            newest.histories.encode(),
            max(last.serial, newest.serial),
            0
            if unrecorded
            else site.anchor().idle_until_ms(min(each.complete_ms for each in saved.values())),
            newest.was_complete,
            bool(unrecorded) or checkpoint.needs_repair or latest.needs_repair,
            unrecorded=unrecorded,
            rejecting=sorted(rejecting),
            evicted=newest.evicted,
            switch_evicted=newest.switch_evicted,
            stamps=newest.stamps,
        )
        if not progress.is_repairing:
            progress.was_exact = newest.is_exact
            progress.is_exact = all(each.is_exact and each.positions == last.positions for each in sent)
        # Keys that have moved between the standby's shards are not covered by the record of either.
        layout = layout_of(router.system)
        has_moved = newest.is_resharded or checkpoint.target != layout or latest.target != layout
        if has_moved or unrecorded or checkpoint.snapshots != last.snapshots:
            progress.checkpoint = latest
            latest.needs_repair = True
            progress.sent = None if has_moved else progress.sent
        if len(sent) < len(saved):  # a full shard has refused that field
            progress.sent, progress.is_exact = None, False
        return progress
