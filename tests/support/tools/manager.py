"""Runs of `gossamer cluster` in tests: in this process, and the same arguments given to redis-cli."""

from __future__ import annotations

import io
import json
import os
import re
import subprocess
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from unittest import mock

from gossamer.cli.main import main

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


def run_json(name: str, words: Sequence[object], answers: str = "") -> tuple[int, dict, str]:
    """The same of `gossamer NAME --json WORDS`, with the parsed document in place of the output."""
    status, output, errors = run_tool([*name.split(), "--json", *map(str, words)], answers)
    return status, json.loads(output), errors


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
