"""The choice of the replica that replaces a primary."""

import pytest

from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.topology.successor import (
    candidate_of,
    choose_successor,
)


def replica(keys=100, history="a", offset=500, **fields):
    given = {"db0": f"keys={keys}", "master_replid": history, "master_repl_offset": offset, **fields}
    return Info({name: str(value) for name, value in given.items()})


def choose(replicas, is_handover=False, needs_member=False):
    return choose_successor(
        replicas, lambda info: candidate_of(ReplicationStatus(info)), is_handover, needs_member
    )


MARKED = {"slave_priority": 0}
UP = {"master_link_status": "up"}
MEMBER = {"quorum_is_member": 1, "quorum_log_offset": 0}


@pytest.mark.parametrize(
    ("better", "worse", "is_handover"),
    [
        (replica(offset=501), replica(keys=101), False),
        (replica(), replica(3, "b", 900, **UP), False),
        (replica(0, "a", 900), replica(), False),
        (replica(0, "b", 900, master_replid2="a", second_repl_offset=501), replica(), False),
        (replica(), replica(offset=900, replica_diverged=1), False),
        (replica(offset=900), replica(**UP), False),
        (replica(**UP), replica(offset=900), True),
        (replica(**UP), replica(offset=900, unexpected_error_replies=1, **UP), True),
        (replica(**MEMBER), replica(offset=900, **UP), True),
        (replica(quorum_log_term=2, **MEMBER), replica(offset=900, quorum_log_term=1, **MEMBER), False),
        (replica(), replica(**MARKED), False),
        (replica(), replica(offset=900, **UP, **MARKED), True),
        (replica(**MEMBER), replica(offset=900, **MEMBER, **MARKED), False),
    ],
)
def test_the_better_replica_is_chosen_in_either_order(better, worse, is_handover):
    for replicas in ([better, worse], [worse, better]):
        choice = choose(replicas, is_handover)
        assert choice.best is better and not choice.objection
        ((rejected, reason),) = choice.rejections
        assert rejected is worse and reason != "is no better"


@pytest.mark.parametrize("others", [[], [replica(offset=499)], [replica(0, "b", 900)]])
def test_the_user_decides_if_a_marked_replica_has_the_only_or_newest_copy(others):
    choice = choose([*others, marked := replica(**MARKED)])
    assert choice.best is marked and "replica-priority 0" in choice.objection


def test_the_priority_that_a_new_replica_reports_by_itself_is_no_mark():
    new = replica(0, offset=0, gossamer_version=1, master_link_status="down", **MARKED)
    assert not choose([new]).objection


def test_a_quorum_is_not_handed_to_an_outsider():
    assert choose([replica(**UP), replica(**UP, **MEMBER, **MARKED)], True, needs_member=True).objection
