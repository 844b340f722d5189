"""`gossamer rdb`: its arguments, including those of rdbtools. What it does is in `ops/files/rdb_tool.py`."""

from __future__ import annotations

import argparse
import os
import re
import sys
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from gossamer.cli.backup import KEY_FILE, SNAPSHOT_COMMANDS, SYSTEM, key_of
from gossamer.cli.connection import access_of, checked_word
from gossamer.cli.key_encoding import KEY_ENCODING
from gossamer.cli.options import JSON_HELP, PROGRESS, Arguments, Means, Option, UsageError, check_output, flag
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.cli.values import number, size_bytes, slot_ranges
from gossamer.ops.common.amounts import number_of

if TYPE_CHECKING:
    from gossamer.ops.data.locations import Location
    from gossamer.ops.data.sources import Source
    from gossamer.ops.files.rdb_files import WriteOptions
    from gossamer.ops.files.rdb_reading import Selection

TYPES: Final = (
    "string",
    "list",
    "set",
    "sortedset",
    "hash",
    "stream",
    "module",
    "array",
    "pathhash",
    "gcra",
)  # as in rdb/analysis/measure.py
ONLY_FOR_COMMAND: Final = {
    "-b": "memory",
    "-l": "memory",
    "-x": "protocol",
    "-a": "protocol",
    "--allow-loss": "protocol",
}
NOT_THE_PASSWORD: Final = "here it takes a number of seconds, as in rdbtools; give a password with --pass"
SOURCE_HELP: Final = (
    "a file (plain, gzip or zstd), 'PATTERN*', a directory, a backup store, - for standard input, an object such as "
    "s3://BUCKET/KEY, or a live system: HOST:PORT, redis://..., sentinel://..., @NAME"
)


def pattern(text: str) -> bytes:
    data = os.fsencode(text)
    try:
        re.compile(data)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"not a regular expression: {text}: {error}") from None
    return data


def added_seconds(text: str) -> int:
    """The error does not repeat the value: in the other tools, -a takes the password."""
    try:
        return int(text)
    except ValueError:
        raise argparse.ArgumentTypeError(NOT_THE_PASSWORD) from None


def failures() -> tuple[type[Exception], ...]:
    from gossamer.ops.data.dataset import DataError
    from gossamer.ops.data.sources import SourceError
    from gossamer.ops.files.rdb_reading import RdbToolError

    return RdbToolError, SourceError, DataError


def selection_of(arguments: Arguments) -> Selection:
    from gossamer.ops.files.rdb_reading import Selection

    kinds = tuple(TYPES.index(name) for name in arguments.type)
    wanted, unwanted = (
        [in_encoding(each, arguments.key_encoding) for each in given]
        for given in (arguments.key, arguments.not_key)
    )
    patterns = tuple(wanted) if all(wanted) else ()  # an empty pattern is no filter
    return Selection(tuple(arguments.db), kinds, patterns, tuple(filter(None, unwanted)))


def in_encoding(expression: bytes, encoding: str) -> bytes:
    """A regular expression whose characters match names in that encoding. Raises UsageError."""
    if not encoding:
        return expression
    try:
        parts = [(each, each.encode(encoding, "surrogateescape")) for each in os.fsdecode(expression)]
    except UnicodeError:
        raise UsageError(f"{os.fsdecode(expression)} cannot be written in {encoding}") from None
    return b"".join(data if each.isascii() else re.escape(data) for each, data in parts)


def find(arguments: Arguments, locations: list[str]) -> list[Source]:
    from gossamer.ops.data.locations import Kind, locate
    from gossamer.ops.data.sources import sources_at

    sources: list[Source] = []
    for location in map(locate, locations):
        if location.kind is Kind.AOF:
            from gossamer.ops.backup.aof_source import aof_source

            sources.append(aof_source(location.text))
        elif location.kind is Kind.FOLDER:
            sources += folder_sources(arguments, location)
        else:
            sources += sources_at(location, access_of(arguments))
        if location.kind is not Kind.FOLDER:
            for name in sorted(arguments.given & {"--system", "--key-file"}):
                arguments.warn(f"{name} has no effect on a source that is not a backup store")
    return sources


