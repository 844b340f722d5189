"""The tools' requests grow with the work and not with its product with the nodes, and timeouts do not add up."""

import errno
import json
import os
import sys
import threading
from collections import Counter
from types import SimpleNamespace

import pytest

import gossamer
from gossamer.ops.cluster import members
from gossamer.ops.cluster.agent import Agent, JoinOptions
from gossamer.ops.cluster.create import unreachable_pairs
from gossamer.ops.cluster.dns_lookup import Lookup
from gossamer.ops.cluster.plan import Move, cost_of
from gossamer.ops.cluster.steps import DesiredLayout
from gossamer.ops.cluster.view import ClusterView, open_view
from gossamer.ops.common import channel, runtime
from gossamer.ops.common.client import Connection
from gossamer.ops.common.parallel import FIRST_THREADS, in_parallel
from gossamer.ops.common.session import Session, SessionOptions
from gossamer.ops.common.targets import Access, Address, Target
from gossamer.ops.doctor import examination as doctor
from gossamer.ops.doctor.twins import TwinSearch
from gossamer.ops.sampling.monitor import Monitor
from support.servers import wait_until
from support.tools.manager import run_tool
from support.wire import take_replies

SHARDS = 5
GHOSTS = range(1, 41)  # the ports of nodes that exist only in the replies


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(doctor, "SAMPLE_INTERVAL_S", 0)
    monkeypatch.setattr(members, "QUIET_S", 0)
    clusters = []

    def start(shards=SHARDS, replicas=0):
        clusters.append(gossamer.Cluster(shards, replicas, cluster_node_timeout=600_000).start())
        clusters[-1].open_ports()
        return clusters[-1]

    yield start
    for cluster in clusters:
        cluster.stop()


@pytest.fixture
def sent(monkeypatch):
    """How many round trips began with each command, such as "CLUSTER NODES"."""
    counts = Counter()
    send_bytes = Connection.send_bytes

    def counting(connection, data):
        for request in take_replies(bytearray(data))[:1]:
            counts[b" ".join(request.plain()[:2]).decode()] += 1
        send_bytes(connection, data)

    monkeypatch.setattr(Connection, "send_bytes", counting)
    return counts


@pytest.fixture
def waits(monkeypatch):
    """One entry for each time that a tool has read all nodes again. Polls while gossip spreads count once."""
    rounds = []
    reread, settled = ClusterView.reread, ClusterView.settled

    def counting(view):
        if len(view.members) >= SHARDS:
            rounds.append(None)
        reread(view)

    def polling(view):
        if not (agrees := settled(view)):
            rounds.pop()
        return agrees

    monkeypatch.setattr(ClusterView, "reread", counting)
    monkeypatch.setattr(ClusterView, "settled", polling)
    return rounds


def address_of(cluster):
    return Address("127.0.0.1", cluster.nodes[0].port)


def succeeds(*words):
    status, output, errors = run_tool([str(word) for word in words])
    assert status == 0, output + errors
    return output


def slot_counts(cluster):
    nodes = json.loads(succeeds("cluster", "check", address_of(cluster), "--json"))["nodes"]
    return [node["slot_count"] for node in nodes]


@pytest.mark.slow
def test_rebalance_reads_all_nodes_twice_however_many_pairs_move_slots(start, waits):
    cluster = start()
    weight = f"{cluster.nodes[0].node_id}=1.01"
    output = succeeds("cluster", "rebalance", address_of(cluster), "--weight", weight, "--threshold", "0.1")
    assert output.count("Moving ") == SHARDS - 1 and len(waits) == 2
    first, *others = slot_counts(cluster)
    assert first > max(others) + 10 and first + sum(others) == 16384


def test_only_the_source_is_asked_what_a_move_costs(start, sent):
    with open_view(Session(SessionOptions([address_of(start(3))]))) as view:
        cost_of(view, [Move(0, view.members[0].node_id, view.members[1].node_id)])
    assert sent["INFO keyspace"] == 1


