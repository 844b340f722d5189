"""`config set`: the data that new settings would drop, now or at the next restart, and settings without effect.

Each gets a warning. One that would evict every key, as a forgotten unit does, also needs --allow-eviction.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from gossamer.config.config import Config, find_in_any_version
from gossamer.config.ignored import is_ignored
from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.client import unless_denied
from gossamer.ops.common.memory_sizes import VALUE_COMPRESSION, capacity_bytes, expanded_data_bytes
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.sampling.memory_limits import MEMORY_CRITICAL_PERCENT

LIMIT: Final = "maxmemory"
POLICY: Final = "maxmemory-policy"
REPLICA_IGNORES: Final = ("replica-ignore-maxmemory", "slave-ignore-maxmemory")
UNITS: Final = {"": 1, "b": 1, "k": 1000, "kb": 1 << 10, "m": 10**6, "mb": 1 << 20, "g": 10**9, "gb": 1 << 30}
# The keys that a policy may evict, in ascending order.
NO_KEYS, KEYS_WITH_TTL, ALL_KEYS = range(3)


def amount(text: str) -> int | str:
    """The bytes of a size, so that 1gb equals 1073741824; any other text stays as it is."""
    number = text.rstrip("kmgbKMGB")
    factor = UNITS.get(text[len(number) :].lower())
    return int(number) * factor if factor and number.isascii() and number.isdigit() else text


@dataclass(frozen=True)
class Eviction:
    """What one server would evict. None stands for a figure that it does not report."""

    server: str
    maxmemory: int | None
    policy: str | None
    used_bytes: int | None
    evicted_bytes: int | None
    evicted_keys: int | None  # an estimate, from the average size
    evictable_keys: int | None

    def is_total(self) -> bool:
        """Whether it is known to remove every key that the policy may evict."""
        return self.evicted_keys is not None and self.evicted_keys == self.evictable_keys

    def __str__(self) -> str:
        limit = "an unknown maxmemory" if self.maxmemory is None else f"maxmemory {size_text(self.maxmemory)}"
        change = f"with {limit} and {self.policy or 'an unknown policy'}"
        if self.used_bytes is None or self.evicted_bytes is None:
            return f"It is unknown how much {self.server} will evict {change}: it does not report its memory."
        start = f"{self.server} uses {size_text(self.used_bytes)}: {change}, it will evict"
        if not self.evicted_bytes:
            return f"{start} keys at the next writes."
        if self.evicted_keys is None:
            return f"{start} up to {size_text(self.evicted_bytes)}, an unknown number of keys."
        return (
            f"{start} up to {size_text(self.evicted_bytes)}, about {self.evicted_keys} of "
            f"{self.evictable_keys or 0} keys"
            f"{' with a TTL' if scope_of(self.policy) == KEYS_WITH_TTL else ''}."
        )


def scope_of(policy: str | None) -> int:
    """An unknown policy may evict any key."""
    name = (policy or "allkeys").lower()
    return (
        ALL_KEYS if name.startswith("allkeys") else KEYS_WITH_TTL if name.startswith("volatile") else NO_KEYS
    )


class Losses:
    """The effects of new settings on one server. `before` has the present values of the directives in `wanted`."""

    def __init__(self, server: InspectedServer, before: Mapping[str, str], wanted: Mapping[str, str]) -> None:
        self.server = server
        self.before = before
        self.wanted = wanted
        self.eviction: Eviction | None = None
        self.warnings = [*self.of_persistence(), *self.of_guard(), *self.of_compression(), *self.of_ignored()]
        if self.changes(LIMIT, POLICY, "repl-backlog-size", *REPLICA_IGNORES):
            self.examine_memory()

    def old(self, name: str) -> str | None:
        return self.before[name] if name in self.before else self.server.settings(name).get(name)

    def new(self, name: str) -> str | None:
        return self.wanted[name] if name in self.wanted else self.old(name)

    def changes(self, *names: str) -> bool:
        given = [name for name in names if name in self.wanted]
        return any(amount(self.wanted[name]) != amount(self.before[name]) for name in given)

    def of_persistence(self) -> Iterator[str]:
        if self.changes("appendonly", "save") and (self.new("appendonly") or "").lower() == "no":
            if self.new("save") == "":
                yield f"{self.server} will save nothing, so a restart loses its keys, or brings back old ones."
            elif self.changes("appendonly"):
                yield f"{self.server} will have only snapshots, so a crash loses the writes since the last one."
        if self.changes("dir", "dbfilename"):
            yield f"{self.server} will not find its present snapshot after a restart. Run BGSAVE."

    def of_guard(self) -> Iterator[str]:
        if self.changes("safe-start-guard") and self.wanted["safe-start-guard"].lower() == "no":
            status = status_of(self.server)
            if status.refusal:
                yield f"{self.server} will replace its keys by its primary's, which it refuses now: {status.refusal}."
            elif status.guard_refuses_replicas:
                yield f"{self.server} will replace the keys of its replicas, although one may have data that it lacks."

    def of_compression(self) -> Iterator[str]:
        if self.changes(VALUE_COMPRESSION) and self.wanted[VALUE_COMPRESSION].lower() == "no":
            memory = self.info("memory")
            needed = expanded_data_bytes(memory)
            limit = amount(self.wanted[LIMIT]) if LIMIT in self.wanted else capacity_bytes(memory)
            if isinstance(limit, int) and 0 < limit < needed:
                yield (
                    f"{self.server} needs about {size_text(needed)} without compression, and may use "
                    f"{size_text(limit)}. Its keys will not fit once they are rewritten, or after a restart."
                )

    def of_ignored(self) -> Iterator[str]:
        for name, value in self.wanted.items():
            directive = find_in_any_version(name.encode())
            if directive is None or not is_ignored(directive, Config()):
                continue
            compat = self.old("compat")  # only Gossamer has it
            if compat is not None:
                default = directive.valkey_default if compat.startswith("valkey") else directive.default
                if amount(value.lower()) != amount(directive.spell(default).decode().lower()):
                    yield f"{self.server} accepts {name}, but it has no effect in Gossamer."

    def applies_limit(self, settings: Mapping[str, str]) -> bool:
        """Whether the server itself evicts: by default a replica leaves that to its primary."""
        if self.server.is_primary:
            return True
        given = next((settings[name] for name in REPLICA_IGNORES if name in settings), None)
        ignores = given or self.old(REPLICA_IGNORES[0]) or "yes"
        return ignores.lower() == "no" and not status_of(self.server).quorum.state

    def info(self, section: str) -> Info:
        with unless_denied():
            return self.server.info(section)
        return NO_INFO

    def examine_memory(self) -> None:
        if not self.applies_limit(self.wanted):
            return
        memory = self.info("memory")
        old_limit, limit = (
            amount(text or memory.get(LIMIT) or "") for text in (self.old(LIMIT), self.new(LIMIT))
        )
        old_policy, policy = (
            text or memory.get("maxmemory_policy") for text in (self.old(POLICY), self.new(POLICY))
        )
        if limit == 0 or (
            isinstance(limit, str) and LIMIT in self.wanted
        ):  # the server refuses a malformed size
            return
        is_lower = isinstance(limit, int) and isinstance(old_limit, int) and not 0 < old_limit <= limit
        is_wider = scope_of(policy) > (scope_of(old_policy) if self.applies_limit(self.before) else NO_KEYS)
        used = memory.number("used_memory")
        if used is None or isinstance(limit, str):
            if scope_of(policy) != NO_KEYS and (is_lower or is_wider):
                known = limit if isinstance(limit, int) else None
                self.eviction = Eviction(str(self.server), known, policy, used, None, None, None)
            return
        # If the server does not report this part, the result is an upper bound.
        used -= min(memory.number("mem_not_counted_for_evict") or 0, used)
        is_full = used * 100 >= limit * MEMORY_CRITICAL_PERCENT
        if (is_lower and used > limit) or (is_wider and is_full):
            self.estimate(memory, used, limit, policy)
        elif is_full and scope_of(policy) < scope_of(old_policy):
            self.warnings.append(f"{self.server} is full, and may refuse writes with {policy}.")
        elif is_full and self.has_larger_backlog():
            self.warnings.append(
                f"{self.server} is full, and a larger backlog leaves less of maxmemory for keys."
            )

    def has_larger_backlog(self) -> bool:
        old, new = (amount(each.get("repl-backlog-size", "")) for each in (self.before, self.wanted))
        return isinstance(old, int) and isinstance(new, int) and new > old

    def estimate(self, memory: Info, used: int, limit: int, policy: str | None) -> None:
        keyspace, scope = self.info("keyspace"), scope_of(policy)
        keys, expiring = (keyspace.database_counts(what) for what in ("keys", "expires"))
        counts = {} if scope == NO_KEYS else keys if scope == ALL_KEYS else expiring
        evictable = None if counts is None else sum(counts.values())
        if evictable == 0:
            self.warnings.append(
                f"{self.server} uses {size_text(used)} and can evict nothing: "
                f"with maxmemory {size_text(limit)}, it will refuse writes."
            )
            return
        excess, startup = max(used - limit, 0), memory.number("used_memory_startup")
        evicted = None
        if evictable is not None and keys is not None and startup is not None:
            evicted = min(-(-excess * sum(keys.values()) // max(used - startup, 1)), evictable)
        self.eviction = Eviction(str(self.server), limit, policy, used, excess, evicted, evictable)
