"""The server that `gossamer.open()` starts: `python -m gossamer.embedded.daemon DIRECTORY`.

It belongs to none of its openers, and ends after the last one. The opener that starts it reads its output to the
end: that comes when the server listens or has ended, and holds the reason if it refused to start.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path

from gossamer.server.embedded_directory import ENDS_WITHIN_S, EmbeddedDirectory
from gossamer.server.host import AddTimer, Host
from gossamer.server.main import run
from gossamer.server.process.file_lock import FileLock

LOOKS_FOR_USERS_MS = 50
LOG_MAX_BYTES = 1 << 20  # a larger log is rotated at the next start
HERE = EmbeddedDirectory(".")  # the working directory, also after it was renamed or deleted
LOG = Path(HERE.place("server.log"))


class EmbeddedHost(Host):
    def __init__(self) -> None:
        self.alive = FileLock(HERE.place("server.lock"))
        self.users = FileLock(HERE.place("users.lock"))
        self.is_ending = False

    def ready(self, add_timer: AddTimer, stop: Callable[[], None]) -> None:
        self.alive.acquire(ENDS_WITHIN_S)
        with LOG.open("ab") as log:
            os.dup2(log.fileno(), 1)
            os.dup2(log.fileno(), 2)
        add_timer(LOOKS_FOR_USERS_MS, lambda: self.look_for_users(stop))

    def look_for_users(self, stop: Callable[[], None]) -> int:
        """Once the lock is ours, new openers wait until this process has ended."""
        if self.is_ending or not HERE.exists():  # the shutdown has failed, or the directory was deleted
            stop()
            return -1
        if not self.users.try_acquire():
            return LOOKS_FOR_USERS_MS
        self.is_ending = True
        signal.raise_signal(signal.SIGTERM)
        return int(ENDS_WITHIN_S * 1000)


def main(path: str) -> None:
    if os.fork():  # so that no opener has a child to wait for
        os._exit(0)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if the opener ignores it, rewrites would seem to fail
    os.chdir(path)
    if LOG.exists() and LOG.stat().st_size > LOG_MAX_BYTES:
        LOG.replace(f"{LOG}.1")
    host = EmbeddedHost()
    status = run(["--port", "0", "--logfile", str(LOG)], host=host)
    if status and LOG.exists():
        lines = LOG.read_text(encoding="utf-8", errors="replace").splitlines()
        print(*[line for line in lines if line.startswith(f"{os.getpid()}:")][-4:], sep="\n")
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)  # the locks last until here


if __name__ == "__main__":
    main(sys.argv[1])
