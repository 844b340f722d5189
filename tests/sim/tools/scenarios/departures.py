"""At each step, the server that the user has named leaves its system, and its address leads to another one."""

from collections import Counter

from gossamer.ops.topology.identity import Identity, Match
from gossamer.ops.topology.own_key import OwnKey
from sim.tools.faults import Fault
from sim.tools.histories import Case
from sim.tools.mutants import Mutant
from sim.tools.scenario import Scenario
from sim.tools.scenarios.copies import empty_if_asked, shorten_waits
from sim.tools.systems import Cluster, Replicated, table_of

KEYS = [f"key:{number}" for number in range(10)]
DISCOVERY_REQUESTS = 2


class RestoreIntoLeavingNode(Scenario):
    name = "departure-restore"
    subcommands = ("restore",)
    victims = ("a0",)
    server_faults = ()  # copies.py has the same steps with them
    has_left = False

    @classmethod
    def faults_at(cls, step):
        return [*super().faults_at(step), Fault("departure", cls.victims[0], step)]

    def build(self):
        shorten_waits(self.world)
        self.source = self.watch(Replicated(self.world, 0, hz=2, repl_diskless_sync_delay=0), KEYS)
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
    rounds_of_advice = 4  # each kill takes two: to be told of --replace or to empty the target, and to do it

    def follow_advice(self, run):
        empty_if_asked(self.target, run)

    def operate(self):
        texts = "".join(run.text for run in self.world.runs)
        advised = " ".join(option for option in ("--replace", "--allow-shrink") if option in texts)
        words = self.with_login(f"restore {self.source} {self.address} --follow {advised}")
        self.last = run = self.world.start(words)
        run.wait_for_text("follows")
        self.world.sleep(1.5)
        self.injector.wait_until_over()
        self.models[0].stop()
        run.signal("SIGUSR1")
        run.wait()


class RestoreIntoReplacedServer(RestoreIntoLeavingNode):
    """Another server takes the address. Its data tells it from a restart."""

    name = "departure-single"
    victims = ("t0",)

    def build_target(self):
        self.stranger = self.add_bystander(Replicated(self.world, 0, "other", hz=2)).servers[0]
        self.requests = Counter()
        self.world.before_request.append(lambda sock, _: self.requests.update([(sock.process, sock.server)]))
        return Replicated(self.world, 0, "t", appendonly="yes", hz=2)

    def has_seen_target(self):
        """Before a run's first discovery, the exchange would only mean that the user has named the other server."""
        run = self.world.runs[-1]
        return run.has_ended or self.requests[run, self.named] > DISCOVERY_REQUESTS

    def depart(self):
        self.world.until(self.has_seen_target, pause_s=0.001)
        servers = self.named, self.stranger
        for server in servers:
            server.kill()
        self.named.port, self.stranger.port = self.stranger.port, self.named.port
        self.named.configure(appendonly="yes", hz=2).start()
        self.stranger.configure(hz=2).start()


class CopyIntoReplacedServer(RestoreIntoReplacedServer, CopyIntoLeavingNode):
    name = "departure-single-copy"
    rounds_of_advice = 5  # the new address, --replace and --allow-shrink; a second fault can cost two more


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
        [(OwnKey, "holds_other_data", always(False))],
        Case("departure-single", ("departure:t0@t0 SET#1",)),
        "bystander",
    ),
]
