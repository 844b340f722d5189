"""Intersections, unions and differences of sets. A missing set is None.

Sets that are all intsets are merged with vector instructions, and the result is an intset of any length. Otherwise
it is a list of distinct members.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.simd import INTEGERS_COMMON, INTEGERS_EITHER, INTEGERS_ONLY_LEFT, merge_integers
from gossamer.datatypes import intset
from gossamer.datatypes.packed_table import PackedTable, common_keys, keys_by_presence, keys_in
from gossamer.datatypes.sets import Set

_FEW_MEMBERS: Final = 12  # for more lookups than this, a listpack is first copied into a Python set
_SEARCH_RATIO: Final = 256  # an intset this many times longer than the first is searched, not merged


def by_size(found: list[Set | None]) -> list[Set]:
    """The sets in ascending order of size; an empty list if any is missing."""
    present: list[Set] = []
    for value in found:
        if value is None:
            return []
        at: i64 = len(present)
        present.append(value)
        while at > 0 and present[at - 1].length() > value.length():
            present[at] = present[at - 1]
            at -= 1
        present[at] = value
    return present


def shown_table(value: Set | None) -> PackedTable | None:
    """The table of a large set, if it can be read directly because no member is hidden."""
    return None if value is None or value.may_hide() else value.table


def inherit_times(result: Set, sources: list[Set | None], takes_latest: bool) -> None:
    """Give each member of a new set the earliest or the latest of the expire times that it has in the sources."""
    timed = [value for value in sources if value is not None and value.expiring() > 0]
    if not timed:
        return
    for member in result.members():
        chosen: i64 = 0
        for source in timed:
            time: i64 = source.expire_time(member)
            if time > 0 and (chosen == 0 or (time > chosen) == takes_latest):
                chosen = time
        if chosen != 0:
            result.set_expire(member, chosen)


def filtered(members: list[bytes], other: Set, contained: bool) -> list[bytes]:
    """The members that `other` contains, or those that it does not."""
    if other.table is None and not other.is_intset and len(members) > _FEW_MEMBERS:
        held = set(other.members())
        return [member for member in members if (member in held) == contained]
    return [member for member in members if other.contains(member) == contained]


# -- intersection -----------------------------------------------------------------------------------------


def intersect_integers(present: list[Set], limit: i64) -> bytes | None:
    """intersect() as an intset; None unless all are intsets of comparable length."""
    sets: i64 = len(present)
    if sets == 0:
        return intset.EMPTY
    for value in present:
        if not value.is_intset or value.length() > _SEARCH_RATIO * present[0].length():
            return None
    common = present[0].data
    index: i64 = min(i64(1), sets - 1)  # a single set is merged with itself
    while index < sets:
        common = merge_integers(
            INTEGERS_COMMON, common, present[index].data, limit if index == sets - 1 else i64(0)
        )
        index += 1
    return common


def intersect(present: list[Set], limit: i64) -> list[bytes]:
    """Up to `limit` (0: all) members common to all sets. The sets must be ordered by by_size()."""
    common: list[bytes] = []
    sets: i64 = len(present)
    if sets == 0:
        return common
    table = shown_table(present[0])
    second = shown_table(present[1]) if sets > 1 else None
    if limit == 0:
        start: i64 = 1
        if table is not None and second is not None:
            common = common_keys(table, second)
            start = 2
        else:
            common = present[0].members()
        for index in range(start, sets):
            common = filtered(common, present[index], True)
    elif table is None:
        add_common(present, present[0].members(), limit, common)
    elif second is not None and sets == 2:
        return keys_by_presence(table, second, True, limit)[:limit]
    else:
        bucket: i64 = 0
        while bucket < table.bucket_count() and len(common) < limit:
            members: list[bytes] = []
            keys_in(table, bucket, members)
            add_common(present, members, limit, common)
            bucket += 1
    return common


def add_common(present: list[Set], members: list[bytes], limit: i64, common: list[bytes]) -> None:
    """Append those members of the first set that the others have too, until there are `limit`."""
    sets: i64 = len(present)
    for member in members:
        index: i64 = 1
        while index < sets and present[index].contains(member):
            index += 1
        if index == sets:
            common.append(member)
            if len(common) >= limit:
                return


# -- union ------------------------------------------------------------------------------------------------


def unite_integers(found: list[Set | None]) -> bytes | None:
    """unite() as an intset; None unless all are intsets."""
    parts: list[bytes] = []
    for value in found:
        if value is not None:
            if not value.is_intset:
                return None
            parts.append(value.data)
    while len(parts) < 2:
        parts.append(intset.EMPTY)
    index: i64 = 0
    while index + 1 < len(parts):  # in pairs, then pairs of pairs: a number is copied log(sets) times
        parts.append(merge_integers(INTEGERS_EITHER, parts[index], parts[index + 1], 0))
        parts[index] = parts[index + 1] = intset.EMPTY
        index += 2
    return parts[index]


def unite(found: list[Set | None]) -> list[bytes]:
    """The members that any set has, each once, in the order in which they come."""
    seen: dict[bytes, None] = {}
    for value in found:
        if value is not None:
            for member in value.members():
                seen[member] = None
    return list(seen)


# -- difference -------------------------------------------------------------------------------------------


def subtracts_whole_sets(found: list[Set | None], first: Set) -> bool:
    """Whether SDIFF is less work by removing the other sets from a copy of the first one."""
    by_member: i64 = 0
    by_set: i64 = 0
    for value in found:
        if value is not None:
            by_member += first.length()
            by_set += value.length()
    return by_member // 2 > by_set


def subtract_integers(found: list[Set | None]) -> bytes | None:
    """subtract() as an intset; None unless all are intsets of comparable length."""
    first = found[0]
    if first is None:
        return intset.EMPTY
    for value in found:
        if value is not None and (not value.is_intset or value.length() > _SEARCH_RATIO * first.length()):
            return None
    others = unite_integers(found[1:]) if len(found) != 2 or found[1] is None else found[1].data
    assert others is not None
    return merge_integers(INTEGERS_ONLY_LEFT, first.data, others, 0)


def subtract(found: list[Set | None]) -> list[bytes]:
    """The members of the first set that no other has."""
    first = found[0]
    if first is None:
        return []
    if subtracts_whole_sets(found, first):
        others: set[bytes] = set()
        for value in found[1:]:
            if value is not None:
                others.update(value.members())
        return [member for member in first.members() if member not in others]
    table = shown_table(first)
    second = shown_table(found[1]) if len(found) > 1 else None
    start: i64 = 1
    if table is not None and second is not None:
        members = keys_by_presence(table, second, False, table.count)
        start = 2
    else:
        members = first.members()
    for value in found[start:]:
        if value is not None:
            members = filtered(members, value, False)
    return members


# -- counting ---------------------------------------------------------------------------------------------


def count_union(found: list[Set | None], limit: i64) -> i64:
    """The size of the union, or `limit` if that is less. The largest set is only searched, never read."""
    present = by_size([value for value in found if value is not None])
    if not present:
        return 0
    largest = present[-1]
    size: i64 = largest.live_length()
    if size >= limit:
        return limit
    integers = unite_integers(found)
    if integers is not None:
        return min(intset.count(integers), limit)
    present.pop()
    wanted: i64 = limit - size
    others: set[bytes] = set()
    for value in present:
        others.update(filtered(value.members(), largest, False))
        if i64(len(others)) >= wanted:
            return limit
    return size + i64(len(others))


def count_difference(found: list[Set | None], limit: i64) -> i64:
    """The size of subtract(), or `limit` if that is less."""
    first = found[0]
    if first is None:
        return 0
    others = [value for value in found[1:] if value is not None]
    size: i64 = first.live_length()
    if size - i64(sum([int(value.length()) for value in others])) >= limit or not others:
        return min(size, limit)
    table = shown_table(first)
    if table is None or limit >= size:
        integers = subtract_integers(found)
        return min(i64(len(subtract(found))) if integers is None else intset.count(integers), limit)
    count: i64 = 0
    bucket: i64 = 0
    while count < limit and bucket < table.bucket_count():
        members: list[bytes] = []
        keys_in(table, bucket, members)
        for other in others:
            members = filtered(members, other, False)
        count += len(members)
        bucket += 1
    return min(count, limit)
