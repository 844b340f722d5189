"""Indexes of the same name count as equal only if the servers describe them alike."""

import pytest

from gossamer.config.config import compat_named
from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated
from support.tools.standby_pairs import follow

pytestmark = pytest.mark.slow

ADMIT = ["REPLCONF", "WRITE-PROTECTION", "ADMIT"]
SCHEMA = "PREFIX 1 a: STOPWORDS 2 x y SCHEMA name TAG text TEXT WEIGHT 2"


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch):
    monkeypatch.setattr("gossamer.ops.standby.upkeep.SETTINGS_PERIOD_S", 0.5)


@pytest.mark.parametrize(
    ("compat", "other"),
    [("redis:7.2", SCHEMA + " NOSTEM"), ("valkey:9.1", SCHEMA.replace("TAG", "NUMERIC"))],
    ids=["same", "other make"],
)
def test_another_definition_is_unhealthy_and_stops_a_switchover(compat, other):
    def define(schema):
        requests = ["REPLCONF WRITE-PROTECTION ADMIT", "FT.DROPINDEX index", f"FT.CREATE index {schema}"]
        assert b.call_each([each.split() for each in requests]) == [b"OK"] * 3

    def problems():
        world.sleep(3)
        return world.run(f"standby status {b} --json").json()["problems"]

    with KitWorld() as world:
        a = Replicated(world, 0, "a").primary()
        world.compat = compat_named(compat.encode())
        b = Replicated(world, 0, "b").primary()
        a.value(*f"FT.CREATE index {SCHEMA}".split())
        follow(world, a, b)
        a.value(*f"FT.CREATE brief TEMPORARY 3 {SCHEMA}".split())
        assert not problems()
        define(other)
        assert "definition of the search index index" in str(problems())
        assert a.value("FT._LIST") == [b"index"], "the comparison keeps a temporary index alive"
        assert "not safe to switch" in world.run(f"standby switchover {a} {b} --dry-run").errors
        define(SCHEMA)
        assert not problems()
        b.value("ACL", "SETUSER", "default", "-ft.info")
        assert not problems() and "are not compared" in world.run(f"standby status {b}").text
        b.value("ACL", "SETUSER", "default", "-ft._list")
        b.call_each([ADMIT, ["FT.DROPINDEX", "index"]])
        a.value("ACL", "SETUSER", "default", "-ft._list")
        assert "lacks a search index" in str(problems())


def test_aliases_and_synonyms_are_compared():
    with KitWorld() as world:
        a, b = (Replicated(world, 0, name).primary() for name in "ab")
        for line in (
            f"CREATE index {SCHEMA}",
            "ALIASADD name index",
            "ALIASADD gone index",
            "SYNUPDATE index 1 u v",
        ):
            a.value(*f"FT.{line}".split())
        follow(world, a, b)
        a.value("FT.ALIASDEL", "gone")
        world.sleep(2)
        world.succeed(f"standby status {b}")
        b.call_each([ADMIT, ["FT.ALIASDEL", "name"], ["FT.SYNUPDATE", "index", 1, "w"]])
        world.sleep(2)
        for line in (f"status {b}", f"switchover {a} {b} --dry-run"):
            run = world.run(f"standby {line}")
            assert run.status and "alias name" in run.text and "synonyms of" in run.text
