"""The rules for what keeps one server's clients waiting: slow commands, large replies, and their number."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from statistics import median
from typing import Final

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.key_encoding import key_text
from gossamer.ops.diagnosis.changed_settings import became, is_raised
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules import stalls as stall_rules
from gossamer.ops.diagnosis.server_view import (
    NAMED,
    RECENT_S,
    Server,
    command_text,
    duration,
    of_application,
)
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.waits import BUSY_SHARE, QUEUE_S, QUEUED_MS, STALL_US, Waits, examines
from gossamer.ops.sampling.slow_log import LARGE_REPLIES, REPLICATION, SlowCommand, slow_commands

SLOW_COMMANDS: Final = Kind(
    "slow-commands", "Slow commands stall the server repeatedly, or take a large share of its time."
)
LARGE_REPLIES: Final = Kind("large-replies", "The server sends much data in very large replies.")
CPU: Final = Kind(
    "cpu",
    "The main thread uses nearly a whole core, or is never idle under a CPU limit.",
    caused_by={"hz": is_raised, "maxmemory-samples": is_raised, "loglevel": became("debug")},
)

LONG_STALL_US: Final = 1_000_000
SLOW_SHARE: Final = 0.1  # of the server's time
COSTLY_SHARE: Final = 0.25
LIMITED_SHARE: Final = 0.05
LONG_PIPELINE: Final = 100  # commands in one read from a socket
MONITOR_CALLS: Final = 30  # of one command in the window; the monitor itself sends fewer
REPEATED: Final = 3
EPISODE_GAP_S: Final = 2  # the log's times are whole seconds
PERIOD_MAX_S: Final = 60  # times the number of repetitions that prove it
LATE: Final = 1.5  # periods without a stall, after which the stalls count as over
LARGE_REPLY_BYTES: Final = 256 << 10
LARGE_OUTPUT_BYTES: Final = 8 << 20  # per second
MANY_CLIENTS: Final = 20
SCRIPTS: Final = ("eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro", "exec")
BULK_COMMANDS: Final = frozenset(
    "SET MSET HSET HMSET SADD ZADD LPUSH RPUSH XADD RESTORE RESTORE-ASKING EXEC JSON.SET JSON.MSET".split()
)
# One stall by these is no mere interruption of the process, if the server has had LARGE_DATA_BYTES.
WHOLE_VALUE_COMMANDS: Final = frozenset(
    "DEL KEYS HGETALL HKEYS HVALS SMEMBERS LRANGE ZRANGE SORT SUNION SUNIONSTORE ZUNIONSTORE".split()
)
LARGE_DATA_BYTES: Final = 8 << 20
ADVICE: Final = {
    "Use SCAN instead of KEYS": "KEYS",
    "Run fewer SCAN loops at once, with a smaller COUNT, or keep the wanted names in a set": "SCAN",
    "Read the key in parts, with HSCAN, SSCAN, ZSCAN or a range": "HGETALL,HKEYS,HVALS,SMEMBERS,LRANGE,ZRANGE,"
    "ZREVRANGE,ZRANGEBYSCORE,ZREVRANGEBYSCORE,XRANGE,XREVRANGE",
    "Keep the list short, or use a sorted set instead": "LREM,LINSERT,LPOS,LINDEX,LSET",
    "Delete fewer keys at a time, with UNLINK": "DEL,UNLINK",
    "Add ASYNC to the flush": "FLUSHALL,FLUSHDB",
    "Use BGSAVE instead of SAVE": "SAVE",
    "Ask for fewer snapshots, each of which forks the server": "BGSAVE,BGREWRITEAOF,SYNC,PSYNC",
    "Leave SAMPLES out of MEMORY USAGE": "MEMORY USAGE",
    "Keep the connections and the map of slots between requests": "CLUSTER SLOTS,CLUSTER NODES,CLUSTER SHARDS,COMMAND",
    "Make the script or transaction do less in each call": ",".join(SCRIPTS).upper(),
}
CONSEQUENCES: Final = ("cpu", "stalls", "slow-answers", "stalled", "sentinel-down", "quorum-lag", "hot-shard")


def culprit(entries: Sequence[SlowCommand]) -> str:
    """The first entry's command, with the most frequent keys and clients of all."""
    keys = Counter(key_text(each.key.encode("latin-1")) for each in entries if each.key)
    clients = Counter(each.client + (each.client_name and f" ({each.client_name})") for each in entries)
    on, by = (", ".join(name for name, _ in each.most_common(NAMED) if name) for each in (keys, clients))
    return entries[0].command + (on and f" on {on}") + (by and f" from {by}")


