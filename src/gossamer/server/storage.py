"""The real file system (`Disk` in base/disk.py), and the background thread that syncs and closes files."""

import errno
import os
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, final

from mypy_extensions import i64

from gossamer.base.disk import Disk, InputFile, OutputFile, ScratchFile
from gossamer.base.processes import (
    Background,
    BackgroundTask,
)
from gossamer.server.process.file_lock import FileLock
from gossamer.system.files import (
    create_replacement,
    free_bytes,
    generation,
    open_file,
    read_at,
    replace,
    sync_data,
    sync_directory,
)
from gossamer.system.large_files import close_file, hold_large_file
from gossamer.system.signals import run_signal_handlers

if TYPE_CHECKING:
    import queue


@final
class SystemOutputFile(OutputFile):
    """A file descriptor that is written to."""

    def __init__(self, descriptor: int, is_new: bool) -> None:
        self.descriptor: int = descriptor
        self.is_new: bool = is_new

    def write(self, data: bytes) -> None:
        if self.is_new:
            run_signal_handlers()  # so that a second SIGINT can end a long save
        written = os.write(self.descriptor, data)
        while written < len(data):
            written += os.write(self.descriptor, memoryview(data)[written:])

    def overwrite(self, data: bytes) -> None:
        os.lseek(self.descriptor, 0, os.SEEK_SET)
        self.write(data)

    def size_bytes(self) -> i64:
        return os.fstat(self.descriptor).st_size

    def truncate(self, size: i64) -> None:
        os.ftruncate(self.descriptor, int(size))
        os.lseek(self.descriptor, int(size), os.SEEK_SET)

    def sync(self) -> None:
        sync_data(self.descriptor)

    def close(self) -> None:
        close_file(self.descriptor)


def open_output_file(name: str, mode: int, permissions: int = 0o644) -> OutputFile:
    """`mode` is O_TRUNC, O_APPEND or 0."""
    return SystemOutputFile(open_file(name, os.O_WRONLY | os.O_CREAT | mode, permissions), mode == os.O_TRUNC)


@final
class SystemInputFile(InputFile):
    """A file descriptor that is read from."""

    def __init__(self, name: str) -> None:
        self.descriptor: int = open_file(name, os.O_RDONLY)

    def size_bytes(self) -> i64:
        return os.fstat(self.descriptor).st_size

    def read(self, size: int) -> bytes:
        return os.read(self.descriptor, size)

    def seek(self, position: i64) -> None:
        os.lseek(self.descriptor, int(position), os.SEEK_SET)

    def close(self) -> None:
        close_file(self.descriptor)


@final
class SystemScratchFile(ScratchFile):
    def __init__(self, prefix: str) -> None:
        name = f"{prefix}-{os.urandom(8).hex()}"
        self.descriptor: int = open_file(name, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            os.unlink(name)
        except OSError:
            os.close(self.descriptor)
            raise

    def write_at(self, position: i64, data: bytes) -> None:
        os.lseek(self.descriptor, int(position), os.SEEK_SET)
        written = 0
        while written < len(data):
            written += os.write(self.descriptor, memoryview(data)[written:])

    def read_at(self, position: i64, size: i64) -> bytes:
        return read_at(self.descriptor, int(size), int(position))

    def truncate(self, size: i64) -> None:
        os.ftruncate(self.descriptor, int(size))

    def close(self) -> None:
        os.close(self.descriptor)


@final
class SystemDisk(Disk):
    """The working directory of the process."""

    def __init__(self) -> None:
        self.held: FileLock | None = None

    def lock(self, name: str) -> bool:
        path = os.path.realpath(name)
        if self.held is not None and self.held.path == path:
            return True
        wanted = FileLock(path)
        try:
            if not wanted.try_acquire():
                return False
        except OSError as error:
            if error.errno not in (errno.ENOLCK, errno.ENOTSUP, errno.ENOSYS):  # a file system without locks
                raise
        self.unlock()
        self.held = wanted
        return True

    def unlock(self) -> None:
        if self.held is not None:
            self.held.release()
            self.held = None

    def create(self, name: str) -> OutputFile:
        return open_output_file(name, os.O_TRUNC)

    def create_private(self, name: str) -> OutputFile:
        return open_output_file(name, os.O_TRUNC, 0o600)

    def create_replacement(self, name: str, original: str) -> OutputFile:
        return SystemOutputFile(create_replacement(name, original), True)

    def create_scratch(self, prefix: str) -> ScratchFile:
        return SystemScratchFile(prefix)

    def free_bytes(self) -> int | None:
        return free_bytes(".")

    def append(self, name: str) -> OutputFile:
        return open_output_file(name, os.O_APPEND)

    def update(self, name: str) -> OutputFile:
        return open_output_file(name, 0)

    def open(self, name: str) -> InputFile | None:
        try:
            return SystemInputFile(name)
        except FileNotFoundError:
            return None

    def hold(self, name: str) -> Callable[[], None]:
        return partial(close_file, hold_large_file(name))

    def rename(self, name: str, new_name: str) -> None:
        held = hold_large_file(new_name)
        try:
            replace(name, new_name)
        finally:
            close_file(held)

    def remove(self, name: str) -> None:
        held = hold_large_file(name)
        try:
            os.unlink(name)
        except FileNotFoundError:
            return
        finally:
            close_file(held)

    def make_directory(self, name: str) -> None:
        try:
            os.mkdir(name, 0o755)
        except FileExistsError:
            return

    def is_directory(self, name: str) -> bool:
        return os.path.isdir(name)

    def list_directory(self, name: str) -> list[str]:
        return sorted(os.listdir(name))

    def inode(self, name: str) -> int:
        return os.stat(name).st_ino if os.path.exists(name) else 0

    def generation(self, name: str) -> int:
        return generation(name)

    def location(self) -> tuple[str, str, str]:
        return socket.gethostname(), str(self.inode("/proc/self/ns/net")), os.getcwd()

    def sync_directory(self, name: str = ".") -> None:
        sync_directory(name)


@final
class SystemBackground(Background):
    """The background thread, started on the first task. A forked child has no such thread and must submit nothing."""

    def __init__(self) -> None:
        self.tasks: queue.SimpleQueue[BackgroundTask] | None = None
        self.last: BackgroundTask | None = None

    def submit(self, task: BackgroundTask) -> None:
        if self.tasks is None:
            self.tasks = self.start()
        self.last = task
        self.tasks.put(task)

    def start(self) -> queue.SimpleQueue[BackgroundTask]:
        import queue
        import threading

        tasks: queue.SimpleQueue[BackgroundTask] = queue.SimpleQueue()
        threading.Thread(target=self.work, args=(tasks,), name="gossamer-disk", daemon=True).start()
        return tasks

    def work(self, tasks: queue.SimpleQueue[BackgroundTask]) -> None:
        while True:
            tasks.get().perform()

    def drain(self) -> None:
        if self.last is not None:
            self.wait_for(self.last)

    def wait_for(self, task: BackgroundTask) -> None:
        while not task.done:
            time.sleep(0.001)
