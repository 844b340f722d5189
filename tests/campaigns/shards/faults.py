"""What happens to the cluster while it is queried: slots move, a shard is added, primaries are killed.

Each fault is a client for the Scheduler. A slot can stay half-moved, and a node dead, until a later one.
"""

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.testing.cluster import DEFAULTS, ClusterNode

LOCAL = "127.0.0.1"
SHARDS_MAX = 4
OPEN_SLOTS_MAX = 3


class Faults:
    def __init__(self, cluster, scheduler, workload, counts):
        self.cluster, self.scheduler, self.workload, self.counts = cluster, scheduler, workload, counts
        self.rng = scheduler.rng
        self.shards = [cluster.nodes[shard :: cluster.shards] for shard in range(cluster.shards)]
        self.owners = [shard for shard in range(cluster.shards) for _ in cluster.slots_of(shard)]
        self.targets = {}  # of the slots that are moving key by key
        # Keys on both sides. Deleting one would uncover its copy, also for other commands.
        self.copied = set()
        self.outages = 0  # increases when one begins and when it ends
        self.history = []

    def choose(self):
        faults = [
            self.move_keys,
            self.finish_moves,
            self.move_atomically,
            self.add_shard,
            self.kill_primary,
            self.switch_primary,
        ]
        fault = self.rng.choices(faults, [8, 3, 4, 1, 3, 1])[0]
        yield self.rng.randrange(10)
        yield from self.restart(0.5)
        yield from fault()

    def note(self, fault, details=""):
        self.counts[fault] += 1
        self.history.append(f"{self.scheduler.now_ms() % 10**7} ms: {fault} {details}")

    def primary(self, shard):
        return next(node for node in self.shards[shard] if node.is_primary)

    def order(self, shard, *argv):
        yield self.rng.choice([0, 1, 3, 10])
        reply = yield from self.scheduler.call(self.primary(shard), argv)
        assert not reply.is_error, f"{argv} on shard {shard}: {reply!r}"
        return reply.plain()

    def owner_seen_by(self, node, slot):
        owner = node.running().server.cluster.state.owners[slot]
        return owner and owner.node_id.decode()

    def agreement(self, slot):
        running = [node for node in self.cluster.nodes if node.is_running]
        owner = self.primary(self.owners[slot]).node_id
        yield from self.scheduler.until(
            lambda: all(self.owner_seen_by(node, slot) == owner for node in running), f"the owner of {slot}"
        )

    def new_move(self):
        """A slot that probably has keys, and another shard for it."""
        slot = key_slot(self.workload.key().encode())
        if slot in self.targets or slot == self.owners.index(self.owners[slot]):  # a shard keeps one slot
            return self.new_move()
        others = [shard for shard in range(len(self.shards)) if shard != self.owners[slot]]
        return slot, self.rng.choice([*others, others[-1]])

    # -- key by key ---------------------------------------------------------------------------------------

    def open(self, slot):
        source, target = self.owners[slot], self.targets[slot]
        yield from self.order(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", self.primary(source).node_id)
        yield from self.order(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", self.primary(target).node_id)

    def migrate(self, slot, *options):
        """Move a few keys of a slot, and return them."""
        source, port = self.owners[slot], self.primary(self.targets[slot]).port
        keys = yield from self.order(source, "CLUSTER", "GETKEYSINSLOT", slot, 1000)
        keys = self.rng.sample(sorted(keys), min(len(keys), self.rng.randint(1, 4)))
        if keys:
            yield from self.order(
                source, "MIGRATE", LOCAL, port, "", 0, 5000, "REPLACE", *options, "KEYS", *keys
            )
        return keys

    def move_keys(self):
        if len(self.targets) == OPEN_SLOTS_MAX:
            yield from self.finish_moves()
        slot, target = self.new_move()
        self.targets[slot] = target
        self.note("moves key by key", f"slot {slot} from shard {self.owners[slot]} to {target}")
        yield from self.open(slot)
        for _ in range(self.rng.randrange(3)):
            yield from self.migrate(slot)
        if self.rng.random() < 0.6:
            keys = yield from self.migrate(slot, "COPY")
            self.copied.update(keys)
            self.counts["keys on both sides"] += len(keys)
        if self.rng.random() < 0.4:
            yield from self.finish(slot)

    def finish(self, slot):
        while keys := (yield from self.migrate(slot)):
            self.copied.difference_update(keys)
        source, target = self.owners[slot], self.targets.pop(slot)
        for shard in (target, source):
            yield from self.order(shard, "CLUSTER", "SETSLOT", slot, "NODE", self.primary(target).node_id)
        self.owners[slot] = target
        self.note("finished moves", f"slot {slot}")
        yield from self.agreement(slot)

    def finish_moves(self):
        for slot in list(self.targets):
            yield from self.finish(slot)

    # -- other changes ------------------------------------------------------------------------------------

    def move_atomically(self):
        yield from self.restart(1)  # a target refuses slots while its replica is down
        yield from self.finish_moves()
        first, target = self.new_move()
        source, end = self.owners[first], first + 1
        last = min(SLOT_COUNT, first + self.rng.choice([1, 1500]))
        while end < last and self.owners[end] == source:
            end += 1
        self.note("atomic moves", f"slots {first}-{end - 1} from shard {source} to {target}")
        node_id = self.primary(target).node_id
        yield from self.order(
            source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, end - 1, "NODE", node_id
        )
        self.owners[first:end] = [target] * (end - first)
        yield from self.agreement(first)
        states = [node.running().server.cluster.state for node in self.cluster.nodes]
        yield from self.scheduler.until(lambda: not any(each.handovers for each in states), "the handover")

    def add_shard(self):
        cluster, scheduler = self.cluster, self.scheduler
        if len(self.shards) < SHARDS_MAX:
            yield from self.restart(1)
            self.note("added shards")
            members = [self.new_node() for _ in self.shards[0]]
            known = self.primary(0)
            for node in members:
                node.execute("CLUSTER", "MEET", LOCAL, known.port, known.bus_port)
            yield from scheduler.until(lambda: all(map(self.knows_all, cluster.nodes)), "the meeting")
            for node in members[1:]:
                node.execute("CLUSTER", "REPLICATE", members[0].node_id)
            yield from scheduler.until(lambda: all(node.is_ok for node in members), "the new shard")
            self.shards.append(members)
        yield from self.move_keys()

    def new_node(self):
        cluster = self.cluster
        bus_port = len(cluster.nodes) + 1
        options = DEFAULTS | cluster.options | {"cluster_port": bus_port}
        node = ClusterNode(cluster.runtime, cluster.runtime.ports.reserve_port(), **options)
        node.bus_port = bus_port
        cluster.nodes.append(node)
        node.start()
        node.node_id = node.execute("CLUSTER", "MYID").decode()
        return node

    def knows_all(self, node):
        known = node.running().server.cluster.state.nodes
        return all(each.node_id.encode() in known for each in self.cluster.nodes)

    def is_healthy(self):
        return self.cluster.has_failed_over() and all(n.is_ok for n in self.cluster.nodes if n.is_running)

    def kill_primary(self):
        yield from self.restart(1)
        shard = self.rng.choice(sorted(set(self.owners)))
        node = self.primary(shard)
        self.note("kills", f"{node} of shard {shard}")
        self.outages += 1
        node.kill()
        if len(self.shards[shard]) == 1:
            yield self.rng.choice([10, 300, 3000])
            node.restart()
        yield from self.scheduler.until(self.is_healthy, "a working primary")
        self.outages += 1
        self.note("recoveries", f"{self.primary(shard)}")
        yield from self.reopen(shard)

    def switch_primary(self):
        """A planned failover, which is no outage."""
        yield from self.restart(1)
        shard = self.rng.choice(sorted(set(self.owners)))
        old = self.primary(shard)
        for node in [node for node in self.shards[shard] if node is not old][:1]:
            yield 1000  # after a restart, it needs a bus link to its primary
            self.note("planned failovers", f"from {old} to {node}")
            node.execute("CLUSTER", "FAILOVER")
            yield from self.scheduler.until(lambda: not old.is_primary and self.is_healthy(), "the failover")
            yield from self.reopen(shard)

    def reopen(self, shard):
        yield self.rng.choice([50, 3000 * bool(self.targets)])
        state = self.primary(shard).running().server.cluster.state
        stale = {*state.migrating, *state.importing} - self.targets.keys()
        assert not stale, f"the new primary has slots open whose migration has ended: {sorted(stale)}"
        for slot, target in self.targets.items():  # as `gossamer cluster fix` would
            if shard in (self.owners[slot], target):
                yield from self.open(slot)

    def restart(self, chance):
        for node in self.cluster.nodes:
            if not node.is_running and self.rng.random() < chance:
                self.note("restarts", f"{node}")
                node.restart()
                yield from self.scheduler.until(
                    lambda n=node: n.is_ok and not n.is_primary, "the old primary"
                )
                yield from self.rejoin(node)

    def rejoin(self, node):
        """An old primary follows whoever claims the last of its slots, which may have moved to another shard."""
        primary = self.primary(next(at for at, shard in enumerate(self.shards) if node in shard))
        if node.running().server.cluster.state.myself.primary.node_id.decode() != primary.node_id:
            node.execute("CLUSTER", "REPLICATE", primary.node_id)
            yield 1000
            yield from self.scheduler.until(lambda: node.is_ok, "the old primary's own shard")
