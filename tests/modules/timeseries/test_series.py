"""Time series, without a peer."""

import random

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.compat import REDIS_88
from support.in_process.engines import EngineClient, new_client, new_engine
from support.servers import start_gossamer, wait_until
from support.twins import check_damage, check_extreme_arguments, check_recording, run

RULE = "TS.CREATE a;TS.CREATE b;TS.CREATERULE a b AGGREGATION sum 10;TS.MADD a 1 1 a 2 2"


@pytest.fixture
def client():
    return new_client()


def info(client, key):
    fields = client.answer("TS.INFO", key)
    return dict(zip(fields[::2], fields[1::2], strict=True))


@pytest.mark.parametrize(
    ("kind", "counts"), [("countall", [[0, b"3"], [10, b"1"]]), ("countnan", [[0, b"2"]])]
)
def test_rules_that_count_nan(client, kind, counts):
    rule = f"TS.CREATE a;TS.CREATE b;TS.CREATERULE a b AGGREGATION {kind} 10"
    assert b"needs 'compat redis:8.8'" in run(client, rule)
    client = new_client(REDIS_88)
    run(client, rule + ";TS.MADD a 1 nan a 2 1")
    assert client.answer("RESTORE", "a", 0, client.answer("DUMP", "a"), "REPLACE") == b"OK"
    assert run(client, "TS.MADD a 3 nan a 11 1 a 21 nan;TS.RANGE b - +") == counts
    assert run(client, "TS.ADD a 4 nan;TS.RANGE b 0 0") == [[0, b"%d" % (int(counts[0][1]) + 1)]]


@pytest.mark.parametrize("protocol", [2, 3])
def test_recorded_replies_and_dumps(protocol):
    check_recording("timeseries", protocol)


def test_a_computed_nan_is_stored_with_the_same_bits_on_every_processor(client):
    run(client, "CONFIG SET rdbcompression no;TS.CREATE a;TS.CREATE b UNCOMPRESSED;TS.CREATE c UNCOMPRESSED")
    run(client, "TS.CREATERULE a b AGGREGATION var.p 10;TS.CREATERULE a c AGGREGATION twa 100")
    run(client, "TS.MADD a 1 1e308 a 2 1e308 a 3 -1e308 a 4 -1e308 a 11 1")
    for key in "ab":  # the open bucket of the second rule, and the sample of the first
        dump = client.answer("DUMP", key)
        assert bytes.fromhex("000000000000f87f") in dump and bytes.fromhex("000000000000f8ff") not in dump


def test_extreme_arguments():
    check_extreme_arguments("timeseries")


@pytest.mark.parametrize(("encoding", "kind"), [("COMPRESSED", "twa"), ("UNCOMPRESSED", "std.s")])
def test_damaged_payloads(client, encoding, kind):
    run(client, f"TS.CREATE a {encoding} CHUNK_SIZE 48 LABELS l v;TS.CREATE b")
    run(client, f"TS.CREATERULE a b AGGREGATION {kind} 10;TS.MADD a 1 1.1 a 5 2 a 300 7.3 a 301 4")
    check_damage(client, "a", "TS.GET b LATEST;TS.ADD a 400 1;TS.ADD a 2 1;TS.INFO a DEBUG;TS.RANGE a - +")


@pytest.mark.parametrize("kind", ["sum", "first", "range", "var.s", "avg", "count", "twa"])
def test_samples_and_compactions_follow_random_changes(client, kind):
    rng, model = random.Random(kind), {}
    run(client, "TS.CREATE a CHUNK_SIZE 48 DUPLICATE_POLICY last;TS.CREATE b")
    run(client, f"TS.CREATERULE a b AGGREGATION {kind} 10 3")
    for now in range(0, 300, 2):
        time = rng.choice([now, max(0, now - rng.randrange(25)), rng.randint(0, now)])
        if rng.random() < 0.15:
            deleted = [model.pop(each) for each in range(time, time + 21) if each in model]
            assert client.answer("TS.DEL", "a", time, time + 20) == len(deleted)
            assert client.answer("RESTORE", "a", 0, client.answer("DUMP", "a"), "REPLACE") == b"OK"
        else:
            model[time] = rng.randrange(99) / 10
            client.call("TS.ADD", "a", time, model[time])
        assert run(client, "TS.RANGE b - + LATEST") == run(
            client, f"TS.RANGE a - + ALIGN 3 AGGREGATION {kind} 10"
        )
    assert [(time, float(value)) for time, value in run(client, "TS.RANGE a - +")] == sorted(model.items())
    rows = run(client, f"TS.RANGE a 7 250 AGGREGATION {kind} 4 EMPTY")
    assert run(client, f"TS.REVRANGE a 7 250 COUNT 20 AGGREGATION {kind} 4 EMPTY") == rows[::-1][:20]


def test_rules_follow_renames_and_are_not_copied(client):
    assert run(client, f"{RULE};RENAME a c;RENAME b d;COPY c e;TS.ADD c 10 1;TS.GET d") == [0, b"3"]
    assert info(client, "c")[b"rules"] == [[b"d", 10, b"SUM", 0]]
    assert (info(client, "d")[b"sourceKey"], info(client, "e")[b"rules"]) == (b"c", [])


@pytest.mark.parametrize("removal", ["DEL {}", "MOVE {} 1", "SET {0} x;DEL {0}"])
@pytest.mark.parametrize("key", "ab")
def test_a_rule_ends_with_either_key(client, removal, key):
    assert run(client, f"{RULE};{removal.format(key)};TS.CREATE {key};TS.ADD a 10 1;TS.GET b") == []
    assert (info(client, "a")[b"rules"], info(client, "b")[b"sourceKey"]) == ([], None)
    assert run(client, "TS.CREATERULE b a AGGREGATION min 5") == b"OK"