def folder_sources(arguments: Arguments, location: Location) -> list[Source]:
    """The snapshot files in a folder; without any, the newest backup in it."""
    from gossamer.ops.data.sources import NoSnapshotFound, SourceError, sources_at
    from gossamer.ops.stores.object_store import is_web_url

    problem = SourceError(f"{location.text} is not a backup store, which --system and --key-file need")
    if not arguments.system and not arguments.key_file:
        try:
            return sources_at(location, None)
        except NoSnapshotFound as error:
            if is_web_url(location.text) or "*" in location.text:
                raise
            problem = error
    from gossamer.ops.backup.store_sources import store_sources

    if found := store_sources(location.text, key_of(arguments), arguments.system):
        return found
    raise problem


def print_all(lines: list[str]) -> None:
    """Print the lines on standard error: standard output may be the file that is written."""
    from gossamer.ops.common.console import print_error

    for line in lines:
        print_error(line)


def report(arguments: Arguments) -> None:
    from gossamer.ops.common.progress import Progress
    from gossamer.ops.files import rdb_tool
    from gossamer.ops.files.rdb_report import SHOWN_BY_DEFAULT
    from gossamer.ops.files.rdb_summary import ReportRequest

    if "-a" in arguments.given and arguments.command != "protocol":
        arguments.warn(f"-a: {NOT_THE_PASSWORD}")
    sources = find(arguments, arguments.sources)
    for path in filter(os.path.exists, filter(None, (arguments.file, arguments.html))):
        if any(source.path and os.path.samefile(source.path, path) for source in sources):
            raise UsageError(f"the output would overwrite the snapshot {path}")
    progress = Progress(sys.stderr, arguments.progress)
    selection = selection_of(arguments)
    if arguments.command is None:
        request = ReportRequest(
            selection, os.fsencode(arguments.separators), arguments.top, arguments.sizes_of
        )
        shown = arguments.by or SHOWN_BY_DEFAULT
        document = arguments.outcome.document if arguments.json else None
        rdb_tool.report(sources, request, shown, document, arguments.html, progress, arguments.jobs)
        return
    for name, command in ONLY_FOR_COMMAND.items():
        if name in arguments.given and arguments.command != command:
            arguments.warn(f"{name} has no effect without -c {command}")
    if arguments.key_encoding and (arguments.command != "memory" or arguments.escape):
        arguments.warn("--key-encoding applies only to -k and -o here: the export has its own escapes")
    text = rdb_tool.TextRequest(
        arguments.command,
        selection,
        arguments.escape,
        arguments.bytes,
        arguments.largest,
        not arguments.no_expire,
        arguments.amend_expire,
        arguments.sizes_of,
        arguments.allow_loss,
    )
    with rdb_tool.Output(arguments.file) as output:
        rdb_tool.write_text(sources, text, output, progress)
    selection.warn_if_empty()


def diff(arguments: Arguments) -> None:
    from gossamer.ops.common.progress import Progress
    from gossamer.ops.files import rdb_diff

    selection = selection_of(arguments)
    rdb_diff.diff(
        find(arguments, [arguments.old]),
        find(arguments, [arguments.new]),
        selection,
        os.fsencode(arguments.separators),
        arguments.top,
        "json" if arguments.json else "csv" if arguments.csv else "text",
        Progress(sys.stderr, arguments.progress),
        arguments.outcome.document,
    )
    selection.warn_if_empty()


def write_options(arguments: Arguments, is_strict: bool) -> WriteOptions:
    from gossamer.ops.common.progress import Progress
    from gossamer.ops.files.rdb_files import BOOKKEEPING, DOWNGRADES, WriteOptions

    check_output(arguments, arguments.output)
    accepted = None if arguments.allow_loss else BOOKKEEPING if is_strict else DOWNGRADES
    return WriteOptions(
        arguments.to,
        arguments.force,
        accepted,
        Progress(sys.stderr, arguments.progress),
        arguments.outcome.document,
    )


def convert(arguments: Arguments) -> None:
    from gossamer.ops.files import rdb_files
    from gossamer.ops.files.rdb_reading import RdbToolError

    sources = find(arguments, [arguments.source])
    if len(sources) != 1:
        raise RdbToolError(
            f"found {number_of(len(sources), 'snapshot')}; convert takes one, gossamer rdb merge takes several"
        )
    options = write_options(arguments, arguments.strict)
    print_all(rdb_files.convert(sources[0], arguments.output, arguments.keep_modules, options))


def merge(arguments: Arguments) -> None:
    from gossamer.ops.files import rdb_files

    sources = find(arguments, arguments.sources)
    options = write_options(arguments, arguments.strict)
    print_all(rdb_files.merge(sources, arguments.output, arguments.duplicates, options))


