"""`gossamer cli`: its arguments, the same as redis-cli and valkey-cli take.

The options are declared in `shell_options.py`. The work is done in `ops/shell/`.

Health checks run it every second, so the modules on the path of a simple command import little at their top: no
`typing`, `re`, `enum`, `dataclasses` or compiled module. tests/cli/test_health_checks.py has the list.
"""

from __future__ import annotations

import os
import sys

from gossamer.cli.connection import DEFAULT_TARGET, TLS_OPTIONS, target_of
from gossamer.cli.options import Arguments, UsageError
from gossamer.cli.runner import execute
from gossamer.cli.shell_options import MODES, OPTIONS, SAMPLERS, UNSUPPORTED
from gossamer.cli.subcommand import Json, Subcommand, Writes
from gossamer.ops.common.channel import Unreachable
from gossamer.ops.common.console import drop_output
from gossamer.ops.common.light_dataclasses import replace
from gossamer.ops.common.targets import (
    SCHEMES,
    TLS_SCHEMES,
    Address,
    Target,
    TargetError,
    has_target_form,
    is_certain_target,
    is_host,
    is_port,
    port_hint,
    with_seed_name,
)
from gossamer.ops.shell import reply_text
from gossamer.ops.shell.connection import ShellConnection
from gossamer.ops.shell.shell import Failed, Shell, ShellOptions, leading_number, print_error, run_lines

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Any, Final

    from gossamer.ops.common.client import Connection, Word

PREFERRED_WAIT_S: Final = 2.0  # for one of several addresses: of a list, or of the family of -4 or -6
WARNING: Final = (
    "Warning: Using a password with '-a' or '-u' option on the command line interface may not be safe."
)
ADDRESS_FLAGS: Final = frozenset(("-h", "-p", "-s", "-u"))
FORMS: Final = {
    "--raw": reply_text.RAW,
    "--no-raw": reply_text.STANDARD,
    "--csv": reply_text.CSV,
    "--json": reply_text.JSON,
    "--quoted-json": reply_text.QUOTED_JSON,
}


class BadQuotes(UsageError):
    """An argument whose quotes do not match. redis-cli reports this error on standard output."""


def is_target(word: str, given: dict[str, str]) -> bool:
    """Whether the first word that is no option names the server. `given` has the options before it."""
    if "--eval" in given or given.get("-X") == word:  # a key of the script, or a placeholder
        return False
    if "--pipe" in given:  # also beside -h or -p, which is an error: the data must not go to the wrong server
        return has_target_form(word)
    if not given.keys().isdisjoint(MODES.split()):
        may_be_key = not given.keys().isdisjoint(("--scan", *SAMPLERS.split()))  # as in `--scan user:1`
        is_server = is_certain_target(word) if may_be_key else has_target_form(word)
        return ADDRESS_FLAGS.isdisjoint(given) and is_server
    # Beside -h or -p, an unusual word is more likely a renamed command.
    return has_target_form(word) if ADDRESS_FLAGS.isdisjoint(given) else is_certain_target(word)


def warn_of_unused_target(arguments: Arguments, word: str) -> None:
    """Warn if the first word of the command may have been meant as the server, or as its port."""
    if "--eval" in arguments.given:
        if is_certain_target(word):
            arguments.warn("the word after the script is taken as a key; name a target before --eval")
    elif is_port(word):
        arguments.warn(f"{word} is taken as a command; {port_hint(word)}")
    elif word != arguments.X and (has_target_form(word) or (is_host(word) and word.count(".") > 1)):
        arguments.warn(f"using {DEFAULT_TARGET}; name another server as HOST:PORT, before the options")


