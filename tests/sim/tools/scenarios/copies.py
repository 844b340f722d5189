"""The tools that copy data between systems: `restore`, its live copy, and `cluster import`."""

import re
from unittest import mock

from gossamer.ops.cluster.importing import Import as ImportJob
from gossamer.ops.copy import live_copy, source_pause
from gossamer.ops.copy.applier import Applier
from gossamer.ops.data import destination
from gossamer.ops.data.dataset import MARKER
from gossamer.ops.data.router import WAIT_LIMIT_S, SystemRouter
from gossamer.ops.data.writer import KeyWriter
from gossamer.ops.diagnosis.rules import availability
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.restore import decide
from gossamer.ops.restore.run import ServerRestore
from gossamer.ops.topology import system_ids
from sim.simulation import edit
from sim.tools.faults import Fault, is_request
from sim.tools.histories import Case
from sim.tools.model import SAVED, UNKNOWN, Model, Write
from sim.tools.mutants import Mutant
from sim.tools.scenario import Scenario
from sim.tools.sites import set_replicaof
from sim.tools.systems import SERVICE, Cluster, Group, Replicated, Sentinels, keys_in
from sim.tools.world import HOST

MOVED_SLOT = 6000  # of the second of three shards
SAFE = "it is safe to switch"


class CountingModel(Model):
    """The clients of a live copy's source."""

    def __init__(self, system, keys, databases=1):
        super().__init__(system, keys, databases=databases)
        self.has_switched = lambda: False

    def level_of(self, reply, confirmed):
        """What the source acknowledges after the clients were told to leave it need not be copied."""
        return UNKNOWN if self.thread and self.has_switched() else super().level_of(reply, confirmed)


def shorten_waits(world):
    """The kit's failovers are shorter too. Polling a dead server for 45 s would be most of a history's cost."""
    if world.is_simulated:
        world.enter_context(mock.patch.object(SystemRouter, "wait_limit_s", 5 * world.failure_s))


def empty_if_asked(target, run):
    if "needs an empty target" in run.text:
        for server in target.answering():
            server.call("FLUSHALL")


class Copying(Scenario):
    """`copied` is the model of the keys that must arrive in `target`. Steps that concern the marker say so."""

    subcommands = ("restore",)
    is_for_doctor = resumes_after_doctor = True
    options = ""
    advised_options = ()  # patterns of messages; their group is what the operator adds to the command
    is_target_emptied = (
        False  # by a crash that loses the keys of any client, after the tool has done its work
    )

    def __init__(self, world):
        super().__init__(world)
        shorten_waits(world)
        self.last_primaries = {}  # of the pairs, after a failover

    @classmethod
    def faults_at(cls, step):
        """A failover is the same for every server of a shard."""
        faults = super().faults_at(step)
        return [each for each in faults if each.kind != "failover" or re.fullmatch("[^w]+0", each.victim)]

    def pairs(self):
        return [system for system in self.systems if type(system) is Replicated]

    def fault_failover(self, server):
        self.injector.fault_failover(server)
        self.last_primaries = {each: each.primary() for each in self.pairs()}
        for pair in self.last_primaries:  # or a restart would bring back the old role, with or without a tool
            for each in pair.answering() if server in pair.servers else ():
                each.call("CONFIG", "REWRITE")
                promoted = self.world.server_at(int(each.info().get("master_port", 0)))
                if promoted in pair.servers[1:] and not promoted.is_running:  # a second fault came first
                    set_replicaof(promoted, "")

    def settings(self, **more):
        return {"repl_diskless_sync_delay": 0, **more} if self.world.is_simulated else {}

    def replicated(self, name, replicas=1):
        return self.watch(Replicated(self.world, replicas, name, **self.settings(hz=2)))

    def step_in(self, data):
        step = "EXEC" if data == b"*1\r\n$4\r\nEXEC\r\n" else super().step_in(data)
        return f"{step} marker" if step and MARKER in data else step

    def follow_advice(self, run):
        super().follow_advice(run)
        for pattern in self.advised_options:
            if match := re.search(pattern, run.text):
                self.options = " ".join(dict.fromkeys(f"{self.options} {match[1]}".split()))

    def has_delivered(self):
        return any(run.status == 0 for run in self.world.runs)

    def keeps_a_copy(self, crashed):
        """Nothing replaces the primary of a plain pair, so its replica copies what it has restarted with."""
        is_pairs_primary = any(
            crashed[-1] is self.last_primaries.get(pair, pair.servers[0]) for pair in self.pairs()
        )
        keeps = super().keeps_a_copy(crashed) and not is_pairs_primary
        if not keeps and crashed[-1] in self.target.servers:
            self.empty_target()
        return keeps

    def fault_crash(self, server):
        """See `Injector.lose_memory`."""
        if server.kind != "gossamer" and server in self.target.servers:
            self.empty_target()
        self.injector.fault_crash(server)

    def empty_target(self):
        self.is_target_emptied |= self.has_delivered()

    def unmet_goal(self):
        return (
            "the marker remains" if self.target.call("EXISTS", MARKER) and not self.is_target_emptied else ""
        )

    def check(self):
        super().check()
        self.copied.system = self.target
        if self.last.status == 0 and not self.is_target_emptied:
            self.models.append(self.copied)
            self.check_keys(self.copied)


