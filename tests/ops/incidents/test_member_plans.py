"""The doctor's plans for quorums, and for nodes that have left a cluster. Each alternative is followed."""

import itertools
import re
import shutil

import pytest

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.ops.cluster import members
from sim.tools.doctor import DoctorsOperator
from sim.tools.faults import Injector
from sim.tools.kit import KitWorld
from sim.tools.scenario import Scenario
from sim.tools.scenarios.failover import add_directive
from sim.tools.scenarios.members import cluster_of
from sim.tools.systems import QUORUM, Cluster, Group, Replicated, keys_in, own_row, table_of
from sim.tools.world import HOST

pytestmark = pytest.mark.slow
OURS, THEIRS = keys_in([0], 5), keys_in([1], 3)


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr(members, "BAN_S", 1.0)  # for which `cluster forget` watches the gossip
    with KitWorld() as world:
        yield world
        print("\n".join(world.transcript))  # a fixture does not see its test fail


def fill(target, keys):
    for key in keys:
        assert target.world.until(lambda key=key: target.call("SET", key, key) == b"OK")
    target.world.sleep(0.5)
    return target


def follow(system, way, keys, down=(), **placeholders):
    """The system must end healthy, with exactly these keys. Returns the transcript."""
    world = system.world
    scenario = Scenario(world)
    scenario.watch(system)
    scenario.injector = Injector(scenario, [])
    scenario.placeholders = placeholders.copy
    for server in down:
        scenario.injector.fault_kill(server)
    world.sleep(4 * world.failure_s)
    operator = DoctorsOperator(scenario, way)
    operator.repair()
    assert operator.ways >= way and not world.violations and not system.settle()
    assert [key for key in (*OURS, *THEIRS) if system.call("GET", key) is not None] == keys
    assert [system.call("GET", key) for key in keys] == [key.encode() for key in keys]
    return "\n".join(world.transcript)


def test_a_new_replica_is_advised_only_once_the_absent_one_is_forgotten(world):
    def kinds():
        return [each["kind"] for each in world.run(f"doctor {primary} --json").json()["findings"]]

    primary, replica = Cluster(world).shards[0]
    replica.kill()
    assert "down" in (found := kinds()) and "no-replica" not in found
    world.succeed(f"cluster forget {primary} {replica}")
    assert "down" not in (found := kinds()) and "no-replica" in found


def quorum_of(world, kind, size=3):
    """Its primary is the first server."""
    if kind == "cluster":
        system = cluster_of(world, " ".join(f"a{number}" for number in range(size)), **QUORUM)
    else:
        system = Group(world, size) if kind == "group" else Replicated(world, size - 1, **QUORUM)
    system.servers.sort(key=lambda server: server.info()["role"])
    assert world.until(lambda: system.servers[0].info()["quorum_members_online"] == str(size))
    return fill(system, OURS)


@pytest.mark.parametrize(("way", "saved"), [(1, 0), (2, 1), (3, None)])
def test_a_shard_that_is_wholly_down_returns_with_its_best_files(world, way, saved):
    cluster = fill(cluster_of(world, "a0 a1, b0, c0"), OURS)
    if saved is not None:
        cluster.shards[0][saved].value("SAVE")
    transcript = follow(cluster, way, [] if saved is None else OURS, cluster.shards[0])
    assert "1. Copy the data directory" in transcript


def wipe(server):
    server.kill()
    shutil.rmtree(server.directory)
    server.directory.mkdir()
    return server


@pytest.mark.sample(3)
@pytest.mark.parametrize("way", [1, 2])
@pytest.mark.parametrize("kind", ["group", "replicas", "cluster"])
@pytest.mark.parametrize(("size", "dead"), [(3, "0"), (3, "2"), (4, "3"), (3, "12"), (3, "01"), (5, "012")])
def test_dead_members_are_started_or_replaced(world, kind, size, dead, way):
    system = quorum_of(world, kind, size)
    text = follow(system, way, OURS, [system.servers[int(number)] for number in dead])
    assert ("$ gossamer quorum force" in text) == (way == 2 and len(dead) > 1)
    world.succeed(f"quorum status {system}")


@pytest.mark.sample(1)
@pytest.mark.parametrize("way", [1, 2])
@pytest.mark.parametrize(("size", "dead"), [(4, 1), (3, 2)])
def test_members_that_only_the_primary_names_are_started_or_replaced(world, monkeypatch, size, dead, way):
    system = quorum_of(world, "replicas", size)
    monkeypatch.setattr(DoctorsOperator, "targets", lambda _: system.servers[:1])
    follow(system, way, OURS, system.servers[-dead:])
    world.succeed(f"quorum status {system}")


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", ["group", "replicas"])
def test_a_member_that_returns_after_a_forced_quorum_does_not_replace_its_data(world, kind):
    system = quorum_of(world, kind, 5)
    old = system.servers[0]
    lost = system.servers[:3]
    for server in lost:
        server.kill()
    world.sleep(8)
    world.succeed(f"quorum force {system} --yes")
    role = (
        system.settings_of(old)
        if kind == "group"
        else {**QUORUM, "replicaof": f"{HOST} {system.primary().port}"}
    )
    for server in lost[1:]:
        wipe(server).configure(**role).start()
    fill(system, THEIRS)
    old.start()
    assert "quorum force" not in follow(system, 1, OURS + THEIRS).partition("gossamer doctor")[2]


