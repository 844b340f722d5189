"""The LATENCY command: latency spikes by event, and histograms by command."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.table import Command
from gossamer.engine.engine import Caller
from gossamer.engine.observation.latency import LatencySeries
from gossamer.engine.observation.statistics import cumulative_powers, measured_commands

GRAPH_COLUMNS: Final = 80
GRAPH_ROWS: Final = 4
GRAPH_LEVELS: Final = "_-`"


def latency_latest(client: Caller, argv: list[bytes]) -> None:
    reply = client.reply
    monitor = client.engine.logs.latency
    steps_s: i64 = client.engine.clock.steps_us // 1_000_000
    reply.array(len(monitor.series))
    for event, series in monitor.series.items():
        reply.array(6 if client.limits.compat.latency_totals else 4)
        reply.bulk(event)
        reply.integer(series.times_s[-1] + steps_s)
        reply.integer(series.latencies_ms[-1])
        reply.integer(series.all_time_max_ms)
        if client.limits.compat.latency_totals:
            reply.integer(series.total_ms)
            reply.integer(series.count)


def latency_history(client: Caller, argv: list[bytes]) -> None:
    series = client.engine.logs.latency.series.get(argv[2])
    reply = client.reply
    if series is None:
        reply.array(0)
        return
    steps_s: i64 = client.engine.clock.steps_us // 1_000_000
    reply.array(len(series.times_s))
    for i in range(len(series.times_s)):
        reply.array(2)
        reply.integer(series.times_s[i] + steps_s)
        reply.integer(series.latencies_ms[i])


def latency_reset(client: Caller, argv: list[bytes]) -> None:
    monitor = client.engine.logs.latency
    reset: i64 = 0
    for event in argv[2:] or list(monitor.series):
        if monitor.series.pop(event, None) is not None:
            reset += 1
    client.reply.integer(reset)


def age_text(seconds: int) -> str:
    """How long ago, in at most three characters."""
    for unit, length in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= length:
            return f"{seconds // length}{unit}"
    return f"{max(0, seconds)}s"


def graph_lines(series: LatencySeries, now_s: int) -> list[str]:
    """An ASCII graph of the spikes, with each one's age written vertically below it."""
    values = series.latencies_ms[-GRAPH_COLUMNS:]
    ages = [age_text(now_s - at_s) for at_s in series.times_s[-GRAPH_COLUMNS:]]
    low, high = min(values), max(values)
    steps = GRAPH_ROWS * len(GRAPH_LEVELS)
    heights = [(value - low) * (steps - 1) // (high - low) if high > low else 0 for value in values]
    lines: list[str] = []
    for row in range(GRAPH_ROWS - 1, -1, -1):
        line = ""
        for height in heights:
            level = height - row * len(GRAPH_LEVELS)
            line += " " if level < 0 else "#" if level >= len(GRAPH_LEVELS) else GRAPH_LEVELS[level]
        lines.append(line)
    for depth in range(3):
        line = "".join([age[depth] if depth < len(age) else " " for age in ages])
        if line.strip():
            lines.append(line)
    return lines


def latency_graph(client: Caller, argv: list[bytes]) -> None:
    series = client.engine.logs.latency.series.get(argv[2])
    if series is None:
        raise CommandError(b"ERR No samples available for event '" + argv[2].partition(b"\x00")[0] + b"'")
    high, low = max(series.latencies_ms), min(series.latencies_ms)
    head = f"{argv[2].decode('latin-1')} - high {high} ms, low {low} ms (all time high {series.all_time_max_ms} ms)"
    lines = [head, "-" * GRAPH_COLUMNS, *graph_lines(series, client.engine.loop_state.now_us // 1_000_000)]
    client.reply.verbatim(b"txt", ("\n".join(lines) + "\n").encode("latin-1"))


def latency_histogram(client: Caller, argv: list[bytes]) -> None:
    commands = measured_commands(client.engine.commands.requested())
    if len(argv) > 2:
        commands = [each for word in argv[2:] for each in named(commands, word.lower())]
    reply = client.reply
    reply.map(len(commands))
    for command in commands:
        reply.bulk(command.full_name)
        reply.map(2)
        reply.bulk(b"calls")
        reply.integer(command.calls)
        reply.bulk(b"histogram_usec")
        counts = cumulative_powers(command)
        reply.map(len(counts))
        for bound, count in counts.items():
            reply.integer(bound)
            reply.integer(count)


def named(commands: list[Command], name: bytes) -> list[Command]:
    """The commands with this name. A name such as `config` selects all its subcommands."""
    return [each for each in commands if name in (each.full_name, each.full_name.partition(b"|")[0])]


def latency_doctor(client: Caller, argv: list[bytes]) -> None:
    engine = client.engine
    if engine.logs.latency.threshold_ms == 0:
        text = (
            'Latency monitoring is off. Switch it on with "CONFIG SET latency-monitor-threshold <milliseconds>" '
            "and ask again when there was time for spikes to be seen.\n"
        )
    elif not engine.logs.latency.series:
        text = "No latency spike was seen since the monitor was switched on or reset. All is well.\n"
    else:
        lines = ["Latency spikes seen, by event:"]
        for event, series in engine.logs.latency.series.items():
            count = len(series.latencies_ms)
            mean = sum(series.latencies_ms) // count
            lines.append(
                f"- {event.decode('latin-1')}: {count} spikes, mean {mean} ms, worst {series.all_time_max_ms} ms."
            )
        if b"command" in engine.logs.latency.series:
            lines.append("Slow commands: look at SLOWLOG GET for what they were.")
        if b"fork" in engine.logs.latency.series:
            lines.append("Slow forks: the memory of the process is large, or huge pages are on.")
        text = "\n".join(lines) + "\n"
    client.reply.verbatim(b"txt", text.encode())


LATENCY_HELP: Final = (
    b"LATENCY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"DOCTOR",
    b"    What the spikes seen so far mean, in words.",
    b"GRAPH <event>",
    b"    The spikes of an event, drawn with letters.",
    b"HISTORY <event>",
    b"    The spikes of an event, each with its time.",
    b"LATEST",
    b"    Of every event the last spike and the worst.",
    b"RESET [<event> ...]",
    b"    Forget the spikes of these events, or of all.",
    b"HISTOGRAM [COMMAND ...]",
    b"    How long calls of these commands, or of all, have taken: how many stayed below",
    b"    each power of two of microseconds.",
    b"HELP",
    b"    This text.",
)


def latency_help(client: Caller, argv: list[bytes]) -> None:
    client.reply.simple_array(LATENCY_HELP)


_SPIKES: Final = "admin noscript loading stale"
_SPIKE_TIPS: Final = (b"nondeterministic_output", b"request_policy:all_nodes", b"response_policy:special")

COMMANDS: Final = (
    Command(
        b"latency", None, -2, "", "slow",
        subcommands=(
            Command(b"latest", latency_latest, 2, _SPIKES, "", tips=_SPIKE_TIPS),
            Command(b"history", latency_history, 3, _SPIKES, "", tips=_SPIKE_TIPS),
            Command(b"graph", latency_graph, 3, _SPIKES, "", tips=_SPIKE_TIPS),
            Command(b"doctor", latency_doctor, 2, _SPIKES, "", tips=_SPIKE_TIPS),
            Command(b"histogram", latency_histogram, -2, _SPIKES, "", tips=_SPIKE_TIPS),
            Command(
                b"reset", latency_reset, -2, _SPIKES, "", only="before_72",
                tips=(b"request_policy:all_nodes", b"response_policy:all_succeeded"),
            ),
            Command(
                b"reset", latency_reset, -2, _SPIKES, "", only="since_72",
                tips=(b"request_policy:all_nodes", b"response_policy:agg_sum"),
            ),
            Command(b"help", latency_help, 2, "loading stale", ""),
        ),
    ),
)  # fmt: skip