def total_us(entries: Sequence[SlowCommand]) -> int:
    return sum(each.duration_us for each in entries)


def costliest(entries: Sequence[SlowCommand]) -> list[SlowCommand]:
    """The entries of the command that took most time."""
    groups: dict[str, list[SlowCommand]] = {}
    for entry in entries:
        groups.setdefault(entry.command, []).append(entry)
    return max(groups.values(), key=total_us, default=[])


def period_s(server: Server, stalls: Sequence[SlowCommand]) -> float:
    """How often the stalls recur; 0 if they do not, or if the next one is overdue."""
    times = sorted({each.at for each in stalls})
    starts = times[:1] + [later for earlier, later in pairwise(times) if later - earlier >= EPISODE_GAP_S]
    gaps = [later - earlier for earlier, later in pairwise(starts)][-REPEATED:]
    if not gaps or (period := median(gaps)) > PERIOD_MAX_S * len(gaps):
        return 0
    return period if server.node.at - server.our_time(times[-1]) <= period * LATE + 1 else 0


@server_rule(rank=300)
def delays(server: Server) -> Iterator[Finding]:
    waits = Waits(server)
    rules = (slow, stall_rules.outside_commands, stall_rules.of_host, large_replies)
    found = [alert for rule in rules for alert in rule(server, waits)]
    yield from found
    late_s = [each.silent_s for each in server.answers if each.silent_s]
    if late_s and all(alert.severity == NOTICE for alert in found) and not server.number("loading"):
        yield server.finding(
            WARNING if len(late_s) > 1 else NOTICE, "slow-answers", "The server runs, but answers late",
            f"An answer took {duration(max(late_s))}.",
            [Step("Check its host for a CPU limit, swapping or a stalled disk")],
        )  # fmt: skip


def slow(server: Server, waits: Waits) -> Iterator[Finding]:
    logged = waits.blocking
    new = waits.new(logged)
    stalls = [each for each in logged if each.duration_us >= STALL_US]
    recent = [each for each in stalls if server.node.at - server.our_time(each.at) <= RECENT_S]
    is_stalling = any(
        each.duration_us >= LONG_STALL_US or (each.duration_us >= STALL_US and len(recent) > 1)
        for each in new
    )
    if is_stalling or (len(new) >= REPEATED and total_us(new) >= server.elapsed_s * 1e6 * SLOW_SHARE):
        text = f"{number_of(len(new), 'slow command')} took {duration(total_us(new) / 1e6)} {server.span}"
        command = costliest(new)[0].command
        severity = WARNING if is_stalling else load_severity(waits, command)
        yield slow_alert(server, severity, command, logged, f"{text}.{waits.sentence}".rstrip("."))
    elif alert := recurring_stall(server, stalls, recent):
        yield alert
    elif alert := costly_command(server, waits):
        yield alert
    elif len(recent) > 1 or total_us(recent) >= LONG_STALL_US or is_due_to_size(server, recent):
        ago = duration(max(1, server.node.at - server.our_time(recent[0].at)))
        yield slow_alert(
            server, NOTICE, costliest(recent)[0].command, recent, f"The last stall was {ago} ago"
        )


def is_due_to_size(server: Server, stalls: Sequence[SlowCommand]) -> bool:
    peak_bytes = server.number("used_memory_peak") - server.number("used_memory_startup")
    return peak_bytes >= LARGE_DATA_BYTES and any(each.command in WHOLE_VALUE_COMMANDS for each in stalls)


