"""Ranges that are written straight from a sorted set's storage."""

import random

import pytest

from gossamer.base.limits import Limits
from gossamer.datatypes.zset_replies import begin_array, write_ranks
from gossamer.datatypes.zsets import ADD_INCREMENT, ZSet
from gossamer.resp.writer import ReplyWriter


@pytest.mark.parametrize(("size", "longest"), [(1, 5), (40, 5), (40, 300), (700, 300), (17_000, 1)])
def test_any_range_is_written_in_both_directions_after_scores_have_moved(size: int, longest: int) -> None:
    rng = random.Random(size)
    score_of = {b"%d" % n + b"x" * rng.randint(0, longest): rng.randrange(size) / 4 for n in range(size)}
    zset = ZSet.from_entries(list(score_of), list(score_of.values()), Limits())
    for member in rng.choices(list(score_of), k=500):
        step = rng.choice((0.125, -0.125, 0.25, -0.25, 9.0))
        score_of[member] += step
        zset.add(member, step, ADD_INCREMENT)
    ordered = sorted(score_of, key=lambda member: (score_of[member], member))
    for start in (0, size - 1, max(size - 650, 0), *rng.choices(range(size), k=20)):
        assert zset.rank(ordered[start]) == start
        assert zset.score(ordered[start]) == score_of[ordered[start]]
        count = min(size - start, rng.choice((1, 33, 100, 100)))
        for reverse, with_scores, protocol in ((False, False, 2), (True, True, 2), (False, True, 3)):
            reply, expected = ReplyWriter(), ReplyWriter()
            reply.protocol = expected.protocol = protocol
            write_ranks(reply, zset, start, count, reverse, begin_array(reply, count, with_scores))
            expected.array(2 * count if with_scores and protocol == 2 else count)
            for member in ordered[start : start + count][:: -1 if reverse else 1]:
                if protocol == 3:
                    expected.array(2)
                expected.bulk(member)
                if with_scores:
                    expected.double(score_of[member])
            assert reply.out.getvalue() == expected.out.getvalue()
