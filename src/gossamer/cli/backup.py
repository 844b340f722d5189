"""Declares `gossamer backup` and its subcommands. The work is done in `ops/backup/`."""

from __future__ import annotations

import argparse
from typing import Final

from gossamer.cli.connection import DISCOVERY, READ_SNAPSHOT, TARGET_HELP, target_of
from gossamer.cli.options import PROGRESS, Arguments, Means, Option, UsageError, flag
from gossamer.cli.runner import print_message
from gossamer.cli.signals import event_on
from gossamer.cli.subcommand import Json, Subcommand, Writes
from gossamer.cli.values import duration_s, not_empty
from gossamer.ops.common.targets import LocationError

SNAPSHOT_COMMANDS: Final = f"{DISCOVERY} dbsize select {READ_SNAPSHOT}"
# Large keys are measured and read by the commands of their types, which differ between releases: hence @read.
SCAN_COMMANDS: Final = (
    "scan dump pttl pexpiretime select asking readonly function|list client|no-touch @read watch multi exec"
)
RETENTION_STATUS: Final = (
    "0 success; 1 error; 2 usage error; "
    "3 the backup is stored, but the source is stale or, with --keep, was emptied"
)
CHECK_STATUS: Final = "0 success; 1 error; 2 usage error; 3 a check failed"


