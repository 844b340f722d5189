"""What a new user does, in the Python that runs this file: the steps of the README and the tutorial, and each tool.

    python tour.py [WORD ...]       only the steps whose names contain one of the words

It needs gossamer, redis and pytest, and nothing of the checkout. Each step runs in a new temporary directory, starts
its own servers on free loopback ports, and checks the data afterwards. The exit status is 0 if all steps pass.
"""

from __future__ import annotations

import json
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import traceback
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import redis

GOSSAMER = [sys.executable, "-m", "gossamer"]
HOST = "127.0.0.1"
LIMIT_S = 300  # for one command or wait; an emulated processor is slow
BINARY = b"a\nb\r\n\x1a\x00\xff"  # text mode would change or cut it
DATA = {b"text": BINARY, b"number": b"1", "clé:1".encode(): b"x" * 100_000}
README_TESTS = """
def test_session_ends(redis_server, redis_client):
    redis_client.set("session", "Ada", ex=1800)
    redis_server.clock.shift(1800)
    assert redis_client.get("session") is None


def test_failover(redis_cluster):
    client = redis_cluster.client(decode_responses=True)
    client.set("user:1", "Ada")
    redis_cluster.get_node_from_key("user:1").kill()
    redis_cluster.wait_for_failover()
    assert client.get("user:1") == "Ada"
"""
STEPS: dict[str, Callable[[], None]] = {}


def step(function: Callable[[], None]) -> Callable[[], None]:
    STEPS[function.__name__.replace("_", "-")] = function
    return function


# -- running programs ---------------------------------------------------------------------------------------


def run(command: list[str], given: bytes = b"", good: tuple[int, ...] = (0,)) -> str:
    done = subprocess.run(command, input=given, capture_output=True, timeout=LIMIT_S, check=False)
    text = (done.stdout + done.stderr).decode("utf-8", "replace")
    assert done.returncode in good and "Traceback" not in text, f"{command}: {done.returncode}\n{text}"
    return text


def tool(*words: object, given: bytes = b"", good: tuple[int, ...] = (0,)) -> str:
    return run([*GOSSAMER, *map(str, words)], given, good)


def python(source: str) -> str:
    Path("script.py").write_text(source, "utf-8")
    return run([sys.executable, "script.py"])


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s, f"timed out: {what}"
        time.sleep(0.1)


def free_ports(count: int = 1) -> int:
    """The first of `count` consecutive ports that are free, as are their cluster bus ports."""
    while True:
        first = random.randrange(11_000, 20_000)
        with suppress(OSError), ExitStack() as sockets:
            for port in range(first, first + count):
                for each in (port, port + 10_000):
                    sockets.enter_context(socket.socket()).bind((HOST, each))
            return first


def is_listening(port: int) -> bool:
    with suppress(OSError), socket.create_connection((HOST, port), 1):
        return True
    return False


