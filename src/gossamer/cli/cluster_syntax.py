"""Reads a command line in the syntax of redis-cli --cluster, for the declarations of `cluster.py`.

Options may precede the subcommand and have the prefix `--cluster-`; a node may be written `HOST PORT`; and what
follows the node in `call` belongs to the called command.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from gossamer.cli.cluster_options import WITHOUT_EFFECT
from gossamer.cli.connection import CONNECTION_OPTIONS, access_of, target_of
from gossamer.cli.options import Arguments, Option, UsageError
from gossamer.cli.runner import ERROR, execute, print_refusal
from gossamer.cli.session import fields_of, options_of
from gossamer.cli.subcommand import Subcommand
from gossamer.cli.suggestions import suggestion, unrecognized_option
from gossamer.ops.cluster.plan import MigrationOptions
from gossamer.ops.common.console import print_error
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.session import Stop
from gossamer.ops.common.targets import (
    Address,
    access_from_environment,
    is_existing_path,
    with_seed_name,
    without_passwords,
)

WRONG_NUMBER: Final = "[ERR] Wrong number of arguments for specified --cluster sub command"
AFTER_CALL: Final = ("--only-", "--dry-run", "--simulate")  # still options at the end of a called command
# Every subcommand accepts these options: one that does not declare them never prompts and changes nothing anyway.
ALWAYS_MET: Final = ("--yes", "-y", "--dry-run", "--simulate", "--no-auth-warning")


class HelpRequested(Exception):
    """Raised when help is requested; the message is the help text."""


def run_cluster(subcommands: Sequence[Subcommand], argv: list[str]) -> int:
    try:
        subcommand, arguments = parse(subcommands, argv)
    except HelpRequested as text:
        print(text)
        return 0
    except UsageError as error:
        print_error(without_passwords(str(error)))
        print_refusal(str(error), argv)
        return ERROR
    return execute(subcommand, arguments)


def parse(subcommands: Sequence[Subcommand], argv: list[str]) -> tuple[Subcommand, Arguments]:
    """The subcommand and its arguments; the positional ones are in `rest`. Raises UsageError and HelpRequested."""
    every = [*WITHOUT_EFFECT, *(option for each in subcommands for option in each.all_options())]
    known = {flag: option for option in every for flag in option.flags}
    rest, given = split(argv or ["help"], known)
    wants_help = rest[:1] == ["help"]
    name = "".join(rest[1:2] if wants_help else rest[:1])
    subcommand = next((each for each in subcommands if each.name == f"cluster {name}"), None)
    if wants_help:
        from gossamer.cli.help.contents import tool_page

        raise HelpRequested(tool_page("cluster").text() if subcommand is None else subcommand.help())
    if subcommand is None:
        hint = suggestion(name, [each.name.split()[1] for each in subcommands])
        raise UsageError(
            f"Unknown --cluster subcommand: {name}{hint or '; gossamer cluster help lists them'}"
        )
    own = {flag for option in subcommand.all_options() for flag in option.flags}
    arguments = subcommand.parse([flag + value for flag, value in given if flag in own])
    arguments.rest = rest[1:]
    connection = {flag for option in CONNECTION_OPTIONS for flag in option.flags}
    for flag in dict(given):
        if flag in own or flag in ALWAYS_MET:
            continue
        if subcommand.writes and not known[flag].harmless and flag not in connection:
            raise UsageError(f"{flag} cannot be used with {subcommand.name}")
        arguments.warn(f"{flag} has no effect with {subcommand.name}")
    return subcommand, arguments


def split(argv: list[str], known: dict[str, Option]) -> tuple[list[str], list[tuple[str, str]]]:
    """The positional arguments, and the options as ("--flag", "=value") or ("--flag", "")."""
    left = list(argv)
    rest: list[str] = []
    given: list[tuple[str, str]] = []
    while left:
        word = left.pop(0)
        flag, equals, value = word.partition("=")
        flag = "--pass" if flag == "-a" else flag.replace("--cluster-", "--", 1)
        is_called = rest[:1] == ["call"] and len(rest) > 2 and not flag.startswith(AFTER_CALL)
        if not word.startswith("-") or word == "-" or is_called:
            rest.append(word)
        elif word == "--":
            return rest + left, given
        elif word == "--help" or (word == "-h" and not left):
            return ["help", *rest], given
        elif flag not in known or (known[flag].takes_value and not equals and not left):
            raise UsageError(unrecognized_option(word, known))
        elif equals or not known[flag].takes_value:
            given.append((flag, equals + value))
        else:
            given.append((flag, f"={left.pop(0)}"))
            while left and is_further_value(flag, left[0], rest):
                given.append((flag, f"={left.pop(0)}"))
    return rest, given


def is_further_value(flag: str, word: str, rest: list[str]) -> bool:
    """Whether a word is another value of the option before it, as in `--weight a=1 b=2` and `move --to A B`."""
    if word.startswith("-"):
        return False
    return "=" in word if flag in ("--weight", "--zones") else flag == "--to" and rest[:1] == ["move"]


class Line:
    """The options of one run, and the positional arguments that are not read yet."""

    def __init__(self, arguments: Arguments) -> None:
        self.arguments = arguments
        self.rest: list[str] = arguments.rest
        self.writes = arguments.writes_servers
        self.options = options = options_of(arguments)
        options.yes = options.yes or os.environ.get("REDISCLI_CLUSTER_YES") == "1"
        if "password" in arguments:
            options.access = with_seed_name(
                access_from_environment(access_of(arguments)), getattr(arguments, "dns", "").partition(":")[0]
            )
        self.default_access = options.access

    def migration(self) -> MigrationOptions:
        return fields_of(MigrationOptions, self.arguments)

    def parse_addresses(self, text: str) -> list[Address]:
        """The addresses of HOST:PORT, HOST:PORT@BUS, a URL or @NAME. A login in `text` applies to all nodes."""
        if "/" not in text and not text.startswith("@") and text.rpartition("@")[2].isdigit():
            text = text.rpartition("@")[0] or text
        target = target_of(self.arguments, text, writes=self.writes)
        named = self.options.access.named + target.seeds
        if self.options.access == self.default_access or target.access != self.default_access:
            self.options.access = replace(
                target.access, read_only=target.read_only or self.options.access.read_only
            )
        self.options.access = replace(self.options.access, named=named)
        return list(target.seeds)

    def after_seed(self, count: int) -> list[str]:
        """Read the node that names the cluster. Returns the remaining arguments, as `exactly` does."""
        self.read_seed()
        return self.exactly(count)

    def read_seed(self) -> None:
        word = self.exactly(-1).pop(0)
        lacks_port = ":" not in word and not word.startswith(("@", "/", ".")) and not is_existing_path(word)
        if lacks_port and self.rest and self.rest[0].isdigit():
            word = f"{word}:{self.rest.pop(0)}"
        self.options.seeds = self.parse_addresses(word)

    def exactly(self, count: int) -> list[str]:
        """The remaining arguments. There must be `count` of them; -1: at least one."""
        if len(self.rest) != count and not (count < 0 and self.rest):
            raise Stop(WRONG_NUMBER, to_stderr=True, cause=ErrorCause.USAGE)
        return self.rest
