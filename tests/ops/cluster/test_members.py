"""The jobs that add and remove nodes, in situations that the sweep's scenarios do not have."""

import pytest

from gossamer.ops.cluster.plan import Journal
from gossamer.ops.cluster.replace_nodes import spread_roles
from gossamer.ops.cluster.view import address_at, join_member
from gossamer.ops.common import runtime
from gossamer.ops.common.session import Session, SessionOptions
from sim.tools.histories import check
from sim.tools.kit import KitWorld
from sim.tools.model import Model
from sim.tools.scenarios.members import KEYS, cluster_of, list_in_dns, shard_with
from sim.tools.systems import Cluster, own_row, table_of
from sim.tools.world import HOST

pytestmark = pytest.mark.slow


@pytest.fixture
def world():
    with KitWorld() as running:
        yield running


def kill_at(world, line, word):
    world.before_request.append(lambda sock, data: word in data and sock.process.kill())
    assert world.run(line).status == 137
    world.before_request.clear()


def journals(world):
    return list(world.directory.glob("state/gossamer/*.json"))


def test_dead_nodes_are_forgotten_by_address_or_with_consent(world):
    primary, named, dead = cluster_of(world, "a0 a1 a2").servers
    refused = world.run(f"cluster forget {primary} {named}")
    assert refused.status == 1 and "del-node" in refused.text
    named.kill()
    assert "but is not marked" in world.succeed(f"cluster forget {primary} --dead --yes").text
    world.succeed(f"cluster forget {primary} {named} --watch 1ms")
    assert len(table_of(primary)) == len(table_of(dead)) == 2
    dead.kill()
    assert world.until(lambda: any("fail" in row.flags for row in table_of(primary)))
    for answer, status in (("", 1), ("no\n", 1), ("yes\n", 0)):
        run = world.run(f"cluster forget {primary} --dead", answer)
        assert run.status == status and "Forget these nodes?" in run.text
        assert len(table_of(primary)) == 1 + status
    assert not journals(world)


def test_add_node_resumes_with_the_id_of_the_successor_and_refuses_that_of_a_replica(world):
    cluster = cluster_of(world, "a0 a1")
    old, successor, new = *cluster.shards[0], cluster.add_spare("n0")
    add = f"cluster add-node {new} {old} --replica --primary-id"
    assert "No such master ID" in world.run(f"{add} {successor.id}").text
    kill_at(world, f"{add} {old.id}", b"REPLICATE")
    world.succeed(f"failover {old} --step-down --yes")
    world.succeed(f"{add} {successor.id}")
    assert own_row(new).primary_id == successor.id
    world.succeed(f"cluster del-node {old} {new.id}")
    assert not journals(world)


def test_a_reshard_finds_the_successor_of_a_new_primary_that_died_before_its_first_slot(world):
    cluster = cluster_of(world, "a0, n0 n1 n2", (16384, 0))
    (source, dead, *replicas), model = cluster.servers, Model(cluster, KEYS)
    reshard = f"cluster reshard {source} --from {source.id} --to {dead.id} --slots 2 --yes"
    kill_at(world, reshard, b"MIGRATESLOTS")
    dead.kill()
    world.sleep(2 * world.failure_s)
    assert "cluster fix" in world.run(reshard).text
    world.succeed(f"cluster fix {source} --yes")
    world.succeed(f"cluster forget {source} {dead.id}")
    world.succeed(reshard)
    assert set(shard_with(cluster)) == set(replicas) and not model.differences()


def test_a_name_with_several_addresses_is_explained_if_nodes_are_missing(world):
    cluster = cluster_of(world, "a0, b0")
    port = cluster.add_spare("n0").port
    world.names |= {"nodes": [HOST, "127.0.0.2", "127.0.0.3"], "single": [HOST, "::1"]}
    created = world.run(f"cluster create nodes:{port} --replicas 1")
    assert created.status == 1 and "nodes has 3 addresses" in created.text and "1 nodes" not in created.text
    assert f"`gossamer cluster join --dns nodes:{port} --replicas 1 --once`" in created.text
    assert "not possible with 1 nodes" in world.run(f"cluster create single:{port}").text  # as in redis-cli
    moved = world.run(f"cluster move {cluster.servers[0]} --to nodes:{port} --yes")
    assert moved.status == 1 and "nodes has 3 addresses" in moved.text


def test_a_move_resumes_from_a_journal_of_0_6_0_after_a_failover(world):
    cluster = cluster_of(world, "a0 a1")
    model, old, new = Model(cluster, KEYS), cluster.shards[0], cluster.add_spare("n0")
    shards = [{"old": old[0].id, "heir": new.id, "replicas": []}]
    Journal("move", [str(new)]).write({"shards": shards, "old": {each.id: str(each) for each in old}})
    world.succeed(f"failover {old[0]} --step-down --yes")
    assert "Resuming" in world.succeed(f"cluster move {old[0]} --to {new}").text
    assert list(cluster.tables()) == [new] and not model.differences() and not journals(world)


