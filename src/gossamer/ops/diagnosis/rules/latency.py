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
from gossamer.ops.common.memory_sizes import saved_bytes
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Task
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
    paragraph,
)
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.waits import BUSY_SHARE, QUEUE_S, QUEUED_MS, STALL_US, Waits, examines
from gossamer.ops.sampling import slow_log
from gossamer.ops.sampling.slow_log import REPLICATION, SlowCommand, slow_commands

LARGE_REPLIES: Final = Kind("large-replies", "The server sends much data in very large replies.")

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
# The change in a client, and the commands that it is for.
ADVICE: Final = {
    Step("Use SCAN instead of KEYS", Task("use-scan")): "KEYS",
    Step(
        "Run fewer SCAN loops at once, with a smaller COUNT, or keep the wanted names in a set",
        Task("scan-less"),
    ): "SCAN",
    Step(
        "Read the key in parts, with HSCAN, SSCAN, ZSCAN or a range", Task("read-in-parts")
    ): "HGETALL,HKEYS,HVALS,SMEMBERS,LRANGE,ZRANGE,ZREVRANGE,ZRANGEBYSCORE,ZREVRANGEBYSCORE,XRANGE,XREVRANGE",
    Step(
        "Keep the list short, or use a sorted set instead", Task("shorten-list")
    ): "LREM,LINSERT,LPOS,LINDEX,LSET",
    Step("Delete fewer keys at a time, with UNLINK", Task("use-unlink")): "DEL,UNLINK",
    Step("Add ASYNC to the flush", Task("flush-async")): "FLUSHALL,FLUSHDB",
    Step("Use BGSAVE instead of SAVE", Task("use-bgsave")): "SAVE",
    Step(
        "Ask for fewer snapshots, each of which forks the server", Task("save-less")
    ): "BGSAVE,BGREWRITEAOF,SYNC,PSYNC",
    Step("Leave SAMPLES out of MEMORY USAGE", Task("omit-samples")): "MEMORY USAGE",
    Step(
        "Keep the connections and the map of slots between requests", Task("keep-connections")
    ): "CLUSTER SLOTS,CLUSTER NODES,CLUSTER SHARDS,COMMAND",
    Step("Make the script or transaction do less in each call", Task("shorten-script")): ",".join(
        SCRIPTS
    ).upper(),
}
CHANGE_CLIENT: Final = Task("change-client")
STOP_CLIENT: Final = Step("Stop that client", Task("stop-client"), is_alternative=True)
CONSEQUENCES: Final = (
    kinds.CPU,
    kinds.STALLS,
    kinds.SLOW_ANSWERS,
    kinds.STALLED,
    kinds.SENTINEL_DOWN,
    kinds.QUORUM_LAG,
    kinds.HOT_SHARD,
)


def culprit(entries: Sequence[SlowCommand]) -> str:
    """The first entry's command, with the most frequent keys and clients of all."""
    keys = Counter(key_text(each.key.encode("latin-1")) for each in entries if each.key)
    clients = Counter(
        f"{each.client} ({each.client_name})" if each.client_name else each.client for each in entries
    )
    text = entries[0].command
    for preposition, counts in (("on", keys), ("from", clients)):
        if names := ", ".join(name for name, _ in counts.most_common(NAMED) if name):
            text += f" {preposition} {names}"
    return text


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
    """Find what keeps the clients waiting. Late answers are reported only if nothing explains them."""
    waits = Waits(server)
    checks = (command_delays, stall_rules.background_delays, stall_rules.host_delays, large_replies)
    found = [finding for check in checks for finding in check(server, waits)]
    yield from found
    late_s = [each.silent_s for each in server.answers if each.silent_s]
    if late_s and all(finding.severity == NOTICE for finding in found) and not server.number("loading"):
        yield server.finding(
            WARNING if len(late_s) > 1 else NOTICE,
            kinds.SLOW_ANSWERS,
            "The server runs, but answers late",
            f"An answer took {duration(max(late_s))}.",
            [Step("Check its host for a CPU limit, swapping or a stalled disk", Task("check-host"))],
            variant="late",
        )