@pytest.mark.parametrize("order", ["ab", "ba"])
def test_restoring_both_keys_restores_the_rule(client, order):
    run(client, RULE)
    target = new_client()
    for key in order:
        target.call("RESTORE", key, 0, client.answer("DUMP", key))
    assert run(target, "TS.ADD a 10 1;TS.GET b") == [0, b"3"]


def test_the_label_index_follows_keys_and_the_clock():
    clock = ManualClock()
    client = EngineClient(new_engine(clock))
    assert run(client, "TS.ADD a * 1 LABELS l v") == clock.now_us() // 1000
    assert run(client, "COPY a b;COPY a c;COPY a d;RENAME a e;SET b x;TS.QUERYINDEX l=v") == [
        b"c",
        b"d",
        b"e",
    ]
    run(client, "TS.ALTER c LABELS l w;PEXPIRE d 5")
    clock.advance_ms(6)
    assert run(client, "TS.QUERYINDEX l=v") == [b"e"]
    assert run(client, "SWAPDB 0 1;TS.QUERYINDEX l=v") == []
    assert run(client, "SELECT 1;TS.QUERYLABELS VALUES l") == [b"v", b"w"]
    assert run(client, "FLUSHDB;TS.QUERYLABELS LABELS") == []


def test_label_queries_respect_key_permissions(client):
    run(client, "TS.CREATE a LABELS l v;TS.CREATE b LABELS l v;ACL SETUSER u on >p ~a +@timeseries;AUTH u p")
    assert run(client, "TS.QUERYINDEX l=v") == [b"a"]
    for command in ("TS.MGET FILTER l=v", "TS.MRANGE - + FILTER l=v", "TS.CREATERULE a b AGGREGATION sum 1"):
        assert run(client, command).startswith(b"-NOPERM")


def test_retention_frees_memory(client):
    run(client, "TS.CREATE a RETENTION 10 CHUNK_SIZE 64 UNCOMPRESSED")
    client.call("TS.MADD", *(word for time in range(1000) for word in ("a", time, 1)))
    assert (info(client, "a")[b"totalSamples"], info(client, "a")[b"firstTimestamp"]) == (11, 989)
    assert run(client, "MEMORY USAGE a") < 2500


def test_extreme_timestamps_and_the_limit_of_empty_buckets(client):
    last = 2**63 - 1
    assert run(client, f"TS.ADD a 0 1;TS.ADD a {last} 2;COPY a b;TS.RANGE b - +") == [[0, b"1"], [last, b"2"]]
    assert b"empty buckets" in run(client, "TS.RANGE a - + AGGREGATION sum 1 EMPTY")
    assert run(client, "TS.REVRANGE a - + COUNT 2 AGGREGATION sum 1 EMPTY") == [
        [last, b"2"],
        [last - 1, b"0"],
    ]
    assert len(run(client, f"TS.RANGE a - + AGGREGATION twa {last} BUCKETTIMESTAMP +")) == 2
    run(client, f"TS.CREATE c;TS.CREATERULE a c AGGREGATION twa {last - 1};TS.ADD a {last - 1} 1;DUMP a")
    assert run(client, "TS.DEL a - +") == 3


def test_a_refused_write_changes_nothing(client):
    before = run(client, "TS.ADD a 1 1;DUMP a")
    for command in ("TS.ALTER a RETENTION 5 CHUNK_SIZE 1", "TS.ADD a 2 1 RETENSION 5", "TS.INCRBY b x"):
        assert run(client, command).startswith(b"-ERR")
    assert (run(client, "DUMP a"), run(client, "DBSIZE")) == (before, 1)


def test_redis_8_names_the_default_policy(client):
    for each, policy in ((client, None), (new_client(REDIS_88), b"block")):
        run(each, "TS.CREATE a")
        assert info(each, "a")[b"duplicatePolicy"] == policy


def test_nan_and_several_aggregators(client):
    assert b"compat redis:8.8" in run(client, "TS.ADD a 1 nan")
    client = new_client(REDIS_88)
    assert run(client, f"{RULE};TS.MADD a 3 nan a 10 nan a 20 5;TS.RANGE b - +") == [[0, b"3"]]
    assert run(client, "TS.RANGE a 0 9 AGGREGATION avg,countnan,countall 10") == [[0, b"1.5", b"1", b"3"]]
    assert run(client, "TS.NRANGE 2 a b - + AGGREGATION max min 10") == [
        [0, [b"2", b"3"]],
        [20, [b"5", b"NaN"]],
    ]


@pytest.mark.processes
def test_blocking_reads_and_events():
    with start_gossamer() as server, server.client() as reader, server.client() as writer:
        for write, expected in (("TS.ADD a 1 5", [[1, b"5"]]), ("TS.ADD a 2 6", [[2, b"6"]]), ("DEL a", [])):
            reader.send("TS.READ", "a", "$", "BLOCK", 0, 1)
            wait_until(lambda: b"blocked_clients:1" in writer.call("INFO", "clients").value)
            writer.call(*write.split())
            assert reader.read().plain() == expected
        writer.pipeline(line.split() for line in f"{RULE};CONFIG SET notify-keyspace-events Ed".split(";"))
        assert reader.call("TS.READ", "a", 2, "BLOCK", 1, 9).plain() == [[2, b"2"]]
        assert reader.call("BLPOP", "list", "0.01").is_null
        reader.call("PSUBSCRIBE", "*")
        writer.call("TS.INCRBY", "a", 1)
        assert reader.read().plain()[2:] == [b"__keyevent@0__:ts.add:dest", b"b"]
        assert reader.read().plain()[2:] == [b"__keyevent@0__:ts.incrby", b"a"]
