"""The server that `gossamer.open()` starts: `python -m gossamer.embedded.daemon DIRECTORY`.

It belongs to none of its openers (the client processes), and exits after the last one. The opener that starts it
reads its output until EOF, which comes when the server listens or has exited; the output holds the reason if it
refused to start.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from gossamer.base.event_log import LOG_VERBOSE
from gossamer.base.limits import POLICY_TRACKS_USE
from gossamer.embedded.disk_space import DiskSpace
from gossamer.embedded.installation import ImportGuard, is_replaced
from gossamer.persistence.persistence import Persistence
from gossamer.rdb.crc64 import crc64
from gossamer.server.embedded_directory import ENDS_WITHIN_S, EmbeddedDirectory
from gossamer.server.host import AddTimer, Host
from gossamer.server.log import LINE_MAX_BYTES
from gossamer.server.main import run
from gossamer.server.process.file_lock import FileLock
from gossamer.system.files import open_file
from gossamer.system.kind import CAN_FORK, CAN_REMOVE_OPEN_FILES
from gossamer.system.processes import detach, fork
from gossamer.system.signals import reset_inherited

USERS_CHECK_MS = 50
LOG_MAX_BYTES = 1 << 20  # a larger log is rotated at the next start
HERE = EmbeddedDirectory(".")  # the working directory, even after it is renamed or deleted
LOG = Path(HERE.path_of("server.log"))
RESTART = Path(HERE.path_of("restart"))


class EmbeddedHost(Host):
    """The Host of an embedded server: watches the disk space, and stops the server when no opener is left."""

    persistence: Persistence
    space: DiskSpace

    def __init__(self, listening_mark: bytes = b"") -> None:
        self.listening_mark = listening_mark
        self.has_saved_accesses = False
        self.alive = FileLock(HERE.path_of("server.lock"))
        self.users = FileLock(HERE.path_of("users.lock"))
        self.is_ending = False
        self.linger_s = 0.0  # the longest time that a client has asked for
        self.used_s = 0.0  # when a client was last seen

    def audit_level(self) -> int:
        return LOG_VERBOSE

    def attach(self, persistence: Persistence) -> None:
        self.persistence = persistence
        # LRU counts whole seconds and stops while the store is closed, so short runs would all look simultaneous.
        persistence.engine.keyspace.state.idle_added_at_load_s = 1
        self.space = DiskSpace(persistence, Path(HERE.path_of("reserve")))

    def ready(self, add_timer: AddTimer, stop: Callable[[], None]) -> None:
        if self.alive.acquire(ENDS_WITHIN_S) and not CAN_REMOVE_OPEN_FILES:  # see wait_for_end()
            with suppress(OSError):  # the disk is full
                os.write(self.alive.descriptor, b"%10d" % os.getpid())
        self.space.measure()
        HERE.return_to_owner()
        RESTART.unlink(missing_ok=True)
        crc64(b"")  # import the CRC library now, so that a rewrite works after the installation is removed
        scripts = self.persistence.engine.scripts
        sys.meta_path.insert(0, ImportGuard(lambda: scripts.running is not None))
        with suppress(OSError):  # the opener has stopped waiting, so the pipe is broken
            os.write(1, self.listening_mark)
        with open(LOG, "ab", opener=open_file) as log:
            os.dup2(log.fileno(), 1)
            os.dup2(log.fileno(), 2)
        add_timer(USERS_CHECK_MS, lambda: self.stop_if_unused(stop))

    def stop_if_unused(self, stop: Callable[[], None]) -> int:
        """Stop once no opener is left. We then hold users.lock, so new openers wait until this process has exited."""
        if self.is_ending or not HERE.exists():  # the shutdown has failed, or the directory was deleted
            stop()
            return -1
        self.space.measure()
        if not (RESTART.exists() and is_replaced()):
            # Take users.lock only after the other checks, and never release it: if we held it briefly,
            # EmbeddedDirectory.wait_for_end() would mistake us for a client.
            if (
                self.is_lingering()
                or self.is_saving()
                or not self.users.try_acquire()
                or self.save_accesses()
            ):
                return USERS_CHECK_MS
        self.is_ending = True
        signal.raise_signal(signal.SIGTERM)
        return int(ENDS_WITHIN_S * 1000)

    def is_lingering(self) -> bool:
        """Whether the time that clients have asked for since the last one left is still running."""
        try:
            requests = HERE.take_linger_requests()
            self.linger_s = max([self.linger_s, *requests])
            if not self.linger_s:
                return False
            if requests or HERE.sees_client():
                self.used_s = time.monotonic()
            return time.monotonic() < self.used_s + self.linger_s and not HERE.is_awaited()
        except FileNotFoundError:  # the directory is being deleted
            return False

    def is_saving(self) -> bool:
        """Whether a rewrite or a snapshot is in progress, which a shutdown would cancel. Starts any that is due."""
        persistence = self.persistence
        persistence.on_cron(0)
        rewrites = persistence.rewrites
        return rewrites.in_progress() or bool(rewrites.removing) or persistence.snapshots.in_background()

    def save_accesses(self) -> bool:
        """Start a last rewrite if eviction depends on reads, which only a base records. Returns whether it did."""
        persistence, engine = self.persistence, self.persistence.engine
        if self.has_saved_accesses or not engine.limits.maxmemory_policy & POLICY_TRACKS_USE:
            return False
        self.has_saved_accesses = True
        rewrites = persistence.rewrites
        return persistence.aof.is_open() and rewrites.content.needs_rdb_base() and rewrites.start()

    def give_up(self, text: str) -> None:
        """Record the reason before exiting, because clients only see their connections close."""
        aof = self.persistence.aof
        if aof.write_error and aof.file is not None:
            with suppress(OSError):  # otherwise the next start truncates the incomplete command
                aof.file.truncate(aof.written_bytes)
        HERE.record_write_error(aof.write_error_text() or text)
        with suppress(OSError):  # so that no client reconnects to this process
            os.unlink(HERE.socket_path)
        super().give_up(text)


def reason_for_refusal() -> str:
    """The last lines that this process has logged, and why it could not log more."""
    lines: list[str] = []
    try:
        logged = LOG.read_text(encoding="utf-8", errors="replace").splitlines()
        lines = [line for line in logged if line.startswith(f"{os.getpid()}:")][-4:]
        with LOG.open("ab") as log:
            log.write(b"The server did not start.".ljust(LINE_MAX_BYTES) + b"\n")
    except OSError as error:
        lines.append(f"{LOG.absolute()} cannot be written: {error.strerror}")
    return "\n".join(lines) or f"see {LOG.absolute()}"


def serve(path: str, listening_mark: bytes = b"") -> None:
    """Run the server and exit. It prints `listening_mark` before it closes its output."""
    reset_inherited()
    os.chdir(path)
    if LOG.exists() and LOG.stat().st_size > LOG_MAX_BYTES:
        LOG.replace(f"{LOG}.1")
    host = EmbeddedHost(listening_mark)
    status = run(["--port", "0", "--logfile", str(LOG)], host=host)
    if status:
        print(reason_for_refusal())
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)  # the locks are held until here


if __name__ == "__main__":
    mark = b"" if CAN_FORK else b"\0"
    if not CAN_FORK:
        detach(1, mark)
    elif fork():  # so that no opener has a child to wait for
        os._exit(0)
    serve(sys.argv[1], mark)
