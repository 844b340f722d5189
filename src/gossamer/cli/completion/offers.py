"""What can stand at the end of a command line. Must not know the shells.

Invariant: it reads only the declarations and the names in the targets file. It parses no value, so it runs no
password command and contacts no server.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from gossamer.cli.help.topics import TOPICS
from gossamer.cli.options import Means, Option
from gossamer.cli.tools import COMMANDS, SERVERS, TOOLS, listed_subcommands, subcommands_of

if TYPE_CHECKING:
    from gossamer.cli.subcommand import Subcommand

FILES: Final = "files"
DIRECTORIES: Final = "directories"
HELP: Final = {"--help": "show the options and examples"}


class Offer(NamedTuple):
    words: Mapping[str, str] = {}  # each with its description
    paths: str = ""  # FILES or DIRECTORIES, which the shell lists

    def also(self, words: Mapping[str, str]) -> Offer:
        return Offer({**words, **self.words}, self.paths)

    def after(self, prefix: str) -> Offer:
        return Offer({prefix + word: text for word, text in self.words.items()}, self.paths)


def one_of(words: Iterable[str]) -> Offer:
    return Offer(dict.fromkeys(words, ""))


def complete(before: list[str], typed: str) -> Offer:
    """`before` has the words between the program's name and the one that is being typed."""
    words, paths = for_program(before, typed)
    return Offer(
        {word: words[word] for word in words if word.startswith(typed) and word.isprintable()}, paths
    )


def for_program(before: list[str], typed: str) -> Offer:
    summaries = {name: summary for name, (_, summary) in COMMANDS.items()}
    match before:
        case [] if typed.startswith("-"):
            return Offer(HELP | {"--version": "show the version and the build mode"})
        case []:
            return Offer(summaries | {"help": "explain a subcommand, a task or a topic"})
        case ["--version"]:
            return Offer({"--verbose": "list the compiled modules"})
        case ["help"]:
            return Offer(summaries | TOPICS)
        case ["help", tool] if tool in COMMANDS:
            return Offer(second_words(tool))
        case ["cli", *rest] if "--cluster" in rest:
            return for_tool("cluster", rest[rest.index("--cluster") + 1 :], typed)
        case [tool, *rest] if tool in COMMANDS:
            return for_tool(tool, rest, typed)
    return Offer()


def second_words(tool: str) -> dict[str, str]:
    return {each.name.split()[1]: each.summary for each in listed_subcommands(tool)}


def for_tool(tool: str, before: list[str], typed: str) -> Offer:
    by_name = {each.name: each for each in subcommands_of(tool)}
    if before and f"{tool} {before[0]}" in by_name:
        return for_subcommand(by_name[f"{tool} {before[0]}"], before[1:], typed)
    if tool not in by_name:
        offer = Offer(HELP if typed.startswith("-") else {})
    elif tool in SERVERS:
        offer = for_server(by_name[tool], before, typed)
    else:
        offer = for_subcommand(by_name[tool], before, typed)
    return offer if before else offer.also(second_words(tool))


def for_server(subcommand: Subcommand, before: list[str], typed: str) -> Offer:
    from gossamer.cli.help.directives import descriptions

    if not typed.startswith("-"):
        if before and before[-1].startswith("--") and before[-1] not in ("--json", "--sentinel"):
            return for_directive(before[-1][2:])
        if not before and subcommand.options[0].is_positional:
            return Offer(paths=FILES)
    return Offer(flags_of(subcommand)).also(Offer(descriptions()).after("--").words)


def for_directive(name: str) -> Offer:
    from gossamer.cli.help.directives import values_of

    if values := values_of(name.lower()):
        return one_of(values)
    if name.endswith("dir"):
        return Offer(paths=DIRECTORIES)
    return Offer(paths=FILES if name.endswith(("file", "filename", "unixsocket", "include")) else "")


