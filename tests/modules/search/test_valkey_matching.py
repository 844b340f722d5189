"""Valkey's clients match documents as valkey-search's manual says, on one server and across shards."""

import json
import random
import string
import uuid
from array import array
from pathlib import Path

import pytest

import gossamer
from gossamer.base.compat import REDIS_72, VALKEY_91
from gossamer.base.errors import CommandError
from support.in_process.engines import new_client
from support.samples import search_corpus
from support.servers import start_gossamer, wait_until
from support.tools.data_path import at, succeeds

RELEASED = Path(__file__).parents[2] / "data/released/search/valkey-mode-0.4.0.rdb"
VECTOR = "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
ON_JSON = "FT.CREATE j ON JSON SCHEMA $.t AS t TEXT $.u AS u TAG".split()
PARAMS = ["PARAMS", 4, "q", array("f", [0]).tobytes(), "p", "users/42"]
DOCUMENTS = {
    "a": {"u": "users/42", "t": "red shoes", "s": "running 5", "user-id": "x"},
    "b": {"u": "example.com", "t": "blue hat", "s": "gpt-4o costs 3.14"},
    "c": {"u": "gpt-4o,2026-12-29", "t": "blue shorts", "s": "first line\nsecond\x1fthird"},
    "d": {"u": "two  words,$5", "t": "well-known", "s": r"C:\Users\bob"},
}


@pytest.fixture(scope="module", params=["server", "cluster"])
def node(request):
    is_cluster = request.param == "cluster"
    with (gossamer.Cluster if is_cluster else gossamer.Server)(replicas=0, compat="valkey:9.1") as system:
        node = system.nodes[0] if is_cluster else system
        node.execute(*f"FT.CREATE i SCHEMA u TAG t TEXT s TEXT user-id TAG n NUMERIC v {VECTOR}".split())
        node.execute(*ON_JSON, *f"$.n AS n NUMERIC $.v AS v {VECTOR}".split())
        node.execute(*"FT.ALTER j SCHEMA ADD $.u AS added TAG".split())
        client = system.client()
        for n, (key, fields) in enumerate(DOCUMENTS.items()):
            client.hset(key, mapping={**fields, "n": n, "v": array("f", [n]).tobytes()})
        for key, document in {
            "e": {"u": "red,blue", "v": "[ 1, ]", "n": "7"},
            "f": {"u": 42, "v": [2], "n": "none", "t": {}},
            "g": {"u": "blue", "v": "[x]"},
        }.items():
            client.execute_command("JSON.SET", key, "$", json.dumps(document))
        yield node


def keys(call, index, query, *options):
    reply = call("FT.SEARCH", index, query, "NOCONTENT", *PARAMS, *options)
    assert isinstance(reply, list), (query, reply)
    return b"".join(sorted(reply[1:])).decode()


def hybrid(node, query, clauses):
    return node.execute("FT.HYBRID", "i", "SEARCH", query, "VSIM", "@v", "$q", *clauses.split(), *PARAMS)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "wanted"),
    {
        "@u:{users/42}": "a",
        "@u : { example.com | gpt-4o |}": "bc",
        "@u:{2026-12-29}": "c",
        "@u:{two  words}": "d",
        "@u:{two  w*}": "d",
        "@u:{$5}": "d",
        "@u:{users/*|e*}": "ab",
        r"@u:{users\*}": "",
        "@u:{*.com}": "",
        "@user-id:{x}": "a",
        "-@u:{users/42}": "bcd",
        "-red sho*": "c",
        "-red %shorts%": "c",
        "@t:red run*": "a",
        "@t:red 5": "a",
        "-5": "bcd",
        "-run": "bcd",
        "s*": "ac",
        "%bleu%": "bc",
        "second third": "c",
        '"line\nsecond"': "c",
        "bob": "d",
        r"users\bob": "d",
        "3.14": "b",
        "@s:gpt-4o": "b",
        "-well-known": "abc",
        "'shoes red'": "a",
        # What only Redis's syntax has remains.
        "@u:{$p}": "a",
        '@u:{"users/42" | "a|}"}': "a",
        "@u:{*com|w'g?t*'}": "bc",
        "@n>=1.5 @n != -1": "cd",
        "@t|s:(red|costs)=>{$weight: 0.5} ~hat": "ab",
    }.items(),
)
def test_matches(node, query, wanted):
    assert keys(node.execute, "i", query) == wanted
    assert keys(node.execute, "i", f"({query}) =>[KNN 9 @v $q]") == wanted
    assert node.execute("FT.AGGREGATE", "i", query, *PARAMS)[0] == len(wanted)
    assert node.execute("FT.PROFILE", "i", "SEARCH", "QUERY", query, *PARAMS)[0][0] == len(wanted)
    assert hybrid(node, query, "FILTER @u:{no-such/tag}")[0] == len(wanted)


@pytest.mark.parametrize(
    "query",
    ["-@typo:{x}", "@t:{red}", "@u:red", "@u:[1 2]", "*=>[KNN 1 @typo $q]", "@u:{a", "@u:{}", "@u:{*}"],
)
def test_a_query_that_cannot_match_is_an_error(node, query):
    for command in ("FT.SEARCH", "FT.AGGREGATE", "FT.EXPLAIN"):
        with pytest.raises(CommandError, match="is not indexed as|Syntax error"):
            node.execute(command, "i", query, *PARAMS)
    with pytest.raises(CommandError, match="is not indexed as|Syntax error"):
        hybrid(node, query, "")


