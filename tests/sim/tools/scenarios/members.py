"""The subcommands of `gossamer cluster` that add, remove, restart and configure nodes."""

import re
import shlex
from contextlib import closing
from unittest import mock

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.cluster import roles
from gossamer.ops.cluster import fix, joining, members, replace_nodes
from gossamer.ops.cluster.dns_lookup import Lookup
from gossamer.ops.cluster.plan import Journal
from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.cluster.view import Member
from gossamer.ops.common import runtime
from gossamer.ops.common.targets import Address
from gossamer.ops.topology.tracking import CHECK_VALID_S
from sim.simulation import edit
from sim.tools.cluster_scenario import ClusterScenario
from sim.tools.faults import SERVER_FAULTS, Fault, is_request
from sim.tools.histories import Case
from sim.tools.incidents import HANDOVER
from sim.tools.mutants import Mutant
from sim.tools.scenarios.slots import UNSAVED
from sim.tools.systems import QUORUM, Cluster, keys_in, own_row, table_of
from sim.tools.world import CONFIG_FILE, HOST

KEYS = keys_in([0, 1], 4)


def cluster_of(world, shards, sizes=None, **settings):
    """A cluster whose shards differ, such as `a0 a1, b0, c0`. No replica migrates to a shard without one."""
    cluster = Cluster(world, (), 0, cluster_migration_barrier=9, **settings)
    cluster.shards = [[cluster.new_node(name) for name in shard.split()] for shard in shards.split(",")]
    count = len(cluster.shards)
    sizes = sizes or [len(range(index, SLOT_COUNT, count)) for index in range(count)]
    for server in cluster.servers:
        cluster.start_node(server, cluster.shards, sizes)
    return cluster.wait_until_ok()


def list_in_dns(world, servers):
    """Every name resolves to those of the list that run. All servers share one IP address."""

    def addresses(_):
        return {Address(HOST, server.port) for server in servers if server.is_running}

    world.enter_context(mock.patch.object(Lookup, "addresses", addresses))


def shard_with(cluster, slot=0):
    """The servers of the shard whose slots begin there, the primary first."""
    rows = {server: row for server in cluster.answering() if (row := own_row(server))}
    owners = [each for each, row in rows.items() if row.ranges and row.ranges[0].startswith(f"{slot}-")]
    return owners + [each for each, row in rows.items() if owners and row.primary_id == rows[owners[0]].id]


def names_of(servers):
    return " ".join(sorted(server.name for server in servers))


class Job(ClusterScenario):
    """The keys are in shard a. The other shards only vote."""

    layout, spares, sizes, settings = "a0 a1, b0, c0", "", None, {}
    entry = "a0"  # the node that the command names
    twins = ("c0", "c1")
    tool_freeze_s = 6  # more than the `--wait` of the command
    members = shard = ""  # the goal: all nodes, and those of shard a

    def __getattr__(self, name):
        if name not in self.world.servers:
            raise AttributeError(name)
        return self.world.servers[name]

    @property
    def named(self):
        return self.world.servers[self.entry]

    def set_up(self):
        self.gone = []
        self.wait = "--wait 5" if self.world.is_simulated else ""
        if self.world.is_simulated:  # a minute of watching would be most of a history's cost
            self.world.enter_context(mock.patch.multiple(members, BAN_S=1.0, QUIET_S=0.5))
        super().set_up()

    def build(self):
        self.cluster = cluster_of(self.world, self.layout, self.sizes, **self.settings)
        self.cluster.replicas = len(self.cluster.shards[0]) - 1  # the clients wait for these
        self.watch(self.cluster, KEYS)
        self.new = [self.cluster.add_spare(name) for name in self.spares.split()]

    def keeps_a_copy(self, crashed):
        """A new node counts as a replica for WAIT, so a write may be on any two servers."""
        return len(set(crashed)) < 2

    def fault_destroy(self, server):
        """It never returns. A second such fault could leave a shard without any node."""
        self.injector.fault_kill(server)
        if not self.gone:
            self.gone.append(self.injector.down.pop())

    def destroyed(self):
        return [server for server in self.gone if not server.is_running]

    def recover(self):
        """A run that has succeeded without a node says so, and the operator repeats it once that node is back."""
        super().recover()
        is_warned = re.search("If it returns|was skipped", self.last.text)
        if is_warned and not self.injector.down and self.unmet_goal():
            self.operate()
            self.injector.wait_until_over()
            super().recover()

    def check(self):
        for model in self.models:
            model.stop()
        self.cluster.replicas = 0  # the goal names them
        super().check()

    def unmet_goal(self):
        self.world.until(lambda: not self.difference(), 2 * self.world.failure_s)
        return self.difference()

    def wanted(self, names):
        return names_of(
            server for name in names.split() if (server := self.world.servers[name]) not in self.gone
        )

    def difference(self):
        tables = self.cluster.tables()
        if names_of(tables) != self.wanted(self.members):
            return f"the members are {names_of(tables)}"
        if self.shard and names_of(shard_with(self.cluster)) != self.wanted(self.shard):
            return f"the first shard has {names_of(shard_with(self.cluster))}"
        ports = sorted(server.port for server in tables)
        dead = [server.port for server in self.gone if server.name in self.members]
        for server, rows in tables.items():
            if sorted(row.port for row in rows if row.port not in dead) != ports:
                return f"{server.name} knows {sorted(row.port for row in rows)}"
        return ""


