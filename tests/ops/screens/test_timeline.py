"""The timeline and the lines of `gossamer stat` tell what has happened, once for all servers, also in a replay."""

import io
from contextlib import closing
from itertools import pairwise

import pytest

from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.probes import Question
from gossamer.ops.sampling.recording import Recorder
from gossamer.ops.sampling.samples import REPLICA
from gossamer.ops.sampling.setting_changes import ALL_SETTINGS
from gossamer.ops.screens import timeline
from gossamer.ops.screens.feed import Feed, StatOptions
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Readings
from gossamer.ops.screens.stat import LinePrinter
from gossamer.ops.screens.timeline import Timeline
from gossamer.web.monitor import reading_document
from support.tools.made_samples import START, down, node, sample


def settings(**values):
    return ALL_SETTINGS.fields([[word.encode() for pair in values.items() for word in pair]])


def with_alerts(second, *alerts):
    reading = Readings().add_sample(sample(second, node()))
    reading.alerts = list(alerts)
    return reading


def full(number):
    where = Place("s", (f"s:{number}",))
    return Finding(
        CRITICAL,
        Kind("oom", ""),
        where,
        f"{number} writes fail",
        "It is full.",
        START,
        "SET cart:*",
        steps=(Step("Make room", Task("make-room")),),
    )


def test_a_replay_has_the_events_and_no_secret(tmp_path):
    def first(role="primary", keys=5, maxmemory="0", password="", **fields):
        known = settings(
            maxmemory=maxmemory, requirepass=password, masterauth=password, source=f"s3://u:{password}@h"
        )
        return node("a:1", role, db0=f"keys={keys}", cmdstat_info="calls=1", **known, **fields)

    def second(role=REPLICA, **fields):
        return node("b:1", role, cmdstat_info="calls=1", **fields)

    flushed = {"cmdstat_flushall": "calls=1,failed_calls=0"}
    changed = {"maxmemory": "2", "password": "hunter2"}
    steps = [
        [first(), second()],
        [
            first(cmdstat_flushdb="calls=1,failed_calls=1", cmdstat_flushall="calls=0,rejected_calls=1"),
            second(),
        ],
        [first(keys=1, **flushed), second(**flushed)],
        [first(**changed, **flushed), second(**flushed)],
        [down("a:1"), second("primary", **flushed)],
        [first(REPLICA, **changed, run_id="new"), second("primary", **flushed)],
        [second("primary", **flushed), node("c:1", REPLICA)],
    ]
    with closing(Recorder(path := tmp_path / "night")) as recorder:
        for i, nodes in enumerate(steps):
            recorder.write(sample(i, *nodes))
    assert "hunter2" not in path.read_text()
    with closing(Feed(StatOptions([], replay=path))) as feed:
        list(feed.readings())
    assert [(each.at - START, *each.places, each.text) for each in feed.timeline.changes] == [
        (2, "a:1", "Ran FLUSHALL: the number of keys went from 5 to 1"),
        (3, "a:1", "masterauth changed from (not set) to (set)"),
        (3, "a:1", "maxmemory changed from 0 to 2"),
        (3, "a:1", "requirepass changed from (not set) to (set)"),
        (4, "b:1", "Became the primary in place of a:1"),
        (5, "a:1", "Restarted"),
        (5, "a:1", "Became a replica"),
        (6, "a:1", "Left the system"),
        (6, "c:1", "Joined as a replica"),
    ]


def test_a_setting_is_read_after_config_set_and_dated_by_it():
    quiet = {"cmdstat_config|get": "calls=1"}
    busy = {**quiet, "cmdstat_config|set": "calls=1"}
    nodes = [
        node(**quiet, **settings(hz="1")),
        node(**busy, **settings(hz="1")),
        node(**busy, **settings(hz="2")),
    ]
    questions = [Question(now.info, False, False, "", before.info) for before, now in pairwise(nodes)]
    assert list(map(ALL_SETTINGS.pause_s, questions)) == [0, 60]
    events, readings = Timeline(), Readings()
    for second, each in enumerate(nodes):
        events.add(readings.add_sample(sample(second, each)))
    assert [(each.at - START, each.text) for each in events.events()] == [(1, "hz changed from 1 to 2")]


def test_alike_alerts_begin_and_end_as_one_entry_even_if_they_pause():
    events = Timeline()
    for second, count in ((0, 50), (2, 100), (4, 0), (20, 100), (22, 0), (60, 0)):
        events.add(with_alerts(second, *map(full, range(count))))
    found = [(each.at - START, each.kind, len(each.places)) for each in events.events()]
    assert found == [(20, "ended", 100), (0, "alert", 100)]


def test_alerts_do_not_displace_changes_and_both_are_bounded():
    events = Timeline()
    events.add(Readings().add_sample(sample(0, node(run_id="old"))))
    for i in range(1, 2 * timeline.KEPT):
        events.add(with_alerts(100 * i, full(i)))
    assert len(events.events()) == timeline.KEPT + 1 and events.events()[-1].kind == "restart"
    assert len(events.alerts) == 1


@pytest.fixture
def crowded():
    late = Finding(WARNING, Kind("lag", ""), Place("s", ("s:1",)), "It is late", "By far.", START)
    return with_alerts(0, *map(full, range(100)), late, late)


def test_lines_name_the_cause_once_for_100_servers(crowded):
    printer = LinePrinter(stream := io.StringIO(), StatOptions([]))
    printer.show_alerts(crowded)
    printer.show_alerts(crowded)
    printer.show_plans(crowded)
    printer.show_plans(crowded)
    first, who, *rest = stream.getvalue().splitlines()
    assert first.endswith(" critical: s:0, s:1, s:2 and 97 more: 0 writes fail. On s:0: It is full.")
    assert who == "    who: SET cart:*" and "Make room" in "".join(rest)
    assert reading_document(crowded)["alert_groups"][0] == list(range(100))


def test_no_series_of_the_metrics_occurs_twice(crowded):
    text = exposition(crowded)
    series = [line.rpartition(" ")[0] for line in text.splitlines()]
    assert len(series) == len(set(series)) and "cart" not in text
    assert 'redis_alerts{severity="critical"} 100' in text and 'redis_alerts{severity="notice"} 0' in text
