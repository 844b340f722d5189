"""redis-py, sync and async, and ioredis keep counting while slots move and primaries change."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses

redis = pytest.importorskip("redis", reason="redis-py is absent")

pytestmark = [pytest.mark.timing, pytest.mark.peers]
HERE = Path(__file__).parent
NODE_MODULES = HERE.parents[1] / "build" / "node" / "node_modules"
LONG_S = 90.0
KEYS = 50


class Counter(threading.Thread):
    """One client of redis-py."""

    def __init__(self, port: int, is_async: bool) -> None:
        super().__init__(daemon=True)
        self.port = port
        self.is_async = is_async
        self.ends = False
        self.told: dict[str, int] = {}
        self.progress = 0

    def run(self) -> None:
        if self.is_async:
            asyncio.run(self.count_async())
            return
        with redis.RedisCluster(host="127.0.0.1", port=self.port) as client:
            for number in self.numbers():
                key = f"sync:{number % KEYS}"
                try:
                    self.record_count(key, client.incr(key))
                except redis.RedisError:
                    self.told.pop(key, None)  # it may have counted or not

    async def count_async(self) -> None:
        async with redis.asyncio.RedisCluster(host="127.0.0.1", port=self.port) as client:
            for number in self.numbers():
                key = f"async:{number % KEYS}"
                try:
                    self.record_count(key, await client.incr(key))
                except redis.RedisError:
                    self.told.pop(key, None)

    def numbers(self) -> Iterator[int]:
        number = 0
        while not self.ends:
            yield number
            number += 1

    def passed(self, progress: int) -> bool:
        return self.progress > progress

    def record_count(self, key: str, count: int) -> None:
        self.told[key] = count
        self.progress += 1


def ioredis(port: int, end: Path) -> subprocess.Popen[str] | None:
    """The same in Node; None where ioredis is absent."""
    node = shutil.which("node")
    environment = dict(os.environ)
    environment.setdefault("NODE_PATH", str(NODE_MODULES))
    if (
        node is None
        or subprocess.run([node, "-e", "require('ioredis')"], env=environment, capture_output=True).returncode
    ):
        return None
    words = [node, str(HERE / "ioredis_cluster_session.js"), str(port), str(end)]
    return subprocess.Popen(words, env=environment, stdout=subprocess.PIPE, text=True)


def test_clients_keep_working_while_slots_move_and_primaries_change(tmp_path: Path) -> None:
    with ClusterOfProcesses(
        ["gossamer"], shards=3, replicas=1, arguments=["--repl-diskless-sync-delay", "0"]
    ) as cluster:
        port = cluster.nodes[0].port
        counters = [Counter(port, is_async) for is_async in (False, True)]
        other = ioredis(port, tmp_path / "end")
        try:
            for counter in counters:
                counter.start()

            def all_make_progress(after: str) -> None:
                for counter in counters:
                    wait_until(
                        partial(counter.passed, counter.progress + KEYS), LONG_S, f"a client after {after}"
                    )

            all_make_progress("its start")
            words = ("SLOTSRANGE", 0, 1000, "NODE", cluster.node_id(1))
            assert cluster.call(0, "CLUSTER", "MIGRATESLOTS", *words) == b"+OK\r\n"
            wait_until(
                lambda: b"success" in cluster.call(0, "CLUSTER", "GETSLOTMIGRATIONS"), LONG_S, "the move"
            )
            all_make_progress("a move of slots")
            assert cluster.call(4, "CLUSTER", "FAILOVER") == b"+OK\r\n"
            wait_until(
                lambda: b"role:master" in cluster.call(4, "INFO", "replication"), LONG_S, "the failover"
            )
            all_make_progress("a failover")
        finally:
            for counter in counters:
                counter.ends = True
            (tmp_path / "end").touch()
        for counter in counters:
            counter.join(LONG_S)
        told = {key: count for counter in counters for key, count in counter.told.items()}
        if other is not None:
            told |= json.loads(other.communicate(timeout=LONG_S)[0])
        with redis.RedisCluster(host="127.0.0.1", port=port) as client:
            lost = {key: count for key, count in told.items() if int(client.get(key) or 0) < count}
            assert not lost
            primary = cluster.nodes[2]
            primary.crash()
            wait_until(
                lambda: b"role:master" in cluster.call(5, "INFO", "replication"), LONG_S, "a new primary"
            )
            wait_until(
                lambda: b"state:ok" in cluster.call(0, "CLUSTER", "INFO"), LONG_S, "a cluster that is up"
            )
            for number in range(KEYS):
                assert client.set(f"after:{number}", number)
