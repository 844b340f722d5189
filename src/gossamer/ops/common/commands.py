"""A `gossamer` command that a tool recommends, as a value: its words, its server, and the rights that it needs.

Must not know how the user has connected. `advice.py` adds those options when the command is printed.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

UNESCAPED_BYTES: Final = frozenset(range(32, 127)) - frozenset(b"`'\\")
# For each subcommand that is recommended: the server commands without which it cannot do its job, in ACL syntax.
SUBCOMMAND_RIGHTS: Final = {
    **dict.fromkeys(("doctor", "stat", "quorum status"), ("info",)),
    **dict.fromkeys(("config get", "config diff"), ("config|get",)),
    **dict.fromkeys(("config set", "config apply", "quorum add"), ("config|set",)),
    **dict.fromkeys(("failover", "quorum remove", "quorum force"), ("replicaof",)),
    **dict.fromkeys(("backup", "backup follow", "rdb report"), ("psync|?",)),
    **dict.fromkeys(("compare", "keys count", "browse"), ("info",)),
    "restore": ("restore",),
    "keys delete": ("unlink",),
    "keys expire": ("pexpire",),
    **dict.fromkeys(("cluster check", "cluster info"), ("cluster|nodes",)),
    **dict.fromkeys(("cluster create", "cluster add-node"), ("cluster|meet",)),
    **dict.fromkeys(("cluster del-node", "cluster forget", "cluster move"), ("cluster|forget",)),
    **dict.fromkeys(("cluster fix", "cluster rebalance", "cluster reshard"), ("cluster|setslot",)),
    "cluster rolling": ("cluster|failover",),
    "standby status": ("hgetall",),
    **dict.fromkeys(
        ("standby run", "standby switchover", "standby promote", "standby rejoin"), ("acl|setuser",)
    ),
}
# The same for the modes of `cli` that are recommended in place of a request.
MODE_RIGHTS: Final = {
    "--bigkeys": tuple("dbsize scan type strlen llen hlen xlen scard zcard".split()),
    "--memkeys": ("dbsize", "scan", "type", "memory|usage"),
}
READING_RIGHTS: Final = frozenset(
    "info ping role dbsize scan hgetall psync|? acl|list acl|log client|list cluster|info cluster|nodes config|get "
    "latency|latest memory|usage slowlog|get sentinel|master sentinel|masters sentinel|ckquorum".split()
).union(*MODE_RIGHTS.values())
CONTAINER_COMMANDS: Final = frozenset(
    "acl client cluster command config function latency memory object script sentinel slowlog".split()
)
# These name two sites, each of which may have its own login and TLS.
WITH_TWO_SITES: Final = frozenset(("standby run", "standby switchover", "standby rejoin"))
# These also connect to their first argument after the server.
WITH_SECOND_SERVER: Final = WITH_TWO_SITES | {"cluster add-node", "compare"}


@dataclass(frozen=True)
class Secret:
    """A password that the user has to choose. It is printed as a variable, so a shell fails unless that is set."""

    variable: str
    prefix: str = ""  # such as the `>` of an ACL rule
    suffix: str = ""  # neither it nor the prefix may have a character that is special within double quotes

    def __str__(self) -> str:
        return f'"{self.prefix}${{{self.variable}:?}}{self.suffix}"'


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

    def servers(self) -> list[str]:
        """The targets that its command line names."""
        servers = [self.server] if self.server else []
        if servers and self.subcommand in WITH_SECOND_SERVER and self.arguments:
            second = str(self.arguments[0])
            if not second.startswith("-"):
                servers.append(second)
        return servers

    def own_options(self) -> list[str]:
        """The flags among its arguments. Those of `cli` precede the request, which may contain any text."""
        words = list(map(str, self.arguments))
        if self.subcommand == "cli":
            words = words[: self.request_start()]
        return [word for word in words if word.startswith("-")]

    def request_start(self) -> int:
        """For `cli`: the index of the first argument that is neither a flag nor the database after -n."""
        words, index = list(map(str, self.arguments)), 0
        while index < len(words) and words[index].startswith("-"):
            index += 2 if words[index] == "-n" else 1
        return index

    def rights(self) -> tuple[str, ...]:
        """The server commands that its login must be allowed to run, in ACL syntax."""
        if self.subcommand == "restore" and not self.source:  # the server is the source
            return SUBCOMMAND_RIGHTS["backup"]
        if self.subcommand != "cli":
            return SUBCOMMAND_RIGHTS.get(self.subcommand, ())
        if modes := [word for word in self.own_options() if word in MODE_RIGHTS]:
            return MODE_RIGHTS[modes[0]]
        request = [str(word).lower() for word in self.arguments[self.request_start() :]]
        if not request:
            return ()
        return ("|".join(request[:2]) if request[0] in CONTAINER_COMMANDS else request[0],)

    def changes_server(self) -> bool:
        return not READING_RIGHTS.issuperset(self.rights())

    def is_for_sentinel(self) -> bool:
        """Whether it is a request that only a Sentinel answers."""
        return any(right.startswith("sentinel|") for right in self.rights())

    def line(self) -> str:
        """The command without connection options, for comparisons and stored text. Users get `CommandPrinter`'s."""
        return command_line(self, self.servers(), ())

    def __str__(self) -> str:
        """For a sentence. A command that has a server goes through `CommandPrinter` instead."""
        return f"`{self.line()}`"


def command_line(command: Command, servers: Sequence[Argument], options: Sequence[Argument]) -> str:
    """A command as it is typed into a shell, with these names for its servers and these connection options."""
    arguments = command.arguments[1:] if len(servers) > 1 else command.arguments
    if command.subcommand == "cli":
        rest = [*(word for server in servers for word in cli_server_words(str(server))), *options, *arguments]
    else:
        rest = [*filter(None, [command.source]), *servers, *arguments, *options]
    return " ".join(["gossamer", command.subcommand, *map(shell_word, rest)])


def cli_server_words(server: str) -> list[str]:
    """The words that name a server for `gossamer cli`: those of redis-cli, if it has any for this target."""
    if server.startswith("@") or "://" in server or ("," in server and "/" not in server):
        return [server]
    host, _, port = server.rpartition(":")
    is_tcp = host and (port.isdecimal() or port == "PORT") and "/" not in host
    return ["-h", host.strip("[]"), "-p", port] if is_tcp else ["-s", server]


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


def save_command(server: object, file: object, *options: object) -> Command:
    """The restore that writes the keys of a server into a snapshot file."""
    return tool_command("restore", server, file, *options)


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
