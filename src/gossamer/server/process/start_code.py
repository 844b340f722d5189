"""Releases the memory pages of code that only startup needed.

Importing all modules touches most of the program once, and that code stays resident: a quarter of an idle server's
memory. The system pages it back in from the files when needed.
"""

import ctypes
import sys
from typing import Final

MADV_DONTNEED: Final = 4


def release_start_code() -> None:
    """Call once startup is complete. Does nothing on systems without this madvise call."""
    if sys.platform != "linux":
        return
    try:
        advise = ctypes.CDLL(None).madvise
        with open("/proc/self/maps") as file:
            lines = file.read().splitlines()
    except OSError, AttributeError:
        return
    advise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    for line in lines:
        fields = line.split(maxsplit=5)
        # Only code mappings: they are never written, so their pages can be read from the file again.
        if len(fields) == 6 and fields[1] == "r-xp" and fields[5].startswith("/"):
            start, end = (int(address, 16) for address in fields[0].split("-"))
            advise(start, end - start, MADV_DONTNEED)
