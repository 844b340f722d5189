"""A file that gets its name only when it is complete.

While it is being written, its name is NAME.incomplete. The next run overwrites what a killed run left there.
If two runs write the same file at the same time, the second one is refused. A symbolic link stays a link, and
a device or a pipe is written directly.
"""

from __future__ import annotations

import errno
import os
from contextlib import AbstractContextManager, ExitStack, suppress
from pathlib import Path
from typing import BinaryIO, Final

from gossamer.ops.common.guard import check_change, record_change
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.system import files

INCOMPLETE: Final = ".incomplete"


class WholeFile(AbstractContextManager["WholeFile"]):
    """A file that is renamed into place by `finish()`, or removed by `abandon()`. Opening it may raise OSError."""

    def __init__(self, path: str | Path, mode: int = 0o666) -> None:
        self.path = os.path.realpath(path)
        self.is_special = os.path.exists(self.path) and not os.path.isfile(self.path)
        check_change(f"write {path}", is_deferred=not self.is_special)
        self.part = self.path if self.is_special else self.path + INCOMPLETE
        self.file: BinaryIO = open(self.path, "wb") if self.is_special else open_alone(self.part, mode)

    def write(self, data: bytes) -> None:
        self.file.write(data)

    def finish(self) -> None:
        """Give the file its name, durably."""
        with cleanup_on_error(self.abandon):
            self.file.flush()
            if self.is_special:
                self.file.close()
                return
            files.sync_file(self.file.fileno())
            record_change()
            files.replace(self.part, self.path)
        self.file.close()  # closing it releases the lock, so another run may begin now
        sync_directory(self.path)

    def abandon(self) -> None:
        if self.file.closed:
            return
        if not self.is_special:
            Path(self.part).unlink(missing_ok=True)
        with suppress(OSError):  # the rest of the buffer cannot be written either
            self.file.close()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None:
            self.finish()
        else:
            self.abandon()


def open_alone(path: str, mode: int) -> BinaryIO:
    """Open an empty file, and lock it against other runs."""
    while True:
        with ExitStack() as on_failure:
            descriptor = files.open_file(path, os.O_WRONLY | os.O_CREAT, mode)
            file = on_failure.enter_context(open(descriptor, "wb"))
            try:
                files.lock_file(descriptor)
            except BlockingIOError:
                raise OSError(errno.EBUSY, "another run is writing it", path) from None
            with suppress(FileNotFoundError):  # try again if another run has just finished and renamed it
                if os.path.samestat(os.fstat(descriptor), os.stat(path)):
                    file.truncate(0)
                    on_failure.pop_all()
                    return file


def sync_directory(path: str) -> None:
    """Make new names in the directory of `path` durable."""
    files.sync_directory(os.path.dirname(path) or ".")
