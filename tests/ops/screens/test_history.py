"""Charts cover a day in bounded memory, keep short spikes, and leave a gap where a value is unknown."""

import pytest

from gossamer.ops.sampling.rows import Row
from gossamer.ops.screens import history
from gossamer.ops.screens.history import BUCKETS, SPANS_S, TOTALS, History
from gossamer.ops.screens.readings import Reading, Readings
from gossamer.ops.screens.stat_views import bars
from support.tools.made_samples import START, down, node, sample

DAY_S = 86400


def reading(second, *addresses, **numbers):
    rows = [Row(address, "s", 1, "primary", "ok", **numbers) for address in addresses]
    return Reading(sample(second), rows, {"hit%/s": None, "keys": 0}, [], [])


def test_a_spike_and_a_drop_of_one_sample_survive_for_a_day():
    charts = History()
    for second in range(0, DAY_S + 3000, 60):
        charts.add(reading(second, "a:1", commands={6000: 9000.0, 12000: 0.0}.get(second, 10.0)))
    for address in ("a:1", TOTALS):
        day = charts.charts(address, DAY_S)
        assert len(day.times) == BUCKETS and day.times == sorted(day.times)
        assert sorted(day.greatest["commands"])[-2:] == [10, 9000]
        assert sorted(day.least["commands"])[:2] == [0, 10]
        assert 0 <= START + 6000 - day.times[day.greatest["commands"].index(9000)] < DAY_S / BUCKETS
    charts.add(reading(DAY_S + 7000, "a:1", commands=10.0))
    assert max(charts.charts("a:1", DAY_S).greatest["commands"]) == 10


def test_100_servers_that_come_and_go_need_less_than_11_mb():
    charts, sizes = History(), set()
    for step in range(30):
        charts.add(reading(step * 5000, *[f"s:{step * 20 + i}" for i in range(100)], commands=1.0))
        sizes.add(sum(len(each) * each.itemsize for each in charts.servers.values()))
    assert sizes == {101 * history.SERVER_BYTES, 111 * history.SERVER_BYTES} and max(sizes) < 10_400_000
    assert charts.charts("s:579", DAY_S).greatest["commands"][-2:] == [1, None]


@pytest.mark.parametrize("span_s", SPANS_S)
def test_a_clock_that_is_set_back_shows_nothing_from_the_future(span_s):
    charts = History()
    for second, value in ((0, 1.0), (2, 1.0), (5000, 7.0), (4, 2.0)):
        charts.add(reading(second, "a:1", commands=value))
    assert max(charts.charts("a:1", span_s).greatest["commands"]) == 2


def test_errors_latency_and_evictions_are_rates_and_unknown_is_a_gap():
    def counters(n):
        return node(
            total_commands_processed=100 * n, total_error_replies=32 * n, errorstat_MOVED=f"count={10 * n}",
            evicted_keys=8 * n, cmdstat_get=f"calls={100 * n},usec={700 * n}", cmdstat_info=f"calls={n},usec={900 * n}",
            **{"sampling_errorstat_NOPERM.count": 2 * n},
        )  # fmt: skip

    readings, charts = Readings(), History()
    for i, each in enumerate([counters(1), counters(2), down(), counters(4)]):
        charts.add(readings.add_sample(sample(2 * i, each)))
    for address in ("a:1", TOTALS):
        found = charts.charts(address, 600).greatest
        assert [found[name] for name in ("errors", "latency_us", "evicted")] == [
            [None, each, None, each] for each in (10, 7, 4)
        ]
        assert found["memory_bytes"] == found["slowest_us"] == [None] * 4


def test_servers_that_have_left_are_forgotten():
    readings = Readings()
    for i in range(5):
        readings.add_sample(sample(i, node(f"a:{i}")))
    assert [*readings.before] == [*readings.slowest] == ["a:4"]
    remembered = str([vars(each) for each in readings.evaluator.window.memories.values()])
    assert "a:4" in remembered and "a:2" not in remembered


def test_bars_tell_unknown_from_zero_and_keep_a_spike():
    assert bars([None, 0, 8], 6) == ["  ▁▁██"] and bars([], 2) == ["  "]
    assert bars([1] * 99 + [100] + [1] * 200, 3, 2) == ["█  ", "█▁▁"]
