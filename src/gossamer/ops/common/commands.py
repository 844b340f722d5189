"""A `gossamer` command that a tool recommends, as a value: its words, its server, and the rights that it needs.

Must not know how the user has connected. `advice.py` adds those options when the command is printed.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

UNESCAPED_BYTES: Final = frozenset(range(32, 127)) - frozenset(b"`'\\")


@dataclass(frozen=True)
class Secret:
    """A password that the user has to choose. It is printed as a variable, so a shell fails unless that is set."""

    variable: str
    prefix: str = ""  # such as the `>` of an ACL rule

    def __str__(self) -> str:
        return f'"{self.prefix}${{{self.variable}:?}}"'


NEW_PASSWORD: Final = Secret("NEW_PASSWORD")
Argument = str | Secret


@dataclass(frozen=True)
class Command:
    subcommand: str  # such as "cluster fix"
    server: str = ""  # the target that it connects to; empty if it makes no connection
    arguments: tuple[Argument, ...] = ()  # those after the server; for `cli`, the request
    source: str = ""  # what precedes the server: the file or the store of a restore

    def with_arguments(self, *arguments: object) -> Command:
        """The same command with more arguments at its end."""
        return replace(self, arguments=(*self.arguments, *map(argument_of, arguments)))

    def line(self, options: Sequence[str] = ()) -> str:
        """The command as it is typed into a shell, with these connection options."""
        start = [*self.subcommand.split(), *filter(None, [self.source]), *self.server_words()]
        rest = [*options, *self.arguments] if self.subcommand == "cli" else [*self.arguments, *options]
        return " ".join(["gossamer", *map(shell_word, [*start, *rest])])

    def __str__(self) -> str:
        """For a sentence. A command that has a server goes through `CommandPrinter` instead."""
        return f"`{self.line()}`"

    def server_words(self) -> list[str]:
        """The words that name the server. `gossamer cli` takes those of redis-cli."""
        if not self.server or self.subcommand != "cli":
            return [self.server] if self.server else []
        host, _, port = self.server.rpartition(":")
        is_tcp = host and (port.isdecimal() or port == "PORT") and "/" not in host
        return ["-h", host.strip("[]"), "-p", port] if is_tcp else ["-s", self.server]


def tool_command(subcommand: str, server: object, *arguments: object) -> Command:
    """A subcommand whose first argument is a server or a system, such as `cluster fix`."""
    return Command(subcommand, str(server)).with_arguments(*arguments)


def file_command(subcommand: str, *arguments: object) -> Command:
    """A subcommand that connects to no server, such as `check-aof`."""
    return Command(subcommand).with_arguments(*arguments)


def cli_command(server: object, *request: object) -> Command:
    """The command that sends one request to a server."""
    return tool_command("cli", server, *request)


def restore_command(source: object, server: object, *options: object) -> Command:
    return Command("restore", str(server), source=str(source)).with_arguments(*options)


def argument_of(value: object) -> Argument:
    return value if isinstance(value, Secret) else str(value)


def shell_word(argument: Argument) -> str:
    """Quote an argument for a shell. The result contains no backtick and no control character."""
    if isinstance(argument, Secret):
        return str(argument)
    if argument.isprintable() and "`" not in argument:
        return shlex.quote(argument)
    raw = argument.encode("utf-8", "surrogateescape")
    return "$'" + "".join(chr(byte) if byte in UNESCAPED_BYTES else f"\\x{byte:02x}" for byte in raw) + "'"
