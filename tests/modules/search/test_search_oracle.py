"""Seeded documents, queries and dumps, compared with Redis Stack."""

import random
import shutil

import pytest

from support.in_process.engines import new_client
from support.samples import search_corpus as corpus
from support.servers import ServerProcess, wait_until
from support.stack import StackProcess

pytestmark = pytest.mark.processes

DOCUMENTS = [corpus.document(random.Random(seed)) for seed in range(62)]
DEFINITIONS = [
    "FT.CREATE a PREFIX 2 doc: x FILTER @n>0 LANGUAGE german LANGUAGE_FIELD la SCORE 0.5 SCORE_FIELD s PAYLOAD_FIELD y "
    "TEMPORARY 9000 STOPWORDS 1 red SCHEMA t AS title TEXT WEIGHT 2 NOSTEM WITHSUFFIXTRIE SORTABLE "
    "u TEXT PHONETIC dm:en INDEXEMPTY g TAG SEPARATOR ; CASESENSITIVE INDEXMISSING n NUMERIC SORTABLE NOINDEX p GEO",
    "FT.CREATE b ON JSON NOFREQS NOHL MAXTEXTFIELDS SCHEMA $.t AS t TEXT $.g[*] AS g TAG SORTABLE",
    "FT.ALTER b SCHEMA ADD $.u AS u TEXT",
    "FT.ALIASADD alias b",
    "FT.SYNUPDATE b colours blue green",
]


@pytest.fixture(scope="module", params=[False, True], ids=["hashes", "json"])
def both(request):
    with StackProcess() as server, server.client() as theirs:
        ours = new_client()

        def call(*argv):
            replies = ours.call(*argv), theirs.call(*argv)
            assert not replies[0].is_error, (argv, replies)
            return replies

        call(*corpus.create_command("i", request.param))
        for number, fields in enumerate(DOCUMENTS):
            call(*corpus.write_command(f"doc:{number}", fields, request.param))
        yield call


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("dialect", [1, 2])
def test_sorted_replies_are_identical(both, protocol, dialect):
    rng = random.Random(protocol * 10 + dialect)
    both("HELLO", protocol)
    wrong_in_redis = 0
    for _ in range(100):
        query, matches = corpus.query(rng, dialect)
        order = ["SORTBY", rng.choice("ntu"), rng.choice(["ASC", "DESC"]), "LIMIT", rng.randrange(3), 20]
        ours, theirs = both("FT.SEARCH", "i", query, *order, "RETURN", 2, "t", "n", "DIALECT", dialect)
        count, their_count = (reply.items()[0 if protocol == 2 else 3].value for reply in (ours, theirs))
        assert count == sum(map(matches, DOCUMENTS)), query
        if their_count != count and "-(" in query:  # with nested negations, Redis can disagree with the scan
            wrong_in_redis += 1
        else:
            assert ours == theirs, (query, order)
    assert wrong_in_redis <= 5


@pytest.mark.parametrize("word", ["wall", "the"])
@pytest.mark.parametrize("query", ["@t:$w @g:{new}", "-$w", "red|$w", "-blue $w", "@u:x1 $w", "~@g:{old} $w"])
def test_words_as_parameters(both, query, word):
    options = ["SORTBY", "t", "RETURN", 1, "__key", "LIMIT", 0, 99, "DIALECT", 2]
    ours, theirs = both("FT.SEARCH", "i", query, "PARAMS", 2, "w", word, *options)
    assert ours == theirs


@pytest.mark.parametrize("scorer", ["TFIDF", "TFIDF.DOCNORM", "BM25", "BM25STD", "DISMAX"])
def test_best_scores(both, scorer):
    """Intersections are verbatim, because in them Redis sometimes leaves out the score of a stem."""
    rng = random.Random(scorer)
    both("HELLO", 2)
    for _ in range(60):
        words = rng.sample(corpus.WORDS, rng.randint(1, 3))
        query = rng.choice(
            [words[:1], ["|".join(words[:2])], [" ".join(words), "VERBATIM"], ['"' + " ".join(words) + '"']]
        )
        replies = both("FT.SEARCH", "i", *query, "NOCONTENT", "WITHSCORES", "SCORER", scorer)
        ours, theirs = ([float(score) for score in reply.plain()[::2]] for reply in replies)
        assert ours == pytest.approx(theirs), query


def observed(server):
    with server.client() as client:

        def is_built(name):
            info = client.call("FT.INFO", name).plain()
            return info[info.index(b"indexing") + 1] == 0

        wait_until(lambda: is_built("a") and is_built("b"), 60)
        assert client.call("SAVE").value == b"OK"
        return [
            (
                client.call("FT.INFO", name).plain()[:10],
                set(client.call("FT.SEARCH", name, query, "NOCONTENT", "LIMIT", 0, 99).plain()),
            )
            for name in ("a", "alias")
            for query in ("*", "red", "blue", "gray", "*ust", "@g:{new}")
        ]


def test_dumps_go_both_ways():
    rng = random.Random(2)
    with StackProcess() as first, first.client() as client:
        for line in DEFINITIONS:
            assert client.call(*line.split()).value == b"OK"
        for number in range(60):
            client.call(*corpus.write_command(f"doc:{number}", {"n": 1} | corpus.document(rng), number % 2))
        expected = observed(first)
        with ServerProcess("gossamer", start=False) as ours, StackProcess(start=False) as second:
            for source, target in ((first, ours), (ours, second)):
                shutil.copy(source.directory / "dump.rdb", target.directory)
                target.start()
                assert observed(target) == expected