def split(argv: Sequence[str], is_link: bool = False) -> Arguments:
    """Options and the target come first, then the command. The only target that a link takes there is @NAME."""
    known = {flag: option for option in CLI.all_options() for flag in option.flags}
    rest = list(argv)
    given: dict[str, str] = {}  # in the order of the command line
    values: dict[str, Any] = {}
    name = ""
    while rest:
        word = rest.pop(0)
        if word == "-" or not word.startswith("-"):
            if name or not (word.startswith("@") or (not is_link and is_target(word, given))):
                rest.insert(0, word)
                break
            name = word
        elif word in UNSUPPORTED:
            raise UsageError(f"{word} is not supported; use redis-cli or valkey-cli")
        elif word not in known or (known[word].takes_value and not rest):
            from gossamer.cli.suggestions import unrecognized_option

            raise UsageError(unrecognized_option(word, () if is_link else known))
        else:
            given.pop(word, None)
            given[word] = rest.pop(0) if known[word].takes_value else ""
            dest = known[word].dest
            values[dest] = [*values.get(dest, ()), given[word]] if known[word].takes_value else True
    arguments = CLI.bind(values)
    arguments.in_order, arguments.rest, arguments.name = given, rest, name
    arguments.is_link = is_link
    arguments.writes_servers = not arguments.read_only
    if rest and (not name or is_port(rest[0])) and not is_link and ADDRESS_FLAGS.isdisjoint(given):
        if "--pipe" in given:
            raise UsageError("--pipe reads standard input and takes no command; name a server as HOST:PORT")
        warn_of_unused_target(arguments, rest[0])
    return arguments


