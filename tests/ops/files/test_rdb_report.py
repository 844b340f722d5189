"""The report: its sums are those of the keys, however the work was shared; its page has no foreign markup."""

import gzip
import json
import re
from typing import Any

import pytest

from gossamer.cli.main import main
from gossamer.ops.files import rdb_summary
from gossamer.rdb.analysis.summary import character_classes, prefix_above, prefix_of
from ops.files.rdb_runs import run
from rdb.content import DATA
from rdb.measuring import measured
from rdb.old_files import old_file

FILE = DATA / "redis-7.0.rdb"


def report(capfd, *words: object) -> Any:
    return json.loads(run(capfd, "--json", *words))


@pytest.mark.parametrize(
    ("key", "prefix"),
    [
        (b"plain", b""),
        (b"user:17", b"user:"),
        (b"user:17:name", b"user:*:"),
        (b"s:9f86d081884c7d659a2feaa0c55ad015:x", b"s:*:"),
        (b"s:deadbeef:x", b"s:deadbeef:"),
        (b"123e4567-e89b-12d3-a456-426614174000:x", b"*:"),
        (b"cafe:1:2:", b"cafe:*:*:"),
        (b"::", b"::"),
        (b"celery-task-meta-123e4567-e89b-12d3-a456-426614174000", b"celery-task-meta-*"),
        (b"celery-task-meta-abcdefab-e89b-42d3-a456-426614174000", b"celery-task-meta-*"),
        (b"session_1", b"session_*"),
        (b"user.42.cart", b"user.*"),
        (b"order_01ARZ3NDEKTSV4RRFFQ69G5FAV", b"order_*"),
        (b"9f86d081884c7d659a2feaa0c55ad015", b"*"),
        (b"app:7:v2/page/9f86d081", b"app:*:v2/page/*"),
        (b"user:17-old", b"user:"),
        (b"oauth2_client_settings", b""),
        (b"sha256-cafe.v2", b""),
        (b"us-east-1:config", b"us-east-1:"),
    ],
)
def test_a_prefix_has_a_star_for_each_number_and_identifier(key, prefix):
    assert prefix_of(key, character_classes(b":")) == prefix


def test_the_chain_of_parent_prefixes_ends():
    classes = character_classes(b":")
    assert [prefix_above(p, classes) for p in (b"a:b:", b"a:", b"", b"::")] == [b"a:", b"", b"", b":"]


def test_sums_are_those_of_the_keys(capfd):
    sizes = measured(FILE.read_bytes())
    found = report(capfd, FILE)
    for section in ("types", "databases", "prefixes", "expiry", "sizes", "slots"):
        assert sum(row["memory_bytes"] for row in found[section]) == found["memory_bytes"]
        assert sum(row["keys"] for row in found[section]) == found["keys"]
    largest = max(sizes.keys.items(), key=lambda item: item[1][4])
    assert found["largest"][0]["key"] == largest[0].decode()
    assert found["largest"][0]["memory_bytes"] == largest[1][4]


@pytest.mark.processes
def test_shards_make_one_report_and_compressed_ones_the_same(tmp_path, capfd):
    (tmp_path / "b.rdb.gz").write_bytes(gzip.compress((DATA / "redis-6.2.rdb").read_bytes()))
    parts = [report(capfd, path) for path in (FILE, DATA / "redis-6.2.rdb")]
    both = report(capfd, FILE, tmp_path)
    assert both["keys"] == sum(part["keys"] for part in parts)
    assert both["server_bytes"] == sum(part["server_bytes"] for part in parts)


@pytest.mark.processes
def test_processes_that_share_a_file_find_what_one_finds(capfd, monkeypatch):
    alone = report(capfd, "--jobs", 1, FILE)
    monkeypatch.setattr(rdb_summary, "WORTH_SHARING_BYTES", 1)
    assert report(capfd, "--jobs", 3, FILE) == alone


def test_excess_prefixes_are_counted_under_their_parents(monkeypatch):
    from gossamer.rdb.analysis import summary
    from gossamer.rdb.analysis.measure import KeyStats
    from gossamer.rdb.reader import KeyAttributes

    sums = summary.Summary(0, b":", 3)
    stats = KeyStats()
    for number in range(summary.PREFIXES_MAX + 5000):
        stats.memory_bytes = number
        sums.on_key_stats(b"a:x%dy:k" % number, stats, KeyAttributes())
    prefixes = sums.export()["prefixes"]
    assert isinstance(prefixes, dict)
    assert len(prefixes) <= summary.PREFIXES_MAX
    assert sum(row[0] for row in prefixes.values()) == summary.PREFIXES_MAX + 5000


def test_a_stem_is_a_group_only_with_several_keys_and_its_count_is_exact():
    from gossamer.ops.files.rdb_report import Report, report_lines, report_object
    from gossamer.rdb.analysis import summary
    from gossamer.rdb.analysis.measure import KeyStats
    from gossamer.rdb.reader import KeyAttributes

    sums, stats = summary.Summary(0, b":", 3), KeyStats()
    stats.memory_bytes = 50
    for number in range(summary.STEMS_MAX + 100):
        for key in (b"job-%d" % number, b"page:n%dx/1" % number):
            sums.on_key_stats(key, stats, KeyAttributes())
    sums.on_key_stats(b"top-10", stats, KeyAttributes())
    found = Report()
    found.add("file", sums.export())
    keys = summary.STEMS_MAX + 100
    counts = {row["prefix"]: row["keys"] for row in report_object(found)["prefixes"]}
    assert counts == {"job-*": keys, "page:": keys, "": 1}
    assert any(line.split()[:2] == ["job-*", f"{keys}"] for line in report_lines(found, ["prefixes"], 9))


def test_a_diff_has_the_groups_of_the_report():
    from gossamer.ops.files.rdb_diff import Difference

    difference = Difference(b":")
    for side, key in ((0, b"job-1"), (1, b"job-1"), (1, b"job-2"), (0, b"top-10"), (1, b"top-10")):
        difference.add_key(side, key, 50)
    difference.merge_single_stems()
    assert {prefix: each.keys for prefix, each in difference.prefixes.items()} == {
        b"job-*": [1, 2],
        b"": [1, 1],
    }


def test_the_page_is_one_file_whose_data_cannot_escape_its_element(hostile, tmp_path, capfd):
    page = tmp_path / "page.html"
    run(capfd, "--html", page, hostile)
    text = page.read_text()
    assert len(re.findall("<script", text)) == 2 and "alert(1)</" not in text
    assert not re.search(r"(src|href)=|https?://", text)
    data = json.loads(text.partition('id="data">')[2].partition("</script>")[0])
    assert "<script>alert(1)</script>" in {row["key"] for row in data["largest"]}
    assert data["tree"]["keys"] == data["keys"]


def test_an_empty_snapshot_is_no_error(capfd, tmp_path):
    assert "0 keys" in run(capfd, old_file(tmp_path, "empty"))
    assert json.loads(run(capfd, "-c", "json", old_file(tmp_path, "empty"))) == []


def test_a_missing_file_exits_with_1(capfd):
    assert main(["rdb", "absent.rdb"]) == 1
    assert "absent.rdb" in capfd.readouterr().err
