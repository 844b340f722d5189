"""When values are compressed, with which dictionary, and when they stay as they are."""

import pickle
import random
import sys
import zlib
from types import SimpleNamespace

import pytest
import zstandard

from gossamer.keyspace.compression.compressor import MAX_BYTES
from gossamer.keyspace.compression.read_cache import SEEN_SLOTS, ReadCache
from support.in_process.compressing import Compressing
from support.samples.records import order, order_fields, record_of_kind, task_message


def codec_of(server, key):
    assert server.is_compressed(key)
    return server.db.compressed.codec_of(server.db.table)


def trained(server):
    return server.compressor.dictionaries.trained


# -- values in constant use -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "write",
    [
        ("HINCRBY", "hash", "visits", 1),
        ("APPEND", "text", "x"),
        ("BITFIELD", "text", "INCRBY", "u4", 12, 1),
        ("SET", "text", order(2)),
    ],
    ids=lambda write: write[0],
)
def test_a_value_stays_uncompressed_while_it_is_written_and_is_compressed_after_a_pause(write):
    server = Compressing()
    server.do("SET", "text", order(1))
    server.do("HSET", "hash", *[word for pair in order_fields(1).items() for word in pair])
    server.wait_ms(1200)
    assert server.is_compressed(write[1])
    for _ in range(8):
        server.do(*write)
        server.wait_ms(500)
        assert not server.is_compressed(write[1])
    server.wait_ms(700)
    assert server.is_compressed(write[1])
    server.check_totals()


def bitmap(density, size=16 << 10):
    chance = random.Random(1)
    return int("".join(chance.choices("10", [density, 1 - density], k=8 * size)), 2).to_bytes(size, "big")


def page(number):
    return b"".join(map(order, range(number, number + 20)))


def test_large_bitmaps_stay_uncompressed_however_they_arrive_and_large_text_does_not():
    counters = b"".join((number % 200 + 40).to_bytes(4, "little") for number in range(4096))
    bitmaps = {f"bitmap:{density}": bitmap(density) for density in (0.001, 0.1, 0.2, 0.85, 0.999)}
    bitmaps["counters"] = counters
    texts = {
        "json": page(0),
        "pickle": pickle.dumps([*map(order_fields, range(30))]),
        "japanese": "注文は発送されました。".encode() * 500,
        "indented": b"\t\t\t\t<td>1</td>\r\n" * 900,
    }
    server = Compressing(compat="valkey:9.1")
    for key, value in (bitmaps | texts).items():
        server.do("SET", key, value)
        server.do("RESTORE", f"restored {key}", 0, server.do("DUMP", key))
        server.do("COPY", key, f"copied {key}")
    server.wait_ms(1200)
    for key, value in (bitmaps | texts).items():
        for name in (key, f"restored {key}", f"copied {key}"):
            assert server.is_compressed(name) == (key in texts), name
            assert server.do("GET", name) == value and server.do("OBJECT", "ENCODING", name) == b"raw"


@pytest.mark.parametrize(
    "write",
    [
        ("APPEND", "x"),
        ("SETRANGE", 9, "x"),
        ("SETBIT", 9, 1),
        ("BITFIELD", "INCRBY", "u4", 12, 1),
        ("PFADD", "x"),
    ],
    ids=lambda write: write[0],
)
def test_a_large_string_that_is_changed_in_place_stays_uncompressed_until_it_is_replaced(write):
    server = Compressing()
    if write[0] == "PFADD":
        server.do("CONFIG", "SET", "hll-sparse-max-bytes", 0)
    else:
        server.do("SET", "key", page(0))
        server.wait_ms(1200)
        assert server.is_compressed("key")
    server.do(write[0], "key", *write[1:])
    server.do("RENAME", "key", "renamed")
    server.do("CONFIG", "SET", "list-compress-depth", 1)  # starts a pass
    server.wait_ms(2500)
    assert not server.is_compressed("renamed")
    server.do("SET", "renamed", page(1))
    server.wait_ms(1200)
    assert server.is_compressed("renamed")
    server.check_totals()


