"""Writes the content of a snapshot as text, in the well-known formats of rdbtools: json, diff, protocol ...

Owns the formats, and how bytes are written in them. Must not know where the keys come from. Unlike rdbtools,
it also writes the content of streams and the expire times of fields.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Iterator
from typing import Final

from gossamer.datatypes.stream_ids import format_id
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import Value
from gossamer.rdb.bitmaps import Bitmap
from gossamer.rdb.conversion import Losses
from gossamer.rdb.elements import ElementVisitor
from gossamer.rdb.foreign import LOST_PROTECTION
from gossamer.rdb.format import TYPE_BITMAP, TYPE_MODULE_2, VERSION_OLDEST_WRITTEN, VERSION_WITH_BITMAPS
from gossamer.rdb.measure import KIND_HASH, KIND_LIST, KIND_SET, KIND_STRING, KIND_ZSET
from gossamer.rdb.modules import decoded_module
from gossamer.rdb.output import Output
from gossamer.rdb.path_hashes import PathHash
from gossamer.rdb.payload import with_footer
from gossamer.rdb.reader import KeyAttributes
from gossamer.rdb.registry import MODULE_TYPE
from gossamer.rdb.stream_commands import commands_of_stream
from gossamer.rdb.value_type import ValueType
from gossamer.resp.requests import request_bytes

ESCAPES: Final = ("raw", "print", "utf8", "base64")
LINE_END: Final = b"\r\n"
PIECE_BYTES: Final = 3 << 18  # large values are encoded in such pieces; a multiple of 3, for base64
NOT_PLAIN: Final = re.compile(rb"[^ -~]")
FORMULA: Final = re.compile(rb"[=+\-@\t\r]")
NEEDS_QUOTES: Final = re.compile(rb'[,"\r\n]')

Write = Callable[[bytes], object]


def backslashed(data: bytes) -> bytes:
    """Escape every byte outside printable ASCII as \\xNN."""
    return NOT_PLAIN.sub(lambda found: b"\\x%02X" % found[0][0], data)


def spelled(data: bytes, escape: str) -> bytes:
    """Encode bytes with one of the ESCAPES."""
    if escape == "print":
        return backslashed(data)
    if escape == "base64":
        return base64.b64encode(data)
    if escape == "utf8":
        return utf8_of(data).encode()
    return data


def utf8_of(data: bytes) -> str:
    """Decode UTF-8. A byte that belongs to no character becomes \\xNN."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        text = data.decode("utf-8", "surrogateescape")
        return "".join([f"\\x{ord(c) - 0xDC00:02X}" if "\udc80" <= c <= "\udcff" else c for c in text])


def spelled_key(key: bytes, escape: str) -> bytes:
    """Encode a key. A key of printable ASCII stays as it is."""
    return spelled(key, escape) if NOT_PLAIN.search(key) else key


def spelled_cell(key: bytes, escape: str) -> bytes:
    """Encode a key for CSV: it cannot end its cell, control a terminal, or act as a formula in a spreadsheet.

    Without an escape, all printable characters stay as they are.
    """
    if escape:
        text = spelled_key(key, escape)
    else:
        letters = utf8_of(key)
        text = "".join(
            [c if c.isprintable() else c.encode("unicode_escape").decode() for c in letters]
        ).encode()
    if FORMULA.match(text):
        text = b"'" + text
    return b'"' + text.replace(b'"', b'""') + b'"' if NEEDS_QUOTES.search(text) or not text else text


def pieces_of(data: bytes, escape: str, size: int = PIECE_BYTES) -> Iterator[bytes]:
    """Split data so that the encoded pieces join to the whole: no character or base64 group is cut."""
    begin = 0
    while len(data) - begin > size:
        end = begin + size
        if escape == "utf8":
            end = next((cut for cut in range(end, end - 4, -1) if data[cut] & 0xC0 != 0x80), end)
        yield data[begin:end]
        begin = end
    yield data[begin:]


def score_text(score: bytes) -> bytes:
    """A score as in rdbtools: with the fewest digits that give the same number; the file may have 17."""
    text = repr(float(score))
    return text.removesuffix(".0").encode()