def for_subcommand(subcommand: Subcommand, before: list[str], typed: str) -> Offer:
    with_value = {flag: each for each in subcommand.all_options() if each.takes_value for flag in each.flags}
    operands: list[str] = []
    waiting: Option | None = None
    for position, word in enumerate(before):
        if waiting is not None:
            waiting = None
        elif word == "--":
            return for_operand(subcommand, operands + before[position + 1 :], typed)
        elif word == "-" or not word.startswith("-"):
            operands.append(word)
        elif option := with_value.get(word.replace("--cluster-", "--", 1)):
            waiting = None if option.has_optional_value else option
    if waiting is not None:
        return for_value(waiting, typed)
    if not typed.startswith("-"):
        return for_operand(subcommand, operands, typed)
    flag, equals, value = typed.partition("=")
    if equals and flag in with_value:
        return for_value(with_value[flag], value).after(f"{flag}=")
    offer = Offer(flags_of(subcommand))
    if subcommand.name == "acl" and operands and operands[0] in TOOLS:
        return offer.also(for_tool(operands[0], operands[1:], typed).words)
    if subcommand.name.startswith("cluster ") and typed.startswith("--cl"):
        own = {each.name[2:]: each.settings["help"] for each in subcommand.own_options()}
        return Offer(own).after("--cluster-")
    return offer


def flags_of(subcommand: Subcommand) -> dict[str, str]:
    shown = [each for each in subcommand.all_options() if each.settings["help"] and not each.is_positional]
    return HELP | {flag: each.settings["help"] for each in shown for flag in each.spellings()}


def for_operand(subcommand: Subcommand, operands: list[str], typed: str) -> Offer:
    """The next positional argument."""
    match subcommand.name, operands:
        case "config get" | "config set", _:
            return for_setting(operands, subcommand.name == "config set")
        case "cli", []:
            return for_command([], typed).also(target_names())
        case "cli", [first, *rest]:
            return for_command(rest if re.search("[@:/]", first) else operands, typed)
        case "cluster call", [_, *rest]:
            return for_command(rest, typed)
        case "acl", []:
            return one_of(tool for tool in TOOLS if any(each.needs for each in subcommands_of(tool)))
        case "acl", [tool] if tool in TOOLS:
            return Offer(second_words(tool))
    positionals = [each for each in subcommand.options if each.is_positional] or in_usage(subcommand.usage)
    for position, option in enumerate(positionals):
        is_repeated = option.settings.get("nargs") in ("+", "*") and " " not in option.placeholder()
        if position == len(operands) or is_repeated:
            return for_value(option, typed)
    return Offer()


def in_usage(usage: str) -> list[Option]:
    """The positional arguments of a subcommand that declares them only in its usage line."""
    return [
        Option(
            word,
            help="",
            means=Means.SERVER if re.search(":PORT|TARGET", word) else "",
            nargs="+" if "..." in word else None,
        )
        for word in usage.partition("--")[0].split()
    ]


def for_value(option: Option, typed: str) -> Offer:
    placeholder = option.placeholder()
    if option.suggest:
        earlier, comma, _ = typed.rpartition(",")
        return one_of(option.suggest).after(earlier + comma)
    if option.means == Means.SERVER:
        return Offer(target_names(), FILES if typed.startswith(("/", ".", "~")) else "")  # a Unix socket
    if option.means == Means.DATA:
        return Offer(target_names(), FILES)
    if option.means == Means.STORE or re.match(r"(FILE|PATH|OUTPUT|NEW|SOCKET|PROGRAM)\b", placeholder):
        return Offer(paths=FILES)
    words = option.settings.get("choices") or [word for word in placeholder.split("|") if word.islower()]
    return Offer(one_of(words).words, DIRECTORIES if placeholder.startswith("DIR") else "")


def for_setting(operands: list[str], takes_values: bool) -> Offer:
    from gossamer.cli.help.directives import descriptions

    if not operands:
        return Offer(target_names()).also({} if takes_values else descriptions())
    if takes_values and len(operands) % 2 == 0:
        return for_directive(operands[-1])
    return Offer(descriptions(only_changeable=takes_values))


def for_command(words: list[str], typed: str) -> Offer:
    """The next word of a server's command, in the case that the user has begun."""
    from gossamer.ops.common.command_records import records

    given = [word.lower() for word in words]
    if given[:2] in (["config", "get"], ["config", "set"]):
        return for_setting(given[1:], given[1] == "set")
    found = {}
    for name, record in records().items():
        *parents, last = name.split()
        if parents == given:
            found[last if typed.islower() else last.upper()] = record.get("summary") or ""
    return Offer(found)


def target_names() -> dict[str, str]:
    from gossamer.ops.common.targets import TargetError, names_file, read_names

    try:
        return {f"@{name}": "" for name in read_names(names_file())}
    except TargetError:  # a message would garble the line that is being edited; the command itself reports it
        return {}
