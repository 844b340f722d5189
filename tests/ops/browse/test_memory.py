"""The memory report follows edits without counting the other keys again."""

import random

import pytest

import gossamer
from gossamer.ops.browse.scans.key_filter import ScanFilter
from gossamer.ops.browse.scans.key_index import KeyRow
from gossamer.ops.browse.scans.key_scan import KeyScan
from gossamer.ops.browse.scans.memory import MemoryReport
from gossamer.ops.browse.source import DataSource
from gossamer.ops.common.targets import parse_target
from gossamer.rdb.analysis.summary import DAY_MS, HOUR_MS, PREFIXES_MAX


@pytest.fixture
def served():
    with gossamer.Server() as server:
        source = DataSource("test", "live", 1_000_000)
        source.attach(parse_target(server.url))
        yield server, source
        source.close()


def scanned(source):
    scan = KeyScan(source, ScanFilter(), b":")
    scan.pauses_unwatched = False
    scan.work()
    return scan


def shown(scan):
    document = scan.memory()
    return document | {"largest": [row["memory_bytes"] for row in document["largest"]]}


def test_after_edits_the_report_equals_a_new_scans(served, monkeypatch):
    server, source = served
    chance = random.Random(1)
    keys = [form % n for form in (b"user:%d:name", b"job-%d", b"a:b:%d") for n in range(40)]
    for key in keys[::2]:
        server.execute("SET", key, "x" * chance.randrange(5000))
    server.execute("SADD", "only:set", "a")
    scan = scanned(source)
    monkeypatch.setattr(scan.index, "batches", lambda size: pytest.fail("all keys are counted again"))
    for number, key in enumerate([b"only:set", *chance.choices(keys, k=100)]):
        edits = [("DEL", key), ("SET", key, "x" * chance.randrange(5000)), ("EXPIRE", key, 50_000)]
        server.execute(*edits[number % 3])
        scan.update(0, key)
        if number % 20 == 0:
            assert shown(scan) == shown(scanned(source))


def test_the_ttl_of_an_edited_key_counts_from_the_edit():
    report, row = MemoryReport(0, b":"), KeyRow(b"a", 0, "string", DAY_MS + HOUR_MS, 50)
    report.add([row], DAY_MS)
    assert report.document(report.export())["expiry"] == [{"group": 2, "keys": 1, "memory_bytes": 50}]
    assert report.remove(row) and report.document(report.export())["expiry"] == []


def test_a_key_is_subtracted_after_its_prefix_was_merged():
    report = MemoryReport(0, b":")
    rows = [KeyRow(b"app:x%d:k" % n, 0, "string", -1, 50 + n) for n in range(PREFIXES_MAX + 10)]
    report.add(rows)
    assert all(map(report.remove, rows[1:]))
    tree = report.document(report.export())["tree"]
    assert (tree["keys"], tree["memory_bytes"]) == (1, 50)
