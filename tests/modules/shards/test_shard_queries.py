"""Queries across shards: complete or an error, with the caller's rights."""

import gc
import itertools
import random
import struct
from pathlib import Path

import pytest

import gossamer
from gossamer.base.errors import ProtocolError
from gossamer.engine.waits.reasons import SHARDS
from gossamer.modules.search.vectors.index import VectorIndex
from gossamer.modules.shards.encoding import MISSING, decode, encode
from support.systems.shards import (
    CREATE,
    DOCUMENTS,
    add_node,
    call,
    cluster_of,
    count,
    error_of,
    fill,
    migrate,
    open_slot,
    raw_client,
)

QUERIES = (
    "FT.SEARCH i cat WITHSCORES",
    "FT.AGGREGATE i * GROUPBY 1 @t REDUCE COUNT 0",
    "FT.INFO i",
    "FT.SPELLCHECK i cot",
    "TS.MGET FILTER a=b",
)


def prepared(cluster, **options):
    call(cluster.nodes[0], CREATE, **options)
    fill(cluster, **options)
    return cluster.nodes


def send(node, line):
    connection = raw_client(node).connection_pool.get_connection()
    connection.send_command(*line.split())
    return connection


def test_a_missing_shard_is_an_error_or_on_request_a_warning():
    with cluster_of(cluster_require_full_coverage=False) as cluster:
        first, _, last = prepared(cluster)
        lost = call(last, "DBSIZE")
        assert call(first, "FT.SEARCH i * SOMESHARDS", protocol=3)[b"warning"] == []
        last.kill()
        for query in QUERIES:
            assert f"127.0.0.1:{last.port} does not answer" in error_of(first, query)
        for query in ("FT.SEARCH i * SOMESHARDS", "FT.AGGREGATE i * LOAD 1 @n SOMESHARDS"):
            reply = call(first, query, protocol=3)
            assert reply[b"total_results"] == DOCUMENTS - lost
            assert reply[b"warning"] == [b"Partial results: 5462 of 16384 slots could not be searched"]
            assert "needs a reply with warnings" in error_of(first, query)


def test_a_shard_is_asked_as_soon_as_it_answers_again():
    with cluster_of(cluster_require_full_coverage=False, cluster_node_timeout=10_000) as cluster:
        first, _, last = prepared(cluster)
        last.pause()
        cluster.wait_for(lambda: b"master,fail " in first.execute("CLUSTER", "NODES"))
        last.resume()
        cluster.clock.shift(6)
        assert b"master,fail " in first.execute("CLUSTER", "NODES") and count(first) == DOCUMENTS


def test_other_clients_are_served_while_a_query_waits_and_a_closed_client_leaves_nothing():
    with cluster_of() as cluster:
        first, second, _ = prepared(cluster)
        second.pause()
        waiting, leaving = send(first, "FT.SEARCH i * LIMIT 0 0"), send(first, "FT.SEARCH i *")
        waiting.send_command("PING")
        assert call(first, "PING") == b"PONG"
        leaving.disconnect()
        second.resume()
        assert (waiting.read_response(), waiting.read_response()) == ([DOCUMENTS], b"PONG")
        assert first.running().server.engine.waits.waiting_for(SHARDS) == []


def test_the_callers_rights_on_the_asked_node_apply():
    with cluster_of() as cluster:
        first = prepared(cluster)[0]
        for name in ("mine:1", "mine:2", "mine:3", "theirs"):
            call(cluster.get_node_from_key(name), "TS.ADD", name, 1, 1, "LABELS", "a", "b", "own", name[0])
        first.execute("ACL", "SETUSER", "reader", "on", ">p", "+@all", "%R~d:*", "~mine:*")
        first.execute("ACL", "SETUSER", "other", "on", ">p", "+@all", "~mine:*")
        reader, other = ({"username": name, "password": "p"} for name in ("reader", "other"))
        assert count(first, **reader) == DOCUMENTS
        for line in ("FT.DROPINDEX i DD", "FT.ALTER i SCHEMA ADD x TAG"):
            assert "permissions" in error_of(first, line, **reader)
        for line in (*QUERIES[:4], "FT.TAGVALS i t", "FT.GET i d:1", "FT.PROFILE i SEARCH QUERY *"):
            assert "permissions" in error_of(first, line, **other)
        assert call(first, "TS.QUERYINDEX a=b", **other) == [b"mine:1", b"mine:2", b"mine:3"]
        assert len(call(first, "TS.MGET FILTER own=m", **other)) == 3
        assert "may not read" in error_of(first, "TS.MRANGE - + FILTER a=b", **other)
        request = ("REPLCONF SHARD", first.node_id, encode((b"keys", (0, b"\xff" * 2048))))
        assert "masteruser" in error_of(first, *request, **other)
        assert count(first) == DOCUMENTS


