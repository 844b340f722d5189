"""Processes, programs, signals and memory behave alike on every system."""

import ctypes
import json
import mmap
import os
import signal
import socket
import subprocess
import sys
import threading
import types
import warnings

import pytest
import redis

import gossamer
from gossamer.system import programs, resources
from gossamer.system.events import InterruptibleEvent
from gossamer.system.fatal_signals import signal_stack
from gossamer.system.kind import IS_WINDOWS
from gossamer.system.processes import fork, is_running, python_launch
from support.servers import ServerProcess, server_environment, wait_until

on_windows = pytest.mark.skipif(not IS_WINDOWS, reason="a limit of Windows")


@pytest.mark.processes
@pytest.mark.skipif(IS_WINDOWS, reason="Windows cannot fork")
def test_a_fork_beside_a_thread_gives_no_warning():
    done = threading.Event()
    threading.Thread(target=done.wait, daemon=True).start()
    with warnings.catch_warnings(record=True, action="always") as caught:
        if (child := fork()) == 0:
            os._exit(0)
    done.set()
    assert os.waitpid(child, 0) == (child, 0) and caught == []


@pytest.mark.processes
def test_asking_whether_a_process_runs_does_not_end_it():
    python, environment = python_launch(dict(os.environ))
    source = "import os, sys; print(os.getpid(), sys.prefix, flush=True); sys.stdin.read()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([python, "-c", source], env=environment, text=True, **pipes) as child:
        assert child.stdout.readline() == f"{child.pid} {sys.prefix}\n"
        assert is_running(child.pid) and is_running(child.pid)
    assert child.returncode == 0 and not is_running(child.pid)


@pytest.mark.processes
def test_a_test_server_ends_with_its_parent_and_removes_its_directory():
    source = """
import subprocess, sys
server = subprocess.Popen([sys.executable, "-m", "gossamer", "test-server", "--json"], stdout=subprocess.PIPE)
print(server.stdout.readline().decode())
"""
    with subprocess.Popen(
        [sys.executable, "-c", source], env=server_environment(), stdout=subprocess.PIPE
    ) as parent:
        details = json.loads(parent.stdout.readline())
    wait_until(lambda: not os.path.exists(details["directory"]))


@pytest.mark.processes
def test_a_paused_process_answers_after_one_resume():
    with gossamer.Server(process=True) as server:
        server.pause()
        server.pause()
        pytest.raises(redis.TimeoutError, server.client(socket_timeout=0.3, retry=None).ping)
        server.resume()
        assert server.client().ping()


@pytest.mark.processes
@pytest.mark.parametrize("is_relayed", [False, True])
def test_a_connected_program_gets_and_sends_bytes_unchanged(is_relayed):
    command = [sys.executable, "-c", "import sys; sys.stdout.buffer.write(sys.stdin.buffer.read()[::-1])"]
    if is_relayed:
        sock, theirs = socket.socketpair()
        with theirs:
            process = programs.start_relayed(command, subprocess.DEVNULL, theirs)
    else:
        process, sock = programs.start_connected(command, subprocess.DEVNULL)
    data = bytes(range(256)) * 2000
    with process, sock, sock.makefile("rb") as answers:
        sock.settimeout(60)
        sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)
        assert answers.read() == data[::-1]


def test_command_lines_of_windows_keep_their_paths_and_take_no_unsafe_word(monkeypatch):
    monkeypatch.setattr(programs, "sys", types.SimpleNamespace(platform="win32"))
    words = programs.split_command(r'"C:\Program Files\ssh.exe" -F C:\config')
    assert words == [r"C:\Program Files\ssh.exe", "-F", r"C:\config"]
    assert programs.quote_word("node-1.example:6379") == "node-1.example:6379"
    for word in ("a&b", "%PATH%", "a b"):
        pytest.raises(OSError, programs.quote_word, word)


@pytest.mark.processes
def test_output_is_utf8_with_lf_and_ends_quietly_when_its_reader_has_gone():
    with gossamer.Server() as server:
        server.execute("SET", "ключ", "x" * 1_000_000)
        command = [sys.executable, "-m", "gossamer", "rdb", server.url]
        report = subprocess.check_output(command, env=server_environment())
        assert "ключ".encode() in report and b"\r" not in report
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen([*command, "-c", "json"], env=server_environment(), **pipes) as tool:
            tool.stdout.close()
            assert tool.stderr.read() == b""


