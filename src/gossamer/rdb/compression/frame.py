"""What the codecs of a compressed file (compressed.py) have in common."""

from gossamer.rdb.input import Input


class Frame:
    """Decompresses one frame from `stored`. Error offsets refer to the compressed input."""

    def __init__(self, codec: str, stored: Input) -> None:
        self.codec: str = codec
        self.stored: Input = stored
        self.has_checksums: bool = False
        self.is_complete: bool = False

    def read(self, size: int) -> bytes:
        """The next block, whatever `size` is; nothing once the frame is complete and checked."""
        raise NotImplementedError

    def close(self, source: Input) -> None:
        """The content has been read: check the frame's end, and let `source` continue after it."""
        if source.position < source.end or self.read(1):
            raise source.fail(f"Bytes remain in the {self.codec} frame behind the end of the snapshot")
        source.continue_with(self.stored)
