"""Declares `gossamer browse`. The data access is in `ops/browse/`, the page in `web/browse/`."""

from __future__ import annotations

import argparse
import os
from contextlib import ExitStack
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from gossamer.cli import backup
from gossamer.cli.connection import (
    DEFAULT_TARGET,
    DISCOVERY,
    FIND_SENTINELS,
    READ_SNAPSHOT,
    SYMPTOMS,
    access_of,
    target_of,
)
from gossamer.cli.options import Arguments, Means, Option, UsageError, flag
from gossamer.cli.restore import WRITE_COMMANDS, point_in_time
from gossamer.cli.signals import event_on
from gossamer.cli.stat import port
from gossamer.cli.subcommand import Json, Subcommand, Writes
from gossamer.cli.values import not_empty, number
from gossamer.ops.admin.failover.runner import FAILOVER_COMMANDS
from gossamer.ops.common.console import print_error
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.key_names import pattern_in
from gossamer.ops.common.targets import Target, without_passwords

if TYPE_CHECKING:
    from gossamer.ops.browse.source import DataSource

DEFAULT_PORT: Final = 63791
DEFAULT_SCAN_RATE: Final = 200_000
SNAPSHOT_OPTIONS: Final = frozenset(("--to", "--keys", "--db", "--system", "--key-file", "--replay-server"))


def separator(text: str) -> bytes:
    if len(text) != 1 or not "!" <= text <= "~" or text.isalnum() or text in "\\*":
        raise argparse.ArgumentTypeError("must be one ASCII punctuation character other than \\ and *")
    return text.encode()


def rate(text: str) -> int:
    if number(text) < 1:
        raise argparse.ArgumentTypeError("must be greater than zero")
    return number(text)


def live_target(arguments: Arguments, resources: ExitStack) -> Target | None:
    """The servers that SOURCE names; None if it is a file, a backup or a directory that no server has open."""
    from gossamer.ops.data.locations import Kind, is_embedded, locate

    if arguments.allow_actions and is_embedded(arguments.source):
        path = os.path.abspath(arguments.source)
        check_change(f"open the embedded store {path}")
        open_embedded(path, resources)
    location = locate(arguments.source)
    if location.kind is not Kind.SERVER:
        return None
    target = target_of(arguments, location.text, writes=arguments.allow_actions, uses_database=True)
    return replace(target, access=replace(target.access, read_only=not arguments.allow_actions))


def open_embedded(path: str, resources: ExitStack) -> None:
    """Open a directory with `gossamer.open`. That starts its server if necessary, and keeps it running."""
    import gossamer

    try:
        resources.enter_context(gossamer.open(path))
    except (ImportError, RuntimeError) as error:
        raise OSError(f"{path}: {error}") from None


def open_snapshot(arguments: Arguments, location: str, resources: ExitStack) -> DataSource:
    """Open a file, backup or data directory: locate it now, to report errors early, and load it in the background."""
    from gossamer.ops.backup.origins import Choice, parts_of
    from gossamer.ops.browse.snapshots import SnapshotSource
    from gossamer.ops.data.aof_files import is_whole_aof
    from gossamer.ops.data.dataset import Scope
    from gossamer.ops.data.locations import Kind, is_embedded, locate

    found = locate(location)
    if found.kind is Kind.SERVER and not is_embedded(found.text):
        raise UsageError("--backup needs a backup store or an RDB file, not a server")
    kind = {Kind.FOLDER: "backup", Kind.FILES: "file"}.get(found.kind, "directory")
    if is_whole_aof(found.text):
        kind = "file"
    source = SnapshotSource(without_passwords(location), kind, max(arguments.scan_rate, DEFAULT_SCAN_RATE))
    resources.callback(source.close)
    if kind == "directory":
        for name in sorted(arguments.given & SNAPSHOT_OPTIONS):
            raise UsageError(f"{name} cannot be used with a data directory")
        check_change(f"load a copy of {source.name}")
        source.start(lambda: source.load_directory(found.text))
        return source

    def note(text: str) -> None:
        print_error(text)
        source.notes.append(text[:1].upper() + text[1:])

    key = backup.key_of(arguments)
    choice = Choice(key, arguments.to, arguments.system, arguments.replay_server, False, True, True)
    parts = parts_of(location, access_of(arguments), choice, note)
    check_change(f"load {source.name} into a temporary server")
    scope = Scope(tuple(map(pattern_in, arguments.keys)), arguments.db)
    source.start(lambda: source.load_parts(parts, scope))
    return source


