"""Work beside the server: child processes, and another thread, as every layer below the server sees them.

The server layer implements these classes. The classes of tests do the work at once, or let it fail.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64, mypyc_attr


@final
class Job:
    """The work of a child process: `run` returns its exit status, `name` is what `ps` shows."""

    def __init__(self, name: bytes, run: Callable[[], i64]) -> None:
        self.name: bytes = name
        self.run: Callable[[], i64] = run


CALLED_OFF: Final = -10  # SIGUSR1, by its number on Linux: an operator ended the child, and nothing is wrong


@mypyc_attr(allow_interpreted_subclasses=True)
class Processes:
    """Child processes that share the memory of the moment in which they began."""

    def own_id(self) -> i64:
        raise NotImplementedError

    def fork(self, job: Job) -> i64:
        """Let a child run the job and end; the child's process id."""
        raise NotImplementedError

    def exit_status(self, process_id: i64) -> i64 | None:
        """None while the child runs; then its status, or minus the signal that ended it; CALLED_OFF for SIGUSR1."""
        raise NotImplementedError

    def record_written(self, keys: i64) -> None:
        """In a child: so many keys are written. INFO of the parent shows it."""

    def copied_bytes(self) -> i64:
        """How much memory the child that ended last shared with nobody any more (copy on write); 0 if unknown."""
        return 0

    def kill(self, process_id: i64) -> None:
        """End a child and wait for it."""
        raise NotImplementedError


class BackgroundTask:
    """A slow call to the system (a sync, a removal) that another thread makes. It touches nothing but its file."""

    def __init__(self) -> None:
        self.done: bool = False
        self.error: OSError | None = None  # set before `done`

    def run(self) -> None:
        """The call; may raise OSError."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class Background:
    """Another thread, which runs tasks in the order in which they were given."""

    def submit(self, task: BackgroundTask) -> None:
        """Have it run soon; `task.done` tells when it has."""
        raise NotImplementedError

    def drain(self) -> None:
        """Wait until every task is done."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class ChildPipe:
    """Carries bytes from a child to its parent. It is made before the fork; then each process has one end."""

    def write(self, data: bytes) -> None:
        """In the child: all of it, however slowly the parent reads."""
        raise NotImplementedError

    def begin_reading(self) -> None:
        """In the parent, after the fork: from now on the bytes end when the child does."""
        raise NotImplementedError

    def read(self, size: int) -> bytes | None:
        """In the parent: up to `size` bytes; None where there are none yet, b"" at the end."""
        raise NotImplementedError

    def watch(self, call: Callable[[], None] | None) -> None:
        """In the parent: run `call` whenever bytes have come; None: no longer. A pipe in memory need not do it."""

    def close(self) -> None:
        """In the parent: close its end."""
        raise NotImplementedError
