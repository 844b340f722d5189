"""A large key is not dumped. It is read in pieces or from a snapshot, as a state that it really had."""

import json
import random
import re
import threading
import time
from contextlib import contextmanager

import pytest

from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_sizes import content_bytes
from gossamer.ops.data.piece_reader import Pace
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot
from gossamer.ops.data.router import Router
from gossamer.ops.restore import busy_keys
from rdb.content import collect
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import AT_ONCE, data, do, fails, move_slot, open_slot, succeeds

pytestmark = pytest.mark.processes

PEERS = ("redis-server-6.2", "redis-server-8.8", "valkey-server-9")
LOGGING = [*AT_ONCE, "--slowlog-log-slower-than", "0", "--slowlog-max-len", "100000"]
ELEMENTS = [b"%d:" % index + random.Random(index).randbytes(1000) for index in range(400)]
SCORES = ("0.1", "-inf", "1e-320", "0.30000000000000004", "9007199254740993", "inf")
LATER_MS = 4102444800000
# The user that `gossamer acl compare` of 0.8.0 printed, without the rules for CLIENT.
OLD_RIGHTS = (
    "~* +info +cluster|nodes +readonly +dbsize +select +psync|? +replconf|ack +acl|dryrun +scan +dump +pttl "
    "+pexpiretime +asking +function|list +mget +client"
)


def leave_little_memory(*servers):
    """With 1 MB free, the keys of 400 KB count as large. Nothing can be evicted that has no TTL."""
    for server in servers:
        limit = int(server.info("memory")["used_memory"]) + (1 << 20)
        do(
            server,
            f"CONFIG SET maxmemory {limit}",
            "CONFIG SET maxmemory-policy volatile-lru",
            "SLOWLOG RESET",
        )


def logged(server):
    return [[entry[3][0].upper(), *entry[3][1:]] for entry in do(server, "SLOWLOG GET 100000")]


def dumped(server):
    return {words[1] for words in logged(server) if words[0] == b"DUMP" and b"large" in words[1]}


def snapshots(server):
    return int(server.info("stats")["sync_full"])


def content(source, path):
    succeeds("restore", source, path, "--ttl", "keep")
    return collect(path.read_bytes()).content()


def every_type(kind):
    commands = [
        ["SET", "large string", b"".join(ELEMENTS)],
        ["RPUSH", "large list", "", "7", "007", *ELEMENTS],
        ["SADD", "large set", "", "7", *ELEMENTS],
        ["HSET", "large hash", *ELEMENTS, "", ""],
        [
            "ZADD",
            "large zset",
            *(w for i, each in enumerate(ELEMENTS) for w in (SCORES[i % len(SCORES)], each)),
        ],
        *(["XADD", "large stream", i + 1, f"f{i % 3}", each, "f", i] for i, each in enumerate(ELEMENTS)),
        *(["XGROUP", "CREATE", "large stream", name, start] for name, start in (("g", 0), ("idle", 17))),
        ["XREADGROUP", "GROUP", "g", "one", "COUNT", 30, "STREAMS", "large stream", ">"],
        ["XREADGROUP", "GROUP", "g", "two", "COUNT", 5, "STREAMS", "large stream", ">"],
        ["XCLAIM", "large stream", "g", "three", 0, 4, "TIME", 1700000000000, "RETRYCOUNT", 9],
        ["XGROUP", "CREATECONSUMER", "large stream", "idle", "new"],
        ["XACK", "large stream", "g", 2],
        ["XDEL", "large stream", 1, 7, 400],
    ]
    if kind != PEERS[0]:
        commands += [
            ["PEXPIREAT", "large list", LATER_MS],
            ["HSET", "large expiring hash", *ELEMENTS],
            ["HPEXPIREAT", "large expiring hash", LATER_MS, "FIELDS", 2, *ELEMENTS[:4:2]],
            ["HPEXPIREAT", "large expiring hash", LATER_MS + 5, "FIELDS", 1, ELEMENTS[8]],
        ]
    return commands


