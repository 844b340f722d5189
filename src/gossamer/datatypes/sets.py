"""Sets: distinct members without order.

Owns the forms and the switches between them; knows no keys and no clients.

    intset     only integers, ascending, up to `set-max-intset-entries`
    listpack   up to `set-max-listpack-entries` members of up to `set-max-listpack-value` bytes (since 7.2)
    compact    a listpack of a few members that Redis would keep in a hash table; it is reported as the large form
    large      a PackedTable whose payloads are empty; the only form in which members can expire

The first three forms are "packed": one `bytes`. A set that loses members goes from the large form to the compact one,
and to no other. A new set starts as an intset if its first member is an integer.

Invariants: exactly one form holds the members; every member occurs once. A hidden member (timed_values.py) is absent
for `contains`, `remove`, `members` and `draw_visible`. The other random draws must not be used if `may_hide()`, and a
hidden member must be removed before it is added again.
"""

from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import prefetch_object
from gossamer.base.limits import Limits
from gossamer.base.numbers import format_int, format_int_with, is_int64, parse_int64, to_int64
from gossamer.base.rng import Random64
from gossamer.datatypes import intset, listpack
from gossamer.datatypes.field_expiry import live_items
from gossamer.datatypes.packed_table import (
    TABLE_BYTES,
    PackedTable,
    all_keys,
    fill_empty,
    find_random,
    prefetch_bucket,
)
from gossamer.datatypes.timed_values import TimedValue
from gossamer.datatypes.value import (
    BYTES_OVERHEAD,
    KIND_OBJECT,
    KIND_SET_COMPACT,
    KIND_SET_INTSET,
    KIND_SET_LISTPACK,
    OBJECT_BYTES,
    fits_compact,
    has_few_left,
)

__all__: Final = ["Set"]

