"""The monitor shows the uncompressed size where a server reports it, and takes freed memory for no loss."""

import io

from gossamer.ops.diagnosis.key_counts import sign_of_missing_keys
from gossamer.ops.screens.feed import StatOptions
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Readings
from gossamer.ops.screens.stat import LinePrinter
from gossamer.ops.screens.stat_screen import memory
from support.tools.made_samples import node, sample

MB = 1 << 20
PLAIN = {"used_memory": 100 * MB, "used_memory_peak": 500 * MB, "db0": "keys=1000,expires=0"}
COMPRESSED = {**PLAIN, "used_memory_uncompressed": 500 * MB}


def views(*nodes):
    reading, stream = Readings().add_sample(sample(0, *nodes)), io.StringIO()
    LinePrinter(stream, StatOptions([])).show(reading)
    row = reading.rows[0]
    return stream.getvalue(), memory(row), str(row.document()), exposition(reading)


def test_every_view_has_the_size_only_if_a_server_reports_it():
    assert not [view for view in views(node(**PLAIN)) if "uncompr" in view]
    lines, cell, document, metrics = views(node(**COMPRESSED), node("b:1", **PLAIN))
    assert "uncompr" in lines and "600M" in lines.split()
    assert cell == "100M (500M uncompr)" and f"'uncompressed_bytes': {500 * MB}" in document
    assert metrics.count("redis_memory_used_uncompressed_bytes{") == 1


def test_memory_that_compression_has_freed_is_no_sign_of_missing_keys():
    assert sign_of_missing_keys(node(**PLAIN)) and not sign_of_missing_keys(node(**COMPRESSED))
