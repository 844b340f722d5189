"""A replication position (replication ID and offset), as given by a primary's reply or a snapshot.

Validates IDs and offsets from outside, so that the rest of the code can rely on them.

Invariants: an ID is 40 letters or digits; an offset is small enough that the stream can never overflow it; the
database exists.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.compat import Compat, compat_for
from gossamer.base.numbers import parse_int64

ID_BYTES: Final = 40
OFFSET_MAX: Final = 1 << 62
NO_OFFSET: Final = -1
PRIMARY_COMPAT_FIELD: Final = b"repl-primary-compat"


@final
class Position:
    """A replication ID, offset and selected database. The ID is empty if the snapshot records no position."""

    def __init__(self, replication_id: bytes, offset: i64, database: i64) -> None:
        self.replication_id: bytes = replication_id
        self.offset: i64 = offset
        self.database: i64 = database  # selected by the stream at this offset


def is_replication_id(word: bytes) -> bool:
    """Whether this is a valid replication ID."""
    return len(word) == ID_BYTES and word.isalnum()


def offset_of(word: bytes) -> i64:
    """Parse an offset, or return NO_OFFSET."""
    found, value = parse_int64(word)
    return value if found and 0 <= value <= OFFSET_MAX else i64(NO_OFFSET)


def primary_compat_of(fields: dict[bytes, bytes]) -> Compat | None:
    """The Redis or Valkey release whose replication stream follows a snapshot.

    That is the primary of the server that wrote the snapshot, if it is recorded, else that server itself.
    """
    product = b"valkey" if b"valkey-ver" in fields else b"redis"
    name = fields.get(PRIMARY_COMPAT_FIELD, product + b":" + fields.get(product + b"-ver", b""))
    product, _, version = name.partition(b":")
    try:
        return compat_for(product.decode(), version.decode())
    except ValueError:
        return None


def position_of(fields: dict[bytes, bytes], databases: i64) -> Position:
    """The position in a snapshot's auxiliary fields, for a server with `databases` databases."""
    found, database = parse_int64(fields.get(b"repl-stream-db", b""))
    if not found or not 0 <= database < databases:
        database = 0
    replication_id = fields.get(b"repl-id", b"")
    offset = offset_of(fields.get(b"repl-offset", b""))
    if not is_replication_id(replication_id) or offset == NO_OFFSET:
        return Position(b"", 0, database)
    return Position(replication_id, offset, database)
