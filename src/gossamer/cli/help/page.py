"""A page of help, and its layout for a terminal. `roff.py` lays out the same page for man."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from typing import Final, NamedTuple

WIDTH: Final = 100
TERM_WIDTH: Final = 28  # a longer term gets a line of its own


class Section(NamedTuple):
    """A part of a page, in the order of these fields. Without a title, it continues the previous one."""

    title: str = ""
    text: str = ""  # one paragraph
    lines: Sequence[str] = ()  # never wrapped, so that they can be copied
    rows: Sequence[tuple[str, str]] = ()  # terms and their explanations

    @property
    def has_content(self) -> bool:
        return bool(self.text or self.lines or self.rows)


class Page(NamedTuple):
    name: str  # such as "gossamer backup list"
    summary: str
    usage: str
    sections: Sequence[Section]

    @property
    def parent(self) -> str:
        return self.name.rpartition(" ")[0]

    @property
    def sentence(self) -> str:
        return f"{self.summary[0].upper()}{self.summary[1:]}."

    def text(self) -> str:
        head = [f"usage: {self.usage}"] if self.usage else []
        sections = [Section(text=self.sentence), *self.sections]
        terms = [term for section in sections for term, _ in section.rows]
        width = max((len(term) for term in terms if len(term) <= TERM_WIDTH), default=0)
        return "\n\n".join(head + [section_text(each, width) for each in sections if each.has_content])


def section_text(section: Section, term_width: int) -> str:
    lines = wrap(f"{section.title}: {section.text}" if section.title else section.text, WIDTH)
    lines += [f"  {line}" for line in section.lines]
    for term, explanation in section.rows:
        if len(term) > term_width:
            lines.append(f"  {term}")
            term = ""
        for part in wrap(explanation, WIDTH - term_width - 4):
            lines.append(f"  {term:{term_width}}  {part}")
            term = ""
    return "\n".join(lines)


def wrap(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, width, break_long_words=False, break_on_hyphens=False)