class RestoreBackup(Copying):
    name = "restore-backup"
    victims = ("a0", "a1", "b0")
    advised_options = (r"(--keys '\*') adds",)

    def build(self):
        source = Replicated(self.world, 0)
        self.copied = Model(source, keys_in([0, 1], 4))
        self.copied.ttls_may_pause = True
        self.world.succeed(self.with_login(f"backup {source} store"))
        source.servers[0].kill()
        self.target = self.watch(Cluster(self.world, **self.settings()))

    def command(self):
        return f"restore store {self.target} {self.options}"


class RestoreExact(Copying):
    """Clients change other keys of the source meanwhile."""

    name = "restore-exact"
    victims = ("s0", "s1", "t0", "t1")
    options = "--exact"

    def build(self):
        self.source, self.target = self.replicated("s"), self.replicated("t")
        self.target.route([["MSET", "key:0", "old", "key:1", "old", "own", 1]], [["WAIT", 1, 1000]])
        self.target.save()
        self.copied = Model(self.source, [f"key:{number}" for number in range(4)], databases=2)
        self.models.append(Model(self.source, ["a", "b", "c", "d"]))

    def command(self):
        source, target = (each.primary() or each.servers[0] for each in (self.source, self.target))
        return f"restore {source} {target} {self.options}"

    def unmet_goal(self):
        is_wrong = self.target.call("EXISTS", "own") == ("--exact" in self.options)
        return (
            "the target's own key is wrong"
            if is_wrong and not self.is_target_emptied
            else super().unmet_goal()
        )


class RestoreReplace(RestoreExact):
    name = "restore-replace"
    options = "--replace --scan"


class Import(Copying):
    """A client changes a key of the source between its copy and its deletion. The cluster has clients too."""

    name = "import"
    subcommands = ("cluster import",)
    victims = ("s0", "s1", "a0", "a1")
    advised_options = ("(--replace) overwrites",)

    def build(self):
        self.source = self.replicated("s")
        self.target = self.watch(Cluster(self.world, **self.settings()), keys_in([2], 4))
        self.copied = Model(self.source, keys_in([0, 1], 3), added_limit=0)  # new keys stay in the source
        self.world.before_request.append(self.change_key)

    @classmethod
    def faults_at(cls, step):
        return [*super().faults_at(step), Fault("crash-shard", "a0", step)]

    def fault_crash_shard(self, _):
        for server in self.target.shards[0]:
            if server.is_running:
                self.injector.fault_crash(server)

    def change_key(self, sock, data):
        if b"\nWATCH\r" in data and not self.copied.count:
            self.world.spawn(lambda: self.copied.write(1)).join()

    def play(self, way=0):
        endanger = self.injector.endanger

        def endanger_copied(server, level, until_s=None):
            endanger(server, level, until_s)
            if server in self.source.servers:
                self.copied.allow_loss(level)

        self.injector.endanger = endanger_copied
        return super().play(way)

    def empty_target(self):
        """The source no longer has the keys, so no crash excuses their loss."""

    def command(self):
        source = self.source.primary() or self.source.servers[0]
        return f"cluster import {self.target} --from {source} --from-pass {self.world.password} --yes {self.options}"

    def operate(self):
        super().operate()
        self.crash_count = len(self.injector.crashed)
        self.keys_left = self.source.call("DBSIZE") if self.last.status == 0 else None

    def unmet_goal(self):
        """A source that crashes after the import loads its snapshot, with the keys that the import has deleted."""
        has_crashed = set(self.injector.crashed[self.crash_count :]) & set(self.source.servers)
        count = self.keys_left if has_crashed else self.source.call("DBSIZE")
        if has_crashed and not isinstance(count, int):  # it crashed before it could answer
            return ""
        return f"the source has {count} keys" if count else ""


