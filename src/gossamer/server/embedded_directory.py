"""The data directory of `gossamer.open()`, and the protocol for any server that starts on it.

An "embedded server" is one that `gossamer.open()` started. It ends when its last client process is gone, or
lingers for a while if a client has asked for that.

    appendonlydir/            the data
    gossamer-embedded/        marks the directory; accessible to the owner only
        settings.conf         defaults for every server here
        socket                where the running server listens, once it has loaded the data
        users.lock            held shared by each client process, or exclusively by a stopping embedded server
        probe.lock            held by a process that tests users.lock
        spawn.lock            held by the client process that starts a server or changes the settings
        start.lock            held by a server from its start until it listens
        listen.lock           held by any server while it listens; releases up to 0.4.0 do not take it
        server.lock           held by an embedded server until its process has exited; on Windows it has its id
        waiting.lock          held shared by each process that waits for the server to exit, which ends its lingering
        linger.SECONDS        empty; asks the embedded server to outlive its last client process by this time
        server.log
        reserve               disk space that is released for deletions when the disk is full
        restart               empty; asks an embedded server whose installation is gone to stop
        write-error.REASON    its name tells why the last embedded server had to exit; empty, as the disk may be full

Invariant: only the AOF lock decides who may write. The locks above merely keep processes from starting servers
needlessly, and from stopping one that is in use.
"""

import errno
import os
import re
import socket
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from gossamer.server.process.file_lock import FileLock, is_free, poll
from gossamer.system.files import (
    as_file_name,
    make_private,
    replace,
    return_to_owner,
    sync_data,
    sync_directory,
)
from gossamer.system.kind import CAN_REMOVE_OPEN_FILES
from gossamer.system.local_sockets import PATH_MAX_BYTES, connect_local
from gossamer.system.processes import is_running

SNAPSHOT, AOF_DIRECTORY, AOF_PREFIX = "dump.rdb", "appendonlydir", "appendonly.aof"
# Each start replays the AOF, so it is rewritten at a smaller size than usual.
DURABLE = b'appendonly yes\nappendfsync always\nsave ""\nauto-aof-rewrite-min-size 4mb\n'
WRITE_ERROR = "write-error."
LINGER = "linger."
ENDS_WITHIN_S = 10.0
EXITS_WITHIN_S = 1.0  # short, because another process may have the id of an earlier server
LOADS_WITHIN_S = 3600.0


