"""Runs a server inside another program's process without affecting that program.

Owns: the server's directory, log and directives, and substitutes for operations that need a dedicated process. The
server raises no resource limit, never forks, keeps the working directory, prints nothing and starts no thread.

Invariants: all files are below the server's directory, which is created with the first file and deleted by
`remove()` if it is a temporary one. Files are synced only in a directory that the user has named.
"""

from __future__ import annotations

import os
import random
import secrets
import shutil
import socket
import tempfile
import time
import weakref
from collections import deque
from collections.abc import Callable
from os import getpid
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn, Protocol

from mypy_extensions import i64

from gossamer.base.disk import Disk, InputFile, OutputFile, ScratchFile
from gossamer.base.errors import ServerEnds
from gossamer.base.event_log import LOG_VERBOSE
from gossamer.base.processes import (
    Background,
    BackgroundTask,
    ChildPipe,
    Processes,
)
from gossamer.server.clock import monotonic_s
from gossamer.server.config_backend import FileSystemBackend
from gossamer.server.host import Host
from gossamer.server.log import Log
from gossamer.server.storage import SystemDisk
from gossamer.system.files import free_bytes
from gossamer.system.inline import InlineProcesses, MemoryPipe

if TYPE_CHECKING:
    from gossamer.server.network.endpoint import Endpoint
    from gossamer.server.network.poller import Poller
    from gossamer.testing.transport.network import MemoryPoller

SLEEP_S = 0.02
LOG_LINES = 1000


class Killed(ServerEnds):
    """Stops the server as if its process had been killed."""


class Directory:
    """The directory of one server's files."""

    def __init__(self, path: str | None = None) -> None:
        """`path`: an existing directory, which is kept. Without it, a temporary one is made when needed."""
        self.is_own = path is None  # a temporary directory, deleted with the server
        self.process_id = getpid()
        self.path = os.path.abspath(path) if path is not None else new_path()

    def path_of(self, name: str) -> str:
        """The path of a file with that name. Creates the directory if necessary."""
        if self.is_own and not os.path.isdir(self.path):
            os.makedirs(self.path, 0o700, exist_ok=True)
            weakref.finalize(self, remove_tree, self.path, self.process_id)
        return os.path.join(self.path, name)

    def remove(self) -> None:
        if self.is_own:
            remove_tree(self.path, self.process_id)


def remove_tree(path: str, owner_id: int) -> None:
    if getpid() == owner_id and os.path.isdir(path):  # not in a forked child
        shutil.rmtree(path, ignore_errors=True)


def new_path() -> str:
    return os.path.join(tempfile.gettempdir(), f"gossamer-{os.getpid()}-{secrets.token_hex(6)}")


class InProcessDisk(Disk):
    """A Disk that resolves file names against the server's directory instead of the working directory."""

    def __init__(self, directory: Directory) -> None:
        self.directory = directory
        self.disk = SystemDisk()

    def create(self, name: str) -> OutputFile:
        return InProcessFile(self.directory, self.disk.create(self.directory.path_of(name)))

    def create_private(self, name: str) -> OutputFile:
        return InProcessFile(self.directory, self.disk.create_private(self.directory.path_of(name)))

    def create_replacement(self, name: str, original: str) -> OutputFile:
        path_of = self.directory.path_of
        return InProcessFile(self.directory, self.disk.create_replacement(path_of(name), path_of(original)))

    def create_scratch(self, prefix: str) -> ScratchFile:
        return self.disk.create_scratch(self.directory.path_of(prefix))

    def free_bytes(self) -> int | None:
        return free_bytes(self.directory.path)

    def append(self, name: str) -> OutputFile:
        return InProcessFile(self.directory, self.disk.append(self.directory.path_of(name)))

    def update(self, name: str) -> OutputFile:
        return InProcessFile(self.directory, self.disk.update(self.directory.path_of(name)))

    def lock(self, name: str) -> bool:
        return self.disk.lock(self.directory.path_of(name))

    def unlock(self) -> None:
        self.disk.unlock()

    def open(self, name: str) -> InputFile | None:
        return self.disk.open(os.path.join(self.directory.path, name))

    def rename(self, name: str, new_name: str) -> None:
        self.disk.rename(self.directory.path_of(name), self.directory.path_of(new_name))

    def remove(self, name: str) -> None:
        self.disk.remove(os.path.join(self.directory.path, name))

    def make_directory(self, name: str) -> None:
        self.disk.make_directory(self.directory.path_of(name))

    def is_directory(self, name: str) -> bool:
        return self.disk.is_directory(os.path.join(self.directory.path, name))

    def list_directory(self, name: str) -> list[str]:
        return self.disk.list_directory(os.path.join(self.directory.path, name))

    def inode(self, name: str) -> int:
        return self.disk.inode(os.path.join(self.directory.path, name))

    def location(self) -> tuple[str, str, str]:
        return "", "", self.directory.path

    def sync_directory(self, name: str = ".") -> None:
        if not self.directory.is_own:
            self.disk.sync_directory(self.directory.path_of(name))


