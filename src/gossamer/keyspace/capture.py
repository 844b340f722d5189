"""Delivers the keys that a database had at one instant, each once, while the database keeps changing.

A "cell" is the part of the hash space that one bucket covered at that instant. It stays the same when buckets are split
or merged. A scan delivers the cells in order. Before a key changes, Database calls `take`, which delivers the key early
if the scan has not reached it. To remember that, each cell has 32 bits, and a key's hash tag selects one; the keys that
share a bit are delivered together. The bits take half a byte for each key, and only ahead of the scan.

Invariants: no key has changed, appeared or disappeared in a part of the hash space that was not delivered yet; a key
that was created after the instant is never delivered, because its part was delivered before.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.base.intrinsics import hash_of, lent, load, store_in_item
from gossamer.datatypes.buckets import DIRECTORY_SLOT_BYTES, META_KIND, META_OBJECT, TAG_SHIFT
from gossamer.datatypes.packed_table import PackedTable, keys_in
from gossamer.datatypes.strings import StringBuffer
from gossamer.datatypes.value import KIND_MODULE_INLINE, KIND_OBJECT, KIND_STREAM_PACKED, Value
from gossamer.keyspace.change_guard import STEPWISE_BYTES
from gossamer.keyspace.compression.entries import is_compressed, own_kind
from gossamer.keyspace.slot_tables import GROUP_SLOTS, SlotTables
from gossamer.keyspace.state import KeyspaceState
from gossamer.keyspace.stored_entry import StoredEntry, object_bytes, prefetch_ahead

MARK_BYTES: Final = 4
TAG_MASK: Final = 8 * MARK_BYTES - 1
ALL_MARKS: Final = 0xFFFFFFFF
PAGE_SHIFT: Final = 10
PAGE_CELLS: Final = 1 << PAGE_SHIFT


class KeyReceiver:
    """Gets the keys of a capture, perhaps in the middle of a command. It must neither raise nor look up a key."""

    def receive(self, db_index: i64, entry: StoredEntry) -> None:
        """The entry is valid only during the call."""
        raise NotImplementedError

    def receive_large(self, db_index: i64, entry: StoredEntry, size: i64) -> None:
        """An entry to keep. It refers to the stored value, which the receiver must freeze (change_guard.py)."""
        raise NotImplementedError

    def preview(self, value: Value) -> None:
        """A value that has yet to be delivered: see `Capture.preview_step`."""
        raise NotImplementedError


@final
class Cells:
    """The progress through the keys of one table."""

    def __init__(self, table: PackedTable, shared_from_slot: i64) -> None:
        self.tables: list[PackedTable] = [table]  # several, once a table that slots shared has been divided
        self.shared_from_slot: i64 = shared_from_slot  # -1 unless the table can be divided
        self.mask: i64 = table.mask
        self.split: i64 = table.split
        self.count: i64 = len(table.buckets)
        self.scanned: i64 = 0  # the cells before this one are delivered
        self.pages: list[bytes] = [b""] * (
            int(self.count >> PAGE_SHIFT) + 1
        )  # the bits; empty if none is set

    def cell_of(self, hashed: i64) -> i64:
        cell: i64 = hashed & self.mask
        return hashed & (2 * self.mask + 1) if cell < self.split else cell

    def marks(self, cell: i64) -> i64:
        """The bits of the keys that are delivered."""
        if cell < self.scanned:
            return ALL_MARKS
        if len(lent(self.pages[cell >> PAGE_SHIFT])) == 0:
            return 0
        return load(self.pages[cell >> PAGE_SHIFT], (cell & (PAGE_CELLS - 1)) * MARK_BYTES, MARK_BYTES)

    def set_marks(self, cell: i64, marks: i64) -> None:
        page: i64 = cell >> PAGE_SHIFT
        if len(lent(self.pages[page])) == 0:
            self.pages[page] = bytes(int(min(self.count, i64(PAGE_CELLS))) * MARK_BYTES)
        store_in_item(self.pages, page, (cell & (PAGE_CELLS - 1)) * MARK_BYTES, MARK_BYTES, marks)

    def pass_cell(self) -> None:
        self.scanned += 1
        if self.scanned & (PAGE_CELLS - 1) == 0:
            self.pages[(self.scanned >> PAGE_SHIFT) - 1] = b""


def span_of(bucket: i64, mask: i64, split: i64) -> i64:
    """The keys of a bucket are those whose hash modulo this number is the bucket's index."""
    return 2 * (mask + 1) if bucket < split or bucket > mask else mask + 1


