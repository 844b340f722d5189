"""`gossamer cli` beside redis-cli and valkey-cli: the same command lines, piped and in a terminal, on equal
servers.

As a program (`make campaign NAME=shells`) it gives each request of `tests/data/shell/requests.txt` a process
of its own, in every form; the suite gives all of them to one process. The servers are real ones of the same
implementation, so that only the shells can differ.
"""

from __future__ import annotations

import argparse
import difflib
import fcntl
import os
import pty
import re
import select
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import termios
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from gossamer.base.quoting import split_arguments
from gossamer.cli.shell import cli
from support.servers import ServerAbsent, ServerProcess

REQUESTS = Path(__file__).resolve().parents[1] / "data" / "shell" / "requests.txt"
SERVERS = {"redis-cli": "redis-server", "valkey-cli": "valkey-server"}
FORMS: tuple[tuple[str, ...], ...] = (
    (),
    ("--no-raw",),
    ("--csv",),
    ("--json",),
    ("-3", "--no-raw"),
    ("-e", "--quoted-json"),
    ("-2", "--json"),
    ("-d", ",", "-D", ";"),
)
TIMES = re.compile(rb"^\(\d+\.\d\ds\)\r?\n", re.MULTILINE)

Result = tuple[int, bytes, bytes]  # status, standard output, standard error


def run_here(words: list[str], program: str = "redis-cli") -> None:
    """The child's part of a fork: what the program does with its standard files."""
    status = 99
    try:
        sys.stdin = open(0, encoding="utf-8", errors="surrogateescape", closefd=False)
        sys.stdout = open(1, "w", encoding="utf-8", errors="surrogateescape", closefd=False)
        sys.stderr = open(2, "w", encoding="utf-8", errors="surrogateescape", closefd=False)
        status = cli(words, "Valkey" if program == "valkey-cli" else "Redis")
        sys.stdout.flush()
        sys.stderr.flush()
    except BaseException:
        os.write(2, traceback.format_exc().encode())
    finally:
        os._exit(status)


def ours(words: list[str], directory: Path, given: bytes = b"", program: str = "redis-cli") -> Result:
    """What our shell does, called by the name of `program`. It is a fork of this process: its start costs nothing."""
    (directory / "in").write_bytes(given)
    child = os.fork()
    if child == 0:
        for number, name in enumerate(("in", "out", "err")):
            flags = os.O_RDONLY if number == 0 else os.O_WRONLY | os.O_CREAT | os.O_TRUNC
            os.dup2(os.open(directory / name, flags), number)
        run_here(words, program)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    return status, TIMES.sub(b"", (directory / "out").read_bytes()), (directory / "err").read_bytes()


def theirs(words: list[str], given: bytes = b"", program: str = "redis-cli") -> Result:
    """What the real shell does."""
    done = subprocess.run([path_of(program), *words], input=given, capture_output=True, timeout=60)
    return done.returncode, TIMES.sub(b"", done.stdout), done.stderr


def path_of(program: str) -> str:
    path = shutil.which(program)
    if path is None:
        raise ServerAbsent(program)
    return path


def in_terminal(start: Callable[[], None], given: Path | None = None) -> Result:
    """What `start` (in a child) writes to a terminal, and its status; `given` stands in for the keyboard."""
    child, terminal = pty.fork()
    if child == 0:
        if given is not None:
            os.dup2(os.open(given, os.O_RDONLY), 0)
        start()
    parts = []
    while True:
        try:
            data = os.read(terminal, 1 << 16)
        except OSError:
            break
        if not data:
            break
        parts.append(data)
    os.close(terminal)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), b"".join(parts), b""


def both_in_terminal(
    words: list[list[str]], program: str, given: Path | None = None
) -> tuple[Result, Result]:
    """The real shell with the first words, ours with the others."""
    path = path_of(program)
    real = in_terminal(lambda: os.execv(path, [path, *words[0]]), given)
    return real, in_terminal(lambda: run_here(words[1], program), given)