def test_endless_elections_after_a_majority_has_lost_its_disks_are_no_handover(world):
    group = quorum_of(world, "group", 5)
    for server in [*map(wipe, group.servers[:3])]:
        server.configure(**group.settings_of(server)).start()
    world.sleep(5)
    for _ in range(6):  # at different moments of an election
        run = world.run(["doctor", "--json", *group.servers])
        assert "critical" in {each["severity"] for each in run.json()["findings"] if each["since"]}
    assert "$ gossamer quorum force" in follow(group, 2, OURS)


def test_replicas_without_the_directive_get_it(world):
    system = Replicated(world, 2)
    primary = fill(system, OURS).servers[0]
    primary.value("CONFIG", "SET", "appendonly", "yes")
    world.sleep(1)
    add_directive(primary, "appendonly yes\ndurability quorum")
    primary.restart()
    follow(system, 1, OURS)
    world.succeed(f"quorum status {system}")


def with_own_data(server, keys, **settings):
    fill(wipe(server).configure(appendonly="yes").start(), keys).call("SHUTDOWN")
    server.kill()
    return server.configure(**settings)


@pytest.mark.sample(1)
@pytest.mark.parametrize(("way", "keys"), [(1, OURS), (2, THEIRS)])
@pytest.mark.parametrize("owners", [2, 3])
def test_one_of_several_data_sets_founds_a_group(world, owners, way, keys):
    group = Group(world)
    for server in group.servers:
        server.kill()
    for server, own in zip(group.servers, [THEIRS, OURS, THEIRS[: owners - 2]], strict=True):
        with_own_data(server, own, **group.settings_of(server))
    for server in group.servers:
        server.start()
    follow(group, way, keys)


@pytest.mark.sample(1)
@pytest.mark.parametrize(("way", "keys"), [(1, OURS + THEIRS), (3, OURS), (4, [])])
def test_a_group_is_founded_from_one_of_its_snapshots(world, way, keys):
    group = quorum_of(world, "group")
    group.save()
    fill(group, THEIRS).servers[2].value("SAVE")
    for server in group.servers:
        server.kill()
        shutil.rmtree(server.directory / "appendonlydir")
    for server in group.servers:
        server.start()
    follow(group, way, keys)


@pytest.mark.sample(1)
@pytest.mark.parametrize(("way", "keys"), [(1, OURS), (2, THEIRS)])
def test_a_server_with_other_data_joins_a_group_or_replaces_its_data(world, way, keys):
    group = quorum_of(world, "group")
    with_own_data(group.servers[2], THEIRS, **group.settings_of(group.servers[2])).start()
    follow(group, way, keys)


@pytest.mark.sample(1)
@pytest.mark.parametrize("way", [1, 2])
def test_a_copied_directory_founds_another_group(world, way):
    original, group = quorum_of(world, "group"), Group(world, name="copy")
    copy, *_ = map(wipe, group.servers)
    shutil.copytree(original.servers[0].directory, copy.directory, dirs_exist_ok=True)
    for server in group.servers:
        server.configure(**group.settings_of(server)).start()
    follow(group, way, OURS, DIR=str(copy.directory))
    world.succeed(f"quorum status {original}")


def test_a_member_with_a_wrong_list_gets_that_of_its_log(world):
    group = quorum_of(world, "group")
    others = [world.add(f"unused{number}") for number in range(3)]
    group.servers[2].configure(**QUORUM, group_members=",".join(map(str, others))).restart()
    follow(group, 3, OURS)


@pytest.mark.sample(1)
@pytest.mark.parametrize(("way", "keys"), [(1, OURS), (2, THEIRS)])
@pytest.mark.parametrize("durability", ["quorum", "async"])
def test_a_primary_with_other_data_yields_to_its_replicas_or_replaces_their_data(
    world, durability, way, keys
):
    system = quorum_of(world, "replicas")
    with_own_data(system.servers[0], THEIRS, appendonly="yes", durability=durability).start()
    follow(system, way, keys)


