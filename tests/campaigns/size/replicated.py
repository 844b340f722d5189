"""The jobs of a primary with a replica: under Sentinels, and as a shard of a cluster."""

from __future__ import annotations

from typing import ClassVar

from campaigns.size.contents import fill, whole
from campaigns.size.data import MOVED_SLOTS
from campaigns.size.system import Server, System
from support.systems.clusters import SLOTS
from support.systems.sentinels import NAME, SentinelProcess


class Replicated(System):
    primary: Server
    replica: Server | None = None

    def add_replica(self) -> Server:
        raise NotImplementedError

    def target(self) -> str:
        """The system's address for a tool, once it is ready for a failover."""
        return self.primary.address

    def compare_both(self) -> None:
        self.wait_for_last_write(self.primary, self.replica)
        self.compare(whole(self.primary, self.replica))

    def new_replica(self) -> None:
        with self.measured():
            self.replica = self.add_replica()
            self.wait_for_replica(self.replica, self.primary)
        self.expect_full_syncs(1)
        self.compare_both()

    def failover(self) -> None:
        target = self.target()
        with self.measured():
            self.run_tool("failover", target, "--to", self.replica.address, "--yes")
            self.primary, self.replica = self.replica, self.primary
            self.wait_for_replica(self.replica, self.primary)
        self.expect_full_syncs(0)
        self.compare_both()


class Sentinels(Replicated):
    JOBS: ClassVar = {"new-replica": "", "failover": "new-replica"}
    sentinels: tuple[SentinelProcess, ...] = ()

    def set_up(self) -> None:
        self.primary = self.start_server("first")
        fill(self.primary, self.data)
        lines = [f"sentinel monitor {NAME} 127.0.0.1 {self.primary.port} 2"]
        self.sentinels = tuple(SentinelProcess("gossamer", lines) for _ in range(3))
        for sentinel in self.sentinels:
            sentinel.log, sentinel.checks_cycles = self.logs / f"sentinel-{sentinel.port}.log", False
            sentinel.start()

    def close(self) -> None:
        for sentinel in self.sentinels:
            sentinel.stop()
        super().close()

    def locate(self) -> int:
        return int(self.sentinels[0].value("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)[1])

    def add_replica(self) -> Server:
        return self.start_server("second", "--replicaof", f"127.0.0.1 {self.primary.port}")

    def target(self) -> str:
        def knows_all(sentinel: SentinelProcess) -> bool:
            links = [each["master-link-status"] for each in sentinel.states("SENTINEL", "REPLICAS", NAME)]
            return links == ["ok"] and len(sentinel.states("SENTINEL", "SENTINELS", NAME)) == 2

        self.wait(lambda: all(map(knows_all, self.sentinels)), "the Sentinels to know the replica", 0.5)
        return f"sentinel://127.0.0.1:{self.sentinels[0].port}/{NAME}"


class Cluster(Replicated):
    """One shard has all data, until the reshard moves half of the slots to a second one."""

    JOBS: ClassVar = {"new-replica": "", "failover": "new-replica", "reshard": ""}

    def set_up(self) -> None:
        self.primary = self.start_server("first", "--cluster-enabled", "yes")
        assert self.primary.value("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1) == b"OK"
        self.wait_until_up()
        fill(self.primary, self.data)

    def wait_until_up(self) -> None:
        self.wait(
            lambda: all(b"cluster_state:ok" in each.value("CLUSTER", "INFO") for each in self.servers),
            "the cluster",
        )

    def locate(self) -> int:
        return self.primary.port

    def add_node(self, name: str, *options: str) -> Server:
        node = self.start_server(name, "--cluster-enabled", "yes")
        self.run_tool("cluster", "add-node", node.address, self.primary.address, *options)
        return node

    def add_replica(self) -> Server:
        return self.add_node("second", "--replica")

    def reshard(self) -> None:
        source, old_shard = self.primary, list(self.servers)
        target = self.add_node("third")
        replica = self.add_node(
            "fourth", "--replica", "--primary-id", target.value("CLUSTER", "MYID").decode()
        )
        self.wait_for_replica(replica, target)
        self.wait_until_up()
        with self.measured():
            move = ["--from", source.address, "--to", target.address, "--slots", str(MOVED_SLOTS), "--yes"]
            self.run_tool("cluster", "reshard", source.address, *move)
            self.wait_for_replica(replica, target)
        self.expect_full_syncs(0)
        self.run_tool("cluster", "check", source.address)
        self.wait_for_last_write(source, *old_shard)
        self.wait_for_last_write(target, replica)
        kept, moved = range(MOVED_SLOTS, SLOTS), range(MOVED_SLOTS)
        self.compare(dict.fromkeys(old_shard, kept) | dict.fromkeys([target, replica], moved))
