"""What Linux's /proc tells about a server that runs on this host. Must not know what its log's lines mean.

Invariant: a file is read only for a process that holds the listening socket at the server's address.
"""

from __future__ import annotations

import ipaddress
import os
import re
import stat
import struct
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from gossamer.ops.common.targets import parse_address
from gossamer.ops.sampling.samples import NodeSample
from gossamer.ops.sampling.setting_changes import all_settings
from gossamer.system.kind import IS_WINDOWS

RESERVED_FILES: Final = 32
PROC: Final = Path("/proc")
ESTABLISHED: Final = "01"
LISTENING: Final = "0A"
TAIL_BYTES: Final = 128 << 10
LINE_MAX: Final = 1500
NAMED: Final = 3
TICKS_PER_S: Final = 100
LOG_LINE: Final = re.compile(r"(\d+):([MSCX]) (\d\d \w{3} \d{4} \d\d:\d\d:\d\d\.\d{3}) [-.*#] (.*)")


class Socket(NamedTuple):
    local: tuple[str, int]
    remote: tuple[str, int]
    state: str
    name: str  # as in /proc/PID/fd


class LogLine(NamedTuple):
    at: float
    text: str


class HostFacts(NamedTuple):
    log: Sequence[LogLine] = ()
    directory_fault: str = ""  # the error that a new file in its directory would get


def endpoint(text: str) -> tuple[str, int]:
    host, _, port = text.partition(":")
    packed = b"".join(struct.pack("=I", int(host[at : at + 8], 16)) for at in range(0, len(host), 8))
    return str(ipaddress.ip_address(packed.removeprefix(bytes(10) + b"\xff\xff"))), int(port, 16)


def sockets_at(ports: set[int]) -> list[Socket]:
    """Those with one of these ports at either end; none without /proc."""
    if IS_WINDOWS:
        return []
    found, endings = [], tuple(f":{port:04X}" for port in ports)
    for table in ("tcp", "tcp6"):
        with suppress(OSError):
            for row in map(str.split, (PROC / "net" / table).read_text().splitlines()[1:]):
                if row[3] in (ESTABLISHED, LISTENING) and (
                    row[1].endswith(endings) or row[2].endswith(endings)
                ):
                    found.append(Socket(endpoint(row[1]), endpoint(row[2]), row[3], f"socket:[{row[9]}]"))
    return found


def sockets_of(node: NodeSample, sockets: list[Socket], state: str) -> list[Socket]:
    """The server's own; none unless its address belongs to this host."""
    address = parse_address(node.address)
    hosts = {"127.0.0.1", "::1"} if address.host == "localhost" else {address.host}
    ours = [each for each in sockets if each.local[1] == address.port]
    if hosts.isdisjoint({"127.0.0.1", "::1", *(each.local[0] for each in ours)}):
        return []
    if any(each.local[0] in ("0.0.0.0", "::") for each in ours):
        return [each for each in ours if each.state == state]
    return [each for each in ours if each.state == state and each.local[0] in hosts]


def open_files(process: Path) -> set[str]:
    names = set()
    with suppress(OSError):  # it has ended, or belongs to another user
        for link in (process / "fd").iterdir():
            with suppress(FileNotFoundError):
                names.add(os.readlink(link))
    return names


def process_of(node: NodeSample, sockets: list[Socket]) -> Path | None:
    listeners = {each.name for each in sockets_of(node, sockets, LISTENING)}
    process = PROC / str(int(node.number("process_id") or 0))
    return process if listeners and listeners & open_files(process) else None


def listening_process(node: NodeSample, sockets: list[Socket]) -> Path | None:
    """For a server that has not told its process ID."""
    listeners = {each.name for each in sockets_of(node, sockets, LISTENING)}
    processes = PROC.glob("[0-9]*") if listeners else ()
    return next((each for each in processes if listeners & open_files(each)), None)


def cpu_time_s(process: Path) -> float | None:
    """Of its main thread; None if it is stopped or has ended."""
    with suppress(OSError):
        fields = (process / "task" / process.name / "stat").read_bytes().rpartition(b")")[2].split()
        if fields and fields[0] in (b"R", b"S", b"D"):
            return (int(fields[11]) + int(fields[12])) / TICKS_PER_S
    return None


