"""No tool overwrites or deletes what the user did not name, and a restore checks before its first write."""

import io
import sys
from types import SimpleNamespace

import pytest

import gossamer
from gossamer.ops.browse.source import DataSource
from gossamer.ops.browse.text import BrowseError
from gossamer.ops.common.targets import parse_target
from gossamer.ops.copy import copy_marker
from gossamer.ops.data.dataset import MARKER
from gossamer.ops.data.destination import Destination
from support.servers import wait_until
from support.tools.data_path import at, fails, succeeds
from support.tools.live_copies import copying

AT_ONCE = {"repl_diskless_sync_delay": 0}


@pytest.fixture(autouse=True)
def saved(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return lambda: list(tmp_path.glob("state/gossamer/removed/*"))


def fill(server, prefix, count, value="old", db=0):
    server.client(db=db).mset({f"{prefix}{number}": value for number in range(count)})


def content(server, db=0):
    client = server.client(db=db)
    return {key: client.get(key) for key in client.keys()}


def dump_of(server, path):
    succeeds("restore", server, path)
    return path


@pytest.fixture
def old(kit_pair, tmp_path):
    """A file with ten keys."""
    fill(kit_pair[0], "k", 10)
    return dump_of(kit_pair[0], tmp_path / "old.rdb")


@pytest.fixture
def target(kit_pair):
    """A server with other values for those keys."""
    fill(kit_pair[1], "k", 10, "new")
    return kit_pair[1]


@pytest.fixture
def replica(target):
    with gossamer.Server(replicaof=("127.0.0.1", target.port), compat="redis:8.8") as server:
        wait_until(lambda: server.execute("DBSIZE") == 10, 60)
        yield server


@pytest.mark.parametrize(
    "line",
    [
        "restore {old} {replica} --exact",
        "restore {old} {replica} --exact --dry-run",
        "restore {old} localhost:{port} --replace",
        "restore {old} {replica},{replica} --replace --keys k1",
        "keys delete {replica} k* --yes",
        "keys delete {replica} k* --dry-run",
        "keys expire {replica} k* --in 1ms --yes",
    ],
)
def test_a_plain_replica_does_not_stand_for_its_primary(old, target, replica, line):
    before = content(target)
    words = line.format(old=old, replica=at(replica), port=replica.port, primary=at(target)).split()
    assert f"name {at(target)}" in fails(*words)
    assert content(target) == before


def test_a_live_copy_and_the_browser_change_nothing_through_a_plain_replica(kit_pair, target, replica):
    with copying(kit_pair[0].port, replica.port, keys=(b"other*",)) as running:
        assert f"name {at(target)}" in str(running.problem)
    source = DataSource("replica", "live", 1000)
    source.attach(parse_target(at(replica)))
    with pytest.raises(BrowseError, match=f"name {at(target)}"), source.changing():
        pytest.fail("the page may change keys")
    with source.key(0, b"k1") as key:
        assert key.call("GET") == b"new"
    source.close()


def test_an_import_that_cannot_delete_from_its_source_copies_nothing(target, replica):
    with gossamer.Cluster(1, 0) as cluster:
        [node] = cluster.nodes
        cluster.open_ports()
        assert f"primary {at(target)}" in fails("cluster", "import", node, "--from", replica)
        assert node.execute("DBSIZE") == 0
        succeeds("cluster", "import", node, "--from", replica, "--copy")
        assert node.execute("DBSIZE") == 10


def test_the_advice_for_a_replica_works(old, target, replica):
    succeeds("keys", "count", replica, "k*")
    succeeds("restore", old, f"{at(replica)},localhost:{target.port}", "--replace", "--keys", "k1")
    assert content(target)[b"k1"] == b"old"
    before = content(target)
    replica.execute("REPLICAOF", "NO", "ONE")
    succeeds("restore", old, replica, "--exact")
    assert set(content(replica).values()) == {b"old"} and content(target) == before


def test_missing_keys_may_be_added_through_a_replica(old, target, replica):
    target.execute("DEL", "k1")
    assert "go to its primary" in succeeds("restore", old, replica, "--keys", "k1")
    assert target.execute("GET", "k1") == b"old"


@pytest.mark.parametrize("kind", ["SentinelGroup", "Group", "Cluster"])
def test_a_replica_stands_for_a_system_that_fails_over(old, kind):
    sizes = {"SentinelGroup": (1, 1), "Group": (3,), "Cluster": (1, 1)}[kind]
    with getattr(gossamer, kind)(*sizes, **AT_ONCE) as system:
        system.open_ports()
        client, replica = system.client(), system.replicas[0]
        primary = system.primaries[0] if kind == "Cluster" else system.primary
        client.set("k1", "new")
        assert "same system" in fails("restore", primary, replica, "--replace")
        succeeds("restore", old, replica, "--exact")
        assert client.get("k1") == b"old"
        succeeds("keys", "delete", replica, "k1", "--yes")
        assert client.get("k1") is None
        if kind != "Cluster":
            with gossamer.Server(replicaof=("127.0.0.1", replica.port)) as spare:
                assert f"name {at(primary)}" in fails("restore", old, spare, "--exact")


def test_a_server_is_not_overwritten_with_its_own_snapshot(target, replica):
    for source in (target, replica):
        assert "same system" in fails("restore", source, target, "--replace")
    before = content(target)
    for option in ("--replace", "--exact"):  # naming the primary instead would be refused too
        output = fails("restore", target, replica, option)
        assert "same system" in output and f"on its primary, {at(target)}" in output
        assert content(target) == before
    for _ in range(2):
        succeeds("restore", f"{at(target)}/0", f"{at(target)}/5", "--replace")
    assert content(target, 5) == content(target)


def test_a_replica_that_was_cut_off_can_repair_its_primary(target, replica):
    replica.execute("REPLICAOF", "127.0.0.1", 1)
    target.execute("SET", "k1", "wrong")
    succeeds("restore", replica, target, "--replace", "--keys", "k1")
    assert target.execute("GET", "k1") == b"new"


@pytest.mark.parametrize("options", ["", "--replace", "--exact", "--keys k1 --replace"])
@pytest.mark.parametrize("is_file", [False, True])
def test_a_folder_of_dated_files_is_refused_before_the_first_write(kit_pair, old, target, options, is_file):
    fill(kit_pair[0], "k", 10, "newer")
    dump_of(kit_pair[0], old.with_name("other.rdb"))
    (old.parent / "out").mkdir()
    path = old.parent / "out" / "a.rdb"
    if options:
        dump_of(target, path)
    else:
        target.execute("FLUSHALL")

    def state():
        return content(target), path.exists() and path.read_bytes()

    before = state()
    output = fails("restore", old.parent, path if is_file else target, *options.split())
    assert "name one of its 2 files" in output and state() == before


@pytest.mark.parametrize("is_live", [False, True])
def test_databases_with_a_common_key_are_not_merged(kit_pair, tmp_path, is_live):
    source, target = kit_pair
    fill(source, "k", 2), fill(source, "k", 1, db=1)
    origin = source if is_live else dump_of(source, tmp_path / "a.rdb")
    assert "with --db" in fails("restore", origin, target, "--into-db", 3) and not content(target, 3)
    succeeds("restore", origin, target, "--into-db", 3, "--allow-loss")
    assert len(content(target, 3)) == 2


def test_a_damaged_pipe_overwrites_nothing(kit_pair, target, tmp_path, monkeypatch):
    fill(kit_pair[0], "k", 1200, "x" * 19 + "".join(map(str, range(150))))
    kit_pair[0].execute("CONFIG", "SET", "rdbcompression", "no")
    whole, before = dump_of(kit_pair[0], tmp_path / "a.rdb").read_bytes(), content(target)
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(whole[:-20])))
    fails("restore", "-", target, "--replace")
    assert content(target) == before
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(whole)))
    succeeds("restore", "-", target, "--replace")
    assert content(target) == content(kit_pair[0])


