"""The report of conformance: its counting, and the page that it is written to."""

import re
from pathlib import Path

import pytest

from conformance import command_page, report
from conformance.arguments import Step
from conformance.differential import Outcome
from conformance.releases import PROGRAMS
from conformance.report import BEGIN, END, Tally, written
from support.servers import ServerAbsent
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


@pytest.mark.parametrize(
    ("release", "command", "encodings", "value", "unequal"),
    [
        ("valkey:9.1", b"EVAL s 1 k", (b"int", b"embstr"), b"1", 0),
        ("valkey:9.1", b"FCALL f 1 k", (b"int", b"embstr"), b"1", 0),
        ("valkey:9.1", b"EVAL s 1 k", (b"int", b"embstr"), b"2", 1),
        ("valkey:9.1", b"EVAL s 1 k", (b"embstr", b"int"), b"1", 1),
        ("valkey:9.1", b"EVAL s 1 other", (b"int", b"embstr"), b"1", 1),
        ("valkey:9.1", b"MSET a 1 k 1", (b"int", b"embstr"), b"1", 1),
        ("valkey:8.0", b"EVAL s 1 k", (b"int", b"embstr"), b"1", 1),
    ],
)
def test_only_the_encoding_of_a_scripts_number_may_differ_from_valkey_9_1(
    release, command, encodings, value, unequal
):
    steps, observed = [Step(tuple(command.split()))], [[[parse_one(b"+OK\r\n")]]]
    tally = Tally("scripting")
    tally.add(
        Outcome(steps, observed, {"db0 b'k'": (b"string", encodings[0], -1, b"1")}),
        Outcome(steps, observed, {"db0 b'k'": (b"string", encodings[1], -1, value)}, release),
    )
    assert tally.unequal == unequal


def test_a_run_prints_the_seed_that_replays_it_and_fails_on_a_difference(monkeypatch, capsys):
    compared = []

    def differ(pool, name, compat, sequences, seed):
        drawn = report.sequences_of.__wrapped__(name, sequences, seed)
        compared.append([step.argv for snippets in drawn for part in snippets for step in part.steps])
        tally = Tally(name)
        tally.broken("a difference")
        return tally

    monkeypatch.setattr(report, "RELEASES", report.RELEASES[:1])
    monkeypatch.setattr(report, "GROUPS", ["strings"])
    monkeypatch.setattr(report, "version_of", lambda pool, compat: "a server")
    monkeypatch.setattr(report, "absent_commands", lambda compat: [])
    monkeypatch.setattr(report, "compare_group", differ)
    page = PAGE.read_bytes()
    assert report.main(["--sequences", "5"]) == 1
    seed = int(re.search(r"seed (\d+)", capsys.readouterr().out)[1])
    for each in (seed, seed + 1):
        assert report.main(["--sequences", "5", "--seed", str(each)]) == 1
    assert compared[0] == compared[1] != compared[2]
    assert PAGE.read_bytes() == page


def test_a_run_without_a_real_server_fails(monkeypatch):
    def absent(pool, compat):
        raise ServerAbsent(compat)

    monkeypatch.setattr(report, "version_of", absent)
    assert report.main([]) == 1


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
