"""How a value is stored never shows: in a bucket, in the arena, compact or held, it behaves as its model does."""

import copy
import random

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.limits import POLICIES
from gossamer.datatypes.stream_packing import PackedStream
from gossamer.datatypes.streams import Stream
from gossamer.keyspace import database as storage
from gossamer.keyspace.database import FEW_STREAMS
from gossamer.keyspace.defrag import MOVING, REGION_SHIFT, Defragmenter
from gossamer.keyspace.expiry import ExpireCycle
from gossamer.persistence.aof_content import CommandsEncoder
from gossamer.persistence.encoder import write_keyspace
from gossamer.resp.parser import RequestParser
from gossamer.server.assembly import assemble_engine
from support.wire import parse_one

LONG = b"x" * 70


class Server:
    def __init__(self, by_slot: bool = False) -> None:
        self.clock = ManualClock()
        self.engine = assemble_engine(self.clock)
        if by_slot:
            self.engine.keyspace.keep_by_slot()
        self.client = self.engine.new_client()
        self.db = self.client.db

    def __call__(self, *words):
        self.client.reply.out.truncate(0)
        self.engine.execute(self.client, [w if isinstance(w, bytes) else str(w).encode() for w in words])
        reply = parse_one(self.client.reply.out.getvalue())
        assert not reply.is_error, (words[:2], reply)
        return reply.plain()

    def wait(self, ms: int) -> None:
        self.clock.advance_ms(ms)
        self.engine.begin_iteration()

    def content(self, key: bytes):
        kind = self("TYPE", key)
        if kind in (b"hash", b"zset"):
            flat = self("HGETALL", key) if kind == b"hash" else self("ZRANGE", key, 0, -1, "WITHSCORES")
            return dict(zip(flat[::2], flat[1::2], strict=True))
        if kind == b"stream":
            return [flat[1] for _, flat in self("XRANGE", key, "-", "+")]
        if kind == b"set":
            return set(self("SMEMBERS", key))
        return self("LRANGE", key, 0, -1) if kind == b"list" else self("GET", key)


def change(server: Server, model: dict, key: bytes, rng: random.Random) -> None:
    """The first letter of a key is its type."""
    value = rng.randbytes(rng.choice([1, 4, 4, 60, 70, 96, 97, 100, 100, 600] * 3 + [5000, 33000]))
    name = b"%d" % rng.randrange(6) * rng.choice([1, 1, 70, 300])
    removes = rng.random() < 0.25
    match key[:1]:
        case b"t" if removes:
            model[key] = model.get(key, b"") + value
            server("APPEND", key, value)
        case b"t":
            model[key] = value
            server("SET", key, value, *rng.choice([(), ("EX", 1000), ("KEEPTTL",)]))
        case b"h" | b"z" if removes:
            was_there = model.setdefault(key, {}).pop(name, None) is not None
            assert server("HDEL" if key[:1] == b"h" else "ZREM", key, name) == was_there
        case b"h":
            model.setdefault(key, {})[name] = value
            server("HSET", key, name, b"first", name, value)
        case b"z":
            model.setdefault(key, {})[name] = b"%d.5" % value[0]
            server("ZADD", key, model[key][name], name)
        case b"s":
            server("SREM" if name in model.setdefault(key, set()) else "SADD", key, name)
            model[key] ^= {name}
        case b"l" if removes and key in model:
            assert server("LPOP", key) == model[key].pop(0)
        case b"l":
            model.setdefault(key, []).append(value)
            server("RPUSH", key, value)
        case b"x":
            model[key] = [*model.get(key, []), value][-6:]
            server("XADD", key, "MAXLEN", 6, "*", "f", value)
    if not model[key]:
        del model[key]


