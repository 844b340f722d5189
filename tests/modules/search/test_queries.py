"""Queries with literal expected results."""

import shlex

import pytest

from fuzz.query_fuzz import campaign
from gossamer.base.compat import REDIS_74, REDIS_80
from support.in_process.engines import new_client

PETS = """
FT.CREATE i SCHEMA t TEXT u TEXT WEIGHT 2 SORTABLE w TEXT NOSTEM INDEXEMPTY INDEXMISSING g TAG n NUMERIC l GEO
HSET a t 'running dogs run fast' u 'Hello World' g 'X y, z' n 1 l 1,2
HSET b t 'dog the cat cat' u hello w dogs g z n 2
HSET c t 'cat runs x1 x2 dog 1.5 -5' n 10 w ''
HSET d other 1
HSET e n bad t cat
"""


def prepared(script, compat=REDIS_74):
    client = new_client(compat)
    for line in script.strip().splitlines():
        assert not client.call(*shlex.split(line)).is_error, line
    return client


def keys(client, query, options="DIALECT 2"):
    reply = client.call("FT.SEARCH", "i", query, "NOCONTENT", *options.split())
    assert not reply.is_error, reply
    return b"".join(sorted(reply.plain()[1:])).decode()


@pytest.fixture(scope="module")
def pets():
    return prepared(PETS)


# fmt: off
MATCHES = {
    "*": "abcd", "DOGS": "abc", '"dogs"': "ab", "@w:dog": "", "@u|w:dogs": "b", "the": "", "the|cat": "bc",
    '"dog cat"': "b", '"dog the cat"': "b", '"cat cat"': "b", '"fast run"': "", "ru*": "ac", "r*": "", "*ing": "a",
    "*orl*": "a", "w'x?'": "c", "%cot%": "bc", "%dgos%": "", "%%dgos%%": "abc", "-dog": "ad", "hello ~cat": "ab",
    "@g:{x y}": "a", '@g:{"X y"|q}': "a", "@g:{x\\ *}": "a", "@n:[(1 +inf]": "bc", "@n:[2]": "b", "@n:[.5 1]": "a",
    "@n!=2": "acd", "@n <= 2": "ab", "@n:[2 1]": "", "@l:[1 2.01 2 km]": "a", "@l:[1 2.01 1 km]": "",
    "@l:[-179 -2 30000 km]": "a", "ismissing(@w)": "ad", '@w:""': "c", "@unknown:cat": "",
    "(cat dog)=>{$slop:0}": "b", "(cat dog)=>{$slop:3; $inorder:true}": "c",
}
# fmt: on


def test_matches(pets):
    assert {query: keys(pets, query) for query in MATCHES} == MATCHES


@pytest.mark.parametrize(
    ("query", "options", "expected"),
    [
        ("-cat hello", "DIALECT 1", "acd"),
        ("-cat hello", "DIALECT 2", "a"),
        ("@u:hello cat", "DIALECT 1", ""),
        ("@u:hello cat", "DIALECT 2", "b"),
        ("(hello) (fast)|(x1)", "DIALECT 1", "a"),
        ("(hello) (fast)|(x1)", "DIALECT 2", "ac"),
        ("dog", "VERBATIM", "bc"),
        ("the cat", "NOSTOPWORDS", ""),
        ("dogs", "INFIELDS 1 w", "b"),
        ("dog", "INKEYS 3 a d z", "a"),
        ("dog", "FILTER n (1 5", "b"),
        ("dog", "GEOFILTER l 1 2 5 m", "a"),
        ("cat dog", "SLOP 2", "b"),
        ("cat dog", "INORDER", "c"),
        ("$w @n:[-$n ($n]", "PARAMS 4 w Cat n 10 DIALECT 2", "b"),
        ("$w", "PARAMS 2 w cat|dog DIALECT 2", ""),
        ("@t:the @g:{z}", "DIALECT 2", "ab"),
        ("@t:$w @g:{z}", "PARAMS 2 w The DIALECT 2", ""),
        ("-$w", "PARAMS 2 w the DIALECT 2", "abcd"),
        ("@u:hello $w", "PARAMS 2 w cat DIALECT 2", ""),
        ("(@u:hello) $w", "PARAMS 2 w cat DIALECT 2", "b"),
        ("-hello $w", "PARAMS 2 w cat DIALECT 2", "acd"),
        ("(-hello) $w", "PARAMS 2 w cat DIALECT 2", "c"),
    ],
)
def test_options(pets, query, options, expected):
    assert keys(pets, query, options) == expected