def split(arguments: Arguments) -> None:
    from gossamer.ops.files import rdb_files
    from gossamer.ops.files.rdb_reading import RdbToolError

    if arguments.given.isdisjoint(("--into", "--slots", "--like")):
        raise UsageError("one of --into, --slots and --like is required")
    ranges = arguments.slots or rdb_files.equal_ranges(arguments.into)
    if arguments.like:
        ranges = rdb_files.ranges_of_cluster(checked_word(arguments, arguments.like), access_of(arguments))
    if not ranges or len(ranges) > 1000:
        raise RdbToolError("1 to 1000 files can be written")
    if len(ranges) > 1 and "{}" not in arguments.output:
        raise RdbToolError("the output name needs {} as a placeholder for the file number")
    paths = [arguments.output.replace("{}", str(index)) for index in range(len(ranges))]
    sources = find(arguments, arguments.sources)
    print_all(rdb_files.split(sources, paths, ranges, write_options(arguments, is_strict=True)))


def export_option(*flags: str, help: str, **settings: Any) -> Option:
    return Option(*flags, help=help, only_with="--command", harmless=True, **settings)


def report_option(*flags: str, help: str, **settings: Any) -> Option:
    return Option(*flags, help=help, not_with="--command", harmless=True, **settings)


SOURCES: Final = Option("sources", means=Means.DATA, nargs="+", metavar="SOURCE", help=SOURCE_HELP)
SELECTION: Final = (
    Option("-n", "--db", type=number, action="append", help="only this database; repeatable"),
    Option(
        "-k", "--key", type=pattern, action="append", metavar="REGEX", help="only keys that match; repeatable"
    ),
    Option(
        "-o",
        "--not-key",
        type=pattern,
        action="append",
        metavar="REGEX",
        help="skip keys that match; repeatable",
    ),
    Option("-t", "--type", choices=TYPES, action="append", help="only this type; repeatable"),
)
GROUPING: Final = (
    report_option(
        "--top",
        type=number,
        default=20,
        metavar="N",
        help="rows in each list (default: 20)",
        overridable=True,
    ),
    report_option(
        "--separators",
        default=":",
        metavar="CHARACTERS",
        help="what ends a key prefix (default: a colon)",
        overridable=True,
    ),
)
REPORT_OPTIONS: Final = (
    SOURCES,
    *SELECTION,
    *GROUPING,
    KEY_ENCODING,
    report_option(
        "--by",
        choices=("types", "databases", "prefixes", "expiry", "sizes", "slots", "largest"),
        action="append",
        help="only this section of the report; repeatable",
    ),
    report_option("--json", action="store_true", help=JSON_HELP),
    report_option("--html", default="", metavar="FILE", help="write the report as one HTML file"),
    report_option(
        "--jobs",
        type=number,
        default=0,
        metavar="N",
        help="CPU cores to use (default: all)",
        overridable=True,
    ),
    Option(
        "--sizes-of",
        choices=("auto", "redis", "valkey"),
        default="auto",
        help="whose memory use to estimate (default: the server that wrote the file)",
        overridable=True,
    ),
    Option(
        "-c",
        "--command",
        choices=("json", "diff", "justkeys", "justkeyvals", "memory", "protocol"),
        help="export all keys in a format of rdbtools; memory is CSV with the size of each",
        overridable=True,
    ),
    export_option("-f", "--file", default="", help="with -c: write to this file"),
    export_option(
        "-e",
        "--escape",
        choices=("raw", "print", "utf8", "base64"),
        default="",
        help="with -c: how to encode bytes",
        overridable=True,
    ),
    export_option(
        "-b", "--bytes", type=size_bytes, default=0, help="with -c memory: minimum key size", overridable=True
    ),
    export_option(
        "-l",
        "--largest",
        type=number,
        default=0,
        metavar="N",
        help="with -c memory: the N largest keys",
        overridable=True,
    ),
    export_option("--allow-loss", action="store_true", help="with -c protocol: leave out search indexes"),
    export_option("-x", "--no-expire", action="store_true", help="with -c protocol: drop expiry times"),
    export_option(
        "-a",
        "--amend-expire",
        type=added_seconds,
        default=0,
        metavar="N",
        help="with -c protocol: expire N seconds later",
        overridable=True,
    ),
    SYSTEM,
    KEY_FILE,
    PROGRESS,
)
RELEASES: Final = (
    "redis-6.2 redis-7.0 redis-7.2 redis-7.4 redis-8 redis-8.6 redis-8.8 redis-8.10 redis-8.12 "
    "valkey-8 valkey-9 valkey-9.1 valkey-9.2"
).split()
TO_HELP: Final = f"the server that will load it: {', '.join(RELEASES)}"
TO: Final = Option(
    "--to",
    default="",
    metavar="SERVER",
    suggest=RELEASES,
    help=f"{TO_HELP} (default: as the sources)",
    overridable=True,
)
ALLOW_LOSS: Final = flag("--allow-loss", help="write the file even if it cannot hold everything")
STRICT: Final = flag(
    "--strict", help="fail rather than lose field TTLs, libraries or module keys", not_with="--allow-loss"
)
FORCE: Final = flag("--force", help="overwrite an existing file")

