"""Values of newer Redis and Valkey releases that this server cannot store. They are converted right after reading."""

from typing import Final

from mypy_extensions import i64

from gossamer.datatypes.value import Value

LOST_MEMBER_EXPIRY: Final = "sets whose members no longer expire"
LOST_PATH_HASH: Final = "path hashes, left out"
LOST_RATE_LIMITER: Final = "rate limiters, left out"
LOST_BITMAP: Final = "bitmaps longer than proto-max-bulk-len, left out"
LOST_PROTECTION: Final = "keys that are no longer protected from eviction"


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
