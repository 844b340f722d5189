"""Declares `gossamer restore`. The work is done in `ops/backup/`."""

from __future__ import annotations

import os
import signal
import threading
from typing import Final

from gossamer.cli.backup import KEY_FILE, SNAPSHOT_COMMANDS, failures, key_of
from gossamer.cli.connection import access_of, target_of
from gossamer.cli.options import PROGRESS, Arguments, Option, UsageError, flag
from gossamer.cli.runner import stop_event
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.cli.values import moment_ms, number


def restore(arguments: Arguments) -> int:
    from gossamer.ops.backup.restore import Options
    from gossamer.ops.backup.restore_jobs import SNAPSHOT_ENDING, bring_back, copy_live

    access = access_of(arguments)
    if not arguments.target.endswith(SNAPSHOT_ENDING):
        target = target_of(arguments, arguments.target, writes=True, uses_database=True)
        if target.database:
            if arguments.follow or arguments.into_db not in (-1, target.database):
                raise UsageError("the target's database number conflicts with --follow or --into-db")
            arguments.into_db = target.database
    if arguments.follow:
        stop, switch = stop_event(), threading.Event()
        signal.signal(signal.SIGUSR1, lambda *_: switch.set())
        return copy_live(arguments.backup, arguments.target, access, stop, switch, arguments.progress)
    options = Options(
        key_of(arguments),
        arguments.to,
        tuple(os.fsencode(pattern) for pattern in arguments.keys),
        arguments.db,
        arguments.into_db,
        arguments.ttl,
        arguments.replace,
        arguments.if_empty,
        arguments.if_backup_exists,
        arguments.dry_run,
    )
    return bring_back(arguments.backup, arguments.target, access, options, arguments.progress)


OPTIONS: Final = (
    Option("backup", help="STORE, STORE/NAME, an RDB file, or a live server"),
    Option("target", help="a server, any node of a cluster, or FILE.rdb"),
    Option("--to", type=moment_ms, default=-1, metavar="TIME", help="point in time: '2026-11-22 07:00:00'"),
    Option("--keys", action="append", metavar="PATTERN", help="only matching keys; repeatable"),
    Option("--db", type=number, default=-1, help="only this database"),
    Option("--into-db", type=number, default=-1, metavar="DB", help="write all keys into this database"),
    Option(
        "--ttl",
        choices=("shift", "keep", "drop"),
        default="shift",
        help="keys get the TTL they had left (default), their original expiry time, or none",
    ),
    flag("--replace", help="overwrite existing keys"),
    flag("--if-empty", help="do nothing if the target holds data"),
    flag("--if-backup-exists", help="do nothing if there is no backup"),
    flag(
        "--follow",
        help="copy a live system, then keep applying its writes; SIGUSR1 switches over",
        not_with="--to --keys --db --into-db --ttl --replace --if-empty --if-backup-exists --key-file",
        needs="@write multi exec client|pause client|unpause",
    ),
    KEY_FILE,
    PROGRESS,
)
SUBCOMMANDS: Final = (
    Subcommand(
        "restore",
        "restore a backup, an RDB file or a live system into a server, a cluster or a file",
        restore,
        OPTIONS,
        Writes.SERVERS | Writes.FILES,
        [
            "gossamer restore /var/backups/redis 10.0.0.1:6379",
            "gossamer restore s3://backups/orders @staging --to '2026-11-22 07:00:00' --keys 'cart:*'",
        ],
        needs=f"{SNAPSHOT_COMMANDS} select restore get set del dump function|load",
        failures=failures,
    ),
)
