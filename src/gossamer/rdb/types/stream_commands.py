"""The commands that rebuild a stream: the form in which an append only file without RDB base holds it.

XCLAIM needs its entry, so a deleted entry that is still pending is added as a placeholder and removed at the
end.
"""

from collections.abc import Iterator
from typing import Final

from mypy_extensions import i64

from gossamer.datatypes.stream_groups import Consumer, ConsumerGroup
from gossamer.datatypes.stream_ids import ID_BYTES, ID_MAX, ID_MIN, format_id, format_number, unsigned64
from gossamer.datatypes.stream_producers import Producers
from gossamer.datatypes.streams import Stream, StreamWalk

_UNTIL_NEXT_ENTRY: Final = b"0-1"  # id of the placeholder, trimmed at once, that creates an empty stream


def commands_of_stream(key: bytes, stream: Stream) -> list[list[bytes]]:
    return list(stream_commands(key, stream))


def stream_commands(key: bytes, stream: Stream) -> Iterator[list[bytes]]:
    """Every command, in order: the entries, the counters, each group with its consumers."""
    deleted = deleted_but_pending(stream)
    waiting = deleted[::-1]
    walk = StreamWalk(stream, ID_MIN, ID_MAX, False)
    more = walk.next()
    while more or waiting:
        if waiting and (not more or waiting[-1] < walk.cursor.stream_id()):
            yield [b"XADD", key, format_id(waiting.pop()), b"x", b"y"]
        else:
            yield [b"XADD", key, format_id(walk.cursor.stream_id()), *walk.cursor.flat()]
            more = walk.next()
    yield from commands_after_entries(key, stream, deleted)


def commands_after_entries(key: bytes, stream: Stream, deleted: list[bytes]) -> list[list[bytes]]:
    commands: list[list[bytes]] = []
    entries = int(stream.entry_count) + len(deleted)
    added = max(unsigned64(stream.entries_added), entries)
    if entries == 0:
        commands.append([b"XADD", key, b"MAXLEN", b"0", _UNTIL_NEXT_ENTRY, b"x", b"y"])
    counters = [b"ENTRIESADDED", format_number(added), b"MAXDELETEDID", format_id(stream.max_deleted_id)]
    commands.append([b"XSETID", key, format_id(stream.last_id), *counters])
    for name, group in stream.groups.items():
        read = b"%d" % group.entries_read
        commands.append([b"XGROUP", b"CREATE", key, name, format_id(group.last_id), b"ENTRIESREAD", read])
        for consumer in group.consumers.values():
            add_consumer(commands, key, name, group, consumer)
        for stream_id in group.released:
            released = group.find_pending(stream_id)
            assert released is not None
            options = [b"RETRYCOUNT", b"%d" % released.delivery_count, b"FORCE"]
            commands.append([b"XNACK", key, name, b"FAIL", b"IDS", b"1", format_id(stream_id), *options])
    if deleted:
        commands += [[b"XDEL", key, format_id(each)] for each in deleted if each <= stream.max_deleted_id]
        commands.append([b"XTRIM", key, b"MAXLEN", b"%d" % stream.entry_count])
    if stream.producers is not None:
        add_producers(commands, key, stream, stream.producers)
    return commands


def deleted_but_pending(stream: Stream) -> list[bytes]:
    """The ids of deleted entries that are still pending.

    An id is included only if XDEL or XTRIM can remove its placeholder without changing the stream's counters.
    """
    first_id = stream.first_entry_id()
    found: set[bytes] = set()
    for group in stream.groups.values():
        for row in group.pending.rows():
            each = row[:ID_BYTES]
            is_removable = each <= stream.max_deleted_id or each < first_id or stream.entry_count == 0
            if is_removable and each <= stream.last_id and not stream.contains(each):
                found.add(each)
    return sorted(found)


def add_producers(commands: list[list[bytes]], key: bytes, stream: Stream, producers: Producers) -> None:
    duration, size = b"%d" % producers.duration_s, b"%d" % producers.max_size
    commands.append([b"XCFGSET", key, b"IDMP-DURATION", duration, b"IDMP-MAXSIZE", size])
    for producer, messages in producers.messages.items():
        for message, stream_id in messages.items():
            if stream.contains(stream_id):
                commands.append([b"XIDMPRECORD", key, producer, message, format_id(stream_id)])


def add_consumer(
    commands: list[list[bytes]], key: bytes, group_name: bytes, group: ConsumerGroup, consumer: Consumer
) -> None:
    """Append the commands that create a consumer and its pending entries."""
    if consumer.pending.count == 0:
        commands.append([b"XGROUP", b"CREATECONSUMER", key, group_name, consumer.name])
        return
    for stream_id in consumer.pending.rows():
        entry = group.find_pending(stream_id[:ID_BYTES])
        assert entry is not None
        delivered: i64 = entry.delivery_count
        commands.append(
            [
                b"XCLAIM",
                key,
                group_name,
                consumer.name,
                b"0",
                format_id(stream_id),
                b"TIME",
                b"%d" % entry.delivery_time_ms,
                b"RETRYCOUNT",
                b"%d" % delivered,
                b"JUSTID",
                b"FORCE",
            ]
        )
