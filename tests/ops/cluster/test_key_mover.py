"""A key leaves its node only when the other one has it, also if MIGRATE is refused."""

import json
import re
from base64 import b64decode

import pytest

import gossamer
from gossamer.ops.cluster.key_mover import CONVERSION_TRIES, KeyMover
from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import Address
from gossamer.ops.data import key_copy
from support.servers import wait_until
from support.tools.data_path import fails, succeeds

KEY = "{06S}a"  # in slot 0, which the first node owns


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with gossamer.Cluster(2, 0, cluster_node_timeout=600_000) as cluster:
        cluster.open_ports()
        cluster.nodes[0].execute("SET", KEY, 0)
        yield cluster.nodes


def reshard(source, target, options=("--no-atomic",), slots=1):
    ends = "--from", source.node_id, "--to", target.node_id
    return "cluster", "reshard", source, *ends, "--slots", slots, "--yes", *options


def counts(nodes):
    return [node.execute("CLUSTER", "COUNTKEYSINSLOT", 0) for node in nodes]


def refuse_payloads(node):
    """As a release that cannot read the source's RDB version."""
    node.fail("restore-asking", "ERR DUMP payload version or checksum are wrong")


@pytest.mark.parametrize(
    ("login", "error"),
    [
        (("masterauth", ""), "NOAUTH"),
        (("masterauth", "old"), "WRONGPASS"),
        (("masteruser", "replica", "masterauth", "own"), "NOPERM"),
    ],
)
def test_slots_move_key_by_key_if_the_nodes_cannot_log_in_to_each_other(nodes, login, error):
    for node in nodes:
        node.execute("ACL", "SETUSER", "replica", "on", ">own", "+psync", "+replconf", "+ping")
        node.execute("CONFIG", "SET", "requirepass", "secret", *login)
    output = fails(*reshard(*nodes, ["--atomic", "-a", "secret"]))
    assert error in output and "--no-atomic" in output and counts(nodes) == [1, 0]
    assert "moving key by key" in succeeds(*reshard(*nodes, ["-a", "secret"]))
    assert counts(nodes) == [0, 1] and nodes[1].execute("GET", KEY) == b"0"


def test_several_ranges_move_without_masterauth(nodes):
    """Their handshake has more words than a server reads before a login."""
    for node in reversed(nodes):
        node.execute("CLUSTER", "SETSLOT", 1, "NODE", nodes[1].node_id)
        node.execute("CONFIG", "SET", "requirepass", "secret")
    assert "moving key by key" in succeeds(*reshard(*nodes, ["-a", "secret"], slots=2))
    assert counts(nodes) == [0, 1] and nodes[1].execute("GET", KEY) == b"0"


@pytest.mark.parametrize("is_published", [True, False])
def test_migrate_logs_in_with_a_rotated_password_or_moves_nothing(nodes, tmp_path, monkeypatch, is_published):
    file, drain = tmp_path / "password", KeyMover.drain

    def require(password):
        for node in nodes:
            node.execute("CONFIG", "SET", "requirepass", password)

    def rotate_then_drain(*arguments):
        require("second")
        if is_published:
            file.write_text("second")
        drain(*arguments)

    require("first")
    file.write_text("first")
    monkeypatch.setattr(KeyMover, "drain", rotate_then_drain)
    if is_published:
        succeeds(*reshard(*nodes), "--password-file", file)
        assert counts(nodes) == [0, 1] and nodes[1].execute("GET", KEY) == b"0"
    else:
        assert "WRONGPASS" in fails(*reshard(*nodes), "--password-file", file)
        assert counts(nodes) == [1, 0] and nodes[0].execute("GET", KEY) == b"0"


def test_a_converted_key_that_may_not_be_deleted_stays_at_its_owner(nodes):
    source, target = nodes
    refuse_payloads(target)
    source.execute("ACL", "SETUSER", "default", "-del")
    assert "NOPERM" in fails(*reshard(source, target))
    assert source.execute("GET", KEY) == b"0"


