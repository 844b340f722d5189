"""The report of conformance: its counting, and the page that it is written to."""

from pathlib import Path

import pytest

from conformance import command_page
from conformance.arguments import Step
from conformance.differential import Outcome
from conformance.releases import PROGRAMS
from conformance.report import BEGIN, END, Tally, written
from support.wire import Reply, parse_one

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/compatibility.md"


def outcome(*replies: bytes, content: dict[str, object] | None = None) -> Outcome:
    steps = [Step((b"GET", b"k"))] * len(replies)
    observed: list[list[list[Reply]]] = [[[parse_one(reply)]] for reply in replies]
    return Outcome(steps, observed, content or {})


def test_a_sequence_counts_up_to_its_first_difference() -> None:
    tally = Tally("strings")
    tally.add(outcome(b"+OK\r\n", b":1\r\n"), outcome(b"+OK\r\n", b":1\r\n"))
    assert (tally.cases, tally.equal, tally.unequal) == (3, 3, 0)
    tally.add(outcome(b"+OK\r\n", b":1\r\n", b":5\r\n"), outcome(b"+OK\r\n", b":2\r\n", b":5\r\n"))
    assert (tally.cases, tally.equal, tally.unequal) == (5, 4, 1)
    assert "b'GET k'" in next(iter(tally.reasons))


def test_different_content_is_a_case_of_its_own() -> None:
    tally = Tally("strings")
    tally.add(outcome(b"+OK\r\n", content={"k": 1}), outcome(b"+OK\r\n", content={"k": 2}))
    assert (tally.cases, tally.equal, tally.unequal) == (2, 1, 1)


def test_a_page_without_markers_is_refused() -> None:
    with pytest.raises(ValueError):
        written("no place", [])
    page = f"before\n{BEGIN}\nold\n{END}\nafter\n"
    assert written(page, ["new"]) == f"before\n{BEGIN}\n\nnew\n\n{END}\nafter\n"


def test_the_page_reports_no_difference_from_any_release() -> None:
    generated = PAGE.read_text(encoding="utf-8").partition(BEGIN)[2].partition(END)[0]
    rows = [line.split(" | ") for line in generated.splitlines() if "-server " in line]
    assert [row[1].strip("`") for row in rows] == list(PROGRAMS), "regenerate it with --write"
    assert all(int(row[3]) > 0 and row[5] == "0" for row in rows)


def test_the_page_of_commands_is_current() -> None:
    assert command_page.PAGE.read_text(encoding="utf-8") == command_page.page(), command_page.__doc__
