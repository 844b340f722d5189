"""The rules for one server's memory and files."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis.changed_settings import is_lowered
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.memory_users import largest_user
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.placement import ATTACKED, SECURE, imbalance
from gossamer.ops.diagnosis.server_view import SEE_THE_LOG, Server, duration, of_application
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.memory_limits import (
    MEMORY_CRITICAL_PERCENT,
    NEAR_SHARE,
    counted_bytes,
    is_near_limit,
    obstacle_to_eviction,
)
from gossamer.ops.sampling.samples import REPLICA

MEMORY: Final = Kind(
    "memory",
    "Memory is nearly full, or commands get `OOM`. For a cache that evicts keys and still has hits, this "
    "is normally a notice.",
    caused_by={"maxmemory": is_lowered},
)
PERSISTENCE: Final = Kind(
    "persistence", "The last snapshot, AOF write or AOF rewrite failed. Commands may get `MISCONF`."
)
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


def fills_host(server: Server) -> bool:
    host = server.number("total_system_memory") or math.inf
    return server.number("used_memory_rss") >= max(LARGE_BYTES, host * NEAR_SHARE)


def lacks_memory(server: Server) -> bool:
    return is_near_limit(server.node) or "OOM" in server.errors or fills_host(server)


@server_rule(rank=130)
def memory(server: Server) -> Iterator[Finding]:
    """Memory near its limit. For a cache that evicts this is normal: it gets only a notice."""
    node, limit, refused = server.node, server.number("maxmemory"), server.errors.get("OOM", 0)
    used = counted_bytes(node)
    if used < limit and server.has_stopped("OOM") and limit > (server.first.number("maxmemory") or limit):
        refused = 0  # the limit was raised
    if not limit or not (is_near_limit(node) or refused):
        return
    why = f"{size_text(used)} of {size_text(limit)} are in use ({used * 100 / limit:.0f} %)."
    policy, obstacle = node.info.get("maxmemory_policy"), obstacle_to_eviction(node)
    severity, text, user = WARNING, "Memory is near maxmemory", largest_user(server)
    if refused or (obstacle and used >= limit and node.role != REPLICA):
        severity, text = CRITICAL, "Memory is full, and writes are refused"
        why += f" {number_of(refused, 'command')} got OOM {server.span}." if refused else " Writes get OOM."
        why += f" {obstacle or f'The policy {policy} does not free enough'}." if policy else ""
    elif policy is None:
        why += " The server does not report whether it evicts keys or refuses writes."
    elif obstacle:
        severity = (
            CRITICAL if used * 100 >= limit * MEMORY_CRITICAL_PERCENT and node.role != REPLICA else WARNING
        )
        why += f" {obstacle}: at the limit writes are refused with OOM."
    else:
        evicted, hits, misses = map(server.growth, ("evicted_keys", "keyspace_hits", "keyspace_misses"))
        why += f" The policy {policy} makes room by removing keys" + (
            f": {evicted:.0f} {server.span}." if evicted else "."
        )
        why += f" {hits * 100 / (hits + misses):.0f} % of the reads find their key." if misses else ""
        if misses and (of_evicted := server.window.growth(node, "keyspace_misses_evicted")) is not None:
            why += (
                f" {min(100, of_evicted * 100 / misses):.0f} % of the misses are for recently evicted keys."
            )
        if evicted and user and not user.is_cache and user.size > limit * CROWDED_SHARE:
            text = "Keys are evicted, because little memory is left for them"
        elif evicted * 2 >= misses >= LOOKUPS and hits < (hits + misses) * LOW_HIT_RATE:
            text = "The cache is too small: keys are evicted before they are read again"
        else:
            severity = NOTICE
    steps = server.config_set("maxmemory", proposed_limit(server), "If the host has room, raise maxmemory")
    if limit <= server.number("used_memory_startup"):
        why += " maxmemory is less than an empty server needs; a number without a unit means bytes."
    elif user:
        why, steps = f"{why} {user.text}", steps + user.steps
    elif severity != NOTICE:
        steps += (Step("Find the largest keys", server.cli("--memkeys"), phase=PREVENT),)
    if uneven := imbalance(server, UNEVEN_KEYS):
        why, steps = f"{why} {uneven[0]}", (*steps, uneven[1])
    if severity != NOTICE:
        why += server.difference("maxmemory") + server.difference("maxmemory-policy")
    if used > limit * ROOM and server.total("config|set") and not server.larger_value("maxmemory"):
        why += " Writes alone rarely exceed the limit so far: CONFIG SET may have lowered it."
    if refused and user:
        why += " The refused clients need not be those that have filled the memory."
    exceeded_ms = server.number("current_eviction_exceeded_time") if severity == CRITICAL else 0
    yield server.finding(
        severity, MEMORY, text, why, steps, explains=["OOM"], since=exceeded_ms and node.at - exceeded_ms / 1000,
        who=server.senders(of_application(server.rejected or server.failed)) if refused else "",
    )  # fmt: skip


def proposed_limit(server: Server) -> str:
    """It rises from the limit in large steps, so that it does not change with each sample."""
    needed = counted_bytes(server.node) / NEAR_SHARE + MB
    if (other := server.larger_value("maxmemory")) > needed:
        return str(other) if other % MB else f"{other // MB}mb"
    proposed = max(server.number("maxmemory"), 4 * MB) * ROOM
    while proposed < needed:
        proposed *= ROOM
    return f"{math.ceil(proposed / MB)}mb"


@server_rule(rank=310)
def script_cache(server: Server) -> Iterator[Finding]:
    count, used = server.number("number_of_cached_scripts"), server.number("used_memory_scripts")
    new = server.growth("number_of_cached_scripts") + server.growth("evicted_scripts")
    is_large = used >= (server.number("maxmemory") * SCRIPTS_SHARE or LARGE_BYTES) and used >= MB
    if not (is_large or (count >= MANY_SCRIPTS and new >= NEW_SCRIPTS)):
        return
    yield server.finding(
        WARNING, SCRIPT_CACHE, "Scripts fill the memory" if is_large else "Clients send ever new scripts",
        f"{number_of(count, 'cached script takes', 'cached scripts take')} {size_text(used)}; "
        f"{number_of(new, 'was', 'were')} added {server.span}. Probably values are written into the scripts' text.",
        [
            Step("Empty the cache", server.cli("SCRIPT", "FLUSH"), "the cached scripts, until clients load them again"),
            Step("Pass values as KEYS and ARGV", phase=PREVENT),
        ],
        who=server.senders(name for name in ("eval", "script|load") if name in server.calls), leads_to=["memory"],
    )  # fmt: skip


@server_rule(rank=320)
def resident_memory(server: Server) -> Iterator[Finding]:
    used, resident = server.number("used_memory"), server.number("used_memory_rss")
    host = server.number("total_system_memory")
    figures = f"It has allocated {size_text(used)}, and {size_text(resident)} are resident"
    # Before Redis 7, the whole backlog is allocated at once, and becomes resident only as it is filled.
    touched = used - max(0, server.number("mem_replication_backlog") - server.number("repl_backlog_histlen"))
    if touched >= LARGE_BYTES and 0 < resident < touched * SWAPPED_SHARE:
        yield server.finding(
            WARNING, SWAPPING, "Part of the data is probably in swap", f"{figures}.",
            [Step("If VmSwap in the process's status file confirms it, free or add memory on the host")],
            leads_to=["slow-commands", "stalls"],
        )  # fmt: skip
    elif fills_host(server):
        user = largest_user(server)
        yield server.finding(
            WARNING, SWAPPING, "The host is running out of memory",
            f"{figures}; the host has {size_text(host)}." + (f" {user.text}" if user else ""),
            [Step("Add memory to the host, or move keys to other servers"), *(user.steps if user else ())],
            leads_to=["slow-commands", "stalls", "persistence"],
        )  # fmt: skip
    # Gossamer's used_memory leaves out what its objects take beyond those of Redis.
    is_comparable = used and "gossamer_version" not in server.node.info
    if is_comparable and resident >= max(used * FRAGMENTED_RATIO, used + LARGE_BYTES):
        yield server.finding(
            NOTICE, FRAGMENTATION, "The process holds much more memory than its data needs", f"{figures}.",
            server.config_set("activedefrag", "yes", "If the host needs that memory, defragment it")
            if "jemalloc" in (server.node.info.get("mem_allocator") or "")
            else [Step("If the host needs that memory, move to a build with jemalloc, which has activedefrag")],
        )  # fmt: skip


@server_rule(rank=120)
def persistence(server: Server) -> Iterator[Finding]:
    info, refused = server.node.info, server.errors.get("MISCONF", 0)
    failures = (
        ("aof_last_write_status", "write of the append-only file", CRITICAL, ""),
        ("rdb_last_bgsave_status", "write of the snapshot", CRITICAL, "BGSAVE"),
        ("aof_last_bgrewrite_status", "rewrite of the append-only file", WARNING, "BGREWRITEAOF"),
    )
    for name, what, severity, command in failures:
        if info.get(name) in (None, "ok"):
            continue
        why = "A crash now loses data, and the server may refuse writes (MISCONF)."
        if refused:
            why = f"{number_of(refused, 'command was', 'commands were')} refused with MISCONF {server.span}."
        elif severity == WARNING:
            why = "The file keeps growing until a rewrite succeeds."
        if command == "BGSAVE" and (saved_at := server.number("rdb_last_save_time")):
            why += f" Nothing was saved for {duration(max(1, server.node.at - server.our_time(saved_at)))}."
        cause, step = write_failure(server, command)
        steps = [step]
        if command:
            steps.append(Step("Write the file again", server.cli(command)))
        yield server.finding(
            severity, PERSISTENCE, f"The last {what} failed",
            f"{why} {cause}".rstrip(), steps,
            who=server.senders(of_application(server.rejected)) if refused else "", explains=["MISCONF"],
        )  # fmt: skip
        return


def write_failure(server: Server, command: str) -> tuple[str, Step]:
    """What is known about its cause, and the repair."""
    directory = server.settings.get("dir")
    if directory == "":
        return "Its directory has been deleted.", Step(
            "Fail over to a replica, or make a backup to restore; only then restart it in a directory that exists",
            loses="the keys that neither a replica nor the backup has",
        )
    if directory and ATTACKED.search(directory):
        return f"dir is {directory}, which attackers set to run their own programs.", SECURE
    has_never_forked = server.node.number("total_forks") == 0 and "gossamer_version" not in server.node.info
    if command == "BGSAVE" and has_never_forked:
        return "The server could not fork.", Step(
            "Set vm.overcommit_memory to 1 on its host, and check its limits for memory and processes"
        )
    place = directory or "its directory"
    return "", Step(
        f"Let the server write to {place} (space, permissions, memory for the fork); {SEE_THE_LOG}"
    )