@pytest.mark.parametrize(
    ("scorer", "score"),
    [
        ("TFIDF", 3),
        ("TFIDF.DOCNORM", 1),
        ("BM25", 1.1226576863),
        ("BM25STD", 3.00044364),
        ("DISMAX", 5),
        ("DOCSCORE", 1),
    ],
)
def test_scores(pets, scorer, score):
    reply = pets.answer("FT.SEARCH", "i", "dogs cat @g:{z} @n:[0 9]", "WITHSCORES", "SCORER", scorer)
    assert float(reply[2]) == pytest.approx(score)


def test_redis_8_scores_by_bm25_and_rejects_unknown_fields():
    client = prepared(PETS, REDIS_80)
    expected = 0.693147 * 2 * 2.2 / (2 + 1.2 * (0.25 + 0.75 * 6 / 5.75))
    assert float(client.answer("FT.SEARCH", "i", "cat", "WITHSCORES")[2]) == pytest.approx(expected)
    assert b"Unknown field `x`" in client.answer("FT.SEARCH", "i", "@x:cat", "DIALECT", 2)


def test_replies_in_both_protocols():
    client = prepared(PETS)
    request = shlex.split("FT.SEARCH i * SORTBY u DESC WITHSORTKEYS RETURN 3 n AS m LIMIT 1 2")
    assert client.answer(*request) == [4, b"b", b"$hello", [b"m", b"2"], b"d", None, []]
    client.call("HELLO", 3)
    assert b" ".join(client.call(*request[:-1], 1).raw.split()) == (
        b"%5 +attributes *0 +total_results :4 +format +STRING +results *1 %4 +id $1 b +sortkey $6 $hello "
        b"+extra_attributes %1 $1 m $1 2 +values *0 +warning *0"
    )


def test_return_gives_the_name_of_a_key_unless_it_has_such_a_field():
    client = prepared("FT.CREATE i SCHEMA n NUMERIC\nHSET a n 1\nHSET b n 2 __key own")
    request = shlex.split("FT.SEARCH i * SORTBY n RETURN 3 __key AS k")
    assert client.answer(*request) == [2, b"a", [b"k", b"a"], b"b", [b"k", b"own"]]


def test_explain_and_profile(pets):
    assert pets.answer("FT.EXPLAIN", "i", "@t:dogs -@n:[(1 2]") == (
        b"INTERSECT {\n  @t:UNION {\n    @t:dogs\n    @t:+dog(expanded)\n    @t:dog(expanded)\n  }\n"
        b"  NOT{\n    NUMERIC {1.000000 < @n <= 2.000000}\n  }\n}\n"
    )
    result, profile = pets.answer("FT.PROFILE", "i", "SEARCH", "QUERY", "cat", "NOCONTENT")
    assert result == [2, b"b", b"c"]
    assert profile[4][1] == [b"Type", b"TEXT", b"Term", b"cat", b"Time", b"0", b"Counter", 2, b"Size", 2]


@pytest.mark.parametrize(
    ("query", "options", "message"),
    [
        ("(cat", "", "unexpected end"),
        ("@g:{a-b}", "", "unexpected `-`"),
        ("*=>[KNN 1 @v $v]", "", "a vector query requires DIALECT 2"),
        ("$x", "DIALECT 2", "No such parameter `x`"),
        ("cat=>{$boost:2}", "", "Invalid attribute boost"),
        ("ismissing(@t)", "DIALECT 2", "INDEXMISSING"),
        ('@g:{""}', "DIALECT 2", "INDEXEMPTY"),
        ("cat", "FORMAT EXPAND", "FORMAT EXPAND is not supported"),
        ("cat", "SORTBY other", "Property `other`"),
        ("cat", "LIMIT 0 1000001", "LIMIT exceeds"),
        ("(" * 10_000, "", "128 levels"),
        ("-" * 10_000, "DIALECT 2", "128 levels"),
        ("x" * (2**20 + 1), "", "1048576 bytes"),
        ('"' + "x " * 32768 + '"', "", "32768 terms"),
        ("%" + "x" * 257 + "%", "", "256 characters"),
        ("(* (" * 30 + "*" + "))" * 30, "DIALECT 2 SLOP 1 TIMEOUT 1", "Timeout limit"),
        ("cat|" * 600 + "dog", "TIMEOUT 1", "Timeout limit"),
    ],
    ids=lambda value: value[:20],
)
def test_refusals_name_their_cause(pets, query, options, message):
    assert message.encode() in pets.answer("FT.SEARCH", "i", query, *options.split())


