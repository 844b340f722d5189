"""Prints lines for people on standard output and standard error, and reads their answers.

Invariant: every line that is shown is a single line of printable characters, whatever the name or content of
a file is: bytes from a damaged file must not control the terminal.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from typing import TextIO


def printable(text: str, encoding: str = "utf-8") -> str:
    """The text, with every character escaped that is not printable or not in the encoding."""
    if not text.isprintable():
        text = "".join([c if c.isprintable() else escaped(c) for c in text])
    if not text.isascii():
        # Python would write these as \xNN, which in a key's name or a pattern means one byte.
        text = "".join(
            [f"\\u{ord(c):04x}" if ord(c) <= 0xFF and not c.encode(encoding, "ignore") else c for c in text]
        )
    return text.encode(encoding, "backslashreplace").decode(encoding)


def escaped(character: str) -> str:
    """Escape one character. A byte that is not valid text, which Python stores as a surrogate, shows its value."""
    code = ord(character)
    return (
        f"\\x{code - 0xDC00:02x}"
        if 0xDC80 <= code <= 0xDCFF
        else character.encode("unicode_escape").decode("ascii")
    )


def display_width(text: str) -> int:
    """The columns that printable text takes in a terminal: two for a wide character, none for a combining one."""
    from unicodedata import category, east_asian_width

    return sum(0 if category(c) in ("Mn", "Me") else 2 if east_asian_width(c) in "WF" else 1 for c in text)


def padded(text: str, width: int, is_left: bool = True) -> str:
    """Printable text with the spaces that make it `width` columns wide."""
    padding = " " * (width - display_width(text))
    return text + padding if is_left else padding + text


def table(head: Sequence[str], rows: Iterable[Sequence[str]], left: int = 1) -> list[str]:
    """Align the columns of a table: the first `left` to the left, the others to the right."""
    lines = [list(map(printable, line)) for line in (head, *rows)]
    widths = [max(display_width(line[column]) for line in lines) for column in range(len(head))]
    return [
        "  ".join(padded(cell, widths[i], i < left) for i, cell in enumerate(line)).rstrip() for line in lines
    ]


def write_line(stream: TextIO, text: str) -> None:
    stream.write(printable(text, stream.encoding or "ascii") + "\n")


def print_line(text: str) -> None:
    """Print a line on standard output."""
    write_line(sys.stdout, text)


def print_error(text: str) -> None:
    """Print a line on standard error."""
    sys.stdout.flush()
    write_line(sys.stderr, text)


class SingleWarnings:
    """While it is entered, `warn_once` skips repetitions. A subcommand may parse the same target several times."""

    printed: set[str] | None = None

    def __enter__(self) -> None:
        SingleWarnings.printed = set()

    def __exit__(self, *exception: object) -> None:
        SingleWarnings.printed = None


def warn_once(text: str) -> None:
    printed = SingleWarnings.printed
    if printed is not None:
        if text in printed:
            return
        printed.add(text)
    print_error(f"warning: {text}")


def drop_output() -> None:
    """Discard standard output after a broken pipe, so that Python does not try to flush it at exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def print_json(value: object, is_one_line: bool = False) -> None:
    import json

    print(json.dumps(value, indent=None if is_one_line else 2), flush=True)


def ask(question: str) -> str | None:
    """Ask a question. Returns a line of standard input without surrounding spaces; None if there is none."""
    print(printable(question, sys.stdout.encoding or "ascii"), end="", flush=True)
    try:
        line: str = sys.stdin.readline() if sys.stdin else ""
    except OSError, UnicodeDecodeError:  # nohup leaves a standard input that cannot be read
        line = ""
    if not line:
        print()
        return None
    return line.strip()
