"""`gossamer failover` in special situations, and the advice to use it. The sweep has the ordinary ones."""

import json
import re

import pytest

from sim.tools import histories
from sim.tools.histories import check
from sim.tools.kit import KitWorld
from sim.tools.scenarios.failover import add_directive, saved
from sim.tools.scenarios.members import cluster_of
from sim.tools.systems import QUORUM, Replicated, Sentinels
from sim.tools.world import NO_REPLY
from support.servers import wait_until
from support.systems.quorum import Writer
from support.systems.sentinels import NAME, SentinelGroup
from support.tools.data_path import succeeds
from support.tools.manager import run_tool


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_it_waits_until_the_sentinel_has_found_a_new_replica() -> None:
    with SentinelGroup(["gossamer"], ["gossamer"], quorum=1, down_after_ms=30_000, quick=False) as made:
        sentinel = made.sentinels[0]
        wait_until(
            lambda: sentinel.state("SENTINEL", "MASTER", NAME)["runid"] != ""
        )  # its next INFO is in 10 s
        replica = made.add_server("gossamer")
        with made.servers[0].client() as client:
            wait_until(lambda: b"state=online" in client.call("INFO", "replication").raw)
        succeeds("failover", f"sentinel://127.0.0.1:{sentinel.port}/{NAME}", "--yes")
        assert sentinel.primary_port() == replica.port


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_replica_without_a_link_neither_holds_up_a_failover_nor_is_promoted() -> None:
    with SentinelGroup(["gossamer"], ["gossamer"] * 3, quorum=1, down_after_ms=30_000) as made:
        made.wait_ready()
        made.tolerate_pauses()
        primary, linked, unlinked = made.servers
        with unlinked.client() as client, primary.client() as writer:
            client.call(
                "CONFIG", "SET", "masterauth", "wrong", "masteruser", "nobody", "replica-priority", 10
            )
            client.call("CLIENT", "KILL", "TYPE", "master")
            wait_until(lambda: b"master_link_status:down" in client.call("INFO", "replication").raw)
            writer.call("SET", "late", 1)
        succeeds("failover", f"sentinel://127.0.0.1:{made.sentinels[0].port}/{NAME}", "--yes")
        assert made.sentinels[0].primary_port() == linked.port
        with linked.client() as client:
            assert client.call("GET", "late").plain() == b"1"


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_sentinel_logs_in_again_after_its_login_was_refused() -> None:
    lines = [f"auth-user {NAME} watcher", f"auth-pass {NAME} secret"]
    arguments = ["--requirepass", "admin"]
    with SentinelGroup(["gossamer"], ["gossamer"], 1, lines=lines, server_arguments=arguments) as made:
        sentinel = made.sentinels[0]
        wait_until(lambda: "s_down" in sentinel.state("SENTINEL", "MASTER", NAME)["flags"])
        with made.servers[0].client() as client:
            client.call("AUTH", "admin")
            client.call("ACL", "SETUSER", "watcher", "on", ">secret", "+@all", "&*")
        wait_until(lambda: "s_down" not in sentinel.state("SENTINEL", "MASTER", NAME)["flags"])


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_sentinels_perform_the_failover_where_they_monitor() -> None:
    with SentinelGroup(["gossamer"] * 3, ["gossamer"] * 3) as watched:
        primary = watched.sentinels[0].primary_port()
        with Writer(watched.servers) as writer:
            status, output, errors = run_tool(["failover", f"127.0.0.1:{primary}", "--yes"])
        assert (status, errors) == (0, ""), output
        assert "Sentinels watch" in output
        wait_until(lambda: watched.sentinels[0].primary_port() != primary, 60, "the others' word")
        assert not writer.lost_on(watched.server_at(watched.sentinels[0].primary_port()))
        status, output, _ = run_tool(
            ["doctor", f"sentinel://127.0.0.1:{watched.sentinels[0].port}/mymaster", "--json"]
        )
        kinds = {finding["kind"] for finding in json.loads(output)["findings"]}
        assert status == 3 and "no-maxmemory" in kinds and "no-quorum" not in kinds
        for sentinel in watched.sentinels[1:]:
            sentinel.crash()

        def is_alone() -> bool:
            return b"NOQUORUM" in watched.sentinels[0].call("SENTINEL", "CKQUORUM", "mymaster").raw

        wait_until(is_alone, 60, "a Sentinel that misses the others")
        _, output, _ = run_tool(["doctor", f"sentinel://127.0.0.1:{watched.sentinels[0].port}/mymaster"])
        assert "critical: The Sentinels cannot agree on a failover [no-quorum]" in output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scenario", "fault"),
    [
        ("failover-sentinel", "lose-reply@s0 CLIENT UNPAUSE#1"),  # a Sentinel may close all connections
        ("failover-sentinel", "suspend-tool@sw0 SENTINEL FAILOVER#1"),
        ("failover", "crash:s2@s2 CONFIG REWRITE#1"),  # every server is a replica
        ("failover", "kill:s0@s0 CONFIG REWRITE#1"),  # the named server is down
        ("failover-marked", "kill:s1@s2 CONFIG REWRITE#1"),  # the replica of --to is down
        (
            "quorum-add",
            "crash:g0@g0 CONFIG REWRITE#1",
        ),  # the new member has the list, and the primary has not
        ("quorum-remove", "kill-tool@g1 CONFIG REWRITE#1"),
        ("config-password", "kill-tool@s1 CONFIG SET requirepass#1"),
        ("keys-delete", "isolate:a0@a0 UNLINK#1"),
    ],
)
def test_an_interrupted_task_is_finished(scenario, fault):
    check(scenario, fault)


