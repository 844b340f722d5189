"""DEBUG subcommands that inspect values, tables and buffers: OBJECT, SDSLEN, LISTPACK, QUICKLIST, HTSTATS ...

Where Gossamer lacks Redis's structure, they describe its own equivalent.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.arguments import integer_argument
from gossamer.commands.object import references
from gossamer.datatypes import listpack
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.lists import List
from gossamer.datatypes.packed_table import PackedTable, TableStatistics
from gossamer.datatypes.sets import Set
from gossamer.datatypes.value import Value
from gossamer.datatypes.zsets import ZSet
from gossamer.engine.engine import Caller
from gossamer.keyspace.access import frequency_of, idle_seconds_of
from gossamer.keyspace.state import ACCESS_LFU
from gossamer.rdb.payload import dump
from gossamer.resp.errors import NO_SUCH_KEY

PAYLOAD_ENVELOPE_BYTES: Final = 11  # type byte, version and checksum of a DUMP payload
STRING_HEADER_BYTES: Final = 33  # CPython's overhead per bytes object
FIRST_POOL_BYTES: Final = 1 << 15
LAST_POOL_BYTES: Final = 1 << 32


def value_of(client: Caller, key: bytes) -> bytes | Value:
    value = client.db.peek(key)
    if value is None:
        raise CommandError(NO_SUCH_KEY)
    return value


def debug_object(client: Caller, argv: list[bytes]) -> None:
    """DEBUG OBJECT key [FAST]. FAST (Valkey 8.0) omits the expensive fields. An expired key is shown, not deleted."""
    state = client.state
    before = (state.expires_now, state.hides_expired, state.expiry_paused)
    state.expires_now = state.hides_expired = state.expiry_paused = False
    try:
        describe_object(client, argv)
    finally:
        state.expires_now, state.hides_expired, state.expiry_paused = before


def describe_object(client: Caller, argv: list[bytes]) -> None:
    key = argv[2]
    value = value_of(client, key)
    encoding = client.db.encoding(key)
    assert encoding is not None
    field = client.db.access_field(key)
    words = [f"Value at:0x{id(value):x} refcount:{references(client, key)} encoding:{encoding.decode()}"]
    fast = len(argv) > 3 and argv[3].lower() == b"fast"
    if not fast:
        words.append(f"serializedlength:{len(dump(value, 10)) - PAYLOAD_ENVELOPE_BYTES}")
    compat, is_lfu = client.limits.compat, client.state.access_mode == ACCESS_LFU
    if not (compat.debug_object_by_policy and is_lfu):
        words.append(f"lru:{field} lru_seconds_idle:{idle_seconds_of(field, client.state)}")
    if compat.debug_object_lfu and (is_lfu or not compat.debug_object_by_policy):
        counter = frequency_of(field, client.state)
        words.append(f"lfu_freq:{counter} lfu_access_time_minutes:{field >> 8}")
    if encoding == b"quicklist" and isinstance(value, List):
        words.append(quicklist_words(value, client.engine.config.settings.list_compress_depth, fast))
    client.reply.simple(" ".join(words).encode())


def quicklist_words(value: List, depth: int, fast: bool) -> str:
    """The ql_* fields that describe a list's nodes."""
    quicklist = value.quicklist
    if quicklist is None:
        nodes, size = 1, len(value.lp)
    else:
        nodes, size = int(quicklist.node_count()), 0
        for node in quicklist.nodes[quicklist.first :]:
            size += int(node.size)
    limits = value.limits
    text = f"ql_nodes:{nodes} ql_avg_node:{int(value.length()) / max(1, nodes):.2f} "
    text += f"ql_listpack_max:{limits.list_max_listpack_size} ql_compressed:{int(depth != 0)}"
    return text if fast else f"{text} ql_uncompressed_size:{size}"


def debug_sdslen(client: Caller, argv: list[bytes]) -> None:
    value = value_of(client, argv[2])
    if not isinstance(value, bytes) or client.db.encoding(argv[2]) == b"int":
        raise CommandError(b"ERR Not an sds encoded string.")
    key_bytes, value_bytes = len(argv[2]), len(value)
    text = (
        f"key_sds_len:{key_bytes}, key_sds_avail:0, key_zmalloc: {key_bytes + STRING_HEADER_BYTES}, "
        f"val_sds_len:{value_bytes}, val_sds_avail:0, val_zmalloc: {value_bytes + STRING_HEADER_BYTES}"
    )
    if client.limits.compat.debug_object_by_policy:
        text = text.replace(",", "").replace("key_zmalloc: ", "obj_alloc:").replace("zmalloc: ", "alloc:")
    client.reply.simple(text.encode())