@contextmanager
def background(*words: object, port: int = 0) -> Iterator[subprocess.Popen[bytes]]:
    """Run a subcommand during the block, which begins when it listens on `port`."""
    log = Path(f"{words[0]}-{port}.log")
    with log.open("ab") as output:
        process = subprocess.Popen(
            [*GOSSAMER, *map(str, words)], stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    try:
        wait_until(lambda: not port or process.poll() is not None or is_listening(port), f"port {port}")
        assert process.poll() is None, log.read_text("utf-8", "replace")
        yield process
    finally:
        process.terminate()
        process.wait(LIMIT_S)
    assert b"Traceback" not in log.read_bytes(), log.read_text("utf-8", "replace")


class Served(redis.Redis):
    """A client that knows its server's process and address."""

    process: subprocess.Popen[bytes]
    port: int
    address: str

    def field(self, name: str) -> Any:
        return self.info().get(name)

    def data(self) -> dict[bytes, bytes]:
        return {key: self.get(key) for key in self.keys()}

    def end(self) -> None:
        tool("cli", "-p", self.port, "shutdown")
        assert self.process.wait(LIMIT_S) == 0


@contextmanager
def server(*directives: object, directory: str = "data", file: str = "") -> Iterator[Served]:
    port = free_ports()
    os.makedirs(directory, exist_ok=True)
    words = ["--bind", HOST, "--port", port, "--dir", directory, "--repl-diskless-sync-delay", 0]
    with background("serve", *file.split(), *words, *directives, port=port) as process:
        with Served(HOST, port, socket_timeout=LIMIT_S) as client:
            client.process, client.port, client.address = process, port, f"{HOST}:{port}"
            wait_until(lambda: not client.field("loading"), "loading")
            yield client


def snapshot() -> str:
    """Write an RDB file that holds DATA, and return its path."""
    with server(directory="saved") as client:
        client.mset(DATA)
        client.save()
    return os.path.join("saved", "dump.rdb")


def page(port: int, path: str = "/") -> bytes:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{HOST}:{port}{path}", timeout=LIMIT_S) as response:
        return bytes(response.read())


# -- in Python ----------------------------------------------------------------------------------------------


@step
def kit_readme() -> None:
    Path("test_readme.py").write_text(README_TESTS, "utf-8")
    assert "2 passed" in run([sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"])


@step
def kit_clients() -> None:
    python("""
import asyncio, gossamer, redis
import gossamer.fakeredis as fakeredis

assert fakeredis.FakeRedis().incr("a") == 1

async def main():
    client = fakeredis.FakeAsyncRedis()
    waiting = asyncio.ensure_future(client.blpop(["jobs"]))
    await asyncio.sleep(0.05)
    await client.rpush("jobs", "x")
    assert await waiting == (b"jobs", b"x")

asyncio.run(main())
with gossamer.Server() as server, gossamer.Cluster() as cluster:
    redis.Redis.from_url(server.url).set("a", 1)
    redis.RedisCluster.from_url(cluster.url).set("a", 2)
    assert (server.client().get("a"), cluster.client().get("a")) == (b"1", b"2")
    assert server.client().eval("return cjson.encode({1.5, 'x'})", 0) == b'[1.5,"x"]'
""")


@step
def kit_files() -> None:
    python("""
import gossamer, os

os.mkdir("kit")
for count, process in enumerate((False, True, False), 1):
    with gossamer.Server(dir="kit", appendonly=True, process=process) as server:
        client = server.client()
        assert client.incr("a") == count
        client.save()
        client.bgrewriteaof()
with gossamer.Server(process=True, save="3600 1") as server:
    server.client().set("a", 1)
    server.restart()
    assert server.client().get("a") == b"1"
""")


@step
def embedded() -> None:
    python(f"""
import asyncio, gossamer, subprocess, sys

with gossamer.open("app-data") as db:
    db.set("text", {BINARY!r})
    subprocess.run([sys.executable, "-c", "import gossamer; gossamer.open('app-data').incr('n')"], check=True)
    assert db.get("n") == b"1"
    db.bgrewriteaof()
    shown = subprocess.check_output([sys.executable, "-m", "gossamer", "keys", "count", "./app-data", "*"])
    assert b"2" in shown, shown

async def main():
    async with gossamer.open_async("app-data") as db:
        assert await db.incr("n") == 2

asyncio.run(main())
with gossamer.open("app-data") as db:
    assert db.mget("text", "n") == [{BINARY!r}, b"2"]
""")


# -- the server ---------------------------------------------------------------------------------------------


@step
def serve_rdb() -> None:
    with server() as client:
        assert "OK" in tool("cli", "-p", client.port, "set", "greeting", "hello")
        assert client.getdel("greeting") == b"hello"
        client.mset(DATA)
        for _ in range(2):  # the second save replaces a file
            client.bgsave()
            wait_until(lambda: not client.field("rdb_bgsave_in_progress"), "BGSAVE")
            assert client.field("rdb_last_bgsave_status") == "ok"
        assert client.eval("return redis.call('INCR', KEYS[1])", 1, "number") == 2
        assert client.field("used_memory_rss") > 1 << 20
        client.end()
    with server() as client:
        assert client.data() == {**DATA, b"number": b"2"}


@step
def serve_aof() -> None:
    durable = ("--appendonly", "yes", "--appendfsync", "always", "--save", "")
    with server(*durable) as client:
        client.mset(DATA)
        for _ in range(2):
            client.bgrewriteaof()
            wait_until(lambda: not client.field("aof_rewrite_in_progress"), "BGREWRITEAOF")
            assert client.field("aof_last_bgrewrite_status") == "ok"
            client.append("text", BINARY)
        client.process.kill()
    with server(*durable) as client:
        assert client.data() == {**DATA, b"text": BINARY * 3}


@step
def replication() -> None:
    with server() as primary:
        primary.mset(DATA)
        with server("--replicaof", HOST, primary.port, "--appendonly", "yes", directory="copy") as replica:
            wait_until(lambda: replica.data() == DATA, "the full sync")
            primary.incr("number")
            wait_until(lambda: replica.get("number") == b"2", "the write stream")
            tool("failover", primary.address, "--yes")
            assert replica.field("role") == "master" and replica.data() == {**DATA, b"number": b"2"}


@step
def test_server() -> None:
    port = free_ports()
    with background("test-server", "--port", port, port=port) as process, redis.Redis(HOST, port) as client:
        output = Path(f"test-server-{port}.log")
        wait_until(lambda: output.read_bytes() or process.poll() is not None, "its URL")
        assert output.read_bytes().startswith(b"redis://"), output.read_bytes()
        assert client.incr("a") == 1
        tool("cli", "-p", port, "shutdown")


# -- the tools ----------------------------------------------------------------------------------------------


@step
def administration() -> None:
    Path("redis.conf").write_bytes(b"maxmemory 50mb\r\n")
    with server(file="redis.conf") as client:
        request = b"*3\r\n$3\r\nSET\r\n$4\r\ntext\r\n$%d\r\n%s\r\n" % (len(BINARY), BINARY)
        assert "errors: 0, replies: 1" in tool("cli", "-p", client.port, "--pipe", given=request)
        tool("cli", "-p", client.port, "-x", "set", "other", given=BINARY)
        assert client.data() == {b"text": BINARY, b"other": BINARY}
        raw = subprocess.check_output([*GOSSAMER, "cli", "-p", str(client.port), "--raw", "get", "text"])
        assert raw == BINARY + b"\n"
        assert "2" in tool("keys", "count", client.address, "*")
        tool("config", "set", client.address, "maxmemory", "100mb", "--yes")
        assert client.field("maxmemory") == 100 << 20
        assert b"maxmemory 100mb" in Path("redis.conf").read_bytes()
        assert client.address in tool("doctor", client.address, good=(0, 3))
        tool("stat", client.address, "200ms", 2, "--record", "samples.jsonl")
        assert json.loads(Path("samples.jsonl").read_bytes().split(b"\n")[1])["nodes"]


@step
def files() -> None:
    path = snapshot()
    assert "number" in tool("rdb", path)
    assert "number" in tool("rdb", path, shutil.copy(path, "second.rdb"), "--jobs", 2)
    tool("check-rdb", path)
    os.mkdir("data")
    tool("rdb", "convert", "--to", "valkey-8", path, os.path.join("data", "dump.rdb"))
    with server() as client:
        assert client.data() == DATA
    whole = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$%d\r\n%s\r\n" % (len(BINARY), BINARY)
    Path("cut.aof").write_bytes(whole + whole[:9])
    tool("check-aof", "cut.aof", good=(1,))
    tool("check-aof", "--fix", "cut.aof", given=b"y\n")
    assert Path("cut.aof").read_bytes() == whole


@step
def backups() -> None:
    with server() as source, server(directory="target") as target:
        source.mset(DATA)
        tool("backup", source.address, "backups")
        tool("backup", "verify", "backups")
        tool("compare", "backups", source.address)
        tool("restore", "backups", target.address)
        assert target.data() == DATA
        target.incr("number")
        assert "number" in tool("compare", source.address, target.address, good=(1, 3))


@step
def browse() -> None:
    with server() as client:
        client.mset(DATA)
        for source in (client.address, snapshot()):
            port = free_ports()
            with background("browse", source, "--no-password", "--port", port, port=port):
                assert b"<html" in page(port)


@step
def tutorial() -> None:
    port = free_ports(6)
    address = f"{HOST}:{port}"
    orders = {b"order:%d" % number: b"paid" for number in range(1, 101)}
    try:
        tool("cluster", "up", "--shards", 3, "--replicas", 1, "--port", port)
        tool("cli", "-c", "-p", port, given=b"".join(b"SET %s paid\n" % key for key in orders))
        assert "All 16384 slots covered" in tool("cluster", "check", address)
        tool("stat", address, 1, 2)
        assert "order" in tool("rdb", address)
        tool("rdb", address, "--html", "report.html")
        assert b"order" in Path("report.html").read_bytes()
        tool("backup", address, "backups", "--keep", "daily=7")
        tool("backup", "verify", "backups")
        with background("backup", "follow", address, "archive"):
            wait_until(lambda: archive_end_s() > 0, "the archive's start")
            tool("cli", "-c", "-p", port, "set", "order:101", "open")
            time.sleep(3)
            before_s = time.time()
            time.sleep(3)
            tool("cluster", "call", "--only-primaries", address, "FLUSHALL")
            wait_until(lambda: archive_end_s() > before_s, "the archive")
        tool(
            "restore",
            "archive",
            address,
            "--to",
            time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(before_s)),
        )
        with redis.RedisCluster(HOST, port, socket_timeout=LIMIT_S) as client:
            found = {key: client.get(key) for key in client.scan_iter()}
        assert found == {**orders, b"order:101": b"open"}
    finally:
        stopped = tool("cluster", "down")
    assert "6 of 6 nodes stopped" in stopped


def archive_end_s() -> float:
    lines = tool("backup", "list", "archive", "--metrics", good=(0, 1)).splitlines()
    ends = [float(line.split()[-1]) for line in lines if line.startswith("gossamer_backup_archive_end")]
    return min(ends, default=0)


def passes(name: str) -> bool:
    """Run a step in a directory of its own, which is kept if it fails."""
    directory, began_s, problem = tempfile.mkdtemp(prefix="tour-"), time.monotonic(), ""
    os.chdir(directory)
    try:
        STEPS[name]()
    except Exception:
        problem = f"\n{traceback.format_exc()}Its files are in {directory}"
    os.chdir(os.path.dirname(directory))
    if not problem:
        shutil.rmtree(directory, ignore_errors=True)  # on Windows, a process may still be exiting there
    line = f"{'FAIL' if problem else 'ok':4} {name:16} {time.monotonic() - began_s:5.1f} s{problem}"
    print(line.encode("ascii", "backslashreplace").decode(), flush=True)
    return not problem


def main(words: list[str]) -> int:
    names = [name for name in STEPS if not words or any(word in name for word in words)]
    if not names:
        sys.exit(f"no such step; there are: {' '.join(STEPS)}")
    shown = tool("--version").splitlines()
    print(", ".join([*shown[:2], shown[-1], sys.platform]), flush=True)
    passed = sum(map(passes, names))
    print(f"{passed} of {len(names)} steps passed")
    return 0 if passed == len(names) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
