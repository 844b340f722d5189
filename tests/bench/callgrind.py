"""A server that runs under Callgrind, which counts its instructions and system calls.

Once the count has begun, the server's clocks stand still (callgrind_preload.c). So the counts have the work for the
requests, and none that a timer starts, such as the expire cycle.
"""

from __future__ import annotations

import contextlib
import functools
import socket
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.generator import compiled
from bench.machine import SUBJECT, BenchmarkServer

TIMEOUT_S = 600.0
OPTIONS = (
    "--quiet",
    "--tool=callgrind",
    "--callgrind-out-file=counts",
    "--trace-children=yes",
    "--instr-atstart=no",
    "--collect-systime=yes",
    "--compress-strings=no",
    "--compress-pos=no",
    "--vgdb=no",
)
# The title would overwrite Valgrind's options, which a forked child reads.
KEEP_TITLE = ("--set-proc-title", "no")


@dataclass(frozen=True)
class Counts:
    by_function: Counter[str]  # instructions, without those of the functions that it calls
    system_calls: int

    def __add__(self, other: Counts) -> Counts:
        return Counts(self.by_function + other.by_function, self.system_calls + other.system_calls)

    @property
    def instructions(self) -> int:
        return self.by_function.total()


def parse_counts(dump: str) -> Counts:
    """Read a file in Callgrind's format. A line of costs has a position, the instructions and the system calls."""
    by_function: Counter[str] = Counter()
    system_calls = 0
    function = ""
    lines = iter(dump.splitlines())
    for line in lines:
        if line.startswith("fn="):
            function = line.removeprefix("fn=").partition("'")[0]  # without the depth of a recursion
        elif line.startswith("calls="):
            next(lines)  # the costs of the called function, which has lines of its own
        elif line[:1].isdigit():
            _, instructions, calls, *_ = [*line.split(), "0", "0"]
            by_function[function] += int(instructions)
            system_calls += int(calls)
    return Counts(by_function, system_calls)


@functools.cache
def preloaded_library() -> Path:
    source = Path(__file__).with_name("callgrind_preload.c")
    return compiled(source, "callgrind-preload.so", "-shared", "-fPIC", "-ldl")


class CountedServer(BenchmarkServer):
    """Gossamer from `install`, a directory that has the compiled package."""

    start_timeout_s = TIMEOUT_S
    start_poll_s = 0.1

    def __init__(self, install: Path, arguments: Sequence[str] = ()) -> None:
        super().__init__(SUBJECT, [], [*KEEP_TITLE, *arguments])
        environment = {
            "PYTHONPATH": install,
            "PYTHONHASHSEED": 0,
            "LD_PRELOAD": preloaded_library(),
            "CALLGRIND_CONTROL": self.directory / "control",
        }
        variables = [f"{name}={value}" for name, value in environment.items()]
        self.command = ["env", *variables, "valgrind", *OPTIONS, sys.executable, "-m", "gossamer", "serve"]
        self.control: socket.socket | None = None

    def start(self) -> None:
        with socket.create_server(str(self.directory / "control"), family=socket.AF_UNIX) as listener:
            super().start()
            listener.settimeout(TIMEOUT_S)
            self.control = listener.accept()[0]
        self.control.settimeout(TIMEOUT_S)

    def stop(self) -> None:
        self.crash()  # an orderly end may wait for a timer
        if self.control is not None:
            self.control.close()
        super().stop()

    def when_idle(self, command: bytes) -> None:
        """Have the preloaded library run a command, as soon as the server has nothing left to do."""
        assert self.control is not None
        self.control.sendall(command)
        if self.control.recv(1) != command:
            raise RuntimeError(f"the server has ended:\n{self.log_tail()}")

    def stop_clocks(self) -> None:
        self.when_idle(b"s")

    def begin_counting(self) -> None:
        self.when_idle(b"i")

    def take_counts(self) -> Counts:
        """The counts since the last call."""
        self.when_idle(b"d")
        (dump,) = self.directory.glob("counts.*")
        counts = parse_counts(dump.read_text(errors="replace"))
        dump.unlink()
        return counts

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self.when_idle(b"p")
        yield
        self.when_idle(b"c")