def recurring_stall(
    server: Server, stalls: Sequence[SlowCommand], recent: Sequence[SlowCommand]
) -> Finding | None:
    """Stalls by different commands are no pattern."""
    groups = (
        [each for each in stalls if each.command == name] for name in sorted({e.command for e in recent})
    )
    for group in sorted(groups, key=total_us, reverse=True):
        if period := period_s(server, group):
            return slow_alert(
                server, WARNING, group[0].command, group, f"It stalls about every {period:.0f} s"
            )
    return None


def load_severity(waits: Waits, command: str) -> str:
    """A bulk load or a scan keeps the server busy on purpose, in steps between which it serves other clients."""
    server = waits.server
    # Several scans at once leave no such gaps.
    are_many = server.calls.get("scan", 0) >= 2 * server.growth("eventloop_cycles")
    if waits.wait_ms or (command == "SCAN" and are_many and waits.round_s * 1000 >= QUEUED_MS):
        return WARNING
    is_loading = command in BULK_COMMANDS and (server.growth("used_memory") or server.growth("evicted_keys"))
    return NOTICE if is_loading or command in ("SCAN", "MIGRATE") else WARNING


def slow_alert(
    server: Server, severity: str, command: str, logged: Sequence[SlowCommand], why: str
) -> Finding:
    entries = [each for each in logged if each.command == command]
    for index, (later, earlier) in enumerate(pairwise(entries), 1):
        if later.at - earlier.at > RECENT_S:
            entries = entries[:index]
            break
    longest_s = max(each.duration_us for each in entries) / 1e6
    steps = advice(server, command)
    if all(each.client == REPLICATION for each in entries):
        primary = cli_command(str(server.node.status.primary), "SLOWLOG", "GET", 10)
        steps = [Step("Find the client on the primary, whose writes this replica repeats", primary)]
    return server.finding(
        severity, SLOW_COMMANDS, "Commands were slow" if severity == NOTICE else "Slow commands delay all clients",
        f"{why}. The slow log has {command} {number_of(len(entries), 'time')}, with up to {duration(longest_s)}.",
        steps, who=culprit(entries), since=server.our_time(entries[-1].at), is_lower_bound=True,
        explains=["BUSY"] if severity != NOTICE else [], leads_to=CONSEQUENCES,
    )  # fmt: skip


def advice(server: Server, command: str) -> Sequence[Step]:
    known = (text for text, commands in ADVICE.items() if command in commands.split(","))
    step = Step(f"{next(known, f'Send {command} less often or on less data')}, or stop that client")
    if command == "DEL" and server.settings.get(name := "lazyfree-lazy-user-del") == "no":
        return [
            step,
            *server.config_set(name, "yes", "Free large keys in the background", is_alternative=True),
        ]
    return [step]


def costly_command(server: Server, waits: Waits) -> Finding | None:
    """From the statistics, for calls that the slow log does not have."""
    for name, time_us in list(waits.time_us.items())[:1]:
        calls, command = server.calls.get(name, 0), command_text(name)
        if examines(name):
            is_repeated = calls >= MONITOR_CALLS
        else:
            # One call can be nearly all of the time, such as the one that loads the Lua runtime.
            logged_us = [each.duration_us for each in waits.new(waits.entries) if each.command == command]
            is_spread = max(logged_us, default=0) < time_us * 0.9
            is_repeated = (calls >= REPEATED and is_spread) or (name == "exec" and time_us >= LONG_STALL_US)
        if is_repeated and waits.is_costly(name, COSTLY_SHARE) and not waits.is_starved:
            return server.finding(
                load_severity(waits, command), SLOW_COMMANDS, "Slow commands delay all clients",
                f"{number_of(calls, 'call')} of {command} took {duration(time_us / 1e6)} "
                f"{server.span}.{waits.sentence}",
                advice(server, command), who=server.senders([name]), leads_to=CONSEQUENCES,
            )  # fmt: skip
    return None


