"""`gossamer backup` and `gossamer restore`: their arguments. What they do is in `ops/`."""

from __future__ import annotations

import argparse
import os
import re
import signal
import threading
from collections.abc import Callable
from datetime import datetime
from typing import TYPE_CHECKING, Final

from gossamer.cli.arguments import ArgumentParser, add_progress, run_job

if TYPE_CHECKING:
    from gossamer.ops.common.targets import Access

SOURCE_HELP: Final = (
    "a server, one of a replication group or cluster, or a Sentinel: HOST:PORT, redis://..., @NAME"
)
STORE_HELP: Final = (
    "a folder, s3://BUCKET/FOLDER, gs://..., az://ACCOUNT/CONTAINER/..., or sftp://USER@HOST/FOLDER"
)
UNITS_S: Final = {"s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}
EPILOG: Final = """\
other jobs:
  gossamer backup check SOURCE STORE     prove the whole path before the first night
  gossamer backup follow SOURCE STORE    a backup, and every write from then on: back to any second
  gossamer backup list STORE             what there is; --max-age 26h fails when the newest is too old
  gossamer backup verify STORE[/NAME]    restore it into a server of its own, and compare
  gossamer restore STORE TARGET          bring it back

exit status: 0 done; 1 an error; 2 wrong arguments; 3 something is not as it should be"""


def duration_s(text: str) -> float:
    found = re.fullmatch(r"(\d{1,9}(?:\.\d+)?)([smhdw]?)", text)
    if found is None:
        raise argparse.ArgumentTypeError(f"not a time such as 90s, 26h or 7d: {text}")
    return float(found[1]) * UNITS_S[found[2] or "s"]


def moment_ms(text: str) -> int:
    """Read `2026-11-22 07:00:00`: local time, unless Z or an offset such as +01:00 follows."""
    try:
        return int(datetime.fromisoformat(text).astimezone().timestamp() * 1000)
    except (ValueError, OverflowError):
        raise argparse.ArgumentTypeError(f"not a time such as '2026-11-22 07:00:00': {text}") from None


def keep_rules(text: str) -> dict[str, int]:
    from gossamer.ops.backup.records import parse_keep

    try:
        return parse_keep(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def database(text: str) -> int:
    if not text.isascii() or not text.isdigit() or len(text) > 6:
        raise argparse.ArgumentTypeError(f"not a database: {text}")
    return int(text)


def parser_of(name: str, description: str, epilog: str = "") -> ArgumentParser:
    return ArgumentParser(
        prog=f"gossamer {name}",
        description=description,
        epilog=epilog or "exit status: 0 done; 1 an error; 2 wrong arguments; 3 not as it should be",
        formatter_class=argparse.RawDescriptionHelpFormatter if epilog else argparse.HelpFormatter,
        allow_abbrev=False,
    )


def add_access(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--user", default="", help="of the servers; the password is taken from $REDISCLI_AUTH"
    )
    parser.add_argument("--via", metavar="ssh://MACHINE", default="", help="reach the servers from there")
    parser.add_argument("--tls", action="store_true", help="speak TLS with the servers")
    parser.add_argument("--cacert", default="", metavar="FILE", help="the authority of their certificates")
    parser.add_argument("--cert", default="", metavar="FILE", help="our certificate")
    parser.add_argument("--key", default="", metavar="FILE", help="its private key")


def add_key_file(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--key-file", default="", metavar="FILE", help="encrypt with the key in it (`openssl rand -hex 32`)"
    )


def add_keep(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--keep",
        type=keep_rules,
        default={},
        metavar="RULES",
        help="afterwards remove the others: daily=7,weekly=4,monthly=12; also last, hourly, yearly",
    )


def access_of(arguments: argparse.Namespace) -> Access:
    from gossamer.ops.common.targets import Access, Tls, access_from_environment

    wants_tls = arguments.tls or arguments.cacert or arguments.cert
    tls = Tls(arguments.cacert, arguments.cert, arguments.key) if wants_tls else None
    return access_from_environment(Access(arguments.user, tls=tls, via=arguments.via))


def key_of(arguments: argparse.Namespace) -> bytes | None:
    from gossamer.ops.stores.encryption import read_key

    return read_key(arguments.key_file) if arguments.key_file else None


def stop_event() -> threading.Event:
    """An event that is set when the process is asked to end."""
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    return stop


def failures() -> tuple[type[Exception], ...]:
    from gossamer.ops.backup.jobs import FAILURES

    return FAILURES


def run(parser: ArgumentParser, words: list[str], tool: Callable[[argparse.Namespace], int]) -> int:
    return run_job(parser, words, tool, failures)


def backup(words: list[str]) -> int:
    """Run `gossamer backup`. Returns the exit status."""
    jobs = {"check": check, "follow": follow, "list": list_backups, "verify": verify}
    first = words[0] if words else "--help"
    return jobs[first](words[1:]) if first in jobs else take(words or ["--help"])


def take(words: list[str]) -> int:
    parser = parser_of("backup", "Saves a server, replication group or cluster, from its replicas.", EPILOG)
    parser.add_argument("source", metavar="SOURCE", help=SOURCE_HELP)
    parser.add_argument("store", metavar="STORE", help=STORE_HELP)
    add_keep(parser)
    add_key_file(parser)
    parser.add_argument("--scan", action="store_true", help="by SCAN and DUMP; this is no point in time")
    add_access(parser)

    def tool(arguments: argparse.Namespace) -> int:
        from gossamer.ops.backup.create import Options
        from gossamer.ops.backup.jobs import take

        options = Options(key_of(arguments), arguments.keep, arguments.scan)
        return take(arguments.source, arguments.store, access_of(arguments), options)

    return run(parser, words, tool)


def check(words: list[str]) -> int:
    parser = parser_of("backup check", "Tries each step of a backup without making one.")
    parser.add_argument("source", metavar="SOURCE", help=SOURCE_HELP)
    parser.add_argument("store", metavar="STORE", help=STORE_HELP)
    add_key_file(parser)
    add_access(parser)

    def tool(arguments: argparse.Namespace) -> int:
        from gossamer.ops.backup.jobs import check

        return check(arguments.source, arguments.store, access_of(arguments), key_of(arguments))

    return run(parser, words, tool)


def follow(words: list[str]) -> int:
    parser = parser_of(
        "backup follow", "Makes a backup and archives every write from then on, until stopped."
    )
    parser.add_argument("source", metavar="SOURCE", help=SOURCE_HELP)
    parser.add_argument("store", metavar="STORE", help=STORE_HELP)
    parser.add_argument(
        "--every",
        type=duration_s,
        metavar="TIME",
        help="how often writes are stored; default: 1s, in an object store 10s",
    )
    parser.add_argument(
        "--backup-every", type=duration_s, default=86400.0, metavar="TIME", help="default: 1d"
    )
    add_keep(parser)
    add_key_file(parser)
    add_access(parser)

    def tool(arguments: argparse.Namespace) -> int:
        from gossamer.ops.backup.create import Options
        from gossamer.ops.backup.jobs import follow_until

        stop = stop_event()
        options = Options(key_of(arguments), arguments.keep)
        return follow_until(
            stop, arguments.source, arguments.store, access_of(arguments), options, arguments.every,
            arguments.backup_every,
        )  # fmt: skip

    return run(parser, words, tool)


def list_backups(words: list[str]) -> int:
    parser = parser_of("backup list", "Says which backups there are, and to which moments they lead back.")
    parser.add_argument("store", metavar="STORE", help=STORE_HELP)
    parser.add_argument(
        "--max-age", type=duration_s, metavar="TIME", help="exit status 3 if the newest is older"
    )
    form = parser.add_mutually_exclusive_group()
    form.add_argument("--json", action="store_true", help="one document")
    form.add_argument(
        "--metrics", action="store_true", help="for Prometheus, as a text file collector reads it"
    )
    add_key_file(parser)

    def tool(arguments: argparse.Namespace) -> int:
        from gossamer.ops.backup.jobs import list_all

        form = "json" if arguments.json else "metrics" if arguments.metrics else "text"
        return list_all(arguments.store, key_of(arguments), arguments.max_age, form)

    return run(parser, words, tool)


def verify(words: list[str]) -> int:
    parser = parser_of(
        "backup verify",
        "Restores a backup into a server of its own on this machine, in memory, and compares counts and digests.",
    )
    parser.add_argument("store", metavar="STORE[/NAME]", help="the newest backup, or the one that is named")
    add_key_file(parser)
    add_progress(parser)

    def tool(arguments: argparse.Namespace) -> int:
        from gossamer.ops.backup.restore_jobs import prove

        return prove(arguments.store, key_of(arguments), arguments.progress)

    return run(parser, words, tool)


def restore(words: list[str]) -> int:
    """Run `gossamer restore`. Returns the exit status."""
    parser = parser_of(
        "restore", "Brings a backup, a file or what a live server holds into a server, a cluster or a file."
    )
    parser.add_argument("backup", metavar="BACKUP", help="STORE, STORE/NAME, an RDB file, or a live server")
    parser.add_argument("target", metavar="TARGET", help="a server, one node of a cluster, or FILE.rdb")
    parser.add_argument(
        "--to", type=moment_ms, default=-1, metavar="TIME", help="as it was then: '2026-11-22 07:00:00'"
    )
    parser.add_argument(
        "--keys", action="append", default=[], metavar="PATTERN", help="only these; repeatable"
    )
    parser.add_argument("--db", type=database, default=-1, help="only this database")
    parser.add_argument(
        "--into-db", type=database, default=-1, metavar="DB", help="all keys into this database"
    )
    parser.add_argument(
        "--ttl",
        choices=("shift", "keep", "drop"),
        default="shift",
        help="keys live as long as they had left then (default), expire when they would have, or never",
    )
    parser.add_argument("--replace", action="store_true", help="write over keys that are there")
    parser.add_argument("--if-empty", action="store_true", help="do nothing where the target holds data")
    parser.add_argument("--if-backup-exists", action="store_true", help="do nothing where there is no backup")
    parser.add_argument("--dry-run", action="store_true", help="count, and write nothing")
    parser.add_argument(
        "--follow",
        action="store_true",
        help="BACKUP is a live server or cluster: copy it and go on with its writes; the signal USR1 switches",
    )
    add_key_file(parser)
    add_progress(parser)
    add_access(parser)

    def tool(arguments: argparse.Namespace) -> int:
        from gossamer.ops.backup.restore import Options
        from gossamer.ops.backup.restore_jobs import bring_back, copy_live

        if arguments.follow:
            stop, switch = stop_event(), threading.Event()
            signal.signal(signal.SIGUSR1, lambda *_: switch.set())
            access = access_of(arguments)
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
        return bring_back(
            arguments.backup, arguments.target, access_of(arguments), options, arguments.progress
        )

    return run(parser, words, tool)
