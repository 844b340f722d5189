"""Takes single keys from a node's snapshot, which the node writes without blocking its clients."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from io import BytesIO
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import Name
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot, SnapshotRefused
from gossamer.ops.data.router import Router
from gossamer.rdb.transfer.entries import Entry, EntryReader, ValueJoiner

SNAPSHOT_FAILURES: Final = (Unreachable, Refused, SnapshotRefused, CorruptError)
BATCH_BYTES: Final = 1 << 18


class SingleCopy(ValueJoiner):
    """Collects a large value in a BytesIO, which returns its buffer uncopied; joining pieces would double memory."""

    def __init__(self) -> None:
        super().__init__()
        self.buffer = BytesIO()

    def add(self, piece: bytes) -> None:
        self.buffer.write(piece)

    def pop_bytes(self) -> bytes:
        buffer, self.buffer = self.buffer, BytesIO()
        return buffer.getvalue()


class KeySnapshot:
    """A snapshot whose moment has passed, and whose keys are still to be read. Raises SNAPSHOT_FAILURES."""

    def __init__(self, router: Router, address: Address) -> None:
        self.connection = router.connect(address, router.access)
        with cleanup_on_error(self.close):
            self.info = info = info_of(self.connection)
            self.snapshot = ReplicaSnapshot(self.connection, info=info)
        self.offset = -1 if ReplicationStatus(info).is_replica else self.snapshot.offset
        self.aux: dict[bytes, bytes] = {}  # known once keys were read

    def entries(self, names: Collection[Name]) -> Iterator[Entry]:
        """Those of the keys that exist. Reading ends at the last of them."""
        left, keys = set(names), {key for _, key in names}
        reader = EntryReader(self.snapshot.read, True, SingleCopy())
        while left and (batch := reader.batch(BATCH_BYTES)):
            self.aux = self.aux or dict(reader.aux())
            batch = [entry for entry in batch if entry.key in keys and (entry.db_index, entry.key) in left]
            left.difference_update((entry.db_index, entry.key) for entry in batch)
            if not left:
                self.close()  # the server need not wait for the caller
            while batch:
                batch[-1].idle_seconds = batch[-1].frequency = -1  # as after a DUMP
                yield batch.pop()

    def close(self) -> None:
        self.connection.close()
