"""The engine's interface to the I/O threads (server/network/io_threads.py): it announces a run of writes."""

from typing import Final

from mypy_extensions import i64

NEVER: Final = 1 << 40


class WriteBatch:
    """While it is open, connections leave their writes to it. Only output that is final may be flushed meanwhile.

    Invariant: a connection has at most one write in the batch, and sends the batch before it uses its socket again.
    """

    def __init__(self) -> None:
        self.least_calls: i64 = NEVER  # fewer are not worth a batch
        self.is_open: bool = False

    def begin(self, writes: i64) -> None:
        """Up to so many writes follow."""
        if writes >= self.least_calls:
            self.is_open = self.is_worthwhile()

    def end(self) -> None:
        if self.is_open:
            self.is_open = False
            self.send()

    def is_worthwhile(self) -> bool:
        return False

    def send(self) -> None:
        """Make the writes, and return when all have finished."""
