"""Drives one client library, and records the result of each write.

A program in apps/ first prints its library's version. For each number on its input, it then appends that number to the
list KEY, directly or by a job, and prints `ok` or an error. Its environment has:

    CLIENT                         the library's name
    URL                            the load balancer's address, with the password
    SENTINELS                      the Sentinels' hosts; if it is empty, the program uses URL
    PASSWORD, SENTINEL_PASSWORD    empty if there is none
    SSL_CERT_FILE                  the CA's certificate; absent without TLS
"""

from __future__ import annotations

import itertools
import os
import subprocess
import threading
import time
from pathlib import Path
from typing import Final

from campaigns.clients.deployment import HOSTS
from campaigns.clients.libraries import INSTALLED, Library
from campaigns.maintenance.clients import Attempt

INTERVAL_S: Final = 0.3


class Writer:
    def __init__(self, library: Library, mode: str, settings: dict[str, str], directory: Path) -> None:
        self.library = library
        self.name = f"{library.name}-{mode}"
        self.attempts: list[Attempt] = []
        self.interval_s = INTERVAL_S
        environment = {
            "PATH": os.environ["PATH"],
            "NODE_PATH": str(INSTALLED / "node_modules"),
            "CLIENT": library.name,
            "KEY": self.name,
            "SENTINELS": "" if mode == "balancer" else " ".join(HOSTS),
            **settings,
        }
        log = directory / f"{self.name}.log"
        with log.open("wb") as errors:
            self.process = subprocess.Popen(
                library.command,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
            )
        self.version = ""
        self.thread = threading.Thread(target=self.keep_writing, daemon=True)
        self.thread.start()

    def keep_writing(self) -> None:
        self.version = self.process.stdout.readline().strip()
        for number in itertools.count():
            began_s = time.time()
            try:
                os.write(self.process.stdin.fileno(), b"%d\n" % number)
                result = self.process.stdout.readline().strip()
            except BrokenPipeError:
                result = ""
            error = "" if result == "ok" else result or "the program has exited"
            self.attempts.append(Attempt(number, began_s, time.time(), "", error))
            if not result:
                return
            time.sleep(self.interval_s)

    def has_written_since(self, time_s: float) -> bool:
        return any(last.began_s > time_s and not last.error for last in self.attempts[-1:])

    def acknowledged(self) -> set[int]:
        return {each.number for each in self.attempts if not each.error}

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        self.thread.join()
