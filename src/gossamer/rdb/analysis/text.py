"""Writes the content of a snapshot as text, in the well-known formats of rdbtools: json, diff, protocol ...

Owns the formats. Must not know where the keys come from. Unlike rdbtools, it also writes the content of streams and
the expire times of fields.
"""

import json
from collections.abc import Callable
from json.encoder import encode_basestring_ascii
from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.numbers import format_int
from gossamer.datatypes.stream_ids import format_id
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import Value
from gossamer.rdb.analysis.elements import ElementVisitor
from gossamer.rdb.analysis.escapes import PIECE_BYTES, is_plain, pieces_of, spelled, spelled_key, utf8_of
from gossamer.rdb.analysis.measure import KIND_HASH, KIND_LIST, KIND_SET, KIND_STRING, KIND_ZSET
from gossamer.rdb.format import TYPE_BITMAP, TYPE_MODULE_2, VERSION_OLDEST_WRITTEN, VERSION_WITH_BITMAPS
from gossamer.rdb.output import Output
from gossamer.rdb.payload import with_footer
from gossamer.rdb.reader import KeyAttributes
from gossamer.rdb.registry import MODULE_TYPE
from gossamer.rdb.transfer.conversion import Losses
from gossamer.rdb.types.bitmaps import Bitmap
from gossamer.rdb.types.foreign import LOST_PROTECTION
from gossamer.rdb.types.modules import decoded_module
from gossamer.rdb.types.path_hashes import PathHash
from gossamer.rdb.types.stream_commands import commands_of_stream
from gossamer.rdb.value_type import ValueType
from gossamer.resp.requests import write_request

LINE_END: Final = b"\r\n"
FLUSH_BYTES: Final = 1 << 18
_SHORT_BYTES: Final = 64
_QUOTE: Final = 34
_COMMA: Final = 44
_COLON: Final = 58
_BACKSLASH: Final = 92

Write = Callable[[bytes], object]


def score_text(score: float) -> bytes:
    """Format a score as rdbtools does, with the fewest digits that round-trip. The file may store 17 digits."""
    if score != 0.0 and -1e15 < score < 1e15 and score == float(int(score)):
        return format_int(i64(int(score)))
    return repr(score).removesuffix(".0").encode()


def _is_short_word(data: bytes) -> bool:
    """Whether data is short and needs no escaping in a JSON string."""
    size: i64 = len(data)
    if size > _SHORT_BYTES:
        return False
    at: i64 = 0
    while at < size:
        byte: i64 = data[at]
        if byte < 32 or byte > 126 or byte == _QUOTE or byte == _BACKSLASH:
            return False
        at += 1
    return True


class TextVisitor(ElementVisitor):
    """The common part of all formats: the key, the number of the element, and the encoding of bytes.

    Text is collected until there is enough of it, or `flush` is called.
    """

    def __init__(self, sink: Write, escape: str = "") -> None:
        self.sink: Write = sink
        self.out: BytesWriter = BytesWriter()
        self.escape: str = escape or "raw"
        self.key: bytes = b""
        self.kind: i64 = KIND_STRING
        self.database: i64 = -1
        self.index: i64 = 0

    def write(self, data: bytes) -> None:
        if len(data) >= FLUSH_BYTES:
            self.flush()
            self.sink(data)
        else:
            self.out.write(data)
            self.flush_if_large()

    def flush_if_large(self) -> None:
        if len(self.out) >= FLUSH_BYTES:
            self.flush()

    def flush(self) -> None:
        text = self.out.getvalue()
        self.out = BytesWriter()
        if text:
            self.sink(text)

    def begin(self, key: bytes, kind: i64, attributes: KeyAttributes) -> None:
        if attributes.db_index != self.database:
            self.database = attributes.db_index
            self.on_database()
        self.key = key
        self.kind = kind
        self.index = 0
        self.on_key(attributes)

    def pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        self.on_pair(name, score_text(float(value)) if self.kind == KIND_ZSET else value, expire_at_ms)

    def scored(self, member: bytes, score: float) -> None:
        self.on_pair(member, score_text(score), 0)

    def module(self, module_type: bytes, data: bytes) -> None:
        if (value := decoded_module(data)) is not None:
            self.other(MODULE_TYPE, value)

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        """Like `pair`, but scores are formatted by `score_text`."""

    def on_database(self) -> None:
        """Called when a key is in another database than the one before. A snapshot may return to a database."""

    def on_key(self, attributes: KeyAttributes) -> None:
        """Called when a new key begins."""

    def end_snapshot(self) -> None:
        """Called after each snapshot."""

    def finish(self) -> None:
        """Called after all snapshots were read."""


