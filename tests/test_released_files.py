"""What the releases since 0.5.0 wrote and sent is still understood. `support/released_files.py` recorded it."""

import hashlib
import json
import shlex
import shutil
import socket
from pathlib import Path

import pytest

import gossamer
from gossamer.base.limits import Limits
from gossamer.ops.admin.member_copy import MemberCopy
from gossamer.ops.copy import copy_marker, source_guard
from gossamer.ops.copy.copy_checkpoint import Checkpoint
from gossamer.ops.standby.records import Heartbeat, Report, Saved, Sent, SiteState, record_key
from gossamer.resp.parser import RequestParser
from support.released_files import (
    LATER_MS,
    MARKER,
    SCRIPT,
    SOURCE_PORT,
    group_at_recorded_ports,
    run,
    site,
)
from support.samples.records import order, order_fields
from support.servers import ServerProcess, free_port, wait_until
from support.tools.data_path import do, fails, succeeds
from support.tools.live_copies import copying
from support.tools.manager import run_json
from support.tools.standby_pairs import Run, done, status, wait_until_healthy

RELEASES = [
    Path(__file__).parent / "data/released" / version for version in ("0.5.0", "0.6.0", "0.7.0", "0.8.0")
]
since_0_6_0 = pytest.mark.parametrize("released", RELEASES[1:], ids=lambda path: path.name)
since_0_7_0 = pytest.mark.parametrize("released", RELEASES[2:], ids=lambda path: path.name)
since_0_8_0 = pytest.mark.parametrize("released", RELEASES[3:], ids=lambda path: path.name)
site_kinds = pytest.mark.parametrize(
    "kind", ["gossamer", pytest.param("redis-server", marks=pytest.mark.peers)]
)


@pytest.fixture(params=RELEASES, ids=lambda path: path.name)
def released(request):
    return request.param


@pytest.mark.parametrize("source", ["rdb", "aof-with-preamble", "aof-of-commands"])
def test_set_members_keep_their_expiry(released, source, tmp_path):
    shutil.copytree(released / "expiring-members" / source, tmp_path, dirs_exist_ok=True)
    with gossamer.Server(dir=tmp_path, appendonly="no" if source == "rdb" else "yes") as server:
        found = {
            (key, member): run(server, ["SPEXPIRETIME", key, "MEMBERS", 1, member])[0]
            for key in run(server, "KEYS *")
            for member in run(server, ["SMEMBERS", key])
        }
        assert found == {
            (b"words", b"lasting"): -1,
            (b"words", b"persisted"): -1,
            (b"words", b"ada"): LATER_MS,
            (b"words", b"grace"): LATER_MS + 2,
            (b"numbers", b"1"): -1,
            (b"numbers", b"2"): LATER_MS + 1,
        }
        assert run(server, "PEXPIRETIME numbers") == LATER_MS + 3


def test_a_saved_removal_is_undone(released):
    (saved,) = released.glob("removed/*.rdb")
    with gossamer.Server() as server:
        run(server, "SET kept 1")
        succeeds("restore", saved, server, "--replace", "--ttl", "keep")
        client = server.client(protocol=2)
        assert client.dbsize() == 16
        assert [int(client.get(f"key:{n}")) for n in range(10)] == list(range(10))
        assert client.get("text") == b"a" and client.pexpiretime("text") == LATER_MS
        assert (client.hgetall("hash"), client.smembers("set")) == ({b"f": b"v"}, {b"ada"})
        assert client.lrange("list", 0, -1) == [b"a", b"b"]
        assert client.xrange("stream") == [(b"1-1", {b"f": b"v"})]


@since_0_7_0
def test_overwritten_values_are_brought_back(released):
    (saved,) = released.glob("overwritten/*.rdb")
    with gossamer.Server() as server:
        run(server, "MSET text restored hash restored list restored kept 2")
        succeeds("restore", saved, server, "--replace", "--ttl", "keep")
        client = server.client()
        assert client.mget("text", "kept") == [b"a", b"2"] and client.pexpiretime("text") == LATER_MS
        assert (client.hgetall("hash"), client.lrange("list", 0, -1)) == ({b"f": b"v"}, [b"a", b"b"])
        assert server.client(db=3).get("text") == b"b"


