"""Every topology as real processes behind one interface: what operators do to it, and what goes wrong."""

import shutil

from gossamer.base.crc16 import key_slot
from support.servers import ServerProcess, wait_until
from support.systems.clusters import SLOTS, ClusterOfProcesses
from support.systems.groups import GroupOfProcesses
from support.systems.sentinels import NAME, SentinelProcess
from support.tools.data_path import add_empty_primary, do

QUICK = ["--repl-diskless-sync-delay", "0", "--hz", "100"]


def strings_of(server):
    keys = do(server, "KEYS *")
    with server.client() as client:
        values = client.pipeline([["GET", key] for key in keys]) if keys else []
    return {key.decode(): value.plain() for key, value in zip(keys, values, strict=True)}


class Replicated:
    """A primary with `size - 1` replicas. `shards` has each shard's servers, the primary first."""

    def __init__(self, stack, kind="redis-server", size=3):
        self.shards = [[stack.enter_context(ServerProcess(kind, QUICK)) for _ in range(size)]]
        self.attach()

    def attach(self):
        primary, *replicas = self.shards[0]
        for replica in replicas:
            do(replica, f"REPLICAOF 127.0.0.1 {primary.port}")
        self.settle()

    def settle(self):
        """Wait until every replica has its primary's writes."""

        def has_caught_up(replica, wanted):
            info = replica.info("replication")
            is_linked = (info.get("master_link_status"), info["master_replid"]) == (
                "up",
                wanted["master_replid"],
            )
            return is_linked and int(info["slave_repl_offset"]) >= int(wanted["master_repl_offset"])

        for primary, *replicas in self.shards:
            for replica in replicas:
                wait_until(lambda p=primary, r=replica: has_caught_up(r, p.info("replication")))
            wait_until(
                lambda p=primary, n=replicas: (
                    do(p, "INFO replication").count(b"state=online,offset") >= len(n)
                )
            )

    def entrances(self):
        """What a tool may be given as the address."""
        return [server for shard in self.shards for server in shard]

    def shard_of(self, key):
        return 0

    def content(self):
        return {key: value for shard in self.shards for key, value in strings_of(shard[0]).items()}

    def hold(self, prefix, count, value=1, *options):
        """Replace the keys with this prefix by `count` new ones."""
        keys = [f"{prefix}:{n}" for n in range(count)]
        for index, (primary, *_) in enumerate(self.shards):
            old = [["DEL", key] for key in do(primary, f"KEYS {prefix}:*")]
            do(
                primary,
                "PING",
                *old,
                *(["SET", k, value, *options] for k in keys if self.shard_of(k) == index),
            )

    def flush(self, shard=0):
        do(self.shards[shard][0], "FLUSHALL")

    def fail_over(self, shard=0):
        self.settle()
        servers = self.shards[shard]
        servers.append(servers.pop(0))
        self.promote(servers)

    def promote(self, servers):
        do(servers[0], "REPLICAOF NO ONE")
        self.attach()

    def restart(self, servers):
        """Without their snapshots. Only the members of a group have a log."""
        for server in servers:
            server.crash()
            (server.directory / "dump.rdb").unlink(missing_ok=True)
        for server in servers:
            server.start()
        self.attach()

    def upgrade(self, shard=0):
        """A rolling restart, which leaves no process and no replication ID that a backup has seen."""
        for _ in range(len(self.shards[shard])):
            self.restart(self.shards[shard][1:2])
            self.fail_over(shard)

    def lose_data(self, shard=0):
        self.restart(self.shards[shard][:1])

    def reshard(self, rng):
        """Only a cluster has slots."""


class Watched(Replicated):
    """Reached through a Sentinel, which is told of each new primary: its own failovers take seconds."""

    def __init__(self, stack, kind):
        self.sentinel = stack.enter_context(SentinelProcess(kind, []))
        self.sentinel.start()
        super().__init__(stack, kind)

    def promote(self, servers):
        self.sentinel.call("SENTINEL", "REMOVE", NAME)
        super().promote(servers)

    def restart(self, servers):
        self.sentinel.call("SENTINEL", "REMOVE", NAME)
        super().restart(servers)

    def entrances(self):
        if not self.sentinel.states("SENTINEL", "MASTERS"):
            do(self.sentinel, f"SENTINEL MONITOR {NAME} 127.0.0.1 {self.shards[0][0].port} 2")
        wait_until(
            lambda: [r["flags"] for r in self.sentinel.states("SENTINEL", "REPLICAS", NAME)] == ["slave"] * 2
        )
        return [self.sentinel]