def test_nodes_log_in_as_the_replication_user():
    with cluster_of(requirepass="secret") as cluster:
        login = {"password": "secret"}
        for node in cluster.nodes:
            node.execute("CONFIG", "SET", "masterauth", "")
        for line in (CREATE, "TS.QUERYINDEX a=b"):
            message = error_of(cluster.nodes[0], line, **login)
            assert "set masterauth" in message and "secret" not in message
        cluster.nodes[0].execute("CONFIG", "SET", "masterauth", "outdated")
        assert "WRONGPASS" in error_of(cluster.nodes[0], CREATE, **login)
        for node in cluster.nodes:
            node.execute("ACL", "SETUSER", "replica", "on", ">r", "+psync", "+replconf", "+ping")
            node.execute("CONFIG", "SET", "masteruser", "replica", "masterauth", "r")
        assert count(prepared(cluster, **login)[1], **login) == DOCUMENTS


def test_no_password_goes_to_a_node_outside_allowed_peers():
    with cluster_of() as cluster:
        cluster.nodes[0].execute("CONFIG", "SET", "allowed-peers", "10.0.0.0/8")
        assert "allowed-peers" in error_of(cluster.nodes[0], "TS.QUERYINDEX a=b")


def test_a_node_that_cannot_take_part_turns_queries_off_until_it_is_forgotten():
    with cluster_of(2) as cluster:
        first, second = prepared(cluster)
        foreign = add_node(cluster, builtin_modules=False)
        for line in ("FT.SEARCH i *", "TS.QUERYINDEX a=b", "FT.CREATE j SCHEMA t TEXT"):
            assert "serves all slots" in error_of(first, line)
        foreign.kill()
        for node in (first, second):
            node.execute("CLUSTER", "FORGET", foreign.node_id)
        assert count(first) == DOCUMENTS


@pytest.mark.parametrize("side", [0, 1])
def test_a_replica_that_synchronized_during_a_migration_keeps_no_slot_open(side):
    with cluster_of(replicas=1) as cluster:
        prepared(cluster)
        source = cluster.get_node_from_key("d:1")
        target, third = (node for node in cluster.primaries if node is not source)
        primary = (source, target)[side]
        replica = cluster.nodes[cluster.nodes.index(primary) + 3]
        slot = open_slot(source, target, "d:1")
        replica.kill()
        assert not Path(replica.directory, "dump.rdb").exists()
        replica.restart()
        cluster.clock.shift(10)
        assert b"sync_full:2" in primary.execute("INFO", "stats")
        for node in (source, target):
            node.execute("CLUSTER", "SETSLOT", slot, "STABLE")
        primary.kill()
        cluster.wait_for_failover()
        assert replica.is_primary and b"[" not in replica.execute("CLUSTER", "NODES")
        owner = cluster.get_node_from_key("d:1")
        open_slot(owner, third, "d:1")
        migrate(owner, third, "d:1")
        assert count(third) == DOCUMENTS


def test_a_key_on_both_sides_of_a_migration_counts_where_clients_read_it():
    with cluster_of() as cluster:
        prepared(cluster)
        source = cluster.get_node_from_key("d:1")
        target = next(node for node in cluster.nodes if node is not source)
        open_slot(source, target, "d:1")
        migrate(source, target, "d:1", "COPY")
        call(source, "HSET d:1 t dog")
        assert [count(target, query=query) for query in ("*", "dog", "red")] == [DOCUMENTS, 1, DOCUMENTS - 1]


def test_fields_are_loaded_from_the_side_of_a_migration_that_has_the_key():
    with cluster_of() as cluster:
        nodes = prepared(cluster)
        expected = call(nodes[0], "FT.AGGREGATE i * LOAD 1 @t")
        for key, source in [(f"d:{number}", cluster.get_node_from_key(f"d:{number}")) for number in range(8)]:
            target = nodes[nodes.index(source) - 1]
            open_slot(source, target, key)
            migrate(source, target, key)
        assert call(nodes[0], "FT.AGGREGATE i * LOAD 1 @t") == expected


