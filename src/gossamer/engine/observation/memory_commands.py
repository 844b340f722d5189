"""MEMORY: the memory of keys, clients and the server."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.commands.table import Command, KeySpec
from gossamer.engine.engine import Caller
from gossamer.engine.observation.info_values import INFO_MEMORY, InfoFields
from gossamer.resp.errors import SYNTAX


def memory_usage(client: Caller, argv: list[bytes]) -> None:
    n: i64 = len(argv)
    i: i64 = 3
    while i < n:
        if argv[i].lower() != b"samples" or i + 1 >= n:
            raise CommandError(SYNTAX)
        if not is_int64(argv[i + 1]):
            raise CommandError(b"ERR value is not an integer or out of range")
        if to_int64(argv[i + 1]) < 0:
            raise CommandError(SYNTAX)
        i += 2
    if not client.db.find(argv[2]):
        client.reply.null()
    else:
        client.reply.integer(client.db.found_bytes(argv[2]))


def memory_stats(client: Caller, argv: list[bytes]) -> None:
    engine = client.engine
    info_fields = engine.backends.info_fields(INFO_MEMORY)
    has_hashtables: bool = engine.limits.compat.memory_stats_hashtables
    databases = [database for database in engine.keyspace.databases if database.size() > 0]
    before, behind = memory_rows(info_fields, int(engine.keyspace.size()))
    before = [row for row in before if row[0] not in ROW_MARKS or engine.limits.compat.has(ROW_MARKS[row[0]])]
    leading = len(before)
    if has_hashtables:
        # Tables never rehash here. The overhead of the look-up tables is the size of their bucket lists.
        buckets = 8 * sum([database.bucket_count() for database in databases])
        before += [(b"overhead.db.hashtable.lut", buckets), (b"overhead.db.hashtable.rehashing", 0)]
        behind.insert(1, (b"db.dict.rehashing.count", 0))
        behind.insert(10, (b"allocator.muzzy", 0))
    reply = client.reply
    reply.map(len(before) + len(databases) + len(behind))
    for name, amount in before[:leading]:
        write_row(client, name, amount)
    for database in databases:
        reply.bulk(b"db.%d" % database.index)
        reply.map(2 if has_hashtables else 3)
        write_row(client, b"overhead.hashtable.main", database.table_bytes())
        write_row(client, b"overhead.hashtable.expires", database.expire_index_bytes())
        if not has_hashtables:
            write_row(client, b"overhead.hashtable.slot-to-keys", 0)
    for name, amount in before[leading:] + behind:
        write_row(client, name, amount)


def write_row(client: Caller, name: bytes, amount: int | float) -> None:
    client.reply.bulk(name)
    if isinstance(amount, float):
        client.reply.double(amount)
    else:
        client.reply.integer(amount)


# Rows that only some releases have, with the condition for Compat.has().
ROW_MARKS: Final = {
    b"replica.fullsync.buffer": "redis_88",
    b"replicas.repl.buffer": "valkey_91",
    b"clients.normal.shared": "redis_88",
    b"clients.normal.unshared": "redis_88",
    b"cluster.slot_import": "valkey_91",
    b"cluster.slot_export": "valkey_91",
    b"script.VMs": "redis_80",
}
MemoryRows = list[tuple[bytes, int | float]]


def memory_rows(info_fields: InfoFields, keys: int) -> tuple[MemoryRows, MemoryRows]:
    """The MEMORY STATS rows that come before and after the per-database rows."""
    used = number(info_fields, b"used_memory")
    peak = number(info_fields, b"used_memory_peak")
    startup = number(info_fields, b"used_memory_startup")
    resident = number(info_fields, b"used_memory_rss")
    dataset = number(info_fields, b"used_memory_dataset")
    before: MemoryRows = [
        (b"peak.allocated", peak),
        (b"total.allocated", used),
        (b"startup.allocated", startup),
        (b"replication.backlog", number(info_fields, b"mem_replication_backlog")),
        (b"replica.fullsync.buffer", number(info_fields, b"mem_replica_full_sync_buffer")),
        (b"replicas.repl.buffer", number(info_fields, b"mem_replicas_repl_buffer")),
        (b"clients.slaves", number(info_fields, b"mem_clients_slaves")),
        (b"clients.normal", number(info_fields, b"mem_clients_normal")),
        (b"clients.normal.shared", number(info_fields, b"mem_clients_normal_shared")),
        (b"clients.normal.unshared", number(info_fields, b"mem_clients_normal_unshared")),
        (b"cluster.links", number(info_fields, b"mem_cluster_links")),
        (b"cluster.slot_import", number(info_fields, b"mem_cluster_slot_import")),
        (b"cluster.slot_export", number(info_fields, b"mem_cluster_slot_export")),
        (b"aof.buffer", number(info_fields, b"mem_aof_buffer")),
        (b"lua.caches", number(info_fields, b"used_memory_scripts_eval")),
        (b"functions.caches", number(info_fields, b"used_memory_functions")),
        (b"script.VMs", number(info_fields, b"used_memory_vm_total")),
    ]
    behind: MemoryRows = [
        (b"overhead.total", number(info_fields, b"used_memory_overhead")),
        (b"keys.count", keys),
        (b"keys.bytes-per-key", (used - startup) // keys if keys else 0),
        (b"dataset.bytes", dataset),
        (b"dataset.percentage", 100.0 * dataset / max(1, used - startup)),
        (b"peak.percentage", 100.0 * used / max(1, peak)),
        (b"allocator.allocated", number(info_fields, b"allocator_allocated")),
        (b"allocator.active", number(info_fields, b"allocator_active")),
        (b"allocator.resident", number(info_fields, b"allocator_resident")),
        (b"allocator-fragmentation.ratio", 1.0),
        (b"allocator-fragmentation.bytes", 0),
        (b"allocator-rss.ratio", 1.0),
        (b"allocator-rss.bytes", 0),
        (b"rss-overhead.ratio", 1.0),
        (b"rss-overhead.bytes", 0),
        (b"fragmentation", resident / max(1, used)),
        (b"fragmentation.bytes", resident - used),
    ]
    return before, behind


def number(info_fields: InfoFields, name: bytes) -> int:
    value = info_fields.get(name)
    return value if isinstance(value, int) else 0


def memory_doctor(client: Caller, argv: list[bytes]) -> None:
    info_fields = client.engine.backends.info_fields(INFO_MEMORY)
    used = number(info_fields, b"used_memory")
    resident = number(info_fields, b"allocator_resident")
    findings: list[str] = []
    if used and resident / used > 1.4 and resident - used > 10 << 20:
        findings.append(
            f"Resident memory is {resident / used:.2f} times what is in use: memory was freed recently."
        )
    if used and number(info_fields, b"used_memory_peak") / used > 1.5:
        findings.append("The peak was more than half above what is in use now.")
    text = "\n".join(findings) if findings else "Nothing about the use of memory stands out."
    client.reply.verbatim(b"txt", text.encode() + b"\n")


def memory_malloc_stats(client: Caller, argv: list[bytes]) -> None:
    client.reply.verbatim(b"txt", b"Stats not supported for the current allocator")


def memory_purge(client: Caller, argv: list[bytes]) -> None:
    client.engine.backends.hooks.purge_memory()
    client.reply.ok()


MEMORY_HELP: Final = (
    b"MEMORY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"DOCTOR",
    b"    What is wrong with the use of memory, in words.",
    b"MALLOC-STATS",
    b"    What the allocator says of itself.",
    b"PURGE",
    b"    Ask the allocator to give pages back.",
    b"STATS",
    b"    Where memory goes, in figures.",
    b"USAGE <key> [SAMPLES <count>]",
    b"    The bytes that a key and its value take. SAMPLES is accepted for",
    b"    compatibility, and has no effect.",
    b"HELP",
    b"    This text.",
)


def memory_help(client: Caller, argv: list[bytes]) -> None:
    client.reply.simple_array(MEMORY_HELP)


_TIPS: Final = (b"nondeterministic_output", b"request_policy:all_shards", b"response_policy:special")

COMMANDS: Final = (
    Command(
        b"memory", None, -2, "", "slow",
        subcommands=(
            Command(b"usage", memory_usage, -3, "readonly", "", (KeySpec("RO", index=2),)),
            Command(b"stats", memory_stats, 2, "", "", tips=_TIPS),
            Command(b"doctor", memory_doctor, 2, "", "", tips=_TIPS),
            Command(b"malloc-stats", memory_malloc_stats, 2, "", "", tips=_TIPS),
            Command(
                b"purge", memory_purge, 2, "", "",
                tips=(b"request_policy:all_shards", b"response_policy:all_succeeded"),
            ),
            Command(b"help", memory_help, 2, "loading stale", ""),
        ),
    ),
)  # fmt: skip
