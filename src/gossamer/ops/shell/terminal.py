"""`gossamer cli` at a terminal: editing a line with completion, help and history.

Owns how a line is edited; `terminal_shell.py` runs the line. Needs prompt_toolkit, which takes longer to load than
everything else, so the first prompt appears before this module is loaded.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.history import History
from prompt_toolkit.lexers import Lexer

from gossamer.base.quoting import quote
from gossamer.ops.common.command_records import command_of, records
from gossamer.ops.shell import command_help
from gossamer.ops.shell.command_help import typed_words
from gossamer.system.files import open_file

SECRETS: Final = (
    "auth",
    "requirepass",
    "setuser",
    "hello",
    "migrate",
    "key-file-pass",
    "sentinel-pass",
    "sentinel-login",
)

Look = Callable[[bytes, bytes], list[bytes]]  # (prefix, hash key or b"") -> the matching keys or fields


class CommandCompleter(Completer):
    """Completes commands, subcommands and options; on request also keys and fields, which `look` finds by prefix."""

    def __init__(self, look: Look) -> None:
        self.look = look

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        words, last = typed_words(document.text_before_cursor)
        for text, meaning in self.candidates(words, last, complete_event.completion_requested):
            yield Completion(text, -len(last), display_meta=meaning)

    def candidates(self, words: Sequence[str], last: str, may_query: bool) -> list[tuple[str, str]]:
        """The possible completions, each with its meaning."""
        known = records()
        begin = " ".join([*words, last]).lower()
        depth = len(words)
        names = sorted(name for name in known if name.startswith(begin) and name.count(" ") == depth)
        found = [(spelled(name.split(" ")[-1], last), str(known[name].get("summary", ""))) for name in names]
        name, count = command_of(words)
        if not name or found:
            return found
        given = words[count:]
        options = command_help.tokens(name).items()
        found = [(token, syntax) for token, syntax in options if last and token.startswith(last.upper())]
        due = command_help.arguments_left(name, given)[:1]
        if may_query and due and not found:
            kind = str(due[0].get("type"))
            parts = due[0].get("arguments") or [{}]
            if kind == "key" or parts[0].get("type") == "key":
                found = [(shown(key), "key") for key in self.look(os.fsencode(last), b"")]
            elif "field" in str(due[0].get("name")) + str(parts[0].get("name")) and given:
                found = [
                    (shown(field), "field") for field in self.look(os.fsencode(last), os.fsencode(given[0]))
                ]
        return found


def spelled(name: str, typed: str) -> str:
    """The name in upper case if the user began in upper case."""
    return name.upper() if typed.isupper() else name


def shown(name: bytes) -> str:
    """A name in the form in which it can be typed: in quotes if necessary."""
    quoted = quote(name)
    plain = quoted[1:-1] == name and name and b" " not in name and b"'" not in name
    return (name if plain else quoted).decode("ascii")


class CommandLexer(Lexer):
    """Colours commands, options, numbers and quoted texts."""

    def lex_document(self, document: Document) -> Callable[[int], StyleAndTextTuples]:
        def line(number: int) -> StyleAndTextTuples:
            parts = document.lines[number].split(" ")
            name, count = command_of(parts)
            options = command_help.tokens(name) if name else {}
            result: StyleAndTextTuples = []
            for at, part in enumerate(parts):
                style = "bold ansicyan" if at < count else "ansimagenta" if part.upper() in options else ""
                if not style and part[:1] in ('"', "'"):
                    style = "ansigreen"
                elif not style and part.lstrip("-").replace(".", "", 1).isdigit():
                    style = "ansiyellow"
                result += [(style, part), ("", " ")]
            return result[:-1]

        return line


class LineHistory(History):
    """Keeps lines in a file that only the user can read. Lines with a password are not kept."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.path = path

    def load_history_strings(self) -> Iterable[str]:
        try:
            return [line.decode("utf-8", "replace") for line in self.path.read_bytes().splitlines()[::-1]]
        except OSError:
            return []

    def store_string(self, string: str) -> None:
        if any(secret in string.lower() for secret in SECRETS):
            return
        with suppress(OSError):  # the shell also works without a history
            descriptor = open_file(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
            with open(descriptor, "a", encoding="utf-8", newline="\n") as file:
                file.write(string + "\n")


def help_line(text: str) -> str:
    """The help text for a line: the remaining arguments, and what the command does."""
    words, last = typed_words(text)
    name, count = command_of(words or [last])
    if not name:
        return ""
    summary = records()[name].get("summary", "")
    return f"{name.upper()} {command_help.next_arguments(name, words[count:])}  \u2014  {summary}"


def line_reader(look: Look) -> Callable[[str], str]:
    """A function that prompts for the next line. It raises KeyboardInterrupt for Ctrl-C and EOFError for Ctrl-D."""
    history = Path(os.environ.get("REDISCLI_HISTFILE") or Path.home() / ".gossamer_history")
    session: PromptSession[str] = PromptSession(
        completer=CommandCompleter(look),
        lexer=CommandLexer(),
        history=LineHistory(history),
        complete_in_thread=True,
        enable_history_search=True,
        bottom_toolbar=lambda: help_line(session.default_buffer.document.text_before_cursor),
    )
    return session.prompt


def read_answer(question: str) -> str:
    """Read a line without completion and history. The built-in `input` can miss a Ctrl-C just after its prompt."""
    return PromptSession[str]().prompt(question)
