"""How much memory a server's data needs elsewhere, according to INFO.

A server with `value-compression` or `list-compress-depth` reports the stored size in `used_memory` and MEMORY USAGE.
Snapshots, the replication stream and servers that do not compress need the uncompressed size.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.reports import Info
from gossamer.ops.common.waiting import attempts

VALUE_COMPRESSION: Final = "value-compression"
UNCOMPRESSED: Final = "used_memory_uncompressed"  # only on a server that has used compression
DATA: Final = "used_memory_dataset"
SETTLE_S: Final = 3.0  # a value is compressed about a second after it was written
SETTLE_POLL_S: Final = 0.05


def compresses(info: Info) -> bool:
    return info.get("value_compression") == "yes"


def free_bytes(fields: Info) -> int | None:
    """The memory that is left below `maxmemory`; None if that is unknown, or there is no limit."""
    limit, used = fields.number("maxmemory"), fields.number("used_memory")
    if not limit or used is None:
        return None
    uncounted = fields.number("mem_not_counted_for_evict")
    return limit - used if uncounted is None else limit - used + uncounted


def saved_bytes(info: Info) -> int:
    """How much more than `used_memory` the server would need without compression."""
    uncompressed, used = info.number(UNCOMPRESSED), info.number("used_memory")
    return 0 if uncompressed is None or used is None else max(uncompressed - used, 0)


def uncompressed_memory(info: Info) -> int | None:
    """What `used_memory` would be without compression, on any server."""
    used = info.number("used_memory")
    return None if used is None else used + saved_bytes(info)


def expanded_data_bytes(info: Info) -> int:
    """The uncompressed size of the keys and values; 0 if compression saves nothing, so that no check applies."""
    saved = saved_bytes(info)
    return saved and saved + (info.number(DATA) or 0)


def expanded(info: Info, stored_bytes: int) -> int:
    """Estimate the uncompressed size of keys with this MEMORY USAGE, if they are like the server's others."""
    if not (whole := expanded_data_bytes(info)):
        return stored_bytes
    stored_whole = max(info.number(DATA) or 0, stored_bytes, 1)
    return max(stored_bytes * whole // stored_whole, stored_bytes)


def is_settled(info: Info) -> bool:
    """Whether `used_memory` is not about to fall because values are being compressed."""
    is_busy = info.number("compression_pending_bytes") or info.number("compression_in_progress")
    return not (compresses(info) and is_busy)


def settled(info: Info, ask: Callable[[], Info]) -> Info:
    """The server's INFO once it has compressed its recent values. Clients may keep writing, so the wait is short."""
    for _ in () if is_settled(info) else attempts(SETTLE_S, SETTLE_POLL_S):
        if is_settled(info := ask()):
            break
    return info


def capacity_bytes(info: Info) -> int | None:
    """The most memory that a server can use: its `maxmemory`, or else its host's. None if that is unknown."""
    return info.number("maxmemory") or info.number("total_system_memory") or None


def lack_of_room(needed_bytes: int, targets: Collection[Info]) -> str:
    """A sentence if data of this uncompressed size cannot fit into servers that do not compress; else empty."""
    capacities = [capacity_bytes(each) for each in targets]
    if not targets or any(map(compresses, targets)) or None in capacities:
        return ""
    capacity = sum(filter(None, capacities))
    if needed_bytes <= capacity:
        return ""
    limit = "maxmemory" if all(each.number("maxmemory") for each in targets) else "memory"
    return (
        f"The data is compressed, and needs about {size_text(needed_bytes)} without {VALUE_COMPRESSION}, "
        f"but the {limit} of {', '.join(str(each.address) for each in targets)} is {size_text(capacity)}"
    )