def command_delays(server: Server, waits: Waits) -> Iterator[Finding]:
    """Report slow commands once, from the strongest evidence."""
    stalls = [each for each in waits.blocking if each.duration_us >= STALL_US]
    recent = [each for each in stalls if server.node.at - server.our_time(each.at) <= RECENT_S]
    finding = (
        present_slow_commands(server, waits, recent)
        or recurring_stall(server, stalls, recent)
        or costly_command(server, waits)
        or past_stall(server, recent)
    )
    if finding:
        yield finding


def present_slow_commands(
    server: Server, waits: Waits, recent_stalls: Sequence[SlowCommand]
) -> Finding | None:
    """Report the commands that were logged within the window, if they stall the server or take much of its time."""
    new = waits.new_entries(waits.blocking)
    least_stall_us = STALL_US if len(recent_stalls) > 1 else LONG_STALL_US
    is_stalling = any(each.duration_us >= least_stall_us for each in new)
    is_busy = len(new) >= REPEATED and total_us(new) >= server.elapsed_s * 1e6 * SLOW_SHARE
    if not (is_stalling or is_busy):
        return None
    command = costliest(new)[0].command
    severity = WARNING if is_stalling else load_severity(waits, command)
    figures = f"{number_of(len(new), 'slow command')} took {duration(total_us(new) / 1e6)} {server.span}."
    return slow_log_finding(server, severity, command, waits.blocking, paragraph(figures, waits.sentence))


def past_stall(server: Server, recent: Sequence[SlowCommand]) -> Finding | None:
    if len(recent) > 1 or total_us(recent) >= LONG_STALL_US or is_due_to_size(server, recent):
        ago = duration(max(1, server.node.at - server.our_time(recent[0].at)))
        return slow_log_finding(
            server, NOTICE, costliest(recent)[0].command, recent, f"The last stall was {ago} ago."
        )
    return None


def is_due_to_size(server: Server, stalls: Sequence[SlowCommand]) -> bool:
    peak_bytes = server.number("used_memory_peak") - server.number("used_memory_startup")
    peak_bytes += saved_bytes(server.node.info)
    return peak_bytes >= LARGE_DATA_BYTES and any(each.command in WHOLE_VALUE_COMMANDS for each in stalls)


def recurring_stall(
    server: Server, stalls: Sequence[SlowCommand], recent: Sequence[SlowCommand]
) -> Finding | None:
    """Report a command that stalls the server periodically. Stalls by different commands are no pattern."""
    groups = (
        [each for each in stalls if each.command == name] for name in sorted({e.command for e in recent})
    )
    for group in sorted(groups, key=total_us, reverse=True):
        if period := period_s(server, group):
            return slow_log_finding(
                server, WARNING, group[0].command, group, f"It stalls about every {period:.0f} s."
            )
    return None


def load_severity(waits: Waits, command: str) -> str:
    """The severity of a command that takes much of the server's time.

    A bulk load or a scan keeps the server busy on purpose, in steps between which it serves other clients.
    """
    server = waits.server
    # Several scans at once leave no such gaps.
    are_many = server.calls.get("scan", 0) >= 2 * server.growth("eventloop_cycles")
    if waits.wait_ms or (command == "SCAN" and are_many and waits.round_s * 1000 >= QUEUED_MS):
        return WARNING
    is_loading = command in BULK_COMMANDS and (server.growth("used_memory") or server.growth("evicted_keys"))
    return NOTICE if is_loading or command in ("SCAN", "MIGRATE") else WARNING