@pytest.mark.slow
@pytest.mark.parametrize("by_slot", [False, True])
def test_keys_that_were_copied_moved_and_restored_never_change_together(
    by_slot: bool, all_cases: bool
) -> None:
    rng = random.Random(by_slot)
    server, model = Server(by_slot), {}
    for _ in range(4000 if all_cases else 1500):
        kind = rng.choice("tthzslx")
        key, other = (f"{kind}{number}".encode() for number in rng.sample(range(5), 2))
        step = rng.randrange(30) if key in model else -1
        if step in (0, 1):
            server(*(("COPY", key, other) if step else ("RESTORE", other, 0, server("DUMP", key))), "REPLACE")
            model[other] = copy.copy(model[key])
        elif step == 2:
            server("RENAME", key, other)
            model[other] = model.pop(key)
        elif step in (3, 4):
            server(*(("EXPIRE", key, 1000) if step == 3 else ("PERSIST", key)))
        else:
            change(server, model, key, rng)
        assert [server.content(key), server.content(other)] == [model.get(key), model.get(other)]
    rewritten, parser = Server(), RequestParser(server.engine.limits)
    keyspace = server.engine.keyspace
    write_keyspace(CommandsEncoder(parser.feed, keyspace, [], -1), keyspace, None)
    while argv := parser.next():
        rewritten(*argv)
    assert {key: rewritten.content(key) for key in rewritten.db.keys()} == model
    server("DEL", *model)
    arena = server.db.table.arena
    assert server.db.values_bytes == 0 and arena.count == 0
    left = [row for row in arena.classes if row and row.count]
    assert all(row.count == 1 and row.hole >= 0 for row in left)  # a free cell for the next value
    assert sum(map(bool, arena.pages)) == len(left)


def everything(server: Server) -> dict:
    keys = server.db.keys()
    return {key: (server.content(key), server("PEXPIRETIME", key)) for key in keys}


@pytest.mark.sample(1)
@pytest.mark.slow
@pytest.mark.parametrize("by_slot", [False, True])
def test_defragmentation_between_commands_changes_no_data(by_slot: bool, all_cases: bool) -> None:
    """How many steps a pass takes depends on the allocator's addresses, so it goes on until enough has been moved."""
    servers = [Server(by_slot), Server(by_slot)]
    defragmenter = Defragmenter(servers[0].engine.keyspace)
    passes = 0
    for seed in range(2000):
        for server in servers:
            rng = random.Random(seed)
            for _ in range(20):
                key, name, value = (
                    rng.randrange(6),
                    rng.randrange(600),
                    rng.randbytes(rng.choice([5, 90, 700])),
                )
                server("SET", name, value * rng.choice([1, 1, 60]), "EX", 1000 + name)
                server("HSET", f"h{key}", name, value)
                server("HSET", f"packed{name}", key, value)
                server("SADD", f"s{key}", value)
                server("ZADD", f"z{key}", name, value)
                server(rng.choice(["LPUSH", "RPUSH"]), f"l{key}", value)
                server("XADD", f"x{key}", "MAXLEN", 200, "*", "f", value)
                server("DEL", rng.randrange(600), f"packed{rng.randrange(600)}")
            if seed % 50 == 49:
                server(*rng.choice([("DEL", "h0", "z0", "l0", "x0"), ("RENAME", "s0", "s1"), ("FLUSHALL",)]))
            server.engine.state.lazyfree.free_step()
        if not defragmenter.step():
            passes += 1
            defragmenter.start(0, 1 << 30 if passes % 2 else 50_000)
        if seed % 50 == 48:
            assert everything(servers[0]) == everything(servers[1])
            assert servers[0].db.used_bytes() == servers[1].db.used_bytes()
            if (
                seed > (200 if all_cases else 100)
                and passes > 2
                and servers[0].engine.state.defrag_hits > 100
            ):
                return
    pytest.fail(f"{passes} passes have moved {servers[0].engine.state.defrag_hits} blocks")


def test_defragmentation_holds_nothing_after_a_flush_in_mid_pass() -> None:
    server = Server()
    for number in range(20_000):
        server("SET", number, LONG)
    defragmenter = Defragmenter(server.engine.keyspace)
    defragmenter.start(0, 1 << 30)
    while defragmenter.phase != MOVING:
        defragmenter.step()
    defragmenter.step()
    server("FLUSHALL")
    server("SET", "new", LONG)
    while server.engine.state.lazyfree.free_step() | defragmenter.step():
        pass
    assert defragmenter.lists == [] and defragmenter.kept.is_empty()
    assert everything(server) == {b"new": (LONG, -1)}


