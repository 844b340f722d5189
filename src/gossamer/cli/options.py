"""The declaration of an option, the parsed arguments, and the options that many subcommands share.

Invariant: no option is silently ignored. A dependency between options is declared with `only_with` or `not_with`.
The option is then refused where it has no effect, or gets a warning if it is declared `harmless`.
A repeated option accumulates, or is refused if its values differ, or gets a warning if it is declared `overridable`.
"""

from __future__ import annotations

from gossamer.ops.common.console import print_error
from gossamer.ops.common.outcome import Outcome

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping, Sequence
    from typing import Any, Final

# These argparse actions keep only the last value, so the parser gets the ones that keep all.
COLLECTING_ACTIONS: Final = {"store": "append", "store_const": "append_const"}


class Means:
    """What the value of an option stands for. Not an `enum.Enum`, which is slow to import."""

    SERVER: Final = "server"  # a target, in any spelling
    DATA: Final = "data"  # a target, a file, a directory or a backup store
    STORE: Final = "store"  # a backup store, and never a target


class UsageError(Exception):
    """The command line is not valid."""


class Arguments:
    """The value of each option, by its `dest`."""

    def __init__(self, program: str, writes_servers: bool) -> None:
        self.program = program
        self.warned: set[str] = set()
        self.writes_servers = writes_servers
        self.given: frozenset[str] = frozenset()  # the options on the command line, under all their flags
        self.dry_run = False
        self.outcome = Outcome()

    if TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any: ...

        def __setattr__(self, name: str, value: Any) -> None: ...

    def __contains__(self, name: str) -> bool:
        return name in vars(self)

    def warn(self, text: str) -> None:
        if text not in self.warned:
            self.warned.add(text)
            print_error(f"{self.program}: warning: {text}")


