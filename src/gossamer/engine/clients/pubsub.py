"""Publish and subscribe: the subscribers of each channel and pattern, and the messages they get.

Invariants: a channel or pattern is in a table exactly while it has subscribers; each client's own sets agree with
these tables.
"""

from typing import final

from mypy_extensions import i64

from gossamer.base.crc16 import key_slot
from gossamer.base.glob import match
from gossamer.base.intrinsics import write_span
from gossamer.base.numbers import format_int
from gossamer.engine.client import CLIENT_PUBSUB, Client, LoopState
from gossamer.engine.clients.recent_messages import RecentMessages
from gossamer.engine.clients.shared_output import (
    SharedMessage,
    is_worth_sharing,
)
from gossamer.keyspace.events import (
    NOTIFY_KEYEVENT,
    NOTIFY_KEYSPACE,
    NOTIFY_SUBKEYEVENT,
    NOTIFY_SUBKEYSPACE,
    NOTIFY_SUBKEYSPACE_EVENT,
    NOTIFY_SUBKEYSPACE_ITEM,
)
from gossamer.resp.requests import request_bytes


@final
class PubSub:
    """The subscriptions of one server."""

    def __init__(self, loop_state: LoopState) -> None:
        self.loop_state: LoopState = loop_state
        self.channels: dict[bytes, dict[Client, None]] = {}
        self.patterns: dict[bytes, dict[Client, None]] = {}
        self.shard_channels: dict[bytes, dict[Client, None]] = {}
        self.subscribed_clients: i64 = 0
        self.recent: RecentMessages | None = None  # for a while after this server became a group's primary

    def update_subscribed_flag(self, client: Client) -> None:
        is_subscribed = bool(client.channels or client.patterns or client.shard_channels)
        if is_subscribed != client.is_subscribed():
            self.subscribed_clients += 1 if is_subscribed else -1
            client.set_flag(CLIENT_PUBSUB, is_subscribed)

    def subscribe(self, client: Client, channel: bytes) -> None:
        add_subscriber(self.channels, client.channels, channel, client)
        self.update_subscribed_flag(client)

    def subscribe_pattern(self, client: Client, pattern: bytes) -> None:
        add_subscriber(self.patterns, client.patterns, pattern, client)
        self.update_subscribed_flag(client)

    def subscribe_shard(self, client: Client, channel: bytes) -> None:
        add_subscriber(self.shard_channels, client.shard_channels, channel, client)
        self.update_subscribed_flag(client)

    def unsubscribe(self, client: Client, channel: bytes) -> None:
        remove_subscriber(self.channels, client.channels, channel, client)
        self.update_subscribed_flag(client)

    def unsubscribe_pattern(self, client: Client, pattern: bytes) -> None:
        remove_subscriber(self.patterns, client.patterns, pattern, client)
        self.update_subscribed_flag(client)

    def unsubscribe_shard(self, client: Client, channel: bytes) -> None:
        remove_subscriber(self.shard_channels, client.shard_channels, channel, client)
        self.update_subscribed_flag(client)

    def forget(self, client: Client) -> None:
        """Remove all of a client's subscriptions without notifying it."""
        if not client.is_subscribed():
            return
        for channel in list(client.channels):
            remove_subscriber(self.channels, client.channels, channel, client)
        for pattern in list(client.patterns):
            remove_subscriber(self.patterns, client.patterns, pattern, client)
        for channel in list(client.shard_channels):
            remove_subscriber(self.shard_channels, client.shard_channels, channel, client)
        self.update_subscribed_flag(client)

    def publish(self, channel: bytes, message: bytes) -> i64:
        """Send a message to the subscribers of a channel and of patterns that match it; returns how many got it."""
        receivers: i64 = 0
        if self.recent is not None:
            self.recent.add(channel, message, False)
        subscribers = self.channels.get(channel)
        if subscribers is not None:
            receivers += send_message(self.loop_state, subscribers, [b"message", channel, message])
        if self.patterns:
            for pattern, clients in self.patterns.items():
                if match(pattern, channel, False):
                    receivers += send_message(
                        self.loop_state, clients, [b"pmessage", pattern, channel, message]
                    )
        return receivers

    def publish_shard(self, channel: bytes, message: bytes) -> i64:
        """Send a message to a shard channel's subscribers; returns how many got it."""
        receivers: i64 = 0
        if self.recent is not None:
            self.recent.add(channel, message, True)
        subscribers = self.shard_channels.get(channel)
        if subscribers is not None:
            receivers += send_message(self.loop_state, subscribers, [b"smessage", channel, message])
        return receivers

    def leave_slots(self, slots: frozenset[int]) -> None:
        """Unsubscribe and notify the clients of shard channels whose slots moved to another node."""
        for channel in [channel for channel in self.shard_channels if int(key_slot(channel)) in slots]:
            for client in list(self.shard_channels[channel]):
                self.unsubscribe_shard(client, channel)
                reply = client.push_writer(False)
                reply.push(3)
                reply.bulk(b"sunsubscribe")
                reply.bulk(channel)
                reply.integer(i64(len(client.shard_channels)))
                client.mark_pending()

    def keyspace_event(self, mask: i64, event: bytes, key: bytes, db_index: i64) -> None:
        """Publish a keyspace event on the channels that the mask selects."""
        if not (self.channels or self.patterns) and self.recent is None:
            return
        if mask & NOTIFY_KEYSPACE:
            self.publish(b"".join([b"__keyspace@", format_int(db_index), b"__:", key]), event)
        if mask & NOTIFY_KEYEVENT:
            self.publish(b"".join([b"__keyevent@", format_int(db_index), b"__:", event]), key)

    def subkey_event(self, mask: i64, event: bytes, key: bytes, fields: list[bytes], db_index: i64) -> None:
        """Publish an event with the hash fields that it touched. Names are length-prefixed, as in `4:name`."""
        listed = b",".join([b"%d:" % len(field) + field for field in fields])
        if mask & NOTIFY_SUBKEYSPACE:
            self.publish(b"__subkeyspace@%d__:" % db_index + key, event + b"|" + listed)
        if mask & NOTIFY_SUBKEYEVENT:
            self.publish(b"__subkeyevent@%d__:" % db_index + event, b"%d:" % len(key) + key + b"|" + listed)
        if mask & NOTIFY_SUBKEYSPACE_ITEM and b"\n" not in key:  # a newline separates key and field below
            for field in fields:
                self.publish(b"__subkeyspaceitem@%d__:" % db_index + key + b"\n" + field, event)
        if mask & NOTIFY_SUBKEYSPACE_EVENT:
            self.publish(b"__subkeyspaceevent@%d__:" % db_index + event + b"|" + key, listed)


