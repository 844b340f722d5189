"""XREAD and XREADGROUP: read the entries after a given id from several streams, optionally blocking.

A blocked command is run again when one of its keys has changed. Redis 7.0 then looks at that key alone, and
gives at most 1000 entries unless COUNT is given; later versions simply run the command again. `session.ready_key()`
is that key during a rerun that emulates Redis 7.0, and None otherwise.
"""

from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import spliced, upper
from gossamer.base.numbers import I64_MAX, format_int
from gossamer.commands.arguments import integer_argument, integer_argument_or
from gossamer.commands.key_positions import xreadgroup_keys
from gossamer.commands.session import Session
from gossamer.commands.stream_arguments import (
    c_string,
    create_consumer,
    id_argument,
    lookup_entries,
    next_delivery_count,
    propagate_claim,
    propagate_group_id,
    record_change,
)
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.stream_groups import ENTRIES_READ_UNKNOWN, Consumer, ConsumerGroup, PendingEntry
from gossamer.datatypes.stream_ids import (
    ID_BYTES,
    ID_MAX,
    ID_MIN,
    format_id,
    id_milliseconds,
    id_sequence,
    next_id,
    previous_id,
)
from gossamer.datatypes.stream_nodes import NodeCursor
from gossamer.datatypes.stream_packing import named_group
from gossamer.datatypes.stream_replies import write_entry, write_id
from gossamer.datatypes.streams import EntryFinder, Stream, StreamWalk, plus_one
from gossamer.resp.errors import SYNTAX, TIMEOUT_NEGATIVE, TIMEOUT_NOT_INTEGER

_TIMEOUT_TOO_LARGE: Final = b"ERR timeout is out of range"
_GROUP_OF_XREAD: Final = b"ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead."
_NOACK_OF_XREAD: Final = b"ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead."
_NO_GROUP_OPTION: Final = b"ERR Missing GROUP option for XREADGROUP"
_LAST_OF_GROUP: Final = (
    b"ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer "
    b"by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result "
    b"set."
)
_TOP_OF_GROUP: Final = (
    b"ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer "
    b"by specifying a proper ID, or use the > ID to get new messages. The + ID would just return an empty result "
    b"set."
)
_NEW_OF_XREAD: Final = (
    b"ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
)
_NO_MAXCOUNT: Final = b"ERR MAXCOUNT must be a positive integer"
_NO_MAXSIZE: Final = b"ERR MAXSIZE must be a positive integer"
_MAXCOUNT_TOO_LOW: Final = b"ERR MAXCOUNT must be greater than or equal to COUNT"
_GROUP_GONE: Final = b"NOGROUP the consumer group this client was blocked on no longer exists"

_NEW: Final = ID_MAX  # stands for the id `>`: entries that the group has not read yet
_BLOCKED_COUNT: Final = 1000  # Redis 7.0's limit for an unblocked client without COUNT
_HISTORY_STEP: Final = 128
_NO_IDS: Final[list[bytes]] = []


@final
@mypyc_attr(acyclic=True)
class ReadOptions:
    """The options before STREAMS, and the positions of the keys and ids after it."""

    def __init__(self) -> None:
        self.blocks: bool = False
        self.timeout_ms: i64 = 0
        self.count: i64 = 0
        self.count_left: i64 = I64_MAX  # of MAXCOUNT, for the streams that are not served yet
        self.bytes_left: i64 = I64_MAX  # of MAXSIZE; the entry that exceeds it is the last
        self.group_name: bytes | None = None
        self.consumer_name: bytes = b""
        self.acknowledges: bool = True
        self.min_idle_ms: i64 = -1  # the argument of CLAIM; -1 without it
        self.keys_at: i64 = 0
        self.stream_count: i64 = 0
        self.argv_once_blocked: list[bytes] | None = None  # the request to rerun, with `$` replaced by ids


@final
@mypyc_attr(acyclic=True)
class RequestedStream:
    """One stream of a request: its key, the stream and group found there, and the id beyond which to read."""

    def __init__(
        self, key: bytes, stream: Stream | None, group: ConsumerGroup | None, stream_id: bytes
    ) -> None:
        self.key: bytes = key
        self.stream: Stream | None = stream
        self.group: ConsumerGroup | None = group
        self.stream_id: bytes = stream_id


