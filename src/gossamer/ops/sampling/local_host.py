"""What Linux's /proc tells about a server that runs on this host. Must not know what its log's lines mean.

Invariant: a log is used only if the server's process writes it, or if a configuration file in /etc names it for that
port. That process holds the listening socket at the server's address, or has closed it and has the port in its title.
"""

from __future__ import annotations

import ipaddress
import os
import re
import stat
import struct
import sys
from collections import Counter
from collections.abc import Container, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from gossamer.ops.common.targets import Address, parse_address
from gossamer.ops.sampling.data_files import DataFiles, UnusedAof, data_files, unused_aof
from gossamer.ops.sampling.samples import NodeSample
from gossamer.ops.sampling.setting_changes import all_settings
from gossamer.system.kind import IS_WINDOWS

RESERVED_FILES: Final = 32
PROC: Final = Path("/proc")
ESTABLISHED: Final = "01"
LISTENING: Final = "0A"
TAIL_BYTES: Final = 256 << 10  # several crash reports
LINE_MAX: Final = 1500
NAMED: Final = 3
TICKS_PER_S: Final = 100
LOG_LINE: Final = re.compile(
    r"(?P<pid>\d+):(?P<role>[MSCX]) (?P<time>\d\d \w{3} \d{4} \d\d:\d\d:\d\d\.\d{3}) (?P<level>[-.*#]) (?P<text>.*)"
)
CONFIG_DIRECTORIES: Final = (Path("/etc/gossamer"), Path("/etc/redis"), Path("/etc/valkey"))
DIRECTIVE: Final = re.compile(r"""^[ \t]*(port|tls-port|logfile)[ \t]+["']?([^"'\s]*)""", re.MULTILINE)
DEFAULT_PORT: Final = "6379"
# The default of proc-title-template. A child that saves the data has another name.
TITLE: Final = re.compile(r"\S*(?:gossamer|redis|valkey)(?:-server|-sentinel)? (\S+):(\d+)(?:[ \0]|$)")
SERVER_PROGRAM: Final = re.compile(r"gossamer|(redis|valkey)-(server|sentinel)")
LOGS_TRIED: Final = 8  # in the directory of a server that cannot be asked for its `logfile`


class Socket(NamedTuple):
    local: tuple[str, int]
    remote: tuple[str, int]
    state: str
    name: str  # as in /proc/PID/fd


class LogLine(NamedTuple):
    at: float
    text: str
    process_id: str = ""
    is_warning: bool = False
    is_of_child: bool = False  # Redis and Valkey mark their first lines so too


class HostFacts(NamedTuple):
    """The lines of a log have the newest first."""

    log: Sequence[LogLine] = ()  # of the present process and its children
    directory_fault: str = ""  # the error that a new file in its directory would get
    whole_log: Sequence[LogLine] = ()  # also of earlier processes, and of other servers that share the file
    running_processes: frozenset[str] = frozenset()  # those of `whole_log` that exist
    process_id: int = 0  # 0 if no process is known
    file_size_limit: int = 0  # in bytes; 0 if it has none
    data_files: DataFiles | None = None
    unused_aof: UnusedAof | None = None


class FileLimit(NamedTuple):
    process_id: int
    files: int  # the hard limit


def endpoint(text: str) -> tuple[str, int]:
    host, _, port = text.partition(":")
    packed = b"".join(struct.pack("=I", int(host[at : at + 8], 16)) for at in range(0, len(host), 8))
    return str(ipaddress.ip_address(packed.removeprefix(bytes(10) + b"\xff\xff"))), int(port, 16)


def sockets_at(ports: set[int]) -> list[Socket]:
    """The TCP sockets with one of these ports at either end; none without /proc."""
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
    """The server's own sockets in this state; none unless its address belongs to this host."""
    address = parse_address(node.address)
    hosts = {"127.0.0.1", "::1"} if address.host == "localhost" else {address.host}
    ours = [each for each in sockets if each.local[1] == address.port]
    if hosts.isdisjoint({"127.0.0.1", "::1", *(each.local[0] for each in ours)}):
        return []
    if any(each.local[0] in ("0.0.0.0", "::") for each in ours):
        return [each for each in ours if each.state == state]
    return [each for each in ours if each.state == state and each.local[0] in hosts]


