"""Backup, restore, live copy, compare and browse, with the search definitions of clusters of several shards."""

import contextlib
import threading

import pytest

from gossamer.ops.backup import create
from gossamer.ops.copy.copied_definitions import with_initial_scan
from gossamer.ops.copy.copy_shards import ShardCopy
from gossamer.ops.data.extras import Extras
from gossamer.ops.data.reader import Discarding
from gossamer.ops.data.replica_feed import Gap
from gossamer.rdb.transfer.entries import EntryReader
from support.servers import start_gossamer, wait_until
from support.stack import StackProcess
from support.systems.clusters import ClusterOfProcesses
from support.systems.replicas import pairs
from support.tools.archiving import archived_until, bring, following, settle
from support.tools.data_path import AT_ONCE, add_empty_primary, at, do, fails, succeeds
from support.tools.live_copies import copying
from support.web.browse import ApiError, Browse

OPTIONS = [*AT_ONCE, "--cluster-node-timeout", "60000"]  # a node pauses once, to import the search module
DEFINITIONS = [
    "FT.CREATE i PREFIX 1 h: SCHEMA t TEXT n NUMERIC",
    "FT.ALTER i SCHEMA ADD weight NUMERIC",  # this field takes a command of its own in a restore, too
    "FT.ALIASADD alias i",
    "FT.SYNUPDATE i group fox vixen",
    "FT.DICTADD words one two",
]
DOCUMENTS = 20


def write(nodes, *words):
    """Send a command to the node that has its key."""
    assert any(not node.call(*words).is_error for node in nodes)


def fill(nodes):
    do(nodes[-1], *DEFINITIONS)
    for n in range(DOCUMENTS):
        write(nodes, "HSET", f"h:{n}", "t", "red fox", "n", n, "weight", n)
    return nodes


def seen_by(node):
    """The documents and fields of each index, the meaning of the alias and its synonyms, and the dictionary."""
    found = {}
    for name in do(node, "FT._LIST"):
        wait_until(lambda name=name: not int(pairs(do(node, ["FT.INFO", name]))[b"indexing"]), 60)
        fields = [each[1] for each in pairs(do(node, ["FT.INFO", name]))[b"attributes"]]
        found[name] = fields, sorted(do(node, ["FT.SEARCH", name, "*", "NOCONTENT", "LIMIT", 0, 99])[1:])
    matches, words = (
        node.call("FT.SEARCH", "alias", "vixen", "LIMIT", 0, 0),
        node.call("FT.DICTDUMP", "words"),
    )
    return (
        found,
        None if matches.is_error else matches.plain(),
        [] if words.is_error else sorted(words.plain()),
    )


def seen(nodes):
    first, *others = map(seen_by, nodes)
    assert all(each == first for each in others)
    return first


FILLED = (
    {b"i": ([b"t", b"n", b"weight"], sorted(b"h:%d" % n for n in range(DOCUMENTS)))},
    [DOCUMENTS],
    [b"one", b"two"],
)
NOTHING = ({}, None, [])


@pytest.fixture(scope="module")
def running():
    with (
        ClusterOfProcesses(["gossamer"], 2, arguments=OPTIONS) as two,
        ClusterOfProcesses(["gossamer"], 3, arguments=OPTIONS) as three,
        start_gossamer("redis:7.2", *AT_ONCE) as single,
    ):
        yield {"two": two.nodes, "three": three.nodes, "single": [single]}


@pytest.fixture
def systems(running):
    for command in ("CLIENT UNPAUSE", "FLUSHALL"):
        for node in [node for nodes in running.values() for node in nodes]:
            do(node, command)
    return running


@pytest.fixture(params=["two three", "single two", "two single", "stack two", "two stack"])
def pair(request, systems):
    with contextlib.ExitStack() as stack:
        source, target = (
            systems.get(name) or [stack.enter_context(StackProcess(AT_ONCE))]
            for name in request.param.split()
        )
        yield fill(source), target


@pytest.mark.sample(1)
@pytest.mark.processes
def test_backup_restore_and_compare(pair, tmp_path):
    source, target = pair
    succeeds("backup", source[0], tmp_path)
    succeeds("backup", "verify", tmp_path)
    output = succeeds("restore", tmp_path, target[0])
    assert "warning" not in output and "changing" not in output
    assert seen(target) == FILLED
    succeeds("compare", source[0], target[0])
    do(target[0], "FT.ALTER i SCHEMA ADD g TAG", "FT.CREATE extra SCHEMA t TEXT", "FT.DICTADD words extra")
    output = fails("compare", source[0], target[0], "--rechecks", 0, status=3)
    assert "dictionary words, index extra, index i" in output
    succeeds("restore", source[0], target[0], "--exact")
    assert seen(target) == FILLED
    succeeds("compare", tmp_path, target[0])


