"""Records the messages between shards, as a fixture for later releases.

PYTHONPATH=RELEASE/src:tests python -m support.systems.shard_messages tests/data/released/shards/VERSION.gz
"""

import contextlib
import gzip
import sys
from pathlib import Path

from gossamer.modules.shards.encoding import encode
from support.systems.shard_links import Links
from support.systems.shards import add_node, call, cluster_of, open_slot

VECTOR = ["PARAMS", "2", "q", "a", "DIALECT", "2"]
QUERIES = [
    *map(
        str.split,
        (
            "FT.SEARCH i cat WITHSCORES",
            "FT.SEARCH i ca* SCORER BM25STD.NORM",
            "FT.SEARCH i * SORTBY n LIMIT 105 3",
            "FT.AGGREGATE i cat ADDSCORES LOAD * SORTBY 2 @n DESC APPLY @n*2 AS m",
            "FT.AGGREGATE i * GROUPBY 1 @g REDUCE SUM 1 @n",
            "FT.TAGVALS i g",
            "FT.MGET i d:1 d:2 d:3",
            "FT.SPELLCHECK i cot",
            "TS.MRANGE - + FILTER a=b",
        ),
    ),
    ["FT.AGGREGATE", "i", "*=>[KNN 3 @v $q]", "LOAD", "1", "@t", *VECTOR],
    [*"FT.HYBRID i SEARCH cat SCORER TFIDF VSIM @v $q LOAD 1 @t".split(), *VECTOR],
]


@contextlib.contextmanager
def scene():
    """The links of a filled cluster, and a coordinator without slots, all of whose requests travel."""
    cluster = cluster_of(2)
    links = Links(cluster)
    with cluster:
        schema = "t TEXT n NUMERIC g TAG v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2"
        call(cluster.nodes[0], f"FT.CREATE i PREFIX 1 d: SCHEMA {schema}")
        for n in range(110):
            fields = ("t", "red" + " cat" * (n % 4), "n", n, "g", n % 3, "v", bytes([n]))
            cluster.get_node_from_key(f"d:{n}").execute("HSET", f"d:{n}", *fields)
        for key in "abc":
            cluster.get_node_from_key(key).execute("TS.ADD", key, 1, 2, "LABELS", "a", "b")
        yield links, add_node(cluster)


def reply_to(links, node, argv):
    reply = links.call(node, argv)
    return reply[:-1] if argv[0] == "FT.HYBRID" else reply  # without its duration


def use_other_operations(links, node):
    """Cursors, definitions, a moving slot and the inspecting commands. Returns the replies that do not vary."""
    first, second = links.cluster.nodes[:2]
    page, number = call(first, "FT.AGGREGATE i * LOAD 1 @n WITHCURSOR COUNT 50")
    replies = [page, *(call(node, "FT.CURSOR READ i", number)[0] for _ in range(2))]
    number = call(first, "FT.AGGREGATE i * WITHCURSOR COUNT 1")[1]
    replies += [links.call(node, ["FT.CURSOR", action, "i", number])[:9] for action in ("DEL", "READ")]
    info = call(node, "FT.INFO i")
    replies += [info[info.index(b"num_docs") + 1], call(node, "FT.PROFILE i SEARCH QUERY cat")[0]]
    for line in (
        "FT.CREATE brief TEMPORARY 2 PREFIX 1 b: SCHEMA t TEXT",
        "FT.ALIASADD a i",
        "FT.DICTADD d x",
    ):
        replies.append(call(node, line))
    call(links.cluster.get_node_from_key("b:1"), "HSET b:1 t x")
    links.cluster.clock.shift(4)
    replies += [call(second, line) for line in ("FT._LIST", "FT.DICTDUMP d")]
    source = links.cluster.get_node_from_key("d:1")
    open_slot(source, second if source is first else first, "d:1")
    replies += [call(node, line) for line in ("FT.SEARCH a cat LIMIT 0 3", "FT.DROPINDEX i DD")]
    return [*replies, call(first, "DBSIZE"), call(second, "DBSIZE")]


def record_other_operations():
    with scene() as (links, node):
        exchanges = []
        links.replace = lambda *_: exchanges.append(links.exchanges[-1][1:])
        return {"replies": use_other_operations(links, node), "exchanges": exchanges}


def record():
    with scene() as (links, node):
        queries = [(argv, reply_to(links, node, argv), links.rounds()) for argv in QUERIES]
        unknown = call(node, "REPLCONF SHARD", node.node_id, encode((b"unknown", ({},))))
    return {"queries": queries, "unknown operation": unknown, "others": record_other_operations()}


if __name__ == "__main__":
    Path(sys.argv[1]).write_bytes(gzip.compress(encode(record()), mtime=0))
