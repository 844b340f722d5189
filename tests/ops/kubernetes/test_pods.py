"""`gossamer pod` on real processes, with a loopback address for each pod. `make campaign NAME=kubernetes` has
the real thing."""

import shutil

import pytest

from gossamer.base.info import info_fields
from gossamer.ops.common.client import Connection, Refused
from gossamer.ops.common.session import Stop
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.kubernetes.config_files import sentinel_file, sentinel_state
from gossamer.ops.kubernetes.release import ReleaseError
from gossamer.ops.kubernetes.self_test import check_rules
from support.servers import start_gossamer, wait_until
from support.systems.pods import AWKWARD, SENTINELS, SERVERS
from support.timeouts import SHORTEST_PATIENT_MS


@pytest.mark.long
def test_a_group_keeps_every_write_through_a_new_password_a_handover_and_a_lost_volume(pods):
    pods.write("secret/USER_shop", "own")
    pods.configure(users={"shop": "~shop:* +get"})
    pods.start(*SERVERS, *SENTINELS)
    pods.wait_ready()
    assert pods.call(SENTINELS[0], "SENTINEL", "MASTERS", user="shop", password="own")
    with pytest.raises(Refused, match="NOPERM"):
        pods.call(SENTINELS[0], "SENTINEL", "FAILOVER", "mymaster", user="shop", password="own")
    with pods.writing() as acknowledged:
        pods.write("secret/REDISCLI_AUTH", "second")
        pods.password = "second"
        wait_until(
            lambda: all("another password" in pods.log(ip) for ip in pods.processes), 120, "the rotation"
        )
        assert not any(pods.accepts(ip, AWKWARD) for ip in pods.processes)

        first = pods.primary()
        pods.stop(first)
        assert "is the primary" in pods.log(first) and pods.primary() != first
        pods.start(first)
        pods.wait_ready()

        second = pods.primary()
        pods.stop(*SERVERS)
        for ip in SENTINELS:  # the failover would otherwise begin after two minutes
            pods.call(ip, "SENTINEL", "SET", "mymaster", "down-after-milliseconds", SHORTEST_PATIENT_MS)
        shutil.rmtree(pods.directory / f"data-{second}")
        pods.start(*SERVERS)
        pods.wait_ready()
    assert pods.primary() != second and len(acknowledged) > 10
    for ip in SERVERS:
        wait_until(lambda ip=ip: set(acknowledged) <= set(pods.call(ip, "SMEMBERS", "numbers")), 60, ip)


@pytest.mark.smoke
def test_users_and_passwords_follow_the_files_without_a_restart(pods):
    pods.topology, ip = "standalone", SERVERS[0]
    pods.configure(servers=1, sentinels=0)
    pods.start(ip)
    pods.wait_ready()
    assert pods.call(ip, "CONFIG", "GET", "maxmemory")[1] == b"1000000000"
    pods.write("secret/REDISCLI_AUTH_PREVIOUS", AWKWARD)
    pods.write("secret/REDISCLI_AUTH", "rotated-secret")
    pods.configure(servers=1, sentinels=0, users={"shop": "+ping"})
    wait_until(lambda: "the Secret has no value for USER_shop" in pods.log(ip), 60, "the complaint")
    assert pods.is_ready(ip)
    pods.write("secret/USER_shop", "third")
    wait_until(lambda: pods.accepts(ip, "third", "shop"), 60, "the user")
    assert pods.accepts(ip, "rotated-secret") and pods.accepts(ip, AWKWARD)
    (pods.directory / "secret/REDISCLI_AUTH_PREVIOUS").unlink()
    pods.configure(servers=1, sentinels=0)
    wait_until(
        lambda: not pods.accepts(ip, AWKWARD) and not pods.accepts(ip, "third", "shop"), 60, "their end"
    )
    assert "rotated-secret" not in pods.log(ip) and AWKWARD not in pods.log(ip)


@pytest.mark.processes
def test_a_user_with_a_bad_rule_or_no_password_does_not_keep_a_server_from_starting(pods):
    pods.topology, ip = "standalone", SERVERS[0]
    pods.write("secret/USER_good", "one")
    pods.write("secret/USER_bad", "two")
    pods.configure(
        servers=1, sentinels=0, users={"bad": "+gett", "keyless": "+get", "good": "~it's:* +ping +get"}
    )
    pods.start(ip)
    pods.wait_ready()
    assert pods.call(ip, "GET", "it's:1", user="good", password="one") is None
    assert not pods.accepts(ip, "two", "bad")
    wait_until(lambda: "the user bad is not updated" in pods.log(ip), 60, "the reason")


