"""Incidents of a cluster. A docstring names the public report, if there is one."""

import functools
import itertools

import pytest
import redis

from gossamer.base.crc16 import key_slot
from support.network.bus_proxy import ProxiedCluster
from support.servers import free_port, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.timeouts import PATIENT_MS
from support.tools.data_path import at, do
from support.tools.incidents import Incident, check_healthy, check_incident, diagnose, examination, repeating
from support.tools.plans import ProcessOperator, is_running
from support.tools.restarts import restart
from support.tools.secured import PASSWORD
from support.tools.system_incidents import (
    NO_RETRIES,
    QUICK,
    REDIS,
    VALKEY,
    client_of,
    failing,
    mainly_on,
)

pytestmark = pytest.mark.processes
KEYS = ["{b}", "{c}", "{a}"]  # one for each of three shards
SLOT = key_slot(KEYS[0].encode())


def started(stack, product, replicas=0, options=(), kind=ClusterOfProcesses):
    return stack.enter_context(kind([product], 3, replicas, [*QUICK, *options]))


def using(stack, seed, request=lambda client: [client.set(key, 1) for key in KEYS]):
    """Whether a request of redis-py's cluster client fails."""

    @functools.cache
    def client():
        options = {"dynamic_startup_nodes": False, **NO_RETRIES}
        return stack.enter_context(redis.RedisCluster("127.0.0.1", seed.port, **options))

    def use():
        client().RedisClusterRequestTTL = 3
        request(client())

    return failing(use, "")


def with_replica_of_first(stack, product, options=()):
    """Three primaries, and a replica of the first that has its writes."""
    cluster = started(stack, product, options=options)
    cluster.bus_ports.append(free_port())
    arguments = [*cluster.nodes[0].arguments[:-1], str(cluster.bus_ports[-1])]
    cluster.nodes.append(cluster.new_node(3, product, arguments))
    cluster.meet()
    do(cluster.nodes[3], f"CLUSTER REPLICATE {cluster.node_id(0)}")
    wait_until(lambda: cluster.agrees() and do(cluster.nodes[0], f"SET {KEYS[0]} 1", "WAIT 1 100") == 1)
    return cluster


@mainly_on(REDIS)
def test_slots_have_no_owner(stack, product):
    """https://deverrors.com/errors/redis-clusterdown-hash-slot-not-served"""
    cluster = started(stack, product)
    for node in cluster.nodes:
        do(node, f"CLUSTER DELSLOTS {SLOT}")

    def is_unassigned(index):
        cluster.call(index, "CLUSTER", "DELSLOTS", SLOT)  # a packet that was on its way may assign it again
        return cluster.cluster_info(index)["cluster_state"] == "fail"

    wait_until(lambda: all([*map(is_unassigned, cluster.indices())]))
    check_incident(Incident([at(cluster.nodes[1])], using(stack, cluster.nodes[1]), "slots", ["1 slot"]))


@mainly_on(VALKEY)
def test_a_node_has_forgotten_a_primary(stack, product):
    """https://github.com/redis/redis/issues/2437"""
    cluster = started(stack, product)
    first, second, forgotten = cluster.nodes
    for node in (first, second):
        node.call("CLUSTER", "FORGET", cluster.node_id(2))  # the first may have told the second already
    wait_until(using(stack, first))
    found = diagnose([at(forgotten)])[1][0]  # its remedy works only after the ban of 60 s
    assert found["kind"] == "cluster-views" and f"does not know {at(forgotten)}" in found["why"], found
    assert f"CLUSTER MEET 127.0.0.1 {forgotten.port} {cluster.bus_ports[2]}" in found["remedy"]


@mainly_on(REDIS)
def test_a_migration_was_interrupted(stack, product):
    """https://github.com/redis/redis/issues/1616"""
    cluster = started(stack, product)
    source, target, _ = cluster.nodes
    keys = [f"{KEYS[0]}1", f"{KEYS[0]}2"]
    do(target, f"CLUSTER SETSLOT {SLOT} IMPORTING {cluster.node_id(0)}")
    do(source, ["MSET", keys[0], 1, keys[1], 2], f"CLUSTER SETSLOT {SLOT} MIGRATING {cluster.node_id(1)}")
    do(source, f"MIGRATE 127.0.0.1 {target.port} {keys[0]} 0 60000 AUTH {PASSWORD}")
    is_hurt = using(stack, source, lambda client: client.mget(keys))
    check_incident(Incident([at(source)], is_hurt, "open-slots", [str(SLOT), "interrupted"]))


@mainly_on(VALKEY)
def test_a_client_does_not_follow_redirections(stack, product):
    """https://fixdevs.com/blog/redis-cluster-not-working/"""
    cluster = started(stack, product)
    plain = client_of(stack, cluster.nodes[1])

    def is_redirected():
        pipeline = plain.pipeline(transaction=False)
        for _ in range(20):
            pipeline.get(KEYS[0])
        return isinstance(pipeline.execute(raise_on_error=False)[0], redis.RedisError)

    clients = [is_redirected]
    replace = ("use-cluster-client", lambda: clients.append(using(stack, cluster.nodes[1])))
    check_incident(
        Incident([at(cluster.nodes[0])], lambda: clients[-1](), "redirects", ["GET"], by_hand=replace)
    )


