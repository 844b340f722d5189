"""What the terminal, the page, the metrics and the recordings make of a reading."""

import inspect
import json
import os
import re
import shlex
from contextlib import closing
from dataclasses import replace

import pytest

from gossamer.ops.common.commands import file_command
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.recording import Recorder
from gossamer.ops.sampling.setting_changes import Change
from gossamer.ops.screens import alert_text, metrics
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Reading, Readings
from gossamer.web.monitor import reading_document
from support.tools.made_samples import START, node, sample

COMMAND = (
    "gossamer cli -h redis-primary.orders.svc.cluster.local -p 6379 CONFIG SET save '3600 1 300 100 60 10000'"
)


def reading_with(*alerts, address="a:1"):
    return Reading(sample(0, node(address)), [], {}, list(alerts), [])


def alert(kind, severity=WARNING, servers=("a:1",)):
    step = Step(f"End {kind}", file_command(*shlex.split(COMMAND)[1:], kind))
    return Finding(severity, Kind(kind, ""), Place("s", servers), kind, "Why. " * 60, START, steps=[step])


@pytest.mark.parametrize("height", [5, 12, 16, 60])
def test_every_alert_and_step_is_shown_or_counted(height):
    lines = alert_text.summary(reading_with(*map(alert, "abcde")), 78, height)
    text = "\n".join(line.text for line in lines)
    assert len(lines) <= height and all(len(line.text) <= 78 for line in lines)
    for name, shown in (("alert", text.count("warning: ")), ("step", text.count(". End "))):
        assert shown + sum(map(int, re.findall(rf"(\d+) more {name}", text))) == 5


def test_a_wrapped_command_can_be_pasted():
    text = "\n".join(line.text for line in alert_text.command_lines(COMMAND, 50))
    assert "\n" in text and shlex.split(text.replace("\\\n", "")) == shlex.split(COMMAND)


def test_an_alert_of_the_system_does_not_mark_the_seed_that_it_is_named_after():
    reading = reading_with(alert("cluster-down", CRITICAL, ()), alert("cpu", servers=("s",)), address="s")
    document = json.loads(json.dumps(reading_document(reading)))
    assert document["worst_alerts"] == {"s": 1} and len(document["plans"][0]["steps"]) == 2


def test_the_consequences_are_shown_with_their_cause():
    cause = replace(alert("down", CRITICAL), leads_to=("cluster-down",))
    seed = replace(node("s"), shard=2)
    alerts = [cause, alert("cluster-down", CRITICAL, ())]
    reading = Reading(sample(0, node("a:1"), seed), [], {}, alerts, [])
    assert reading_document(reading)["causes"] == [{"alerts": [0], "consequences": [[1]]}]
    text = "\n".join(line.text for line in alert_text.summary(reading, 78, 24))
    assert "also  cluster-down" in text and "End cluster-down" not in text and "more" not in text


def test_every_metric_has_a_description():
    named = set(re.findall(r'metrics\.add\(\s*"(\w+)"', inspect.getsource(metrics)))
    assert len(named) > 30 and named <= metrics.HELP.keys()


def test_metrics_are_described_and_have_no_control_character():
    text = exposition(Readings().add_sample(sample(0, node(**{'errorstat_\x1b[2J\x9b"': "count=1"}))))
    assert text.replace("\n", "").isprintable() and r'err="\\x1b[2J\\x9b\""' in text
    assert re.findall(r"# HELP (\S+) \w", text) == re.findall(r"# TYPE (\S+)", text)


@pytest.mark.skipif(os.name != "posix", reason="needs file modes")
def test_a_recording_is_private(tmp_path):
    with closing(Recorder(tmp_path / "night.gz")):
        assert (tmp_path / "night.gz").stat().st_mode & 0o777 == 0o600


def test_only_sizes_get_units():
    change = Change(0, "314572800", "3000000")
    assert change.text("maxmemory").endswith("from 300mb to 3000000 (2.9 MiB)")
    assert change.text("maxclients").endswith("from 314572800 to 3000000")