def add_subscriber(
    table: dict[bytes, dict[Client, None]], own: dict[bytes, None], name: bytes, client: Client
) -> None:
    if name in own:
        return
    own[name] = None
    subscribers = table.get(name)
    if subscribers is None:
        table[name] = {client: None}
    else:
        subscribers[client] = None


def remove_subscriber(
    table: dict[bytes, dict[Client, None]], own: dict[bytes, None], name: bytes, client: Client
) -> None:
    if name not in own:
        return
    del own[name]
    subscribers = table[name]
    del subscribers[client]
    if not subscribers:
        del table[name]


def send_message(loop_state: LoopState, subscribers: dict[Client, None], words: list[bytes]) -> i64:
    """Send a message to subscribers. It is encoded once: RESP2 and RESP3 differ only in the first byte."""
    encoded = request_bytes(words)
    is_shared: bool = is_worth_sharing(len(encoded), len(subscribers))
    loop_state.record_message(len(encoded), len(subscribers), is_shared)
    if is_shared:
        as_array = SharedMessage(encoded)
        as_push = as_array  # until it is needed
        for client in subscribers:
            reply = client.push_writer(True)
            if reply.protocol != 2 and as_push is as_array:
                as_push = SharedMessage(b">" + encoded[1:])
            client.write_shared(reply, as_array if reply.protocol == 2 else as_push)
            client.mark_pending()
        return len(subscribers)
    for client in subscribers:
        reply = client.push_writer(True)
        if reply.accepts(len(encoded)):
            reply.out.write(b"*" if reply.protocol == 2 else b">")
            write_span(reply.out, encoded, 1, len(encoded))
        client.mark_pending()
    return len(subscribers)