class Create(Job):
    name = "create"
    is_for_doctor = False  # there is no cluster yet
    subcommands = ("cluster create",)
    victims = ("a0",)
    twins = ("c0", "b1", "c1")
    members, shard = "a0 b0 c0 a1 b1 c1", "a0 a1"

    def build(self):
        self.cluster = self.watch(Cluster(self.world, ()))
        self.new = [self.cluster.add_spare(name) for name in self.members.split()]

    def command(self):
        return f"cluster create {' '.join(map(str, self.new))} --replicas 1 --yes {self.wait}"


class AddReplica(Job):
    name = "add-replica"
    subcommands = ("cluster add-node",)
    spares, victims = "n0", ("a0", "a1", "n0")
    members, shard = "a0 a1 b0 c0 n0", "a0 a1 n0"
    server_faults = (*SERVER_FAULTS, "destroy")

    @classmethod
    def faults_at(cls, step):
        return [fault for fault in super().faults_at(step) if fault[:2] != ("destroy", "n0")]

    def command(self):
        return f"cluster add-node {self.n0} {self.named} --replica --primary-id {self.a0.id} {self.wait}"


class AddPrimary(AddReplica):
    name = "add-primary"
    shard = "a0 a1"

    def command(self):
        return f"cluster add-node {self.n0} {self.a0} {self.wait}"


class DeleteReplica(Job):
    name = "del-node"
    subcommands = ("cluster del-node",)
    layout, victims = "a0 a1 a2, b0, c0", ("a0", "a1")
    entry, followers = "b0", ("a2",)
    members, shard = "a0 a2 b0 c0", "a0 a2"

    def command(self):
        return f"cluster del-node {self.named} {self.a1.id} {self.wait}"

    def has_only_harmless_faults(self):
        """A primary that shuts down may hand over to the node that leaves. Then the tool must refuse."""
        is_promoted = any(
            each.kind == HANDOVER and each.server is self.a1 for each in self.injector.incidents.all
        )
        return super().has_only_harmless_faults() and not is_promoted


class DeleteQuorumMember(DeleteReplica):
    """The named node is the one that leaves."""

    name = "del-node-quorum"
    entry, twins = "a1", ("a3",)
    layout, settings, victims = "a0 a1 a2 a3", QUORUM, ("a0",)
    members = shard = "a0 a2 a3"
    runs_on_peers = False

    def build(self):
        super().build()
        assert self.world.until(lambda: self.a0.info()["quorum_members_online"] == "4")


class Forget(Job):
    """A new primary has died before its first slot, and has left a replica."""

    name = "forget"
    subcommands = ("cluster forget",)
    layout, sizes, victims = "a0 a1, b0, c0, n0 n1", (5461, 5462, 5461, 0), ("n1",)
    members, shard = "a0 a1 b0 c0 n1", "a0 a1"

    def build(self):
        super().build()
        self.n0.kill()
        self.cluster.servers.remove(self.n0)
        assert self.world.until(lambda: any("fail" in row.flags for row in table_of(self.a0)))

    def destroyed(self):
        return [self.n0]

    def command(self):
        return f"cluster forget {self.a0} {self.n0}"

    def operate(self):
        super().operate()
        if len(self.world.runs) == 1:
            self.follow_advice(self.last)
            super().operate()


