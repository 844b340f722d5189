"""The lines that one destination of the log has not taken yet.

Invariants: nothing here waits. Lines leave whole and in order. The oldest are dropped first, so the last lines of a
process survive, and a line with their count takes their place.
"""

import os
from collections import deque
from collections.abc import Callable
from typing import Final, final

from gossamer.base.event_log import LOG_WARNING
from gossamer.system.signals import nonblocking_pipe

QUEUE_MAX_BYTES: Final = 1 << 20
WRITES_PER_FLUSH: Final = 64
INBOX_READ_BYTES: Final = 64 << 10


@final
class LogQueue:
    """`send` returns how many bytes it wrote, or raises OSError. `format_line` takes a level and a message."""

    def __init__(self, send: Callable[[bytes], int], format_line: Callable[[int, str], bytes]) -> None:
        self.send: Callable[[bytes], int] = send
        self.format_line: Callable[[int, str], bytes] = format_line
        self.lines: deque[bytes] = deque()
        self.size_bytes: int = 0
        self.dropped: int = 0
        self.begun: list[bytes] = []  # sent before anything else, and never dropped
        self.has_failed: bool = False  # the last write met a full disk, or a reader that has gone
        # A pipe into this queue, for those who cannot write again later: forked children, and C code that dumps stacks.
        self.inbox: int = -1
        self.inbox_reader: int = -1
        self.inbox_rest: bytes = b""
        self.owner_pid: int = 0

    def own(self, may_block: bool) -> None:
        """From now on, only this process writes the queued lines."""
        if may_block:
            self.inbox_reader, self.inbox = nonblocking_pipe()
        self.owner_pid = os.getpid()

    def is_inherited(self) -> bool:
        return self.owner_pid != 0 and self.owner_pid != os.getpid()

    def is_behind(self) -> bool:
        """Whether this process has lines that a later flush may write."""
        return bool(self.lines or self.begun) and not self.has_failed and not self.is_inherited()

    def put(self, line: bytes) -> None:
        if self.is_inherited():
            self.put_in_child(line)
            return
        self.read_inbox()
        self.append(line)
        self.send_lines()

    def put_in_child(self, line: bytes) -> None:
        """Write a line, or leave it to the parent if it or an earlier one has to wait."""
        if self.inbox < 0 or not (self.lines or self.begun):
            sent = self.try_send(line)
            line = line[sent:]
        if line and self.inbox >= 0:
            self.begun = [line]  # later lines take the same way
            try:
                os.write(self.inbox, line)
            except OSError:
                return  # the parent does not read either

    def append(self, line: bytes) -> None:
        self.lines.append(line)
        self.size_bytes += len(line)
        self.shorten(QUEUE_MAX_BYTES)

    def take(self) -> bytes:
        line = self.lines.popleft()
        self.size_bytes -= len(line)
        return line

    def shorten(self, limit_bytes: int) -> None:
        while self.size_bytes > limit_bytes:
            self.take()
            self.dropped += 1

    def read_inbox(self) -> None:
        if self.inbox_reader < 0:
            return
        try:
            lines = (self.inbox_rest + os.read(self.inbox_reader, INBOX_READ_BYTES)).split(b"\n")
        except BlockingIOError:
            return
        self.inbox_rest = lines.pop()
        for line in lines:
            self.append(line + b"\n")

    def flush(self) -> bool:
        """Write some lines; returns whether the destination took anything."""
        if self.is_inherited():
            return False
        self.read_inbox()
        return self.send_lines()

    def send_lines(self) -> bool:
        writes = 0
        while writes < WRITES_PER_FLUSH and (self.begun or self.lines) and self.send_next():
            writes += 1
        return writes > 0

    def send_next(self) -> bool:
        if self.begun:
            line = self.begun[0]
        elif self.dropped:
            line = self.format_line(
                LOG_WARNING, f"Dropped {self.dropped} log lines that could not be written."
            )
        else:
            line = self.lines[0]
        sent = self.try_send(line)
        if sent == 0:
            if self.has_failed:
                self.shorten(0)
            return False
        if self.begun:
            self.begun.pop(0)
        elif self.dropped:
            self.dropped = 0
            self.begun.append(self.take())  # or a slow reader would get nothing but counts
        else:
            self.take()
        if sent < len(line):
            self.begun.insert(0, line[sent:])
        return True

    def try_send(self, line: bytes) -> int:
        self.has_failed = False
        try:
            return self.send(line)
        except OSError as error:
            self.has_failed = not isinstance(error, BlockingIOError)
            return 0
