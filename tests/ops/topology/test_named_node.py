"""A running tool stays with its system when the node that the user named leaves, and never uses another system."""

from contextlib import ExitStack, closing

import pytest

from gossamer.ops.browse.source import DataSource
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection
from gossamer.ops.common.discovery import discover, read_cluster
from gossamer.ops.common.session import Session
from gossamer.ops.common.targets import parse_target
from gossamer.ops.data.router import SystemRouter
from gossamer.ops.restore.run import ServerRestore
from gossamer.ops.standby.upkeep import Upkeep
from gossamer.ops.topology.failover_check import FailoverCheck
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.archiving import archived_until, bring, following, now_ms
from support.tools.data_path import AT_ONCE, at, data, do, succeeds, tool
from support.tools.live_copies import copying
from support.tools.standby_pairs import Run, accepts_writes, user_data

pytestmark = [pytest.mark.peers, pytest.mark.usefixtures("mainly_simulated")]
REDIS = "redis-server-8.8"
WAIT_S = 60
OPTIONS = [*AT_ONCE, "--repl-ping-replica-period", "1"]


def replicate(replica, primary):
    do(replica, f"REPLICAOF 127.0.0.1 {primary.port}")
    replica.wait_for_info(master_link_status="up")


class Scene:
    """A system that is named by its first primary, a bystander system, and a server for the tool's other side."""

    copy = None

    def __init__(self, stack, fate):
        self.stack, self.fate = stack, fate
        self.other_side = self.server()
        self.start()
        self.primary = self.named
        do(self.bystander, "SET theirs 1")
        self.bystanders = [self.bystander]
        self.their_data = data(self.bystander)

    def server(self, *options):
        return self.stack.enter_context(ServerProcess(REDIS, [*OPTIONS, *options]))

    def change(self):
        getattr(self, self.fate)()

    def replaced(self):
        """Another server, which has keys, takes the address."""
        self.removed()
        self.take_address()

    def take_address(self):
        do(self.bystander, "SAVE")
        self.named.crash()
        stranger = self.stack.enter_context(ServerProcess(REDIS, OPTIONS, self.named.port, start=False))
        (stranger.directory / "dump.rdb").write_bytes((self.bystander.directory / "dump.rdb").read_bytes())
        stranger.start()
        self.bystanders.append(stranger)

    def check_bystanders(self):
        for server in self.bystanders:
            assert data(server) == self.their_data
            assert not {"cmdstat_acl|setuser", "cmdstat_client|pause"} & server.info("commandstats").keys()
            assert accepts_writes(server)

    def wait_for(self, condition):
        def is_met():
            self.check_bystanders()
            if self.copy and self.copy.problem:
                raise AssertionError(self.copy.lines) from self.copy.problem
            return condition()

        wait_until(is_met, WAIT_S, pause_s=0.1)

    def copies(self, source, target, key):
        do(source, f"SET {key} 1")
        self.wait_for(lambda: target.value("GET", key) == b"1")
        self.wait_for(lambda: user_data(source) == user_data(target))


class Cluster(Scene):
    def start(self):
        self.ours, self.theirs = self.cluster(2), self.cluster(0)
        self.named, self.bystander = self.ours.nodes[0], self.theirs.nodes[0]

    def cluster(self, replicas, join=True):
        return self.stack.enter_context(ClusterOfProcesses([REDIS], 1, replicas, OPTIONS, join))

    def promote(self, node):
        succeeds("failover", self.primary, "--to", node, "--yes")
        self.primary = node

    def emptied(self):
        """It stays idle, and the cluster has another failover."""
        self.leave()
        self.promote(self.ours.nodes[2])

    def leave(self):
        self.promote(self.ours.nodes[1])
        succeeds("cluster", "del-node", self.primary, self.ours.node_id(0), "--yes")

    def removed(self):
        self.leave()
        self.named.crash()

    def reused(self):
        self.leave()
        do(self.named, f"CLUSTER MEET 127.0.0.1 {self.bystander.port} {self.theirs.bus_ports[0]}")
        wait_until(lambda: b"0-16383" in do(self.named, "CLUSTER NODES"), WAIT_S)
        self.promote(self.ours.nodes[2])  # so that no tool gets by with the topology that it has

    def moved(self):
        [self.primary] = self.cluster(0, join=False).nodes
        call, is_seen = Connection.call, runtime.new_event()

        def call_in_order(connection, *words):
            """Without data, the whole move could fall between two discoveries of the tool."""
            if words[:2] == ("CLUSTER", "FAILOVER"):
                assert is_seen.wait(WAIT_S)
            return call(connection, *words)

        def read_and_record(connection):
            system = read_cluster(connection)
            if sum("handshake" not in node.flags for node in system.nodes()) > len(self.ours.nodes):
                is_seen.set()
            return system

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Connection, "call", call_in_order)
            patch.setattr("gossamer.ops.common.discovery.read_cluster", read_and_record)
            succeeds("cluster", "move", self.named, "--to", self.primary, "--yes")


