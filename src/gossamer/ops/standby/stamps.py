"""Proves that a shard of the active site has gone back to older data, however often it has restarted since.

A server remembers only one earlier replication history. So while a shard has writes, the copy raises a number in
its record, and the standby's checkpoint has the same number. A lower one shows that the shard has lost writes.
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.copy.copy_shards import SourceShards
from gossamer.ops.standby.records import record_key
from gossamer.ops.standby.site import Site

PERIOD_S: Final = 1.0


class Stamps:
    def __init__(self, site: Site, written: dict[str, int]) -> None:
        self.site = site
        self.written = dict(written)  # by the slot of the record
        self.covered: dict[int, object] = {}  # the last write of each shard before its stamp
        self.due_s = 0.0

    def has_gone_back(self, slots: set[int]) -> bool:
        """By the last `read` of the site."""
        return any(
            record.stamp() < self.written.get(str(slot), 0)
            for slot, record in self.site.records.items()
            if slot in slots
        )

    def outdated(self, shards: SourceShards) -> dict[int, object]:
        last = {
            slot: (copy.feed.replication_id, copy.written_offset)
            for copy in shards.shards
            for slot in self.site.slots
            if copy.owned is None or slot in copy.owned
        }
        return {slot: each for slot, each in last.items() if each != self.covered.get(slot)}

    def is_due(self, shards: SourceShards) -> bool:
        return runtime.monotonic() >= self.due_s and bool(self.outdated(shards))

    def renew(self, shards: SourceShards) -> None:
        """Right after a checkpoint. It uses only the connections on which that has checked the primaries' histories."""
        outdated, router = self.outdated(shards), shards.reading
        stamp = max(int(runtime.unix_time() * 1000), max(self.written.values(), default=0) + 1)

        def write(slot: int) -> None:
            link = router.link(router.owner_of(record_key(slot)))
            self.covered[slot] = outdated[slot]
            if (connection := link.connection) is None:
                return
            try:
                if link.db_index:
                    connection.call("SELECT", 0)
                    link.db_index = 0
                connection.call("HSET", record_key(slot), "stamp", stamp)
                self.written[str(slot)] = stamp
            except Unreachable:  # the next checkpoint reports it
                link.close()
            except Refused:  # such a shard takes no other writes either, and the earlier stamp still holds
                return

        in_parallel(
            write, {router.owner_of(record_key(slot)): slot for slot in outdated}.values(), router.access
        )
        self.due_s = runtime.monotonic() + PERIOD_S
