"""`gossamer cluster fix` after a shard is lost names the slots without data, and how to restore only those."""

import re
import shlex
from unittest import mock

import pytest

from gossamer.base.crc16 import key_slot
from gossamer.ops.cluster.fix import SLOTS_SHOWN, Fixer
from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.common.session import Stop
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import at, data, do, fails, succeeds
from support.tools.manager import run, run_json

FIX = ("--fix-with-unreachable-primaries", "--yes")
KEYS = [b"key:%d" % number for number in range(60)]
LOST = range(10922, 16384)  # the slots of the third shard, whose config epoch is the highest
SYNC_AT_ONCE = ["--repl-diskless-sync-delay", "0"]


@pytest.fixture(autouse=True)
def journals(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "gossamer"


def shard_of(key):
    return (key_slot(key) >= 5461) + (key_slot(key) in LOST)


def fill(cluster):
    for key in KEYS:
        do(cluster.nodes[shard_of(key)], ["SET", key, "old"])


def lose_third_shard(cluster):
    """Returns the other nodes, the primaries first."""
    lost = cluster.nodes[2::3]
    others = [node for node in cluster.nodes if node not in lost]
    for node in lost:
        node.crash()
    for node in others:
        wait_until(lambda node=node: do(node, "CLUSTER NODES").count(b"disconnected") >= len(lost))
    return others


def restore_commands(output):
    return [shlex.split(line)[1:] for line in re.findall(r"^ +(gossamer restore .*)", output, re.MULTILINE)]


@pytest.mark.peers
@pytest.mark.slow
@pytest.mark.timing
@pytest.mark.parametrize("kind", ["valkey-server-9", "redis-server-8.8"])
def test_the_printed_command_restores_the_lost_slots_and_changes_no_other(kind, tmp_path, journals):
    with ClusterOfProcesses([kind], 3, 1, SYNC_AT_ONCE) as cluster:
        fill(cluster)
        succeeds("backup", cluster.nodes[0], tmp_path / "store")
        deleted = [key for key in KEYS[:30] if shard_of(key) < 2]
        for key in deleted:
            do(cluster.nodes[shard_of(key)], ["DEL", key])
        nodes = lose_third_shard(cluster)
        for node in nodes:
            wait_until(lambda node=node: b"cluster_state:fail" in do(node, "CLUSTER INFO"))
        status, plan, _ = run_json("cluster fix", [at(nodes[0]), *FIX, "--dry-run"])
        assert status == 0 and not list(journals.glob("*.json"))

        status, output, errors = run(["fix", at(nodes[0]), *FIX])
        assert status == 0 and "Slots 10922-16383 were covered without data" in output, output + errors
        assert plan["slots_without_data"] == [[10922, 16383]]
        for node in nodes:
            assert b"cluster_state:ok" in do(node, "CLUSTER INFO")
        rewritten = next(key for key in KEYS if shard_of(key) == 2)
        assert b"+OK\r\n" in [node.call("SET", rewritten, "new").raw for node in nodes[:2]]

        [command] = restore_commands(output)
        assert command == ["restore", "STORE", at(nodes[0]), "--slots", "10922-16383"]
        output = fails(*(tmp_path / "store" if word == "STORE" else word for word in command))
        assert "1 in conflict" in output
        wanted = {key: b"old" for key in KEYS if key not in deleted} | {rewritten: b"new"}
        assert {key: value for (_, key), (value, _) in data(*nodes[:2]).items()} == wanted
        assert run_json("cluster fix", [at(nodes[0])])[1]["slots_without_data"] == []


@pytest.mark.peers
@pytest.mark.slow
def test_the_slots_of_a_promoted_replica_that_has_restarted_empty_are_named():
    with ClusterOfProcesses(["redis-server-8.8"], 3, 1, [*SYNC_AT_ONCE, "--save", ""]) as cluster:
        first, *_ = lose_third_shard(cluster)
        replica = cluster.nodes[5]
        (replica.directory / "dump.rdb").unlink(missing_ok=True)
        replica.start()
        wait_until(lambda: do(first, "CLUSTER NODES").count(b"disconnected") == 1)
        status, document, errors = run_json("cluster fix", [at(first), *FIX])
        assert (status, document["slots_without_data"]) == (0, [[10922, 16383]]), errors
        assert replica.info("replication")["role"] == "master"


@pytest.mark.peers
@pytest.mark.slow
def test_restore_and_backup_work_before_the_lost_primary_is_flagged(tmp_path):
    with ClusterOfProcesses(["valkey-server-9"]) as cluster:
        fill(cluster)
        before = data(*cluster.nodes)
        succeeds("backup", cluster.nodes[0], tmp_path / "store")
        nodes = lose_third_shard(cluster)
        [command] = restore_commands(succeeds("cluster", "fix", nodes[0], *FIX))
        succeeds(*(tmp_path / "store" if word == "STORE" else word for word in command))
        assert data(*nodes) == before
        assert f"{len(KEYS)} keys" in succeeds("backup", nodes[0], tmp_path / "later")


def fix_that_fails_after_one_claim(node):
    claim, claims = Fixer.claim_slots, []

    def claim_once(*arguments):
        if claims:
            raise Stop("[ERR] interrupted")
        claims.append(claim(*arguments))

    with mock.patch.object(Fixer, "claim_slots", claim_once):
        status, output, _ = run(["fix", at(node), *FIX])
    assert status == 1 and "are being covered without data" in output, output
    return output


@pytest.mark.processes
@pytest.mark.slow
def test_a_repeated_run_names_all_slots_and_sets_apart_those_with_surviving_keys(journals):
    with ClusterOfProcesses(["gossamer"]) as cluster:
        moved = next(key for key in KEYS if shard_of(key) == 2)
        slot = key_slot(moved)
        importing = ["CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(2)]
        do(cluster.nodes[1], importing, "ASKING", ["SET", moved, "moved"])
        first, second = lose_third_shard(cluster)
        fix_that_fails_after_one_claim(first)
        status, document, errors = run_json("cluster fix", [at(second), *FIX])
        assert status == 0, errors
        assert document["slots_without_data"] == [[10922, slot - 1], [slot + 1, 16383]]
        assert document["slots_with_partial_data"] == [[slot, slot]]
        assert do(second, ["GET", moved]) == b"moved" and not list(journals.glob("*.json"))


@pytest.mark.peers
@pytest.mark.slow
def test_slots_that_a_returned_primary_has_kept_are_not_named():
    with ClusterOfProcesses(["redis-server-8.8"]) as cluster:
        first, _ = lose_third_shard(cluster)
        fix_that_fails_after_one_claim(first)
        cluster.nodes[2].start()
        wait_until(lambda: run(["check", at(first)])[0] == 0, 30)
        own_line = re.search(rb".*myself.*", do(cluster.nodes[2], "CLUSTER NODES"))[0]
        [kept] = own_line.split()[8:]
        document = run_json("cluster fix", [at(first)])[1]
        assert (kept, document["slots_without_data"]) == (b"13653-16383", [[10922, 13652]])


@pytest.mark.peers
@pytest.mark.slow
def test_valkey_primaries_with_replicas_take_a_large_batch_of_slots():
    """With a latency limit, a batch has more SETSLOT commands than Valkey reads at once."""
    with ClusterOfProcesses(["valkey-server-9"], 3, 1, SYNC_AT_ONCE) as cluster:
        fill(cluster)
        before = data(*cluster.nodes[:3])
        ends = ["--from", cluster.node_id(0), "--to", cluster.node_id(1)]
        status, output, errors = run(
            ["reshard", at(cluster.nodes[0]), *ends, "--slots", "600", "--max-latency", "50", "--yes"]
        )
        assert status == 0, output + errors
        assert b" 600-5460" in do(cluster.nodes[2], "CLUSTER NODES") and data(*cluster.nodes[:3]) == before


@pytest.mark.peers
@pytest.mark.slow
def test_slots_that_were_claimed_without_a_new_epoch_get_one_on_request():
    """The `fix` of release 0.8.0 ended after ADDSLOTS, so the replicas kept the dead owner."""
    with ClusterOfProcesses(["valkey-server-9"], 3, 1, SYNC_AT_ONCE) as cluster:
        nodes = lose_third_shard(cluster)
        for primary in nodes[:2]:
            do(primary, "CLUSTER DELSLOTSRANGE 10922 16383")
        do(nodes[0], "CLUSTER ADDSLOTSRANGE 10922 16383")
        key = next(key for key in KEYS if shard_of(key) == 2)
        wait_until(lambda: not nodes[0].call("SET", key, "new").is_error)

        status, output, errors = run(["fix", at(nodes[0]), "--yes"])
        assert status == 1 and "--cluster-fix-with-unreachable-" in output + errors
        assert cluster.cluster_info(0)["cluster_my_epoch"] == "1"

        status, document, errors = run_json("cluster fix", [at(nodes[0]), *FIX])
        assert (status, document["slots_without_data"]) == (0, [[10922, 16383]]), errors
        wait_until(lambda: do(nodes[2], "DBSIZE"))
        assert do(nodes[2], "READONLY", ["GET", key]) == b"new"


@pytest.mark.peers
@pytest.mark.slow
def test_a_lone_empty_node_is_told_how_to_join_a_cluster_instead():
    with ClusterOfProcesses(["valkey-server-9"], 1) as cluster:
        with ServerProcess("valkey-server-9", ["--cluster-enabled", "yes"]) as lone:
            status, output, _ = run(["fix", at(lone)], "yes\n")
            assert status == 0 and "a cluster of its own?" in output and not restore_commands(output)
            assert b" 0-16383" in do(lone, "CLUSTER NODES")
            do(lone, "CLUSTER RESET")
            command = shlex.split(re.search(r"gossamer (cluster add-node .*)", output)[1])
            succeeds(*(cluster.nodes[0] if word == "HOST:PORT" else word for word in command))
            wait_until(lambda: lone.call("GET", "k").raw.endswith(b":%d\r\n" % cluster.nodes[0].port))


@pytest.mark.peers
@pytest.mark.slow
def test_many_interrupted_moves_are_finished_in_batches():
    """One by one, a Valkey cluster with replicas closed only a few slots a second."""
    with ClusterOfProcesses(["valkey-server-9"], 2) as cluster:
        source, target = cluster.nodes
        keys = [key for number in range(20_000) if key_slot(key := b"key:%d" % number) < 40]
        do(source, *(["SET", key, key] for key in keys))
        before = data(source)
        do(target, *(f"CLUSTER SETSLOT {slot} IMPORTING {cluster.node_id(0)}" for slot in range(40)))
        do(source, *(f"CLUSTER SETSLOT {slot} MIGRATING {cluster.node_id(1)}" for slot in range(40)))
        do(source, *(["MIGRATE", "127.0.0.1", target.port, key, 0, 60_000] for key in keys[::2]))
        with mock.patch.object(Mover, "move_batch", autospec=True, side_effect=Mover.move_batch) as batches:
            succeeds("cluster", "fix", source, "--yes")
        assert (data(source), data(target)) == ({}, before) and b"[" not in do(source, "CLUSTER NODES")
        assert batches.call_count == SLOTS_SHOWN + 1
