"""What several servers share is printed once, and each step stands under its own finding."""

import json

from gossamer.ops.common.advice import PLAIN_PRINTER
from gossamer.ops.diagnosis.actions import Stop, Task
from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.plan import plans_of
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.doctor.collection import Collection
from gossamer.ops.doctor.examination import examine, report_lines
from gossamer.ops.doctor.output import incident_lines, reminder_lines
from gossamer.ops.sampling import client_list
from gossamer.ops.sampling.key_survey import Key
from gossamer.ops.screens import alert_text
from gossamer.ops.screens.readings import Readings
from support.tools.made_fields import alerts, calls, surveyed
from support.tools.made_samples import node, sample

ADDRESSES = ("a:1", "b:1", "c:1")
KIND = Kind("made-up", "")


def new_servers():
    nodes = [node(each, shard=n + 1, uptime_in_seconds=5 + n) for n, each in enumerate(ADDRESSES)]
    return examine(Collection([sample(0, *nodes)], Evidence(is_collected=True)))


def check_once(text):
    assert text.count("has started recently") == text.count("If the restart was not planned") == 1, text
    assert all(each in text for each in ADDRESSES)


def test_new_servers_share_one_notice_and_one_step():
    found = new_servers()
    check_once("\n".join(report_lines(found, [], PLAIN_PRINTER, is_brief=True)))
    check_once("\n".join(line.text for line in alert_text.doctor_lines(found, PLAIN_PRINTER, 120)))
    assert [each.where for each in found.findings if each.kind == "restarted"] == list(ADDRESSES)


def test_a_notice_does_not_get_the_steps_of_another_finding():
    save, own = Step("Save the replica", Task("save"), phase=SAVE), Step("Trim the list", Task("trim"))
    notice = Finding(NOTICE, KIND, Place("s", ("a:1",)), "A list grows", "", steps=[own], precautions=(save,))
    reading = Readings().add_sample(sample(0, node()))
    reading.alerts = [notice]
    screen = [line.text for line in alert_text.everything(reading, 120)]
    for text in map("\n".join, (incident_lines([], [notice], PLAIN_PRINTER), screen)):
        assert "Save the replica" not in text and "1. Trim the list" in text and "First save" in text


def plan_text(steps_at):
    nodes = [node(each, shard=n + 1) for n, each in enumerate(ADDRESSES)]
    findings = [
        Finding(WARNING, KIND, Place.of(each), "Fault", "", steps=steps_at(each.address)) for each in nodes
    ]
    plans = plans_of(sample(0, *nodes), findings)
    assert len(plans[0].steps) == 3 * len(steps_at("a:1"))  # a program gets each with its server
    return "\n".join(incident_lines(plans, [], PLAIN_PRINTER))


def test_a_plan_has_the_same_task_once_unless_it_follows_different_steps():
    text = plan_text(lambda address: [Step("Add memory to the host", Task("add-memory", address))])
    assert "1. Add memory to the host (for each of a:1, b:1, c:1)." in text and "2." not in text
    text = plan_text(
        lambda address: [
            Step(f"Stop {address}", Stop((address,))),
            Step("Repair its disk", Task("repair", address)),
        ]
    )
    assert text.count("Repair its disk") == 3


def test_the_reminder_says_whose_step_comes_first():
    place, other = Place("s", ("a:1",)), Kind("other", "")
    findings = [
        Finding(WARNING, KIND, place, "Fault", "", steps=[Step("Repair it", Task("repair"))]),
        Finding(WARNING, other, place, "Danger", "", steps=[Step("Save it", Task("save"), phase=SAVE)]),
    ]
    assert "[other]:\n  1. Save it" in "\n".join(
        reminder_lines([""] * 30, plans_of(sample(0, node()), findings))
    )


def test_a_worker_whose_job_outlasts_the_window_consumes_its_queue():
    def severity(idle_s):
        listed = client_list.digest([b"id=1 addr=w:1 age=900 idle=%d flags=N cmd=brpop\n" % idle_s])
        now = surveyed(keys=[Key(0, "celery", "list", 1 << 20, False, 1500)]) | {
            "probe_clients": json.dumps(listed)
        }
        return alerts(calls("lpush", 1500), calls("lpush", 1510) | now)["queue"].severity

    assert (severity(4), severity(600)) == (NOTICE, WARNING)
