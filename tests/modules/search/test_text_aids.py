"""Suggestions, dictionaries, spelling, highlighting and phonetic matching."""

import random
import shlex

import pytest

from support.in_process.engines import new_client
from support.stack import StackProcess


@pytest.fixture(params=["gossamer", "redis"])
def call(request):
    """Tests with this fixture also hold on Redis."""
    if request.param == "gossamer":
        client = new_client()
        yield lambda line: client.call(*shlex.split(line)).plain()
    else:
        with StackProcess() as server, server.client() as client:
            yield lambda line: client.call(*shlex.split(line)).plain()


@pytest.mark.processes
def test_suggestions(call):
    added = ["Hello 2 PAYLOAD p", "help 1", "help 2 INCR", "he 1", "yellow 1"]
    assert [call("FT.SUGADD s " + each) for each in added] == [1, 2, 2, 3, 4]
    assert call("FT.SUGGET s HEL WITHSCORES WITHPAYLOADS")[3:] == [b"Hello", b"1.154700517654419", b"p"]
    assert call("FT.SUGGET s hel FUZZY") == [b"help", b"Hello", b"he", b"yellow"]
    assert call("FT.SUGGET s he TRIM") == call("FT.SUGGET s he MAX 1") == [b"he"]
    assert call("FT.SUGADD s a nan") == b"ERR invalid score"
    assert [call("FT.SUGDEL s help"), call("FT.SUGDEL s help"), call("FT.SUGLEN s")] == [1, 0, 3]


def test_fuzzy_suggestions_are_those_within_one_edit():
    draw, client = random.Random(2), new_client()
    words = sorted({"".join(draw.choices("abé", k=draw.randint(1, 6))) for _ in range(150)})
    for word in words:
        client.call("FT.SUGADD", "s", word, 1)
    assert client.answer("RESTORE", "copy", 0, client.answer("DUMP", "s")) == b"OK"
    for prefix in words:
        edits = tuple(
            prefix[:at] + new + prefix[at + cut :]
            for at in range(7)
            for new in ("", *"abé")
            for cut in (0, 1)
        )
        found = client.answer("FT.SUGGET", "copy", prefix, "FUZZY", "MAX", 999)
        assert sorted(map(bytes.decode, found)) == [word for word in words if word.startswith(edits)]
        client.call("FT.SUGDEL", "s", prefix)
    assert client.answer("EXISTS", "s") == 0


@pytest.mark.processes
def test_spelling_with_dictionaries(call):
    call("FT.CREATE i SCHEMA t TEXT u TEXT")
    call("HSET a t 'hello help'")
    call("HSET b t hello")
    assert [call("FT.DICTADD d halo zzz x x"), call("FT.DICTDEL d x y")] == [3, 1]
    assert call("FT.DICTDUMP d") == [b"halo", b"zzz"]
    assert call("FT.SPELLCHECK i 'helo help' TERMS INCLUDE d") == [
        [b"TERM", b"helo", [[b"1", b"hello"], [b"0.5", b"help"], [b"0", b"halo"]]]
    ]
    assert call("FT.SPELLCHECK i 'zzz qqq' TERMS EXCLUDE d") == [[b"TERM", b"qqq", []]]
    call("HSET c u other")
    assert call("FT.SPELLCHECK i @u:helo") == [[b"TERM", b"helo", []]]
    call("FLUSHALL")
    assert call("FT.DICTDUMP d") == b"could not open dict key"


@pytest.mark.processes
def test_highlights_summaries_and_phonetics(call):
    call("FT.CREATE i SCHEMA t TEXT p TEXT PHONETIC dm:en")
    filler = " ".join(f"w{n}" for n in range(10))
    call(f"HSET a p 'John Smith' t '{filler} Running, {filler} fox runs {filler}'")
    assert call("FT.SEARCH i jon RETURN 1 p HIGHLIGHT")[2][1] == b"<b>John</b> Smith"
    assert call("FT.SEARCH i '@p:jon=>{$phonetic:false}'") == [0]
    assert call("FT.SEARCH i 'run fox' RETURN 1 t SUMMARIZE LEN 2 SEPARATOR | HIGHLIGHT TAGS [ ]")[2][1] == (
        b"w9 [Running], w0|w9 [fox] [runs] w0 w1|"
    )
