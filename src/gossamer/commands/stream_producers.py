"""Idempotent production (Redis 8.6): the IDMP options of XADD, XCFGSET and XIDMPRECORD."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.digests import sha1
from gossamer.base.errors import CommandError
from gossamer.commands.arguments import integer_argument
from gossamer.commands.session import Session
from gossamer.commands.stream_arguments import existing_stream, id_argument, record_change
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.stream_ids import format_id
from gossamer.datatypes.stream_producers import (
    DEFAULT_DURATION_S,
    DEFAULT_MAX_SIZE,
    DURATION_LIMIT_S,
    MAX_SIZE_LIMIT,
    Producers,
)
from gossamer.datatypes.streams import Stream
from gossamer.resp.errors import SYNTAX


def set_producers(session: Session, stream: Stream, producers: Producers) -> None:
    stream.producers = None if producers.is_unused() else producers
    session.state.may_need_newer_rdb = True


def new_stream(session: Session) -> Stream:
    """An empty stream with the configured idempotence limits."""
    stream = Stream()
    limits = session.limits
    if limits.stream_idmp_duration != DEFAULT_DURATION_S or limits.stream_idmp_maxsize != DEFAULT_MAX_SIZE:
        set_producers(session, stream, Producers(limits.stream_idmp_duration, limits.stream_idmp_maxsize))
    return stream


def current_producers(session: Session, stream: Stream) -> Producers:
    producers = stream.producers or Producers()
    producers.expire(session.state.now_ms)
    return producers


def content_id(flat: list[bytes]) -> bytes:
    """The idempotency id of IDMPAUTO: a hash of the fields and values, whatever their order."""
    pairs = [
        b"%d:%b%d:%b" % (len(flat[i]), flat[i], len(flat[i + 1]), flat[i + 1]) for i in range(0, len(flat), 2)
    ]
    return sha1(b"".join(sorted(pairs)))[:16]


def answer_duplicate(session: Session, stream: Stream, producer: bytes, message: bytes) -> bool:
    """If an XADD with the id `*` repeats a known idempotency id, reply with the original entry's id and return True.

    When Redis propagates an XADD that added an entry, it replaces `*` with the entry's id. So an XADD with `*` in an
    AOF or a replication stream always counts as a duplicate, even if its idempotency id has expired here.
    """
    producers = current_producers(session, stream)
    known = producers.find(producer, message)
    if known is None and not session.state.is_replaying():
        return False
    producers.duplicates += 1
    session.reply.bulk(format_id(known or stream.last_id))
    return True


def record_message(
    session: Session, stream: Stream, producer: bytes, message: bytes, stream_id: bytes
) -> None:
    producers = current_producers(session, stream)
    producers.record(producer, message, stream_id)
    set_producers(session, stream, producers)


def limit_argument(name: bytes, argument: bytes, earlier: i64, most: i64, unit: bytes) -> i64:
    if earlier != 0:
        raise CommandError(b"ERR %b specified multiple times" % name)
    limit: i64 = integer_argument(argument)
    if not 1 <= limit <= most:
        raise CommandError(b"ERR %b must be between 1 and %d %b" % (name, most, unit))
    return limit


def xcfgset(session: Session, argv: list[bytes]) -> None:
    """XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]; a change clears the recorded idempotency ids."""
    session.check_newer_data(b"XCFGSET")
    stream = existing_stream(session, argv[1], True)
    duration_s: i64 = 0  # 0: not given
    max_size: i64 = 0
    for i in range(2, len(argv), 2):
        word = argv[i].upper()
        if i + 1 < len(argv) and word == b"IDMP-DURATION":
            duration_s = limit_argument(word, argv[i + 1], duration_s, DURATION_LIMIT_S, b"seconds")
        elif i + 1 < len(argv) and word == b"IDMP-MAXSIZE":
            max_size = limit_argument(word, argv[i + 1], max_size, MAX_SIZE_LIMIT, b"entries")
        else:
            raise CommandError(SYNTAX)
    if len(argv) == 2:
        raise CommandError(b"ERR At least one parameter must be specified")
    producers = current_producers(session, stream)
    duration_s = duration_s or producers.duration_s
    max_size = max_size or producers.max_size
    if duration_s != producers.duration_s or max_size != producers.max_size:
        set_producers(session, stream, producers.with_limits(duration_s, max_size))
        record_change(session, argv[1], stream, 1)
    session.reply.ok()


def xidmprecord(session: Session, argv: list[bytes]) -> None:
    """XIDMPRECORD key producer-id idempotency-id entry-id"""
    session.check_newer_data(b"XIDMPRECORD")
    stream_id = id_argument(argv[4])
    if not argv[2]:
        raise CommandError(b"ERR producer ID must be non-empty")
    if not argv[3]:
        raise CommandError(b"ERR idempotent ID must be non-empty")
    stream = existing_stream(session, argv[1], True)
    known = current_producers(session, stream).find(argv[2], argv[3])
    if not session.state.is_replaying():
        if not stream.contains(stream_id):
            raise CommandError(b"ERR No such message in stream")
        if known is not None and known != stream_id:
            raise CommandError(b"ERR IID already exists for this producer with a different stream ID")
    if known != stream_id:
        record_message(session, stream, argv[2], argv[3], stream_id)
        record_change(session, argv[1], stream, 1)
    session.reply.ok()


_UPDATE: Final = (KeySpec("RW update", 1),)

COMMANDS: Final = (
    Command(b"xcfgset", xcfgset, -2, "write fast", "stream", _UPDATE, newer=True),
    Command(b"xidmprecord", xidmprecord, 5, "write denyoom fast", "stream", _UPDATE, newer=True),
)
