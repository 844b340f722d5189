"""What `gossamer failover` recommends, and what it leaves behind, if it does not fail over."""

import re

import pytest

from sim.tools.kit import KitWorld
from sim.tools.systems import SERVICE, Replicated, Sentinels

pytestmark = pytest.mark.slow


def advice_of(world, line):
    (advice,) = re.findall(r"`gossamer (failover [^`]+)`", world.run(line).text)
    return advice


def test_the_advice_to_force_a_failover_keeps_the_request():
    with KitWorld() as world:
        primary, first, second = Replicated(world, 2).servers
        primary.kill()
        world.sleep(1)
        line = f"failover {first},{second} --to {second}"
        options = "--wait 7s --dry-run"
        assert advice_of(world, f"{line} {options}").endswith(f"--force --to {second} {options}")
        mistyped = f"failover {first},{second} --to {primary} --force --allow-loss"
        assert advice_of(world, mistyped).endswith("--force --allow-loss")
        world.succeed(advice_of(world, f"{line} --yes"), "yes\n")
        assert (first.info()["role"], second.info()["role"]) == ("slave", "master")


def test_the_advice_to_force_a_step_down_names_the_same_server_first():
    with KitWorld() as world:
        system = Replicated(world)
        primary, replica = system.servers
        primary.value("SET", "key", 1)
        world.sleep(1)
        replica.value("CONFIG", "SET", "masterauth", "wrong", "masteruser", "nobody")
        primary.kill()
        (primary.directory / "dump.rdb").unlink(missing_ok=True)
        primary.start()
        advice = advice_of(world, f"failover {primary},{replica} --step-down")
        assert advice == f"failover {primary},{replica} --force --step-down"
        world.succeed(advice, "yes\n")
        assert replica.info()["role"] == "master" and primary.value("GET", "key") == b"1"


def test_an_unreachable_successor_is_not_listed_as_a_choice():
    with KitWorld() as world:
        primary, allowed, excluded = Replicated(world, 2).servers
        run = world.run(f"failover {primary} --to {excluded} --allowed-peers {allowed} --yes")
        reason, _, choices = run.text.partition("reachable replicas are: ")
        assert run.status == 1 and "allowed" in reason and choices.strip() == str(allowed), run


@pytest.mark.parametrize("is_successor", [False, True])
def test_a_handover_is_refused_whichever_replica_has_the_only_good_copy(is_successor):
    with KitWorld() as world:
        primary, holder, emptied = Replicated(world, 2, safe_start_guard="no").servers
        primary.value("MSET", *range(200))
        for server in (primary, holder, emptied):  # the primary forgets this user at its restart
            server.value("ACL", "SETUSER", "sync", "on", ">secret", "+@all")
        world.sleep(1)
        holder.value("CONFIG", "SET", "masterauth", "secret", "masteruser", "sync")
        primary.kill()
        (primary.directory / "dump.rdb").unlink(missing_ok=True)
        primary.start()
        primary.value("SET", "new", 1)
        assert world.until(lambda: emptied.value("DBSIZE") == 1)
        run = world.run(f"failover {primary},{holder} --to {holder if is_successor else emptied} --yes")
        assert holder.value("DBSIZE") == 100 and primary.info()["role"] == "master"
        assert run.status == 1 and f"would replace the data of {holder}" in run.text, run


def planned(world, line):
    return world.succeed(f"{line} --dry-run --json").json()["plan"]


def test_a_refused_handover_leaves_no_journal():
    with KitWorld() as world:
        primary, replica = Replicated(world).servers
        primary.value("ACL", "SETUSER", "default", "-failover")
        run = world.run(f"failover {primary} --yes")
        assert run.status == 1 and "journal" not in run.text, run
        assert planned(world, f"failover {primary}").startswith(f"{replica} takes over")


def test_a_handover_that_times_out_leaves_no_journal():
    with KitWorld() as world:
        primary, replica = Replicated(world).servers
        replica.isolate()
        primary.value("SET", "key", 1)
        run = world.run(f"failover {primary} --wait 1s --yes")
        assert "nothing has changed" in run.text and "journal" not in run.text, run
        assert planned(world, f"failover {primary}").startswith(f"{replica} takes over")


def test_a_refused_promotion_leaves_no_journal():
    with KitWorld() as world:
        primary, replica = Replicated(world).servers
        primary.kill()
        replica.value("ACL", "SETUSER", "default", "-replicaof")
        world.sleep(1)
        assert "NOPERM" in world.run(f"failover {replica} --force --yes").text
        primary.start()
        assert world.until(lambda: replica.info()["master_link_status"] == "up")
        assert planned(world, f"failover {replica}").startswith(f"{replica} takes over")


def test_the_journal_is_kept_if_the_successor_cannot_tell_its_role():
    with KitWorld() as world:
        primary, replica, _ = Replicated(world, 2).servers
        world.before_request.append(lambda sock, data: b"TIMEOUT" in data and replica.kill())
        run = world.run(f"failover {primary} --to {replica} --wait 1s --yes")
        world.before_request.pop()
        assert run.status == 1 and "The journal is kept" in run.text, run
        assert planned(world, f"failover {primary}").startswith("An earlier failover was interrupted")


def with_an_empty_replica(world, failover_timeout_ms=10_000):
    """Sentinels whose primary has failed while its only replica was empty, and waited for a snapshot."""
    system = Sentinels(world)
    for sentinel in system.sentinels:
        sentinel.value("SENTINEL", "SET", SERVICE, "failover-timeout", failover_timeout_ms)
    primary, replica = system.servers
    replica.kill()
    primary.value("SET", "key", "value")
    primary.value("SET", "more than the backlog", bytes(2 << 20))
    primary.value("SAVE")
    primary.value("CONFIG", "SET", "repl-diskless-sync-delay", 3600, "repl-diskless-sync", "yes")
    replica.start()
    world.sleep(12)
    assert replica.info()["master_link_status"] == "down"
    assert "promote" not in world.run(f"doctor {system.sentinels[0]}").text
    primary.kill()
    world.sleep(10 * world.failure_s)
    return system, primary, replica


def test_sentinels_wait_for_the_primary_rather_than_promote_an_empty_replica():
    with KitWorld() as world:
        system, primary, replica = with_an_empty_replica(world)
        assert replica.info()["role"] == "slave"
        diagnosis = world.run(f"doctor {system.sentinels[0]}").text
        assert "has not synchronized" in diagnosis and "replica-priority" not in diagnosis
        assert "has not synchronized" in world.run(f"failover {system.sentinels[0]} --force --yes").text
        primary.start()
        system.settle()
        assert [each.value("GET", "key") for each in (primary, replica)] == [b"value"] * 2
        assert replica.info()["slave_priority"] == "100"


def test_a_failover_that_found_no_replica_does_not_delay_the_next():
    with KitWorld() as world:
        system, primary, replica = with_an_empty_replica(world, failover_timeout_ms=3_600_000)
        primary.start()
        system.settle()
        primary.kill()
        world.sleep(10 * world.failure_s)
        assert (replica.info()["role"], replica.value("GET", "key")) == ("master", b"value")


def test_an_empty_replica_is_promoted_if_it_is_named_and_keeps_its_priority():
    with KitWorld() as world:
        system, _, replica = with_an_empty_replica(world)
        world.succeed(f"failover {system.sentinels[0]} --force --to {replica} --yes")
        assert system.primary() is replica and replica.info()["role"] == "master"
        assert replica.value("CONFIG", "GET", "replica-priority")[1] == b"100"
