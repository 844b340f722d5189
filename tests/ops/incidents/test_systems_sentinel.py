"""Incidents with Sentinels. A docstring names the public report, if there is one.

A test shortens down-after-milliseconds only while no failover is possible, or for a primary that it has killed.
"""

import pytest
import redis

from support.servers import free_port, wait_until
from support.systems.sentinels import DOWN_AFTER_MS, NAME, SentinelGroup, stays_down
from support.timeouts import PATIENT_MS
from support.tools.data_path import at, do
from support.tools.incidents import Incident, check_healthy, check_incident, diagnose, examination
from support.tools.plans import ProcessOperator
from support.tools.secured import PASSWORD
from support.tools.system_incidents import (
    NO_RETRIES,
    QUICK,
    REDIS,
    VALKEY,
    failing,
    mainly_on,
)

pytestmark = pytest.mark.processes
LOGIN = {"SERVER_PASSWORD": PASSWORD}


def watched(stack, product, sentinels=3, replicas=1, server_arguments=()):
    options = {"server_arguments": [*QUICK, *server_arguments]}
    group = SentinelGroup([product] * sentinels, [product] * (1 + replicas), sentinels // 2 + 1, **options)
    stack.enter_context(group).wait_ready()
    return group


def nothing():
    """For a step whose condition does not hold, or whose server is gone for good."""


def target(group, name=NAME):
    return [f"sentinel://{at(group.sentinels[0])}/{name}"]


def configure(group, option, value):
    for sentinel in group.sentinels:
        do(sentinel, f"SENTINEL SET {NAME} {option} {value}")


def writing(stack, sentinels, name=NAME, **options):
    """Whether redis-py's Sentinel client fails to write."""
    client = redis.Sentinel(
        [("127.0.0.1", each.port) for each in sentinels], sentinel_kwargs=dict(NO_RETRIES)
    )
    for each in client.sentinels:
        stack.callback(each.close)

    def write():
        with client.master_for(name, **NO_RETRIES, **options) as primary:
            primary.set("key", 1)

    return failing(write, "")


def cannot_fail_over(group):
    return lambda: group.sentinels[0].value("SENTINEL", "CKQUORUM", NAME).startswith(b"-NOQUORUM")


@mainly_on(REDIS)
def test_the_servers_get_a_password_and_the_sentinels_do_not(stack, product, monkeypatch):
    """https://github.com/redis/redis/issues/9183"""
    group = watched(stack, product)
    configure(group, "quorum", 5)
    for server in reversed(group.servers):
        do(server, "CONFIG SET masterauth secret requirepass secret", "CLIENT KILL TYPE normal")
    configure(group, "down-after-milliseconds", DOWN_AFTER_MS)
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    is_hurt = writing(stack, group.sentinels, password="secret")
    names = ["auth-pass", at(group.servers[0])]
    check_incident(Incident(target(group), is_hurt, "sentinel-login", names, {"SERVER_PASSWORD": "secret"}))


@mainly_on(VALKEY)
def test_no_replica_may_be_promoted(stack, product):
    """https://github.com/redis/redis/issues/7825"""
    group = watched(stack, product, 1, server_arguments=["--replica-priority", "0"])
    sentinel = group.sentinels[0]
    assert sentinel.value("SENTINEL", "FAILOVER", NAME).startswith(b"-NOGOODSLAVE")

    def is_hurt():
        return sentinel.states("SENTINEL", "REPLICAS", NAME)[0]["slave-priority"] == "0"

    check_incident(
        Incident(target(group), is_hurt, "no-candidate", [at(group.servers[1]), "replica-priority 0"])
    )


@mainly_on(VALKEY)
def test_sentinels_that_are_gone_still_count(stack, product):
    """https://github.com/kubernetes/kubernetes/issues/18193"""
    group = watched(stack, product)
    gone = group.sentinels[1:]
    configure(group, "quorum", 1)
    do(group.servers[1], "CONFIG SET replica-priority 0")
    wait_until(lambda: group.sentinels[0].states("SENTINEL", "REPLICAS", NAME)[0]["slave-priority"] == "0")
    for sentinel in gone:
        sentinel.crash()
    do(group.sentinels[0], f"SENTINEL SET {NAME} down-after-milliseconds {DOWN_AFTER_MS}")
    check_incident(
        Incident(
            target(group),
            cannot_fail_over(group),
            "no-quorum",
            [at(gone[0]), "still count"],
            by_hand={"start": nothing},
        )
    )


@mainly_on(REDIS)
def test_the_quorum_exceeds_the_sentinels(stack, product):
    group = watched(stack, product, 2)
    configure(group, "quorum", 3)
    check_incident(Incident(target(group), cannot_fail_over(group), "no-quorum", ["The quorum is 3"]))


@mainly_on(VALKEY)
def test_sentinels_cannot_log_in_to_each_other(stack, product, monkeypatch):
    group = watched(stack, product, 2)
    do(group.servers[1], "CONFIG SET replica-priority 0")
    configure(group, "down-after-milliseconds", DOWN_AFTER_MS)
    for sentinel in group.sentinels:
        do(sentinel, "ACL SETUSER default resetpass >secret", "CLIENT KILL TYPE normal")
        sentinel.credentials = ("default", "secret")
    monkeypatch.setenv("REDISCLI_AUTH", "secret")

    def is_hurt():
        return all(each.call("SENTINEL", "CKQUORUM", NAME).is_error for each in group.sentinels)

    names = ["each other", "sentinel-pass"]
    check_incident(Incident(target(group), is_hurt, "sentinel-login", names, {"SENTINEL_PASSWORD": "secret"}))


@mainly_on(REDIS)
def test_the_sentinels_name_a_replica(stack, product):
    """https://github.com/redis/redis/issues/1466"""
    group = watched(stack, product, 1)
    (primary, replica), sentinel = group.servers, group.sentinels[0]
    do(sentinel, f"SENTINEL REMOVE {NAME}", f"SENTINEL MONITOR {NAME} 127.0.0.1 {replica.port} 2")
    do(sentinel, f"SENTINEL SET {NAME} auth-pass {PASSWORD}")
    is_hurt = writing(stack, [sentinel])
    check_incident(
        Incident(
            target(group),
            is_hurt,
            "sentinel-primary",
            [at(replica), "is a replica", at(primary)],
            LOGIN,
        )
    )


@mainly_on(VALKEY)
def test_one_sentinel_keeps_the_primarys_former_address(stack, product):
    """https://github.com/OT-CONTAINER-KIT/redis-operator/issues/1781"""
    group = watched(stack, product)
    stale = group.sentinels[1]
    do(stale, f"SENTINEL REMOVE {NAME}", f"SENTINEL MONITOR {NAME} 127.0.0.1 {free_port()} 2")
    check_incident(
        Incident(
            target(group),
            writing(stack, [stale]),
            "sentinel-primary",
            [at(stale), "does not answer"],
            LOGIN,
        )
    )


@mainly_on(REDIS)
def test_clients_ask_for_a_name_that_no_sentinel_knows(stack, product):
    group = watched(stack, product, 1, 0)
    is_hurt = writing(stack, group.sentinels, "orders")
    assert "SENTINEL MONITOR" not in str(examination(target(group, "orders")))
    arguments = [*target(group, "orders"), at(group.servers[0])]
    check_incident(Incident(arguments, is_hurt, "sentinel-name", ["orders", NAME], LOGIN))


@mainly_on(REDIS)
def test_the_sentinels_keep_their_options_when_the_servers_have_moved(stack, product):
    group = watched(stack, product, 2)
    primary, replica = group.servers
    do(primary, "SET moved 1")
    for server in (replica, primary):
        server.terminate()
    configure(group, "failover-timeout", "654321 parallel-syncs 3 down-after-milliseconds 1000")
    for sentinel in group.sentinels:
        wait_until(lambda each=sentinel: "s_down" in each.states("SENTINEL", "REPLICAS", NAME)[0]["flags"])
        wait_until(lambda each=sentinel: stays_down(each.state("SENTINEL", "MASTER", NAME)))
    primary.port, replica.port = free_port(), free_port()
    replica.arguments[-1] = str(primary.port)
    for server in group.servers:
        server.start()
    replica.wait_for_info(master_link_status="up")
    first = examination(target(group))[2][0]["steps"][0]
    assert (first["action"], first["condition"]["name"]) == ({"name": "run-doctor"}, "primary-moved")

    operator = ProcessOperator(values=LOGIN)
    operator.true_conditions.add("primary-moved")
    plans = examination([*target(group), at(primary)])[2]
    assert str(plans).count("down-after-milliseconds 1000") == 2
    operator.values["1000"] = str(PATIENT_MS)  # or a pause of the machine would start a failover
    operator.follow(plans)
    for server in (*group.sentinels, primary):
        server.terminate()
        server.start()
    group.wait_ready()
    for sentinel in group.sentinels:
        state = sentinel.state("SENTINEL", "MASTER", NAME)
        assert [state[name] for name in ("quorum", "failover-timeout", "parallel-syncs")] == [
            "2",
            "654321",
            "3",
        ]
    assert not writing(stack, group.sentinels)() and primary.value("GET", "moved") == b"1"


@mainly_on(VALKEY)
@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["--rename-command", "CONFIG", "HIDDEN"], "rename-command"),
        (["--user", "default", "on", "nopass", "~*", "&*", "+@all", "-slaveof", "-replicaof"], "denies"),
    ],
    ids=["renamed", "denied"],
)
def test_a_replica_refuses_its_promotion(stack, product, arguments, named):
    """https://github.com/DavidWittman/ansible-redis/pull/245.patch"""
    group = watched(stack, product, 1, server_arguments=arguments)
    group.tolerate_pauses()
    configure(group, "failover-timeout", PATIENT_MS)
    wait_until(lambda: group.sentinels[0].value("SENTINEL", "FAILOVER", NAME) == b"OK")
    wait_until(lambda: "errorstat_EXECABORT" in group.servers[1].info())
    _, (found, *_), plans = examination(target(group))
    assert found["kind"] == "sentinel-commands" and named in found["why"], found
    ProcessOperator(values={"NEW-NAME": "HIDDEN"}).follow(plans)
    assert group.servers[1].value("ACL", "DRYRUN", "default", "SLAVEOF", "NO", "ONE") == b"OK"


