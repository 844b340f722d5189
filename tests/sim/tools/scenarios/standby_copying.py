"""The ordinary copying of `gossamer standby run`, with a fault or a harmless event on either site."""

import re

from gossamer.ops.copy.copy_shards import ShardCopy
from gossamer.ops.copy.mirror import Mirror
from gossamer.ops.data.writer import KeyWriter
from gossamer.ops.standby.progress import StoredProgress
from sim.simulation import edit
from sim.tools import sites
from sim.tools.changes import SLOTS
from sim.tools.faults import RESTART_S, Fault, is_request
from sim.tools.histories import Case
from sim.tools.mutants import Mutant
from sim.tools.scenarios.standby import COPYING_STEPS, Sites
from sim.tools.systems import Cluster, Replicated
from sim.tools.world import HOST


class Copying(Sites):
    """Two single servers, whose snapshots lack the latest checkpoints. At the step `later`, the copy is idle."""

    name = "standby-copying"
    steps = (*COPYING_STEPS, "checkpoint")
    places = ("a0", "b0")  # the servers whose steps get faults
    server_faults = ("crash", "kill", "freeze", "restart")
    later_faults = ("stop",)  # in addition, only at that step

    @classmethod
    def faults_at(cls, step):
        name, what = step.split()[:2]
        is_repeated = step.endswith("#2") and what != "increment#2"  # that is in the other database
        if name not in cls.places or what == "logs" or is_repeated:
            return []
        if not is_request(step):
            return [Fault("crash", victim, step) for victim in cls.victims]
        is_later = what.startswith("later")
        kinds = cls.server_faults + cls.later_faults * is_later
        faults = [Fault(kind, "", step) for kind in (("restart-tool",) if is_later else cls.tool_faults)]
        return faults + [Fault(kind, victim, step) for victim in cls.victims for kind in kinds]

    def new_site(self, name):
        return Replicated(self.world, 0, name, **self.settings())

    def prepare(self):
        self.applications.changes.write(self.a)
        super().prepare()
        self.applications.changes.write(self.a)
        self.world.sleep(0.3)
        self.applications.write()

    def keep_snapshots(self):
        self.world.sleep(0.3)
        for site in self.systems:
            site.save()

    def fault_restart_tool(self, _):
        def restart():
            self.service.signal("SIGTERM")
            self.service.wait()
            self.serve()

        self.injector.last_for(RESTART_S, restart)

    def fault_stop(self, server):
        self.fault_restart(server, self.injector.outage_s)

    def problems(self):
        """The status allows a lag of 10 s, so a healthy one may still describe the time before the fault."""
        lines = super().problems()
        lags = re.findall(
            r"^lag: +([\d.]+) s", "".join(run.text for run in self.world.runs[-2:]), re.MULTILINE
        )
        is_current = any(self.world.now() - float(lag) > self.injector.over_at_s for lag in lags)
        return lines if lines or is_current else ["the copy has made no progress since the fault"]

    def operate(self):
        self.world.sleep(sites.PROVABLE_S + 0.2)
        self.pause(self.world.servers[self.places[-1]], "later")

    def recover(self):
        pass

    def execute(self, words):
        """Only a loss in the active site needs the operator."""
        if self.a not in self.applications.endangered:
            self.world.violate("false alarm", f"the advice is {words}")
        return super().execute(words)


class CopyingClusters(Copying):
    """The second shard of B has keys of both shards of A. The first shards have the anchors."""

    name = "standby-copying-clusters"
    victims = ("aa0", "ab0", "ba0", "bb0")
    places = ("ab0", "bb0")
    repeats = 1
    later_faults = ("stop", "isolate", "restart-site", "move-slot")

    def new_site(self, name):
        return Cluster(self.world, (8192, 8192) if name == "a" else (4384, 12000), 0, name, **self.settings())

    def fault_restart_site(self, server):
        for each in self.site_of(server).servers:
            self.fault_restart(each)

    def fault_move_slot(self, server):
        """One with changing keys goes from the server's shard to the next, key by key."""
        site = self.site_of(server)
        self.bring_back()  # after an earlier fault, a slot can move only once both nodes serve again
        site.wait_until_ok()
        self.injector.last_for(1)
        index = next(index for index, shard in enumerate(site.shards) if server in shard)
        old, new = site.shards[index][0], site.shards[index - 1][0]
        slot = next(slot for slot in SLOTS if old.value("CLUSTER", "COUNTKEYSINSLOT", slot))
        new.value("CLUSTER", "SETSLOT", slot, "IMPORTING", old.id)
        old.value("CLUSTER", "SETSLOT", slot, "MIGRATING", new.id)
        while keys := old.value("CLUSTER", "GETKEYSINSLOT", slot, 1):
            old.value("MIGRATE", HOST, new.port, "", 0, 5000, *self.world.auth_words(), "KEYS", *keys)
            self.applications.is_prompted = True
            self.world.sleep(0.2)
        for each in (new, old):
            each.value("CLUSTER", "SETSLOT", slot, "NODE", new.id)


class CopyingWithReplicas(CopyingClusters):
    """The clusters fail over by themselves. Each has a third primary only to vote. `run` reads from A's replicas."""

    name = "standby-copying-replicas"
    victims = ("aa0", "aa1", "ba0", "bb0")
    places = ("bb0",)
    steps = ("increment", "checkpoint")
    tool_faults = ("kill-tool-after", "lose-reply")
    server_faults = ("crash", "kill", "failover", "restart")
    later_faults = ("freeze", "isolate", "restart-site")

    def new_site(self, name):
        sizes = (8192, 1, 8191) if name == "a" else (4384, 11999, 1)
        return Cluster(self.world, sizes, 1, name, **self.settings())

    def endanger(self, server, for_s, is_restart=False):
        """The failure of a replica is harmless."""
        if server.name.endswith("0"):
            super().endanger(server, for_s, is_restart)

    def fault_freeze(self, server):
        self.endanger(server, self.injector.outage_s)
        self.injector.fault_freeze(server)

    def fault_isolate(self, server):
        self.endanger(server, self.injector.outage_s)
        self.injector.fault_isolate(server)

    def fault_failover(self, server):
        self.injector.fault_failover(server)


MUTANTS = [
    Mutant(
        "standby-repeats-the-last-write",
        edit(ShardCopy, "apply", "self.doubt_offset):", "self.doubt_offset - 1):"),
        Case("standby-copying", ("kill-tool-after@b0 increment#1",)),
        "doubled",
    ),
    Mutant(
        "standby-resumes-at-the-newest-checkpoint",
        edit(StoredProgress, "of", "checkpoint_in(oldest)", "checkpoint_in(newest)"),
        Case("standby-copying-clusters", ("crash:bb0@bb0 later#1",)),
        "unequal",
    ),
    Mutant(
        "standby-repairs-in-database-0",
        edit(Mirror, "copy_keys", "self.scope.target_db(reading.name[0])", "0"),
        Case("standby-copying", ("kill-tool-after@b0 increment#2",)),
        "wrong database",
    ),
    Mutant(
        "standby-retries-with-a-relative-ttl",
        edit(KeyWriter, "restore_command", "if entry.expire_at_ms > 0:", "if False:"),
        Case("standby-run", ("lose-reply@b0 write#1",)),
        "wrong TTL",
    ),
]
