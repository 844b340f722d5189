"""The processes that write during a job, and their records.

Each kind of client is a process in apps/, with a plan in JSON as its argument. It runs a writer for each name in the
plan. A writer has one client object, which it replaces only when the file `password` changes, and appends an Attempt
to NAME.jsonl for each write.
"""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from campaigns.maintenance.apps.batches import BATCHES_PER_MB
from campaigns.queues.libraries import BIN, INSTALLED
from support.servers import wait_until

APPS: Final = Path(__file__).with_name("apps")
PYTHON: Final = (BIN / "python", APPS / "writers.py")
NODE: Final = ("node", APPS / "writers.js")
# The program and the number of writers. The balancer spreads them over the members.
KINDS: Final = {
    "ioredis": (NODE, 6),
    "bullmq": (NODE, 6),
    "redis-py": (PYTHON, 3),
    "short-lived": (PYTHON, 1),
    "sentinel": (PYTHON, 1),
    "bulk": (PYTHON, 1),
}
DATABASE: Final = 1  # the loaded data is in 0
SMALL_WRITES_PER_MB: Final = 2.5  # of each other writer, for a megabyte of bulk writes
BROKEN_AFTER_S: Final = 30.0


class Attempt(NamedTuple):
    number: int
    began_s: float
    ended_s: float
    password: str
    error: str  # empty if the write was acknowledged


def longest_pause(attempts: Iterable[Attempt], from_s: float, until_s: float) -> tuple[float, float]:
    """The length and start of the longest time from an attempt to the next acknowledgement, within a period."""
    pauses = []
    waiting_since_s, acknowledged_s = None, from_s
    for attempt in attempts:
        if attempt.ended_s < from_s:
            continue
        if waiting_since_s is None:
            waiting_since_s = max(attempt.began_s, from_s)
        if not attempt.error:
            pauses.append((attempt.ended_s - waiting_since_s, waiting_since_s))
            waiting_since_s, acknowledged_s = None, attempt.ended_s
    return max([*pauses, (until_s - acknowledged_s, acknowledged_s)])  # a call that hangs leaves no record


def writers_of(kind: str) -> list[str]:
    return [f"{kind}-{number}" for number in range(KINDS[kind][1])]


class Clients:
    def __init__(self, directory: Path, password: str) -> None:
        self.directory = directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        directory.mkdir()
        self.use_password(password)

    def start(self, port: int, members: Sequence[int], megabytes_per_s: float) -> None:
        """One kind at a time, so that round robin gives each kind a connection to every member."""
        environment = {"PATH": os.environ["PATH"], "NODE_PATH": str(INSTALLED / "node_modules")}
        for kind, (program, _) in KINDS.items():
            plan = {"kind": kind, "names": writers_of(kind), "port": port, "members": members, "db": DATABASE}
            writes_per_s = megabytes_per_s * (BATCHES_PER_MB if kind == "bulk" else SMALL_WRITES_PER_MB)
            plan["interval_s"] = 1 / writes_per_s
            with (self.directory / f"{kind}.log").open("wb") as log:
                self.processes[kind] = subprocess.Popen(
                    [*program, json.dumps(plan)], cwd=self.directory, env=environment, stdout=log, stderr=log
                )
            self.await_writes()

    def stop(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def use_password(self, password: str) -> None:
        self.password = password
        (self.directory / "password.new").write_text(password)
        (self.directory / "password.new").replace(self.directory / "password")
        self.await_writes()

    def attempts(self, writer: str, start: int = 0) -> list[Attempt]:
        path = self.directory / f"{writer}.jsonl"
        whole_lines = path.read_text().split("\n")[:-1] if path.exists() else []
        return [Attempt(*json.loads(line)) for line in whole_lines[start:]]

    def acknowledged(self, writer: str) -> list[int]:
        return [each.number for each in self.attempts(writer) if not each.error]

    def await_writes(self) -> None:
        """Until every writer has a new write acknowledged, with the current password."""
        now_s = time.time()

        def broken() -> list[str]:
            return [
                writer
                for kind in self.processes
                for writer in writers_of(kind)
                if not any(
                    last.began_s > now_s and last.password == self.password and not last.error
                    for last in self.attempts(writer, -1)
                )
            ]

        try:
            wait_until(lambda: not broken(), BROKEN_AFTER_S, pause_s=0.1)
        except AssertionError:
            raise AssertionError(f"these clients stay broken: {', '.join(broken())}") from None