@final
class KeysText(TextVisitor):
    """Writes one key per line."""

    def on_key(self, attributes: KeyAttributes) -> None:
        self.write(spelled_key(self.key, self.escape) + b"\n")


@final
class JsonText(TextVisitor):
    """Writes a JSON list with an object for each database, in ascending order.

    The databases' keys may alternate. So only `first_database` is written at once; the text of each other one waits
    in a file from `new_file` until the snapshot ends.
    """

    def __init__(self, sink: Write, escape: str, new_file: Callable[[], Any], first_database: int) -> None:
        super().__init__(sink, escape or "utf8")
        self.output: Write = sink
        self.new_file: Callable[[], Any] = new_file
        self.first_database: int = first_database
        self.open_database: int = -1  # the one whose object is open in the output
        self.waiting: dict[int, Any] = {}
        self.is_first: bool = True
        self.is_utf8: bool = self.escape == "utf8"
        self.keeps_words: bool = self.escape != "base64"
        self.write(b"[")

    def quoted(self, data: bytes, is_value: bool = True) -> bytes:
        if self.is_utf8:
            text = utf8_of(data)
        else:
            text = (spelled(data, self.escape) if is_value or not is_plain(data) else data).decode("latin-1")
        return encode_basestring_ascii(text).encode()

    def write_quoted(self, data: bytes, is_value: bool) -> None:
        if (self.keeps_words or not is_value) and _is_short_word(data):
            out = self.out
            out.append(_QUOTE)
            out.write(data)
            out.append(_QUOTE)
            self.flush_if_large()
        else:
            self.write(self.quoted(data, is_value))

    def on_database(self) -> None:
        self.flush()
        self.is_first = True
        database = int(self.database)
        if database == self.first_database:
            self.continue_object(database)
            return
        if database in self.waiting:
            self.is_first = False
        else:
            self.waiting[database] = self.new_file()
        self.sink = self.waiting[database].write

    def continue_object(self, database: int) -> None:
        """Prepare the output for another key of this database."""
        self.sink = self.output
        self.write(b"," if database == self.open_database else b"{" if self.open_database < 0 else b"},{")
        self.open_database = database

    def end_snapshot(self) -> None:
        self.flush()
        self.database = -1
        for database in sorted(self.waiting):
            self.continue_object(database)
            file = self.waiting.pop(database)
            file.seek(0)
            while text := file.read(FLUSH_BYTES):
                self.write(text)
            file.close()

    def on_key(self, attributes: KeyAttributes) -> None:
        self.out.write(LINE_END if self.is_first else b",\r\n")
        self.write_quoted(self.key, False)
        self.out.append(_COLON)
        self.is_first = False
        if self.kind == KIND_LIST or self.kind == KIND_SET:
            self.write(b"[")
        elif self.kind != KIND_STRING:
            self.write(b"{")

    def string(self, value: bytes) -> None:
        if len(value) <= PIECE_BYTES:
            self.write_quoted(value, True)
            return
        self.write(b'"')
        for piece in pieces_of(value, self.escape):
            self.write(self.quoted(piece)[1:-1])
        self.write(b'"')

    def next_item(self) -> None:
        if self.index > 0:
            self.out.append(_COMMA)
        self.index += 1

    def element(self, value: bytes) -> None:
        self.next_item()
        self.write_quoted(value, True)

    def expiring_member(self, value: bytes, expire_at_ms: i64) -> None:
        self.next_item()
        self.write(b'{"value":%b,"expire_at_ms":%d}' % (self.quoted(value), expire_at_ms))

    def long_bitmap(self, value: Bitmap) -> None:
        self.write(b'{"bitmap_bytes":%d,"runs":[' % value.size_bytes)
        for first, last in value.runs():
            self.next_item()
            self.write(b"[%d,%d]" % (first, last))
        self.write(b"]}")

    def other(self, value_type: ValueType, value: Value) -> None:
        if not isinstance(value, PathHash):
            super().other(value_type, value)
            return
        for path, fields in value.paths.items():
            pairs = [self.quoted(name, False) + b":" + self.quoted(text) for name, text in fields.items()]
            self.next_item()
            self.write(self.quoted(path, False) + b":{%b}" % b",".join(pairs))

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        self.next_item()
        self.write_quoted(name, False)
        self.out.append(_COLON)
        if expire_at_ms:
            self.write(b'{"value":%b,"expire_at_ms":%d}' % (self.quoted(value), expire_at_ms))
        else:
            self.write_quoted(value, True)

    def stream(self, value: Stream) -> None:
        self.write(b'"entries":{')
        for entry in value.entries():
            fields = [self.quoted(part) for part in entry.flat]
            self.next_item()
            self.write(b'"%b":[%b]' % (format_id(entry.stream_id), b",".join(fields)))
        groups = {
            utf8_of(name): {
                "last_id": format_id(group.last_id).decode(),
                "pending": int(group.pending.count),
                "consumers": [utf8_of(consumer) for consumer in group.consumers],
            }
            for name, group in value.groups.items()
        }
        self.write(b'},"last_id":"%b","groups":%b' % (format_id(value.last_id), json.dumps(groups).encode()))

    def module(self, module_type: bytes, data: bytes) -> None:
        self.next_item()
        self.write(b'"module":' + self.quoted(module_type))
        super().module(module_type, data)

    def end(self) -> None:
        if self.kind == KIND_LIST or self.kind == KIND_SET:
            self.write(b"]")
        elif self.kind != KIND_STRING:
            self.write(b"}")

    def finish(self) -> None:
        self.end_snapshot()
        self.write(b"]" if self.open_database < 0 else b"}]")