class Move(Job):
    """One shard, so a dead primary is replaced only by the advised `fix`."""

    name = "move"
    subcommands = ("cluster move",)
    rounds_of_advice = 4  # a lost node takes three: to find it dead, to name another, and `fix`
    layout, spares, victims = "a0 a1", "n0 n1", ("a0", "n0")
    followers = ("a1", "n1")
    server_faults = (*SERVER_FAULTS, "destroy")

    @property
    def members(self):
        return names_of(self.new)

    shard = members

    def command(self):
        return f"cluster move {self.a0} --to {' '.join(map(str, self.new))} --yes {self.wait}"

    def stop_retired(self):
        """An old node that has crashed after its reset has loaded its old snapshot."""
        for server in self.cluster.shards[0]:
            if len(table_of(server)) == 1 and own_row(server).id != server.id:
                server.kill()

    def check(self):
        self.stop_retired()
        self.cluster.servers = [server for server in self.cluster.servers if server.is_running]
        super().check()

    def follow_advice(self, run):
        super().follow_advice(run)
        if "name another node instead" in run.text:
            self.new = [self.cluster.add_spare("n9") if each in self.gone else each for each in self.new]


class Rolling(Job):
    name = "rolling"
    subcommands = ("cluster rolling",)
    victims = ("a0", "a1")
    members, shard = "a0 a1 b0 c0", "a0 a1"

    def build(self):
        super().build()
        self.run_ids = {server: server.info("server")["run_id"] for server in self.cluster.servers}
        run_shell = runtime.run_shell

        def restart(command):
            """The user's command is a step too."""
            server = self.world.server_at(int(command.split()[1]))
            with closing(runtime.connect(HOST, self.bystander0.port, 1)) as sock:
                self.injector.record(server, "RESTART", sock)
            self.world.sleep(0)
            return run_shell(command)

        self.world.enter_context(mock.patch.object(runtime, "run_shell", restart))

    @classmethod
    def faults_at(cls, step):
        is_request = "RESTART" not in step
        return [
            each for each in super().faults_at(step) if is_request or each.victim or each.kind == "kill-tool"
        ]

    def command(self):
        return f"cluster rolling {self.named} --restart-command 'restart {{port}}' --yes {self.wait}"

    def difference(self):
        old = [
            server for server, run_id in self.run_ids.items() if server.info("server").get("run_id") == run_id
        ]
        return f"{names_of(old)} did not restart" if old else super().difference()


class JoinOut(Job):
    name = "join-out"
    subcommands = ("cluster join",)
    layout, spares, victims = "a0 a1", "n0 n1", ("n0",)
    followers = ("a1", "n1")
    members = "a0 a1 n0 n1"
    shards, replicas, options = 2, 1, ""

    def advice_in(self, run):
        """`forget` is for a node that never returns, and FLUSHALL for one whose snapshot is known to be old.

        That is known after a warning, or if the node was down when it lost its slots: no tool could save it then.
        """
        signs = ["files may be from before the move"]
        signs += [
            f"{server} has slots and does not answer"
            for server in self.cluster.servers
            if f"{server} has keys of slots" in run.text
        ]
        is_warned = any(sign in each.text for each in self.world.runs for sign in signs)
        if "FLUSHALL" in run.text and not is_warned:
            return []
        return [words for words in super().advice_in(run) if "forget" not in words]

    @property
    def admits(self):
        return UNSAVED if not self.replicas or self.fault_count() > 1 or not self.world.is_simulated else []

    def build(self):
        super().build()
        list_in_dns(self.world, self.cluster.servers)
        self.world.enter_context(mock.patch.object(joining, "MOVES_AT_ONCE", SLOT_COUNT))

    def command(self):
        wait_s = 5 * self.world.failure_s
        layout = f"--shards {self.shards} --replicas {self.replicas}"
        return f"cluster join --dns nodes {layout} --once --wait {wait_s} {self.options}"

    def difference(self):
        rows = [own_row(server) for server in self.cluster.tables()]
        counts = [sum(each.primary_id == row.id for each in rows) for row in rows if row.ranges]
        is_reached = (
            len(counts) == self.shards
            and min(counts) >= self.replicas
            and len(counts) + sum(counts) == len(rows)
        )
        return super().difference() if is_reached else f"the shards have {counts} replicas"