@pytest.mark.parametrize("size", [1, 60, 500, 8000, 20_000])
def test_a_field_is_overwritten_in_one_hash_only(size: int) -> None:
    server = Server()
    fields = {b"n": b"125", b"data": b"x" * size, b"status": b"queued"}
    server("HSET", "k", *(word for pair in fields.items() for word in pair))
    server("EXPIRE", "k", 100)
    server("COPY", "k", "copy")
    assert [server("HINCRBY", "k", "n", 1) for _ in range(4)] == [126, 127, 128, 129]
    assert server("HSET", "k", "status", "failed") == server("HSET", "k", "data", b"y" * size) == 0
    assert server.content(b"k") == {b"n": b"129", b"data": b"y" * size, b"status": b"failed"}
    assert server.content(b"copy") == fields
    assert server("TTL", "k") == 100


def test_a_value_of_the_same_size_obeys_a_lowered_threshold() -> None:
    server = Server()
    server("HSET", "k", "f", "x" * 40)
    server.engine.limits.hash_max_listpack_value = 10
    server("HSET", "k", "f", "y" * 40)
    assert server("OBJECT", "ENCODING", "k") == b"hashtable"


@pytest.mark.parametrize("size", [10, 96, 97, 2047, 2048, 32767, 32768])
def test_a_string_is_overwritten_without_touching_its_neighbours_or_copies(size: int) -> None:
    server = Server()
    value = random.Random(size).randbytes(size)
    server("MSET", "before", value, "k", value, "after", value)
    server("EXPIRE", "k", 100)
    server("COPY", "k", "copy")
    assert server("SETRANGE", "k", size - 3, "end") == server("SETRANGE", "k", 0, "\0") == size
    assert (server("SETBIT", "k", 7, 1), server("GETBIT", "k", 8 * size - 3)) == (0, 1)
    assert server("MGET", "before", "k", "after", "copy") == [
        value,
        b"\1" + value[1:-3] + b"end",
        value,
        value,
    ]
    assert (server("TTL", "k"), server("OBJECT", "ENCODING", "k")) == (100, b"raw")


@pytest.mark.parametrize(
    ("add", "remove", "encoding", "rdb_type"),
    [
        (lambda name: ("HSET", "k", name, 1), "HDEL", b"hashtable", 4),
        (lambda name: ("SADD", "k", name), "SREM", b"hashtable", 2),
        (lambda name: ("ZADD", "k", 1, name), "ZREM", b"skiplist", 5),
    ],
)
def test_a_long_element_changes_the_reported_encoding_but_costs_only_its_bytes(
    add, remove, encoding, rdb_type
) -> None:
    server = Server()
    server(*add("a"))
    server(*add(LONG))
    server("RESTORE", "k", 0, server("DUMP", "k"), "REPLACE")
    assert server("MEMORY", "USAGE", "k") < 130
    server(remove, "k", LONG)
    for number in range(100):
        assert (server("OBJECT", "ENCODING", "k"), server("DUMP", "k")[0]) == (encoding, rdb_type)
        server(*add(number))
    assert len(server.content(b"k")) == 101


@pytest.mark.parametrize("by_slot", [False, True])
@pytest.mark.parametrize(
    ("add", "remove", "encoding"),
    [("HSET", "HDEL", b"hashtable"), ("SADD", "SREM", b"hashtable"), ("ZADD", "ZREM", b"skiplist")],
)
def test_a_large_collection_that_has_shrunk_is_packed_again(
    add: str, remove: str, encoding: bytes, by_slot: bool
) -> None:
    server = Server(by_slot)
    model = {b"m%d" % n: [b"-0", b"inf", b"0.1", b"7"][n % 4] for n in range(600)}
    for left in (600, 20, 600, 1):
        for name, text in model.items():
            server(add, "k", *{"HSET": (name, text), "SADD": (name,), "ZADD": (text, name)}[add])
        server("EXPIRE", "k", 100)
        before = server.content(b"k")
        gone = list(model)[left:]
        server(remove, "k", "absent", *gone)
        kept = before - set(gone) if add == "SADD" else {k: v for k, v in before.items() if k not in gone}
        assert len(kept) == left and server.content(b"k") == kept
        assert (server("OBJECT", "ENCODING", "k"), server("TTL", "k")) == (encoding, 100)
        assert (server.db.values_bytes == 0) == (left < 600)


