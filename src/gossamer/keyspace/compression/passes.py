"""A pass over all keys, which brings each value into the form that the settings and the current dictionary ask for.

One follows a change of either directive, and a new dictionary. Commands run between the steps. A value that they make
the pass miss keeps its form, which is harmless.

The values of an earlier dictionary are compressed again only as long as that saves memory, since they may be of another
shape. A dictionary that is left with few values is retired: the next pass takes those from it, so that it is freed.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.codec import Codec
from gossamer.datatypes.buckets import META_KIND
from gossamer.datatypes.lists import List
from gossamer.datatypes.quicklist import Quicklist
from gossamer.datatypes.value import KIND_OBJECT
from gossamer.keyspace.compression.compressor import Compressor
from gossamer.keyspace.compression.dictionaries import DICTIONARY_BYTES
from gossamer.keyspace.compression.entries import HEAD_BYTES, own_kind, own_length
from gossamer.keyspace.database import Database
from gossamer.keyspace.keyspace import Keyspace

TRIED_MIN_BYTES: Final = 1 << 20  # of a codec's frames in one database, before their gain is judged
GAIN_SHARE: Final = 32
RETIRED_MAX_BYTES: Final = 2 * DICTIONARY_BYTES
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

    def start(self) -> None:
        self.is_running = True
        self.lacked_room = False
        self.compressor.wants_pass = False
        for database in self.keyspace.databases:
            database.compressed.pass_cursor = 0
            database.compressed.pass_keys = []
            database.compressed.pass_node = 0
        for codec in self.codecs():
            codec.served_bytes = 0
        self.next_database()

    def codecs(self) -> list[Codec]:
        codecs: list[Codec] = [self.compressor.builtin]
        dictionaries = self.compressor.dictionaries
        if dictionaries is not None:
            codecs.append(dictionaries.untrained)
            codecs.extend(dictionaries.trained)
        return codecs

    def next_database(self) -> None:
        """SWAPDB may have moved unvisited keys to a lower index, so the search begins at the first database."""
        for database in self.keyspace.databases:
            entries = database.compressed
            if database.size() > 0 and (entries.pass_cursor >= 0 or entries.pass_keys):
                self.db_index = database.index
                for codec in self.codecs():
                    codec.tried_bytes = codec.gained_bytes = 0
                return
        self.is_running = False
        dictionaries = self.compressor.dictionaries
        if dictionaries is None or self.compressor.wants_pass or not self.compressor.is_on:
            return  # after a new dictionary, the counts are incomplete
        for trained in dictionaries.trained:
            if trained is not dictionaries.current and not trained.is_retired:
                trained.is_retired = trained.served_bytes < RETIRED_MAX_BYTES
                self.compressor.wants_pass |= trained.is_retired and trained.served_bytes > 0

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
        if database.is_found_compressed():
            codec = database.compressed.codec_of(table)
            size: i64 = own_length(table)
            stored: i64 = table.found_length() - HEAD_BYTES
            if self.is_outdated(codec, size, compressor.is_on):
                data = database.compressed.decompress(table)
                frame = compressor.frame_of(data, False) if compressor.is_on else None
                if self.is_replaced(codec, size, stored, frame, compressor.is_on):
                    database.set_found_form(own_kind(table), data, frame)
            return
        held = table.found_object() if table.at_meta & META_KIND == KIND_OBJECT else None
        if position == 0 and not database.compressed.waiting.contains(key):
            database.compress_found(key)
        if not isinstance(held, List):
            return
        quicklist = held.quicklist
        if quicklist is None:
            return
        at: i64 = quicklist.first
        if position != 0:
            at = max(at, position - LIST_POSITION_BASE + quicklist.shifted)
        if at < len(quicklist.nodes):
            self.visit_node(quicklist, at)
            database.account(held)
            database.compressed.pass_node = LIST_POSITION_BASE + at + 1 - quicklist.shifted

    def visit_node(self, quicklist: Quicklist, at: i64) -> None:
        node = quicklist.nodes[at]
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
            frame = compressor.frame_of(data, False) if is_wanted else None
            if self.is_replaced(codec, node.size, len(node.data), frame, is_wanted):
                if frame is None:
                    quicklist.set_form(node, data, None)
                else:
                    quicklist.set_form(node, frame, compressor.codec)

    def must_go(self, codec: Codec, is_wanted: bool) -> bool:
        """Whether a value must lose its codec even if it grows. `is_wanted`: the settings ask to compress it."""
        if not is_wanted:
            return True
        return codec.is_retired if self.compressor.is_on else codec is not self.compressor.builtin

    def is_outdated(self, codec: Codec, size: i64, is_wanted: bool) -> bool:
        """Whether to decompress a value, in order to store it in another form."""
        if is_wanted and codec is self.compressor.codec:
            return False
        if not self.must_go(codec, is_wanted):
            if codec.tried_bytes < TRIED_MIN_BYTES or codec.gained_bytes * GAIN_SHARE >= codec.tried_bytes:
                return True
        elif size <= self.room_bytes or (is_wanted and self.compressor.is_on):
            return True
        else:
            self.lacked_room = True
        codec.served_bytes += size
        return False

    def is_replaced(self, codec: Codec, size: i64, stored: i64, frame: bytes | None, is_wanted: bool) -> bool:
        """Whether an outdated value gets the new frame, or stays uncompressed if there is none."""
        if self.must_go(codec, is_wanted):
            return True
        codec.tried_bytes += stored
        if frame is not None and len(frame) < stored:
            codec.gained_bytes += stored - i64(len(frame))
            return True
        codec.served_bytes += size
        return False