def parse_block_ms(session: Session, argument: bytes) -> i64:
    timeout_ms = integer_argument_or(argument, TIMEOUT_NOT_INTEGER)
    if timeout_ms < 0:
        raise CommandError(TIMEOUT_NEGATIVE)
    if timeout_ms > I64_MAX - session.state.now_ms:
        if session.limits.compat.since_72:
            raise CommandError(_TIMEOUT_TOO_LARGE)
        return 1  # in Redis 7.0, now + timeout overflows, so the wait is over at once
    return timeout_ms


def parse_min_idle_ms(argument: bytes, grouped: bool) -> i64:
    if not grouped:
        raise CommandError(_NOACK_OF_XREAD.replace(b"NOACK", b"CLAIM"))
    min_idle_ms = integer_argument_or(argument, b"ERR min-idle-time is not an integer or out of range")
    if min_idle_ms < 0:
        raise CommandError(b"ERR min-idle-time must be a positive integer")
    return min_idle_ms


def parse_cap(argument: bytes, message: bytes) -> i64:
    number = integer_argument(argument)
    if number < 1:
        raise CommandError(message)
    return number


def parse_read_options(session: Session, argv: list[bytes], grouped: bool) -> ReadOptions:
    options = ReadOptions()
    size: i64 = len(argv)
    i: i64 = 1
    while i < size and options.keys_at == 0:
        word = upper(argv[i])
        more: i64 = size - i - 1
        if word == b"BLOCK" and more > 0:
            if not session.limits.compat.xread_block_in_scripts and session.is_script():
                name = argv[0].partition(b"\0")[0]
                raise CommandError(b"ERR " + name + b" command is not allowed with BLOCK option from scripts")
            i += 1
            options.timeout_ms = parse_block_ms(session, argv[i])
            options.blocks = True
        elif word == b"COUNT" and more > 0:
            i += 1
            options.count = max(integer_argument(argv[i]), 0)
        elif word == b"MAXCOUNT" and more > 0:
            i += 1
            options.count_left = parse_cap(argv[i], _NO_MAXCOUNT)
        elif word == b"MAXSIZE" and more > 0:
            i += 1
            options.bytes_left = parse_cap(argv[i], _NO_MAXSIZE)
        elif word == b"STREAMS" and more > 0:
            options.keys_at = i + 1
            if more & 1:
                raise CommandError(unbalanced(session, grouped))
            options.stream_count = more >> 1
        elif word == b"GROUP" and more >= 2:
            if not grouped:
                raise CommandError(_GROUP_OF_XREAD)
            options.group_name = argv[i + 1]
            options.consumer_name = argv[i + 2]
            i += 2
        elif word == b"CLAIM" and more > 0:
            i += 1
            options.min_idle_ms = parse_min_idle_ms(argv[i], grouped)
        elif word == b"NOACK":
            if not grouped:
                raise CommandError(_NOACK_OF_XREAD)
            options.acknowledges = False
        else:
            raise CommandError(SYNTAX)
        i += 1
    if options.keys_at == 0:
        raise CommandError(SYNTAX)
    if grouped and options.group_name is None:
        raise CommandError(_NO_GROUP_OPTION)
    if options.count_left < options.count:
        raise CommandError(_MAXCOUNT_TOO_LOW)
    return options


def unbalanced(session: Session, grouped: bool) -> bytes:
    if not session.limits.compat.since_72:
        name, symbol = b"XREAD", b"$"
    elif grouped:
        name, symbol = b"'xreadgroup'", b">"
    else:
        name, symbol = b"'xread'", b"$"
    text = b"ERR Unbalanced " + name + b" list of streams: for each stream key an ID"
    if not grouped and session.limits.compat.xread_error_names_plus:
        text += b", '+',"
    return text + b" or '" + symbol + b"' must be specified."


