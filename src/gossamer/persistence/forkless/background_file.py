"""A file that the background thread writes, so that a slow disk does not stop the event loop."""

from collections import deque
from collections.abc import Callable
from typing import final

from mypy_extensions import i64

from gossamer.base.processes import Background, BackgroundTask


@final
class FileTask(BackgroundTask):
    """A write, or any other call if `data` is empty."""

    def __init__(self, file: BackgroundFile, data: bytes, call: Callable[[], None] | None) -> None:
        super().__init__()
        self.file: BackgroundFile = file
        self.data: bytes = data
        self.size: i64 = len(data)
        self.call: Callable[[], None] | None = call

    def run(self) -> None:
        data = self.data
        self.data = b""
        call = self.call
        if call is not None:
            call()
        elif not self.file.is_abandoned:
            try:
                self.file.write_now(data)
            except OSError:
                self.file.is_abandoned = True
                self.file.has_failed = True
                raise


@final
class BackgroundFile:
    """Collects pieces into batches, because the thread may wait milliseconds for the GIL after each system call."""

    def __init__(self, write_now: Callable[[bytes], None], background: Background, batch_bytes: i64) -> None:
        self.write_now: Callable[[bytes], None] = write_now
        self.background: Background = background
        self.batch_bytes: i64 = batch_bytes
        self.pieces: list[bytes] = []  # not submitted yet
        self.pieces_bytes: i64 = 0
        self.tasks: deque[FileTask] = deque()
        self.backlog_bytes: i64 = 0  # not known to be in the file
        self.written_bytes: i64 = 0
        self.is_abandoned: bool = False  # the remaining writes are skipped
        self.has_failed: bool = False

    def write(self, data: bytes) -> None:
        self.pieces.append(data)
        self.pieces_bytes += len(data)
        self.backlog_bytes += len(data)
        if self.pieces_bytes >= self.batch_bytes:
            self.submit()

    def take_unsubmitted(self) -> list[bytes]:
        pieces = self.pieces
        self.pieces = []
        self.pieces_bytes = 0
        return pieces

    def submit(self) -> None:
        if self.pieces:
            self.start(FileTask(self, b"".join(self.take_unsubmitted()), None))

    def call(self, call: Callable[[], None]) -> None:
        """Run a call on the background thread, after the writes submitted so far."""
        self.start(FileTask(self, b"", call))

    def start(self, task: FileTask) -> None:
        self.tasks.append(task)
        self.background.submit(task)

    def is_idle(self) -> bool:
        """Account for the finished tasks; True if none is left. Raises the OSError of a task."""
        while self.tasks and self.tasks[0].done:
            task = self.tasks.popleft()
            error = task.error
            if error is not None:
                raise OSError(*error.args)  # the traceback of `error` itself would refer to it
            self.backlog_bytes -= task.size
            self.written_bytes += task.size
        return not self.tasks

    def wait_for_one(self) -> None:
        """Block until the oldest task is done. Raises OSError."""
        if self.tasks:
            self.background.wait_for(self.tasks[0])
            self.is_idle()

    def abandon(self, clean_up: Callable[[], None]) -> None:
        """Skip the remaining writes. The background thread runs `clean_up` once it has left the file."""
        self.is_abandoned = True
        self.take_unsubmitted()
        for task in self.tasks:
            task.data = b""
        self.tasks.clear()
        self.background.submit(FileTask(self, b"", clean_up))
