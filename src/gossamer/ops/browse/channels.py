"""Subscribes to Pub/Sub channels for one page of `gossamer browse`.

It reconnects after failovers, and forwards a bounded number of messages, each as a `cell` (clipped text; see text.py).
"""

from __future__ import annotations

import time
from collections.abc import Generator
from contextlib import ExitStack, nullcontext
from typing import Final

from gossamer.ops.browse.connections import ClippingConnection
from gossamer.ops.browse.source import DataSource, SourceRouter
from gossamer.ops.browse.text import Document, cell, escape, literal_of
from gossamer.ops.common.client import Connection, Refused, Unreachable, Word, unless_denied
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import DataError, now_ms
from gossamer.ops.data.router import is_transient
from gossamer.resp.reply_reader import ErrorReply

INTERVAL_S: Final = 0.2
MESSAGES_MAX: Final = 50  # in each interval; the others are only counted
MESSAGE_BYTES: Final = 2048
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


def watch(source: DataSource, pattern: bytes) -> Generator[Document]:
    """Yield the state, the new messages and the number of dropped ones, several times a second. Raises Refused."""
    router = SourceRouter(source)
    while True:
        try:
            with ExitStack() as stack:
                connections = []
                for address, request in subscriptions(router, pattern):
                    connection = stack.enter_context(ClippingConnection(address, source.target.access))
                    # Redis has no SSUBSCRIBE before version 7.
                    with unless_denied() if request[0] == "SSUBSCRIBE" else nullcontext():
                        connection.call(*request)
                        connections.append(connection)
                yield from receive(connections)
        except (Unreachable, DataError, Refused) as error:
            if isinstance(error, Refused) and not (is_transient(error.error) or error.code() == "MOVED"):
                raise
            yield {"state": "reconnecting", "reason": str(error), "messages": [], "dropped": 0}
        time.sleep(RETRY_S)
        router.refresh()


def receive(connections: list[Connection]) -> Generator[Document]:
    received_s = dict.fromkeys(connections, pinged_s := time.monotonic())
    messages: list[Document] = []
    dropped = 0
    while True:
        yield {"state": "subscribed", "messages": messages, "dropped": dropped}
        messages, dropped = [], 0
        end_s = time.monotonic() + INTERVAL_S
        while (now_s := time.monotonic()) < end_s:
            ready = [connection for connection in connections if connection.has_bytes(0)]
            if not ready:
                time.sleep(POLL_S)
            for connection in ready:
                reply = connection.receive()
                received_s[connection] = now_s
                if isinstance(reply, ErrorReply) and reply.code() != b"NOPERM":  # PING may be denied
                    raise Refused(connection.address, reply)
                if not isinstance(reply, list):
                    continue
                if reply[0] == b"sunsubscribe":
                    raise connection.lost("the channel's slot has moved")
                if reply[0].endswith(b"message") and len(messages) >= MESSAGES_MAX:
                    dropped += 1
                elif reply[0].endswith(b"message"):
                    channel = escape(reply[-2][:MESSAGE_BYTES])
                    messages.append(
                        {"at_ms": now_ms(), "channel": channel, "cell": cell(reply[-1], MESSAGE_BYTES)}
                    )
        if now_s - pinged_s > PING_S:
            for connection in connections:
                if pinged_s - received_s[connection] > SILENCE_S:
                    raise connection.lost("no answer in time")
                connection.send(["PING"])
            pinged_s = now_s