class Follow(Copying):
    """The copy must become equal by itself, because the switch would repair a doubled write."""

    name = "follow"
    repeats = 1
    victims = ("s0", "s1", "t0", "t1")
    advised_options = ("(--replace) restarts", "again with (--replace --allow-shrink)")
    rounds_of_advice = 4  # each kill takes two: to be told of --replace or to empty the target, and to do it

    def build(self):
        self.source, self.target = self.replicated("s"), self.replicated("t")
        self.add_clients([f"key:{number}" for number in range(6)])

    def add_clients(self, keys):
        self.copied = CountingModel(self.source, keys, min(2, self.source.databases, self.target.databases))
        self.copied.has_switched = self.has_delivered
        self.models.append(self.copied)
        self.source_name = str(self.source)

    def command(self):
        target = self.target.primary() or self.target.servers[0]
        return f"restore {self.source_name} {target} --follow {self.options}"

    def has_delivered(self):
        return self.last is not None and SAFE in self.last.text

    def follow_advice(self, run):
        super().follow_advice(run)
        empty_if_asked(self.target, run)

    def meanwhile(self):
        self.world.sleep(0.6)

    def fault_failover(self, server):
        """The other clients may be waiting at a paused node, so a new one writes to the new primary."""
        super().fault_failover(server)
        if server in self.source.servers:
            key = f"{next(iter(self.copied.writes))}:late"
            level = self.copied.level_of(self.source.call("SET", key, 1), 0) or UNKNOWN
            self.copied.writes.setdefault(key, [Write(None, SAVED, 0)]).append(
                Write(b"1", level, self.world.now())
            )

    def is_equal(self):
        return self.last.has_ended or self.copied.values_in(self.source) == self.copied.values_in(self.target)

    def switch(self, run):
        run.signal("SIGUSR1")

    def operate(self):
        run = self.last = self.world.start(self.task_words())
        if run.wait_for_text(" follows ", 300):
            self.meanwhile()
            self.copied.stop()
            if not self.world.until(self.is_equal, WAIT_LIMIT_S + 5 * self.world.failure_s, 0.5):
                self.world.violate("diverged", str(self.copied.values_in(self.target)))
            self.copied.start()
            self.switch(run)
        run.wait()
        if self.has_delivered():  # the operator switches the clients, whatever becomes of the tool
            self.copied.stop()
            self.models.clear()
            run.status = 0
            for server in self.source.answering():
                server.call("CLIENT", "UNPAUSE")


class FollowAndHold(Follow):
    """One client is slow to switch. If the source accepts its write, the tool must fail."""

    name = "follow-hold"
    options, is_switching = "--hold", True
    victims = ("s0", "s1")

    def step_in(self, data):
        return super().step_in(data) if self.has_delivered() else ""

    @classmethod
    def faults_at(cls, step):
        return super().faults_at(step) if "PAUSE" in step else []

    def switch(self, run):
        super().switch(run)
        if run.wait_for_text(SAFE):
            doctor = self.world.later(2, self.consult_doctor) if self.way else None
            is_accepted = self.world.until(
                lambda: self.source.call("SET", "slow", 1) == b"OK", 9 if doctor else 3, 0.1
            )
            if doctor:
                doctor.join()
            run.signal("SIGTERM")
            if run.wait().status == 0 and is_accepted:
                self.world.violate("lost", "a write after the switch")