@pytest.mark.parametrize("has_small_keys", [True, False])
@pytest.mark.parametrize("kind", ["gossamer", *(pytest.param(p, marks=pytest.mark.peers) for p in PEERS)])
def test_every_type_read_in_pieces_is_what_a_snapshot_has(kind, has_small_keys, tmp_path):
    with ServerProcess(kind, LOGGING) as server:
        do(server, *["SET small 1"] * has_small_keys, "SELECT 2", *every_type(kind))
        wanted = content(server, tmp_path / "replicated.rdb")
        leave_little_memory(server)
        succeeds("backup", "--scan", server, tmp_path / "store")
        assert content(tmp_path / "store", tmp_path / "scanned.rdb") == wanted
        succeeds("compare", tmp_path / "replicated.rdb", server)
        assert (dumped(server), snapshots(server)) == (set(), 1)


def test_a_set_keeps_the_times_of_its_members(tmp_path):
    with ServerProcess("gossamer", [*LOGGING, "--compat", "redis:8.12"]) as server:
        do(server, ["SADD", "large", *ELEMENTS], ["SPEXPIREAT", "large", LATER_MS, "MEMBERS", 1, ELEMENTS[3]])
        leave_little_memory(server)
        succeeds("backup", "--scan", server, tmp_path)
        assert (dumped(server), snapshots(server)) == (set(), 0)
        do(server, "FLUSHALL", "CONFIG SET maxmemory 0")
        succeeds("restore", tmp_path, server, "--ttl", "keep")
        assert do(server, ["SPEXPIRETIME", "large", "MEMBERS", 2, *ELEMENTS[2:4]]) == [-1, LATER_MS]


@pytest.fixture(scope="module")
def started():
    with ServerProcess("gossamer", LOGGING) as one, ServerProcess("gossamer", LOGGING) as other:
        yield one, other


@pytest.fixture
def pair(started):
    for server in started:
        do(server, "FLUSHALL", "CONFIG SET maxmemory 0", "ACL SETUSER default +@all", "CONFIG RESETSTAT")
        do(server, "SET small 1", ["RPUSH", "large", *ELEMENTS])
    return started


def on_request(monkeypatch, word, action):
    """Call `action` before each request of a tool that has this word."""
    send = Connection.send_bytes

    def send_after_action(self, request):
        if word in request:
            action()
        send(self, request)

    monkeypatch.setattr(Connection, "send_bytes", send_after_action)


def test_a_difference_in_the_middle_is_found(pair):
    do(pair[1], "LSET large 200 other")
    leave_little_memory(*pair)
    assert "different value: large" in fails("compare", *pair, "--rechecks", 1, status=3)
    assert not dumped(pair[0]) | dumped(pair[1])


@pytest.mark.parametrize("may_replicate", [True, False])
def test_a_queue_that_keeps_changing_is_not_torn(pair, may_replicate, monkeypatch, tmp_path):
    server = pair[0]
    do(server, f"ACL SETUSER default {'+' if may_replicate else '-'}psync")
    leave_little_memory(server)
    on_request(monkeypatch, b"LRANGE", lambda: do(server, "RPOPLPUSH large large"))
    output = succeeds("backup", "--scan", server, tmp_path)
    assert (dumped(server), snapshots(server)) == ((set(), 1) if may_replicate else ({b"large"}, 0))
    assert ("is read whole" in output and "it keeps changing" in output) != may_replicate
    succeeds("restore", tmp_path, pair[1], "--replace", "--save-removed", "none")
    assert data(pair[1]) == data(server)