def slow_log_finding(
    server: Server, severity: str, command: str, logged: Sequence[SlowCommand], why: str
) -> Finding:
    """The finding for a command's latest run of entries in the slow log."""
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
        severity,
        kinds.SLOW_COMMANDS,
        "Commands were slow" if severity == NOTICE else "Slow commands delay all clients",
        f"{why} The slow log has {command} {number_of(len(entries), 'time')}, with up to {duration(longest_s)}.",
        steps,
        who=culprit(entries),
        since=server.our_time(entries[-1].at),
        is_lower_bound=True,
        explains=["BUSY"] if severity != NOTICE else [],
        leads_to=CONSEQUENCES,
        variant="past" if severity == NOTICE else "",
    )


def advice(server: Server, command: str) -> Sequence[Step]:
    """The steps against a slow command: a change in its client, and the alternatives to that."""
    known = (step for step, commands in ADVICE.items() if command in commands.split(","))
    steps = [next(known, Step(f"Send {command} less often or on less data", CHANGE_CLIENT)), STOP_CLIENT]
    if command == "DEL" and server.settings.get(name := "lazyfree-lazy-user-del") == "no":
        steps += server.config_set(name, "yes", "Free large keys in the background", is_alternative=True)
    return steps


def costly_command(server: Server, waits: Waits) -> Finding | None:
    """Report the costliest command of the statistics, whose calls the slow log may not have."""
    name = next(iter(waits.time_us), "")
    if (
        not name
        or not is_repeated(waits, name)
        or not waits.is_costly(name, COSTLY_SHARE)
        or waits.is_starved
    ):
        return None
    command, calls = command_text(name), server.calls.get(name, 0)
    figures = (
        f"{number_of(calls, 'call')} of {command} took {duration(waits.time_us[name] / 1e6)} {server.span}."
    )
    return server.finding(
        load_severity(waits, command),
        kinds.SLOW_COMMANDS,
        "Slow commands delay all clients",
        paragraph(figures, waits.sentence),
        advice(server, command),
        who=server.senders([name]),
        leads_to=CONSEQUENCES,
    )


def is_repeated(waits: Waits, name: str) -> bool:
    """Whether a command's time comes from many calls of the application."""
    calls, time_us = waits.server.calls.get(name, 0), waits.time_us[name]
    if examines(name):
        return calls >= MONITOR_CALLS
    # One call can be nearly all of the time, such as the one that loads the Lua runtime.
    entries = waits.new_entries(waits.entries)
    longest_us = max((each.duration_us for each in entries if each.command == command_text(name)), default=0)
    return (calls >= REPEATED and longest_us < time_us * 0.9) or (name == "exec" and time_us >= LONG_STALL_US)


def large_replies(server: Server, waits: Waits) -> Iterator[Finding]:
    if server.number("connected_slaves") and "total_net_repl_output_bytes" not in server.node.info:
        return
    sent = server.growth("total_net_output_bytes") - server.growth("total_net_repl_output_bytes")
    if server.rate(sent) < LARGE_OUTPUT_BYTES or not server.time_us:
        return
    name = next(iter(server.time_us))
    logged = [
        each
        for each in slow_commands(server.node, slow_log.LARGE_REPLIES) or []
        if server.our_time(each.at) >= server.first.at - 1 and not waits.is_own(each)
    ]
    calls = sum(of_application(server.calls).values())
    if len(logged) >= REPEATED:
        name, reply_bytes = logged[0].command.lower(), float(logged[0].duration_us)
    else:
        reply_bytes = sent / calls if calls >= REPEATED else 0
    if reply_bytes < LARGE_REPLY_BYTES or name in ("dump", "publish"):
        return
    steps = [] if logged else [Step("Find the largest keys", server.cli("--bigkeys"))]
    steps += [
        Step("Split or compress the values", CHANGE_CLIENT),
        Step("Read them in parts", CHANGE_CLIENT, is_alternative=True),
        Step("Cache them in the client", CHANGE_CLIENT, is_alternative=True),
    ]
    yield server.finding(
        WARNING,
        LARGE_REPLIES,
        "Large replies load the server and the network",
        f"It sends {size_text(server.rate(sent))} a second, in replies of about {size_text(reply_bytes)}.",
        steps,
        who=culprit(costliest(logged)) if logged else server.senders([name]),
        leads_to=[kinds.CPU, kinds.SLOW_COMMANDS],
    )


