"""`gossamer failover` on each topology. Wherever the tool chooses, the first replica is marked as not promotable."""

import re
from copy import copy

from gossamer.ops.admin import named_servers
from gossamer.ops.admin.failover import interrupted
from gossamer.ops.admin.failover.journal import FailoverJournal
from gossamer.ops.topology import sentinel_promotion, successor
from gossamer.ops.topology.sentinel_promotion import SentinelPromotion
from gossamer.server.cluster.restart import Restart
from sim.simulation import edit
from sim.tools.faults import Fault, is_request
from sim.tools.histories import Case
from sim.tools.model import REPLICATED, SAVED
from sim.tools.mutants import Mutant
from sim.tools.reports import DIVERGED_PRIMARY, RESTARTED_IN_PAUSE, TWO_PRIMARIES
from sim.tools.scenario import ROUNDS_OF_ADVICE, Scenario
from sim.tools.systems import QUORUM, SERVICE, Cluster, Group, Replicated, Sentinels, keys_in
from sim.tools.world import CONFIG_FILE, HOST, NO_REPLY
from support.tools.operator import shell_words

KEYS = [f"key:{number}" for number in range(200)]  # so many that later writes rarely hide a loss


def save_setting(server, name, value):
    server.value("CONFIG", "SET", name, value)
    server.value("CONFIG", "REWRITE")


def add_directive(server, line):
    with (server.directory / CONFIG_FILE).open("a") as file:
        file.write(f"{line}\n")


def saved(server, name):
    """The value that counts in its configuration file, or None."""
    values = re.findall(rf"^{name} (.*)$", (server.directory / CONFIG_FILE).read_text(), re.MULTILINE)
    return values[-1].replace('"', "") if values else None


def directives_for(server, text):
    return re.findall(rf"{server} does not answer: start it with (?:`|--)([^`\n]+)", text)


class Administration(Scenario):
    """A task on one system, whose operator also follows the advice on how to start a server that is down."""

    runs_read = 0  # for that advice
    is_for_doctor = True
    databases = 2

    @classmethod
    def faults_at(cls, step):
        """A failover is the same whichever server of the shard is named."""
        return [
            each
            for each in super().faults_at(step)
            if each.kind != "failover"
            or each.victim == next(name for name in cls.victims if name[0] == each.victim[0])
        ]

    @property
    def system(self):
        return self.systems[0]

    def everyone(self):
        return ",".join(map(str, self.system.servers))

    def edit_files(self):
        text = "".join(run.text for run in self.world.runs[self.runs_read :])
        self.runs_read = len(self.world.runs)
        for server in self.injector.down:
            for line in directives_for(server, text):
                add_directive(server, line)

    def recover(self):
        super().recover()
        if self.last.status == 0 and self.last in self.world.runs[self.runs_read :]:
            for server in self.system.answering():  # it has come back by itself
                for line in directives_for(server, self.last.text)[-1:]:
                    if line.startswith("replicaof"):
                        server.call_each([line.split()])
                        add_directive(server, line)
                    else:
                        server.call_each([["CONFIG", "SET", *line.split()], ["CONFIG", "REWRITE"]])
        self.edit_files()
        for server in self.injector.down:
            # If nothing replaces a primary, it returns with its snapshot, and its replicas copy that.
            is_unattended = self.last.status == 0 or "failover" not in self.subcommands
            if is_unattended and not (saved(server, "replicaof") or saved(server, "durability")):
                if isinstance(self.system, Replicated) and self.system.primary() is None:
                    self.injector.endanger(server, SAVED)

    def follow_advice(self, run):
        """An advised command may stop, and advise another one."""
        count = len(self.world.runs)
        super().follow_advice(run)
        if self.world.runs[count:] and self.world.runs[-1].status:
            super().follow_advice(self.world.runs[-1])

    def advice_in(self, run):
        """Without the subcommands that are only mentioned."""
        return [words for words in super().advice_in(run) if any(HOST in word for word in words)]

    def fault_failover(self, server):
        """Without Sentinels or an election, the other operator also has to tell and save the new roles."""
        if isinstance(self.system, Cluster | Group | Sentinels):
            return self.injector.fault_failover(server)
        old = self.system.primary()
        run_id = old and old.info("server").get("run_id")
        if old and any(old.call("FAILOVER", "TIMEOUT", 5000, *more) == b"OK" for more in (["REWRITE"], [])):
            self.injector.last_for(6.1)
            self.world.until(lambda: old.info().get("master_failover_state") == "no-failover", 6, 0.05)
            port = old.info().get("master_port") or (saved(old, "replicaof") or "0").split()[-1]
            if primary := self.world.server_at(int(port)):
                has_ended = not old.is_running or old.info("server").get("run_id", run_id) != run_id
                if has_ended and self.system.primary() is None:  # during the handover
                    primary.call("REPLICAOF", "NO", "ONE")
                self.announce(primary)

    def announce(self, primary):
        """The files of the servers that are down are edited, also if they stop meanwhile."""
        self.edit_files()
        for each in self.system.servers:
            if each is not primary:
                add_directive(each, f"replicaof {HOST} {primary.port}")
        for each in sorted(self.system.servers, key=lambda each: each.is_frozen):
            following = [] if each is primary else [["REPLICAOF", HOST, primary.port]]
            each.call_each([*following, ["CONFIG", "REWRITE"]])


