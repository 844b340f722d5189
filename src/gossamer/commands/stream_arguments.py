"""What the commands on streams share: ids and intervals in arguments, finding a stream or a group, their errors."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import I64_MAX, format_int
from gossamer.commands.session import Session
from gossamer.datatypes.stream_groups import NEVER_MS, NO_CONSUMER, Consumer, ConsumerGroup, PendingEntry
from gossamer.datatypes.stream_ids import (
    ID_MAX,
    ID_MIN,
    NUMBER_MAX,
    NotAnId,
    format_id,
    next_id,
    parse_id,
    previous_id,
)
from gossamer.datatypes.stream_packing import unpack_groups
from gossamer.datatypes.streams import Stream, plus_one
from gossamer.keyspace.events import NOTIFY_STREAM
from gossamer.resp.errors import NO_SUCH_KEY, WRONGTYPE

INVALID_ID: Final = b"ERR Invalid stream ID specified as stream command argument"
_INVALID_START: Final = b"ERR invalid start ID for the interval"
_INVALID_END: Final = b"ERR invalid end ID for the interval"


def id_argument(argument: bytes) -> bytes:
    """Parse a stream id; a missing sequence number is 0. Raises CommandError."""
    try:
        return parse_id(argument, 0, True)
    except NotAnId:
        raise CommandError(INVALID_ID) from None


def interval_id(argument: bytes, missing_sequence: int) -> bytes:
    """Parse the id at one end of an interval, skipping the `(` that marks it as exclusive."""
    excluded: bool = len(argument) > 1 and argument[0] == 40
    try:
        return parse_id(argument[1:] if excluded else argument, missing_sequence, excluded)
    except NotAnId:
        raise CommandError(INVALID_ID) from None


def interval_start(argument: bytes) -> bytes:
    """The first id of an interval: `-`, an id, or `(id` for the one after it."""
    stream_id = interval_id(argument, 0)
    if len(argument) > 1 and argument[0] == 40:
        if stream_id == ID_MAX:
            raise CommandError(_INVALID_START)
        return next_id(stream_id)
    return stream_id


def interval_end(argument: bytes) -> bytes:
    """The last id of an interval: `+`, an id, or `(id` for the one before it."""
    stream_id = interval_id(argument, NUMBER_MAX)
    if len(argument) > 1 and argument[0] == 40:
        if stream_id == ID_MIN:
            raise CommandError(_INVALID_END)
        return previous_id(stream_id)
    return stream_id


def lookup_entries(session: Session, key: bytes, for_write: bool) -> Stream | None:
    """The stream at key; raises WRONGTYPE.

    Its consumer groups may still be in their compact stored form (datatypes/stream_packing.py). named_group() there
    unpacks one.
    """
    db = session.db
    if not (db.find_write(key) if for_write else db.find_read(key)):
        return None
    stream = db.found_stream(key)
    if stream is None:
        raise CommandError(WRONGTYPE)
    return stream


def lookup_stream(session: Session, key: bytes, for_write: bool) -> Stream | None:
    """The stream at key with all its groups; raises WRONGTYPE."""
    stream = lookup_entries(session, key, for_write)
    if stream is not None:
        unpack_groups(stream)
    return stream


def existing_stream(session: Session, key: bytes, for_write: bool = False) -> Stream:
    stream = lookup_stream(session, key, for_write)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    return stream


def c_string(text: bytes) -> bytes:
    """The text up to its first NUL, as Redis's error messages show a name."""
    return text.partition(b"\x00")[0]


def no_key_or_group(key: bytes, group_name: bytes) -> CommandError:
    return CommandError(
        b"NOGROUP No such key '" + c_string(key) + b"' or consumer group '" + c_string(group_name) + b"'"
    )


def no_group(key: bytes, group_name: bytes) -> CommandError:
    return CommandError(
        b"NOGROUP No such consumer group '"
        + c_string(group_name)
        + b"' for key name '"
        + c_string(key)
        + b"'"
    )


def create_consumer(session: Session, key: bytes, group: ConsumerGroup, name: bytes) -> Consumer:
    """Add a new consumer to the group, and send the event for it."""
    consumer = group.add_consumer(name, session.state.now_ms, NEVER_MS)
    session.count_unwatched_changes()
    session.notify(NOTIFY_STREAM, b"xgroup-createconsumer", key)
    return consumer


def record_change(session: Session, key: bytes, stream: Stream, changes: i64) -> None:
    """Record a change of consumer groups alone. As in Redis, it breaks no WATCH and wakes no client."""
    session.count_unwatched_changes(changes)
    session.db.store(key, stream)


def propagate_group_id(session: Session, key: bytes, group_name: bytes, group: ConsumerGroup) -> None:
    """Propagate a group's last delivered id."""
    session.propagate(
        [
            b"XGROUP",
            b"SETID",
            key,
            group_name,
            format_id(group.last_id),
            b"ENTRIESREAD",
            format_int(group.entries_read),
        ]
    )


def propagate_claim(
    session: Session,
    key: bytes,
    group_name: bytes,
    group: ConsumerGroup,
    consumer_name: bytes,
    id_text: bytes,
    delivery_time_ms: i64,
    delivery_count: i64,
) -> None:
    """Propagate the current state of one pending entry."""
    session.propagate(
        [
            b"XCLAIM",
            key,
            group_name,
            consumer_name,
            b"0",
            id_text,
            b"TIME",
            format_int(delivery_time_ms),
            b"RETRYCOUNT",
            format_int(delivery_count),
            b"FORCE",
            b"JUSTID",
            b"LASTID",
            format_id(group.last_id),
        ]
    )


def next_delivery_count(session: Session, entry: PendingEntry) -> i64:
    """The delivery count after one more delivery. INT64_MAX, which XNACK FATAL sets, is not incremented."""
    if entry.delivery_count == I64_MAX and (
        session.limits.compat.stream_nacks or entry.consumer_number == NO_CONSUMER
    ):
        return entry.delivery_count
    return plus_one(entry.delivery_count)
