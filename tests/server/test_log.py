"""The log's lines and where they go."""

import os
import re
import socket
import sys

import pytest

import gossamer
from gossamer.base.event_log import LOG_DEBUG, LOG_NOTICE, LOG_WARNING
from gossamer.server.log import Log, format_line
from gossamer.system import system_log

AT_S = 1_700_000_000.123


@pytest.fixture(autouse=True)
def utc(monkeypatch):
    import time

    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


def test_a_line_has_the_form_of_redis():
    assert format_line(7, "M", AT_S, LOG_NOTICE, "Ready") == b"7:M 14 Nov 2023 22:13:20.123 * Ready\n"
    assert format_line(7, "C", AT_S, LOG_DEBUG, "x").endswith(b" . x\n")
    assert format_line(7, "X", AT_S, LOG_WARNING, "x").endswith(b" # x\n")


def test_a_long_message_is_cut():
    assert len(format_line(1, "M", AT_S, LOG_NOTICE, "x" * 5000)) < 1100


def lines_of(path):
    return path.read_text().splitlines() if path.exists() else []


def test_only_lines_of_the_level_and_above_are_written(tmp_path):
    log = Log(lambda: AT_S)
    log.configure(b"notice", os.fsencode(tmp_path / "log"))
    log.debug("a")
    log.verbose("b")
    log.notice("c")
    log.warning("d")
    assert [line[-3:] for line in lines_of(tmp_path / "log")] == ["* c", "# d"]
    log.configure(b"nothing", os.fsencode(tmp_path / "log"))
    log.warning("e")
    assert len(lines_of(tmp_path / "log")) == 2


def test_a_server_that_starts_and_its_children_are_marked_c(tmp_path):
    log = Log(lambda: AT_S)
    log.configure(b"debug", os.fsencode(tmp_path / "log"))
    log.notice("starting")
    log.server_started()
    log.notice("primary")
    log.role = "S"
    log.notice("replica")
    log.server_pid = 1
    log.notice("child")
    roles = [re.findall(r"^\d+:(.)", line)[0] for line in lines_of(tmp_path / "log")]
    assert roles == ["C", "M", "S", "C"]


def test_a_rotated_file_is_left_behind(tmp_path):
    log = Log(lambda: AT_S)
    log.configure(b"debug", os.fsencode(tmp_path / "log"))
    log.notice("one")
    (tmp_path / "log").rename(tmp_path / "log.1")
    log.notice("two")
    assert len(lines_of(tmp_path / "log")) == len(lines_of(tmp_path / "log.1")) == 1


def test_a_log_that_cannot_be_written_is_silent(tmp_path):
    log = Log(lambda: AT_S)
    log.configure(b"debug", os.fsencode(tmp_path / "no" / "log"))
    log.warning("lost")


def test_standard_output_is_the_default(capfd):
    Log(lambda: AT_S).warning("here \udcff")
    assert capfd.readouterr().out.startswith(f"{os.getpid()}:C 14 Nov 2023")


def test_lines_that_a_file_has_refused_are_counted(tmp_path):
    log = Log(lambda: AT_S)
    log.configure(b"debug", os.fsencode(tmp_path / "later" / "log"))
    log.notice("one")
    log.notice("two")
    (tmp_path / "later").mkdir()
    log.notice("three")
    count, line = lines_of(tmp_path / "later" / "log")
    assert "# Dropped 2 log lines" in count and line.endswith("* three")


@pytest.mark.skipif(sys.platform != "linux", reason="other systems use the C library")
@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM])
def test_a_syslog_daemon_that_pauses_gets_every_line_or_its_count(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    log = Log(lambda: AT_S)
    log.configure(b"notice", b"log")
    log.open_syslog(system_log.SystemLog(b"cache", "local0", "daemon"))
    with socket.socket(socket.AF_UNIX, kind | socket.SOCK_NONBLOCK) as daemon:
        daemon.bind("daemon")
        if kind == socket.SOCK_STREAM:
            daemon.listen(5)
        for number in range(1000):
            log.notice(f"{number}\n" + "x" * 4000)
        assert len(lines_of(tmp_path / "log")) == 1000
        expected = 0
        while expected < 1000:
            with daemon.accept()[0] if kind == socket.SOCK_STREAM else daemon.dup() as source:
                message = source.recv(8192).decode()
            head = rf"\w{{3}} [ \d]\d \d\d:\d\d:\d\d cache\[{os.getpid()}\]:"
            found = re.fullmatch(rf"<133>{head} (\d+) x{{4000}}\0?|<132>{head} Dropped (\d+) .*", message)
            assert found[2] or int(found[1]) == expected
            expected += int(found[2] or 1)
            log.flush()
        assert expected == 1000


def test_an_idle_timeout_is_logged_as_verbose():
    with gossamer.Server(timeout=1, loglevel="verbose") as server:
        with socket.create_connection(("127.0.0.1", server.port), 60) as idle:
            assert idle.recv(1) == b""
        (line,) = [line for line in server.log if "Closing idle client" in line]
        assert " - Client id=" in line
