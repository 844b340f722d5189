"""Whole servers with an append only file: killed, filled up, switched on under load, shut down."""

import os
import re
import resource
import signal
import subprocess
from pathlib import Path

import pytest

from support.programs import require
from support.servers import ServerProcess, wait_until
from support.wire import WireClient

pytestmark = pytest.mark.processes

ALWAYS = ("--appendonly", "yes", "--appendfsync", "always")


def start(directory: Path, *more: str) -> ServerProcess:
    return ServerProcess("gossamer", ["--enable-debug-command", "yes", *more], directory=directory)


def persistence(client: WireClient) -> dict[str, str]:
    return client.info("persistence")


def rewritten(client: WireClient) -> bool:
    info_fields = persistence(client)
    return info_fields["aof_rewrite_in_progress"] == "0" and info_fields["aof_rewrite_scheduled"] == "0"


def test_a_killed_server_has_every_write_that_it_acknowledged(tmp_path: Path) -> None:
    server = start(tmp_path, *ALWAYS)
    try:
        with server.client() as client:
            for number in range(500):
                client.call("SET", f"key:{number}", str(number))
        server.crash()
        server.start()
        with server.client() as client:
            assert client.call("DBSIZE").plain() == 500
    finally:
        server.stop()


def test_turned_on_under_load_it_has_everything(tmp_path: Path) -> None:
    server = start(tmp_path)
    try:
        with server.client() as client:
            for number in range(2000):
                client.call("SET", f"before:{number}", "x")
            assert client.call("CONFIG", "SET", "appendonly", "yes").raw == b"+OK\r\n"
            written = 0
            while not rewritten(client) or written < 300:
                client.call("INCR", "during")
                written += 1
            client.call("CONFIG", "SET", "appendfsync", "always")
            client.call("SET", "after", "x")
            digest = client.call("DEBUG", "DIGEST").raw
        server.crash()
        server.arguments += ["--appendonly", "yes"]
        server.start()
        with server.client() as client:
            assert client.call("DEBUG", "DIGEST").raw == digest
            assert client.call("GET", "during").plain() == b"%d" % written
    finally:
        server.stop()


def test_a_rewrite_under_load_loses_nothing(tmp_path: Path) -> None:
    server = start(tmp_path, *ALWAYS)
    try:
        with server.client() as client:
            for round_ in range(3):
                for number in range(300):
                    client.call("RPUSH", f"list:{number % 7}", f"{round_}:{number}")
                client.call("BGREWRITEAOF")
                while not rewritten(client):
                    client.call("INCR", "n")
            digest = client.call("DEBUG", "DIGEST").raw
        server.crash()
        server.start()
        with server.client() as client:
            assert client.call("DEBUG", "DIGEST").raw == digest
        names = sorted(os.listdir(tmp_path / "appendonlydir"))
        assert len(names) == 3, names
    finally:
        server.stop()


def test_a_full_disk_refuses_writes_and_is_recovered_from_without_a_restart(tmp_path: Path) -> None:
    server = start(tmp_path, "--appendonly", "yes", "--appendfsync", "everysec")
    try:
        with server.client() as client:
            client.call("SET", "a", "1")
            resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (20_000, resource.RLIM_INFINITY))
            answered = 1
            for number in range(200):
                reply = client.call("SET", f"key:{number}", "x" * 1000)
                if reply.is_error:
                    assert reply.raw.startswith(b"-MISCONF Errors writing to the AOF file: File too large"), (
                        reply
                    )
                    break
                answered += 1
                wait_until(lambda: "0" <= persistence(client)["aof_buffer_length"], what="an iteration")
                if persistence(client)["aof_last_write_status"] == "err":
                    wait_until(
                        lambda: client.call("SET", "refused", "x").raw.startswith(b"-MISCONF"),
                        what="the refusal of writes",
                    )
                    break
            assert client.call("GET", "a").plain() == b"1"
            resource.prlimit(
                server.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY)
            )
            wait_until(lambda: client.call("SET", "again", "1").raw == b"+OK\r\n", what="recovery")
            digest = client.call("DEBUG", "DIGEST").raw
        server.terminate()
        server.start()
        with server.client() as client:
            assert client.call("DEBUG", "DIGEST").raw == digest
    finally:
        server.stop()


def test_a_full_disk_ends_a_server_with_appendfsync_always(tmp_path: Path) -> None:
    server = start(tmp_path, *ALWAYS)
    try:
        with server.client() as client:
            client.call("SET", "a", "1")
            resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (5_000, resource.RLIM_INFINITY))
            answered = 1
            with pytest.raises((ConnectionError, EOFError, OSError)):
                for number in range(50):
                    if client.call("SET", f"key:{number}", "x" * 1000).raw == b"+OK\r\n":
                        answered += 1
        assert server.process is not None and server.process.wait(60) == 1
        server.start()
        with server.client() as client:
            found = client.call("DBSIZE").plain()
            assert found in (answered, answered + 1)  # the one that was not answered may be there
    finally:
        server.stop()


