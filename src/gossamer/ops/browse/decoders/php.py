"""Reads the structure of what PHP's `serialize`, its session handler and igbinary write. No class is instantiated.

serialize:  a:2:{s:2:"id";i:7;i:0;O:4:"Cart":0:{}}
session:    user|s:3:"ada";visits|i:2;
igbinary:   00 00 00 02 | type u8 | big-endian number or length | content ...
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Any, Final

from gossamer.ops.browse.decoders.structures import (
    NAME_MAX_CHARACTERS,
    Cursor,
    Noted,
    Number,
    Pairs,
    Symbol,
    text_of,
)

VALUE_START: Final = rb'(?:N;|b:[01];|[id]:[-+.\w]{1,400};|a:\d{1,10}:\{|[sOCE]:\d{1,10}:")'
SERIALIZED: Final = re.compile(VALUE_START)
VARIABLE: Final = re.compile(rb"([^|]{1,200})\|")
SESSION: Final = re.compile(rb"[^|\x00-\x1f]{1,200}\|" + VALUE_START)
IGBINARY: Final = re.compile(rb"\x00\x00\x00\x02[\x00\x04-\x0d\x11-\x19\x20\x21]")
NUMBER: Final = re.compile(rb"([-+]?(?:\d[\d.]*(?:[Ee][-+]?\d+)?|INF|NAN));")
LENGTH: Final = re.compile(rb"(\d{1,10}):")
REFERENCE: Final = re.compile(rb"(\d{1,10});")
# The name of a protected or private property begins with `*` or its class, between zero bytes.
VISIBILITY: Final = re.compile(f"\0([^\0]{{1,{NAME_MAX_CHARACTERS}}})\0(.{{1,{NAME_MAX_CHARACTERS}}})")


def shorten_names(members: Pairs) -> None:
    """Remove the visibility from an object's properties. A private one keeps its class if another has the same name."""
    if members.label:
        found = [VISIBILITY.fullmatch(name) if isinstance(name, str) else None for name, _ in members]
        uses = Counter(
            each[2] if each else name
            for each, (name, _) in zip(found, members, strict=True)
            if isinstance(name, str)
        )
        for index, each in enumerate(found):
            if each:
                is_hidden = uses[each[2]] > 1 and each[1] != "*"
                members[index] = (f"{each[2]} ({each[1]})" if is_hidden else each[2], members[index][1])


class TextReader(Cursor):
    def __init__(self, data: bytes) -> None:
        super().__init__(data)
        self.slots: list[Any] = []  # the values that `r` and `R` count, from 1
        # PHP also counts what a Serializable object passes to serialize(). Its data does not show that: the result may
        # be encrypted, or be a string that was serialized earlier. So the slots after such an object are unknown.
        self.first_custom: tuple[int, str] | None = None  # its slot and its class
        self.notes: list[str] = []

    def token(self, pattern: re.Pattern[bytes]) -> bytes:
        if (found := pattern.match(self.data, self.position)) is None:
            raise self.unexpected()
        self.position = found.end()
        return found[1]

    def expect(self, expected: bytes) -> None:
        if self.take(len(expected)) != expected:
            raise self.unexpected()

    def counted(self, opening: bytes, closing: bytes) -> str:
        size = int(self.token(LENGTH))
        self.expect(opening)
        text = text_of(self.take(size))
        self.expect(closing)
        return text

    def scalar(self, kind: bytes) -> object:
        if kind == b"N;":
            return None
        if kind == b"b:":
            return self.token(NUMBER) != b"0"
        if kind in (b"i:", b"d:"):
            return Number(self.token(NUMBER).decode())
        if kind == b"s:":
            return self.counted(b'"', b'";')
        if kind == b"E:":
            return Symbol(self.counted(b'"', b'";').replace(":", "::"))
        if kind == b"C:":  # only the class knows the format of its data
            name = self.counted(b'"', b'":')[:NAME_MAX_CHARACTERS]
            self.first_custom = self.first_custom or (len(self.slots) + 1, name)
            return Pairs([("data", self.counted(b"{", b"}"))], name)
        if kind in (b"r:", b"R:"):
            return self.reference(int(self.token(REFERENCE)))
        raise self.unexpected()

    def reference(self, slot: int) -> object:
        if self.first_custom is None or slot <= self.first_custom[0]:
            return self.referenced(self.slots, slot - 1)
        self.notes = [
            f"Some references cannot be resolved: only the class {self.first_custom[1]} "
            "knows how many values its data holds."
        ]
        return Symbol(f"(an unresolved reference to value {slot})")

    def value(self, depth: int) -> object:
        self.count_values(depth)
        kind = self.take(2)
        if kind not in (b"a:", b"O:"):
            value = self.scalar(kind)
            self.slots += [value] * (kind != b"R:")
            return value
        members = Pairs(label=self.counted(b'"', b'":')[:NAME_MAX_CHARACTERS] if kind == b"O:" else "")
        self.slots.append(members)
        count = int(self.token(LENGTH))
        self.expect(b"{")
        for _ in range(count):
            members.append((self.scalar(self.take(2)), self.value(depth + 1)))
        shorten_names(members)
        self.expect(b"}")
        return members


