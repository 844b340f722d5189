"""Commands that need only a part of a large value or database do not read the rest."""

import json

import pytest

from gossamer.base import build
from gossamer.base.clock import ManualClock
from gossamer.base.compat import compat_for
from gossamer.base.crc16 import key_slot, pattern_slot
from gossamer.commands.zset_combine import Source
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.sets import Set
from support.in_process.engines import EngineClient, new_client, new_engine

pytestmark = pytest.mark.both_modes


def forbid(monkeypatch, owner, name):
    """Compiled code takes no patch; there the tests check the results only."""
    if not build.compiled():
        monkeypatch.setattr(owner, name, lambda *_: pytest.fail(f"{name}() reads the whole value"))


def test_hrandfield_samples_a_hash_whose_expired_fields_are_not_removed_yet(monkeypatch):
    clock = ManualClock()
    engine = new_engine(clock, compat_for("redis", "8.8.0"))
    client = EngineClient(engine)
    client.call("HSET", "h", *[word for n in range(2000) for word in (n, f"v{n}")])
    client.call("HPEXPIRE", "h", 10, "FIELDS", 1000, *range(1000))
    engine.become_replica()
    clock.advance_ms(20)
    assert sorted(map(int, client.answer("HRANDFIELD", "h", 1500))) == list(range(1000, 2000))
    forbid(monkeypatch, Hash, "visible")
    assert all(int(client.answer("HRANDFIELD", "h")) >= 1000 for _ in range(50))
    fields = client.answer("HRANDFIELD", "h", 200)
    assert len(set(fields)) == 200 and min(map(int, fields)) >= 1000
    flat = client.answer("HRANDFIELD", "h", -200, "WITHVALUES")
    assert len(flat) == 400 and min(map(int, flat[::2])) >= 1000
    assert flat[1::2] == [b"v" + field for field in flat[::2]]


def test_sintercard_stops_at_its_limit(monkeypatch):
    client = new_client()
    client.call("SADD", "a", *[f"m{n}" for n in range(2000)])
    client.call("SADD", "b", *[f"m{n}" for n in range(1500, 4000)])
    forbid(monkeypatch, Set, "members")
    counts = [client.answer("SINTERCARD", 2, "a", "b", "LIMIT", limit) for limit in (1, 5, 500, 501)]
    assert counts == [1, 5, 500, 500]


@pytest.mark.parametrize("kind", ["sorted set", "set"])
def test_zintercard_stops_at_its_limit(monkeypatch, kind):
    client = new_client()
    if kind == "set":
        client.call("SADD", "a", *[f"m{n}" for n in range(2000)])
    else:
        client.call("ZADD", "a", *[word for n in range(2000) for word in (n, f"m{n}")])
    client.call("ZADD", "b", *[word for n in range(1500, 4000) for word in (n, f"m{n}")])
    forbid(monkeypatch, Source, "entries")
    forbid(monkeypatch, Source, "collect_members")
    counts = [client.answer("ZINTERCARD", 2, "a", "b", "LIMIT", limit) for limit in (1, 5, 500, 501, 0)]
    assert counts == [1, 5, 500, 500, 500]


@pytest.mark.parametrize("pattern", [b"*{a}", b"?{a}*", b"{a*}", b"{}{a}*", b"\\{a}*", b"{[ab]}", b"{a*"])
def test_a_pattern_with_a_wildcard_before_the_end_of_its_tag_has_no_slot(pattern):
    assert pattern_slot(pattern) == -1


def test_in_a_cluster_a_pattern_with_a_hash_tag_reads_one_slot():
    assert pattern_slot(b"user:{a}:*") == key_slot(b"a")
    client = new_client()
    client.engine.keyspace.keep_by_slot()
    client.call("MSET", *[word for n in range(3000) for word in (f"key{n}", 1)], "{a}1", 1, "{a}2", 1)
    cursor, keys = client.answer("SCAN", 0, "MATCH", "{a}*", "COUNT", 100)
    assert (cursor, sorted(keys)) == (b"0", [b"{a}1", b"{a}2"])
    assert client.answer("KEYS", "key17") == [b"key17"]
    large = {b"{a}%d" % n for n in range(5000)}
    client.call("MSET", *[word for key in large for word in (key, 1)])
    found, cursor = set(), 0
    while cursor != b"0":
        cursor, keys = client.answer("SCAN", cursor, "MATCH", "{a}*", "COUNT", 500)
        found.update(keys)
    assert found == set(client.answer("KEYS", "{a}*")) == large


def test_arrindex_finds_elements_on_every_page_of_a_long_array():
    client = new_client()
    client.call("JSON.SET", "j", "$", json.dumps({"a": [n % 1000 for n in range(3000)]}))
    for words, index in [((5,), 5), ((5, 6), 1005), ((999, -1), 2999), ((5, 6, 1005), -1), ((1000,), -1)]:
        assert client.answer("JSON.ARRINDEX", "j", "$.a", *words) == [index]
