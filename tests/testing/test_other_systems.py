"""The test kit asks for nothing that only POSIX systems have: it runs where that is taken away."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

TOOL = Path(__file__).parent.parent.parent / "tools" / "try_wheel.py"

# Modules and names that Python lacks on Windows. What the standard library itself needs of them is loaded before.
WITHOUT = """
import asyncio, os, random, runpy, select, shutil, signal, socket, subprocess, sys, tempfile
import redis

MODULES = {"fcntl", "grp", "posix", "pwd", "resource", "syslog", "termios"}
NAMES = {
    os: "O_CLOEXEC O_DIRECTORY O_NONBLOCK RTLD_DEEPBIND WNOHANG fdatasync fork getuid pipe2 setsid sysconf uname",
    select: "epoll poll",
    signal: "SIGALRM SIGBUS SIGCONT SIGHUP SIGKILL SIGPIPE SIGSTOP SIGUSR1 alarm",
    socket: "AF_UNIX",
}

class Absent:
    def find_spec(self, name, path=None, target=None):
        if name in MODULES:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

for name in MODULES:
    sys.modules.pop(name, None)
for module, names in NAMES.items():
    for name in names.split():
        if hasattr(module, name):
            delattr(module, name)
sys.meta_path.insert(0, Absent())

def refuse_open_files(event, arguments):
    if event in ("os.rename", "os.remove") and os.path.isdir("/proc/self/fd"):
        opened = {os.path.realpath(f"/proc/self/fd/{number}") for number in os.listdir("/proc/self/fd")}
        if opened.intersection(arguments[:2]):
            raise PermissionError(13, f"Windows renames and removes no open file: {arguments}")

sys.addaudithook(refuse_open_files)
sys.modules["lupa.luajit21"] = None  # as on macOS
runpy.run_path(sys.argv[1])

import gossamer
with tempfile.TemporaryDirectory() as place:
    with gossamer.Server(dir=place, replicas=1) as server:
        for words in ("CONFIG SET appendonly yes", "BGREWRITEAOF", "BGSAVE"):
            server.execute(*words.split())
            server.execute("INCR", "n")
            server.clock.shift(1)
        assert "Windows" not in str(server.log + server.replicas[0].log), server.log
    with gossamer.Server(dir=place, appendonly=True) as server:
        assert server.execute("GET", "n") == b"3"
for kind in (gossamer.SentinelGroup, gossamer.Group):
    with kind() as group:
        group.primary.kill()
        group.wait_for_failover()
"""


def test_servers_and_clusters_run_without_what_windows_lacks() -> None:
    done = subprocess.run(
        [sys.executable, "-c", WITHOUT, str(TOOL)], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0 and " works, " in done.stdout, done.stderr
