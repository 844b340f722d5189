"""`gossamer stat` in a terminal: shows the whole system on one screen, with actions for the selected server.

Owns the layout of the screen, and the keys that can be pressed. All numbers come from `feed.py`, as for the
other outputs; requests to a single server are in `node_actions.py`. Needs Textual, which the extra `ops`
installs. Untrusted names and commands are shown as `Text`, never as markup.
"""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import replace
from itertools import cycle
from typing import Any, ClassVar, Final, TypeVar

from rich.text import Text
from textual import work
from textual.app import App, ComposeResult, SuspendNotSupported
from textual.binding import Binding, BindingType
from textual.containers import Vertical, VerticalScroll
from textual.coordinate import Coordinate
from textual.screen import ModalScreen
from textual.widgets import DataTable, Footer, Input, Label, OptionList, Static

from gossamer.ops.common import runtime
from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.console import display_width
from gossamer.ops.common.discovery import SeveralPrimaries
from gossamer.ops.common.targets import TargetError, names_file, parse_target, read_names
from gossamer.ops.diagnosis.groups import worst_by_server
from gossamer.ops.doctor.examination import Examination
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.recording import RecordingError
from gossamer.ops.sampling.rows import Row
from gossamer.ops.sampling.samples import Sample
from gossamer.ops.sampling.standby_view import summaries
from gossamer.ops.screens import alert_text, hot_keys, node_actions
from gossamer.ops.screens import stat_views as views
from gossamer.ops.screens.feed import Feed, StatOptions
from gossamer.ops.screens.history import SPANS_S, TOTALS
from gossamer.ops.screens.readings import KeyFindings, Reading
from gossamer.ops.screens.stat_views import duration, share, short, size

Answer = TypeVar("Answer")
INTERRUPTED: Final = 130  # the exit status after Ctrl-C, as in line mode
TALL_LINES: Final = 30  # on a shorter screen, a plan takes the place of the charts
FRAME_LINES: Final = 4  # the head, the footer, and the titles and the scroll bar of the table
CHART_LINES: Final = 4
CHARTS_SHOWN: Final = 7
CHART_COLUMNS: Final = 20
SPAN_NAMES: Final = dict(zip(SPANS_S, ("10 minutes", "hour", "day"), strict=True))
COLOURS: Final = {
    "critical": "bold red",
    "warning": "yellow",
    "notice": "cyan",
    "ok": "green",
    "down": "bold red",
    "no quorum": "bold red",
    "guarded": "bold red",
}
LINE_STYLES: Final = {**COLOURS, "heading": "bold", "command": "bright_blue"}


def memory(row: Row) -> str:
    limit = f"/{size(row.max_memory_bytes)}" if row.max_memory_bytes else ""
    uncompressed = f" ({size(row.uncompressed_bytes)} uncompr)" if row.uncompressed_bytes else ""
    return size(row.memory_bytes) + limit + uncompressed


# Title, text of a cell, and sort key. The columns up to "keys" fit into a terminal of 80 characters.
COLUMNS: Final[tuple[tuple[str, Callable[[Row], str], Callable[[Row], Any]], ...]] = (
    (
        "shard",
        lambda row: str(row.shard or ""),
        lambda row: (row.system, row.shard or 1 << 20, row.role != "primary"),
    ),
    ("server", lambda row: row.address, lambda row: row.address),
    ("role", lambda row: row.role, lambda row: row.role),
    ("state", lambda row: row.state, lambda row: row.state),
    ("cmd/s", lambda row: short(row.commands), lambda row: -(row.commands or 0)),
    ("memory", memory, lambda row: -(row.memory_bytes or 0)),
    ("keys", lambda row: short(row.keys), lambda row: -(row.keys or 0)),
    ("err/s", lambda row: short(row.errors), lambda row: -(row.errors or 0)),
    ("latency", lambda row: duration(row.latency_us), lambda row: -(row.latency_us or 0)),
    ("evt/s", lambda row: short(row.evicted), lambda row: -(row.evicted or 0)),
    ("clients", lambda row: short(row.clients), lambda row: -(row.clients or 0)),
    ("hit%", lambda row: share(row.hit_percent), lambda row: row.hit_percent or 0),
    (
        "lag",
        lambda row: size(row.lag_bytes) if row.role == "replica" else "",
        lambda row: -(row.lag_bytes or 0),
    ),
    ("cpu%", lambda row: share(row.cpu_percent), lambda row: -(row.cpu_percent or 0)),
    ("mis-evt%", lambda row: share(row.evicted_miss_percent), lambda row: -(row.evicted_miss_percent or 0)),
    ("slots", lambda row: row.slots, lambda row: -row.slot_count),
    ("version", lambda row: row.version or row.problem, lambda row: row.version),
    ("quorum", lambda row: row.quorum, lambda row: row.quorum),
    ("repl-disk", lambda row: size(row.backlog_disk_bytes), lambda row: -(row.backlog_disk_bytes or 0)),
)