REPORT: Final = Subcommand(
    "rdb",
    "analyze the memory use of RDB files, live servers and clusters, or export their keys",
    report,
    REPORT_OPTIONS,
    Writes.FILES,
    ["gossamer rdb dump.rdb --html report.html", "gossamer rdb -c memory --largest 10 10.0.0.1:6379"],
    needs=SNAPSHOT_COMMANDS,
    failures=failures,
)
SUBCOMMANDS: Final = (
    REPORT,
    replace(
        REPORT,
        name="rdb report",
        summary="the same as `gossamer rdb`",
        examples=["gossamer rdb report dump.rdb"],
        is_alias=True,
    ),
    Subcommand(
        "rdb diff",
        "show what changed between two snapshots, by prefix and by key",
        diff,
        [
            Option("old", means=Means.DATA, help=SOURCE_HELP),
            Option("new", means=Means.DATA, help="the later snapshot"),
            *SELECTION,
            *GROUPING,
            KEY_ENCODING,
            flag("--csv", help="print a row for every changed key", not_with="--json"),
            SYSTEM,
            KEY_FILE,
            PROGRESS,
        ],
        Writes.NOTHING,
        ["gossamer rdb diff monday.rdb tuesday.rdb"],
        needs=SNAPSHOT_COMMANDS,
        failures=failures,
    ),
    Subcommand(
        "rdb convert",
        "convert a snapshot for another server, and report what that cannot hold",
        convert,
        [
            Option("source", means=Means.DATA, help=SOURCE_HELP),
            Option("output", help="the new file; - for standard output"),
            Option("--to", required=True, metavar="SERVER", suggest=RELEASES, help=TO_HELP, overridable=True),
            flag("--keep-modules", help="keep module values and aux data; the server must have the modules"),
            FORCE,
            ALLOW_LOSS,
            STRICT,
            SYSTEM,
            KEY_FILE,
            PROGRESS,
        ],
        Writes.FILES,
        ["gossamer rdb convert --to valkey-8 dump.rdb valkey.rdb"],
        needs=SNAPSHOT_COMMANDS,
        failures=failures,
    ),
    Subcommand(
        "rdb merge",
        "merge several snapshots, such as a cluster's shards, into one file",
        merge,
        [
            SOURCES,
            Option("output", help="the new file"),
            Option(
                "--duplicates",
                choices=("refuse", "first", "last"),
                default="refuse",
                help="which copy to keep of a key in several sources (default: refuse)",
            ),
            TO,
            FORCE,
            ALLOW_LOSS,
            STRICT,
            SYSTEM,
            KEY_FILE,
            PROGRESS,
        ],
        Writes.FILES,
        ["gossamer rdb merge shard-0.rdb shard-1.rdb all.rdb"],
        needs=SNAPSHOT_COMMANDS,
        failures=failures,
    ),
    Subcommand(
        "rdb split",
        "split snapshots into several files by hash slot",
        split,
        [
            SOURCES,
            Option("output", help="the new files; {} is replaced by their number"),
            Option(
                "--into",
                type=number,
                default=0,
                metavar="N",
                help="N files with equal slot ranges",
                not_with="--slots --like",
            ),
            Option(
                "--slots",
                type=slot_ranges,
                action="append",
                metavar="A-B,C",
                help="the slots of one file; repeatable",
                not_with="--like",
            ),
            Option(
                "--like",
                means=Means.SERVER,
                default="",
                metavar="SERVER",
                help="one file for each shard of this cluster",
            ),
            TO,
            FORCE,
            ALLOW_LOSS,
            SYSTEM,
            KEY_FILE,
            PROGRESS,
        ],
        Writes.FILES,
        ["gossamer rdb split --into 3 dump.rdb 'shard-{}.rdb'"],
        needs=SNAPSHOT_COMMANDS,
        failures=failures,
    ),
)
