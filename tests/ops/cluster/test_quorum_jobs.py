"""`gossamer cluster` and `gossamer failover` on simulated clusters with `durability quorum`."""

import pytest

from gossamer.ops.cluster.agent import Agent, JoinOptions
from gossamer.ops.cluster.dns_lookup import Lookup
from gossamer.ops.cluster.steps import DesiredLayout, RemoveMember
from gossamer.ops.common.client import Refused
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.session import Session, SessionOptions
from sim.tools.kit import KitServer, KitWorld
from sim.tools.model import Model
from sim.tools.scenarios.members import KEYS, list_in_dns
from sim.tools.systems import QUORUM, Cluster, keys_in
from sim.tools.world import CONFIG_FILE, HOST

pytestmark = pytest.mark.slow


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr("gossamer.ops.cluster.joining.MOVES_AT_ONCE", 5000)
    monkeypatch.setattr("gossamer.ops.cluster.slot_mover.SLOTS_AT_ONCE", 5000)
    monkeypatch.setattr("gossamer.ops.cluster.agent.STABLE_S", 0.0)
    with KitWorld() as running:
        yield running


def fail(world, line):
    run = world.run(line)
    assert run.status == 1, run
    return run.text


def serving(servers):
    return [server for server in servers if server.info().get("quorum_state") == "serving"]


def await_groups(cluster, *sizes):
    def online():
        return tuple(int(each.info()["quorum_members_online"]) for each in serving(cluster.servers))

    assert cluster.world.until(lambda: online() == sizes, 10), online()
    return cluster


def one_shard(world):
    return await_groups(Cluster(world, [16384], 2, **QUORUM), 3)


def start_clients(cluster, keys=KEYS):
    model = Model(cluster, keys)
    model.start()
    return model


def assert_nothing_lost(model):
    model.stop()
    model.write(2)
    assert not model.differences()


def test_create_sets_the_directive_and_failover_replaces_a_dead_primary_without_force(world):
    cluster = Cluster(world, (), 2, cluster_node_timeout=15_000)
    nodes = [cluster.add_spare(f"n{number}") for number in range(9)]
    create = f"cluster create {' '.join(map(str, nodes))} --durability quorum --yes"
    assert "--replicas 2" in fail(world, create)
    world.before_request.append(lambda sock, data: b"REWRITE" in data and sock.process.kill())
    assert world.run(f"{create} --replicas 2").status == 137
    world.before_request.clear()
    world.succeed(f"{create} --replicas 2")
    assert all("durability quorum" in (node.directory / CONFIG_FILE).read_text() for node in nodes)
    assert world.succeed(f"cluster check {nodes[0]}").text.count("serving, 3 of 3 members online") == 3
    assert "is not empty" in fail(world, f"{create} --replicas 2")
    old, model = nodes[0], start_clients(cluster)
    world.succeed(f"failover {old} --step-down --yes")
    world.sleep(0.6)
    serving(nodes[3:])[0].kill()
    world.succeed(f"failover {old} --to {old} --yes")
    assert serving([old])
    assert_nothing_lost(model)
    assert "One more failure stops writes" in world.succeed(f"cluster check {old}").text


def test_a_member_is_deleted_only_after_another_was_added(world):
    cluster = one_shard(world)
    (primary, first, second), model = cluster.servers, start_clients(cluster)
    primary.value("FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('a', function() return 1 end)")
    for verb in ("del-node", "forget"):
        assert "Add another replica first" in fail(world, f"cluster {verb} {primary} {second.id}")
    world.succeed(f"cluster add-node {cluster.add_spare('new')} {primary} --replica")
    assert primary.info()["quorum_members"] == "4"

    agent = Agent(Session(SessionOptions(yes=True)), JoinOptions(Lookup(str(primary)), DesiredLayout(1, 3)))
    step = RemoveMember("a test", primary.id, second.info()["quorum_id"])
    await_groups(cluster, 4)
    agent.read_state()
    with pytest.raises(Refused, match="is attached"):
        agent.act(step)
    world.succeed(f"cluster del-node {primary} {second.id}")
    assert primary.info()["quorum_members"] == "3"
    agent.act(step)  # it accepts that the primary was first

    outsider = cluster.add_spare("outsider", durability="async")
    assert "lacks durability quorum" in world.succeed(f"cluster add-node {outsider} {primary} --replica").text
    assert "not a member" in fail(world, f"failover {primary} --to {outsider} --yes")
    assert "two replicas before" in world.succeed(f"cluster add-node {cluster.add_spare('p')} {primary}").text
    first.kill()
    cluster.servers = [primary]
    assert_nothing_lost(model)


def test_rolling_keeps_a_majority_up(world, monkeypatch):
    def crash(node):
        group = QuorumStatus(Info(serving(cluster.servers)[0].info()))
        online = {each.address for each in group.members if each not in group.offline()}
        others_online.append(len(online - {str(node)}))
        node.kill()
        node.start()

    cluster, others_online = one_shard(world), []
    primary, _, last = cluster.servers
    monkeypatch.setattr(KitServer, "restart", crash)
    rolling = f"cluster rolling {primary} --restart-command 'restart {{port}}' --yes --journal none"
    last.value("CONFIG", "SET", "durability", "async")
    await_groups(cluster, 2)
    assert "would have no quorum" in fail(world, f"{rolling} --wait 1")
    last.value("CONFIG", "SET", "durability", "quorum")
    model = start_clients(await_groups(cluster, 3))
    world.succeed(rolling)
    assert others_online == [2] * 3
    assert_nothing_lost(model)


