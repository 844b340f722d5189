"""Finds data that a replica could not load."""

from typing import Final

from gossamer.datatypes.module_values import ModuleValue
from gossamer.datatypes.streams import Stream
from gossamer.datatypes.value import Value
from gossamer.keyspace.walker import Walker
from gossamer.persistence.rdb_content import SnapshotContent
from gossamer.rdb.format import VERSION_WITH_ARRAYS, VERSION_WITH_FIELD_EXPIRY, VERSION_WITH_IDEMPOTENCE
from gossamer.rdb.input import Input
from gossamer.rdb.types.modules import module_type_name
from gossamer.rdb.types.streams import has_history, is_ambiguous_stream
from gossamer.replication.requirements import (
    BACK_LENGTHS,
    FIELD_EXPIRY,
    MEMBER_EXPIRY,
    MODULE_TYPES,
    PROTECTION,
    REDIS_7,
    rdb_version,
)

DATA_REQUIREMENTS: Final = [
    REDIS_7,
    FIELD_EXPIRY,
    MEMBER_EXPIRY,
    rdb_version(VERSION_WITH_IDEMPOTENCE),
    rdb_version(VERSION_WITH_ARRAYS),
    BACK_LENGTHS,
    PROTECTION,
    *MODULE_TYPES.values(),
]


def first_required(content: SnapshotContent, missing: list[bytes]) -> bytes:
    """One of the requirements in `missing` that the data set has; empty if there is none. May walk all keys.

    A requirement names a command or an RDB version that a replica must support (requirements.py).
    """
    required = required_by_totals(content, missing)
    if required or not depends_on_values(missing):
        return required
    for database in content.keyspace.databases:
        walker = Walker(database)
        walker.needs_all_values = False
        while walker.next():
            if walker.value is not None:
                required = required_by_value(walker.value, missing)
                if required:
                    return required
    return b""


def required_by_totals(content: SnapshotContent, missing: list[bytes]) -> bytes:
    """The part of first_required() that needs no look at each value."""
    if not missing:
        return b""
    keyspace = content.keyspace
    if MEMBER_EXPIRY in missing and keyspace.expiring_sets() > 0:
        return MEMBER_EXPIRY
    if FIELD_EXPIRY in missing and any([db.timed_hashes.count() > 0 for db in keyspace.databases]):
        return FIELD_EXPIRY
    if PROTECTION in missing and keyspace.protected_keys() > 0:
        return PROTECTION
    if keyspace.state.may_need_newer_rdb:
        version = rdb_version(content.version_for_values(VERSION_WITH_FIELD_EXPIRY))
        if version in missing:
            return version
    if REDIS_7 in missing and content.functions:
        return REDIS_7
    modules = keyspace.modules
    names = [aux_type.name for aux_type in modules.aux()]
    for name in names + [module_type_name(Input(record).unsigned()) for record in modules.opaque_aux]:
        if name in MODULE_TYPES and MODULE_TYPES[name] in missing:
            return MODULE_TYPES[name]
    return b""


def depends_on_values(missing: list[bytes]) -> bool:
    return any([each in missing for each in [REDIS_7, BACK_LENGTHS, *MODULE_TYPES.values()]])


def required_by_value(value: Value, missing: list[bytes]) -> bytes:
    if isinstance(value, Stream):
        if REDIS_7 in missing and has_history(value):
            return REDIS_7
        if BACK_LENGTHS in missing and is_ambiguous_stream(value):
            return BACK_LENGTHS
    elif isinstance(value, ModuleValue):
        required = MODULE_TYPES.get(value.type_name(), b"")
        if required in missing:
            return required
    return b""
