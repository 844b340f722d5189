"""Reads keys that are too large for DUMP (key_sizes.py), by the first method that works.

1. In pieces (piece_reader.py). That needs a core type, and a key that does not change meanwhile.
2. From a snapshot (key_snapshot.py), one for all such keys of a node. That needs the right to replicate.
3. In pieces again, even if single elements are very large.

The caller dumps whatever is left, after a warning, because no other method gives a state that the key really had.
The job fails instead if that DUMP would make the server evict keys.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from gossamer.datatypes.stream_ids import NotAnId
from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.console import warn_once
from gossamer.ops.common.errors import DataError
from gossamer.ops.common.memory_sizes import uncompressed_memory
from gossamer.ops.common.reports import release_of
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import TIME_MAX_MS, Name, key_text
from gossamer.ops.data.key_sizes import KeySizes, reply_to
from gossamer.ops.data.key_snapshot import SNAPSHOT_FAILURES, KeySnapshot
from gossamer.ops.data.piece_reader import PieceReader
from gossamer.ops.data.router import Request
from gossamer.ops.data.watched_key import Changed, NotInPieces, WatchedKey
from gossamer.rdb.format import VERSION_OLDEST_WRITTEN, at_least
from gossamer.rdb.reader import KeyAttributes
from gossamer.rdb.transfer.entries import Entry, oldest_version

ATTEMPTS: Final = 3
UNEXPECTED_REPLY: Final = (LookupError, TypeError, ValueError, NotAnId)  # as from a server of another make
# A live copy's streams wait during its reads. The snapshot of a larger node could outlast `repl-timeout`.
BRIEF_SNAPSHOT_BYTES: Final = 1 << 30


@dataclass(slots=True)
class Reading:
    name: Name
    entry: Entry | None
    node: Address | None = None  # whose stream the offset belongs to; None without an offset
    offset: int = -1  # the replication offset at which the key had this value


class LargeValues:
    """With `holds_streams`, the caller is a live copy that waits. With `wants_offsets`, ROLE is asked for them."""

    def __init__(self, sizes: KeySizes, holds_streams: bool = False, wants_offsets: bool = False) -> None:
        self.sizes, self.router = sizes, sizes.router
        self.holds_streams, self.wants_offsets = holds_streams, wants_offsets
        # Keys of this size are not read at all if pieces fail, because the caller reads them later; 0: no key.
        self.deferred_bytes = 0
        self.deferred: set[Name] = set()
        self.version = VERSION_OLDEST_WRITTEN  # an RDB version that holds all values that were read
        self.snapshot_keys = 0  # how many were taken from snapshots
        self.refusals: dict[Address, str] = {}  # why a node is not asked for a snapshot again

    def read(self, sizes: Mapping[Name, int], together: Sequence[Name] = ()) -> Iterator[Reading]:
        """The keys in any order, except those that only DUMP can read. A deferred key has no entry.

        If a node gives a snapshot, its keys among `together` come from that too, even a second time. One that the
        snapshot lacks has no entry.
        """
        obstacles: dict[Name, str] = {}
        for name, size_bytes in sizes.items():
            try:
                yield self.in_pieces(name, size_bytes)
            except NotInPieces as obstacle:
                if 0 < self.deferred_bytes <= size_bytes:
                    self.deferred.add(name)
                    yield Reading(name, None)
                else:
                    obstacles[name] = str(obstacle)
        others = self.by_owner([name for name in together if name not in obstacles])
        for address, names in self.by_owner(list(obstacles)).items():
            largest_bytes = max(sizes[name] for name in names)
            for reading in self.from_snapshot(address, names, others.get(address, []), largest_bytes):
                self.snapshot_keys += obstacles.pop(reading.name, None) is not None
                yield reading
                del reading  # a value is freed before the next one is read
        for name in obstacles:
            try:
                yield self.in_pieces(name, sizes[name], accepts_huge=True)
            except NotInPieces as obstacle:
                address = self.router.owner_of(name[1])
                subject = f"{address}: key {key_text(name[1])} is large"
                reasons = (
                    f"It cannot be read in pieces, because {obstacle}, or from a snapshot "
                    f"({self.refusals.get(address, 'that did not have the key')})"
                )
                if self.sizes.node_of(name).would_evict(sizes[name]):
                    raise DataError(
                        f"{subject}, and reading it whole would make the server evict keys. {reasons}. Allow "
                        f"replication, or raise maxmemory until {size_text(sizes[name])} are free"
                    ) from None
                warn_once(f"{subject}, and is read whole, which blocks the server's clients. {reasons}")

    def by_owner(self, names: list[Name]) -> dict[Address, list[Name]]:
        groups = defaultdict(list)
        for name in names:
            groups[self.router.owner_of(name[1])].append(name)
        return groups

    def from_snapshot(
        self, address: Address, names: list[Name], others: list[Name], largest_bytes: int
    ) -> Iterator[Reading]:
        """Of `names`, only the keys that it has: another one may have moved to another node."""
        measured = self.sizes.node_of(names[0])
        is_long = (uncompressed_memory(measured.info) or 0) > BRIEF_SNAPSHOT_BYTES
        if self.holds_streams and is_long and not measured.would_evict(largest_bytes):
            self.refusals.setdefault(address, "the copy would have to wait too long for it")
        if address in self.refusals:
            return
        try:
            with closing(KeySnapshot(self.router, address)) as snapshot:
                node = address if snapshot.offset >= 0 else None
                absent = set(others)
                for entry in snapshot.entries([*names, *others]):
                    absent.discard((entry.db_index, entry.key))
                    self.version = at_least(self.version, int(oldest_version(entry.value_type)))
                    yield Reading((entry.db_index, entry.key), entry, node, snapshot.offset)
                    del entry
                yield from (Reading(name, None, node, snapshot.offset) for name in sorted(absent))
        except SNAPSHOT_FAILURES as error:
            self.refusals[address] = str(error)

    def in_pieces(self, name: Name, size_bytes: int, accepts_huge: bool = False) -> Reading:
        """Raises NotInPieces and DataError."""
        if self.sizes.node_of(name).is_blind(name):
            raise NotInPieces("the user lacks the permissions that `gossamer acl` prints")
        request, obstacle = Request(*name, ()), NotInPieces()
        for _ in range(ATTEMPTS):
            address = request.asked or self.router.owner_of(name[1])
            try:
                asks = self.router.asks or request.asked is not None
                with closing(WatchedKey(self.router, address, name, asks)) as key:
                    return self.attempt(key, name, size_bytes, accepts_huge)
            except Changed:
                obstacle = Changed()  # without the traceback, which holds the pieces
            except Refused as error:
                obstacle = NotInPieces(f"the server replies: {error.text}")
                if self.router.redirect(request, error.error, address):
                    continue
                # A router for one node follows no redirection. As after a DUMP, its caller checks the layout.
                if error.code() == "ASK":
                    return Reading(name, None)
                if error.code() == "MOVED":
                    raise DataError(f"{address}: cannot read key {key_text(name[1])}: {error.text}") from None
                if error.is_denial():
                    break
                self.await_node(name)
            except Unreachable as error:
                obstacle = NotInPieces(f"the connection fails: {error.reason}")
                self.await_node(name)
            except UNEXPECTED_REPLY as error:
                raise NotInPieces(f"a reply has an unexpected form: {error!r}") from None
        raise obstacle

    def await_node(self, name: Name) -> None:
        """The router waits for a failover or a restart, and raises DataError if the key stays out of reach."""
        reply_to(self.router, name, "PTTL", name[1])

    def attempt(self, key: WatchedKey, name: Name, size_bytes: int, accepts_huge: bool) -> Reading:
        reading, attributes, node = Reading(name, None), KeyAttributes(), self.sizes.node_of(name)

        def on_moment() -> None:
            attributes.expire_at_ms = self.expiry_of(key, release_of(node.info) >= [7])
            match key.ask_each(("ROLE",))[0] if self.wants_offsets else None:
                case [b"master", int(offset), *_]:
                    reading.node, reading.offset = key.address, offset

        if found := PieceReader(key, size_bytes, node.large_bytes, accepts_huge, on_moment).read():
            attributes.db_index, attributes.value_type = name[0], found[0]
            reading.entry = Entry(name[1], found[1], attributes)
            self.version = at_least(self.version, int(oldest_version(found[0])))
        return reading

    def expiry_of(self, key: WatchedKey, is_exact: bool) -> int:
        try:
            if is_exact:
                return max(int(key.ask("PEXPIRETIME")), -1)
        except Refused as error:
            if not error.is_denial():
                raise
        ttl_ms = int(key.ask("PTTL"))
        return min(self.router.now_ms(key.key) + ttl_ms, TIME_MAX_MS) if ttl_ms >= 0 else -1
