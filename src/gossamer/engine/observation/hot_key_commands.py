"""HOTKEYS (Redis 8.6): starts, stops and reports a tracking session (hot_keys.py)."""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.commands.arguments import bounded_argument
from gossamer.commands.table import Command
from gossamer.engine.engine import Caller, Engine
from gossamer.engine.observation.command_commands import container_help
from gossamer.engine.observation.hot_keys import HotKeys, Metric
from gossamer.engine.observation.info_values import INFO_CPU
from gossamer.engine.server_flags import SERVER_HOT_KEYS
from gossamer.resp.errors import SYNTAX
from gossamer.resp.writer import ReplyWriter

SLOTS: Final = 16384


def parse_metrics(session: HotKeys, argv: list[bytes]) -> int:
    """Read `METRICS count name ...`; returns the position after it."""
    if len(argv) < 4 or argv[2].upper() != b"METRICS":
        raise CommandError(b"ERR METRICS parameter is required")
    end = 4 + bounded_argument(argv[3], 1, 2, b"ERR METRICS count must be > 0 and <= 2")
    if end > len(argv):
        raise CommandError(b"ERR METRICS count does not match number of metric types provided")
    names = [name.upper() for name in argv[4:end]]
    session.cpu.is_tracked = b"CPU" in names
    session.net.is_tracked = b"NET" in names
    if not (session.cpu.is_tracked or session.net.is_tracked):
        raise CommandError(b"ERR METRICS no valid metrics passed. Supported: CPU|NET")
    if names.count(names[0]) > 1:
        raise CommandError(b"ERR METRICS " + names[0] + b" defined more than once!")
    return end


def parse_slots(client: Caller, session: HotKeys, arguments: list[bytes]) -> None:
    """Read `count slot ...`."""
    if client.engine.backends.cluster is None:
        raise CommandError(b"ERR SLOTS parameter cannot be used in non-cluster mode")
    if session.slots:
        raise CommandError(b"ERR SLOTS parameter already specified")
    count = bounded_argument(arguments[0], 1, SLOTS, b"ERR SLOTS count must be between 1 and 16384")
    if count >= len(arguments):
        raise CommandError(b"ERR not enough slot numbers provided")
    for argument in arguments[1 : count + 1]:
        slot = bounded_argument(argument, 0, SLOTS - 1, b"ERR Invalid or out of range slot")
        if slot in session.slots:
            raise CommandError(b"ERR duplicate slot number")
        session.slots.add(slot)


def process_cpu_ms(engine: Engine) -> list[int]:
    info_fields = engine.backends.info_fields(INFO_CPU)
    return [int(float(info_fields.get(name) or 0) * 1000) for name in (b"used_cpu_user", b"used_cpu_sys")]


def hotkeys_start(client: Caller, argv: list[bytes]) -> None:
    """HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION s] [SAMPLE ratio] [SLOTS count slot ...]"""
    engine = client.engine
    if engine.server_flags.bits & SERVER_HOT_KEYS:
        raise CommandError(b"ERR hotkey tracking session already in progress")
    session = HotKeys(client.state.now_ms)
    index = parse_metrics(session, argv)
    while index < len(argv):
        if index + 1 == len(argv):
            raise CommandError(SYNTAX)
        option, value = argv[index].upper(), argv[index + 1]
        if option == b"COUNT":
            session.count = bounded_argument(value, 1, 64, b"ERR COUNT must be between 1 and 64")
        elif option == b"DURATION":
            session.duration_ms = 1000 * bounded_argument(
                value, 1, 1_000_000, b"ERR DURATION must be between 1 and 1000000"
            )
        elif option == b"SAMPLE":
            session.sample_ratio = bounded_argument(
                value, 1, 0x7FFFFFFF, b"ERR SAMPLE ratio must be positive"
            )
        elif option == b"SLOTS":
            parse_slots(client, session, argv[index + 1 :])
            index += len(session.slots)
        else:
            raise CommandError(SYNTAX)
        index += 2
    session.cpu_at_start_ms = process_cpu_ms(engine)
    engine.logs.hot_keys = session
    engine.server_flags.set(SERVER_HOT_KEYS, True)
    client.reply.ok()


def stop(engine: Engine) -> bool:
    """End the session; False if none runs."""
    session = engine.logs.hot_keys
    if session is None or session.stopped_ms:
        return False
    session.stopped_ms = engine.state.now_ms
    session.cpu_at_stop_ms = process_cpu_ms(engine)
    engine.server_flags.set(SERVER_HOT_KEYS, False)
    return True