def test_force_recovers_a_shard_from_one_replica(world):
    cluster = one_shard(world)
    (primary, first, survivor), model = cluster.servers, Model(cluster, KEYS)
    primary.kill()
    first.kill()
    world.succeed(f"quorum force {survivor} --yes")
    assert "has no quorum" in fail(world, f"cluster check {survivor}")
    for name in ("n0", "n1"):
        world.succeed(f"cluster add-node {cluster.add_spare(name)} {survivor} --replica")
    await_groups(cluster, 3)
    assert not model.differences()


def test_fix_finishes_a_move_that_was_closed_only_on_its_target(world):
    cluster = await_groups(Cluster(world, [16380, 4], 2, **QUORUM), 3, 3)
    (source, target), keys = serving(cluster.servers), keys_in([0], 2)
    source.value("MSET", keys[0], "one", keys[1], "two")
    target.value("CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    source.value("CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    assert world.until(lambda: source.call("MIGRATE", HOST, target.port, keys[0], 0, 10_000) == b"OK")
    target.value("CLUSTER", "SETSLOT", 0, "STABLE")
    world.succeed(f"cluster fix {source} --yes")
    assert target.value("MGET", *keys) == [b"one", b"two"]


def test_the_agent_spreads_shards_again_after_their_pods_have_moved(world):
    def move(node, machine):
        node.value("CONFIG", "SET", "cluster-announce-human-nodename", f"pod-{node.port}_on_{machine}")
        machines[node] = machine

    def shards():
        groups = {node: node.info().get("quorum_group") for node in nodes}
        return [[node for node in nodes if groups[node] == groups[primary]] for primary in nodes[:3]]

    def is_spread():
        assert serving(nodes) == nodes[:3]
        return [sorted(machines[node] for node in shard) for shard in shards()] == [list("abc")] * 3

    cluster, machines = Cluster(world, (), 2, **QUORUM), {}
    nodes = [cluster.add_spare(f"n{number}") for number in range(9)]
    for node, machine in zip(nodes, "abcbccaab", strict=True):
        move(node, machine)
    world.succeed(f"cluster create {' '.join(map(str, nodes))} --replicas 2 --yes")
    assert is_spread()
    for shard, places in zip(shards(), ["abb", "bcc", "caa"], strict=True):
        for node, machine in zip(shard, places, strict=True):
            move(node, machine)
    assert world.run(f"doctor {nodes[0]}").text.count("[quorum-same-host]") == 3
    model = start_clients(cluster, keys_in([0, 6000, 12000], 2))
    agent = world.start(f"cluster join --dns {nodes[0]} --shards 3 --replicas 2 --interval 0.3")
    assert world.until(lambda: is_spread() and agent.text.endswith("3 shards.\n"), 60, 0.5)
    assert "same-host" not in world.run(f"doctor {nodes[0]}").text
    await_groups(cluster, 3, 3, 3)
    assert_nothing_lost(model)
    assert model.count and not model.refused, "a write was refused"


def test_the_agent_adds_and_removes_shards_and_replicas(world):
    def scale(shards, replicas):
        world.succeed(f"cluster join --dns nodes --once --scale-in --shards {shards} --replicas {replicas}")
        online = [each.info()["quorum_members_online"] for each in serving(cluster.servers)]
        assert online == [str(1 + replicas)] * shards

    def add_pods(numbers):
        for number in numbers:
            cluster.add_spare(f"n{number}", cluster_announce_hostname=f"redis-{number}.nodes")

    cluster = Cluster(world, (), 2, **QUORUM)
    list_in_dns(world, cluster.servers)
    add_pods(range(3))
    scale(1, 2)
    model = Model(cluster, keys_in([0, 16000], 2))
    add_pods(range(3, 6))
    for layout in ((2, 2), (1, 5), (1, 2)):
        scale(*layout)
        assert not model.differences()


@pytest.mark.parametrize(("shards", "replicas"), [(2, 2), (1, 5)])
def test_the_agent_uses_the_primary_of_a_removed_shard_again(world, shards, replicas):
    cluster = one_shard(world)
    model = Model(cluster, KEYS)
    *others, former = (cluster.add_spare(f"n{number}") for number in range(3))
    for node in others:
        node.value("CLUSTER", "MEET", HOST, former.port)
        assert world.until(lambda node=node: node.call("CLUSTER", "REPLICATE", former.id) == b"OK")
    await_groups(cluster, 3, 3)
    for node in others:
        node.value("CLUSTER", "RESET", "SOFT")
    for node in others:
        former.value("CLUSTER", "FORGET", node.id)
    assert former.info()["quorum_group"]
    list_in_dns(world, cluster.servers)
    world.succeed(f"cluster join --dns nodes --once --shards {shards} --replicas {replicas}")
    await_groups(cluster, *[1 + replicas] * shards)
    assert not model.differences()
