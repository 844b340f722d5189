"""Counts a server's instructions per request with Valgrind, for two installs side by side.

    PYTHONPATH=tests python -m bench.instructions OLD_DIRECTORY NEW_DIRECTORY

Each directory comes from `pip install --no-deps --target`. Unlike a time, the count does not depend on the machine's
load. Timers run by the clock, so `hz` is 1, and the smallest of several counts is taken.
"""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from support.servers import free_port, wait_until
from support.wire import WireClient, connect, encode

BATCH = 100
ROUNDS = 10
REPEATS = 3


def pipelined(*request):
    def load(client, _):
        client.pipeline([request] * BATCH)

    return load


def single(client, _):
    for _ in range(BATCH):
        client.call("GET", "key")


def blocking(request, write):
    """The request blocks and is served, a batch at a time. Each pair counts as one request."""

    def load(client, waiters):
        for waiter in waiters:
            waiter.send_raw(encode(["PING"]) + encode(request))
            waiter.read()
        client.pipeline([write] * BATCH)
        for waiter in waiters:
            assert not waiter.read().is_null

    return load


def single_write(client, _):
    for _ in range(BATCH):
        client.call("SET", "key", "value")


def attach_replica(port):
    """One that reads everything at once, and sends nothing that would be counted."""
    link = connect("127.0.0.1", port, 600)
    link.settimeout(None)
    link.sendall(encode(["SYNC"]))

    def read():
        with link, contextlib.suppress(ConnectionError):
            while link.recv(1 << 20):
                pass

    threading.Thread(target=read, daemon=True).start()


FIRST_WITH_REPLICA = "GET with a replica"
LOADS = {
    "GET": single,
    "GET, pipelined": pipelined("GET", "key"),
    "SET, pipelined": pipelined("SET", "key", "value"),
    "BLPOP and RPUSH": blocking(("BLPOP", "list", 0), ("RPUSH", "list", "job")),
    "the same with a timeout": blocking(("BLPOP", "list", 1000), ("RPUSH", "list", "job")),
    "XREADGROUP and XADD": blocking(
        ("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "NOACK", "STREAMS", "stream", ">"),
        ("XADD", "stream", "MAXLEN", 10, "*", "f", "v"),
    ),
    FIRST_WITH_REPLICA: single,
    "SET with a replica": single_write,
    "the same, pipelined": pipelined("SET", "key", "value"),
}


def count_all(install):
    port = free_port()
    with tempfile.TemporaryDirectory() as directory:
        valgrind = [
            "valgrind",
            "-q",
            "--tool=callgrind",
            "--trace-children=yes",
            f"--callgrind-out-file={directory}/out",
        ]
        serve = [
            "-m",
            "gossamer",
            "serve",
            "--port",
            str(port),
            "--dir",
            directory,
            "--save",
            "",
            "--hz",
            "1",
        ]
        options = ["--slowlog-log-slower-than", "100000000", "--logfile", "log"]
        options += ["--bgsave-default-method", "forkless"]  # Valgrind fails in a forked child
        environment = os.environ | {"PYTHONPATH": install, "PYTHONHASHSEED": "0"}
        server = subprocess.Popen([*valgrind, sys.executable, *serve, *options], env=environment)
        try:
            log = Path(directory, "log")
            wait_until(lambda: log.exists() and "Ready to accept" in log.read_text(), 900, "the server")
            client, *waiters = [WireClient(port, timeout_s=600) for _ in range(BATCH + 1)]
            client.call("SET", "key", "value")
            client.call("XGROUP", "CREATE", "stream", "g", "$", "MKSTREAM")
            counts = {}
            for name, load in LOADS.items():
                if name == FIRST_WITH_REPLICA:
                    attach_replica(port)
                    wait_until(lambda: "state=online" in client.info().get("slave0", ""), 600, "the replica")
                load(client, waiters)
                count_since_last(server.pid, directory)
                samples = []
                for _ in range(REPEATS):
                    for _ in range(ROUNDS):
                        load(client, waiters)
                    samples.append(count_since_last(server.pid, directory))
                counts[name] = min(samples) / (ROUNDS * BATCH)
            return counts
        finally:
            server.kill()
            server.wait()


def count_since_last(pid, directory):
    subprocess.run(["vgdb", f"--pid={pid}", "dump"], check=True, capture_output=True)
    (dump,) = Path(directory).glob("out.*")
    count = int(re.search(rb"(?m)^(?:summary|totals): (\d+)", dump.read_bytes())[1])
    dump.unlink()
    return count


if __name__ == "__main__":
    old, new = (count_all(install) for install in sys.argv[1:3])
    for name in LOADS:
        print(f"{name:24} {old[name]:9.0f} {new[name]:9.0f} {new[name] / old[name] - 1:+7.1%}")
