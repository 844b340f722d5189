"""Incidents that `gossamer doctor` has to end, with one more fault at each step of its plan."""

from gossamer.ops.diagnosis.rules import moved_primaries, roles
from gossamer.ops.sampling import joining
from sim.simulation import edit
from sim.tools.faults import PROMOTED_BY_SENTINEL
from sim.tools.histories import Case
from sim.tools.model import REPLICATED
from sim.tools.mutants import Mutant
from sim.tools.scenario import Scenario
from sim.tools.scenarios.failover import KEYS
from sim.tools.scenarios.members import cluster_of
from sim.tools.systems import Replicated, Sentinels, keys_in
from sim.tools.world import CONFIG_FILE


class DeadPrimary(Scenario):
    """Its snapshot lacks the last writes."""

    name = "doctor-dead-primary"
    victims = ("s1", "s2")
    server_faults = ("crash", "kill", "freeze", "isolate")
    repeats = 1
    is_for_doctor = True

    def build(self):
        self.watch(Replicated(self.world, 2), KEYS)

    def play(self, way=0):
        return super().play(way or 1)

    def operate(self):
        (model,) = self.models
        model.stop()  # it knows the order of the writes only while there is one writer
        model.write(20)
        model.start()
        self.break_system(*self.systems[0].servers)

    def break_system(self, primary, *_):
        self.injector.fault_kill(primary)


class ReturnedPrimary(DeadPrimary):
    """Its host starts it again after a replica has replaced it."""

    name = "doctor-returned-primary"
    victims = ("s0",)
    server_faults = ("freeze", "isolate")

    def build(self):
        super().build()
        primary, successor, other = self.systems[0].servers
        primary.kill()
        self.world.sleep(0.5)
        self.world.succeed(
            f"failover {successor},{other} --force --to {successor} --yes {' '.join(self.login())}"
        )

    def break_system(self, primary, *_):
        primary.start()


class BlockedSentinels(DeadPrimary):
    name = "doctor-no-sentinel-quorum"
    victims = ("s1", "s2", "sw0")

    def build(self):
        self.watch(Sentinels(self.world, 2), KEYS)
        self.world.after_iteration.append(self.excuse_second_failover)

    def excuse_second_failover(self, server, lines):
        """If all Sentinels were down, they may not know of the first one. They do not pause the running primary."""
        if self.injector and any(map(PROMOTED_BY_SENTINEL.search, lines)):
            if set(self.systems[0].sentinels) <= set(self.injector.crashed):
                now_s = self.world.now()
                self.models[0].allow_loss(REPLICATED, now_s + self.world.failure_s, from_s=now_s - 0.05)

    def break_system(self, primary, *_):
        for server in (primary, *self.systems[0].sentinels[1:]):
            self.injector.fault_kill(server)
        self.injector.wait_until_over()


class ClusterWithoutMajority(DeadPrimary):
    name = "doctor-no-cluster-majority"
    victims = ("a1", "b0")

    def build(self):
        cluster = cluster_of(self.world, "a0 a1 a2, b0")
        cluster.replicas = 2
        self.watch(cluster, keys_in([0], 100))


class EmptyPrimary(DeadPrimary):
    """A redeployment has given it a new disk, and its replicas cannot log in."""

    name = "doctor-empty-primary"
    victims = ("s0", "s1")

    def build(self):
        user = "replication on >old +@all"
        self.watch(Replicated(self.world, 2, user=user, masteruser="replication", masterauth="old"), KEYS)

    def placeholders(self):
        is_replaced = any(each.info().get("role") == "master" for each in self.systems[0].servers[1:])
        password = "old" if is_replaced else "new"
        return {"MASTERUSER_PASSWORD": password, "CLIENT_PASSWORD": "old"}

    def break_system(self, primary, *_):
        self.models[0].stop()
        self.injector.lose_memory(primary, False)
        (primary.directory / "dump.rdb").unlink()
        file = primary.directory / CONFIG_FILE
        file.write_text(file.read_text().replace(">old", ">new"))
        primary.start()
        self.world.sleep(3)


MUTANTS = [
    Mutant(
        "a replica that a failover has left behind is promoted too",
        # The plan would first ask about the other primary, and the next plan would demote it again.
        edit(joining, "is_continued", "replica.is_link_down", "False")
        + edit(moved_primaries, "other_primaries", "*system.named_primaries(), ", "")
        + edit(roles, "takes_writes", "node.role == PRIMARY", "False"),
        Case("doctor-dead-primary", ("crash:s2@s2 REPLICAOF#1",)),
        "unhealthy",
    ),
    Mutant(
        "a server that comes back as a second primary is overlooked",
        edit(roles, "takes_writes", "node.role == PRIMARY", "False"),
        Case("doctor-returned-primary", ()),
        "unhealthy",
    ),
]