def test_a_queue_that_only_dump_can_read_costs_no_keys(pair, monkeypatch, tmp_path):
    server = pair[0]
    do(server, "ACL SETUSER default -psync", *[["RPUSH", "large", *ELEMENTS]] * 7)
    do(server, *(["SET", f"session {index}", each, "EX", 3600] for index, each in enumerate(ELEMENTS)))
    leave_little_memory(server)
    on_request(monkeypatch, b"LRANGE", lambda: do(server, "RPOPLPUSH large large"))
    output = fails("backup", "--scan", server, tmp_path)
    assert not dumped(server) and server.info("stats")["evicted_keys"] == "0"
    needed_mib = float(re.search(r"raise maxmemory until ([\d.]+) MiB are free", output)[1])
    limit = int(server.info("memory")["used_memory"]) + int((needed_mib + 0.5) * 2**20)
    do(server, f"CONFIG SET maxmemory {limit}")
    assert "is read whole" in succeeds("backup", "--scan", server, tmp_path)
    assert server.info("stats")["evicted_keys"] == "0"


def test_queues_that_keep_changing_alike_are_equal(pair, monkeypatch):
    leave_little_memory(*pair)
    on_request(monkeypatch, b"LRANGE", lambda: [do(each, "RPUSH large x", "RPOP large") for each in pair])
    succeeds("compare", *pair)
    assert not dumped(pair[0]) | dumped(pair[1])


@contextmanager
def busy_pair(kind, monkeypatch, *writes):
    """A primary and its writable replica, in whose database 2 `writes` run before each read of the list `large`."""
    options = [*LOGGING, "--repl-backlog-size", "16384"]
    with ServerProcess(kind, options) as primary, ServerProcess(kind, options) as replica:
        do(primary, "SELECT 2", ["RPUSH", "large", *ELEMENTS], ["PEXPIREAT", "large", LATER_MS])
        do(replica, "CONFIG SET replica-read-only no", ["REPLICAOF", "127.0.0.1", primary.port])
        replica.wait_for_info(master_link_status="up")
        leave_little_memory(primary, replica)
        turn, begin = threading.Lock(), ReplicaSnapshot.__init__

        def change():
            do(primary, "SELECT 2", *writes)
            wanted = int(primary.info("replication")["master_repl_offset"])
            wait_until(lambda: int(replica.info("replication")["master_repl_offset"]) >= wanted)

        def begin_after_a_change(self, *arguments, **options):
            with turn:  # so no two snapshots have the same value
                change()
                begin(self, *arguments, **options)

        on_request(monkeypatch, b"LRANGE", change)
        monkeypatch.setattr(ReplicaSnapshot, "__init__", begin_after_a_change)
        yield primary, replica


@pytest.mark.parametrize(
    ("damage", "what"), [("PING", None), ("LSET large 200 other", "value"), ("PERSIST large", "expiry")]
)
@pytest.mark.parametrize("kind", ["gossamer", pytest.param(PEERS[1], marks=pytest.mark.peers)])
def test_a_busy_queue_is_compared_with_its_replica_at_one_offset(kind, damage, what, monkeypatch):
    with busy_pair(kind, monkeypatch, "RPOPLPUSH large large") as (primary, replica):
        do(replica, "SELECT 2", damage)
        output = fails("compare", primary, replica, "--list", status=3 if what else 0)
        assert re.findall(r'^(\w+) 2 "large"', output, re.MULTILINE) == [what] * bool(what)
        assert "cannot be compared" not in output and not dumped(primary) | dumped(replica)
        assert snapshots(replica) == 3


@pytest.mark.parametrize("source", ["key", "database"])
def test_a_queue_that_is_fed_from_elsewhere_is_not_called_different(source, monkeypatch):
    writes = ["RPUSH other x", "RPOPLPUSH other large"]
    if source == "database":
        writes = ["MOVE large 3", "SELECT 3", "RPUSH large x", "MOVE large 2", "SELECT 2", "RPUSH large y"]
        writes = ["MULTI", *writes, "EXEC"]
    with busy_pair("gossamer", monkeypatch, *writes) as (primary, replica):
        output = fails("compare", primary, replica, "--list", "--db", 2, "--keys", "large", status=3)
        assert 'changing 2 "large"' in output


