"""The codecs of `list-compress-depth`, which need no library."""

from typing import final

from mypy_extensions import i64

from gossamer.base.build import compiled
from gossamer.base.codec import Codec
from gossamer.rdb.compression.lzf import Compressor, decompress


@final
class LzfCodec(Codec):
    """An RDB file takes its frames as they are."""

    def __init__(self) -> None:
        super().__init__()
        self.compressor: Compressor = Compressor()

    def compress(self, data: bytes) -> bytes | None:
        return self.compressor.compress(data, 0, len(data))

    def decompress(self, frame: bytes, size: i64) -> bytes:
        return decompress(frame, size)


@final
class ZlibCodec(Codec):
    def compress(self, data: bytes) -> bytes:
        import zlib

        return zlib.compress(data, 1)

    def decompress(self, frame: bytes, size: i64) -> bytes:
        import zlib

        return zlib.decompress(frame)


def builtin_codec() -> Codec:
    """Interpreted, LZF would take milliseconds for each node."""
    return LzfCodec() if compiled() else ZlibCodec()
