"""FT.HYBRID. No peer has it, so the expected values follow from the documented formulas."""

import shlex
from array import array

import pytest

from gossamer.base.compat import REDIS_88
from gossamer.modules.search.hybrid.fusion import Method, fuse, similarity
from support.in_process.engines import new_client

DOCUMENTS = [("a", "red fox", "x", 3), ("b", "red red", "y", 2), ("c", "dog", "x", 1), ("d", "cat", "y", 0)]
QUERY = array("f", [0, 0]).tobytes()


@pytest.fixture
def client():
    client = new_client(REDIS_88)
    vector = "VECTOR {} 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
    schema = f"t TEXT g TAG n NUMERIC v {vector.format('FLAT')} v AS v-graph {vector.format('HNSW')}"
    assert client.answer("FT.CREATE", "i", "SCHEMA", *schema.split()) == b"OK"
    for key, text, tag, number in DOCUMENTS:
        client.call("HSET", key, "t", text, "g", tag, "n", number, "v", array("f", [number, 0]).tobytes())
    return client


def ask(client, line):
    return client.answer("FT.HYBRID", "i", *shlex.split(line), "PARAMS", 4, "q", QUERY, "word", "dog")


def named(items):
    return dict(zip(items[::2], items[1::2], strict=True))


def rows(client, line):
    return [named(row) for row in named(ask(client, line))[b"results"]]


def column(client, line, name=b"__key"):
    return b" ".join(row.get(name, b"-") for row in rows(client, line)).decode()


def test_fusion_breaks_ties_by_position():
    fused = fuse(Method(), b"L2", [(b"z", 9.0), (b"m", 1.0)], [(b"a", 0.0), (b"n", 1.0), (b"m", 3.0)])
    assert fused.keys == [b"m", b"z", b"a", b"n"]
    assert fused.combined[b"m"] == 1 / 62 + 1 / 63
    assert fused.vector == {b"a": 1, b"n": 0.5, b"m": 0.25}
    assert [similarity(metric, 0.5) for metric in (b"COSINE", b"IP")] == [0.75, 0.75]


@pytest.mark.parametrize(
    ("line", "keys"),
    [
        ("SEARCH red VSIM @v $q", "b a d c"),
        ("SEARCH $word VSIM @v-graph $q KNN 6 K 1 EF_RUNTIME 5 SHARD_K_RATIO 0.5", "c d"),
        ("SEARCH red VSIM @v $q COMBINE RRF 2 WINDOW 1", "b d"),
        ("SEARCH none VSIM @v $q RANGE 2 RADIUS 4", "d c b"),
        ("SEARCH none VSIM @v-graph $q RANGE 4 RADIUS 4 EPSILON 0.5 FILTER 'red | dog'", "c b"),
        ("SEARCH none VSIM @v $q FILTER @g:{x}", "c a"),
        ("SEARCH none VSIM @v $q FILTER 3 @g:{x} POLICY ADHOC", "c a"),
        ("SEARCH none VSIM @v $q FILTER @g:{x} POLICY BATCHES BATCH_SIZE 2", "c a"),
        ("SEARCH none VSIM @v $q FILTER 3 * POLICY ADHOC", "d c b a"),
        ("SEARCH none VSIM @v $q FILTER @g:{x} FILTER '@n > 1'", "a"),
        ("SEARCH @g:{x} VSIM @v $q COMBINE LINEAR 4 ALPHA 100 BETA 1", "d c b a"),
        ("SEARCH red VSIM @v $q NOSORT LIMIT 1 2", "a d"),
        ("SEARCH red VSIM @v $q LIMIT 0 2 SORTBY 2 n DESC", "a b"),
        ("SEARCH red VSIM @v $q SORTBY 2 @n DESC FILTER '@n < 2' LIMIT 0 1", "c"),
        ("SEARCH red VSIM @v $q SORTBY 2 @__score ASC", "c d a b"),
    ],
)
def test_order(client, line, keys):
    assert column(client, line) == keys


def test_scores_are_those_of_the_subqueries(client):
    found = client.answer("FT.SEARCH", "i", "red", "WITHSCORES", "NOCONTENT")
    text = {key: float(score) for key, score in named(found[1:]).items()}
    line = "SEARCH red YIELD_SCORE_AS s VSIM @v $q YIELD_SCORE_AS near COMBINE LINEAR 2 YIELD_SCORE_AS both"
    result = rows(client, line)
    assert len(result) == 4
    for row in result:
        key = row[b"__key"]
        near = 1 / (1 + float(client.answer("HGET", key, "n")) ** 2)
        expected = {b"near": near, b"both": 0.3 * text.get(key, 0) + 0.7 * near}
        expected |= {b"s": text[key]} if key in text else {}
        assert {name: float(row[name]) for name in row if name != b"__key"} == pytest.approx(expected)
    assert (
        column(client, "SEARCH none VSIM @v $q KNN 2 K 2 COMBINE RRF 2 CONSTANT 3", b"__score") == "0.25 0.2"
    )