class FollowSentinels(Follow):
    """From a Sentinel system into a group. The Sentinel `sw0` is the one that the user names."""

    name = "follow-sentinel"
    victims = ("s0", "s1", "sw0", "g0", "g1")
    runs_on_peers = False

    def build(self):
        self.source = self.watch(Sentinels(self.world, **self.settings(hz=2)))
        self.target = self.watch(Group(self.world, **self.settings()))
        self.add_clients([f"key:{number}" for number in range(6)])
        self.source_name = f"sentinel://{self.source.sentinels[0]}/{SERVICE}"

    def empty_target(self):
        """A group keeps its keys on disk."""


class FollowIntoCluster(Follow):
    """All keys go to one shard."""

    name = "follow-into-cluster"
    victims = ("ta0", "ta1")

    def build(self):
        self.source = self.replicated("s", 0)
        self.target = self.watch(Cluster(self.world, (16382, 1, 1), name="t", **self.settings()))
        self.add_clients(keys_in([0, MOVED_SLOT], 4))

    def command(self):
        return f"restore {self.source_name} {self.target} --follow {self.options}"


class FollowCluster(Follow):
    """Someone moves a slot between the two other shards of the source meanwhile."""

    name = "follow-cluster"
    victims = ("sa0", "sa1")
    has_moved = False

    @classmethod
    def faults_at(cls, step):
        """The third shard repeats the steps of the second."""
        return [] if step.startswith("sc") else super().faults_at(step)

    def build(self):
        self.source = self.watch(Cluster(self.world, name="s", **self.settings()))
        self.target = self.replicated("t", 0)
        self.add_clients(keys_in([0, MOVED_SLOT], 4))

    def meanwhile(self):
        if self.has_moved:
            return
        self.has_moved = True
        old, new = (shard[0] for shard in self.source.shards[1:])
        new.value("CLUSTER", "SETSLOT", MOVED_SLOT, "IMPORTING", old.id)
        old.value("CLUSTER", "SETSLOT", MOVED_SLOT, "MIGRATING", new.id)
        while keys := old.value("CLUSTER", "GETKEYSINSLOT", MOVED_SLOT, 3):
            old.call("MIGRATE", HOST, new.port, "", 0, 5000, *self.world.auth_words(), "KEYS", *keys)
            self.world.sleep(0.2)
        for server in (new, old):
            server.value("CLUSTER", "SETSLOT", MOVED_SLOT, "NODE", new.id)


class FollowBetweenClusters(Follow):
    """The slots are divided differently: `sa` has keys of both shards of the target, and `tb` of both of the source.

    Each has a third primary only to vote.
    """

    name = "follow-clusters"
    victims = ("sa0", "tb0")

    @classmethod
    def faults_at(cls, step):
        """The other shards repeat the steps of these."""
        return super().faults_at(step) if step.startswith(("sa", "tb")) else []

    def build(self):
        self.source = self.watch(Cluster(self.world, (8000, 8383, 1), name="s", **self.settings()))
        self.target = self.watch(Cluster(self.world, (1000, 15383, 1), name="t", **self.settings()))
        self.add_clients(keys_in([0, 4000, 12000], 2))

    def command(self):
        return f"restore {self.source_name} {self.target} --follow {self.options}"


