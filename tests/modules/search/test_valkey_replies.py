"""valkey-search's replies, errors and defaults, as its manual gives them."""

from array import array

import pytest

from gossamer.base.compat import REDIS_72, VALKEY_80, VALKEY_91
from support.in_process.engines import new_client

CREATE = (
    "FT.CREATE i SCHEMA t TEXT NOSTEM n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2".split()
)
PARAMS = ["PARAMS", 2, "q", array("f", [2]).tobytes()]
QUERIES = [
    "FT.SEARCH i fox WITHSCORES".split(),
    "FT.SEARCH i fox SORTBY n RETURN 1 t ALLSHARDS CONSISTENT".split(),
    ["FT.SEARCH", "i", "*=>[KNN 2 @v $q AS d]", "RETURN", 1, "d", *PARAMS, "DIALECT", 2],
    "FT.AGGREGATE i * LOAD 1 n".split(),
    "FT.AGGREGATE i * LOAD 1 n WITHCURSOR".split(),
    ["FT._LIST"],
]


def filled(compat, protocol=3):
    client = new_client(compat)
    client.call("HELLO", protocol)
    client.call(*CREATE)
    for number in range(3):
        client.call("HSET", number, "t", "fox", "n", number, "v", array("f", [number]).tobytes())
    return client


def named(items):
    return dict(zip(items[::2], items[1::2], strict=True))


@pytest.mark.parametrize("compat", [VALKEY_80, VALKEY_91], ids=lambda compat: compat.name)
def test_resp3_has_the_arrays_of_resp2(compat):
    old, new = filled(compat, 2), filled(compat)
    for query in [*QUERIES, ["FT.HYBRID", "i", "SEARCH", "fox", "VSIM", "@v", "$q", *PARAMS]]:
        assert new.call(*query).raw == old.call(*query).raw
        assert new.call(*query).raw.startswith(b"*")
    assert new.answer(*"FT.PROFILE i SEARCH QUERY fox LIMIT 0 0".split())[0] == [3]


@pytest.mark.parametrize(
    "library", ["redis-py(redisvl_v0.30.0)", "node-redis", "jedis", "Lettuce", "SE.Redis"]
)
def test_a_redis_library_keeps_the_replies_of_redis(library):
    default, valkey = filled(REDIS_72), filled(VALKEY_91)
    valkey.call("CLIENT", "SETINFO", "LIB-NAME", library)
    for query in [*QUERIES, CREATE, ["FT.INFO", "j"]]:
        assert valkey.call(*query).raw == default.call(*query).raw
    assert valkey.call("FT.INFO", "i").raw.startswith(b"%")


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("kind", ["SEARCH", "AGGREGATE"])
def test_only_glide_gets_a_profile_of_numbers(protocol, kind):
    client = filled(VALKEY_91, protocol)
    profile = ["FT.PROFILE", "i", kind, "QUERY", "@n:[1 2]"]
    assert b"Iterators profile" in client.call(*profile).raw
    client.call("CLIENT", "SETINFO", "LIB-NAME", "GlidePy(adapter:1.0)")
    rows, report = client.answer(*profile)
    assert rows == client.answer("FT." + kind, "i", "@n:[1 2]")
    numbers = {name: float(value) for name, value in report}
    assert numbers.pop(b"Total profile time") >= 0
    assert numbers == {b"Matches": 2}


def test_all_aliases_are_one_array():
    client = filled(VALKEY_91)
    assert client.call("FT._ALIASLIST").raw == b"*0\r\n"
    client.call(*"FT.CREATE j SCHEMA t TEXT".split())
    for line in ("FT.ALIASADD a i", "FT.ALIASADD b i", "FT.ALIASADD c i", "FT.ALIASUPDATE b j"):
        client.call(*line.split())
    assert named(client.answer("FT._ALIASLIST")) == {b"a": b"i", b"b": b"j", b"c": b"i"}
    client.call("FT.DROPINDEX", "i")
    assert client.answer("FT._ALIASLIST") == [b"b", b"j"]


def test_errors():
    client = filled(VALKEY_91)
    client.call("CLIENT", "SETINFO", "LIB-NAME", "valkey-py(some-redis-adapter)")
    for line in ("FT.INFO j", "FT.SEARCH j *", "FT.AGGREGATE j *", "FT.DROPINDEX j", "FT.ALIASADD a j"):
        assert client.answer(*line.split()).startswith(b"-Index with name 'j' not found in database 0")
    assert b"Unknown index name" in client.answer("FT.DROPINDEX", "j")
    assert client.answer(*CREATE).startswith(b"-Index i in database 0 already exists.")


def test_queries_default_to_dialect_2_and_the_nearest_first():
    client = filled(VALKEY_91)
    knn = ["i", "*=>[KNN 3 @v $q]", *PARAMS]
    assert client.answer("FT.SEARCH", *knn, "NOCONTENT") == [3, b"2", b"1", b"0"]
    assert client.answer("FT.SEARCH", *knn, "NOCONTENT", "SORTBY", "n") == [3, b"0", b"1", b"2"]
    assert client.answer("FT.AGGREGATE", *knn)[0] == 3
    assert b"nearest" in client.answer("FT.EXPLAIN", *knn)
    assert b"requires DIALECT 2" in client.answer("FT.SEARCH", *knn, "DIALECT", 1)


def test_info():
    client = filled(VALKEY_91)
    reply = client.call("FT.INFO", "i", "LOCAL", "ALLSHARDS")
    assert reply.raw.startswith(b"*") and b"\r\n%" not in reply.raw
    info = named(reply.plain())
    assert (info[b"num_docs"], info[b"state"], info[b"backfill_in_progress"]) == (3, b"ready", b"0")
    text, _, vector = map(named, info[b"attributes"])
    assert (text[b"NO_STEM"], text[b"SORTABLE"]) == (b"1", b"0")
    assert named(vector[b"index"])[b"dimensions"] == 1
    assert named(named(vector[b"index"])[b"algorithm"])[b"ef_runtime"] == 10
    assert named(client.answer("FT.INFO", "i", "PRIMARY"))[b"mode"] == b"primary"
    assert b"Unknown argument" in client.answer("FT.INFO", "i", "ALL")
    assert b"wrong number of arguments" in filled(REDIS_72).answer("FT.INFO", "i", "LOCAL")