def test_a_pass_of_defragmentation_takes_the_emptiest_regions_up_to_its_limit() -> None:
    defragmenter = Defragmenter(Server().engine.keyspace)
    chosen = []
    for limit in (10_000, 50_000, 1 << 30):
        defragmenter.start(0, limit)
        defragmenter.prepare()
        for region in range(1, 21):
            defragmenter.count(region << REGION_SHIFT, 1000 * region)
        defragmenter.grade()
        defragmenter.choose_sources()
        chosen.append([n for n in range(1, 21) if defragmenter.is_in_source(n << REGION_SHIFT, 1)])
    assert chosen == [list(range(1, most + 1)) for most in (4, 10, 20)]


def test_a_compact_sorted_set_keeps_the_sign_of_zero_as_a_skiplist_does() -> None:
    server = Server()
    server("ZADD", "k", "-0", LONG, "0.1", "a")
    assert server("ZSCORE", "k", LONG) == b"-0"
    assert server("ZSCAN", "k", 0)[1] == [LONG, b"-0", b"a", b"0.10000000000000001"]


@pytest.mark.parametrize("name", [b"token", b"n" * 300])
def test_a_small_hash_with_expiring_fields_is_packed_with_its_long_values(name: bytes) -> None:
    rng = random.Random(4)
    server, model = Server(), {name: rng.randbytes(900)}
    server("HSET", "k", name, model[name])
    server("HEXPIRE", "k", 100, "FIELDS", 1, name)
    for step in range(400):
        is_small = step < 200
        field = b"%d" % rng.randrange(12 if is_small else 90)
        model[field] = rng.randbytes(rng.choice([0, 20, 512, 513, 1000]))
        server("HSET", "k", field, model[field])
        if step % 3 == 0:
            server("HEXPIRE", "k", 200, "FIELDS", 1, field)
        if step % 7 == 0:
            server("HDEL", "k", field)
            del model[field]
        assert server.content(b"k") == model
        if is_small:
            assert (server.db.values_bytes == 0) == (name == b"token")
    assert server.db.values_bytes > 0
    assert server("HTTL", "k", "FIELDS", 1, name) == [100]


@pytest.mark.parametrize(
    "loss", [("HSET", "k", "a", 3), ("HPERSIST", "k", "FIELDS", 1, "a"), ("HDEL", "k", "a"), ("PING",)]
)
def test_a_small_hash_stays_packed_without_its_last_expire_time(loss: tuple) -> None:
    server = Server()
    for _ in range(2):
        server("HSET", "k", "a", 1, "b", 2)
        server("HPEXPIRE", "k", 100, "FIELDS", 1, "a")
        assert server.db.timed_hashes.count() == 1
        server(*loss)
        server.wait(200)
        ExpireCycle(server.engine.keyspace, server.clock).slow()
        assert server.db.timed_hashes.count() == 0
        server("HSET", "k", "b", 4)
        rest = {"HSET": {b"a": b"3"}, "HPERSIST": {b"a": b"1"}}.get(loss[0], {})
        server("RESTORE", "twin", 0, server("DUMP", "k"), "REPLACE")
        assert server.content(b"k") == server.content(b"twin") == {b"b": b"4", **rest}
        assert server.db.values_bytes == 0