@since_0_7_0
@pytest.mark.processes
@pytest.mark.parametrize(("name", "keys"), [("one-key", "aa"), ("two-keys", "ab")])
def test_each_encrypted_backup_opens_with_its_key(released, name, keys):
    store = released / "encrypted" / name
    backups = sorted(path.parent for path in store.glob("*/manifest.json"))
    for backup, key, elements in zip(backups, keys, ([b"0"], [b"0", b"1"]), strict=True):
        option = ["--key-file", store.parent / f"{key}.hex"]
        _, listed, _ = run_json("backup list", [store, *option])
        assert [each["has_other_key"] for each in listed] == [each != key for each in keys]
        with gossamer.Server() as server:
            succeeds("restore", store if backup == backups[-1] else backup, server, *option)
            assert run(server, "LRANGE backups 0 -1") == elements
            assert run(server, "FT.SEARCH index @f:{v}") == [1, b"hash", [b"f", b"v"]]
    succeeds("backup", "verify", store, *option)


@since_0_7_0
def test_a_snapshot_of_a_weighted_policy_has_idle_times_and_frequencies(released, tmp_path):
    shutil.copytree(released / "weighted", tmp_path, dirs_exist_ok=True)
    with gossamer.Server(dir=tmp_path, maxmemory_policy="allkeys-weighted") as server:
        assert run(server, "OBJECT IDLETIME hot") < 500 < run(server, "OBJECT IDLETIME cold")
        assert run(server, "OBJECT FREQ hot") > run(server, "OBJECT FREQ cold")
        assert run(server, "MGET cold hot") == [b"1", b"2"]


@since_0_8_0
@pytest.mark.parametrize("compresses", ["yes", "no"])
@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_the_files_of_a_compressing_server_open_with_either_setting(
    released, appendonly, compresses, tmp_path
):
    shutil.copytree(released / "compressed", tmp_path, dirs_exist_ok=True)
    with gossamer.Server(dir=tmp_path, appendonly=appendonly, value_compression=compresses) as server:
        assert run(server, "GET text") == order(0)
        assert run(server, "LRANGE list 0 -1") == [*map(order, range(13))]
        assert server.client(decode_responses=True).hgetall("hash") == order_fields(0)


@pytest.fixture
def interrupted_copy(released, tmp_path, monkeypatch):
    """A copy of database 0 was killed. The target has an index of its own, and a key in database 3."""
    monkeypatch.setattr(copy_marker, "MISSED_HEARTBEATS", 1)
    shutil.copytree(released / "interrupted-copy", tmp_path, dirs_exist_ok=True)
    with (
        gossamer.Server(dir=tmp_path / "source", repl_diskless_sync_delay=0) as source,
        gossamer.Server(dir=tmp_path / "target") as target,
    ):
        marker = run(target, ["GET", MARKER]).replace(b":%d" % SOURCE_PORT, b":%d" % source.port)
        run(target, ["SET", MARKER, marker])
        yield source, target


def test_an_interrupted_copy_continues_and_keeps_what_is_the_targets_own(interrupted_copy):
    source, target = interrupted_copy
    run(source, "FT.DROPINDEX dropped", "DEL dropped", "SET new 1")
    with copying(source.port, target.port, replaces=True, db=0) as running:
        running.switch_over()
    assert sorted(run(target, "KEYS *")) == [b"kept", b"new"] and target.client(db=3).get("own") == b"1"
    assert run(target, "FT._LIST") == [b"own"]


def test_an_interrupted_copy_remembers_its_filter(interrupted_copy):
    with copying(*(each.port for each in interrupted_copy), replaces=True) as running:
        assert "holds 1 key that the interrupted copy did not select" in str(running.problem)


def test_an_interrupted_copy_remembers_the_history_of_its_source(interrupted_copy):
    source, target = interrupted_copy
    (position,) = source_guard.recorded(run(target, ["GET", MARKER]).split(b"\n")[2], None)
    assert position.slots == [(0, 16383)] and len(position.process) == 40
    assert position.history.replication_id == source.client().info("replication")["master_replid2"]


def is_read_whole(kind, text):
    return json.loads(text).items() <= json.loads(kind.decode(text).encode()).items()


@since_0_6_0
def test_an_interrupted_copy_has_its_checkpoint(interrupted_copy):
    source, target = interrupted_copy
    text = run(target, ["GET", MARKER]).split(b"\n")[6]
    (stream,) = Checkpoint.decode(text).streams
    assert is_read_whole(Checkpoint, text)
    assert stream.position.replication_id == source.client().info("replication")["master_replid2"]


def restart_from_clone(group, clone):
    """One member gets the cloned directory, and the others start empty."""
    for node in group.nodes:
        node.kill()
        shutil.rmtree(directory := Path(node.directory))
        directory.mkdir()
    copy = MemberCopy(str(shutil.copytree(clone, node.directory, dirs_exist_ok=True)))
    copy.inspect()
    assert copy.is_cloned
    for node in group.nodes:
        node.restart()
    group.wait_until_ok()


