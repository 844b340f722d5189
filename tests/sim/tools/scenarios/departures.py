"""At each step, the server that the user has named leaves its system, and its address leads to another one."""

from gossamer.ops.backup.restore import ServerRestore
from gossamer.ops.topology.identity import Identity, Match
from sim.tools.histories import Case
from sim.tools.mutants import Mutant
from sim.tools.scenario import Scenario
from sim.tools.systems import Cluster, Replicated, table_of

KEYS = [f"key:{number}" for number in range(10)]


class RestoreIntoLeavingNode(Scenario):
    name = "departure-restore"
    subcommands = ("restore",)
    victims = ("a0",)
    tool_faults, server_faults = ("kill-tool", "lose-reply"), ("departure",)
    has_left = False

    def build(self):
        self.source = self.watch(Replicated(self.world, 0), KEYS)
        self.target = self.watch(self.build_target())
        self.named = self.address = self.target.servers[0]

    def build_target(self):
        self.other = self.add_bystander(Cluster(self.world, [16384], 0, "other-"))
        return Cluster(self.world, [16384], 2)

    def fault_departure(self, _):
        if not self.has_left:
            self.has_left = True
            self.injector.last_for(2 * self.world.failure_s)
            self.world.spawn(self.depart).join()

    def depart(self):
        named, successor, _ = self.target.servers
        self.address = successor  # a later run names a current node
        successor.value("CLUSTER", "FAILOVER")
        assert self.world.until(lambda: named.info().get("role") == "slave")
        self.target.wait_until_ok()
        self.target.servers, self.target.replicas = self.target.servers[1:], 1
        for server in self.target.servers:
            server.value("CLUSTER", "FORGET", named.id)
        named.value("CLUSTER", "RESET", "SOFT")
        named.value("CLUSTER", "MEET", "127.0.0.1", self.other.servers[0].port)
        assert self.world.until(lambda: any(row.ranges for row in table_of(named)))

    def command(self):
        return f"restore {self.source} {self.address} --exact"

    def operate(self):
        self.models[0].stop()
        super().operate()

    def unmet_goal(self):
        reads = [["GET", key] for key in KEYS]
        return "" if self.source.route(reads) == self.target.route(reads) else "the target differs"


class CopyIntoLeavingNode(RestoreIntoLeavingNode):
    name = "departure-copy"

    def operate(self):
        advised = "--replace" if any("--replace" in run.text for run in self.world.runs) else ""
        self.last = run = self.world.start(f"restore {self.source} {self.address} --follow {advised}")
        run.wait_for_text("follows")
        self.world.sleep(1.5)
        self.injector.wait_until_over()
        self.models[0].stop()
        run.signal("SIGUSR1")
        run.wait()


class RestoreIntoReplacedServer(RestoreIntoLeavingNode):
    """Another server takes the address. Nothing but its data tells it from a restart."""

    name = "departure-single"
    victims = ("t0",)

    def build_target(self):
        self.stranger = self.add_bystander(Replicated(self.world, 0, "other")).servers[0]
        return Replicated(self.world, 0, "t", appendonly="yes")

    def depart(self):
        servers = self.named, self.stranger
        for server in servers:
            server.kill()
        self.named.port, self.stranger.port = self.stranger.port, self.named.port
        self.named.configure(appendonly="yes").start()
        self.stranger.configure().start()


def always(result):
    return lambda original: lambda *_: result


MUTANTS = [
    Mutant(
        "a tool follows the named node into another cluster",
        [(Identity, "match_cluster", always(Match.SAME))],
        Case("departure-copy", ("departure:a0@a0 SET#2",)),
        "bystander",
    ),
    Mutant(
        "a restore takes another server for its restarted target",
        [(ServerRestore, "holds_other_data", always(False))],
        Case("departure-single", ("departure:t0@t0 SET#1",)),
        "bystander",
    ),
]