@final
class KeyValsText(TextVisitor):
    """Writes one line per key, with its whole value."""

    def __init__(self, sink: Write, escape: str = "") -> None:
        super().__init__(sink, escape)
        self.is_first: bool = True

    def on_key(self, attributes: KeyAttributes) -> None:
        # As in rdbtools, a line ends with a comma only when another key follows.
        self.write((b"" if self.is_first else b",") + LINE_END + spelled_key(self.key, self.escape) + b" ")
        self.is_first = False

    def string(self, value: bytes) -> None:
        self.write(spelled(value, self.escape))

    def element(self, value: bytes) -> None:
        self.write((b"," if self.index else b"") + spelled(value, self.escape))
        self.index += 1

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        text = spelled_key(name, self.escape) + b" " + spelled(value, self.escape)
        self.write((b"," if self.index else b"") + text)
        self.index += 1

    def stream(self, value: Stream) -> None:
        for entry in value.entries():
            self.element(format_id(entry.stream_id) + b" " + b" ".join(entry.flat))


@final
class DiffText(TextVisitor):
    """Writes one line per element, so that other tools can sort and compare them."""

    def __init__(self, sink: Write, escape: str = "") -> None:
        super().__init__(sink, escape or "print")

    def line(self, text: bytes) -> None:
        self.write(b"db=%d %b%b\r\n" % (self.database, spelled_key(self.key, self.escape), text))

    def string(self, value: bytes) -> None:
        self.line(b" -> " + spelled(value, self.escape))

    def element(self, value: bytes) -> None:
        text = spelled(value, self.escape)
        self.line(b" { %b }" % text if self.kind == KIND_SET else b"[%d] -> %b" % (self.index, text))
        self.index += 1

    def expiring_member(self, value: bytes, expire_at_ms: i64) -> None:
        self.line(b" { %b } (expires at %d)" % (spelled(value, self.escape), expire_at_ms))

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        first, second = spelled_key(name, self.escape), spelled(value, self.escape)
        if self.kind == KIND_ZSET:
            self.line(b" -> {%b, score=%b}" % (first, second))
        else:
            expiry = b" (expires at %d)" % expire_at_ms if expire_at_ms else b""
            self.line(b" . %b -> %b%b" % (first, second, expiry))

    def stream(self, value: Stream) -> None:
        self.line(b" -> stream-items=%d" % value.entry_count)
        for entry in value.entries():
            fields = b" ".join([spelled(part, self.escape) for part in entry.flat])
            self.line(b"[%b] -> %b" % (format_id(entry.stream_id), fields))

    def module(self, module_type: bytes, data: bytes) -> None:
        self.line(b" -> module-name=" + module_type)
        super().module(module_type, data)