def reached_file_limit(node: NodeSample, sockets: list[Socket]) -> tuple[int, int] | None:
    """The server's process ID and hard limit of open files, if only its reserve is left."""
    if process := listening_process(node, sockets):
        with suppress(OSError):  # it has ended
            found = re.search(r"Max open files +\d+ +(\d+)", (process / "limits").read_text())
            if found and len(open_files(process)) >= int(found[1]) - RESERVED_FILES:
                return int(process.name), int(found[1])
    return None


def connection_holders(node: NodeSample, sockets: list[Socket], without_own: bool = False) -> str:
    """Such as `98 from 127.0.0.1 (process 4711, python3)`."""
    peers = {each.remote for each in sockets_of(node, sockets, ESTABLISHED)}
    local = {each.name: each.local for each in sockets if each.local in peers}
    if without_own:  # a local connection then counts only if another process holds it
        local = {name: local[name] for name in local.keys() - open_files(PROC / "self")}
        peers -= {each.local for each in sockets}
    labels = {peer: peer[0] for peer in peers}
    for process in PROC.glob("[0-9]*") if local else ():
        if held := open_files(process) & local.keys():
            with suppress(OSError):  # it has ended
                program = (process / "comm").read_text(errors="replace").strip()
                labels |= {
                    local[name]: f"{local[name][0]} (process {process.name}, {program})" for name in held
                }
    return "; ".join(f"{count} from {label}" for label, count in Counter(labels.values()).most_common(NAMED))


def facts_of(node: NodeSample, process: Path) -> HostFacts:
    return HostFacts(log_of(node, process), directory_fault(process))


def directory_fault(process: Path) -> str:
    if sys.platform == "linux":
        with suppress(OSError):  # the alert then names the log
            disk, directory = os.statvfs(process / "cwd"), (process / "cwd").stat()
            if disk.f_flag & os.ST_RDONLY:
                return "Read-only file system"
            if (disk.f_blocks and not disk.f_bavail) or (disk.f_files and not disk.f_favail):
                return "No space left on device"
            is_owner = directory.st_uid == process.stat().st_uid
            has_no_privilege = re.search(rb"CapEff:\s0+\n", (process / "status").read_bytes())
            if has_no_privilege and not directory.st_mode & (
                stat.S_IWUSR if is_owner else stat.S_IWGRP | stat.S_IWOTH
            ):
                return "Permission denied"
    return ""


def log_of(node: NodeSample, process: Path) -> list[LogLine]:
    """The last lines of this process and its children, the newest first; none if they are in no readable file."""
    path = process / "fd" / "1"
    if name := all_settings(node).get("logfile"):
        path = process / ("root" if name.startswith("/") else "cwd") / name.lstrip("/")
    with suppress(OSError, ValueError):  # the alert then names the log
        if stat.S_ISREG(path.stat().st_mode):
            with open(os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0)), "rb", buffering=0) as file:
                status = os.fstat(file.fileno())
                file.seek(max(0, status.st_size - TAIL_BYTES))
                tail = file.read(min(status.st_size, TAIL_BYTES)) or b""
            return lines_in(tail.decode(errors="replace"), process.name, status.st_mtime)
    return []


def lines_in(tail: str, pid: str, changed_at: float) -> list[LogLine]:
    """The lines have no time zone, so the file's last change dates them. A parent reports after its child."""
    lines, owner, zone_s = [], "", None
    for text in reversed(tail.split("\n")):
        if found := LOG_LINE.match(text[:LINE_MAX]):
            at = datetime.strptime(found[3], "%d %b %Y %H:%M:%S.%f").replace(tzinfo=UTC).timestamp()
            if zone_s is None:
                zone_s = (changed_at - at + 60) // 900 * 900
            if found[2] != "C":
                owner = found[1]
            if owner == pid:
                lines.append(LogLine(at + zone_s, found[4]))
    return lines