class Replication(Scene):
    def start(self):
        self.named, self.replica, self.bystander = self.server(), self.server(), self.server()
        replicate(self.replica, self.named)

    def leave(self):
        succeeds("failover", self.named, "--yes")
        self.primary = self.replica

    def removed(self):
        self.leave()
        self.named.crash()

    def emptied(self):
        self.leave()
        do(self.named, "REPLICAOF NO ONE", "ACL SETUSER default +@all ~*")
        if self.named.info().get("gossamer_write_protection") == "on":  # a standby on the simulator
            do(self.named, "REPLCONF WRITE-PROTECTION OFF")
        do(self.named, "FLUSHALL")

    def reused(self):
        self.leave()
        replicate(self.named, self.bystander)


class Single(Scene):
    def start(self):
        self.named, self.bystander = self.server("--appendonly", "yes"), self.server()

    def restarted(self):
        self.named.terminate()
        self.named.start()

    def replaced(self):
        self.take_address()

    def reused(self):
        replicate(self.named, self.bystander)


def as_source(scene):
    scene.copies(scene.primary, scene.other_side, "before")
    scene.change()
    scene.copies(scene.primary, scene.other_side, "after")


def as_target(scene):
    scene.copies(scene.other_side, scene.primary, "before")
    scene.change()
    scene.copies(scene.other_side, scene.primary, "after")


def copy_from(scene, *_):
    with copying(scene.named.port, scene.other_side.port) as scene.copy:
        as_source(scene)
        end(scene, scene.copy)


def copy_into(scene, *_):
    with copying(scene.other_side.port, scene.named.port) as scene.copy:
        as_target(scene)
        end(scene, scene.copy)


def end(scene, running):
    if isinstance(scene, Replication) and scene.fate == "emptied":  # it looks like an unfinished failover
        running.stop.set()
        running.end()
        assert running.problem is None
    else:
        running.switch_over()
    assert data(scene.primary) == data(scene.other_side)
    assert len(data(scene.primary)) == 2


def standby_from(scene, *_):
    with Run(scene.named, scene.other_side) as run:
        run.wait_for("follows")
        as_source(scene)


def standby_into(scene, *_):
    with Run(scene.other_side, scene.named) as run:
        run.wait_for("follows")
        as_target(scene)


def backup_follow(scene, folder, _):
    do(scene.primary, "SET before 1")
    with following(scene.named.port, folder):
        scene.change()
        do(scene.primary, "SET after 1")
        at_ms = archived_until(folder, now_ms() + 1000)
    bring(folder, scene.other_side, to_ms=at_ms)
    assert data(scene.other_side) == data(scene.primary)


def restore_exact(scene, _, monkeypatch):
    write_keys, changes = ServerRestore.write_keys, [scene.change]

    def write_and_change(*arguments):
        result = write_keys(*arguments)
        if changes:
            changes.pop()()
        return result

    monkeypatch.setattr(ServerRestore, "write_keys", write_and_change)
    monkeypatch.setattr(FailoverCheck, "wait_limit_s", 0)
    do(scene.other_side, "SET ours 1")
    output = tool("restore", scene.other_side, scene.named, "--exact")
    assert user_data(scene.primary) == data(scene.other_side), output
    assert output[0] == 0 or "was promoted" in output[1], output


def keys_delete(scene, _, monkeypatch):
    def change_and_accept(*_):
        monkeypatch.undo()
        scene.change()
        return True

    monkeypatch.setattr(Session, "accepts", change_and_accept)
    do(scene.primary, "SET ours 1")
    status, output = tool("keys", "delete", scene.named, "*", "--yes")
    assert status == 1, output  # as after any failover
    assert list(data(scene.primary)) == ([] if isinstance(scene, Cluster) else [(0, b"ours")])


