"""Runs of `gossamer cluster` in tests: beside redis-cli, and killed at any change.

Owns: the tool in this process with its output, the same arguments given to a real client program, and
connections that end the run at the n-th request or reply. Must not know: what is tested.
"""

from __future__ import annotations

import io
import os
import re
import subprocess
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from unittest import mock

from gossamer.cli.main import main
from gossamer.ops.common.client import Connection, Reply

ID = re.compile(r"\b[0-9a-f]{40}\b")


def run(words: Sequence[str], answers: str = "") -> tuple[int, str, str]:
    """Exit status, standard output and standard error of `gossamer cluster WORDS`, with answers as its input."""
    return run_tool(["cluster", *words], answers)


def run_tool(words: Sequence[str], answers: str = "") -> tuple[int, str, str]:
    """The same of `gossamer WORDS`."""
    output, errors = io.StringIO(), io.StringIO()
    with redirect_stdout(output), redirect_stderr(errors), mock.patch("sys.stdin", io.StringIO(answers)):
        status = main(list(words))
    return status, output.getvalue(), errors.getvalue()


def run_real(
    program: str, words: Sequence[str], answers: str = "", timeout_s: float = 120
) -> tuple[int, str, str]:
    """The same of redis-cli --cluster or valkey-cli --cluster."""
    done = subprocess.run(
        [program, "--cluster", *words],
        input=answers,
        capture_output=True,
        text=True,
        timeout=timeout_s,
        env={**os.environ, "TERM": "dumb"},
        check=False,
    )
    return done.returncode, done.stdout, done.stderr


class Killed(BaseException):
    """Simulates SIGKILL: no handler of the tool may see it."""


CHANGES = re.compile(
    rb"(MIGRATE|MIGRATESLOTS|RESTORE|DELSLOTS|ADDSLOTS|SETSLOT|MEET|FORGET|REPLICATE|RESET|FAILOVER|SET-CONFIG-EPOCH|BUMPEPOCH)\r\n"
)


class Killer:
    """Opens the tool's connections, and kills the run at the `at`-th step.

    A step is a write request being sent, or its reply arriving; reads do not count.
    """

    def __init__(self, at: int) -> None:
        self.left = at
        killer = self

        class Mortal(Connection):
            has_changed = False

            def send_bytes(self, data: bytes) -> None:
                super().send_bytes(data)
                self.has_changed = CHANGES.search(data) is not None
                killer.count(self.has_changed)

            def receive(self) -> Reply:
                reply = super().receive()
                killer.count(self.has_changed)
                return reply

            def receive_many(self, count: int) -> list[Reply]:
                return [self.receive() for _ in range(count)]

        self.connect = Mortal

    def count(self, counts: bool) -> None:
        self.left -= counts
        if self.left == 0:
            raise Killed


def run_until(words: Sequence[str], at: int) -> bool:
    """Run the tool and kill it at the `at`-th step. Returns whether it finished successfully before that."""
    killer = Killer(at)
    try:
        with mock.patch("gossamer.ops.common.session.Session.__init__.__defaults__", (killer.connect, None)):
            status, output, errors = run(words)
    except Killed:
        return False
    assert status == 0, output + errors
    return True
