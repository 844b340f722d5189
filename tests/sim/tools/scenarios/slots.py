"""The subcommands of `gossamer cluster` that move slots."""

import math
from contextlib import nullcontext
from unittest import mock

from gossamer.cluster import replacement, stepping_down
from gossamer.cluster.core import Core
from gossamer.ops.cluster import move_job, open_slot_risks, slot_mover
from gossamer.ops.cluster.fix import Fixer
from gossamer.ops.cluster.key_mover import KeyMover
from gossamer.ops.cluster.move_job import MoveJob
from gossamer.ops.cluster.moved_keys import Baseline
from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.diagnosis.recovery import endangered_copies
from gossamer.replication.safe_start import SafeStart
from gossamer.resp.pipelines import requests_bytes
from gossamer.server.cluster.node import ClusterNode, SystemClusterBackend
from gossamer.server.cluster.restart import Restart
from sim.simulation import edit
from sim.tools import reports
from sim.tools.cluster_scenario import ClusterScenario
from sim.tools.faults import Fault
from sim.tools.histories import Case
from sim.tools.model import ACKNOWLEDGED, Model, Write
from sim.tools.mutants import Mutant
from sim.tools.systems import QUORUM, Cluster, keys_in, own_row
from sim.tools.world import HOST, PASSWORD

# Until the move resumes, the successor of a Redis source does not know of it, and answers for the moved keys itself.
HIDDEN = [reports.HIDDEN_KEYS]
# MIGRATE deletes a key once the target has it in memory, and keeps it if the target's reply does not arrive.
UNSAVED = reports.OF_MOVES
WITH_DATABASES = ("gossamer", "valkey-server-9")  # the peers whose clusters can have several


class SlotScenario(ClusterScenario):
    sizes, replicas, settings = (5461, 5462, 5461), 1, {}
    moving = (0, 1)
    wanted = (5459, 5464, 5461)  # the number of slots of each shard
    victims, followers = ("a0", "b0"), ("a1", "b1")
    keys_per_slot = 12
    options = ""
    hides_keys = False

    @property
    def admits(self):
        """A shard of Gossamer nodes with a replica loses no key to one fault, and one with a quorum never does."""
        if self.settings == QUORUM:
            return []
        if self.fault_count() > 1 or not self.world.is_simulated:
            return HIDDEN + UNSAVED
        if not self.replicas:
            return UNSAVED
        return HIDDEN if self.hides_keys else []

    def build(self):
        staying = [sum(self.sizes[:index]) + 10 for index, size in enumerate(self.sizes) if size > 10]
        settings = dict(self.settings)
        if self.databases > 1 and (self.world.is_simulated or self.world.kind in WITH_DATABASES):
            settings["cluster_databases"] = self.databases
        cluster = Cluster(self.world, self.sizes, self.replicas, **settings)
        self.cluster = self.watch(cluster, keys_in(self.moving, self.keys_per_slot) + keys_in(staying, 2))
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
        if (
            self.injector.down and self.last.status == 0
        ):  # the clients will now overwrite every key that they change
            (model,) = self.models
            model.stop()
            if "unserved" not in model.differences():
                self.check_keys(model)
            model.start()

    def fault_delay(self, server):
        """As on a busy machine. It decides a race between real servers, and does not count as a fault."""
        server.freeze()
        self.injector.last_for(1, lambda: server.freeze(False))

    def fault_kill_unaware(self, server):
        """`kill`, and on its return it hears from the source before it hears of its successor."""

        def start():
            del server.start
            (key,) = keys_in([self.sizes[0]])  # a write that only the successor has
            assert self.cluster.call("SET", key, "new") == b"OK"
            self.models[0].writes[key] = [Write(b"new", ACKNOWLEDGED, self.world.now())]
            others = [each for each in self.cluster.answering() if each is not self.primaries[0]]
            for each in others:
                each.freeze()
            server.start()
            for each in others:
                self.fault_delay(each)

        self.injector.fault_kill(server)
        server.start = start

    def sizes_now(self):
        return tuple(sum(own_row(server).slot_count for server in shard) for shard in self.cluster.shards)

    def unmet_goal(self):
        if list(self.world.directory.rglob(f"{self.last.words[1]}-*.json")):
            return "its journal remains"
        sizes = self.sizes_now()
        return "" if sorted(sizes) == sorted(self.wanted) else f"the shards have {sizes} slots"


