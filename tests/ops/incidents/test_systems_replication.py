"""Incidents of a primary with replicas, and of a group. A docstring names the public report, if there is one."""

import itertools
import json
import os
import re
import shutil
from unittest import mock

import pytest

from support.network.links import Link
from support.servers import ServerProcess, wait_until
from support.systems.groups import GroupOfProcesses
from support.tools.data_path import at, do
from support.tools.incidents import Incident, check_healthy, check_incident, diagnose, examination, repeating
from support.tools.manager import run_tool
from support.tools.operator import shell_words
from support.tools.plans import ProcessOperator, run_typed
from support.tools.restarts import state_of
from support.tools.system_incidents import (
    GOSSAMER,
    QUICK,
    REDIS,
    VALKEY,
    client_of,
    failing,
    mainly_on,
    replicated,
)

pytestmark = pytest.mark.processes


def writing(stack, server, *words, **options):
    client = client_of(stack, server, **options)
    return failing(lambda: client.set("key", 1), *words)


def unreplicated(stack, primary, **options):
    client = client_of(stack, primary, **options)
    return lambda: client.set("key", 1) and client.wait(1, 100) == 0


def first_finding(*servers):
    """While the application sends nothing."""
    return diagnose([at(server) for server in servers])[1][0]


@mainly_on(REDIS)
def test_too_few_replicas_to_write(stack, product):
    """https://github.com/redis/redis/issues/3031"""
    primary, replica = replicated(stack, product)
    do(primary, "CONFIG SET min-replicas-to-write 1")
    replica.crash()
    is_hurt = writing(stack, primary, "NOREPLICAS", "good replicas")
    wait_until(is_hurt)
    assert first_finding(primary)["kind"] == "min-replicas"
    check_incident(
        Incident(
            [at(primary)],
            is_hurt,
            "min-replicas",
            ["min-replicas-to-write is 1", "NOREPLICAS"],
            by_hand={"copy-replica-files": lambda: None, "add-replicas": replica.start},
        )
    )


@mainly_on(VALKEY)
def test_a_client_writes_to_the_old_primary_after_a_failover(stack, product):
    """https://github.com/redis/go-redis/issues/790"""
    old, new = replicated(stack, product)
    writers = [writing(stack, each, "ReadOnlyError", client_name="checkout") for each in (old, new)]
    do(old, "FAILOVER")
    old.wait_for_info(master_link_status="up", master_failover_state="no-failover")
    check_incident(
        Incident(
            [at(new)],
            lambda: writers[0](),
            "readonly",
            [at(old), "SET", "checkout"],
            by_hand=("point-clients", writers.reverse),
        )
    )


def log_out_replica(stack, product, *settings):
    """The primary gets a password, and the replica these settings. Returns them, and a read from the replica."""
    primary, replica = replicated(stack, product)
    do(primary, "ACL SETUSER sync on >secret +ping +replconf", "CONFIG SET requirepass secret")
    do(
        replica,
        "CONFIG SET replica-serve-stale-data no requirepass secret",
        *settings,
        "CLIENT KILL TYPE master",
    )
    client = client_of(stack, replica, password="secret")
    return primary, replica, failing(lambda: client.get("key"), "MasterDown")


@mainly_on(REDIS)
@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ("masterauth old", "probably wrong"),
        ("hz 10", "masterauth is not set"),
        ("masteruser sync masterauth secret", "denies PSYNC to its user sync"),
    ],
)
def test_a_replica_cannot_log_in(stack, product, settings, named, monkeypatch):
    """https://devopsaitoolkit.com/blog/redis-error-masterdown-link-with-master/"""
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    _, replica, is_hurt = log_out_replica(stack, product, f"CONFIG SET {settings}")
    names = [at(replica), named, "MASTERDOWN"]
    check_incident(Incident([at(replica)], is_hurt, "masterauth", names, {"PRIMARY_PASSWORD": "secret"}))