@pytest.mark.parametrize("writes", [1, CONVERSION_TRIES])
def test_a_write_during_a_conversion_is_not_lost(nodes, monkeypatch, writes):
    source, target = nodes
    copy_keys, left = key_copy.copy_keys, iter(range(writes))

    def copy_then_write(*arguments):
        copy_keys(*arguments)
        if next(left, None) is not None:
            source.execute("CLIENT", "UNPAUSE")  # as if the pause had run out
            source.execute("INCR", KEY)

    refuse_payloads(target)
    monkeypatch.setattr(key_copy, "copy_keys", copy_then_write)
    if writes < CONVERSION_TRIES:
        succeeds(*reshard(source, target))
        assert counts(nodes) == [0, 1] and target.execute("GET", KEY) == b"1"
    else:
        assert "keeps changing" in fails(*reshard(source, target))
        assert counts(nodes) == [1, 0] and source.execute("GET", KEY) == b"%d" % writes


@pytest.mark.parametrize("job", ["reshard", "fix a move", "fix a stray key"])
def test_the_value_that_loses_a_conflict_can_be_restored_from_the_kept_file(nodes, tmp_path, job):
    owner, other = nodes
    other.execute("CLUSTER", "SETSLOT", 0, "IMPORTING", owner.node_id)
    with other.client(single_connection_client=True) as client:
        client.execute_command("ASKING")
        client.set(KEY, "hidden")
    if job == "reshard":
        other.execute("CLUSTER", "SETSLOT", 0, "STABLE")
        succeeds(*reshard(owner, other), "--replace")
    else:
        if job == "fix a move":
            owner.execute("CLUSTER", "SETSLOT", 0, "MIGRATING", other.node_id)
        succeeds("cluster", "fix", owner, "--yes")
    kept = json.loads(next(tmp_path.rglob("kept-keys.jsonl")).read_text())
    holder = nodes[counts(nodes).index(1)]
    assert sum(counts(nodes)) == 1 and holder.execute("GET", KEY) == b"0"
    holder.execute("RESTORE", b64decode(kept["key-base64"]), 0, b64decode(kept["dump-base64"]), "REPLACE")
    assert holder.execute("GET", KEY) == b"hidden"


def test_fix_converts_a_stray_key_that_its_owner_cannot_load(nodes):
    owner, holder = nodes
    holder.execute("CLUSTER", "SETSLOT", 0, "IMPORTING", owner.node_id)
    with holder.client(single_connection_client=True) as client:
        client.execute_command("ASKING")
        client.set("{06S}stray", "only here", ex=9000)
    refuse_payloads(owner)
    succeeds("cluster", "fix", owner, "--yes")
    assert counts(nodes) == [2, 0] and owner.execute("GET", "{06S}stray") == b"only here"
    assert owner.execute("TTL", "{06S}stray") > 0


@pytest.mark.parametrize("rewrites", [False, True])
def test_a_key_that_is_deleted_during_a_conversion_stays_deleted(nodes, monkeypatch, rewrites):
    source, target = nodes
    copy_keys, left = key_copy.copy_keys, iter(range(1))

    def copy_then_delete(*arguments):
        copy_keys(*arguments)
        if next(left, None) is not None:
            source.execute("CLIENT", "UNPAUSE")  # as if the pause had run out
            assert source.execute("DEL", KEY) == 1
            if rewrites:
                with Connection(Address("127.0.0.1", target.port)) as redirected:
                    redirected.call_each([["ASKING"], ["SET", KEY, "new"]])

    refuse_payloads(target)
    monkeypatch.setattr(key_copy, "copy_keys", copy_then_delete)
    succeeds(*reshard(source, target))
    assert target.execute("GET", KEY) == (b"new" if rewrites else None)


def test_the_source_stays_paused_while_a_conversion_is_slow(nodes, monkeypatch):
    source, target = nodes
    copy_keys = key_copy.copy_keys

    def pauses():
        return int(re.search(rb"client\|pause:calls=(\d+)", source.execute("INFO", "commandstats"))[1])

    def copy_slowly(*arguments):
        wait_until(lambda: pauses() > 1, 60, "a renewal of the pause")
        copy_keys(*arguments)

    refuse_payloads(target)
    monkeypatch.setattr(key_copy, "copy_keys", copy_slowly)
    succeeds(*reshard(source, target))
    assert counts(nodes) == [0, 1]
