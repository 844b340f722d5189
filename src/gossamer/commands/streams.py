"""Streams without their groups: adding, reading ranges, deleting, trimming."""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.arguments import integer_argument
from gossamer.commands.session import Session
from gossamer.commands.stream_arguments import (
    id_argument,
    interval_end,
    interval_start,
    lookup_entries,
    record_change,
)
from gossamer.commands.stream_options import (
    TRIM_NOT,
    AddOptions,
    parse_add_options,
    propagate_trimming,
    trim_stream,
)
from gossamer.commands.stream_producers import answer_duplicate, content_id, new_stream, record_message
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.stream_ids import (
    ID_MAX,
    ID_MIN,
    NUMBER_MAX,
    format_id,
    id_milliseconds,
    id_sequence,
    make_id,
    next_id,
)
from gossamer.datatypes.streams import NODE_BYTES_MAX, Stream
from gossamer.keyspace.events import NOTIFY_STREAM
from gossamer.resp.errors import NO_SUCH_KEY, SYNTAX, wrong_arity

_ID_TOO_LOW: Final = b"ERR The ID specified in XADD is equal or smaller than the target stream top item"
_ID_ZERO: Final = b"ERR The ID specified in XADD must be greater than 0-0"
_EXHAUSTED: Final = b"ERR The stream has exhausted the last possible ID, unable to add more items"
_TOO_LARGE: Final = b"ERR Elements are too large to be stored"
_NEGATIVE_ADDED: Final = b"ERR entries_added must be positive"
_BELOW_GIVEN_DELETED: Final = (
    b"ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id"
)
_BELOW_DELETED: Final = b"ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"
_BELOW_TOP: Final = b"ERR The ID specified in XSETID is smaller than the target stream top item"
_ADDED_BELOW_LENGTH: Final = (
    b"ERR The entries_added specified in XSETID is smaller than the target stream length"
)


def id_to_add(session: Session, stream: Stream, options: AddOptions) -> bytes:
    """The id that a new entry gets; raises CommandError."""
    last_id = stream.last_id
    if last_id == ID_MAX:
        raise CommandError(_EXHAUSTED)
    stream_id = options.stream_id
    if stream_id is None:
        now_ms = int(session.state.now_ms)
        if now_ms > id_milliseconds(last_id):
            return make_id(now_ms, 0)
        return next_id(last_id)
    if not options.sequence_given and id_milliseconds(stream_id) == id_milliseconds(last_id):
        if id_sequence(last_id) == NUMBER_MAX:
            raise CommandError(_TOO_LARGE if not session.limits.compat.since_72 else _ID_TOO_LOW)
        return next_id(last_id)
    if stream_id <= last_id:
        raise CommandError(_ID_TOO_LOW)
    return stream_id


def xadd(session: Session, argv: list[bytes]) -> None:
    """XADD key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO producer | IDMP producer message]
    [MAXLEN | MINID [= | ~] threshold [LIMIT count]] * | id field value [field value ...]"""
    options = parse_add_options(session, argv, True)
    start: i64 = options.id_at + 1
    size: i64 = len(argv)
    if size - start < 2 or (size - start) & 1:
        raise CommandError(wrong_arity(b"xadd"))
    if options.sequence_given and options.stream_id == ID_MIN:
        raise CommandError(_ID_ZERO)
    key = argv[1]
    stream = lookup_entries(session, key, True)
    if stream is None:
        if options.must_exist:
            session.reply.null()
            return
        stream = new_stream(session)
    if options.producer:
        options.message = options.message or content_id(argv[start:])
        if options.stream_id is None and answer_duplicate(session, stream, options.producer, options.message):
            return
    stream_id = id_to_add(session, stream, options)
    content_bytes: i64 = 0
    i: i64 = start
    while i < size:
        content_bytes += len(argv[i])
        i += 1
    if content_bytes > NODE_BYTES_MAX:
        raise CommandError(_TOO_LARGE)
    stream.append(stream_id, argv, start, content_bytes, session.limits)
    if options.producer:
        record_message(session, stream, options.producer, options.message, stream_id)
    trimmed: i64 = 0
    if options.strategy != TRIM_NOT:
        trimmed = trim_stream(stream, options)
    session.db.store(key, stream)
    text = format_id(stream_id)
    session.reply.bulk(text)
    session.changed(key, NOTIFY_STREAM, b"xadd")
    if trimmed > 0:
        session.notify(NOTIFY_STREAM, b"xtrim", key)
    generated: bool = options.stream_id is None or not options.sequence_given
    if options.mode_at != 0 or ((generated or options.approximate) and session.listener.wants_effects()):
        argv = argv[:]
        if generated:
            argv[options.id_at] = text
        propagate_trimming(session, argv, options, stream)
    if options.producer and session.propagated is not None and stream.last_entry_id() == stream_id:
        # The idempotency id is propagated in a separate command. If it were part of the XADD, a Redis replica that
        # still remembers that id would drop the entry.
        session.propagate([b"XIDMPRECORD", key, options.producer, options.message, text])


