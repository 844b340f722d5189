"""The rules for delays that no command causes: the host, the network, the disk, and a server's background work."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Change, Condition, Task
from gossamer.ops.diagnosis.changed_settings import is_raised
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.server_view import NAMED, RECENT_S, Server, duration, paragraph
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.waits import EXPLAINING_SHARE, STALL_US, Waits
from gossamer.ops.sampling.latency_events import LatencyEvent, latency_events
from gossamer.ops.sampling.round_trips import NOTICEABLE_MS

SLOW_NETWORK: Final = Kind("slow-network", "Every round trip from the tool to an idle server is slow.")
MASS_EXPIRY: Final = Kind(
    "mass-expiry",
    "Removing expired keys takes a large share of the server's time.",
    caused_by={"active-expire-effort": is_raised},
)

REPEATED: Final = 3
WAITING_SHARE: Final = 0.5
OWN_DELAY_SHARE: Final = 0.1  # of the server's delays
LARGE_PROCESS_BYTES: Final = 256 << 20  # the fork of a smaller one is slow only on an overloaded host
FREQUENT_FORK_S: Final = 120
DEFRAG_PERCENT: Final = 25  # of the CPU: the default of active-defrag-cycle-max
DEFRAG_EFFORTS: Final = (
    ("active-defrag-cycle-min", 1, "Lower the least effort of defragmentation"),
    ("active-defrag-cycle-max", 10, "Lower the greatest effort of defragmentation"),
)
DEFAULT_TENACITY: Final = 10
MASS_EVICTION_PER_S: Final = 10_000
HOST_HAS_ROOM: Final = Condition("host-has-room", "If the host has room")
MORE_CPU: Final = Step(
    "Give it a higher CPU limit, or a host that is less busy and does not swap", Task("add-cpu")
)
FASTER_DISK: Final = (
    Step("Move its files to a faster disk", Task("replace-disk")),
    Step("Stop the other programs that keep the disk busy", Task("relieve-disk"), is_alternative=True),
)
CHECK_HUGE_PAGES: Final = Step(
    "Check whether its host always uses transparent huge pages, which slow a fork down",
    Task("check-huge-pages"),
)
FEWER_FORKS: Final = (
    Step("Save less often, or on a replica", Change("save-less", directives=("save",))),
    CHECK_HUGE_PAGES,
)
# By the first word of an event of the latency monitor.
EVENT_STEPS: Final[Mapping[str, Sequence[Step]]] = {
    "expire": (
        Step(
            "Add a random part to the TTLs, so that the keys expire at different times", Task("change-client")
        ),
    ),
    "eviction": (
        Step(
            "Raise maxmemory", Change("raise-maxmemory", directives=("maxmemory",)), condition=HOST_HAS_ROOM
        ),
        Step("Write less at once", Task("change-client"), is_alternative=True),
    ),
    "fork": FEWER_FORKS,
    "aof": FASTER_DISK,
    "rdb": FASTER_DISK,
}


def host_delays(server: Server, waits: Waits) -> Iterator[Finding]:
    """Find the delays that the host or the network causes."""
    if waits.is_starved:
        yield starvation(server, waits)
    elif len(waits.interrupted) >= REPEATED:
        yield server.finding(
            NOTICE,
            kinds.STARVED,
            "The host interrupts the server",
            interruption_text(waits),
            [MORE_CPU],
            variant="interrupted",
        )
    elif waits.series and not waits.wait_ms and server.rate(max(waits.cpu_s, waits.loop_s)) < WAITING_SHARE:
        least_ms = min(min(each.fastest_ms, *each.waits_ms) for each in waits.series)
        if least_ms >= NOTICEABLE_MS:
            same_route = Condition("same-route", "If the clients take the same route")
            yield server.finding(
                NOTICE,
                SLOW_NETWORK,
                "The network to the server is slow",
                f"The server has time to spare, but no round trip from here took less than {least_ms:.0f} ms.",
                [
                    Step("Move them closer", Task("move-clients"), condition=same_route),
                    Step("Pipeline their commands", Task("change-client"), is_alternative=True),
                ],
            )


def starvation(server: Server, waits: Waits) -> Finding:
    fastest_ms = min(each.fastest_ms for each in waits.series)
    sentences = [
        f"It can answer in {fastest_ms:.1f} ms, runs no slow command, and uses {server.rate(waits.cpu_s):.0%} "
        "of a core, but its process keeps standing still.",
        waits.sentence,
        interruption_text(waits),
    ]
    is_shared = sum(each.own_delay_ms for each in waits.series) > OWN_DELAY_SHARE * sum(waits.delays_ms)
    if is_shared:
        sentences.append("This tool was short of CPU time too, so measure again from another host.")
    return server.finding(
        NOTICE if is_shared else WARNING,
        kinds.STARVED,
        "The server does not get enough CPU time",
        paragraph(*sentences),
        [MORE_CPU],
        leads_to=[
            kinds.CPU,
            kinds.STALLS,
            kinds.SLOW_ANSWERS,
            kinds.LAG,
            kinds.STALLED,
            kinds.QUORUM_LAG,
            kinds.TILT,
        ],
    )


def interruption_text(waits: Waits) -> str:
    if not waits.interrupted:
        return ""
    entry = waits.interrupted[0]
    return f"Even {entry.command}, which does no work, took {duration(entry.duration_us / 1e6)}."


def background_delays(server: Server, waits: Waits) -> Iterator[Finding]:
    """Find the stalls outside commands, which the slow log does not show."""
    events = recent_events(server)
    earlier = latency_events(server.first)
    new = [each for each in events if each not in earlier and server.our_time(each.at) >= server.first.at - 1]
    on_disk = [each for each in new if each.name.startswith("aof")]
    yield from slow_disk(server, waits, on_disk)
    yield from mass_expiry(server, waits)
    recorded = recorded_stall(server, [each for each in events if each not in on_disk], new)
    causes = (defragmentation(server, waits), eviction(server, waits), forks(server), recorded)
    if found := list(filter(None, causes)):
        yield min(found, key=lambda finding: finding.severity == NOTICE)
    else:
        yield from unexplained_waits(server, waits)


def recent_events(server: Server) -> list[LatencyEvent]:
    """The stalls outside commands that the server's latency monitor has recently recorded."""
    return [
        each
        for each in latency_events(server.node)
        if each.duration_ms * 1000 >= STALL_US
        and "command" not in each.name
        and server.node.at - server.our_time(each.at) <= RECENT_S
    ]