class JoinIn(JoinOut):
    name = "join-in"
    layout, spares, sizes, victims = "a0 a1, b0 b1", "", (2, 16382), ("a0", "b0")
    settings = {"cluster_allow_replica_migration": "no"}
    followers = ("a1", "b1")
    members = "a0 a1 b0 b1"
    shards, options = 1, "--scale-in"

    def build(self):
        super().build()
        key = f"{KEYS[0]}:large"  # its shard gets the highest offset, which wins an election
        self.cluster.route([["SET", key, "x" * 50_000], ["DEL", key]])


class JoinWithoutReplicas(JoinIn):
    name = "join-no-replicas"
    layout, members, followers = "a0, b0", "a0 b0", ()
    replicas, options = 0, "--scale-in --no-atomic"
    server_faults = ("crash", "kill", "freeze", "isolate", "restart")

    def keeps_a_copy(self, crashed):
        return False


class JoinAsPod(JoinIn):
    """The chart's settings. The agent's journal ends with its process, which may share a machine with a server."""

    name = "join-pod"
    settings = JoinIn.settings | {"appendonly": "yes"}
    options = "--scale-in --journal none"
    runs_on_peers = False

    @classmethod
    def faults_at(cls, step):
        names = dict.fromkeys([step.split()[0], *(cls.victims if is_request(step) else ())])
        return [Fault(f"{kind}-with-tool", name, step) for name in names for kind in ("crash", "kill")]

    def end_tool(self):
        if not self.world.runs[-1].has_ended:
            self.world.runs[-1].kill()

    def fault_crash_with_tool(self, server):
        self.injector.fault_crash(server)
        self.end_tool()

    def fault_kill_with_tool(self, server):
        self.injector.fault_kill(server)
        self.end_tool()


class Call(Job):
    name = "call"
    subcommands = ("cluster call",)
    layout, victims = "a0 a1", ("a1",)
    line = "CONFIG REWRITE"  # the goal: it is in each configuration file
    members = shard = "a0 a1"

    def command(self):
        return f"cluster call {shlex.join(self.login())} {self.a0} CONFIG REWRITE"

    def task_words(self):
        return shlex.split(self.command())

    def difference(self):
        texts = [(server.directory / CONFIG_FILE).read_text() for server in self.cluster.servers]
        return (
            super().difference() if all(self.line in text for text in texts) else f"a file lacks {self.line}"
        )


class SetTimeout(Call):
    name = "set-timeout"
    subcommands = ("cluster set-timeout",)
    line = "cluster-node-timeout 2100"

    def command(self):
        return f"cluster set-timeout {shlex.join(self.login())} {self.a0} 2100"


class Departure:
    """Someone removes the named node, a2. Then it joins another cluster, or a node of one gets its address."""

    layout, victims = "a0 a1 a2", ("a2",)
    tool_faults, server_faults = ("kill-tool",), ("departure", "reuse", "reuse-after-kill")
    entry = "a2"

    @classmethod
    def faults_at(cls, step):
        """No tool can check a request that is on its way to that node."""
        return [] if step.startswith("a2") else super().faults_at(step)

    def excludes(self, fault, server):
        return fault.victim == server.name == "a2"

    def build(self):
        super().build()
        self.other = self.add_bystander(Cluster(self.world, [SLOT_COUNT], 0, "other-"))

    def check(self):
        self.other.wait_until_ok()  # a node that has just joined refuses requests for a moment
        super().check()

    def remove_named(self, then):
        """The tool waits meanwhile, as at a prompt."""

        def remove():
            if self.a2 in self.cluster.servers and self.a2.call("CLUSTER", "RESET", "SOFT") == b"OK":
                self.cluster.servers.remove(self.a2)
                self.cluster.replicas = 1
                self.gone.append(self.a2)
                for server in self.cluster.servers:
                    server.call("CLUSTER", "FORGET", self.a2.id)
                self.world.sleep(CHECK_VALID_S)
                self.other.servers.append(newcomer := then())
                newcomer.value("CLUSTER", "MEET", HOST, self.other.servers[0].port)
                assert self.world.until(lambda: any(row.ranges for row in table_of(newcomer)))
            run.is_frozen = False

        run = self.world.runs[-1]
        run.is_frozen = True
        self.injector.last_for(CHECK_VALID_S + 1)
        self.world.spawn(remove).join()

    def fault_departure(self, _):
        self.remove_named(lambda: self.a2)

    def fault_reuse(self, _):
        def replace():
            self.a2.kill()
            return self.world.add("other-new", self.a2.port).configure(cluster_enabled="yes").start()

        self.remove_named(replace)

    def fault_reuse_after_kill(self, server):
        self.world.runs[-1].kill()
        self.fault_reuse(server)