def test_a_time_that_is_renewed_does_not_expire_during_the_replay(monkeypatch):
    with busy_pair("gossamer", monkeypatch, "RPOPLPUSH large large", "PEXPIRE large 3000") as pair:
        apply = busy_keys.apply_writes

        def apply_late(*arguments):
            do(pair[0], "SELECT 2", "PERSIST large")
            time.sleep(3)
            return apply(*arguments)

        monkeypatch.setattr(busy_keys, "apply_writes", apply_late)
        succeeds("compare", *pair, "--rechecks", 1)


@pytest.mark.parametrize("kind", ["gossamer", *(pytest.param(p, marks=pytest.mark.peers) for p in PEERS[1:])])
def test_the_printed_user_compares_a_busy_queue_whatever_the_backlog(kind, monkeypatch):
    rules = succeeds("acl", "compare").splitlines()[0]
    password = re.search(r">(\w+)", rules)[1]
    filler = ["SET", "filler", "x" * 20000]
    with busy_pair(kind, monkeypatch, "RPOPLPUSH large large", filler, filler, "DEL filler") as pair:
        for server in pair:
            do(server, rules)
        urls = [f"redis://gossamer-compare:{password}@127.0.0.1:{server.port}" for server in pair]
        assert "cannot be compared" not in succeeds("compare", *urls, "--keys", "large")
        assert [do(server, "ACL LOG") for server in pair] == [[], []]


def test_a_change_of_a_group_is_noticed_although_watch_ignores_it(pair, monkeypatch, tmp_path):
    server, acknowledged = pair[0], iter(range(1, 400))
    do(server, "DEL large", *(["XADD", "large", i + 1, "f", each] for i, each in enumerate(ELEMENTS)))
    do(server, "XGROUP CREATE large g 0", "XREADGROUP GROUP g c STREAMS large >")
    leave_little_memory(server)
    on_request(monkeypatch, b"XPENDING", lambda: do(server, f"XACK large g {400 - next(acknowledged)}"))
    succeeds("backup", "--scan", server, tmp_path)
    assert (dumped(server), snapshots(server)) == (set(), 1)
    monkeypatch.undo()
    succeeds("compare", tmp_path, server)


@pytest.mark.parametrize(
    "commands",
    [
        [["HSET", "large", *(f"field {index}" for index in range(600)), "huge", b"".join(ELEMENTS * 2)]],
        [["RPUSH", "large", b"".join(ELEMENTS)]],
        [["JSON.SET", "large", "$", json.dumps([each.hex() for each in ELEMENTS[:200]])]],
    ],
    ids=["one huge field", "one element", "module"],
)
def test_what_has_no_small_pieces_is_taken_from_a_snapshot(pair, commands, tmp_path):
    do(pair[0], "DEL large", *commands)
    succeeds("restore", pair[0], tmp_path / "replicated.rdb")
    leave_little_memory(pair[0])
    succeeds("backup", "--scan", pair[0], tmp_path / "store")
    assert not dumped(pair[0])
    assert "source 2 keys" in succeeds("compare", tmp_path / "store", tmp_path / "replicated.rdb")


def test_without_memory_usage_the_elements_are_counted(pair):
    leave_little_memory(*pair)
    for server in pair:
        do(server, "ACL SETUSER default -memory -psync")
    succeeds("compare", *pair)
    assert not dumped(pair[0]) | dumped(pair[1])


def test_the_user_of_an_earlier_release_keeps_working(pair, tmp_path):
    for server in pair:
        do(server, f"ACL SETUSER old reset on >secret {OLD_RIGHTS}", "ACL LOG RESET")
    leave_little_memory(*pair)
    one, other = (f"redis://old:secret@127.0.0.1:{server.port}" for server in pair)
    succeeds("compare", one, other)
    assert not dumped(pair[0]) | dumped(pair[1])
    assert "denies MEMORY USAGE and TYPE" in succeeds("backup", "--scan", one, tmp_path)
    succeeds("compare", tmp_path, other)
    assert do(pair[0], "ACL LOG") == []


