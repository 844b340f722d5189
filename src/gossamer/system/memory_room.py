"""How much more memory this process can get, from the machine and from the control groups that limit it."""

import sys
from typing import Final

from gossamer.system.control_groups import file_text, limiting_groups
from gossamer.system.resources import resident_bytes, system_memory_bytes

Names = tuple[tuple[str, ...], str, tuple[str, str]]
# The files with limits, the file with the usage, and the fields of memory.stat with the page cache, which can be
# reclaimed. Above memory.high the kernel throttles the group.
VERSION_2: Final[Names] = (("memory.max", "memory.high"), "memory.current", ("active_file", "inactive_file"))
VERSION_1: Final[Names] = (
    ("memory.limit_in_bytes",),
    "memory.usage_in_bytes",
    ("total_active_file", "total_inactive_file"),
)
# Version 1's field of memory.stat with the lowest limit above a group, also of groups that a container cannot see.
INHERITED_LIMIT: Final = "hierarchical_memory_limit"


def memory_room_bytes(root: str = "") -> int:
    """The bytes that can be allocated without being swapped, throttled or killed. `root` precedes /proc and /sys."""
    available = _fields(root + "/proc/meminfo").get("MemAvailable:") if sys.platform == "linux" else None
    room = system_memory_bytes() - resident_bytes() if available is None else available * 1024
    for version, group in limiting_groups("memory", root):
        room = _within_group(room, group, VERSION_2 if version == 2 else VERSION_1)
    return max(room, 0)


def _within_group(room: int, group: str, names: Names) -> int:
    """`room`, or less if the group has less."""
    limit_files, usage_file, cache_fields = names
    usage = file_text(f"{group}/{usage_file}").strip()
    if not usage.isdigit():
        return room
    statistics = _fields(f"{group}/memory.stat")
    used = int(usage) - sum(statistics.get(name, 0) for name in cache_fields)
    limits = [file_text(f"{group}/{name}").strip() for name in limit_files]
    for limit in (*limits, str(statistics.get(INHERITED_LIMIT))):
        if limit.isdigit():
            room = min(room, int(limit) - used)
    return room


def _fields(path: str) -> dict[str, int]:
    rows = [line.split() for line in file_text(path).splitlines()]
    return {row[0]: int(row[1]) for row in rows if len(row) > 1 and row[1].isdigit()}