class EmbeddedDirectory:
    """The files and locks of one such directory."""

    NAME = "gossamer-embedded"

    def __init__(self, path: str) -> None:
        self.path = path
        self.socket_path = self.path_of("socket")
        self.starting = FileLock(self.path_of("start.lock"))
        self.listening = FileLock(self.path_of("listen.lock"))

    def path_of(self, name: str) -> str:
        """The path of a file in the `gossamer-embedded` subdirectory."""
        return os.path.join(self.path, self.NAME, name)

    def exists(self) -> bool:
        return os.path.isdir(self.path_of(""))

    def check_access(self) -> None:
        """Raise PermissionError, with the directory at fault and its owner, if this user cannot look inside."""
        path = os.path.abspath(self.socket_path)
        try:
            os.stat(path)
        except PermissionError:
            while not os.path.exists(path) and path != os.path.dirname(path):
                path = os.path.dirname(path)
            status = os.stat(path)
            owner = f"belongs to user {status.st_uid} and has mode {stat.S_IMODE(status.st_mode):o}"
            raise PermissionError(
                errno.EACCES, f"Permission denied: {path} {owner}. All processes of a store run as one user"
            ) from None
        except OSError:  # such as a socket that does not exist yet
            return

    def ask_to_linger(self, seconds: float) -> None:
        open(self.path_of(f"{LINGER}{seconds:f}"), "ab").close()

    def take_linger_requests(self) -> list[float]:
        """The times that clients have asked for since the last call."""
        names = [name for name in os.listdir(self.path_of("")) if re.fullmatch(rf"{LINGER}\d+\.\d+", name)]
        for name in names:
            os.unlink(self.path_of(name))
        return [float(name.removeprefix(LINGER)) for name in names]

    def is_awaited(self) -> bool:
        """Whether a process is in wait_for_end()."""
        return not is_free(self.path_of("waiting.lock"))

    def settings(self) -> bytes:
        try:
            with open(self.path_of("settings.conf"), "rb") as file:
                # Earlier releases stored open()'s `timeout` here, although callers meant the client's timeout.
                return b"".join(line for line in file if not line.startswith(b"timeout "))
        except FileNotFoundError:
            return b""

    def make_private(self) -> None:
        """Restore the file mode that keeps other users away from the socket; archives and copies lose it. Raises
        OSError."""
        make_private(self.path_of(""), self.path)

    def return_to_owner(self) -> None:
        """Chown the files that root created in another user's directory to that user, who must be able to write
        them."""
        return_to_owner(
            self.path_of(""), [os.path.join(self.path, name) for name in (self.NAME, AOF_DIRECTORY)]
        )

    def remove_leftovers(self) -> None:
        """Remove a stale or copied socket file, and the temporary files of killed rewrites."""
        with suppress(FileNotFoundError):
            os.unlink(self.socket_path)
        label = r"(\d{1,9})(?:\.\d+)?"
        for name in os.listdir(self.path):
            found = re.fullmatch(rf"temp-rewriteaof-bg-{label}\.aof|temp-{label}-[a-z]+-\d+\.spool", name)
            if found and not is_running(int(found[1] or found[2])):
                with suppress(FileNotFoundError):
                    os.unlink(os.path.join(self.path, name))

    def record_write_error(self, reason: str) -> None:
        with suppress(OSError):
            for name in os.listdir(self.path_of("")):
                if name.startswith(WRITE_ERROR):
                    os.unlink(self.path_of(name))
            open(self.path_of(WRITE_ERROR + as_file_name(reason)), "wb").close()

    def write_error(self) -> tuple[str, int] | None:
        """The last reason that was recorded, and its time in nanoseconds."""
        with suppress(OSError):
            for name in os.listdir(self.path_of("")):
                if name.startswith(WRITE_ERROR):
                    return name.removeprefix(WRITE_ERROR), os.stat(self.path_of(name)).st_mtime_ns
        return None

    @contextmanager
    def short_socket_path(self) -> Iterator[str]:
        """A path to the socket that fits into a socket address, however long the directory's path is."""
        if len(os.fsencode(self.socket_path)) <= PATH_MAX_BYTES:
            yield self.socket_path
            return
        import tempfile

        parent = None if len(os.fsencode(tempfile.gettempdir())) < PATH_MAX_BYTES - 20 else "/tmp"
        with tempfile.TemporaryDirectory(dir=parent) as temporary:
            os.symlink(self.socket_path, f"{temporary}/s")
            yield f"{temporary}/s"

    def connect(self, timeout_s: float = 0) -> socket.socket:
        """A connection, by default non-blocking. Raises OSError: BlockingIOError if the server's backlog is full."""
        with self.short_socket_path() as path:
            try:
                return connect_local(path, timeout_s)
            except ConnectionRefusedError:
                # macOS and Windows report a full backlog as they do a dead server's socket.
                locks = filter(os.path.exists, map(self.path_of, ("listen.lock", "server.lock")))
                if all(is_free(lock, shared=True) for lock in locks):
                    raise
                raise BlockingIOError(errno.EAGAIN, "The server is too busy to accept a connection") from None

    def is_served(self) -> bool:
        try:
            with suppress(BlockingIOError):
                self.connect().close()
        except FileNotFoundError, ConnectionError:
            return False
        return True

    def sees_client(self) -> bool:
        """Whether a client process holds users.lock. False while another process tests that.

        The test takes the lock briefly, so two at once would mistake each other for a client.
        """
        users, turn = self.path_of("users.lock"), FileLock(self.path_of("probe.lock"))
        try:
            return turn.try_acquire() and not is_free(users) and is_free(users, shared=True)
        except FileNotFoundError:  # the directory was deleted
            return False
        finally:
            turn.release()

    def wait_for_end(self, timeout_s: float = LOADS_WITHIN_S) -> None:
        """If an embedded server has lost its last client process, wait until it has exited."""
        waiting = FileLock(self.path_of("waiting.lock"), shared=True)

        def is_over() -> bool:
            if self.sees_client() or is_free(self.path_of("server.lock"), shared=True):
                return True
            with suppress(OSError):  # the directory was deleted, or the disk is full
                waiting.try_acquire()
            return False

        try:
            poll(is_over, timeout_s)
        finally:
            waiting.release()
        if not CAN_REMOVE_OPEN_FILES and not self.sees_client():  # it may close the lock file first
            with suppress(FileNotFoundError), open(self.path_of("server.lock"), "rb") as file:
                text = file.read().strip()
                poll(lambda: not (text.isdigit() and is_running(int(text))), min(timeout_s, EXITS_WITHIN_S))

    def claim(self, aof_lock: str) -> str:
        """Prepare to start a server here.

        Returns why it must not start, or empty. The caller must release the lock `starting` once the server listens.
        """
        self.make_private()
        if not self.starting.acquire(LOADS_WITHIN_S):
            return "another server is still loading it"
        self.wait_for_end()
        if self.is_served() or not poll(lambda: is_free(aof_lock), ENDS_WITHIN_S):
            return "it is in use by another server. An embedded server ends when its last client is closed"
        self.remove_leftovers()
        import_snapshot(self.path, SNAPSHOT, AOF_DIRECTORY, AOF_PREFIX)
        return ""


def has_aof(path: str, directory: str, prefix: str) -> bool:
    return any(
        os.path.isfile(os.path.join(path, name)) for name in (prefix, f"{directory}/{prefix}.manifest")
    )


def import_snapshot(path: str, snapshot: str, directory: str, prefix: str) -> None:
    """Use the snapshot as the first AOF, because a server with appendonly would otherwise ignore it.

    A snapshot is a valid single-file AOF, and the server converts that when it starts.
    """
    source, target = os.path.join(path, snapshot), os.path.join(path, prefix)
    if os.path.isfile(source) and not has_aof(path, directory, prefix):
        import shutil

        with open(source, "rb") as original, open(f"{target}.tmp", "wb") as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            sync_data(copy.fileno())
        replace(f"{target}.tmp", target)
        sync_directory(path)