class Reshard(SlotScenario):
    name = "reshard"
    subcommands = ("cluster reshard",)
    databases = 2

    def command(self):
        source, target, seed = self.primaries
        return f"cluster reshard {seed} --from {source.id} --to {target.id} --slots 2 --yes {self.options}"


class ReshardByKey(Reshard):
    name = "reshard-keys"
    options = "--no-atomic"
    repeats, databases = 2, 1
    hides_keys = True


class ReshardWithoutReplicas(ReshardByKey):
    name = "reshard-no-replicas"
    replicas, repeats, followers = 0, 1, ()
    settings = {"cluster_require_full_coverage": "no"}  # clients continue while a shard is down
    server_faults = ("crash", "kill", "freeze", "isolate", "restart")


class ReshardInBatches(ReshardWithoutReplicas):
    """One slot has moved while the next is open. The first batch's steps are those of the base class."""

    name = "reshard-batches"
    repeats, keys_per_slot = 2, 8  # one MIGRATE for each slot

    @classmethod
    def faults_at(cls, step):
        return super().faults_at(step) if step.endswith("#2") else []

    def build(self):
        super().build()
        self.world.enter_context(mock.patch.object(slot_mover, "SLOTS_AT_ONCE", 1))


class ReshardAsValkey(ReshardByKey):
    """Replicas know the open slots. Only the journal tells which nodes form a shard."""

    name = "reshard-valkey"
    compat = "valkey:9.1"
    repeats, databases = 1, 2
    hides_keys = False
    settings = {"user": f"default on >{PASSWORD} ~* &* +@all -cluster|shards"}


class ReshardWithQuorum(ReshardByKey):
    name = "reshard-quorum"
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
    victims, followers, twins = ("c0",), ("a1", "c1"), ("b1",)


class GrowByKey(Grow):
    name = "rebalance-grow-keys"
    options = "--no-atomic"


class Drain(Rebalance):
    name = "rebalance-drain"
    sizes, wanted = (2, 8191, 8191), (0, 8191, 8193)
    victims, followers = ("a0", "c0"), ("a1", "c1")

    def build(self):
        super().build()
        (key,) = keys_in([0])  # its shard gets the highest offset, which wins an election
        self.cluster.route([["SET", f"{key}:large", "x" * 50_000], ["DEL", f"{key}:large"]])


class DrainByKey(Drain):
    name = "rebalance-drain-keys"
    sizes, wanted = (2, 5461, 5460, 5461), (0, 5461, 5462, 5461)  # three shards remain, for an election
    twins = ("d0", "d1")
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
        source.value(
            "MIGRATE", HOST, target.port, "", 0, 5000, *self.world.auth_words(), "KEYS", *keys_in([0], 6)
        )
        self.world.sleep(0.1)
        self.cluster.save()

    def play(self, way=0):
        self.injector.incidents.add_transfer(requests_bytes([keys_in([0], 6)]))
        self.before_task()
        return super().play(way)

    def before_task(self):
        """The faults that are part of the scenario."""

    def command(self):
        return f"cluster fix {self.primaries[2]} --yes"

    def unmet_goal(self):
        run = self.world.run(self.with_login(f"cluster check {self.cluster}"))
        return "`check` has found a problem" if run.status or "WARNING" in run.text else ""


class FixDeadPrimary(FixOpenSlot):
    """The target of that move is dead, and two shards hold no election."""

    name = "fix-dead"
    sizes = (8192, 8192, 0)
    victims, followers, twins = ("b1",), ("a1",), ("c1",)
    hides_keys = False

    @property
    def admits(self):
        """The replica has received and saved the moved keys, so a report that no count supports excuses no loss."""
        return [each for each in super().admits if each is not reports.UNREPLICATED_KEYS]

    def before_task(self):
        self.injector.caused.append(Fault("kill", "b0", "the start"))
        self.injector.fault_kill(self.primaries[1])
        self.world.sleep(1.5 * self.world.failure_s)
        self.injector.steps.clear()
        self.world.note("!! kill:b0@the start")


def returning(owner, name, value):
    return [(owner, name, lambda _: lambda *_: value)]


def keep_only_the_source(session, view, source):
    """Its replica leaves first. Without any guard, gossip decides that order."""
    source.call("CONFIG", "SET", "cluster-allow-replica-migration", "no")
    return nullcontext([])