@pytest.mark.processes
def test_a_restore_keeps_another_index_of_the_same_name(systems):
    source, target = fill(systems["single"]), systems["two"]
    do(target[0], "FT.CREATE i SCHEMA mine TEXT")
    assert "overwrites it): index i\n" in fails("restore", source[0], target[0])
    assert [(name, fields) for name, (fields, _) in seen(target)[0].items()] == [(b"i", [b"mine"])]
    succeeds("restore", source[0], target[0], "--replace")
    assert seen(target) == FILLED


@pytest.mark.processes
def test_a_backup_during_a_change_has_the_definitions_of_its_first_shard(systems, tmp_path, monkeypatch):
    source, target = fill(systems["two"]), systems["three"]
    add = create.Backup.add

    def add_and_change(self, record):
        add(self, record)
        if len(self.manifest.shards) == 1:
            do(
                source[0],
                "FT.DROPINDEX i",
                "FT.CREATE new SCHEMA t TAG",
                "FT.ALIASADD alias new",
                "FT.DICTDEL words one",
            )

    monkeypatch.setattr(create.Backup, "add", add_and_change)
    store, file = tmp_path / "store", tmp_path / "all.rdb"
    succeeds("backup", source[0], store)
    succeeds("backup", "verify", store)
    assert "were used): dictionary words, index i, index new" in succeeds("restore", store, target[0])
    assert seen(target) == FILLED
    succeeds("compare", store, target[0])
    succeeds("restore", store, file)
    succeeds("compare", file, target[0])


@pytest.mark.processes
def test_differing_definitions_are_a_conflict_unless_they_are_shared(systems):
    (server,) = systems["single"]
    records = []
    for word in ("one", "two"):
        do(server, f"FT.DICTADD words {word}", "SAVE")
        with open(server.directory / "dump.rdb", "rb") as file:
            reader = EntryReader(file.read, True, Discarding())
            while reader.batch(1 << 16):
                pass
        records.append([raw for _, raw in reader.module_aux()])
    shared, separate = Extras(), Extras()
    for shard in (1, 0):
        for raw in records[shard]:
            shared.add_module_record(raw, shard)
            separate.add_module_record(raw)
    assert shared.definitions() == {b"dictionary words": [[b"FT.DICTADD", b"words", b"one"]]}
    assert separate.conflicts and not shared.conflicts


@pytest.mark.processes
def test_point_in_time_recovery(systems, tmp_path):
    source, target = systems["two"], systems["three"]
    with following(source[0].port, tmp_path):
        fill(source)
        moment = archived_until(tmp_path, settle())
        settle()
        do(source[0], "FT.DROPINDEX i DD", "FT.DICTDEL words one")
        archived_until(tmp_path, settle())
    bring(tmp_path, target[0], to_ms=moment)
    assert seen(target) == FILLED


CHANGES = [
    "FT.CREATE j SCHEMA t TEXT",
    "FT.ALTER j SCHEMA ADD n NUMERIC",
    "FT.ALIASUPDATE alias j",
    "FT.DICTDEL words one",
    "FT.DROPINDEX j",
    "FT.CREATE j PREFIX 1 h:1 SCHEMA g TAG",
    "FT.ALIASADD alias i",
    "FT.DICTADD words one three",
]


@pytest.mark.processes
def test_a_live_copy(pair):
    source, target = pair
    with copying(source[0].port, target[0].port) as copy:
        do(source[-1], *CHANGES)
        wanted = seen(source)
        copy.switch_over()
    assert seen(target) == wanted and set(wanted[0]) == {b"i", b"j"}


class Delays:
    """Holds back the replication streams of single shards, or breaks them."""

    def __init__(self, monkeypatch):
        self.held, self.broken, self.waiting = set(), set(), threading.Event()
        read_units = ShardCopy.read_units

        def delayed(copy, stream):
            port = copy.address.port
            if port in self.broken:
                self.broken.remove(port)
                raise Gap("the test broke the stream", 1)
            if port not in self.held:
                return read_units(copy, stream)
            self.waiting.set()
            copy.stopping.wait(0.01)
            return []

        monkeypatch.setattr(ShardCopy, "read_units", delayed)

    def hold(self, node):
        self.held.add(node.port)
        assert self.waiting.wait(60)


def defining_first(copy, nodes):
    port = next(each.address.port for each in copy.copy.mirror.shards.shards if each.is_defining)
    return sorted(nodes, key=lambda node: node.port != port)


@pytest.mark.processes
def test_a_late_copy_of_a_change_is_not_applied_again(systems, monkeypatch):
    source, target, delays = fill(systems["two"]), systems["three"], Delays(monkeypatch)
    with copying(source[0].port, target[0].port) as copy:
        first, late = defining_first(copy, source)
        delays.hold(late)
        do(late, *CHANGES)
        wanted = seen(source)
        wait_until(lambda: b"three" in do(target[0], "FT.DICTDUMP words"), 60)
        for node in target:
            do(node, "CONFIG RESETSTAT")
        delays.held.clear()
        copy.switch_over()
    for node in target:
        counted = do(node, "INFO commandstats")
        assert not any(word in counted for word in (b"create", b"drop", b"alter", b"alias", b"dict"))
    assert seen(target) == wanted