def mass_expiry(server: Server, waits: Waits) -> Iterator[Finding]:
    expiry_s = server.growth("expire_cycle_cpu_milliseconds") / 1000
    if server.growth("expired_time_cap_reached_count") < REPEATED or server.rate(expiry_s) < EXPLAINING_SHARE:
        return
    expired = server.growth("expired_keys")
    if expiry_s * 1000 >= expired > 0:
        text, event = "Large keys expire", "expire-del"
    else:
        text, event = "Many keys expire at once", "expire-cycle"
    figures = f"Removing {number_of(expired, 'key')} took {duration(expiry_s)} {server.span}."
    yield server.finding(
        WARNING,
        MASS_EXPIRY,
        text,
        paragraph(figures, waits.sentence),
        steps_for(server, event),
        leads_to=[kinds.CPU, kinds.STALLS],
        variant=event,
    )


def unexplained_waits(server: Server, waits: Waits) -> Iterator[Finding]:
    if waits.blocked_share >= WAITING_SHARE and not (waits.is_starved or waits.waits_for_disk):
        yield server.finding(
            NOTICE,
            kinds.STALLS,
            "The server waits although it has work",
            f"Outside commands, it was neither idle nor computing for {waits.blocked_share:.0%} of the time.",
            FASTER_DISK if server.growth("aof_current_size") else [MORE_CPU],
            variant="unexplained",
        )


def slow_disk(server: Server, waits: Waits, events: Sequence[LatencyEvent]) -> Iterator[Finding]:
    severity, why, steps = WARNING, events_text(events), list(FASTER_DISK)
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
            "appendfsync",
            "everysec",
            "Sync once a second",
            loses="the last second of writes if the host fails",
            is_alternative=True,
        )
    yield server.finding(
        severity,
        kinds.SLOW_DISK,
        "Clients wait for the disk",
        paragraph(why, waits.sentence),
        steps,
        leads_to=[kinds.CPU, kinds.SLOW_ANSWERS],
    )


def defragmentation(server: Server, waits: Waits) -> Finding | None:
    percent = server.number("active_defrag_running")
    attempts = server.growth("active_defrag_hits") + server.growth("active_defrag_misses")
    if percent < DEFRAG_PERCENT or not attempts:
        return None
    return server.finding(
        WARNING if percent > DEFRAG_PERCENT or waits.wait_ms else NOTICE,
        kinds.STALLS,
        "Active defragmentation delays the clients",
        paragraph(
            f"activedefrag takes up to {percent:.0f}% of its time, as active-defrag-cycle-max allows.",
            waits.sentence,
        ),
        steps_for(server, "active-defrag-cycle"),
        variant="defragmentation",
        leads_to=[kinds.CPU, kinds.STARVED],
    )


