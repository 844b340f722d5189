"""Lays out a page of help with the macros of man(7)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer import __version__
from gossamer.cli.help.page import Page, Section

# Formatters would print these as typographic characters, which a shell does not understand.
ESCAPES: Final = str.maketrans(
    {"\\": r"\e", "-": r"\-", "'": r"\(aq", '"': r"\(dq", "`": r"\(ga", "~": r"\(ti", "^": r"\(ha"}
)


def man_name(page: Page) -> str:
    return page.name.replace(" ", "-")


def roff_of(page: Page, related: list[Page]) -> str:
    sections = [
        Section("name", f"{man_name(page)} - {page.summary}"),
        Section("synopsis", page.usage),
        Section("description", page.sentence),
        *page.sections,
        Section("see also", ", ".join(f"{man_name(each)}(1)" for each in related)),
    ]
    title = escaped(man_name(page).upper())
    lines = [f'.TH {title} 1 "" "Gossamer {__version__}" "Gossamer Manual"', ".nh", ".ad l"]
    lines += [line for section in sections if section.has_content for line in section_lines(section)]
    return "\n".join(lines) + "\n"


def section_lines(section: Section) -> Iterator[str]:
    yield f".SH {escaped(section.title.upper())}" if section.title else ".PP"
    if section.text:
        yield escaped(section.text)
    if section.lines:
        yield from (".RS 2", ".nf", *map(escaped, section.lines), ".fi", ".RE")
    for term, explanation in section.rows:
        yield from (".TP", rf"\fB{escaped(term)}\fR", escaped(explanation))


def escaped(text: str) -> str:
    text = text.translate(ESCAPES)
    return rf"\&{text}" if text.startswith(".") else text