def test_json_values_are_converted_and_a_bad_one_affects_only_its_field(node):
    for query, wanted in {
        "@u:{blue} @added:{blue}": "eg",
        "@u:{42}": "f",
        "@n:[-inf inf]": "e",
        "*=>[KNN 9 @v $q]": "ef",
    }.items():
        assert keys(node.execute, "j", query, "SORTBY", "t") == wanted


def test_hybrid_counts_the_returned_rows_and_has_no_window_of_zero(node):
    assert hybrid(node, "blue", "COMBINE RRF 2 WINDOW 0") == hybrid(node, "blue", "")
    assert hybrid(node, "blue", "LIMIT 1 2")[0] == 2
    page, cursor = hybrid(node, "blue", "WITHCURSOR COUNT 3")
    assert (page[0], node.execute("FT.CURSOR", "READ", "i", cursor)[0][0]) == (3, 1)


def test_steps_of_hybrid_can_use_the_vector_distance(node):
    steps = "KNN 2 K 3 LOAD 3 @vector_distance AS d SORTBY 2 @vector_distance DESC"
    assert hybrid(node, "known", steps) == [4, [b"d", b"4"], [b"d", b"1"], [b"d", b"0"], []]


def test_any_tag_is_found_with_only_its_operators_escaped():
    rng = random.Random(1)
    client = new_client(VALKEY_91)
    client.call(*"FT.CREATE i SCHEMA u TAG".split())
    letters = string.punctuation.replace(",", "") + "ae019é \n"
    tags = {str(uuid.UUID(int=rng.getrandbits(128))) for _ in range(200)}
    tags |= {"".join(rng.choices(letters, k=rng.randint(1, 6))).strip() or "a" for _ in range(300)}
    for tag in sorted(tags):
        client.call("HSET", "k", "u", tag)
        written = "".join("\\" + letter if letter in "\\|}*$" else letter for letter in tag)
        assert keys(client.answer, "i", f"@u:{{{written}}}") == "k", tag
    assert b"any text field" in client.answer("FT.SEARCH", "i", "word")


def test_a_sortable_field_keeps_its_case():
    client = new_client(VALKEY_91)
    client.call(*"FT.CREATE i SCHEMA u TAG SORTABLE".split())
    client.call("HSET", "k", "u", "Red")
    assert client.answer("FT.AGGREGATE", "i", "*", "FILTER", "@u == 'Red'") == [1, [b"u", b"Red"]]


def test_a_client_of_another_database_cannot_drop_the_index():
    client = new_client(VALKEY_91)
    client.call(*ON_JSON)
    client.call("SELECT", 1)
    assert b"not found in database 1" in client.answer("FT.DROPINDEX", "j")


def rules(call):
    """Whose rules the index `j` follows."""
    found = [keys(call, "j", query) for query in ("second", "@u:{blue}", "firstsecond", r"@u:{red\,blue}")]
    return {("d", "d", "", ""): "valkey", ("", "", "d", "d"): "redis"}[tuple(found)]


@pytest.mark.parametrize("preamble", ["yes", "no"])
@pytest.mark.parametrize("creator", ["valkey", "redis"])
def test_an_index_keeps_the_rules_of_its_creator(tmp_path, creator, preamble):
    options = {"appendonly": "yes", "aof_use_rdb_preamble": preamble}
    with gossamer.Server(dir=tmp_path, compat="valkey:9.1", replicas=1, **options) as server:
        (server.execute if creator == "valkey" else server.client().execute_command)(*ON_JSON)
        server.execute("JSON.SET", "d", "$", json.dumps({"t": "first\nsecond", "u": "red,blue"}))
        server.wait_for_replicas()
        assert rules(server.replicas[0].execute) == creator
        for command in ("PING", "BGREWRITEAOF"):
            server.execute(command)
            wait_until(lambda: b"aof_rewrite_in_progress:0" in server.execute("INFO", "persistence"), 60)
            server.restart()
            assert rules(server.execute) == creator


@pytest.mark.processes
def test_a_released_index_keeps_its_rules_when_it_is_loaded_or_restored():
    with gossamer.Server(data=RELEASED, compat="valkey:9.1") as loaded:
        assert rules(loaded.execute) == "redis"
        assert keys(loaded.execute, "j", "@u:{red,blue}") == "d"
    with start_gossamer("valkey:9.1") as server:
        succeeds("restore", RELEASED, at(server))
        assert rules(server.value) == "redis"
        server.call("FLUSHALL")
        server.call(*ON_JSON)  # by an application that has started before the restore
        succeeds("restore", RELEASED, at(server))
        assert rules(server.value) == "valkey"
        succeeds("restore", RELEASED, at(server), "--replace")
        assert rules(server.value) == "redis"


def test_what_both_syntaxes_share_matches_and_scores_alike():
    rng = random.Random(2)
    redis, valkey = new_client(REDIS_72), new_client(VALKEY_91)
    commands = [["FT._CREATEIFNX", *search_corpus.create_command("i", False)[1:]]]
    commands += [
        search_corpus.write_command(f"doc:{n}", search_corpus.document(rng), False) for n in range(30)
    ]
    commands += [
        ["FT.SEARCH", "i", search_corpus.query(rng)[0], "WITHSCORES", "DIALECT", 2] for _ in range(200)
    ]
    for command in commands:
        reply = valkey.call(*command)
        assert reply.raw == redis.call(*command).raw and not reply.is_error, command


def test_ft_spellcheck_takes_the_same_queries_as_ft_search(node):
    ((_, word, suggestions),) = node.execute("FT.SPELLCHECK", "i", "@user-id:{users/42} shoos")
    assert (word, [each for _, each in suggestions]) == (b"shoos", [b"shoes"])
