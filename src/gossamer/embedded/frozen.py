"""Starts the embedded server from a frozen program, which has no interpreter besides its own executable.

An opener runs the executable with LAUNCH. That process runs it again with SERVE, relays its output until it listens,
and exits. It cannot fork instead, as daemon.py does: a one-file program's files are deleted when its process exits.
"""

from __future__ import annotations

import os
import sys

LAUNCH, SERVE = "--gossamer-embedded-launch", "--gossamer-embedded-serve"
# A server's last line of output. EOF is not enough, because a one-file program's bootloader keeps the pipe open.
LISTENING = b"\f\n"
LAUNCH_COMMAND: list[str] = []  # set once the executable is known to handle LAUNCH


def freeze_support() -> None:
    """Call this first in a frozen program. In a process that was started as the server, it does not return."""
    if not getattr(sys, "frozen", False):
        return
    match sys.argv[1:]:
        case [word, path] if word == LAUNCH:
            launch(path)
        case [word, path] if word == SERVE:
            from gossamer.embedded.daemon import serve

            serve(path, LISTENING)
    LAUNCH_COMMAND[:] = [sys.executable, LAUNCH]


def launch(path: str) -> None:
    import subprocess

    from gossamer.system.signals import reset_inherited

    reset_inherited()  # the bootloader waits for its child
    server = subprocess.Popen(
        [sys.executable, SERVE, path],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env={**os.environ, "PYINSTALLER_RESET_ENVIRONMENT": "1"},  # so that it unpacks files of its own
    )
    for line in server.stdout or ():
        os.write(1, line)
        if line.endswith(LISTENING):
            break
    os._exit(0)
