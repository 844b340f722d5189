"""Sentinels and clusters of mixed implementations promote replicas that have the data, and only those."""

import contextlib
import time

import pytest

from interop.writes import fill
from support.servers import CURRENT_PEERS, NO_MODULES, ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.replicas import catch_up, data_of
from support.systems.sentinels import NAME, SentinelGroup

pytestmark = pytest.mark.peers
VECTOR = ("VADD", "vectors", "VALUES", 2, 1, 2, "a")


@pytest.fixture
def no_modules(monkeypatch):
    """Gossamer then cannot apply VECTOR, and diverges."""
    command_line = ServerProcess.command_line
    monkeypatch.setattr(
        ServerProcess,
        "command_line",
        lambda self: [*command_line(self), *NO_MODULES * (self.kind == "gossamer")],
    )


@pytest.mark.timing
@pytest.mark.parametrize("compat", CURRENT_PEERS)
def test_mixed_sentinels_fail_over_to_gossamer_and_back(compat):
    kind = CURRENT_PEERS[compat]
    with SentinelGroup([kind, "gossamer", kind], [kind, "gossamer"], down_after_ms=2500) as group:
        group.wait_ready()
        fill(group.servers[0], compat != "redis:7.2", compat == "redis:8.8")
        wanted = data_of(group.servers[0])
        for old, new in (group.servers, group.servers[::-1]):
            with old.client() as client:
                catch_up(client)
            old.crash()
            assert group.wait_switch(old.port, timeout_s=90) == new.port
            assert data_of(new) == wanted
            old.arguments += ["--replicaof", "127.0.0.1", str(new.port)]
            old.start()
            group.wait_following(new.port)


@pytest.mark.timing
def test_no_sentinel_promotes_a_diverged_replica(no_modules):
    kinds = ["gossamer", "redis-server-8.8", "valkey-server-9"]
    with SentinelGroup(kinds, ["redis-server-8.8", "gossamer"], down_after_ms=5000) as group:
        primary, replica = group.servers
        group.wait_ready()
        with primary.client() as client:
            client.call("SET", "k", "v")
            catch_up(client)
            client.call(*VECTOR)
            assert client.call("WAIT", 1, 500).value == 0
        wait_until(lambda: b"vectorset" in replica.call("INFO").raw, 60, "the refused snapshot")
        for each in group.sentinels:
            wait_until(
                lambda each=each: each.states("SENTINEL", "REPLICAS", NAME)[0]["slave-priority"] == "0", 60
            )
            assert each.call("SENTINEL", "FAILOVER", NAME).raw.startswith(b"-NOGOOD")
        assert replica.call("GET", "k").value == b"v"
        primary.call("RENAME", "k", "vectors")
        wait_until(lambda: replica.call("GET", "vectors").value == b"v", 90, "the recovery")


@pytest.mark.parametrize("kind", ["gossamer", "redis-server-8.8"])
def test_no_sentinel_promotes_a_replica_that_never_synchronized_unless_its_priority_is_changed(kind):
    with SentinelGroup([], ["gossamer"], server_arguments=["--repl-diskless-sync-delay", "3600"]) as group:
        (primary,) = group.servers
        primary.call("SET", "k", "v")
        replica = group.add_server("gossamer")
        primary.wait_for_info(connected_slaves=1)
        sentinel = group.add_sentinel(kind, [f"sentinel monitor {NAME} 127.0.0.1 {primary.port} 1"])

        def wait_for_priority(priority):
            def is_known():
                states = sentinel.states("SENTINEL", "REPLICAS", NAME)
                return states and states[0]["runid"] and states[0]["slave-priority"] == priority

            wait_until(is_known, 60)

        wait_for_priority("0")
        assert sentinel.call("SENTINEL", "FAILOVER", NAME).raw.startswith(b"-NOGOOD")
        primary.crash()
        replica.call("CONFIG", "SET", "replica-priority", 100)  # as a configuration manager repeats it
        assert replica.info()["slave_priority"] == "0"
        replica.call("CONFIG", "SET", "replica-priority", 99)
        wait_for_priority("99")
        assert sentinel.call("SENTINEL", "FAILOVER", NAME).value == b"OK"
        replica.wait_for_info(role="master")