@mainly_on(REDIS)
def test_a_stalled_sentinel_is_in_tilt_mode(stack, product):
    group = watched(stack, product, 1)
    do(group.sentinels[0], f"SENTINEL DEBUG tilt-period {PATIENT_MS} tilt-trigger 1")
    group.sentinels[0].wait_for_info(sentinel_tilt=1)
    assert diagnose(target(group))[1][0]["kind"] == "tilt"


# -- healthy look-alikes ------------------------------------------------------------------------------------


@mainly_on(REDIS)
def test_a_planned_failover_is_healthy_while_it_runs(stack, product):
    group = watched(stack, product)
    group.tolerate_pauses()
    configure(group, "failover-timeout", PATIENT_MS)
    wait_until(lambda: group.sentinels[0].value("SENTINEL", "FAILOVER", NAME) == b"OK")
    for _ in range(2):
        check_healthy(target(group), writing(stack, group.sentinels))


@mainly_on(VALKEY)
def test_one_replica_with_priority_0_beside_a_good_one_is_healthy(stack, product):
    group = watched(stack, product, replicas=2)
    do(group.servers[1], "CONFIG SET replica-priority 0")
    seeds = f"sentinel://localhost:{group.sentinels[0].port},{at(group.sentinels[0])}/{NAME}"
    check_healthy([seeds], writing(stack, group.sentinels))
