"""Explains values to people: formats JSON, decompresses data, and names a pickle but never loads it."""

from __future__ import annotations

import json
import zlib
from typing import Final

EXPLAINED_MAX_BYTES: Final = 4 << 20  # more is not worth showing, and the shell must not block
UNPACKED_MAX_BYTES: Final = 1 << 20
ZSTANDARD: Final = b"\x28\xb5\x2f\xfd"
PICKLE_PROTOCOLS: Final = range(2, 6)
DEPTH_MAX: Final = 3


def explain(data: bytes, depth: int = 0) -> str:
    """The value in readable form; empty if its quoted bytes are readable enough."""
    if len(data) > EXPLAINED_MAX_BYTES:
        return ""
    name, unpacked = unpack(data) if depth < DEPTH_MAX else ("", b"")
    if name:
        inner = explain(unpacked, depth + 1) or unpacked.decode("utf-8", "backslashreplace")
        return f"{name}, {len(data)} bytes; decompressed:\n{inner}"
    if data[:1] in (b"{", b"["):
        try:
            return json.dumps(json.loads(data), indent=2, ensure_ascii=False)
        except (ValueError, RecursionError):
            return ""
    if len(data) > 2 and data[0] == 0x80 and data[1] in PICKLE_PROTOCOLS and data.endswith(b"."):
        return (
            f"a Python pickle, protocol {data[1]}, {len(data)} bytes; not loaded, because that could run code"
        )
    return ""


def unpack(data: bytes) -> tuple[str, bytes]:
    """Decompress up to UNPACKED_MAX_BYTES. Returns the compression's name (empty if there is none) and the data."""
    try:
        if data.startswith(b"\x1f\x8b"):
            return "gzip", zlib.decompressobj(zlib.MAX_WBITS | 16).decompress(data, UNPACKED_MAX_BYTES)
        if data[:1] == b"\x78" and len(data) > 6 and int.from_bytes(data[:2]) % 31 == 0:
            return "zlib", zlib.decompressobj().decompress(data, UNPACKED_MAX_BYTES)
        if data.startswith(ZSTANDARD):
            import zstandard

            with zstandard.ZstdDecompressor().stream_reader(data) as reader:
                return "zstd", reader.read(UNPACKED_MAX_BYTES)
    except (zlib.error, ImportError, ValueError):
        return "", b""
    except Exception as error:
        if type(error).__name__ != "ZstdError":  # compared by name, since its library may be absent
            raise
    return "", b""
