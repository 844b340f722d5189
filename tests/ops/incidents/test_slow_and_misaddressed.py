"""Slow, misaddressed and dead servers are told apart. Time is simulated, so no case depends on the machine."""

import errno
import json
import shlex
from contextlib import closing
from itertools import combinations
from unittest import mock

import pytest

from gossamer.ops.common import runtime
from gossamer.ops.common.targets import parse_target
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.screens.readings import Readings
from sim.tools.kit import KitWorld
from sim.tools.systems import Cluster, Group, Replicated, Sentinels

KEYS = ["{a}", "{b}", "{c}"]
HOST_IP = "10.0.0.5"


@pytest.fixture
def world(monkeypatch):
    growth = Window.growth
    # The simulated servers report the CPU time of the test's process.
    monkeypatch.setattr(
        Window, "growth", lambda *args: 0.0 if args[2].startswith("used_cpu") else growth(*args)
    )
    with KitWorld() as world:
        yield world


def examine(world, *arguments):
    """The warnings about the present, the plan, and the whole document."""
    document = world.run(["doctor", "--json", *arguments]).json()
    [plan] = document["plans"]
    return (
        [each for each in document["findings"] if each["since"] and each["severity"] != "notice"],
        plan,
        document,
    )


def kinds(findings):
    return {each["kind"] for each in findings}


def states(plan):
    return [each["state"] for each in plan["servers"] if each["role"] != "sentinel"]


def type_commands(world, plan):
    for step in plan["steps"]:
        if step["command"]:
            world.succeed(["cli", "-e", *shlex.split(step["command"])[2:]])


def throttle(world, server, stopped_s, running_s):
    """Returns the function that ends it."""
    is_on = [True]

    def run():
        while is_on:
            server.freeze()
            world.sleep(stopped_s)
            server.freeze(False)
            world.sleep(running_s)

    world.spawn(run)
    return is_on.clear


def refusing(is_refused):
    """The tools' own network, in which some addresses lead to no server."""
    connect = runtime.connect

    def connect_from_outside(host, port, timeout_s):
        if is_refused(host, port):
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        return connect(host, port, timeout_s)

    return mock.patch.object(runtime, "connect", connect_from_outside)


@pytest.mark.parametrize(("system", "stopped_s"), [(Replicated, 0.09), (Replicated, 0.05), (Group, 0.09)])
def test_a_cpu_limit_is_named(world, system, stopped_s):
    system = system(world)
    starved = next(each for each in system.servers if each is not system.primary())
    raise_limit = throttle(world, starved, stopped_s, 0.1 - stopped_s)
    [found], plan, _ = examine(world, system)
    assert (found["kind"], found["where"], found["who"]) == ("starved", str(starved), "")
    assert ["CPU limit" in step["text"] for step in plan["steps"]] == [True]
    assert "enough CPU time" in world.succeed(f"stat {system} 1030ms 8").output
    raise_limit()
    assert not examine(world, system)[0]


def test_a_starved_tool_blames_no_server(world):
    run = world.start(f"doctor --json {Replicated(world)}")
    throttle(
        world, mock.Mock(freeze=lambda is_frozen=True: setattr(run, "is_frozen", is_frozen)), 0.09, 0.0003
    )
    happening = [each for each in run.wait().json()["findings"] if each["since"]]
    assert kinds(happening) == {"restarted"}  # the servers are new, and their logs cannot be read


def test_a_distant_server_is_not_starved(world):
    [server] = Replicated(world, 0).servers
    server.deliver = lambda action: world.later(world.random.uniform(0.06, 0.12), action)
    warnings, _, document = examine(world, server)
    assert not warnings and "slow-network" in kinds(document["findings"])


@pytest.mark.sample(3)
@pytest.mark.parametrize("seeds", [[0], [1], [0, 1]])
@pytest.mark.parametrize("login", [[], ["--user", "ops", "--pass", "secret"]])
def test_a_primary_that_stalls_for_seconds_is_examined_and_not_replaced(world, seeds, login):
    servers = Replicated(world, user="ops on >secret ~* +@all").servers
    throttle(world, servers[0], 4, 0.0001)
    warnings, plan, document = examine(world, *(servers[each] for each in seeds), *login)
    assert kinds(warnings) == {"slow-answers"} and states(plan) == ["answered", "answered"]
    assert not any(step["command"] or step["loses"] for step in plan["steps"])
    assert kinds(document["findings"]).isdisjoint(("no-config", "users-differ", "no-replica"))


