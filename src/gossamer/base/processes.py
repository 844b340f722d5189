"""The interfaces for child processes and the background thread, as used below the server layer.

The server layer implements these classes. Test implementations run the work inline, or make it fail.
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


CANCELLED_STATUS: Final = -10  # Linux's SIGUSR1: an operator stopped the child, which is not an error


@mypyc_attr(allow_interpreted_subclasses=True)
class Processes:
    """Forked child processes, which see memory as of the fork."""

    def own_id(self) -> i64:
        raise NotImplementedError

    def fork(self, job: Job) -> i64:
        """Fork a child that runs the job and exits; returns its process id."""
        raise NotImplementedError

    def exit_status(self, process_id: i64) -> i64 | None:
        """The child's exit status or negated fatal signal (CANCELLED_STATUS for SIGUSR1); None while it runs."""
        raise NotImplementedError

    def record_written(self, keys: i64) -> None:
        """In a child: report the number of keys written, for the parent's INFO."""

    def copied_bytes(self) -> i64:
        """The copy-on-write size of the last child that exited; 0 if unknown."""
        return 0

    def kill(self, process_id: i64) -> None:
        """Kill a child and wait for it, which takes as long as the system needs to release its memory."""
        raise NotImplementedError

    def kill_without_waiting(self, process_id: i64) -> None:
        """Kill a child whose last system call can do no harm."""
        self.kill(process_id)

    def reap_killed(self) -> None:
        """Collect the children of `kill_without_waiting` that have exited."""


class BackgroundTask:
    """A slow call (a sync, an unlink, a library) for a background thread. It touches nothing but its own data."""

    def __init__(self) -> None:
        self.done: bool = False
        self.error: OSError | None = None  # set before `done`

    def run(self) -> None:
        """The call; may raise OSError."""
        raise NotImplementedError

    def perform(self) -> None:
        """Run the call, and record its outcome."""
        try:
            self.run()
        except OSError as error:
            self.error = OSError(*error.args)  # without the traceback, which refers to this task
        self.done = True


@mypyc_attr(allow_interpreted_subclasses=True)
class Background:
    """A background thread that runs tasks in submission order."""

    def submit(self, task: BackgroundTask) -> None:
        """Queue a task; `task.done` is set once it has run."""
        raise NotImplementedError

    def drain(self) -> None:
        """Wait until every task is done."""
        raise NotImplementedError

    def wait_for(self, task: BackgroundTask) -> None:
        """Wait until one task is done."""
        self.drain()


@mypyc_attr(allow_interpreted_subclasses=True)
class ChildPipe:
    """Carries bytes from a child to its parent. It is made before the fork; then each process has one end."""

    def write(self, data: bytes) -> None:
        """In the child: write all of `data`, however slowly the parent reads."""
        raise NotImplementedError

    def begin_reading(self) -> None:
        """In the parent, after the fork: close the write end, so that the child's exit gives EOF."""
        raise NotImplementedError

    def read(self, size: int) -> bytes | None:
        """In the parent: up to `size` bytes; None if there are none yet, b"" at EOF."""
        raise NotImplementedError

    def watch(self, call: Callable[[], None] | None) -> None:
        """In the parent: call `call` whenever data is available; None stops that. An in-memory pipe may ignore it."""

    def close(self) -> None:
        """In the parent: close its end."""
        raise NotImplementedError