def test_a_query_survives_the_demotion_of_its_coordinator():
    with cluster_of(replicas=1, cluster_node_timeout=60_000) as cluster:
        first, stalled, _, successor, *_ = prepared(cluster)
        stalled.pause()
        query = send(first, "FT.SEARCH i cat LIMIT 0 1 NOCONTENT")
        successor.execute("CLUSTER", "FAILOVER", "TAKEOVER")
        cluster.wait_for(lambda: not first.is_primary)
        stalled.resume()
        assert query.read_response() == call(successor, "FT.SEARCH i cat LIMIT 0 1 NOCONTENT")


def test_only_a_row_on_the_page_can_fail_a_search():
    with cluster_of() as cluster:
        first = prepared(cluster)[0]
        assert call(first, "FT.SEARCH i red HIGHLIGHT FIELDS 1 none LIMIT", DOCUMENTS, 5) == [DOCUMENTS]
        assert "No such property" in error_of(first, "FT.SEARCH i red HIGHLIGHT FIELDS 1 none")


def test_nan_is_one_group_and_one_distinct_value():
    with cluster_of() as cluster:
        first = prepared(cluster)[0]
        query = "FT.AGGREGATE i * APPLY @n/0 AS y GROUPBY 1 @y REDUCE COUNT_DISTINCT 1 @y AS c"
        assert call(first, query) == [1, [b"y", b"nan", b"c", b"1"]]


def test_an_explanation_of_a_knn_query_uses_the_summed_statistics():
    replies = []
    for shards in (1, 3):
        with cluster_of(shards) as cluster:
            first = prepared(cluster)[0]
            call(first, "FT.ALTER i SCHEMA ADD v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2")
            for key in ("d:1", "d:2", "d:3"):
                call(cluster.get_node_from_key(key), "HSET", key, "v", "a")
            options = "PARAMS 2 q a DIALECT 2 SCORER BM25STD WITHSCORES EXPLAINSCORE".split()
            replies.append(call(first, "FT.SEARCH i", "*=>[KNN 3 @v $q]", *options))
    assert replies[0][0] == 3 and replies[0] == replies[1]


def test_a_stalled_query_delays_migrate_only_for_a_while_and_stays_complete():
    with cluster_of(cluster_node_timeout=60_000) as cluster:
        prepared(cluster)
        source = cluster.get_node_from_key("d:1")
        target, stalled = (node for node in cluster.nodes if node is not source)
        open_slot(source, target, "d:1")
        stalled.pause()
        query = send(target, "FT.SEARCH i * LIMIT 0 0")
        moving = send(source, f"MIGRATE 127.0.0.1 {target.port} d:1 0 1000")
        assert call(target, "DBSIZE") == (before := call(target, "DBSIZE")) and not moving.can_read()
        cluster.clock.shift(3)
        assert moving.read_response() == b"OK" and call(target, "DBSIZE") == before + 1
        stalled.resume()
        assert query.read_response() == [DOCUMENTS]


def test_an_error_while_reading_a_cursor_skips_no_row():
    with cluster_of(appendonly=True) as cluster:
        first, second, last = prepared(cluster)
        rows, number = call(first, "FT.AGGREGATE i * LOAD 1 @n WITHCURSOR COUNT 25")
        assert 2**31 < number < 2**53
        last.kill()
        error_of(second, "FT.CURSOR READ i", number)
        last.restart()
        cluster.wait_until_ok()
        for node in (second, last):
            page, number = call(node, "FT.CURSOR READ i", number)
            rows += page[1:]
        assert number == 0 and sorted(int(row[1]) for row in rows[1:]) == list(range(DOCUMENTS))
        number = call(first, "FT.AGGREGATE i * WITHCURSOR COUNT 25")[1]
        assert call(last, "FT.CURSOR DEL i", number) == b"OK"
        assert f"Cursor not found, id: {number}" in error_of(first, "FT.CURSOR READ i", number)