@pytest.mark.slow
@pytest.mark.parametrize("has_taken_over", [False, True])
def test_a_handover_without_the_tool_survives_a_restart_of_the_successor_or_a_lost_reply(has_taken_over):
    with KitWorld() as world:
        system = Replicated(world)
        primary, replica = system.servers
        primary.call_each([["SET", "key", "old"], ["WAIT", 1, 1000]])
        system.save()
        primary.value("SET", "key", "new")

        def interrupt(server, lines):
            if any("is synced" in line for line in lines):
                (primary if has_taken_over else replica).freeze()

        world.after_iteration.append(interrupt)
        primary.value("FAILOVER", "REWRITE")
        assert world.until(lambda: saved(primary, "replicaof"), 5)
        if has_taken_over:
            replica.value("REPLICAOF", "NO", "ONE")
            primary.freeze(False)
        else:
            replica.kill()
            replica.start()
        assert system.wait_until_ok().call("GET", "key") == b"new"
        assert bool(saved(primary, "replicaof")) == has_taken_over


@pytest.mark.slow
def test_a_successor_that_awaits_its_election_accepts_a_repeated_request_to_take_over():
    with KitWorld() as world:
        primary, successor, other = Replicated(world, 2, **QUORUM).servers
        primary.freeze()
        other.freeze()
        fields = successor.info()
        history, offset = fields["master_replid"], int(fields["master_repl_offset"]) + 1
        first = successor.call("PSYNC", history, offset, "FAILOVER")  # only a member would get the stream
        assert "not confirmed by a majority" in str(first)
        assert str(successor.call("PSYNC", history, offset, "FAILOVER")) == str(first)
        for wrong in ([history, offset + 1], ["0" * 40, offset]):
            assert "can't be sent to a master" in str(successor.call("PSYNC", *wrong, "FAILOVER"))


@pytest.mark.slow
def test_a_user_who_may_not_rewrite_the_file_fails_over_without_that():
    with KitWorld() as world:
        primary = Replicated(world).servers[0]
        primary.value("ACL", "SETUSER", "default", "-config|rewrite")
        assert "will lose its new role" in world.succeed(f"failover {primary} --yes").text
        assert not saved(primary, "replicaof")


