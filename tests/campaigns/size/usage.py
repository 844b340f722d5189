"""Samples the memory and the disk space of all processes that the campaign has started. Linux only."""

from __future__ import annotations

import contextlib
import os
import stat
import threading
import time
from pathlib import Path
from typing import Final

SHORTEST_PERIOD_S: Final = 0.5
CPU_SHARE: Final = 0.02


def children_by_parent() -> dict[int, list[int]]:
    children: dict[int, list[int]] = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):  # it has ended
            parent = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1]
            children.setdefault(int(parent), []).append(int(pid))
    return children


def descendants(pid: int, children: dict[int, list[int]]) -> list[int]:
    return [each for child in children.get(pid, []) for each in (child, *descendants(child, children))]


def memory_field(pid: int, file: str, field: str) -> int:
    """In bytes; 0 for a process that has ended."""
    try:
        return int(Path(f"/proc/{pid}/{file}").read_text().partition(f"\n{field}:")[2].split()[0]) * 1024
    except OSError, IndexError:
        return 0


def disk_bytes(directory: Path, pids: list[int]) -> int:
    """Includes the files that are open but have no name."""
    paths = [f"{folder}/{name}" for folder, _, names in os.walk(directory) for name in names]
    for pid in pids:
        with contextlib.suppress(OSError):
            paths += [f"/proc/{pid}/fd/{name}" for name in os.listdir(f"/proc/{pid}/fd")]
    sizes = {}
    for path in paths:
        with contextlib.suppress(OSError):
            if stat.S_ISREG((status := os.stat(path)).st_mode):
                sizes[status.st_dev, status.st_ino] = status.st_blocks * 512
    return sum(sizes.values())


class Usage(threading.Thread):
    """Memory is each process's resident size, plus the pages that its forked children do not share with it.

    That is their total PSS, but for shared libraries. Reading a server's own PSS would lock its page tables.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(daemon=True)
        self.directory = directory
        self.peak_memory = self.peak_disk = 0
        self.peak_resident: dict[int, int] = {}  # by process, without its children
        self.ended = threading.Event()

    def run(self) -> None:
        period_s = 0.0
        while not self.ended.wait(period_s):
            began_s = time.thread_time()
            self.sample()
            period_s = max(SHORTEST_PERIOD_S, (time.thread_time() - began_s) / CPU_SHARE)

    def finish(self) -> None:
        self.ended.set()
        self.join()
        self.sample()

    def sample(self) -> None:
        children = children_by_parent()
        memory = 0
        for pid in children.get(os.getpid(), []):
            resident = memory_field(pid, "status", "VmRSS")
            self.peak_resident[pid] = max(self.peak_resident.get(pid, 0), resident)
            memory += resident
            memory += sum(
                memory_field(each, "smaps_rollup", "Private_Dirty") for each in descendants(pid, children)
            )
        self.peak_memory = max(self.peak_memory, memory)
        self.peak_disk = max(self.peak_disk, disk_bytes(self.directory, descendants(os.getpid(), children)))