def test_slop_matches_alike_on_every_shard_even_without_scores():
    with cluster_of() as cluster, cluster_of(1) as single:
        chance = random.Random(1)
        for each in (cluster, single):
            call(each.nodes[0], CREATE)
        for number in range(200):
            text = " ".join(chance.choices(["red", "reds", "cat", "cats", "dog", "x"], k=5))
            for each in (cluster, single):
                call(each.get_node_from_key(f"d:{number}"), f"HSET d:{number} t", text)
        for words in itertools.combinations(["(red|cat)", "(cat|dog)", "(dog|reds)", "cats", "(red|x)"], 3):
            for query, options in ((" ".join(words), ["SLOP", 0]), (f"({' '.join(words)})=>{{$slop:0}}", [])):
                request = ("FT.SEARCH i", query, "LIMIT", 0, 0, "DIALECT", 2, *options)
                assert call(cluster.nodes[0], *request) == call(single.nodes[0], *request)


def test_ties_are_those_of_a_standalone_server_that_got_shorter_keys_first():
    stems = ("d:", "d:same-head", "d:" + "z" * 251, "d:" + "y" * 252, "d:" + "x" * 300)
    keys = sorted({f"{stem}{end}" for stem in stems for end in ("", "é", *range(12))}, key=str.encode)
    keys.sort(key=lambda key: len(key.encode()))
    create = CREATE + " v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    with cluster_of() as cluster, gossamer.Server() as single:
        for node in (single, cluster.nodes[0]):
            call(node, create)
        for key in keys:
            call(single, "HSET", key, "t", "cat", "n", 1, "v", bytes(4))
        for key in random.Random(1).sample(keys, len(keys)):
            call(cluster.get_node_from_key(key), "HSET", key, "t", "cat", "n", 1, "v", bytes(4))
        for line in (
            "FT.SEARCH i cat WITHSCORES LIMIT {} 7",
            "FT.SEARCH i * SORTBY n LIMIT {} 7",
            "FT.SEARCH i * SORTBY t DESC LIMIT {} 7",
            "FT.AGGREGATE i * LOAD 1 @__key LIMIT {} 7",
        ):
            for offset in range(0, len(keys), 7):
                assert call(cluster.nodes[1], line.format(offset)) == call(single, line.format(offset))
        nearest = ("*=>[KNN 50 @v $q]", *"NOCONTENT LIMIT 0 50 DIALECT 2 PARAMS 2 q".split(), bytes(4))
        assert call(cluster.nodes[2], "FT.SEARCH i", *nearest)[1:] == [key.encode() for key in keys[:50]]


def test_a_far_page_is_chosen_again_if_a_row_changes_its_rank_meanwhile():
    with cluster_of() as cluster:
        first = cluster.nodes[0]
        call(first, CREATE)
        for number in range(150):
            call(cluster.get_node_from_key(f"d:{number}"), "HSET", f"d:{number}", "n", number)
        owner = cluster.get_node_from_key("d:141")
        paused = next(node for node in cluster.nodes[1:] if node is not owner)
        count(first)  # opens the connections
        paused.pause()
        waiting = send(first, "FT.SEARCH i * SORTBY n LIMIT 140 3 RETURN 1 n")
        call(owner, "HSET d:141 n 1000")
        paused.resume()
        assert waiting.read_response()[2::2] == [[b"n", b"140"], [b"n", b"142"], [b"n", b"143"]]


def test_distances_may_be_rounded_differently_in_the_two_rounds(monkeypatch):
    """An HNSW graph and a scan of the chosen keys use different arithmetic."""
    knn = VectorIndex.knn

    def rounded_differently(self, blob, k, candidates, attributes):
        docs, distances = knn(self, blob, k, candidates, attributes)
        return docs, distances if candidates is None else [each + 1e-6 for each in distances]

    monkeypatch.setattr(VectorIndex, "knn", rounded_differently)
    with cluster_of() as cluster:
        call(cluster.nodes[0], "FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")
        for number in range(20):
            call(cluster.get_node_from_key(f"d:{number}"), f"HSET d:{number} v", struct.pack("f", number))
        options = "SORTBY d LIMIT 0 3 NOCONTENT DIALECT 2 PARAMS 2 q".split()
        reply = call(cluster.nodes[0], "FT.SEARCH i", "*=>[KNN 200 @v $q AS d]", *options, bytes(4))
        assert reply == [20, b"d:0", b"d:1", b"d:2"]