def mark_of(hashed: i64) -> i64:
    mark: i64 = 1
    mark <<= hashed >> TAG_SHIFT & TAG_MASK
    return mark


@final
class Capture:
    """The capture of one database. It refers to the tables, so it stays with the keys when databases are swapped."""

    def __init__(
        self,
        index: i64,
        table: PackedTable,
        by_slot: SlotTables | None,
        entry: StoredEntry,
        receiver: KeyReceiver,
    ) -> None:
        self.index: i64 = index  # of the database at the instant
        self.state: KeyspaceState = entry.state
        self.receiver: KeyReceiver = receiver
        self.by_slot: SlotTables | None = by_slot
        self.entry: StoredEntry = entry
        self.all: list[Cells] = []
        self.of_slot: list[Cells | None] = []
        self.has_objects: bool = False
        self.scanned: i64 = 0  # the position in `all`
        self.previewed: i64 = 0
        self.previewed_cell: i64 = 0
        self.is_closed: bool = False
        # After a flush: the tables, which only the capture has now, and which it empties as it delivers their keys.
        self.flushed: list[PackedTable] = []
        self.emptied: i64 = 0  # the position in `flushed`
        self.flushed_bucket: i64 = 0
        self.flushed_bytes: i64 = 0
        if by_slot is None:
            self.add_table(table, -1)
            return
        self.of_slot = [None] * SLOT_COUNT
        for slot in range(SLOT_COUNT):
            own = by_slot.tables[slot]
            if slot > 0 and by_slot.tables[slot - 1] is own:
                self.of_slot[slot] = self.of_slot[slot - 1]
            elif own.count > 0:
                self.of_slot[slot] = self.add_table(own, slot if by_slot.tables[slot ^ 1] is own else -1)

    def add_table(self, table: PackedTable, shared_from_slot: i64) -> Cells:
        cells = Cells(table, shared_from_slot)
        self.all.append(cells)
        self.has_objects = self.has_objects or table.overflow.count > 0
        return cells

    def is_complete(self) -> bool:
        return self.is_closed or self.scanned == len(self.all)

    def close(self) -> None:
        """Deliver nothing more."""
        self.is_closed = True
        for table in self.flushed:
            self.state.lazyfree.free_table_later(table)
        self.flushed = []
        self.flushed_bytes = 0

    # -- single keys --------------------------------------------------------------------------------------

    def cells_of(self, key: bytes) -> Cells | None:
        if self.is_closed:
            return None
        if self.by_slot is None:
            return self.all[0]
        return self.of_slot[self.state.routed_slot if key is self.state.routed_key else key_slot(key)]

    def has_taken(self, key: bytes) -> bool:
        """Whether a key may change without being delivered first."""
        cells = self.cells_of(key)
        hashed: i64 = hash_of(key)
        return cells is None or cells.marks(cells.cell_of(hashed)) & mark_of(hashed) != 0

    def take(self, key: bytes) -> None:
        """Deliver a key unless that was done already; the key need not exist. May move the table's cursor."""
        cells = self.cells_of(key)
        if cells is None:
            return
        hashed: i64 = hash_of(key)
        cell: i64 = cells.cell_of(hashed)
        marks: i64 = cells.marks(cell)
        mark: i64 = mark_of(hashed)
        if not marks & mark:
            cells.set_marks(cell, marks | mark)
            self.visit(cells, cell, mark, False)

    # -- the scan -----------------------------------------------------------------------------------------

    def step(self) -> None:
        """Deliver the rest of the next cell. The capture must not be complete."""
        if self.flushed:
            self.empty_bucket()
            return
        cells = self.all[self.scanned]
        cell: i64 = cells.scanned
        wanted: i64 = ALL_MARKS ^ cells.marks(cell)
        cells.pass_cell()
        self.visit(cells, cell, wanted, False)
        if cells.scanned == cells.count:
            self.scanned += 1
            cells.tables = []
        elif cell + 4 < len(cells.tables[0].buckets):
            prefetch_ahead(cells.tables[0], cell + 1)

    def preview_step(self) -> bool:
        """Show the receiver the next cell's streams and module values, among others; False after the last cell.

        It has then seen every such value of the instant, here or because the key was delivered.
        """
        if self.previewed == len(self.all):
            return False
        cells = self.all[self.previewed]
        cell: i64 = self.previewed_cell
        self.previewed_cell += 1
        if self.previewed_cell == cells.count:
            self.previewed += 1
            self.previewed_cell = 0
        self.visit(cells, cell, ALL_MARKS ^ cells.marks(cell), True)
        return True

    def visit(self, cells: Cells, cell: i64, wanted: i64, previews: bool) -> None:
        """Deliver or preview those keys of a cell whose bits are in `wanted`, from the buckets that have them now."""
        by_slot = self.by_slot
        first: i64 = cells.shared_from_slot
        if by_slot is not None and first >= 0 and by_slot.tables[first] is not cells.tables[0]:
            cells.tables = by_slot.tables[first : first + GROUP_SLOTS]
            cells.shared_from_slot = -1
        span: i64 = span_of(cell, cells.mask, cells.split)
        for table in cells.tables:
            bucket: i64 = table.bucket_of(cell)
            if span_of(bucket, table.mask, table.split) < span:  # merged: it has other cells' keys too
                self.visit_bucket(table, bucket, wanted, span - 1, cell, previews)
                continue
            while bucket < len(table.buckets):
                self.visit_bucket(table, bucket, wanted, 0, 0, previews)
                bucket += span

    def visit_bucket(
        self, table: PackedTable, bucket: i64, wanted: i64, mask: i64, cell: i64, previews: bool
    ) -> None:
        """With a `mask`, only keys whose masked hash is `cell` count."""
        slot: i64 = 0
        end: i64 = len(lent(table.buckets[bucket]))
        while slot < end:
            tag_and_length: i64 = load(table.buckets[bucket], slot, DIRECTORY_SLOT_BYTES)
            if wanted >> (tag_and_length & TAG_MASK) & 1:
                table.cursor_to_slot(bucket, slot, end)
                if mask == 0 or hash_of(table.found_key()) & mask == cell:
                    if previews:
                        self.preview_found(table)
                    else:
                        self.deliver_found(table)
            end -= tag_and_length >> 8
            slot += DIRECTORY_SLOT_BYTES

    def deliver_found(self, table: PackedTable) -> None:
        size: i64 = object_bytes(table)
        if size >= STEPWISE_BYTES:
            large = StoredEntry(self.state, self.entry.protected, self.entry.compressed)
            large.read_by_reference(table)
            self.receiver.receive_large(self.index, large, size)
        else:
            self.entry.read(table)
            self.receiver.receive(self.index, self.entry)

    def preview_found(self, table: PackedTable) -> None:
        kind: i64 = own_kind(table) if is_compressed(table) else table.at_meta & META_KIND
        if kind == KIND_OBJECT and isinstance(table.found_object(), StringBuffer):
            return
        if kind == KIND_OBJECT or kind == KIND_STREAM_PACKED or kind == KIND_MODULE_INLINE:
            self.entry.read(table)
            assert self.entry.value is not None
            self.receiver.preview(self.entry.value)

    # -- after a flush ------------------------------------------------------------------------------------

    def adopt(self, tables: list[PackedTable], used_bytes: i64) -> None:
        """The database is being flushed, and leaves its tables to this capture, which is not complete."""
        self.flushed = tables
        self.flushed_bytes = used_bytes

    def empty_bucket(self) -> None:
        """Deliver and remove the keys of a bucket, so that new data can take their room."""
        table = self.flushed[self.emptied]
        if table.count == 0:
            self.emptied += 1
            if self.emptied == len(self.flushed):
                self.close()  # only now, because the tables share an arena
            return
        if self.flushed_bucket >= len(table.buckets):
            self.flushed_bucket = 0
        keys: list[bytes] = []
        keys_in(table, self.flushed_bucket, keys)
        self.flushed_bucket += 1
        self.flushed_bytes -= table.bytes_used
        for key in keys:
            self.take(key)
            table.find(key)
            if table.at_meta & META_OBJECT:
                self.discard_object(key, table.found_object())
            table.remove_found()
        self.flushed_bytes += table.bytes_used

    def discard_object(self, key: bytes, held: object) -> None:
        self.state.guard.record_removal(key, held)
        if isinstance(held, Value):
            self.flushed_bytes -= held.accounted
            if held.accounted >= STEPWISE_BYTES:
                self.state.lazyfree.free_value_later(held)
