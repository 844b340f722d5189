"""Deduplication for idempotent XADD: the entry id of each recent message of each producer.

A `message` here is the idempotency id that a producer sent. It is remembered until the time in its entry's id is
`duration_s` old, or until its producer has sent `max_size` newer ones.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.datatypes.stream_ids import ID_BYTES, id_milliseconds
from gossamer.datatypes.value import BYTES_OVERHEAD

DEFAULT_DURATION_S: Final = 100
DEFAULT_MAX_SIZE: Final = 100
DURATION_LIMIT_S: Final = 86400
MAX_SIZE_LIMIT: Final = 10000

_PRODUCER_BYTES: Final = BYTES_OVERHEAD + 280
_MESSAGE_BYTES: Final = 2 * BYTES_OVERHEAD + ID_BYTES + 56


@final
class Producers:
    """`messages` maps producer id to idempotency id to entry id, oldest message first."""

    def __init__(self, duration_s: i64 = DEFAULT_DURATION_S, max_size: i64 = DEFAULT_MAX_SIZE) -> None:
        self.duration_s: i64 = duration_s
        self.max_size: i64 = max_size
        self.messages: dict[bytes, dict[bytes, bytes]] = {}
        self.tracked: i64 = 0
        self.added: int = 0
        self.duplicates: int = 0
        self.size_bytes: i64 = 0
        self.swept_at_ms: i64 = 0

    def has_default_limits(self) -> bool:
        return self.duration_s == DEFAULT_DURATION_S and self.max_size == DEFAULT_MAX_SIZE

    def is_unused(self) -> bool:
        return self.has_default_limits() and self.tracked == 0 and self.added == 0

    def find(self, producer: bytes, message: bytes) -> bytes | None:
        known = self.messages.get(producer)
        return None if known is None else known.get(message)

    def record(self, producer: bytes, message: bytes, stream_id: bytes) -> None:
        """Remember a message as the newest of its producer."""
        if self.find(producer, message) is not None:
            self._forget(producer, message)
        known = self.messages.setdefault(producer, {})
        if not known:
            self.size_bytes += _PRODUCER_BYTES + len(producer)
        known[message] = stream_id
        self.tracked += 1
        self.added += 1
        self.size_bytes += _MESSAGE_BYTES + len(message)
        if len(known) > self.max_size:
            self._forget(producer, next(iter(known)))

    def _forget(self, producer: bytes, message: bytes) -> None:
        known = self.messages[producer]
        del known[message]
        self.tracked -= 1
        self.size_bytes -= _MESSAGE_BYTES + len(message)
        if not known:
            del self.messages[producer]
            self.size_bytes -= _PRODUCER_BYTES + len(producer)

    def expire(self, now_ms: i64) -> None:
        """Forget old messages; does the work at most once a second."""
        if 0 <= now_ms - self.swept_at_ms < 1000:
            return
        self.swept_at_ms = now_ms
        limit_ms = int(now_ms - self.duration_s * 1000)
        old: list[tuple[bytes, bytes]] = []
        for producer, known in self.messages.items():
            for message, stream_id in known.items():
                if id_milliseconds(stream_id) > limit_ms:
                    break
                old.append((producer, message))
        for producer, message in old:
            self._forget(producer, message)

    def with_limits(self, duration_s: i64, max_size: i64) -> Producers:
        """The same counters with other limits, and no messages."""
        other = Producers(duration_s, max_size)
        other.added = self.added
        other.duplicates = self.duplicates
        return other

    def copy(self) -> Producers:
        clone = self.with_limits(self.duration_s, self.max_size)
        clone.messages = {producer: known.copy() for producer, known in self.messages.items()}
        clone.tracked = self.tracked
        clone.size_bytes = self.size_bytes
        return clone
