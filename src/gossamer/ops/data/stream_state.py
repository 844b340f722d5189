"""What a stream has besides its entries: counters, groups, consumers and pending entries. For `piece_reader.py`."""

from __future__ import annotations

from typing import Any, Final

from gossamer.datatypes.stream_groups import ENTRIES_READ_UNKNOWN, NO_CONSUMER, PendingEntry
from gossamer.datatypes.stream_ids import parse_id, signed64
from gossamer.datatypes.stream_producers import Producers
from gossamer.datatypes.streams import Stream
from gossamer.ops.common.client import pairs
from gossamer.ops.data.watched_key import Changed, NotInPieces, WatchedKey
from gossamer.rdb.format import VERSION_OLDEST_WRITTEN, VERSION_WITH_LISTPACKS, VERSION_WITH_SET_LISTPACK

PENDING_AT_ONCE: Final = 512  # the reply is about as large as the smallest piece

# The fields of XINFO STREAM FULL. A group's "pending" has all its entries: ID, consumer, delivery time and count.
State = dict[str, Any]


def read_state(key: WatchedKey) -> State:
    state: State = pairs(key.ask("XINFO STREAM", "FULL", "COUNT", 1))
    state["groups"] = groups = [pairs(group) for group in state["groups"]]
    defaults = Producers()
    limits = state.get("idmp-duration", defaults.duration_s), state.get("idmp-maxsize", defaults.max_size)
    if (
        state.get("iids-added")
        or state.get("pids-tracked")
        or limits != (defaults.duration_s, defaults.max_size)
    ):
        raise NotInPieces("no command returns its idempotency IDs")
    if any(group.get("nacked-count") for group in groups):
        raise NotInPieces("no command returns the order of its released entries")
    for group in state["groups"]:
        group["consumers"] = [pairs(consumer) for consumer in group["consumers"]]
        add_pending(key, group)
    return state


def add_pending(key: WatchedKey, group: State) -> None:
    """XPENDING gives idle times. Each page begins with an entry whose delivery time is known, which dates the rest."""
    pending = group["pending"]
    while len(pending) < group["pel-count"]:
        known = pending[-1]
        page = key.ask("XPENDING", group["name"], known[0], "+", PENDING_AT_ONCE)
        if len(page) < 2 or page[0][0] != known[0]:
            raise Changed
        if page[0][2] <= 0:  # servers report no negative idle time, so the time may lie ahead
            raise Changed
        now_ms = known[2] + page[0][2]
        pending += [[text, consumer, now_ms - idle_ms, count] for text, consumer, idle_ms, count in page[1:]]
    if len(pending) != group["pel-count"]:
        raise Changed


def without_contacts(state: State) -> State:
    """A consumer that polls in vain changes only the time at which it was seen."""
    groups = [
        group | {"consumers": [consumer | {"seen-time": 0} for consumer in group["consumers"]]}
        for group in state["groups"]
    ]
    return state | {"groups": groups}


def apply_state(stream: Stream, state: State) -> int:
    """Complete a stream that has its entries. Returns the oldest RDB version that holds all of it."""
    version = VERSION_OLDEST_WRITTEN
    if state["length"] != stream.entry_count:
        raise Changed
    stream.last_id = parse_id(state["last-generated-id"], 0, True)
    if "entries-added" in state:
        version = VERSION_WITH_LISTPACKS
        stream.entries_added = signed64(state["entries-added"])
        stream.max_deleted_id = parse_id(state["max-deleted-entry-id"], 0, True)
        stream.first_id = parse_id(state["recorded-first-entry-id"], 0, True)
    for fields in state["groups"]:
        entries_read = fields.get("entries-read")
        group = stream.add_group(
            fields["name"],
            parse_id(fields["last-delivered-id"], 0, True),
            ENTRIES_READ_UNKNOWN if entries_read is None else entries_read,
        )
        for each in fields["consumers"]:
            group.add_consumer(each["name"], each["seen-time"], each.get("active-time", each["seen-time"]))
            if "active-time" in each:
                version = VERSION_WITH_SET_LISTPACK
        for text, name, time_ms, count in fields["pending"]:
            if name not in group.consumers:
                raise Changed
            group.assign(
                parse_id(text, 0, True), PendingEntry(time_ms, count, NO_CONSUMER), group.consumers[name]
            )
    return version