class TextVisitor(ElementVisitor):
    """The common part of all formats: the key, the number of the element, and the encoding of bytes."""

    escape = "raw"

    def __init__(self, write: Write, escape: str = "") -> None:
        self.write = write
        self.escape = escape or self.escape
        self.key = b""
        self.kind = KIND_STRING
        self.database = -1
        self.index = 0

    def begin(self, key: bytes, kind: int, attributes: KeyAttributes) -> None:
        if attributes.db_index != self.database:
            self.database = int(attributes.db_index)
            self.on_database()
        self.key = key
        self.kind = int(kind)
        self.index = 0
        self.on_key(attributes)

    def pair(self, name: bytes, value: bytes, expire_at_ms: int) -> None:
        self.on_pair(name, score_text(value) if self.kind == KIND_ZSET else value, expire_at_ms)

    def module(self, module_type: bytes, data: bytes) -> None:
        if (value := decoded_module(data)) is not None:
            self.other(MODULE_TYPE, value)

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: int) -> None:
        """Like `pair`, but with scores in their usual form."""

    def on_database(self) -> None:
        """Called when a new database begins."""

    def on_key(self, attributes: KeyAttributes) -> None:
        """Called when a new key begins."""

    def finish(self) -> None:
        """Called after all snapshots were read."""


class KeysText(TextVisitor):
    """Writes one key per line."""

    def on_key(self, attributes: KeyAttributes) -> None:
        self.write(spelled_key(self.key, self.escape) + b"\n")


class JsonText(TextVisitor):
    """Writes a JSON list with an object for each database."""

    escape = "utf8"

    def __init__(self, write: Write, escape: str = "") -> None:
        super().__init__(write, escape)
        self.is_first = True
        self.write(b"[")

    def quoted(self, data: bytes, is_value: bool = True) -> bytes:
        text = spelled(data, self.escape) if is_value else spelled_key(data, self.escape)
        return json.dumps(text.decode("latin-1" if self.escape == "raw" else "utf-8")).encode()

    def on_database(self) -> None:
        self.write(b"{" if self.is_first else b"},{")
        self.is_first = True

    def on_key(self, attributes: KeyAttributes) -> None:
        self.write((b"" if self.is_first else b",") + LINE_END + self.quoted(self.key, False) + b":")
        self.is_first = False
        if self.kind in (KIND_LIST, KIND_SET):
            self.write(b"[")
        elif self.kind != KIND_STRING:
            self.write(b"{")

    def string(self, value: bytes) -> None:
        self.write(b'"')
        for piece in pieces_of(value, self.escape):
            self.write(self.quoted(piece)[1:-1])
        self.write(b'"')

    def comma(self) -> bytes:
        self.index += 1
        return b"," if self.index > 1 else b""

    def element(self, value: bytes) -> None:
        self.write(self.comma() + self.quoted(value))

    def expiring_member(self, value: bytes, expire_at_ms: int) -> None:
        self.write(self.comma() + b'{"value":%b,"expire_at_ms":%d}' % (self.quoted(value), expire_at_ms))

    def long_bitmap(self, value: Bitmap) -> None:
        self.write(b'{"bitmap_bytes":%d,"runs":[' % value.size_bytes)
        for run in value.runs():
            self.write(self.comma() + b"[%d,%d]" % run)
        self.write(b"]}")

    def other(self, value_type: ValueType, value: Value) -> None:
        if not isinstance(value, PathHash):
            super().other(value_type, value)
            return
        for path, fields in value.paths.items():
            pairs = [self.quoted(name, False) + b":" + self.quoted(text) for name, text in fields.items()]
            self.write(self.comma() + self.quoted(path, False) + b":{%b}" % b",".join(pairs))

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: int) -> None:
        text = self.quoted(value)
        if expire_at_ms:
            text = b'{"value":%b,"expire_at_ms":%d}' % (text, expire_at_ms)
        self.write(self.comma() + self.quoted(name, False) + b":" + text)

    def stream(self, value: Stream) -> None:
        self.write(b'"entries":{')
        for entry in value.entries():
            fields = [self.quoted(part) for part in entry.flat]
            self.write(self.comma() + b'"%b":[%b]' % (format_id(entry.stream_id), b",".join(fields)))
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
        self.write(self.comma() + b'"module":' + self.quoted(module_type))
        super().module(module_type, data)

    def end(self) -> None:
        if self.kind in (KIND_LIST, KIND_SET):
            self.write(b"]")
        elif self.kind != KIND_STRING:
            self.write(b"}")

    def finish(self) -> None:
        self.write(b"]" if self.database < 0 else b"}]")


