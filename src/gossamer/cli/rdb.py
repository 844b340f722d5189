"""`gossamer rdb`: its arguments, including those of rdbtools. What it does is in `ops/files/rdb_tool.py`."""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from gossamer.cli.arguments import ArgumentParser, add_progress, run_job

if TYPE_CHECKING:
    from gossamer.ops.data.sources import Source
    from gossamer.ops.files.rdb_reading import Selection

TYPES: Final = ("string", "list", "set", "sortedset", "hash", "stream", "module")  # as in rdb/measure.py
SOURCE_HELP: Final = (
    "a file (packed by gzip or zstd or not), 'PATTERN*', a folder, - for standard input, s3://BUCKET/KEY and the "
    "like, or a live server, Sentinel group or cluster: HOST:PORT, redis://..., sentinel://..., @NAME"
)
EPILOG: Final = """\
other jobs:
  gossamer rdb diff OLD NEW                     what has changed, by prefix and key by key
  gossamer rdb convert --to SERVER IN OUT       for another server, with an account of what it cannot hold
  gossamer rdb split --into N IN... OUT         by slot, for a cluster
  gossamer rdb merge IN... OUT                  several into one

exit status: 0 done; 1 something cannot be read or written; 2 the command line cannot be understood"""


def number(text: str) -> int:
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise argparse.ArgumentTypeError(f"not a number: {text}")
    return int(text)


def pattern(text: str) -> bytes:
    data = os.fsencode(text)
    try:
        re.compile(data)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"not a regular expression: {text}: {error}") from None
    return data


def add_selection(parser: ArgumentParser) -> None:
    parser.add_argument(
        "-n", "--db", type=number, action="append", default=[], help="only this database; repeatable"
    )
    parser.add_argument(
        "-k", "--key", type=pattern, default=b"", help="only keys that match, a regular expression"
    )
    parser.add_argument("-o", "--not-key", type=pattern, default=b"", help="no keys that match")
    parser.add_argument(
        "-t", "--type", choices=TYPES, action="append", default=[], help="only this type; repeatable"
    )


def add_separators(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--separators",
        default=":",
        metavar="CHARACTERS",
        help="what ends a prefix in a key's name; default: a colon",
    )


def parser_of(name: str, description: str, epilog: str = "") -> ArgumentParser:
    return ArgumentParser(
        prog=f"gossamer rdb{name}",
        description=description,
        epilog=epilog or "exit status: 0 done; 1 something cannot be read or written; 2 wrong arguments",
        formatter_class=argparse.RawDescriptionHelpFormatter if epilog else argparse.HelpFormatter,
        allow_abbrev=False,
    )


def failures() -> tuple[type[Exception], ...]:
    from gossamer.ops.data.sources import SourceError
    from gossamer.ops.files.rdb_reading import ToolError

    return ToolError, SourceError, OSError


def run(parser: ArgumentParser, words: list[str], tool: Callable[[argparse.Namespace], None]) -> int:
    return run_job(parser, words, tool, failures)


def rdb(words: list[str]) -> int:
    """Run `gossamer rdb`. Returns the exit status."""
    jobs = {"diff": diff, "convert": convert, "split": split, "merge": merge, "report": report}
    first = words[0] if words else "--help"
    if first in jobs:
        return jobs[first](words[1:])
    return report(words or ["--help"])


def selection_of(arguments: argparse.Namespace) -> Selection:
    from gossamer.ops.files.rdb_reading import Selection

    kinds = tuple(TYPES.index(name) for name in arguments.type)
    return Selection(tuple(arguments.db), kinds, arguments.key, arguments.not_key)


