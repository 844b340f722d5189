"""The full screen shows the readings, obeys its keys, and changes nothing unless allowed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from gossamer.ops.common.targets import Address, Target
from gossamer.ops.screens.feed import Feed, StatOptions
from gossamer.ops.screens.stat_screen import TextScreen
from support.servers import ServerProcess, wait_until

pytest.importorskip("textual", reason="textual is not installed")

from textual.widgets import DataTable, Static

from gossamer.ops.screens.stat_screen import QuestionScreen, StatScreen, TableScreen

pytestmark = pytest.mark.processes


def use(
    options: StatOptions, scenario: Callable[[StatScreen, Any], Awaitable[None]], allows_actions: bool = False
) -> None:
    """Run the screen without a terminal, and a scenario on it."""

    async def run() -> None:
        app = StatScreen(options, allows_actions, [])
        app.animation_level = "none"
        try:
            async with app.run_test(size=(160, 40)) as pilot:
                await until(lambda: bool(app.shown))
                await scenario(app, pilot)
        finally:
            app.close_feed()

    asyncio.run(run())


async def until(condition: Callable[[], bool]) -> None:
    for _ in range(1200):
        if condition():
            return
        await asyncio.sleep(0.05)
    raise AssertionError("it did not come")


def options_for(*servers: ServerProcess, **more: Any) -> StatOptions:
    return StatOptions([Target((Address("127.0.0.1", s.port),)) for s in servers], interval_s=0.5, **more)


def test_the_table_has_the_servers_and_the_filter_chooses() -> None:
    with ServerProcess("gossamer") as one, ServerProcess("gossamer") as other:

        async def scenario(app: StatScreen, pilot: Any) -> None:
            assert {line[1] for line in app.shown} == {f"127.0.0.1:{one.port}", f"127.0.0.1:{other.port}"}
            await pilot.press("slash", *str(other.port), "enter")
            await until(lambda: [line[1] for line in app.shown] == [f"127.0.0.1:{other.port}"])
            await pilot.press("escape")
            await until(lambda: len(app.shown) == 2)
            other.crash()
            await until(lambda: "down" in {line[3] for line in app.shown})
            await until(lambda: "does not answer" in str(app.query_one("#alerts", Static).render()))

        use(options_for(one, other), scenario)


def test_the_slow_log_shows_untrusted_bytes_as_text() -> None:
    with ServerProcess("gossamer", ["--slowlog-log-slower-than", "0"]) as server:
        server.client().call("SET", b"[red]\x1b[2J", "1")
        server.call("CONFIG", "SET", "slowlog-log-slower-than", -1)  # or the monitor's readings displace it

        async def scenario(app: StatScreen, pilot: Any) -> None:
            await pilot.press("l")
            await until(lambda: isinstance(app.screen, TableScreen) and app.screen.is_mounted)
            table = app.screen.query_one(DataTable)
            await until(lambda: table.row_count > 0)
            commands = [str(table.get_row_at(i)[2]) for i in range(table.row_count)]
            assert "SET [red]\\x1b[2J 1" in commands
            await pilot.press("escape")
            await until(lambda: not isinstance(app.screen, TableScreen))
            await pilot.press("question_mark", "ctrl+c")  # it quits from a dialog too
            await until(lambda: app.return_code == 130)

        use(options_for(server), scenario)


def test_a_failover_needs_confirmation_and_permission() -> None:
    with ServerProcess("gossamer") as primary, ServerProcess("gossamer") as replica:
        replica.client().call("REPLICAOF", "127.0.0.1", primary.port)
        wait_until(
            lambda: b"state=online" in primary.client().call("INFO", "replication").raw, 60, "the replica"
        )

        def is_primary() -> bool:
            return b"role:master" in replica.client().call("INFO", "replication").raw

        async def forbidden(app: StatScreen, pilot: Any) -> None:
            await pilot.press("down", "f", "y")
            await pilot.pause(0.3)
            assert not is_primary()

        async def allowed(app: StatScreen, pilot: Any) -> None:
            await pilot.press("down", "f")
            await until(lambda: isinstance(app.screen, QuestionScreen))
            await pilot.press("y")
            await until(is_primary)
            place = f"127.0.0.1:{replica.port}"
            await until(lambda: ["1", place, "primary"] in [line[:3] for line in app.shown])

        use(options_for(primary), forbidden)
        use(options_for(primary), allowed, allows_actions=True)


def test_a_recording_is_shown_at_its_own_pace(tmp_path: Path) -> None:
    from gossamer.ops.screens.stat import print_readings

    with ServerProcess("gossamer") as server:
        with closing(Feed(options_for(server, count=3, record=tmp_path / "a", csv_output=True))) as feed:
            print_readings(feed)

    async def scenario(app: StatScreen, pilot: Any) -> None:
        assert app.shown[0][1] == f"127.0.0.1:{server.port}"
        await pilot.press("l")  # there is no server to ask
        await until(lambda: app.feed is not None and app.feed.number == 3)

    use(StatOptions([], replay=tmp_path / "a", speed=1.0), scenario)


def test_the_top_commands_and_the_findings_open_as_tables():
    async def scenario(app, pilot):
        await until(lambda: bool(app.reading.commands))
        server.call("FLUSHALL")
        await until(lambda: any(event.kind == "flush" for event in app.feed.timeline.events()))
        views = {"t": "info", "e": "FLUSHALL", "g": "evictions/s", "w": "INFO"}
        views["question_mark"] = "Fail over"
        for key, text in views.items():
            await pilot.press(key)
            await until(lambda: isinstance(app.screen, TableScreen))
            assert text in str(app.screen.table)
            await pilot.press("escape")
            await until(lambda: not isinstance(app.screen, TableScreen))
        await pilot.resize_terminal(80, 24)
        await pilot.press("d")
        await until(lambda: isinstance(app.screen, TextScreen))
        shown = app.screen.text.plain
        assert "Memory has no limit" in shown and "config set" in " ".join(shown.split())
        assert max(map(len, shown.splitlines())) <= 80 - TextScreen.MARGIN

    with ServerProcess("gossamer", ["--slowlog-log-slower-than", "0"]) as server:
        use(options_for(server), scenario)


def test_the_keys_stay_within_80_columns_when_a_primary_is_down():
    with ServerProcess("gossamer", ["--repl-diskless-sync-delay", "0"]) as primary:
        with ServerProcess(
            "gossamer", ["--replicaof", "127.0.0.1", str(primary.port), "--maxmemory", "999mb"]
        ):
            wait_until(lambda: b"state=online" in primary.client().call("INFO").raw)

            async def scenario(app, pilot):
                primary.crash()
                await until(lambda: {line[3] for line in app.shown} == {"down", "cut off"})
                await pilot.resize_terminal(80, 24)
                await pilot.pause()
                table = app.query_one("#servers", DataTable)
                assert "keys" in table.render_line(0).text[: table.scrollable_content_region.width]

            use(options_for(primary), scenario)


def test_a_reading_that_arrives_after_the_screen_has_closed_is_dropped():
    apps = []

    async def scenario(app, pilot):
        assert app.show_if_current(app.feed, app.reading) and not app.show_if_current(None, app.reading)
        apps.append(app)

    with ServerProcess("gossamer") as server:
        use(options_for(server), scenario)
    assert not apps[0].show_if_current(apps[0].feed, apps[0].reading)


def test_the_doctors_view_has_one_notice_for_all_new_servers() -> None:
    with ServerProcess("gossamer") as one, ServerProcess("gossamer") as other:

        async def scenario(app: StatScreen, pilot: Any) -> None:
            await pilot.press("d")
            await until(lambda: isinstance(app.screen, TextScreen) and bool(app.screen.query(Static)))
            text = "".join(str(each.render()) for each in app.screen.query(Static))
            assert text.count("has started recently") == text.count("If the restart was not planned") == 1
            assert "Memory has no limit" in text

        use(options_for(one, other), scenario)
