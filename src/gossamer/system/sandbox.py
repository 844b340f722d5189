"""Probes for Linux sandboxes, such as a hardened systemd unit, under which a library would end the process.

LuaJIT exits if it cannot make memory executable. The OpenBLAS in NumPy and Faiss calls mbind(2), for which a system
call filter may send SIGSYS. Both are loaded by a command's first use, when the server already holds data.
"""

import ctypes
import functools
import mmap
import os
import sys
from contextlib import suppress
from typing import Final

from gossamer.base.restrictions import RESTRICTIONS
from gossamer.system.processes import fork
from gossamer.system.resources import c_library

PR_SET_DUMPABLE: Final = 4
PR_GET_SECCOMP: Final = 21
MBIND_NUMBERS: Final = {"x86_64": 237, "aarch64": 235, "riscv64": 235, "ppc64le": 259, "s390x": 268}
MBIND_FORBIDDEN: Final = (
    "this server's system call filter forbids mbind, which NumPy needs: "
    "allow it (in a systemd unit, SystemCallFilter=mbind) and restart"
)


@functools.cache
def probe_executable_memory() -> None:
    """Do what a JIT compiler does: make a writable page executable."""
    if sys.platform == "linux":
        with mmap.mmap(-1, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE) as page:
            address = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(page)))
            result = c_library().mprotect(
                address, ctypes.c_size_t(len(page)), mmap.PROT_READ | mmap.PROT_EXEC
            )
        RESTRICTIONS.forbids_executable_memory = result != 0


def probe_system_calls() -> str:
    """Block the import of libraries whose system calls are fatal here. Returns the reason, if there is one.

    It may fork, so call it only in a server's own process, before that has threads or data.
    """
    if not is_mbind_fatal():
        return ""
    for name in ("numpy", "faiss"):
        RESTRICTIONS.libraries[name] = MBIND_FORBIDDEN
        sys.modules[name] = None  # type: ignore[assignment]  # importing it raises ModuleNotFoundError
    return MBIND_FORBIDDEN


def is_mbind_fatal() -> bool:
    """A process cannot read its filter, so a child tries the call. False if that gives no answer."""
    if sys.platform == "linux":
        library, zero = c_library(), ctypes.c_long(0)
        number = MBIND_NUMBERS.get(os.uname().machine)
        if number is not None and library.prctl(PR_GET_SECCOMP, *[zero] * 4) > 0:
            with suppress(OSError):
                child = fork()
                if child == 0:
                    library.prctl(PR_SET_DUMPABLE, *[zero] * 4)  # SIGSYS would write a core file
                    library.syscall(ctypes.c_long(number), *[zero] * 6)
                    os._exit(0)
                return os.WIFSIGNALED(os.waitpid(child, 0)[1])
    return False