def browse(scene, *_):
    with closing(DataSource("", "live", 1000)) as source:
        source.attach(parse_target(at(scene.named)))
        with source.key(0, b"theirs") as key:
            key.call("GET")
        scene.change()
        discover(source.target)
        with source.key(0, b"theirs") as key:
            key.call("SET", 2)
    assert do(scene.primary, "GET theirs") == b"2"


# The simulator cannot replay an archive. A case that names its peer runs on it.
FOLLOWERS = [
    copy_from,
    copy_into,
    standby_from,
    standby_into,
    pytest.param(backup_follow, id=f"backup_follow-{REDIS}"),
]
TOOLS = [*FOLLOWERS, restore_exact, keys_delete, browse]


@pytest.fixture
def play(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    def run(use, topology, fate):
        with ExitStack() as stack:
            scene = topology(stack, fate)
            use(scene, tmp_path / "store", monkeypatch)
            scene.check_bystanders()

    return run


@pytest.mark.sample(3)
@pytest.mark.parametrize("use", TOOLS)
def test_a_tool_ignores_the_cluster_that_its_named_node_joins(play, use):
    play(use, Cluster, "reused")


@pytest.mark.sample(4)
@pytest.mark.parametrize("use", TOOLS)
@pytest.mark.parametrize(
    ("topology", "fate"),
    [
        *((Cluster, fate) for fate in ("removed", "emptied", "replaced")),
        *((Replication, fate) for fate in ("removed", "emptied", "replaced", "reused")),
    ],
)
def test_a_tool_stays_with_the_remaining_nodes(play, use, topology, fate):
    play(use, topology, fate)


@pytest.mark.sample(1)
@pytest.mark.parametrize("use", FOLLOWERS)
@pytest.mark.parametrize(("topology", "fate"), [(Cluster, "moved"), (Single, "restarted")])
def test_a_system_stays_the_same_although_all_its_ids_change(play, use, topology, fate):
    play(use, topology, fate)


@pytest.mark.parametrize("fate", ["replaced", "reused"])
def test_a_copy_stops_if_its_only_target_server_is_gone(play, fate):
    def use(scene, _, monkeypatch):
        with copying(scene.other_side.port, scene.named.port) as running:
            scene.copies(scene.other_side, scene.named, "before")
            monkeypatch.setattr(SystemRouter, "wait_limit_s", 2)
            scene.change()
            scene.wait_for(lambda: running.problem)

    play(use, Single, fate)


@pytest.mark.sample(1)
@pytest.mark.parametrize("fate", ["replaced", "reused"])
@pytest.mark.parametrize("role", ["active", "standby"])
def test_a_pair_waits_if_the_only_server_of_a_site_is_gone(play, fate, role):
    def use(scene, _, monkeypatch):
        sites = (scene.named, scene.other_side) if role == "active" else (scene.other_side, scene.named)
        with Run(*sites) as run:
            run.wait_for("follows")
            scene.copies(*sites, "before")
            monkeypatch.setattr(SystemRouter, "wait_limit_s", 2)
            scene.change()
            reasons = ("not part of the system", "is another server", "is not the standby")
            scene.wait_for(lambda: any(each in line for line in run.lines for each in reasons))
        assert list(user_data(scene.other_side)) == [(0, b"before")]

    play(use, Single, fate)


def test_a_pair_writes_no_report_into_a_server_that_has_replaced_the_active_one(play):
    def use(scene, _, monkeypatch):
        report, has_ended = Upkeep.report, runtime.new_event()

        def report_after_change(upkeep):
            """The change falls between the check of the site's records and the report."""
            monkeypatch.setattr(Upkeep, "report", report)
            scene.change()
            try:
                report(upkeep)
            finally:
                has_ended.set()

        with Run(scene.named, scene.other_side) as run:
            run.wait_for("follows")
            scene.copies(scene.named, scene.other_side, "before")
            monkeypatch.setattr(Upkeep, "report", report_after_change)
            assert has_ended.wait(WAIT_S)
            scene.wait_for(lambda: any("is another server" in line for line in run.lines))

    play(use, Single, "replaced")
