"""Reads a Protocol Buffers message without its schema: field numbers and values, but no names or exact types.

    field:  varint (number << 3 | wire type) | varint, 8 bytes, varint length and bytes, or 4 bytes

The format has no signature, and many short byte strings are valid messages. So data counts as a message only if it
is written as encoders write (shortest varints, one wire type per field), and enough of it is unlikely to be chance.
Fields may come in any order; Go writes those of a `oneof` last.

A message of strings can be valid text too: field 1 begins with a line break. Both readings are then shown.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from itertools import pairwise
from typing import Final

from gossamer.ops.browse.decoders.structures import (
    NAME_MAX_CHARACTERS,
    NODES_MAX,
    Annotated,
    Cursor,
    Pairs,
    TooLarge,
    single_precision,
)
from gossamer.ops.browse.text import plain_text

VARINT, FIXED64, BYTES, FIXED32 = 0, 1, 2, 5
NESTING_MAX: Final = 16  # each level copies its bytes; deeper messages are shown as bytes
FIELD_NUMBER_MAX: Final = 18_999  # the numbers after it are reserved, and higher ones are rare
NEAR_NUMBERS: Final = 3
EVIDENCE_MIN: Final = (
    3  # a field whose number is near the previous one counts 1, and so do two characters of text
)


def varint(cursor: Cursor) -> int:
    value = 0
    for shift in range(0, 70, 7):
        byte = cursor.unsigned(1)
        value |= (byte & 0x7F) << shift
        if byte < 0x80 and (byte or not shift) and value < 1 << 64:
            return value
        if byte < 0x80:
            break
    raise cursor.unexpected()


def scalar(cursor: Cursor, wire_type: int) -> object:
    if wire_type == VARINT:
        value = varint(cursor)
        return value if value < 1 << 63 else Annotated(value, f"or {value - (1 << 64)}")
    if wire_type == BYTES:
        return cursor.take(varint(cursor))
    if wire_type not in (FIXED64, FIXED32):
        raise cursor.unexpected()
    data = cursor.take(8 if wire_type == FIXED64 else 4)[::-1]
    real = struct.unpack(">d", data)[0] if wire_type == FIXED64 else single_precision(data)
    integer = int.from_bytes(data, signed=True)
    if 1e-30 < abs(float(real)) < 1e30:
        return Annotated(real, f"or the integer {integer}")
    return Annotated(integer, f"or the float {real}")


def text_in(data: bytes) -> str | None:
    return None if plain_text(data.replace(b"\r\n", b"\n")) is None else data.decode()


class MessageReader:
    def __init__(self) -> None:
        self.fields = self.evidence = 0

    def message(self, data: bytes, depth: int) -> Pairs:
        cursor, fields = Cursor(data), Pairs()
        wire_types: dict[int, int] = {}
        while not cursor.is_at_end():
            self.fields += 1
            if self.fields > NODES_MAX:
                raise TooLarge
            tag = varint(cursor)
            number, wire_type = tag >> 3, tag & 7
            if not 0 < number <= FIELD_NUMBER_MAX or wire_types.setdefault(number, wire_type) != wire_type:
                raise cursor.unexpected()
            fields.append((number, scalar(cursor, wire_type)))
        self.evidence += sum(high - low <= NEAR_NUMBERS for low, high in pairwise([0, *sorted(wire_types)]))
        return Pairs((number, self.content(value, depth)) for number, value in fields)

    def content(self, value: object, depth: int) -> object:
        """A field of bytes may be text or a message."""
        if not isinstance(value, bytes):
            return value
        if (text := text_in(value)) is not None:
            self.evidence += len(text) // 2
            if (fields := self.message_in_text(value, depth + 1)) is None:
                return text
            if not value.startswith(b"\n"):
                return Annotated(text, f"or a message: {brief(outline(fields))}")
            fields.label = f"or the text {brief(repr(text))}"
            return fields
        if depth < NESTING_MAX:
            with suppress(ValueError):
                return self.message(value, depth + 1)
        return value

    def message_in_text(self, data: bytes, depth: int) -> Pairs | None:
        """The message that a text also is. It must begin with a length, as many words are valid pairs of varints."""
        if data and data[0] & 7 == BYTES and depth <= NESTING_MAX:
            with suppress(ValueError):
                return self.message(data, depth)
        return None


def outline(value: object) -> str:
    if isinstance(value, Pairs):
        return "{" + ", ".join(f"{number}: {outline(each)}" for number, each in value) + "}"
    return str(value.value if isinstance(value, Annotated) else value)


def brief(text: str) -> str:
    return text if len(text) <= NAME_MAX_CHARACTERS else f"{text[:NAME_MAX_CHARACTERS]}…"


def protobuf_structure(data: bytes) -> Pairs | None:
    """The fields of a message; None if the data is probably something else."""
    reader = MessageReader()
    with suppress(ValueError, TooLarge):
        is_text = text_in(data) is not None
        if (not is_text or data.startswith(b"\n")) and (fields := reader.message(data, 0)):
            if is_text:
                fields.label = f"or the text {brief(repr(data.decode()))}"
            return fields if reader.evidence >= EVIDENCE_MIN else None
    return None
