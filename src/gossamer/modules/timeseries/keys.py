"""Finding the series at a key."""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.modules.api import Database, ModuleValue, Session, Value, is_live, lookup, stored
from gossamer.modules.timeseries.declarations import SERIES
from gossamer.modules.timeseries.series import Series
from gossamer.resp.errors import WRONGTYPE

OTHER_TYPE: Final = b"ERR " + WRONGTYPE


def failure(text: bytes) -> CommandError:
    return CommandError(b"ERR TSDB: " + text)


def as_series(value: bytes | Value | None) -> Series | None:
    if isinstance(value, ModuleValue) and isinstance(value.content, Series):
        return value.content
    return None


def stored_series(db: Database, key: bytes) -> ModuleValue | None:
    """The value at a key if it is a series, even an expired one."""
    value = stored(db, key)
    return value if isinstance(value, ModuleValue) and value.data_type is SERIES else None


def peek(db: Database, key: bytes) -> Series | None:
    """The series at a key that the command does not name, without side effects. It may be a copy."""
    return as_series(db.found_value(key)) if is_live(db, key) else None


def required(session: Session, key: bytes, for_write: bool) -> ModuleValue:
    value = lookup(session, key, SERIES, for_write, OTHER_TYPE)
    if value is None:
        raise failure(b"the key does not exist")
    return value
