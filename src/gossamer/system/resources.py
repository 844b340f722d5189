"""Memory, processor time and open files of this process. A value that a system does not report is 0."""

import functools
import io
import os
import sys
from typing import Any, Final

if sys.platform == "win32":
    from gossamer.system import win32

MACH_TASK_BASIC_INFO: Final = 20  # of task_info(): virtual size, resident size, and 32 more bytes


def resident_bytes() -> int:
    """The resident memory of this process now."""
    if sys.platform == "win32":
        return win32.resident_bytes()
    if sys.platform == "darwin":
        return mach_resident_bytes(c_library())
    try:
        with io.FileIO("/proc/self/statm") as file:  # not open(), which the test kit's user may have mocked
            return int(file.read(256).split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:  # without /proc, only the peak is known
        import resource

        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


@functools.cache
def c_library() -> Any:
    import ctypes

    return ctypes.CDLL(None, use_errno=True)


def mach_resident_bytes(library: Any) -> int:
    import ctypes

    info = (ctypes.c_uint64 * 6)()
    words = ctypes.c_uint32(ctypes.sizeof(info) // 4)
    task = ctypes.c_uint32.in_dll(library, "mach_task_self_")
    return 0 if library.task_info(task, MACH_TASK_BASIC_INFO, info, ctypes.byref(words)) else int(info[1])


def system_memory_bytes() -> int:
    """All memory of this machine."""
    if sys.platform == "win32":
        return win32.system_memory_bytes()
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def processor_times() -> tuple[float, float, float, float]:
    """CPU seconds: this process's system and user time, then its children's."""
    if sys.platform == "win32":
        times = os.times()
        return times.system, times.user, times.children_system, times.children_user
    import resource

    own = resource.getrusage(resource.RUSAGE_SELF)
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return own.ru_stime, own.ru_utime, children.ru_stime, children.ru_utime


def thread_times() -> tuple[float, float]:
    """CPU seconds: the calling thread's system and user time. Only Linux tells them from those of the process."""
    if sys.platform == "linux":
        import resource

        own = resource.getrusage(resource.RUSAGE_THREAD)
        return own.ru_stime, own.ru_utime
    else:
        return processor_times()[:2]


def usable_cores() -> int:
    """The cores that this process may run on; all of them on systems without CPU affinity."""
    if sys.platform == "win32":
        return min(os.cpu_count() or 1, 61)  # the most that a process pool can wait for
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def open_files_max() -> int:
    """How many descriptors this process may have; -1 if there is no limit."""
    if sys.platform == "win32":
        return -1
    return os.sysconf("SC_OPEN_MAX")


def grant_descriptors(wanted: int) -> int:
    """Raise the open file limit to `wanted`, or as far as the system allows; returns the result."""
    if sys.platform == "win32":
        return wanted  # sockets do not count as files
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft >= wanted or soft == resource.RLIM_INFINITY:
        return wanted
    granted = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    for limits in ((wanted, max(wanted, hard)), (granted, hard)):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        except OSError, ValueError:
            continue  # beyond the hard limit, which only root may raise
        return limits[0]
    return soft
