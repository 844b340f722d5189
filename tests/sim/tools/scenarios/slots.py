"""The subcommands of `gossamer cluster` that move slots."""

from sim.tools.scenario import Scenario
from sim.tools.systems import QUORUM, Cluster, keys_in, own_row
from sim.tools.world import HOST

# Until the move resumes, the successor of a Redis source does not know of it, and answers for the moved keys itself.
HIDDEN = [("returned", r"\[ERR\] .* were hidden from clients")]
# MIGRATE deletes a key once the target has it in memory, and keeps it if the target's reply does not arrive.
UNSAVED = [
    ("lost", r"\[ERR\] .* fewer than before"),
    ("returned", r"\[ERR\] .* may have copies"),
    *((kind, r"\[ERR\] .* has restarted from a snapshot") for kind in ("returned", "stale")),
]


class SlotScenario(Scenario):
    sizes, replicas, settings = (5461, 5462, 5461), 1, {}
    moving = (0, 1)
    wanted = (5459, 5464, 5461)  # the number of slots of each shard
    victims = ("a0", "b0")
    repeats = 1
    options = ""
    hides_keys = False

    @classmethod
    def faults_at(cls, step):
        return [] if "SYNCSLOTS" in step else super().faults_at(step)  # SYNCSLOTS CAPA only asks

    @property
    def admits(self):
        """A shard of Gossamer nodes with a replica loses no key to one fault, and one with a quorum never does."""
        if self.settings == QUORUM:
            return []
        faults = sum(" !! " in line and "@" in line for line in self.world.transcript)
        if faults > 1 or not self.replicas or not self.world.is_simulated:
            return HIDDEN + UNSAVED
        return HIDDEN if self.hides_keys else []

    def build(self):
        staying = [sum(self.sizes[:index]) + 10 for index, size in enumerate(self.sizes) if size > 10]
        cluster = Cluster(self.world, self.sizes, self.replicas, **self.settings)
        self.cluster = self.watch(cluster, keys_in(self.moving, 12) + keys_in(staying, 2))
        self.primaries = [shard[0] for shard in cluster.shards]

    def advice_in(self, run):
        """`forget` is advised for a node that is gone for good, and every node returns."""
        return [words for words in super().advice_in(run) if "forget" not in words]

    def recover(self):
        """Two runs need one more round: the first to find a node dead, and one that only reports a loss."""
        super().recover()
        is_fixable = self.injector.down and self.advice_in(self.last)
        if self.last.status and (is_fixable or "moves no further slot" in self.last.text):
            super().recover()

    def sizes_now(self):
        return tuple(sum(own_row(server).slot_count for server in shard) for shard in self.cluster.shards)

    def unmet_goal(self):
        sizes = self.sizes_now()
        return "" if sorted(sizes) == sorted(self.wanted) else f"the shards have {sizes} slots"


class Reshard(SlotScenario):
    name = "reshard"
    subcommands = ("cluster reshard",)

    def command(self):
        source, target, seed = self.primaries
        return f"cluster reshard {seed} --from {source.id} --to {target.id} --slots 2 --yes {self.options}"


class ReshardByKey(Reshard):
    name = "reshard-keys"
    options = "--no-atomic"
    repeats = 2
    hides_keys = True


class ReshardWithoutReplicas(ReshardByKey):
    name = "reshard-no-replicas"
    tool_faults = ("kill-tool",)  # reshard-keys has the others
    replicas, repeats = 0, 1
    server_faults = ("crash", "kill", "freeze", "isolate")


class ReshardAsValkey(ReshardByKey):
    """Replicas know the open slots."""

    name = "reshard-valkey"
    tool_faults = ("kill-tool",)  # reshard-keys has the others
    compat = "valkey:9.1"
    repeats = 1
    hides_keys = runs_on_peers = False


class ReshardWithQuorum(ReshardByKey):
    name = "reshard-quorum"
    tool_faults = ("kill-tool",)  # reshard-keys has the others
    replicas, settings = 2, QUORUM
    repeats = 1
    runs_on_peers = False


class Rebalance(SlotScenario):
    subcommands = ("cluster rebalance",)

    def command(self):
        weights = " ".join(
            f"{each.id}={size}" for each, size in zip(self.primaries, self.wanted, strict=True)
        )
        return (
            f"cluster rebalance {self.primaries[1]} --weight {weights} --use-empty-primaries {self.options}"
        )


class Grow(Rebalance):
    """A new shard gets its first slots, one from each of the others."""

    name = "rebalance-grow"
    sizes, wanted, moving = (8192, 8192, 0), (8191, 8191, 2), (0, 8192)
    victims = ("c0",)


class GrowByKey(Grow):
    name = "rebalance-grow-keys"
    options = "--no-atomic"


class Drain(Rebalance):
    name = "rebalance-drain"
    sizes, wanted = (2, 8191, 8191), (0, 8191, 8193)
    victims = ("a0",)


class DrainByKey(Drain):
    name = "rebalance-drain-keys"
    options = "--no-atomic"
    hides_keys = True


class FixOpenSlot(SlotScenario):
    """Half of a slot's keys have moved."""

    name = "fix-open"
    subcommands = ("cluster fix",)
    moving = (0,)
    hides_keys = True

    def build(self):
        super().build()
        source, target, _ = self.primaries
        target.value("CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
        source.value("CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
        source.value("MIGRATE", HOST, target.port, "", 0, 5000, "KEYS", *keys_in([0], 6))
        self.world.sleep(0.1)
        self.cluster.save()

    def command(self):
        return f"cluster fix {self.primaries[2]} --yes"

    def unmet_goal(self):
        run = self.world.run(f"cluster check {self.cluster}")
        return "`check` has found a problem" if run.status or "WARNING" in run.text else ""


class FixDeadPrimary(FixOpenSlot):
    """The target of that move is dead, and two shards hold no election."""

    name = "fix-dead"
    sizes = (8192, 8192, 0)
    victims = ("b1",)
    hides_keys = False

    def play(self):
        self.injector.fault_kill(self.primaries[1])
        self.world.sleep(1.5 * self.world.failure_s)
        self.injector.steps.clear()
        self.world.note("!! kill:b0@the start")
        return super().play()