@mainly_on(REDIS)
def test_a_command_has_keys_of_several_slots(stack, product):
    """https://fixdevs.com/blog/redis-cluster-not-working/"""
    cluster = started(stack, product)
    client, keys = client_of(stack, cluster.nodes[0]), [KEYS[0], "other"]

    def add_tag():
        keys[1] = f"{KEYS[0]}other"

    is_hurt = failing(lambda: client.mget(keys), "CrossSlot")
    check_incident(
        Incident([at(cluster.nodes[0])], is_hurt, "crossslot", ["MGET"], by_hand=("use-hash-tags", add_tag))
    )


@mainly_on(VALKEY)
def test_a_node_announces_a_port_on_which_it_does_not_listen(stack, product):
    """https://github.com/redis/redis/issues/11208"""
    cluster = started(stack, product)
    node, port = cluster.nodes[0], free_port()
    do(node, f"CONFIG SET cluster-announce-port {port}")
    wait_until(
        lambda: all(f":{port}@".encode() in cluster.call(i, "CLUSTER", "NODES") for i in cluster.indices())
    )
    found = diagnose([at(cluster.nodes[1])])[1][0]
    assert (found["kind"], found["where"]) == ("announced", f"127.0.0.1:{port}")
    check_incident(
        Incident(
            [at(node)],
            using(stack, cluster.nodes[1]),
            "announced",
            [at(node), "cluster-announce-port"],
        )
    )


@mainly_on(REDIS)
def test_a_firewall_blocks_the_bus_of_one_node(stack, product):
    """https://adhdecode-articles-3.pages.dev/articles/redis/clusterdown-the-cluster-is-down/"""
    cluster = started(stack, product, kind=ProxiedCluster)
    cluster.stall(2, 3600)
    for node in cluster.nodes[:2]:
        do(node, "CONFIG SET cluster-node-timeout 5000")  # these two must not suspect each other

    def unblock():
        cluster.stall(2, 0)
        wait_until(cluster.agrees)  # the nodes clear a failure after twice the timeout
        for node in cluster.nodes[:2]:
            do(node, f"CONFIG SET cluster-node-timeout {PATIENT_MS}")

    names = [at(cluster.nodes[2]), f"bus port {cluster.bus_ports[2]}"]
    is_hurt = using(stack, cluster.nodes[0])
    check_incident(
        Incident(
            [at(cluster.nodes[0])],
            is_hurt,
            "cluster-bus",
            names,
            by_hand={"open-firewall": unblock, "ports-open": lambda: None},
        )
    )


@mainly_on(VALKEY)
def test_the_replica_of_a_dead_primary_may_not_fail_over(stack, product):
    cluster = with_replica_of_first(stack, product, ["--cluster-replica-no-failover", "yes"])
    cluster.nodes[0].crash()
    names = [at(cluster.nodes[0]), "cluster-replica-no-failover"]
    check_incident(
        Incident(
            [at(cluster.nodes[1])],
            using(stack, cluster.nodes[1]),
            "failover-blocked",
            names,
            servers=cluster.nodes,
        )
    )


@mainly_on(REDIS, VALKEY)  # Gossamer does not report that a replica was never linked
def test_the_replica_of_a_dead_primary_is_too_stale(stack, product):
    """https://github.com/redis/redis/issues/2875"""
    cluster = with_replica_of_first(stack, product)
    cluster.nodes[0].crash()
    cluster.nodes[3].terminate()
    cluster.nodes[3].start()
    names = [at(cluster.nodes[3]), "cluster-replica-validity-factor"]
    check_incident(
        Incident(
            [at(cluster.nodes[1])],
            using(stack, cluster.nodes[1]),
            "failover-blocked",
            names,
            servers=cluster.nodes,
        )
    )


@mainly_on(VALKEY)
def test_the_primaries_that_run_are_no_majority(stack, product):
    """https://github.com/redis/redis/issues/6424"""
    cluster = with_replica_of_first(stack, product)
    for node in cluster.nodes[:2]:
        node.crash()
    is_hurt = using(stack, cluster.nodes[2], lambda client: client.set(KEYS[0], 1))
    wait_until(is_hurt)
    _, (found, *_), plans = examination([at(cluster.nodes[2])])
    assert found["kind"] == "failover-blocked" and "only 1 of 3" in found["why"], found
    ProcessOperator(cluster.nodes).follow(plans)
    assert cluster.nodes[3].value("DBSIZE") == 1
    wait_until(lambda: not is_hurt())