def is_local(host: str) -> bool:
    """Whether a host is this one. Of names only `localhost` counts, and of IPv6 addresses only the loopback."""
    if host in ("localhost", "::1") or re.fullmatch(r"127(\.\d+){3}", host):
        return True
    with suppress(OSError):  # this is not Linux
        routes = (PROC / "net" / "fib_trie").read_text()
        return bool(re.search(rf"-- {re.escape(host)}\s+/32 host LOCAL", routes))
    return False


def other_listeners(node: NodeSample, sockets: list[Socket], known: Container[str]) -> list[str]:
    """The addresses, other than the known ones, at which the port of a server on this host is open."""
    address = parse_address(node.address)
    listening = (each.local for each in sockets if each.state == LISTENING and each.local[1] == address.port)
    others = sorted({str(Address(*each)) for each in listening})
    return [each for each in others if each not in known and is_local(address.host)]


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
    """Find the process of a server that has not told its process ID."""
    listeners = {each.name for each in sockets_of(node, sockets, LISTENING)}
    processes = PROC.glob("[0-9]*") if listeners else ()
    return next((each for each in processes if listeners & open_files(each)), None)


def cpu_time_s(process: Path) -> float | None:
    """The CPU time of a process's main thread; None if it is stopped or has ended."""
    with suppress(OSError):
        fields = (process / "task" / process.name / "stat").read_bytes().rpartition(b")")[2].split()
        if fields and fields[0] in (b"R", b"S", b"D"):
            return (int(fields[11]) + int(fields[12])) / TICKS_PER_S
    return None


def reached_file_limit(node: NodeSample, sockets: list[Socket]) -> FileLimit | None:
    """The server's limit of open files, if only its reserve is left."""
    if process := listening_process(node, sockets):
        with suppress(OSError):  # it has ended
            found = re.search(r"Max open files +\d+ +(\d+)", (process / "limits").read_text())
            if found and len(open_files(process)) >= int(found[1]) - RESERVED_FILES:
                return FileLimit(int(process.name), int(found[1]))
    return None


def connection_holders(node: NodeSample, sockets: list[Socket], without_own: bool = False) -> str:
    """Name the clients that hold most connections, such as `98 from 127.0.0.1 (process 4711, python3)`."""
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
    lines = read_log(log_path(node, process))
    running = frozenset(filter(is_running, {line.process_id for line in lines}))
    directory, settings = process / "cwd", all_settings(node)
    return process_facts(process, lines)._replace(
        running_processes=running,
        data_files=data_files(directory, settings),
        unused_aof=unused_aof(directory, settings),
    )


def process_facts(process: Path, lines: Sequence[LogLine]) -> HostFacts:
    return HostFacts(
        own_lines(lines, process.name),
        directory_fault(process),
        lines,
        process_id=int(process.name),
        file_size_limit=file_size_limit(process),
    )


def silent_facts(node: NodeSample, sockets: list[Socket]) -> HostFacts:
    """The log of a server on this host that does not answer, and its process if that still runs."""
    path = configured_log(node)
    configured = read_log(path) if path else []
    process = listening_process(node, sockets) or closed_process(node, sockets, configured)
    if process is None:
        return HostFacts(whole_log=configured)
    paths = [process / "fd" / "1"]
    with suppress(OSError):  # it has ended, or belongs to another user
        paths += sorted((process / "cwd").glob("*log"))[:LOGS_TRIED]
    logs = chain([configured], map(read_log, paths))
    return process_facts(process, next((each for each in logs if own_lines(each, process.name)), []))


def closed_process(node: NodeSample, sockets: list[Socket], log: Sequence[LogLine]) -> Path | None:
    """Find a server that runs, but has closed its port, as a group's primary does while its disk is full."""
    address = parse_address(node.address)
    hosts = {
        "*",
        "0.0.0.0",
        "::*",
        address.host,
        *(("127.0.0.1", "::1") if address.host == "localhost" else ()),
    }
    listeners = {each.name for each in sockets if each.state == LISTENING and each.local[1] == address.port}
    last_writer = next((line.process_id for line in log if not line.is_of_child), "")
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):  # it has ended
            command = (process / "cmdline").read_text(errors="replace")
            if title := TITLE.match(command):
                is_server = title[2] == str(address.port) and (
                    title[1] in hosts or process.name == last_writer
                )
            else:  # the ID may since have been given to another program
                is_server = process.name == last_writer and bool(SERVER_PROGRAM.search(command))
            if is_server and shares_network(process) and not may_listen(process, listeners):
                return process
    return None


