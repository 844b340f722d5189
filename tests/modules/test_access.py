"""Every kind of ACL restriction holds for search indexes, their aliases, and queries by time series labels."""

import pytest

from support.in_process.engines import EngineClient, new_client

READS = """FT.SEARCH sec *; FT.SEARCH live *; FT.AGGREGATE sec *; FT.PROFILE sec SEARCH QUERY *; FT.EXPLAIN sec *;
FT.INFO live; FT.TAGVALS sec g; FT.SYNDUMP sec; FT.ALIASLIST sec; FT.GET sec sec:1; FT.SPELLCHECK sec word;
FT.CURSOR GC sec 0""".split(";")
DROPS = "FT.DROPINDEX sec; FT._DROPINDEXIFX live DD; FT.DROP sec KEEPDOCS; FT._DROPIFX sec".split(";")
CHANGES = """FT.ALTER sec SCHEMA ADD t TEXT; FT.SYNUPDATE live 1 a b; FT.ALIASDEL live; FT.ALIASADD new sec;
FT.ALIASUPDATE live app; FT.ALIASADD sec app; FT.CREATE live PREFIX 1 app: SCHEMA g TAG""".split(";")
APP = "+@all ~app:* "


def clients(rules):
    owner = new_client()
    for line in (
        "FT.CREATE sec PREFIX 2 sec: more: SCHEMA g TAG",
        "FT.CREATE app PREFIX 1 app: SCHEMA g TAG",
        "FT.ALIASADD live sec",
        "HSET sec:1 g secret",
        "TS.ADD sec:t 1 1 LABELS a b",
        "ACL SETUSER u on nopass " + rules,
    ):
        assert not owner.call(*line.split()).is_error
    user = EngineClient(owner.engine)
    user.call("AUTH", "u", "any")
    return owner, user


@pytest.mark.parametrize(
    ("rules", "denied"),
    [
        (APP, [*READS, *CHANGES, *DROPS, "FT.DEBUG TTL sec", "TS.MGET FILTER a=b"]),
        (APP + "%W~*", READS + CHANGES + DROPS),
        (APP + "%R~*", CHANGES + DROPS),
        (APP + "~sec:* (+@all ~more:*)", READS + CHANGES + DROPS),
        (APP + "(+@read ~*)", CHANGES + DROPS),
        (APP + "(+ft.search|app +ts.mget|latest ~*)", [*READS, "TS.MGET FILTER a=b"]),
        (APP + r"~more:* ~sec[:\]*", READS),
        ("+@all ~* -@dangerous", DROPS),
        ("+@all ~* -@write", CHANGES + DROPS),
        ("+@all ~* db=1", READS + CHANGES[:-1] + DROPS),
    ],
)
def test_a_restriction_holds(rules, denied):
    owner, user = clients(rules)
    user.call("SELECT", int("db=1" in rules))
    for line in denied:
        assert user.call(*line.split()).raw.startswith(b"-NOPERM"), line
        scripted = user.call("EVAL", "return redis.call(unpack(ARGV))", 0, *line.split())
        assert scripted.raw.startswith((b"-NOPERM", b"-ERR ACL failure")), line
    assert owner.answer("FT.SEARCH", "live", "*", "NOCONTENT") == [1, b"sec:1"]


@pytest.mark.parametrize(
    ("rules", "allowed"),
    [
        ("+@all %R~[r-t]ec:* %R~m*", READS),
        ("+ft.search|live ~*", ["FT.SEARCH live *"]),
        ("(+@search ~app:* ~sec:* ~more:* db=0)", READS + CHANGES + DROPS[:1]),
    ],
)
def test_sufficient_rights_are_accepted(rules, allowed):
    _, user = clients(rules)
    for line in allowed:
        assert not user.call(*line.split()).is_error, line


def test_the_aliases_of_a_forbidden_index_are_not_listed():
    owner, user = clients(APP)
    owner.call("FT.ALIASADD", "mine", "app")
    assert user.answer("FT._ALIASLIST") == [b"mine", b"app"]
