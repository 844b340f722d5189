"""The standard streams and the terminal's modes."""

import contextlib
import errno
import io
import os
import stat
import sys
from collections.abc import Iterator
from typing import Any


class WindowsPipe(io.FileIO):
    """Raises BrokenPipeError when the reader has gone, which Windows reports as an invalid argument."""

    def write(self, data: Any, /) -> int:
        try:
            return super().write(data)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            raise BrokenPipeError(errno.EPIPE, "Broken pipe") from None


def prepare_streams() -> None:
    """On Windows, read and write UTF-8 with LF, as elsewhere: a redirected stream would use the local code page."""
    if sys.platform == "win32":
        from gossamer.system import win32

        if isinstance(sys.stdin, io.TextIOWrapper):
            sys.stdin.reconfigure(encoding="utf-8", errors="surrogateescape")
        if sys.stdout is sys.__stdout__ is not None and stat.S_ISFIFO(os.fstat(1).st_mode):
            is_unbuffered = sys.__stdout__.write_through
            pipe = io.BufferedWriter(WindowsPipe(1, "wb", closefd=False))
            sys.stdout = io.TextIOWrapper(pipe, "utf-8", line_buffering=is_unbuffered)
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
