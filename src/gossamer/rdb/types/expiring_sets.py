"""Sets whose members expire, since version 17. Times are Unix milliseconds.

SET_LISTPACK_EX   earliest i64 | one string: a listpack of member, time (0: never)
SET_METADATA      earliest i64 | count | ( ttl | member ) ...     ttl: 0 never, or time - earliest + 1
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.limits import Limits
from gossamer.datatypes import listpack
from gossamer.datatypes.sets import Set
from gossamer.datatypes.value import Value
from gossamer.rdb.format import TYPE_SET_LISTPACK_EX, TYPE_SET_METADATA
from gossamer.rdb.input import Input
from gossamer.rdb.packed.sanitize import checked_count
from gossamer.rdb.types.foreign import LOST_MEMBER_EXPIRY, ForeignValue

_TIME_LIMIT_MS: Final = 1 << 48


def is_expiring_set(value_type: i64) -> bool:
    return value_type == TYPE_SET_LISTPACK_EX or value_type == TYPE_SET_METADATA


@final
class ExpiringSet(ForeignValue):
    def __init__(self, limits: Limits) -> None:
        super().__init__()
        self.limits: Limits = limits
        self.times: dict[bytes, int] = {}  # by member; 0: never

    def type_name(self) -> bytes:
        return b"set"

    def length(self) -> i64:
        return len(self.times)

    def problem(self, now_ms: i64) -> str:
        expires = any([time != 0 and time > now_ms for time in self.times.values()])
        return "a set with expiring members" if expires else ""

    def loss(self) -> str:
        return LOST_MEMBER_EXPIRY

    def converted(self, now_ms: i64) -> bytes | Value | None:
        members = [member for member, time in self.times.items() if time == 0 or time > now_ms]
        return Set.from_members(members, self.limits) if members else None

    def add(self, source: Input, member: bytes, time_ms: int) -> None:
        if not 0 <= time_ms < _TIME_LIMIT_MS:
            raise source.fail("Set has a time that is out of range")
        if member in self.times:
            raise source.fail("Set has a member twice")
        self.times[member] = time_ms


def read_expiring_set(source: Input, value_type: i64, limits: Limits) -> ExpiringSet:
    value = ExpiringSet(limits)
    earliest = source.uint64()
    if value_type == TYPE_SET_METADATA:
        count = source.count(2)
        while len(value.times) < count:
            ttl = source.unsigned()
            value.add(source, source.string(), earliest + ttl - 1 if ttl else 0)
        return value
    offset = source.offset()
    packed = source.listpack()
    if checked_count(packed, offset) & 1:
        raise source.fail_at("Set has a member without a time", offset)
    position: i64 = listpack.first(packed)
    while position >= 0:
        member = listpack.element_at(packed, position)
        position = listpack.next_position(packed, position)
        if not listpack.is_integer_at(packed, position):
            raise source.fail_at("Set has a time that is no number", offset)
        value.add(source, member, int(listpack.integer_at(packed, position)))
        position = listpack.next_position(packed, position)
    return value


def skip_expiring_set(source: Input, value_type: i64) -> None:
    source.int64()
    count: i64 = source.count(2) if value_type == TYPE_SET_METADATA else 1
    while count > 0:
        if value_type == TYPE_SET_METADATA:
            source.unsigned()
        source.skip_string()
        count -= 1