def report(words: list[str]) -> int:
    """The report, or one of rdbtools' commands."""
    parser = parser_of(
        "",
        "Says what fills the memory: of files, live servers and clusters. With -c it writes what rdbtools writes.",
        EPILOG,
    )
    parser.add_argument("sources", nargs="+", metavar="SOURCE", help=SOURCE_HELP)
    parser.add_argument(
        "-c",
        "--command",
        choices=("json", "diff", "justkeys", "justkeyvals", "memory", "protocol"),
        help="all keys in a form of rdbtools: memory is CSV with the size of each",
    )
    parser.add_argument("-f", "--file", default="", help="with -c: write into this file")
    add_selection(parser)
    parser.add_argument(
        "-b", "--bytes", type=number, default=0, help="with -c memory: only keys of this size or more"
    )
    parser.add_argument(
        "-l", "--largest", type=number, default=0, help="with -c memory: only so many, the largest"
    )
    parser.add_argument(
        "-e",
        "--escape",
        choices=("raw", "print", "utf8", "base64"),
        default="",
        help="with -c: how bytes are spelled",
    )
    parser.add_argument("-x", "--no-expire", action="store_true", help="with -c protocol: no key expires")
    parser.add_argument(
        "-a",
        "--amend-expire",
        type=int,
        default=0,
        metavar="N",
        help="with -c protocol: expire N seconds later",
    )
    sections = ("types", "databases", "prefixes", "expiry", "sizes", "slots", "largest")
    parser.add_argument(
        "--by", choices=sections, action="append", help="only this part of the report; repeatable"
    )
    parser.add_argument("--top", type=number, default=20, help="how many of each are listed; default: 20")
    add_separators(parser)
    parser.add_argument("--json", action="store_true", help="the report as JSON")
    parser.add_argument(
        "--html", default="", metavar="FILE", help="the report as a page for a browser, in one file"
    )
    parser.add_argument(
        "--sizes-of",
        choices=("auto", "redis", "valkey"),
        default="auto",
        help="whose memory is meant; default: that of the server that wrote the file",
    )
    parser.add_argument("--jobs", type=number, default=0, help="how many cores to use; default: all")
    add_progress(parser)
    return run(parser, words, do_report)


def do_report(arguments: argparse.Namespace) -> None:
    from gossamer.ops.common.progress import Progress
    from gossamer.ops.files import rdb_tool
    from gossamer.ops.files.rdb_report import SHOWN_BY_DEFAULT
    from gossamer.ops.files.rdb_summary import Wish

    sources = find(arguments.sources)
    progress = Progress(sys.stderr, arguments.progress)
    selection = selection_of(arguments)
    if arguments.command is None:
        wish = Wish(selection, os.fsencode(arguments.separators), arguments.top, arguments.sizes_of)
        shown = arguments.by or SHOWN_BY_DEFAULT
        rdb_tool.report(sources, wish, shown, arguments.json, arguments.html, progress, arguments.jobs)
        return
    text = rdb_tool.TextWish(
        arguments.command,
        selection,
        arguments.escape,
        arguments.bytes,
        arguments.largest,
        not arguments.no_expire,
        arguments.amend_expire,
        arguments.sizes_of,
    )
    output = rdb_tool.Output(arguments.file)
    try:
        rdb_tool.write_text(sources, text, output, progress)
    finally:
        output.close()


def find(words: list[str]) -> list[Source]:
    """The sources, with the password from the environment."""
    from gossamer.ops.common.targets import Access, access_from_environment
    from gossamer.ops.data.sources import sources_of

    return sources_of(words, access_from_environment(Access()))


def diff(words: list[str]) -> int:
    parser = parser_of(" diff", "Says what has changed between two snapshots: by prefix, and key by key.")
    parser.add_argument("old", metavar="OLD", help=SOURCE_HELP)
    parser.add_argument("new", metavar="NEW", help="the same, later")
    add_selection(parser)
    add_separators(parser)
    parser.add_argument(
        "--top", type=number, default=20, help="how many prefixes and keys are listed; default: 20"
    )
    form = parser.add_mutually_exclusive_group()
    form.add_argument("--json", action="store_const", const="json", dest="form", help="as JSON")
    form.add_argument(
        "--csv", action="store_const", const="csv", dest="form", help="a line for every key that changed"
    )
    add_progress(parser)

    def tool(arguments: argparse.Namespace) -> None:
        from gossamer.ops.common.progress import Progress
        from gossamer.ops.files import rdb_tool

        selection = selection_of(arguments)
        rdb_tool.diff(
            find([arguments.old]),
            find([arguments.new]),
            selection,
            os.fsencode(arguments.separators),
            arguments.top,
            arguments.form or "text",
            Progress(sys.stderr, arguments.progress),
        )

    return run(parser, words, tool)


def add_output(parser: ArgumentParser, needs_target: bool = False) -> None:
    parser.add_argument(
        "--to",
        default="",
        required=needs_target,
        metavar="SERVER",
        help="who is to read it: redis-6.2, redis-7.0, redis-7.2, redis-7.4, redis-8, valkey-8, valkey-9"
        + ("" if needs_target else "; default: whoever reads the sources"),
    )
    parser.add_argument("--force", action="store_true", help="write over a file that is there")
    add_progress(parser)