class Grouped(Replicated):
    def __init__(self, stack):
        self.group = stack.enter_context(GroupOfProcesses(3, [*QUICK, "--quorum-timeout", "60"]))
        self.attach()

    def attach(self):
        primary = self.group.members.index(self.group.wait_until_whole())
        self.shards = [self.group.members[primary:] + self.group.members[:primary]]

    def promote(self, servers):
        do(servers[-1], f"FAILOVER TO 127.0.0.1 {servers[0].port}")
        self.group.primary(servers[:1])
        self.attach()

    def lose_data(self, shard=0):
        for member in self.group.members:
            member.crash()
        for member in self.group.members:
            shutil.rmtree(member.directory)
            member.directory.mkdir()
        self.group.start()
        self.attach()


class Sharded(Replicated):
    def __init__(self, stack, kind="redis-server", replicas=1):
        options = [*QUICK, "--cluster-allow-replica-migration", "no"]
        options += ["--cluster-replica-no-failover", "yes", "--cluster-require-full-coverage", "no"]
        self.cluster = stack.enter_context(ClusterOfProcesses([kind], 3, replicas, options))
        self.shards = [[self.cluster.nodes[i] for i in self.cluster.members(shard)] for shard in range(3)]
        self.owners = [s for s in range(3) for _ in range(SLOTS * s // 3, SLOTS * (s + 1) // 3)]
        self.attach()

    def attach(self):
        def view(node):
            lines = [line.split() for line in do(node, "CLUSTER NODES").splitlines()]
            return frozenset((line[0], line[3], line[6] * (line[3] == b"-"), *line[7:]) for line in lines)

        self.settle()
        wait_until(lambda: self.cluster.agrees() and len(set(map(view, self.cluster.nodes))) == 1)

    def shard_of(self, key):
        return self.owners[key_slot(key.encode())]

    def promote(self, servers):
        do(servers[0], "CLUSTER FAILOVER TAKEOVER")
        self.attach()

    def lose_data(self, shard=0):
        self.restart(self.shards[shard])

    def add_shard(self):
        self.shards.append([add_empty_primary(self.cluster)])
        self.cluster.shards += 1
        self.attach()

    def move(self, slots, to):
        """Move slots of one shard, with their keys."""
        source, target = self.shards[self.owners[slots[0]]][0], self.shards[to][0]
        source_id, target_id = (do(node, "CLUSTER MYID").decode() for node in (source, target))
        keys = [key for key in do(source, "KEYS *") if key_slot(key) in slots]
        do(target, *(f"CLUSTER SETSLOT {slot} IMPORTING {source_id}" for slot in slots))
        do(source, "PING", *(["MIGRATE", "127.0.0.1", target.port, key, 0, 60000] for key in keys))
        for node in (target, source):
            do(node, *(f"CLUSTER SETSLOT {slot} NODE {target_id}" for slot in slots))
        for slot in slots:
            self.owners[slot] = to
        self.attach()

    def reshard(self, rng):
        source, to = rng.sample(range(len(self.shards)), 2)
        own = [slot for slot, owner in enumerate(self.owners) if owner == source]
        self.move(own[: rng.choice([1, 100])], to)


TOPOLOGIES = {
    "single": lambda stack: Replicated(stack, size=1),
    "redis pair": lambda stack: Replicated(stack, size=2),
    "gossamer replicas": lambda stack: Replicated(stack, "gossamer"),
    "valkey sentinel": lambda stack: Watched(stack, "valkey-server"),
    "group": Grouped,
    "redis cluster": Sharded,
    "gossamer cluster": lambda stack: Sharded(stack, "gossamer"),
}
