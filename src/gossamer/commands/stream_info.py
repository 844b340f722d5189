"""XINFO: the state of a stream, its groups and their consumers."""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.arguments import integer_argument
from gossamer.commands.session import Session
from gossamer.commands.stream_arguments import existing_stream, no_group
from gossamer.commands.stream_producers import current_producers
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes.stream_groups import (
    ENTRIES_READ_UNKNOWN,
    NEVER_MS,
    Consumer,
    ConsumerGroup,
    PendingEntry,
)
from gossamer.datatypes.stream_ids import ID_BYTES, ID_MAX, ID_MIN, format_id, format_number
from gossamer.datatypes.streams import Stream, difference
from gossamer.resp.errors import wrong_shape

_FULL_COUNT: Final = 10

_HELP: Final = (
    b"XINFO <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"CONSUMERS <key> <groupname>",
    b"    Who reads in the group, and what each has pending.",
    b"GROUPS <key>",
    b"    The groups of the stream, and how far each has read.",
    b"STREAM <key> [FULL [COUNT <count>]",
    b"    The stream's counters and ends; with FULL its entries, groups and consumers.",
    b"HELP",
    b"    This text.",
)


def reply_head(session: Session, stream: Stream, further_fields: i64) -> None:
    """Write the fields with which both forms of XINFO STREAM begin."""
    reply = session.reply
    shows_producers: bool = session.limits.compat.stream_idempotence or stream.producers is not None
    reply.map(further_fields + (13 if shows_producers else 7))
    reply.bulk(b"length")
    reply.integer(stream.entry_count)
    reply.bulk(b"radix-tree-keys")
    reply.integer(len(stream.nodes))
    reply.bulk(b"radix-tree-nodes")
    reply.integer(stream.radix_tree_nodes())
    reply.bulk(b"last-generated-id")
    reply.bulk(format_id(stream.last_id))
    reply.bulk(b"max-deleted-entry-id")
    reply.bulk(format_id(stream.max_deleted_id))
    reply.bulk(b"entries-added")
    reply.integer(stream.entries_added)
    reply.bulk(b"recorded-first-entry-id")
    reply.bulk(format_id(stream.first_id))
    if shows_producers:
        producers = current_producers(session, stream)
        reply.bulk(b"idmp-duration")
        reply.integer(producers.duration_s)
        reply.bulk(b"idmp-maxsize")
        reply.integer(producers.max_size)
        reply.bulk(b"pids-tracked")
        reply.integer(len(producers.messages))
        reply.bulk(b"iids-tracked")
        reply.integer(producers.tracked)
        reply.bulk(b"iids-added")
        reply.integer_text(format_number(producers.added))
        reply.bulk(b"iids-duplicates")
        reply.integer_text(format_number(producers.duplicates))


def reply_edge(session: Session, stream: Stream, backward: bool) -> None:
    """Reply with the first or the last entry, or null if the stream is empty."""
    out = BytesWriter()
    if stream.write_range(out, ID_MIN, ID_MAX, 1, backward, None) == 0:
        session.reply.null()
    else:
        session.reply.raw(out.getvalue())


def xinfo_stream(session: Session, argv: list[bytes]) -> None:
    """XINFO STREAM key [FULL [COUNT count]]"""
    stream = existing_stream(session, argv[2])
    reply = session.reply
    size: i64 = len(argv)
    if size > 3:
        count = parse_full(argv)
        reply_head(session, stream, 2)
        reply_full(session, stream, count)
        return
    reply_head(session, stream, 3)
    reply.bulk(b"groups")
    reply.integer(len(stream.groups))
    reply.bulk(b"first-entry")
    reply_edge(session, stream, False)
    reply.bulk(b"last-entry")
    reply_edge(session, stream, True)


def parse_full(argv: list[bytes]) -> i64:
    """Parse FULL [COUNT count]; returns the limit for each list of entries in the reply (0: no limit)."""
    size: i64 = len(argv)
    if (size != 4 and size != 6) or argv[3].upper() != b"FULL":
        raise CommandError(wrong_shape(argv[1], b"XINFO"))
    if size == 4:
        return _FULL_COUNT
    if argv[4].upper() != b"COUNT":
        raise CommandError(wrong_shape(argv[1], b"XINFO"))
    count = integer_argument(argv[5])
    return i64(_FULL_COUNT) if count < 0 else count


def reply_full(session: Session, stream: Stream, count: i64) -> None:
    reply = session.reply
    reply.bulk(b"entries")
    out = BytesWriter()
    written: i64 = stream.write_range(out, ID_MIN, ID_MAX, count, False, None, session.reply)
    reply.array(written)
    reply.raw(out.getvalue())
    reply.bulk(b"groups")
    reply.array(len(stream.groups))
    for name in sorted(stream.groups):
        group = stream.groups[name]
        reply.map(8 if session.limits.compat.stream_nacks else 7)
        reply.bulk(b"name")
        reply.bulk(name)
        reply_progress(session, stream, group)
        reply.bulk(b"pel-count")
        reply.integer(group.pending.count)
        if session.limits.compat.stream_nacks:
            reply.bulk(b"nacked-count")
            reply.integer(len(group.released))
        reply.bulk(b"pending")
        rows = group.pending.rows_from(ID_MIN, count if count > 0 else group.pending.count)
        reply.array(len(rows))
        for row in rows:
            entry = PendingEntry.of_row(row)
            reply.array(4)
            reply.bulk(format_id(row[:ID_BYTES]))
            reply.bulk(group.owner_name(entry))
            reply.integer(entry.delivery_time_ms)
            reply.integer(entry.delivery_count)
        reply.bulk(b"consumers")
        reply.array(len(group.consumers))
        for consumer_name in sorted(group.consumers):
            reply_full_consumer(session, group, group.consumers[consumer_name], count)