def test_a_move_resumes_without_the_named_node_and_one_of_the_new_nodes(world):
    cluster = cluster_of(world, "a0 a1")
    model, named = Model(cluster, KEYS), cluster.servers[1]
    new, dead = cluster.add_spare("n0"), cluster.add_spare("n1")
    kill_at(world, f"cluster move {named} --to {new} {dead} --yes", b"FAILOVER")
    named.kill()
    dead.kill()
    world.succeed(f"cluster move {named} --to {new} --yes")
    assert list(cluster.tables()) == [new] and not model.differences()


def test_a_move_does_not_wait_for_gossip_to_tell_the_new_nodes_their_roles(world):
    cluster = cluster_of(
        world, "a0 a1, b0", cluster_node_timeout=60_000, cluster_allow_replica_migration="no"
    )
    former, replica, primary = cluster.servers
    former.kill()
    replica.value("CLUSTER", "REPLICATE", primary.id)
    former.start().isolate()
    world.later(0.2, lambda: former.isolate(False))
    session = Session(SessionOptions(wait_s=1))
    members = [join_member(session, address_at(str(each))) for each in cluster.servers]
    assert primary.id not in [row.primary_id for row in table_of(former)]
    spread_roles(session, members)
    assert primary.id in [row.primary_id for row in table_of(former)]


def test_a_rerun_refuses_another_cluster_at_the_same_address_unless_that_has_no_keys(world):
    (old,) = cluster_of(world, "a0").servers
    rolling = f"cluster rolling {old} --restart-command 'restart {{port}}' --yes"
    Journal("rolling", [str(old), "restart {port}"]).write(
        {"seeds": [str(old)], "nodes": {"f" * 40: str(old)}}
    )
    old.value("SET", "key", 1)
    run = world.run(rolling)
    assert run.status == 1 and f"delete {journals(world)[0]}" in run.text
    old.value("DEL", "key")
    assert "starting over" in world.succeed(rolling).text


def test_an_interrupted_restart_says_how_to_resume(world, monkeypatch):
    primary, replica = cluster_of(world, "a0 a1").servers
    rolling = f"cluster rolling {primary} --restart-command 'restart {{port}}' --yes"
    assert f"restart {replica.port}" in world.succeed(f"{rolling} --dry-run").text
    for word, is_misspelled in (("{prot}", True), ("${PORT} {print}", False)):
        run = world.succeed(rolling.replace("{port}", word) + " --dry-run")
        assert ("did you mean {port}" in run.text) == is_misspelled

    def interrupted(command):
        replica.kill()
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(runtime, "run_shell", interrupted)
        assert f"If {replica} is down now, start it" in world.run(rolling).text
    assert "Start it yourself" in world.run(rolling).text
    replica.start()
    world.sleep(5)
    assert "2 nodes restarted" in world.succeed(rolling).text


def test_a_quorum_member_that_has_just_stepped_down_stays_empty_after_its_reset():
    check("del-node-quorum", "failover:a0@a1 CLUSTER RESET#1")


def test_a_replica_that_is_elected_during_its_removal_is_not_forgotten():
    assert "Can't forget" not in check("del-node", "failover:a1@b0 CLUSTER FORGET#1").transcript


def test_two_agents_make_one_cluster(world):
    cluster = Cluster(world, ())
    list_in_dns(world, [cluster.add_spare(f"n{number}") for number in range(6)])
    agents = [world.start("cluster join --dns nodes --shards 3 --replicas 1 --once") for _ in range(2)]
    assert [agent.wait().status for agent in agents] == [0, 0]
    assert world.succeed(f"cluster check {cluster}").text.count("1 additional replica(s)") == 3


def test_the_agent_forgets_a_silent_node_only_when_its_answer_is_overdue(world):
    primary, replica = cluster_of(world, "a0 a1").servers
    replica.cut_from_tools()
    world.start(f"cluster join --dns {primary} --shards 1 --replicas 1 --grace 1ms")
    world.sleep(1.9)
    assert len(table_of(primary)) == 2
    assert world.until(lambda: len(table_of(primary)) == 1, 5)


def test_the_agent_adds_a_node_at_the_address_of_a_member_only_if_dns_lists_it(world):
    primary, replica = cluster_of(world, "a0 a1").servers
    list_in_dns(world, listed := [primary])
    assert world.start("cluster join --dns nodes --shards 1 --replicas 1").wait_for_text("[OK]")
    replica.kill()
    other = world.add("other", replica.port).configure(cluster_enabled="yes").start()
    world.sleep(4)
    assert len(table_of(other)) == 1
    listed.append(other)
    assert world.until(lambda: own_row(other).primary_id == primary.id, 5)
