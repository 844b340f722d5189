"""The server's log: Redis's line format, to standard output, a file or the system log.

    2817:M 22 Nov 2026 21:23:40.123 * Ready to accept connections
    pid:role date and local time     level message

Owns: levels, the format, where lines go. Roles: M primary, S replica, X Sentinel, C a child or a server that is
starting. Must not know what is logged. Invariants: only `finish` waits for a reader (log_queue.py). Only `audit`
can write AUDIT_MARK. The file is opened for every line, so that log rotation takes effect immediately.
"""

import os
import time
from collections.abc import Callable
from typing import Final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.event_log import LOG_DEBUG, LOG_NOTICE, LOG_VERBOSE, LOG_WARNING, EventLog
from gossamer.base.quoting import one_line
from gossamer.server.log_queue import LogQueue
from gossamer.system.log_output import is_stream, write_output
from gossamer.system.system_log import SystemLog

NOTHING: Final = 4  # valid only as a `loglevel`

LEVELS: Final = {
    b"debug": LOG_DEBUG,
    b"verbose": LOG_VERBOSE,
    b"notice": LOG_NOTICE,
    b"warning": LOG_WARNING,
    b"nothing": NOTHING,
}
LINE_MAX_BYTES: Final = 1024
SAME_BUG_S: Final = 60
SYSLOG_MAX_BYTES: Final = 8192
AUDIT_MARK: Final = "Audit:"
# At its end, a process waits so long for a reader to take all lines, and then so long for the last of them.
ALL_LINES_S: Final = 1.0
LAST_LINES_S: Final = 2.0
LAST_LINES_BYTES: Final = 32 << 10

# With these, a terminal would show other text than the line has. The formats handle the line breaks.
_CONTROLS: Final = {code: " " for code in [*range(9), *range(14, 28), 31, *range(127, 133), *range(134, 160)]}
_MARKS: Final = ".-*#"
_ROLES: Final = {"M": "primary", "S": "replica", "X": "sentinel", "C": "RDB/AOF"}
_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")


def format_timestamp(now_s: float, style: bytes) -> str:
    """The local time in `log-timestamp-format`."""
    if style == b"milliseconds":
        return str(int(now_s * 1000))
    at = time.localtime(now_s)
    clock = f"{at.tm_hour:02d}:{at.tm_min:02d}:{at.tm_sec:02d}.{int(now_s * 1000) % 1000:03d}"
    if style == b"iso8601":
        zone = time.strftime("%z", at)
        return f"{at.tm_year}-{at.tm_mon:02d}-{at.tm_mday:02d}T{clock}{zone[:3]}:{zone[3:]}"
    return f"{at.tm_mday:02d} {_MONTHS[at.tm_mon - 1]} {at.tm_year} {clock}"


def format_line(
    pid: int,
    role: str,
    now_s: float,
    level: int,
    message: str,
    style: bytes = b"legacy",
    stamps: bytes = b"legacy",
) -> bytes:
    """One log line in `log-format`; a message that is too long is truncated."""
    stamp = format_timestamp(now_s, stamps)
    text = message.encode("utf-8", "surrogateescape")[: LINE_MAX_BYTES - 1]
    if style == b"legacy":
        return f"{pid}:{role} {stamp} {_MARKS[level]} ".encode() + one_line(text, b" ") + b"\n"
    severity = list(LEVELS)[level].decode()
    if style == b"logfmt":
        head = f'pid={pid} role={_ROLES[role]} timestamp="{stamp}" level={severity} message="'
        return head.encode() + one_line(text, b" ").replace(b'"', b"'") + b'"\n'
    import json

    fields = {"pid": pid, "role": _ROLES[role], "timestamp": stamp, "level": severity}
    return (
        json.dumps({**fields, "message": text.decode("utf-8", "replace")}, separators=(",", ":")).encode()
        + b"\n"
    )


def escape(text: str) -> str:
    """A message that cannot pass for an audit line, whatever a client has put into it."""
    return text[:SYSLOG_MAX_BYTES].translate(_CONTROLS).replace(AUDIT_MARK, "Audit\\:")


def traceback_lines(error: BaseException) -> list[str]:
    """An exception's traceback; empty if no more files can be opened."""
    try:
        import traceback
    except ImportError, OSError:
        return []
    return traceback.format_exception(error)


