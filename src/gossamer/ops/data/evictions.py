"""Tells whether servers have evicted keys while a tool read them. The servers do not record why."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address


class Eviction(NamedTuple):
    address: Address
    keys: int
    info: Info  # from afterwards

    def __str__(self) -> str:
        policy = self.info.get("maxmemory_policy") or "unknown policy"
        return f"{self.address} evicted {number_of(self.keys, 'key')} ({limit_text(self.info)}, {policy})"


def limit_text(fields: Info) -> str:
    limit = fields.number("maxmemory")
    return f"maxmemory {'unknown' if limit is None else size_text(limit)}"


def evictions_between(before: Mapping[Address, Info], after: Mapping[Address, Info]) -> list[Eviction]:
    found = []
    for address, info in after.items():
        count = info.growth_since(before.get(address, info), "evicted_keys")
        if count is not None and count > 0:
            found.append(Eviction(address, count, info))
    return found


def qualified(verdict: str, evicted_keys: int) -> str:
    """A verdict such as "equal". It says nothing about the keys that were gone before they were read."""
    if not evicted_keys:
        return verdict
    return f"{verdict}, but {number_of(evicted_keys, 'key was', 'keys were')} evicted meanwhile"
