"""A killed job is repeated on another machine, which does not have its journal."""

import random
import re
import shutil

import pytest

from sim.tools.histories import check, scenarios, single_faults
from sim.tools.kit import KitWorld
from sim.tools.model import Model
from sim.tools.scenarios.members import KEYS, cluster_of, shard_with
from sim.tools.systems import Cluster, own_row, table_of

pytestmark = pytest.mark.slow
KILLED = 137
# What a job says if the killed run had made its last change. The scenario's goal shows whether that is true.
NOTHING_LEFT = re.compile("Nothing to do|has moved already|No such node|No dead node")


@pytest.fixture
def world():
    with KitWorld() as running:
        yield running


def lose_journals(world):
    shutil.rmtree(world.directory / "state", ignore_errors=True)


def kill_at(world, line, word, count=1):
    """Kill the command before a request, and delete its journal."""
    seen = []

    def kill(sock, data):
        seen.extend([data] * (word in data))
        if len(seen) == count:
            sock.process.kill()

    world.before_request.append(kill)
    assert world.run(line).status == KILLED
    world.before_request.remove(kill)
    lose_journals(world)


def check_kills(name, resume, all_cases, monkeypatch):
    """After a kill at each step, `resume` gets the scenario without its journals, and returns the last run."""
    kills = [case for case in single_faults(name) if case.faults[0].startswith("kill-tool")]
    operate = scenarios()[name].operate

    def operate_and_move_on(scenario):
        operate(scenario)
        if scenario.last.status == KILLED:
            scenario.injector.wait_until_over()
            lose_journals(scenario.world)
            scenario.last = resume(scenario)

    monkeypatch.setattr(scenarios()[name], "operate", operate_and_move_on)
    for case in kills if all_cases else random.sample(kills, 1):
        check(name, *case.faults)


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    "name",
    [
        *("create", "add-replica", "add-primary", "del-node", "forget", "move", "rolling"),
        *("quorum-remove", "quorum-force", "failover-cluster", "failover-group"),
    ],
)
def test_a_job_resumes_from_the_servers_after_a_kill_at_any_step(name, all_cases, monkeypatch):
    def resume(scenario):
        scenario.operate()
        run = scenario.last
        if re.search("To finish an interrupted move|If its removal was interrupted", run.text):
            (words,) = scenario.advice_in(run)
            run = scenario.world.run(words, "yes\n")
        if NOTHING_LEFT.search(run.text):
            run.status = 0
        return run

    check_kills(name, resume, all_cases, monkeypatch)


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", ["reshard", "reshard-keys", "reshard-batches", "reshard-no-replicas"])
def test_a_reshard_resumes_with_the_ranges_that_it_has_printed(name, all_cases, monkeypatch):
    def resume(scenario):
        (ranges,) = re.findall(r"--ranges \S+", scenario.last.text)
        line = scenario.with_login(re.sub(r"--from \S+", ranges, scenario.command()).replace("--slots 2", ""))
        if (run := scenario.world.run(line)).status:
            scenario.follow_advice(run)
            run = scenario.world.succeed(line)
        assert int(scenario.primaries[1].info("persistence")["rdb_saves"]) > 1  # the first is the model's
        return run

    check_kills(name, resume, all_cases, monkeypatch)


def test_a_rolling_restart_skips_the_nodes_that_have_restarted_since_it_began(world):
    cluster = cluster_of(world, "a0 a1")
    model = Model(cluster, KEYS)
    world.sleep(10)
    line, began_s = f"cluster rolling {cluster} --restart-command 'restart {{port}}' --yes", world.now()
    kill_at(world, line, b"FAILOVER")
    assert "--min-uptime" in world.runs[-1].text
    before = {each: each.info("server")["run_id"] for each in cluster.servers}
    world.succeed(f"{line} --min-uptime {world.now() - began_s + 2:.0f}s")
    assert [each.name for each in before if each.info("server")["run_id"] != before[each]] == ["a0"]
    assert not model.differences()


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("word", "count"), [(b"MEET", 3), (b"REPLICATE", 2), (b"REPLICATE", 3), (b"FAILOVER", 2), (b"RESET", 3)]
)
def test_a_move_of_several_shards_keeps_the_roles_that_it_has_given(world, word, count):
    cluster = cluster_of(world, "a0 a1, b0 b1")
    model, old = Model(cluster, KEYS), list(cluster.servers)
    new = [cluster.add_spare(f"n{number}") for number in range(4)]
    model.start()
    kill_at(world, f"cluster move {old[0]} --to {' '.join(map(str, new))} --yes", word, count)
    placed = {server for server in shard_with(cluster) if server in new}
    seed = next(server for server in reversed(old) if len(table_of(server)) > 1)
    move = f"cluster move {seed} --to {' '.join(map(str, reversed(new)))}"
    assert "Resuming" in world.succeed(f"{move} --dry-run").text
    assert world.run(move, "no\n").status == 1
    world.succeed(move, "yes\n")
    model.stop()
    assert list(cluster.tables()) == new and not model.differences()
    assert placed <= set(shard_with(cluster)) and len(shard_with(cluster)) == 2
    assert all(len(table_of(server)) == 4 for server in new)


def test_create_keeps_the_keys_and_roles_of_a_cluster_that_serves_already(world):
    cluster = Cluster(world, (), 0)
    nodes = [cluster.add_spare(f"n{number}") for number in range(6)]
    kill_at(world, f"cluster create {' '.join(map(str, nodes))} --replicas 1 --yes", b"REPLICATE", 2)
    model = Model(cluster, KEYS)
    world.sleep(3)
    assert world.until(lambda: nodes[3].info().get("master_link_status") == "up")
    world.succeed(f"failover {nodes[0]} --step-down --yes")
    create = f"cluster create {' '.join(map(str, reversed(nodes)))} --yes --replicas"
    assert "is not empty" in world.run(f"{create} 0").text
    assert (
        "is not empty" in world.run(f"{create} 1".replace(f"{nodes[5]} ", f"{cluster.add_spare('x')} ")).text
    )
    report = world.succeed(f"{create} 1").text
    assert report.count("1 additional replica(s)") == 3 and shard_with(cluster) == [nodes[3], nodes[0]]
    assert not model.differences()


def test_a_node_that_is_in_use_is_not_taken_for_a_half_added_one(world):
    cluster = cluster_of(world, "a0 a1, n0 n1", (16384, 0))
    other = Cluster(world, (16384, 0), 0, "other-")
    seed, before = cluster.servers[0], [own_row(each) for each in world.servers.values()]
    for server in [*cluster.servers, *other.servers]:
        run = world.run(f"cluster add-node {server} {seed} --replica")
        assert run.status == 1 and "is not empty" in run.text
        assert ("in this cluster already" in run.text) == (server in cluster.servers)
    for server in other.servers:
        run = world.run(f"cluster move {seed} --to {server} --yes")
        assert run.status == 1 and "is not empty" in run.text
    assert [own_row(each) for each in world.servers.values()] == before


def test_an_empty_primary_is_reset_while_the_cluster_still_knows_it(world):
    primary, leaving, other = cluster_of(world, "a0, n0, n1", (16384, 0, 0)).servers
    kill_at(world, f"cluster del-node {leaving} {leaving.id}", b"FORGET")
    assert len(table_of(leaving)) == 1
    assert "a node that stays" in world.succeed(f"cluster del-node {leaving} {leaving.id}").text
    world.succeed(f"cluster del-node {other} {leaving.id}")
    assert [len(table_of(each)) for each in (primary, leaving, other)] == [2, 1, 2]
