"""The steps of a history, and the faults that can happen at each.

A step has a name that outlasts most changes of the tools:

    a0 CLUSTER SETSLOT NODE#2           before the second such request that a tool sends to the server a0
    a0 after CLUSTER SETSLOT NODE#2     after the iteration of a0 that has read it
    a0 logs Failover election won#1     after an iteration in which a0 has logged that
    request#5, iteration#300            counted from the previous fault, on all servers

A fault is written `KIND@STEP` or `KIND:SERVER@STEP`.
"""

import re
from collections import Counter
from functools import lru_cache
from typing import NamedTuple

from gossamer.ops.common.read_commands import ANY_ARGUMENTS, command_name, is_read, requests_in
from sim.tools.incidents import CRASH, RESTART, Incidents
from sim.tools.model import REPLICATED, SAVED
from sim.tools.systems import saved_table
from sim.tools.world import CONFIG_FILE

TOOL_FAULTS = ("kill-tool", "kill-tool-after", "freeze-tool", "lose-reply", "cut-tool")
HARMLESS_FAULTS = ("restart", "lag")  # they excuse no loss, and no report of one
SERVER_FAULTS = ("crash", "kill", "freeze", "isolate", "failover", *HARMLESS_FAULTS)
KIT_FAULTS = ("isolate", "lag")  # real servers cannot have them
ITERATION_FAULTS = ("crash", "kill", "freeze")
RESTART_S = 0.2
PROMOTED_BY_SENTINEL = re.compile("MASTER MODE enabled.* name=sentinel-")
# A restarted server logs that it serves in its cluster, was promoted by Sentinels, or has its primary's data.
RECOVERED = re.compile(
    f"Cluster state changed: ok|{PROMOTED_BY_SENTINEL.pattern}|Successful partial|Finished with success"
)
PLAIN_READS = ANY_ARGUMENTS - {b"PSYNC"}


class Fault(NamedTuple):
    kind: str
    victim: str
    step: str

    def __str__(self):
        return f"{self.kind}:{self.victim}@{self.step}" if self.victim else f"{self.kind}@{self.step}"

    @classmethod
    def parse(cls, text):
        head, _, step = text.partition("@")
        return cls(*head.partition(":")[::2], step)


def is_request(step):
    return step.split()[1] not in ("after", "logs")


@lru_cache(1000)
def change_in(data):
    """The name of the first request in the data that changes a server, or that begins a replication stream."""
    try:
        requests = requests_in(data, PLAIN_READS)
        words = next((each for each in requests if not is_read(each) or each[0] == b"PSYNC"), None)
    except ValueError:  # a piece of a large request
        return "DATA"
    if words is None:
        return ""
    name = command_name(words)
    details = {"CLUSTER SETSLOT": words[3:4], "CONFIG SET": words[2:3], "REPLCONF": words[1:2]}.get(name, [])
    return " ".join([name, *map(bytes.decode, details)])


