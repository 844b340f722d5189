"""syslog, which Windows does not have."""

import errno
import sys

from gossamer.system.kind import refusal


def open_system_log(ident: str, facility: str) -> None:
    if sys.platform == "win32":
        raise OSError(errno.ENOSYS, refusal("syslog"))
    import syslog

    syslog.openlog(ident, syslog.LOG_PID | syslog.LOG_NDELAY, getattr(syslog, "LOG_" + facility.upper()))


def write_system_log(level: int, line: str) -> None:
    """After open_system_log(). The levels are 0 (debug) to 3 (warning)."""
    if sys.platform != "win32":
        import syslog

        syslog.syslog((syslog.LOG_DEBUG, syslog.LOG_INFO, syslog.LOG_NOTICE, syslog.LOG_WARNING)[level], line)