@pytest.mark.sample(1)
@pytest.mark.parametrize("way", [1, 2])
@pytest.mark.parametrize("size", [3, 4])
def test_a_node_that_was_reset_is_removed_or_returns(world, size, way):
    cluster = quorum_of(world, "cluster", size)
    cluster.servers[1].value("CLUSTER", "RESET", "SOFT")
    follow(cluster, way, OURS)
    assert (cluster.servers[1] in cluster.tables()) == (way == 2)
    world.succeed(f"quorum status {cluster}")


def test_a_node_that_was_reset_and_has_loaded_its_old_keys_does_not_return(world):
    cluster = fill(cluster_of(world, "a0 a1, b0, c0"), OURS + THEIRS)
    cluster.save()
    cluster.call("DEL", *THEIRS)
    node = cluster.servers.pop(1)
    node.value("CLUSTER", "RESET", "SOFT")
    node.kill()
    node.start()
    assert "$ gossamer cluster forget" in follow(cluster, 1, OURS)


@pytest.mark.parametrize("name", ["a1", "b0"])
def test_a_node_of_another_cluster_is_forgotten(world, name):
    cluster = fill(cluster_of(world, "a0 a1, b0 b1, c0"), OURS)
    other = fill(Cluster(world, [SLOT_COUNT], 0, "other-"), THEIRS)
    cluster.servers.remove(node := world.servers[name])
    node.value("CLUSTER", "RESET", "SOFT")
    node.value("CLUSTER", "MEET", HOST, other.servers[0].port)
    assert "$ gossamer cluster forget" in follow(cluster, 1, OURS)
    assert other.servers[0].value("DBSIZE") == len(THEIRS)
    assert (len(table_of(cluster.servers[0])), len(table_of(node))) == (4, 2)


@pytest.mark.parametrize("replica_is", ["empty", "full", "gone"])
def test_the_advice_of_fix_for_a_departed_primary_brings_its_keys_back(world, replica_is):
    cluster = fill(cluster_of(world, "a0 a1, b0 b1, c0"), OURS)
    other = fill(Cluster(world, [SLOT_COUNT], 0, "other-"), THEIRS)
    (node, replica), seed, flag = cluster.shards[0], world.servers["b0"], ""
    world.succeed(f"backup {seed} STORE")
    if replica_is == "full":
        replica.value("CONFIG", "SET", "masterauth", "wrong")
        replica.value("CLIENT", "KILL", "TYPE", "master")
    elif replica_is == "gone":
        world.succeed(f"cluster del-node {seed} {replica.id} --yes")
        cluster.servers.remove(replica)
        flag = "--fix-with-unreachable-primaries"
    cluster.servers.remove(node)
    node.value("FLUSHALL")
    node.value("CLUSTER", "RESET", "SOFT")
    node.value("CLUSTER", "MEET", HOST, other.servers[0].port)
    world.sleep(3)
    output = world.succeed(f"cluster fix {seed} --yes {flag}").text
    assert ("--slots 0-5461" in output) == (replica_is != "full")
    if replica_is != "gone":
        assert "has left the cluster" in output and replica.value("ROLE")[0] == b"master"
        assert replica.value("DBSIZE") == (len(OURS) if replica_is == "full" else 0)
    for command in re.findall(r"(?m)^    gossamer (.*)", output):
        world.succeed(command, "yes\n")
    assert [cluster.call("GET", key) for key in OURS] == [key.encode() for key in OURS]
    assert other.servers[0].value("DBSIZE") == len(THEIRS)
    world.succeed(f"backup {seed} STORE")


def test_fix_replaces_no_primary_that_still_serves_its_slots_from_another_cluster(world):
    cluster = fill(cluster_of(world, "a0 a1, b0 b1, c0"), OURS)
    other = Cluster(world, [SLOT_COUNT], 0, "other-")
    node, replica = cluster.shards[0]
    for each in cluster.servers[1:]:
        node.value("CLUSTER", "FORGET", each.id)
    node.value("CLUSTER", "BUMPEPOCH")
    node.value("CLUSTER", "MEET", HOST, other.servers[0].port)
    world.sleep(3)
    command = f"cluster fix {world.servers['b0']} --yes"
    run = world.run(command)
    assert run.status == 1 and "or stop it" in str(run)
    assert node.value("SET", OURS[0], "later") == b"OK" and replica.value("ROLE")[0] == b"slave"
    world.sleep(0.5)
    node.kill()
    world.sleep(1)
    world.succeed(command)
    assert world.until(lambda: cluster.call("GET", OURS[0]) == b"later")


