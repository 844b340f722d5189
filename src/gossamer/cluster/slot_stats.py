"""CLUSTER SLOT-STATS: how the slots of this node are used.

SLOTSRANGE first last | ORDERBY metric [LIMIT count] [ASC | DESC]
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.cluster.slot_commands import core_of, router_of, slot_argument
from gossamer.engine.engine import Caller
from gossamer.resp.errors import SYNTAX, wrong_shape

CPU: Final = 1  # the bits of cluster-slot-stats-enabled
NETWORK: Final = 2
MEMORY: Final = 4
MEASURED_KEYS: Final = 4 * SLOT_COUNT
BAD_LIMIT: Final = b"ERR Limit has to lie in between 1 and 16384 (maximum number of slots)."


def slot_stats(client: Caller, argv: list[bytes]) -> None:
    """SLOT-STATS"""
    core = core_of(client)
    mine = core.state.myself if core.state.myself.primary is None else core.state.myself.primary
    choice = argv[2].lower()
    first: i64 = 0
    last: i64 = SLOT_COUNT - 1
    limit: i64 = SLOT_COUNT
    ascending = False
    if choice == b"slotsrange":
        if len(argv) != 5:
            raise CommandError(wrong_shape(argv[1], b"CLUSTER"))
        first = slot_argument(argv[3])
        last = slot_argument(argv[4])
        if first > last:
            text = b"ERR Start slot number %d is greater than end slot number %d"
            raise CommandError(text % (first, last))
    elif choice == b"orderby":
        limit, ascending = order_arguments(argv)
    else:
        raise CommandError(wrong_shape(argv[1], b"CLUSTER"))
    slots = [slot for slot in range(first, last + 1) if mine.owns(slot)]
    metrics = metrics_of(client, slots)
    if choice == b"orderby":
        values = metrics.get(argv[3].lower())
        if values is None:
            raise CommandError(b"ERR Unrecognized sort metric for ORDERBY.")
        slots.sort(key=lambda slot: (values[slot] if ascending else -values[slot], slot))
        slots = slots[: int(limit)]
    put_rows(client, slots, metrics)


def metrics_of(client: Caller, slots: list[int]) -> dict[bytes, list[int]]:
    """Each metric with its values by slot. CPU time and network bytes only while they are counted."""
    counts = [0] * SLOT_COUNT
    for database in client.keyspace.databases:
        counts = [sum(pair) for pair in zip(counts, database.counts_by_slot(), strict=True)]
    metrics = {b"key-count": counts}
    usage = router_of(client).usage
    enabled = CPU | NETWORK if usage.is_on else 0
    if client.limits.compat.slot_stats_by_kind:
        enabled = client.engine.config.number("cluster-slot-stats-enabled")
    if enabled & MEMORY:
        metrics[b"memory-bytes"] = memory_of(client, [slot for slot in slots if counts[slot]])
    if enabled & CPU:
        metrics[b"cpu-usec"] = usage.cpu_us
    if enabled & NETWORK:
        metrics[b"network-bytes-in"] = usage.bytes_in
        metrics[b"network-bytes-out"] = usage.bytes_out
    return metrics


def memory_of(client: Caller, slots: list[int]) -> list[int]:
    """The memory of each slot, estimated from a sample if there are too many keys to measure at once."""
    sizes = [0] * SLOT_COUNT
    for database in client.keyspace.databases:
        for slot in slots:
            keys = database.keys_in_slot(slot, MEASURED_KEYS // len(slots))
            measured = 0
            for key in keys:
                if database.locate(key):
                    measured += int(database.found_bytes(key))
            if keys:
                sizes[slot] += measured * int(database.count_in_slot(slot)) // len(keys)
    return sizes


def order_arguments(argv: list[bytes]) -> tuple[i64, bool]:
    """How many slots, and whether those with the fewest come first. Raises CommandError."""
    limit: i64 = SLOT_COUNT
    ascending = False
    limits: i64 = 0
    orders: i64 = 0
    index: i64 = 4
    while index < len(argv):
        word = argv[index].lower()
        if word == b"limit" and index + 1 < len(argv):
            index += 1
            if not is_int64(argv[index]) or not 1 <= to_int64(argv[index]) <= SLOT_COUNT:
                raise CommandError(BAD_LIMIT)
            limit = to_int64(argv[index])
            limits += 1
        elif word == b"asc" or word == b"desc":
            ascending = word == b"asc"
            orders += 1
        else:
            raise CommandError(SYNTAX)
        if limits > 1 or orders > 1:
            raise CommandError(b"ERR Multiple filters of the same type are disallowed.")
        index += 1
    return limit, ascending


def put_rows(client: Caller, slots: list[int], metrics: dict[bytes, list[int]]) -> None:
    reply = client.reply
    reply.array(len(slots))
    for slot in slots:
        reply.array(2)
        reply.integer(slot)
        reply.map(len(metrics))
        for name, values in metrics.items():
            reply.bulk(name)
            reply.integer(values[slot])
