"""A session of `gossamer cli` at a terminal: pages long output, explains values, asks before deleting data.

Owns these interactive features, and the first prompt. `terminal.py` edits the lines. This
module imports only what the first prompt needs.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable, Word
from gossamer.ops.common.console import printable
from gossamer.ops.common.libraries import needs_library
from gossamer.ops.shell.reply_text import INTEGER, STANDARD, STRING
from gossamer.ops.shell.shell import Failed, Shell, ShellOptions, print_error
from gossamer.system.signals import INTERRUPT_CHECK_S
from gossamer.system.terminal import terminal_flags

if TYPE_CHECKING:
    from gossamer.ops.shell.reply_text import Reply

LOOKUP_TIMEOUT_S: Final = 0.5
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
        self.completion_connection: Connection | None = None  # a separate connection for completion

    def write(self, data: bytes) -> None:
        lines = os.get_terminal_size(sys.stdout.fileno()).lines or SCREEN_LINES
        if data.count(b"\n") < lines:
            super().write(data)
            return
        import subprocess

        from gossamer.system.programs import split_command

        sys.stdout.flush()
        try:
            subprocess.run(split_command(os.environ.get("PAGER") or "less -FRX"), input=data, check=False)
        except OSError, ValueError:
            super().write(data)

    def receive(self) -> Reply:
        """Wait in short steps: a Ctrl-C just before a blocking call would be noticed only after it."""
        assert self.connection is not None
        return self.connection.receive(INTERRUPT_CHECK_S)

    def show(self, reply: Reply, words: Sequence[bytes]) -> None:
        super().show(reply, words)
        if reply.kind != STRING or self.options.form != STANDARD:
            return
        from gossamer.ops.shell.value_view import explain

        text = explain(reply.text)
        if text:
            self.write("".join(f"  {printable(line)}\n" for line in text.split("\n")).encode())

    def find_completions(self, begin: bytes, key: bytes) -> list[bytes]:
        """Find keys, or fields of the hash `key`, by prefix. Uses a separate connection with a short timeout."""
        pattern = re.sub(rb"[*?\[\]\\^]", rb"\\\g<0>", begin.strip(b"\"'")) + b"*"
        command: list[Word] = ["HSCAN", key] if key else ["SCAN"]
        found: list[bytes] = []
        cursor = b"0"
        try:
            if self.completion_connection is None or self.completion_connection.address != self.address:
                self.completion_connection = Connection(self.address, self.access, LOOKUP_TIMEOUT_S)
            if self.database:
                self.completion_connection.call("SELECT", self.database)
            for _ in range(SCAN_ROUNDS):
                cursor, names = self.completion_connection.scan(
                    cursor, "MATCH", pattern, "COUNT", SCAN_COUNT, command=command
                )
                found += names[:: 2 if key else 1]
                if cursor == b"0" or len(found) >= FOUND_MAX:
                    break
        except Unreachable, Refused:
            self.completion_connection = None
        return sorted(found)[:FOUND_MAX]

    def is_confirmed(self, line: str, ask: Callable[[str], str]) -> bool:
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
                reason = (
                    f"KEYS blocks all clients while it reads {number_of(int(size.text), 'key')} (SCAN does "
                    "not). Run it"
                )
        if not reason or not self.options.asks:
            return True
        return ask(f"{reason} on {self.address}: are you sure? (yes/no) ").strip().lower() in ("y", "yes")


def run_terminal(options: ShellOptions) -> int:
    """Read lines until the user leaves. Returns the exit status.

    The first prompt appears at once. Then the editor is loaded, and draws the same prompt over it. The terminal
    stays raw between prompts: otherwise a Ctrl-C typed there would be a signal, and a Ctrl-D would be lost.
    """
    options.follows = True
    shell = TerminalShell(options)
    shell.open_quietly()
    with terminal_flags(off="ECHO ICANON ISIG IEXTEN"):
        shell.write(shell.prompt().encode("utf-8", "surrogateescape"))
        try:
            from gossamer.ops.shell.terminal import line_reader, read_answer
        except ImportError:
            pass
        else:
            read_line = line_reader(shell.find_completions)
            shell.write(b"\r" if os.environ.get("TERM") == "dumb" else b"\r\x1b[K")
            return read_lines(shell, read_line, read_answer)
    print_error(f"\nCompletion {needs_library('prompt_toolkit')}")
    return read_lines(shell, input, input)


def read_lines(
    shell: TerminalShell, read_line: Callable[[str], str], read_answer: Callable[[str], str]
) -> int:
    """Read and run lines. Ctrl-C cancels the line or its command; Ctrl-D ends the session."""

    def answer(question: str) -> str:
        try:
            return read_answer(question)
        except KeyboardInterrupt, EOFError:
            return ""

    while True:
        try:
            line = read_line(shell.prompt())
            with terminal_flags(on="ISIG"):
                try:
                    if shell.is_confirmed(line, answer) and not shell.run_line(os.fsencode(line)):
                        return 0
                except KeyboardInterrupt:
                    shell.close()  # a reply may still arrive on the old connection
                    shell.open_quietly()
        except KeyboardInterrupt:  # Ctrl-C at the prompt, or a second Ctrl-C while reconnecting
            continue
        except EOFError:
            return 0