def test_a_half_restored_source_overwrites_nothing(kit_pair, old, target):
    before = content(target)
    kit_pair[0].execute("SET", MARKER, '{"done": 0, "was_empty": true}')
    assert "had not finished" in fails("restore", kit_pair[0], target, "--exact", "--save-removed", "none")
    assert content(target) == before


@pytest.mark.sample(9)
@pytest.mark.parametrize(
    ("changed", "added", "options", "is_saved"),
    [
        (10, 4, "--exact", True),
        (0, 1, "--exact", True),
        (0, 0, "--exact", False),
        (1, 0, "--replace", True),
        (0, 0, "--replace", False),
        (1, 0, "--exact --keys k*", True),
        (0, 4, "--exact --keys k*", False),
        (1, 0, "--replace --keys k*", True),
        (0, 4, "--exact --keys added*", True),
    ],
)
@pytest.mark.parametrize("is_file", [False, True])
def test_overwritten_and_deleted_keys_are_saved(
    kit_pair, old, saved, changed, added, options, is_saved, is_file
):
    server = kit_pair[1]
    keys = {f"k{n}": "new" if n < changed else "old" for n in range(10)} | {
        f"added{n}": 1 for n in range(added)
    }
    server.client().mset(keys | {f"unselected{n}": 1 for n in range(50 * ("--keys" in options))})
    before = content(server)
    output = succeeds(
        "restore", old, dump_of(server, old.with_name("a.rdb")) if is_file else server, *options.split()
    )
    assert len(saved()) == is_saved, output
    assert ("no key of the source is selected" in output) == ("added" in options)
    for path in saved():
        server.execute("FLUSHALL") if is_file else None
        succeeds("restore", path, server, "--replace", "--save-removed", "none")
        assert content(server) == before


