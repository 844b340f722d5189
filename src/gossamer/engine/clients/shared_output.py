"""Messages that many clients' output refers to instead of copying them, and their memory, which counts once.

The queues of a connection hold plain bytes. So each client remembers where its shared messages end in its stream of
output, and releases them when the socket has taken that much.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

LONG_BYTES: Final = 4096  # such a message is always shared
SHORT_BYTES: Final = 128  # a shorter one is always copied
MANY_RECEIVERS: Final = 32
REFERENCE_BYTES: Final = 56  # for each client and message


def is_worth_sharing(size: i64, receivers: i64) -> bool:
    return size >= LONG_BYTES or (size >= SHORT_BYTES and receivers >= MANY_RECEIVERS)


@final
@mypyc_attr(acyclic=True)
class SharedMessage:
    def __init__(self, data: bytes) -> None:
        self.data: bytes = data
        self.holders: i64 = 0
        self.evictable_holders: i64 = 0  # those to which `maxmemory-clients` applies


RELEASED: Final = SharedMessage(b"")


@final
class SharedMessages:
    """The messages that any client of one server holds."""

    def __init__(self) -> None:
        self.by_identity: dict[int, SharedMessage] = {}  # by the id() of their bytes
        self.held_bytes: i64 = 0
        self.evictable_bytes: i64 = 0

    def find(self, piece: bytes) -> SharedMessage | None:
        """The message that a piece of output is, if it is shared."""
        if self.held_bytes == 0 or len(piece) < SHORT_BYTES:
            return None
        return self.by_identity.get(id(piece))

    def hold(self, message: SharedMessage) -> None:
        if message.holders == 0:
            self.held_bytes += len(message.data)
            self.by_identity[id(message.data)] = message
        message.holders += 1

    def release(self, message: SharedMessage) -> None:
        message.holders -= 1
        if message.holders == 0:
            self.held_bytes -= len(message.data)
            self.by_identity.pop(id(message.data), None)

    def count_evictable(self, message: SharedMessage, by: i64) -> None:
        if message.evictable_holders == 0 or message.evictable_holders + by == 0:
            self.evictable_bytes += by * i64(len(message.data))
        message.evictable_holders += by


@final
class SharedOutput:
    """The shared messages that one client's socket has not taken completely, oldest first."""

    def __init__(self, totals: SharedMessages, is_evictable: bool) -> None:
        self.totals: SharedMessages = totals
        self.is_evictable: bool = is_evictable
        self.messages: list[SharedMessage] = []
        self.ends: list[int] = []
        self.first: i64 = 0  # those before it are released
        self.size_bytes: i64 = 0

    def count(self) -> i64:
        return i64(len(self.messages)) - self.first

    def add(self, message: SharedMessage, end: i64) -> None:
        self.messages.append(message)
        self.ends.append(end)
        self.size_bytes += len(message.data)
        self.totals.hold(message)
        if self.is_evictable:
            self.totals.count_evictable(message, 1)

    def bytes_after(self, position: i64) -> i64:
        """How much of the output after this position is shared."""
        size: i64 = self.size_bytes
        for index in range(self.first, i64(len(self.messages))):
            length: i64 = len(self.messages[index].data)
            start: i64 = i64(self.ends[index]) - length
            if start >= position:
                break
            size -= min(length, position - start)
        return size

    def release_until(self, position: i64) -> None:
        while self.count() > 0 and self.ends[self.first] <= position:
            message = self.messages[self.first]
            self.messages[self.first] = RELEASED
            self.first += 1
            self.size_bytes -= len(message.data)
            self.totals.release(message)
            if self.is_evictable:
                self.totals.count_evictable(message, -1)
        if self.first > self.count():
            self.messages = self.messages[self.first :]
            self.ends = self.ends[self.first :]
            self.first = 0

    def release_all(self) -> None:
        if self.count() > 0:
            self.release_until(self.ends[-1])

    def set_evictable(self, is_evictable: bool) -> None:
        if is_evictable != self.is_evictable:
            self.is_evictable = is_evictable
            for message in self.messages[self.first :]:
                self.totals.count_evictable(message, 1 if is_evictable else -1)
