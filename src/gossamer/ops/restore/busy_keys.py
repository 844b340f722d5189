"""Compares large keys that keep changing, between nodes of one replication history: a primary and its replica.

Only snapshots can read such keys (data/large_values.py), and those of two nodes are never of the same moment. But
the backlog has the writes between the two. A temporary server applies them to the earlier values, which must then
equal the later ones. A write that moves data in from another key cannot be repeated so, and leaves its key a suspect.
"""

from __future__ import annotations

from contextlib import ExitStack, closing
from typing import Final

from gossamer.ops.backup.create import server_name
from gossamer.ops.backup.scratch import SCRATCH, ScratchServer
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.targets import Address
from gossamer.ops.data.compare import CHANGING, Comparison
from gossamer.ops.data.dataset import DataError, Name, PrintLine
from gossamer.ops.data.digest import Digest, digest_of
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_snapshot import SNAPSHOT_FAILURES, KeySnapshot
from gossamer.ops.data.replica_snapshot import next_line
from gossamer.ops.data.router import Request, Router
from gossamer.ops.data.write_stream import WriteStream, first_database
from gossamer.resp.write_stream import Unit

WRITES_AT_ONCE: Final = 1000


def settle_busy_keys(comparison: Comparison, print_line: PrintLine) -> None:
    """Drop the suspects that are equal at one offset. The others are left to further rechecks."""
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
                for name, ours, theirs in digests_at_one_offset(nodes, names):
                    comparison.drop_if_equal(name, ours, theirs)
                    comparison.settled += name not in comparison.suspects
        except (*SNAPSHOT_FAILURES, DataError) as error:
            print_line(
                f"note: large keys that keep changing cannot be compared at one replication offset: {error}"
            )


def digests_at_one_offset(
    nodes: list[tuple[Router, Address]], names: list[Name]
) -> list[tuple[Name, Digest, Digest]]:
    """Each key that both nodes have, with its digests in their order."""
    with ExitStack() as resources:
        snapshots = in_parallel(lambda node: resources.enter_context(closing(KeySnapshot(*node))), nodes)
        earlier, later = sorted(snapshots, key=lambda each: each.snapshot.offset)
        writes = writes_between(earlier, later, *nodes[snapshots.index(later)])
        scratch = resources.enter_context(ScratchServer(server_name(earlier.info)))
        router = resources.enter_context(Router(scratch.address, SCRATCH))
        protected: dict[Name, bool] = {}
        digests: dict[Name, Digest] = {}

        def read(snapshot: KeySnapshot) -> None:
            for entry in snapshot.entries(names):
                if snapshot is later:
                    digests[entry.db_index, entry.key] = digest_of(entry)
                else:
                    protected[entry.db_index, entry.key] = entry.is_protected
                    scratch.call("SELECT", entry.db_index)
                    scratch.call("RESTORE", entry.key, max(entry.expire_at_ms, 0), entry.payload(), "ABSTTL")
                del entry

        in_parallel(read, snapshots)
        apply_writes(router, WriteStream(first_database(earlier.aux)).units(writes), set(protected))
        behind, address = nodes[snapshots.index(earlier)]
        history = info_of(behind.link(address)).history()
        if history.replication_id != later.snapshot.replication_id or history.offset < later.snapshot.offset:
            raise DataError(f"{address} has not received the writes between two snapshots")
        found = []
        for name in sorted(protected.keys() & digests.keys()):
            if entry := KeyReader(router).dump([name])[0]:
                replayed = digest_of(entry)._replace(is_protected=protected[name])
                pair = (replayed, digests[name]) if earlier is snapshots[0] else (digests[name], replayed)
                found.append((name, *pair))
        return found


def writes_between(earlier: KeySnapshot, later: KeySnapshot, router: Router, address: Address) -> bytes:
    """From the backlog of the node that gave the later snapshot."""
    replication_id, start = earlier.snapshot.replication_id, earlier.snapshot.offset + 1
    if later.snapshot.replication_id != replication_id:
        raise DataError("the nodes no longer have the same replication history")
    if not (size_bytes := later.snapshot.offset - earlier.snapshot.offset):
        return b""
    with router.connect(address, router.access) as connection:
        first = info_of(connection, "replication").number("repl_backlog_first_byte_offset")
        if first is not None and first <= start:  # otherwise PSYNC would begin another snapshot
            connection.send(["PSYNC", replication_id, start])
            line, data = next_line(connection)
            if line.startswith(b"+CONTINUE"):
                received = bytearray(data)
                while len(received) < size_bytes:
                    received += connection.receive_bytes()
                return bytes(received[:size_bytes])
    raise DataError(f"the backlog of {address} (repl-backlog-size) lacks the writes between two snapshots")


def apply_writes(router: Router, units: list[Unit], names: set[Name]) -> None:
    """Apply the writes that name one of the keys. One that fails for lack of another key leaves a difference."""
    writes = [
        (db, argv) for unit in units for db, argv in unit if any((db, word) in names for word in argv[1:])
    ]
    for start in range(0, len(writes), WRITES_AT_ONCE):
        batch = writes[start : start + WRITES_AT_ONCE]
        router.run([Request(db_index, b"", [argv]) for db_index, argv in batch], is_repeatable=False)