def browse(arguments: Arguments) -> int:
    from gossamer.ops.browse.source import DataSource
    from gossamer.ops.browse.workspace import Workspace
    from gossamer.web.browse.page import BrowsePage
    from gossamer.web.serving import PageOptions

    if not arguments.source:
        raise UsageError("the source is empty")
    with event_on("SIGTERM", "SIGINT", "SIGHUP") as stop, ExitStack() as resources:
        target = live_target(arguments, resources)
        saved = None
        if target is None:
            for name in sorted(arguments.given & {"--allow-actions", "--backup"}):
                raise UsageError(
                    f"{name} needs a live system as the source; files and backups are never changed"
                )
            main = open_snapshot(arguments, arguments.source, resources)
        else:
            for name in sorted(arguments.given & SNAPSHOT_OPTIONS) if not arguments.backup else ():
                raise UsageError(
                    f"{name} applies to a file or a backup: name one as the source, or with --backup"
                )
            main = DataSource(str(target), "live", arguments.scan_rate)
            main.attach(target)
            if main.refusal:
                print_error(f"warning: {main.refusal}")
            saved = open_snapshot(arguments, arguments.backup, resources) if arguments.backup else None
        workspace = Workspace(main, saved, arguments.separator)
        options = PageOptions(
            arguments.bind, arguments.port, not arguments.no_password, arguments.allow_actions
        )
        check_change(f"serve the data of {main.name} on {options.bind}:{options.port}")
        page = BrowsePage(options, workspace)
        page.announce(resources.enter_context(page.serving()))
        while not stop.wait(0.2):
            if main.error:
                print_error(f"{arguments.program}: {main.error}")
                return 1
    return 0


def failures() -> tuple[type[Exception], ...]:
    from gossamer.web.serving import PageError

    return PageError, *backup.failures()


OPTIONS: Final = (
    Option(
        "source",
        means=Means.DATA,
        nargs="?",
        default=DEFAULT_TARGET,
        help="a server, Sentinel or cluster node; an RDB file; a backup store; or an embedded directory "
        f"(default: {DEFAULT_TARGET})",
    ),
    flag(
        "--allow-actions",
        help="allow changes: edit, rename, delete, restore, writes in the console, failovers",
        needs=f"{WRITE_COMMANDS} @write watch multi exec publish {FAILOVER_COMMANDS} {FIND_SENTINELS}",
    ),
    Option(
        "--backup",
        means=Means.STORE,
        type=not_empty,
        default="",
        metavar="STORE",
        help="a backup or RDB file to compare with the live source, and to restore keys from",
    ),
    Option(
        "--to",
        type=point_in_time,
        default=-1,
        metavar="TIME",
        help="open the backup at a point in time ('2026-11-22 07:00:00'), or at the end of its archive (latest)",
    ),
    Option(
        "--keys", action="append", metavar="PATTERN", help="load only matching keys of a backup; repeatable"
    ),
    Option("--db", type=number, default=-1, help="load only this database of a backup"),
    backup.SYSTEM,
    backup.KEY_FILE,
    backup.REPLAY_SERVER,
    Option(
        "--separator",
        type=separator,
        default=b":",
        metavar="CHARACTER",
        help="divides key names (default: :)",
        overridable=True,
    ),
    Option(
        "--scan-rate",
        type=rate,
        default=DEFAULT_SCAN_RATE,
        metavar="N",
        help=f"the most keys a second that scans of a live system examine (default: {DEFAULT_SCAN_RATE})",
        overridable=True,
    ),
    Option(
        "--port",
        type=port,
        default=DEFAULT_PORT,
        help=f"the port of the page (default: {DEFAULT_PORT})",
        overridable=True,
    ),
    Option(
        "--bind",
        metavar="ADDRESS",
        default="127.0.0.1",
        help="listen address (default: 127.0.0.1)",
        overridable=True,
    ),
    flag("--no-password", help="serve the page without a password; loopback only"),
)
SUBCOMMANDS: Final = (
    Subcommand(
        "browse",
        "view and repair the data of a server, a file or a backup in a web browser",
        browse,
        OPTIONS,
        Writes.SERVERS,
        [
            "gossamer browse 10.0.0.1:7000",
            "gossamer browse dump.rdb",
            "gossamer browse /var/backups/redis --to '2026-11-22 07:00:00'",
            "gossamer browse @orders --backup /var/backups/redis --allow-actions",
        ],
        json=Json.NONE,
        if_interrupted="",
        needs=f"{DISCOVERY} @read ping select asking client|no-touch command|getkeys cluster|info slowlog|len "
        f"watch multi exec {READ_SNAPSHOT} {SYMPTOMS} subscribe psubscribe ssubscribe &*",
        details="The page is read-only without --allow-actions. Its password is printed at the start, or taken "
        "from $GOSSAMER_STAT_PASSWORD.",
        failures=failures,
    ),
)
