"""The monitor shows the share of misses that were for evicted keys, where a server reports them."""

import io

from gossamer.ops.screens.feed import StatOptions
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Readings
from gossamer.ops.screens.stat import LinePrinter
from support.tools.made_samples import node, sample


def cache(misses, evicted=None, address="a:1"):
    fields = {
        "maxmemory": 10**8,
        "used_memory": 10**8,
        "db0": "keys=1000,expires=0",
        "keyspace_hits": 9 * misses,
        "keyspace_misses": misses,
    }
    if evicted is None:
        return node(address, **fields, maxmemory_policy="allkeys-lru")
    return node(address, **fields, maxmemory_policy="allkeys-weighted", keyspace_misses_evicted=evicted)


def test_the_share_is_of_the_new_misses_of_the_servers_that_report_it():
    readings = Readings()
    readings.add_sample(sample(0, cache(1000, 900), cache(0, address="b:1")))
    reading = readings.add_sample(sample(1, cache(1200, 950), cache(5000, address="b:1")))
    assert [row.evicted_miss_percent for row in reading.rows] == [25, None]
    assert reading.columns["mis-evt%"] == 25
    (metric,) = (line for line in exposition(reading).splitlines() if "misses_evicted_total{" in line)
    assert metric.endswith(" 950")
    whys = {alert.where: alert.why for alert in reading.alerts if alert.kind == "memory"}
    assert "25 % of the misses" in whys["a:1"] and "of the misses" not in whys["b:1"]


def test_the_lines_gain_a_column_when_the_policy_is_set():
    readings, stream = Readings(), io.StringIO()
    printer = LinePrinter(stream, StatOptions([]))
    printer.show(readings.add_sample(sample(0, cache(0))))
    assert "mis-evt%" not in stream.getvalue()
    shares = []
    for second, counters in enumerate([(100, 7), (200, 47), (200, 47), (300, 47), (400,)], 1):
        printer.show(readings.add_sample(sample(second, cache(*counters))))
        shares.append(stream.getvalue().split()[-1])
    assert "mis-evt%" in stream.getvalue() and shares == ["-", "40", "-", "0", "-"]