def say_all(lines: list[str]) -> None:
    """Print the lines on standard error: standard output may be the file that is written."""
    from gossamer.ops.common.console import complain

    for line in lines:
        complain(line)


def convert(words: list[str]) -> int:
    parser = parser_of(" convert", "Writes a snapshot for another server, and says what that cannot hold.")
    parser.add_argument("source", metavar="IN", help=SOURCE_HELP)
    parser.add_argument("output", metavar="OUT", help="the new file; - for standard output")
    parser.add_argument(
        "--keep-modules", action="store_true", help="keep keys of modules: the server must have them"
    )
    add_output(parser, True)

    def tool(arguments: argparse.Namespace) -> None:
        from gossamer.ops.common.progress import Progress
        from gossamer.ops.files import rdb_files
        from gossamer.ops.files.rdb_reading import ToolError

        sources = find([arguments.source])
        if len(sources) != 1:
            raise ToolError(f"{len(sources)} snapshots are there; gossamer rdb merge makes one of them")
        progress = Progress(sys.stderr, arguments.progress)
        say_all(
            rdb_files.convert(
                sources[0], arguments.output, arguments.to, progress, arguments.force, arguments.keep_modules
            )
        )

    return run(parser, words, tool)


def merge(words: list[str]) -> int:
    parser = parser_of(
        " merge", "Writes several snapshots, such as those of a cluster's shards, into one file."
    )
    parser.add_argument("sources", nargs="+", metavar="IN", help=SOURCE_HELP)
    parser.add_argument("output", metavar="OUT", help="the new file")
    parser.add_argument(
        "--duplicates",
        choices=("refuse", "first", "last"),
        default="refuse",
        help="which one stays of a key that stands in several; default: refuse",
    )
    add_output(parser)

    def tool(arguments: argparse.Namespace) -> None:
        from gossamer.ops.common.progress import Progress
        from gossamer.ops.files import rdb_files

        say_all(
            rdb_files.merge(
                find(arguments.sources),
                arguments.output,
                arguments.to,
                arguments.duplicates,
                Progress(sys.stderr, arguments.progress),
                arguments.force,
            )
        )

    return run(parser, words, tool)


def slot_ranges(text: str) -> list[tuple[int, int]]:
    """Read `0-5460,10000`: the slots of one file."""
    ranges = []
    for part in text.split(","):
        first, _, last = part.partition("-")
        pair = number(first), number(last or first)
        if not pair[0] <= pair[1] < 16384:
            raise argparse.ArgumentTypeError(f"no such slots: {part}")
        ranges.append(pair)
    return ranges


def split(words: list[str]) -> int:
    parser = parser_of(
        " split", "Writes the keys of snapshots into several files by their slots, for a cluster."
    )
    parser.add_argument("sources", nargs="+", metavar="IN", help=SOURCE_HELP)
    parser.add_argument(
        "output", metavar="OUT", help="the files; {} stands for their numbers, as in shard-{}.rdb"
    )
    how = parser.add_mutually_exclusive_group(required=True)
    how.add_argument(
        "--into", type=number, default=0, metavar="N", help="so many files, with equal ranges of slots"
    )
    how.add_argument(
        "--slots",
        type=slot_ranges,
        action="append",
        default=[],
        metavar="A-B,C",
        help="slots of a file; repeatable",
    )
    how.add_argument(
        "--like", default="", metavar="SERVER", help="a file for each shard of this live cluster"
    )
    add_output(parser)

    def tool(arguments: argparse.Namespace) -> None:
        from gossamer.ops.common.progress import Progress
        from gossamer.ops.files import rdb_files
        from gossamer.ops.files.rdb_reading import ToolError

        ranges = arguments.slots or rdb_files.equal_ranges(arguments.into)
        if arguments.like:
            ranges = rdb_files.ranges_of_cluster(arguments.like)
        if not ranges or len(ranges) > 1000:
            raise ToolError("1 to 1000 files can be written")
        if len(ranges) > 1 and "{}" not in arguments.output:
            raise ToolError("the name of the files needs {} where their number is to stand")
        paths = [arguments.output.replace("{}", str(index)) for index in range(len(ranges))]
        progress = Progress(sys.stderr, arguments.progress)
        sources = find(arguments.sources)
        say_all(rdb_files.split(sources, paths, ranges, arguments.to, progress, arguments.force))

    return run(parser, words, tool)
