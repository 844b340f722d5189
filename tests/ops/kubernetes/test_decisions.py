"""Which pod starts as the primary, which replica may replace it, and when a StatefulSet may shrink."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from gossamer.base.copies import Copy
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.targets import Address
from gossamer.ops.kubernetes.agent_pod import may_shrink
from gossamer.ops.kubernetes.decisions import (
    STOPPING,
    WAITING,
    Peer,
    first_primary,
    majority_of,
    may_replace_primary,
    should_delay_stop,
    why_not_primary,
)

LONG_S = 1e6
FULL = Peer("full", role="slave", copy=Copy(5000, "a", 900))
STALE = Peer("stale", role="slave", copy=Copy(6000, "a", 800))
EMPTY = Peer("empty", role="slave", has_files=False)
LOADING = Peer("loading")
NEW = Peer("new", WAITING, has_files=False)
RESTARTING = Peer("restarting", WAITING)


@pytest.mark.parametrize("other", [FULL, replace(FULL, copy=Copy(5000)), LOADING, RESTARTING, None])
def test_an_empty_pod_never_becomes_the_primary_beside_one_that_may_have_data(other):
    assert why_not_primary(False, {"a": EMPTY, "b": other}, LONG_S)


def test_a_new_group_starts_at_once():
    assert why_not_primary(False, {"a": EMPTY, "b": NEW}, 0) == ""


def test_a_primary_with_its_data_waits_only_for_a_failover_that_can_happen():
    assert why_not_primary(True, {"a": FULL, "b": None}, 0) == ""
    promotable = {"a": replace(FULL, is_promotable=True)}
    assert "promoting full" in why_not_primary(True, promotable, 0)
    assert why_not_primary(True, promotable, LONG_S) == ""
    assert "runs as a primary" in why_not_primary(True, {"a": replace(FULL, role="master")}, LONG_S)


@pytest.mark.parametrize("primary", [NEW, Peer("p", role="master", is_outdated=True)])
def test_only_the_most_advanced_replica_replaces_a_primary_that_lost_its_data(primary):
    assert may_replace_primary(FULL, primary, {"o": STALE}, False)
    assert not may_replace_primary(STALE, primary, {"o": FULL}, True)
    assert not may_replace_primary(EMPTY, primary, {"o": EMPTY}, True)
    for silent in (None, LOADING):
        assert not may_replace_primary(STALE, primary, {"o": silent}, False)
        assert may_replace_primary(STALE, primary, {"o": silent}, True)


def test_a_restarted_replica_waits_for_a_primary_that_may_have_more():
    assert not may_replace_primary(FULL, None, {"o": STALE}, False)
    assert may_replace_primary(FULL, None, {"o": STALE}, True)
    assert not may_replace_primary(EMPTY, None, {"o": EMPTY}, True)
    for primary in (LOADING, RESTARTING):
        assert not may_replace_primary(FULL, primary, {"o": STALE}, True)


def test_a_majority_counts_the_sentinels_that_do_not_answer():
    assert [majority_of(list(answers), 3) for answers in ("a", "ab", "aa", "abb")] == ["", "", "a", "b"]


def test_a_sentinel_without_its_file_does_not_name_the_first_pod_if_another_sentinel_knows_the_primary():
    servers = {"first": FULL, "second": Peer("second", role="master")}
    assert first_primary([(3, "first"), (4, "third")], servers, {}, 0) == (4, "third")
    assert first_primary([], servers, {"s": None}, 0) == (0, "second")
    assert first_primary([], {"first": NEW}, {"s": RESTARTING}, 0) is None
    assert first_primary([], {"first": NEW}, {"s": NEW}, 0) == (0, "first")


def member(number, role="primary", slots=(), keys=0):
    me = DiscoveredNode(Address("10.0.0.1"), role, slots=list(slots), hostname=f"redis-{number}.nodes")
    return SimpleNamespace(me=me, is_primary=role == "primary", databases=lambda: {0: keys} if keys else {})


def test_the_statefulset_shrinks_only_by_pods_that_answer_and_are_empty():
    kept = [member(number, slots=[(0, 1)], keys=9) for number in range(3)]
    assert may_shrink([*kept, member(3)], 4, 3)
    for last in ([], [member(3, slots=[(2, 2)])], [member(3, keys=1)], [member(3, "replica")]):
        assert not may_shrink(kept + last, 4, 3)


SYNCED = replace(FULL, is_in_sync=True)


@pytest.mark.parametrize(
    ("me", "others", "is_delayed"),
    [
        (SYNCED, [SYNCED, SYNCED], False),
        (SYNCED, [SYNCED, LOADING], True),
        (SYNCED, [SYNCED, RESTARTING], True),
        (SYNCED, [SYNCED, None], False),  # nothing shows that it will return
        (SYNCED, [replace(SYNCED, phase=STOPPING), LOADING], False),
        (STALE, [SYNCED, LOADING], False),
        (SYNCED, [SYNCED, SYNCED, SYNCED, LOADING], False),
        (SYNCED, [SYNCED, SYNCED, None, LOADING], True),
    ],
)
def test_a_member_delays_its_stop_only_if_that_keeps_the_majority(me, others, is_delayed):
    assert should_delay_stop(me, {str(index): peer for index, peer in enumerate(others)}) == is_delayed
