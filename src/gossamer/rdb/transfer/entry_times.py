"""The expiry times of entries and of their fields. It reads no clock: callers pass the time.

An entry is a key with its value still RDB-encoded (entries.py). A function that decodes a damaged value raises
DamagedEntry.
"""

from typing import Final, final

from librt.strings import read_i64_le
from mypy_extensions import i64

from gossamer.base.errors import CorruptError
from gossamer.rdb.analysis.elements import ElementReader, ElementVisitor
from gossamer.rdb.format import (
    NO_EXPIRE,
    TYPE_HASH_2,
    TYPE_HASH_LISTPACK_EX,
    TYPE_HASH_METADATA,
    TYPE_SET_LISTPACK_EX,
    TYPE_SET_METADATA,
)
from gossamer.rdb.input import Input
from gossamer.rdb.reader import KeyAttributes
from gossamer.rdb.transfer.entries import Entry

_TIME_MAX_MS: Final = i64(0x7FFFFFFFFFFFFFFF)


class DamagedEntry(Exception):
    """The value of `key` cannot be decoded."""

    def __init__(self, key: bytes, reason: str) -> None:
        super().__init__(reason)
        self.key: bytes = key
        self.reason: str = reason


def has_field_expiry(value_type: i64) -> bool:
    return value_type >= TYPE_HASH_2 and (
        value_type == TYPE_HASH_2
        or value_type == TYPE_HASH_METADATA
        or value_type == TYPE_HASH_LISTPACK_EX
        or value_type == TYPE_SET_LISTPACK_EX
        or value_type == TYPE_SET_METADATA
    )


@final
class _FieldTimes(ElementVisitor):
    """The latest expiry time of a value's fields, and the earliest one after `after_ms`."""

    def __init__(self, after_ms: i64) -> None:
        self.after_ms: i64 = after_ms
        self.earliest_ms: i64 = _TIME_MAX_MS
        self.latest_ms: i64 = 0
        self.has_persistent: bool = False

    def element(self, value: bytes) -> None:
        self.has_persistent = True

    def expiring_member(self, value: bytes, expire_at_ms: i64) -> None:
        self.pair(value, value, expire_at_ms)

    def pair(self, name: bytes, value: bytes, expire_at_ms: i64) -> None:
        if expire_at_ms == 0:
            self.has_persistent = True
        if expire_at_ms > self.latest_ms:
            self.latest_ms = expire_at_ms
        if self.after_ms < expire_at_ms < self.earliest_ms:
            self.earliest_ms = expire_at_ms


def _field_times(entry: Entry, after_ms: i64) -> _FieldTimes:
    times = _FieldTimes(after_ms)
    attributes = KeyAttributes()
    attributes.value_type = entry.value_type
    reader = ElementReader(times)
    reader.is_valkey_file = entry.value_type == TYPE_HASH_2
    try:
        reader.handle_value(Input(entry.value), entry.key, attributes)
    except CorruptError as error:
        raise DamagedEntry(entry.key, error.reason) from None
    return times


def _may_have_expired_fields(entry: Entry, at_ms: i64) -> bool:
    """Whether a field may have expired by `at_ms`, without decoding the value.

    In Redis's formats, a hash begins with a lower bound of its fields' expiry times.
    """
    value_type = entry.value_type
    if (value_type == TYPE_HASH_METADATA or value_type == TYPE_HASH_LISTPACK_EX) and len(entry.value) >= 8:
        return read_i64_le(entry.value, 0) <= at_ms
    return has_field_expiry(value_type)


def ends_ms(entry: Entry) -> i64:
    """When a key disappears, by its own expiry time or that of its last field; -1: never."""
    if has_field_expiry(entry.value_type):
        times = _field_times(entry, 0)
        if not times.has_persistent and times.latest_ms > 0 and not 0 <= entry.expire_at_ms < times.latest_ms:
            return times.latest_ms
    return entry.expire_at_ms


def end_times_ms(entries: list[Entry]) -> list[int]:
    return [int(ends_ms(entry)) for entry in entries]


def has_expired(entry: Entry, at_ms: i64) -> bool:
    end_ms = ends_ms(entry) if _may_have_expired_fields(entry, at_ms) else entry.expire_at_ms
    return 0 <= end_ms <= at_ms


def has_field_expiring_after(entry: Entry, at_ms: i64) -> bool:
    return has_field_expiry(entry.value_type) and _field_times(entry, 0).latest_ms > at_ms


def with_fields_expiring(entries: list[Entry], after_ms: i64, until_ms: i64) -> list[Entry]:
    """The entries with a field that expires after `after_ms` and no later than `until_ms`."""
    return [
        entry
        for entry in entries
        if _may_have_expired_fields(entry, until_ms) and _field_times(entry, after_ms).earliest_ms <= until_ms
    ]


def persist(entries: list[Entry]) -> None:
    """Remove the expiry times of keys."""
    for entry in entries:
        entry.expire_at_ms = NO_EXPIRE


def shifted(entries: list[Entry], shift_ms: i64, at_ms: i64) -> list[Entry]:
    """Add `shift_ms` to the expiry times of keys, and return the entries that are still live at `at_ms`."""
    kept: list[Entry] = []
    for entry in entries:
        if entry.expire_at_ms >= 0:
            if shift_ms > 0 and entry.expire_at_ms > _TIME_MAX_MS - shift_ms:
                entry.expire_at_ms = _TIME_MAX_MS
            else:
                entry.expire_at_ms += shift_ms
            if entry.expire_at_ms <= at_ms:
                continue
        kept.append(entry)
    return kept
