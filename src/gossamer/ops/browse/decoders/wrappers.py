"""Removes one layer of compression or of base64 from a value, with bounded output."""

from __future__ import annotations

import base64
import re
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.common.compression import OUTPUT_MAX_BYTES, decompress
from gossamer.rdb.compression.lz4 import Lz4Frame
from gossamer.rdb.input import Input

LZ4_MAGIC: Final = b"\x04\x22\x4d\x18"
COMPRESSED: Final = re.compile(rb"\x04\x22\x4d\x18|\x28\xb5\x2f\xfd|\x1f\x8b\x08|\x78[\x01\x5e\x9c\xda]")
BASE64: Final = re.compile(rb"(?:[A-Za-z0-9+/]{6,}+|[A-Za-z0-9_-]{6,}+)={0,2}")


def decompressed(data: bytes, notes: list[str]) -> tuple[str, bytes, bool] | None:
    """The name of the format, the output, and whether that is complete. `notes` gets the reason of a failure."""
    if not data.startswith(LZ4_MAGIC):
        return decompress(data, notes)
    stored, output = Input(data), bytearray()
    try:
        while stored.offset() < len(data) and len(output) <= OUTPUT_MAX_BYTES:
            frame = Lz4Frame(stored)
            while len(output) <= OUTPUT_MAX_BYTES and (block := frame.read(OUTPUT_MAX_BYTES)):
                output += block
    except CorruptError as error:
        notes.append(f"This looks like LZ4, but cannot be decompressed: {error.reason}")
        return ("LZ4", bytes(output), False) if output else None
    return "LZ4", bytes(output[:OUTPUT_MAX_BYTES]), len(output) <= OUTPUT_MAX_BYTES


def from_base64(data: bytes) -> bytes | None:
    """The bytes that text encodes, in either alphabet, in lines or not. Any word passes, so check the result."""
    letters = data.translate(None, b"\r\n")
    if not BASE64.fullmatch(letters) or len(letters := letters.rstrip(b"=")) % 4 == 1:
        return None
    return base64.urlsafe_b64decode(letters + b"==")
