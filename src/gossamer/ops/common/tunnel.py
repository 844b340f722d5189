"""Connects to a server through another machine: `--via ssh://jump`, with the program ssh.

Owns the process that carries one connection. The user's ssh configuration applies; $GOSSAMER_SSH can name
another program, or ssh with options.
"""

from __future__ import annotations

import errno
import os
import subprocess
from typing import Final

from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.targets import Address
from gossamer.system.kind import HAS_UNIX_SOCKETS
from gossamer.system.programs import split_command, start_connected

CONNECT_TIMEOUT_S: Final = 15
LAST_WORDS_S: Final = 1.0  # how long to wait for ssh to exit and print its error
PERSIST_S: Final = 10
DIRECTORY_MAX: Final = 40  # characters: the system limits the path of a socket
# ssh prints this before the error with which the jump host has failed to connect to the server.
FORWARDING_FAILED: Final = "open failed: connect failed: "
FORWARDING_CAUSES: Final = {
    "refused": ErrorCause.REFUSED,
    "timed out": ErrorCause.TIMED_OUT,
    "no route": ErrorCause.NO_ROUTE,
    "unreachable": ErrorCause.NO_ROUTE,
    "not known": ErrorCause.UNKNOWN_HOST,
    "name resolution": ErrorCause.UNKNOWN_HOST,
}


def sharing() -> list[str]:
    """The ssh options by which all connections to a machine share one login; none if its socket cannot be stored."""
    directory = os.environ.get("XDG_RUNTIME_DIR") or os.path.expanduser("~/.ssh")
    if not HAS_UNIX_SOCKETS or not os.access(directory, os.W_OK) or len(directory) > DIRECTORY_MAX:
        return []
    return ["ControlMaster=auto", f"ControlPath={directory}/gossamer-%C", f"ControlPersist={PERSIST_S}"]


def ssh_cause(ssh_errors: str) -> ErrorCause:
    """The cause in what ssh has printed. A jump host that cannot be reached says nothing about the server."""
    forwarding_error = ssh_errors.partition(FORWARDING_FAILED)[2].partition("\n")[0].lower()
    for words, cause in FORWARDING_CAUSES.items():
        if words in forwarding_error:
            return cause
    return ErrorCause.TUNNEL


class Tunnel:
    """A connection through ssh. `socket` works like a socket that is connected to the address."""

    def __init__(self, via: str, address: Address) -> None:
        if ":" in via.split("://")[-1].rpartition("@")[0]:  # ssh would send it as a part of the user's name
            raise OSError(errno.EINVAL, "a jump host cannot have a password: ssh logs in with its keys")
        if via.startswith("-") or ("://" in via and not via.startswith("ssh://")):
            raise OSError(errno.EINVAL, f"not a jump host: {via}; write ssh://user@host")
        self.last_error = ""  # the last error message of ssh; empty while it works
        self.cause = ErrorCause.TUNNEL  # of `last_error`
        command = split_command(os.environ.get("GOSSAMER_SSH") or "ssh")
        for option in (f"ConnectTimeout={CONNECT_TIMEOUT_S}", "BatchMode=yes", "LogLevel=ERROR", *sharing()):
            command += ["-o", option]
        command += ["-W", str(address), "--", via]
        self.process, self.socket = start_connected(command, subprocess.PIPE)

    def close(self) -> None:
        """End the ssh process. It ends by itself with the connection, unless other connections share it."""
        self.socket.close()
        if self.process.stderr is None or self.process.stderr.closed:
            return
        try:
            _, errors = self.process.communicate(timeout=LAST_WORDS_S)
            if self.process.returncode > 0 and not errors.strip():
                errors = b"ssh has exited with status %d" % self.process.returncode
        except subprocess.TimeoutExpired:
            self.process.terminate()
            _, errors = self.process.communicate()
        lines = errors.decode("utf-8", "replace").strip().splitlines()
        self.last_error = f"ssh tunnel: {lines[-1]}" if lines else ""
        self.cause = ssh_cause("\n".join(lines))
