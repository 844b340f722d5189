"""The standard streams and the terminal's modes."""

import contextlib
import io
import sys
from collections.abc import Iterator


def prepare_streams() -> None:
    """On Windows, read and write UTF-8 with LF, as elsewhere: a redirected stream would use the local code page."""
    if sys.platform == "win32":
        from gossamer.system import win32

        if isinstance(sys.stdin, io.TextIOWrapper):
            sys.stdin.reconfigure(encoding="utf-8", errors="surrogateescape")
        for stream, errors in ((sys.stdout, "surrogateescape"), (sys.stderr, "backslashreplace")):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(encoding="utf-8", errors=errors, newline="\n")
                if stream.isatty():
                    win32.interpret_escape_sequences(stream.fileno())


@contextlib.contextmanager
def terminal_flags(on: str = "", off: str = "") -> Iterator[None]:
    """Change local modes, named as in termios, within a block. On Windows, the line editor sets the modes alone."""
    if sys.platform == "win32":
        yield
        return
    import termios

    added, removed = (sum(getattr(termios, name) for name in names.split()) for names in (on, off))
    before = termios.tcgetattr(sys.stdin)
    changed = [*before]
    changed[3] = (changed[3] | added) & ~removed
    try:
        termios.tcsetattr(sys.stdin, termios.TCSANOW, changed)
        yield
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSANOW, before)
