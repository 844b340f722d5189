"""Subscribes to Pub/Sub channels for one page of `gossamer browse`.

A subscription is a job: it reconnects after failovers, and keeps the newest messages for the page, which polls. So no
tab holds one of the few connections that a browser opens to a site.
"""

from __future__ import annotations

from collections import deque
from contextlib import ExitStack, nullcontext
from typing import Final, NamedTuple

from gossamer.ops.browse.connections import ClippingConnection
from gossamer.ops.browse.jobs import Job
from gossamer.ops.browse.source import DataSource, SourceRouter
from gossamer.ops.browse.text import BrowseError, Document, cell, clipped, escape, literal_of, size_of
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable, Word, unless_denied
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import DataError, now_ms
from gossamer.ops.data.router import is_transient
from gossamer.resp.reply_reader import ErrorReply

MESSAGES_MAX: Final = 500  # as many as the page shows; older ones are only counted
MESSAGE_BYTES: Final = 2048
LARGE_MESSAGES_BYTES: Final = 4 << 20  # for the newest messages that are longer than MESSAGE_BYTES
ABANDONED_S: Final = 30.0  # a subscription ends if no page has polled it for this long
PING_S: Final = 2.0
SILENCE_S: Final = 10.0
RETRY_S: Final = 0.5
POLL_S: Final = 0.02


def subscriptions(router: SourceRouter, pattern: bytes) -> list[tuple[Address, list[Word]]]:
    """The subscribe commands for a pattern, each with the node to send it to.

    Any node delivers ordinary messages, but keyspace notifications stay on their node.
    """
    channel = literal_of(pattern)
    request: list[Word] = ["PSUBSCRIBE", pattern] if channel is None else ["SUBSCRIBE", channel]
    addresses = router.addresses if pattern.startswith(b"__key") else router.addresses[:1]
    found = [(address, request) for address in addresses]
    if channel is not None and router.is_cluster():
        found.append((router.owner_of(channel), ["SSUBSCRIBE", channel]))
    return found


class Message(NamedTuple):
    number: int  # from 1
    at_ms: int
    channel: bytes
    head: bytes


class Subscription(Job):
    pauses_unwatched = False  # the server would buffer the messages, and then close the connection

    def __init__(self, source: DataSource, pattern: bytes) -> None:
        super().__init__()
        self.source = source
        self.pattern = pattern
        self.link_state = "connecting"  # or "subscribed" or "reconnecting"
        self.interruption: Document | None = None  # the latest
        self.lock = runtime.new_lock()
        self.received = 0
        self.messages: deque[Message] = deque(maxlen=MESSAGES_MAX)
        self.large: dict[int, bytes] = {}  # by number
        self.large_bytes = 0

    def work(self) -> None:
        router = SourceRouter(self.source)
        while True:
            try:
                with ExitStack() as stack:
                    self.receive(self.subscribe(router, stack))
            except (Unreachable, DataError, Refused) as error:
                if isinstance(error, Refused) and not (is_transient(error.error) or error.code() == "MOVED"):
                    raise
                self.link_state, self.interruption = "reconnecting", {"at_ms": now_ms(), "reason": str(error)}
            self.pause(RETRY_S)
            router.refresh()

    def pause(self, seconds: float = 0.0) -> None:
        if runtime.monotonic() - self.polled_s > ABANDONED_S:
            self.stopped.set()
        super().pause(seconds)

    def subscribe(self, router: SourceRouter, stack: ExitStack) -> list[Connection]:
        connections: list[Connection] = []
        for address, request in subscriptions(router, self.pattern):
            connection = stack.enter_context(ClippingConnection(address, self.source.target.access))
            # Redis has no SSUBSCRIBE before version 7.
            with unless_denied() if request[0] == "SSUBSCRIBE" else nullcontext():
                connection.call(*request)
                connections.append(connection)
        self.link_state = "subscribed"
        return connections

    def receive(self, connections: list[Connection]) -> None:
        received_s = dict.fromkeys(connections, pinged_s := runtime.monotonic())
        while True:
            ready = [connection for connection in connections if connection.has_bytes(0)]
            self.pause(0 if ready else POLL_S)
            now_s = runtime.monotonic()
            for connection in ready:
                reply = connection.receive()
                received_s[connection] = now_s
                if isinstance(reply, ErrorReply) and reply.code() != b"NOPERM":  # PING may be denied
                    raise Refused(connection.address, reply)
                if not isinstance(reply, list):
                    continue
                if reply[0] == b"sunsubscribe":
                    raise connection.lost("the channel's slot has moved")
                if reply[0].endswith(b"message"):
                    self.add(reply[-2], reply[-1])
            if now_s - pinged_s > PING_S:
                for connection in connections:
                    if pinged_s - received_s[connection] > SILENCE_S:
                        raise connection.lost("no answer in time", ErrorCause.TIMED_OUT)
                    connection.send(["PING"])
                pinged_s = now_s

    def add(self, channel: bytes, data: bytes) -> None:
        with self.lock:
            self.received += 1
            if len(data) > MESSAGE_BYTES:
                self.large[self.received] = data
                self.large_bytes += len(data)
                while self.large_bytes > LARGE_MESSAGES_BYTES:
                    self.large_bytes -= len(self.large.pop(next(iter(self.large))))
                data = clipped(data[:MESSAGE_BYTES], size_of(data))
            self.messages.append(Message(self.received, now_ms(), channel[:MESSAGE_BYTES], data))

    def update(self, after: int) -> Document:
        """The state, and the kept messages whose number is above `after`."""
        with self.lock:
            received, messages = self.received, [each for each in self.messages if each.number > after]
        return {
            **self.status(),
            "link": self.link_state,
            "interruption": self.interruption,
            "received": received,
            "messages": [
                {
                    "number": number,
                    "at_ms": at_ms,
                    "channel": escape(channel),
                    "cell": cell(head, MESSAGE_BYTES),
                }
                for number, at_ms, channel, head in messages
            ],
        }

    def large_message(self, number: int) -> bytes:
        """A message that `update` has truncated, up to the limit of `ClippingConnection`."""
        if (data := self.large.get(number)) is None:
            raise BrowseError("The rest of this message is no longer kept.")
        return data
