"""Decompresses a value for display, with bounded output."""

import zlib
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from gossamer.ops.common.libraries import needs_library

OUTPUT_MAX_BYTES: Final = 2 << 20
STEP_BYTES: Final = 32  # of input; zstd expands that to about 1 MiB at most
CERTAIN_BYTES: Final = (
    64 << 10
)  # text can look like the start of a zlib stream, but gives less output than this


def decompress(data: bytes, notes: list[str]) -> tuple[str, bytes, bool] | None:
    """Remove one layer of compression; None if the data is not compressed, or `notes` says why it cannot be read.

    Returns the name of the format, at most OUTPUT_MAX_BYTES of output, and whether the output is complete.
    """
    if data.startswith(b"\x28\xb5\x2f\xfd"):
        try:
            import zstandard
        except ImportError:
            notes.append(f"This is zstd, which {needs_library('zstandard')}")
            return None
        return read_frames(
            "zstd", data, zstandard.ZstdDecompressor().decompressobj, zstandard.ZstdError, notes
        )
    new_stream = partial(zlib.decompressobj, zlib.MAX_WBITS | 32)
    if data.startswith(b"\x1f\x8b\x08"):
        return read_frames("gzip", data, new_stream, zlib.error, notes)
    if len(data) > 6 and data[0] & 0x8F == 8 and int.from_bytes(data[:2]) % 31 == 0:
        return read_frames("zlib", data, new_stream, zlib.error, [])
    return None


def read_frames(
    name: str, data: bytes, new_stream: Callable[[], Any], failure: type[Exception], notes: list[str]
) -> tuple[str, bytes, bool] | None:
    """Decompress concatenated frames, which gzip calls members."""
    output, stream = bytearray(), new_stream()
    position = frames_end = 0
    try:
        while position < len(data) and len(output) <= OUTPUT_MAX_BYTES:
            piece = data[position : position + STEP_BYTES]
            output += stream.decompress(piece)
            position += len(piece)
            if stream.eof:
                position = frames_end = position - len(stream.unused_data)
                stream = new_stream()
    except failure as error:
        if not frames_end:
            notes.append(f"This looks like {name}, but cannot be decompressed: {error}")
            return None
    if name == "zlib" and not frames_end and len(output) < CERTAIN_BYTES:
        return None
    return name, bytes(output[:OUTPUT_MAX_BYTES]), frames_end == len(data) and len(output) <= OUTPUT_MAX_BYTES
