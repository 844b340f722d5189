"""The interface between the stores and the data path."""

from typing import Protocol


class Readable(Protocol):
    """A source of bytes. `read` returns up to `size` bytes, and b"" at the end."""

    def read(self, size: int, /) -> bytes: ...

    def close(self) -> None: ...
