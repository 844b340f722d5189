"""The benchmark of cache misses: its traces, its replay and its goals."""

import gzip
import lzma
import shutil
import struct
import sys
from xml.etree import ElementTree

import pytest

from bench import report
from bench.misses import plot, rows, traces
from bench.misses.replay import Result, replay
from bench.misses.workloads import DAY_MS, Request
from support.servers import program_of

BINARY = struct.pack(">4I", 7, 2**32 - 1, 7, 10)


def test_every_format_gives_the_same_keys(tmp_path):
    text = b"user 7\r\nb\n\nuser 7\nc"
    files = {"a.trace": BINARY, "a.xz": lzma.compress(BINARY), "b.txt": text, "c.gz": gzip.compress(text)}
    for name, content in {**files, "LICENSE.txt": b"Terms"}.items():
        (tmp_path / name).write_bytes(content)
    assert traces.read_folder(tmp_path) == {name: [0, 1, 0, 2] for name in ("a", "a.xz", "b", "c")}


@pytest.mark.parametrize(
    ("name", "length", "reason"),
    [
        ("a", 15, "neither text"),
        ("a", 0, "occurs twice"),
        ("a.xz", 16, "Cannot read"),
        ("a.zst", 16, "Unpack"),
    ],
)
def test_an_unusable_trace_is_refused(tmp_path, name, length, reason):
    (tmp_path / name).write_bytes(BINARY[:length])
    with pytest.raises(SystemExit, match=reason):
        traces.read_folder(tmp_path)


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs Linux and a C compiler")
@pytest.mark.parametrize("kind", ["gossamer", "valkey-server-9"])
def test_a_server_sees_the_times_of_the_requests(kind):
    requests = [Request(time_ms, 1, 100, ttl_s=60) for time_ms in (0, 59_000, DAY_MS) for _ in range(40)]
    result = replay(kind, program_of(kind), "allkeys-lru", requests, 10**6)
    assert (result.misses, result.missed_bytes) == (2, 200)


def test_misses_and_bytes_are_each_compared_with_the_best_peer():
    figures = {rows.OURS: (41, 110), ("a", "lru"): (50, 200), ("b", "lfu"): (60, 100)}
    results = {who: Result(who[0], *each, 1000, 1) for who, each in figures.items()}
    measured = [rows.Row("shop", "mixed", 10, 1000, 100, results)]
    assert rows.missed_goals(measured, checks_means=True) == [
        "missed bytes, shop mixed 10%: 1.100 > 1.03",
        "misses, geometric mean mixed 10%: 0.820 > 0.8",
    ]
    assert "0.82 (1.10)" in report.in_full(rows.tables(measured)).splitlines()[2]
    assert "60%" in ElementTree.fromstring(plot.svg(measured)).itertext()


def test_lost_sessions_miss_a_goal_although_the_total_is_better():
    kinds = {rows.OURS: [10, 7, 0, 0, 3], ("a", "lru"): [50, 0, 0, 0, 0]}
    results = {who: Result(who[0], sum(each), 1, 1000, 1, each) for who, each in kinds.items()}
    measured = [rows.Row("mixed cache", "", 0, 1000, 100, results)]
    assert rows.missed_goals(measured, checks_means=False) == ["misses, mixed cache, session: 7 > 0"]
    [line] = [line for line in report.in_full(rows.tables(measured)).splitlines() if "session" in line]
    assert [cell.strip() for cell in line.split("|")[2:-1]] == ["980", "7", "0"]