class Failover(Administration):
    subcommands = ("failover",)
    marked = None

    def set_up(self):
        super().set_up()
        self.world.before_request.append(self.check_choice)
        if not self.world.is_simulated:  # a Redis primary can save its new role only after the handover
            self.admits += (TWO_PRIMARIES,)

    def recover(self):
        super().recover()  # a server may also stop during this
        for _ in range(ROUNDS_OF_ADVICE - 1 if self.injector.down and type(self.system) is Replicated else 0):
            super().recover()

    def advice_in(self, run):
        """Without `quorum force`, which is for a majority that is gone for good. Here every server returns."""
        return [words for words in super().advice_in(run) if words[:2] != ["quorum", "force"]]

    def check_choice(self, sock, data):
        if self.marked and "--to" not in sock.process.words and sock.process.words[0] == "failover":
            is_told = sock.server is self.marked and re.search(rb"\nONE\r|CLUSTER\r\n\$8\r\nFAILOVER", data)
            if is_told or (b"\nFAILOVER\r" in data and b"\n%d\r" % self.marked.port in data):
                self.world.violate("marked", f"{self.marked.name} is promoted")

    def operate(self):
        super().operate()
        if self.last.status == 0 and any(map(self.has_missed_two_failovers, self.injector.down)):
            self.system.allows_chains = True  # it returns as the replica of the first one's primary
        if self.last.status or self.has_server_fault():
            return
        if self.primary() is not self.successor and not self.has_server_fault():  # one can come while we ask
            self.world.violate("goal", f"{self.successor.name} is not the primary")

    def has_missed_two_failovers(self, server):
        """The first has said how to start it. No server lists it afterwards, so the second cannot."""
        was_named = any(
            run.status == 0 and f"{server} does not answer" in run.text for run in self.world.runs
        )
        return was_named and str(server) not in self.last.text

    def has_server_fault(self):
        """After one, the system or another operator may rightly choose another primary."""
        return any(fault.victim and fault.kind != "lag" for fault in self.injector.caused)

    def primary(self):
        return self.system.primary()

    def unmet_goal(self):
        for server in self.system.answering():
            if server.call("PUBLISH", "probe", "", timeout_s=6) == NO_REPLY:
                return f"{server.name} is paused"
            port = server.info().get("master_port")
            if type(self.system) is Replicated and saved(server, "replicaof") != (port and f"{HOST} {port}"):
                return f"{server.name} would restart in another role"
        return ""


class PlannedFailover(Failover):
    name = "failover"
    victims = ("s0", "s1", "s2")

    def new_system(self):
        return Replicated(self.world, 2)

    def build(self):
        self.old, self.marked, self.successor = self.watch(self.new_system(), KEYS).servers
        save_setting(self.marked, "replica-priority", 0)

    def command(self):
        return f"failover {self.old} --step-down --yes --wait {5 * self.world.failure_s}"


class ForcedFailover(PlannedFailover):
    name = "failover-force"
    # The new primary has restarted from its snapshot and accepted writes, so each copy has some that the other lacks.
    admits = (DIVERGED_PRIMARY,)
    victims = ("s1", "s2")
    rounds_of_advice = 4  # each crash takes two: to be asked for the marked replica, and to name it

    def build(self):
        super().build()
        self.models[0].write(6)  # the snapshots lack these
        self.old.kill()
        self.system.servers.remove(self.old)
        self.system.replicas = 1
        self.world.sleep(0.2)

    def command(self):
        return f"failover {self.everyone()} --force --yes --wait {5 * self.world.failure_s}"


