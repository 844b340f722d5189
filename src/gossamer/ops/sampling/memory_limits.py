"""Whether a server's sample shows it at `maxmemory`, and whether eviction can free memory there."""

from __future__ import annotations

import math
from typing import Final

from gossamer.ops.sampling.samples import NodeSample

NEAR_SHARE: Final = 0.9
MEMORY_CRITICAL_PERCENT: Final = 98


def counted_bytes(node: NodeSample) -> float:
    return (node.number("used_memory") or 0) - (node.number("mem_not_counted_for_evict") or 0)


def is_near_limit(node: NodeSample) -> bool:
    return counted_bytes(node) >= (node.number("maxmemory") or math.inf) * NEAR_SHARE


def obstacle_to_eviction(node: NodeSample) -> str:
    info = node.info
    policy = info.get("maxmemory_policy") or ""
    if policy == "noeviction":
        return "The policy is noeviction"
    if policy.startswith("volatile") and (expiring := info.database_counts("expires")) is not None:
        if not any(expiring.values()):
            return f"The policy {policy} evicts only keys with a TTL, and no key has one"
    is_full = counted_bytes(node) >= (node.number("maxmemory") or 0)
    if policy.startswith("allkeys") and is_full and info.known_key_count() == 0:
        return f"The policy {policy} has no keys left to evict"
    return ""
