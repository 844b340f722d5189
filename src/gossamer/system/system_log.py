"""syslog, which Windows does not have.

On Linux, the C library's syslog() waits for a daemon that does not read, so messages are sent to its socket from here.
"""

import errno
import os
import socket
import sys
import time

from gossamer.system.kind import refusal


class SystemLog:
    def __init__(self, ident: bytes, facility: str, address: str = "/dev/log") -> None:
        self.ident: bytes = ident
        self.address: str = address
        self.priorities: list[int] = []
        if sys.platform == "win32":
            raise OSError(errno.ENOSYS, refusal("syslog"))
        import syslog

        number = getattr(syslog, "LOG_" + facility.upper())
        for severity in (syslog.LOG_DEBUG, syslog.LOG_INFO, syslog.LOG_NOTICE, syslog.LOG_WARNING):
            self.priorities.append(number | severity)
        if sys.platform != "linux":
            syslog.openlog(ident.decode("utf-8", "replace"), syslog.LOG_PID | syslog.LOG_NDELAY, number)

    def format(self, level: int, text: bytes) -> bytes:
        """A line for send(), in the format of RFC 3164. The levels are 0 (debug) to 3 (warning)."""
        head = b"<%d>" % self.priorities[level]
        if sys.platform == "linux":
            head += b"%b %b[%d]: " % (time.asctime()[4:19].encode(), self.ident, os.getpid())
        return head + text + b"\n"

    def send(self, line: bytes) -> int:
        """Send a line, and return its length. Raises BlockingIOError if the daemon is behind, or another OSError."""
        if sys.platform == "linux":
            try:
                self.send_over(socket.SOCK_DGRAM, line[:-1])
            except OSError as error:
                if error.errno != errno.EPROTOTYPE:
                    raise
                self.send_over(socket.SOCK_STREAM, line[:-1] + b"\0")
        elif sys.platform != "win32":
            import syslog

            priority, _, text = line[1:-1].partition(b">")
            syslog.syslog(int(priority), text.decode("utf-8", "replace"))
        return len(line)

    def send_over(self, kind: int, message: bytes) -> None:
        """Each message has its own socket, so neither a restart of the daemon nor a fork needs handling."""
        if sys.platform == "linux":
            with socket.socket(socket.AF_UNIX, kind | socket.SOCK_NONBLOCK) as sock:
                sock.connect(self.address)
                sock.send(message)