def test_a_log_that_was_loaded_takes_no_more_memory_after_an_append_than_when_it_was_built():
    server = Compressing()
    for _ in range(270):
        server.do("APPEND", "built", b"a line of a log\n" * 6)
    server.do("SET", "whole", b"a line of a log\n" * 6 * 269)
    server.wait_ms(1200)
    assert server.is_compressed("whole")
    server.do("APPEND", "whole", b"a line of a log\n" * 6)
    assert server.do("MEMORY", "USAGE", "whole") <= server.do("MEMORY", "USAGE", "built")


def test_two_values_whose_hashes_collide_are_both_cached():
    cache = ReadCache()
    cache.limit_bytes = cache.parts_limit_bytes = 1 << 20
    for _ in range(4):
        for key, hashed in ((b"a", 5), (b"b", 5 + SEEN_SLOTS)):
            cache.offer(key, cache, hashed, b"value", False)
        cache.age(1000)
    assert set(cache.copies) == {b"a", b"b"}


def test_large_text_that_is_read_in_parts_is_cached_in_all_free_memory_and_its_stored_size_stays():
    server = Compressing(maxmemory="8mb")
    text = order(0) * 280
    count = (15 << 19) // len(text)
    server.fill("text", lambda number: text, count)
    server.wait_ms(1200)
    used = server.used()
    for _ in range(6):  # keys whose hashes collide are admitted only in a later period
        server.wait_ms(1000)
        for number in [*range(count)] * 2:
            assert server.do("GETRANGE", f"text:{number}", 5000, 5009) == text[5000:5010]
    assert len(server.compressor.cache.copies) == count and server.used() == used
    server.wait_ms(20_000)
    assert server.compressor.cache.used_bytes == 0


def test_the_ends_of_a_list_are_compressed_while_it_is_not_written():
    server = Compressing()
    server.do("RPUSH", "feed", *map(order, range(14)))
    plain = server.do("MEMORY", "USAGE", "feed")
    server.wait_ms(1200)
    resting = server.do("MEMORY", "USAGE", "feed")
    assert resting < plain / 2 and server.do("LRANGE", "feed", 0, -1) == [*map(order, range(14))]
    for number in range(14, 17):
        server.do("RPUSH", "feed", order(number))
        server.wait_ms(500)
        assert server.do("MEMORY", "USAGE", "feed") > resting + 3000
    assert server.do("LPOP", "feed") == order(0)
    server.wait_ms(1200)
    assert server.do("MEMORY", "USAGE", "feed") < resting + 1500
    server.check_totals()


def test_a_string_that_was_built_under_another_name_is_compressed():
    server = Compressing()
    for number in range(5):
        server.do("APPEND", "draft", order(number))
    server.do("COPY", "draft", "copy")
    server.do("RENAME", "draft", "report")
    server.wait_ms(1300)
    assert server.is_compressed("report") and server.is_compressed("copy")
    assert server.do("MGET", "report", "copy") == [b"".join(map(order, range(5)))] * 2


def test_a_value_with_a_short_ttl_is_never_compressed_unless_it_outlives_that():
    server = Compressing()
    for key in ("short", "saved"):
        server.do("SET", key, order(1), "EX", 5)
    server.do("PERSIST", "saved")
    server.wait_ms(4500)
    assert server.db.compressed.count == 0
    server.wait_ms(1000)
    assert server.is_compressed("saved") and server.db.compressed.count == 1


def test_values_that_are_too_large_or_compressed_already_never_reach_the_library():
    server = Compressing()
    server.do("SET", "huge", b"x" * (MAX_BYTES + 1))
    server.do("SET", "largest", b"x" * MAX_BYTES)
    server.fill("zipped", lambda number: zlib.compress(order(number)), 100)
    server.fill("random", lambda number: random.Random(number).randbytes(200 + number), 100)
    server.wait_ms(1200)
    assert server.db.compressed.count == 1 and server.do("GET", "largest") == b"x" * MAX_BYTES
    assert server.compressor.written_bytes < 2000  # the test of randomness is statistical