@pytest.mark.slow
def test_a_switch_to_quorum_is_finished_if_only_the_primary_has_restarted_with_it():
    check("config-durability", "crash:s0@s0 after CONFIG REWRITE#1", "crash:s1@iteration#1")


@pytest.mark.slow
def test_the_old_primary_does_not_restart_as_a_primary():
    assert "both primaries" not in check("failover", "crash:s0@s0 CONFIG REWRITE#1").transcript


@pytest.mark.slow
def test_the_advice_to_keep_the_writes_of_a_replica_promotes_it():
    transcript = check("failover-force", "crash:s2@s2 after CONFIG REWRITE#1").transcript
    assert ":7001 has writes that" in transcript and ":7001 becomes the primary" in transcript


@pytest.mark.slow
def test_quorum_force_takes_the_log_of_a_marked_member_and_promotes_another():
    with KitWorld() as world:
        *lost, marked, other = Replicated(world, 4, **QUORUM).servers
        assert world.until(lambda: lost[0].info().get("quorum_members_online") == "5")
        marked.value("CONFIG", "SET", "replica-priority", 0)
        world.sleep(0.2)
        other.kill()
        lost[0].call_each([["SET", "key", 1], ["WAIT", 3, 1000]])
        for server in lost:
            server.kill()
        other.start()
        assert f"{other} leads" in world.succeed(f"quorum force {marked},{other} --yes").text
        other.value("CONFIG", "SET", "durability", "async")
        assert other.value("GET", "key") == b"1"


@pytest.mark.slow
def test_sentinels_promote_a_marked_replica_only_if_it_is_named():
    with KitWorld() as world:
        system = Sentinels(world, replica_priority=0)
        marked = system.servers[1]
        assert "replica-priority 0" in world.run(f"failover {system.sentinels[0]} --yes").text
        world.succeed(f"failover {system.sentinels[0]} --to {marked} --yes")
        assert (marked.info()["role"], marked.value("CONFIG", "GET", "replica-priority")[1]) == (
            "master",
            b"0",
        )


@pytest.mark.slow
def test_it_warns_if_it_may_not_remove_a_temporary_priority_from_the_file():
    with KitWorld() as world:
        system = Sentinels(world, replica_priority=0)
        marked = system.servers[1]
        for each in (*system.servers, *system.sentinels):
            each.value("ACL", "SETUSER", "operator", "on", ">secret", "~*", "&*", "+@all")
        marked.value("ACL", "SETUSER", "operator", "-config|rewrite")
        run = world.succeed(f"failover redis://operator:secret@{system.sentinels[0]} --to {marked} --yes")
        assert f"{marked} may have `replica-priority 1` instead of 0" in run.text
        assert marked.value("CONFIG", "GET", "replica-priority")[1] == b"0"


@pytest.mark.slow
def test_the_advice_for_two_primaries_lasts_through_a_restart():
    with KitWorld() as world:
        kept, other = Replicated(world).servers
        other.value("REPLICAOF", "NO", "ONE")
        other.value("CONFIG", "REWRITE")
        kept.value("SET", "key", 1)
        refusal = world.run(f"failover {kept},{other} --yes").text
        # It would make a protected standby skip its AOF's transactions.
        assert "CONFIG REWRITE" not in refusal
        port, demotion = re.search(r"-p (\d+) (REPLICAOF [\d.]+ \d+)", refusal).groups()
        (directive,) = re.findall("add `(.+)` to its configuration file", refusal)
        assert int(port) == other.port
        other.value(*demotion.split())
        add_directive(other, directive)
        other.restart()
        assert world.until(lambda: other.info().get("master_link_status") == "up")
        assert other.value("GET", "key") == b"1"
        world.succeed(f"failover {kept},{other} --yes")