@since_0_7_0
def test_a_clone_with_its_settings_founds_a_group_that_has_them(released):
    with group_at_recorded_ports(requirepass="second") as group:
        restart_from_clone(group, released / "clone-with-settings")
        for node in group.nodes:
            client = node.client(username="app", password="pw")
            assert client.config_get("maxmemory") == {"maxmemory": str(1 << 30)}
            assert client.evalsha(hashlib.sha1(SCRIPT.encode()).hexdigest(), 0) == b"shared"
            assert sorted(client.keys()) == [b"greeting", b"list", b"online"]


@since_0_6_0
def test_a_cloned_directory_founds_a_group(released):
    with group_at_recorded_ports() as group:
        restart_from_clone(group, released / "clone")
        assert sorted(run(group.primary, "KEYS *")) == [b"greeting", b"list", b"online"]


@since_0_6_0
def test_the_records_of_a_standby_pair_are_read_whole(released, tmp_path):
    kinds = {b"state": SiteState, b"saved": Saved, b"sent": Sent, b"heartbeat": Heartbeat, b"report": Report}
    with gossamer.Server(
        dir=shutil.copytree(released / "standby/gossamer/standby", tmp_path / "site")
    ) as server:
        record = {
            name.partition(b":")[0]: text for name, text in server.client().hgetall(record_key(0)).items()
        }
    assert all(is_read_whole(kind, record[name]) for name, kind in kinds.items())
    assert is_read_whole(Checkpoint, Saved.decode(record[b"saved"]).checkpoint.encode())


@since_0_6_0
@pytest.mark.processes
@site_kinds
def test_a_standby_stays_protected_catches_up_and_takes_over(released, kind, tmp_path):
    shutil.copytree(released / "standby" / kind, tmp_path, dirs_exist_ok=True)
    with site(kind, tmp_path / "active") as active, site(kind, tmp_path / "standby") as standby:
        assert standby.call("SET", "key", 1).is_error
        do(active, "RPUSH list c")
        with Run(active, standby):
            wait_until(lambda: standby.value("LLEN", "list") == 3)
            wait_until_healthy(standby)
        done("switchover", active, standby)
        assert do(standby, "RPUSH list d", "LRANGE list 0 -1") == [b"a", b"b", b"c", b"d"]
        marks = [] if "gossamer_version" in standby.info() else [b"gossamer-standby-role"]
        assert standby.value("ACL", "USERS") == [b"app", b"default", *marks]
        assert do(standby, "ACL DRYRUN app SET key 1") == b"OK"
        assert standby.value("ACL", "DRYRUN", "app", "DEL", "key") != b"OK"


@since_0_7_0
@pytest.mark.processes
@site_kinds
def test_a_flushed_site_has_its_promotion_from_its_role_mark(released, kind, tmp_path):
    with (
        site(kind, shutil.copytree(released / "standby" / kind / "active", tmp_path / "former")) as former,
        site(kind, shutil.copytree(released / "promoted" / kind, tmp_path / "promoted")) as promoted,
    ):
        assert do(promoted, "KEYS *") == [b"promoted"]
        found = status(promoted)
        assert (found["role"], found["generation"]) == ("active", 2)
        with Run(former, promoted):
            wait_until(lambda: former.call("SET", "key", 1).is_error)
        assert do(promoted, "INCR promoted") == 2 and do(promoted, "EXISTS list key") == 0


@since_0_6_0
@pytest.mark.processes
def test_a_replica_takes_the_write_protection_of_its_primary(released):
    with (
        socket.create_server(("127.0.0.1", port := free_port())) as listener,
        ServerProcess("gossamer", ["--replicaof", "127.0.0.1", str(port)]) as replica,
        listener.accept()[0] as link,
    ):
        parser = RequestParser(Limits())
        while not (words := parser.next()) or words[0] != b"PSYNC":
            if words:
                link.sendall(b"+PONG\r\n" if words[0] == b"PING" else b"+OK\r\n")
            else:
                assert (data := link.recv(1 << 16))
                parser.feed(data)
        for name, state in ("snapshot", "on"), ("off", "off"), ("on", "on"):
            link.sendall((released / f"protected-stream/{name}.bin").read_bytes())
            replica.wait_for_info(master_link_status="up", gossamer_write_protection=state)
        assert replica.value("GET", "key") == b"1"


@since_0_6_0
@pytest.mark.processes
def test_a_flush_that_an_archive_has_marked_is_undone(released):
    output = fails("backup", "list", released / "flushed-archive", status=3)
    words = shlex.split(output.partition(", run: ")[2].splitlines()[0])
    with gossamer.Server() as server:
        succeeds("restore", words[2], server, *words[4:])
        assert run(server, "DBSIZE") == 101
