"""`disable-thp`: with transparent huge pages, one write during a background save copies 2 MiB instead of 4 KiB."""

from typing import Final

from gossamer.base.event_log import EventLog

PR_SET_THP_DISABLE: Final = 41  # prctl(2); children inherit it


def avoid_huge_pages(log: EventLog, may_disable: bool, setting_path: str) -> None:
    """If the kernel uses huge pages for all memory, disable them for this process, or warn."""
    try:
        with open(setting_path, encoding="ascii") as file:
            if "[always]" not in file.read():
                return
    except OSError:
        return
    if may_disable and disable_huge_pages():
        return
    log.warning(
        "WARNING Transparent huge pages are on: a background save will cost latency and memory. Run "
        "'echo madvise > /sys/kernel/mm/transparent_hugepage/enabled' as root, and restart."
    )


def disable_huge_pages() -> bool:
    try:
        import ctypes

        arguments = [ctypes.c_ulong(number) for number in (1, 0, 0, 0)]
        return bool(ctypes.CDLL(None).prctl(PR_SET_THP_DISABLE, *arguments) == 0)
    except ImportError, OSError, AttributeError:
        return False