def find_wanted(session: Session, argv: list[bytes], options: ReadOptions) -> list[RequestedStream]:
    """Look every stream and group up and parse its id; raises CommandError."""
    wanted: list[RequestedStream] = []
    streams: dict[bytes, Stream] | None = {} if options.stream_count > 1 else None
    i: i64 = options.keys_at
    stop: i64 = options.keys_at + options.stream_count
    while i < stop:
        key = argv[i]
        if session.may_serve(key):
            stream = lookup_entries(session, key, False)
            if streams is not None and stream is not None:
                # Each lookup may unpack a new Stream object. A key that is named twice must use the same one.
                stream = streams.setdefault(key, stream)
            group = find_group(session, key, stream, options.group_name)
            id_at: i64 = i + options.stream_count
            stream_id = wanted_id(session, argv[id_at], stream, group is not None)
            if options.blocks and argv[id_at] == b"$":
                later = options.argv_once_blocked or argv[:]
                later[id_at] = format_id(stream_id)  # a blocked command waits for entries after this id
                options.argv_once_blocked = later
            wanted.append(RequestedStream(key, stream, group, stream_id))
            if session.ready_key() is not None:
                break  # Redis 7.0 waits only once for a key that is named twice
        i += 1
    return wanted


def find_group(
    session: Session, key: bytes, stream: Stream | None, group_name: bytes | None
) -> ConsumerGroup | None:
    if group_name is None:
        return None
    group = named_group(stream, group_name) if stream is not None else None
    if group is None:
        if session.ready_key() is not None:
            raise CommandError(_GROUP_GONE)
        text = b"NOGROUP No such key '" + c_string(key) + b"' or consumer group '" + c_string(group_name)
        raise CommandError(text + b"' in XREADGROUP with GROUP option")
    return group


def wanted_id(session: Session, argument: bytes, stream: Stream | None, grouped: bool) -> bytes:
    """The id beyond which a stream is to be read."""
    if argument == b"$":
        if grouped:
            raise CommandError(_LAST_OF_GROUP)
        return ID_MIN if stream is None else stream.last_id
    if argument == b"+" and session.limits.compat.xread_last_entry:
        if grouped:
            raise CommandError(_TOP_OF_GROUP)
        if stream is None or stream.entry_count == 0:
            return ID_MIN
        return previous_id(stream.last_entry_id())
    if argument == b">":
        if not grouped:
            raise CommandError(_NEW_OF_XREAD)
        return _NEW
    return id_argument(argument)


def xread(session: Session, argv: list[bytes]) -> None:
    """XREAD [COUNT count] [MAXCOUNT count] [MAXSIZE bytes] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]"""
    read_streams(session, argv, False)


def xreadgroup(session: Session, argv: list[bytes]) -> None:
    """XREADGROUP GROUP group consumer [COUNT count] [MAXCOUNT count] [MAXSIZE bytes] [BLOCK milliseconds]
    [CLAIM min-idle-time] [NOACK] STREAMS key [key ...] id [id ...]"""
    read_streams(session, argv, True)


def read_streams(session: Session, argv: list[bytes], grouped: bool) -> None:
    options = parse_read_options(session, argv, grouped)
    wanted = find_wanted(session, argv, options)
    if grouped:
        session.propagate_nothing()
    if session.ready_key() is not None and options.count == 0:
        options.count = _BLOCKED_COUNT
    found: list[bytes] = []  # key, entries as a reply, key, entries ...
    found_bytes: i64 = 0
    most_bytes: i64 = options.bytes_left
    sent_bytes: i64 = 0
    count_before: i64 = options.count_left
    for each in wanted:
        if options.count_left < options.count or (options.count == 0 and count_before != I64_MAX):
            options.count = options.count_left
        head_bytes: i64 = 0
        if most_bytes != I64_MAX:
            head_bytes = stream_head_bytes(session, each.key)
            options.bytes_left = most_bytes - sent_bytes - head_bytes
        if options.count_left < count_before and (options.count_left == 0 or options.bytes_left <= 0):
            break
        if session.ready_key() is None:
            session.db.find_read(each.key)  # Redis looks the key up twice, so a miss is reported twice
        if each.stream is not None:
            entries = serve(session, each, each.stream, options)
            if entries is not None:
                found.append(each.key)
                found_bytes += len(entries)
                sent_bytes += head_bytes + i64(len(entries))
                found.append(entries if session.reply.accepts(found_bytes) else b"")
    reply = session.reply
    if found:
        served: i64 = len(found) // 2
        if reply.protocol == 2:
            reply.array(served)
        else:
            reply.map(served)
        i: i64 = 0
        while i < 2 * served:
            if reply.protocol == 2:
                reply.array(2)
            reply.bulk(found[i])
            reply.raw(found[i + 1])
            i += 2
    elif options.blocks and not session.deny_blocking:
        keys_at: i64 = options.keys_at
        keys = argv[keys_at : keys_at + options.stream_count]
        if options.min_idle_ms >= 0:
            session.block_and_poll(keys, options.timeout_ms)
        else:
            session.block(keys, options.timeout_ms)
        if options.argv_once_blocked is not None:
            session.retry_as(options.argv_once_blocked, None)
    else:
        reply.null_array()