def test_redis_py_routes_requests_for_documents_of_several_shards():
    with cluster_of() as cluster:
        client = cluster.client(protocol=2)
        client.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        for key in "abc":
            client.hset(key, "t", key)
        assert len({cluster.get_node_from_key(key).port for key in "abc"}) == 3
        expected = [[b"t", key.encode()] for key in "abc"]
        for command in ("FT.GET", "FT.MGET"):
            assert client.determine_slot(command, "i", "a") == client.keyslot("i")
        assert client.execute_command("FT.MGET", "i", *"abc", "missing") == [*expected, None]
        assert [client.execute_command("FT.GET", "i", key) for key in "abc"] == expected


def test_redis_py_routes_label_queries_and_hybrid_searches():
    with cluster_of() as cluster:
        client = cluster.client(protocol=2)
        for number in range(9):
            client.ts().add(f"s{number}", 1, number, labels={"a": "b"})
        series = client.ts()
        found = series.mget(["a=b"]), series.mrange("-", "+", ["a=b"]), series.queryindex(["a=b"])
        assert list(map(len, found)) == [9] * 3
        assert client.determine_slot("FT.HYBRID", "i", "SEARCH", "*") == client.keyslot("i")


def test_the_open_bucket_of_a_separated_rule_is_an_error_and_not_left_out():
    with cluster_of() as cluster:
        source = cluster.get_node_from_key("{1}")
        target = next(node for node in cluster.nodes if node is not source)
        for line in (
            "TS.CREATE {1}raw",
            "TS.CREATE {1}sum LABELS a b",
            "TS.CREATERULE {1}raw {1}sum AGGREGATION sum 10",
        ):
            call(source, line)
        call(source, "TS.MADD {1}raw 5 1 {1}raw 15 2")
        open_slot(source, target, "{1}")
        migrate(source, target, "{1}raw")
        for line in (
            "TS.MGET LATEST FILTER a=b",
            "TS.MRANGE - + LATEST FILTER a=b",
            "TS.GET {1}sum LATEST",
            "TS.RANGE {1}sum - + LATEST",
        ):
            assert "separated" in error_of(source, line)
        assert call(source, "TS.MGET FILTER a=b") == [[b"{1}sum", [], [0, b"1"]]]
        waiting = send(target, "TS.MGET LATEST FILTER a=b")
        cluster.clock.shift(0.5)
        assert call(source, f"MIGRATE 127.0.0.1 {target.port} {{1}}sum 0 1000") == b"OK"
        assert waiting.read_response() == [[b"{1}sum", [], [10, b"2"]]]


def test_the_test_kits_execute_spans_shards():
    with cluster_of() as cluster:
        cluster.nodes[0].execute(*CREATE.split())
        fill(cluster)
        assert cluster.nodes[1].execute("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [DOCUMENTS]


@pytest.mark.slow
def test_queries_leave_no_reference_cycles():
    with cluster_of() as cluster:
        client = raw_client(prepared(cluster)[0])
        lines = [*QUERIES, "FT.SEARCH i ((", "FT.SEARCH j *", "FT.DICTADD d x", "FT.AGGREGATE i * LOAD *"]

        def garbage(rounds):
            gc.collect()
            with client.pipeline(transaction=False) as pipeline:
                for line in lines * rounds:
                    pipeline.execute_command(*line.split())
                gc.disable()
                try:
                    replies = pipeline.execute(raise_on_error=False)
                    return gc.collect(), replies
                finally:
                    gc.enable()

        garbage(1)
        assert garbage(20)[0] <= garbage(1)[0] + 19


def test_values_survive_encoding_and_damage_is_an_error():
    value = (b"\0a", [1, -(2**63), 0.1, float("inf"), True, False, None, MISSING], {"é": {(b"k", 1): ()}})
    data = encode(value)
    assert decode(data) == value and decode(data)[1][4] is True
    chance = random.Random(1)
    for end in range(len(data)):
        with pytest.raises(ProtocolError):
            decode(data[:end])
    outcomes = set()
    for _ in range(3000):
        at = chance.randrange(len(data))
        try:
            outcomes.add(type(decode(data[:at] + chance.randbytes(1) + data[at + 1 :])))
        except ProtocolError:
            outcomes.add(ProtocolError)
    assert outcomes >= {tuple, ProtocolError}
    with pytest.raises(ProtocolError):
        decode(b"\x08\x01\0\0\0" * 5000 + b"\0")
