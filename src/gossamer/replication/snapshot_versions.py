"""The RDB version of the snapshots for each replica.

A replica of Valkey 8 or later says which version it is. One of Redis says nothing, and the handshakes of Redis 6.2 and
7.0 are the same to the byte. So its version is learned: a replica that takes a whole snapshot and leaves without an
acknowledgement gets the next older version when it comes back. A wrong guess does no harm, as an older version is only
written where it holds the whole data set (outgoing_snapshots.py).

Owns the versions that each replica refused. Must not know sockets, what a snapshot holds, or what is configured.

Invariants: what is offered is never above what is configured; what is remembered is bounded.
"""

from typing import Final, final

from gossamer.rdb.format import VERSION_OLDEST_WRITTEN, VERSION_VALKEY

REPLICAS_REMEMBERED: Final = 1000
CUTS_PER_REFUSAL: Final = 3  # in a row, in the middle of a transfer
NEWEST_FOR_VALKEY: Final = 11  # behind the magic of Redis: what is newer there is another format to it

NOTHING: Final = 0
OLDER_NEXT: Final = 1
NONE_OLDER: Final = 2


@final
class SnapshotVersions:
    """The versions by the address where a replica listens."""

    def __init__(self) -> None:
        self.learned: dict[bytes, int] = {}  # the version to offer
        self.cuts: dict[bytes, int] = {}  # how many in a row
        self.hopeless: dict[bytes, int] = {}  # replicas that refused the oldest version; the log has said so

    def choose(self, endpoint: bytes, reports_valkey: bool, configured: int) -> int:
        """The version for a replica that asks for a snapshot."""
        if configured == VERSION_VALKEY:
            configured = NEWEST_FOR_VALKEY  # expiring fields raise it to what the replica reads
        version = min(self.learned.get(endpoint, configured), configured)
        return min(version, NEWEST_FOR_VALKEY) if reports_valkey else version

    def accept(self, endpoint: bytes) -> None:
        """The replica has loaded the snapshot that it was sent."""
        self.cuts.pop(endpoint, None)
        self.hopeless.pop(endpoint, None)

    def refuse(self, endpoint: bytes, version: int, was_whole: bool) -> int:
        """The replica left without an acknowledgement, after all or a part of its snapshot; returns what follows."""
        if not was_whole:
            count = self.cuts.get(endpoint, 0) + 1
            self.remember(self.cuts, endpoint, count)
            if count < CUTS_PER_REFUSAL:
                return NOTHING
        self.cuts.pop(endpoint, None)
        if version > VERSION_OLDEST_WRITTEN:
            self.remember(self.learned, endpoint, version - 1)
            return OLDER_NEXT
        if endpoint in self.hopeless:
            return NOTHING
        self.remember(self.hopeless, endpoint, version)
        return NONE_OLDER

    def remember(self, table: dict[bytes, int], endpoint: bytes, value: int) -> None:
        """Add the newest entry; drop the oldest where there are too many."""
        table.pop(endpoint, None)
        if len(table) >= REPLICAS_REMEMBERED:
            for oldest in table:
                del table[oldest]
                break
        table[endpoint] = value