def test_a_signal_ends_the_wait_for_an_event():
    event = InterruptibleEvent()
    assert not event.wait(0.01)
    before = signal.signal(signal.SIGINT, lambda *_: event.set())
    try:
        if IS_WINDOWS:  # as for Ctrl-C, the signal arrives in another thread
            threading.Timer(0.05, signal.raise_signal, [signal.SIGINT]).start()
        else:
            threading.Timer(0.05, signal.pthread_kill, [threading.get_ident(), signal.SIGINT]).start()
        assert event.wait()
    finally:
        signal.signal(signal.SIGINT, before)


def test_resident_memory_falls_again():
    size = 64 << 20
    with mmap.mmap(-1, size) as memory:
        memory[::4096] = b"x" * (size // 4096)
        with_it = resources.resident_bytes()
    assert 0 < resources.resident_bytes() < with_it - size // 2 < resources.system_memory_bytes()


def test_on_macos_the_current_size_is_read_and_not_the_peak(monkeypatch):
    def task_info(task, flavor, info, count):
        assert (task, flavor, count._obj.value) == ("own task", 20, 12)
        info[:3] = (900, 100, 500)  # virtual, resident, peak
        return 0

    monkeypatch.setattr(ctypes.c_uint32, "in_dll", lambda *_: "own task", raising=False)
    assert resources.mach_resident_bytes(types.SimpleNamespace(task_info=task_info)) == 100


@pytest.mark.parametrize(("platform", "words"), [("linux", [7, 0, 4096]), ("darwin", [7, 4096, 0])])
def test_the_signal_stack_has_the_layout_of_its_system(platform, words):
    assert list(memoryview(bytes(signal_stack(platform, 7, 4096))).cast("Q")) == words


@on_windows
@pytest.mark.parametrize(
    "line",
    [
        "pod",
        "serve --port 0 --syslog-enabled yes",
        "serve --port 0 --unixsocket s --unixsocketperm 770",
        "serve --port 0 --supervised systemd",
        "serve --port 0 --daemonize yes -",
    ],
)
def test_what_windows_cannot_do_is_refused_in_one_sentence(tmp_path, line):
    command = [sys.executable, "-m", "gossamer", *line.split()]
    done = subprocess.run(command, cwd=tmp_path, env=server_environment(), input=b"", capture_output=True)
    assert done.returncode == 1 and done.stderr.count(b"\n") == 1 and b"on Windows" in done.stderr, (
        done.stderr
    )


@on_windows
def test_a_server_refuses_what_needs_fork_and_takes_more_clients_than_select():
    with ServerProcess("gossamer", ["--enable-debug-command", "yes", "--compat", "valkey:8.0"]) as server:
        assert b"use SCRIPT DEBUG SYNC" in server.value("SCRIPT", "DEBUG", "YES")
        assert b"needs fork" in server.value("DEBUG", "PAUSE-AFTER-FORK", 1)
        assert server.call("DEBUG", "RESTART").is_error
        assert server.call("EVAL", "error('expected')", 0).is_error
        clients = [server.client() for _ in range(600)]
        assert [client.call("INCR", "n").plain() for client in clients] == list(range(1, 601))
        for client in clients:
            client.close()
        assert "fatal" not in server.log_tail()


@on_windows
def test_ctrl_c_makes_a_server_save_and_exit(tmp_path):
    source = """
import os, signal, subprocess, sys
signal.signal(signal.SIGINT, lambda *_: None)
server = subprocess.Popen([sys.executable, "-m", "gossamer", "serve", *sys.argv[1:]])
sys.stdin.read()
os.kill(0, signal.CTRL_C_EVENT)
sys.exit(server.wait(60))
"""
    server = ServerProcess("gossamer", directory=tmp_path, start=False)
    with subprocess.Popen(
        [sys.executable, "-c", source, "--bind", "127.0.0.1", "--port", str(server.port)],
        cwd=tmp_path,
        env=server_environment(),
        stdin=subprocess.PIPE,
        creationflags=subprocess.CREATE_NO_WINDOW,  # Ctrl-C goes to all processes of this new console
    ) as console:
        wait_until(server.answers)
        server.call("SET", "a", 1)
    assert console.returncode == 0
    with gossamer.Server(dir=tmp_path) as restarted:
        assert restarted.execute("GET", "a") == b"1"