def restart_without(node, *patterns):
    node.terminate()
    for path in (path for pattern in patterns for path in node.directory.glob(pattern)):
        path.unlink()
    node.start()


def await_ghost(nodes):
    wait_until(lambda: all(b"noaddr" in node.value("CLUSTER", "NODES") for node in nodes))


def check_key_through(stack, *nodes):
    for node in nodes:
        wait_until(lambda node=node: b"cluster_state:ok" in node.value("CLUSTER", "INFO"))
    assert not using(stack, nodes[0], lambda client: client.get(KEYS[0]) == b"1" or pytest.fail("lost"))()


@mainly_on(REDIS)
def test_a_replica_that_restarts_without_its_files_becomes_no_second_cluster(stack, product):
    cluster = with_replica_of_first(stack, product)
    *members, emptied = cluster.nodes
    restart_without(emptied, "nodes.conf*", "*.rdb")
    await_ghost(members)
    ProcessOperator().follow(examination([at(emptied)])[2])
    assert cluster.cluster_info(3)["cluster_slots_assigned"] == "0"
    ProcessOperator().follow(examination([at(emptied), at(members[1])])[2])
    restart(emptied)
    emptied.wait_for_info(master_link_status="up", master_port=members[0].port)
    check_key_through(stack, emptied, *members)
    assert [cluster.cluster_info(index)["cluster_known_nodes"] for index in cluster.indices()] == ["4"] * 4


@mainly_on(VALKEY)
def test_a_primary_that_has_lost_its_identity_returns_with_its_keys(stack, product):
    cluster = started(stack, product)
    stray, *members = cluster.nodes
    do(stray, f"SET {KEYS[0]} 1")
    restart_without(stray, "nodes.conf*")
    await_ghost(members)
    for seed in (stray, members[0]):  # neither alone shows what belongs together
        [plan] = examination([at(seed)])[2]
        assert not [
            each for each in plan["steps"] if "cluster fix" in each["command"] and not each["is_alternative"]
        ]

    def has_joined():
        views = [node.value("CLUSTER", "NODES").decode() for node in cluster.nodes]
        return all(
            view.count("@") == 3 and "handshake" not in view and f" {SLOT}\n" in view for view in views
        )

    plans = examination([at(members[0]), at(stray)])[2]
    ProcessOperator(cluster.nodes, {"await-gossip": lambda: wait_until(has_joined)}).follow(plans)
    restart(stray)
    check_key_through(stack, *cluster.nodes)


# -- healthy look-alikes ------------------------------------------------------------------------------------


@mainly_on(REDIS)
def test_a_running_reshard_is_healthy(stack, product):
    cluster = started(stack, product)
    source, target, _ = cluster.nodes
    do(source, *(f"SET {KEYS[0]}{number} 1" for number in range(2000)))
    do(target, f"CLUSTER SETSLOT {SLOT} IMPORTING {cluster.node_id(0)}")
    do(source, f"CLUSTER SETSLOT {SLOT} MIGRATING {cluster.node_id(1)}")
    numbers, client = itertools.count(), client_of(stack, source)

    def move_and_read():
        key = f"{KEYS[0]}{next(numbers)}"
        do(source, f"MIGRATE 127.0.0.1 {target.port} {key} 0 60000 AUTH {PASSWORD}")
        assert failing(lambda: client.mget(key, f"{KEYS[0]}1999"), "TryAgain", "Ask")()

    with repeating(move_and_read):
        assert not [
            each for each in diagnose([at(source)])[1] if each["since"] or each["kind"] == "open-slots"
        ]


@mainly_on(VALKEY)
def test_a_planned_failover_is_healthy_while_it_runs(stack, product):
    cluster = with_replica_of_first(stack, product)
    calls, use = itertools.count(), using(stack, cluster.nodes[1])

    def work():
        if next(calls) == 5:
            do(cluster.nodes[3], "CLUSTER FAILOVER")
        use()

    for _ in range(2):
        check_healthy([at(cluster.nodes[1])], work)


@mainly_on(VALKEY)
def test_a_shard_that_is_gone_is_not_started_and_is_forgotten_at_once(stack, product):
    cluster = started(stack, product, replicas=1)
    seed, owner = cluster.nodes[0], cluster.nodes[2]
    gone = [owner, *(each for each in cluster.nodes if each.info().get("master_port") == str(owner.port))]
    do(seed, f"SET {KEYS[0]} 1")
    for server in gone:
        server.crash()
    operator = ProcessOperator(cluster.nodes)
    for command in ("cluster fix", "cluster forget"):
        steps = examination([at(seed)])[2][0]["steps"]
        [given_up] = [each for each in steps if command in each["command"]]
        later = [each for each in steps if each["number"] > given_up["number"]]
        for step in (given_up, *later):  # also those after "run the doctor again"
            operator.perform(step)
        assert not any(map(is_running, gone))
    assert seed.value("CLUSTER", "NODES").count(b"\n") == 4 and seed.value("GET", KEYS[0]) == b"1"