class Injector:
    """Records the steps, and causes the faults in their order. A scenario's own kind K is its method `fault_K`."""

    def __init__(self, scenario, faults):
        self.scenario, self.world = scenario, scenario.world
        self.pending = list(faults)
        self.caused = []
        self.incidents = Incidents(scenario)
        self.steps = []
        self.seen = Counter()
        self.delivered = {}  # the last change, by the server that has not read it yet
        self.down = []  # until the scenario brings them back
        self.crashed = []
        self.restarting = []  # a shutdown waits for the replicas
        self.recovering = {}  # by crashed server, until it has recovered: the time of the crash
        self.held_down = set()  # an operator keeps them from restarting
        self.over_at_s = 0.0
        self.outage_s = 3 * self.world.failure_s
        self.is_armed = True
        self.world.before_request.append(self.before_request)
        self.world.after_request.append(self.after_request)
        self.world.after_iteration.append(self.after_iteration)

    def before_request(self, sock, data):
        sock.change = self.scenario.step_in(data)
        if sock.change and self.is_armed:
            self.reach("request", sock)
            self.record(sock.server, sock.change, sock)

    def after_request(self, sock, data):
        if sock.change:
            self.delivered[sock.server] = sock.change

    def after_iteration(self, server, lines):
        change = self.delivered.pop(server, "")
        if lines and server in self.recovering and any(map(RECOVERED.search, lines)):
            self.excuse_lone_start(server, self.recovering.pop(server))
        if self.is_armed:
            if self.pending and self.pending[0].step.startswith("iteration#"):
                self.reach("iteration")
            else:
                self.seen["iteration"] += 1
            if change:
                self.record(server, f"after {change}")
            elif lines:
                words = re.findall(r"\b[A-Za-z]+\b", lines[0].split(" ", 6)[-1].partition("/")[0])
                self.record(server, " ".join(["logs", *words[:6]]))

    def record(self, server, what, sock=None):
        name = f"{server.name} {what}"
        if self.seen[name] < self.scenario.repeats:
            self.steps.append(f"{name}#{self.seen[name] + 1}")
            if sock:
                self.world.note(f"  > {self.steps[-1]}")
                for model in self.scenario.models:
                    model.is_prompted = True
        self.reach(name, sock)

    def reach(self, name, sock=None):
        self.seen[name] += 1
        if self.pending and self.pending[0].step == f"{name}#{self.seen[name]}":
            self.seen["request"] = self.seen["iteration"] = 0
            victim = self.world.servers.get(self.pending[0].victim)
            if victim and not victim.is_running and name in ("request", "iteration"):
                return  # count again, until the victim is back
            if name == "request" and self.scenario.excludes(self.pending[0], sock.server):
                return
            fault = self.pending.pop(0)
            self.caused.append(fault)
            self.world.note(f"!! {fault}")
            method = "fault_" + fault.kind.replace("-", "_")
            cause = getattr(self.scenario, method, None) or getattr(self, method)
            if not fault.victim:
                cause(sock)
            elif victim.is_running:
                if sock or fault.kind in ITERATION_FAULTS:
                    cause(victim)
                else:  # it may wait, which a server's thread must not
                    self.last_for(0, lambda: cause(victim))

    def finish(self, result):
        """The history is over, and its files still exist."""

    def last_for(self, seconds, end=lambda: None):
        self.over_at_s = max(self.over_at_s, self.world.now() + seconds + 0.01)
        self.world.later(seconds, end)

    def wait_until_over(self):
        while (left_s := self.over_at_s - self.world.now()) > 0 or self.restarting:
            self.world.sleep(left_s if left_s > 0 else RESTART_S)

    def endanger(self, server, level, until_s=None):
        """Excuse the writes to its shard that have not reached this level. A quorum needs no excuse."""
        for model in self.scenario.models:
            if server in model.system.servers and not model.system.has_quorum:
                model.allow_loss(level, until_s or self.world.now() + self.outage_s + 0.5, server)

    def excuse_lone_start(self, server, crashed_s):
        """A restarted primary serves its snapshot if it reaches no replica; see "When a primary restarts".

        So does a restarted replica that Sentinels promote because they reach no other.
        """
        others = self.incidents.shard_of(server) - {server}
        others = [each for each in others if len(saved_table(each)) != 1]  # not one that has left the cluster
        if others and server not in self.incidents.replicas:
            if server.is_isolated or all(each.is_frozen or each.is_isolated for each in others):
                self.endanger(server, SAVED, crashed_s)

    def silence(self, server):
        """It keeps its memory, so it loses writes only if a replica replaces it."""
        self.incidents.on_failure(server)
        if len(self.incidents.shard_of(server)) > 1:
            self.endanger(server, REPLICATED)

    def lose_memory(self, server, is_back_at_once):
        """Redis makes its replicas copy the snapshot that it has restarted from. A Gossamer cluster node yields."""
        self.crashed.append(server)
        self.recovering[server] = self.world.now()
        self.incidents.on_failure(server, CRASH)
        file = (server.directory / CONFIG_FILE).read_text()
        is_guarded = re.search(
            r"cluster-enabled yes|safe-start-guard yes|durability quorum|\nreplicaof ", file
        )
        overwrites_replicas = is_back_at_once and (server.kind != "gossamer" or not is_guarded)
        keeps_copy = self.scenario.keeps_a_copy(self.crashed) and not overwrites_replicas
        self.endanger(server, REPLICATED if keeps_copy else SAVED)
        server.kill()

    def fault_kill_tool(self, sock):
        sock.process.kill()

    def fault_kill_tool_after(self, sock):
        sock.after_send = sock.process.kill

    def fault_freeze_tool(self, sock):
        sock.process.is_frozen = True
        self.last_for(self.scenario.tool_freeze_s, lambda: setattr(sock.process, "is_frozen", False))

    def fault_lose_reply(self, sock):
        sock.loses_reply = True

    def fault_cut_tool(self, sock):
        sock.server.cut_from_tools()
        self.last_for(self.scenario.tool_freeze_s, lambda: sock.server.cut_from_tools(False))

    def fault_crash(self, server):
        self.lose_memory(server, True)
        self.last_for(RESTART_S, lambda: server in self.held_down or server.start())

    def fault_kill(self, server):
        self.lose_memory(server, False)
        self.down.append(server)
        self.last_for(self.outage_s + 0.5)

    def fault_freeze(self, server):
        self.silence(server)
        server.freeze()
        self.last_for(self.outage_s, lambda: server.freeze(False))

    def fault_isolate(self, server):
        self.silence(server)
        server.isolate()
        self.last_for(self.outage_s, lambda: server.isolate(False))

    def fault_restart(self, server):
        """A clean one. The request that the tool is about to send arrives after it."""
        if not server.is_frozen:
            self.incidents.on_interruption(server, RESTART)
            self.restarting.append(server)
            self.world.spawn(lambda: (server.restart(), self.restarting.remove(server))).join()
            self.last_for(1.5 * self.world.failure_s)  # a cluster node refuses requests at first

    def fault_lag(self, server):
        """The replica, or the primary's first, gets its replication stream late. Its other links work."""
        shard = self.incidents.shard_of(server)
        replicas = [each for each in self.world.servers.values() if each in shard & self.incidents.replicas]
        ports = {each.port for each in shard}
        self.incidents.on_interruption(server)
        for replica in [server] if server in replicas else replicas[:1]:
            for sock in replica.instance.poller.sockets.values() if replica.is_running else ():
                if sock.remote[1] in ports and sock.peer and "on_bytes" not in vars(sock):
                    self.delay_arrivals(sock, 1.5 * self.world.failure_s)

    def delay_arrivals(self, sock, seconds):
        def deliver():
            del sock.on_bytes
            for data in held:
                sock.on_bytes(data)

        held = []
        sock.on_bytes = held.append
        self.last_for(seconds, deliver)

    def fault_failover(self, server):
        """Someone else's planned failover. The request that the tool is about to send arrives after it."""
        for system in self.scenario.systems:
            if server in system.servers and (primary := system.fail_over(server)):
                self.await_demotion(primary)

    def await_demotion(self, primary):
        """The fault lasts for as long as it holds the tool back, which is seconds if the failover times out."""

        def is_demoted():
            if primary.info().get("role") != "master":
                return True
            self.over_at_s = max(self.over_at_s, self.world.now() + 0.06)
            return False

        self.world.until(is_demoted, 6, 0.05)