@pytest.mark.slow
def test_the_doctor_examines_every_named_replica_and_passes_over_a_marked_one():
    with KitWorld() as world:
        primary, marked, other = Replicated(world, 2).servers
        marked.value("CONFIG", "SET", "replica-priority", 0)
        primary.call_each([["SET", "key", 1], ["WAIT", 2, 1000]])
        primary.kill()
        found = world.run(f"doctor {marked},{other} --json").json()["findings"]
        remedy = next(each["remedy"] for each in found if each["kind"] == "down")
        assert f"failover {marked},{other} --force --to {other}" in remedy


@pytest.mark.slow
@pytest.mark.parametrize("has_lost_a_key", [True, False])
def test_the_doctor_interrupts_a_full_sync_only_if_it_loses_keys(has_lost_a_key):
    with KitWorld() as world:
        primary, replica = Replicated(world).servers
        primary.call_each([["MSET", "a", 1, "b", 1], ["SAVE"], ["SET", "c", 1], ["WAIT", 1, 1000]])
        if has_lost_a_key:
            primary.kill()
            primary.configure(repl_diskless_sync_delay=60).start()
        else:
            replica.freeze()
            primary.value("CONFIG", "SET", "repl-diskless-sync-delay", 60, "repl-backlog-size", 16384)
            primary.call_each(
                [["CLIENT", "KILL", "TYPE", "replica"], *[["SET", "a", "x" * 100_000]] * 9, ["DEL", "c"]]
            )
            world.sleep(1)
            replica.freeze(False)
        assert world.until(lambda: "wait_bgsave" in primary.info().get("slave0", ""), 5)
        found = world.run(f"doctor {replica} --json").json()["findings"]
        assert any("REPLICAOF NO ONE" in each["remedy"] for each in found) == has_lost_a_key, found


@pytest.mark.slow
def test_a_dead_successor_is_not_started_before_the_sentinels_have_replaced_it():
    histories.check("failover-sentinel", "kill:s2@s2 CONFIG REWRITE#1", "freeze:sw1@iteration#5", seed=30101)


@pytest.mark.slow
def test_a_sentinel_that_stalls_in_its_failover_is_reported_before_the_pause_ends():
    with KitWorld() as world:
        system = Sentinels(world)
        sentinel, old = system.sentinels[0], system.servers[0]

        def stall(server, lines):
            if server is sentinel and any("selected-slave" in line for line in lines):
                sentinel.freeze()

        world.after_iteration.append(stall)
        run = world.run(f"failover {sentinel} --yes")
        assert run.status == 1 and "later writes may be lost" in run.text
        assert old.call("SET", "key", 1, timeout_s=1) == NO_REPLY
        world.after_iteration.remove(stall)
        sentinel.freeze(False)
        world.sleep(35)  # it does nothing for 30 s after a stall
        world.succeed(f"failover {sentinel} --yes")
        assert not system.settle()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["cluster", "sentinels"])
def test_a_minority_replaces_a_silent_primary_only_with_allow_loss(kind):
    with KitWorld() as world:
        system = cluster_of(world, "a0 a1, b0") if kind == "cluster" else Sentinels(world, 1)
        primary, replica, *voters = system.servers
        target, *voters = (replica, *voters) if kind == "cluster" else system.sentinels
        world.sleep(1)
        assert primary.call_each([["SET", "{b}", 1], ["WAIT", 1, 1000]])[1] == 1
        for server in (primary, *voters):
            server.freeze()
        world.sleep(3 * world.failure_s)
        command = f"failover {target} --force --to {replica} --yes"
        run = world.run(command)
        assert run.status == 1 and "may still run" in run.text and replica.info()["role"] == "slave"
        plan = world.run(f"doctor {target} --json").json()["plans"][0]["steps"]
        index = next(index for index, step in enumerate(plan) if "--allow-loss" in step["command"])
        assert plan[index - 1]["action"] == {"name": "stop", "servers": [str(primary)]}, plan
        world.succeed(f"{command} --allow-loss")
        assert replica.info()["role"] == "master" and replica.value("DBSIZE") == 1


