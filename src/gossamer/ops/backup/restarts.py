"""Finds writes that an archive has, and that its source lost in a restart.

An archive is the replication stream that `backup follow` stores after a backup's snapshot. `backup follow` marks a
backup that it makes after a restart, because only it can see the source's uptime. `restore` then compares the keys at
the end of the old archive with those in the new snapshot, because that needs a replay of the archive. A write between
the restart and the new snapshot looks like a lost one, so if any key differs, the operator must choose.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.base.info import number_in
from gossamer.ops.backup.states import State, loss, snapshot_state
from gossamer.ops.common.discovery import SLOTS
from gossamer.ops.common.progress import Progress
from gossamer.ops.data.compare import MISSING, OTHER_EXPIRY, OTHER_TYPE, OTHER_VALUE, Comparison
from gossamer.ops.data.dataset import Part, Scope, label
from gossamer.ops.data.sides import Side
from gossamer.rdb.conversion import Losses

RECENT_S: Final = 3600  # an older restart is ignored: ordinary writes would explain any differences
UPTIME_PRECISION_S: Final = 2


def has_restarted_since(end: State, primary: dict[str, str], now_ms: int) -> bool:
    """Whether a primary's INFO shows that it started recently, and after the end of the archive."""
    uptime_s = number_in(primary, "uptime_in_seconds", RECENT_S)
    own = {f"process {primary.get('run_id')}", f"replication {primary.get('master_replid')}"}
    if uptime_s >= RECENT_S or own.intersection(end.backup.identifiers):
        return False
    return uptime_s <= (now_ms - end.at_ms) / 1000 + UPTIME_PRECISION_S


def restarts_before(states: Sequence[State], end: State) -> Iterator[tuple[State, State]]:
    """Go back from `end` while each archive began after a restart. Yields the ends of the (earlier, later) archive."""
    ends = {state.backup.name: state for state in states if state.window and state is not end}
    while end.window and (before := ends.pop(end.window.restarted_after, None)):
        if loss(before, snapshot_state(end.backup)):
            return  # losing over half of the keys has its own checks (states.py), and may have been accepted
        yield before, end
        end = before


def restarted_slots(end: State) -> set[int]:
    """The slots of the shards that restarted before an archive began. The others went on accepting writes."""
    assert end.window is not None
    shards = [end.backup.shards[index] for index in end.window.restarted_shards]
    ranges = [found for shard in shards for found in shard.slots or [[0, SLOTS - 1]]]
    return {slot for first, last in ranges for slot in range(first, last + 1)}


def changed_keys(
    before: Sequence[Part], after: Sequence[Part], slots: set[int], progress: Progress
) -> Losses:
    """The keys of `before` in these slots that `after` lacks, or has with another content."""
    found = Losses()
    with closing(Comparison(Side(before), Side(after), Scope(), "keep", progress)) as comparison:
        comparison.scan()
        for name, what in comparison.differing_keys():
            if what in (MISSING, OTHER_TYPE, OTHER_VALUE, OTHER_EXPIRY) and key_slot(name[1]) in slots:
                found.add("keys are missing or different", label(*name))
    return found
