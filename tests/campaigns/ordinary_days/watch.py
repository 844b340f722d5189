"""Runs `stat` and `doctor` without a pause, and collects their warnings and critical findings."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from campaigns.ordinary_days.systems import TOOL_TIMEOUT_S, System
from support.servers import wait_until
from support.tools.incidents import repeating


class Alarm(NamedTuple):
    tool: str
    severity: str
    kind: str
    text: str
    where: str
    why: str  # `stat --json` has none; its recording does


class Watch:
    def __init__(self, system: System) -> None:
        self.system = system
        self.alarms: list[Alarm] = []
        self.looks = {"stat": 0, "doctor": 0}

    def note(self, tool: str, findings: list[dict[str, str]]) -> None:
        self.looks[tool] += 1
        for each in findings:
            if each["severity"] != "notice":
                self.alarms.append(Alarm(tool, *(each.get(name, "") for name in Alarm._fields[1:])))

    def examine(self) -> None:
        doctor = self.system.spawn("doctor", self.system.target(), "--json", stderr=subprocess.PIPE)
        output, text = doctor.communicate(timeout=TOOL_TIMEOUT_S)
        with (self.system.folder / "doctor.txt").open("a") as file:
            print(time.strftime("%H:%M:%S"), text, sep="\n", file=file)
        assert doctor.returncode in (0, 1, 3) and "Traceback" not in text, text  # 1: the named server is down
        self.note("doctor", json.loads(output).get("findings", []))

    @contextmanager
    def running(self) -> Iterator[None]:
        """Both tools have a look before the block, and `doctor` begins one after it."""
        folder = self.system.folder
        with (folder / "stat.json").open("w") as output, (folder / "stat.errors").open("w") as errors:
            words = ("stat", self.system.target(), "1", "--json", "--record", str(folder / "stat.recording"))
            stat = self.system.spawn(*words, stdout=output, stderr=errors)
        wait_until(lambda: (folder / "stat.json").stat().st_size or stat.poll() is not None, what="stat")
        try:
            with repeating(self.examine, 0):
                yield
            self.examine()
            assert stat.poll() is None, (folder / "stat.errors").read_text()
        finally:
            stat.kill()
            for line in (folder / "stat.json").read_text().split("\n")[:-1]:
                self.note("stat", json.loads(line)["alerts"])