@pytest.mark.slow
def test_a_run_advises_no_server_to_follow_the_primary_that_it_then_replaces():
    transcript = check("failover", "crash:s0@s0 FAILOVER#1", "freeze:s1@iteration#28", seed=920257).transcript
    assert (
        "An earlier failover was interrupted" in transcript and "replicaof 127.0.0.1 7000" not in transcript
    )


def interrupted_handover(world, request):
    """The old primary, the other replica and the new primary, after a killed run whose journal is lost."""
    old, other, new = Replicated(world, 2).servers
    old.call_each([["SET", "key", "kept"], ["WAIT", 2, 1000]])
    world.before_request.append(
        lambda sock, data: sock.server is other and request in data and sock.process.kill()
    )
    assert world.run(f"failover {old} --to {new} --yes").status == 137
    next(world.directory.rglob("failover-*.json")).unlink()
    world.before_request.pop()
    world.sleep(2)
    return old, other, new


@pytest.mark.slow
@pytest.mark.parametrize("request_name", [b"REPLICAOF", b"REWRITE"])
@pytest.mark.parametrize("options", ["--step-down", "--to {new}", "--to {other}"])
def test_a_failover_is_finished_without_its_journal(options, request_name):
    with KitWorld() as world:
        old, other, new = servers = interrupted_handover(world, request_name)
        command = f"failover {old} {options.format(new=new, other=other)}"
        world.succeed(f"{command} --yes --dry-run")
        unconfirmed = world.run(command, "no\n")
        assert unconfirmed.status == 1 or "--yes saves the roles" in unconfirmed.text
        assert saved(other, "replicaof") == f"127.0.0.1 {old.port}"
        world.succeed(f"{command} --yes")
        primary = other if "other" in options else new
        for server in servers:
            assert saved(server, "replicaof") == (None if server is primary else f"127.0.0.1 {primary.port}")
            assert server.value("GET", "key") == b"kept"


@pytest.mark.slow
def test_a_chain_that_may_be_intended_is_reported_and_kept():
    with KitWorld() as world:
        old, other, new = interrupted_handover(world, b"REPLICAOF")
        old.restart()
        world.sleep(5)
        for options, status in (("--step-down", 0), (f"--to {new}", 0), (f"--to {other}", 1)):
            run = world.run(f"failover {old} {options} --yes")
            assert run.status == status and f"-p {other.port} REPLICAOF 127.0.0.1 {new.port}" in run.text, run
            assert other.info()["master_port"] == str(old.port)


@pytest.mark.slow
def test_a_refused_switch_to_quorum_is_removed_from_the_primarys_file():
    with KitWorld() as world:
        system = Replicated(world, 2, appendonly="yes")
        primary, _, refusing = system.servers
        in_file = set()
        world.before_request.append(lambda sock, data: in_file.add(saved(primary, "durability")))
        refusing.value("ACL", "SETUSER", "default", "-config|set")
        run = world.run(f"config set {primary} durability quorum --yes")
        assert run.status == 1 and "nothing was changed" in run.text and "quorum" in in_file, run
        primary.restart()
        assert system.wait_until_ok().call("SET", "key", 1) == b"OK"
        assert {each.value("CONFIG", "GET", "durability")[1] for each in system.servers} == {b"async"}


@pytest.mark.slow
def test_the_advice_to_force_a_failover_works_as_printed_on_servers_with_a_password(tmp_path):
    password_file = tmp_path / "password"
    password_file.write_text("secret")
    with KitWorld() as world:
        primary, *replicas = Replicated(world, 2).servers
        primary.kill()
        for replica in replicas:
            replica.value("CONFIG", "SET", "masterauth", "secret", "requirepass", "secret")
        world.sleep(1)
        refusal = world.run(f"failover {replicas[0]},{replicas[1]} --password-file {password_file}")
        (advice,) = re.findall(r"`gossamer ([^`]+)`", refusal.text)
        assert "follows it" in world.succeed(advice, "yes\n").text