class Words:
    """The command line, with its values read as leniently as redis-cli reads them."""

    def __init__(self, arguments: Arguments) -> None:
        self.arguments = arguments
        self.values: dict[str, str] = arguments.in_order
        self.flags = arguments.given
        self.rest: list[str] = arguments.rest
        self.form = next((FORMS[flag] for flag in reversed(self.values) if flag in FORMS), "")
        given_modes = [flag for flag in self.values if flag in MODES.split()]
        modes = [flag.removesuffix("-samples").removesuffix("-count") for flag in given_modes]
        self.mode = modes[-1] if modes else ""
        for other in sorted(set(modes) - {self.mode}):
            arguments.warn(f"{other} has no effect with {self.mode}")
        if self.mode and self.rest:
            arguments.warn(f"the command has no effect with {self.mode}")
        if "--verbose" in self.flags:
            arguments.warn("--verbose has no effect")

    def seconds(self, flag: str, default: float = 0.0) -> float:
        if flag not in self.values:
            return default
        from argparse import ArgumentTypeError

        from gossamer.cli.values import duration_s

        try:
            return duration_s(self.values[flag])
        except ArgumentTypeError as error:
            self.arguments.warn(f"{flag} has no effect: {error}")
            return default

    def text(self, word: str) -> bytes:
        return os.fsencode(self.values.get(word, ""))

    def number(self, word: str, default: int = 0) -> int:
        return leading_number(self.values[word]) if word in self.values else default

    # -- the target -----------------------------------------------------------------------------------------

    def target(self) -> Target:
        """Where to connect. Raises TargetError."""
        arguments = self.arguments
        url = self.values.get("-u", "")
        if url and url.partition("://")[0] not in SCHEMES:
            raise TargetError("Invalid URI scheme")
        if arguments.name and self.flags & ADDRESS_FLAGS:
            shown = arguments.name if arguments.name.startswith("@") else "a target such as HOST:PORT"
            raise UsageError(f"-h, -p, -s and -u cannot be used with {shown}")
        target = target_of(arguments, arguments.name or url or DEFAULT_TARGET, uses_database=True)
        if arguments.name and not target.name and not target.sentinel_name:
            target = self.from_first_reachable(target)
        seed, access = self.preferred(self.overridden(target.seeds[0])), target.access
        unused = [option.name for option in TLS_OPTIONS if option.name in self.flags]
        if unused and not (arguments.tls or arguments.name or url.startswith(TLS_SCHEMES)):  # as in redis-cli
            arguments.warn(f"{unused[0]} has no effect without --tls")
            access = replace(access, tls=None)
        if arguments.user and not access.password and not self.mode:
            arguments.warn("--user has no effect without a password")
        is_exposed = access.password and ("-a" in self.flags or "@" in url)
        if is_exposed and self.flags.isdisjoint(("--no-auth-warning", "--askpass")):
            print_error(WARNING)
        seeds = (seed, *target.seeds[1:])
        return replace(
            target,
            seeds=seeds,
            access=with_seed_name(replace(access, named=seeds), seed.hostname or seed.host),
            database=self.number("-n", target.database),
        )

    def from_first_reachable(self, target: Target) -> Target:
        """Drop the addresses at the start of a list that accept no connection. The last one always stays."""
        while len(target.seeds) > 1:
            first, *others = target.seeds
            try:
                ShellConnection(
                    first, target.access.without_login(), self.seconds("-t") or PREFERRED_WAIT_S
                ).close()
                break
            except Unreachable as error:
                self.arguments.warn(f"{first}: {error.reason}; trying {others[0]}")
                target = replace(target, seeds=tuple(others))
        return target

    def overridden(self, address: Address) -> Address:
        """Apply -h, -p and -s. Between -u and -h or -p, the later one wins."""
        order = list(self.values)
        earlier = order[: order.index("-u")] if "-u" in order else []
        host = address.host if "-h" in earlier else self.values.get("-h", address.host)
        port = address.port if "-p" in earlier else self.number("-p", address.port)
        return Address(host, port, self.values.get("-s", address.path))

    def preferred(self, address: Address) -> Address:
        """Apply -4 and -6, if the host has an address of that family."""
        if self.flags.isdisjoint(("-4", "-6")) or "--via" in self.flags:
            return address
        import socket

        try:
            found = socket.getaddrinfo(
                address.host, None, socket.AF_INET if "-4" in self.flags else socket.AF_INET6
            )
        except OSError, UnicodeError:
            return address
        ips = list(dict.fromkeys(str(each[4][0]) for each in found))
        if len(ips) > 1:
            from gossamer.system.connecting import connect_to_known

            try:
                with connect_to_known(address.host, address.port, ips, PREFERRED_WAIT_S) as sock:
                    ips = [sock.getpeername()[0]]
            except OSError:
                return address  # the session tries all addresses, and reports their errors
        return replace(address, host=ips[0], hostname=address.host)

    def options(self) -> ShellOptions:
        """The options of the session."""
        for_people = sys.stdout.isatty() or "FAKETTY" in os.environ
        pushes = self.values.get("--show-pushes", "yes" if for_people else "no")
        if pushes[:1].lower() not in ("y", "n"):
            print_error(f"Unknown --show-pushes value '{pushes}' (valid: '[y]es', '[n]o')")
        wants_json = self.form in (reply_text.JSON, reply_text.QUOTED_JSON)
        return ShellOptions(
            self.target(),
            self.form or (reply_text.STANDARD if for_people else reply_text.RAW),
            self.text("-d") if "-d" in self.values else b"\n",
            self.text("-D") if "-D" in self.values else b"\n",
            3 if "-3" in self.flags or (wants_json and "-2" not in self.flags) else 2,
            "-3" in self.flags,
            self.number("-r", 1),
            self.seconds("-i"),
            "-c" in self.flags,
            "-e" in self.flags,
            pushes[:1].lower() == "y",
            self.seconds("-t") or 60.0,
            client_name=self.values.get("--name", ""),
            asks=not self.arguments.yes,
            gives_hints=not self.arguments.is_link,
            has_default_target=not self.arguments.name and ADDRESS_FLAGS.isdisjoint(self.flags),
        )

    # -- the request ----------------------------------------------------------------------------------------

    def request(self) -> list[bytes]:
        """The words of the request, including those from standard input. Raises UsageError."""
        words = [os.fsencode(word) for word in self.rest]
        if "--quoted-input" in self.flags:
            words = [unquoted(word) for word in words]
        if sys.__stdin__ is None and self.flags & {"-x", "-X"}:  # an empty value would replace the key's
            raise UsageError("standard input is closed")
        if "-X" in self.values:
            tag = self.text("-X")
            if tag not in words:
                raise UsageError("Using -X option but stdin tag not match.")
            words[words.index(tag)] = sys.stdin.buffer.read()
        elif "-x" in self.flags:
            words.append(sys.stdin.buffer.read())
        return words


def unquoted(word: bytes) -> bytes:
    """An argument without its quotes and escapes, if it has any. Raises UsageError."""
    if word[:1] not in (b'"', b"'"):
        return word
    from gossamer.base.quoting import split_arguments

    parts = split_arguments(word)
    if parts is None or len(parts) != 1:
        raise BadQuotes("Invalid quoted string")
    return parts[0]


def cli(words: list[str], program: str = "") -> int:
    """Run `gossamer cli`. A link such as redis-cli passes its product as `program`. Returns the exit status."""
    if "--help" in words[:1] or words == ["-h"]:
        print(CLI.help())
        return 0
    if words[:1] in (["--version"], ["-v"]):
        from gossamer import __version__

        print(f"gossamer-cli {__version__}")
        return 0
    if "--cluster" in words:
        from gossamer.cli.cluster import main as cluster

        position = words.index("--cluster")
        # after `call`, all words belong to the command
        return cluster([*words[:position], *words[position + 1 :]])
    try:
        arguments = split(words, is_link=bool(program))
    except UsageError as error:
        print_error(str(error))
        return 1
    arguments.product = program or "Redis"
    return execute(CLI, arguments)


