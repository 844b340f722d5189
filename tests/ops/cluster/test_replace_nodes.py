"""`gossamer cluster move`: other nodes take over a running cluster, and clients notice redirections only."""

from __future__ import annotations

import os
import threading
from pathlib import Path

import pytest
import redis

from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run

pytestmark = pytest.mark.peers
QUICK = ["--repl-diskless-sync-delay", "0"]


@pytest.fixture(autouse=True)
def journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "gossamer"


def places(cluster: ClusterOfProcesses) -> list[str]:
    return [f"127.0.0.1:{node.port}" for node in cluster.nodes]


class Writer(threading.Thread):
    """A client that writes all the while, and remembers what was answered."""

    def __init__(self, port: int) -> None:
        super().__init__(daemon=True)
        self.client = redis.RedisCluster(host="127.0.0.1", port=port)
        self.is_over = threading.Event()
        self.answered = 0
        self.errors: list[Exception] = []

    def run(self) -> None:
        while not self.is_over.wait(0.001 if self.answered <= 100 else 0.01):
            try:
                self.client.set(f"written:{self.answered}", self.answered)
                self.answered += 1
            except redis.RedisError as error:
                self.errors.append(error)

    def end(self) -> int:
        """How many of the answered writes are lost."""
        self.is_over.set()
        self.join()
        kept = [self.client.get(f"written:{number}") for number in range(self.answered)]
        return sum(value != str(number).encode() for number, value in enumerate(kept))


def test_a_cluster_of_redis_becomes_one_of_valkey_under_writes() -> None:
    with (
        ClusterOfProcesses(["redis-server"], replicas=1, arguments=QUICK) as old,
        ClusterOfProcesses(["valkey-server"], replicas=1, arguments=QUICK, join=False) as new,
    ):
        writer = Writer(old.nodes[0].port)
        writer.start()
        words = ["move", places(old)[0], "--to", *places(new), "--yes"]
        status, output, errors = run(words)
        assert (status, errors) == (0, ""), output
        lost = writer.end()
        assert (lost, writer.errors) == (0, []) and writer.answered > 100
        status, output, _ = run(["check", places(new)[0]])
        assert status == 0 and output.count("1 additional replica(s)") == 3
        for index in range(6):
            assert len(old.call(index, "CLUSTER", "NODES").decode().split("\n")) == 4, "it knows itself alone"

        status, output, _ = run(["move", places(new)[0], "--to", *places(old), "--yes"])
        assert status == 1 and "reads snapshots up to version 10" in output
        assert run(["check", places(new)[0]])[0] == 0, "nothing was changed"


def test_a_move_waits_for_new_replicas_that_load_slowly() -> None:
    with (
        ClusterOfProcesses(["valkey-server"], arguments=QUICK) as old,
        ClusterOfProcesses(["valkey-server"], replicas=1, arguments=QUICK, join=False) as new,
    ):
        for number in range(500):
            old.call(0, "SET", f"{{06S}}{number}", os.urandom(1024).hex())
        for index in range(3, 6):
            new.call(index, "CONFIG", "SET", "key-load-delay", "10000")
            new.call(index, "CONFIG", "SET", "loading-process-events-interval-bytes", "1024")
        status, output, errors = run(["move", places(old)[0], "--to", *places(new), "--yes"])
        assert (status, errors) == (0, ""), output
        assert [new.call(index, "DBSIZE") for index in range(6)].count(b":500\r\n") == 2


def test_a_move_asks_for_no_election_that_would_be_lost() -> None:
    slow_gossip = [*QUICK, "--cluster-node-timeout", "15000"]
    with (
        ClusterOfProcesses(["redis-server"], 2, arguments=QUICK) as old,
        ClusterOfProcesses(["redis-server"], 2, arguments=slow_gossip, join=False) as new,
    ):
        status, output, errors = run(["move", places(old)[0], "--to", *places(new), "--yes"])
        assert (status, errors) == (0, ""), output
        assert [node.log.read_text().count("Manual failover user request") for node in new.nodes] == [1, 1]