@pytest.mark.parametrize("sizes", [[SLOT_COUNT], [5461, 5462, 5461]])
def test_a_flushed_primary_in_another_cluster_mixes_neither_the_nodes_nor_the_keys(world, sizes):
    cluster = fill(Cluster(world, appendonly="yes"), OURS)
    other = fill(Cluster(world, sizes, 0, "other-"), THEIRS)
    cluster.servers.remove(node := cluster.shards[0][0])
    node.value("FLUSHALL")
    node.value("CLUSTER", "RESET", "SOFT")
    node.value("CLUSTER", "MEET", HOST, other.servers[0].port)
    world.sleep(10 * world.failure_s)
    assert {len(table_of(each)) for each in cluster.servers} == {6}
    assert {len(table_of(each)) for each in other.servers} == {len(sizes) + 1}
    plan = world.run(f"doctor {cluster.shards[1][0]}").text
    commands = re.findall(r"gossamer ((?:cluster|restore) .*)", plan.partition("Start here")[0])
    assert "--undo-flush" in commands[-1]
    for command in commands:
        world.succeed(command, "yes\n")
    assert [cluster.call("GET", key) for key in OURS] == [key.encode() for key in OURS]
    assert sum(each.value("DBSIZE") for each in other.servers) == len(THEIRS)


@pytest.mark.parametrize("source", ["snapshot", "backup"])
def test_the_saved_keys_of_a_flushed_primary_in_another_cluster_return_to_its_former_cluster(world, source):
    cluster = fill(Cluster(world), OURS)
    other = fill(Cluster(world, [SLOT_COUNT], 0, "other-"), THEIRS)
    node, seed = cluster.shards[0][0], cluster.shards[1][0]
    if source == "backup":
        world.succeed(f"backup {seed} SOURCE")
    else:
        node.value("SAVE")
    cluster.servers.remove(node)
    node.value("FLUSHDB")
    node.value("CLUSTER", "RESET", "SOFT")
    node.value("CLUSTER", "MEET", HOST, other.servers[0].port)
    world.sleep(10 * world.failure_s)
    plan = world.run(f"doctor {seed}").text
    commands = re.findall(r"gossamer ((?:cluster|restore) .*)", plan.partition("Start here")[0])
    assert ("SOURCE" in commands[-1]) == (source == "backup")
    for command in commands:
        world.succeed(command, "yes\n")
    assert [cluster.call("GET", key) for key in OURS] == [key.encode() for key in OURS]
    assert sum(each.value("DBSIZE") for each in other.servers) == len(THEIRS)


def introduce(stranger, informant):
    """A Redis node learns a node of another cluster from a member that has moved there, and passes it on."""
    informant.kill()
    file = informant.directory / "nodes.conf"
    file.write_text(
        f"{stranger.id} {stranger}@{stranger.port + 10_000} master - 0 0 1 connected\n{file.read_text()}"
    )
    informant.start()
    informant.world.sleep(10 * informant.world.failure_s)


def test_a_listed_node_of_another_cluster_is_neither_met_nor_read_nor_written(world):
    cluster = fill(Cluster(world), OURS)
    (stranger,) = fill(Cluster(world, [SLOT_COUNT], 0, "other-"), THEIRS).servers
    seed, informant = cluster.shards[0]
    seed.value("CLUSTER", "BUMPEPOCH")  # otherwise the stranger could win its slots
    world.succeed(f"backup {seed} STORE")
    introduce(stranger, informant)
    assert (len(table_of(seed)), len(table_of(stranger))) == (7, 1)
    for command in (f"backup {seed} STORE", f"restore STORE {seed} --slots 0-5460"):
        run = world.run(command)
        assert run.status == 1 and "another cluster" in str(run)
    for member in cluster.servers:
        member.value("CLUSTER", "FORGET", stranger.id)
    assert f"complete: {len(OURS)} keys" in str(world.succeed(f"backup {seed} STORE"))
    assert stranger.value("DBSIZE") == len(THEIRS)


def test_the_manuals_steps_return_the_slots_that_another_cluster_has_won(world):
    cluster = fill(Cluster(world), keys := [*OURS, *keys_in([6000, 12_000], 3)])
    other = fill(Cluster(world, replicas=0, name="other-"), THEIRS)
    stranger, seed = other.servers[0], cluster.shards[1][0]
    world.succeed(f"backup {seed} STORE")
    stranger.value("CLUSTER", "BUMPEPOCH")
    introduce(stranger, cluster.shards[1][1])
    assert [own_row(each).primary_id for each in cluster.shards[0]] == [stranger.id] * 2
    for each in cluster.shards[0]:
        each.kill()
        cluster.servers.remove(each)
    for member, foreign in itertools.product(cluster.servers, other.servers):
        member.value("CLUSTER", "FORGET", foreign.id)
    output = world.succeed(f"cluster fix {seed} --yes --fix-with-unreachable-primaries").text
    for command in re.findall(r"(?m)^    gossamer (.*)", output):
        world.succeed(command, "yes\n")
    assert [cluster.call("GET", key) for key in keys] == [key.encode() for key in keys]
    assert sum(shard[0].value("DBSIZE") for shard in cluster.shards[1:]) == len(keys)
    assert sum(each.value("DBSIZE") for each in other.servers) == len(THEIRS)