def test_a_value_that_is_read_often_is_decompressed_from_the_cache_until_the_reads_end():
    server = Compressing()
    server.fill("order", order, 50)
    server.wait_ms(1200)
    cache, used = server.compressor.cache, server.used()
    assert server.holds("order", order, 50) and cache.used_bytes == 0  # one scan
    assert server.holds("order", order, 2)  # another key of the scan may have taken their slots
    for _ in range(10):
        assert server.holds("order", order, 2)
        server.wait_ms(500)
        assert set(cache.copies) == {b"order:0", b"order:1"}
    server.do("SET", "order:0", order(7))
    assert set(cache.copies) == {b"order:1"}
    server.wait_ms(5000)
    assert cache.used_bytes == 0 and server.do("GET", "order:0") == order(7)
    assert abs(server.used() - used) < 200


# -- dictionaries -----------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_new_shape_gets_a_dictionary_for_all_values_and_the_old_one_is_freed():
    server = Compressing()
    server.fill("order", order, 2000)
    server.wait_ms(1500)
    (first,) = trained(server)
    assert codec_of(server, "order:0") is first  # although it was written before the training
    del first
    before = server.used()
    server.fill("task", task_message, 3000)
    server.wait_ms(1500)
    assert [codec_of(server, "order:0")] == [codec_of(server, "task:0")] == trained(server)
    assert server.used() - before < 3000 * 220
    assert server.holds("order", order, 2000) and server.holds("task", task_message, 3000)
    server.do("FLUSHDB")
    server.wait_ms(10_500)
    assert trained(server) == []


