"""Reads one LZ4 frame, block by block. Only decompression is needed, so the server depends on no library for it.

    frame:     04 22 4d 18 | flags | block size | [content size u64] | checksum u8 | block ... | 0 u32 | [checksum u32]
    block:     size u32, whose top bit means "not compressed" | data | [checksum u32]
    sequence:  token | more literal length ... | literals | offset u16 | more match length ...

Checksums are XXH32. Memory is bounded by the frame's block size, at most 4 MiB.
"""

from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.errors import CorruptError
from gossamer.rdb.compression.frame import Frame
from gossamer.rdb.input import Input

_FRAME_MAGIC: Final = b"\x04\x22\x4d\x18"
_INDEPENDENT: Final = 0x20
_BLOCK_CHECKSUMS: Final = 0x10
_CONTENT_SIZE: Final = 0x08
_CONTENT_CHECKSUM: Final = 0x04
_WINDOW_BYTES: Final = 65536
_MIN_MATCH: Final = 4


def xxh32(data: bytes) -> Any:
    import xxhash

    return xxhash.xxh32(data)


@final
class Lz4Frame(Frame):
    def __init__(self, stored: Input) -> None:
        super().__init__("LZ4", stored)
        if stored.read_exactly(4) != _FRAME_MAGIC:
            raise stored.fail("LZ4 frame has a wrong magic number")
        descriptor = stored.read_exactly(2)
        self.flags: i64 = descriptor[0]
        size_code = int(descriptor[1])
        if self.flags & 0xC3 != 0x40 or size_code not in (0x40, 0x50, 0x60, 0x70):
            raise stored.fail("LZ4 frame has an invalid descriptor")
        self.block_max_bytes: i64 = 256 * 4 ** (size_code >> 4)
        size = stored.read_exactly(8) if self.flags & _CONTENT_SIZE else b""
        self.declared_bytes: int = int.from_bytes(size, "little") if size else -1
        if stored.byte() != (int(xxh32(descriptor + size).intdigest()) >> 8) & 0xFF:
            raise stored.fail("LZ4 frame has a wrong header checksum")
        self.content_bytes: int = 0
        self.content_sum: Any = xxh32(b"")
        self.window: bytes = b""
        self.has_checksums = self.flags & (_BLOCK_CHECKSUMS | _CONTENT_CHECKSUM) != 0

    def read(self, size: int) -> bytes:
        stored = self.stored
        while not self.is_complete:
            offset = stored.offset()
            head = stored.int32() & 0xFFFFFFFF
            if head == 0:
                self._check_end()
                break
            if head & 0x7FFFFFFF > self.block_max_bytes:
                raise stored.fail_at("LZ4 block is larger than its frame allows", offset)
            data = stored.read_exactly(head & 0x7FFFFFFF)
            if self.flags & _BLOCK_CHECKSUMS and not self._next_is(xxh32(data)):
                raise stored.fail_at("LZ4 block has a wrong checksum", offset)
            if head <= 0x7FFFFFFF:
                data = decompress_block(data, self.window, self.block_max_bytes, offset)
            if not self.flags & _INDEPENDENT:
                self.window = (self.window + data)[-_WINDOW_BYTES:]
            self.content_bytes += len(data)
            self.content_sum.update(data)
            if data:
                return data
        return b""

    def _next_is(self, checksum: Any) -> bool:
        return int.from_bytes(self.stored.read_exactly(4), "little") == int(checksum.intdigest())

    def _check_end(self) -> None:
        if self.declared_bytes >= 0 and self.declared_bytes != self.content_bytes:
            raise self.stored.fail("LZ4 frame states another size than it has")
        if self.flags & _CONTENT_CHECKSUM and not self._next_is(self.content_sum):
            raise self.stored.fail("LZ4 frame has a wrong checksum")
        self.is_complete = True


def _length(block: bytes, position: i64, length: i64) -> tuple[i64, i64]:
    """Extend a token's 4-bit length. Returns it and the next position, which is past the end if it is cut off."""
    if length < 15:
        return length, position
    while position < len(block):
        more: i64 = block[position]
        position += 1
        length += more
        if more != 255:
            return length, position
    return length, position + 1


def decompress_block(block: bytes, window: bytes, max_bytes: i64, offset: i64) -> bytes:
    """Decompress one block. `window` is the content before the block, to which matches may refer."""
    out = bytearray(window)
    size: i64 = len(window)
    limit: i64 = size + max_bytes
    end: i64 = len(block)
    position: i64 = 0
    while position < end:
        token: i64 = block[position]
        literals, position = _length(block, position + 1, token >> 4)
        if position + literals > end or size + literals > limit:
            break
        out += block[position : position + literals]
        size += literals
        position += literals
        if position == end:
            return bytes(out[len(window) :])
        if position + 2 > end:
            break
        distance: i64 = i64(block[position]) | i64(block[position + 1]) << 8
        length, position = _length(block, position + 2, token & 15)
        length += _MIN_MATCH
        if distance == 0 or distance > size or size + length > limit:
            break
        start: i64 = size - distance
        if distance >= length:
            out += out[start : start + length]
        else:  # the match overlaps what it writes
            repeated = out[start:] * int(length // distance + 1)
            out += repeated[:length]
        size += length
    raise CorruptError("LZ4 block is damaged", int(offset))