def stream_head_bytes(session: Session, key: bytes) -> i64:
    """The size of what precedes a stream's entries in the reply."""
    return i64(len(key)) + i64(len(format_int(len(key)))) + (9 if session.reply.protocol == 2 else i64(5))


def has_room(options: ReadOptions, entries: BytesWriter) -> bool:
    """Whether MAXSIZE allows another entry after these of one stream. It always allows the first."""
    size: i64 = len(entries)
    return size == 0 or size < options.bytes_left


def write_after(
    session: Session,
    stream: Stream,
    stream_id: bytes,
    options: ReadOptions,
    most: i64,
    entries: BytesWriter,
    ids: list[bytes] | None,
) -> i64:
    """Write up to `most` (0: all) entries after an id, within MAXSIZE; returns their number."""
    start = next_id(stream_id)
    if options.bytes_left == I64_MAX and options.min_idle_ms < 0:
        return stream.write_range(entries, start, ID_MAX, most, False, ids, session.reply)
    walk = StreamWalk(stream, start, ID_MAX, False)
    count: i64 = 0
    while (most == 0 or count < most) and has_room(options, entries) and walk.next():
        count += 1
        if ids is not None:
            ids.append(walk.cursor.stream_id())
        if options.min_idle_ms >= 0:
            write_with_delivery(session, entries, walk.cursor, 0, 0)
        elif session.reply.accepts(len(entries)):
            write_entry(entries, walk.cursor)
    return count


def has_new_entries(session: Session, stream: Stream, stream_id: bytes) -> bool:
    """Whether there are entries beyond the id."""
    if session.ready_key() is not None:
        return stream.last_id > stream_id  # Redis 7.0: true even if those entries have been deleted
    return stream.entry_count > 0 and stream.last_entry_id() > stream_id


def serve(session: Session, each: RequestedStream, stream: Stream, options: ReadOptions) -> bytes | None:
    """The entries of one stream as a reply; None if there are none."""
    group = each.group
    entries = BytesWriter()
    count: i64
    if group is None:
        if not has_new_entries(session, stream, each.stream_id):
            return None
        count = write_after(session, stream, each.stream_id, options, options.count, entries, None)
        options.count_left -= count
        return counted(count, entries)
    reads_news: bool = each.stream_id == _NEW
    consumer: Consumer | None = None
    consumers_before: i64 = group.next_number
    if session.limits.compat.since_72:
        consumer = find_consumer(session, each.key, group, options)
    claims: bool = reads_news and options.min_idle_ms >= 0
    claimable = find_claimable(session, stream, group, options) if claims else _NO_IDS
    if reads_news and not claimable and not has_new_entries(session, stream, group.last_id):
        if group.next_number > consumers_before:
            propagate_idle_consumer(session, each.key, options)
        session.db.store(each.key, stream)
        return None
    if consumer is None:
        consumer = find_consumer(session, each.key, group, options)
    if reads_news:
        if claimable:
            finder = EntryFinder(stream)
            for stream_id in claimable:
                claim_entry(session, each, consumer, options, finder, stream_id, entries)
        count = len(claimable)
        if count == 0 or (count != options.count and has_new_entries(session, stream, group.last_id)):
            count += read_new_entries(
                session, each, consumer, options, max(options.count - count, 0), entries
            )
    else:
        count = read_history(session, each, consumer, options, entries)
        if group.next_number > consumers_before:
            propagate_idle_consumer(session, each.key, options)
    record_change(session, each.key, stream, 1)
    options.count_left -= count
    return counted(count, entries)


