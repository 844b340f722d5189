"""Values of newer servers that no database here stores as they are. They exist only between reading and conversion."""

from typing import Final

from mypy_extensions import i64

from gossamer.datatypes.value import Value

LOST_MEMBER_EXPIRY: Final = "sets whose members no longer expire"
LOST_PATH_HASH: Final = "path hashes, left out"
LOST_BITMAP: Final = "bitmaps longer than proto-max-bulk-len, left out"
LOST_PROTECTION: Final = "keys that are no longer protected from eviction"


class ForeignValue(Value):
    def problem(self, now_ms: i64) -> str:
        """What it is, if `converted` loses something of it; otherwise empty."""
        raise NotImplementedError

    def loss(self) -> str:
        """That loss, for a list of losses."""
        raise NotImplementedError

    def converted(self, now_ms: i64) -> bytes | Value | None:
        """What the older types can hold of it, without the parts that have expired."""
        raise NotImplementedError
