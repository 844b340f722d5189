"""`gossamer __complete SHELL`, which the scripts in `shells/` run at each Tab. Owns the shells' quoting.

The request comes on standard input, because it may have a password, which `ps` would show. A NUL ends each field:

    bash         the line up to the cursor; the end of it that readline will replace
    zsh, fish    the earlier words without their quotes; the current word as it was typed

The first line of the answer is `files`, `directories` or `none`. Each further line is a candidate.
Users keep copies of the scripts, so this format must stay as it is.
"""

from __future__ import annotations

import glob
import os
import re
import shlex
import sys
from contextlib import suppress

from gossamer.cli.completion.offers import DIRECTORIES, FILES, complete


def answer(shell: str) -> int:
    fields = os.fsdecode(sys.stdin.buffer.read()).split("\0")[:-1]
    if len(fields) < 2:
        return 2
    paths, lines = for_bash(fields[0], fields[1]) if shell == "bash" else with_descriptions(shell, fields)
    sys.stdout.buffer.write("\n".join([paths or "none", *lines, ""]).encode())
    return 0


def with_descriptions(shell: str, fields: list[str]) -> tuple[str, list[str]]:
    """These shells quote a candidate themselves."""
    words, paths = complete(fields[1:-1], split_unfinished(fields[-1])[0][-1])
    if shell == "fish":
        return paths, [f"{word}\t{text}" for word, text in words.items()]
    return paths, [
        with_backslashes(r"[:\\]", word) + (f":{text}" if text else "") for word, text in words.items()
    ]


def for_bash(line: str, replaced: str) -> tuple[str, list[str]]:
    """Readline replaces only what follows an open quote or a character such as `:`, and quotes nothing."""
    start = line.removesuffix(replaced)
    if start.rstrip().endswith(("<", ">")):
        return FILES, []
    (*before, typed), _ = split_unfinished(line)
    (*_, kept), quote = split_unfinished(start)
    offer = complete(before[1:], typed)
    words = list(offer.words)
    if words and offer.paths:  # bash lists paths only if there is no other candidate
        pattern = glob.escape(typed) + ("*/" if offer.paths == DIRECTORIES else "*")
        words += filter(str.isprintable, glob.glob(pattern))
    return offer.paths, [quoted(word.removeprefix(kept), quote) for word in words]


def split_unfinished(line: str) -> tuple[list[str], str]:
    """The words of a line, of which the last may be empty, and the quote that is still open."""
    for quote in ("", "'", '"'):
        with suppress(ValueError):
            *words, last = shlex.split(f"{line}\0{quote}")
            return [*words, last[:-1]], quote
    raise AssertionError("one of the quotes ends every line")


def quoted(word: str, open_quote: str) -> str:
    if open_quote == "'":
        return word.replace("'", r"'\''") + "'"
    if open_quote == '"':
        return with_backslashes(r'["$`\\]', word).replace("!", r'"\!"') + '"'
    return with_backslashes(r"[^\w@%+=:,./-]", word)


def with_backslashes(pattern: str, word: str) -> str:
    return re.sub(pattern, r"\\\g<0>", word)
