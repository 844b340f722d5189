"""A copy follows its source into another make and other shards, and has every write when it is told to switch."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from gossamer.ops.backup.live_copy import LiveCopy
from gossamer.ops.backup.restore import MARKER
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import parse_target
from support.clusters import ClusterOfProcesses
from support.data_set import change, content, fill
from support.servers import ServerProcess, wait_until

AT_ONCE = ["--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1"]


class Running:
    """A copy in a thread."""

    def __init__(self, source: int, target: int) -> None:
        self.lines: list[str] = []
        self.stop, self.switch = threading.Event(), threading.Event()
        self.problem: Exception | None = None
        places = parse_target(f"127.0.0.1:{source}"), parse_target(f"127.0.0.1:{target}")
        self.copy = LiveCopy(places[0], places[1], Progress(sys.stderr, False), self.lines.append)
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self) -> None:
        try:
            self.copy.run(self.stop, self.switch)
        except Exception as error:
            self.problem = error

    def end(self) -> None:
        self.thread.join(60.0)
        assert not self.thread.is_alive()


@contextmanager
def copying(source: int, target: int) -> Iterator[Running]:
    running = Running(source, target)
    try:
        wait_until(
            lambda: running.problem is not None or any("follows" in line for line in running.lines), 30.0
        )
        yield running
    finally:
        running.stop.set()
        running.end()


@pytest.mark.peers
def test_a_server_moves_to_another_make_with_its_transactions_and_databases() -> None:
    with ServerProcess("valkey-server", AT_ONCE) as source, ServerProcess("redis-server") as target:
        with source.client() as client, target.client() as other:
            fill(client)
            with copying(source.port, target.port) as running:
                for number in range(5):
                    change(client, number)
                    client.pipeline(
                        [["MULTI"], ["INCR", "a"], ["SELECT", 3], ["INCR", "b"], ["SELECT", 0], ["EXEC"]]
                    )
                running.switch.set()
                running.end()
                assert running.problem is None
                client.send("SET", "too", "late")  # waits: the source takes no writes
                assert content(other) == content_of(source)
                assert other.call("EXISTS", "too", MARKER).plain() == 0


def content_of(server: ServerProcess) -> object:
    with server.client() as client:
        return content(client)


@pytest.mark.peers
def test_a_server_becomes_a_cluster_and_a_cluster_a_server() -> None:
    with (
        ServerProcess("redis-server", AT_ONCE) as source,
        ClusterOfProcesses(["valkey-server"], 3, 0, AT_ONCE) as cluster,
    ):
        with source.client() as client:
            client.pipeline([["SET", f"key:{n}", n] for n in range(200)])
            with copying(source.port, cluster.nodes[1].port) as running:
                client.call("MSET", "x", 1, "y", 2, "z", 3)
                client.call("DEL", "key:1", "key:2", "key:3")
                client.pipeline([["RPUSH", f"list:{n % 9}", n] for n in range(200)])
                client.call("ZUNIONSTORE", "{t}c", 2, "{t}a", "{t}b")
                client.pipeline([["MULTI"], ["INCR", "x"], ["INCR", "y"], ["EXEC"]])
                running.switch.set()
                running.end()
                assert running.problem is None
            wanted = content_of(source)
        sizes = [int(cluster.call(shard, "DBSIZE")[1:-2]) for shard in range(3)]
        assert all(sizes)
        with ServerProcess("redis-server") as back, copying(cluster.nodes[0].port, back.port) as running:
            assert running.problem is None
            with back.client() as client:
                wait_until(lambda: client.call("GET", "y").plain() == b"3")
            running.switch.set()
            running.end()
            assert running.problem is None
            assert content_of(back) == wanted
