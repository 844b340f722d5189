"""Explains values to people: formats JSON, decompresses data, and names a pickle but never loads it."""

from __future__ import annotations

import json
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.compression import decompress

EXPLAINED_MAX_BYTES: Final = 4 << 20  # more is not worth showing, and the shell must not block
PICKLE_PROTOCOLS: Final = range(2, 6)
DEPTH_MAX: Final = 3


def explain(data: bytes, depth: int = 0) -> str:
    """The value in readable form; empty if its quoted bytes are readable enough."""
    if len(data) > EXPLAINED_MAX_BYTES:
        return ""
    if depth < DEPTH_MAX and (layer := decompress(data, [])):
        name, unpacked, is_whole = layer
        inner = explain(unpacked, depth + 1) or unpacked.decode("utf-8", "backslashreplace")
        return (
            f"{name}, {number_of(len(data), 'byte')}; "
            f"{'' if is_whole else 'only its beginning '}decompressed:\n{inner}"
        )
    if data[:1] in (b"{", b"["):
        try:
            return json.dumps(json.loads(data), indent=2, ensure_ascii=False)
        except ValueError, RecursionError:
            return ""
    data = data.removeprefix(b"!")  # cachelib's prefix of a pickle
    if len(data) > 2 and data[0] == 0x80 and data[1] in PICKLE_PROTOCOLS and data.endswith(b"."):
        return (
            f"a Python pickle, protocol {data[1]}, {number_of(len(data), 'byte')}; not loaded, "
            "because that could run code"
        )
    return ""