def test_a_compressed_queue_costs_no_sessions(tmp_path):
    with ServerProcess("gossamer", [*LOGGING, "--list-compress-depth", "1"]) as server:
        do(server, *(["SET", f"session {i}", each, "EX", 9000] for i, each in enumerate(ELEMENTS)))
        do(server, *[["RPUSH", "large", *ELEMENTS[:1] * 500]] * 8)
        leave_little_memory(server)
        succeeds("backup", "--scan", server, tmp_path)
        succeeds("compare", tmp_path, server)
        assert (dumped(server), do(server, "DBSIZE")) == (set(), 401)


def with_a_run(kind):
    """Elements with a run of much larger ones, which MEMORY USAGE does not reveal."""
    if kind == "compressed":
        small = [b"x%d" % index for index in range(3000)]
        run = [b"%d" % index + b"compressible" * 4000 for index in range(100)]
        return [["RPUSH", "large", *part] for part in (small * 6, *([each] for each in run), small * 6)]
    values = [b"%d" % index + b"x" * (50_000 if 3000 <= index < 3080 else 1000) for index in range(8000)]
    if kind == "alternating":
        values[3000:3160] = [each for large in values[3000:3080] for each in (large, b"id")]
    if kind == "stream":
        return [["XADD", "large", index + 1, "f", each] for index, each in enumerate(values)]
    if kind == "zset":
        return [["ZADD", "large", index, each] for index, each in enumerate(values)]
    return [["RPUSH", "large", each] for each in values]


@pytest.mark.parametrize("shape", ["compressed", "list", "alternating", "zset", "stream"])
@pytest.mark.parametrize("kind", ["gossamer", pytest.param(PEERS[1], marks=pytest.mark.peers)])
def test_a_run_of_larger_elements_makes_no_large_reply(kind, shape, monkeypatch, tmp_path):
    with ServerProcess(kind, [*AT_ONCE, "--list-compress-depth", str(int(shape == "compressed"))]) as server:
        do(server, *(["SET", f"session {i}", each, "PXAT", LATER_MS] for i, each in enumerate(ELEMENTS)))
        do(server, *with_a_run(shape))
        wanted = content(server, tmp_path / "replicated.rdb")
        leave_little_memory(server)
        sizes, call_each = [], Connection.call_each

        def measured(self, requests):
            replies = call_each(self, requests)
            sizes.append(content_bytes(replies))
            return replies

        monkeypatch.setattr(Connection, "call_each", measured)
        succeeds("backup", "--scan", server, tmp_path / "store")
        assert max(sizes) < 1 << 19
        assert (server.info("stats")["evicted_keys"], snapshots(server)) == ("0", 1)
        assert content(tmp_path / "store", tmp_path / "scanned.rdb") == wanted


def test_a_scan_remembers_the_large_elements_of_earlier_pieces():
    pace = Pace(100_000, 1 << 20, 1 << 20, False)
    pace.add(100, 2_000_000)
    for _ in range(6):
        pace.add(pace.count, 10 * pace.count)
    assert pace.count < 100


def test_evictions_qualify_the_verdict_and_fail_nothing(pair, monkeypatch, tmp_path):
    def evict():
        do(pair[0], "SET session 1 EX 9000", "CONFIG SET maxmemory-policy volatile-lru")
        do(pair[0], "CONFIG SET maxmemory 1", "PING", "CONFIG SET maxmemory 0")

    on_request(monkeypatch, b"DUMP\r\n$5\r\nsmall", evict)
    assert "equal, but " in succeeds("compare", *pair)
    assert ", but 1 key was evicted meanwhile" in succeeds("backup", "--scan", pair[0], tmp_path / "1")
    assert "evicted 1 key" in succeeds("restore", "--scan", pair[0], tmp_path / "copy.rdb")
    for words in (["compare", *pair], ["backup", "--scan", pair[0], tmp_path / "2"]):
        output = succeeds(*words, "--json")
        assert json.JSONDecoder().raw_decode(output, output.index("{"))[0]["evicted_keys"] > 0


