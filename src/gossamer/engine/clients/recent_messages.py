"""The first messages of a group's new primary, kept for the subscribers that are still on their way to it."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.glob import match

KEPT_MAX_BYTES: Final = 8 << 20  # a quarter of a subscriber's default output limit
REPLAYED_MAX_BYTES: Final = 128 << 20  # for all subscribers together; it bounds both memory and time
ENTRY_BYTES: Final = 64  # counted for each message, and for each comparison with a pattern

Numbered = list[tuple[int, bytes]]
Deliveries = list[tuple[int, list[bytes]]]


@final
class RecentMessages:
    """Every message since its creation, by channel. Beyond either limit it has none."""

    def __init__(self) -> None:
        self.channels: dict[bytes, Numbered] = {}
        self.shard_channels: dict[bytes, Numbered] = {}
        self.count: int = 0
        self.kept_bytes: i64 = 0
        self.replayed_bytes: i64 = 0

    def is_complete(self) -> bool:
        return self.kept_bytes <= KEPT_MAX_BYTES and self.replayed_bytes <= REPLAYED_MAX_BYTES

    def add(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        self.kept_bytes += ENTRY_BYTES + len(channel) + len(message)
        if self.is_complete():
            table = self.shard_channels if is_sharded else self.channels
            table.setdefault(channel, []).append((self.count, message))
            self.count += 1
        else:
            self.channels.clear()
            self.shard_channels.clear()

    def for_subscriptions(
        self, channels: list[bytes], patterns: list[bytes], shard_channels: list[bytes]
    ) -> list[list[bytes]] | None:
        """The pushes that these subscriptions would have received, in order; None if a limit is exceeded."""
        found: Deliveries = []
        for channel in channels:
            self.collect(found, [b"message", channel], self.channels.get(channel, []))
        for channel in shard_channels:
            self.collect(found, [b"smessage", channel], self.shard_channels.get(channel, []))
        for pattern in patterns:
            if not self.is_complete():
                return None
            self.replayed_bytes += ENTRY_BYTES * len(self.channels)
            for channel, messages in self.channels.items():
                if match(pattern, channel, False):
                    self.collect(found, [b"pmessage", pattern, channel], messages)
        return [words for _, words in sorted(found)] if self.is_complete() else None

    def collect(self, found: Deliveries, header: list[bytes], messages: Numbered) -> None:
        if self.is_complete():
            header_bytes = sum([len(word) for word in header])
            for number, message in messages:
                self.replayed_bytes += ENTRY_BYTES + header_bytes + len(message)
                found.append((number, [*header, message]))