def test_stat_starts_during_a_stall_and_finds_the_replica_afterwards(world):
    primary, replica = Replicated(world).servers
    primary.freeze()
    world.later(8, lambda: primary.freeze(False))
    output = world.succeed(f"stat {primary} 1 12").output
    assert "answers late" in output and str(replica) in output and "does not answer" not in output


@pytest.mark.parametrize(
    ("fault", "state"), [("freeze", "slow"), ("cut_from_tools", "dead"), ("kill", "dead")]
)
def test_a_silent_server_has_its_state_and_delays_the_samples_only_once(world, fault, state):
    primary, replica = Replicated(world).servers
    with closing(Monitor([parse_target(str(primary))], 2)) as monitor:
        monitor.poll()
        getattr(replica, fault)()
        monitor.poll()
        for _ in range(8):
            world.sleep(3)
            began = world.now()
            assert [node.state for node in monitor.poll().nodes] == ["answered", state]
            assert world.now() - began < 0.3


def test_servers_that_hang_are_waited_for_once_and_together(world):
    servers = [Replicated(world, 0, name).servers[0] for name in "ab"]
    for server in servers:
        server.freeze()
    began, run = world.now(), world.run(["doctor", "--json", *servers])
    assert (run.status, kinds(run.json()["findings"])) == (1, {"down"}) and world.now() - began < 25


def test_a_primary_that_hangs_is_found_from_its_replica(world):
    primary, replica = Replicated(world).servers
    primary.freeze()
    (first, *_), plan, _ = examine(world, replica)
    assert (first["kind"], first["where"]) == ("down", str(primary)) and "stopped" in first["remedy"]
    texts = str([step["text"] for step in plan["steps"]])
    assert states(plan) == ["slow", "answered"] and texts.index("Check on") < texts.index(
        "cannot be made to answer"
    )
    assert world.run(f"stat {primary} 1 2").status == 1


def test_what_a_server_has_not_answered_is_unknown(world):
    primary, replica = Replicated(world).servers
    world.before_request.append(
        lambda sock, data: (
            sock.server is replica and data.startswith(b"*3\r\n$6\r\nCONFIG") and replica.freeze()
        )
    )
    document = examine(world, primary)[2]
    assert kinds(document["findings"]).isdisjoint(("no-config", "users-differ"))
    assert {"what": "the users", "why": "ACL LIST was not answered", "where": str(replica)} in document[
        "unchecked"
    ]


def test_a_cluster_that_announces_loopback_addresses_is_repaired(world):
    """https://github.com/Grokzen/docker-redis-cluster/issues/10"""
    cluster = Cluster(world, replicas=0)
    listeners = world.runtime.network.listeners
    listeners.update({(HOST_IP, port): each for (_, port), each in listeners.items()})
    seed = f"{HOST_IP}:{cluster.servers[0].port}"
    with refusing(lambda host, _: host != HOST_IP):
        warnings, plan, _ = examine(world, seed)
        assert kinds(warnings) == {"announced"} and states(plan) == ["misaddressed"] * 3
        assert "loopback" in warnings[0]["why"]
        type_commands(world, plan)
        world.sleep(5)
        warnings, plan, _ = examine(world, seed)
    assert not warnings and states(plan) == ["answered"] * 3


def test_a_cluster_whose_nodes_have_all_moved_is_repaired(world):
    """https://github.com/redis/redis/issues/15136"""
    cluster = Cluster(world)
    for key in KEYS:
        cluster.call("SET", key, 1)
    for server in cluster.servers:
        server.value("SAVE")
        server.kill()
    for server in cluster.servers:
        server.port += 100
        server.configure(cluster_enabled="yes").start()
    world.sleep(5)
    warnings, plan, _ = examine(world, cluster.servers[0])
    assert "present addresses" in plan["steps"][0]["text"]
    warnings, plan, _ = examine(world, *cluster.servers)
    assert warnings[0]["kind"] == "announced" and "down" not in kinds(warnings)
    type_commands(world, plan)
    cluster.wait_until_ok()
    assert [cluster.call("GET", key) for key in KEYS] == [b"1"] * 3 and not examine(world, cluster)[0]