class TableScreen(ModalScreen[None]):
    """Shows the answer of a server as a table. Escape closes it."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape,q", "dismiss", "Close")]
    DEFAULT_CSS = """
    TableScreen { align: center middle; }
    TableScreen > Vertical { width: 95%; height: 85%; border: round $accent; }
    TableScreen Label { width: 100%; }
    TableScreen DataTable { height: 1fr; }
    """

    def __init__(self, title: str, table: node_actions.Table) -> None:
        super().__init__()
        self.table_title = title
        self.table = table

    def compose(self) -> ComposeResult:
        with Vertical():
            yield Label(Text(self.table_title, "bold"))
            yield DataTable[Text](cursor_type="row")
            yield Footer()

    def on_mount(self) -> None:
        self.fill()

    def fill(self) -> None:
        self.query_one(Label).update(Text(self.table_title, "bold"))
        shown = self.query_one(DataTable).clear(columns=True)
        for name in self.table[0] if self.table else ["No entries."]:
            shown.add_column(Text(name))
        for entry in self.table:
            height = 1 + max(value.count("\n") for value in entry.values())
            shown.add_row(*(Text(value) for value in entry.values()), height=height)


class ChartsScreen(TableScreen):
    """The charts of one server, over each of the spans in turn."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("g", "next_span", "Longer")]

    def __init__(self, feed: Feed, address: str, width: int) -> None:
        super().__init__("", [])
        self.feed = feed
        self.address = address
        self.bar_count = width
        self.spans = cycle(SPANS_S)
        self.load_next_span()

    def load_next_span(self) -> None:
        span_s, history = next(self.spans), self.feed.charts
        self.table_title = f"{self.address}: the last {SPAN_NAMES[span_s]}"
        with self.feed.news:
            if self.address in history.servers:
                self.table = views.chart_table(
                    history.charts(self.address, span_s), self.bar_count, history.at
                )

    def action_next_span(self) -> None:
        self.load_next_span()
        self.fill()


class TextScreen(ModalScreen[None]):
    """A long text that scrolls, such as all alerts with their plans."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape,q", "dismiss", "Close")]
    CSS = """
    TextScreen > VerticalScroll { height: 1fr; padding: 0 1; background: $surface; }
    """
    MARGIN: ClassVar[int] = 4  # the columns of the padding and the scroll bar

    def __init__(self, text: Text) -> None:
        super().__init__()
        self.text = text

    def compose(self) -> ComposeResult:
        with VerticalScroll():
            yield Static(self.text)
        yield Footer()


class QuestionScreen(ModalScreen[bool]):
    """Asks the user to confirm a change."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("y", "dismiss(True)", "Yes"),
        Binding("n,escape", "dismiss(False)", "No"),
    ]
    CSS = """
    QuestionScreen { align: center middle; }
    QuestionScreen > Static { width: auto; border: round $warning; padding: 1 2; }
    """

    def __init__(self, question: str) -> None:
        super().__init__()
        self.question = question

    def compose(self) -> ComposeResult:
        yield Static(Text(f"{self.question}  (y/n)"))


