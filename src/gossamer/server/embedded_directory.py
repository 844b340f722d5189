"""A data directory of `gossamer.open()`, and what any server that starts on it has to do.

    appendonlydir/            the data
    gossamer-embedded/        marks the directory; for the owner only
        settings.conf         defaults for every server here
        socket                where that server listens, once it has loaded the data
        users.lock            shared: each opener. Exclusive: an embedded server that is ending
        spawn.lock            the opener that starts a server or changes the settings
        start.lock            a server from its start until it listens
        server.lock           an embedded server, until its process has ended
        server.log

Invariant: only the lock of the append only file decides who may write. The locks above merely keep processes
from starting servers in vain, and from ending one that is in use.
"""

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager

from gossamer.server.process.file_lock import FileLock, is_free, poll
from gossamer.server.process.system import IS_POSIX, UNIX_FAMILY, sync_file
from gossamer.server.storage import SystemDisk

SNAPSHOT, AOF_DIRECTORY, AOF_PREFIX = "dump.rdb", "appendonlydir", "appendonly.aof"
DURABLE = b'appendonly yes\nappendfsync always\nsave ""\n'
SOCKET_PATH_MAX = 100  # bytes; macOS allows 103, Linux 107
ENDS_WITHIN_S = 10.0
LOADS_WITHIN_S = 3600.0


class EmbeddedDirectory:
    NAME = "gossamer-embedded"

    def __init__(self, path: str) -> None:
        self.path = path
        self.socket_path = self.place("socket")
        self.starting = FileLock(self.place("start.lock"))

    def place(self, name: str) -> str:
        return os.path.join(self.path, self.NAME, name)

    def exists(self) -> bool:
        return os.path.isdir(self.place(""))

    def settings(self) -> bytes:
        try:
            with open(self.place("settings.conf"), "rb") as file:
                return file.read()
        except FileNotFoundError:
            return b""

    @contextmanager
    def short_socket_path(self) -> Iterator[str]:
        """A path to the socket that fits into a socket address, however deep the directory lies."""
        if len(os.fsencode(self.socket_path)) <= SOCKET_PATH_MAX:
            yield self.socket_path
            return
        import tempfile

        parent = None if len(os.fsencode(tempfile.gettempdir())) < SOCKET_PATH_MAX - 20 else "/tmp"
        with tempfile.TemporaryDirectory(dir=parent) as temporary:
            os.symlink(self.socket_path, f"{temporary}/s")
            yield f"{temporary}/s"

    def is_served(self) -> bool:
        with self.short_socket_path() as path, socket.socket(UNIX_FAMILY) as sock:
            sock.setblocking(False)
            try:
                sock.connect(path)
            except (FileNotFoundError, ConnectionError):
                return False
            except BlockingIOError:
                pass  # its backlog is full
            return True

    def wait_for_end(self) -> None:
        """If an embedded server has lost its last opener, wait until it is gone."""
        users, server = self.place("users.lock"), self.place("server.lock")

        def is_settled() -> bool:
            is_used = not is_free(users) and is_free(users, shared=True)
            return is_used or is_free(server, shared=True)

        poll(is_settled, ENDS_WITHIN_S)

    def claim(self, aof_lock: str) -> str:
        """Prepare for a server that starts here; why it must not, or nothing. It releases `starting` later."""
        if not self.starting.acquire(LOADS_WITHIN_S):
            return "another server is still loading it"
        self.wait_for_end()
        if self.is_served() or not poll(lambda: is_free(aof_lock), ENDS_WITHIN_S):
            return "it is in use by another server. An embedded server ends when its last client is closed"
        import_snapshot(self.path, SNAPSHOT, AOF_DIRECTORY, AOF_PREFIX)
        return ""


def has_aof(path: str, directory: str, prefix: str) -> bool:
    return any(
        os.path.isfile(os.path.join(path, name)) for name in (prefix, f"{directory}/{prefix}.manifest")
    )


def import_snapshot(path: str, snapshot: str, directory: str, prefix: str) -> None:
    """Let a first append only file begin with the snapshot, which a server with appendonly would ignore.

    A snapshot is a valid single-file AOF, and the server converts that when it starts.
    """
    source, target = os.path.join(path, snapshot), os.path.join(path, prefix)
    if os.path.isfile(source) and not has_aof(path, directory, prefix):
        import shutil

        with open(source, "rb") as original, open(f"{target}.tmp", "wb") as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            sync_file(copy.fileno())
        os.replace(f"{target}.tmp", target)
        if IS_POSIX:
            SystemDisk().sync_directory(path)
