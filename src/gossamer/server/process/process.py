"""The server as a process: daemon, pid file, supervisor, signals.

Owns: process setup and supervisor notifications. Must not know how the server handles a request to stop.
"""

import contextlib
import os
import signal
import socket
import sys
from collections.abc import Callable

from gossamer.server.network.endpoint import Endpoint
from gossamer.system.kind import CAN_FORK, refusal
from gossamer.system.local_sockets import UNIX_FAMILY
from gossamer.system.processes import detach, set_suspended
from gossamer.system.signals import STOP_SIGNALS, WakeupPipe, signals_named

DEFAULT_PID_FILE = b"/var/run/gossamer.pid"


class Launch:
    """How this process was started, for DEBUG RESTART. Must be created before any change of directory."""

    def __init__(self) -> None:
        self.executable = sys.executable
        self.words = list(sys.orig_argv)
        self.directory = os.getcwd()

    def problem(self) -> str:
        """Why the process cannot be restarted, or empty."""
        if not CAN_FORK:
            return refusal("replacing a running process")
        if os.access(self.executable, os.X_OK) and os.path.isdir(self.directory):
            return ""
        return f"no permission to run {self.executable} in {self.directory}"

    def re_exec(self) -> None:
        """Re-exec this process, which closes its sockets and files. Raises OSError."""
        os.chdir(self.directory)
        restore_signals()
        os.execv(self.executable, self.words)


def daemonize() -> None:
    """Continue in a child with its own session. The parent relays its standard error, and exits at release_parent()."""
    detach(2, b"\0", b"gossamer: the server did not start; see its logfile, or start it without daemonize\n")
    silence((0, 1))


def release_parent() -> None:
    """The daemonized server is listening: let the command that started it return."""
    with contextlib.suppress(OSError):  # the parent was interrupted
        os.write(2, b"\0")
    silence((2,))


def silence(descriptors: tuple[int, ...]) -> None:
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in descriptors:
        os.dup2(null, descriptor)
    if null > 2:
        os.close(null)


def write_pid_file(path: bytes) -> str:
    """Write the pid file on a best-effort basis, as Redis does; returns the error, or empty."""
    try:
        with open(path, "w", encoding="ascii") as file:
            file.write(f"{os.getpid()}\n")
    except OSError as error:
        return error.strerror or str(error)
    return ""


def remove_file(path: bytes) -> None:
    """Remove a file, ignoring errors."""
    try:
        os.unlink(path)
    except OSError:
        return


def supervisor_of(mode: bytes) -> str:
    """The supervisor according to `supervised`: "upstart", "systemd", or "" for none."""
    if mode == b"auto":
        if os.environ.get("UPSTART_JOB"):
            return "upstart"
        return "systemd" if os.environ.get("NOTIFY_SOCKET") else ""
    if mode == b"upstart" and os.environ.get("UPSTART_JOB"):
        return "upstart"
    if mode == b"systemd" and os.environ.get("NOTIFY_SOCKET"):
        return "systemd"
    return ""


def notify_supervisor(supervisor: str, message: str) -> bool:
    """Notify systemd (`READY=1`, `STATUS=...`), or signal readiness to upstart by SIGSTOP; False if there is no
    supervisor."""
    if supervisor == "upstart":
        if "READY=1" in message:
            os.environ.pop("UPSTART_JOB", None)
            set_suspended(os.getpid(), True)
        return True
    address = os.environ.get("NOTIFY_SOCKET", "")
    if supervisor != "systemd" or not address.startswith(("/", "@")):
        return False
    if address.startswith("@"):
        address = "\0" + address[1:]
    try:
        with socket.socket(UNIX_FAMILY, socket.SOCK_DGRAM) as channel:
            channel.sendto(message.encode(), address)
    except OSError:
        return False
    return True


class Signals(Endpoint):
    """Delivers SIGTERM and SIGINT as event loop events, so that they never interrupt a command.

    Python's handlers do not run during compiled code, but the interpreter always writes to the wakeup pipe. Once a
    shutdown has been requested, a SIGINT ends the process immediately.
    """

    def __init__(self, on_stop: Callable[[str], None]) -> None:
        self.on_stop = on_stop
        self.pipe = WakeupPipe()
        self.descriptor = self.pipe.descriptor
        for number in STOP_SIGNALS:
            signal.signal(number, ignore)
        for number in signals_named("SIGHUP", "SIGPIPE"):
            signal.signal(number, signal.SIG_IGN)

    def on_readable(self) -> None:
        for number in self.pipe.take():
            if number in STOP_SIGNALS:
                signal.signal(signal.SIGINT, signal.SIG_DFL)
                self.on_stop(signal.Signals(number).name)

    def take_stop_request(self) -> bool:
        """Whether SIGTERM or SIGINT has arrived, for a caller that blocks the event loop and will exit."""
        return any([number in STOP_SIGNALS for number in self.pipe.take()])

    def remove_on_interrupt(self, path: str) -> None:
        """The final save is about to write this file: remove it if a SIGINT ends the process."""

        def remove_and_end(number: int, frame: object) -> None:
            remove_file(os.fsencode(path))
            restore_signals()
            signal.raise_signal(signal.SIGINT)

        if signal.getsignal(signal.SIGINT) == signal.SIG_DFL:
            signal.signal(signal.SIGINT, remove_and_end)

    def stop_failed(self) -> None:
        """The shutdown failed: SIGINT requests a graceful shutdown again."""
        signal.signal(signal.SIGINT, ignore)

    def close(self) -> None:
        """The process is about to end: from now on a second SIGTERM does not change its exit status."""
        restore_signals()
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        self.pipe.close()


def ignore(number: int, frame: object) -> None:
    """Do nothing: the signal is delivered through the wakeup pipe."""


def restore_signals() -> None:
    """Restore default signal handling: for a SIGINT during shutdown, and so that signals can kill a child."""
    signal.set_wakeup_fd(-1)
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_DFL)
