"""The job queues under test, installed in a directory of their own, and their processes."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from campaigns.installs import install_node_packages, install_python_packages
from campaigns.prerequisites import require_programs

APPS: Final = Path(__file__).with_name("apps")
INSTALLED: Final = Path(__file__).resolve().parents[3] / "build" / "queues"
PYTHON_PACKAGES: Final = ("rq==3.1.0", "celery[redis]==5.7.0", "kombu==5.7.0", "redis==8.2.1")
NODE_PACKAGES: Final = ("bullmq@6.9.0", "ioredis@6.2.0")
BIN: Final = INSTALLED / "venv" / "bin"
# The command lines of each library's worker and producer.
LIBRARIES: Final[dict[str, tuple[Sequence[str | Path], Sequence[str | Path]]]] = {
    "rq": ([BIN / "rq", "worker"], [BIN / "python", APPS / "rq_app.py"]),
    "celery": ([BIN / "celery", "-A", "celery_app", "worker"], [BIN / "python", APPS / "celery_app.py"]),
    "bullmq": (["node", APPS / "bullmq_app.js"], ["node", APPS / "bullmq_app.js", "produce"]),
}
WORKERS: Final = 2
TICKET: Final = re.compile(rb"ticket-\d+-")


def install() -> None:
    require_programs("node", "npm")
    install_python_packages(INSTALLED, PYTHON_PACKAGES)
    install_node_packages(INSTALLED, NODE_PACKAGES)


class Application:
    """One library's workers and producer. A worker that exits is counted, and replaced as by a supervisor."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.directory = directory / name
        self.directory.mkdir(parents=True)
        self.exits: list[str] = []
        self.workers = [self.start_worker(number) for number in range(WORKERS)]
        self.producer = self.start("producer", LIBRARIES[name][1])

    def start(self, role: str, command: Sequence[str | Path]) -> subprocess.Popen[bytes]:
        paths = {"PYTHONPATH": str(APPS), "NODE_PATH": str(INSTALLED / "node_modules")}
        with (self.directory / f"{role}.log").open("ab") as log:
            return subprocess.Popen(
                command, cwd=self.directory, env={"PATH": os.environ["PATH"], "PYTHONUNBUFFERED": "1", **paths},
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
            )  # fmt: skip

    def start_worker(self, number: int) -> subprocess.Popen[bytes]:
        return self.start(f"worker{number}", LIBRARIES[self.name][0])

    def supervise(self) -> None:
        for number, worker in enumerate(self.workers):
            if worker.poll() is not None:
                lines = (self.directory / f"worker{number}.log").read_text(errors="replace").splitlines()
                self.exits.append(f"status {worker.returncode} after: {' | '.join(lines[-2:])}")
                end(worker)
                self.workers[number] = self.start_worker(number)

    def tickets(self, record: str) -> list[bytes]:
        """Those that are `acknowledged`, `failed` or `done`."""
        path = self.directory / record
        return TICKET.findall(path.read_bytes()) if path.exists() else []

    def outstanding(self) -> set[bytes]:
        return set(self.tickets("acknowledged")) - set(self.tickets("done"))

    def stop(self) -> None:
        for process in (self.producer, *self.workers):
            end(process)


def end(process: subprocess.Popen[bytes]) -> None:
    """With its children."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