def xtrim(session: Session, argv: list[bytes]) -> None:
    """XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]"""
    options = parse_add_options(session, argv, False)
    key = argv[1]
    stream = lookup_entries(session, key, True)
    removed: i64 = 0
    if stream is not None:
        nodes: i64 = len(stream.nodes)
        removed = trim_stream(stream, options)
        if removed > 0 or len(stream.nodes) < nodes:  # a node without live entries may go too
            session.db.store(key, stream)
        if removed > 0:
            session.changed(key, NOTIFY_STREAM, b"xtrim", removed)
            propagate_trimming(session, argv, options, stream)
    session.reply.integer(removed)


def xlen(session: Session, argv: list[bytes]) -> None:
    """XLEN key"""
    stream = lookup_entries(session, argv[1], False)
    session.reply.integer(i64(0) if stream is None else stream.entry_count)


def xrange(session: Session, argv: list[bytes]) -> None:
    """XRANGE key start end [COUNT count]"""
    reply_range(session, argv, interval_start(argv[2]), interval_end(argv[3]), False)


def xrevrange(session: Session, argv: list[bytes]) -> None:
    """XREVRANGE key end start [COUNT count]"""
    reply_range(session, argv, interval_start(argv[3]), interval_end(argv[2]), True)


def reply_range(session: Session, argv: list[bytes], start: bytes, stop: bytes, backward: bool) -> None:
    count: i64 = -1
    i: i64 = 4
    size: i64 = len(argv)
    while i < size:
        if argv[i].upper() != b"COUNT" or i + 1 >= size:
            raise CommandError(SYNTAX)
        count = max(integer_argument(argv[i + 1]), 0)
        i += 2
    reply = session.reply
    stream = lookup_entries(session, argv[1], False)
    if stream is None:
        reply.array(0)
        return
    if count == 0:
        reply.null_array()
        return
    entries = BytesWriter()
    written: i64 = stream.write_range(entries, start, stop, max(count, 0), backward, None, reply)
    reply.array(written)
    if reply.accepts(len(entries)):
        reply.raw(entries.getvalue())


def xdel(session: Session, argv: list[bytes]) -> None:
    """XDEL key id [id ...]"""
    key = argv[1]
    stream = lookup_entries(session, key, True)
    if stream is None:
        session.reply.integer(0)
        return
    ids: list[bytes] = []
    for argument in argv[2:]:
        ids.append(id_argument(argument))
    deleted: i64 = 0
    first_deleted: bool = False
    for stream_id in ids:
        if stream.delete(stream_id):
            deleted += 1
            if stream_id == stream.first_id:
                first_deleted = True
    if deleted > 0:
        if first_deleted or stream.entry_count == 0:
            stream.renew_first_id()
        session.db.store(key, stream)
        session.changed(key, NOTIFY_STREAM, b"xdel", deleted)
    session.reply.integer(deleted)


def xsetid(session: Session, argv: list[bytes]) -> None:
    """XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]"""
    last_id = id_argument(argv[2])
    max_deleted_id = ID_MIN
    entries_added: i64 = -1
    size: i64 = len(argv)
    i: i64 = 3
    while i < size:
        word = argv[i].lower()
        if i + 1 < size and word == b"entriesadded":
            entries_added = integer_argument(argv[i + 1])
            if entries_added < 0:
                raise CommandError(_NEGATIVE_ADDED)
        elif i + 1 < size and word == b"maxdeletedid":
            max_deleted_id = id_argument(argv[i + 1])
            if last_id < max_deleted_id:
                raise CommandError(_BELOW_GIVEN_DELETED)
        else:
            raise CommandError(SYNTAX)
        i += 2
    key = argv[1]
    stream = lookup_entries(session, key, True)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    if last_id < stream.max_deleted_id:
        raise CommandError(_BELOW_DELETED)
    if stream.entry_count > 0:
        if last_id < stream.last_entry_id():
            raise CommandError(_BELOW_TOP)
        if entries_added != -1 and stream.entry_count > entries_added:
            raise CommandError(_ADDED_BELOW_LENGTH)
    stream.last_id = last_id
    if entries_added != -1:
        stream.entries_added = entries_added
    if max_deleted_id != ID_MIN:
        stream.max_deleted_id = max_deleted_id
    record_change(session, key, stream, 1)
    session.notify(NOTIFY_STREAM, b"xsetid", key)
    session.reply.ok()


_READ: Final = (KeySpec("RO access", 1),)
_DELETE: Final = (KeySpec("RW delete", 1),)
_UPDATE: Final = (KeySpec("RW update", 1),)
_ADD: Final = (
    KeySpec("RW update", 1, notes=b"It is UPDATE, for what trimming removes is not always what is oldest"),
)
_RANDOM: Final = (b"nondeterministic_output",)

COMMANDS: Final = (
    Command(b"xadd", xadd, -5, "write denyoom fast", "stream", _ADD, _RANDOM),
    Command(b"xtrim", xtrim, -4, "write", "stream", _DELETE, _RANDOM),
    Command(b"xlen", xlen, 2, "readonly fast", "stream", (KeySpec("RO", 1),)),
    Command(b"xrange", xrange, -4, "readonly", "stream", _READ),
    Command(b"xrevrange", xrevrange, -4, "readonly", "stream", _READ),
    Command(b"xdel", xdel, -3, "write fast", "stream", _DELETE),
    Command(b"xsetid", xsetid, -3, "write denyoom fast", "stream", _UPDATE),
)
