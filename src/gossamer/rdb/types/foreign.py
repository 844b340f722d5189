"""Values of newer Redis and Valkey releases that this server cannot store. They are converted right after reading.

The LOST_ constants name what a conversion between releases can lose, in either direction.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.datatypes.value import Value

LOST_FIELD_EXPIRY: Final = "hashes whose fields no longer expire"
LOST_MEMBER_EXPIRY: Final = "sets whose members no longer expire"
LOST_PATH_HASH: Final = "path hashes, left out"
LOST_RATE_LIMITER: Final = "rate limiters, left out"
LOST_BITMAP: Final = "bitmaps longer than proto-max-bulk-len, left out"
LOST_PROTECTION: Final = "keys that are no longer protected from eviction"
LOST_STREAM_COUNTERS: Final = "streams without their counters of deleted and read entries"
LOST_CONSUMER_TIMES: Final = "streams without the time when their consumers last succeeded"
LOST_IDEMPOTENCY: Final = "streams without their idempotency ids and limits"


class ForeignValue(Value):
    """A value of a type that this server can read but not store."""

    def problem(self, now_ms: i64) -> str:
        """A description of the value if `converted` would lose data; otherwise empty."""
        raise NotImplementedError

    def loss(self) -> str:
        """The LOST_ text that describes what `converted` loses."""
        raise NotImplementedError

    def converted(self, now_ms: i64) -> bytes | Value | None:
        """The value as a supported type, without its expired parts; None if nothing remains."""
        raise NotImplementedError
