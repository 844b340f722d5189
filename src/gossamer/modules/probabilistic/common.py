"""What the commands of the probabilistic types share."""

from collections.abc import Iterable
from typing import Any, Final

from gossamer.base.errors import CommandError
from gossamer.commands.session import Session
from gossamer.modules.api import ModuleValue, lookup
from gossamer.modules.declaration import DataType
from gossamer.resp.writer import ReplyWriter

NOT_FOUND: Final = b"ERR not found"
ITEM_EXISTS: Final = b"ERR item exists"
_DUMP_CHUNK_BYTES: Final = 16 * 1024 * 1024


def required(session: Session, key: bytes, kind: DataType, for_write: bool, missing: bytes) -> ModuleValue:
    value = lookup(session, key, kind, for_write)
    if value is None:
        raise CommandError(missing)
    return value


def content_or_none(session: Session, key: bytes, kind: DataType) -> Any:
    """A key's content, or None. For the membership tests, which treat a key of another type as missing."""
    try:
        value = lookup(session, key, kind, False)
    except CommandError:
        return None
    return None if value is None else value.content


def commit(session: Session, key: bytes, value: ModuleValue) -> None:
    """Store a changed value. As in Redis, these types publish no keyspace events of their own."""
    session.db.store(key, value)
    session.changed(key, 0, b"")


def check_size(session: Session, size: int) -> None:
    """Refuse an allocation that is too large. A replica or an AOF replay accepts what the primary accepted."""
    if session.state.is_replaying():
        return
    if size > int(session.limits.proto_max_bulk_len_bytes):
        raise CommandError(b"ERR this needs %d bytes, which exceeds proto-max-bulk-len" % size)
    if 0 < int(session.limits.maxmemory_bytes) < size:
        raise CommandError(b"OOM this needs %d bytes, which exceeds maxmemory" % size)


def allocate(session: Session, size: int) -> bytearray:
    check_size(session, size)
    try:
        return bytearray(size)
    except MemoryError, OverflowError:
        raise CommandError(b"OOM cannot allocate %d bytes" % size) from None


def reply_fields(reply: ReplyWriter, fields: dict[bytes, Any]) -> None:
    reply.map(len(fields))
    for name, value in fields.items():
        reply.simple(name)
        reply_number(reply, value)


def reply_number(reply: ReplyWriter, value: Any) -> None:
    if value is None:
        reply.null()
    elif isinstance(value, int):
        reply.integer(value)
    else:
        reply.double(value)


def locate(buffers: Iterable[bytearray], offset: int) -> tuple[bytearray | None, int]:
    """Map an offset into the concatenated buffers to a buffer and a position in it."""
    for data in buffers:
        if 0 <= offset < len(data):
            return data, offset
        offset -= len(data)
    return None, 0


def reply_chunk(reply: ReplyWriter, cursor: int, chunk: bytes | None) -> None:
    reply.array(2)
    reply.integer(cursor)
    reply.bulk_or_null(chunk)


def reply_next_chunk(reply: ReplyWriter, buffers: list[bytearray], cursor: int, at_end: bytes | None) -> None:
    """A step of SCANDUMP after the header. The cursor is one more than the number of bytes sent."""
    data, start = locate(buffers, cursor - 1)
    if data is None:
        reply_chunk(reply, 0, at_end)
    else:
        chunk = bytes(data[start : start + _DUMP_CHUNK_BYTES])
        reply_chunk(reply, cursor + len(chunk), chunk)