def test_load_replaces_the_default_columns_and_groups_see_every_row(client):
    assert rows(client, "SEARCH red VSIM @v $q LOAD 4 @t @__key AS id LIMIT 0 1") == [
        {b"t": b"red red", b"id": b"b"}
    ]
    assert list(rows(client, "SEARCH red VSIM @v $q LOAD 1 @__score")[0]) == [b"__score"]
    for number in range(30):
        client.call("HSET", number, "t", "red", "g", "z")
    assert len(rows(client, "SEARCH red VSIM @v $q")) == 10
    line = "SEARCH red VSIM @v $q COMBINE RRF 2 WINDOW 50 SORTBY 1 @g GROUPBY 1 @g REDUCE COUNT 0 AS c"
    assert column(client, line, b"c") == "2 2 30"


def test_resp3_and_a_vector_in_place(client):
    client.call("HELLO", 3)
    reply = client.call(
        "FT.HYBRID", "i", "SEARCH", "none", "VSIM", "@v", QUERY, "LOAD", 1, "@n", "LIMIT", 0, 1
    )
    assert reply.raw.startswith(
        b"%4\r\n+total_results\r\n:4\r\n+results\r\n*1\r\n%1\r\n$1\r\nn\r\n$1\r\n0\r\n"
        b"+warnings\r\n*0\r\n+execution_time\r\n,"
    )


def test_each_subquery_has_a_cursor(client):
    cursors = named(ask(client, "SEARCH red VSIM @v $q LOAD 1 @n WITHCURSOR COUNT 3"))
    pages = {name: client.answer("FT.CURSOR", "READ", "i", number) for name, number in cursors.items()}
    assert pages[b"SEARCH"] == [[2, [b"n", b"2"], [b"n", b"3"]], 0]
    assert pages[b"VSIM"] == [[4, [b"n", b"0"], [b"n", b"1"], [b"n", b"2"]], cursors[b"VSIM"]]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("VSIM @v $q", "needs a SEARCH"),
        ("SEARCH red LIMIT 0 1", "needs a VSIM"),
        ("SEARCH '*=>[KNN 1 @v $q]' VSIM @v $q", "Vector expressions"),
        ("SEARCH red SCORER none VSIM @v $q", "No such scorer"),
        ("SEARCH red VSIM @t $q", "Expected a VECTOR field"),
        ("SEARCH red VSIM @v $other", "No such parameter"),
        ("SEARCH red VSIM @v $word", "size"),
        ("SEARCH red VSIM @v $q KNN 2 K 0", "Bad arguments for K"),
        ("SEARCH red VSIM @v $q KNN 2 RADIUS 1", "Unknown argument"),
        ("SEARCH red VSIM @v $q KNN 2 SHARD_K_RATIO 1.5", "shard_k_ratio"),
        ("SEARCH red VSIM @v $q KNN 0 RANGE 2 RADIUS 1", "twice"),
        ("SEARCH red VSIM @v $q RANGE 0", "needs a RADIUS"),
        ("SEARCH red VSIM @v $q FILTER 'a) | (b'", "Syntax error"),
        ("SEARCH red VSIM @v $q FILTER 0", "Expected an argument"),
        ("SEARCH red VSIM @v $q FILTER red POLICY none", "POLICY"),
        ("SEARCH red VSIM @v $q COMBINE FUNCTION 0", "not supported"),
        ("SEARCH red VSIM @v $q COMBINE LINEAR 2 ALPHA 1", "together"),
        ("SEARCH red VSIM @v $q COMBINE RRF 2 CONSTANT -1", "bounds"),
        ("SEARCH red VSIM @v $q COMBINE RRF 2 WINDOW 9999999", "WINDOW exceeds"),
        ("SEARCH red YIELD_SCORE_AS s VSIM @v $q YIELD_SCORE_AS s", "more than once"),
        ("SEARCH red YIELD_SCORE_AS n VSIM @v $q", "exists in schema"),
        ("SEARCH red VSIM @v $q NOSORT SORTBY 1 @n", "cannot be combined"),
        ("SEARCH red VSIM @v $q LIMIT 5 0", "offset"),
        ("SEARCH red VSIM @v $q VERBATIM", "Unknown argument"),
        ("SEARCH red VSIM @v $q EXPLAINSCORE", "not supported"),
        ("SEARCH red VSIM @v $q DIALECT 1", "DIALECT 2"),
    ],
)
def test_errors(client, line, error):
    assert error.encode() in ask(client, line)


def test_the_user_must_be_allowed_to_read_the_index(client):
    client.call("ACL", "SETUSER", "narrow", "on", "nopass", "+@all", "~other:*")
    client.call("AUTH", "narrow", "any")
    assert b"NOPERM" in ask(client, "SEARCH red VSIM @v $q")


@pytest.mark.parametrize(
    ("ratio", "is_valid"), [("0.5", True), ("1", True), ("0", False), ("1.1", False), ("x", False)]
)
def test_shard_k_ratio_in_a_knn_query(client, ratio, is_valid):
    query = "*=>[KNN 3 @v $q]=>{$SHARD_K_RATIO: $r}"
    reply = client.answer(
        "FT.SEARCH", "i", query, "LIMIT", 0, 0, "PARAMS", 4, "q", QUERY, "r", ratio, "DIALECT", 2
    )
    assert reply == [3] if is_valid else b"Invalid value" in reply
