"""The line and CSV output of `gossamer stat`, in the format of redis-stat.

Owns the format of the lines. Must not know how the numbers are computed (`readings.py`), nor the other
outputs that use the feed, the stream of statistics from `feed.py`.
"""

from __future__ import annotations

import csv
import os
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import asdict
from itertools import islice
from typing import Final, TextIO

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.console import (
    display_width,
    drop_output,
    padded,
    print_error,
    print_json,
    print_line,
    printable,
    table,
)
from gossamer.ops.common.guard import check_change, is_dry_run
from gossamer.ops.diagnosis.finding import NOTICE
from gossamer.ops.diagnosis.groups import began, clock_text, culprits, grouped, listed, places
from gossamer.ops.diagnosis.plan import PlannedStep, shown_steps
from gossamer.ops.sampling.rows import Number, membership_text
from gossamer.ops.sampling.standby_view import statuses, summaries
from gossamer.ops.screens import hot_keys
from gossamer.ops.screens.feed import Feed, StatOptions
from gossamer.ops.screens.readings import (
    BACKLOG_DISK_COLUMN,
    BYTES,
    COLUMNS,
    EVICTED_MISS_COLUMN,
    UNCOMPRESSED_COLUMN,
    VERBOSE_COLUMNS,
    Reading,
)
from gossamer.ops.screens.stat_views import hot_key_table, short, size, unabridged
from gossamer.ops.screens.timeline import BEGAN, ENDED, Event

HEADER_EVERY: Final = 20  # lines, if the height of the terminal is unknown
STEPS_SHOWN: Final = 20
WIDTH: Final = 6
PLAIN_WIDTH: Final = 9  # of a count with all its digits
COLOURS: Final = {
    "time": "1",
    "us": "33;1",
    "sy": "33",
    "cl": "36;1",
    "bcl": "36",
    "mem": "32",
    "rss": "32",
    "keys": "1",
    "cmd/s": "34;1",
    "exp/s": "31",
    "evt/s": "31;1",
    "hit%/s": "35;1",
    "hit/s": "35",
    "mis/s": "35",
    "aofcs": "36",
}
SEVERITY_COLOURS: Final = {"critical": "31;1", "warning": "33;1", "notice": "36", "ok": "32"}


def guarded(tool: Callable[[], int]) -> int:
    """Run one output of the monitor. A closed pipe ends it normally."""
    try:
        return tool()
    except ValueError as reason:
        print_error(f"gossamer stat: not a time: {reason}")
    except BrokenPipeError:  # `gossamer stat | head`
        drop_output()
        return 0
    return 1


def print_readings(feed: Feed, as_json: bool = False) -> int:
    """Print lines until the count is reached, or until Ctrl-C."""
    options = feed.options
    with ExitStack() as stack:
        printers: list[CsvPrinter | JsonPrinter | LinePrinter] = []
        if options.csv_file is not None:
            check_change(f"write {options.csv_file}")
            file = stack.enter_context(options.csv_file.open("w", newline=""))
            printers.append(CsvPrinter(file, options))
        if as_json:
            printers.append(JsonPrinter())
        else:
            printers.insert(0, (CsvPrinter if options.csv_output else LinePrinter)(sys.stdout, options))
        has_answer = False
        for reading in islice(feed.readings(), options.count or None):
            has_answer = has_answer or any(node.fields for node in reading.sample.nodes)
            for printer in printers:
                printer.show(reading, feed.events)
    if feed.monitor is not None and not has_answer:
        for system in filter(feed.monitor.is_stalled, feed.monitor.systems):
            raise feed.monitor.undiscovered[system.name]
    return 0


def print_hot_keys(feed: Feed, as_json: bool = False) -> int:
    """Measure once. Fails if no server has results."""
    assert feed.monitor is not None
    found = hot_keys.measure(feed.monitor, feed.monitor.poll())
    if as_json:
        print_json(asdict(found), is_one_line=True)
    elif rows := hot_key_table(found):
        for line in table(list(rows[0]), [list(row.values()) for row in rows], left=2):
            print_line(line)
    elif found.servers:
        print_line("No key was used.")
    for note in found.notes:
        print_error(note)
    return 0 if found.servers or is_dry_run() else 1


