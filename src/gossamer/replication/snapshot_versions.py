"""The RDB version of the snapshots for each replica.

A Valkey 8 or later replica announces its version. A Redis replica does not, and the handshakes of Redis 6.2 and 7.0
are identical. So the version is learned: a replica that receives a whole snapshot and disconnects without an ACK
gets the next older version when it reconnects. A wrong guess is harmless, because an older version is written only
if it can hold the whole data set (outgoing_snapshots.py).

Owns the versions that each replica rejected. Must not know sockets, what a snapshot holds, or what is configured.

Invariants: the version offered never exceeds the configured one; the number of replicas remembered is bounded.
"""

from typing import Final, final

from gossamer.rdb.format import VERSION_OLDEST_WRITTEN, VERSION_VALKEY

REPLICAS_REMEMBERED: Final = 1000
CUTS_PER_REFUSAL: Final = 3  # consecutive mid-transfer disconnects that count as a rejection
NEWEST_FOR_VALKEY: Final = 11  # with the REDIS magic; Valkey treats later versions as a foreign format

NOTHING: Final = 0
OLDER_NEXT: Final = 1
NONE_OLDER: Final = 2


@final
class SnapshotVersions:
    """RDB versions, keyed by each replica's listening address."""

    def __init__(self) -> None:
        self.learned: dict[bytes, int] = {}  # the version to offer
        self.cuts: dict[bytes, int] = {}  # consecutive mid-transfer disconnects
        self.exhausted: dict[bytes, int] = {}  # replicas that rejected the oldest version; already logged

    def choose(self, endpoint: bytes, reports_valkey: bool, configured: int) -> int:
        """The version for a replica that asks for a snapshot."""
        if configured == VERSION_VALKEY:
            configured = NEWEST_FOR_VALKEY  # a newer version is written only if hash fields have TTLs
        version = min(self.learned.get(endpoint, configured), configured)
        return min(version, NEWEST_FOR_VALKEY) if reports_valkey else version

    def accept(self, endpoint: bytes) -> None:
        """Record that the replica has loaded the snapshot that it was sent."""
        self.cuts.pop(endpoint, None)
        self.exhausted.pop(endpoint, None)

    def refuse(self, endpoint: bytes, version: int, was_whole: bool) -> int:
        """Record a disconnect without an ACK, after all or part of a snapshot.

        Returns OLDER_NEXT if the next snapshot will be older, NONE_OLDER the first time that there is no older version,
        and NOTHING otherwise.
        """
        if not was_whole:
            count = self.cuts.get(endpoint, 0) + 1
            self.remember(self.cuts, endpoint, count)
            if count < CUTS_PER_REFUSAL:
                return NOTHING
        self.cuts.pop(endpoint, None)
        if version > VERSION_OLDEST_WRITTEN:
            self.remember(self.learned, endpoint, version - 1)
            return OLDER_NEXT
        if endpoint in self.exhausted:
            return NOTHING
        self.remember(self.exhausted, endpoint, version)
        return NONE_OLDER

    def remember(self, table: dict[bytes, int], endpoint: bytes, value: int) -> None:
        """Add the newest entry; drop the oldest if there are too many."""
        table.pop(endpoint, None)
        if len(table) >= REPLICAS_REMEMBERED:
            for oldest in table:
                del table[oldest]
                break
        table[endpoint] = value