@pytest.mark.processes
def test_a_late_creation_covers_the_documents_of_other_shards(systems, monkeypatch):
    source, target, delays = systems["two"], systems["single"], Delays(monkeypatch)
    with copying(source[0].port, target[0].port) as copy:
        first, other = defining_first(copy, source)
        delays.hold(first)
        do(first, "FT.CREATE j SKIPINITIALSCAN SCHEMA t TEXT")
        for key in "ab":  # one in each shard
            write(source, "HSET", key, "t", "word")
        wait_until(lambda: do(target[0], "EXISTS a b"), 60)
        delays.held.clear()
        copy.switch_over()
    assert seen(target)[0] == {b"j": ([b"t"], [b"a", b"b"])}


@pytest.mark.parametrize(
    ("command", "wanted"),
    [
        ("FT._ALTERIFNX i SKIPINITIALSCAN SCHEMA ADD t TAG", "FT._ALTERIFNX i SCHEMA ADD t TAG"),
        ("FT.SYNUPDATE i g skipinitialscan a", "FT.SYNUPDATE i g a"),
        ("FT._CREATEIFNX i SCHEMA skipinitialscan TAG", ""),
        ("FT.DICTADD words skipinitialscan schema", ""),
    ],
)
def test_only_the_option_that_skips_the_scan_is_removed(command, wanted):
    assert with_initial_scan(command.encode().split()) == (wanted or command).encode().split()


@pytest.mark.processes
def test_changes_during_a_gap_in_the_stream_are_copied(systems, monkeypatch):
    source, target, delays = fill(systems["two"]), systems["three"], Delays(monkeypatch)
    do(source[0], "FT.CREATE kept SCHEMA t TEXT", "FT.ALIASADD old kept", "FT.CREATE gone SCHEMA t TEXT")
    with copying(source[0].port, target[0].port) as copy:
        first, _ = defining_first(copy, source)
        delays.hold(first)
        do(
            first,
            "FT.DROPINDEX i",
            *DEFINITIONS[:3],
            "FT.DROPINDEX gone",
            "FT.ALIASDEL old",
            "FT.DICTDEL words one",
        )
        wanted = seen(source)
        delays.broken.add(first.port)
        wait_until(lambda: not delays.broken, 60)
        delays.held.clear()
        copy.switch_over()
    assert seen(target) == wanted and wanted[1:] == ([0], [b"two"])
    succeeds("compare", source[0], target[0])


@pytest.mark.processes
@pytest.mark.parametrize("which", [0, 1])
def test_flushing_one_shard_drops_the_definitions_but_not_the_other_keys(systems, which):
    source, target = fill(systems["two"]), systems["three"]
    with copying(source[0].port, target[0].port) as copy:
        do(defining_first(copy, source)[which], "FLUSHALL")
        wait_until(lambda: not any(do(node, "FT._LIST") for node in [*source, *target]), 60)
        do(source[0], "FT.CREATE after SCHEMA t TEXT")
        wanted = seen(source)
        copy.switch_over()
    assert seen(target) == wanted and wanted[1:] == NOTHING[1:]
    assert 0 < len(wanted[0][b"after"][1]) < DOCUMENTS


@pytest.mark.processes
def test_flushing_a_server_drops_the_definitions_of_a_selective_copy(systems):
    source, target = fill(systems["single"]), systems["two"]
    with copying(source[0].port, target[0].port, db=0) as copy:
        do(source[0], "FLUSHDB")
        copy.switch_over()
    assert seen(target) == NOTHING


@pytest.mark.processes
def test_another_shard_gives_the_definitions_after_the_first_has_left(systems):
    target = systems["single"]
    with ClusterOfProcesses(["gossamer"], 2, arguments=OPTIONS) as cluster:
        source = fill(list(cluster.nodes))
        leaving = add_empty_primary(cluster)
        wait_until(lambda: do(leaving, "FT._LIST"), 60)  # a new node gets the definitions
        with copying(source[0].port, target[0].port) as copy:
            shards = copy.copy.mirror.shards
            with copy.copy.applier.lock:  # the order of the shards is random
                for each in sorted(shards.shards, key=lambda each: each.address.port != leaving.port):
                    each.is_defining = each.address.port == leaving.port
            succeeds("cluster", "del-node", source[0], cluster.node_id(-1))
            do(source[0], *CHANGES)
            wanted = seen(source)
            copy.switch_over()
        assert seen(target) == wanted


@pytest.mark.processes
def test_the_browsers_console_covers_all_shards(systems):
    nodes = fill(systems["two"])
    with Browse(at(nodes[0]), "--allow-actions") as api:
        assert api("console/commands")["indexes"] == ["i"]
        (reply,) = api("console", line="FT.SEARCH i fox LIMIT 0 99")["replies"]
        assert len(reply["table"]["rows"]) == DOCUMENTS
        with pytest.raises(ApiError, match=f"deletes its {DOCUMENTS} keys"):
            api("console", line="FT.DROPINDEX i DD")