class FailoverToMarked(ForcedFailover):
    """Only the marked replica has the last writes, so the operator is asked to name it."""

    name = "failover-marked"

    def build(self):
        PlannedFailover.build(self)
        self.successor.kill()
        self.models[0].write(6)
        self.world.sleep(0.2)
        self.old.kill()
        self.successor.start()
        self.system.servers.remove(self.old)
        self.system.replicas, self.successor = 1, self.marked
        self.named = []

    def operate(self):
        if not self.named:
            self.last = self.world.run(super().task_words())
            self.named = next(iter(self.advice_in(self.last)), [])
        if self.named:
            super().operate()

    def task_words(self):
        return [*self.named, "--yes"]


class QuorumFailover(PlannedFailover):
    name = "failover-quorum"
    runs_on_peers = False

    def new_system(self):
        system = Replicated(self.world, 2, **QUORUM)
        assert self.world.until(lambda: system.servers[0].info().get("quorum_members_online") == "3")
        return system


class GroupFailover(PlannedFailover):
    name = "failover-group"
    victims = ("g0", "g1", "g2")
    runs_on_peers = False

    def build(self):
        group = self.watch(Group(self.world), KEYS)
        self.old = group.primary()
        self.marked, self.successor = (each for each in group.servers if each is not self.old)
        save_setting(self.marked, "replica-priority", 0)


class SentinelFailover(Failover):
    name = "failover-sentinel"
    victims = ("s0", "s1", "s2", "sw0", "sw1")
    admits = (RESTARTED_IN_PAUSE,)  # no server keeps a pause across a restart

    def build(self):
        self.successor = self.watch(Sentinels(self.world, 2), KEYS).servers[2]
        self.world.before_request.append(self.check_pause)
        self.world.after_iteration.append(self.check_start)
        self.paused_until_s = {}  # by port
        if self.world.is_simulated:  # or most of a history is the wait for the next INFO
            self.system.sentinels[0].value("SENTINEL", "DEBUG", "INFO-PERIOD", 3000)

    @classmethod
    def faults_at(cls, step):
        return super().faults_at(step) + ([Fault("suspend-tool", "", step)] if is_request(step) else [])

    def recover(self):
        super().recover()
        if "until the Sentinels have replaced it" in self.last.text:
            self.world.until(lambda: self.system.primary().is_running, 30 * self.world.failure_s, 1)

    def fault_suspend_tool(self, sock):
        """A freeze that outlasts the tool's pause."""
        sock.process.is_frozen = True
        self.injector.last_for(
            max(10 * self.world.failure_s, 30) + 12, lambda: setattr(sock.process, "is_frozen", False)
        )

    def check_start(self, server, lines):
        """Only the tool asks the first Sentinel, and the primary that is then replaced must be paused."""
        if server is self.system.sentinels[0] and lines:
            for port in re.findall(
                r"(?s)requested FAILOVER.*try-failover master \S+ \S+ (\d+)", "\n".join(lines)
            ):
                if self.paused_until_s.get(int(port), 0) < self.world.now():
                    self.world.violate("unpaused", f"the tool has the server on port {port} replaced")

    def check_pause(self, sock, data):
        """The clients write too rarely to hit the moments in which an unpaused primary loses writes."""
        if pause := re.search(rb"\nPAUSE\r\n\S+\r\n(\d+)", data):
            self.paused_until_s[sock.server.port] = self.world.now() + int(pause[1]) / 1000
        if b"UNPAUSE" in data and not self.has_server_fault() and sock.server.info().get("role") == "master":
            if any(b"failover_in_progress" in view[b"flags"] for view in self.system.views()):
                self.world.violate("unpaused", f"{sock.server.name} is being replaced")

    def command(self):
        seeds = ",".join(map(str, self.system.sentinels))
        return f"failover sentinel://{seeds}/{SERVICE} --to {self.successor} --yes --wait {10 * self.world.failure_s}"

    def primary(self):
        self.world.until(lambda: self.system.primary() is self.successor, 5)
        return self.system.primary()

    def fault_failover(self, server):
        self.injector.endanger(server, REPLICATED)  # a bare SENTINEL FAILOVER pauses nothing
        super().fault_failover(server)

    def unmet_goal(self):
        for server in self.system.answering():
            priority = server.value("CONFIG", "GET", "replica-priority")[1]
            if priority != b"100" or saved(server, "replica-priority") not in (None, "100"):
                return f"{server.name} keeps a temporary priority"
        return super().unmet_goal()


