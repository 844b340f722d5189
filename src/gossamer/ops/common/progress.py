"""A progress bar on standard error, with the time left, for all long jobs.

Owns when and how the bar is drawn. Invariant: nothing is written unless the stream is a terminal or the user
requested it. On a terminal, the bar disappears when the work is done; elsewhere (in a log), there is one line
for each tenth of the work.
"""

import io
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TextIO

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.console import display_width, padded

QUIET_S: Final = 0.7  # shorter work shows no bar
REDRAW_S: Final = 0.1
BAR_CHARACTERS: Final = 30


def duration_text(seconds: float) -> str:
    whole = int(seconds + 0.5)
    if whole >= 3600:
        return f"{whole // 3600} h {whole % 3600 // 60} min"
    return f"{whole} s" if whole < 60 else f"{whole // 60} min {whole % 60} s"


class Progress:
    """Shows the progress. `show`: True or False if the user chose, None to show it only on a terminal.

    Without a stream, it only counts.
    """

    def __init__(
        self,
        stream: TextIO | None = None,
        show: bool | None = None,
        now_s: Callable[[], float] | None = None,
    ) -> None:
        self.stream = stream or io.StringIO()
        self.terminal = self.stream.isatty()
        self.enabled = self.terminal if show is None else show
        self.eager = show is True
        self.now_s = now_s = now_s or runtime.monotonic
        self.drawn_characters = 0
        self.begin("", 0)

    def begin(self, title: str, total_bytes: int, unit: str = "") -> None:
        """Begin a new piece of work. `total_bytes` is -1 if the size is unknown.

        With a `unit`, such as "keys", all amounts count those instead of bytes.
        """
        self.title = title
        self.unit = unit
        self.total_bytes = total_bytes
        self.done_bytes = 0
        self.started_s = self.now_s()
        self.drawn_s = 0.0
        self.drawn_tenth = -1

    @contextmanager
    def showing(self, title: str, total_bytes: int, unit: str = "") -> Iterator[None]:
        """`begin` a piece of work, and `end` it with the block."""
        self.begin(title, total_bytes, unit)
        try:
            yield
        finally:
            self.end()

    def advance(self, more_bytes: int) -> None:
        """Note that `more_bytes` more bytes are done."""
        self.done_bytes += more_bytes
        if not self.enabled:
            return
        now_s = self.now_s()
        if now_s - self.started_s < QUIET_S and not self.eager:
            return
        if self.terminal:
            if now_s - self.drawn_s >= REDRAW_S:
                self.drawn_s = now_s
                text = self.text(now_s)
                self.stream.write("\r" + padded(text, self.drawn_characters))
                self.stream.flush()
                self.drawn_characters = display_width(text)
        elif self.tenth() > self.drawn_tenth:
            self.drawn_tenth = self.tenth()
            self.stream.write(self.text(now_s) + "\n")
            self.stream.flush()

    def tenth(self) -> int:
        """How many tenths are done. If the size is unknown: how often the bytes done have doubled since 1 MiB."""
        if self.total_bytes < 0:
            return (self.done_bytes >> (13 if self.unit else 20)).bit_length()
        return min(10 * self.done_bytes // max(self.total_bytes, 1), 10)

    def amount_text(self, amount: float) -> str:
        return number_of(amount, self.unit.removesuffix("s"), self.unit) if self.unit else size_text(amount)

    def text(self, now_s: float) -> str:
        if self.total_bytes < 0:
            speed = self.done_bytes / max(now_s - self.started_s, 0.001)
            return f"{self.title}  {self.amount_text(self.done_bytes)}, {self.amount_text(speed)} a second"
        part = min(self.done_bytes / self.total_bytes, 1.0) if self.total_bytes else 1.0
        bar = ("#" * int(part * BAR_CHARACTERS)).ljust(BAR_CHARACTERS, ".")
        done = str(self.done_bytes) if self.unit else size_text(self.done_bytes)
        text = f"{self.title}  {part:4.0%} [{bar}] {done} of {self.amount_text(self.total_bytes)}"
        elapsed_s = now_s - self.started_s
        if 0 < part < 1 and elapsed_s > 0:
            text += f", {duration_text(elapsed_s * (1 - part) / part)} left"
        return text

    def end(self) -> None:
        """Remove the bar: the work is done, or was given up."""
        self.title = ""
        if self.drawn_characters:
            self.stream.write("\r" + " " * self.drawn_characters + "\r")
            self.stream.flush()
            self.drawn_characters = 0