@pytest.mark.parametrize("system", [Replicated, Sentinels])
def test_a_primary_that_only_its_replica_reaches_is_not_replaced(world, system):
    system = system(world)
    primary, replica = system.servers
    with refusing(lambda _, port: port == primary.port):
        warnings, plan, _ = examine(world, getattr(system, "sentinels", [replica])[0])
    assert kinds(warnings) == {"announced"} and states(plan) == ["misaddressed", "answered"]
    assert not any(step["loses"] or "failover" in step["command"] for step in plan["steps"])


def test_every_blocked_bus_port_is_named(world):
    cluster = Cluster(world)
    for one, other in combinations(cluster.servers, 2):
        world.runtime.network.cut_link(one.instance.poller, other.instance.poller, False)
    world.sleep(6)
    warnings, plan, _ = examine(world, cluster)
    assert warnings[0]["kind"] == "cluster-bus"
    for server in cluster.servers:
        assert f"Open the bus port {server.port + 10000} of {server}" in str(plan["steps"])
    world.runtime.network.heal()
    cluster.wait_until_ok()


def test_a_node_without_the_preferred_hostname_is_named(world):
    [server] = Cluster(world, [16384], 0, cluster_preferred_endpoint_type="hostname").servers
    [found], plan, _ = examine(world, server)
    assert "cluster-announce-hostname" in found["why"] and server.value("CLUSTER", "SLOTS")[0][2][0] == b"?"
    type_commands(world, plan)
    assert server.value("CLUSTER", "SLOTS")[0][2][0] == b"NAME" and not examine(world, server)[0]


def test_a_node_that_has_met_no_other_says_why(world):
    one, other = (
        world.add(name).configure(cluster_enabled="yes", cluster_node_timeout=15000).start() for name in "ab"
    )
    assert "never created" in examine(world, one)[0][0]["why"]
    other.isolate()
    one.value("CLUSTER", "MEET", "127.0.0.1", other.port)
    assert "bus port" in examine(world, one)[0][0]["why"]


def event(name):
    return lambda at: {"probe_latency": json.dumps([[name, at, 300]])}


def large_deletion(at):
    return {"probe_slow_log": json.dumps([[1, at, 2_000_000, "DEL", "big", "c:9", ""]])}


@pytest.mark.parametrize(
    ("symptom", "setting", "before", "after"),
    [
        (event("expire-del"), "lazyfree-lazy-expire", "no", b"yes"),
        (event("eviction-del"), "lazyfree-lazy-eviction", "no", b"yes"),
        (event("eviction-cycle"), "maxmemory-eviction-tenacity", "100", b"10"),
        (event("active-defrag-cycle"), "active-defrag-cycle-max", "75", b"10"),
        (event("aof-fsync-always"), "appendfsync", "always", b"everysec"),
        (large_deletion, "lazyfree-lazy-user-del", "no", b"yes"),
    ],
)
def test_the_setting_behind_a_stall_is_corrected(world, symptom, setting, before, after):
    """The symptom is added to a sample, because simulated work takes no time."""
    [server], readings = Replicated(world, 0, **{setting: before}).servers, Readings()
    with closing(Monitor([parse_target(str(server))], is_thorough=True)) as monitor:
        readings.add_sample(monitor.poll())
        sample = monitor.poll()
    sample.nodes[0].fields.update(symptom(int(sample.at)))
    for step in readings.add_sample(sample).plans[0].steps:
        if step.command:
            world.succeed(step.command.removeprefix("gossamer "), "yes\n")
    assert server.value("CONFIG", "GET", setting)[1] == after


def test_the_culprit_stays_named_while_an_answer_is_awaited(world):
    [server], readings = Replicated(world, 0).servers, Readings()
    with closing(Monitor([parse_target(str(server))])) as monitor:
        sample = monitor.poll()
        sample.nodes[0].fields.update(large_deletion(int(sample.at)))
        readings.add_sample(sample)
        server.freeze()
        for _ in range(4):
            world.sleep(3)
            [alert] = readings.add_sample(monitor.poll()).alerts
            assert (alert.kind, alert.who) == ("slow-answers", "probably DEL on big from c:9")