def debug_listpack(client: Caller, argv: list[bytes]) -> None:
    value = value_of(client, argv[2])
    packed = value.packed() if isinstance(value, Value) else None
    if packed is None or client.db.encoding(argv[2]) != b"listpack":
        raise CommandError(b"ERR Not a listpack encoded object.")
    client.engine.backends.log.notice(f"listpack of {argv[2]!r}: {listpack.entries(packed)!r}")
    client.reply.simple(b"Listpack structure printed on stdout")


def debug_quicklist(client: Caller, argv: list[bytes]) -> None:
    value = value_of(client, argv[2])
    if not isinstance(value, List) or client.db.encoding(argv[2]) != b"quicklist":
        raise CommandError(b"ERR Not a quicklist encoded object.")
    words = quicklist_words(value, client.engine.config.settings.list_compress_depth, False)
    client.engine.backends.log.notice(f"quicklist of {argv[2]!r}: {words}")
    client.reply.simple(b"Quicklist structure printed on stdout")


def table_text(table: TableStatistics, number: int, full: bool) -> str:
    """A table's bucket occupancy statistics."""
    if table.entries == 0:
        return f"Hash table {number} stats (main hash table):\nNo stats available for empty dictionaries\n"
    lines = [f"Hash table {number} stats (main hash table):", f" table size: {table.buckets}"]
    lines.append(f" number of elements: {table.entries}")
    if full:
        lines.append(f" different slots: {table.used_buckets()}")
        lines.append(f" mean entries per bucket: {table.entries / table.buckets:.2f}")
        lines.append(f" largest bucket: {table.largest_bucket_bytes()} bytes")
    return "\n".join(lines) + "\n"


def wants_full(client: Caller, argv: list[bytes]) -> bool:
    """Whether to print full statistics: always in Redis 7.0, later only with FULL."""
    return not client.limits.compat.since_72 or (len(argv) > 3 and argv[3].lower() == b"full")


def debug_htstats(client: Caller, argv: list[bytes]) -> None:
    index = integer_argument(argv[2])
    if not 0 <= index < i64(len(client.keyspace.databases)):
        raise CommandError(b"ERR Out of range database")
    table = client.keyspace.databases[index].table_statistics()
    text = f"[Dictionary HT]\n{table_text(table, 0, wants_full(client, argv))}[Expires HT]\n"
    if table.expiring_entries:
        text += f" number of elements: {table.expiring_entries}\n"
    client.reply.verbatim(b"txt", text.encode())


def debug_htstats_key(client: Caller, argv: list[bytes]) -> None:
    value = value_of(client, argv[2])
    table = None
    if isinstance(value, (Hash, Set, ZSet)):
        table = value.copy().become_large() if value.table is None else value.table
    if table is None or client.db.encoding(argv[2]) not in (b"hashtable", b"skiplist"):
        raise CommandError(
            b"ERR The value stored at the specified key is not represented using an hash table"
        )
    client.reply.verbatim(b"txt", table_text(TableStatistics(table), 0, wants_full(client, argv)).encode())


def debug_structsize(client: Caller, argv: list[bytes]) -> None:
    empty = STRING_HEADER_BYTES
    client.reply.bulk(b"bits:64 string:%d client:%d table:%d " % (empty, 2200, PackedTable(0).bytes_used))


def debug_client_eviction(client: Caller, argv: list[bytes]) -> None:
    """The clients that `maxmemory-clients` may close, by the size of their buffers."""
    engine = client.engine
    if engine.client_memory.limit_bytes == 0:
        raise CommandError(b"ERR maxmemory-clients is disabled.")
    lines: list[str] = []
    low, high = 0, FIRST_POOL_BYTES
    while low < LAST_POOL_BYTES:
        lines.append(pool_line(client, low, high))
        low, high = high, high * 2
    lines.append(pool_line(client, low, 1 << 62))
    client.reply.verbatim(b"txt", "".join(lines).encode())


def pool_line(client: Caller, low: int, high: int) -> str:
    total = count = 0
    for other in client.engine.clients.values():
        if low <= other.accounted_bytes < high and other.accounted_bytes > 0:
            total += int(other.accounted_bytes)
            count += 1
    bounds = f"{low:>10} - {high - 1:>10}" if high < 1 << 62 else f"{low:>10}+            "
    return f"bucket {bounds}: tot-mem: {total:>10}, clients: {count}\n"
