"""The rule by which one copy may replace another."""

import pytest

from gossamer.base.copies import (
    ANCESTORS_MAX,
    BEHIND,
    CONTINUES,
    DIVERGED,
    UNRELATED,
    Copy,
    objection,
    relation,
)
from gossamer.replication.history import decode, encode

A, B, C = "a" * 40, "b" * 40, "c" * 40


def descendant(keys, end, by_restart):
    copy = Copy(keys, C, 900)
    copy.add_ancestor(A, end, by_restart)
    copy.add_ancestor(B, 800, False)
    return copy


@pytest.mark.parametrize(
    ("candidate", "how", "may_replace"),
    [
        (Copy(0, A, 500), CONTINUES, True),
        (Copy(0, B, 900, A, 500), CONTINUES, True),
        (descendant(0, 500, True), CONTINUES, True),
        (Copy(1000, A, 499), BEHIND, False),
        (descendant(100, 499, False), DIVERGED, True),
        (descendant(49, 499, False), DIVERGED, False),
        (descendant(1000, 499, True), DIVERGED, False),
        (Copy(50, B, 1), UNRELATED, True),
        (Copy(49), UNRELATED, False),
    ],
)
def test_history_is_compared_before_content(candidate, how, may_replace):
    existing = Copy(100, A, 500)
    assert (relation(candidate, existing), not objection(candidate, existing)) == (how, may_replace)


def test_a_conflict_persists_while_the_other_copy_grows_and_fails_over():
    existing = Copy(100, A, 500)
    existing.add_rival(B)
    assert objection(Copy(1000, B, 900), existing)
    assert objection(Copy(1000, C, 900, B, 800), existing)
    assert not objection(descendant(0, 500, False), existing)


def test_the_longest_history_fits_an_annotation_and_is_read_back():
    copy = Copy(1 << 40, A, 1 << 62)
    copy.started_empty = True
    for number in range(30):
        copy.add_ancestor(f"{number:040}", 1 << 62, number % 2 == 0)
        copy.add_rival(f"{number:040}")
    assert len(copy.ancestors) == ANCESTORS_MAX and not copy.started_empty
    assert len(b"#HISTORY:" + encode(copy) + b"\r\n") < 1023
    assert encode(decode(encode(copy))) == encode(copy)


@pytest.mark.parametrize(
    "text", ["", f"1 {A}", f"-1 {A} 1", f"1 {A} x", "1 short 1", f"1 {A} 1 restart:{B}:"]
)
def test_a_malformed_history_is_rejected(text):
    assert decode(text.encode()) is None
