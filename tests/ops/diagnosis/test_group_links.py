"""The alerts and metrics say whether the members of a group can open new connections to each other."""

import re

from gossamer.ops.sampling.samples import PRIMARY, REPLICA
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Readings
from support.tools.made_samples import down, node, sample

ERROR = "Connection refused at fd00::3"


def member(address, fails="", survives=1, is_old=False):
    fields = {
        "group_state": "following",
        "group_address": address,
        "quorum_is_member": 1,
        "quorum_state": "follower",
    }
    if address == "a:1":
        fields |= {"group_state": "leading", "quorum_state": "serving", "quorum_failures_tolerated": 1}
    if not is_old:
        fields["group_survives_failure"] = survives
    for index, other in enumerate(("a:1", "b:1", "c:1")):
        fields[f"group_node{index}"] = f"address={other},state=following,listed=1"
        if other != address and not is_old:
            fields[f"group_node{index}"] += (
                f",connects=no,error={ERROR}" if other == fails else ",connects=yes"
            )
    return node(address, PRIMARY if address == "a:1" else REPLICA, **fields)


def reported(*rounds):
    """The alerts about links, and the values of the metric, after the last round."""
    readings = Readings()
    for second, nodes in enumerate(rounds):
        reading = readings.add_sample(sample(second, *nodes))
    alerts = [each for each in reading.alerts if each.kind == "group-unreachable"]
    return alerts, re.findall(
        r"^redis_group_survives_failure\{.*\} (\S+)$", exposition(reading), re.MULTILINE
    )


def healthy():
    return [member("a:1"), member("b:1"), member("c:1")]


def broken():
    return [member("a:1", survives=0), member("b:1", fails="c:1", survives=0), member("c:1", survives=0)]


def test_a_lasting_fault_names_the_pair_and_the_error():
    (alert,), values = reported(broken(), broken())
    assert alert.where == "b:1" and f"b:1 cannot connect to c:1: {ERROR}" in alert.why
    assert "can stop the group" in alert.why and values == ["0"]
    assert reported(healthy(), healthy()) == ([], ["1"])


def test_a_member_that_is_down_or_has_just_returned_is_no_fault_of_a_link():
    def without_one():
        return [*broken()[:2], down("c:1", REPLICA)]

    assert not reported(without_one(), without_one())[0]
    assert not reported(without_one(), broken())[0]
    assert not reported(healthy(), broken())[0]


def test_the_first_answer_after_a_restart_shows_no_fault_of_a_link():
    def with_restarted_member():
        nodes = broken()
        nodes[1].fields["run_id"] = "new"
        return nodes

    assert not reported(healthy(), healthy(), with_restarted_member())[0]
    assert reported(healthy(), with_restarted_member(), with_restarted_member())[0]


def test_with_an_older_member_the_answer_is_unknown():
    assert reported([*healthy()[:2], member("c:1", is_old=True)]) == ([], [])