def may_listen(process: Path, listeners: set[str]) -> bool:
    """Whether it may hold one of these sockets. Only its own user can see its files."""
    files = open_files(process)
    return bool(listeners & files if files else listeners)


def shares_network(process: Path) -> bool:
    """Whether it is in our network namespace. Unlike `ns/net`, any user may look at these files. Raises OSError."""
    return (process / "net" / "tcp").stat().st_ino == (PROC / "self" / "net" / "tcp").stat().st_ino


def file_size_limit(process: Path) -> int:
    with suppress(OSError):  # it has ended
        if found := re.search(r"Max file size +(\d+)", (process / "limits").read_text()):
            return int(found[1])
    return 0


def is_running(process_id: str) -> bool:
    """A zombie does not count."""
    with suppress(OSError):  # it has ended
        return not (PROC / process_id / "stat").read_bytes().rpartition(b") ")[2].startswith(b"Z")
    return False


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


def log_path(node: NodeSample, process: Path) -> Path:
    """The log of a running server, which is its standard output unless `logfile` is set."""
    if name := all_settings(node).get("logfile"):
        return process / ("root" if name.startswith("/") else "cwd") / name.lstrip("/")
    return process / "fd" / "1"


def configured_log(node: NodeSample) -> Path | None:
    """The log of a server on this host that cannot be asked, if a configuration file at a usual place names it."""
    address = parse_address(node.address)
    for directory in CONFIG_DIRECTORIES:
        for file in sorted(directory.glob("*.conf")):
            values = dict(DIRECTIVE.findall(read_tail(file)[0]))
            ports = (values.get("port", DEFAULT_PORT), values.get("tls-port"))
            if str(address.port) in ports and (path := Path(values.get("logfile", ""))).is_absolute():
                return path
    return None


def read_tail(path: Path) -> tuple[str, float]:
    """The end of a file, and the time of its last change. A pipe or a file that cannot be read counts as empty."""
    with suppress(OSError, ValueError):  # the finding then says where to look
        if stat.S_ISREG(path.stat().st_mode):
            with open(os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0)), "rb", buffering=0) as file:
                status = os.fstat(file.fileno())
                file.seek(max(0, status.st_size - TAIL_BYTES))
                tail = file.read(min(status.st_size, TAIL_BYTES)) or b""
            if status.st_size > TAIL_BYTES:  # the rest of a process ID would look like another process
                tail = tail.partition(b"\n")[2]
            return tail.decode(errors="replace"), status.st_mtime
    return "", 0.0


def read_log(path: Path) -> list[LogLine]:
    """The last lines of a log, the newest first."""
    with suppress(ValueError):  # a date is invalid, so this is no server's log
        return lines_in(*read_tail(path))
    return []


def lines_in(tail: str, changed_at: float) -> list[LogLine]:
    """Parse the end of a log, the newest line first. The lines have no time zone, so its last change dates them."""
    lines, zone_s = [], None
    for text in reversed(tail.split("\n")):
        if found := LOG_LINE.match(text[:LINE_MAX]):
            at = datetime.strptime(found["time"], "%d %b %Y %H:%M:%S.%f").replace(tzinfo=UTC).timestamp()
            if zone_s is None:
                zone_s = (changed_at - at + 60) // 900 * 900
            lines.append(
                LogLine(at + zone_s, found["text"], found["pid"], found["level"] == "#", found["role"] == "C")
            )
    return lines


def own_lines(lines: Sequence[LogLine], process_id: str) -> list[LogLine]:
    """The lines of one process and its children. A parent reports after its child."""
    own, parent = [], ""
    for line in lines:
        if not line.is_of_child:
            parent = line.process_id
        if parent == process_id:
            own.append(line)
    return own