def propagate_idle_consumer(session: Session, key: bytes, options: ReadOptions) -> None:
    """Propagate the creation of a consumer that got no entries.

    Deliveries are propagated as XCLAIM, which creates the consumer. With NOACK, find_consumer() propagates the
    creation.
    """
    group_name = options.group_name
    propagates: bool = session.limits.compat.propagates_idle_consumer or session.limits.durability != 0
    if propagates and options.acknowledges and group_name is not None:
        session.propagate([b"XGROUP", b"CREATECONSUMER", key, group_name, options.consumer_name])


def find_claimable(
    session: Session, stream: Stream, group: ConsumerGroup, options: ReadOptions
) -> list[bytes]:
    """The ids that CLAIM takes: those released by XNACK, in order of release, then the longest idle."""
    most: i64 = options.count if options.count > 0 else group.pending.count
    found: dict[bytes, None] = {}
    finder = EntryFinder(stream)
    measured = BytesWriter()
    for released in group.released:
        if len(found) == most or not has_room(options, measured):
            break
        add_claimable(finder, released, options, found, measured)
    while len(found) < most and has_room(options, measured):
        idle = group.pop_idle(session.state.now_ms - options.min_idle_ms)
        if idle is None:
            break
        add_claimable(finder, idle, options, found, measured)
    return list(found)


def add_claimable(
    finder: EntryFinder,
    stream_id: bytes,
    options: ReadOptions,
    found: dict[bytes, None],
    measured: BytesWriter,
) -> None:
    """Add an id whose entry exists. Under MAXSIZE, the entry is written to `measured`."""
    cursor = finder.find(stream_id)
    if cursor is not None:
        found[stream_id] = None
        if options.bytes_left != I64_MAX:
            write_entry(measured, cursor)


def write_with_delivery(
    session: Session, entries: BytesWriter, cursor: NodeCursor, idle_ms: i64, deliveries: i64
) -> None:
    """Write an entry in the reply format of CLAIM, which adds the idle time and the delivery count."""
    mark: i64 = len(entries)
    if not session.reply.accepts(mark):
        return
    write_entry(entries, cursor)
    entries[mark + 1] = 52  # "*2" becomes "*4"
    entries.write(b":%d\r\n:%d\r\n" % (idle_ms, deliveries))


def claim_entry(
    session: Session,
    each: RequestedStream,
    consumer: Consumer,
    options: ReadOptions,
    finder: EntryFinder,
    stream_id: bytes,
    entries: BytesWriter,
) -> None:
    group, group_name = each.group, options.group_name
    assert group is not None and group_name is not None
    entry = group.find_pending(stream_id)
    cursor = finder.find(stream_id)
    assert entry is not None and cursor is not None
    now_ms: i64 = session.state.now_ms
    write_with_delivery(session, entries, cursor, now_ms - entry.delivery_time_ms, entry.delivery_count)
    entry.delivery_time_ms = now_ms
    entry.delivery_count = next_delivery_count(session, entry)
    group.assign(stream_id, entry, consumer)
    consumer.active_time_ms = now_ms
    propagate_claim(
        session,
        each.key,
        group_name,
        group,
        consumer.name,
        format_id(stream_id),
        now_ms,
        entry.delivery_count,
    )


def counted(count: i64, entries: BytesWriter) -> bytes:
    """The serialized entries, prefixed with the RESP array header for `count` elements."""
    head = spliced(b"*\r\n", 1, 1, format_int(count), 0, 0)
    return spliced(head, len(head), len(head), entries, 0, 0)


def find_consumer(session: Session, key: bytes, group: ConsumerGroup, options: ReadOptions) -> Consumer:
    """The consumer that reads, created if it is new, with its seen time updated."""
    name = options.consumer_name
    consumer = group.named_consumer(name)
    if consumer is None:
        consumer = create_consumer(session, key, group, name)
        if not options.acknowledges and options.group_name is not None:
            session.propagate([b"XGROUP", b"CREATECONSUMER", key, options.group_name, name])
    consumer.seen_time_ms = session.state.now_ms
    return consumer