class ClusterFailover(PlannedFailover):
    name = "failover-cluster"
    victims = ("a0", "a1", "a2", "b0")

    def build(self):
        cluster = Cluster(self.world, (), 2, cluster_allow_replica_migration="no")
        cluster.shards = [
            [cluster.new_node(name) for name in names.split()] for names in ("a0 a1 a2", "b0", "c0")
        ]
        for server in cluster.servers:
            cluster.start_node(server, cluster.shards, (5461, 5462, 5461))
        cluster.problem = lambda: self.problem_of(cluster)
        self.old, self.marked, self.successor = self.watch(cluster.wait_until_ok(), keys_in([0], 100)).shards[
            0
        ]
        save_setting(self.marked, "cluster-replica-no-failover", "yes")

    def recover(self):
        """If only the marked replica has the last writes, the shard is down until the operator asks the doctor."""
        super().recover()
        if self.world.is_simulated and len(self.injector.crashed) > 1 and not self.injector.down:
            if self.system.settle():
                for words in self.advice_in(self.world.run(self.with_login(f"doctor {self.marked}"))):
                    self.world.run(words)
                super().recover()

    def advice_in(self, run):
        """From the doctor, the operator takes the promotion in its plan, and leaves the risks for another day."""
        if run.words[0] != "doctor":
            return super().advice_in(run)
        lines = re.findall(r"gossamer failover [^`\n]+", run.text)
        return [[*shell_words(line), "--yes"] for line in lines[:1]]

    def problem_of(self, cluster):
        """Only the first shard has keys and replicas; the others are there to vote."""
        voters = copy(cluster)
        voters.replicas = 0
        return Cluster.problem(voters)

    def primary(self):
        return self.system.primary_of(self.system.shards[0])


MUTANTS = [
    Mutant(
        "failover asks the Sentinels while the successor lags",
        edit(sentinel_promotion, "pause_until_replicated", "return all(", "return any("),
        Case("failover-sentinel", ("lag:s2@s0 CLIENT PAUSE#1",)),
        "incomplete",
    ),
    Mutant(
        "failover asks the Sentinel after another failover",
        edit(SentinelPromotion, "request", '"gossamer_version" in fields', "False"),
        Case("failover-sentinel", ("failover:s0@sw0 SENTINEL FAILOVER#1",)),
        "unpaused",
    ),
    Mutant(
        "failover --force ignores replica-priority 0",
        edit(successor, "mark_of", "else NO_PRIORITY", 'else ""'),
        Case("failover-force"),
        "marked",
    ),
    Mutant(
        "failover ignores cluster-replica-no-failover",
        edit(successor, "mark_of", "if refuses_failover:", "if False:"),
        Case("failover-cluster"),
        "marked",
    ),
    Mutant(
        "failover discards the newer data of a marked replica",
        edit(successor, "lacks_writes", "candidate is other or", "True or"),
        Case("failover-marked"),
        "stale",
    ),
    Mutant(
        "failover --force overlooks the primary that it has promoted",
        edit(named_servers, "is_missing", "return any(", "return status.is_replica and any("),
        Case("failover-force", ("kill-tool-after@s2 REPLICAOF#1",)),
        "unhealthy",
    ),
    Mutant(
        "failover ends the pause while the Sentinels replace the primary",
        edit(SentinelPromotion, "outcome", "or not is_replacing", "or True"),
        Case("failover-sentinel", ("lose-reply@sw0 SENTINEL FAILOVER#1",)),
        "unpaused",
    ),
    Mutant(
        "failover leaves the roles of an interrupted run unsaved",
        edit(FailoverJournal, "read", "self.file.read()", "{}")
        + [(interrupted, "has_been_promoted", lambda _: lambda primary: False)],
        Case("failover", ("kill-tool-after@s0 FAILOVER#1",)),
        "unhealthy",
    ),
    Mutant(
        "failover in a cluster: the new primary restarts and overwrites its shard",
        edit(Restart, "shard_peers", "node is not myself", "False"),
        Case("failover-cluster", ("crash:a2@a2 logs Replica asks for synchronization#1",)),
        "stale",
        is_in_server=True,
    ),
]