def large_replies(server: Server, waits: Waits) -> Iterator[Finding]:
    if server.number("connected_slaves") and "total_net_repl_output_bytes" not in server.node.info:
        return
    sent = server.growth("total_net_output_bytes") - server.growth("total_net_repl_output_bytes")
    if server.rate(sent) < LARGE_OUTPUT_BYTES or not server.time_us:
        return
    name = next(iter(server.time_us))
    logged = [
        each
        for each in slow_commands(server.node, LARGE_REPLIES) or []
        if server.our_time(each.at) >= server.first.at - 1 and not waits.is_own(each)
    ]
    calls = sum(of_application(server.calls).values())
    if len(logged) >= REPEATED:
        name, reply_bytes = logged[0].command.lower(), float(logged[0].duration_us)
    else:
        reply_bytes = sent / calls if calls >= REPEATED else 0
    if reply_bytes >= LARGE_REPLY_BYTES and name not in ("dump", "publish"):
        yield server.finding(
            WARNING, LARGE_REPLIES, "Large replies load the server and the network",
            f"It sends {size_text(server.rate(sent))} a second, in replies of about {size_text(reply_bytes)}."
            + ("" if logged else f" {server.cli('--bigkeys')} finds the largest keys."),
            [Step("Split or compress the values, read them in parts, or cache them in the client")],
            who=culprit(costliest(logged)) if logged else server.senders([name]), leads_to=["cpu", "slow-commands"],
        )  # fmt: skip


@server_rule(rank=340)
def cpu(server: Server) -> Iterator[Finding]:
    """A bulk load also uses a whole core, but it has few clients, and adds keys. A benchmark has short waits.

    Under a CPU limit the main thread never gets a whole core, so the time of its event loop counts too.
    """
    waits = Waits(server)
    share, loop_s, wait_s = server.rate(waits.cpu_s), waits.loop_s, waits.round_s
    has_many = server.number("connected_clients") >= MANY_CLIENTS
    is_limited = share < BUSY_SHARE and server.rate(loop_s) >= BUSY_SHARE and wait_s >= QUEUE_S and has_many
    calls = server.growth("total_commands_processed")
    # A few slow commands, or a pause of the process, also fill the event loop's time.
    is_felt = waits.wait_ms and share >= COSTLY_SHARE and not waits.is_starved
    if not (share >= BUSY_SHARE or is_felt or (is_limited and share >= LIMITED_SHARE)):
        return
    commands = [
        name for name in waits.time_us if name in server.time_us or server.calls.get(name, 0) >= MONITOR_CALLS
    ]
    if not commands:
        return
    added = (server.node.info.known_key_count() or 0) - (server.first.info.known_key_count() or 0)
    # With I/O threads, the main thread spins while it waits for them.
    is_overloaded = has_many and (wait_s >= QUEUE_S if loop_s else not server.number("io_threads_active"))
    why = f"It uses {min(share, 1) * 100:.0f} % of a core for {number_of(server.rate(calls), 'command')} a second."
    steps = [Step("Cache the hot keys in the clients, read from replicas, or add shards")]
    if (reads := server.growth("total_reads_processed")) and calls >= reads * LONG_PIPELINE:
        if not any(name in SCRIPTS for name in commands[:1]):  # their commands are counted too
            why += f" They arrive in pipelines of at least {calls / reads:.0f}."
        steps = [Step("Send shorter pipelines, transactions or scripts, from fewer clients at once")]
    elif commands[0] in ("scan", "keys") or examines(commands[0]):
        steps = [*advice(server, command_text(commands[0]))]
    if wait_s >= QUEUE_S:
        why += f" One round over its clients takes {duration(wait_s)}."
    if is_limited:
        why += " It is never idle, so it does not get all the CPU time that it needs."
        steps.append(replace(stall_rules.MORE_CPU, is_alternative=True))
    yield server.finding(
        WARNING if is_felt or (is_overloaded and added * 10 < calls) else NOTICE, CPU,
        "The server's main thread is saturated", why + waits.sentence, steps, who=server.senders(commands),
    )  # fmt: skip