def test_keys_that_appear_during_the_restore_are_saved_too(old, target, saved, monkeypatch):
    reconcile = Destination.reconcile
    monkeypatch.setattr(
        Destination, "reconcile", lambda self: (target.execute("SET", "late", 1), reconcile(self))
    )
    before = content(target)
    succeeds("restore", old, target, "--exact")
    monkeypatch.undo()
    for path in saved():
        succeeds("restore", path, target, "--replace", "--save-removed", "none")
    assert content(target) == before | {b"late": b"1"}


def test_a_user_who_may_not_read_the_target_can_still_replace_its_keys(old, target):
    target.execute("ACL", "SETUSER", "job", "on", ">pw", "~*", "+@all", "-dump", "-scan")
    assert "without being saved" in succeeds(
        "restore", old, f"job:pw@{at(target)}", "--replace", "--keys", "k*"
    )
    assert set(content(target).values()) == {b"old"}


@pytest.mark.parametrize(
    ("origin", "flushed", "left", "prefix", "option"),
    [
        ("store", 0, 1, "k", "--exact"),
        ("store", 5, 0, "k", "--replace"),
        ("file", 0, 1, "k", "--replace"),
        ("file", 5, 0, "other", "--exact"),
        ("server", 0, 1, "other", "--exact"),
    ],
)
def test_the_only_database_that_is_left_does_not_replace_another(
    kit_pair, tmp_path, origin, flushed, left, prefix, option
):
    source, target = kit_pair
    for server in kit_pair:
        fill(server, "k", 20, "good", flushed)
    fill(source, prefix, 20, "unrelated", left)
    succeeds("backup", source, word := tmp_path / "store")
    source.client(db=flushed).flushdb()
    succeeds("backup", source, word)
    word = {"store": word, "file": dump_of(source, tmp_path / "a.rdb"), "server": source}[origin]
    before, command = content(target, flushed), ("restore", word, f"redis://{at(target)}/{flushed}", option)
    assert f"pass --db {left}" in fails(*command) and content(target, flushed) == before
    succeeds(*command, "--db", left)
    assert content(target, flushed) == content(source, left)


@pytest.mark.parametrize(("db", "changed"), [(0, 9), (3, 2)])
def test_a_copy_in_another_database_can_be_refreshed(kit_pair, db, changed):
    source, target = kit_pair
    for count, value in ((10, "old"), (changed, "new")):
        fill(source, "k", count, value, db)
        succeeds("restore", source, f"redis://{at(target)}/5", "--exact")
        assert content(target, 5) == content(source, db)


def test_a_restarted_live_copy_keeps_its_source_database(kit_pair, monkeypatch):
    monkeypatch.setattr(copy_marker, "MISSED_HEARTBEATS", 0)
    source, target = kit_pair
    fill(source, "k", 3)
    with copying(source.port, target.port, into_db=0):
        marker = target.execute("GET", MARKER)
    source.execute("FLUSHALL")
    fill(source, "unrelated", 3, db=1)
    target.execute("SET", MARKER, b"\n".join(marker.split(b"\n")[:5]))  # as 0.5.0 wrote it
    with copying(source.port, target.port, into_db=0, replaces=True) as running:
        assert "pass --db 1" in str(running.problem) and b"k1" in content(target)
    target.execute("SET", MARKER, marker)
    with copying(source.port, target.port, into_db=0, replaces=True):
        assert b"unrelated1" not in content(target)