class KeyValsText(TextVisitor):
    """Writes one line per key, with its whole value."""

    def __init__(self, write: Write, escape: str = "") -> None:
        super().__init__(write, escape)
        self.is_first = True

    def on_key(self, attributes: KeyAttributes) -> None:
        # As in rdbtools, a line ends with a comma only when another key follows.
        self.write((b"" if self.is_first else b",") + LINE_END + spelled_key(self.key, self.escape) + b" ")
        self.is_first = False

    def string(self, value: bytes) -> None:
        self.write(spelled(value, self.escape))

    def element(self, value: bytes) -> None:
        self.write((b"," if self.index else b"") + spelled(value, self.escape))
        self.index += 1

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: int) -> None:
        text = spelled_key(name, self.escape) + b" " + spelled(value, self.escape)
        self.write((b"," if self.index else b"") + text)
        self.index += 1

    def stream(self, value: Stream) -> None:
        for entry in value.entries():
            self.element(format_id(entry.stream_id) + b" " + b" ".join(entry.flat))


class DiffText(TextVisitor):
    """Writes one line per element, so that other tools can sort and compare them."""

    escape = "print"

    def line(self, text: bytes) -> None:
        self.write(b"db=%d %b%b\r\n" % (self.database, spelled_key(self.key, self.escape), text))

    def string(self, value: bytes) -> None:
        self.line(b" -> " + spelled(value, self.escape))

    def element(self, value: bytes) -> None:
        text = spelled(value, self.escape)
        self.line(b" { %b }" % text if self.kind == KIND_SET else b"[%d] -> %b" % (self.index, text))
        self.index += 1

    def expiring_member(self, value: bytes, expire_at_ms: int) -> None:
        self.line(b" { %b } (expires at %d)" % (spelled(value, self.escape), expire_at_ms))

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: int) -> None:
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


class ProtocolText(TextVisitor):
    """Writes the commands that create the keys again, for `redis-cli --pipe`."""

    def __init__(self, write: Write, escape: str = "", expires: bool = True, later_s: int = 0) -> None:
        super().__init__(write, escape)
        self.expires = expires
        self.later_s = later_s
        self.expire_at_ms = -1
        self.notes = Losses()

    def emit(self, *words: bytes) -> None:
        self.write(request_bytes([spelled(word, self.escape) for word in words]))

    def on_database(self) -> None:
        self.emit(b"SELECT", b"%d" % self.database)

    def on_key(self, attributes: KeyAttributes) -> None:
        self.expire_at_ms = int(attributes.expire_at_ms)
        if attributes.is_protected:
            self.notes.add(LOST_PROTECTION, self.key)

    def string(self, value: bytes) -> None:
        self.emit(b"SET", self.key, value)

    def element(self, value: bytes) -> None:
        self.emit(b"SADD" if self.kind == KIND_SET else b"RPUSH", self.key, value)

    def expiring_member(self, value: bytes, expire_at_ms: int) -> None:
        self.element(value)
        if self.expires:
            time = b"%d" % (expire_at_ms + self.later_s * 1000)
            self.emit(b"SPEXPIREAT", self.key, time, b"MEMBERS", b"1", value)

    def long_bitmap(self, value: Bitmap) -> None:
        output = Output()
        output.byte(TYPE_BITMAP)
        output.length(value.size_bytes)
        output.string(value.roaring)
        self.emit(b"RESTORE", self.key, b"0", with_footer(output.drain(), VERSION_WITH_BITMAPS), b"REPLACE")

    def on_pair(self, name: bytes, value: bytes, expire_at_ms: int) -> None:
        if self.kind == KIND_HASH:
            self.emit(b"HSET", self.key, name, value)
            if expire_at_ms and self.expires:
                time = b"%d" % (expire_at_ms + self.later_s * 1000)
                self.emit(b"HPEXPIREAT", self.key, time, b"FIELDS", b"1", name)
        else:
            self.emit(b"ZADD", self.key, value, name)

    def stream(self, value: Stream) -> None:
        for command in commands_of_stream(self.key, value):
            self.emit(*command)

    def other(self, value_type: ValueType, value: Value) -> None:
        for command in value_type.commands(self.key, value):
            self.emit(*command)

    def module(self, module_type: bytes, data: bytes) -> None:
        payload = with_footer(bytes([TYPE_MODULE_2]) + data, VERSION_OLDEST_WRITTEN)
        self.emit(b"RESTORE", self.key, b"0", payload, b"REPLACE")

    def end(self) -> None:
        if self.expire_at_ms >= 0 and self.expires:
            time_ms = self.expire_at_ms + self.later_s * 1000
            if time_ms % 1000:
                self.emit(b"PEXPIREAT", self.key, b"%d" % time_ms)
            else:  # as rdbtools writes it
                self.emit(b"EXPIREAT", self.key, b"%d" % (time_ms // 1000))
