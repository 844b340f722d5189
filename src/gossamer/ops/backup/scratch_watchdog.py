"""Ends a temporary server and removes its directory when the tool that started it is killed.

    python -I -S scratch_watchdog.py DIRECTORY

The tool writes the server's process ID to standard input, and keeps that pipe open for as long as it lives. This is a
process of its own because the server may be any program. It imports only the standard library, to start quickly.
"""

import os
import shutil
import signal
import sys
import time
from contextlib import suppress

REMOVAL_ATTEMPTS = 100
REMOVAL_PAUSE_S = 0.1


def main(directory: str) -> None:
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)  # these are for the tool
    if server_id := sys.stdin.read():
        with suppress(OSError):  # it was killed together with the tool
            os.kill(int(server_id), getattr(signal, "SIGKILL", signal.SIGTERM))
    for _ in range(REMOVAL_ATTEMPTS):  # the server may still create a file, or hold one open
        shutil.rmtree(directory, ignore_errors=True)
        if not os.path.exists(directory):
            break
        time.sleep(REMOVAL_PAUSE_S)


if __name__ == "__main__":
    main(sys.argv[1])
