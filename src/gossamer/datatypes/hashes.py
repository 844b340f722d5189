"""Hashes: fields with values.

Owns the forms and the switches between them; knows no keys and no clients.

    packed   one listpack: field, value, field, value ... in insertion order
    compact  the same listpack, for a few fields that Redis would keep in a hash table; reported as `hashtable`
    large    a PackedTable from field to value, and to the expire time of a field that has one

A hash leaves the packed form permanently with the first field or value above `hash-max-listpack-value` bytes,
with more than `hash-max-listpack-entries` fields, or with the first field that expires.

Invariants: exactly one form holds the fields; every field occurs once. A field that has expired still counts
(`length`, `items` ...) until it is removed. If it cannot be removed yet, as on a replica, it is "hidden": absent
for `get`, `contains`, `set`, `remove`, `expire_time`, `live_length` and `visible`.
"""

from typing import Any, Final, final

from librt.strings import BytesWriter
from librt.vecs import append, vec
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import prefetch_object, write_span
from gossamer.base.limits import Limits
from gossamer.base.rng import Random64
from gossamer.datatypes import listpack
from gossamer.datatypes.field_expiry import live_items
from gossamer.datatypes.packed_table import (
    TABLE_BYTES,
    PackedTable,
    all_items,
    all_keys,
    find_random,
    prefetch_bucket,
)
from gossamer.datatypes.timed_values import TimedValue
from gossamer.datatypes.value import (
    BYTES_OVERHEAD,
    KIND_HASH_COMPACT,
    KIND_HASH_LISTPACK,
    KIND_OBJECT,
    OBJECT_BYTES,
    all_fit_compact,
    fits_compact,
    has_few_left,
)

__all__: Final = ["Hash"]

