"""The rules for delays that no command causes: the host, the network, the disk, and a server's background work."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis.changed_settings import became, is_raised
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.server_view import NAMED, RECENT_S, Server, duration
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.waits import EXPLAINING_SHARE, STALL_US, Waits
from gossamer.ops.sampling.latency_events import LatencyEvent, latency_events
from gossamer.ops.sampling.round_trips import NOTICEABLE_MS

STARVED: Final = Kind(
    "starved", "Requests wait although the server computes little, as under a container's CPU limit."
)
SLOW_NETWORK: Final = Kind("slow-network", "Every round trip from the tool to an idle server is slow.")
SLOW_DISK: Final = Kind("slow-disk", "Clients wait for the AOF.", caused_by={"appendfsync": became("always")})
MASS_EXPIRY: Final = Kind(
    "mass-expiry",
    "Removing expired keys takes a large share of the server's time.",
    caused_by={"active-expire-effort": is_raised},
)
STALLS: Final = Kind(
    "stalls", "Work outside commands, such as forks, eviction or defragmentation, delays the clients."
)

REPEATED: Final = 3
WAITING_SHARE: Final = 0.5
OWN_DELAY_SHARE: Final = 0.1  # of the server's delays
LARGE_PROCESS_BYTES: Final = 256 << 20  # the fork of a smaller one is slow only on an overloaded host
FREQUENT_FORK_S: Final = 120
DEFRAG_PERCENT: Final = 25  # of the CPU: the default of active-defrag-cycle-max
DEFAULT_TENACITY: Final = 10
MASS_EVICTION_PER_S: Final = 10_000
MORE_CPU: Final = Step(
    "Raise its container's CPU limit, or stop what else takes its host's CPU or makes it swap"
)
FASTER_DISK: Final = Step(
    "Move its files to a faster disk, or stop the other programs that keep the disk busy"
)
SPREAD_TTLS: Final = Step("Add a random part to the TTLs, so that the keys expire at different times")
FEWER_FORKS: Final = Step("Save less often or on a replica, and turn transparent huge pages off on its host")


def of_host(server: Server, waits: Waits) -> Iterator[Finding]:
    logged = ""
    if entries := waits.interrupted:
        logged = (
            f" Even {entries[0].command}, which does no work, took {duration(entries[0].duration_us / 1e6)}."
        )
    if waits.is_starved:
        why = (
            f"It can answer in {min(each.fastest_ms for each in waits.series):.1f} ms, runs no slow command, and uses "
            f"{server.rate(waits.cpu_s):.0%} of a core, but its process keeps standing still.{waits.sentence}{logged}"
        )
        is_shared = sum(each.own_delay_ms for each in waits.series) > OWN_DELAY_SHARE * sum(waits.delays_ms)
        if is_shared:
            why += " This tool was short of CPU time too, so measure again from another host."
        yield server.finding(
            NOTICE if is_shared else WARNING, STARVED, "The server does not get enough CPU time", why, [MORE_CPU],
            leads_to=["cpu", "stalls", "slow-answers", "lag", "stalled", "quorum-lag", "tilt"],
        )  # fmt: skip
    elif len(entries) >= REPEATED:
        yield server.finding(NOTICE, STARVED, "The host interrupts the server", logged.strip(), [MORE_CPU])
    elif waits.series and not waits.wait_ms and server.rate(max(waits.cpu_s, waits.loop_s)) < WAITING_SHARE:
        least_ms = min(min(each.fastest_ms, *each.waits_ms) for each in waits.series)
        if least_ms >= NOTICEABLE_MS:
            yield server.finding(
                NOTICE, SLOW_NETWORK, "The network to the server is slow",
                f"The server has time to spare, but no round trip from here took less than {least_ms:.0f} ms.",
                [Step("If the clients take the same route, move them closer, or pipeline their commands")],
            )  # fmt: skip


def outside_commands(server: Server, waits: Waits) -> Iterator[Finding]:
    """Stalls that the slow log does not show."""
    events = [
        each
        for each in latency_events(server.node)
        if each.duration_ms * 1000 >= STALL_US
        and "command" not in each.name
        and server.node.at - server.our_time(each.at) <= RECENT_S
    ]
    earlier = latency_events(server.first)
    new = [each for each in events if each not in earlier and server.our_time(each.at) >= server.first.at - 1]
    on_disk = [each for each in new if each.name.startswith("aof")]
    yield from slow_disk(server, waits, on_disk)
    expiry_s = server.growth("expire_cycle_cpu_milliseconds") / 1000
    if (
        server.growth("expired_time_cap_reached_count") >= REPEATED
        and server.rate(expiry_s) >= EXPLAINING_SHARE
    ):
        expired = server.growth("expired_keys")
        are_large = expiry_s * 1000 >= expired > 0
        yield server.finding(
            WARNING, MASS_EXPIRY, "Large keys expire" if are_large else "Many keys expire at once",
            f"Removing {number_of(expired, 'key')} took {duration(expiry_s)} {server.span}.{waits.sentence}",
            steps_for(server, "expire-del" if are_large else "expire-cycle"), leads_to=["cpu", "stalls"],
        )  # fmt: skip
    recorded = recorded_stall(server, [each for each in events if each not in on_disk], new)
    found = [
        *filter(None, (defragmentation(server, waits), eviction(server, waits), forks(server), recorded))
    ]
    if found:
        yield min(found, key=lambda alert: alert.severity == NOTICE)
    elif waits.blocked_share >= WAITING_SHARE and not (waits.is_starved or waits.waits_for_disk):
        yield server.finding(
            NOTICE, STALLS, "The server waits although it has work",
            f"Outside commands, it was neither idle nor computing for {waits.blocked_share:.0%} of the time.",
            [FASTER_DISK if server.growth("aof_current_size") else MORE_CPU],
        )  # fmt: skip


def slow_disk(server: Server, waits: Waits, events: Sequence[LatencyEvent]) -> Iterator[Finding]:
    severity, why, steps = WARNING, events_text(events), [FASTER_DISK]
    is_quorum = bool(server.node.status.quorum.state)
    if delayed := server.growth("aof_delayed_fsync"):
        why = why or f"{number_of(delayed, 'fsync')} took more than two seconds {server.span}."
    elif not why:
        if not waits.waits_for_disk or (waits.blocked_share < WAITING_SHARE and not waits.wait_ms):
            return
        why = f"It writes its AOF, and neither idles nor computes for {waits.blocked_share:.0%} of the time."
        if waits.wait_ms < (STALL_US / 1000 if is_quorum else NOTICEABLE_MS):
            severity = NOTICE
    if server.number("aof_rewrite_in_progress") or server.number("rdb_bgsave_in_progress"):
        why += " A snapshot or an AOF rewrite is using the disk too."
    if server.settings.get("appendfsync") == "always" and not is_quorum:
        why += " With appendfsync always, all clients wait for each fsync."
        steps += server.config_set(
            "appendfsync", "everysec", "Sync once a second", loses="the last second of writes if the host fails",
            is_alternative=True,
        )  # fmt: skip
    yield server.finding(
        severity, SLOW_DISK, "Clients wait for the disk", why + waits.sentence, steps,
        leads_to=["cpu", "slow-answers"],
    )  # fmt: skip


def defragmentation(server: Server, waits: Waits) -> Finding | None:
    percent = server.number("active_defrag_running")
    if percent < DEFRAG_PERCENT or not server.growth("active_defrag_hits") + server.growth(
        "active_defrag_misses"
    ):
        return None
    return server.finding(
        WARNING if percent > DEFRAG_PERCENT or waits.wait_ms else NOTICE, STALLS,
        "Active defragmentation delays the clients",
        f"activedefrag takes up to {percent:.0f}% of its time, as active-defrag-cycle-max allows.{waits.sentence}",
        steps_for(server, "active-defrag-cycle"), leads_to=["cpu", "starved"],
    )  # fmt: skip


def eviction(server: Server, waits: Waits) -> Finding | None:
    """A cache that only replaces its keys is back below its limit after each write."""
    evicted, over_s = server.growth("evicted_keys"), server.growth("total_eviction_exceeded_time") / 1000
    is_felt = waits.wait_ms or server.rate(evicted) >= MASS_EVICTION_PER_S
    if not (evicted and is_felt) or server.rate(over_s) < WAITING_SHARE:
        return None
    return server.finding(
        WARNING if waits.wait_ms else NOTICE, STALLS, "Eviction delays the clients",
        f"It has evicted {number_of(evicted, 'key')} {server.span}, and was above its maxmemory of "
        f"{size_text(server.number('maxmemory'))} for {duration(over_s)}.{waits.sentence}",
        steps_for(server, "eviction-cycle"), leads_to=["cpu", "starved"],
    )  # fmt: skip


def forks(server: Server) -> Finding | None:
    count, fork_us, used = (
        server.growth("total_forks"),
        server.number("latest_fork_usec"),
        server.number("used_memory"),
    )
    total = server.number("total_forks")
    if fork_us < NOTICEABLE_MS * 1000 or used < LARGE_PROCESS_BYTES or not total:
        return None
    period_s = server.elapsed_s / count if count > 1 else server.number("uptime_in_seconds") / total
    is_frequent = total >= REPEATED and period_s <= FREQUENT_FORK_S
    if not (count or (is_frequent and server.number("rdb_bgsave_in_progress"))):
        return None
    why = f"The last fork of its {size_text(used)} took {duration(fork_us / 1e6)}."
    if is_frequent:
        why += f" It forks about every {duration(period_s)}."
    requested = [name for name in ("bgsave", "bgrewriteaof", "psync", "sync") if name in server.calls]
    if not requested and (points := server.settings.get("save")):
        why += f' The setting save is "{points}".'
    return server.finding(
        WARNING if is_frequent and (fork_us >= STALL_US or count > 1) else NOTICE, STALLS,
        "The server stalls whenever it forks", why, [FEWER_FORKS], who=server.senders(requested),
    )  # fmt: skip


def recorded_stall(
    server: Server, events: Sequence[LatencyEvent], new: Sequence[LatencyEvent]
) -> Finding | None:
    if not events:
        return None
    now = [
        each for each in events if each in new and each.name != "fork"
    ]  # one fork belongs to each snapshot
    # A cycle that frees a large key is as long as that key's own event.
    worst = max(now or events, key=lambda each: (each.name.endswith("-del"), each.duration_ms))
    return server.finding(
        WARNING if now else NOTICE, STALLS, "The server has stalled outside commands", events_text(now or events),
        steps_for(server, worst.name), since=server.our_time(worst.at), is_lower_bound=True,
        leads_to=["starved", "slow-answers"],
    )  # fmt: skip


def steps_for(server: Server, event: str) -> Sequence[Step]:
    """`event` is a name from the latency monitor."""
    cause = event.partition("-")[0]
    if event in ("expire-del", "eviction-del") and server.settings.get(f"lazyfree-lazy-{cause}") != "yes":
        return server.config_set(f"lazyfree-lazy-{cause}", "yes", "Free large keys in the background")
    tenacity = "maxmemory-eviction-tenacity"
    if cause == "eviction" and (server.settings.number(tenacity) or 0) > DEFAULT_TENACITY:
        return server.config_set(tenacity, DEFAULT_TENACITY, "Evict in shorter steps")
    if event.startswith("active-defrag"):
        return (
            *server.config_set("active-defrag-cycle-min", 1, "Lower the least effort of defragmentation"),
            *server.config_set("active-defrag-cycle-max", 10, "Lower its greatest effort"),
        )
    steps = {
        "expire": SPREAD_TTLS,
        "eviction": Step("Raise maxmemory if the host has room, or write less at once"),
        "fork": FEWER_FORKS,
        "aof": FASTER_DISK,
        "rdb": FASTER_DISK,
    }
    return [steps.get(cause) or Step("Read the server's advice", server.cli("LATENCY", "DOCTOR"))]


def events_text(events: Sequence[LatencyEvent]) -> str:
    listed = ", ".join(f"{each.name} ({each.duration_ms} ms)" for each in events[:NAMED])
    return listed and f"Its latency monitor has recorded {listed}."