@pytest.mark.parametrize(
    ("entries", "size", "most", "form"),
    [(10, 300, 10, bytes), (300, 20, 20, bytes), (60, 300, 60, PackedStream), (600, 300, 20, PackedStream),
     (90, 3000, 90, Stream), (2, 20_000, 2, Stream)],
)  # fmt: skip
def test_the_form_of_a_stream_among_many_follows_from_its_size(
    entries: int, size: int, most: int, form: type
) -> None:
    server = Server()
    server.db.held_streams = FEW_STREAMS
    model = [b"%*d" % (size, number) for number in range(entries)]
    for value in model:
        server("XADD", "k", "MAXLEN", most, "*", "f", value)
    for _ in ("as added", "as restored"):
        assert server.content(b"k") == model[-most:]
        assert server.db.locate(b"k")
        assert isinstance(server.db.table.found_object() if server.db.values_bytes else b"", form)
        server("RESTORE", "k", 0, server("DUMP", "k"), "REPLACE")


def test_streams_with_groups_are_packed_once_they_are_many() -> None:
    server = Server()
    keys = range(FEW_STREAMS + 20)
    for key in keys:
        server("XGROUP", "CREATE", key, "g", 0, "MKSTREAM")
        server("XADD", key, "1-1", "f", "v")
        server("XREADGROUP", "GROUP", "g", "c", "STREAMS", key, ">")
    assert server.db.held_streams == server.db.table.overflow.count == FEW_STREAMS
    assert all(server("XPENDING", key, "g") == [1, b"1-1", b"1-1", [[b"c", b"1"]]] for key in keys)


@pytest.mark.parametrize("by_slot", [False, True])
def test_scan_hides_expired_keys_at_every_stage_of_the_expire_cycle(by_slot: bool) -> None:
    rng = random.Random(5)
    server, model = Server(by_slot), {}
    cycle = ExpireCycle(server.engine.keyspace, server.clock)
    for _ in range(300):
        for _ in range(rng.randrange(8)):
            key, ms = b"%d" % rng.randrange(200), rng.choice([3, 50, 100_000])
            server("SET", key, "v", "PX", ms)
            model[key] = server.engine.state.now_ms + ms
        server.wait(rng.randrange(10))
        if rng.random() < 0.5:
            cycle.slow()
        live = {key for key, ms in model.items() if ms >= server.engine.state.now_ms}
        cursor, keys = server("SCAN", 0, "COUNT", 10_000)
        assert (cursor, set(keys)) == (b"0", live)


def test_fields_of_small_hashes_expire_whatever_happens_to_their_keys() -> None:
    rng = random.Random(3)
    server, model = Server(), {}  # key -> field -> expire time
    cycle = ExpireCycle(server.engine.keyspace, server.clock)
    never = 1 << 60
    for _ in range(4000):
        key, other = rng.sample([b"a", b"b", b"c", b"d"], 2)
        field, step = b"%d" % rng.randrange(14), rng.randrange(30)
        if step == 0:
            server(*rng.choice([("SET", key, 1), ("PING",)]))
            server("DEL", key)
            model.pop(key, None)
        elif step in (1, 2) and key in model:
            server(*(("RENAME", key, other) if step == 1 else ("COPY", key, other, "REPLACE")))
            model[other] = model.pop(key) if step == 1 else dict(model[key])
        else:
            server("HSET", key, field, bytes(600 if step == 3 else 20))
            model.setdefault(key, {})[field] = never
            if step > 7:
                model[key][field] = server.engine.state.now_ms + rng.randrange(1, 60)
                server("HPEXPIREAT", key, model[key][field], "FIELDS", 1, field)
        server.wait(1)
        now = server.engine.state.now_ms
        model = {
            k: live for k, times in model.items() if (live := {f: t for f, t in times.items() if t >= now})
        }
        assert sorted(server("HKEYS", other)) == sorted(model.get(other, ()))
        cycle.slow()
        assert {k: server.db.peek(k).length() for k in server.db.keys()} == {
            k: len(v) for k, v in model.items()
        }
        assert server.db.timed_hashes.count() == sum(min(times.values()) < never for times in model.values())


