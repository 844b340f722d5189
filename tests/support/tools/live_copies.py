"""A live copy in a thread."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from gossamer.ops.backup.restore import MARKER, BackupRestoreOptions
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import parse_target
from gossamer.ops.copy.live_copy import LiveCopy
from support.servers import wait_until
from support.tools.data_path import data


class Running:
    """A copy in a thread."""

    def __init__(self, source: int, target: int, **options: object) -> None:
        self.lines: list[str] = []
        self.stop, self.switch = threading.Event(), threading.Event()
        self.problem: Exception | None = None
        places = parse_target(f"127.0.0.1:{source}"), parse_target(f"127.0.0.1:{target}")
        self.copy = LiveCopy(
            places[0],
            places[1],
            Progress(sys.stderr, False),
            self.lines.append,
            options=BackupRestoreOptions(**options),
        )
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self) -> None:
        try:
            self.copy.run(self.stop, self.switch)
        except Exception as error:
            self.problem = error

    def switch_over(self) -> None:
        self.switch.set()
        self.end()
        if self.problem:
            raise self.problem
        assert "safe to switch" in self.lines[-1]

    def end(self) -> None:
        self.thread.join(60.0)
        assert not self.thread.is_alive()


@contextmanager
def copying(source: int, target: int, **options: object) -> Iterator[Running]:
    running = Running(source, target, **options)
    try:
        wait_until(
            lambda: running.problem is not None or any("follows" in line for line in running.lines), 60
        )
        yield running
    finally:
        running.stop.set()
        running.end()


def converges(sources, targets):
    """The copy becomes equal by itself, without the repairs of a switch."""

    def is_equal():
        with suppress(AssertionError):  # a key was deleted while it was read
            return {name: value for name, value in data(*targets).items() if name[1] != MARKER} == data(
                *sources
            )

    wait_until(is_equal, 60, pause_s=0.1)
