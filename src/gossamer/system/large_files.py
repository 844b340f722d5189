"""Deletes large files without a pause.

The system frees a file's blocks and cached pages when its last name and descriptor are gone, in the thread that drops
the last of them. So a large file is held open while it is removed or replaced, and another thread closes it.
That thread frees it in steps if it can: while a file system discards gigabytes, each sync of the AOF waits.
"""

import os
import sys
import time
from typing import Final

LARGE_BYTES: Final = 16 << 20
NOT_HELD: Final = -1
PAUSE_FACTOR: Final = 2  # freeing a file gets a third of the disk's time


def hold_large_file(name: str) -> int:
    """A descriptor for close_file(), if the file is large. On Windows, an open file could not always be replaced."""
    try:
        if sys.platform != "win32" and os.lstat(name).st_size >= LARGE_BYTES:
            return os.open(name, os.O_RDONLY)
    except OSError:
        pass  # the caller's own operation reports a problem that matters
    return NOT_HELD


def close_file(descriptor: int) -> None:
    """os.close(), in another thread if that frees a large file."""
    if descriptor == NOT_HELD:
        return
    try:
        status = os.fstat(descriptor)
        if status.st_nlink == 0 and status.st_size >= LARGE_BYTES:
            import _thread

            _thread.start_new_thread(free_file, (descriptor,))
            return
    except OSError, RuntimeError:
        pass  # a stale file, or no thread is allowed
    os.close(descriptor)


def free_file(descriptor: int) -> None:
    """Close a file that has no name. Shrink it first, unless someone else has it open, for example to copy it."""
    try:
        # A file system without a block device may have readers that this kernel does not know of.
        if sys.platform == "linux" and os.major(os.fstat(descriptor).st_dev) != 0:
            import fcntl
            import signal

            original, descriptor = descriptor, os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY)
            os.close(original)
            fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGWINCH)  # SIGIO would end the process
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)  # fails if the file is open elsewhere
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
            for size in range(os.fstat(descriptor).st_size - LARGE_BYTES, 0, -LARGE_BYTES):
                started_s = time.monotonic()
                os.ftruncate(descriptor, size)
                time.sleep(PAUSE_FACTOR * (time.monotonic() - started_s))
    except OSError:
        pass  # its last close frees it at once
    finally:
        os.close(descriptor)