class JsonPrinter:
    """A JSON object for each reading."""

    def show(self, reading: Reading, events: Sequence[Event] = ()) -> None:
        fields = ("severity", "kind", "where", "text")
        document = {
            "totals": reading.columns,
            "servers": [row.document() for row in reading.rows],
            "alerts": [{name: getattr(alert, name) for name in fields} for alert in reading.alerts],
            "plans": [plan.document() for plan in reading.plans if plan.steps],
            "standby": statuses(reading.sample),
            "keys": asdict(reading.keys) if reading.keys is not None else None,
        }
        print_json(document, is_one_line=True)


class CsvPrinter:
    """CSV for programs, as redis-stat writes it: the names first, then a line for each reading."""

    def __init__(self, stream: TextIO, options: StatOptions) -> None:
        self.stream = stream
        self.names = VERBOSE_COLUMNS if options.verbose else COLUMNS
        self.writer = csv.writer(stream, lineterminator="\n")
        self.writer.writerow(self.names)

    def show(self, reading: Reading, events: Sequence[Event] = ()) -> None:
        self.writer.writerow([plain(reading.columns[name]) for name in self.names])
        self.stream.flush()


class LinePrinter:
    """Lines for people: first the servers, then a line of totals for each reading, events, and new alerts."""

    def __init__(self, stream: TextIO, options: StatOptions) -> None:
        self.stream = stream
        self.names = VERBOSE_COLUMNS if options.verbose else COLUMNS
        self.rule = "-" if options.style == "ascii" else "─"
        self.is_terminal = stream.isatty()
        self.colours = options.has_colours and self.is_terminal and "NO_COLOR" not in os.environ
        self.lines = 0
        self.top_keys: dict[str, str] = {}
        self.members: list[tuple[str, str]] = []
        self.alerts: set[tuple[str, str, str]] = set()
        self.plans: dict[str, list[PlannedStep]] = {}

    def print_line(self, text: str, colour: str = "") -> None:
        text = printable(text, self.stream.encoding or "ascii")
        self.stream.write(f"\033[{colour}m{text}\033[0m\n" if self.colours and colour else text + "\n")

    def show(self, reading: Reading, events: Sequence[Event] = ()) -> None:
        for name in (EVICTED_MISS_COLUMN, BACKLOG_DISK_COLUMN, UNCOMPRESSED_COLUMN):
            if name in reading.columns and name not in self.names:
                self.names += (name,)
                self.lines = 0
        quorums = {node.address: membership_text(node.status.quorum) for node in reading.sample.nodes}
        members = [(row.address, row.role + quorums.get(row.address, "")) for row in reading.rows]
        members += [(name, each["role"] + each["state"]) for name, each in statuses(reading.sample).items()]
        if members != self.members:
            self.show_members(reading)
            self.members = members
            self.lines = 0
        self.show_events(events, reading.sample.at)
        self.show_alerts(reading)
        self.show_plans(reading)
        self.show_keys(reading)
        page_lines = os.get_terminal_size(self.stream.fileno()).lines - 4 if self.colours else HEADER_EVERY
        if self.lines % page_lines == 0:
            names = " ".join(f"{name:>{self.width_of(name)}}" for name in self.names)
            self.print_line(names, "4")
        self.lines += 1
        cells = []
        for name in self.names:
            cell = f"{self.shown(name, reading.columns.get(name)):>{self.width_of(name)}}"
            cells.append(f"\033[{COLOURS.get(name, '0')}m{cell}\033[0m" if self.colours else cell)
        self.stream.write(" ".join(cells) + "\n")
        self.stream.flush()

    def show_members(self, reading: Reading) -> None:
        """Print the servers that the following totals include."""
        for system in reading.sample.systems:
            rows = [row for row in reading.rows if row.system == system.name]
            self.print_line(
                f"{system.name}: {system.kind or 'not reached yet'}, {number_of(len(rows), 'server')}",
                "1",
            )
            width = max([display_width(row.address) for row in rows], default=0)
            for row in rows:
                shard_label = f"shard {row.shard}" if row.shard else ""
                words = [
                    f"  {padded(row.address, width)}",
                    f"{row.role:8}",
                    f"{shard_label:9}",
                    row.version or row.problem,
                    row.slots,
                    f"(quorum: {row.quorum})" if row.quorum else "",
                ]
                self.print_line(" ".join(words).rstrip())
        for line in summaries(reading.sample):
            self.print_line(line)
        self.print_line(self.rule * (sum(self.width_of(name) + 1 for name in self.names) - 1))

    def show_keys(self, reading: Reading) -> None:
        """Print the biggest and the hottest key whenever they change."""
        keys = reading.keys
        if keys is None:
            return
        if keys.heat_note and self.top_keys.get("note") != keys.heat_note:
            self.top_keys["note"] = keys.heat_note
            self.print_line(keys.heat_note)
        for what, rows, unit in (
            ("biggest", keys.biggest, "bytes"),
            ("hottest", keys.hottest, keys.heat_unit),
        ):
            if rows and self.top_keys.get(what) != rows[0].name:
                self.top_keys[what] = rows[0].name
                self.print_line(
                    f"{what} so far: {rows[0].name} ({rows[0].kind}, {self.count(rows[0].number)} {unit})"
                )

    def show_events(self, events: Sequence[Event], now: float) -> None:
        for event in events:
            if event.kind != BEGAN:
                self.print_line(
                    f"{clock_text(event.at, now)} {event.kind}: {listed(event.places)}: {event.text}.",
                    SEVERITY_COLOURS[event.severity] if event.kind == ENDED else "",
                )

    def show_alerts(self, reading: Reading) -> None:
        """Print the alerts that are new, or have another severity."""
        now = {(str(alert.kind), alert.where, alert.severity) for alert in reading.alerts}
        new = [each for each in reading.alerts if (each.kind, each.where, each.severity) not in self.alerts]
        self.alerts = now
        for group in grouped(new):
            first = group[0]
            example = f"On {first.where}: " if len(group) > 1 else ""
            self.print_line(
                f"{clock_text(began(group), reading.sample.at)} {first.severity}: {places(group)}: "
                f"{first.text}. {example}{first.explanation()}",
                SEVERITY_COLOURS[first.severity],
            )
            for label, text in (
                ("who", culprits(group)),
                ("fix", first.remedy(reading.printer) if first.severity == NOTICE else ""),
            ):
                if text:
                    self.print_line(f"    {label}: {text}")

    def show_plans(self, reading: Reading) -> None:
        """Print the plans that are new or have changed."""
        before, self.plans = (
            self.plans,
            {plan.system: shown_steps(plan.steps) for plan in reading.plans if plan.steps},
        )
        for system, steps in self.plans.items():
            if steps != before.get(system):
                self.print_line(f"Plan for {system}:")
                for step in (step for step in steps if step.number <= STEPS_SHOWN):
                    self.print_line(f"  {step.heading}")
                    if step.command:
                        self.print_line(f"       {step.command}")
                if steps[-1].number > STEPS_SHOWN:
                    self.print_line(
                        f"  gossamer doctor --json has all {number_of(steps[-1].number + steps[-1].skipped, 'step')}."
                    )

    def width_of(self, name: str) -> int:
        is_short = self.is_terminal or name in BYTES
        return 8 if name == "time" else max(WIDTH if is_short else PLAIN_WIDTH, len(name))

    def count(self, value: Number) -> str:
        return short(value) if self.is_terminal else unabridged(value)

    def shown(self, name: str, value: Number) -> str:
        if name == "time":
            return time.strftime("%H:%M:%S", time.localtime(value))
        return size(value) if name in BYTES else self.count(value)


def plain(value: Number) -> str:
    """A number for programs; empty if it is not known yet."""
    if value is None:
        return ""
    return str(int(value)) if value == int(value) else repr(value)
