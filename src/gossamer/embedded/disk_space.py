"""Refuses a write that the disk has no room for, before it is applied.

Under `appendfsync always` a server that has applied a write and cannot store it must exit.
"""

from __future__ import annotations

import errno
import os

from gossamer.commands.table import DENYOOM
from gossamer.engine.client import Client
from gossamer.persistence.persistence import MISCONF_AOF, Persistence

NEARLY_FULL_BYTES = 256 << 20  # with more room than this, no write is checked
RESERVE_BYTES = 64 << 10  # kept free for deletions, and for the rewrite that reclaims their space
FRAMING_BYTES = 16  # maximum AOF overhead per argument
NO_SPACE = MISCONF_AOF + os.strerror(errno.ENOSPC).encode()


def free_bytes() -> int | None:
    """The space available to this process in its directory; None if the file system does not report it."""
    try:
        status = os.statvfs(".")
    except OSError:
        return None
    blocks = status.f_bavail if os.geteuid() else status.f_bfree
    return blocks * status.f_frsize if status.f_blocks else None


class DiskSpace:
    def __init__(self, persistence: Persistence) -> None:
        self.persistence = persistence
        persistence.engine.backends.space_refusal = self.refusal

    def measure(self) -> None:
        free = free_bytes()
        self.persistence.disk_is_nearly_full = free is not None and free < NEARLY_FULL_BYTES
        self.persistence.refuse_or_allow_writes()

    def refusal(self, client: Client, argv: list[bytes], flags: int) -> bytes | None:
        free = free_bytes()
        if free is None or not self.persistence.aof.is_open():
            return None
        requests = [*(client.queued or ()), argv] if argv[0].upper() == b"EXEC" else [argv]
        needed = sum(len(word) + FRAMING_BYTES for request in requests for word in request)
        needed += self.persistence.aof.buffered_bytes() + (RESERVE_BYTES if flags & DENYOOM else 0)
        return NO_SPACE if needed > free else None