def test_values_in_the_arena_survive_the_division_of_a_table_and_prefetching() -> None:
    server = Server(by_slot=True)
    model = {b"{a}%d" % number: b"%d," % number * 40 for number in range(4200)}
    server("MSET", *(word for pair in model.items() for word in pair))
    assert len(server.db.tables()) == 16
    assert server("MGET", *model, "absent") == [*model.values(), None]
    server("DEL", *model)
    assert server.db.used_bytes() < 20_000


@pytest.mark.parametrize("why", ["child", "allkeys-lrm"])
def test_only_writes_renew_the_access_time(why: str) -> None:
    server = Server()
    server.engine.state.has_child = why == "child"
    server.engine.limits.maxmemory_policy = POLICIES.get(why.encode(), 0)
    server("SET", "k", 1)
    server.wait(5000)
    server("GET", "k")
    assert server("OBJECT", "IDLETIME", "k") == 5
    server("INCR", "k")
    assert server("OBJECT", "IDLETIME", "k") == 0


@pytest.mark.parametrize("by_slot", [False, True])
def test_prefetching_skips_values_that_are_objects(by_slot: bool) -> None:
    server = Server(by_slot=by_slot)
    model = {b"%d" % number: b"%05d" % number * (7000 if number % 3 else 30) for number in range(900)}
    server("MSET", *(word for pair in model.items() for word in pair))
    server("RPUSH", "list", *[b"x" * 100] * 200)
    assert server("MGET", "list", "absent", *model) == [None, None, *model.values()]


@pytest.mark.parametrize("by_slot", [False, True])
def test_any_request_may_be_prefetched_for_any_value(by_slot: bool, monkeypatch) -> None:
    monkeypatch.setattr(storage, "PREFETCH_MIN_BYTES", 0)  # compiled code has its own, which the data exceeds
    server = Server(by_slot=by_slot)
    members = [b"member:%d" % number for number in range(600)]
    server("SET", "string", b"x" * 600_000)
    server("APPEND", "string", "y")
    server("SADD", "set", *members)
    server("SADD", "set of integers", *range(500))
    server("HSET", "hash", *members * 2)
    server("HSET", "hash, packed", *members[:200])
    server("ZADD", "zset", *(word for member in members for word in (1, member)))
    server("RPUSH", "list", *members * 4)
    for _ in range(40):
        server("XADD", "tail", "*", "field", LONG * 3)
    server("XGROUP", "CREATE", "tail, empty", "g" * 6000, "$", "MKSTREAM")
    keys = server.db.keys()
    before = [server("DUMP", key) for key in keys]
    requests = [
        [b"ANY", key, *rest] for key in [*keys, b"absent"] for rest in ([], [members[7]], [b"", b"1"])
    ]
    requests += [[b"PING"]] * 8
    rng = random.Random(1)
    for count in (1, 2, 16, 32, 33, len(requests)):
        for _ in range(20):
            first, *others = rng.sample(requests, count)
            server.db.prefetch_requests(first, others)
    assert [server("DUMP", key) for key in keys] == before
    many = keys * 8
    assert server("EXISTS", *many) == server("TOUCH", *many) == len(many)
    assert server("UNLINK", *many) == len(keys)


@pytest.mark.parametrize(
    "write", ["HSET k b 2", "HSET k b 7", "HSET k a 10 b 20", "HINCRBY k b 1", "HINCRBYFLOAT k b 1"]
)
def test_an_update_converts_a_hash_that_is_over_a_lowered_limit(write: str) -> None:
    server = Server()
    server("HSET", "k", "a", 1, "b", 2, "c", 3)
    server.engine.limits.hash_max_listpack_entries = 2
    server(*write.split())
    assert server("OBJECT", "ENCODING", "k") == b"hashtable"
    assert server("HLEN", "k") == 3 and server("HGET", "k", "c") == b"3"


def test_memory_reserved_by_short_appends_is_counted_and_is_not_part_of_the_string() -> None:
    server = Server()
    empty = server.db.used_bytes()
    content = b""
    for number in range(800):
        content += b"%100d" % number
        assert server("APPEND", "log", b"%100d" % number) == len(content)
        assert len(content) < server.db.used_bytes() - empty < len(content) * 1.5 + 1000
    assert server("GET", "log") == content