class Option:
    """An option or a positional argument. `settings` are those of argparse's `add_argument`.

    An empty `help` hides the option. Long flags after the first are aliases, which work but are not shown.
    The action "negatable" adds a form with `--no-`.

    `only_with` and `not_with` are flags, separated by spaces: the option needs at least one flag of the first, and
    conflicts with each of the second. `needs` lists the additional server commands that the option needs.

    `combine` joins the values of a repeated option, and may raise UsageError. `overridable` lets the last value win:
    it is for options that select neither data nor what happens to it, such as a timeout.

    `means` is one of `Means`. If a positional argument has words of several kinds, it describes the first.
    `suggest` lists values for completion, where `choices` would be too strict.
    """

    def __init__(
        self,
        *flags: str,
        help: str,
        only_with: str = "",
        not_with: str = "",
        harmless: bool = False,
        needs: str = "",
        combine: Callable[[Any, Any], object] | None = None,
        overridable: bool = False,
        means: str = "",
        suggest: Sequence[str] = (),
        **settings: Any,
    ) -> None:
        self.flags = flags
        self.name = next((flag for flag in flags if flag.startswith("--")), flags[0])
        self.dest: str = settings.get("dest") or self.name.lstrip("-").replace("-", "_")
        self.only_with = only_with.split()
        self.not_with = not_with.split()
        self.harmless = harmless
        self.needs = needs
        self.means = means
        self.suggest = suggest
        self.combine = combine
        self.overridable = overridable
        self.settings = {**settings, "help": help}
        self.is_positional = not self.name.startswith("-")
        self.takes_value = settings.get("action", "store") in ("store", "append", "extend")
        self.has_one_value = not self.is_positional and settings.get("action", "store") in COLLECTING_ACTIONS
        self.has_optional_value = not self.is_positional and settings.get("nargs") == "?"  # only after `=`

    def default(self) -> object:
        by_action = {"store_true": False, "store_false": True, "append": [], "extend": []}
        return self.settings.get("default", by_action.get(self.settings.get("action", "")))

    def without(self, flags: Container[str]) -> Option:
        other = object.__new__(type(self))
        vars(other).update(vars(self))
        other.flags = tuple(flag for flag in self.flags if flag not in flags)
        return other

    def add_to(self, add_argument: Callable[..., object]) -> None:
        """Add it to a parser. The default is applied later, so that the result shows what was given."""
        import argparse

        override: dict[str, object] = (
            {} if self.is_positional else {"dest": self.dest, "default": argparse.SUPPRESS}
        )
        if self.has_one_value:
            override["action"] = COLLECTING_ACTIONS[self.settings.get("action", "store")]
        elif self.settings.get("action") == "negatable":
            override["action"] = argparse.BooleanOptionalAction
        add_argument(*self.flags, **(self.settings | override))

    def one_value(self, values: Sequence[object], arguments: Arguments) -> object:
        """The value of an option that was given once or more. Raises UsageError."""
        if all(value == values[0] for value in values):
            return values[0]
        if self.combine is not None:
            from functools import reduce

            return reduce(self.combine, values)
        problem = "is given with different values" if self.takes_value else "is given with its opposite"
        if not self.overridable:
            raise UsageError(f"{self.name} {problem}; choose one")
        arguments.warn(f"{self.name} {problem}; only the last has an effect")
        return values[-1]

    def is_in(self, values: Mapping[str, object]) -> bool:
        if self.settings.get("action") == "store_const":  # several of these share a dest
            return bool(values.get(self.dest) == self.settings["const"])
        return self.dest in values and not self.is_positional

    def placeholder(self) -> str:
        """What stands for its value in the help."""
        choices = () if self.is_positional else self.settings.get("choices", ())
        return self.settings.get("metavar") or "|".join(choices) or self.dest.upper()

    def spellings(self) -> tuple[str, ...]:
        """The flags that the help and completion show."""
        aliases = [flag for flag in self.flags if flag.startswith("--")][1:]
        shown = tuple(flag for flag in self.flags if flag not in aliases)
        return (*shown, f"--no-{self.name[2:]}") if self.settings.get("action") == "negatable" else shown

    def term(self) -> str:
        """How the help lists it, such as `-n, --db DB`."""
        if self.is_positional:
            return self.placeholder()
        flags = ", ".join(self.spellings())
        if self.has_optional_value:
            return f"{flags}[={self.placeholder()}]"
        return f"{flags} {self.placeholder()}" if self.takes_value else flags

    def usage(self) -> str:
        """Its part of the usage line; empty for an optional flag."""
        value = self.placeholder()
        if not self.is_positional:
            return f"{self.name} {value}" if self.settings.get("required") else ""
        return {"+": "{}...", "*": "[{}...]", "?": "[{}]"}.get(self.settings.get("nargs", ""), "{}").format(
            value
        )

    def check_combination(self, arguments: Arguments) -> None:
        conflicts = [flag for flag in self.not_with if flag in arguments.given]
        if conflicts:
            self.reject(arguments, f"with {conflicts[0]}")
        elif self.only_with and arguments.given.isdisjoint(self.only_with):
            self.reject(arguments, f"without {' or '.join(self.only_with)}")
        elif self.needs_path() and getattr(arguments, self.dest) == "":
            arguments.warn(f"{self.name} has no effect with an empty name")

    def needs_path(self) -> bool:
        return self.settings.get("metavar") in ("FILE", "DIRECTORY") and self.settings.get("nargs") != "?"

    def reject(self, arguments: Arguments, where: str) -> None:
        """Report that the option has no effect: warn if it is `harmless`, else raise UsageError.

        `where` ends the message, as in "with --json".
        """
        if not self.harmless:
            raise UsageError(f"{self.name} cannot be used {where}")
        arguments.warn(f"{self.name} has no effect {where}")


def help_rows(options: Sequence[Option]) -> list[tuple[str, str]]:
    return [(option.term(), option.settings["help"]) for option in options if option.settings["help"]]


def flag(*flags: str, help: str, **settings: Any) -> Option:
    """An option without a value."""
    return Option(*flags, help=help, action="store_true", **settings)


def check_output(arguments: Arguments, path: str) -> None:
    """Raise UsageError if both a file and the JSON document would go to standard output."""
    if path in ("-", "/dev/stdout") and arguments.json:
        raise UsageError(f"--json cannot be used with {path} as the output; name a file")


DRY_RUN: Final = flag("--dry-run", help="show what would be done, and change nothing")
YES: Final = flag("-y", "--yes", help="answer yes to any question", harmless=True)
JSON_HELP: Final = "print one JSON document; other output goes to standard error"
JSON: Final = flag("--json", help=JSON_HELP)
JSON_LINES: Final = flag("--json", help="print each message as a JSON object on a line")
PROGRESS: Final = Option(
    "--progress",
    action="negatable",
    help="show progress on standard error (default: on a terminal)",
)
