"""What a server reports about its data: key counts, function libraries, search indexes.

Invariant: an error reply is never mistaken for "there are none".
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, pairs, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.inquiries import ServerInfo, info_of, info_reply
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info, release_of
from gossamer.ops.data.dataset import DataError
from gossamer.rdb.format import (
    VERSION_LAST,
    VERSION_VALKEY,
    VERSION_WITH_FIELD_EXPIRY,
    VERSION_WITH_MEMBER_EXPIRY,
    at_least,
)

# A field of INFO modules. 0: another node of the cluster takes no part in queries across shards. Absent: this one.
ACROSS_SHARDS: Final = "search_across_shards"
NEEDS_ALL_SLOTS: Final = (
    "in a cluster with Redis, Valkey or Gossamer 0.3 nodes, "
    "search (FT.*) works only in a shard that serves all slots"
)


def may_mix_databases(fields: Info) -> bool:
    """Whether a node is a replica that may hold keys in the wrong database.

    Valkey 9.1 passes the SELECT commands of an atomic slot import on to its replicas, and does not select its
    own database again afterwards.
    """
    is_cluster_replica = ReplicationStatus(fields).is_replica and fields.get("cluster_enabled") != "0"
    counts = fields.database_counts()
    return is_cluster_replica and "valkey_version" in fields and (counts is None or any(counts))


def expiring_hashes(fields: Info) -> int | None:
    """How many hashes have fields that expire; None if the server may have some, but does not count them."""
    if (databases := fields.database_counts("expires")) is not None:
        # A release without the count has no such hashes, or reports it only for the databases that have some.
        parts = [fields.parts(f"db{index}") for index in databases]
        counts = [each.number(what) for each in parts for what in ("subexpiry", "keys_with_volatile_items")]
        return sum(filter(None, counts))
    release = release_of(fields)
    predates_them = release < ([9] if "valkey_version" in fields else [7, 4])
    return 0 if release and predates_them and "gossamer_version" not in fields else None


def may_have_expiring_sets(fields: Info) -> bool:
    """Whether a server may have sets with expiring members. Redis 8.12 counts them together with the hashes."""
    if "gossamer_version" in fields:
        return "gossamer_expiring_sets" in fields
    return "valkey_version" not in fields and release_of(fields) >= [8, 11] and expiring_hashes(fields) != 0


def has_had_expiring_elements(fields: Info) -> bool:
    """Whether a server reports hash fields or set members that have a TTL, or have expired."""
    counts = expiring_hashes(fields), fields.number("expired_subkeys"), fields.number("expired_fields")
    return any(counts) or may_have_expiring_sets(fields)


def version_for_all_keys(version: int, fields: Info) -> int:
    """An RDB version that holds every key of a server, given that of one DUMP. Gossamer's differ from key to key."""
    if "gossamer_expiring_sets" in fields:
        return VERSION_WITH_MEMBER_EXPIRY
    if "gossamer_newer_data" in fields:
        return at_least(version, VERSION_LAST)
    if expiring_hashes(fields) or (expiring_hashes(fields) is None and release_of(fields)):
        return max(version, VERSION_VALKEY if "valkey_version" in fields else VERSION_WITH_FIELD_EXPIRY)
    return version


def may_have_protected_keys(fields: Info) -> bool:
    """Whether BLESS may protect keys from eviction. Without a count, that is so if the release has the command."""
    if (count := fields.number("blessed_keys")) is not None:
        return count > 0
    return not {"gossamer_version", "valkey_version"} & fields.keys() and release_of(fields) >= [8, 11]


def lasting_keys(fields: Info) -> int | None:
    """How many keys cannot expire."""
    keys, expiring, hashes = (
        fields.known_key_count(),
        fields.database_counts("expires"),
        expiring_hashes(fields),
    )
    return (
        None if keys is None or expiring is None or hashes is None else keys - sum(expiring.values()) - hashes
    )


def check_count(node: str, read: int, before: Info, after: Info) -> None:
    """Raise DataError if fewer keys were read than the node's INFO before and after can explain."""
    first, last = lasting_keys(before), lasting_keys(after)
    if first is None or last is None:
        return  # any key may have expired
    least = min(first, last)
    changes, saved, evicted = (
        after.growth_since(before, name)
        for name in ("rdb_changes_since_last_save", "rdb_last_save_time", "evicted_keys")
    )
    if saved == 0 and changes is not None and changes >= 0 and evicted is not None:
        least -= changes + evicted
    else:  # a save has reset the number of changes, or it is unknown
        least = least // 2 - 1
    if read < least:
        raise DataError(
            f"{node} reports {number_of(after.key_count(), 'key')}, but only {read} could be read"
        )


def is_unknown(error: Refused) -> bool:
    return b"unknown command" in error.error.message


def libraries_of(server: ServerInfo) -> list[bytes]:
    """The code of all function libraries. Raises Refused if there may be some that cannot be read."""
    try:
        listed = [pairs(each) for each in as_list(server.call("FUNCTION", "LIST", "WITHCODE"))]
        return [code for each in listed if isinstance(code := each.get("library_code"), bytes)]
    except Refused as error:
        release = release_of(info_of(server, "server"))
        may_have = not is_unknown(error) and not (release and release < [7])
        count = info_of(server, "memory").number("number_of_libraries")
        if count == 0 or (count is None and not may_have):
            return []
        payload = server.call("FUNCTION", "DUMP")
        if not isinstance(payload, bytes):
            raise
        from gossamer.rdb.functions import restore_functions

        return restore_functions(payload)


def search_indexes_of(server: ServerInfo) -> list[bytes]:
    """The names of the search indexes. Raises Refused if there may be some that cannot be listed."""
    if info_of(server, "modules").get("search_number_of_indexes") == "0":
        return []  # FT._LIST would make Gossamer import its search module
    try:
        return [name for name in as_list(server.call("FT._LIST")) if isinstance(name, bytes)]
    except Refused as error:
        modules = text_of(info_reply(server, "modules"))
        is_loaded = "name=search" in modules or "search_number_of_indexes" in modules
        if not is_loaded and (is_unknown(error) or error.is_denial()):
            return []
        if is_unknown(error) and "search_number_of_indexes" not in modules:
            return []
        raise


def shares_definitions(server: ServerInfo) -> bool:
    """Whether this is a node of a cluster whose queries span the shards, and whose definitions reach all of them."""
    return info_of(server, "modules").get(ACROSS_SHARDS) == "1"


def search_data_of(server: ServerInfo) -> list[bytes]:
    """Describes the search data that SCAN cannot read. Only Gossamer reports whether it has dictionaries."""
    found = [b"search index " + name for name in search_indexes_of(server)]
    types = info_of(server, "modules").number("search_aux_types")
    if types is not None and types > bool(found):
        found.append(b"search dictionaries or indexes that are not loaded")
    return found