def shell(arguments: Arguments) -> int:
    """Run the mode, script, command or session that the arguments select. Errors match those of redis-cli."""
    try:
        given = Words(arguments)
        options = given.options()
        options.program = arguments.product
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
    except (UsageError, TargetError) as error:
        print_error(str(error))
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
    """Run a mode: an option such as --scan or --stat, which sends its own requests."""
    from gossamer.ops.common.client import Connection, Refused

    address = options.target.seeds[0]
    shell = Shell(options)
    try:
        if options.target.sentinel_name:
            shell.ask_sentinels()
            address = shell.address
        with Connection(address, options.target.access, options.connect_timeout_s) as connection:
            if options.target.database:
                connection.call("SELECT", options.target.database)
            if options.client_name:
                connection.call("CLIENT", "SETNAME", options.client_name)
            return mode_of(given)(connection, given, options)
    except Unreachable as error:
        print_error(
            f"Could not connect to {options.program} at {address}: {error.reason}{shell.hint_for(error)}"
        )
    except Refused as error:
        print_error(f"Error: {error.error.message.decode('utf-8', 'replace')}")
    except (Failed, LookupError) as error:
        print_error(f"Error: {error.args[0]}")
    return 1


def mode_of(given: Words) -> Callable[[Connection, Words, ShellOptions], int]:
    """The function that runs the selected mode, such as --pipe or --bigkeys."""
    if given.mode == "--pipe":
        return pipe
    if given.mode == "--keystats":
        return report_keys
    return sample_keys if given.mode in ("--bigkeys", "--memkeys", "--hotkeys") else run_inspection_mode


def pipe(connection: Connection, given: Words, options: ShellOptions) -> int:
    from gossamer.ops.shell.mass_load import load

    return load(connection, given.seconds("--pipe-timeout", 30.0))


def pattern_of(given: Words) -> bytes:
    return unquoted(given.text("--quoted-pattern")) or given.text("--pattern")


def sample_keys(connection: Connection, given: Words, options: ShellOptions) -> int:
    from gossamer.ops.shell.key_sampling import biggest_keys, hottest_keys

    if given.mode == "--hotkeys":
        hottest_keys(connection, pattern_of(given), options.interval_s, given.number("--hotkeys-count"))
    else:
        samples = given.number("--memkeys-samples") if given.mode == "--memkeys" else -1
        biggest_keys(connection, pattern_of(given), options.interval_s, samples)
    return 0


def report_keys(connection: Connection, given: Words, options: ShellOptions) -> int:
    from gossamer.ops.shell.key_statistics import key_statistics

    for flag in ("--cursor", "--top", "--keystats-samples"):
        if not given.values.get(flag, "0").isdecimal():
            raise UsageError(f"{flag} needs a number that is not negative")
    scanning: list[Word] = ["MATCH", pattern_of(given) or b"*", "COUNT", given.number("--count") or 10]
    cursor, samples = b"%d" % given.number("--cursor"), given.number("--keystats-samples")
    key_statistics(connection, cursor, scanning, options.interval_s, samples, given.number("--top", 10))
    return 0


def run_inspection_mode(connection: Connection, given: Words, options: ShellOptions) -> int:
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


CLI: Final = Subcommand(
    "cli",
    "send commands to a server; accepts the options of redis-cli",
    shell,
    OPTIONS,
    Writes.SERVERS | Writes.FILES,
    ["gossamer cli -p 6379 GET greeting", "gossamer cli @orders --scan --pattern 'user:*'"],
    needs="info ping select command|info",
    usage="[TARGET] [COMMAND [ARGUMENT...]]",
    details="Without a command it reads lines, at a terminal with completion, help and history. `--cluster ...` runs "
    f"`gossamer cluster ...`. The TLS options need --tls or rediss://. Not supported: {', '.join(UNSUPPORTED)}.",
    exit_status="0 success; 1 no connection, usage error, or an error reply with -e",
    usage_status=1,
    json=Json.NONE,
    if_interrupted="",
)
SUBCOMMANDS: Final = (CLI,)
main: Final = cli
