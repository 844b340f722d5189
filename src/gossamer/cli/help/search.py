"""What `gossamer help WORD` shows for a word that is no subcommand and no topic.

It searches what is declared anyway: the pages of the help, the directives, and the server's commands.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from gossamer.cli.help.contents import all_pages, tool_page
from gossamer.cli.help.directives import descriptions, main_name
from gossamer.cli.help.page import Page, Section
from gossamer.cli.help.topics import ALIASES, TOPICS
from gossamer.cli.options import help_rows
from gossamer.cli.suggestions import STARTING, similar
from gossamer.cli.tools import COMMANDS, TOOLS, listed_subcommands, subcommands_of
from gossamer.ops.common.command_records import records
from gossamer.ops.shell.command_help import syntax

PAGES_MAX: Final = 6
# Without its ending, "replication" also finds "replica" and "replicaof". A shorter stem would find unrelated words.
STEM: Final = re.compile(r"(.{4,}?)(ation|ion|ing|ed|s)")


def search_page(words: Sequence[str], nearest: Page | None) -> Page | None:
    """The directive or command of that name, and whatever mentions it. None if nothing does.

    `nearest` is the page of the first word. Only a command such as `cluster nodes` is a better answer.
    """
    wanted = " ".join(words).lower().removeprefix("--")
    if nearest is not None and not (words[1:] and wanted in records()):
        return nearest
    if wanted in STARTING:
        return tool_page("serve")
    if not re.match(r"\w", wanted):  # an empty pattern would match everything
        return None
    directive = main_name(wanted.replace(" ", "-"))
    named = [*directive_sections(directive), *command_sections(wanted)]
    if directive:
        sections = [*named, pages_with(whole(directive))]
    elif named:  # a command's name is often an ordinary word, as in "set a password"
        sections = [*named, commands_with(whole(wanted), ["group"]), pages_with(whole(wanted.upper()))]
    else:
        stem = found[1] if (found := STEM.fullmatch(wanted)) else wanted
        pattern = re.compile(rf"\b{re.escape(stem)}" + (r"s?\b" if len(stem) < 4 else ""), re.IGNORECASE)
        sections = [options_with(pattern), pages_with(pattern), directives_with(pattern)]
        sections.append(commands_with(pattern, ["group", "summary"]))
    if not any(section.has_content for section in sections):
        return None
    return Page(f"gossamer help {wanted}", f"what the help has on {wanted}", "", sections)


def nothing_found(words: Sequence[str]) -> str:
    """The error of a search without a result. It repeats only plain words, because others may contain a password."""
    manual = "`gossamer --help` lists the topics, and the manual (docs/index.md) has more"
    if not all(re.fullmatch(r"\w[\w-]*", word) for word in words):
        return f"nothing was found; {manual}"
    alone = [word for word in words if search_page([word], None)]
    known = [*COMMANDS, *TOPICS, *ALIASES, *descriptions()]
    meant = alone[0] if alone else similar(words[0], known)
    return f"nothing on '{' '.join(words)}'; " + (f"did you mean 'help {meant}'?" if meant else manual)


def other_commands(word: str) -> list[str]:
    """What may be meant by a word in the place of a tool: a subcommand, a server's command, or a page of the help."""
    word = word.lower()
    found = [each.name for tool in TOOLS for each in listed_subcommands(tool) if each.name.split()[1] == word]
    if (command := "shutdown" if word == "stop" else word) in records():
        found.insert(0, f"cli {command}")
    if not found and (word in TOPICS or word in ALIASES or search_page([word], None)):
        found.append(f"help {word}")
    return found


def whole(word: str) -> re.Pattern[str]:
    return re.compile(rf"(?<!\w)(?<!\w-){re.escape(word)}(?![\w-])")


def directive_sections(name: str) -> list[Section]:
    if not name:
        return []
    uses = [each.settings["help"] for each in subcommands_of("serve")[0].options if each.name == f"--{name}"]
    lines = [f"gossamer serve --{name} VALUE"]
    if name in descriptions(only_changeable=True):
        lines.append(f'gossamer config set "$SERVER" {name} VALUE')
    rows = [(name, descriptions()[name]), *(("", use) for use in uses)]
    return [Section("directive", rows=rows), Section("to set it", lines=lines)]


def command_sections(wanted: str) -> list[Section]:
    """A command with its subcommands."""
    names = [name for name in sorted(records()) if wanted in (name, name.split()[0])]
    rows = [
        (f"{name.upper()} {syntax(name)}".strip(), records()[name].get("summary") or "") for name in names
    ]
    return [Section("server commands (the subcommand cli sends them)", rows=rows)] if rows else []


def pages_with(pattern: re.Pattern[str]) -> Section:
    """The pages that use the word most: first in their paragraphs, because many share their options.

    The lists of all subcommands and directives have nearly every word, so they are left out.
    """

    def uses(page: Page) -> tuple[int, int]:
        paragraphs = " ".join([page.summary, *(section.text for section in page.sections)])
        return len(pattern.findall(paragraphs)), len(pattern.findall(page.text()))

    pages = [page for page in all_pages() if page.name not in ("gossamer", "gossamer directives")]
    best = [page for page in sorted(pages, key=uses, reverse=True)[:PAGES_MAX] if any(uses(page))]
    return Section("pages", rows=[(page.name.replace(" ", " help ", 1), page.summary) for page in best])


def options_with(pattern: re.Pattern[str]) -> Section:
    """Only the common directives have an explanation, as options of `serve`."""
    rows = help_rows(subcommands_of("serve")[0].options)
    return Section("options of gossamer serve", rows=[row for row in rows if pattern.search(" ".join(row))])


def directives_with(pattern: re.Pattern[str]) -> Section:
    names = ", ".join(name for name in sorted(descriptions()) if pattern.search(name))
    return Section("directives (gossamer help NAME)", names)


def commands_with(pattern: re.Pattern[str], fields: Sequence[str]) -> Section:
    """The commands that have the word in the first of these fields of COMMAND DOCS in which any has it."""
    for field in fields:
        if names := [name for name, record in records().items() if pattern.search(record.get(field) or "")]:
            break
    return Section("server commands (gossamer help NAME)", ", ".join(sorted(names)).upper())