@pytest.mark.processes
def test_the_self_test_notices_rules_that_are_invalid_or_not_applied():
    with (
        start_gossamer("redis:7.2") as server,
        Connection(Address("127.0.0.1", server.port), Access(), 30) as connection,
    ):
        connection.call("ACL", "SETUSER", "shop", "on", ">one", "~shop:*", "+get", "(~x +set)")
        check_rules(connection, "shop", "~shop:* +get (~x +set)")
        for name, rules in (("shop", "~shop:* +get"), ("absent", "+get")):
            with pytest.raises(Stop, match="does not have the rules"):
                check_rules(connection, name, rules)
        with pytest.raises(ReleaseError, match="gett"):
            check_rules(connection, "shop", "+gett")
        assert connection.call("ACL", "USERS") == [b"default", b"shop"]


@pytest.mark.processes
def test_the_volume_of_a_cluster_node_is_not_used_by_another_topology(pods):
    pods.write(f"data-{SERVERS[0]}/nodes.conf", "vars currentEpoch 1\n")
    pods.start(SERVERS[0])
    assert pods.processes[SERVERS[0]].wait(60) == 1
    assert "holds a cluster node" in pods.log(SERVERS[0])


@pytest.mark.sample(1)
@pytest.mark.long
@pytest.mark.parametrize("topology", ["sentinel", "cluster"])
def test_running_servers_switch_the_durability_the_primary_first(pods, topology):
    def states():
        infos = [info_fields(pods.call(ip, "INFO", "replication").decode()) for ip in SERVERS]
        return [(info.get("quorum_is_member"), info.get("quorum_is_saved")) for info in infos]

    if topology == "cluster":
        pods.start_shard()
    else:
        pods.start(*SERVERS, *SENTINELS)
    pods.wait_ready()
    plain = {ip: (pods.directory / f"config-{ip}/server.conf").read_text() for ip in SERVERS}
    for line, state in (("\ndurability quorum", ("1", "1")), ("", (None, None))):
        for ip in reversed(SERVERS):
            pods.write(f"config-{ip}/server.conf", plain[ip] + line)
        wait_until(lambda state=state: states() == [state] * 3, 120, "the switch", pause_s=0.3)
        assert pods.call(pods.primary(), "SET", "key", line) == b"OK"


@pytest.mark.processes
def test_a_server_waits_for_the_sentinels_and_is_not_ready(pods):
    pods.start(SERVERS[0])
    wait_until(lambda: "no majority of the 3 Sentinels" in pods.log(SERVERS[0]), 60, "the reason")
    assert not pods.is_ready(SERVERS[0]) and not pods.accepts(SERVERS[0], AWKWARD)


@pytest.mark.processes
@pytest.mark.parametrize(("announced", "is_added"), [(SERVERS[1], True), ("another-release-1", False)])
def test_the_own_user_is_added_to_an_older_pod_of_this_release_only(pods, announced, is_added):
    pods.write("secret/REDISCLI_AUTH", "shared")
    arguments = [
        "--bind",
        "127.0.0.1",
        SERVERS[1],
        "--requirepass",
        "shared",
        "--replica-announce-ip",
        announced,
    ]
    with start_gossamer("redis:7.2", *arguments) as older:
        pods.port = older.port
        pods.start(SERVERS[0])
        wait_until(lambda: "no majority" in pods.log(SERVERS[0]), 60, "the negotiation")
        # A peer that answers late is skipped until the next negotiation.
        wait_until(lambda: pods.accepts(SERVERS[1], "shared", "own") == is_added, 60, "the user")


@pytest.mark.processes
def test_a_directive_that_the_pod_sets_is_refused(pods):
    pods.topology = "standalone"
    pods.write(f"config-{SERVERS[0]}/server.conf", "RequirePass mine\n")
    pods.start(SERVERS[0])
    assert pods.processes[SERVERS[0]].wait(60) == 1
    assert "`requirepass` is set by the pod" in pods.log(SERVERS[0])


def reject_configuration(pods, ip, name, line):
    """Replace a pod after a line has been added to its file in the ConfigMap."""
    wait_until(lambda: list((pods.directory / f"data-{ip}").glob(f".*-{name}")), 60, "the copy")
    path = f"config-{ip}/{name}"
    pods.write(path, f"{(pods.directory / path).read_text()}\n{line}\n")
    pods.replace(ip)
    wait_until(lambda: "that worked" in pods.log(ip), 60, "the second start")


