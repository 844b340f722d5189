"""A data set with every module type, and what queries see of it, equal across Gossamer and Redis Stack."""

import struct

from support.servers import wait_until
from support.systems.replicas import pairs
from support.tools.data_path import do


def vector(*numbers):
    return struct.pack(f"<{len(numbers)}f", *numbers)


INDEXES = [
    "FT.CREATE hashes PREFIX 1 {b}h: SCHEMA t TEXT WEIGHT 2 g TAG n NUMERIC SORTABLE "
    "v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
    "FT.CREATE docs ON JSON PREFIX 1 {b}j: SCHEMA $.n AS n NUMERIC",
    "FT.ALIASADD alias hashes",
    "FT.SYNUPDATE hashes group fox vixen",
    "FT.DICTADD words one two",
]
KEYS = [
    *(["HSET", f"{{b}}h:{n}", "t", "red fox", "g", "a,b", "n", n, "v", vector(n, 1)] for n in range(4)),
    'JSON.SET {b}j:1 $ {"n":1,"a":[1.5,"\u00e9",null]}',
    'JSON.SET {b}j:large $ {"n":2,"text":"' + "x" * 40_000 + '"}',
    "EXPIRE {b}j:1 10000",
    "BF.MADD {b}bf a b",
    "CF.ADD {b}cf a",
    "CMS.INITBYDIM {b}cms 20 3",
    "CMS.INCRBY {b}cms a 7",
    "TOPK.RESERVE {b}topk 3",
    "TOPK.ADD {b}topk a a b",
    "TDIGEST.CREATE {b}td",
    "TDIGEST.ADD {b}td 1 2 3",
    "TS.CREATE {b}ts LABELS room one",
    "TS.MADD {b}ts 1000 1.5 {b}ts 2000 2.5",
    "FT.SUGADD {b}sug hello 1",
]
VECTOR_SET = ["VADD {b}vs VALUES 2 1 2 a", "VADD {b}vs VALUES 2 2 1 b"]  # Redis Stack has none
CHANGES = [
    "MULTI",
    "JSON.NUMINCRBY {b}j:large $.n 5",
    "HSET {b}h:1 n 9",
    "BF.ADD {b}bf c",
    "EXEC",
    ["EVAL", "return redis.call('JSON.SET', KEYS[1], '$', '{\"n\":3}')", 1, "{b}j:script"],
    "RENAME {b}h:2 {b}h:renamed",
    "DEL {b}h:0",
    "TS.ADD {b}ts * 4",
    "CMS.INCRBY {b}cms a 1",
    "FT.SUGADD {b}sug help 2",
    "FT.DICTADD words three",
    "FT.CREATE dropped SCHEMA t TEXT",
    "FT.CREATE later PREFIX 1 {b}h: SCHEMA g TAG",
    "FT.ALTER later SCHEMA ADD n NUMERIC",
    "FT.DROPINDEX dropped",
]
KEY_READS = [
    "JSON.MGET {b}j:1 {b}j:large {b}j:script $",
    "BF.MEXISTS {b}bf a b c",
    "CF.COUNT {b}cf a",
    "CMS.QUERY {b}cms a",
    "TOPK.LIST {b}topk WITHCOUNT",
    "TDIGEST.QUANTILE {b}td 0 0.5 1",
    "TS.RANGE {b}ts - +",
    "FT.SUGGET {b}sug hel",
]
QUERIES = [
    "FT.SEARCH alias vixen SORTBY n NOCONTENT",
    ["FT.SEARCH", "hashes", "*=>[KNN 1 @v $v]", "PARAMS", 2, "v", vector(3, 1), "NOCONTENT", "DIALECT", 2],
    "TS.QUERYINDEX room=one",
]


def values(server):
    found = [do(server, each) for each in KEY_READS]
    assert all(found) and do(server, "TTL {b}j:1") > 0
    if do(server, "EXISTS {b}vs"):
        found.append(do(server, "VSIM {b}vs ELE a"))
    return found


def view(server):
    """The values, and the results of queries once every index is built."""
    indexes = sorted(do(server, "FT._LIST"))
    wait_until(
        lambda: not any(int(pairs(do(server, ["FT.INFO", name]))[b"indexing"]) for name in indexes), 60
    )
    everything = [["FT.SEARCH", name, "@n:[0 9]", "SORTBY", "n", "RETURN", 1, "n"] for name in indexes]
    results = [do(server, each) for each in QUERIES + everything]
    assert all(each[0] for each in results), results
    return values(server), indexes, results, sorted(do(server, "FT.DICTDUMP words"))