class RerunRestore(Copying):
    """The tool is killed. Before its next run, one of its two addresses leads to another system.

    The other target was made from the first one's files, so it has the marker.
    """

    name = "rerun-restore"
    repeats = 1
    kept = None  # the target's values after the fault

    @classmethod
    def faults_at(cls, step):
        return [Fault(kind, "", step) for kind in ("other-source", "other-target") if is_request(step)]

    def build(self):
        self.source, self.target = self.replicated("s", 0), self.replicated("t", 0)
        self.source.call("MSET", "shared", 1, "first", 1)

    def command(self):
        return f"restore {self.source} {self.target} {self.options}"

    def operate(self):
        self.last = self.world.start(self.task_words())
        if self.last.wait_for_text(" follows "):
            self.last.signal("SIGTERM")
        self.last.wait()

    def fault_other_source(self, sock):
        self.exchange(sock, self.source, keeps_files=False)

    def fault_other_target(self, sock):
        self.exchange(sock, self.target, keeps_files=True)

    def exchange(self, sock, system, keeps_files):
        def replace_server():
            if keeps_files:
                system.save()
            system.servers[0].kill()
            system.servers[0].start()
            system.route([["MSET", "shared", 2, "second", 2], ["DEL", "first"]])
            self.kept = {key: self.target.call("GET", key) for key in ("shared", "first", "second")}

        sock.after_send = sock.process.kill
        self.injector.last_for(0.1, replace_server)

    def check(self):
        for key, value in (self.kept or {}).items():
            if value and self.target.call("GET", key) != value:
                self.world.violate("lost", key)


class RerunFollow(RerunRestore):
    name = "rerun-follow"
    options = "--follow --replace"


def without(owner, name):
    return [(owner, name, lambda original: lambda *_: False)]


MUTANTS = [
    Mutant(
        "a key that is written again gets its expiry time as its TTL",
        edit(KeyWriter, "restore_command", 'words.append(b"ABSTTL")', "pass"),
        Case("restore-exact", ("lose-reply@t0 SET#1",)),
        "wrong TTL",
    ),
    Mutant(
        "the doctor ends the pause of a switch",
        [
            (
                availability,
                "end_pause_steps",
                lambda _: lambda server: [Step("End the pause", server.cli("CLIENT", "UNPAUSE"))],
            )
        ],
        Case("follow-hold", way=1),
        "lost",
    ),
    Mutant(
        "a restore succeeds before a replica has its keys",
        without(destination, "await_replicas"),
        Case("restore-backup", ("isolate:a0@a0 SET#1",)),
        "lost",
    ),
    Mutant(
        "an import deletes keys that the cluster has not saved",
        without(ImportJob, "save_node"),
        Case("import", ("crash-shard:a0@s0 EXEC#1",)),
        "lost",
    ),
    Mutant(
        "an import deletes a key before the cluster has saved its last value",
        edit(ImportJob, "run", "keeps_unsaved=True", "keeps_unsaved=False"),
        Case("import", ("crash-shard:a0@s0 EXEC#1",)),
        "stale",
    ),
    Mutant(
        "a restore misses a restart of its target at the last step",
        edit(ServerRestore, "run_passes", "destination.check_failover()", "pass"),
        Case("restore-exact", ("crash:t0@t0 after DEL marker#2",)),
        "lost",
    ),
    Mutant(
        "a copy is safe to switch to before a replica has its keys",
        without(live_copy, "await_replicas") + without(live_copy.CopyMarker, "remove"),
        Case("follow-into-cluster", ("isolate:ta0@ta0 SET#1",)),
        "lost",
    ),
    Mutant(
        "a copy is safe to switch to although a failover has ended the pause",
        without(live_copy.LiveCopy, "confirm_switch") + without(live_copy.LiveCopy, "pause_replicas"),
        Case("follow", ("failover:s0@t0 DEL marker#1",)),
        "lost",
    ),
    Mutant(
        "a held pause ends unnoticed in a restart",
        without(source_pause, "gap_since"),
        Case("follow-hold", ("crash:s0@s0 after CLIENT PAUSE#1",)),
        "lost",
    ),
    Mutant(
        "a restarted copy applies writes twice",
        [
            (Applier, "skip", lambda original: Applier.add),
            *without(live_copy.LiveCopy, "refuse_foreign_writes"),
        ],
        Case("follow", ("kill-tool@s0 CLIENT PAUSE#1",)),
        "diverged",
    ),
    Mutant(
        "a resumed restore overwrites the keys of another system",
        without(decide, "may_be_other_system"),
        Case("rerun-restore", ("other-target@t0 SET#1",)),
        "lost",
    ),
    Mutant(
        "a restarted copy replaces its keys by those of another system",
        without(system_ids, "may_be_other_system"),
        Case("rerun-follow", ("other-source@t0 SET#1",)),
        "lost",
    ),
]