def test_a_key_of_a_moving_slot_is_read_where_it_is(tmp_path):
    with ClusterOfProcesses(["gossamer"], 2, 0, LOGGING) as cluster:
        do(cluster.nodes[0], *(["RPUSH", f"{{b}}large{index}", *ELEMENTS] for index in range(2)))
        succeeds("backup", cluster.nodes[0], tmp_path)
        open_slot(cluster, ["{b}large0"])
        leave_little_memory(*cluster.nodes)
        succeeds("compare", tmp_path, cluster.nodes[0])
        assert not dumped(cluster.nodes[0]) | dumped(cluster.nodes[1])


@pytest.mark.parametrize("redirection", ["MOVED", "ASK"])
def test_a_key_that_moves_while_it_is_read_costs_no_snapshot(redirection, monkeypatch, tmp_path):
    with ClusterOfProcesses(["gossamer"], 2, 0, LOGGING) as cluster:
        first, last = cluster.nodes
        do(first, ["RPUSH", "{b}large", *ELEMENTS])
        wanted = content(first, tmp_path / "replicated.rdb")
        for node in cluster.nodes:
            limit = int(node.info("memory")["used_memory"]) + (3 << 19)
            do(node, f"CONFIG SET maxmemory {limit} maxmemory-policy volatile-lru", "CONFIG RESETSTAT")
        moves = [lambda: move_slot(cluster) if redirection == "MOVED" else open_slot(cluster, ["{b}large"])]
        on_request(monkeypatch, b"LRANGE", lambda: moves and moves.pop()())
        output = succeeds("backup", "--scan", first, tmp_path / "store")
        assert not moves and "is read whole" not in output and snapshots(first) + snapshots(last) == 0
        assert content(tmp_path / "store", tmp_path / "scanned.rdb") == wanted


@pytest.mark.parametrize("tool", ["backup", "restore"])
@pytest.mark.parametrize("kind", ["gossamer", pytest.param(PEERS[1], marks=pytest.mark.peers)])
def test_the_printed_user_scans_idle_and_busy_keys(kind, tool, monkeypatch, tmp_path):
    rules = succeeds("acl", tool, *["--scan"] * (tool == "backup")).splitlines()[0]
    with ServerProcess(kind, LOGGING) as server:
        do(server, rules, *every_type(kind))
        wanted = content(server, tmp_path / "replicated.rdb")
        leave_little_memory(server)
        on_request(monkeypatch, b"LRANGE", lambda: do(server, ["LSET", "large list", 1, "7"]))
        password = re.search(r">(\w+)", rules)[1]
        url = f"redis://{rules.split()[2]}:{password}@127.0.0.1:{server.port}"
        copy = tmp_path / ("store" if tool == "backup" else "copy.rdb")
        succeeds(tool, "--scan", url, copy, *["--ttl", "keep"] * (tool == "restore"))
        assert (dumped(server), snapshots(server), do(server, "ACL LOG")) == (set(), 2, [])
        assert content(copy, tmp_path / "scanned.rdb") == wanted


@pytest.mark.parametrize("tool", ["browse", "cluster import"])
def test_the_printed_users_may_take_a_busy_key_from_a_snapshot(pair, tool, monkeypatch):
    server = pair[0]
    rules = succeeds("acl", *tool.split(), "--name", "tool").splitlines()[0]
    do(server, "ACL DELUSER tool", re.findall(r"\([^)]*\)|\S+", rules))
    leave_little_memory(server)
    on_request(monkeypatch, b"LRANGE", lambda: do(server, "RPOPLPUSH large large"))
    access = Access(user="tool", password=re.search(r">(\w+)", rules)[1])
    with Router(Address("127.0.0.1", server.port), access) as router:
        entry = KeyReader(router).read_one((0, b"large"))
    assert (dumped(server), snapshots(server)) == (set(), 1)
    do(server, "CONFIG SET maxmemory 0", ["RESTORE", "copy", 0, entry.payload()])
    assert do(server, "LRANGE copy 0 -1") == do(server, "LRANGE large 0 -1")