# A packed set never passes this size, whatever the thresholds say (Redis: 1 GiB).
MAX_LISTPACK_BYTES: Final = 1 << 30
MAX_INTSET_ENTRIES: Final = 1 << 30
# SPOP picks the members to keep, instead of those to remove, when those to keep are fewer by this factor.
MOVE_FACTOR: Final = 5
_FEW_SEEKS: Final = 16
_INTEGER_BYTES: Final = 20  # the longest text of an integer


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class Set(TimedValue):
    """The value behind a set key. A fresh one is an empty intset."""

    def __init__(self, limits: Limits) -> None:
        super().__init__()
        self.limits: Limits = limits
        self.data: bytes = intset.EMPTY  # intset or listpack, while packed
        self.is_intset: bool = True
        self.compact: bool = False

    @staticmethod
    def from_intset(packed: bytes, limits: Limits) -> Set:
        """A set over a valid intset."""
        value = Set(limits)
        value.data = packed
        return value

    @staticmethod
    def from_listpack(packed: bytes, limits: Limits) -> Set:
        """A set over a valid listpack of distinct members."""
        value = Set(limits)
        value.data = packed
        value.is_intset = False
        return value

    @staticmethod
    def from_members(members: list[bytes], limits: Limits) -> Set:
        """A set of members in any order; a member that is given twice counts once."""
        value = Set(limits)
        count: i64 = len(members)
        bound: i64 = limits.set_max_intset_entries
        if limits.compat.since_72 and bound < limits.set_max_listpack_entries:
            bound = limits.set_max_listpack_entries
        if count > bound:
            value.become_large()
        elif value.fits_listpack(members) and len(set(members)) == count:
            value.data = listpack.encode(members)
            value.is_intset = False
            return value
        for member in members:
            value.add(member)
        return value

    @staticmethod
    def new_for(member: bytes, expected: i64, limits: Limits) -> Set:
        """An empty set, in the form that suits its first member and the number of members to come."""
        value = Set(limits)
        if not limits.compat.since_72:
            if not is_int64(member):
                value.become_compact()
        elif expected <= limits.set_max_intset_entries and is_int64(member):
            pass
        elif expected <= limits.set_max_listpack_entries:
            value.data = listpack.EMPTY
            value.is_intset = False
        else:
            value.become_large()
        return value

    # -- the Value interface ------------------------------------------------------------------------------

    def type_name(self) -> bytes:
        return b"set"

    def encoding(self) -> bytes:
        if self.table is not None or self.compact:
            return b"hashtable"
        return b"intset" if self.is_intset else b"listpack"

    def length(self) -> i64:
        """Number of members."""
        table = self.table
        if table is not None:
            return table.count
        return intset.count(self.data) if self.is_intset else listpack.count(self.data)

    def packed(self) -> bytes | None:
        return self.data if self.table is None else None

    def packed_kind(self) -> i64:
        if self.table is not None:
            return KIND_OBJECT
        if self.compact:
            return KIND_SET_COMPACT
        return KIND_SET_INTSET if self.is_intset else KIND_SET_LISTPACK

    def memory_bytes(self) -> i64:
        table = self.table
        if table is None:
            return OBJECT_BYTES + BYTES_OVERHEAD + len(self.data)
        return OBJECT_BYTES + table.bytes_used

    def prefetch(self, step: i64, argv: list[bytes]) -> None:
        if step == 0:
            prefetch_object(self.table, TABLE_BYTES)
        elif len(argv) > 2:
            prefetch_bucket(self.table, step, argv[2])

    def add_blocks(self, lists: list[list[Any]]) -> None:
        if self.table is not None:
            self.table.add_blocks(lists)

    def detach_lists(self, lists: list[list[Any]]) -> None:
        if self.table is not None:
            self.table.detach_lists(lists)

    def copy(self) -> Set:
        """An independent set with the same members."""
        table = self.table
        if table is None:
            value = Set.from_intset(self.data, self.limits)
            value.is_intset = self.is_intset
            value.compact = self.compact
            return value
        value = Set(self.limits)
        value.become_large()
        value.table = table.copy()
        return value

    # -- members ------------------------------------------------------------------------------------------

    def contains(self, member: bytes) -> bool:
        table = self.table
        if table is not None:
            return table.find(member) and (self.hidden_before_ms == 0 or not self.hides(member))
        data = self.data
        if self.is_intset:
            is_integer, number = parse_int64(member)
            return is_integer and intset.contains(data, number)
        return listpack.find(data, listpack.first(data), member, 0) >= 0

    def add(self, member: bytes) -> bool:
        """Add a member; False when it was there."""
        table = self.table
        if table is None:
            data = self.data
            if self.is_intset:
                is_integer, number = parse_int64(member)
                if is_integer:
                    grown = intset.add(data, number)
                    if grown is data:
                        return False
                    self.data = grown
                    if intset.count(grown) > self.intset_bound():
                        self.become_large()
                    return True
                if self.leave_intset(member):
                    self.data = listpack.append(self.data, member)
                    return True
            else:
                if listpack.find(data, listpack.first(data), member, 0) >= 0:
                    return False
                if len(member) > self.limits.set_max_listpack_value:
                    self.compact = True
                if self.has_room(listpack.count(data), len(data) + len(member)):
                    self.data = listpack.append(data, member)
                    return True
            table = self.table
            if table is None:
                table = self.become_large()
        if table.find(member):
            return False
        table.insert(member, 0, b"", 0)
        return True

    def add_distinct(self, members: list[bytes]) -> None:
        """Fill an empty packed set. The result is that of add() for each member, with less copying."""
        limits = self.limits
        size: i64 = len(members)
        if size > max(self.intset_bound(), limits.set_max_listpack_entries):
            self.fill_large(members)
            return
        index: i64 = 0
        if self.is_intset:
            while index < size and is_int64(members[index]):
                index += 1
            if index > self.intset_bound():
                self.fill_large(members)
                return
            self.data = intset.encode(sorted([to_int64(member) for member in members[:index]]))
        while index < size and self.is_intset:
            self.add(members[index])
            index += 1
        rest = members[index:]
        if self.table is None and rest and size <= limits.set_max_listpack_entries:
            longest: i64 = 0
            for member in rest:
                longest = max(longest, i64(len(member)))
            fits: bool = longest <= limits.set_max_listpack_value and not self.compact
            if fits and len(self.data) + size * (longest + _INTEGER_BYTES) <= MAX_LISTPACK_BYTES:
                self.data = listpack.append_many(self.data, rest)
                return
        if size > limits.set_max_listpack_entries and rest:
            self.fill_large(members)
            return
        for member in rest:
            self.add(member)

    def remove(self, member: bytes) -> bool:
        """Remove a member; False when it is not there."""
        table = self.table
        if table is not None:
            return (self.hidden_before_ms == 0 or not self.hides(member)) and table.remove(member)
        data = self.data
        if self.is_intset:
            if not is_int64(member):
                return False
            self.data = intset.remove(data, to_int64(member))
            return self.data is not data
        position = listpack.find(data, listpack.first(data), member, 0)
        if position < 0:
            return False
        self.data = listpack.delete_at(data, position, 1)
        return True

    def members(self) -> list[bytes]:
        """All members that are not hidden; those of an intset ascend."""
        table = self.table
        if table is not None:
            return live_items(table, self.hidden_before_ms)[::2] if self.may_hide() else all_keys(table)
        if not self.is_intset:
            return listpack.entries(self.data)
        data = self.data
        members: list[bytes] = []
        scratch = BytesWriter()
        count: i64 = intset.count(data)
        index: i64 = 0
        while index < count:
            members.append(format_int_with(scratch, intset.get(data, index)))
            index += 1
        return members

    # -- random members -----------------------------------------------------------------------------------

    def random_member(self, rng: Random64) -> bytes:
        """A uniformly chosen member; there must be one."""
        table = self.table
        if table is not None:
            find_random(table, rng)
            return table.found_key()
        return self.packed_member(rng.below(self.length()))

    def packed_member(self, index: i64) -> bytes:
        data = self.data
        if self.is_intset:
            return format_int(intset.get(data, index))
        return listpack.element_at(data, listpack.seek(data, index))

    def is_slow_to_seek(self, count: i64) -> bool:
        """Whether the set is a listpack for which decoding all members is faster than `count` seeks."""
        return self.table is None and not self.is_intset and count > _FEW_SEEKS

    def pop(self, rng: Random64) -> bytes:
        """Remove a uniformly chosen member; there must be one."""
        table = self.table
        if table is not None:
            find_random(table, rng)
            member = table.found_key()
            table.remove_found()
            return member
        data = self.data
        if self.is_intset:
            index = rng.below(intset.count(data))
            self.data = intset.remove_index(data, index)
            return format_int(intset.get(data, index))
        position = listpack.seek(data, rng.below(listpack.count(data)))
        self.data = listpack.delete_at(data, position, 1)
        return listpack.element_at(data, position)

    def random_members(self, rng: Random64, count: i64) -> list[bytes]:
        """`count` members, drawn one by one: a member may come several times."""
        drawn: list[bytes] = []
        if self.is_slow_to_seek(count):
            members = self.members()
            size: i64 = len(members)
            while count > 0:
                drawn.append(members[rng.below(size)])
                count -= 1
            return drawn
        while count > 0:
            drawn.append(self.random_member(rng))
            count -= 1
        return drawn

    def distinct_random_members(self, rng: Random64, count: i64) -> list[bytes]:
        """`count` different members (all of them, if they are fewer)."""
        size: i64 = self.length()
        if count >= size:
            return self.members()
        drawn: list[bytes] = []
        table = self.table
        if table is None and not self.is_slow_to_seek(count):
            return [self.packed_member(index) for index in rng.distinct_below(size, count)]
        if table is None or count * 3 > size:
            members = self.members()
            for index in rng.distinct_below(size, count):
                drawn.append(members[index])
            return drawn
        seen: set[bytes] = set()
        while len(seen) < count:
            find_random(table, rng)
            member = table.found_key()
            if member not in seen:
                seen.add(member)
                drawn.append(member)
        return drawn

    def draw_visible(self, rng: Random64, count: i64, distinct: bool) -> list[bytes]:
        """`count` random members that are not hidden; fewer if there are none, or not enough distinct ones."""
        flat = self.sample_visible(rng, count, distinct) if count < self.length() else None
        if flat is not None:
            return flat[::2]
        members = self.members()
        size: i64 = len(members)
        if size == 0 or (distinct and count >= size):
            return members
        if distinct:
            return [members[index] for index in rng.distinct_below(size, count)]
        return [members[rng.below(size)] for _ in range(count)]

    def pop_random(self, rng: Random64, count: i64) -> list[bytes]:
        """Remove `count` uniformly chosen members; the set must have more.

        If few remain, those are chosen instead and the set is rebuilt from them, possibly in a smaller form.
        """
        taken: list[bytes] = []
        size: i64 = self.length()
        remaining: i64 = size - count
        is_large: bool = self.table is not None or self.compact
        if self.expiring() > 0 or ((is_large or count <= _FEW_SEEKS) and remaining * MOVE_FACTOR > count):
            while count > 0:
                taken.append(self.pop(rng))
                count -= 1
            return taken
        members = self.members()
        if is_large:
            kept = rng.distinct_below(size, remaining)
            self.become_empty(members[kept[0]])
            for index in kept:
                self.add(members[index])
            staying = set(kept)
            return [members[index] for index in range(len(members)) if index not in staying]
        drawn = rng.distinct_below(size, count)
        taken = [members[index] for index in drawn]
        leaving = set(drawn)
        rest = [members[index] for index in range(len(members)) if index not in leaving]
        if self.is_intset:
            self.data = intset.encode([to_int64(member) for member in rest])
        else:
            self.data = listpack.encode(rest)
        return taken

    def become_empty(self, first: bytes) -> None:
        """Reset a large set to an empty small one, in the form that suits its first member."""
        self.table = None
        self.compact = False
        if self.limits.compat.since_72:
            self.data = listpack.EMPTY
            self.is_intset = False
        else:
            self.data = intset.EMPTY
            self.is_intset = True
            if not is_int64(first):
                self.become_compact()

    # -- converting between forms -------------------------------------------------------------------------

    def intset_bound(self) -> i64:
        bound: i64 = self.limits.set_max_intset_entries
        return bound if bound < MAX_INTSET_ENTRIES else i64(MAX_INTSET_ENTRIES)

    def has_room(self, count: i64, size: i64) -> bool:
        """Whether a listpack of `count` members may take one more, which grows it to `size` bytes."""
        if count >= self.limits.set_max_listpack_entries:
            return False
        return fits_compact(count + 1, size) if self.compact else size <= MAX_LISTPACK_BYTES

    def become_compact(self) -> None:
        """Convert an empty set to the compact form."""
        self.data = listpack.EMPTY
        self.is_intset = False
        self.compact = True

    def return_to_compact(self) -> bool:
        table = self.table
        if table is None or table.expires_count != 0:
            return False
        if not has_few_left(table.count, self.limits.set_max_listpack_entries):
            return False
        self.data = listpack.encode(all_keys(table))
        self.compact = True
        self.table = None
        return True

    def fits_listpack(self, members: list[bytes]) -> bool:
        """Whether these members, some of them not integers, are within the thresholds of a listpack."""
        limits = self.limits
        if not limits.compat.since_72 or len(members) > limits.set_max_listpack_entries:
            return False
        total: i64 = 0
        only_integers = True
        for member in members:
            size: i64 = len(member)
            if size > limits.set_max_listpack_value:
                return False
            total += size
            if only_integers and not is_int64(member):
                only_integers = False
        return total <= MAX_LISTPACK_BYTES and not only_integers

    def leave_intset(self, member: bytes) -> bool:
        """Convert the intset so that it can take a non-integer member; True if it became a listpack."""
        data = self.data
        limits = self.limits
        count: i64 = intset.count(data)
        size: i64 = len(member)
        longest: i64 = size
        if count > 0:
            lowest: i64 = len(format_int(intset.get(data, 0)))
            highest: i64 = len(format_int(intset.get(data, count - 1)))
            longest = max(size, max(lowest, highest))
        self.compact = not limits.compat.since_72 or longest > limits.set_max_listpack_value
        if not self.has_room(count, count * _INTEGER_BYTES + size):
            self.become_large()
            return False
        self.data = listpack.encode(self.members())
        self.is_intset = False
        return True

    def expect(self, count: i64) -> None:
        """Convert to the large form ahead of a command with too many members, even if they repeat (since 7.2)."""
        limits = self.limits
        if self.table is not None or not limits.compat.since_72:
            return
        bound: i64 = limits.set_max_intset_entries if self.is_intset else limits.set_max_listpack_entries
        if count > bound:
            self.become_large()

    def apply_limits(self) -> None:
        """Become large if loaded bytes are beyond this server's thresholds."""
        if self.table is not None:
            return
        bound: i64 = self.intset_bound()
        if not self.is_intset:
            bound = self.limits.set_max_listpack_entries if self.limits.compat.since_72 else i64(-1)
        if self.length() > bound:
            self.become_large()

    def become_large(self) -> PackedTable:
        """Move everything into the large form."""
        return self.fill_large(self.members())

    def fill_large(self, members: list[bytes]) -> PackedTable:
        """Switch to the large form, replacing the content with these members."""
        table = PackedTable(0)
        if members and not fill_empty(table, members, b""):
            table = PackedTable(0)  # a listpack that RESTORE did not check deeply has a member twice
            for member in members:
                table.put(member, b"")
        self.data = intset.EMPTY
        self.is_intset = False
        self.table = table
        return table
