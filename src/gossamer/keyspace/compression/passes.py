"""A pass over all keys, which brings each value into the form that the settings and the current dictionary ask for.

One follows a change of either directive, and a new dictionary. Commands run between the steps. A value that they make
the pass miss keeps its form, which is harmless.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.codec import Codec
from gossamer.datatypes.buckets import META_KIND
from gossamer.datatypes.lists import List
from gossamer.datatypes.quicklist import Quicklist
from gossamer.datatypes.value import KIND_OBJECT
from gossamer.keyspace.compression.compressor import MAX_BYTES, Compressor
from gossamer.keyspace.compression.entries import own_kind, own_length
from gossamer.keyspace.database import Database
from gossamer.keyspace.keyspace import Keyspace

LIST_POSITION_BASE: Final = i64(1 << 60)  # keeps a position in a list above 0


@final
class Pass:
    """Call start(), then step() while `is_running`."""

    def __init__(self, keyspace: Keyspace, compressor: Compressor) -> None:
        self.keyspace: Keyspace = keyspace
        self.compressor: Compressor = compressor
        self.is_running: bool = False
        self.db_index: i64 = 0
        self.room_bytes: i64 = 0  # by how much values may still grow; the caller sets it
        self.lacked_room: bool = False  # some values could not be expanded
        self.visited_bytes: i64 = 0  # the stored size of the keys and nodes so far, as a measure of its work

    def start(self) -> None:
        self.is_running = True
        self.lacked_room = False
        self.compressor.wants_pass = self.compressor.has_skipped_frozen = False
        for database in self.keyspace.databases:
            database.compressed.pass_cursor = 0
            database.compressed.pass_keys = []
            database.compressed.pass_node = 0
        self.next_database()

    def next_database(self) -> None:
        """SWAPDB may have moved unvisited keys to a lower index, so the search begins at the first database."""
        for database in self.keyspace.databases:
            entries = database.compressed
            if database.size() > 0 and (entries.pass_cursor >= 0 or entries.pass_keys):
                self.db_index = database.index
                return
        self.is_running = False

    def step(self) -> i64:
        """Scan a bucket, or visit a key or a node. Returns the bytes that were freed, which may be negative."""
        database = self.keyspace.databases[self.db_index]
        entries = database.compressed
        if not entries.pass_keys:
            if entries.pass_cursor < 0 or database.size() == 0:
                entries.pass_cursor = -1
                self.next_database()
                return 0
            cursor: i64 = database.scan(entries.pass_cursor, entries.pass_keys)
            entries.pass_cursor = cursor if cursor != 0 else i64(-1)
            return 0
        key = entries.pass_keys[-1]
        before: i64 = database.used_bytes()
        position: i64 = entries.pass_node
        entries.pass_node = 0
        if database.table_of(key).find(key):
            self.visit(database, key, position)
        if entries.pass_node == 0:
            entries.pass_keys.pop()
        freed: i64 = before - database.used_bytes()
        self.room_bytes += freed
        return freed

    def visit(self, database: Database, key: bytes, position: i64) -> None:
        table = database.table
        compressor = self.compressor
        is_compressed: bool = database.is_found_compressed()
        is_held: bool = table.at_meta & META_KIND == KIND_OBJECT and not is_compressed
        self.visited_bytes += i64(len(key)) if is_held else min(database.found_bytes(key), i64(MAX_BYTES))
        if is_compressed:
            if self.is_outdated(database.compressed.codec_of(table), own_length(table), compressor.is_on):
                data = database.compressed.decompress(table)
                frame = compressor.frame_of(data) if compressor.is_on else None
                database.set_found_form(own_kind(table), data, frame)
            return
        held = table.found_object() if is_held else None
        if position == 0 and not database.compressed.waiting.contains(key):
            database.compress_found(key)
        if not isinstance(held, List):
            return
        quicklist = held.quicklist
        if quicklist is None:
            return
        if compressor.is_on and database.compressed.record_list(key, quicklist.node_count()):
            compressor.wants_trial = True  # the last sample could not know its length
        at: i64 = quicklist.first
        if position != 0:
            at = max(at, position - LIST_POSITION_BASE + quicklist.shifted)
        if at < len(quicklist.nodes):
            self.visit_node(quicklist, at)
            database.account(held)
            database.compressed.pass_node = LIST_POSITION_BASE + at + 1 - quicklist.shifted

    def visit_node(self, quicklist: Quicklist, at: i64) -> None:
        node = quicklist.nodes[at]
        self.visited_bytes += min(i64(len(node.data)), i64(MAX_BYTES))
        codec = node.codec
        if codec is None:
            quicklist.compress_inner(at, at + 1)
            return
        compressor = self.compressor
        depth: i64 = compressor.depth
        is_inner: bool = depth > 0 and quicklist.first + depth <= at < i64(len(quicklist.nodes)) - depth
        is_wanted: bool = is_inner or compressor.includes_ends
        if self.is_outdated(codec, node.size, is_wanted):
            data = node.content()
            frame = compressor.frame_of(data) if is_wanted else None
            if frame is None:
                quicklist.set_form(node, data, None)
            else:
                quicklist.set_form(node, frame, compressor.codec)

    def is_outdated(self, codec: Codec, size: i64, is_wanted: bool) -> bool:
        """Whether to store a compressed value in another form. `is_wanted`: the settings ask to compress it."""
        if is_wanted and codec is self.compressor.codec:
            return False
        if size <= self.room_bytes or (is_wanted and self.compressor.is_on):
            return True
        self.lacked_room = True
        return False
