"""Selects, groups and measures lists of entries, so that the tools run no interpreted code for each key.

An entry is a key with its value still RDB-encoded (entries.py). Every function keeps the order of the entries.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import key_slot
from gossamer.base.glob import match
from gossamer.base.intrinsics import same_bytes
from gossamer.base.limits import Limits
from gossamer.rdb.analysis.measure import KeyStatsVisitor, Measurer
from gossamer.rdb.format import TYPE_BITMAP, TYPE_HASH_2
from gossamer.rdb.input import Input
from gossamer.rdb.reader import KeyAttributes
from gossamer.rdb.transfer.entries import Entry

KEY_OVERHEAD_BYTES: Final = 200


def keys_of(entries: list[Entry]) -> list[bytes]:
    return [entry.key for entry in entries]


def large_names(entries: list[Entry], least_bytes: i64) -> list[tuple[int, bytes]]:
    """The database and the key of each entry whose value has at least that size."""
    return [(int(entry.db_index), entry.key) for entry in entries if i64(len(entry.value)) >= least_bytes]


def of_types(entries: list[Entry], value_types: list[int]) -> list[Entry]:
    found: list[Entry] = []
    for entry in entries:
        for value_type in value_types:
            if entry.value_type == i64(value_type):
                found.append(entry)
    return found


def batches_of(entries: list[Entry], limit_keys: i64, limit_bytes: i64) -> list[list[Entry]]:
    """Split entries into batches of one database each. A batch ends with the entry that reaches a limit."""
    batches: list[list[Entry]] = []
    start: i64 = 0
    end: i64 = 0
    size: i64 = 0
    db_index: i64 = -1
    for entry in entries:
        if end > start and (entry.db_index != db_index or end - start >= limit_keys or size >= limit_bytes):
            batches.append(entries[start:end])
            start = end
            size = 0
        db_index = entry.db_index
        size += i64(len(entry.key)) + i64(len(entry.value))
        end += 1
    if end > start:
        batches.append(entries if start == 0 else entries[start:end])
    return batches


@final
class KeySelection:
    """Selects the keys of database `db_index` (-1: any) that match one of the glob patterns (none: every key).

    It never covers `excluded_key`, nor a key that begins with one of `excluded_prefixes`.
    Unless `slot_marks` is empty, it has a byte for each hash slot, which is zero if the slot is left out.
    """

    def __init__(
        self,
        patterns: list[bytes],
        db_index: int,
        excluded_key: bytes,
        excluded_prefixes: list[bytes],
        slot_marks: bytes = b"",
    ) -> None:
        self.patterns: list[bytes] = patterns
        self.db_index: int = db_index
        self.excluded_key: bytes = excluded_key
        self.excluded_prefixes: list[bytes] = excluded_prefixes
        self.slot_marks: bytes = slot_marks

    def covers(self, db_index: int, key: bytes) -> bool:
        if (self.db_index != -1 and self.db_index != db_index) or key == self.excluded_key:
            return False
        for prefix in self.excluded_prefixes:
            size: i64 = len(prefix)
            if i64(len(key)) >= size and same_bytes(key, 0, prefix, 0, size):
                return False
        if len(self.slot_marks) > 0 and self.slot_marks[key_slot(key)] == 0:
            return False
        for pattern in self.patterns:
            if match(pattern, key, False):
                return True
        return not self.patterns

    def covered(self, entries: list[Entry]) -> list[Entry]:
        return [entry for entry in entries if self.covers(entry.db_index, entry.key)]

    def covered_keys(self, db_index: int, keys: list[bytes]) -> list[bytes]:
        return [key for key in keys if self.covers(db_index, key)]


def split_by_slots(entries: list[Entry], marks: bytes) -> tuple[list[Entry], list[Entry]]:
    """The entries whose slot has a zero byte in `marks`, and the others."""
    unmarked: list[Entry] = []
    marked: list[Entry] = []
    for entry in entries:
        if marks[key_slot(entry.key)] == 0:
            unmarked.append(entry)
        else:
            marked.append(entry)
    return unmarked, marked


def count_by_slot(entries: list[Entry], keys: list[int], persistent: list[int]) -> None:
    """Add each entry to its slot's count in `keys`, and in `persistent` too if it has no TTL."""
    for entry in entries:
        slot: i64 = key_slot(entry.key)
        keys[slot] = keys[slot] + 1
        if entry.expire_at_ms < 0:
            persistent[slot] = persistent[slot] + 1


def entries_by_node(entries: list[Entry], nodes: list[int], count: i64) -> list[list[Entry]]:
    """The entries of each of `count` nodes. `nodes` maps each slot to the index of its node."""
    groups: list[list[Entry]] = [[] for _ in range(count)]
    for entry in entries:
        groups[nodes[key_slot(entry.key)]].append(entry)
    return groups


def keys_by_node(keys: list[bytes], nodes: list[int], count: i64) -> list[list[bytes]]:
    groups: list[list[bytes]] = [[] for _ in range(count)]
    for key in keys:
        groups[nodes[key_slot(key)]].append(key)
    return groups


def is_long_bitmap(entry: Entry) -> bool:
    """Whether a value is a compressed bitmap that is too long to become a string."""
    return entry.value_type == TYPE_BITMAP and Input(entry.value).length() > Limits().proto_max_bulk_len_bytes


def memory_needed(entries: list[Entry]) -> int:
    """Estimate the memory that keys need in a server, including their requests in its input buffer."""
    attributes = KeyAttributes()
    measurer = Measurer(KeyStatsVisitor(), False, False)
    total = 0
    for entry in entries:
        attributes.value_type = entry.value_type
        measurer.is_valkey_file = entry.value_type == TYPE_HASH_2
        measurer.handle_value(Input(entry.value), entry.key, attributes)
        if entry.value_type == TYPE_BITMAP and not is_long_bitmap(entry):
            total += 2 * int(measurer.stats.elements)  # as a string
        else:
            total += int(measurer.stats.memory_bytes) + len(entry.value)
    return total + KEY_OVERHEAD_BYTES * len(entries)