def test_shutdown_syncs_and_leaves_no_temporary_file(tmp_path: Path) -> None:
    server = start(tmp_path, "--appendonly", "yes", "--appendfsync", "no")
    try:
        with server.client() as client:
            for number in range(100):
                client.call("SET", f"key:{number}", "x")
            client.call("BGREWRITEAOF")
        assert server.terminate() == 0
        assert not [name for name in os.listdir(tmp_path) if name.startswith("temp")]
        server.start()
        with server.client() as client:
            assert client.call("DBSIZE").plain() == 100
    finally:
        server.stop()


def test_a_server_that_is_shut_down_twice_exits(tmp_path: Path) -> None:
    server = start(tmp_path, *ALWAYS)
    try:
        assert server.process is not None
        server.process.send_signal(signal.SIGTERM)
        server.process.send_signal(signal.SIGTERM)
        assert server.process.wait(60) == 0
    finally:
        server.stop()


def test_no_reply_is_sent_before_the_sync_of_its_batch(tmp_path: Path) -> None:
    """Under strace, if there is one: each reply follows the write to the file and its sync."""
    require("strace")
    server = start(tmp_path, *ALWAYS)
    trace = tmp_path / "trace"
    tracer = subprocess.Popen(
        [
            "strace",
            "-f",
            "-s99",
            "-p",
            str(server.pid),
            "-e",
            "trace=write,sendto,fsync,fdatasync",
            "-o",
            str(trace),
        ],
        stderr=subprocess.PIPE,
    )
    try:
        assert tracer.stderr is not None
        greeting = tracer.stderr.readline()
        if b"not permitted" in greeting:
            pytest.skip("strace may not attach to a process here")
        with server.client() as client:
            for number in range(20):
                client.call("SET", f"key:{number}", "x")
            client.call("PING")  # the last reply is in the trace once this is answered
        tracer.terminate()
        tracer.wait(60)
        events = re.findall(r"key:|sync\(|\+OK", trace.read_text())
        assert events == ["key:", "sync(", "+OK"] * 20, greeting
    finally:
        tracer.kill()
        server.stop()


def test_an_unwritable_directory_is_reported_at_the_start(tmp_path: Path) -> None:
    (tmp_path / "appendonlydir").write_text("a file, not a directory")
    with pytest.raises(RuntimeError, match="(?i)append"):
        start(tmp_path, *ALWAYS)


def test_reloading_the_aof_does_not_append_to_it(tmp_path: Path) -> None:
    server = start(tmp_path, *ALWAYS)
    try:
        with server.client() as client:
            client.call("SET", "a", "1")
            for words in (("DEBUG", "LOADAOF"), ("DEBUG", "RELOAD"), ("SAVE",)):
                assert client.call(*words).raw == b"+OK\r\n"
            client.call("SET", "b", "1")
        written = (tmp_path / "appendonlydir" / "appendonly.aof.1.incr.aof").read_bytes()
        assert written.count(b"*") == 3  # SELECT and two SET
    finally:
        server.stop()


def test_requests_after_a_shutdown_are_not_answered(tmp_path: Path) -> None:
    """The last snapshot does not hold it."""
    server = start(tmp_path, "--save", "3600 1")
    try:
        with server.client() as client:
            client.socket.sendall(b"SET before 1\r\nSHUTDOWN\r\nSET after 1\r\n")
            replies = b""
            while piece := client.socket.recv(100):
                replies += piece
        assert replies == b"+OK\r\n"
        assert server.process is not None and server.process.wait(60) == 0
        server.start()
        with server.client() as client:
            assert client.call("KEYS", "*").raw == b"*1\r\n$6\r\nbefore\r\n"
    finally:
        server.stop()


def test_it_is_ready_when_everything_is_loaded(tmp_path: Path) -> None:
    server = start(tmp_path, *ALWAYS)
    try:
        lines = server.log.read_text().splitlines()
        assert "Ready to accept connections" in lines[-1]
        with server.client() as client:
            client.call("SET", "a", "1")
        server.crash()
        server.start()
        lines = server.log.read_text().splitlines()
        loaded = [i for i in range(len(lines)) if "DB loaded from append only file" in lines[i]]
        ready = [i for i in range(len(lines)) if "Ready to accept connections" in lines[i]]
        assert len(ready) == 2 and loaded[-1] < ready[-1]
    finally:
        server.stop()


def test_a_rewrite_that_has_ended_has_left_nothing_to_clear_away(tmp_path: Path) -> None:
    server = start(tmp_path, *ALWAYS)
    try:
        with server.client() as client:
            for round_ in range(3):
                client.call("SET", "round", str(round_))
                client.call("BGREWRITEAOF")
                wait_until(lambda: rewritten(client), 60, "the rewrite")
                names = {path.name for path in (tmp_path / "appendonlydir").iterdir()}
                listed = (tmp_path / "appendonlydir" / "appendonly.aof.manifest").read_text().splitlines()
                assert [line.split()[-1] for line in listed] == ["b", "i"]
                assert names == {line.split()[1] for line in listed} | {"appendonly.aof.manifest"}
    finally:
        server.stop()
