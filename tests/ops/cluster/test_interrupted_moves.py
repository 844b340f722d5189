"""A move ends with all keys readable, although its target has not heard of the owner, or one of its nodes fails."""

from unittest import mock

import pytest

from gossamer.ops.cluster.dns_lookup import Lookup
from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.common.session import Stop
from gossamer.ops.common.targets import Address
from support.servers import wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run
from support.wire import parse_info

pytestmark = pytest.mark.processes

PEERS = ["redis-server", "redis-server-7.2", "redis-server-8.8", "valkey-server", "valkey-server-9"]
KINDS = ["gossamer", *(pytest.param(peer, marks=pytest.mark.peers) for peer in PEERS)]
PEER_KINDS = KINDS[1:]  # where the tools' sweep has the same case for Gossamer
MOVED, WAITING = KEYS = [f"{{{tag_of(0)}}}moved", f"{{{tag_of(0)}}}waiting"]
FORGET_OWNER = ("CLUSTER", "DELSLOTS", 0)  # then a node is like a new one that has not heard of the slot
SOURCE, TARGET, SUCCESSOR, HEIR = range(4)  # in a cluster of two shards with one replica each


@pytest.fixture(autouse=True)
def journals(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr("gossamer.ops.cluster.view.SETTLE_S", 0.5)


def at(cluster):
    return f"127.0.0.1:{cluster.nodes[TARGET].port}"


def reshard(cluster):
    ends = ["--from", cluster.node_id(SOURCE), "--to", cluster.node_id(TARGET)]
    return run(["reshard", at(cluster), *ends, "--slots", "1", "--yes", "--no-atomic"])


def fix(cluster):
    return run(["fix", at(cluster), "--yes"])


def fix_after_writes(words):
    """Key counts cannot show that the target's successor has every moved key."""
    result = run(words)
    return run(words) if "may have lost keys" in result[2] else result


def join(cluster):
    ports = [node.port for node in cluster.nodes]
    with (
        mock.patch.object(Lookup, "addresses", return_value={Address("127.0.0.1", port) for port in ports}),
        mock.patch("gossamer.ops.cluster.joining.OPEN_FOR_S", 0.0),
    ):
        replicas = str(len(ports) // 2 - 1)
        return run(
            ["join", "--dns", "nodes.test", "--shards", "2", "--replicas", replicas, "--once", "--wait", "60"]
        )


REPAIRS = {"reshard": reshard, "fix": fix, "join": join}


def fill(cluster):
    for key in KEYS:
        assert cluster.call(SOURCE, "SET", key, key) == b"+OK\r\n"


def give_all_slots_to_source(cluster):
    release, take = (("CLUSTER", name, 8192, 16383) for name in ("DELSLOTSRANGE", "ADDSLOTSRANGE"))
    cluster.call(TARGET, *release)
    with cluster.nodes[SOURCE].client() as source:  # together, or a late packet could assign the slots again
        source.pipeline([release, take, ("CLUSTER", "BUMPEPOCH")])
    wait_until(lambda: all(b" 0-16383" in cluster.call(i, "CLUSTER", "NODES") for i in cluster.indices()), 60)
    wait_until(cluster.agrees, 60, "a cluster that serves")


def wait_for_shard_id(cluster):
    """The ID of the target's shard spreads by gossip, some time after the cluster is up."""

    def is_known(index):
        assert cluster.call(index, "CLUSTER", "SAVECONFIG") == b"+OK\r\n"
        return (cluster.nodes[index].directory / "nodes.conf").read_bytes().count(shard) == 2

    shard = cluster.nodes[TARGET].value("CLUSTER", "MYSHARDID")
    wait_until(lambda: all(map(is_known, cluster.indices())), 60, "the shard ID")


def interrupt_reshard(cluster, monkeypatch):
    """Leave the slot open, with a key on each side, and the run's journal."""

    def move_one_key(*_):
        cluster.call(TARGET, "CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(SOURCE))
        cluster.call(SOURCE, "CLUSTER", "SETSLOT", 0, "MIGRATING", cluster.node_id(TARGET))
        port = cluster.nodes[TARGET].port
        assert cluster.call(SOURCE, "MIGRATE", "127.0.0.1", port, MOVED, 0, 60_000) == b"+OK\r\n"
        raise Stop("interrupted")

    with monkeypatch.context() as patch:
        patch.setattr(Mover, "move_batch", move_one_key)
        assert "interrupted" in reshard(cluster)[1]


def assert_whole(cluster, result):
    assert result[0] == 0, result
    wait_until(lambda: run(["check", at(cluster)])[0] == 0, 60, "a cluster without problems")
    wait_until(cluster.agrees, 60, "a cluster that serves")
    replies = [node.call("MGET", *KEYS) for node in cluster.nodes]
    assert [reply.plain() for reply in replies if not reply.is_error] == [[key.encode() for key in KEYS]]


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("mainly_simulated")
def test_a_move_waits_until_its_target_has_heard_of_the_owner(kind, monkeypatch):
    def forget_first(mover, *arguments):
        assert cluster.call(TARGET, *FORGET_OWNER) == b"+OK\r\n"
        move_between(mover, *arguments)

    with ClusterOfProcesses([kind], 2) as cluster:
        fill(cluster)
        move_between = Mover.move_between
        monkeypatch.setattr(Mover, "move_between", forget_first)
        assert_whole(cluster, reshard(cluster))


@pytest.mark.sample(3)
@pytest.mark.parametrize("repair", REPAIRS)
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("mainly_simulated")
def test_a_move_is_finished_although_its_target_knows_no_owner(kind, repair, monkeypatch):
    with ClusterOfProcesses([kind], 2) as cluster:
        fill(cluster)
        interrupt_reshard(cluster, monkeypatch)
        with cluster.nodes[TARGET].client() as target:  # together, so that no gossip comes between them
            importing = ("CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(SOURCE))
            assert not any(reply.is_error for reply in target.pipeline([FORGET_OWNER, importing]))
        assert_whole(cluster, REPAIRS[repair](cluster))


@pytest.mark.sample(3)
@pytest.mark.parametrize("repair", REPAIRS)
@pytest.mark.parametrize("kind", PEER_KINDS)
def test_a_move_is_finished_after_a_failover_of_its_source(kind, repair, monkeypatch):
    def is_replaced():
        return all(
            cluster.call(i, "CLUSTER", "REPLICAS", successor).startswith(b"*1") for i in cluster.indices()
        )

    with ClusterOfProcesses([kind], 2, 1, ["--repl-diskless-sync-delay", "0"]) as cluster:
        fill(cluster)
        interrupt_reshard(cluster, monkeypatch)
        successor = cluster.node_id(SUCCESSOR)
        wait_until(
            lambda: cluster.nodes[SUCCESSOR].value("KEYS", "*") == [WAITING.encode()], 60, "the replica"
        )
        # TAKEOVER, because Redis gives up any other manual failover that a busy machine delays by 5 s.
        assert cluster.call(SUCCESSOR, "CLUSTER", "FAILOVER", "TAKEOVER") == b"+OK\r\n"
        wait_until(is_replaced, 60, "the failover")
        result = REPAIRS[repair](cluster)
        has_failed = "valkey" not in kind
        assert result[0] == int(has_failed), result
        assert_whole(cluster, REPAIRS[repair](cluster) if has_failed else result)
        assert ("1 key of slots 0 was hidden" in result[2]) == ("valkey" not in kind), result


@pytest.mark.sample(3)
@pytest.mark.parametrize("state", ["replaced", "not replaced", "without slots"])
@pytest.mark.parametrize("kind", PEER_KINDS)
def test_the_keys_that_had_moved_to_a_dead_target_are_collected_from_its_replica(kind, state, monkeypatch):
    def has_caught_up():
        infos = [parse_info(cluster.nodes[index].value("INFO", "replication")) for index in (TARGET, heir)]
        return infos[0]["master_repl_offset"] == infos[1]["slave_repl_offset"]

    def everywhere(*words):
        return [cluster.call(index, *words) for index in cluster.indices() if index != TARGET]

    options = ["--repl-diskless-sync-delay", "0", "--cluster-allow-replica-migration", "no"]
    with ClusterOfProcesses([kind], 2, 1, options) as cluster:
        heir, dead, source = HEIR, cluster.node_id(TARGET), f"127.0.0.1:{cluster.nodes[SOURCE].port}"
        if "valkey" in kind:
            wait_for_shard_id(cluster)
        if state == "without slots":
            give_all_slots_to_source(cluster)
        fill(cluster)
        interrupt_reshard(cluster, monkeypatch)
        wait_until(has_caught_up, 60, "the replica")
        cluster.nodes[TARGET].crash()
        if state == "replaced":
            assert cluster.call(heir, "CLUSTER", "FAILOVER", "TAKEOVER") == b"+OK\r\n"
            wait_until(
                lambda: all(nodes.count(b"slave") == 1 for nodes in everywhere("CLUSTER", "NODES")), 60
            )
        if f"->-{dead}".encode() in cluster.call(
            SOURCE, "CLUSTER", "NODES"
        ):  # Redis does not follow a failover
            assert run(["forget", source, dead])[0] == 1 and run(["del-node", source, dead])[0] == 1
        if state != "replaced":
            assert run(["fix", source], "no\n")[0] == 1
        assert b"[0->-" in cluster.call(SOURCE, "CLUSTER", "NODES")
        planned = run(["fix", source, "--dry-run"])
        result = run(["fix", source, "--yes"])
        assert planned[0] == result[0], (planned, result)
        if "valkey" in kind:
            assert result[0] == 1 and "Before it restarts" in result[1] + result[2], result
            assert run(["forget", source, dead, "--yes"])[0] == 0
            result = run(["fix", source, "--yes"])
        assert result[0] == 0, result
        values = b"*2\r\n" + b"".join(b"$%d\r\n%b\r\n" % (len(key), key.encode()) for key in KEYS)
        wait_until(lambda: values in everywhere("MGET", *KEYS), 60, "both keys at the owner")


@pytest.mark.sample(2)
@pytest.mark.parametrize("has_slots", [False, True])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("mainly_simulated")
def test_the_keys_on_a_dead_target_without_a_replica_are_given_up_only_on_request(
    kind, has_slots, monkeypatch
):
    with ClusterOfProcesses([kind], 2, 0, ["--cluster-allow-replica-migration", "no"]) as cluster:
        source = f"127.0.0.1:{cluster.nodes[SOURCE].port}"
        if not has_slots:
            give_all_slots_to_source(cluster)
        fill(cluster)
        interrupt_reshard(cluster, monkeypatch)
        cluster.nodes[TARGET].crash()
        status, output, errors = run(["fix", source, "--yes"])
        assert status == 1 and "fix-with-unreachable" in output + errors, output + errors
        assert b"[0->-" in cluster.call(SOURCE, "CLUSTER", "NODES")
        result = run(["fix", source, "--yes", "--fix-with-unreachable-primaries"])
        assert result[0] == 0, result
        assert cluster.nodes[SOURCE].call("MGET", *KEYS).plain() == [None, WAITING.encode()]


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", KINDS[2:4])  # Redis 7.0 has no shard IDs; for Valkey, see below
def test_a_target_that_was_replaced_before_any_key_moved_needs_no_flag(kind):
    with ClusterOfProcesses([kind], 2, 1, ["--repl-diskless-sync-delay", "0"]) as cluster:
        heir, source = HEIR, f"127.0.0.1:{cluster.nodes[SOURCE].port}"
        wait_for_shard_id(cluster)
        fill(cluster)
        cluster.call(TARGET, "CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(SOURCE))
        cluster.call(SOURCE, "CLUSTER", "SETSLOT", 0, "MIGRATING", cluster.node_id(TARGET))
        cluster.nodes[TARGET].crash()
        assert cluster.call(heir, "CLUSTER", "FAILOVER", "TAKEOVER") == b"+OK\r\n"
        wait_until(
            lambda: all(
                cluster.call(i, "CLUSTER", "NODES").count(b"slave") == 1 for i in (SOURCE, SUCCESSOR)
            ),
            60,
        )
        result = run(["fix", source, "--yes"])
        assert result[0] == 0, result
        assert sorted(key for i in (SOURCE, heir) for key in cluster.nodes[i].value("KEYS", "*")) == [
            key.encode() for key in KEYS
        ]


@pytest.mark.sample(2)
@pytest.mark.peers
@pytest.mark.parametrize("repair", ["fix", "join", "fix without SHARDS", "fix as advised"])
@pytest.mark.parametrize("kind", ["valkey-server", "valkey-server-9"])
def test_a_move_stays_open_until_the_replaced_valkey_target_has_returned(kind, repair, monkeypatch):
    """If the source gave the slot up, that node would take it with a new epoch, and outrank its successor."""
    with ClusterOfProcesses([kind], 2, 1, ["--repl-diskless-sync-delay", "0"]) as cluster:
        old, heir = cluster.nodes[TARGET], cluster.nodes[HEIR]
        wait_for_shard_id(cluster)
        fill(cluster)
        interrupt_reshard(cluster, monkeypatch)
        wait_until(lambda: heir.value("DBSIZE") == 1, 60, "the replica")
        old.value("CLUSTER", "SAVECONFIG")
        old.crash()
        assert heir.value("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        moving = f"[0->-{cluster.node_id(HEIR)}]".encode()
        wait_until(lambda: moving in cluster.call(SOURCE, "CLUSTER", "NODES"), 60, "the source")
        wait_until(lambda: heir.value("SET", "a", "after the failover") == b"OK", 60, "a write")
        source = f"127.0.0.1:{cluster.nodes[SOURCE].port}"
        if repair == "fix without SHARDS":
            assert heir.value("ACL", "SETUSER", "default", "-cluster|shards") == b"OK"
        words = {
            "fix": ["fix", source, "--yes"],
            "join": ["join", "--dns", source, "--shards", "2", "--replicas", "1", "--once", "--wait", "2"],
        }
        monkeypatch.setattr("gossamer.ops.cluster.joining.OPEN_FOR_S", 0.0)
        status, output, errors = run(words[repair.split()[0]])
        assert status == 1 and ("Waiting" if repair == "join" else "cluster forget") in output + errors, (
            output + errors
        )
        assert moving in cluster.call(SOURCE, "CLUSTER", "NODES")
        if repair == "fix as advised":
            advised = output.partition("`gossamer cluster forget ")[2].partition("`")[0].split()
            assert (result := run(["forget", *advised, "--yes"]))[0] == 0, result
            assert (result := fix_after_writes(words["fix"]))[0] == 0, result
            assert heir.value("EXISTS", *KEYS) == len(KEYS)
        else:
            old.start()
            wait_until(cluster.agrees, 60, "the old target as a replica")
            assert_whole(cluster, fix_after_writes(["fix", at(cluster), "--yes"]))
        assert heir.value("GET", "a") == b"after the failover"


@pytest.mark.usefixtures("mainly_simulated")
def test_slots_that_stay_open_do_not_keep_fix_from_promoting_a_replica(monkeypatch):
    with ClusterOfProcesses(["gossamer"], 2, 1, ["--cluster-allow-replica-migration", "no"]) as cluster:
        successor = cluster.nodes[SUCCESSOR]
        source, heir = f"127.0.0.1:{cluster.nodes[SOURCE].port}", cluster.nodes[HEIR]
        assert successor.value("CLUSTER", "RESET", "SOFT") == b"OK"  # now an empty primary without a replica
        cluster.greet(SUCCESSOR, [SOURCE, TARGET, HEIR])
        opening = ("CLUSTER", "SETSLOT", 0, "MIGRATING", cluster.node_id(SUCCESSOR))
        wait_until(lambda: cluster.call(SOURCE, *opening) == b"+OK\r\n", 60, "the new primary")
        assert cluster.nodes[TARGET].value("SET", "a", "kept") == b"OK"
        wait_until(lambda: heir.value("DBSIZE") == 1, 60, "the replica")
        successor.crash()
        cluster.nodes[TARGET].crash()
        for options in (["--dry-run"], []):
            status, output, errors = run(["fix", source, "--yes", *options])
            assert status == 1 and "Slots 0 stay open" in output + errors, output + errors
            assert "Promoting" in output and "dangerous" not in output + errors
        wait_until(lambda: heir.value("GET", "a") == b"kept", 60, "the promoted replica")
        assert b"[0->-" in cluster.call(SOURCE, "CLUSTER", "NODES")


def crash_target(cluster):
    cluster.nodes[TARGET].value("CLUSTER", "SAVECONFIG")
    cluster.nodes[TARGET].crash()
    cluster.nodes[TARGET].start()
    wait_until(cluster.agrees, 60, "the restarted target")
    wait_until(
        lambda: all(b"disconnected" not in cluster.call(i, "CLUSTER", "NODES") for i in cluster.indices()), 60
    )


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.usefixtures("mainly_simulated")
def test_a_resumed_move_reports_the_keys_that_its_target_lost_in_a_crash(kind, monkeypatch, tmp_path):
    with ClusterOfProcesses([kind], 2) as cluster:
        fill(cluster)
        interrupt_reshard(cluster, monkeypatch)
        crash_target(cluster)
        status, output, errors = reshard(cluster)
        assert cluster.nodes[TARGET].value("MGET", *KEYS) == [None, WAITING.encode()]
        assert status == 1 and "slots 0 have 1 key fewer" in errors, output + errors
        assert reshard(cluster)[0] == 0
        assert b" 1-8191" in cluster.call(SOURCE, "CLUSTER", "NODES") and not list(
            tmp_path.rglob("reshard-*")
        )


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", PEER_KINDS)
def test_the_keys_of_a_finished_move_survive_a_crash_of_a_target_with_snapshots(kind):
    with ClusterOfProcesses([kind], 2) as cluster:
        fill(cluster)
        cluster.nodes[TARGET].value("CONFIG", "SET", "save", "3600 1")
        result = reshard(cluster)
        crash_target(cluster)
        assert_whole(cluster, result)
