"""`gossamer cluster fix` and `del-node` change nothing while a slot is being decided, or a key would be lost."""

import pytest

import gossamer
from gossamer.ops.cluster.fix import Fixer
from gossamer.ops.cluster.key_mover import KEPT_FILE
from gossamer.ops.cluster.plan import journal_directory
from support.tools.manager import run

KEY, STRAY = "{06S}a", "{06S}b"  # in slot 0, which the first node owns


@pytest.fixture(autouse=True)
def state_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def fix(node):
    status, output, errors = run(["fix", f"127.0.0.1:{node.port}", "--yes"])
    return status, output + errors


def keys_of(node):
    return node.execute("CLUSTER", "GETKEYSINSLOT", 0, 10)


def test_the_slot_of_a_handover_is_not_given_away():
    with gossamer.Cluster(
        3, 0, real_time=False, seed=1, compat="valkey:9.1", cluster_node_timeout=600_000
    ) as cluster:
        cluster.open_ports()
        source, target, _ = cluster.nodes
        source.execute("SET", KEY, "kept")
        source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.node_id)
        cluster.wait_for(lambda: b"cluster_slots_fenced:1" in source.execute("CLUSTER", "INFO"))
        target.kill()
        status, output = fix(source)
        assert status == 1 and "handover is in progress" in output, output
        assert keys_of(source) == [KEY.encode()]
        assert b"cluster_slots_fenced:1" in source.execute("CLUSTER", "INFO")


def test_key_counts_from_before_a_failover_are_not_used(monkeypatch):
    with gossamer.Cluster(3, 1, cluster_node_timeout=600_000) as cluster:
        cluster.open_ports()
        owner, holder, _ = cluster.primaries
        [successor] = [each for each in cluster.replicas if each.execute("ROLE")[2] == owner.port]
        owner.execute("SET", KEY, "kept")
        write_stray(holder, owner, STRAY, "moved")
        cluster.wait_for(lambda: keys_of(successor))
        count = Fixer.count

        def count_then_fail_over(*arguments):
            found = count(*arguments)
            if not successor.is_primary:
                successor.execute("CLUSTER", "FAILOVER", "TAKEOVER")
                cluster.wait_for(lambda: not owner.is_primary)
            return found

        monkeypatch.setattr(Fixer, "count", count_then_fail_over)
        status, output = fix(holder)
        assert status == 1 and "has failed over meanwhile" in output, output
        assert (keys_of(successor), keys_of(holder)) == ([KEY.encode()], [STRAY.encode()])
        status, output = fix(holder)
        assert status == 1 and "has replaced the source" in output, output
        assert successor.execute("MGET", KEY, STRAY) == [b"kept", b"moved"]


def write_stray(holder, owner, key, value):
    holder.execute("CLUSTER", "SETSLOT", 0, "IMPORTING", owner.node_id)
    with holder.client(single_connection_client=True) as client:
        client.execute_command("ASKING")
        client.set(key, value)


def test_a_second_value_of_a_key_stays_if_it_cannot_be_saved(tmp_path):
    with gossamer.Cluster(3, 0, cluster_node_timeout=600_000) as cluster:
        cluster.open_ports()
        owner, holder, _ = cluster.nodes
        owner.execute("SET", KEY, "served")
        write_stray(holder, owner, KEY, "stray")
        (journal_directory("") / KEPT_FILE).mkdir(parents=True)
        status, output = fix(owner)
        assert status == 1 and "cannot be kept" in output, output
        assert owner.execute("GET", KEY) == b"served" and keys_of(holder) == [KEY.encode()]


def test_a_node_with_stray_keys_is_not_removed():
    with gossamer.Cluster(3, 0, real_time=False, seed=1, cluster_node_timeout=600_000) as cluster:
        cluster.open_ports()
        owner, _, holder = cluster.nodes
        write_stray(holder, owner, STRAY, "only here")
        holder.execute("CLUSTER", "SETSLOT", 0, "STABLE")
        slots = cluster.slots_of(2)
        for node in reversed(cluster.nodes):
            node.execute("CLUSTER", "DELSLOTSRANGE", slots[0], slots[-1])
        status, output, errors = run(["del-node", f"127.0.0.1:{owner.port}", holder.node_id])
        assert status == 1 and "still has keys" in output + errors, output + errors
        assert keys_of(holder) == [STRAY.encode()]
        assert holder.node_id.encode() in owner.execute("CLUSTER", "NODES")
