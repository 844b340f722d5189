"""A reader of the log that stops never stops the server, and later learns what it has missed."""

import contextlib
import os
import re
import select
import signal
import socket
import subprocess
import sys

import pytest

from support.servers import ServerProcess, program_of, server_environment, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="Linux's streams")]
FLOOD = "for n = 1, ARGV[1] do redis.log(redis.LOG_WARNING, 'line ' .. n .. ' ' .. ('x'):rep(900)) end"


class Stream:
    """A server's log, which is read only on request."""

    def __init__(self, kind, directory):
        self.text = b""
        self.fifo = directory / "fifo"
        self.arguments = []
        if kind == "fifo":
            os.mkfifo(self.fifo)
            self.arguments = ["--logfile", str(self.fifo)]
            self.reader, self.writer = None, os.open(os.devnull, os.O_WRONLY)
        elif kind == "socket":
            self.reader, self.writer = (end.detach() for end in socket.socketpair())
        else:
            self.reader, self.writer = os.openpty() if kind == "terminal" else os.pipe()

    def fill(self):
        os.set_blocking(self.writer, False)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(self.writer, b"\n" * 4096)
        os.set_blocking(self.writer, True)

    def read_until(self, wanted):
        if self.reader is None:
            self.reader = os.open(self.fifo, os.O_RDONLY | os.O_NONBLOCK)
        os.set_blocking(self.reader, False)

        def has_arrived():
            with contextlib.suppress(BlockingIOError):  # the server has closed the FIFO, and opened it again
                while select.select([self.reader], [], [], 0.05)[0] and (data := os.read(self.reader, 65536)):
                    self.text += data
            return wanted.encode() in self.text

        wait_until(has_arrived, what=wanted)
        return self.text.decode()


@contextlib.contextmanager
def serving(kind, directory, *arguments, is_full=False):
    stream = Stream(kind, directory)
    if is_full:
        stream.fill()
    server = ServerProcess("gossamer", directory=directory, start=False)
    words = [*program_of("gossamer"), *arguments, *stream.arguments, "--port", str(server.port)]
    server.process = subprocess.Popen(
        words, stdin=subprocess.DEVNULL, stdout=stream.writer, cwd=directory, env=server_environment()
    )
    try:
        wait_until(server.answers, what="the start")
        yield server, stream
    finally:
        server.process.kill()
        server.process.wait()
        for descriptor in filter(None, (stream.reader, stream.writer)):
            os.close(descriptor)


@pytest.mark.parametrize("kind", ["pipe", "socket", "terminal", "fifo"])
def test_the_server_serves_and_saves_and_then_counts_the_dropped_lines(kind, tmp_path):
    with serving(kind, tmp_path, "--enable-debug-command", "yes") as (server, stream):
        if kind == "fifo":  # which had no reader so far
            stream.read_until("Ready to accept")
        server.call("EVAL", FLOOD, 0, 1500)
        assert server.call("AUTH", "nobody", "wrong").is_error
        server.call("SET", "saved-key", "value")
        server.call("BGSAVE")
        server.wait_for_info(rdb_bgsave_in_progress=0, rdb_changes_since_last_save=0)
        assert b"saved-key" in (tmp_path / "dump.rdb").read_bytes()
        server.call("CONFIG", "SET", "watchdog-period", 200)
        server.call("DEBUG", "SLEEP", 0.5)
        server.call("CONFIG", "SET", "watchdog-period", 0)
        assert os.get_blocking(stream.writer)

        text = stream.read_until("watchdog-period 0")
        expected = 1
        for number, dropped in re.findall(
            r"(?m)^\d+:M [^#\n]+# (?:line (\d+) x{900}\r?$|Dropped (\d+) log)", text
        ):
            assert dropped or int(number) == expected
            expected += int(dropped or 1)
        assert expected == 1501 and "Dropped" in text
        assert text.count("failed login") == text.count("DB saved on disk") == 1


@pytest.mark.parametrize(
    ("kind", "number", "lines"),
    [
        ("pipe", signal.SIGTERM, ["Received SIGTERM", "bye bye"]),
        (
            "socket",
            signal.SIGABRT,
            ["Fatal Python error", "crashed by signal", "[0x", "End of the crash report"],
        ),
    ],
)
def test_a_reader_that_is_behind_gets_the_last_lines(kind, number, lines, tmp_path):
    with serving(kind, tmp_path) as (server, stream):
        server.call("EVAL", FLOOD, 0, 1500)
        server.process.send_signal(number)
        text = stream.read_until(lines[-1])
        positions = [text.index(line) for line in ["line 1500", *lines]]
        assert positions == sorted(positions)


def test_a_crash_ends_the_process_although_nobody_reads(tmp_path):
    with serving("socket", tmp_path, is_full=True) as (server, _):
        server.process.send_signal(signal.SIGABRT)
        assert server.process.wait(60) == -signal.SIGABRT


def test_a_sentinel_starts_works_and_ends_although_nobody_reads(tmp_path):
    file = tmp_path / "sentinel.conf"
    file.touch()
    with serving("pipe", tmp_path, str(file), "--sentinel", is_full=True) as (server, _):
        server.call("SENTINEL", "CONFIG", "SET", "announce-port", 1234)
        server.process.terminate()
        assert server.process.wait(60) == 0
    assert "announce-port 1234" in file.read_text()
