"""The declaration of a subcommand: its options, what it writes, and the server commands that it needs.

The parser, the help, `--dry-run`, `--yes`, `--json` and `gossamer acl` are derived from it. A module of `cli/`
lists its declarations in `SUBCOMMANDS`, and `tools.py` lists the modules.
"""

from __future__ import annotations

from gossamer.cli.connection import CONNECTION_OPTIONS
from gossamer.cli.options import DRY_RUN, JSON, JSON_LINES, YES, Arguments, Option, UsageError, help_rows
from gossamer.ops.common.light_dataclasses import dataclass

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Any, ClassVar, Final

    from gossamer.cli.help.page import Page, Section
    from gossamer.cli.parser import Parser

REPEAT: Final = "A part of the changes may have been made; run the same command again to finish."


class Writes(int):
    """What a subcommand may change: flags, as in `enum.Flag`, which is slow to import."""

    NOTHING: ClassVar[Writes]
    SERVERS: ClassVar[Writes]  # without it, the subcommand's connections refuse every write
    FILES: ClassVar[Writes]  # backup stores included
    PROCESSES: ClassVar[Writes]

    def __or__(self, other: int) -> Writes:
        return Writes(int(self) | int(other))

    def __contains__(self, other: Writes) -> bool:
        return self & other == other


Writes.NOTHING, Writes.SERVERS, Writes.FILES, Writes.PROCESSES = map(Writes, (0, 1, 2, 4))


class Json:
    """What a subcommand prints with --json."""

    DOCUMENT: Final = (
        "document"  # the runner prints `arguments.outcome`, and moves other output to standard error
    )
    LINES: Final = "lines"  # the subcommand prints an object on each line; the runner adds one for a failure
    NONE: Final = "none"  # it has no result, or its --json is that of redis-cli


@dataclass(frozen=True)
class Subcommand:
    """One subcommand, such as `backup list`."""

    name: str
    summary: str  # one line, in the imperative
    run: Callable[[Arguments], int | None]  # returns the exit status; None is 0
    options: Sequence[Option]
    writes: Writes  # anything but NOTHING adds --dry-run and --yes
    examples: Sequence[str]  # complete command lines
    # The server commands that it sends, in ACL syntax: "info config|get &channel". If set, the connection options are
    # added.
    needs: str = ""
    details: str = ""
    usage: str = ""  # what follows the name; by default, derived from the options
    exit_status: str = "0 success; 1 error; 2 usage error"
    usage_status: int = 2
    failures: Callable[[], tuple[type[Exception], ...]] = tuple  # more errors to print without a traceback
    json: str = Json.DOCUMENT
    has_redis_cli_errors: bool = False  # its errors have the wording and the stream of redis-cli --cluster
    # What is true after a Ctrl-C that follows the first change. Empty if Ctrl-C is its usual end.
    if_interrupted: str = REPEAT
    # Another subcommand does its job, so it is not listed, completed or given a man page.
    is_alias: bool = False

    def own_options(self) -> list[Option]:
        """The declared options, and the derived ones that are not declared with other flags or conflicts."""
        derived = [DRY_RUN, YES] if self.writes else []
        if self.json != Json.NONE:
            derived.append(JSON if self.json == Json.DOCUMENT else JSON_LINES)
        declared = {option.name for option in self.options}
        return [*self.options, *(option for option in derived if option.name not in declared)]

    def json_form(self, arguments: Arguments) -> str:
        """What this run prints. Beside some options, such as `rdb -c`, --json only gets a warning."""
        conflicts = [flag for option in self.options if option.name == "--json" for flag in option.not_with]
        return (
            self.json if "--json" in arguments.given and arguments.given.isdisjoint(conflicts) else Json.NONE
        )

    def connection_options(self) -> list[Option]:
        """The shared options, without flags that have another meaning here, such as `rdb -a`."""
        taken = {flag for option in self.options for flag in option.flags}
        return [option.without(taken) for option in CONNECTION_OPTIONS] if self.needs else []

    def all_options(self) -> list[Option]:
        return self.own_options() + self.connection_options()

    def usage_line(self) -> str:
        required = " ".join(filter(None, (option.usage() for option in self.options)))
        options = "" if "[--" in self.usage else " [options]"
        return f"gossamer {self.name}{options} {self.usage or required}".rstrip()

    def parser(self) -> Parser:
        from gossamer.cli.parser import Parser

        parser = Parser(f"gossamer {self.name}", self.usage_line(), allow_abbrev=False, add_help=False)
        for option in self.all_options():
            option.add_to(parser.add_argument)
        return parser

    def page(self, *more: Section) -> Page:
        """Its help. `more` follows the options."""
        from gossamer.cli.help.page import Page, Section
        from gossamer.cli.help.topics import pointers

        own = self.own_options()
        sections = [
            Section(text=self.details),
            Section("examples", lines=self.examples),
            Section("arguments", rows=help_rows([each for each in own if each.is_positional])),
            Section("options", rows=help_rows([each for each in own if not each.is_positional])),
            *more,
            Section("exit status", self.exit_status),
            pointers(self.name, bool(self.needs)),
        ]
        return Page(f"gossamer {self.name}", self.summary, self.usage_line(), sections)

    def help(self) -> str:
        return self.page().text()

    def parse(self, argv: Sequence[str]) -> Arguments:
        """Parse the arguments after the subcommand's name. Raises UsageError."""
        parser = self.parser()
        parse = parser.parse_args if "--" in argv else parser.parse_intermixed_args  # the latter drops "--"
        try:
            values = vars(parse(argv))
        except UsageError as error:
            from gossamer.cli.suggestions import explained

            raise UsageError(explained(str(error), argv, self.all_options())) from None
        return self.bind(values)

    def bind(self, values: dict[str, Any]) -> Arguments:
        """Add the defaults to the given values, and check their combination. Raises UsageError.

        For an option that takes a value, `values` has a list of all that were given.
        """
        arguments = Arguments(f"gossamer {self.name}", Writes.SERVERS in self.writes)
        options = self.all_options()
        single = {option.dest: option for option in options if option.has_one_value}
        values = {
            dest: single[dest].one_value(value, arguments) if dest in single else value
            for dest, value in values.items()
        }
        given = [option for option in options if option.is_in(values)]
        vars(arguments).update({option.dest: option.default() for option in options} | values)
        arguments.given = frozenset(flag for option in given for flag in option.flags)
        for option in given:
            option.check_combination(arguments)
        return arguments
