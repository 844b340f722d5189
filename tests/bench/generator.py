"""Builds and runs generator.c."""

from __future__ import annotations

import base64
import functools
import os
import random
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.machine import BenchmarkServer, two_cores
from campaigns.prerequisites import require_programs
from gossamer.resp.requests import request_bytes

# Placeholders; each becomes twelve digits.
UNIFORM = "@@uniform___"
SKEWED = "@@zipf______"
SERIAL = "@@serial____"  # every key in turn
AGAIN = "@@again_____"  # the connection's last key
NUMBER = "@@number____"  # of the request
CLIENT = "@@client____"
ROUND = "@@round_____"  # how often the connection has been through its requests
OWNED = "@@owned_____"  # a random key that no other connection uses
NEW_ID = "@@id________"  # grows with each OWNED, and from run to run
PASS = "@@pass______"  # a key for each pass through the requests


@functools.cache
def text(size: int) -> str:
    """A value that does not compress."""
    return base64.b64encode(random.Random(size).randbytes(size)).decode()[:size]


@functools.cache
def program() -> Path:
    return compiled(Path(__file__).with_suffix(".c"), "load-generator", "-lssl", "-lm")


def compiled(source: Path, name: str, *flags: str) -> Path:
    target = Path(__file__).resolve().parents[2] / "build" / name
    if not target.exists() or target.stat().st_mtime < source.stat().st_mtime:
        target.parent.mkdir(exist_ok=True)
        built = target.with_suffix(f".{os.getpid()}")  # another run may be using the target
        require_programs("cc")
        if subprocess.run(["cc", "-O2", source, "-o", built, *flags], check=False).returncode:
            raise SystemExit("The benchmarks need Linux, a C compiler and OpenSSL's headers (libssl-dev).")
        built.replace(target)
    return target


@dataclass(frozen=True)
class Run:
    per_second: float
    cpu_us: float  # the server's, per request
    p99_ms: float  # from sending a batch to its last reply


class LoadFailed(RuntimeError):
    """The server sent an error reply, or closed a connection."""


def argument(words: str) -> str:
    """Text with spaces and line breaks, which stays one argument of a request."""
    return words.replace(" ", "\x1e").replace("\n", "\x1f")


def encoded(requests: Sequence[str]) -> bytes:
    whole = b"".join(request_bytes(request.encode().split()) for request in requests)
    return whole.replace(b"\x1e", b" ").replace(b"\x1f", b"\n")


def drive(
    server: BenchmarkServer, requests: Sequence[str] | bytes, keys: int, *, clients: int = 50, pipeline: int = 16,
    seconds: float = 3600, count: int = 1 << 50, run: int = 0, tls_port: int = 0, subscribers: int = 0,
    greeting: str = "PING", reconnect: bool = False, stop: Path | None = None,
) -> Run:  # fmt: skip
    """Send requests (RESP, or arguments separated by spaces) for so many seconds or `count` times in all.

    The run also ends when the file `stop` exists.
    """
    arguments = (
        tls_port or server.port, clients, pipeline, keys, int(seconds * 1000), count, run, tls_port, subscribers,
        server.pid, greeting, int(reconnect), stop or "",
    )  # fmt: skip
    pipe = subprocess.PIPE
    with subprocess.Popen([program(), *map(str, arguments)], stdin=pipe, stdout=pipe, stderr=pipe) as process:
        os.sched_setaffinity(process.pid, {two_cores()[1]})
        result, problem = process.communicate(requests if isinstance(requests, bytes) else encoded(requests))
    if process.returncode:
        log = "" if problem.startswith(b"-") else f"\n{server.log_tail(1000)}"
        raise LoadFailed(f"{server.name}: {problem.decode(errors='replace').strip()}{log}")
    done, elapsed_s, p99_us, cpu_s = map(float, result.split())
    return Run(done / elapsed_s, cpu_s * 1e6 / done, p99_us / 1000)


def fill(server: BenchmarkServer, requests: Sequence[str], keys: int, times: int = 1) -> None:
    """Send `times` requests for each key."""
    pipeline = max(1, min(256, 100_000 // len(requests[0])))
    drive(server, requests, keys, clients=2, pipeline=pipeline, count=keys * times)