@final
class ProtocolText(TextVisitor):
    """Writes the commands that create the keys again, for `redis-cli --pipe`."""

    def __init__(self, sink: Write, escape: str = "", expires: bool = True, later_s: int = 0) -> None:
        super().__init__(sink, escape)
        self.expires: bool = expires
        self.later_ms: int = later_s * 1000
        self.is_raw: bool = self.escape == "raw"
        self.expire_at_ms: i64 = -1
        self.notes: Losses = Losses()

    def emit(self, words: list[bytes]) -> None:
        write_request(self.out, words if self.is_raw else [spelled(word, self.escape) for word in words])
        self.flush_if_large()

    def on_database(self) -> None:
        self.emit([b"SELECT", b"%d" % self.database])

    def on_key(self, attributes: KeyAttributes) -> None:
        self.expire_at_ms = attributes.expire_at_ms
        if attributes.is_protected:
            self.notes.add(LOST_PROTECTION, self.key)

    def string(self, value: bytes) -> None:
        self.emit([b"SET", self.key, value])

    def element(self, value: bytes) -> None:
        self.emit([b"SADD" if self.kind == KIND_SET else b"RPUSH", self.key, value])

    def expiring_member(self, value: bytes, expire_at_ms: i64) -> None:
        self.element(value)
        if self.expires:
            time = b"%d" % (int(expire_at_ms) + self.later_ms)
            self.emit([b"SPEXPIREAT", self.key, time, b"MEMBERS", b"1", value])

    def long_bitmap(self, value: Bitmap) -> None:
        output = Output()
        output.byte(TYPE_BITMAP)
        output.length(value.size_bytes)
        output.string(value.roaring)
        self.emit([b"RESTORE", self.key, b"0", with_footer(output.drain(), VERSION_WITH_BITMAPS), b"REPLACE"])

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        if self.kind == KIND_HASH:
            self.emit([b"HSET", self.key, name, value])
            if expire_at_ms and self.expires:
                time = b"%d" % (int(expire_at_ms) + self.later_ms)
                self.emit([b"HPEXPIREAT", self.key, time, b"FIELDS", b"1", name])
        else:
            self.emit([b"ZADD", self.key, value, name])

    def stream(self, value: Stream) -> None:
        for command in commands_of_stream(self.key, value):
            self.emit(command)

    def other(self, value_type: ValueType, value: Value) -> None:
        for command in value_type.commands(self.key, value):
            self.emit(command)

    def module(self, module_type: bytes, data: bytes) -> None:
        payload = with_footer(bytes([TYPE_MODULE_2]) + data, VERSION_OLDEST_WRITTEN)
        self.emit([b"RESTORE", self.key, b"0", payload, b"REPLACE"])

    def end(self) -> None:
        if self.expire_at_ms >= 0 and self.expires:
            time_ms = int(self.expire_at_ms) + self.later_ms
            if time_ms % 1000:
                self.emit([b"PEXPIREAT", self.key, b"%d" % time_ms])
            else:  # as rdbtools writes it
                self.emit([b"EXPIREAT", self.key, b"%d" % (time_ms // 1000)])