class RollingWithDeparture(Departure, Rolling):
    name = "rolling-departure"
    members = shard = "a0 a1 a2"

    def build(self):
        super().build()
        del self.run_ids[self.a2]


class AddWithDeparture(Departure, AddReplica):
    name = "add-replica-departure"
    members = shard = "a0 a1 a2 n0"


class JoinWithDeparture(Departure, JoinOut):
    """DNS keeps the address. An agent that started later could not tell which of the two clusters is meant."""

    name = "join-departure"
    tool_faults, server_faults = ("lose-reply",), ("departure", "reuse")
    shards = 1
    members = shard = "a0 a1 a2 n0 n1"

    def build(self):
        super().build()
        self.listed = [self.a2, *self.new]
        self.world.enter_context(
            mock.patch.object(
                Lookup, "addresses", lambda _: {Address(HOST, each.port) for each in self.listed}
            )
        )

    def recover(self):
        """If the agent has left a new node out because of that address, the operator corrects DNS."""
        super().recover()
        if "not added while DNS also lists another cluster" in self.last.text:
            self.listed[0] = self.a0
            self.operate()
            super().recover()


MUTANTS = [
    Mutant(
        "new-node-meets-a-node-that-can-leave",
        edit(members, "meet_cluster", "serving(members) or ", ""),
        Case("add-replica-departure", ("departure:a2@n0 CLUSTER MEET#1",)),
        "dead end",
    ),
    Mutant(
        "new-shard-without-a-replica",
        edit(joining, "new_shards", "found_groups(state, members, recipients, wanted)", "None"),
        Case("join-out", ("crash:n0@n0 BGSAVE#1",)),
        "lost",
    ),
    Mutant(
        "join-forgets-its-moves",
        [(Journal, "read", lambda _: lambda _: {})],
        Case("join-no-replicas", ("crash:b0@b0 BGSAVE#1",)),
        "lost",
    ),
    Mutant(
        "move-ignores-present-roles",
        edit(replace_nodes, "plan", "member.me.slots or member.me.primary", "False"),
        Case("move", ("kill-tool@n0 CLUSTER FAILOVER#1",)),
        "dead end",
    ),
    Mutant(
        "add-node-names-old-primary",
        edit(members, "resumed_primary", "if not chosen or", "if True or"),
        Case("add-replica", ("destroy:a0@n0 CLUSTER MEET#1",)),
        "dead end",
    ),
    Mutant(
        "fix-leaves-empty-shard",
        edit(fix.Fixer, "replace_lost_targets", "self.replace_empty_primary(dead)", "pass"),
        Case("forget"),
        "dead end",
    ),
    Mutant(
        "drained-primary-keeps-its-snapshot",
        edit(Mover, "exposed_senders", "source.me.slots and ", ""),
        Case("join-in", ("crash:a0@a1 CLUSTER REPLICATE#1",)),
        "unhealthy",
    ),
    Mutant(
        "reset-keeps-the-snapshot",
        [(members, "reset_softly", lambda _: lambda member: member.cluster("RESET", "SOFT"))],
        Case("del-node", ("crash:a1@a1 after CLUSTER RESET#1",)),
        "dead end",
    ),
    Mutant(
        "rerun-follows-the-address",
        edit(Journal, "earlier_run", 'content.get("nodes")', "None"),
        Case("rolling-departure", ("reuse-after-kill:a2@a1 RESTART#1",)),
        "goal",
    ),
    Mutant(
        "agent-follows-the-address",
        edit(Member, "check_cluster", "not match_nodes(self.cluster_ids, nodes)", "False"),
        Case("join-departure", ("departure:a2@n1 CLUSTER REPLICATE#1",)),
        "dead end",
    ),
    Mutant(
        "moved-replica-keeps-its-history",
        edit(roles, "follow", "if changes_shard:", "if False:")
        + edit(roles, "read_role", "unsynced.on_new_replica(core, sender)", "pass"),
        Case("join-in", ("crash:b0@a0 CLUSTER REPLICATE#1",), seed=1),  # gossip decides
        "lost",
        is_in_server=True,
    ),
]
