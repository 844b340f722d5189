"""Recognizes the format of a value and describes it as a tree, with bounded output and without executing any code.

A node is `[kind, content]`. The content of an "object" is a list of [name, node], that of an "array" a list of
nodes; both may have a label as a third item. All other content is text, so numbers keep every digit; there the third
item is another reading of the value.

A value that is not shown as a tree is returned as a `cell`: its beginning as text, with its full size (see text.py).
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Any, Final

from gossamer.ops.browse.decoders import java, php
from gossamer.ops.browse.decoders.pickles import Call, pickle_structure
from gossamer.ops.browse.decoders.protobuf import protobuf_structure
from gossamer.ops.browse.decoders.structures import (
    DEPTH_MAX,
    NODES_MAX,
    Annotated,
    Noted,
    Number,
    Pairs,
    Sequenced,
    Symbol,
    TooLarge,
)
from gossamer.ops.browse.decoders.wrappers import COMPRESSED, decompressed, from_base64
from gossamer.ops.browse.text import Document, cell, escape, plain_text
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.libraries import needs_library

TEXT_MAX_BYTES: Final = 64 << 10
TREE_MAX_CHARACTERS: Final = 4 << 20
LAYERS_MAX: Final = 3
GLANCE_MAX_BYTES: Final = 200
UNDECODED: Final = re.compile("[\udc80-\udcff]")  # bytes that were not UTF-8
MSGPACK_CONTAINERS: Final = frozenset((*range(0x80, 0xA0), *range(0xDC, 0xE0)))
SENTENCE: Final = re.compile(
    rb"[\t\r\n -~]{12,}"
)  # too long to be the chance result of decoding a word as base64
TOO_LARGE: Final = "It is too large or too deeply nested for a tree."
# The formats that their first bytes identify.
READERS: Final = (
    ("Java", java.JAVA, java.java_structure),
    ("PHP", php.SERIALIZED, php.php_structure),
    ("PHP session", php.SESSION, php.session_structure),
    ("igbinary", php.IGBINARY, php.igbinary_structure),
)

Node = list[Any]


def decode(data: bytes, is_whole: bool, layers: int = LAYERS_MAX) -> Document | None:
    """The formats of a value, outermost first, and its content as a tree or as text. None if it has no format."""
    notes: list[str] = []
    if layers and (layer := decompressed(data, notes)) is not None:
        name, content, has_ended = layer
        found = decode(content, is_whole and has_ended, layers - 1) or undecoded(content, [])
        if not (is_whole and has_ended):
            notes.append("Only the beginning was decompressed.")
        return wrapped(name, found, notes)
    if layers and is_whole and (unwrapped := from_base64(data)) is not None:
        if (inner := decode(unwrapped, True, layers - 1)) and inner["formats"]:
            return wrapped("base64", inner, notes)
        if SENTENCE.fullmatch(unwrapped):
            return wrapped("base64", undecoded(unwrapped, []), notes)
    try:
        parsed = parse(data, notes) if is_whole else None
    except TooLarge:
        return undecoded(data, [TOO_LARGE])
    if parsed is None:
        return undecoded(data, notes) if notes else None
    name, value = parsed
    if (
        layers and name == "PHP" and type(value) is str
    ):  # a cache serializes what it is given, even if serialized
        if (inner := decode(value.encode(errors="surrogateescape"), True, layers - 1)) and "tree" in inner:
            return wrapped(name, inner, notes)
    try:
        return {"formats": [name], "notes": notes, "tree": TreeBuilder().node(value, 0)}
    except TooLarge:
        return wrapped(name, undecoded(data, [TOO_LARGE]), notes)


def undecoded(data: bytes, notes: list[str]) -> Document:
    return {"formats": [], "notes": notes, "cell": cell(data, TEXT_MAX_BYTES)}


def wrapped(name: str, inner: Document, notes: list[str]) -> Document:
    return inner | {"formats": [name, *inner["formats"]], "notes": [*dict.fromkeys(notes + inner["notes"])]}


def glance(data: bytes) -> Document:
    """The likely outer `format` of a value, and its `scalar` if it is only that. Empty if it seems to have none.

    Nothing is decompressed and only short values are parsed, so a page can ask for each of its cells.
    """
    if len(data) > GLANCE_MAX_BYTES:
        return next(({"format": name} for name, signature, _ in READERS if signature.match(data)), {})
    with suppress(TooLarge):
        if (parsed := parse(data, [])) is not None:
            name, value = parsed
            is_scalar = not isinstance(value, list | Call)
            return {"format": name, "scalar": TreeBuilder().node(value, 0)[1] if is_scalar else None}
        if (inner := from_base64(data)) and (
            SENTENCE.fullmatch(inner) or COMPRESSED.match(inner) or glance(inner)
        ):
            return {"format": "base64"}
    return {}


def parse(data: bytes, notes: list[str]) -> tuple[str, object] | None:
    """The format and the structure of a value. Raises TooLarge."""
    if data.lstrip()[:1] in (b"{", b"["):
        with suppress(ValueError):
            return "JSON", parse_json(data)
    for name, signature, read in READERS:
        if signature.match(data):
            try:
                value = read(data)
            except ValueError as error:
                notes.append(f"This looks like {name} data, but cannot be read: {error}.")
                return None
            if isinstance(value, Noted):
                notes += value.notes
                return name, value.value
            return name, value
    if (structure := pickle_structure(data.removeprefix(b"!"))) is not None:  # cachelib adds the prefix
        notes.append("The pickle was not loaded: this is what its opcodes describe.")
        return "pickle", structure[0]
    if data[:1] and data[0] in MSGPACK_CONTAINERS and plain_text(data) is None:
        if (unpacked := parse_msgpack(data, notes)) is not None:
            return unpacked
    if (fields := protobuf_structure(data)) is not None:
        notes.append(
            "Without its schema, the format and the types are guesses, and fields have only numbers."
        )
        return "protobuf", fields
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
        notes.append(f"This may be MessagePack, which {needs_library('msgpack')}")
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
    except ValueError, TypeError, msgpack.UnpackException:
        return None
    return "MessagePack", value


class TreeBuilder:
    def __init__(self) -> None:
        self.nodes = self.characters = 0
        self.open: dict[int, int] = {}  # the depth of each container above the current node, by its id

    def node(self, value: object, depth: int) -> Node:
        self.nodes += 1
        if self.nodes > NODES_MAX or self.characters > TREE_MAX_CHARACTERS or depth > DEPTH_MAX:
            raise TooLarge
        if isinstance(value, Pairs) and value.replacement is not None:
            value = value.replacement
        if isinstance(value, Annotated):
            self.characters += len(value.note)
            return [*self.node(value.value, depth), value.note]
        if not isinstance(value, list | Call):
            kind, text = scalar(value)
            self.characters += len(text)
            return [kind, text]
        if id(value) in self.open:
            levels = depth - self.open[id(value)]
            return [
                "symbol",
                "(a reference to an enclosing value)",
                *[f"{number_of(levels, 'level')} up"] * (levels > 1),
            ]
        self.open[id(value)] = depth
        try:
            if isinstance(value, Call):
                self.characters += len(value.name)
                return ["object", [[n, self.node(each, depth + 1)] for n, each in value.parts()], value.name]
            label = [value.label] if isinstance(value, Pairs | Sequenced) and value.label else []
            self.characters += sum(map(len, label))
            if isinstance(value, Pairs):
                members = [[inline(self.node(n, depth + 1)), self.node(each, depth + 1)] for n, each in value]
                return ["object", members, *label]
            return ["array", [self.node(each, depth + 1) for each in value], *label]
        finally:
            del self.open[id(value)]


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
