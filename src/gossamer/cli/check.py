"""Declares `gossamer check-rdb` and `gossamer check-aof`. The work is done in `ops/files/`."""

from __future__ import annotations

from typing import Final

from gossamer.cli.options import PROGRESS, Arguments, Option, UsageError, flag
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.cli.values import positive


def check_rdb(arguments: Arguments) -> int:
    from gossamer.ops.files import check_rdb as tool

    if arguments.salvage and len(arguments.files) > 1:
        raise UsageError("--salvage takes one file")
    if arguments.redis_output and not arguments.salvage:
        from gossamer.ops.files import redis_output

        return redis_output.check_rdb(arguments.files, arguments.progress)
    return tool.run(arguments.files, arguments.salvage, arguments.progress, arguments.outcome)


def check_aof(arguments: Arguments) -> int:
    from gossamer.ops.files import check_aof as tool

    options = tool.CheckAofOptions(
        arguments.fix,
        arguments.truncate_to_timestamp,
        arguments.yes or arguments.dry_run,
        not arguments.no_backup,
        arguments.keep_unverified,
        arguments.outcome,
    )
    if arguments.redis_output:
        from gossamer.ops.files import redis_output

        return redis_output.check_aof(arguments.path, options, arguments.progress)
    return tool.run(arguments.path, options, arguments.progress)


SUBCOMMANDS: Final = (
    Subcommand(
        "check-rdb",
        "check RDB files of Redis, Valkey or Gossamer",
        check_rdb,
        [
            Option("files", nargs="+", metavar="FILE", help="an RDB file"),
            Option(
                "--salvage",
                metavar="NEW",
                default="",
                help="write the intact keys before the damage to a new file",
            ),
            flag(
                "--redis-output",
                help="print the lines of redis-check-rdb, unless --salvage is given",
                not_with="--json",
            ),
            PROGRESS,
        ],
        Writes.FILES,
        ["gossamer check-rdb dump.rdb", "gossamer check-rdb dump.rdb --salvage rescued.rdb"],
        details="Reports what a file holds, or what is damaged and how many keys precede it. Never changes the file.",
        exit_status="0 all files are valid; 1 one is damaged or unreadable",
        if_interrupted="The checked file is unchanged. The new one may be incomplete: remove it, and run the command "
        "again.",
        usage_status=1,
    ),
    Subcommand(
        "check-aof",
        "check an append-only file of Redis, Valkey or Gossamer",
        check_aof,
        [
            Option("path", help="a file, a manifest, its directory, or the server's directory"),
            flag("--fix", help="truncate the damaged end of the last file, after confirmation"),
            Option(
                "--truncate-to-timestamp",
                type=positive,
                default=-1,
                metavar="SECONDS",
                help="remove writes after this Unix time, by the #TS: annotations",
                not_with="--fix",
            ),
            flag(
                "--keep-unverified",
                help="keep readable data that fails its checksum",
                only_with="--fix",
                harmless=True,
            ),
            flag(
                "--no-backup",
                help="do not keep a copy as FILE.before-fix",
                only_with="--fix --truncate-to-timestamp",
                harmless=True,
            ),
            flag(
                "--redis-output",
                help="print the lines of redis-check-aof; like it, truncate to a timestamp without asking",
                not_with="--json",
            ),
            PROGRESS,
        ],
        Writes.FILES,
        ["gossamer check-aof appendonlydir", "gossamer check-aof appendonlydir --fix"],
        details="Reports what it holds, or what is damaged and what can be kept.",
        exit_status="0 valid, or fixed; 1 damaged or unreadable",
        usage_status=1,
    ),
)