def reply_full_consumer(session: Session, group: ConsumerGroup, consumer: Consumer, count: i64) -> None:
    reply = session.reply
    shows_active_time: bool = session.limits.compat.since_72
    reply.map(5 if shows_active_time else 4)
    reply.bulk(b"name")
    reply.bulk(consumer.name)
    reply.bulk(b"seen-time")
    reply.integer(consumer.seen_time_ms)
    if shows_active_time:
        reply.bulk(b"active-time")
        reply.integer(consumer.active_time_ms)
    reply.bulk(b"pel-count")
    reply.integer(consumer.pending.count)
    reply.bulk(b"pending")
    ids = consumer.pending.rows_from(ID_MIN, count if count > 0 else consumer.pending.count)
    reply.array(len(ids))
    for stream_id in ids:
        entry = group.find_pending(stream_id)
        assert entry is not None
        reply.array(3)
        reply.bulk(format_id(stream_id))
        reply.integer(entry.delivery_time_ms)
        reply.integer(entry.delivery_count)


def reply_progress(session: Session, stream: Stream, group: ConsumerGroup) -> None:
    """Write a group's last-delivered-id, entries-read and lag; an unknown value is null."""
    reply = session.reply
    reply.bulk(b"last-delivered-id")
    reply.bulk(format_id(group.last_id))
    reply.bulk(b"entries-read")
    if group.entries_read == ENTRIES_READ_UNKNOWN:
        reply.null()
    else:
        reply.integer(group.entries_read)
    reply.bulk(b"lag")
    entries_read: i64 = group.entries_read
    if stream.entries_added == 0:
        reply.integer(0)
        return
    all_unread: bool = group.last_id < stream.first_id and stream.max_deleted_id < stream.first_id
    if session.limits.compat.lag_of_trimmed_stream and (all_unread or stream.entry_count == 0):
        reply.integer(stream.entry_count)
        return
    if entries_read == ENTRIES_READ_UNKNOWN or stream.may_have_gap_from(group.last_id):
        entries_read = stream.estimate_entries_read(group.last_id)
        if entries_read == ENTRIES_READ_UNKNOWN:
            reply.null()
            return
    reply.integer(difference(stream.entries_added, entries_read))


def xinfo_groups(session: Session, argv: list[bytes]) -> None:
    """XINFO GROUPS key"""
    stream = existing_stream(session, argv[2])
    reply = session.reply
    reply.array(len(stream.groups))
    for name in sorted(stream.groups):
        group = stream.groups[name]
        reply.map(6)
        reply.bulk(b"name")
        reply.bulk(name)
        reply.bulk(b"consumers")
        reply.integer(len(group.consumers))
        reply.bulk(b"pending")
        reply.integer(group.pending.count)
        reply_progress(session, stream, group)


def xinfo_consumers(session: Session, argv: list[bytes]) -> None:
    """XINFO CONSUMERS key group"""
    stream = existing_stream(session, argv[2])
    group = stream.groups.get(argv[3])
    if group is None:
        raise no_group(argv[2], argv[3])
    reply = session.reply
    now_ms: i64 = session.state.now_ms
    shows_active_time: bool = session.limits.compat.since_72
    reply.array(len(group.consumers))
    for name in sorted(group.consumers):
        consumer = group.consumers[name]
        reply.map(4 if shows_active_time else 3)
        reply.bulk(b"name")
        reply.bulk(name)
        reply.bulk(b"pending")
        reply.integer(consumer.pending.count)
        reply.bulk(b"idle")
        reply.integer(max(now_ms - consumer.seen_time_ms, 0))
        if shows_active_time:
            reply.bulk(b"inactive")
            active_ms: i64 = consumer.active_time_ms
            reply.integer(i64(NEVER_MS) if active_ms == NEVER_MS else max(now_ms - active_ms, 0))


def xinfo_help(session: Session, argv: list[bytes]) -> None:
    """XINFO HELP"""
    session.reply.simple_array(_HELP)


_READ: Final = (KeySpec("RO access", index=2),)
_RANDOM: Final = (b"nondeterministic_output",)

COMMANDS: Final = (
    Command(
        b"xinfo",
        None,
        -2,
        "",
        "",
        subcommands=(
            Command(b"consumers", xinfo_consumers, 4, "readonly", "stream", _READ, _RANDOM),
            Command(b"groups", xinfo_groups, 3, "readonly", "stream", _READ),
            Command(b"help", xinfo_help, 2, "loading stale", "stream"),
            Command(b"stream", xinfo_stream, -3, "readonly", "stream", _READ),
        ),
    ),
)
