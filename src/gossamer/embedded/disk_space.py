"""Refuses a write that the disk has no room for, before it is applied.

Under `appendfsync always` a server that has applied a write and cannot store it must exit. A reserve file keeps room
for deletions when other programs fill the disk.
"""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from pathlib import Path

from gossamer.commands.table import DENYOOM
from gossamer.engine.client import Client
from gossamer.persistence.persistence import MISCONF_AOF, Persistence
from gossamer.system.files import free_bytes

NEARLY_FULL_BYTES = 256 << 20  # with more room than this, no write is checked
RESERVE_BYTES = 64 << 10  # kept free for deletions, and for the rewrite that reclaims their space
FRAMING_BYTES = 16  # maximum AOF overhead per argument
NO_SPACE = MISCONF_AOF + os.strerror(errno.ENOSPC).encode()
NO_SPACE_TO_DELETE = NO_SPACE + b". Even a deletion must be logged: remove another file from this disk first"


class DiskSpace:
    def __init__(self, persistence: Persistence, reserve: Path) -> None:
        self.persistence = persistence
        self.reserve = reserve
        self.has_reserve = reserve.is_file() and reserve.stat().st_size == RESERVE_BYTES
        persistence.engine.backends.space_refusal = self.refusal

    def measure(self) -> None:
        free = free_bytes(".")
        self.persistence.disk_is_nearly_full = free is not None and free < NEARLY_FULL_BYTES
        self.persistence.refuse_or_allow_writes()
        if not self.has_reserve and free is not None and free > 4 * RESERVE_BYTES:
            self.has_reserve = True  # a failure is not retried: deletions then depend on the free space alone
            with suppress(OSError):
                self.reserve.write_bytes(os.urandom(RESERVE_BYTES))  # zeros could be compressed away

    def release_reserve(self) -> None:
        self.has_reserve = False
        with suppress(OSError):  # the caller checks the free space again
            self.reserve.unlink()

    def refusal(self, client: Client, argv: list[bytes], flags: int) -> bytes | None:
        """The error reply for a write that would not fit on the disk, or None."""
        free = free_bytes(".")
        if free is None or not self.persistence.aof.is_open():
            return None
        requests = [*(client.queued or ()), argv] if argv[0].upper() == b"EXEC" else [argv]
        needed = sum(len(word) + FRAMING_BYTES for request in requests for word in request)
        needed += self.persistence.aof.buffered_bytes()
        if flags & DENYOOM:
            return NO_SPACE if needed + RESERVE_BYTES > free else None
        if free < needed <= free + RESERVE_BYTES and self.has_reserve:
            self.release_reserve()
            free = free_bytes(".") or 0
        return NO_SPACE_TO_DELETE if needed > free else None
