"""Every successful run of `gossamer failover` reports the same JSON fields, whatever the topology and the exit."""

import pytest

from sim.tools.kit import KitWorld
from sim.tools.scenarios.members import cluster_of
from sim.tools.systems import QUORUM, Group, Replicated, Sentinels

pytestmark = pytest.mark.slow

NO_PLAN = {"plan": None, "old_primary": None, "new_primary": None, "loses_unreplicated_writes": False}
FIELDS = [*NO_PLAN, "primary"]


def result_of(world, arguments):
    document = world.succeed(f"failover {arguments} --json").json()
    return {name: document[name] for name in FIELDS}


def check_plan(world, arguments, old, new, loses=False):
    """A dry run and a real one report the same plan, and only the latter a primary."""
    planned = result_of(world, f"{arguments} --dry-run")
    assert str(new) in planned["plan"] and new.info()["role"] == "slave"
    assert planned == {
        "plan": planned["plan"],
        "old_primary": old and str(old),
        "new_primary": str(new),
        "loses_unreplicated_writes": loses,
        "primary": None,
    }
    assert result_of(world, f"{arguments} --yes") == planned | {"primary": str(new)}
    assert new.info()["role"] == "master"


def primary_and_replica(world, topology):
    if topology == "group":
        group = Group(world)
        return group.primary(), next(each for each in group.servers if each is not group.primary())
    if topology == "cluster":
        return cluster_of(world, "a0 a1, b0, c0").shards[0]
    return (Sentinels if topology == "sentinels" else Replicated)(world).servers[:2]


@pytest.mark.parametrize("topology", ["replication", "sentinels", "group", "cluster"])
def test_a_handover_its_dry_run_and_its_repetitions_report_the_same_fields(topology):
    with KitWorld() as world:
        old, new = primary_and_replica(world, topology)
        world.sleep(5 * world.failure_s)
        check_plan(world, f"{old} --to {new}", old, new)
        world.sleep(5 * world.failure_s)
        for repetition in (f"{old} --to {new}", f"{old} --step-down"):
            assert result_of(world, repetition) == NO_PLAN | {"primary": str(new)}


@pytest.mark.parametrize("topology", ["replication", "sentinels", "cluster"])
def test_a_forced_promotion_reports_its_loss(topology):
    with KitWorld() as world:
        if topology == "cluster":
            old, new = cluster_of(world, "a0 a1").shards[0]
            target, stopped = new, [old]
        elif topology == "sentinels":
            system = Sentinels(world)
            old, new = system.servers
            target, stopped = system.sentinels[0], [*system.sentinels[1:], old]
        else:
            old, new = Replicated(world).servers
            target, stopped = new, [old]
        world.sleep(1)
        for server in stopped:
            server.kill()
        world.sleep(3 * world.failure_s)
        check_plan(world, f"{target} --force --to {new}", old, new, loses=True)


def test_an_election_in_a_quorum_reports_no_loss():
    with KitWorld() as world:
        old, new, _ = Replicated(world, 2, **QUORUM).servers
        assert world.until(lambda: old.info().get("quorum_members_online") == "3")
        old.kill()
        world.sleep(1)
        check_plan(world, f"{new} --to {new}", None, new)


def test_a_dry_run_during_the_election_of_a_group_reports_no_primary():
    with KitWorld() as world:
        old, other = primary_and_replica(world, "group")
        old.freeze()
        old.kill()
        assert result_of(world, f"{other} --dry-run") == NO_PLAN | {"primary": None}


def test_a_cluster_node_without_slots_reports_no_primary():
    with KitWorld() as world:
        primary, empty = cluster_of(world, "a0, b0").servers
        world.succeed(f"cluster rebalance {primary} --weight {empty}=0 --yes")
        empty.value("CLUSTER", "RESET")
        assert result_of(world, f"{empty} --step-down") == NO_PLAN | {"primary": None}


def test_a_resumed_run_reports_the_plan_that_finishes_the_failover():
    with KitWorld() as world:
        old, other, new = Replicated(world, 2).servers
        world.before_request.append(
            lambda sock, data: sock.server is other and b"REPLICAOF" in data and sock.process.kill()
        )
        assert world.run(f"failover {old} --to {new} --yes").status == 137
        world.before_request.pop()
        assert result_of(world, f"{old} --to {new} --yes") == NO_PLAN | {
            "plan": f"An earlier failover was interrupted: the other servers now follow {new}",
            "new_primary": str(new),
            "primary": str(new),
        }


def test_a_declined_plan_is_reported_and_changes_nothing():
    with KitWorld() as world:
        old, new = Replicated(world).servers
        run = world.run(f"failover {old} --json", "no\n")
        assert (run.status, run.json()["new_primary"], run.json()["primary"]) == (1, str(new), None)
        assert old.info()["role"] == "master"
