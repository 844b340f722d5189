"""A session of `gossamer cli` at a terminal: pages long output, explains values, asks before deleting data.

Owns what a person gets in addition to the replies, and the first prompt. `terminal.py` edits the lines. This
module imports only what the first prompt needs.
"""

from __future__ import annotations

import contextlib
import os
import sys
import termios
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from gossamer.ops.common.client import Connection, Refused, Unreachable, Word
from gossamer.ops.common.console import ask, printable
from gossamer.ops.shell.reply_text import INTEGER, STANDARD, STRING
from gossamer.ops.shell.shell import Failed, Shell, ShellOptions, complain
from gossamer.resp.reply_reader import KindReply

LOOK_TIMEOUT_S: Final = 0.5
SCAN_ROUNDS: Final = 5
SCAN_COUNT: Final = 500
FOUND_MAX: Final = 50
MANY_KEYS: Final = 10_000
SCREEN_LINES: Final = 24  # if the size of the terminal is unknown
DESTROYING: Final = ("flushall", "flushdb", "shutdown", "debug", "cluster reset", "function flush")


class TerminalShell(Shell):
    """A shell that shows long output in a pager, and explains values."""

    def __init__(self, options: ShellOptions) -> None:
        super().__init__(options, True)
        self.looker: Connection | None = None

    def write(self, data: bytes) -> None:
        lines = os.get_terminal_size(sys.stdout.fileno()).lines or SCREEN_LINES
        if data.count(b"\n") < lines:
            super().write(data)
            return
        import shlex
        import subprocess

        sys.stdout.flush()
        try:
            subprocess.run(shlex.split(os.environ.get("PAGER") or "less -FRX"), input=data, check=False)
        except (OSError, ValueError):
            super().write(data)

    def show(self, reply: KindReply, words: Sequence[bytes]) -> None:
        super().show(reply, words)
        if reply.kind != STRING or self.options.form != STANDARD:
            return
        from gossamer.ops.shell.value_view import explain

        text = explain(reply.text)
        if text:
            self.write("".join(f"  {printable(line)}\n" for line in text.split("\n")).encode())

    def look(self, begin: bytes, key: bytes) -> list[bytes]:
        """Find keys, or fields of a hash, by their beginning: on a separate connection, within a moment."""
        pattern = (
            b"".join(b"\\" + bytes([c]) if c in b"*?[]\\^" else bytes([c]) for c in begin.strip(b"\"'"))
            + b"*"
        )
        command: list[Word] = ["HSCAN", key] if key else ["SCAN"]
        found: list[bytes] = []
        cursor = b"0"
        try:
            if self.looker is None or self.looker.address != self.address:
                self.looker = Connection(self.address, self.access, LOOK_TIMEOUT_S)
            if self.database:
                self.looker.call("SELECT", self.database)
            for _ in range(SCAN_ROUNDS):
                cursor, names = self.looker.scan(
                    cursor, "MATCH", pattern, "COUNT", SCAN_COUNT, command=command
                )
                found += names[:: 2 if key else 1]
                if cursor == b"0" or len(found) >= FOUND_MAX:
                    break
        except (Unreachable, Refused):
            self.looker = None
        return sorted(found)[:FOUND_MAX]

    def help_line(self, text: str) -> str:
        """The help text for a line: the remaining arguments, and what the command does."""
        from gossamer.ops.shell import command_help

        words, last = command_help.typed_words(text)
        name, count = command_help.command_of(words or [last])
        if not name:
            return ""
        summary = command_help.records()[name].get("summary", "")
        return f"{name.upper()} {command_help.next_arguments(name, words[count:])}  \u2014  {summary}"

    def is_sure(self, line: str, ask: Callable[[str], str]) -> bool:
        """Whether the line may run. Asks first if it destroys data or blocks the server."""
        from gossamer.ops.shell.command_help import typed_words

        words, _ = typed_words(line + " ")
        if words and words[0].isdigit():
            words = words[1:]
        text = " ".join(words).lower()
        reason = next((name for name in DESTROYING if f"{text} ".startswith(f"{name} ")), "")
        if words and words[0].lower() == "keys":
            try:
                size = self.ask("DBSIZE")
            except Failed:
                return True
            if size.kind == INTEGER and int(size.text) > MANY_KEYS:
                reason = f"keys looks at {int(size.text)} keys while all clients wait (SCAN does not); it"
        if not reason:
            return True
        return ask(f"{reason} on {self.address}: are you sure? (yes/no) ").strip().lower() in ("y", "yes")


@contextlib.contextmanager
def keys_kept(descriptor: int) -> Iterator[None]:
    """Keep typed keys, even Ctrl-C, for the editor while it is being loaded: they have no other effect."""
    before = termios.tcgetattr(descriptor)
    quiet = [*before]
    quiet[3] &= ~(termios.ECHO | termios.ICANON | termios.ISIG | termios.IEXTEN)
    termios.tcsetattr(descriptor, termios.TCSANOW, quiet)
    try:
        yield
    finally:
        termios.tcsetattr(descriptor, termios.TCSANOW, before)


def run_terminal(options: ShellOptions) -> int:
    """Read lines until the user leaves. Returns the exit status.

    The first prompt appears at once. Then the editor is loaded, and draws the same prompt over it.
    """
    options.follows = True
    shell = TerminalShell(options)
    shell.open_quietly()
    read_line: Callable[[str], str]
    with keys_kept(sys.stdin.fileno()):
        shell.write(shell.prompt().encode("utf-8", "surrogateescape"))
        try:
            from gossamer.ops.shell.terminal import Editor
        except ImportError:
            complain("\nCompletion and help need prompt_toolkit: pip install 'gossamer[ops]'")
            read_line = input
        else:
            read_line = Editor(shell.look, shell.help_line).read_line
        shell.write(b"\r" if os.environ.get("TERM") == "dumb" else b"\r\x1b[K")
    return read_lines(shell, read_line)


def read_lines(shell: TerminalShell, read_line: Callable[[str], str]) -> int:
    """Read and run lines. Ctrl-C cancels the line or its command; Ctrl-D ends the session."""
    while True:
        try:
            line = read_line(shell.prompt())
        except KeyboardInterrupt:
            continue
        except EOFError:
            return 0
        try:
            if shell.is_sure(line, ask_here) and not shell.run_line(os.fsencode(line)):
                return 0
        except KeyboardInterrupt:
            shell.close()  # a reply may still arrive on the old connection
            shell.open_quietly()


def ask_here(question: str) -> str:
    """Ask a question. Ctrl-C gives an empty answer."""
    try:
        return ask(question)
    except KeyboardInterrupt:
        print()
        return ""
