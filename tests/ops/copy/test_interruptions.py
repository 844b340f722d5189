"""An interrupted live copy continues, and deletes only what it has copied."""

import pytest

from gossamer.ops.copy.copy_shards import ShardCopy
from gossamer.ops.data.dataset import MARKER, DataError
from ops.copy.simulated import Node
from sim.tools.systems import Replicated
from support.tools.data_path import data, do, library
from support.tools.live_copies import converges, copying, eventually

pytestmark = pytest.mark.slow


def test_a_switch_is_refused_while_the_target_differs_and_the_copy_can_restart(source, target):
    do(source, "MSET a 1 b 2")
    with copying(source.port, target.port) as running:
        with copying(source.port, target.port, replaces=True) as second:
            assert "another copy into it is running" in str(second.problem)
        do(target, "SET foreign 1")
        with pytest.raises(DataError, match="not safe to switch: keys only in the target: foreign"):
            running.switch_over()
    with source.client() as client:
        client.call("DEL", "b")  # the pause was lifted
    with copying(source.port, target.port, replaces=True) as running:
        do(target, "SET a damaged")
        running.switch_over()
    assert data(target) == data(source)


def interrupt(source, target):
    """Leave the target as a killed copy does: with writes that are newer than its marker's checkpoint."""
    with copying(source.port, target.port):
        eventually(lambda: do(target, ["GET", MARKER]).count(b'"needs_repair":false'))
        marker = do(target, ["GET", MARKER])
        do(source, "SELECT 1", "INCR counter", "RPUSH list a")
    do(target, ["SET", MARKER, marker])
    do(source, "SELECT 1", "INCR counter", "RPUSH list b")


def test_an_interrupted_copy_continues_without_a_snapshot_and_applies_no_write_twice(
    source, target, monkeypatch
):
    interrupt(source, target)
    monkeypatch.setattr(ShardCopy, "load", None)
    with copying(source.port, target.port) as running:
        assert do(target, "SELECT 1", "GET counter") == b"2"
        running.switch_over()
    assert data(target) == data(source)


def test_a_copy_updates_every_key_of_the_writes_that_it_cannot_forward(source, target):
    """Each write reads a key outside the filter, or one that was just changed by such a write."""
    do(source, "SET other 1", "RPUSH other:list 1 2 3", "ZADD other:zset 1 a")
    with copying(source.port, target.port, keys=(b"in:*",)):
        do(
            source,
            "MULTI",
            "COPY other in:moved",
            "MOVE in:moved 2",
            "COPY other in:copied DB 3",
            "SORT other:list STORE in:sorted",
            "LMOVE other:list in:list LEFT LEFT",
            "ZUNIONSTORE in:union 1 other:zset",
            "BITOP NOT in:bits other",
            "RENAME other in:renamed",
            "DEL other:list other:zset",
            "EXEC",
        )
        converges([source], [target])


def test_only_replace_continues_a_copy_whose_target_has_got_other_writes(source, target, monkeypatch):
    interrupt(source, target)
    do(target, "SET foreign 1")
    monkeypatch.setattr(ShardCopy, "load", None)
    with copying(source.port, target.port) as running:
        assert "foreign); --replace restarts it" in str(running.problem) and do(target, "EXISTS foreign")
    with copying(source.port, target.port, replaces=True) as running:
        running.switch_over()
    assert data(target) == data(source)


@pytest.mark.parametrize("is_old_marker", [False, True])
def test_a_restart_removes_the_definitions_that_the_source_has_dropped(source, target, is_old_marker) -> None:
    do(target, "FT.CREATE own SCHEMA t TEXT", library("own"))
    do(source, "HSET h t word", "FT.CREATE kept SCHEMA t TEXT", "FT.CREATE old SCHEMA t TAG", library())
    do(source, "FT.ALIASADD alias kept", "FT.DICTADD words a b")
    with copying(source.port, target.port):
        marker = do(target, ["GET", MARKER])
    do(target, ["SET", MARKER, b"\n".join(marker.split(b"\n")[:3]) if is_old_marker else marker])
    do(source, "FT.DROPINDEX old", "FT.ALIASDEL alias", "FT.DICTDEL words b", "FUNCTION FLUSH")
    with copying(source.port, target.port, replaces=True) as running:
        running.switch_over()
    assert do(target, "FCALL own 0") == 1
    if is_old_marker:
        assert "target's own: old, own" in "".join(running.lines) and len(do(target, "FT._LIST")) == 3
    else:
        assert sorted(do(target, "FT._LIST")) == [b"kept", b"own"]
        assert do(target, "FT.ALIASADD alias own", "FT.DICTDUMP words") == [b"a"]
        assert len(do(target, "FUNCTION LIST")) == 1


@pytest.mark.parametrize(
    ("selection", "own"),
    [({"keys": (b"a*",)}, ["SET own 1"]), ({"db": 0}, ["SELECT 3", "SET own 1"])],
    ids=["keys", "db"],
)
def test_a_restart_without_its_filter_never_deletes_the_targets_own_keys(
    source, target, selection, own
) -> None:
    do(source, "MSET a 1 b 2")
    do(target, *own)
    with copying(source.port, target.port, **selection):
        marker = do(target, ["GET", MARKER])
    do(target, ["SET", MARKER, marker])
    before = data(target)
    with copying(source.port, target.port, replaces=True) as running:
        assert "holds 1 key that the interrupted copy did not select" in str(running.problem)
    assert data(target) == before
    do(target, *own[:-1], "DEL own")
    with copying(source.port, target.port, replaces=True) as running:
        running.switch_over()
    assert data(target) == data(source)


@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
def test_a_restart_recognizes_a_system_after_its_failover(world, side):
    source, target = systems = [Replicated(world, 1, name, hz=2) for name in "st"]
    first = Node(source.primary())
    interrupt(first, Node(target.primary()))
    systems[side].fail_over(None)
    world.sleep(2)
    with copying(first.port, target.primary().port, replaces=True) as running:
        running.switch_over()
    assert data(Node(target.primary())) == data(first)


@pytest.mark.parametrize("lines", [7, 8], ids=["0.6.0", "current"])
def test_only_allow_shrink_restarts_a_copy_from_another_source(source, target, lines):
    interrupt(source, target)
    do(target, ["SET", MARKER, b"\n".join(do(target, ["GET", MARKER]).split(b"\n")[:lines])])
    source.restart()
    do(source, "SET other 1", "DEL absent")
    with copying(source.port, target.port, replaces=True) as running:
        assert "or is another system" in str(running.problem) and (1, b"list") in data(target)
    with copying(source.port, target.port, replaces=True, allows_shrink=True) as running:
        running.switch_over()
    assert data(target) == data(source)