class Person:
    """A simulated user at a terminal, who types and waits for a program's output."""

    def __init__(self, start: Callable[[], None], rows: int = 30, columns: int = 100) -> None:
        self.child, self.terminal = pty.fork()
        if self.child == 0:
            resize(0, rows, columns)
            start()
        self.seen = b""

    def type(self, text: str) -> None:
        os.write(self.terminal, text.encode())

    def wait_for(self, text: str, timeout_s: float = 30.0) -> bytes:
        """All that is shown up to the text; what follows it is for the next call."""
        deadline = time.monotonic() + timeout_s
        while text.encode() not in self.seen:
            if not select.select([self.terminal], [], [], max(0.0, deadline - time.monotonic()))[0]:
                raise AssertionError(f"{text!r} is not shown, but {self.seen!r}")
            data = os.read(self.terminal, 1 << 16)
            if b"\x1b[6n" in data:
                os.write(self.terminal, b"\x1b[1;1R")  # where the cursor is: terminals are asked for it
            self.seen += data
        before, found, self.seen = self.seen.partition(text.encode())
        return before + found

    def status(self, timeout_s: float = 30.0) -> int:
        """How the program ended."""
        while True:
            if not select.select([self.terminal], [], [], timeout_s)[0]:
                os.kill(self.child, signal.SIGKILL)  # its status shows that it did not end by itself
            try:
                if not os.read(self.terminal, 1 << 16):
                    break
            except OSError:
                break
        os.close(self.terminal)
        return os.waitstatus_to_exitcode(os.waitpid(self.child, 0)[1])


def resize(terminal: int, rows: int, columns: int) -> None:
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))


@contextmanager
def equal_servers(program: str) -> Iterator[tuple[ServerProcess, ServerProcess]]:
    """Two servers of the make that the shell belongs to. Raises ServerAbsent."""
    arguments = ["--enable-debug-command", "yes", "--hz", "500", "--repl-diskless-sync-delay", "0"]
    arguments += ["--slowlog-log-slower-than", "-1"]
    with (
        ServerProcess(SERVERS[program], arguments) as one,
        ServerProcess(SERVERS[program], arguments) as other,
    ):
        yield one, other


def empty(*servers: ServerProcess) -> None:
    for server in servers:
        with server.client() as client:
            for words in (("FLUSHALL",), ("SCRIPT", "FLUSH"), ("FUNCTION", "FLUSH"), ("CONFIG", "RESETSTAT")):
                client.call(*words)


def words_of(line: str) -> list[str]:
    """The arguments as a shell would hand them over."""
    return [os.fsdecode(word) for word in split_arguments(line.encode()) or []]


def difference(real: Result, own: Result) -> str:
    """The lines that differ, with their context; nothing for equal results.

    Both shells print the time of a request that took half a second: that depends on the machine, and is
    ignored.
    """
    real, own = ((status, TIMES.sub(b"", out), complaint) for status, out, complaint in (real, own))
    if real == own:
        return ""
    before, after = (
        [str(result[0]), *map(repr, (result[1] + result[2]).split(b"\n"))] for result in (real, own)
    )
    return "\n".join(list(difflib.unified_diff(before, after, "theirs", "ours", lineterm="", n=2))[:40])


def one_by_one(
    program: str, servers: tuple[ServerProcess, ServerProcess], directory: Path, count: int | None
) -> Iterator[str]:
    """Every request in every form, piped, and in a terminal, in processes of their own; yields what differs."""
    ports = [["-p", str(server.port)] for server in servers]
    lines = REQUESTS.read_text().splitlines()[:count]
    for form in (*FORMS, None):
        where = f"{program} {'in a terminal' if form is None else ' '.join(form)}"
        empty(*servers)
        for line in lines:
            words = words_of(line)
            if not words or any("\0" in word for word in words):
                continue  # no program can be given such an argument
            if form is None:
                real, own = both_in_terminal([[*port, *words] for port in ports], program)
            else:
                real = theirs([*ports[0], *form, *words], b"", program)
                own = ours([*ports[1], *form, *words], directory, b"", program)
            if text := difference(real, own):
                yield f"{where}: {line}\n{text}"
        print(f"{where}: {len(lines)} requests", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", choices=sorted(SERVERS), action="append")
    parser.add_argument("--requests", type=int, help="only the first so many")
    chosen = parser.parse_args()
    differences = 0
    with tempfile.TemporaryDirectory() as directory:
        for program in chosen.program or sorted(SERVERS):
            with equal_servers(program) as servers:
                for text in one_by_one(program, servers, Path(directory), chosen.requests):
                    differences += 1
                    print(text, flush=True)
    print(f"{differences} differences")
    return 1 if differences else 0


if __name__ == "__main__":
    sys.exit(main())
