"""What a container needs to keep its parts compressed. keyspace/compression/ implements it.

A frame is the compressed form of a value. Frames exist only in memory, so they are trusted and have no versions.
"""

from mypy_extensions import i64


class Codec:
    """One way to compress, such as zstd with one dictionary. Whoever keeps a frame also keeps its codec."""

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

    def wants_first_nodes(self, list_bytes: i64) -> bool:
        """Whether a list of about this size, which is being loaded, should get a dictionary from train_on().

        It is not stored before its last node has been read, so no sample of the stored values can include it in time.
        """
        raise NotImplementedError

    def train_on(self, nodes: list[bytes]) -> None:
        raise NotImplementedError

    def read_node(self, node: object, codec: Codec, frame: bytes, size: i64) -> bytes:
        """Decompress a node for a command, which is likely to be repeated."""
        raise NotImplementedError
