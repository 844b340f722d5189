"""Runs `gossamer` in a site, and keeps one timeline of what the tools print and what is done to the sites."""

from __future__ import annotations

import contextlib
import json
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import deque
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from campaigns.standby.sites import OPERATOR, PASSWORD, WITHIN_S, Site
from support.servers import server_environment, wait_until

GOSSAMER: Final = (sys.executable, "-m", "gossamer")
UNHEALTHY: Final = 3


def clock(time_s: float) -> str:
    return datetime.fromtimestamp(time_s).strftime("%H:%M:%S.%f")[:-3]


class Timeline:
    def __init__(self, directory: Path, is_shown: bool) -> None:
        self.path = directory / "timeline.log"
        self.file = self.path.open("w", buffering=1)
        self.is_shown = is_shown
        self.latest: deque[str] = deque(maxlen=30)
        self.lock = threading.Lock()
        self.processes = 0

    def note(self, text: str, source: str = "--") -> None:
        with self.lock:
            self.latest.append(f"{clock(time.time())} {source} {text}")
            print(self.latest[-1], file=self.file)
            if self.is_shown:
                print(self.latest[-1], flush=True)


class Tool:
    """One process. With `last_line`, it is killed as soon as it has printed that many lines."""

    def __init__(self, timeline: Timeline, site: Site, *words: object, last_line: int = 0) -> None:
        timeline.processes += 1
        self.timeline = timeline
        self.site = site
        self.name = f"{words[words[0] in ('standby', 'cluster')]}#{timeline.processes}@{site.name}"
        self.last_line = last_line
        self.lines: list[tuple[float, str]] = []  # with the seconds since the start
        self.output = ""  # standard output alone
        self.peak_bytes = 0
        environment = server_environment() | {"REDISCLI_AUTH": PASSWORD}
        environment["XDG_STATE_HOME"] = f"{tempfile.gettempdir()}/state-{site.name}"
        timeline.note(f"$ gossamer {' '.join(map(str, words))}", self.name)
        self.began_s = time.monotonic()
        with site.machine.inside():
            self.process = subprocess.Popen(
                [*GOSSAMER, *map(str, words), "--user", OPERATOR], env=environment, text=True,
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            )  # fmt: skip
        streams = self.process.stdout, self.process.stderr
        self.readers = [threading.Thread(target=self.read, args=(each,), daemon=True) for each in streams]
        for reader in self.readers:
            reader.start()

    def read(self, stream: Any) -> None:
        is_document = "--json" in self.process.args and stream is self.process.stdout
        with stream:
            for line in stream:
                self.lines.append((time.monotonic() - self.began_s, line.rstrip()))
                if len(self.lines) == self.last_line:
                    self.process.kill()
                if stream is self.process.stdout:
                    self.output += line
                if not is_document:
                    self.timeline.note(line.rstrip(), self.name)
        if is_document and self.output:
            self.timeline.note(" ".join(self.output.split()), self.name)

    def is_running(self) -> bool:
        """Also updates `peak_bytes`."""
        with contextlib.suppress(OSError):
            if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text()):
                self.peak_bytes = int(found[1]) * 1024
        return self.process.poll() is None

    def check_running(self) -> None:
        assert self.is_running(), f"{self.name} ended with {self.process.returncode}: {self.tail()}"

    def tail(self) -> str:
        return " | ".join(line for _, line in self.lines[-4:])

    def wait_for_line(self, text: str, timeout_s: float = WITHIN_S, first: int = 0) -> None:
        def has_printed() -> bool:
            self.check_running()
            return any(text in line for _, line in self.lines[first:])

        wait_until(has_printed, timeout_s, f"{self.name} to print '{text}'", 0.05)

    def send(self, number: signal.Signals) -> None:
        self.timeline.note(f"{number.name} to {self.name}")
        self.process.send_signal(number)

    def wait(self, timeout_s: float = WITHIN_S) -> int:
        try:
            wait_until(lambda: not self.is_running(), timeout_s, f"the end of {self.name}", 0.02)
        finally:
            self.process.kill()
        for reader in self.readers:
            reader.join()
        self.timeline.note(f"exit status {self.process.returncode}", self.name)
        return self.process.returncode

    def kill(self) -> int:
        self.send(signal.SIGKILL)
        return self.wait()

    def succeed(self, timeout_s: float = WITHIN_S) -> None:
        assert self.wait(timeout_s) == 0, f"{self.name} ended with {self.process.returncode}: {self.tail()}"

    def result(self, timeout_s: float = WITHIN_S) -> dict[str, Any]:
        self.succeed(timeout_s)
        return json.loads(self.output)


def status_of(timeline: Timeline, site: Site, *options: object) -> dict[str, Any]:
    """`standby status`, run in that site. Empty if the command fails."""
    tool = Tool(timeline, site, "standby", "status", site.target(), "--json", *options)
    code = tool.wait()
    if code not in (0, UNHEALTHY):
        return {}
    status = json.loads(tool.output)
    assert status["is_healthy"] == (code == 0), f"{tool.name} ended with {code}, but printed {status}"
    return status


def is_following(status: dict[str, Any]) -> bool:
    return bool(status) and (status["role"], status["state"], status["is_healthy"]) == (
        "standby",
        "following",
        True,
    )
