"""The administration tools with several databases, archivers, host names, old servers and diverged replicas."""

import json

import pytest

from gossamer.ops.common.targets import parse_target
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.screens.node_actions import fail_over
from support.network.certificates import make_certificates
from support.servers import free_port, wait_until
from support.systems.clusters import tls_options
from support.systems.sentinels import SentinelGroup
from support.tools.manager import run_tool
from support.tools.tool_runs import Server, Stage, succeed

pytestmark = pytest.mark.processes


@pytest.fixture
def stage(tmp_path):
    with Stage(tmp_path, "gossamer") as made:
        yield made


def findings(server):
    return {
        each["kind"]: each for each in json.loads(run_tool(["doctor", str(server), "--json"])[1])["findings"]
    }


@pytest.mark.usefixtures("mainly_simulated")
def test_keys_reports_other_databases_and_changes_only_the_chosen_one(stage):
    server = stage.primary
    assert "1 more in database 3" in succeed(f"keys delete {server} k1 --yes")
    assert server.value("EXISTS", "k1") == 0 and b"db3:" in server.value("INFO")
    succeed(f"keys delete redis://{server}/3 k* --yes")
    assert run_tool(["keys", "delete", str(server), "", "--yes"])[0] == 2
    assert server.value("EXISTS", "k2") == 1 and b"db3:" not in server.value("INFO")


@pytest.mark.parametrize("kind", ["gossamer", pytest.param("redis-server-6.2", marks=pytest.mark.peers)])
@pytest.mark.usefixtures("mainly_simulated")
def test_expire_keeps_shorter_ttls_and_config_set_takes_several_directives(kind):
    with Server(kind) as server:
        for key, ttl in {"a": ["EX", 1000], "b": ["EX", 9000], "c": []}.items():
            server.value("SET", key, 1, *ttl)
        for option, ttls in (("", [1000, 5000, 5000]), ("--extend", [5000] * 3)):
            succeed(f"keys expire {server} * --in 5000s --yes {option}")
            assert [round(server.value("TTL", key), -3) for key in "abc"] == ttls
        succeed(f"config set {server} hz 11 timeout 99 --yes")
        assert succeed(f"config get {server} hz timeout") == "hz 11\ntimeout 99\n"


@pytest.mark.peers
def test_a_certificate_and_its_key_are_replaced_together(tmp_path):
    with Server("redis-server", tls_options(make_certificates(tmp_path), free_port())) as server:
        succeed(
            f"config set {server} tls-cert-file {tmp_path}/client.crt tls-key-file {tmp_path}/client.key --yes"
        )
        assert server.value("CONFIG", "GET", "tls-key-file")[1].endswith(b"client.key")


@pytest.mark.usefixtures("mainly_simulated")
def test_an_archiver_is_no_replica(stage):
    with stage.primary.client() as archiver:
        archiver.call("PSYNC", "?", -1)
        assert "[OK] 1 server" in succeed(f"config set {stage.primary} hz 11 --yes")
        found = findings(stage.primary)
        assert "down" not in found and found["persistence-off"]["severity"] == "warning"
        assert b",port=0," in stage.primary.value("INFO")


@pytest.mark.usefixtures("mainly_simulated")
def test_without_config_the_doctor_reports_what_it_cannot_check(stage):
    found = findings(stage.start("--rename-command", "CONFIG", ""))
    assert "cannot tell" in found["no-password"]["why"] and "no-config" in found


@pytest.mark.usefixtures("mainly_simulated")
def test_the_doctor_sees_a_slot_that_is_open_on_another_node(stage):
    seed = stage.cluster
    stage.members.call(1, "CLUSTER", "SETSLOT", 7, "IMPORTING", stage.members.node_id(0))
    assert findings(seed)["open-slots"]["where"] == str(stage.servers[1])


@pytest.mark.usefixtures("mainly_simulated")
def test_a_cluster_replica_is_found_by_its_announced_name(stage):
    primary, replica = stage.replicated, stage.servers[1]
    replica.value("CONFIG", "SET", "cluster-announce-hostname", "b.nodes.test")
    wait_until(lambda: b"b.nodes.test" in primary.value("CLUSTER", "NODES"), 60, "gossip")
    succeed(f"failover {primary} --to b.nodes.test:{replica.port} --yes")
    assert replica.value("ROLE")[0] == b"master"


@pytest.mark.parametrize("kind", ["gossamer", pytest.param("redis-server", marks=pytest.mark.peers)])
@pytest.mark.usefixtures("mainly_simulated")
def test_a_replica_that_could_not_apply_a_write_is_reported_and_not_promoted(stage, kind):
    stage.kind = kind
    primary = stage.primary
    broken = stage.start("--replicaof", "127.0.0.1", str(primary.port), "--rename-command", "LPUSH", "")
    stage.fill(primary, replicas=1)
    stage.fill(stage.pair, replicas=2)
    primary.value("CONFIG", "SET", "repl-diskless-sync-delay", 600)  # or a resynchronization would heal it
    primary.value("LPUSH", "list", 1)
    wait_until(lambda: b"unexpected_error_replies:1" in broken.value("INFO"), 60, "the error")
    wait_until(lambda: b"connected_slaves:2" in primary.value("INFO"), 60, "its next attempt")
    assert findings(primary)["diverged"]["where"] == str(broken)
    status, _, errors = run_tool(["failover", str(primary), "--to", str(broken), "--yes"])
    assert status == 1 and ("has diverged" if kind == "gossamer" else "has rejected") in errors
    succeed(f"failover {primary} --yes")
    assert (stage.servers[2].value("ROLE")[0], stage.servers[2].value("LLEN", "list")) == (b"master", 1)


@pytest.mark.peers
@pytest.mark.usefixtures("mainly_simulated")
def test_under_sentinel_the_monitor_pauses_writes_and_promotes_the_chosen_replica():
    with SentinelGroup(["gossamer"], quorum=1) as group:
        old, favorite, chosen = group.servers
        favorite.client().call("CONFIG", "SET", "replica-priority", 1)
        sentinel = group.sentinels[0]
        wait_until(
            lambda: len(sentinel.call("SENTINEL", "REPLICAS", "mymaster").plain()) == 2, 60, "replicas"
        )
        monitor = Monitor([parse_target(f"sentinel://127.0.0.1:{sentinel.port}")], timeout_s=60)
        fail_over(monitor, monitor.poll(), f"127.0.0.1:{chosen.port}")
        monitor.close()
        assert sentinel.primary_port() == chosen.port
        assert b"cmdstat_client|pause" in old.client().call("INFO", "commandstats").raw
        priorities = [
            each.client().call("CONFIG", "GET", "replica-priority").plain()[1] for each in (favorite, chosen)
        ]
        assert priorities == [b"1", b"100"]