@server_rule(rank=340)
def saturated_main_thread(server: Server) -> Iterator[Finding]:
    waits = Waits(server)
    share, is_limited = server.rate(waits.cpu_s), has_cpu_limit(waits)
    # A few slow commands, or a pause of the process, also fill the event loop's time.
    is_felt = waits.wait_ms and share >= COSTLY_SHARE and not waits.is_starved
    if not (share >= BUSY_SHARE or is_felt or (is_limited and share >= LIMITED_SHARE)):
        return
    commands = [
        name for name in waits.time_us if name in server.time_us or server.calls.get(name, 0) >= MONITOR_CALLS
    ]
    if not commands:
        return
    steps = load_steps(server, commands[0])
    if is_limited:
        steps.append(replace(stall_rules.MORE_CPU, is_alternative=True))
    yield server.finding(
        WARNING if is_felt or is_overloaded(waits) else NOTICE,
        kinds.CPU,
        "The server's main thread is saturated",
        load_text(waits, commands[0]),
        steps,
        who=server.senders(commands),
    )


def has_cpu_limit(waits: Waits) -> bool:
    """Whether the event loop is never idle although the main thread does not get a whole core."""
    server = waits.server
    is_never_idle = server.rate(waits.loop_s) >= BUSY_SHARE and waits.round_s >= QUEUE_S
    has_many_clients = server.number("connected_clients") >= MANY_CLIENTS
    return server.rate(waits.cpu_s) < BUSY_SHARE and is_never_idle and has_many_clients


def is_overloaded(waits: Waits) -> bool:
    """Whether a busy server keeps clients in a queue.

    A bulk load also uses a whole core, but it has few clients, and adds keys. A benchmark has short waits.
    """
    server = waits.server
    added_keys = (server.node.info.known_key_count() or 0) - (server.first.info.known_key_count() or 0)
    is_loading = added_keys * 10 >= server.growth("total_commands_processed")
    if is_loading or server.number("connected_clients") < MANY_CLIENTS:
        return False
    # With I/O threads, the main thread spins while it waits for them.
    return waits.round_s >= QUEUE_S if waits.loop_s else not server.number("io_threads_active")


def long_pipeline(server: Server) -> float:
    """The commands in each read from a socket, if they are many; otherwise 0."""
    calls, reads = server.growth("total_commands_processed"), server.growth("total_reads_processed")
    return calls / reads if reads and calls >= reads * LONG_PIPELINE else 0


def load_text(waits: Waits, costliest_name: str) -> str:
    server = waits.server
    share, calls_per_s = (
        min(server.rate(waits.cpu_s), 1),
        server.rate(server.growth("total_commands_processed")),
    )
    sentences = [f"It uses {share * 100:.0f} % of a core for {number_of(calls_per_s, 'command')} a second."]
    if (length := long_pipeline(server)) and costliest_name not in SCRIPTS:  # their commands are counted too
        sentences.append(f"They arrive in pipelines of at least {length:.0f}.")
    if waits.round_s >= QUEUE_S:
        sentences.append(f"One round over its clients takes {duration(waits.round_s)}.")
    if has_cpu_limit(waits):
        sentences.append("It is never idle, so it does not get all the CPU time that it needs.")
    return paragraph(*sentences, waits.sentence)


def load_steps(server: Server, costliest_name: str) -> list[Step]:
    if long_pipeline(server):
        return [
            Step("Send shorter pipelines, transactions or scripts, from fewer clients at once", CHANGE_CLIENT)
        ]
    if costliest_name in ("scan", "keys") or examines(costliest_name):
        return list(advice(server, command_text(costliest_name)))
    return [
        Step("Cache the hot keys in the clients", CHANGE_CLIENT),
        Step("Read from replicas", CHANGE_CLIENT, is_alternative=True),
        Step("Add shards", Task("add-shards"), is_alternative=True),
    ]
