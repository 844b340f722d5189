"""Takes single keys from a node's snapshot, which the node writes without blocking its clients."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from io import BytesIO
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import DataError, Name
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot, SnapshotRefused
from gossamer.ops.data.router import Router
from gossamer.rdb.transfer.entries import Entry, EntryReader, ValueJoiner

SNAPSHOT_FAILURES: Final = (Unreachable, Refused, SnapshotRefused, CorruptError)
BATCH_BYTES: Final = 1 << 18
ACK_S: Final = 0.1
SILENCE_S: Final = 10.0  # a replica that forwards no write for so long has lost its primary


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
    """A snapshot whose moment has passed, and whose keys are still to be read. Raises SNAPSHOT_FAILURES.

    With `continues`, the node keeps its later writes for `writes_until`, until `close`.
    For `while_waiting`, see `ReplicaSnapshot`.
    """

    def __init__(
        self,
        router: Router,
        address: Address,
        continues: bool = False,
        while_waiting: Callable[[], None] | None = None,
    ) -> None:
        self.connection = router.connect(address, router.access)
        with cleanup_on_error(self.connection.close):
            self.info = info = info_of(self.connection)
            self.snapshot = ReplicaSnapshot(self.connection, continues, info, while_waiting)
        self.offset = -1 if ReplicationStatus(info).is_replica else self.snapshot.offset
        self.needs_writes = continues
        self.aux: dict[bytes, bytes] = {}  # known once keys were read

    def entries(self, names: Collection[Name]) -> Iterator[Entry]:
        """Those of the keys that exist. Reading ends at the last of them."""
        left, keys = set(names), {key for _, key in names}
        reader = EntryReader(self.snapshot.read, True, SingleCopy())
        while left and (batch := reader.batch(BATCH_BYTES)):
            self.aux = self.aux or dict(reader.aux())
            batch = [entry for entry in batch if entry.key in keys and (entry.db_index, entry.key) in left]
            left.difference_update((entry.db_index, entry.key) for entry in batch)
            if not left and not self.needs_writes:
                self.close()  # the server need not wait for the caller
            while batch:
                batch[-1].idle_seconds = batch[-1].frequency = -1  # as after a DUMP
                yield batch.pop()

    def writes_until(self, offset: int) -> bytes:
        """The replication stream from the snapshot to an offset. Call it after `entries`. Also raises DataError."""
        if not (size_bytes := offset - self.snapshot.offset):
            return b""
        while self.snapshot.read(BATCH_BYTES):
            pass
        self.snapshot.end_keepalives()
        received, received_s = bytearray(self.snapshot.rest), runtime.monotonic()
        while len(received) < size_bytes:
            # After a diskless snapshot, the stream begins at an ACK. This offset confirms no write to WAIT.
            self.connection.send(["REPLCONF", "ACK", 0])
            while len(received) < size_bytes and self.connection.has_bytes(ACK_S):
                received += self.connection.receive_bytes()
                received_s = runtime.monotonic()
            if runtime.monotonic() - received_s > SILENCE_S:
                raise DataError(
                    f"{self.connection.address} has not received the writes between two snapshots"
                )
        return bytes(received[:size_bytes])

    def close(self) -> None:
        self.snapshot.end_keepalives()
        self.connection.close()
