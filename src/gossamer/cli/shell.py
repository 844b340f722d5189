"""`gossamer cli`: its arguments, the same as redis-cli 7.0 and valkey-cli 8.0 take.

Owns: options, environment variables, the help. What they do is in `ops/shell/shell.py` and `ops/shell/modes.py`.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from gossamer.base.quoting import split_arguments
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.console import drop_output
from gossamer.ops.common.targets import (
    Access,
    Address,
    Target,
    TargetError,
    Tls,
    access_from_environment,
    parse_target,
)
from gossamer.ops.shell import reply_text
from gossamer.ops.shell.shell import Failed, Shell, ShellOptions, complain, leading_number, run_lines

HELP: Final = """\
Usage: gossamer cli [OPTIONS] [@NAME] [command [argument ...]]

Takes what redis-cli takes. Without a command it reads lines: at a terminal with completion, help and history.

Where:     -h HOST  -p PORT  -s SOCKET  -u redis://user:password@host:port/db  -n DATABASE  -t SECONDS
           @NAME: a target from the file of names     -u sentinel://host:port/NAME: the primary of that name
Login:     -a, --pass PASSWORD (better: REDISCLI_AUTH)  --user NAME  --askpass  --no-auth-warning
TLS:       --tls  --sni HOST  --cacert FILE  --cacertdir DIRECTORY  --cert FILE  --key FILE  --insecure
           --tls-ciphers LIST  --tls-ciphersuites LIST
Requests:  -r TIMES (-1: for ever)  -i SECONDS  -x last argument from standard input  -X TAG the one called TAG
           -c follow MOVED and ASK  -e status 1 for an error  -2, -3 protocol  --quoted-input
           --eval FILE KEY... , ARGUMENT...
Output:    --raw  --no-raw  --csv  --json  --quoted-json  -d BETWEEN  -D BEHIND  --show-pushes yes|no
Modes:     --pipe  --pipe-timeout SECONDS  --stat  --latency  --latency-history  --rdb FILE|-  --functions-rdb FILE|-
           --scan  --pattern P  --quoted-pattern P  --count N  --bigkeys  --memkeys  --memkeys-samples N  --hotkeys
Clusters:  --cluster VERB ... does what `gossamer cluster VERB ...` does

