"""What a container needs to keep its parts compressed. keyspace/compression/ implements it.

A frame is the compressed form of a value. Frames exist only in memory, so they are trusted and have no versions.
"""

from mypy_extensions import i64


class Codec:
    """One way to compress, such as zstd with one dictionary. Whoever keeps a frame also keeps its codec."""

    def __init__(self) -> None:
        # What a pass over the data has learned about the codec (keyspace/compression/passes.py).
        self.served_bytes: i64 = 0  # the uncompressed size of the values that still have it
        self.tried_bytes: i64 = 0  # the size of its frames that were compressed again with the current codec
        self.gained_bytes: i64 = 0  # by how much those shrank
        self.is_retired: bool = False  # it serves too few values to be worth its memory

    def compress(self, data: bytes) -> bytes | None:
        """The frame, or None if the codec finds nothing to save."""
        raise NotImplementedError

    def decompress(self, frame: bytes, size: i64) -> bytes:
        raise NotImplementedError


class NodeCompressor:
    """Compresses the nodes of lists."""

    def __init__(self, codec: Codec) -> None:
        self.codec: Codec = codec  # of the frame that compress() has returned last
        self.depth: i64 = 0  # this many nodes at each end of a list stay uncompressed; 0: all do

    def compress(self, data: bytes) -> bytes | None:
        """The frame, or None if the data is to stay as it is."""
        raise NotImplementedError

    def read_node(self, node: object, codec: Codec, frame: bytes, size: i64) -> bytes:
        """Decompress a node for a command, which is likely to be repeated."""
        raise NotImplementedError
