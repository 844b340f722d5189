"""The rules for one server's memory."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, Task, Upgrade
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.memory_users import MemoryUser, largest_user
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.placement import explain_imbalance
from gossamer.ops.diagnosis.rules.stalls import HOST_HAS_ROOM
from gossamer.ops.diagnosis.server_view import Server, of_application, paragraph
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.memory_limits import (
    MEMORY_CRITICAL_PERCENT,
    NEAR_SHARE,
    counted_bytes,
    is_near_limit,
    obstacle_to_eviction,
)
from gossamer.ops.sampling.samples import REPLICA

SCRIPT_CACHE: Final = Kind(
    "script-cache", "Cached scripts take much memory, or clients keep sending new ones."
)
SWAPPING: Final = Kind(
    "swapping",
    "Much less memory is resident than allocated, or the server takes nearly all of its host's memory.",
)
FRAGMENTATION: Final = Kind(
    "fragmentation", "Redis or Valkey holds much more memory than its data needs. This is a notice."
)

MB: Final = 1 << 20
ROOM: Final = 1.5  # of the proposed limit, relative to the present one
CROWDED_SHARE: Final = 0.6
LARGE_BYTES: Final = 256 * MB  # below this, the process itself distorts the resident size
SWAPPED_SHARE: Final = 0.7
FRAGMENTED_RATIO: Final = 1.5
SCRIPTS_SHARE: Final = 0.25
MANY_SCRIPTS: Final = 400  # Redis 7.4 and Valkey 8 keep 500 of those that EVAL has sent
NEW_SCRIPTS: Final = 10
LOOKUPS: Final = 200
LOW_HIT_RATE: Final = 0.25
UNEVEN_KEYS: Final = 100
IS_SWAPPED: Final = Condition("swapped", "If VmSwap in the process's status file confirms it")
HOST_NEEDS_MEMORY: Final = Condition("host-needs-memory", "If the host needs that memory")


def fills_host(server: Server) -> bool:
    host = server.number("total_system_memory") or math.inf
    return server.number("used_memory_rss") >= max(LARGE_BYTES, host * NEAR_SHARE)


def lacks_memory(server: Server) -> bool:
    return is_near_limit(server.node) or "OOM" in server.errors or fills_host(server)


class Pressure(NamedTuple):
    """What it means for a server that its memory is nearly full."""

    severity: str
    why: str
    text: str = "Memory is near maxmemory"
    variant: str = ""


@server_rule(rank=130)
def memory(server: Server) -> Iterator[Finding]:
    """Report memory near its limit. For a cache that evicts this is normal: it gets only a notice."""
    node, limit, refused = server.node, server.number("maxmemory"), refused_commands(server)
    if not limit or not (is_near_limit(node) or refused):
        return
    used, user = counted_bytes(node), largest_user(server)
    pressure = pressure_of(server, refused, user)
    sentences = [
        f"{size_text(used)} of {size_text(limit)} are in use ({used * 100 / limit:.0f} %).",
        pressure.why,
    ]
    steps = room_steps(server)
    if limit <= server.number("used_memory_startup"):
        sentences.append("maxmemory is less than an empty server needs; a number without a unit means bytes.")
    elif user:
        sentences.append(user.text)
        steps += user.steps
    elif pressure.severity != NOTICE:
        steps += (Step("Find the largest keys", server.cli("--memkeys"), phase=PREVENT),)
    if uneven := explain_imbalance(server, UNEVEN_KEYS):
        sentences.append(uneven[0])
        steps += (uneven[1],)
    sentences += limit_remarks(server, pressure.severity)
    if refused and user:
        sentences.append("The refused clients need not be those that have filled the memory.")
    yield server.finding(
        pressure.severity,
        kinds.MEMORY,
        pressure.text,
        paragraph(*sentences),
        steps,
        explains=["OOM"],
        since=full_since(server) if pressure.severity == CRITICAL else 0.0,
        who=refused_clients(server) if refused else "",
        variant=pressure.variant,
    )


def refused_commands(server: Server) -> int:
    """How many commands have got OOM within the window; 0 if a higher limit has ended that."""
    limit = server.number("maxmemory")
    was_raised = limit > (server.first.number("maxmemory") or limit)
    if was_raised and counted_bytes(server.node) < limit and server.has_stopped("OOM"):
        return 0
    return server.errors.get("OOM", 0)


def refused_clients(server: Server) -> str:
    return server.senders(of_application(server.rejected or server.failed))


def full_since(server: Server) -> float:
    """When the server went above its limit; 0 if it does not tell."""
    exceeded_ms = server.number("current_eviction_exceeded_time")
    return server.node.at - exceeded_ms / 1000 if exceeded_ms else 0.0


def pressure_of(server: Server, refused: int, user: MemoryUser | None) -> Pressure:
    node, limit, used = server.node, server.number("maxmemory"), counted_bytes(server.node)
    policy, obstacle = node.info.get("maxmemory_policy"), obstacle_to_eviction(node)
    if refused or (obstacle and used >= limit and node.role != REPLICA):
        why = f"{number_of(refused, 'command')} got OOM {server.span}." if refused else "Writes get OOM."
        if policy:
            why += f" {obstacle}." if obstacle else f" The policy {policy} does not free enough."
        return Pressure(CRITICAL, why, "Memory is full, and writes are refused", "full")
    if policy is None:
        return Pressure(WARNING, "The server does not report whether it evicts keys or refuses writes.")
    if obstacle:
        is_critical = used * 100 >= limit * MEMORY_CRITICAL_PERCENT and node.role != REPLICA
        return Pressure(
            CRITICAL if is_critical else WARNING, f"{obstacle}: at the limit writes are refused with OOM."
        )
    return cache_pressure(server, policy, user)


def cache_pressure(server: Server, policy: str, user: MemoryUser | None) -> Pressure:
    """The pressure on a server that can evict keys."""
    evicted, hits, misses = map(server.growth, ("evicted_keys", "keyspace_hits", "keyspace_misses"))
    why = f"The policy {policy} makes room by removing keys"
    why += f": {evicted:.0f} {server.span}." if evicted else "."
    if misses:
        why += f" {hits * 100 / (hits + misses):.0f} % of the reads find their key."
        if (of_evicted := server.window.growth(server.node, "keyspace_misses_evicted")) is not None:
            why += (
                f" {min(100, of_evicted * 100 / misses):.0f} % of the misses are for recently evicted keys."
            )
    if evicted and user and not user.is_cache and user.size > server.number("maxmemory") * CROWDED_SHARE:
        return Pressure(WARNING, why, "Keys are evicted, because little memory is left for them", "crowded")
    if evicted * 2 >= misses >= LOOKUPS and hits < (hits + misses) * LOW_HIT_RATE:
        return Pressure(
            WARNING, why, "The cache is too small: keys are evicted before they are read again", "small"
        )
    return Pressure(NOTICE, why)


def limit_remarks(server: Server, severity: str) -> Iterator[str]:
    """The sentences about signs that the limit or the policy is a mistake."""
    if severity != NOTICE:
        yield server.difference("maxmemory")
        yield server.difference("maxmemory-policy")
    is_far_above = counted_bytes(server.node) > server.number("maxmemory") * ROOM
    if is_far_above and server.total("config|set") and not server.larger_value("maxmemory"):
        yield "Writes alone rarely exceed the limit so far: CONFIG SET may have lowered it."


def room_steps(server: Server) -> tuple[Step, ...]:
    """A server reports the memory of its host, but not a container's limit, nor what other programs need."""
    limit = proposed_limit(server)
    if limit >= (server.number("total_system_memory") or math.inf):
        return (Step("Add memory to the host, which has no room for a higher maxmemory", Task("add-memory")),)
    value = limit if limit % MB else f"{limit // MB}mb"
    return server.config_set("maxmemory", value, "Raise maxmemory", condition=HOST_HAS_ROOM)


