"""Which slots go where, how fast, and what a journal keeps."""

from __future__ import annotations

import io
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from gossamer.ops.cluster.key_mover import BatchSizer
from gossamer.ops.cluster.plan import Journal, Move, Share, by_slots, moves_from_journal, moves_json
from gossamer.ops.cluster.rebalance import by_load
from gossamer.ops.cluster.reshard import TRIES, ask_count, choose_slots
from gossamer.ops.cluster.view import Member, ranges_text
from gossamer.ops.common.client import Connection
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.session import Stop
from gossamer.ops.common.targets import Address


def member(name: str, host: str = "h", first: int = 0, last: int = -1) -> Member:
    address = Address(host, ord(name[0]))
    node = DiscoveredNode(address, node_id=name, slots=[(first, last)] if last >= first else [])
    return Member(address, cast(Connection, SimpleNamespace()), node)


def test_each_source_gives_its_share_and_the_largest_one_what_rounding_leaves() -> None:
    sources = [member("a", first=0, last=5457), member("b", first=10923, last=16383)]
    moves = choose_slots(sources, member("c"), 7)
    assert [move.slot for move in moves] == [10923, 10924, 10925, 10926, 0, 1, 2]


def test_slots_are_balanced_with_the_fewest_moves() -> None:
    sizes = {"a": 8192, "b": 4096, "c": 4096, "d": 0}
    first, shares = 0, []
    for name, size in sizes.items():
        shares.append(Share(member(name, first=first, last=first + size - 1), 1.0, size, 4096))
        first += size
    (batch,) = by_slots(shares)
    assert (len(batch), {(move.source, move.target) for move in batch}) == (4096, {("a", "d")})


def test_by_load_the_heavy_slots_are_shared_out_and_the_light_ones_stay() -> None:
    loads = {0: 50.0, 1: 30.0, 2: 20.0, 3: 0.0}
    shares = [
        Share(member("a", first=0, last=99), 1.0, 100, 50),
        Share(member("b", first=100, last=199), 1.0, 0, 50),
    ]
    assert by_load(shares, loads) == [[Move(0, "a", "b")]]


def test_the_pace_follows_how_long_keys_take(monkeypatch: pytest.MonkeyPatch) -> None:
    rests: list[float] = []
    monkeypatch.setattr("time.sleep", rests.append)
    pace = BatchSizer(0, 5.0)
    for _ in range(4):
        pace.record(pace.keys, 0.0005)
    assert (pace.keys, len(rests)) == (16, 4)
    pace.record(pace.keys, 0.01)
    assert pace.keys == 3, "so many as would have taken less than half of the bound"
    fixed = BatchSizer(10, 0.0)
    fixed.record(10, 5.0)
    assert fixed.keys == 10


def test_a_journal_is_found_by_the_same_arguments_until_the_work_is_done(tmp_path: Path, capsys) -> None:
    moves = [Move(1, "a", "b"), Move(2, "a", "b"), Move(9, "a", "c")]
    Journal("reshard", ["x"], str(tmp_path)).write_moves(moves)
    assert capsys.readouterr().err == ""
    assert Journal("reshard", ["y"], str(tmp_path)).read() == {}
    found = Journal("reshard", ["x"], str(tmp_path))
    assert moves_from_journal(found.read()["moves"]) == moves
    found.end()
    assert found.read() == {} and list(tmp_path.iterdir()) == []
    assert moves_json(moves)[0] == {"from": "a", "to": "b", "slots": "1-2", "count": 2}
    Journal("reshard", ["x"], "/proc/none").write({})
    assert "no journal in" in capsys.readouterr().err


def test_ranges_are_abbreviated() -> None:
    assert ranges_text([5, 1, 2, 3, 9]) == "1-3,5,9"


def test_the_last_answer_that_is_asked_for_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("x\n" * (TRIES - 1) + "7\n"))
    assert ask_count(0) == 7
    monkeypatch.setattr("sys.stdin", io.StringIO("x\n" * TRIES + "7\n"))
    with pytest.raises(Stop, match="number of slots is missing"):
        ask_count(0)
