"""Recognizes the format of a value and describes it as a tree, with bounded output and without executing any code.

A node is `[kind, content]`. The content of an "object" is a list of [name, node], that of an "array" a list of
nodes; both may have a label as a third item. All other content is text, so numbers keep every digit.

A value that is not shown as a tree is returned as a `cell`: its beginning as text, with its full size (see text.py).
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Any, Final

from gossamer.ops.browse.pickles import Call, Pairs, Sequenced, Symbol, pickle_structure
from gossamer.ops.browse.text import Document, cell, escape, plain_text
from gossamer.ops.common.compression import NEEDS_EXTRA, decompress

TEXT_MAX_BYTES: Final = 64 << 10
TREE_MAX_CHARACTERS: Final = 4 << 20
NODES_MAX: Final = 200_000
DEPTH_MAX: Final = 100
LAYERS_MAX: Final = 3
UNDECODED: Final = re.compile("[\udc80-\udcff]")  # bytes that were not UTF-8
MSGPACK_CONTAINERS: Final = frozenset((*range(0x80, 0xA0), *range(0xDC, 0xE0)))

Node = list[Any]


class Number(str):
    """A number as it is written in JSON."""


class TooLarge(Exception):
    """The tree exceeds a limit."""


def decode(data: bytes, is_whole: bool) -> Document | None:
    """The formats of a value, outermost first, and its content as a tree or as text. None if it has no format."""
    formats: list[str] = []
    notes: list[str] = []
    while len(formats) < LAYERS_MAX and (layer := decompress(data, notes)) is not None:
        name, data, has_ended = layer
        is_whole &= has_ended
        formats.append(name)
    if is_whole and (parsed := parse(data, notes)) is not None:
        formats.append(parsed[0])
        try:
            return {"formats": formats, "notes": notes, "tree": TreeBuilder().node(parsed[1], 0)}
        except TooLarge:
            notes.append("It is too large or too deeply nested for a tree.")
    if not formats and not notes:
        return None
    if not is_whole and formats:
        notes.append("Only the beginning was decompressed.")
    return {"formats": formats, "notes": notes, "cell": cell(data, TEXT_MAX_BYTES)}


def parse(data: bytes, notes: list[str]) -> tuple[str, object] | None:
    if data.lstrip()[:1] in (b"{", b"["):
        with suppress(ValueError):
            return "JSON", parse_json(data)
    if (structure := pickle_structure(data.removeprefix(b"!"))) is not None:  # cachelib adds the prefix
        notes.append("The pickle was not loaded: this is what its opcodes describe.")
        return "pickle", structure[0]
    if data[:1] and data[0] in MSGPACK_CONTAINERS and plain_text(data) is None:
        return parse_msgpack(data, notes)
    return None


def parse_json(data: bytes) -> object:
    """Parse JSON, keeping the text of numbers and repeated names. Raises ValueError."""
    try:
        return json.loads(
            data.decode(),
            parse_int=Number,
            parse_float=Number,
            parse_constant=Number,
            object_pairs_hook=Pairs,
        )
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def parse_msgpack(data: bytes, notes: list[str]) -> tuple[str, object] | None:
    try:
        import msgpack
    except ImportError:
        notes.append(f"This may be MessagePack, which {NEEDS_EXTRA}")
        return None
    try:
        # Unpacking allocates each array at its declared length, so first check that the items are there.
        checker = msgpack.Unpacker()
        checker.feed(data)
        checker.skip()
        value = msgpack.unpackb(
            data,
            strict_map_key=False,
            object_pairs_hook=Pairs,
            ext_hook=lambda code, content: Symbol(f"extension {code}: {escape(content)}"),
            unicode_errors="surrogateescape",  # before 2013, the format had one type for text and bytes
        )
    except (ValueError, TypeError, msgpack.UnpackException):
        return None
    return "MessagePack", value


class TreeBuilder:
    def __init__(self) -> None:
        self.nodes = self.characters = 0
        self.open: set[int] = set()  # the containers above the current node; a pickle can have cycles

    def node(self, value: object, depth: int) -> Node:
        self.nodes += 1
        if self.nodes > NODES_MAX or self.characters > TREE_MAX_CHARACTERS or depth > DEPTH_MAX:
            raise TooLarge
        if not isinstance(value, list | Call):
            kind, text = scalar(value)
            self.characters += len(text)
            return [kind, text]
        if id(value) in self.open:
            return ["symbol", "(a reference to an enclosing value)"]
        self.open.add(id(value))
        try:
            if isinstance(value, Call):
                self.characters += len(value.name)
                return ["object", [[n, self.node(each, depth + 1)] for n, each in value.parts()], value.name]
            if isinstance(value, Pairs):
                members = [[inline(self.node(n, depth + 1)), self.node(each, depth + 1)] for n, each in value]
                return ["object", members]
            label = [value.label] if isinstance(value, Sequenced) else []
            return ["array", [self.node(each, depth + 1) for each in value], *label]
        finally:
            self.open.remove(id(value))


def inline(node: Node) -> str:
    if node[0] == "array":
        return f"({', '.join(map(inline, node[1]))})"
    if node[0] == "object":
        return f"{{{', '.join(f'{name}: {inline(each)}' for name, each in node[1])}}}"
    return str(node[1])


def scalar(value: object) -> tuple[str, str]:
    if isinstance(value, Number | Symbol):
        return "number" if isinstance(value, Number) else "symbol", str(value)
    if isinstance(value, str):
        if UNDECODED.search(value):
            with suppress(UnicodeEncodeError):  # JSON and pickles can hold other surrogates too
                return "bytes", escape(value.encode(errors="surrogateescape"))
        return "string", value
    if isinstance(value, bytes | bytearray):
        return "bytes", escape(bytes(value))
    if value is None or isinstance(value, bool):
        return "literal", json.dumps(value)
    if isinstance(value, int) and value.bit_length() > 10_000:  # its decimal form takes quadratic time
        return "number", hex(value)
    return "number" if isinstance(value, int | float) else "symbol", repr(value)
