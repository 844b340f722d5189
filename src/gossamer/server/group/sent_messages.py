"""The shared messages that a forwarding link's entry keeps, so that each crosses the link once (frames.py)."""

from collections import deque
from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.clients.shared_output import SharedMessage
from gossamer.server.group.frames import ALL, FORGET, SHARE, FrameWriter

KEPT_BYTES: Final = (
    32 << 20
)  # the default output limit of a subscriber. A message that was dropped is sent again.


@final
class SentMessages:
    def __init__(self, writer: FrameWriter) -> None:
        self.writer: FrameWriter = writer
        self.numbers: dict[SharedMessage, int] = {}
        self.by_age: deque[SharedMessage] = deque()
        self.count: i64 = 0
        self.kept_bytes: i64 = 0

    def number_of(self, message: SharedMessage) -> i64:
        """Send a message, unless the entry has it."""
        number: i64 = self.numbers.get(message, -1)
        if number < 0:
            number = self.count
            self.count += 1
            self.numbers[message] = number
            self.by_age.append(message)
            self.kept_bytes += len(message.data)
            self.writer.put(SHARE, ALL, message.data)
        return number

    def forget_old(self) -> None:
        while self.kept_bytes > 0:
            oldest: SharedMessage = self.by_age[0]
            if oldest.holders > 0 and self.kept_bytes - len(oldest.data) <= KEPT_BYTES:
                return
            del self.numbers[self.by_age.popleft()]
            self.kept_bytes -= len(oldest.data)
            self.writer.put(FORGET, ALL, b"")
