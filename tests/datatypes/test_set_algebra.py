"""Operations on sets of every form agree with Python's, and bulk filling with adding one by one."""

import random

import pytest

from gossamer.base.compat import REDIS_70, REDIS_72, Compat
from gossamer.base.limits import Limits
from gossamer.datatypes import intset, listpack, set_algebra
from gossamer.datatypes.sets import Set

INTEGERS = [b"%d" % (n * scale) for scale in (1, 1 << 17, 1 << 40) for n in range(-39, 40, 2)]
WORDS = [b"w%d" % n for n in range(40)] + [b"long" * 20, b"longer" * 50]


def one_by_one(value: Set, members: list[bytes]) -> Set:
    for member in members:
        value.add(member)
    return value


def some_members(rng: random.Random) -> list[bytes]:
    pool = rng.choice(
        (INTEGERS[:40], INTEGERS, INTEGERS, INTEGERS + WORDS[:3], WORDS[:40], INTEGERS[:40] + WORDS)
    )
    return rng.sample(pool, rng.randint(1, rng.choice((4, 40, len(pool)))))


def some_limits(rng: random.Random, compat: Compat) -> Limits:
    limits = Limits()
    limits.compat = compat
    limits.set_max_intset_entries = rng.choice((0, 3, 20, 512, 512))
    limits.set_max_listpack_entries = rng.choice((0, 3, 20, 128))
    limits.set_max_listpack_value = rng.choice((4, 64))
    return limits


def test_every_operation_gives_the_members_that_python_does() -> None:
    rng = random.Random(1)
    merged = 0
    for _ in range(600):
        limits = some_limits(rng, REDIS_72)
        plain = [set(some_members(rng) if rng.random() < 0.95 else ()) for _ in range(rng.randint(1, 5))]
        found = [one_by_one(Set(limits), sorted(members)) if members else None for members in plain]
        present, common = set_algebra.by_size(found), set.intersection(*plain)
        for members, integers, expected in (
            (set_algebra.intersect(present, 0), set_algebra.intersect_integers(present, 0), common),
            (set_algebra.unite(found), set_algebra.unite_integers(found), set.union(*plain)),
            (set_algebra.subtract(found), set_algebra.subtract_integers(found), set.difference(*plain)),
        ):
            assert sorted(members) == sorted(expected)
            if integers is not None:
                merged += len(expected) > 0
                assert integers == intset.encode(sorted(map(int, expected)))
        assert len(set_algebra.intersect(present, 2)) == min(2, len(common))
        limited = set_algebra.intersect_integers(present, 2)
        assert limited is None or intset.count(limited) == min(2, len(common))
    assert merged > 100


@pytest.mark.parametrize("compat", [REDIS_70, REDIS_72], ids=["7.0", "7.2"])
def test_filling_a_set_at_once_gives_the_form_of_adding_each_member(compat: Compat) -> None:
    rng = random.Random(2)
    for _ in range(600):
        limits, members = some_limits(rng, compat), some_members(rng)
        as_listpack = compat.since_72 and rng.random() < 0.3
        at_once, each = (
            Set.from_listpack(listpack.EMPTY, limits) if as_listpack else Set(limits) for _ in "12"
        )
        at_once.add_distinct(members)
        one_by_one(each, members)
        assert (at_once.packed_kind(), at_once.packed()) == (each.packed_kind(), each.packed())
        assert sorted(at_once.members()) == sorted(members)
        assert at_once.memory_bytes() == each.memory_bytes()
