"""File locks, which the system releases however their process ends.

Invariants: two FileLocks exclude each other even within one process. A forked child does not keep its parent's
exclusive locks. A lock file is never removed: a second one of the same name could then be locked as well.
"""

import os
import time
import weakref
from collections.abc import Callable

from gossamer.system.files import lock_file, open_file, unlock_file

POLL_S = 0.01


class FileLock:
    """An exclusive or a shared lock on a file, which is created if necessary."""

    def __init__(self, path: str, shared: bool = False) -> None:
        self.path = path
        self.shared = shared
        self.descriptor = -1
        self.closer: weakref.finalize[[int], FileLock] | None = None

    def try_acquire(self) -> bool:
        """Take the lock; False if another holder has it. Raises OSError."""
        if self.closer is not None:
            return True
        try:
            descriptor = open_file(self.path, os.O_RDWR | os.O_CREAT, 0o644)
        except PermissionError:  # another user's file can still be locked
            descriptor = open_file(self.path, os.O_RDONLY | os.O_CREAT, 0o644)
        closer = weakref.finalize(self, os.close, descriptor)
        closer.atexit = False
        self.descriptor, self.closer = descriptor, closer
        if not self.shared:
            EXCLUSIVE.add(self)
        try:
            lock_file(descriptor, self.shared)
        except OSError as error:
            self.close()
            if isinstance(error, BlockingIOError | PermissionError):
                return False
            raise
        return True

    def acquire(self, timeout_s: float) -> bool:
        """Wait for the lock; False after the timeout."""
        return poll(self.try_acquire, timeout_s)

    def release(self) -> None:
        """Release the lock. A shared lock lasts until forked children have released it too."""
        if self.closer is not None and not self.shared:
            unlock_file(self.descriptor)  # a child that is just starting has a copy of the descriptor
        self.close()

    def close(self) -> None:
        closer, self.closer = self.closer, None
        if closer is not None and closer.detach():  # closer() would do nothing in an atexit handler
            os.close(self.descriptor)


def is_free(path: str, shared: bool = False) -> bool:
    """Whether a FileLock with these arguments could be taken now."""
    probe = FileLock(path, shared)
    try:
        return probe.try_acquire()
    except FileNotFoundError:
        return True
    finally:
        probe.release()


def poll(condition: Callable[[], bool], timeout_s: float) -> bool:
    """Wait until the condition holds; False after the timeout. It sleeps, so that other greenlets can run."""
    while not condition():
        if timeout_s <= 0:
            return False
        time.sleep(POLL_S)
        timeout_s -= POLL_S
    return True


def close_inherited() -> None:
    for lock in list(EXCLUSIVE):
        lock.close()


EXCLUSIVE: weakref.WeakSet[FileLock] = weakref.WeakSet()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=close_inherited)