def read_new_entries(
    session: Session,
    each: RequestedStream,
    consumer: Consumer,
    options: ReadOptions,
    most: i64,
    entries: BytesWriter,
) -> i64:
    """Deliver up to `most` (0: all) entries that the group has not had yet."""
    key, stream, group = each.key, each.stream, each.group
    assert stream is not None and group is not None
    ids: list[bytes] = []
    write_after(session, stream, group.last_id, options, most, entries, ids)
    now_ms: i64 = session.state.now_ms
    group_name = options.group_name
    assert group_name is not None
    propagates: bool = session.listener.wants_effects()
    for stream_id in ids:
        advance(session, stream, group, stream_id)
        if options.acknowledges:
            group.deliver(stream_id, consumer, now_ms)
            if propagates:
                propagate_claim(
                    session, key, group_name, group, consumer.name, format_id(stream_id), now_ms, 1
                )
    if ids:
        if options.acknowledges:
            consumer.active_time_ms = now_ms
        if propagates and (not options.acknowledges or session.limits.compat.since_72):
            propagate_group_id(session, key, group_name, group)
    return len(ids)


def advance(session: Session, stream: Stream, group: ConsumerGroup, stream_id: bytes) -> None:
    """Record that the group has read up to that entry."""
    has_gap: bool = stream.may_have_gap_from(stream_id)
    if session.limits.compat.lag_counts_skipped:
        has_gap = group.last_id < stream.first_id or stream.may_have_gap_from(group.last_id)
    if group.entries_read != ENTRIES_READ_UNKNOWN and not has_gap:
        group.entries_read = plus_one(group.entries_read)
    elif stream.entries_added != 0:
        group.entries_read = stream.estimate_entries_read(stream_id)
    group.last_id = stream_id


def read_history(
    session: Session, each: RequestedStream, consumer: Consumer, options: ReadOptions, entries: BytesWriter
) -> i64:
    """Deliver a consumer's pending entries again. A deleted entry is sent as its id with null for the fields.

    Redis does not propagate the new delivery counts; `durability quorum` does.
    """
    stream, group, group_name = each.stream, each.group, options.group_name
    assert stream is not None and group is not None and group_name is not None
    start = next_id(each.stream_id)
    count: i64 = options.count
    propagates: bool = session.limits.durability != 0
    now_ms: i64 = session.state.now_ms
    finder = EntryFinder(stream)
    written: i64 = 0
    while True:
        step: i64 = i64(_HISTORY_STEP) if options.bytes_left == I64_MAX else i64(1)
        if count > 0:
            step = min(step, count - written)
        rows = consumer.pending.rows_from(start, step)
        for stream_id in rows:
            cursor = finder.find(stream_id)
            if cursor is None:
                entries.write(b"*2\r\n")
                write_id(entries, id_milliseconds(stream_id), id_sequence(stream_id))
                entries.write(b"*-1\r\n" if session.reply.protocol == 2 else b"_\r\n")
            else:
                if session.reply.accepts(len(entries)):
                    write_entry(entries, cursor)
                row = group.pending.find(stream_id)
                assert row is not None
                entry = PendingEntry.of_row(row)
                entry.delivery_time_ms = now_ms
                entry.delivery_count = next_delivery_count(session, entry)
                group.assign(stream_id, entry, consumer)
                if propagates:
                    id_text = format_id(stream_id)
                    propagate_claim(
                        session,
                        each.key,
                        group_name,
                        group,
                        consumer.name,
                        id_text,
                        now_ms,
                        entry.delivery_count,
                    )
        written += len(rows)
        if i64(len(rows)) < step or written == count or rows[len(rows) - 1] == ID_MAX:
            return written
        if not has_room(options, entries):
            return written
        start = next_id(rows[len(rows) - 1][:ID_BYTES])


_READ_STREAMS: Final = (KeySpec("RO access", keyword=b"STREAMS", start_from=1, last=-1, limit=2),)
_GROUP_STREAMS: Final = (KeySpec("RO access", keyword=b"STREAMS", start_from=4, last=-1, limit=2),)

COMMANDS: Final = (
    Command(b"xread", xread, -4, "readonly blocking", "stream", _READ_STREAMS),
    Command(
        b"xreadgroup", xreadgroup, -7, "write blocking", "stream", _GROUP_STREAMS, key_finder=xreadgroup_keys
    ),
)