def test_a_node_whose_role_has_changed_is_read_again_and_no_other(start, sent):
    cluster = start(3, 1)
    with open_view(Session(SessionOptions([address_of(cluster)]))) as view:
        witness, moved = view.members[0], cluster.nodes[4]
        moved.execute("CLUSTER", "REPLICATE", witness.node_id)

        def has_heard():
            witness.read()
            return sum(node.primary == witness.node_id for node in witness.known) == 2

        wait_until(has_heard)
        sent.clear()
        view.reread_changed(witness)
        assert len(view.replicas_of(witness.node_id)) == 2 and sent == {"CLUSTER NODES": 1}


@pytest.mark.slow
def test_fix_asks_only_the_nodes_of_an_open_slot_about_it(start, waits):
    cluster = start()
    source, target = cluster.nodes[:2]
    source.execute("SET", "{06S}", "in slot 0")
    for slot in range(6):
        target.execute("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
        source.execute("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
    assert succeeds("cluster", "fix", address_of(cluster), "--yes").count("Case 1") == 6
    assert len(waits) <= 5
    assert target.execute("GET", "{06S}") == b"in slot 0"


@pytest.mark.slow
def test_fix_covers_all_new_slots_of_a_node_at_once(start, sent):
    cluster = start(3)
    for node in cluster.nodes:
        node.execute("CLUSTER", "DELSLOTSRANGE", 0, 59)
    succeeds("cluster", "fix", address_of(cluster), "--yes")
    assert sent["CLUSTER BUMPEPOCH"] <= 3 and sent["CLUSTER DELSLOTS"] <= 9
    counts = slot_counts(cluster)
    assert sum(counts) == 16384 and max(counts) - min(counts) <= 1


def test_dead_nodes_are_forgotten_with_one_round_trip_to_each_node(start, sent):
    cluster = start(3, 1)
    dead = [node.node_id for node in cluster.nodes[3:]]
    for node in cluster.nodes[3:]:
        node.kill()
    succeeds("cluster", "forget", address_of(cluster), *dead)
    assert sent["CLUSTER FORGET"] == 3
    assert all(len(node.execute("CLUSTER", "NODES").splitlines()) == 3 for node in cluster.nodes[:3])


def test_doctor_prints_a_finding_of_every_shard_once_and_lists_each_in_json(start):
    cluster = start(4, 1)
    output = run_tool(["doctor", str(address_of(cluster))])[1]
    assert output.count("[same-host]") == 1 and "3 more like this" in output
    shown = output.partition("[same-host]")[2].split("\n")[1:5]
    assert all(f":{node.port}" in shown[0] + shown[3] for node in cluster.nodes[:4])
    findings = json.loads(run_tool(["doctor", str(address_of(cluster)), "--json"])[1])["findings"]
    assert sum(finding["kind"] == "same-host" for finding in findings) == 4


def test_a_node_that_no_other_reaches_gets_one_line(start):
    with open_view(Session(SessionOptions([address_of(start(4))]))) as view:
        lost = view.members[-1]
        for member in view.members[:-1]:
            next(node for node in member.known if node.node_id == lost.node_id).is_connected = False
        (line,) = unreachable_pairs(view.members)
        assert f"cannot reach {lost} " in line and all(str(member) in line for member in view.members)


def test_the_search_for_twins_asks_a_sentinel_only_about_the_named_primary():
    asked = []

    def call(*words):
        asked.append(words)
        return [[b"name", b"p%d" % number] for number in range(1000)] if words[1] == "MASTERS" else []

    sentinel = Address("127.0.0.1", 1)
    system = SimpleNamespace(kind="sentinel", target=Target((), sentinel_name="p7"), sentinels=[sentinel])
    links = {sentinel: SimpleNamespace(connection=SimpleNamespace(call=call))}
    TwinSearch(SimpleNamespace(systems=[system], links=links), None).look()
    assert asked == [("SENTINEL", "SENTINELS", "p7")]


# -- nodes that hang ----------------------------------------------------------------------------------------


@pytest.fixture
def all_waited_for(start, monkeypatch):
    """Adds the ghosts to CLUSTER NODES. A connection to one times out once the tool waits for all of them."""
    together, arrived = threading.Event(), set()
    exchange, connect_tcp = Connection.exchange, runtime.connect
    gave_up = threading.Event()

    def with_ghosts(connection, words):
        reply = exchange(connection, words)
        if list(words) != ["CLUSTER", "NODES"]:
            return reply
        return reply + b"".join(b"%040d 127.0.0.1:%d@0 master - 0 0 0 connected\n" % (n, n) for n in GHOSTS)

    def hanging(host, port, timeout_s):
        if port not in GHOSTS:
            return connect_tcp(host, port, timeout_s)
        arrived.add(port)
        if len(arrived) == len(GHOSTS) and not gave_up.is_set():
            together.set()
        if not gave_up.is_set() and not together.wait(30):
            gave_up.set()
        raise TimeoutError

    monkeypatch.setattr(Connection, "exchange", with_ghosts)
    monkeypatch.setattr(runtime, "connect", hanging)
    return together


@pytest.mark.parametrize("tool", ["cluster check {}", "config get {} maxmemory"])
def test_a_tool_waits_for_all_hanging_nodes_at_once(start, all_waited_for, tool):
    _, _, errors = run_tool(tool.format(address_of(start(3))).split())
    assert all_waited_for.is_set() and errors.count("no answer in time") == len(GHOSTS)


def test_hanging_nodes_keep_the_monitor_from_no_other(start, all_waited_for):
    monitor = Monitor([Target((address_of(start(3)),))], timeout_s=60)
    try:
        answering = [node for node in monitor.poll().nodes if node.fields]
    finally:
        monitor.close()
    assert all_waited_for.is_set() and len(answering) == 3


def test_hanging_nodes_keep_the_agent_from_no_other(start, all_waited_for):
    agent = Agent(
        Session(SessionOptions()), JoinOptions(Lookup(str(address_of(start(3)))), DesiredLayout(3, 0))
    )

    def knows_all():
        agent.read_state()
        return len(agent.members) == 3

    wait_until(knows_all)
    assert all_waited_for.wait(60)
    ClusterView(list(agent.members.values())).close()


def test_a_jump_host_gets_few_logins_at_once():
    pause = threading.Event()
    threads = in_parallel(
        lambda _: pause.wait(0.06) or threading.current_thread(), range(24), Access(via="jump")
    )
    assert len(set(threads)) <= FIRST_THREADS


def test_the_first_error_in_order_is_raised_once_every_call_has_ended():
    begun, ended, has_failed = [], [], threading.Event()

    def call(number):
        begun.append(number)
        if number == 1:
            has_failed.set()
        has_failed.wait(60)
        ended.append(number)
        raise ValueError(number)

    with pytest.raises(ValueError, match="^0$"):
        in_parallel(call, range(4))
    assert sorted(begun) == sorted(ended)


# -- open files ---------------------------------------------------------------------------------------------


@pytest.mark.skipif(sys.platform == "win32", reason="sockets do not count as files")
def test_a_low_soft_limit_of_open_files_is_raised(start):
    import resource

    address, limits = address_of(start(1)), resource.getrlimit(resource.RLIMIT_NOFILE)
    low = max(map(int, os.listdir("/dev/fd"))) + 2 * channel.FEW_FILES
    connections = []
    resource.setrlimit(resource.RLIMIT_NOFILE, (low, limits[1]))
    try:
        connections.extend(Connection(address) for _ in range(low))
        assert connections[-1].call("PING") == b"PONG"
    finally:
        for connection in connections:
            connection.close()
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def test_a_node_for_which_no_file_is_left_is_not_taken_for_dead(start, monkeypatch, sent):
    cluster = start(3, 1)
    connect_tcp = runtime.connect

    def without_files(host, port, timeout_s):
        if port == cluster.nodes[1].port:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        return connect_tcp(host, port, timeout_s)

    monkeypatch.setattr(runtime, "connect", without_files)
    status, output, _ = run_tool(["cluster", "fix", str(address_of(cluster)), "--yes"])
    assert not sent["CLUSTER FAILOVER"] and status == 1 and "ulimit" in output