def proposed_limit(server: Server) -> int:
    """A value for maxmemory that has room. It rises in large steps, so that it does not change with each sample."""
    needed = counted_bytes(server.node) / NEAR_SHARE + MB
    if (other := server.larger_value("maxmemory")) > needed:
        return other
    proposed = max(server.number("maxmemory"), 4 * MB) * ROOM
    while proposed < needed:
        proposed *= ROOM
    return math.ceil(proposed / MB) * MB


@server_rule(rank=310)
def script_cache(server: Server) -> Iterator[Finding]:
    count, used = server.number("number_of_cached_scripts"), server.number("used_memory_scripts")
    new = server.growth("number_of_cached_scripts") + server.growth("evicted_scripts")
    is_large = used >= (server.number("maxmemory") * SCRIPTS_SHARE or LARGE_BYTES) and used >= MB
    if not (is_large or (count >= MANY_SCRIPTS and new >= NEW_SCRIPTS)):
        return
    flush = Step(
        "Empty the cache", server.cli("SCRIPT", "FLUSH"), "the cached scripts, until clients load them again"
    )
    repair = Step("Pass values as KEYS and ARGV", Task("change-client"), phase=PREVENT)
    yield server.finding(
        WARNING,
        SCRIPT_CACHE,
        "Scripts fill the memory" if is_large else "Clients send ever new scripts",
        f"{number_of(count, 'cached script takes', 'cached scripts take')} {size_text(used)}; "
        f"{number_of(new, 'was', 'were')} added {server.span}. Probably values are written into the scripts' text.",
        [flush, repair] if is_large else [repair],
        who=server.senders(name for name in ("eval", "script|load") if name in server.calls),
        leads_to=[kinds.MEMORY],
        variant="large" if is_large else "growing",
    )