def stop_hot_keys_if_due(engine: Engine) -> None:
    session = engine.logs.hot_keys
    if session is not None and 0 < session.duration_ms <= engine.state.now_ms - session.started_ms:
        stop(engine)


def hotkeys_stop(client: Caller, argv: list[bytes]) -> None:
    if stop(client.engine):
        client.reply.ok()
    else:
        client.reply.null()


def hotkeys_reset(client: Caller, argv: list[bytes]) -> None:
    if client.engine.server_flags.bits & SERVER_HOT_KEYS:
        raise CommandError(b"ERR hotkey tracking session in progress, stop tracking first")
    client.engine.logs.hot_keys = None
    client.reply.ok()


def totals_of(engine: Engine, session: HotKeys) -> list[tuple[bytes, int]]:
    rows: list[tuple[bytes, int]] = []
    for metric, prefix, suffix in [(session.cpu, b"", b"-us"), (session.net, b"net-bytes-", b"")]:
        if session.slots and session.sample_ratio > 1:
            rows.append((prefix + b"sampled-commands-selected-slots" + suffix, metric.sampled))
        if session.slots:
            rows.append((prefix + b"all-commands-selected-slots" + suffix, metric.selected))
        rows.append((prefix + b"all-commands-all-slots" + suffix, metric.total))
    rows.append((b"collection-start-time-unix-ms", session.started_ms))
    rows.append(
        (b"collection-duration-ms", (session.stopped_ms or int(engine.state.now_ms)) - session.started_ms)
    )
    if session.cpu.is_tracked:
        used_ms = session.cpu_at_stop_ms or process_cpu_ms(engine)
        rows.append((b"total-cpu-time-user-ms", used_ms[0] - session.cpu_at_start_ms[0]))
        rows.append((b"total-cpu-time-sys-ms", used_ms[1] - session.cpu_at_start_ms[1]))
    if session.net.is_tracked:
        rows.append((b"total-net-bytes", session.net.sampled))
    return rows


def write_rows(reply: ReplyWriter, rows: list[tuple[bytes, int]]) -> None:
    for name, number in rows:
        reply.bulk(name)
        reply.integer(number)


def write_slots(reply: ReplyWriter, slots: list[int]) -> None:
    """Write sorted slots as ranges; a single slot is a range of one element."""
    ranges: list[list[int]] = []
    for slot in slots:
        if ranges and ranges[-1][-1] == slot - 1:
            ranges[-1] = [ranges[-1][0], slot]
        else:
            ranges.append([slot])
    reply.array(len(ranges))
    for ends in ranges:
        reply.array(len(ends))
        for slot in ends:
            reply.integer(slot)


def write_ranking(reply: ReplyWriter, name: bytes, metric: Metric, count: int) -> None:
    if metric.is_tracked:
        keys = metric.top(count)
        reply.bulk(name)
        reply.array(2 * len(keys))
        write_rows(reply, [(key, metric.by_key[key]) for key in keys])


def hotkeys_get(client: Caller, argv: list[bytes]) -> None:
    reply = client.reply
    session = client.engine.logs.hot_keys
    if session is None:
        reply.null()
        return
    totals = totals_of(client.engine, session)
    reply.array(1)
    reply.map(3 + len(totals) + int(session.cpu.is_tracked) + int(session.net.is_tracked))
    write_rows(
        reply, [(b"tracking-active", 0 if session.stopped_ms else 1), (b"sample-ratio", session.sample_ratio)]
    )
    reply.bulk(b"selected-slots")
    write_slots(reply, sorted(session.slots) or list(range(SLOTS)))
    write_rows(reply, totals)
    write_ranking(reply, b"by-cpu-time-us", session.cpu, session.count)
    write_ranking(reply, b"by-net-bytes", session.net, session.count)


_ADMIN: Final = "admin noscript"
_SPECIAL: Final = (b"request_policy:special",)
_GET_TIPS: Final = (b"nondeterministic_output", b"request_policy:special", b"response_policy:special")

COMMANDS: Final = (
    Command(
        b"hotkeys", None, -2, "", "", only="redis_88",
        subcommands=(
            Command(b"start", hotkeys_start, -2, _ADMIN, "", tips=_SPECIAL),
            Command(b"stop", hotkeys_stop, 2, _ADMIN, "", tips=_SPECIAL),
            Command(b"reset", hotkeys_reset, 2, _ADMIN, "", tips=_SPECIAL),
            Command(b"get", hotkeys_get, 2, _ADMIN, "", tips=_GET_TIPS),
            Command(b"help", container_help, 2, "loading stale", ""),
        ),
    ),
)  # fmt: skip