def test_the_deepest_query_runs(pets):
    query = "(dog (x1|" * 63 + "fast" + "))" * 63
    assert keys(pets, query, "DIALECT 2") == "ac"
    assert not pets.call("FT.PROFILE", "i", "SEARCH", "QUERY", query).is_error
    assert not pets.call("FT.EXPLAIN", "i", query).is_error


def test_patterns_are_complete_or_refused():
    client = prepared("FT.CREATE i SCHEMA t TEXT")
    for number in range(700):
        client.call("HSET", number, "t", f"item{number} {'far ' * (number % 2)}end")
    assert client.answer("FT.SEARCH", "i", "item* end", "SLOP", 0)[0] == 350
    assert client.answer("FT.SEARCH", "i", "%item55%")[0] == 43
    client.call("FT.CONFIG", "SET", "MAXEXPANSIONS", 699)
    assert b"MAXEXPANSIONS" in client.answer("FT.SEARCH", "i", "item*")


def test_languages_escapes_and_synonyms():
    client = prepared("""
        FT.CREATE i LANGUAGE_FIELD language SCHEMA t TEXT g TAG
        HSET a t 'Kinder ÄRGER' language german g Ölig
        HSET b t 我喜欢编程 language chinese
        HSET c t 'user\\.one boy'
        FT.SYNUPDATE i young Boy lad
    """)
    assert keys(client, "Kindern", "LANGUAGE german") == keys(client, "ärger %arger% @g:{öLIG}") == "a"
    assert (keys(client, "编程", "LANGUAGE chinese"), keys(client, "程编", "LANGUAGE chinese")) == ("b", "")
    assert keys(client, '@t:("user\\.one")') == keys(client, "lad") == "c"


def test_many_text_fields_stay_apart():
    schema = " ".join(f"f{number} TEXT" for number in range(128))
    client = prepared(f"FT.CREATE i SCHEMA {schema}\nHSET a f15 x f127 y\nHSET b f127 x")
    assert [keys(client, query) for query in ("@f15:x", "@f127:x", "@f16:x")] == ["a", "b", ""]
    assert b"128 TEXT fields" in client.answer("FT.ALTER", "i", "SCHEMA", "ADD", "g", "TAG", "more", "TEXT")
    assert client.answer("FT.ALTER", "i", "SCHEMA", "ADD", "g", "TAG") == b"OK"


def test_json_arrays_and_types():
    client = prepared("""
        FT.CREATE i ON JSON SCHEMA $.t AS t TEXT $.g AS g TAG $.n[*] AS n NUMERIC
        JSON.SET a $ '{"t": ["red fox", "hole"], "g": "x,y", "n": [7, 1, 1, null]}'
        JSON.SET b $ '{"t": null, "g": true, "n": [4]}'
        JSON.SET c $ '{"n": ["4"]}'
    """)
    expected = {
        "*": "ab",
        "fox hole": "a",
        '"fox hole"': "",
        "@g:{x}": "",
        "@g:{true}": "b",
        "@n:[0 9]": "ab",
        "@n:[2 6]": "b",
    }
    assert {query: keys(client, query) for query in expected} == expected
    assert client.answer("FT.SEARCH", "i", "fox", "RETURN", 2, "n", "$.g")[2] == [b"n", b"7", b"$.g", b"x,y"]
    assert client.answer("FT.SEARCH", "i", "fox", "RETURN", 1, "n", "DIALECT", 3)[2] == [
        b"n",
        b"[7,1,1,null]",
    ]


def test_fuzzer():
    assert 300 < campaign(1500, 1) < 1200
