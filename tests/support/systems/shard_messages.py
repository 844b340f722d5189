"""Records the messages between shards, as a fixture for later releases.

PYTHONPATH=RELEASE/src:tests python -m support.systems.shard_messages tests/data/released/shards/VERSION.gz
"""

import contextlib
import gzip
import sys
from pathlib import Path

from gossamer.modules.shards.encoding import encode
from support.systems.shard_links import Links
from support.systems.shards import add_node, call, cluster_of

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


def record():
    with scene() as (links, node):
        queries = [(argv, reply_to(links, node, argv), links.rounds()) for argv in QUERIES]
        unknown = call(node, "REPLCONF SHARD", node.node_id, encode((b"unknown", ({},))))
    return {"queries": queries, "unknown operation": unknown}


if __name__ == "__main__":
    Path(sys.argv[1]).write_bytes(gzip.compress(encode(record()), mtime=0))
