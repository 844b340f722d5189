"""The rules of the tools' sweep: what its excuses and admissions do not cover."""

import socket

import pytest

from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.common import runtime
from sim.tools.histories import Case, play
from sim.tools.kit import KitWorld
from sim.tools.model import Model
from sim.tools.scenario import Scenario
from sim.tools.scenarios.slots import ReshardWithoutReplicas
from sim.tools.systems import Replicated, keys_in
from sim.tools.world import HOST

pytestmark = pytest.mark.slow


def delete_before_check(monkeypatch, choose):
    """Returns a list that gets the keys which `choose` has selected of a model, and which existed."""
    deleted, check = [], Scenario.check

    def delete_and_check(scenario):
        (model,) = scenario.models
        model.stop()
        scenario.world.sleep(2)  # the short TTLs end
        deleted.extend(key for key in choose(model) if model.system.call("DEL", key) == 1)
        check(scenario)

    monkeypatch.setattr(Scenario, "check", delete_and_check)
    return deleted


def acknowledged(model):
    return [key for key, writes in model.writes.items() if all(write.level for write in writes)]


def lost_count(result):
    return sum(int(text.split()[1]) for text in result.violations if text.startswith("lost: "))


@pytest.mark.parametrize(
    "case",
    [
        Case("failover-quorum", ("freeze:s1@s0 FAILOVER#1",)),
        Case("reshard-no-replicas", ("isolate:b0@a0 BGSAVE#1",)),
        Case("failover", ("lag:s2@s0 FAILOVER#1",)),
        Case("reshard-no-replicas", ("restart:b0@a0 MIGRATE#1",)),
    ],
    ids=str,
)
def test_a_fault_that_loses_nothing_excuses_no_acknowledged_write(case, monkeypatch):
    deleted = delete_before_check(monkeypatch, acknowledged)
    result = play(case)
    assert result.is_complete and lost_count(result) == len(deleted) > 10


def test_a_crash_excuses_no_write_to_another_shard(monkeypatch):
    def of_source(model):
        others = set(model.system.servers[1:])
        return [key for key in acknowledged(model) if not model.servers_of(key) & others]

    deleted = delete_before_check(monkeypatch, of_source)
    result = play(Case("reshard-no-replicas", ("kill:c0@c0 CLUSTER SETSLOT NODE#1",)))
    assert result.is_complete and lost_count(result) == len(deleted)
    assert any("+" in key for key in deleted)  # a client has added it, so no snapshot had it


def test_an_admission_covers_no_key_that_had_not_reached_the_failed_target(monkeypatch):
    deleted = delete_before_check(monkeypatch, lambda model: model.writes)
    result = play(Case("join-no-replicas", ("kill-tool@a0 MIGRATE#1", "kill:b0@request#2"), 910050))
    assert "may have lost keys" in result.transcript and lost_count(result) > len(deleted) / 2


@pytest.mark.parametrize(
    ("claim", "admitted"),
    [("0 have 2 keys fewer", 2), ("1 may have lost keys. Clients", 6)],
    ids=["count", "slots"],
)
def test_an_admission_covers_only_what_it_names(claim, admitted, monkeypatch):
    def report(mover, risks):
        for risk in risks:
            mover.report_damage(f"{risk.text.split()[0]} has restarted during the move, and slots {claim}")

    monkeypatch.setattr(Mover, "report_risks", report)
    delete_before_check(monkeypatch, lambda model: model.writes)
    monkeypatch.setattr(Model, "write", lambda *_: None)
    monkeypatch.setattr(ReshardWithoutReplicas, "keys_per_slot", 6)
    result = play(Case("reshard-no-replicas", ("crash:b0@b0 BGSAVE#1",)))
    assert lost_count(result) == 18 - admitted, result.transcript


@pytest.mark.parametrize(("added_ms", "is_wrong"), [(0, False), (10, True)])
def test_a_ttl_may_grow_only_by_the_time_that_the_target_has_delayed_its_migrate(added_ms, is_wrong):
    with KitWorld() as world:
        source, target = Replicated(world, 0), Replicated(world, 0, "t")
        keys = keys_in([0], 4)
        model = Model(source, keys, added_limit=0)
        (server,) = target.servers
        server.value("CLIENT", "PAUSE", 300, "WRITE")
        source.servers[0].value("MIGRATE", HOST, server.port, "", 0, 5000, "KEYS", *keys)
        model.system = target
        expires_ms = server.value("PEXPIRETIME", keys[2])
        assert expires_ms >= model.writes[keys[2]][0].expires_ms + 290
        server.value("PEXPIREAT", keys[2], expires_ms + added_ms)
        assert model.differences() == ({"wrong TTL": [keys[2]]} if is_wrong else {})


def test_a_tool_that_only_repeats_a_request_breaks_a_rule(monkeypatch):
    def repeat(mover, slots, source, target):
        while True:
            target.cluster("SETSLOT", 100, "STABLE")
            runtime.sleep(5)

    monkeypatch.setattr(Mover, "assign_owner", repeat)
    monkeypatch.setattr("sim.tools.progress.STALL_FAILURE_TIMES", 4)
    monkeypatch.setattr(Scenario, "rounds_of_advice", 0)
    assert play(Case("reshard-no-replicas")).violations[0].startswith("no progress")


def test_the_model_notices_each_kind_of_wrong_key():
    with KitWorld() as world:
        system, keys = Replicated(world, 0), keys_in([0], 8)
        model = Model(system, keys, databases=2)
        model.write(0)
        assert not model.differences()
        counter, elements = (key for _, key in model.additions)
        twin = f"{keys[0]}+db1"
        system.route([["PERSIST", keys[2]], ["EXPIRE", keys[3], 86_500], ["EXPIRE", keys[4], 100]])
        system.route([["INCR", counter], ["RPOP", elements], ["SET", keys[1], "other"]])
        assert system.servers[0].call_each([["SELECT", 1], ["MOVE", twin, 0]])[1] == 1
        assert model.differences() == {
            "wrong TTL": keys[2:5],
            "doubled": [counter],
            "incomplete": [elements],
            "stale": [keys[1]],
            "lost": [twin],
        }


def test_a_real_process_at_the_port_of_a_dead_server_changes_no_plan():
    with socket.create_server((HOST, 0)) as listener, KitWorld() as world:
        dead = world.add("s0", listener.getsockname()[1])
        assert f"Start {dead}" in world.run(f"doctor {dead}").text