@server_rule(rank=320)
def resident_memory(server: Server) -> Iterator[Finding]:
    used, resident = server.number("used_memory"), server.number("used_memory_rss")
    host = server.number("total_system_memory")
    figures = f"It has allocated {size_text(used)}, and {size_text(resident)} are resident"
    # Before Redis 7, the whole backlog is allocated at once, and becomes resident only as it is filled.
    touched = used - max(0, server.number("mem_replication_backlog") - server.number("repl_backlog_histlen"))
    if touched >= LARGE_BYTES and 0 < resident < touched * SWAPPED_SHARE:
        yield server.finding(
            WARNING,
            SWAPPING,
            "Part of the data is probably in swap",
            f"{figures}.",
            [Step("Free or add memory on the host", Task("add-memory"), condition=IS_SWAPPED)],
            variant="swapped",
            leads_to=[kinds.SLOW_COMMANDS, kinds.STALLS],
        )
    elif fills_host(server):
        user = largest_user(server) or MemoryUser(0, "")
        steps = [
            Step("Add memory to the host", Task("add-memory")),
            Step("Move keys to other servers", Task("add-shards"), is_alternative=True),
        ]
        yield server.finding(
            WARNING,
            SWAPPING,
            "The host is running out of memory",
            paragraph(f"{figures}; the host has {size_text(host)}.", user.text),
            [*steps, *user.steps],
            leads_to=[kinds.SLOW_COMMANDS, kinds.STALLS, kinds.PERSISTENCE],
        )
    # Gossamer's used_memory leaves out what its objects take beyond those of Redis.
    is_comparable = used and "gossamer_version" not in server.node.info
    if is_comparable and resident >= max(used * FRAGMENTED_RATIO, used + LARGE_BYTES):
        yield server.finding(
            NOTICE,
            FRAGMENTATION,
            "The process holds much more memory than its data needs",
            f"{figures}.",
            defragmentation_steps(server),
        )


def defragmentation_steps(server: Server) -> tuple[Step, ...]:
    if "jemalloc" in (server.node.info.get("mem_allocator") or ""):
        return server.config_set("activedefrag", "yes", "Defragment it", condition=HOST_NEEDS_MEMORY)
    return (
        Step("Move to a build with jemalloc, which has activedefrag", Upgrade(), condition=HOST_NEEDS_MEMORY),
    )