def php_structure(data: bytes) -> object:
    reader = TextReader(data)
    value = reader.value(0)
    reader.check_end()
    return Noted(value, reader.notes)


def session_structure(data: bytes) -> object:
    reader, variables = TextReader(data), Pairs()
    while not reader.is_at_end():
        variables.append((text_of(reader.token(VARIABLE)), reader.value(1)))
    return Noted(variables, reader.notes)


def sized_types(first: int) -> dict[int, int]:
    """Three consecutive types of igbinary, with the bytes of the number that follows each."""
    return {first: 1, first + 1: 2, first + 2: 4}


CONSTANTS: Final = {0x00: None, 0x04: False, 0x05: True, 0x0D: ""}
POSITIVE: Final = {0x06: 1, 0x08: 2, 0x0A: 4, 0x20: 8}  # the following type is the negative number
REFERENCES: Final = sized_types(0x01) | sized_types(0x22)
STRING_IDS: Final = sized_types(0x0E)
STRINGS: Final = sized_types(0x11)
ARRAYS: Final = sized_types(0x14)
CLASSES: Final = sized_types(0x17)
CLASS_IDS: Final = sized_types(0x1A)
CUSTOM: Final = sized_types(0x1D)
DOUBLE, ALIASED, ENUM_CASE = 0x0C, 0x25, 0x27


class BinaryReader(Cursor):
    def __init__(self, data: bytes) -> None:
        super().__init__(data, 4)
        self.strings: list[str] = []
        self.slots: list[Any] = []  # arrays, objects and aliased scalars

    def string(self, kind: int, new: dict[int, int], repeated: dict[int, int]) -> str:
        if kind in repeated:
            return str(self.referenced(self.strings, self.unsigned(repeated[kind])))
        if kind not in new:
            raise self.unexpected()
        self.strings.append(text_of(self.take(self.unsigned(new[kind]))))
        return self.strings[-1]

    def scalar(self, kind: int) -> object:
        if kind in CONSTANTS:
            return CONSTANTS[kind]
        if kind in POSITIVE:
            return self.unsigned(POSITIVE[kind])
        if kind - 1 in POSITIVE:
            return -self.unsigned(POSITIVE[kind - 1])
        return self.double() if kind == DOUBLE else self.string(kind, STRINGS, STRING_IDS)

    def value(self, depth: int) -> object:
        self.count_values(depth)
        is_aliased = self.skip(bytes([ALIASED]))
        kind = self.unsigned(1)
        if kind in REFERENCES:
            return self.referenced(self.slots, self.unsigned(REFERENCES[kind]))
        if kind in ARRAYS:
            return self.container(kind, "", depth)
        if kind in CLASSES or kind in CLASS_IDS:
            name = self.string(kind, CLASSES, CLASS_IDS)[:NAME_MAX_CHARACTERS]
            return self.container(self.unsigned(1), name, depth)
        value = self.scalar(kind)
        self.slots += [value] * is_aliased
        return value

    def container(self, kind: int, label: str, depth: int) -> object:
        if kind == ENUM_CASE:
            case = self.string(self.unsigned(1), STRINGS, STRING_IDS)[:NAME_MAX_CHARACTERS]
            self.slots.append(Symbol(f"{label}::{case}"))
            return self.slots[-1]
        members = Pairs(label=label)
        self.slots.append(members)
        if kind in CUSTOM:
            members.append(("data", text_of(self.take(self.unsigned(CUSTOM[kind])))))
        elif kind in ARRAYS:
            for _ in range(self.unsigned(ARRAYS[kind])):
                members.append((self.scalar(self.unsigned(1)), self.value(depth + 1)))
            shorten_names(members)
        else:
            raise self.unexpected()
        return members


def igbinary_structure(data: bytes) -> object:
    reader = BinaryReader(data)
    value = reader.value(0)
    reader.check_end()
    return value