class NamesScreen(ModalScreen[str]):
    """Lets the user choose a system from the targets file."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape", "dismiss('')", "Back")]
    CSS = """
    NamesScreen { align: center middle; }
    NamesScreen > OptionList { width: 50%; height: auto; border: round $accent; }
    """

    def __init__(self, names: list[str]) -> None:
        super().__init__()
        self.names = names

    def compose(self) -> ComposeResult:
        yield OptionList(*(Text(f"@{name}") for name in self.names))

    def on_option_list_option_selected(self, event: OptionList.OptionSelected) -> None:
        self.dismiss(self.names[event.option_index])


class StatScreen(App[None]):
    """The main screen of the monitor."""

    TITLE = "gossamer stat"
    ENABLE_COMMAND_PALETTE = False
    CSS = """
    #head { height: 1; background: $panel; }
    #alerts { height: auto; padding: 0 1; }
    #charts { height: 3; margin: 1 0 0 1; }
    #filter { display: none; height: 3; }
    #servers { height: 1fr; }
    #keys { height: 40%; display: none; }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("question_mark", "help", "Help"),
        Binding("q", "quit", "Quit"),
        Binding("ctrl+c", "interrupt", "Quit", show=False, priority=True),
        Binding("slash", "filter", "Filter"),
        Binding("a", "alerts", "Alerts"),
        Binding("e", "events", "Timeline"),
        Binding("g", "charts", "Charts"),
        Binding("w", "all_slow_logs", "Slow"),
        Binding("d", "doctor", "Doctor"),
        Binding("o", "sort", "Order"),
        Binding("s", "shell", "Shell"),
        Binding("c", "clients", "Clients"),
        Binding("l", "slow_log", "Slow log of the server", show=False),
        Binding("f", "fail_over", "Fail over", show=False),
        Binding("h", "hot_keys", "Track hot keys", show=False),
        Binding("k", "keys", "Sampled keys", show=False),
        Binding("t", "commands", "Top commands", show=False),
        Binding("n", "names", "Another target", show=False),
        Binding("space", "pause", "Pause", show=False),
        Binding("escape", "clear", "Clear the filter", show=False),
    ]

    def __init__(self, options: StatOptions, allows_actions: bool, shell: list[str]) -> None:
        """Opens the feed before the screen opens, so that its errors stay visible."""
        super().__init__()
        self.feed = Feed(options)
        self.allows_actions = allows_actions
        self.shell = shell
        self.reading: Reading | None = None
        self.order = 0
        self.is_unpaused = runtime.new_event()  # cleared while the display is paused
        self.is_unpaused.set()
        self.shown: list[list[str]] = []

    def compose(self) -> ComposeResult:
        yield Static(id="head")
        yield Static(id="alerts")
        yield Static(id="charts")
        yield Input(placeholder="part of an address, role, state, shard3", id="filter")
        yield DataTable[Text](id="servers", cursor_type="row", zebra_stripes=True)
        yield DataTable[Text](id="keys", cursor_type="row")
        yield Footer()

    def on_mount(self) -> None:
        table = self.query_one("#servers", DataTable)
        for title, _, _ in COLUMNS:
            table.add_column(title, key=title)
        self.query_one("#keys", DataTable).add_columns("what", "key", "type", "number", "server")
        table.focus()
        self.watch_feed()

    # -- readings -----------------------------------------------------------------------------------------

    @work(thread=True, exclusive=True)
    def watch_feed(self) -> None:
        """Follow the open feed in a separate thread."""
        feed = self.feed
        try:
            for reading in feed.readings():
                if not self.is_running or not self.call_from_thread(self.show_if_current, feed, reading):
                    return
                self.is_unpaused.wait()
        except (RecordingError, ValueError) as error:
            self.call_from_thread(self.exit, message=f"gossamer stat: {error}")

    def show_if_current(self, feed: Feed, reading: Reading) -> bool:
        """False if the screen has closed, or has another feed, since the reading was passed to its thread."""
        if is_current := self.is_running and feed is self.feed:
            self.show_reading(reading)
        return is_current

    def close_feed(self) -> None:
        self.is_unpaused.set()
        self.feed.close()

    def show_error(self, error: Exception) -> None:
        self.notify(str(error), severity="error", markup=False)

    def show_reading(self, reading: Reading) -> None:
        self.reading = reading
        names = ", ".join(
            f"{system.name} ({system.kind or 'not reached yet'})" for system in reading.sample.systems
        )
        clock = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(reading.sample.at))
        up = sum(row.state != "down" for row in reading.rows)
        state = "" if self.is_unpaused.is_set() else "  paused"
        head = f" {names}   {up} of {number_of(len(reading.rows), 'server answers', 'servers answer')}   {clock}{state}"
        self.query_one("#head", Static).update(Text(head, "bold"))
        self.show_charts()
        self.show_alerts(reading)
        self.show_rows()
        if reading.keys is not None:
            self.show_keys(reading.keys)

    def show_charts(self) -> None:
        with self.feed.news:
            charts = self.feed.charts.charts(TOTALS, SPANS_S[0])
        shown = views.CHARTS[: max(1, min(CHARTS_SHOWN, self.size.width // CHART_COLUMNS))]
        width = max(1, self.size.width // len(shown) - 2)
        titles = [f"{title}  {form(charts.latest[name])}"[:width].ljust(width) for name, title, form in shown]
        text = Text("  ".join(titles), no_wrap=True)
        for line in zip(*(views.bars(charts.greatest[name], width, 2) for name, _, _ in shown), strict=True):
            text.append("\n" + "  ".join(line), "bright_blue")
        self.query_one("#charts", Static).update(text)

    def show_alerts(self, reading: Reading) -> None:
        width, height = self.size.width - 2, self.size.height
        has_charts = height >= TALL_LINES or not any(plan.steps for plan in reading.plans)
        self.query_one("#charts", Static).display = has_charts
        sites = [line for text in summaries(reading.sample) for line in alert_text.wrapped(text, width, 2)]
        if reading.alerts:
            taken = FRAME_LINES + min(len(reading.rows), height // 6) + (CHART_LINES if has_charts else 0)
            text = text_of(alert_text.summary(reading, width, height - taken - len(sites)))
        else:
            text = Text().append("No problem was found.", "green").append(f" {reading.unchecked}\n", "dim")
        text += text_of(sites)
        text.rstrip()
        self.query_one("#alerts", Static).update(text)

    def rows(self) -> list[Row]:
        """The servers that match the filter, sorted."""
        if self.reading is None:
            return []
        words = self.query_one("#filter", Input).value.lower().split()
        # A server that answers is not "ok" while it has an alert.
        worst = {address: each.severity for address, each in worst_by_server(self.reading.alerts).items()}
        rows = [
            replace(row, state=worst.get(row.address, "ok")) if row.state == "ok" else row
            for row in self.reading.rows
        ]
        found = [
            row
            for row in rows
            if all(
                word
                in f"{row.address} {row.role} {row.state} shard{row.shard} {row.version} {row.system}".lower()
                for word in words
            )
        ]
        return sorted(found, key=COLUMNS[self.order][2])

    def show_rows(self) -> None:
        """Update the changed cells. Lines are rebuilt only if servers came, went or moved."""
        table = self.query_one("#servers", DataTable)
        lines = [line_of(row) for row in self.rows()]
        if [line[1] for line in lines] != [line[1] for line in self.shown]:
            chosen = self.chosen()
            table.clear()
            for line in lines:
                table.add_row(*(cell_text(value) for value in line))
            position = next((i for i, line in enumerate(lines) if line[1] == chosen), 0)
            table.move_cursor(row=position)
        else:
            for y, (line, before) in enumerate(zip(lines, self.shown, strict=True)):
                for x, value in enumerate(line):
                    if value != before[x]:
                        table.update_cell_at(
                            Coordinate(y, x),
                            cell_text(value),
                            update_width=display_width(value) > display_width(before[x]),
                        )
        self.shown = lines

    def show_keys(self, keys: KeyFindings) -> None:
        table = self.query_one("#keys", DataTable)
        table.clear()
        for what, rows, form in (("big", keys.biggest, size), ("hot", keys.hottest, short)):
            for row in rows:
                table.add_row(*map(Text, (what, row.name, row.kind, form(row.number), row.address)))
        if keys.heat_note:
            table.add_row(Text("hot"), Text(keys.heat_note, "dim"))

    # -- key bindings -------------------------------------------------------------------------------------

    def action_filter(self) -> None:
        box = self.query_one("#filter", Input)
        box.display = True
        box.focus()

    def on_input_changed(self) -> None:
        self.show_rows()

    def on_input_submitted(self) -> None:
        self.query_one("#servers", DataTable).focus()

    def action_clear(self) -> None:
        box = self.query_one("#filter", Input)
        box.value = ""
        box.display = False
        self.query_one("#servers", DataTable).focus()

    def action_sort(self) -> None:
        self.order = (self.order + 1) % len(COLUMNS)
        self.notify(f"ordered by {COLUMNS[self.order][0]}", timeout=2)
        self.show_rows()

    def on_data_table_header_selected(self, event: DataTable.HeaderSelected) -> None:
        if event.data_table.id == "servers":
            self.order = event.column_index
            self.show_rows()

    def action_pause(self) -> None:
        if self.is_unpaused.is_set():
            self.is_unpaused.clear()
            self.notify("paused; press space to resume")
        else:
            self.is_unpaused.set()

    def action_keys(self) -> None:
        if self.reading is None or self.reading.keys is None:
            self.notify("Start with --keys to look for big and hot keys.")
            return
        table = self.query_one("#keys", DataTable)
        table.display = not table.display

    def chosen(self) -> str:
        """The address of the selected server."""
        row = self.query_one("#servers", DataTable).cursor_row
        return self.shown[row][1] if 0 <= row < len(self.shown) else ""

    def action_slow_log(self) -> None:
        self.ask_server("slow log", node_actions.slow_log, TableScreen)

    def action_interrupt(self) -> None:
        self.exit(return_code=INTERRUPTED)

    def action_help(self) -> None:
        bindings = [each for each in self.BINDINGS if isinstance(each, Binding)]
        table = [{"key": self.get_key_display(each), "action": each.description} for each in bindings]
        self.push_screen(TableScreen("Keys", table))

    def action_alerts(self) -> None:
        if self.reading is not None:
            text = text_of(alert_text.everything(self.reading, self.size.width - TextScreen.MARGIN))
            self.push_screen(TextScreen(text + Text(self.reading.unchecked) or Text("There are no alerts.")))

    def action_events(self) -> None:
        with self.feed.news:
            table = views.event_table(self.feed.timeline.events(), self.feed.charts.at)
        self.push_screen(TableScreen("Timeline", table))

    def action_all_slow_logs(self) -> None:
        with self.feed.news:
            table = views.slow_table(self.feed.slow_log.sorted(), self.feed.charts.at)
            note = self.feed.slow_log.note()
        self.push_screen(TableScreen(f"Slow commands of all servers. {note}", table))

    def action_charts(self) -> None:
        if address := self.chosen():
            self.push_screen(ChartsScreen(self.feed, address, max(10, self.size.width * 95 // 100 - 42)))

    def action_hot_keys(self) -> None:
        if self.feed.monitor is None or self.reading is None:
            self.notify("Not available in a replay.")
        elif not self.allows_actions:
            self.notify("Tracking changes the servers' state: start with --allow-actions, or use --hot-keys.")
        else:
            self.notify(f"Tracking hot keys for {hot_keys.DURATION_S} s...", timeout=hot_keys.DURATION_S)
            self.track_hot_keys(self.feed.monitor, self.reading.sample)

    @work(thread=True)
    def track_hot_keys(self, monitor: Monitor, sample: Sample) -> None:
        found = hot_keys.measure(monitor, sample)
        if self.is_running:
            title = "\n".join(["Hot keys", *found.notes])
            self.call_from_thread(self.push_screen, TableScreen(title, views.hot_key_table(found)))

    def action_commands(self) -> None:
        table = [
            {
                "command": cost.name,
                "calls/s": short(cost.calls),
                "cpu%": share(cost.time_us / 1e4),
                "mean us": short(cost.time_us / cost.calls),
                "p99 us": short(cost.p99_us),
            }
            for cost in (self.reading.commands if self.reading else [])
        ]
        self.push_screen(TableScreen("Commands that took the most time in the last interval", table))

    def action_doctor(self) -> None:
        self.notify("Examining the servers...", timeout=2)
        self.ask_server(
            "doctor", lambda monitor, _: node_actions.examine_systems(monitor), self.doctor_screen
        )

    def doctor_screen(self, _title: str, found: tuple[Examination, CommandPrinter]) -> TextScreen:
        return TextScreen(text_of(alert_text.doctor_lines(*found, self.size.width - TextScreen.MARGIN)))

    def action_clients(self) -> None:
        self.ask_server("clients", node_actions.clients, TableScreen)

    @work(thread=True)
    def ask_server(
        self,
        title: str,
        tool: Callable[[Monitor, str], Answer],
        screen_of: Callable[[str, Answer], ModalScreen[None]],
    ) -> None:
        address, monitor = self.chosen(), self.feed.monitor
        if monitor is None:
            self.call_from_thread(self.notify, "Not available in a replay.")
            return
        try:
            answer = tool(monitor, address)
        except node_actions.ActionError as error:
            self.call_from_thread(self.show_error, error)
            return
        self.call_from_thread(self.push_screen, screen_of(f"{address}: {title}", answer))

    def action_fail_over(self) -> None:
        address, monitor, reading = self.chosen(), self.feed.monitor, self.reading
        if not self.allows_actions or monitor is None or reading is None:
            self.notify("Actions are disabled: start with --allow-actions to fail over.")
            return

        def act(agreed: bool | None) -> None:
            if agreed:
                self.promote(monitor, reading.sample, address)

        self.push_screen(QuestionScreen(f"Make {address} the primary of its shard?"), act)

    @work(thread=True)
    def promote(self, monitor: Monitor, sample: Sample, address: str) -> None:
        try:
            self.call_from_thread(self.notify, node_actions.fail_over(monitor, sample, address), markup=False)
        except node_actions.ActionError as error:
            self.call_from_thread(self.show_error, error)

    def action_shell(self) -> None:
        """Open a shell for the selected server. It replaces the screen until it ends."""
        if self.feed.monitor is None or not self.shell:
            self.notify("No shell is available in a replay.")
            return
        try:
            arguments, environment = node_actions.shell_arguments(self.feed.monitor, self.chosen())
            with self.suspend():
                subprocess.run([*self.shell, *arguments], env=environment, check=False)
        except node_actions.ActionError as error:
            self.show_error(error)
        except SuspendNotSupported:
            self.notify("This terminal cannot be suspended for a shell.")

    def action_names(self) -> None:
        try:
            names = sorted(read_names(names_file()))
        except TargetError as error:
            self.show_error(error)
            return
        if not names:
            self.notify(f"There are no targets in {names_file()}.", markup=False)
            return
        self.push_screen(NamesScreen(names), self.switch)

    def switch(self, name: str | None) -> None:
        """Switch to another system from the targets file."""
        if not name:
            return
        former = self.feed
        try:
            target = parse_target(f"@{name}", former.options.access)
            self.feed = Feed(replace(former.options, targets=[target]))
        except (TargetError, Unreachable, Refused, SeveralPrimaries, RecordingError) as error:
            self.show_error(error)
            return
        former.close()
        self.shown = []
        self.query_one("#servers", DataTable).clear()
        self.watch_feed()


def text_of(lines: list[alert_text.Line]) -> Text:
    return Text.assemble(*((f"{line.text}\n", LINE_STYLES.get(line.style, "")) for line in lines))


def line_of(row: Row) -> list[str]:
    """The cells of a server. A server that is down has no numbers."""
    if row.state == "down":
        known = ("shard", "server", "role", "state", "slots", "version")
        return [form(row) if title in known else "" for title, form, _ in COLUMNS]
    return [form(row) for _, form, _ in COLUMNS]


def cell_text(value: str) -> Text:
    return Text(value, COLOURS.get(value, ""))


def run(options: StatOptions, allows_actions: bool, shell: list[str]) -> int:
    """Show the screen until the user leaves it."""
    if options.replay is not None:
        options.speed = options.speed or 1.0
    if not options.has_colours:
        os.environ["NO_COLOR"] = "1"  # Textual reads it
    app = StatScreen(options, allows_actions, shell)
    try:
        app.run()
    finally:
        app.close_feed()
    return INTERRUPTED if app.return_code == INTERRUPTED else 0