def keep_rules(text: str) -> dict[str, int]:
    from gossamer.ops.backup.retention import parse_keep

    try:
        return parse_keep(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def combined_rules(first: dict[str, int], second: dict[str, int]) -> dict[str, int]:
    """The rules that keep every backup that either keeps."""
    return {period: max(first.get(period, 0), second.get(period, 0)) for period in first | second}


def interval_s(text: str) -> float:
    if (seconds := duration_s(text)) <= 0:
        raise argparse.ArgumentTypeError("must be greater than zero")
    return seconds


def store_name(text: str) -> str:
    from gossamer.ops.data.locations import check_store_name

    try:
        check_store_name(text)
    except LocationError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text


def key_of(arguments: Arguments) -> bytes | None:
    from gossamer.ops.stores.encryption import read_key

    return read_key(arguments.key_file) if arguments.key_file else None


def has_new_key(arguments: Arguments) -> bool:
    if arguments.new_key and not arguments.key_file:
        raise UsageError("--new-key needs --key-file")
    return bool(arguments.new_key)


def failures() -> tuple[type[Exception], ...]:
    from gossamer.ops.backup.jobs import FAILURES

    return FAILURES


def run_backup(arguments: Arguments) -> int:
    from gossamer.ops.backup import jobs
    from gossamer.ops.backup.create import BackupOptions

    options = BackupOptions(
        key_of(arguments),
        arguments.keep,
        arguments.scan,
        arguments.system,
        arguments.allow_shrink,
        arguments.allow_loss,
        has_new_key=has_new_key(arguments),
    )
    options.shows_progress = arguments.progress
    return jobs.run_backup(
        target_of(arguments, arguments.source), arguments.store, options, arguments.outcome.document
    )


def check(arguments: Arguments) -> int:
    from gossamer.ops.backup import jobs
    from gossamer.ops.backup.create import BackupOptions

    options = BackupOptions(key_of(arguments), system=arguments.system, has_new_key=has_new_key(arguments))
    return jobs.check(
        target_of(arguments, arguments.source), arguments.store, options, arguments.outcome.document
    )


def follow(arguments: Arguments) -> int:
    from gossamer.ops.backup import jobs
    from gossamer.ops.backup.create import BackupOptions

    options = BackupOptions(
        key_of(arguments), arguments.keep, False, arguments.system, arguments.allow_shrink
    )
    options.has_new_key = has_new_key(arguments)
    options.key_file = arguments.key_file or ""
    source = target_of(arguments, arguments.source)
    with event_on("SIGTERM", "SIGINT", "SIGHUP") as stop:
        return jobs.follow_until(
            stop,
            source,
            arguments.store,
            options,
            arguments.every,
            arguments.backup_every,
            print_message if arguments.json else jobs.report,
        )


def list_backups(arguments: Arguments) -> int:
    from gossamer.ops.backup import jobs

    form = "json" if arguments.json else "metrics" if arguments.metrics else "text"
    return jobs.list_all(
        arguments.outcome,
        arguments.store,
        key_of(arguments),
        arguments.max_age,
        form,
        arguments.system,
        arguments.key_file or "",
        arguments.max_archive_age,
    )


def prune(arguments: Arguments) -> int:
    from gossamer.ops.backup import jobs
    from gossamer.ops.backup.create import BackupOptions

    if not arguments.keep:
        raise UsageError("--keep is required")
    if arguments.include_other_keys and not arguments.key_file:
        raise UsageError("--include-other-keys needs --key-file")
    options = BackupOptions(
        key_of(arguments), arguments.keep, False, arguments.system, arguments.allow_shrink
    )
    options.includes_other_keys = arguments.include_other_keys
    return jobs.prune(arguments.store, options, arguments.outcome.document)


def verify(arguments: Arguments) -> int:
    from gossamer.ops.backup import verify_job
    from gossamer.ops.backup.origins import Choice

    choice = Choice(key_of(arguments), system=arguments.system, replay_server=arguments.replay_server)
    return verify_job.run_verify(arguments.store, choice, arguments.progress, arguments.outcome.document)


SOURCE: Final = Option("source", means=Means.SERVER, help=f"any server of the system: {TARGET_HELP}")
STORE: Final = Option(
    "store",
    means=Means.STORE,
    type=store_name,
    help="a directory, s3://BUCKET/PATH, gs://..., az://ACCOUNT/CONTAINER/..., or sftp://USER@HOST/PATH",
)
KEY_FILE: Final = Option(
    "--key-file",
    type=not_empty,
    default="",
    metavar="FILE",
    help="the backups' encryption key (`openssl rand -hex 32`)",
)
NEW_KEY: Final = flag("--new-key", help="accept a --key-file that differs from that of the last backup")
KEEP: Final = Option(
    "--keep",
    type=keep_rules,
    combine=combined_rules,
    default={},
    metavar="RULES",
    help="retention policy: daily=7,weekly=4,monthly=12; also last, hourly, yearly; repeatable",
)
REPLAY_SERVER: Final = Option(
    "--replay-server",
    default="",
    metavar="COMMAND",
    help="the server that replays an archive or AOF, if it needs modules: 'redis-server --loadmodule ...'",
    overridable=True,
)
SYSTEM: Final = Option(
    "--system",
    type=not_empty,
    default="",
    metavar="NAME",
    help="the name that groups one system's backups in the store",
)
RETENTION: Final = (
    KEEP,
    SYSTEM,
    flag(
        "--allow-shrink", help="accept every drop in key count so far, and release the backups that they pin"
    ),
)

SUBCOMMANDS: Final = (
    Subcommand(
        "backup",
        "back up a server, group or cluster, from replicas where possible",
        run_backup,
        [
            SOURCE,
            STORE,
            *RETENTION,
            KEY_FILE,
            NEW_KEY,
            flag("--scan", help="use SCAN and DUMP; not a point-in-time snapshot", needs=SCAN_COMMANDS),
            flag("--allow-loss", help="make a backup even if SCAN cannot read search indexes or libraries"),
            PROGRESS,
        ],
        Writes.FILES,
        [
            "gossamer backup 10.0.0.1:6379 /var/backups/redis --keep daily=7,weekly=4",
            "gossamer backup @orders s3://backups/orders --key-file backup.key",
        ],
        needs=SNAPSHOT_COMMANDS,
        exit_status=RETENTION_STATUS,
        if_interrupted="The store may have an unfinished backup, which no restore uses. Run the same command again.",
        failures=failures,
    ),
    Subcommand(
        "backup check",
        "test each step of a backup without making one",
        check,
        [SOURCE, STORE, SYSTEM, KEY_FILE, NEW_KEY],
        Writes.FILES,
        ["gossamer backup check @orders s3://backups/orders"],
        needs=SNAPSHOT_COMMANDS,
        exit_status=CHECK_STATUS,
        if_interrupted="No backup was made or removed, but a test file may be left in the store.",
        failures=failures,
    ),
    Subcommand(
        "backup follow",
        "make a backup, then archive every write for point-in-time recovery",
        follow,
        [
            SOURCE,
            STORE,
            Option(
                "--every",
                type=interval_s,
                metavar="DURATION",
                help="how often writes are stored (default: 1s; 10s in an object store)",
                overridable=True,
            ),
            Option(
                "--backup-every",
                type=interval_s,
                default=86400.0,
                metavar="DURATION",
                help="how often a full backup is made (default: 1d)",
                overridable=True,
            ),
            *RETENTION,
            KEY_FILE,
            NEW_KEY,
        ],
        Writes.FILES,
        ["gossamer backup follow @orders s3://backups/orders --keep daily=7"],
        needs=f"{SNAPSHOT_COMMANDS} psync cluster|info",
        json=Json.LINES,
        failures=failures,
    ),
    Subcommand(
        "backup list",
        "list the backups in a store and their recovery windows",
        list_backups,
        [
            STORE,
            Option(
                "--max-age",
                type=duration_s,
                metavar="DURATION",
                help="exit with 3 if the newest is older",
                overridable=True,
            ),
            Option(
                "--max-archive-age",
                type=duration_s,
                metavar="DURATION",
                help="exit with 3 if no archive reaches into this recent period",
            ),
            flag("--metrics", help="print Prometheus metrics", not_with="--json"),
            SYSTEM,
            KEY_FILE,
        ],
        Writes.NOTHING,
        ["gossamer backup list /var/backups/redis --max-age 26h"],
        exit_status=CHECK_STATUS,
        failures=failures,
    ),
    Subcommand(
        "backup prune",
        "check the newest backup, then remove those that the retention policy does not keep",
        prune,
        [
            STORE,
            *RETENTION,
            KEY_FILE,
            flag("--include-other-keys", help="also remove expired backups that have another key"),
        ],
        Writes.FILES,
        ["gossamer backup prune /var/backups/redis --keep daily=7,weekly=4 --dry-run"],
        failures=failures,
    ),
    Subcommand(
        "backup verify",
        "restore a backup into a temporary server, compare the data, and replay its archive",
        verify,
        [
            Option(
                "store", means=Means.STORE, metavar="STORE[/NAME]", help="the newest backup, or the named one"
            ),
            SYSTEM,
            REPLAY_SERVER,
            KEY_FILE,
            PROGRESS,
        ],
        Writes.NOTHING,
        ["gossamer backup verify /var/backups/redis"],
        exit_status=CHECK_STATUS,
        failures=failures,
    ),
)