@pytest.mark.sample(1)
@pytest.mark.processes
@pytest.mark.parametrize("line", ["maxmemory-polizy noeviction", "databases 2", "dir /tmp"])
def test_a_server_that_rejects_its_configuration_keeps_the_last_one_and_is_not_ready(pods, line):
    pods.topology, ip = "standalone", SERVERS[0]
    pods.configure(servers=1, sentinels=0, users={"shop": "~* +ping"})
    pods.write("secret/USER_shop", "secret")
    pods.start(ip)
    pods.wait_ready()
    pods.call(ip, "SET", "key", "kept")
    pods.call(ip, "COPY", "key", "key", "DB", 5)
    reject_configuration(pods, ip, "server.conf", line)
    wait_until(lambda: "not ready: the start with the new server.conf" in pods.log(ip), 60, "the reason")
    assert not pods.is_ready(ip) and pods.accepts(ip, "secret", "shop")
    assert pods.spawn(f"test --service {ip} --wait 1s", "test").wait(60) == 1
    assert "has rejected the new configuration" in pods.log("test")
    pods.write(f"config-{ip}/server.conf", f"bind {ip}\nappendonly yes\nmaxmemory-policy allkeys-lfu")
    pods.replace(ip)
    pods.wait_ready()
    assert pods.call(ip, "GET", "key") == b"kept" and b"db5:keys=1" in pods.call(ip, "INFO", "keyspace")
    assert pods.call(ip, "CONFIG", "GET", "maxmemory-policy")[1] == b"allkeys-lfu"


@pytest.mark.processes
def test_an_invalid_configuration_on_a_new_volume_ends_the_pod(pods):
    pods.topology, ip = "standalone", SERVERS[0]
    pods.configure(servers=1, sentinels=0)
    pods.write(f"config-{ip}/server.conf", "maxmemory-polizy noeviction\n")
    pods.start(ip)
    assert pods.processes[ip].wait(60) == 1
    assert "maxmemory-polizy" in pods.log(ip)


@pytest.mark.sample(1)
@pytest.mark.long
@pytest.mark.parametrize("topology", ["group", "sentinel"])
def test_an_invalid_configuration_makes_only_the_first_pod_of_the_rollout_unready(pods, topology):
    pods.topology, is_group = topology, topology == "group"
    ips, name = (SERVERS, "server.conf") if is_group else (SENTINELS, "sentinel.conf")
    pods.configure(sentinels=0 if is_group else 3)
    pods.start(*{*SERVERS, *ips})
    pods.wait_ready()
    pods.call(pods.primary(), "SET", "key", "kept")
    for ip in (ips[2], ips[0]):
        reject_configuration(pods, ip, name, "no-such-directive 1")
        wait_until(lambda: f"not ready: the start with the new {name}" in pods.log(ips[2]), 60, "the reason")
    wait_until(lambda: pods.is_ready(ips[0]), 60, "the evicted pod")
    assert not pods.is_ready(ips[2])
    assert pods.call(pods.primary(), "APPEND", "key", "!") == 5


@pytest.mark.processes
def test_a_pod_whose_server_could_not_save_stops_once_it_can(pods):
    pods.topology, ip = "standalone", SERVERS[0]
    pods.configure(servers=1, sentinels=0)
    pods.write(f"config-{ip}/server.conf", f"bind {ip}\nsave 3600 1\n")
    pods.start(ip)
    pods.wait_ready()
    pods.call(ip, "SET", "key", "kept")
    obstacle = pods.directory / f"data-{ip}/dump.rdb"
    obstacle.mkdir()
    pods.processes[ip].terminate()
    wait_until(lambda: "can't exit" in pods.log(ip), 60, "the failed shutdown")
    obstacle.rmdir()
    assert pods.processes[ip].wait(60) == 0
    pods.start(ip)
    pods.wait_ready()
    assert pods.call(ip, "GET", "key") == b"kept"


def test_a_sentinel_keeps_its_state_and_reloads_its_settings():
    previous = """sentinel monitor mymaster redis-1.nodes 6379 2
sentinel parallel-syncs mymaster 9
requirepass "old"
sentinel myid abc
sentinel leader-epoch mymaster 4
sentinel known-replica mymaster redis-0.nodes 6379
"""
    primary, state = sentinel_state(previous, "mymaster")
    assert sentinel_file("sentinel monitor mymaster PRIMARY 6379 3", primary, state).splitlines() == [
        "sentinel monitor mymaster redis-1.nodes 6379 3",
        *previous.splitlines()[3:],
    ]
