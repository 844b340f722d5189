"""What all parts of a live copy share: its source and target, their comparison, and its output.

A live copy (live_copy.py) keeps a target equal to a running source.
"""

from __future__ import annotations

import threading
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import Target
from gossamer.ops.copy.rewrites import Rewrites
from gossamer.ops.data.compare import LARGE_BYTES, Comparison, Exempt
from gossamer.ops.data.dataset import DataError, KeyTally, Name, PrintLine, Scope, loss_lines
from gossamer.ops.data.live_source import is_forbidden
from gossamer.ops.data.router import Interrupted, SystemRouter
from gossamer.ops.data.shards import SlotsMoved
from gossamer.ops.data.sides import Side, live_side
from gossamer.ops.restore.options import BackupRestoreOptions
from gossamer.ops.topology.tracking import tracked
from gossamer.rdb.loss import Loss

RETRY_S: Final = 1.0


@dataclass(eq=False, repr=False)
class CopyJob:
    """`LiveCopy` opens the routers `reading` (source) and `writing` (target). They belong to its thread."""

    source: Target
    target: Target
    progress: Progress
    print_line: PrintLine
    options: BackupRestoreOptions = field(default_factory=BackupRestoreOptions)
    reading: SystemRouter = field(init=False)
    writing: SystemRouter = field(init=False)
    stop: threading.Event = field(init=False)
    survives_full_target: bool = field(init=False, default=False)  # keys that do not fit are only reported
    rewrites: Rewrites | None = field(init=False, default=None)  # while a switch compares the keys

    def __post_init__(self) -> None:
        self.source, self.target = tracked(self.source), tracked(self.target)
        self.scope = self.options.scope()
        self.reported: set[Loss] = set()

    def before_snapshot(self) -> None:
        """Called before a shard's snapshot is written. Raises DataError if the target must not be overwritten."""

    def before_repair(self) -> None:
        """Like `before_snapshot`, before the keys that differ are replaced or deleted."""

    def before_overwrite(self, differing: list[tuple[Name, Loss]]) -> None:
        """Called before the mirror copies keys that it has seen to differ. The names are the target's."""
        if self.rewrites is not None:
            for name, what in differing:
                self.rewrites.add_differing(name, what)

    def on_target_failover(self) -> None:
        """Called before the repair that follows a failover or restart of the target. It may end the copy instead."""

    def report(self, tally: KeyTally) -> None:
        """End the copy if the target cannot hold some data. With `allows_loss`, print each kind of loss once."""
        if tally.losses.counts and not self.options.allows_loss:
            raise DataError(f"the target cannot hold everything: {'; '.join(loss_lines(tally.losses))}")
        for title, losses in (("note", tally.notes), ("lost", tally.losses)):
            if not self.reported.issuperset(losses.counts):
                self.reported.update(losses.counts)
                self.print_line(f"{title}: {'; '.join(loss_lines(losses))}")

    def compare(
        self, exempt: Exempt = (), defers_large: bool = False, only: list[Name] | None = None
    ) -> Comparison:
        """Compare all keys, starting over while slots move or nodes fail. The caller closes the result.

        With `defers_large`, it calls `sift_at_offsets` next. A large key that keeps changing is then left to that,
        because snapshots of both sides would differ anyway. With `only`, nothing is read, and those keys of the target
        are the suspects.
        """
        deadline_s, scans, deferred_bytes = 0.0, True, LARGE_BYTES if defers_large else 0
        while True:
            try:
                with ExitStack() as sides, ExitStack() as on_failure:
                    source = self.side(sides, self.reading, self.scope, scans, deferred_bytes)
                    target = self.side(sides, self.writing, self.scope.in_target(), scans, deferred_bytes)
                    comparison = Comparison(source, target, self.scope, "keep", self.progress)
                    comparison.compares_protection = False  # its loss is noted, and does not fail a copy
                    on_failure.callback(comparison.close)
                    if only is None:
                        comparison.scan(exempt)
                    else:
                        comparison.suspect(only)
                    on_failure.pop_all()
                    return comparison
            except (DataError, Unreachable) as error:
                deadline_s = deadline_s or runtime.monotonic() + SystemRouter.wait_limit_s
                # A dropped request may be a DUMP that exceeded a client limit. From now on, read a snapshot by
                # replication instead of SCAN and DUMP.
                scans &= not isinstance(error, Interrupted)
                waits_for_slots = isinstance(error, SlotsMoved) and not self.stop.is_set()
                if is_forbidden(error) or (runtime.monotonic() > deadline_s and not waits_for_slots):
                    raise
                self.print_line(f"the comparison starts over: {error}")
                runtime.sleep(RETRY_S)

    def side(
        self, sides: ExitStack, router: SystemRouter, scope: Scope, scans: bool, deferred_bytes: int
    ) -> Side:
        side = sides.enter_context(
            live_side(
                router.target,
                scope,
                self.print_line,
                pins_replica=False,
                scans=scans,
                deferred_bytes=deferred_bytes,
            )
        )
        side.router = router
        return side