def eviction(server: Server, waits: Waits) -> Finding | None:
    """Report long eviction. A cache that only replaces its keys is back below its limit after each write."""
    evicted, over_s = server.growth("evicted_keys"), server.growth("total_eviction_exceeded_time") / 1000
    is_felt = waits.wait_ms or server.rate(evicted) >= MASS_EVICTION_PER_S
    if not (evicted and is_felt) or server.rate(over_s) < WAITING_SHARE:
        return None
    return server.finding(
        WARNING if waits.wait_ms else NOTICE,
        kinds.STALLS,
        "Eviction delays the clients",
        paragraph(
            f"It has evicted {number_of(evicted, 'key')} {server.span}, and was above its maxmemory of "
            f"{size_text(server.number('maxmemory'))} for {duration(over_s)}.",
            waits.sentence,
        ),
        steps_for(server, "eviction-cycle"),
        variant="eviction",
        leads_to=[kinds.CPU, kinds.STARVED],
    )


def forks(server: Server) -> Finding | None:
    """Report forks that are slow enough for the clients to notice."""
    count, total = server.growth("total_forks"), server.number("total_forks")
    fork_us, used = server.number("latest_fork_usec"), server.number("used_memory")
    if fork_us < NOTICEABLE_MS * 1000 or used < LARGE_PROCESS_BYTES or not total:
        return None
    period_s = server.elapsed_s / count if count > 1 else server.number("uptime_in_seconds") / total
    is_frequent = total >= REPEATED and period_s <= FREQUENT_FORK_S
    if not (count or (is_frequent and server.number("rdb_bgsave_in_progress"))):
        return None
    why = f"The last fork of its {size_text(used)} took {duration(fork_us / 1e6)}."
    if is_frequent:
        why += f" It forks about every {duration(period_s)}."
    requested = forking_commands(server)
    if not requested and (points := server.settings.get("save")):
        why += f' The setting save is "{points}".'
    return server.finding(
        WARNING if is_frequent and (fork_us >= STALL_US or count > 1) else NOTICE,
        kinds.STALLS,
        "The server stalls whenever it forks",
        why,
        FEWER_FORKS,
        who=server.senders(requested),
        variant="fork",
    )


def forking_commands(server: Server) -> list[str]:
    """The commands within the window that have asked for a snapshot."""
    return [name for name in ("bgsave", "bgrewriteaof", "psync", "sync") if name in server.calls]


def recorded_stall(
    server: Server, events: Sequence[LatencyEvent], new: Sequence[LatencyEvent]
) -> Finding | None:
    if not events:
        return None
    # One fork belongs to each snapshot.
    now = [each for each in events if each in new and each.name != "fork"]
    # A cycle that frees a large key is as long as that key's own event.
    worst = max(now or events, key=lambda each: (each.name.endswith("-del"), each.duration_ms))
    return server.finding(
        WARNING if now else NOTICE,
        kinds.STALLS,
        "The server has stalled outside commands",
        events_text(now or events),
        steps_for(server, worst.name),
        since=server.our_time(worst.at),
        is_lower_bound=True,
        leads_to=[kinds.STARVED, kinds.SLOW_ANSWERS],
    )


def steps_for(server: Server, event: str) -> Sequence[Step]:
    """The steps against the stalls that the latency monitor records under this name."""
    cause = event.partition("-")[0]
    if event in ("expire-del", "eviction-del") and server.settings.get(f"lazyfree-lazy-{cause}") != "yes":
        return server.config_set(f"lazyfree-lazy-{cause}", "yes", "Free large keys in the background")
    tenacity = "maxmemory-eviction-tenacity"
    if cause == "eviction" and (server.settings.number(tenacity) or 0) > DEFAULT_TENACITY:
        return server.config_set(tenacity, DEFAULT_TENACITY, "Evict in shorter steps")
    if event.startswith("active-defrag"):
        steps = [
            step
            for name, percent, text in DEFRAG_EFFORTS
            if (server.settings.number(name) or math.inf) > percent
            for step in server.config_set(name, percent, text)
        ]
        if steps:
            return steps
    return EVENT_STEPS.get(cause) or [Step("Read the server's advice", server.cli("LATENCY", "DOCTOR"))]


def events_text(events: Sequence[LatencyEvent]) -> str:
    listed = ", ".join(f"{each.name} ({each.duration_ms} ms)" for each in events[:NAMED])
    return f"Its latency monitor has recorded {listed}." if events else ""