# The listpack of a hash never passes this size, whatever the thresholds say (Redis: 1 GiB).
MAX_LISTPACK_BYTES: Final = 1 << 30


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class Hash(TimedValue):
    """The value behind a hash key."""

    def __init__(self, limits: Limits) -> None:
        super().__init__()
        self.limits: Limits = limits
        self.pairs: bytes = listpack.EMPTY  # while packed
        self.compact: bool = False
        self.located: bytes | None = None  # the field found last in `pairs`, and where
        self.located_at: i64 = 0

    @staticmethod
    def from_packed(packed: bytes, limits: Limits) -> Hash:
        """A hash over a valid listpack, which comes from the database, an RDB file or a DUMP payload."""
        value = Hash(limits)
        value.pairs = packed
        return value

    @staticmethod
    def from_pairs(flat: list[bytes], limits: Limits) -> Hash:
        """A hash of field, value, field, value ...; a field that is given twice counts once."""
        value = Hash(limits)
        size: i64 = len(flat)
        packs = value.fits_packed(flat)
        few: bool = size >> 1 <= limits.hash_max_listpack_entries
        if (packs or (few and all_fit_compact(size >> 1, flat))) and len(set(flat[::2])) == size >> 1:
            value.compact = not packs
            value.pairs = listpack.encode(flat)
            return value
        index: i64 = 0
        while index < size:
            value.set(flat[index], flat[index + 1])
            index += 2
        return value

    # -- the Value interface ------------------------------------------------------------------------------

    def type_name(self) -> bytes:
        return b"hash"

    def encoding(self) -> bytes:
        return b"listpack" if self.table is None and not self.compact else b"hashtable"

    def length(self) -> i64:
        """Number of fields."""
        table = self.table
        if table is None:
            return listpack.count(self.pairs) >> 1
        return table.count

    def packed(self) -> bytes | None:
        return self.pairs if self.table is None else None

    def packed_kind(self) -> i64:
        if self.table is not None:
            return KIND_OBJECT
        return KIND_HASH_COMPACT if self.compact else KIND_HASH_LISTPACK

    def memory_bytes(self) -> i64:
        table = self.table
        if table is None:
            return OBJECT_BYTES + BYTES_OVERHEAD + len(self.pairs)
        return 2 * OBJECT_BYTES + table.bytes_used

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

    def copy(self) -> Hash:
        """An independent hash with the same fields."""
        table = self.table
        value = Hash.from_packed(self.pairs, self.limits)
        if table is None:
            value.compact = self.compact
        else:
            value.table = table.copy()
        return value

    # -- fields -------------------------------------------------------------------------------------------

    def locate(self, field: bytes) -> i64:
        """The position of a field in `pairs`, or -1. The result is cached for a set() that follows."""
        if field is not self.located:
            self.located_at = listpack.find(self.pairs, listpack.first(self.pairs), field, 1)
            self.located = field if self.located_at >= 0 else None
        return self.located_at

    def overwrite_position(self, field: bytes, value: bytes) -> i64:
        """The position of a field's value in `pairs` if `value` can overwrite it in place; else -1."""
        position = self.locate(field)
        if position < 0 or self.needs_compact(field, value) or self.is_over_limit(self.length()):
            return -1
        position += listpack.entry_bytes(self.pairs, position)
        return (
            position
            if listpack.entry_bytes(self.pairs, position) == listpack.encoded_size(value)
            else i64(-1)
        )

    def get(self, field: bytes) -> bytes | None:
        """The value of a field."""
        table = self.table
        if table is not None:
            if self.hidden_before_ms != 0 and self.hides(field):
                return None
            return table.get(field)
        pairs = self.pairs
        position = self.locate(field)
        if position < 0:
            return None
        return listpack.element_at(pairs, position + listpack.entry_bytes(pairs, position))

    def contains(self, field: bytes) -> bool:
        table = self.table
        if table is not None:
            return table.find(field) and (self.hidden_before_ms == 0 or not self.hides(field))
        return listpack.find(self.pairs, listpack.first(self.pairs), field, 1) >= 0

    def set(self, field: bytes, value: bytes) -> bool:
        """Set the value of a field, without an expire time; True when the field is new."""
        table = self.table
        if table is None:
            limits = self.limits
            pairs = self.pairs
            if self.needs_compact(field, value):
                self.compact = True
            count: i64 = listpack.count(pairs) >> 1
            if self.has_room(count, len(pairs) + len(field) + len(value)):
                position = self.locate(field)
                if position >= 0:
                    position += listpack.entry_bytes(pairs, position)
                    if not listpack.equals_at(pairs, position, value):
                        self.pairs = listpack.replace_at(pairs, position, value)
                    return False
                if count < limits.hash_max_listpack_entries:
                    self.pairs = listpack.append_many(pairs, [field, value])
                    return True
            table = self.become_large()
        if table.expires_count != 0:
            is_new = not table.find(field)
            if not is_new:
                is_new = self.hides(field)
                table.set_found_expire(0)
            table.put(field, value)
            return is_new
        return table.put(field, value)

    def needs_compact(self, field: bytes, value: bytes) -> bool:
        """Whether this pair exceeds `hash-max-listpack-value` and so forces a change to the compact form."""
        longest: i64 = self.limits.hash_max_listpack_value
        return not self.compact and (len(field) > longest or len(value) > longest)

    def is_over_limit(self, count: i64) -> bool:
        """Whether `count` exceeds the limit of a listpack, as it can after loading or after the limit was lowered."""
        return count > self.limits.hash_max_listpack_entries

    def has_room(self, count: i64, size: i64) -> bool:
        """Whether a hash of `count` fields can remain a listpack if setting a pair grows it to `size` bytes."""
        if self.is_over_limit(count):
            return False
        return fits_compact(count + 1, size) if self.compact else size <= MAX_LISTPACK_BYTES

    def update_in_order(self, flat: list[bytes], index: i64) -> i64:
        """Update existing fields of a listpack from flat[index:] with one copy, as long as they come in stored order.

        Returns the index of the first pair not applied. It stops at a pair that would change the form of the hash.
        """
        pairs = self.pairs
        position = listpack.first(pairs)
        if self.table is not None or position < 0:
            return index
        count: i64 = listpack.count(pairs) >> 1
        out = BytesWriter()
        copied: i64 = 0
        while index < len(flat):
            field = flat[index]
            value = flat[index + 1]
            if self.needs_compact(field, value):
                break
            if not self.has_room(count, len(out) + len(pairs) - copied + len(field) + len(value)):
                break
            position = listpack.find(pairs, position, field, 1)
            if position < 0:
                break
            start: i64 = position + listpack.entry_bytes(pairs, position)
            position = start + listpack.entry_bytes(pairs, start)
            if not listpack.equals_at(pairs, start, value):
                write_span(out, pairs, copied, start)
                listpack.write_element(out, value)
                copied = position
            index += 2
        if copied > 0:
            write_span(out, pairs, copied, len(pairs) - 1)
            self.pairs = listpack.finish(out, 2 * count)
            self.located = None
        return index

    def remove(self, field: bytes) -> bool:
        """Remove a field; False when it is not there."""
        table = self.table
        if table is not None:
            if self.hidden_before_ms != 0 and self.hides(field):
                return False
            return table.remove(field)
        position = listpack.find(self.pairs, listpack.first(self.pairs), field, 1)
        if position < 0:
            return False
        self.located = None
        self.pairs = listpack.delete_at(self.pairs, position, 2)
        return True

    # -- fields that expire -------------------------------------------------------------------------------

    def set_keeping_time(self, field: bytes, value: bytes) -> bool:
        """As set(), but an expire time that the field has is kept."""
        table = self.table
        if table is not None and table.find(field) and not self.hides(field):
            table.put(field, value)
            return False
        return self.set(field, value)

    def visible(self) -> Hash:
        """A hash of the fields that are not hidden: this hash, or a copy without expire times."""
        table = self.table
        if table is None or self.hidden_before_ms == 0:
            return self
        value = Hash(self.limits)
        fill(value.become_large(), live_items(table, self.hidden_before_ms))
        return value

    # -- the whole hash -----------------------------------------------------------------------------------

    def items(self) -> list[bytes]:
        """field, value, field, value ..."""
        table = self.table
        return listpack.entries(self.pairs) if table is None else all_items(table)

    def fields(self) -> list[bytes]:
        table = self.table
        return listpack.entries(self.pairs)[::2] if table is None else all_keys(table)

    def values(self) -> list[bytes]:
        return self.items()[1::2]

    # -- random fields ------------------------------------------------------------------------------------

    def random_pair(self, rng: Random64, flat: list[bytes]) -> None:
        """Append a uniformly chosen field and its value; there must be one."""
        table = self.table
        if table is None:
            pairs = self.pairs
            position = listpack.seek(pairs, 2 * rng.below(listpack.count(pairs) >> 1))
            flat.append(listpack.element_at(pairs, position))
            flat.append(listpack.element_at(pairs, position + listpack.entry_bytes(pairs, position)))
            return
        find_random(table, rng)
        flat.append(table.found_key())
        flat.append(table.found_payload())

    def random_pairs(self, rng: Random64, count: i64) -> list[bytes]:
        """`count` fields with their values, drawn one by one: a field may come several times."""
        table = self.table
        flat: list[bytes] = []
        if table is None and count > 1:
            all_pairs = listpack.entries(self.pairs)
            fields: i64 = len(all_pairs) >> 1
            while count > 0:
                index: i64 = 2 * rng.below(fields)
                flat.append(all_pairs[index])
                flat.append(all_pairs[index + 1])
                count -= 1
            return flat
        while count > 0:
            self.random_pair(rng, flat)
            count -= 1
        return flat

    def distinct_random_pairs(self, rng: Random64, count: i64) -> list[bytes]:
        """`count` different fields (all of them, if they are fewer) with their values."""
        size: i64 = self.length()
        if count >= size:
            return self.items()
        flat: list[bytes] = []
        table = self.table
        if table is None:
            pairs = self.pairs
            positions = vec[i64](capacity=size)
            position: i64 = listpack.HEADER_BYTES
            for _ in range(size):
                positions = append(positions, position)
                position += listpack.entry_bytes(pairs, position)
                position += listpack.entry_bytes(pairs, position)
            for chosen in rng.distinct_below(size, count):
                position = positions[chosen]
                flat.append(listpack.element_at(pairs, position))
                flat.append(listpack.element_at(pairs, position + listpack.entry_bytes(pairs, position)))
            return flat
        if count * 3 > size:
            all_pairs = self.items()
            for index in rng.distinct_below(size, count):
                flat.append(all_pairs[2 * index])
                flat.append(all_pairs[2 * index + 1])
            return flat
        seen: set[bytes] = set()
        while len(seen) < count:
            find_random(table, rng)
            field = table.found_key()
            if field not in seen:
                seen.add(field)
                flat.append(field)
                flat.append(table.found_payload())
        return flat

    # -- converting between forms -------------------------------------------------------------------------

    def fits_packed(self, flat: list[bytes]) -> bool:
        """Whether fields and values, all together, are within the thresholds of the packed form."""
        limits = self.limits
        if len(flat) >> 1 > limits.hash_max_listpack_entries:
            return False
        total: i64 = 0
        for element in flat:
            size: i64 = len(element)
            if size > limits.hash_max_listpack_value:
                return False
            total += size
        return total <= MAX_LISTPACK_BYTES

    def expect(self, pairs: i64) -> None:
        """Convert to the large form ahead of a command with too many pairs, even if fields repeat (since 7.2)."""
        if (
            self.table is None
            and self.limits.compat.since_72
            and pairs > self.limits.hash_max_listpack_entries
        ):
            self.become_large()

    def apply_limits(self) -> None:
        """Become large if a loaded listpack has more fields than the thresholds allow here."""
        if self.table is None and self.is_over_limit(self.length()):
            self.become_large()

    def return_to_compact(self) -> bool:
        table = self.table
        if table is None or table.expires_count != 0:
            return False
        if not has_few_left(table.count, self.limits.hash_max_listpack_entries):
            return False
        self.pairs = listpack.encode(all_items(table))
        self.compact = True
        self.table = None
        return True

    def become_large(self) -> PackedTable:
        """Move everything into the large form."""
        table = PackedTable(0)
        fill(table, listpack.entries(self.pairs))
        self.pairs = listpack.EMPTY
        self.located = None
        self.table = table
        return table


def fill(table: PackedTable, flat: list[bytes]) -> None:
    """Put field, value, field, value ... into a table."""
    index: i64 = 0
    size: i64 = len(flat)
    while index < size:
        table.put(flat[index], flat[index + 1])
        index += 2