Only redis-cli has --ldb, --lru-test, --intrinsic-latency, --latency-dist and --replica."""
WARNING: Final = (
    "Warning: Using a password with '-a' or '-u' option on the command line interface may not be safe."
)
# Option -> what it sets, and whether a value follows.
FORMS: Final = {
    "--raw": reply_text.RAW,
    "--no-raw": reply_text.STANDARD,
    "--csv": reply_text.CSV,
    "--json": reply_text.JSON,
    "--quoted-json": reply_text.QUOTED_JSON,
}
MODES: Final = frozenset(
    ("--pipe", "--stat", "--latency", "--latency-history", "--scan", "--bigkeys", "--memkeys", "--hotkeys")
)
TLS_DETAILS: Final = ("--sni", "--cacertdir", "--tls-ciphers", "--tls-ciphersuites")
VALUES: Final = frozenset(
    (
        "-h",
        "-p",
        "-s",
        "-u",
        "-n",
        "-t",
        "-a",
        "--pass",
        "--user",
        "-r",
        "-i",
        "-X",
        "-d",
        "-D",
        "--eval",
        "--rdb",
    )
    + ("--functions-rdb", "--pattern", "--quoted-pattern", "--count", "--memkeys-samples", "--pipe-timeout")
    + ("--cacert", "--cert", "--key", "--show-pushes")
    + TLS_DETAILS
)
FLAGS: Final = frozenset(
    ("-x", "-c", "-e", "-2", "-3", "-4", "-6", "--tls", "--insecure", "--askpass", "--no-auth-warning")
    + ("--quoted-input", "--verbose")
)
ELSEWHERE: Final = frozenset(
    (
        "--ldb",
        "--ldb-sync-mode",
        "--lru-test",
        "--intrinsic-latency",
        "--latency-dist",
        "--replica",
        "--slave",
    )
)


class Usage(Exception):
    """The command line cannot be understood; the text says why."""


class BadQuotes(Usage):
    """An argument whose quotes do not match. redis-cli reports this error on standard output."""


def seconds(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return 0.0


class Words:
    """The parsed command line: options first; the request begins at the first word that is no option."""

    def __init__(self, words: Sequence[str]) -> None:
        self.values: dict[str, str] = {}
        self.flags: set[str] = set()
        self.form = ""
        self.mode = ""
        self.rest = list(words)
        while self.rest and self.rest[0].startswith("-") and self.rest[0] != "-":
            self.take(self.rest.pop(0))

    def take(self, word: str) -> None:
        if word in VALUES and self.rest:
            self.values["-a" if word == "--pass" else word] = self.rest.pop(0)
            if word in ("--rdb", "--functions-rdb"):
                self.mode = word
            elif word == "--memkeys-samples":
                self.mode = "--memkeys"
        elif word in FORMS:
            self.form = FORMS[word]
        elif word in MODES:
            self.mode = word
        elif word in FLAGS:
            self.flags.add(word)
        elif word in ELSEWHERE:
            raise Usage(f"{word} is left to redis-cli and valkey-cli")
        else:
            raise Usage(f"Unrecognized option or bad number of args for: '{word}'")

    def text(self, word: str) -> bytes:
        return os.fsencode(self.values.get(word, ""))

    def number(self, word: str, default: int = 0) -> int:
        return leading_number(self.values[word]) if word in self.values else default

    # -- the target -----------------------------------------------------------------------------------------

    def access(self) -> Access:
        """User, password and TLS as the options say."""
        tls = None
        if "--tls" in self.flags:
            authority, certificate, key = (
                self.values.get(name, "") for name in ("--cacert", "--cert", "--key")
            )
            others = [self.values.get(name, "") for name in TLS_DETAILS]
            tls = Tls(authority, certificate, key, "--insecure" not in self.flags, *others)
        password = self.values.get("-a", "")
        if "--askpass" in self.flags:
            import getpass

            password = getpass.getpass("Please input password: ")
        return Access(self.values.get("--user", ""), password, tls)

    def target(self) -> Target:
        """Where to connect. Raises TargetError."""
        access = self.access()
        url = self.values.get("-u", "")
        if self.rest and self.rest[0].startswith("@"):
            target = parse_target(self.rest.pop(0), access_from_environment(access))
        elif url:
            if url.partition("://")[0] not in ("redis", "rediss", "valkey", "valkeys", "sentinel", "unix"):
                raise TargetError("Invalid URI scheme")
            target = parse_target(url, access)
        else:
            host, port = self.values.get("-h", "127.0.0.1"), self.number("-p", 6379)
            target = Target((Address(host, port, self.values.get("-s", "")),), access)
        given = target.access.password and ("-a" in self.values or url)
        if given and "--no-auth-warning" not in self.flags and "--askpass" not in self.flags:
            complain(WARNING)
        if "-n" in self.values:
            target = replace(target, database=self.number("-n"))
        return replace(target, access=access_from_environment(target.access))

    def options(self) -> ShellOptions:
        """The options of the session."""
        for_people = sys.stdout.isatty() or "FAKETTY" in os.environ
        pushes = self.values.get("--show-pushes", "yes" if for_people else "no")
        if pushes[:1].lower() not in ("y", "n"):
            complain(f"Unknown --show-pushes value '{pushes}' (valid: '[y]es', '[n]o')")
        wants_json = self.form in (reply_text.JSON, reply_text.QUOTED_JSON)
        return ShellOptions(
            self.target(),
            self.form or (reply_text.STANDARD if for_people else reply_text.RAW),
            self.text("-d") if "-d" in self.values else b"\n",
            self.text("-D") if "-D" in self.values else b"\n",
            3 if "-3" in self.flags or (wants_json and "-2" not in self.flags) else 2,
            "-3" in self.flags,
            self.number("-r", 1),
            seconds(self.values.get("-i", "0")),
            "-c" in self.flags,
            "-e" in self.flags,
            pushes[:1].lower() == "y",
            seconds(self.values.get("-t", "0")) or 60.0,
        )

    # -- the request ----------------------------------------------------------------------------------------

    def request(self) -> list[bytes]:
        """The words of the request, including those from standard input. Raises Usage."""
        words = [os.fsencode(word) for word in self.rest]
        if "--quoted-input" in self.flags:
            words = [unquoted(word) for word in words]
        if "-X" in self.values:
            tag = self.text("-X")
            if tag not in words:
                raise Usage("Using -X option but stdin tag not match.")
            words[words.index(tag)] = sys.stdin.buffer.read()
        elif "-x" in self.flags:
            words.append(sys.stdin.buffer.read())
        return words


def unquoted(word: bytes) -> bytes:
    """An argument without its quotes and escapes, if it has any. Raises Usage."""
    if word[:1] not in (b'"', b"'"):
        return word
    parts = split_arguments(word)
    if parts is None or len(parts) != 1:
        raise BadQuotes("Invalid quoted string")
    return parts[0]


def cli(words: list[str], program: str = "Redis") -> int:
    """Run `gossamer cli`. Returns the exit status."""
    if "--help" in words[:1] or words == ["-h"]:
        print(HELP)
        return 0
    if words[:1] in (["--version"], ["-v"]):
        from gossamer import __version__

        print(f"gossamer-cli {__version__}")
        return 0
    if "--cluster" in words:
        from gossamer.cli.cluster import main as cluster

        place = words.index("--cluster")
        return cluster([*words[:place], *words[place + 1 :]])  # after `call`, all words belong to the command
    try:
        given = Words(words)
        options = given.options()
        options.program = program
        if given.mode:
            return run_mode(given, options)
        if "--eval" in given.values:
            from gossamer.ops.shell.modes import evaluate

            return evaluate(Shell(options), given.values["--eval"], given.request())
        if given.rest or "-x" in given.flags or "-X" in given.values:
            return request(given, options)
        return read_lines(options)
    except BadQuotes as error:
        print(error)
        return 1
    except (Usage, TargetError) as error:
        complain(str(error))
        return 1
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        drop_output()
        return 141


def request(given: Words, options: ShellOptions) -> int:
    """Send the request from the command line."""
    words = given.request()
    if words[0].lower() in (b"help", b"?"):
        Shell(options).run_line(b" ".join(words))
        return 0
    return Shell(options).run(words, options.repeat)


def read_lines(options: ShellOptions) -> int:
    """Read requests line by line, from a pipe or from the keyboard."""
    if sys.stdin.isatty() and sys.stdout.isatty():
        from gossamer.ops.shell.terminal_shell import run_terminal

        return run_terminal(options)
    return run_lines(Shell(options, True))


def run_mode(given: Words, options: ShellOptions) -> int:
    """Run one of the modes that send their own requests."""
    address = options.target.seeds[0]
    shell = Shell(options)
    try:
        if options.target.sentinel_name:
            shell.ask_sentinels()
            address = shell.address
        with Connection(address, options.target.access, options.connect_timeout_s) as connection:
            if options.target.database:
                connection.call("SELECT", options.target.database)
            return mode_of(given)(connection, given, options)
    except Unreachable as error:
        complain(f"Could not connect to {options.program} at {address}: {error.reason}")
    except Refused as error:
        complain(f"Error: {error.error.message.decode('utf-8', 'replace')}")
    except (Failed, LookupError) as error:
        complain(f"Error: {error.args[0]}")
    return 1


Mode = Callable[[Connection, Words, ShellOptions], int]


def mode_of(given: Words) -> Mode:
    """The function behind a mode."""
    if given.mode == "--pipe":
        return pipe
    return sample_keys if given.mode in ("--bigkeys", "--memkeys", "--hotkeys") else look


def pipe(connection: Connection, given: Words, options: ShellOptions) -> int:
    from gossamer.ops.shell.mass_load import load

    if options.target.read_only:
        raise Failed("this target is read-only (file of names)")
    return load(connection, seconds(given.values.get("--pipe-timeout", "30")))


def pattern_of(given: Words) -> bytes:
    return unquoted(given.text("--quoted-pattern")) or given.text("--pattern")


def sample_keys(connection: Connection, given: Words, options: ShellOptions) -> int:
    from gossamer.ops.shell.key_sampling import biggest_keys, hottest_keys

    def say(text: str) -> None:
        print(text, flush=True)

    if given.mode == "--hotkeys":
        return hottest_keys(connection, say, pattern_of(given), options.interval_s)
    samples = given.number("--memkeys-samples") if given.mode == "--memkeys" else -1
    biggest_keys(connection, say, pattern_of(given), options.interval_s, samples)
    return 0


def look(connection: Connection, given: Words, options: ShellOptions) -> int:
    from gossamer.ops.shell import modes as shell_modes

    if given.mode == "--scan":
        count = given.number("--count")
        return shell_modes.print_keys(connection, options.form, pattern_of(given), count, options.interval_s)
    if given.mode == "--stat":
        repeat = options.repeat if "-r" in given.values else -1
        return shell_modes.roll_statistics(connection, options.interval_s, repeat)
    if given.mode.startswith("--latency"):
        with_history = given.mode == "--latency-history"
        return shell_modes.sample_latency(connection, options.form, options.interval_s, with_history)
    only_functions = given.mode == "--functions-rdb"
    return shell_modes.fetch_snapshot(connection, given.values[given.mode], only_functions)