@mypyc_attr(allow_interpreted_subclasses=True)
class Log(EventLog):
    """Writes lines of at least `level`. `role` is "M" or "S" once `server_started` was called."""

    def __init__(self, wall_clock_s: Callable[[], float] = time.time) -> None:
        self.wall_clock_s = wall_clock_s
        self.level = LOG_NOTICE
        self.path = b""
        self.line_format = b"legacy"
        self.timestamp_format = b"legacy"
        self.role = "M"
        self.server_pid = 0
        self.output = LogQueue(self.send, self.line)
        self.queues = [self.output]  # and that of the system log
        self.after_write: Callable[[], None] | None = None
        self.last_bug: list[str] = []
        self.last_bug_s = 0.0

    def server_started(self) -> None:
        """Mark this process as the server: lines from any other process are a child's."""
        self.server_pid = os.getpid()

    def configure(self, level: bytes, path: bytes) -> None:
        """`loglevel` and `logfile`; an empty path is standard output."""
        self.level = LEVELS[level]
        self.path = path

    def own_queues(self) -> None:
        """Call before the first child is forked; then call `flush` regularly."""
        for queue in self.queues:
            queue.own(queue is not self.output or is_stream(self.file()))

    def file(self) -> int | bytes:
        """The log's path or descriptor."""
        return self.path or 1

    def open_syslog(self, system_log: SystemLog) -> None:
        """`syslog-enabled`: lines go to the system log as well."""

        def syslog_line(level: int, text: str) -> bytes:
            return system_log.format(level, one_line(text.encode("utf-8", "replace"), b" "))

        self.queues.append(LogQueue(system_log.send, syslog_line))

    def bug(self, what: str, error: BaseException) -> None:
        """Log an unexpected exception with its traceback; the same one at most once a minute."""
        lines = traceback_lines(error)
        now_s = self.wall_clock_s()
        if lines == self.last_bug and 0 <= now_s - self.last_bug_s < SAME_BUG_S:
            return
        self.last_bug = lines
        self.last_bug_s = now_s
        self.warning(f"A bug in {what}: {error!r}")
        for line in "".join(lines).splitlines():
            self.warning(line)

    def write(self, level: i64, text: str) -> None:
        if level >= self.level:
            self.write_everywhere(int(level), escape(text))

    def destination(self, level: i64) -> bytes | None:
        if level < self.level:
            return None
        try:
            return os.path.join(os.getcwdb(), self.path) if self.path else b""
        except OSError:  # the directory was removed
            return self.path

    def audit(self, level: i64, text: str, destination: bytes) -> None:
        message = f"{AUDIT_MARK} {escape(text)}"
        self.write_everywhere(int(level), message)
        if destination != self.destination(NOTHING):
            try:
                write_output(destination, self.line(int(level), message))
            except OSError as error:
                self.warning(f"The previous log file cannot be written: {error.strerror}")

    def line(self, level: int, text: str) -> bytes:
        pid = os.getpid()
        role = self.role if pid == self.server_pid or self.role == "X" else "C"
        return format_line(
            pid, role, self.wall_clock_s(), level, text, self.line_format, self.timestamp_format
        )

    def write_everywhere(self, level: int, text: str) -> None:
        self.put(self.line(level, text))
        for queue in self.queues[1:]:
            queue.put(queue.format_line(level, text))

    def put(self, line: bytes) -> None:
        self.output.put(line)
        if self.after_write is not None:
            self.after_write()

    def send(self, line: bytes) -> int:
        return write_output(self.file(), line)

    def flush(self) -> bool:
        """Write some of the queued lines; returns whether any were taken."""
        return any([queue.flush() for queue in self.queues])

    def finish(self) -> None:
        """The process is about to end: give the readers a limited time to take the queued lines."""
        self.flush_for(ALL_LINES_S)
        for queue in self.queues:
            queue.shorten(LAST_LINES_BYTES)
        self.flush_for(LAST_LINES_S)

    def flush_for(self, seconds: float) -> None:
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            if not self.flush():
                if not any([queue.is_behind() for queue in self.queues]):
                    return
                time.sleep(0.002)