class Bytes(InputFile):
    """A file in memory."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.position = 0

    def size_bytes(self) -> i64:
        return len(self.data)

    def read(self, size: int) -> bytes:
        piece = self.data[self.position : self.position + size]
        self.position += len(piece)
        return piece

    def close(self) -> None:
        self.data = b""


class InProcessFile(OutputFile):
    """A file that is fsynced only if it outlives the server."""

    def __init__(self, directory: Directory, file: OutputFile) -> None:
        self.directory = directory
        self.file = file

    def write(self, data: bytes) -> None:
        self.file.write(data)

    def overwrite(self, data: bytes) -> None:
        self.file.overwrite(data)

    def size_bytes(self) -> i64:
        return self.file.size_bytes()

    def truncate(self, size: i64) -> None:
        self.file.truncate(size)

    def sync(self) -> None:
        if not self.directory.is_own:
            self.file.sync()

    def close(self) -> None:
        self.file.close()


class InlineBackground(Background):
    """Runs background thread tasks inline."""

    def submit(self, task: BackgroundTask) -> None:
        task.perform()

    def drain(self) -> None:
        """Nothing to do: no task is waiting."""


class MemoryLog(Log):
    """Keeps the last lines in memory, and prints nothing."""

    def __init__(self, directory: Directory, wall_clock_s: Callable[[], float] = time.time) -> None:
        super().__init__(wall_clock_s)
        self.directory = directory
        self.lines: deque[str] = deque(maxlen=LOG_LINES)

    def destination(self, level: int) -> bytes | None:
        """The lines in memory, wherever the test's process has its working directory."""
        return None if level < self.level else b""

    def put(self, line: bytes) -> None:
        self.lines.append(line.decode("utf-8", "replace").rstrip("\n"))
        if self.path:
            with Path(self.directory.path_of(os.fsdecode(self.path))).open("ab") as file:
                file.write(line)


class InProcessConfigBackend(FileSystemBackend):
    """File access for the configuration. The directives are presented as standard input."""

    def __init__(self, directory: Directory, directives: bytes) -> None:
        super().__init__(InProcessDisk(directory))
        self.directory = directory
        self.directives = directives

    def current_directory(self) -> bytes:
        return os.fsencode(self.directory.path)

    def change_directory(self, path: bytes) -> None:
        new_directory = os.path.join(self.directory.path, os.fsdecode(path))
        if os.path.abspath(new_directory) == self.directory.path:
            return
        os.listdir(new_directory)  # raises the same error as chdir
        self.directory.remove()
        self.directory.path = os.path.abspath(new_directory)
        self.directory.is_own = False

    def read_file(self, path: bytes) -> bytes:
        return Path(self.directory.path, os.fsdecode(path)).read_bytes()

    def read_standard_input(self) -> bytes:
        return self.directives

    def check_log_file(self, path: bytes) -> None:
        super().check_log_file(os.fsencode(self.directory.path_of(os.fsdecode(path))))


class InProcessEnvironment(Protocol):
    """Connects a server to the other servers in this process."""

    def start_connect(self, poller: MemoryPoller, host: str, port: int) -> socket.socket:
        """Connect the server that owns the poller to an address. Raises OSError."""

    def listen(
        self, poller: MemoryPoller, addresses: list[str], port: int, backlog: int
    ) -> list[socket.socket]:
        """The listening sockets of the server that owns the poller. Raises ListenError."""


class InProcessHost(Host):
    """The Host of a server that runs inside another program's process."""

    def __init__(
        self,
        directory: Directory,
        log: Log,
        poller: MemoryPoller,
        environment: InProcessEnvironment,
        seed: int,
    ) -> None:
        self.directory = directory
        self.log = log
        self.poller = poller
        self.environment = environment
        self.random = random.Random(seed)
        self.is_interrupted: Callable[[], bool] = bool

    def audit_level(self) -> int:
        return LOG_VERBOSE

    def sleep(self, seconds: float) -> None:
        """Sleep in short steps, so that a signal or the end of the test can interrupt it."""
        until_s = monotonic_s() + seconds
        while (left_s := until_s - monotonic_s()) > 0 and not self.is_interrupted():
            time.sleep(min(left_s, SLEEP_S))

    def has_real_sockets(self) -> bool:
        return False

    def grant_descriptors(self, wanted: int) -> int:
        return wanted

    def random_bytes(self, count: int) -> bytes:
        return self.random.randbytes(count)

    def crash(self, how: bytes) -> NoReturn:
        raise Killed(f"DEBUG {how.decode().upper()}")

    def exit(self, status: int) -> NoReturn:
        raise Killed(f"it was to exit with status {status}")

    def path_of(self, name: str) -> str:
        return self.directory.path_of(name)

    def sync(self, descriptor: int) -> None:
        """Do nothing: tests have no power failures."""

    def sync_directory(self, path: str) -> None:
        """Do nothing, like sync()."""

    def new_disk(self) -> Disk:
        return InProcessDisk(self.directory)

    def can_fork(self) -> bool:
        return True

    def measure_memory(self) -> tuple[int, int]:
        return 0, -1  # a job that runs inline copies nothing

    def new_processes(self) -> Processes:
        # Random id: other processes may share the directory.
        return InlineProcesses(0 if self.directory.is_own else secrets.randbits(48))

    def new_pipe(self, add: Callable[[int, Endpoint], None], remove: Callable[[int], None]) -> ChildPipe:
        return MemoryPipe()

    def new_background(self) -> Background:
        return InlineBackground()

    def give_up(self, text: str) -> NoReturn:
        raise Killed(text)

    def new_poller(self) -> Poller:
        return self.poller

    def start_connect(self, host: bytes, port: int, source: bytes) -> socket.socket:
        return self.environment.start_connect(self.poller, os.fsdecode(host), port)

    def listen(self, addresses: list[str], port: int, backlog: int) -> list[socket.socket]:
        return self.environment.listen(self.poller, addresses, port, backlog)
