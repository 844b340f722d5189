"""What limits a query across shards, and what must not."""

import re
import socket
import tracemalloc

import pytest

from gossamer.modules.shards.encoding import encode
from gossamer.modules.shards.messages import request_for
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.shard_links import Links, reads_documents
from support.systems.shards import call, cluster_of, error_of
from support.wire import encode as request
from support.wire import take_replies

DOCUMENTS = 120
SIZE = 100_000
GROUPED = "FT.AGGREGATE i * LOAD 1 @body GROUPBY 0 REDUCE COUNT_DISTINCT 1 @body AS c"


@pytest.fixture
def links():
    cluster = cluster_of(2)
    links = Links(cluster)
    with cluster:
        call(cluster.nodes[0], "FT.CREATE i SCHEMA n NUMERIC")
        for n in range(DOCUMENTS):
            cluster.get_node_from_key(f"d:{n}").execute("HSET", f"d:{n}", "n", n, "body", str(n).ljust(SIZE))
        yield links


def shards_of(node):
    return node.running().server.cluster.shards


def configure(links, *setting):
    for node in links.cluster.nodes:
        node.execute("CONFIG", "SET", *setting)
        node.execute("CLIENT", "KILL", "TYPE", "normal")
    return links.cluster.nodes


@pytest.mark.parametrize(
    "setting", [("client-output-buffer-limit", "normal 256kb 0 0"), ("maxmemory-clients", "1mb")]
)
def test_output_limits_apply_to_clients_and_not_between_shards(links, setting):
    first, _ = configure(links, *setting)
    assert call(first, GROUPED) == [1, [b"c", b"%d" % DOCUMENTS]]
    with first.connect() as sock:  # one request of a shard does not exempt a client's later commands
        sock.sendall(request(["REPLCONF", "SHARD", first.node_id, encode(request_for(b"version", {}))]))
        sock.sendall(request(["HMGET", first.execute("RANDOMKEY"), *["body"] * 20]))
        assert sock.ended


@pytest.mark.parametrize("name", ["client-query-buffer-limit", "proto-max-bulk-len"])
def test_input_limits_do_not_apply_between_shards(links, name):
    first, _ = configure(links, name, "1mb")
    assert call(first, "FT.MGET i", *["k" * 10_000] * 300) == [None] * 300


@pytest.mark.parametrize("line", ["FT.SEARCH i * LIMIT 0 60", "FT.AGGREGATE i * LOAD * LIMIT 0 60"])
def test_a_large_first_page_fetches_only_its_own_rows(links, line):
    reply = links.call(links.cluster.nodes[0], line.split())
    assert [int(row[1]) for row in reply if isinstance(row, list)] == list(range(60))
    assert sum(len(answer) for _, _, answer in links.rounds()) < 35 * SIZE


@pytest.mark.parametrize(
    "line",
    [
        "FT.AGGREGATE i * LOAD *",
        "FT.AGGREGATE i * LOAD 1 @body APPLY strlen(@body) AS size",
        GROUPED,
        "FT.SEARCH i * SCORER BM25STD.NORM LIMIT 0 200",
        "FT.MGET i " + " ".join(f"d:{n}" for n in range(DOCUMENTS)),
    ],
    ids=range(5),
)
def test_a_part_stops_growing_at_the_limit_and_is_not_asked_for_again(links, line):
    nodes = links.cluster.nodes
    for node in nodes:
        shards_of(node).answer_max_bytes = 3 * SIZE
    assert b"exceeds 256 MiB" in links.call(nodes[0], line.split())
    assert sum(b"exceeds" in answer for _, _, answer in links.rounds()) == 1
    assert [shards_of(node).part_bytes // SIZE for node in nodes] in ([3, 3], [4, 4])
    tracemalloc.start()
    try:
        error_of(nodes[0], line)
        assert tracemalloc.get_traced_memory()[1] < 25 * SIZE
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("reply", "attempts", "message"),
    [(b"-ERR internal error in 'replconf'\r\n", 1, b"ERR Node"), (b":1\r\n", 3, b"CLUSTERDOWN Node")],
)
def test_a_failure_that_the_query_causes_is_not_repeated_for_seconds(links, reply, attempts, message):
    links.replace = lambda node, data: reply if reads_documents(data) else None
    assert links.call(links.cluster.nodes[0], "FT.SEARCH i * LIMIT 0 0".split()).startswith(message)
    assert len(links.rounds()) == attempts


def test_one_querys_error_does_not_fail_those_behind_it(links):
    first, second = links.cluster.nodes
    links.replace = lambda node, data: b"-ERR internal error\r\n" if b"doomed" in data else None
    second.pause()
    with first.connect() as doomed, first.connect() as other:
        doomed.sendall(request("FT.SEARCH i doomed LIMIT 0 0".split()))
        other.sendall(request("FT.SEARCH i * LIMIT 0 0".split()))
        second.resume()
        links.cluster.clock.shift(3)
        replies = [take_replies(bytearray(sock.recv(1000)))[0] for sock in (doomed, other)]
    assert replies[0].is_error and replies[1].plain() == [DOCUMENTS] and len(links.rounds()) == 2


@pytest.mark.processes
def test_a_shard_builds_no_more_parts_for_a_coordinator_that_does_not_read():
    """A real process, because the test kit's sockets never fill."""
    asked = encode(request_for(b"series", {"argv": [b"TS.QUERYINDEX", b"a=b"]}))
    with ClusterOfProcesses(["gossamer"], 1) as cluster:
        node = cluster.nodes[0]
        assert not node.call("TS.CREATE", "s", "LABELS", "a", "b", "long", "x" * (4 << 20)).is_error
        with socket.create_connection(("127.0.0.1", node.port)) as sock:
            sock.sendall(request(["REPLCONF", "SHARD", cluster.node_id(0), asked]) * 100)
            wait_until(
                lambda: b"replconf:calls=100," in node.call("INFO", "commandstats").raw, what="the answers"
            )
            unsent = max(map(int, re.findall(rb"omem=(\d+)", node.call("CLIENT", "LIST").raw)))
    assert 200 << 20 < unsent < 270 << 20