MUTANTS = [
    Mutant(
        "slots-primary-that-will-yield-is-judged",
        returning(move_job, "await_restarted", ()),
        Case("reshard", ("crash:a0@b0 BGSAVE#1",)),
        "false alarm",
    ),
    Mutant(
        "slots-failover-before-the-first-key-is-reported",
        returning(MoveJob, "has_begun", True),
        Case("reshard-valkey", ("kill:b0@b0 after CLUSTER SETSLOT IMPORTING#1",)),
        "false alarm",
    ),
    Mutant(
        "slots-handover-before-the-first-key-is-reported",
        returning(open_slot_risks, "may_have_imported", True),
        Case("rebalance-drain-keys", ("restart:a0@c0 CLUSTER SETSLOT IMPORTING#1",)),
        "false alarm",
    ),
    Mutant(
        "slots-election-after-the-claim-is-reported",
        returning(Mover, "confirm_claim", None),
        Case("reshard-keys", ("failover:a0@a0 CLUSTER SETSLOT NODE#1",)),
        "false alarm",
    ),
    Mutant(
        "slots-election-after-an-unconfirmed-claim-is-reported",
        returning(move_job, "was_elected_after_claims", False),
        Case("reshard-keys", ("isolate:a1@a0 MIGRATE#1", "kill:a0@b0 CLUSTER SETSLOT NODE#1"), 1179),
        "false alarm",
    ),
    Mutant(
        "slots-failback-of-the-source-is-overlooked",
        returning(Baseline, "has_failed_back", False),
        Case(
            "reshard-valkey", ("isolate:b0@a0 CLUSTER SETSLOT MIGRATING#1", "failover:b0@iteration#14"), 210
        ),
        "returned",
    ),
    Mutant(
        "slots-dead-source-is-overlooked",
        returning(Mover, "exposed_senders", ()),
        Case(
            "reshard-batches",
            ("restart:b0@a0 CLUSTER SETSLOT MIGRATING#2", "kill:a0@a0 CLUSTER SETSLOT NODE#2"),
        ),
        "unhealthy",
    ),
    Mutant(
        "slots-old-copies-are-called-hidden",
        edit(Mover, "report_hidden", "slot not in self.reloaded_slots", "True"),
        Case(
            "reshard-no-replicas",
            ("crash:a0@a0 after CLUSTER SETSLOT NODE#1", "crash:b0@c0 CLUSTER SETSLOT NODE#1"),
        ),
        "false alarm",
    ),
    Mutant(
        "slots-source-hands-over-its-open-slots",
        edit(ClusterNode, "hand_over", "if state.migrating", "if False"),
        Case("reshard-keys", ("restart:a0@a0 MIGRATE#2",)),
        "false failure",
        is_in_server=True,
    ),
    Mutant(
        "slots-small-slots-arrive-in-database-0",
        edit(KeyMover, "prepare_migrate", "source.database", "target.database"),
        Case("reshard-valkey"),
        "lost",
    ),
    Mutant(
        "the doctor restores a snapshot from before a move",
        returning(endangered_copies, "may_predate_move", False),
        Case("reshard-keys", ("crash:a0@b0 BGSAVE#1",), way=1),
        "stale",
    ),
    Mutant(
        "slots-late-assignment-is-not-reported",
        returning(MoveJob, "report_late_assignment", None),
        Case("reshard-keys", ("freeze-tool@b0 CLUSTER SETSLOT NODE#1", "failover:a0@iteration#500")),
        "lost",
    ),
    Mutant(
        "slots-old-snapshot-of-the-target-only-warns",
        returning(MoveJob, "record_restarts", None),
        Case(
            "rebalance-drain",
            ("crash:c0@c0 logs Slot handover finished as confirmed#1", "crash:c1@request#1"),
            30001,
        ),
        "lost",
    ),
    Mutant(
        "slots-drained-source-starts-unguarded",
        edit(Restart, "on_loaded", "each.is_source for", "False for"),
        Case(
            "rebalance-drain",
            ("kill:c0@c0 logs Slot handover electing claimed#1", "crash:a0@iteration#900"),
            30042,
        ),
        "lost",
        True,
    ),
    Mutant(
        "slots-outdated-new-primary-imports",
        returning(SystemClusterBackend, "confirm_data", True)
        + returning(Core, "lacks_claim", False)
        + returning(move_job, "await_restarted", ())
        # A larger second import would pass the stale replica's offset, and wait for it in vain.
        + edit(Model, "changes", "number < self.added_limit", "False")
        + edit(Model, "__init__", "if added_limit:", "if False:")
        + returning(Model, "expiry", math.inf)
        + edit(stepping_down, "check_for_lost_data", "replacement.applies(core)", "False"),
        Case(
            "rebalance-grow",
            ("crash:c0@c0 logs Slot handover electing claimed#1", "freeze-tool@a0 CLUSTER MIGRATESLOTS#2"),
        ),
        "stale",
        is_in_server=True,
    ),
    Mutant(
        "slots-importing-primary-starts-unguarded",
        edit(Restart, "on_loaded", "bool(state.importing) or ", ""),
        Case("rebalance-grow-keys", ("crash:c0@c0 CLUSTER SETSLOT NODE#1",)),
        "lost",
        is_in_server=True,
    ),
    Mutant(
        "slots-successor-yields-after-its-first-write",
        edit(SafeStart, "advance", "self.handle(WRITTEN)", "pass")
        + returning(SystemClusterBackend, "confirm_data", True)
        # The run after a report would delay the primary's return.
        + returning(Mover, "report_damage", None),
        Case("fix-dead", ("crash:b1@b1 logs FAIL message received from about#1",), seed=10377),
        "lost",
        is_in_server=True,
    ),
    Mutant(
        "slots-replaced-source-keeps-its-keys",
        # The run after that report would change the order of gossip.
        returning(replacement, "applies", False) + returning(move_job, "source_failovers", ()),
        Case("reshard-keys", ("kill:a0@a0 MIGRATE#1",)),  # the order of gossip decides
        "unhealthy",
        is_in_server=True,
    ),
    Mutant(
        "slots-loss-is-not-reported",
        returning(move_job, "losses", ()),
        Case("reshard-no-replicas", ("crash:b0@b0 CLUSTER SETSLOT NODE#1",)),
        "lost",
    ),
    Mutant(
        "slots-hidden-keys-only-warn",
        returning(slot_mover, "may_have_deleted", False),
        Case("reshard-keys", ("failover:a0@a0 MIGRATE#2",)),
        "returned",
    ),
    Mutant(
        "slots-shard-stays-split",
        returning(MoveJob, "successors", {}),
        Case("reshard-keys", ("isolate:b0@b0 CLUSTER SETSLOT NODE#1",)),
        "unhealthy",
    ),
    Mutant(
        "slots-old-snapshot-counts-as-current",
        returning(MoveJob, "handle_old_snapshots", None),
        Case("reshard-no-replicas", ("kill:a0@a0 BGSAVE#1",)),
        "returned",
    ),
    Mutant(
        "slots-keys-move-back",
        edit(Fixer, "close_slot", "heir in strays", "False")
        + returning(slot_mover, "may_have_deleted", False),
        Case("fix-dead", ("freeze-tool@b1 CLUSTER SETSLOT IMPORTING#1",)),
        "returned",
    ),
    Mutant(
        "slots-peer-drained-replica-is-elected",
        edit(Mover, "move_between", "if is_last else", "if False else"),
        Case("rebalance-drain-keys", ("kill:c0@c0 BGSAVE#1",), peer="redis-server-8.8"),
        "lost",
    ),
    Mutant(
        "slots-peer-replaced-target-is-overlooked",
        edit(slot_mover, "reason_to_stay_open", " or not (shard or node.slots)", ""),
        Case("reshard-valkey", ("kill-unaware:b0@b0 CLUSTER SETSLOT NODE#1",), peer="valkey-server-9"),
        "lost",
    ),
    Mutant(
        "slots-peer-drain-fails-without-a-fault",
        [(slot_mover, "kept_in_shard", lambda _: keep_only_the_source)]
        + returning(slot_mover, "has_given_up", False)
        + returning(slot_mover, "position_of", None)
        + returning(Mover, "confirm_claim", None),  # it would wait until the delay is over
        Case("rebalance-drain-keys", ("delay:a1@c0 CLUSTER SETSLOT NODE#1",), peer="valkey-server-9"),
        "false failure",
    ),
]