@contextlib.contextmanager
def shard(*kinds):
    arguments = ["--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0"]
    with contextlib.ExitStack() as stack:
        primary, replica = [stack.enter_context(ServerProcess(kind, arguments)) for kind in kinds]
        primary.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        replica.call("CLUSTER", "MEET", "127.0.0.1", primary.port)
        primary_id = primary.call("CLUSTER", "MYID").value
        wait_until(lambda: not replica.call("CLUSTER", "REPLICATE", primary_id).is_error, 60)
        wait_until(lambda: b"master_link_status:up" in replica.call("INFO").raw, 60)
        wait_until(lambda: not primary.call("SET", "kept", 1).is_error, 60)
        yield primary, replica


@pytest.mark.parametrize("from_gossamer", [False, True])
@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server-9"])
def test_the_writes_of_cluster_mode_replicate(kind, from_gossamer):
    with (
        shard(*(("gossamer", kind) if from_gossamer else (kind, "gossamer"))) as (primary, replica),
        primary.client() as client,
    ):
        client.pipeline([("SET", "SYNC", 1), ("SET", "ASYNC", 1)])
        for mode in ("SYNC", "ASYNC"):
            slot = client.call("CLUSTER", "KEYSLOT", mode).value
            if kind.startswith("valkey"):
                assert client.call("CLUSTER", "FLUSHSLOT", slot, mode).value == b"OK"
            else:
                client.call("CLUSTER", "DELSLOTS", slot)
                assert client.call("TRIMSLOTS", "RANGES", 1, slot, slot).value == b"OK"
        wait_until(lambda: replica.call("DBSIZE").value == primary.call("DBSIZE").value == 1, 60)
        assert "CRITICAL" not in replica.log_tail()


def test_a_diverged_cluster_replica_starts_no_election(no_modules):
    with shard("redis-server-8.8", "gossamer") as (primary, replica):
        primary.call(*VECTOR)
        wait_until(lambda: b"replica_diverged:1" in replica.call("INFO").raw, 60)
        assert b"diverged" in replica.call("CLUSTER", "FAILOVER", "FORCE").raw


@pytest.mark.timing
def test_an_election_skips_a_diverged_replica_that_has_restarted(no_modules):
    kinds = ["redis-server-8.8"] * 3 + ["gossamer"] + ["redis-server-8.8"] * 2
    arguments = ["--cluster-replica-validity-factor", "0", "--repl-diskless-sync-delay", "0"]
    with ClusterOfProcesses(kinds, 3, 1, [*arguments, "--cluster-node-timeout", "5000"]) as cluster:
        primary, replica = cluster.nodes[0], cluster.nodes[3]
        wait_until(lambda: b"master_link_status:up" in replica.call("INFO").raw, 60)
        assert not primary.call("VADD", "b", *VECTOR[2:]).is_error
        wait_until(lambda: b"replica_diverged:1" in replica.call("INFO").raw, 60)
        replica.crash()
        primary.crash()
        replica.start()
        wait_until(lambda: b"master,fail " in replica.call("CLUSTER", "NODES").raw, 60, pause_s=0.2)
        time.sleep(3)  # an eligible replica asks for votes within a second
        assert b"auth-req_sent" not in replica.call("CLUSTER", "INFO").raw
        assert replica.call("ROLE").plain()[0] == b"slave"

        # The recorded fault is all that holds it back.
        replica.crash()
        (replica.directory / "dump.rdb.diverged").unlink()
        replica.start()
        wait_until(lambda: replica.call("ROLE").plain()[0] == b"master", 60, pause_s=0.2)


@pytest.mark.timing
def test_an_outdated_primary_stays_closed_while_redis_reuses_its_last_election():
    arguments = ["--cluster-node-timeout", "60000"]
    with ClusterOfProcesses(["gossamer", "redis-server-8.8"], 1, 1, arguments) as cluster:
        primary, replica = cluster.nodes
        for new, old in ((replica, primary), (primary, replica)):
            new.value("CLUSTER", "FAILOVER")
            wait_until(lambda old=old: b"master_link_status:up" in old.call("INFO").raw)
            wait_until(cluster.agrees)
        primary.value("SAVE")
        with primary.client() as client:
            wait_until(lambda: client.call("SET", "key", "new").value == b"OK")
            catch_up(client)
        primary.crash()
        primary.start()
        wait_until(lambda: replica.log.read_text().count("Failover election won") > 1)
        wait_until(lambda: b"role:slave" in replica.call("INFO").raw)
        assert "going on without it" not in primary.log.read_text()
        wait_until(lambda: replica.call("CLUSTER", "FAILOVER", "TAKEOVER").value == b"OK")
        wait_until(lambda: b"role:slave" in primary.call("INFO").raw)
        wait_until(lambda: replica.call("GET", "key").value == b"new")
