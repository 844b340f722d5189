"""Valkey's envelope around a compressed RDB file."""

from gossamer.base.errors import NewerVersionError
from gossamer.rdb.compression.frame import Frame
from gossamer.rdb.compression.lz4 import Lz4Frame
from gossamer.rdb.compression.zstd import ZstdFrame
from gossamer.rdb.format import MAGIC_COMPRESSED
from gossamer.rdb.input import Input


def open_compressed(source: Input) -> Frame | None:
    """Make `source` give the content of Valkey's compressed file, if it is one. Nothing may have been read yet.

    VCS | version 1 | codec, 1: LZ4, 2: zstd | 0 | kind, 1: RDB | frame
    """
    if not source.begins_with(MAGIC_COMPRESSED):
        return None
    head = source.read_exactly(7)
    if head[3] != 1 or head[5] != 0:
        raise NewerVersionError(
            "The compressed file has a header that is newer than this release of Gossamer reads", 3
        )
    if head[4] != 1 and head[4] != 2:
        raise NewerVersionError(
            f"Compression codec {head[4]} is not known to this release of Gossamer (only LZ4 and zstd are)", 4
        )
    if head[6] != 1:
        raise source.fail_at("Not an RDB file: the compressed stream is of another kind", 6)
    stored = source.split_off()
    frame: Frame = Lz4Frame(stored) if head[4] == 1 else ZstdFrame(stored)
    source.read = frame.read
    return frame
