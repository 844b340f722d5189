"""The Linux control groups that limit this process, and their CPU quota."""

import io
import math
import os
from collections.abc import Iterator
from typing import Final

CGROUP_ROOT: Final = "/sys/fs/cgroup"


def limiting_groups(controller: str, root: str) -> Iterator[tuple[int, str]]:
    """The version and directory of this process's group and of each above it.

    In a container, only the topmost may exist. `root` precedes /proc and /sys.
    """
    for line in file_text(root + "/proc/self/cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers:
            version, mount = 2, root + CGROUP_ROOT
        elif controller in controllers.split(","):
            version, mount = 1, f"{root}{CGROUP_ROOT}/{controller}"
        else:
            continue
        parts = [part for part in path.split("/") if part and part != ".."]
        for depth in range(len(parts) + 1):
            yield version, os.path.join(mount, *parts[:depth])


def cpu_quota_cores(root: str = "") -> float:
    """How many cores this process can keep busy without being throttled; infinite without a quota."""
    cores = math.inf
    for version, group in limiting_groups("cpu", root):
        names = ("cpu.max",) if version == 2 else ("cpu.cfs_quota_us", "cpu.cfs_period_us")
        words = [word for name in names for word in file_text(f"{group}/{name}").split()]
        if len(words) == 2 and words[0].isdigit() and words[1].isdigit() and int(words[1]) > 0:
            cores = min(cores, int(words[0]) / int(words[1]))
    return cores


def file_text(path: str) -> str:
    """Empty if the file cannot be read, as on other systems."""
    try:
        with io.FileIO(path) as file:
            return os.fsdecode(file.readall())
    except OSError:
        return ""
