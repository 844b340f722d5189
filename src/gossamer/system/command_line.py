"""The memory that holds this process's command line, which `ps` shows to everyone."""

from __future__ import annotations

import os

from gossamer.system.kind import IS_WINDOWS

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final

# The 1-based field of /proc/self/stat: start and end of the arguments, then of the environment.
ARGUMENTS_AT: Final = 48


def title_memory() -> tuple[int, int]:
    """The address and size of the memory for a title; zeros if it cannot be found."""
    if IS_WINDOWS:  # under Wine, /proc describes another process
        return 0, 0
    try:
        with open("/proc/self/stat", "rb") as file:
            # Skip the name, which is in parentheses and may contain anything.
            fields = [b"", b"", *file.read().rpartition(b")")[2].split()]
        first, last, environment, end = (int(word) for word in fields[ARGUMENTS_AT - 1 : ARGUMENTS_AT + 3])
    except OSError, ValueError:
        return 0, 0
    if not 0 < first < last:
        return 0, 0
    if environment == last:
        for name, value in os.environ.items():
            os.environ[name] = value  # makes the C library copy the variable
        last = end
    return first, last - first


def overwrite(start: int, size: int, title: bytes) -> None:
    if not size:
        return
    data = title[: size - 1].ljust(size, b"\0")
    try:  # this spares a health check the import of ctypes
        with open("/proc/self/mem", "r+b") as memory:
            memory.seek(start)
            memory.write(data)
    except OSError:
        import ctypes

        ctypes.memmove(start, data, size)
