"""The benchmark's arithmetic and its page."""

import csv
import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from bench import chart, excerpts, production
from bench.durability import means as durable_means
from bench.report import Table, publish, replace_section, table
from bench.speed import Row, Run, geometric_mean, means


def test_the_ratio_is_the_median_of_the_pairs() -> None:
    row = Row("GET", 16)
    row.runs["gossamer"] = [Run(1.0, 1.0), Run(1.0, 4.0), Run(1.0, 2.0)]
    row.runs["redis-server"] = [Run(1.0, 5.0), Run(1.0, 4.0), Run(1.0, 3.0)]
    assert row.ratio("gossamer", "redis-server") == 1.5


def test_the_mean_of_a_doubling_and_a_halving_is_one() -> None:
    assert geometric_mean([2.0, 0.5]) == 1.0


def test_the_summary_names_the_lowest_row_of_each_depth() -> None:
    rows = []
    for test, ours in (("GET", 1.0), ("SET", 4.0)):
        row = Row(test, 16)
        row.runs = {"gossamer": [Run(1.0, ours)], "redis-server": [Run(1.0, 2.0)]}
        rows.append(row)
    (line,) = means(rows)
    assert "geometric mean 1.00, lowest 0.50 (SET)" in line


def test_a_run_replaces_its_own_section_and_keeps_the_prose(tmp_path: Path) -> None:
    page = tmp_path / "benchmarks.md"
    page.write_text("# Title\n\nBefore.\n<!-- bench:speed -->\nold\n<!-- /bench:speed -->\nAfter.\n")
    replace_section(page, "speed", ["new"])
    replace_section(page, "memory", ["more"])
    text = page.read_text()
    assert text.startswith("# Title\n\nBefore.\n<!-- bench:speed -->\nnew\n<!-- /bench:speed -->\nAfter.\n")
    assert text.endswith("<!-- bench:memory -->\nmore\n<!-- /bench:memory -->\n")


def test_the_page_has_the_rows_that_we_lose_and_the_csv_file_has_all(tmp_path):
    page = tmp_path / "benchmarks.md"
    rows = [["won", "1.20", "s", "c", "r", "latency"], ["lost, badly", "0.70", "s", "c", "r", "latency"]]
    publish(page, "production", "A, B.", "Summary.", Table("production-16", production.header(16), rows))
    text = page.read_text(encoding="utf-8")
    assert all(
        part in text for part in ("A, B.", "Summary.", "| lost, badly", "(benchmarks/production-16.csv)")
    )
    assert "won" not in text and "latency" not in text
    lines = (tmp_path / "benchmarks/production-16.csv").read_text(encoding="utf-8").splitlines()
    assert list(csv.reader(lines))[1:] == [[*row, "A, B."] for row in rows]


@pytest.mark.parametrize(
    ("figure", "ours", "is_shown"),
    [
        ("largest RSS, MiB", "1,200", True),
        ("largest RSS, MiB", "80", False),
        ("largest RSS, MiB", "failed", True),
        ("at twice: completed, % of the capacity", "80", True),
        ("at twice: completed, % of the capacity", "120", False),
        ("saves a snapshot", "yes", False),
        ("saves a snapshot", "no", True),
    ],
)
def test_a_burst_is_shown_if_a_peer_does_better(figure, ours, is_shown):
    assert (
        excerpts.BURSTS.shows({"figure": figure, "Gossamer": ours, "Redis": "100", "Valkey": "-"}) == is_shown
    )


def test_all_lines_of_a_table_are_equally_wide() -> None:
    assert len({len(line) for line in table(["a", "long column"], [["longer cell", "1"], ["b", "2"]])}) == 1


def test_durability_compares_throughput_not_cpu_time() -> None:
    row = Row("SET", 1)
    row.runs = {"gossamer": [Run(300.0, 9.0)], "redis-server": [Run(100.0, 1.0)]}
    (line,) = durable_means({"always": [row]})
    assert "appendfsync always" in line and "mean 3.00, lowest 3.00 (SET at pipeline 1)" in line


def test_a_load_is_compared_with_the_better_peer_and_drawn() -> None:
    def row(name: str, *cpu_us: float) -> production.Row:
        runs = {
            server: [production.Run(1, us, 1)]
            for server, us in zip(("gossamer", "a", "b"), cpu_us, strict=True)
        }
        return production.Row(name, 16, runs)

    rows = [row("quick", 1, 2, 3), row("<slow>", 1, 3, 0.8)]
    assert production.missed_bounds(rows) == ["<slow> at pipeline 16: 0.800 < 0.9"]
    assert production.missed_bounds([row("even", 1, 1, 1)]) == ["geometric mean at pipeline 16: 1.000 < 1.1"]
    assert {"<slow>", "0.80", "2.00"} <= set(ElementTree.fromstring(chart.svg(rows)).itertext())


def test_a_published_ratio_lies_within_its_spread_although_the_machine_slows_down() -> None:
    cpu_us = {"gossamer": (1, 1, 4, 4, 4), "a": (2, 2, 2, 8, 8), "b": (9, 9, 9, 9, 9)}
    runs = {name: [production.Run(1, us, 1) for us in series] for name, series in cpu_us.items()}
    assert production.Row("noisy", 16, runs).cells()[1:4] == ["2.00", "2.00-2.00", "4.00 / 2.00 / 9.00"]


def test_a_pass_mark_is_not_published(tmp_path):
    page = tmp_path / "benchmarks.md"
    publish(page, "part", "A.", Table("part", ["job", "bound", "ratio"], [["save", "at most 2", "1.5"]]))
    lines = (tmp_path / "benchmarks/part.csv").read_text().splitlines()
    assert lines == ["job,ratio,measured with", "save,1.5,A."] and "at most" not in page.read_text()


def test_no_ratio_in_the_manual_lies_outside_its_spread():
    files = (Path(__file__).parents[2] / "docs" / "benchmarks").glob("*.csv")
    with_spread = re.compile(r"(\d+\.\d+)(?:,|x? \()(\d+\.\d+)-(\d+\.\d+)")
    found = [
        (file.name, *map(float, each))
        for file in files
        for each in with_spread.findall(file.read_text(encoding="utf-8"))
    ]
    assert len(found) > 100
    assert [(name, ratio) for name, ratio, low, high in found if not low <= ratio <= high] == []
