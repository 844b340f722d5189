"""--exact removes only what its source covers, and saves the keys before it removes them."""

import shutil

import pytest

import gossamer
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import at, data, do, fails, library, succeeds

pytestmark = pytest.mark.peers


@pytest.fixture(autouse=True)
def saved(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return lambda: list(tmp_path.glob("state/gossamer/removed/*"))


@pytest.fixture(scope="module")
def cluster():
    with ClusterOfProcesses(["redis-server-7.4"], 2, 0) as started:
        yield started


@pytest.fixture
def nodes(cluster):
    for node, tag, count in zip(cluster.nodes, "ba", (3, 20), strict=True):
        do(
            node,
            "CONFIG SET repl-diskless-sync-delay 0",
            "FLUSHALL",
            "FUNCTION FLUSH",
            fill(f"{{{tag}}}", count),
        )
    return cluster.nodes


def fill(prefix, count):
    return "MSET " + " ".join(f"{prefix}{number} 1" for number in range(count))


def keys_in(path):
    return sorted(succeeds("rdb", "-c", "justkeys", path).split())


def test_the_removed_keys_are_saved_in_a_private_file(redis_pair, saved):
    source, target = redis_pair
    do(source, fill("new", 100))
    do(target, fill("old", 9), "EXPIRE old1 9000", "XADD s 1 a b", "ZADD z 1 a")
    before = data(target)
    assert "would be saved" in succeeds("restore", source, target, "--exact", "--dry-run") and not saved()
    assert data(target) == before
    output = succeeds("restore", source, target, "--exact")
    [path] = saved()
    assert str(path) in output and path.stat().st_mode & 0o077 == 0 and data(target) == data(source)
    succeeds("restore", path, target, "--exact", "--save-removed", "none")
    assert data(target) == before and saved() == [path]


def test_a_refresh_that_only_adds_keys_saves_nothing(redis_pair, nodes, saved, tmp_path):
    targets = redis_pair[1], tmp_path / "copy.rdb"
    for number in range(2):
        do(nodes[1], f"SET {{a}}new{number} 1")
        for target in targets:
            succeeds("restore", nodes[0], target, "--exact")
    succeeds("compare", *targets)
    assert data(targets[0]) == data(*nodes) and not saved()


def test_without_a_writable_home_the_temporary_directory_is_used(redis_pair, tmp_path, monkeypatch):
    (tmp_path / "state").touch()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    do(redis_pair[1], "SET a 1")
    succeeds("restore", *redis_pair, "--exact", "--allow-shrink")
    assert keys_in(tmp_path / "removed-*.rdb") == ["a"]


@pytest.mark.parametrize("is_into_cluster", [False, True])
def test_the_keys_of_one_small_shard_are_saved(redis_pair, nodes, saved, is_into_cluster):
    pair = nodes[0], redis_pair[0]
    succeeds("restore", *pair)
    source, target = pair[::-1] if is_into_cluster else pair
    do(source, "DEL {b}0 {b}1 {b}2")
    succeeds("restore", source, target, "--exact")
    assert keys_in(*saved()) == ["{b}0", "{b}1", "{b}2"] and data(*nodes) == data(redis_pair[0])


@pytest.mark.parametrize("origin", ["backup", "cluster backup", "data directory"])
def test_one_shards_file_removes_keys_only_in_its_slots(nodes, tmp_path, origin):
    if origin == "data directory":
        wait_until(lambda: nodes[0].info("persistence")["rdb_bgsave_in_progress"] == "0", 60)
        do(nodes[0], "SAVE")
        path = nodes[0].directory
    else:
        succeeds(*origin.split(), nodes[0], tmp_path)
        [path] = [each for each in tmp_path.rglob("*.rdb*") if "{b}0" in keys_in(each)]
    before = data(*nodes)
    do(nodes[0], "SET {b}later 1", library())
    assert "20 keys are kept" in succeeds("restore", path, nodes[0], "--exact")
    assert data(*nodes) == before and do(nodes[0], "FCALL lib 0") == 1
    if origin == "cluster backup":
        path.unlink()
        assert "lacks the snapshot" in fails("restore", tmp_path, nodes[0], "--exact")
        assert data(*nodes) == before


@pytest.mark.parametrize("suffixes", [[("", "-6379")], [("-6379", "")], [("-1", "-1"), ("-2", "-2")]])
def test_a_shard_is_recognized_if_its_files_are_named_after_the_port(nodes, tmp_path, suffixes):
    for node, (snapshot, config) in zip(nodes, suffixes, strict=False):
        wait_until(lambda node=node: node.info("persistence")["rdb_bgsave_in_progress"] == "0", 60)
        do(node, "SAVE")
        shutil.copy(f"{node.directory}/dump.rdb", tmp_path / f"dump{snapshot}.rdb")
        shutil.copy(f"{node.directory}/nodes.conf", tmp_path / f"nodes{config}.conf")
    before = data(*nodes)
    do(nodes[0], "SET {b}later 1")
    succeeds("restore", tmp_path / f"dump{suffixes[0][0]}.rdb", nodes[0], "--exact")
    assert data(*nodes) == before


def test_a_cluster_does_not_cover_the_other_databases_of_a_server_or_a_file(redis_pair, nodes, tmp_path):
    server = redis_pair[0]
    do(server, "SET gone 1", "SELECT 5", "SET mine 1")
    succeeds("restore", server, path := tmp_path / "a.rdb")
    for target in (server, path):
        succeeds("restore", nodes[0], target, "--exact")
    assert data(server).keys() == {*data(*nodes), (5, b"mine")}
    succeeds("compare", path, server)


def test_a_file_is_guarded_like_a_server(redis_pair, saved, tmp_path):
    full, other = redis_pair
    do(full, fill("k", 9))
    succeeds("restore", full, path := tmp_path / "good.rdb")
    good = path.read_bytes()
    assert "has no keys" in fails("restore", other, path, "--exact") and path.read_bytes() == good
    for option, old, left in (
        ("--replace", good, []),
        ("--exact", good, ["a"]),
        ("--exact", good[:-20], ["a"]),
    ):
        path.write_bytes(old)
        output = succeeds("restore", other, path, option)
        [copy] = saved()
        assert str(copy) in output and copy.read_bytes() == old and keys_in(path) == left
        copy.unlink()
        do(other, "SET a 1")


@pytest.mark.parametrize(
    ("change", "options", "is_saved"),
    [
        (["PING"], "--keys k1", True),
        (["PING"], "--db 0", True),
        (["FLUSHDB", fill("new", 20)], "", True),
        (["DEL k1"], "", True),
        (["SET new 1"], "", False),
        (["PING"], "--keys k1 --save-removed none", False),
    ],
)
def test_a_file_is_saved_before_replace_drops_keys(redis_pair, saved, tmp_path, change, options, is_saved):
    source = redis_pair[0]
    do(source, fill("k", 9), "SELECT 1", "SET other 1")
    succeeds("restore", source, path := tmp_path / "a.rdb")
    old = path.read_bytes()
    do(source, *change)
    command = "restore", source, path, "--replace", *options.split()
    assert ("would be saved" in succeeds(*command, "--dry-run")) == is_saved and not saved()
    output = succeeds(*command)
    assert [(str(copy) in output, copy.read_bytes()) for copy in saved()] == [(True, old)] * is_saved
    succeeds("restore", source, fresh := tmp_path / "fresh.rdb", *options.split())
    assert keys_in(path) == keys_in(fresh)


@pytest.mark.parametrize("options", ["", "--keys a*", "--db 0", "--into-db 4"])
def test_filters_leave_the_same_in_a_file_as_in_a_server(kit_pair, tmp_path, options):
    source, target = kit_pair
    source.client().mset({"a1": 1, "a3": 1})
    target.execute(*library())
    target.execute("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    for db in (0, 4):
        target.client(db=db).mset({"a1": "old", "a2": 1, "b": 1})
    succeeds("restore", target, path := tmp_path / "a.rdb")
    for each in (target, path):
        succeeds("restore", source, each, "--exact", *options.split())
    succeeds("compare", path, target)


def libraries(**functions):
    code = "#!lua name={0}\nredis.register_function('{1}', function() return '{0}' end)"
    return [["FUNCTION", "LOAD", code.format(*each)] for each in functions.items()]


@pytest.mark.parametrize("wanted", ["gfh", "ghf", "ghx", "xfg"])
def test_functions_may_move_between_libraries(redis_pair, wanted):
    source, target = redis_pair
    do(source, *libraries(**dict(zip("abc", wanted, strict=True))))
    do(target, *libraries(a="f", b="g", c="h"))
    succeeds("restore", source, target, "--exact")
    assert [do(target, f"FCALL {name} 0") for name in wanted] == [b"a", b"b", b"c"]


def test_libraries_that_cannot_be_replaced_stay(redis_pair):
    source, target = redis_pair
    do(source, *libraries(a="g", b="h"))
    do(target, *libraries(a="f", b="g", c="h"))
    assert "already exists" in fails("restore", source, target, "--replace")
    assert [do(target, f"FCALL {name} 0") for name in "fgh"] == [b"a", b"b", b"c"]


@pytest.mark.parametrize(("old", "new"), [(0, 5), (5, 0)])
def test_a_copy_within_one_server_ignores_its_own_marker(redis_pair, old, new):
    server = redis_pair[0]
    do(server, f"SELECT {old}", "SET a 1")
    assert "missing" not in succeeds("restore", f"{at(server)}/{old}", f"{at(server)}/{new}", "--exact")
    assert data(server).keys() == {(0, b"a"), (5, b"a")}


@pytest.mark.parametrize(
    ("compat", "write"),
    [
        ("redis:7.0", "HSETEX newer EX 900 FIELDS 1 a 1"),
        ("redis:7.0", "SADDEX newer EX 900 MEMBERS 1 a"),
        ("valkey:9.1", "ARSET newer 0 a"),
    ],
)
def test_keys_are_saved_although_some_need_a_newer_rdb_version_than_the_first(saved, tmp_path, compat, write):
    with gossamer.Server(compat=compat, allow_newer_data="yes", enable_debug_command="yes") as target:
        target.execute("SET", "kept", 1)
        target.execute("SAVE")
        source = shutil.copy(f"{target.directory}/dump.rdb", tmp_path)
        target.execute(*fill("old", 300).split())
        target.client(db=1).execute_command(*write.split())
        before = target.execute("DEBUG", "DIGEST")
        succeeds("restore", source, target, "--exact", "--allow-shrink")
        assert target.execute("DEBUG", "DIGEST") != before
        succeeds("restore", *saved(), target, "--replace", "--save-removed", "none")
        assert target.execute("DEBUG", "DIGEST") == before