@mainly_on(VALKEY)
@pytest.mark.parametrize(("setting", "is_logged"), [("masterauth old", True), ("hz 10", False)])
def test_a_primary_shows_the_replica_that_it_does_not_list(stack, product, setting, is_logged, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    primary, replica, is_hurt = log_out_replica(stack, product, f"CONFIG SET {setting}")
    wait_until(is_hurt)
    _, (found, *_), [plan] = examination([at(primary)])
    assert found["kind"] == "masterauth" and plan["steps"][is_logged]["action"] == {"name": "run-doctor"}, (
        plan
    )
    assert not is_logged or b"client-info" in run_typed(shell_words(plan["steps"][0]["command"]))[1]


@mainly_on(REDIS)
@pytest.mark.parametrize("primary_has", ["no masterauth", "no user"])
def test_the_advice_for_masterauth_keeps_the_login_of_a_masteruser(stack, product, primary_has):
    user = ["--user", "sync", "on", ">own", "+psync", "+replconf", "+ping"]
    primary, replica = replicated(stack, product, options=user)
    do(replica, "CONFIG SET masteruser sync masterauth own requirepass secret")
    do(primary, "ACL DELUSER sync" if primary_has == "no user" else "PING", "CONFIG SET requirepass secret")
    for server in (primary, replica):
        server.arguments += ["--requirepass", "secret"]
    replica.arguments += ["--masteruser", "sync", "--masterauth", "own"]
    with mock.patch.dict(os.environ, REDISCLI_AUTH="secret"):
        document = json.loads(run_tool(["doctor", "--json", at(primary)])[1])
        found = {each["where"]: each for each in document["findings"] if each["kind"] == "masterauth"}
        assert found[at(primary)]["severity"] == "notice"  # nothing makes it a replica by itself
        operator = ProcessOperator(values={"MASTERUSER_PASSWORD": "own", "PRIMARY_PASSWORD": "secret"})
        for finding in found.values():
            for command in re.findall("`(gossamer [^`]*)`", finding["remedy"]):
                operator.type(command + " --yes" * ("config set" in command))
        assert "[masterauth]" not in run_tool(["doctor", at(primary)])[1]
        assert run_tool(["failover", at(primary), "--yes"])[0] == 0
    assert state_of(replica)["masterauth"] == "own"


@mainly_on(REDIS)
def test_the_full_synchronization_overflows_its_buffer(stack, product):
    """https://alfaexploit.com/en/posts/redis_synchronization_infinite_loop"""
    limits = ["--client-output-buffer-limit", "replica 32kb 0 0", "--repl-backlog-size", "16kb"]
    primary = stack.enter_context(ServerProcess(product, [*QUICK, *limits, "--rdb-key-save-delay", "100000"]))
    client = client_of(stack, primary)
    client.mset(dict.fromkeys("abcde", 1))
    stack.enter_context(repeating(failing(lambda: client.set("large", b"x" * 100_000)), 0.02))
    options = ["--replicaof", "127.0.0.1", str(primary.port), "--replica-serve-stale-data", "no"]
    if product == REDIS:
        options += ["--repl-rdb-channel", "no"]  # with it, the replica has the buffer
    replica = stack.enter_context(ServerProcess(product, options))
    wait_until(lambda: int(primary.info()["sync_full"]) >= 4)
    reader = client_of(stack, replica)
    is_hurt = failing(lambda: reader.get("a"), "MasterDown", "Loading")
    # On a busy machine, the fork of each PSYNC is also reported as a slow command. Those end with the loop.
    by_hand = ("save-less", lambda: None)
    names = ["client-output-buffer-limit", "32.0 KiB"]
    check_incident(Incident([at(replica)], is_hurt, "sync-loop", names, by_hand=by_hand))


@mainly_on(REDIS, VALKEY)  # a paused Gossamer replica goes on replicating
def test_a_paused_replica_lets_wait_time_out(stack, product):
    primary, replica = replicated(stack, product)
    do(replica, "CLIENT PAUSE 600000 WRITE")
    kind = "paused" if product == VALKEY else "stalled"  # only Valkey reports a pause
    check_incident(Incident([at(primary)], unreplicated(stack, primary), kind, [at(replica), "CLIENT PAUSE"]))


@mainly_on(REDIS)
def test_the_network_to_a_replica_drops_everything(stack, product):
    """https://www.netdata.cloud/guides/redis/redis-master-link-status-down/"""
    primary, replica = replicated(stack, product)
    link = Link(primary.port, 0)
    stack.callback(link.close)
    do(replica, f"REPLICAOF 127.0.0.1 {link.port}")
    wait_until(lambda: link.carried_bytes and replica.info()["master_link_status"] == "up")
    link.stall(600)
    is_hurt = unreplicated(stack, primary)
    check_incident(
        Incident(
            [at(primary)], is_hurt, "stalled", ["Nothing has arrived"], by_hand=("repair-network", link.heal)
        )
    )


@mainly_on(REDIS)
def test_wait_asks_for_a_replica_that_is_gone(stack, product):
    primary, replica = replicated(stack, product)
    replica.crash()
    writers = [unreplicated(stack, primary), writing(stack, primary)]
    by_hand = {
        "copy-replica-files": lambda: None,
        "add-replicas": replica.start,
        "lower-wait": writers.reverse,
    }
    check_incident(Incident([at(primary)], lambda: writers[0](), "wait", ["WAIT"], by_hand=by_hand))


@mainly_on(VALKEY)
def test_wait_without_a_timeout_asks_for_more_replicas_than_exist(stack, product):
    primary, _ = replicated(stack, product)
    stack.enter_context(client := primary.client())
    client.call("CLIENT", "SETNAME", "billing")
    client.send("WAIT", 2, 0)
    wait_until(lambda: re.search(rb"name=billing age=\d+ idle=([3-9]|\d\d)", do(primary, "CLIENT LIST")))
    found = first_finding(primary)
    assert found["kind"] == "wait" and "billing" in found["who"] and "1 of 1" in found["why"]


@mainly_on(VALKEY)
def test_a_writable_replica_takes_writes(stack, product):
    """https://github.com/redis/redis/pull/47"""
    primary, replica = replicated(stack, product, options=["--replica-read-only", "no"])
    reader, writers, numbers = client_of(stack, primary), [client_of(stack, replica)], itertools.count()

    def is_lost():
        writers[-1].set(key := f"order:{next(numbers)}", 1)
        return reader.get(key) is None

    def repoint():
        writers.append(reader)

    assert is_lost() and first_finding(primary)["kind"] == "writable-replica"
    check_incident(
        Incident(
            [at(primary)],
            is_lost,
            "writable-replica",
            [at(replica)],
            by_hand=("point-clients", repoint),
            servers=[replica],
        )
    )


@mainly_on(REDIS)
def test_a_failover_waits_for_a_replica_that_never_catches_up(stack, product):
    primary, replica = replicated(stack, product)
    replica.suspend()
    stack.callback(replica.resume)
    do(primary, "SET key 2", "FAILOVER")
    is_hurt = writing(stack, primary, "Timeout", socket_timeout=0.5)
    arguments = [at(primary), "--allowed-peers", at(primary)]
    check_incident(
        Incident(
            arguments,
            is_hurt,
            "failover-stuck",
            ["waiting-for-sync", at(replica)],
            by_hand=("run-doctor", lambda: first_finding(primary)),
        )
    )


@mainly_on(VALKEY)
def test_two_servers_replicate_each_other(stack, product):
    """https://github.com/redis/redis/issues/1277"""
    first, second = replicated(stack, product)
    do(first, f"REPLICAOF 127.0.0.1 {second.port}")
    writes = [writing(stack, server, "ReadOnlyError") for server in (first, second)]
    check_incident(Incident([at(first)], lambda: all(each() for each in writes), "no-primary", [at(second)]))


@mainly_on(REDIS)
def test_a_server_replicates_itself(stack, product):
    """https://github.com/redis/redis/issues/2420"""
    [server] = replicated(stack, product, 0)
    do(server, f"REPLICAOF 127.0.0.1 {server.port}")
    check_incident(
        Incident([at(server)], writing(stack, server, "ReadOnlyError"), "no-primary", [at(server)])
    )


@mainly_on(VALKEY)
def test_the_old_primary_still_takes_writes_after_a_promotion(stack, product):
    """https://github.com/redis/redis/pull/499"""
    old, new = replicated(stack, product)
    do(new, "REPLICAOF NO ONE")
    do(old, "SET only-here 1")
    clients = [client_of(stack, old), client_of(stack, new)]

    def is_split():
        before, after = (clients[0].incr("count"), clients[1].incr("count"))
        return after != before + 1

    def repoint():
        clients[0] = clients[1]

    check_incident(
        Incident(
            [at(old), at(new)],
            is_split,
            "two-primaries",
            [at(old)],
            by_hand=("point-clients", repoint),
            servers=[old],
            keys=3,
        )
    )


@mainly_on(GOSSAMER, GOSSAMER)
def test_a_group_loses_its_majority(stack, product):
    group = stack.enter_context(GroupOfProcesses(3, [*QUICK, "--quorum-timeout", "1"]))
    primary, followers = group.primary(), group.followers()
    for follower in followers:
        follower.crash()
    is_hurt = writing(stack, primary, "", socket_timeout=0.5)
    wait_until(lambda: is_hurt() and primary.info()["quorum_state"] != "serving")
    found = first_finding(primary)
    assert found["kind"] in ("quorum-lost", "quorum-isolated") and at(followers[0]) in found["remedy"]
    group.start()
    for member in group.members:  # or a pause of the machine would be another incident
        wait_until(lambda member=member: member.value("CONFIG", "SET", "quorum-timeout", 60) == b"OK")
    wait_until(lambda: not is_hurt())
    check_healthy([at(primary), "--ignore", "restarted"], is_hurt)  # the followers have crashed


def hijacked(stack, product, *stranger_options):
    """A server without a password, the stranger's server that it is told to replicate, and an application's write."""
    [server] = replicated(stack, product, 0)
    stranger = stack.enter_context(ServerProcess(product, [*QUICK, *stranger_options]))
    do(server, "SET key 1")
    return server, stranger, writing(stack, server, "ReadOnlyError")


def check_ownership_is_asked_first(server, stranger, is_hurt):
    wait_until(is_hurt)
    with repeating(is_hurt):
        status, findings, plans = examination([at(server)])
    first, second, *_ = plans[0]["steps"]
    assert status == 3 and first["condition"] == {"name": "foreign-primary", "servers": [at(stranger)]}, plans
    assert first["command"].endswith(f"{server.port} REPLICAOF NO ONE") and "no password" in second["text"]
    incidents = [each for each in findings if each["since"]]
    assert all(f"If {at(stranger)} is not your server" in each["remedy"][:130] for each in incidents), (
        findings
    )
    assert "users and passwords" not in str(plans) and "config set" not in str(findings)
    operator = ProcessOperator([server], {"restrict-access": lambda: None})
    operator.true_conditions.add("foreign-primary")
    operator.follow(plans)
    assert not is_hurt()
    check_healthy([at(server)], is_hurt)
    return plans


@mainly_on(REDIS)
def test_a_hijacked_server_replicates_a_stranger_that_answers(stack, product):
    server, stranger, is_hurt = hijacked(stack, product)
    do(server, f"REPLICAOF 127.0.0.1 {stranger.port}")
    server.wait_for_info(master_link_status="up")
    check_ownership_is_asked_first(server, stranger, is_hurt)


@mainly_on(REDIS)
def test_a_hijacked_server_gets_its_data_back_from_a_backup(stack, product, tmp_path):
    server, stranger, is_hurt = hijacked(stack, product)
    do(server, "SAVE")
    backup = shutil.copy(server.directory / "dump.rdb", tmp_path)
    do(stranger, "SET theirs 1")
    do(server, f"REPLICAOF 127.0.0.1 {stranger.port}")
    server.wait_for_info(master_link_status="up")
    with repeating(is_hurt):
        plans = examination([at(server)])[2]
    assert "has replaced its own" in plans[0]["steps"][0]["text"]
    operator = ProcessOperator([server], {"restrict-access": lambda: None}, {"BACKUP": str(backup)})
    operator.true_conditions |= {"foreign-primary", "has-backup"}
    operator.follow(plans)
    assert sorted(server.value("KEYS", "*")) == [b"key", b"theirs"]  # a guess deletes nothing


@mainly_on(VALKEY)
def test_a_hijacked_server_replicates_a_stranger_that_wants_a_login(stack, product):
    server, stranger, is_hurt = hijacked(stack, product, "--requirepass", "theirs")
    do(server, f"REPLICAOF 127.0.0.1 {stranger.port}")
    check_ownership_is_asked_first(server, stranger, is_hurt)


@mainly_on(GOSSAMER)
def test_a_hijacked_server_replicates_a_stranger_that_is_gone(stack, product):
    server, stranger, is_hurt = hijacked(stack, product)
    stranger.crash()
    do(server, f"REPLICAOF 127.0.0.1 {stranger.port}")
    assert "BACKUP" not in str(
        check_ownership_is_asked_first(server, stranger, is_hurt)
    )  # it has its own data


@mainly_on(VALKEY)
def test_a_replica_whose_primary_was_not_named_is_not_taken_for_hijacked(stack, product):
    """Not even if an administrator has attached it with REPLICAOF."""
    replica, primary, _ = hijacked(stack, product)
    do(primary, "SET key 2")
    do(replica, f"REPLICAOF 127.0.0.1 {primary.port}")
    replica.wait_for_info(master_link_status="up")
    check_healthy([at(replica)])
    primary.crash()
    replica.wait_for_info(master_link_status="down")
    [plan] = examination([at(replica)])[2]
    assert plan["steps"][0]["action"] == {"name": "stop", "servers": [at(primary)]}, plan


# -- healthy look-alikes ------------------------------------------------------------------------------------


@mainly_on(REDIS)
@pytest.mark.parametrize("delay", ["repl-diskless-sync-delay 600", "rdb-key-save-delay 60000000"])
def test_a_new_replica_in_its_first_synchronization_is_healthy(stack, product, delay):
    primary, _ = replicated(stack, product)
    do(primary, f"CONFIG SET {delay}")
    new = stack.enter_context(ServerProcess(product, ["--replicaof", "127.0.0.1", str(primary.port)]))
    stack.callback(do, primary, "CLIENT KILL TYPE replica")
    wait_until(lambda: f"port={new.port}," in str(primary.info()))
    check_healthy([at(primary)], writing(stack, primary))


@mainly_on(VALKEY)
def test_planned_failovers_are_healthy_while_they_run(stack, product):
    servers = list(replicated(stack, product))

    def fail_over():
        status, output, errors = run_tool(["failover", at(servers[0]), "--yes"])
        assert status == 0, output + errors

    def hand_over():
        do(servers[0], "FAILOVER")
        servers[0].wait_for_info(master_link_status="up", master_failover_state="no-failover")
        servers.reverse()
        wait_until(lambda: do(servers[0], "SET key 1", "WAIT 1 100") == 1)

    check_healthy([at(servers[0])], hand_over)
    fail_over()
    check_healthy([at(servers[0])])


@mainly_on(REDIS)
def test_a_restarted_replica_and_past_errors_are_healthy(stack, product):
    primary, replica = replicated(stack, product, options=["--replica-read-only", "no"])
    do(primary, "CONFIG SET min-replicas-to-write 1")
    replica.terminate()
    wait_until(writing(stack, primary, "NOREPLICAS", "good replicas"))
    replica.start()
    client = client_of(stack, primary)
    wait_until(
        lambda: (
            primary.info()["min_slaves_good_slaves"] == "1" and client.set("key", 2) and client.wait(1, 100)
        )
    )
    check_healthy([at(primary)], lambda: client.incr("count") and client.wait(1, 0))


@mainly_on(VALKEY)
def test_a_stream_reader_and_a_replica_that_only_we_cannot_reach_are_healthy(stack, product):
    primary, replica = replicated(stack, product)
    reader = stack.enter_context(primary.client())
    reader.call("PING")  # a server refuses PSYNC while it still owes the reply to the login
    reader.socket.sendall(b"PSYNC ? -1\r\n")
    wait_until(lambda: primary.info()["connected_slaves"] == "2")
    check_healthy([at(primary), "--allowed-peers", at(primary)], writing(stack, primary))