@pytest.mark.slow
def test_data_that_keeps_drifting_does_not_collect_dictionaries():
    def drifting(number):
        """A part of each value is the same in 600 neighbors."""
        return order(number) + random.Random(number // 600).randbytes(60).hex().encode()

    server = Compressing()
    for number in range(14_000):
        server.do("SET", f"order:{number}", drifting(number))
        if number % 1000 == 0:
            server.wait_ms(100)
    server.wait_ms(1500)
    assert len(trained(server)) == 1 and server.holds("order", drifting, 14_000)


@pytest.mark.slow
def test_values_that_are_replaced_by_another_shape_get_a_dictionary_that_fits():
    server = Compressing()
    server.fill("key", lambda number: random.Random(number).randbytes(900).hex(), 1500)
    server.wait_ms(1500)
    server.fill("key", task_message, 1500)
    server.wait_ms(11_000)
    assert len(trained(server)) == 1 and server.used() < 1500 * 220
    assert server.holds("key", task_message, 1500)
    server.check_totals()


@pytest.mark.slow
def test_the_sample_covers_every_database_and_weighs_a_long_list_by_its_length():
    server = Compressing(value_compression="no")
    server.do("RPUSH", "queue", *[record_of_kind(0, number) for number in range(1500)])
    for kind in (1, 2):
        server.do("SELECT", kind)
        server.fill("record", lambda number, kind=kind: record_of_kind(kind, number), 1500)
    server.do("CONFIG", "SET", "value-compression", "yes")
    server.wait_ms(1500)
    (codec,) = trained(server)
    for kind in range(3):
        assert len(codec.compress(record_of_kind(kind, 9999))) < 300, kind


@pytest.mark.slow
def test_flushall_drops_the_dictionary_the_samples_and_the_cache():
    server = Compressing()
    server.fill("order", order, 1400)
    server.do("RPUSH", "list", *map(order, range(100)))
    server.wait_ms(1500)
    for _ in range(2):
        assert server.holds("order", order, 9) and server.do("LINDEX", "list", 50) == order(50)
    dictionary = codec_of(server, "order:0")
    server.do("FLUSHALL")
    assert trained(server) == [] and server.compressor.dictionaries.samples == []
    server.wait_ms(0)
    held = [object()]
    alone = held.pop()
    assert sys.getrefcount(dictionary) == sys.getrefcount(alone)


def test_failed_trainings_are_logged_once_and_values_are_compressed_without_a_dictionary(monkeypatch):
    def fail(*_, **__):
        failures.append(1)
        raise zstandard.ZstdError("cannot train dict: Allocation error")

    def value(number):
        return random.Random(number).randbytes(1500).hex().encode() * 2

    server, failures = Compressing(), []
    monkeypatch.setattr(zstandard, "train_dictionary", fail)
    for prefix in "abc":
        server.fill(prefix, value, 250)
        server.wait_ms(1200)
    (line,) = server.log.lines
    assert len(failures) > 1 and "Allocation error" in line
    assert trained(server) == [] and server.db.compressed.count == 750 and server.holds("a", value, 250)


# -- switching --------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("by_slot", [False, True])
def test_switching_on_converts_everything_and_switching_off_expands_only_what_fits(by_slot):
    server = Compressing(by_slot, value_compression="no")
    server.fill("task", task_message, 1500)
    server.do("RPUSH", "queue", *map(task_message, range(1500)))
    plain, digest = server.used(), server.do("DEBUG", "DIGEST")
    tables = plain - 3000 * len(task_message(0))
    server.do("CONFIG", "SET", "value-compression", "yes")
    server.wait_ms(500)
    assert server.used() - tables < (plain - tables) / 4
    assert server.used() + server.db.compressed.saved_bytes == pytest.approx(plain, rel=0.02)
    server.do("CONFIG", "SET", "maxmemory", plain * 3 // 4, "value-compression", "no")
    server.wait_ms(500)
    assert plain * 0.55 < server.used() <= plain * 9 / 16 + 1000
    server.check_totals()
    server.do("CONFIG", "SET", "maxmemory", 0)
    server.wait_ms(500)
    assert server.used() == pytest.approx(plain, rel=0.01) and trained(server) == []
    assert server.do("DEBUG", "DIGEST") == digest


def test_list_compress_depth_needs_no_library_and_follows_config_set(monkeypatch):
    monkeypatch.setitem(sys.modules, "zstandard", None)
    server, plain = Compressing(value_compression="no"), Compressing(value_compression="no")
    for each in (server, plain):
        each.do("RPUSH", "queue", *map(task_message, range(200)))
    assert b"ql_compressed:0" in server.do("DEBUG", "OBJECT", "queue")
    server.do("CONFIG", "SET", "list-compress-depth", 2)
    server.wait_ms(100)
    assert server.used() < plain.used() * 0.5 and b"ql_compressed:1" in server.do("DEBUG", "OBJECT", "queue")
    assert server.do("DUMP", "queue") == plain.do("DUMP", "queue")
    server.do("RESTORE", "copy", 0, plain.do("DUMP", "queue"))
    assert server.do("MEMORY", "USAGE", "copy") == pytest.approx(
        server.do("MEMORY", "USAGE", "queue"), rel=0.05
    )
    server.do("CONFIG", "SET", "list-compress-depth", 0)
    server.wait_ms(100)
    assert server.db.compressed.saved_bytes == 0
    assert server.do("LRANGE", "copy", 0, -1) == [*map(task_message, range(200))]


@pytest.mark.parametrize("has_dictionary", [False, True])
def test_a_library_that_returns_other_bytes_is_refused(monkeypatch, has_dictionary):
    def decompressor(dict_data, **options):
        if (dict_data is not None) == has_dictionary:
            return SimpleNamespace(decompress=lambda frame: b"other")
        return working(dict_data=dict_data, **options)

    working = zstandard.ZstdDecompressor
    monkeypatch.setattr(zstandard, "ZstdDecompressor", decompressor)
    server = Compressing(value_compression="no", list_compress_depth=1)
    assert b"it returns other bytes" in server.client.raw("CONFIG", "SET", "value-compression", "yes")
    assert not server.compressor.is_on


def test_without_the_library_the_directive_is_refused_with_the_name_of_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "zstandard", None)
    server = Compressing(value_compression="no")
    refusal = server.client.raw("CONFIG", "SET", "hz", 20, "value-compression", "yes")
    assert b"needs the compression extra" in refusal and b"zstandard" in refusal
    assert server.do("CONFIG", "GET", "value-compression", "hz") == [
        b"value-compression",
        b"no",
        b"hz",
        b"10",
    ]
    assert server.engine.compression is None
