"""Compares large keys that keep changing, between nodes of one replication history: a primary and its replica.

Only snapshots can read such keys (data/large_values.py), and those of two nodes are never of the same moment. But
the stream that follows the earlier one has the writes between the two, and needs no further right and no backlog.
A temporary server applies them to the earlier values, which must then equal the later ones. A difference is proven,
unless a write cannot be repeated so, such as one that moves data in from another key. That leaves its key a suspect.
"""

from __future__ import annotations

from contextlib import ExitStack, closing
from itertools import chain
from typing import Final, NamedTuple

from gossamer.ops.backup.create import server_name
from gossamer.ops.backup.scratch import SCRATCH, ScratchServer
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.reports import release_of
from gossamer.ops.common.targets import Address
from gossamer.ops.data.compare import CHANGING, Comparison
from gossamer.ops.data.dataset import DataError, Name, PrintLine
from gossamer.ops.data.digest import Digest, digest_of
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_snapshot import SNAPSHOT_FAILURES, KeySnapshot
from gossamer.ops.data.router import Request, Router
from gossamer.ops.data.write_stream import WriteStream, first_database
from gossamer.rdb.analysis.measure import KIND_MODULE

WRITES_AT_ONCE: Final = 1000
ON_DATABASES: Final = frozenset((b"FLUSHALL", b"FLUSHDB", b"SWAPDB"))
# These cross databases, use keys that they do not name, or change what DUMP omits.
UNREPEATABLE: Final = frozenset(b"MOVE COPY SORT EVAL EVALSHA BLESS".split())

Write = tuple[int, list[bytes]]  # with its database


class AtOneOffset(NamedTuple):
    name: Name
    source: Digest
    target: Digest
    is_exact: bool  # otherwise a difference may be due to the temporary server


def settle_busy_keys(comparison: Comparison, print_line: PrintLine) -> None:
    """Decide the suspects whose values can be brought to one offset. The others are left to further rechecks."""
    source, target, slow = comparison.source.router, comparison.target.router, comparison.slow_keys()
    if source is None or target is None or not slow:
        return
    by_nodes: dict[tuple[Address, Address], list[Name]] = {}
    for name, what in comparison.differing_keys():
        if what == CHANGING and name in slow and comparison.scope.in_source(name) == name:
            by_nodes.setdefault((source.owner_of(name[1]), target.owner_of(name[1])), []).append(name)
    for addresses, names in by_nodes.items():
        nodes = list(zip((source, target), addresses, strict=True))
        try:
            histories = {info_of(router.link(at)).identifier("master_replid") for router, at in nodes}
            if len(histories) == 1 and None not in histories:
                for name, ours, theirs, is_exact in keys_at_one_offset(nodes, names):
                    (comparison.conclude if is_exact else comparison.drop_if_equal)(name, ours, theirs)
                    comparison.settled += name not in comparison.suspects
        except (*SNAPSHOT_FAILURES, DataError) as error:
            print_line(
                f"note: large keys that keep changing cannot be compared at one replication offset: {error}"
            )


def keys_at_one_offset(nodes: list[tuple[Router, Address]], names: list[Name]) -> list[AtOneOffset]:
    """Each key that both nodes have, with its digests in their order."""
    with ExitStack() as resources:
        snapshots = in_parallel(
            lambda node: resources.enter_context(closing(KeySnapshot(*node, continues=True))), nodes
        )
        earlier, later = sorted(snapshots, key=lambda each: each.snapshot.offset)
        if later.snapshot.replication_id != earlier.snapshot.replication_id:
            raise DataError("the nodes no longer have the same replication history")
        later.needs_writes = False
        # Its clock stands still, so that only the writes decide what expires, as on a replica.
        began_ms = min(each.info.number("server_time_usec") or 0 for each in snapshots) // 1000
        scratch = resources.enter_context(ScratchServer(server_name(earlier.info), frozen_ms=began_ms))
        router = resources.enter_context(Router(scratch.address, SCRATCH))
        protected: dict[Name, bool] = {}
        digests: dict[Name, Digest] = {}
        writes: list[Write] = []

        def read(snapshot: KeySnapshot) -> None:
            with closing(snapshot):  # the node stops keeping writes for us
                for entry in snapshot.entries(names):
                    if snapshot is later:
                        digests[entry.db_index, entry.key] = digest_of(entry)
                    else:
                        protected[entry.db_index, entry.key] = entry.is_protected
                        scratch.call("SELECT", entry.db_index)
                        scratch.call(
                            "RESTORE", entry.key, max(entry.expire_at_ms, 0), entry.payload(), "ABSTTL"
                        )
                    del entry
                if snapshot is earlier:
                    data = earlier.writes_until(later.snapshot.offset)
                    writes.extend(chain.from_iterable(WriteStream(first_database(earlier.aux)).units(data)))

        in_parallel(read, snapshots)
        failed = apply_writes(router, writes, set(protected))
        has_absolute_times = release_of(earlier.info) >= [7]  # in its stream
        found = []
        for name in sorted(protected.keys() & digests.keys()):
            if entry := KeyReader(router).dump([name])[0]:
                replayed = digest_of(entry)._replace(is_protected=protected[name])
                pair = (replayed, digests[name]) if earlier is snapshots[0] else (digests[name], replayed)
                is_exact = replayed == digests[name] or (
                    began_ms > 0
                    and replayed.kind != KIND_MODULE  # a module's writes may be random, or have side effects
                    and (has_absolute_times or replayed.expire_at_ms < 0)
                    and name not in failed
                    and are_self_contained(router, writes, name)
                )
                found.append(AtOneOffset(name, *pair, is_exact))
        return found


def apply_writes(router: Router, writes: list[Write], names: set[Name]) -> set[Name]:
    """Apply the writes that name one of the keys. Returns the keys of those that failed."""
    writes = [(db, argv) for db, argv in writes if any((db, word) in names for word in argv[1:])]
    failed: set[Name] = set()
    for start in range(0, len(writes), WRITES_AT_ONCE):
        batch = writes[start : start + WRITES_AT_ONCE]
        requests = [Request(db_index, b"", [argv]) for db_index, argv in batch]
        router.run(requests, is_repeatable=False)
        for (db_index, argv), request in zip(batch, requests, strict=True):
            if request.error():
                failed.update(names.intersection((db_index, word) for word in argv[1:]))
    return failed


def are_self_contained(router: Router, writes: list[Write], name: Name) -> bool:
    """Whether what the writes do to a key depends on nothing but its value."""
    db_index, key = name
    if any(argv[0] in ON_DATABASES or (argv[0] in UNREPEATABLE and key in argv) for _, argv in writes):
        return False
    own = [argv for db, argv in writes if db == db_index and key in argv[1:]]
    for start in range(0, len(own), WRITES_AT_ONCE):
        batch = own[start : start + WRITES_AT_ONCE]
        requests = [Request(0, b"", [("COMMAND", "GETKEYS", *argv)]) for argv in batch]
        router.run(requests)
        for request in requests:
            keys = request.replies[0]
            if not isinstance(keys, list) or (key in keys and any(each != key for each in keys)):
                return False
    return True
