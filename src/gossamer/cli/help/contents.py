"""The pages that belong to no single subcommand: the program's own, those of tools with several, and the topics."""

from __future__ import annotations

from typing import Final

from gossamer.cli.help.page import Page, Section
from gossamer.cli.help.topics import ALIASES, REFERENCE, TASKS, TOPICS, paragraphs_of, pointers
from gossamer.cli.tools import COMMANDS, listed_subcommands, subcommands_of

GROUPS: Final = {
    "run servers": "serve sentinel test-server pod",
    "query and monitor": "cli stat browse doctor",
    "administer": "config keys failover quorum cluster acl",
    "back up and copy": "backup restore compare standby",
    "work with files": "rdb check-rdb check-aof",
    "set up this machine": "completion man link",
}
DETAILS: Final = {  # of tools that are only a set of subcommands
    "cluster": "The options of redis-cli --cluster work with and without their prefix: --cluster-replicas 1, "
    "--replicas 1. To resume an interrupted command, run it again.",
}
ALIAS_NOTES: Final = {
    "cluster": "For redis-cli scripts: backup, import, set-timeout. Prefer gossamer backup, restore, config set.",
}
EXAMPLES: Final = (
    "gossamer serve",
    "gossamer cli SET greeting hello",
    "gossamer doctor 10.0.0.1:6379",
)


def named_page(names: list[str]) -> Page | None:
    """The page of the topic, tool or subcommand with which the words begin."""
    if not names:
        return program_page()
    if (topic := ALIASES.get(names[0].lower(), names[0])) in TOPICS:
        return topic_page(topic)
    if names[0] not in COMMANDS:
        return None
    named = [each for each in subcommands_of(names[0]) if each.name == " ".join(names[:2])]
    return named[0].page() if named and names[1:] else tool_page(names[0])


def program_page() -> Page:
    groups = [
        Section(title, rows=[(name, COMMANDS[name][1]) for name in names.split()])
        for title, names in GROUPS.items()
    ]
    options = [
        ("--help", "after any subcommand: its options and examples"),
        ("help WORD", "explain a directive or a server command, or search the help"),
        ("--version", "the version and the build mode; with --verbose, also the compiled modules"),
    ]
    return Page(
        "gossamer",
        "a Redis-compatible server, and tools for Redis, Valkey and Gossamer",
        "gossamer SUBCOMMAND [options] [ARGUMENT...]",
        [
            *groups,
            Section("tasks (gossamer help TASK)", rows=list(TASKS.items())),
            Section("topics (gossamer help TOPIC)", rows=list(REFERENCE.items())),
            Section("examples", lines=EXAMPLES),
            Section("options", rows=options),
        ],
    )


def tool_page(tool: str) -> Page:
    """The help of `gossamer TOOL`, which lists its subcommands if it has any."""
    default = next((each for each in subcommands_of(tool) if each.name == tool), None)
    subcommands = listed_subcommands(tool)
    rows = [(f"gossamer {each.name}", each.summary) for each in subcommands]
    listed = Section("subcommands (each has --help)", rows=rows)
    if default is not None:
        return default.page(listed)
    examples = Section("examples", lines=[each.examples[0] for each in subcommands][:5])
    connects = any(each.needs for each in subcommands)
    details, aliases = Section(text=DETAILS.get(tool, "")), Section(text=ALIAS_NOTES.get(tool, ""))
    sections = [details, listed, aliases, examples, pointers(tool, connects)]
    return Page(f"gossamer {tool}", COMMANDS[tool][1], f"gossamer {tool} SUBCOMMAND [options] ...", sections)


def topic_page(topic: str) -> Page:
    sections = paragraphs_of(topic)
    if topic == "connection":
        from gossamer.cli.connection import CONNECTION_OPTIONS
        from gossamer.cli.options import help_rows

        sections.insert(0, Section("options", rows=help_rows(CONNECTION_OPTIONS)))
    elif topic == "directives":
        from gossamer.cli.help.directives import descriptions

        sections.append(Section("directives", rows=sorted(descriptions().items())))
    return Page(f"gossamer {topic}", TOPICS[topic], "", sections)


def all_pages() -> list[Page]:
    pages = [program_page()]
    for tool in COMMANDS:
        pages += [tool_page(tool), *(each.page() for each in listed_subcommands(tool))]
    return [*pages, *map(topic_page, TOPICS)]
