"""Moves subscriptions and CLIENT TRACKING to the next primary in a handover.

The former primary suspends them, and they travel with the session. The next primary resumes them, and first sends a
subscriber what it has published meanwhile. A tracking client's whole cache is invalidated. A running server that
founds a group hands over to itself, from term 0.

Invariants: a suspended client gets no push, and none of its requests runs. A subscriber that stays connected has
received every message once, in order.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.access.managing import may_keep_subscriptions
from gossamer.engine.client import CLIENT_SUSPENDED, Client
from gossamer.engine.clients.pubsub import send_message
from gossamer.engine.clients.recent_messages import RecentMessages
from gossamer.engine.dispatch.forwarding import stays_local
from gossamer.engine.engine import Engine
from gossamer.server.group.push_state import PushState, push_state_in, push_state_of

QUIET_US: Final = 100_000  # a subscriber that must reconnect is closed after this long without a request,
CLOSING_MAX_US: Final = 1_000_000  # and at the latest after this long


@final
class Suspensions:
    def __init__(self, engine: Engine) -> None:
        self.engine: Engine = engine
        self.clients: dict[Client, PushState] = {}
        self.is_serving: bool = False
        self.term: i64 = 0  # the last one in which this member has served
        self.arrivals_until_us: i64 = 0  # by then, other members have closed the clients that they still had
        self.redirecting: list[Client] = []  # tracking clients whose REDIRECT target has not arrived yet
        self.closing: dict[Client, int] = {}  # subscribers that may have missed a message, with a deadline

    def deadline_us(self) -> i64:
        return self.engine.loop_state.now_us + self.engine.config.settings.quorum_timeout * 1_000_000

    # -- on the former primary ----------------------------------------------------------------------------

    def stop_serving(self, is_handover: bool) -> None:
        """In a handover, suspend every subscriber and tracking client that belongs on the primary."""
        engine = self.engine
        self.is_serving = False
        self.end_arrivals()
        for client in self.closing:
            client.close_soon()
        self.closing = {}
        if not is_handover:
            return
        engine.tracking.send_flush()  # before the successor can change a key
        for client in engine.clients.values():
            if is_suspendable(client):
                self.suspend(client)

    def suspend(self, client: Client) -> None:
        engine = self.engine
        state = push_state_of(client, self.term)
        if state.encoded_bytes() > engine.limits.client_query_buffer_limit_bytes // 2:
            return  # the session might not fit into a frame
        target = None if state.tracking is None else engine.clients.get(state.tracking.redirect)
        if target is not None:
            if stays_local(target):
                return
            target.knows_its_id = True  # so it moves even without a request
        engine.pubsub.forget(client)
        engine.tracking.disable(client)
        self.add(client, state)

    def add(self, client: Client, state: PushState) -> None:
        state.until_us = self.deadline_us()
        self.clients[client] = state
        client.set_flag(CLIENT_SUSPENDED, True)
        if not client.is_forwarded:
            self.engine.forwarding.idle.append(client)

    def remove(self, client: Client) -> PushState:
        client.set_flag(CLIENT_SUSPENDED, False)
        return self.clients.pop(client)

    # -- in transit ---------------------------------------------------------------------------------------

    def take_fields(self, client: Client) -> list[bytes]:
        """The additional fields for the session of a client that leaves this member."""
        return self.remove(client).fields() if client in self.clients else []

    def restore(self, client: Client, fields: dict[bytes, bytes], may_stay: bool) -> None:
        """Take over what a session carries. Raises ProtocolError."""
        state = push_state_in(fields)
        if state is None:
            return
        if self.is_serving and may_stay:
            self.resume(client, state)
        else:
            self.add(client, state)

    def close_suspended(self) -> None:
        for client in self.clients:
            client.close_soon()
        self.clients = {}

    # -- on the next primary ------------------------------------------------------------------------------

    def start_serving(self, term: i64) -> None:
        """Begin to keep messages, and resume this member's own clients. Call this before any request runs."""
        self.is_serving = True
        if term != self.term:
            self.term = term
            self.engine.pubsub.recent = RecentMessages()
            self.arrivals_until_us = self.deadline_us()
        for client in list(self.clients):
            if not client.is_forwarded and not client.closed:
                self.resume(client, self.remove(client))

    def resume(self, client: Client, state: PushState) -> None:
        pubsub = self.engine.pubsub
        for channel in state.channels:
            pubsub.subscribe(client, channel)
        for pattern in state.patterns:
            pubsub.subscribe_pattern(client, pattern)
        for channel in state.shard_channels:
            pubsub.subscribe_shard(client, channel)
        if not may_keep_subscriptions(client):
            pubsub.forget(client)
            client.close_soon()
            return
        if client.is_subscribed() and not self.send_missed(client, state):
            self.closing[client] = self.engine.loop_state.now_us + CLOSING_MAX_US
        tracking = state.tracking
        if tracking is not None:
            self.engine.tracking.enable(client, tracking)
            if tracking.redirect != 0:
                tracking.awaits_target = True
                self.redirecting.append(client)
            elif tracking.broadcasting:
                self.engine.tracking.invalidate_all(client)  # other connections may have filled its cache

    def send_missed(self, client: Client, state: PushState) -> bool:
        """Send a subscriber the messages since its suspension; False if they are not all known.

        A term has at most one primary, so only consecutive terms prove that no other one has published.
        """
        recent = self.engine.pubsub.recent
        if recent is None or state.term + 1 != self.term:
            return False
        missed = recent.for_subscriptions(state.channels, state.patterns, state.shard_channels)
        if missed is None:
            return False
        for words in missed:
            send_message(self.engine.loop_state, {client: None}, words)
        return True

    def connect_redirects(self, is_overdue: bool) -> None:
        """Once a REDIRECT target has arrived, replace the invalidations that it has missed by one of everything."""
        waiting = self.redirecting
        self.redirecting = []
        for client in waiting:
            tracking = client.tracking
            if tracking is None:
                continue
            target = self.engine.clients.get(tracking.redirect)
            is_here: bool = target is not None and not (
                target.is_relayed() or target.flags & CLIENT_SUSPENDED
            )
            if is_here or tracking.redirect == 0 or tracking.is_broken:
                tracking.awaits_target = False
                self.engine.tracking.invalidate_all(client)
            elif is_overdue:
                client.close_soon()
                if target is not None:
                    target.transport.close()
            else:
                self.redirecting.append(client)

    def end_arrivals(self) -> None:
        self.engine.pubsub.recent = None
        self.connect_redirects(True)

    def tick(self) -> None:
        now_us: i64 = self.engine.loop_state.now_us
        if now_us >= self.arrivals_until_us:
            self.end_arrivals()
        for client, state in list(self.clients.items()):
            if client.closed or now_us >= state.until_us:
                self.remove(client)
                client.transport.close()
        for client, until_us in list(self.closing.items()):
            is_quiet: bool = client.wait is None and now_us - client.last_interaction_us >= QUIET_US
            if is_quiet or now_us >= until_us:
                del self.closing[client]
                self.engine.waits.end(client)  # a blocked command must not pop for a connection that closes
                client.close_soon()


def is_suspendable(client: Client) -> bool:
    if client.monitor or client.close_after_reply or (stays_local(client) and not client.is_forwarded):
        return False
    return client.is_subscribed() or client.tracking is not None
