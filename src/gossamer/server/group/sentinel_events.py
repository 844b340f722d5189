"""The Sentinel events that clients act on: a new primary, and a member that fails, returns or joins.

Each member derives them from its heartbeats, and sends them to its own subscribers on both kinds of port. They are
not replicated.

The failure of a primary closes the subscriptions that should learn of it. So for a minute, a switch is also announced
to each new subscription. A client may answer that by subscribing again, so the pause before each repetition to
the same host doubles.
"""

from collections.abc import Iterator
from typing import Final

from gossamer.base.glob import match
from gossamer.config.group import split_address
from gossamer.engine.client import Client
from gossamer.engine.clients.pubsub import send_message
from gossamer.replication.group.elector import View
from gossamer.replication.group.heartbeat import STARTING
from gossamer.replication.quorum.machine import TICK_MS
from gossamer.server.group.node import GroupNode
from gossamer.server.group.sentinel_queries import address_for, others_than, sentinel_address

SWITCH: Final = b"+switch-master"
REPLICA: Final = b"+slave"
REPEAT_TICKS: Final = 60_000 // TICK_MS  # twice Lettuce's longest pause between attempts to reconnect
# It asks for the primary before it subscribes, and answers every event by closing all its connections.
NEEDS_NO_REPETITION: Final = b"ioredis"

Header = tuple[bytes, ...]  # the words of a push before its message
Origin = tuple[bytes, bytes]  # a client's host and library


class SentinelEvents:
    def __init__(self, node: GroupNode) -> None:
        self.node = node
        self.primary = b""  # the last one that was known
        self.is_up: dict[bytes, bool] = {}  # by address, for the other members that have ever been up
        self.switch_ticks = 0  # since the last switch
        self.informed: set[tuple[int, Header]] = set()  # its receivers, by client ID and subscription
        self.repetitions: dict[Origin, tuple[int, int]] = {}  # their number, and the tick of the next one
        node.on_decisions = self.track_primary
        node.environment.add_timer(0, self.tick)

    def tick(self) -> int:
        if self.node.is_closed:
            return -1
        self.publish_changes()
        self.switch_ticks += 1
        if self.switch_ticks == REPEAT_TICKS:
            self.begin_switch(b"")
        return TICK_MS

    def publish_changes(self) -> None:
        self.publish_member_changes()
        self.track_primary()
        if self.node.primary_address() and self.node.former_primary:
            self.publish_switch()

    def track_primary(self) -> None:
        """Record a change of the primary when it happens, since a member may lead for less than a tick."""
        node = self.node
        primary = node.primary_address()
        if primary and primary != self.primary:
            self.publish_member_changes()
            leader = node.elector.leader()  # it knows the former primary if this member has just started
            self.begin_switch(self.primary or (b"" if leader is None else leader.heartbeat.former_primary))
            self.primary = primary

    def subscriptions(self, channel: bytes) -> Iterator[tuple[Client, Header]]:
        engine = self.node.engine
        for pubsub in (engine.pubsub, engine.sentinel_clients.pubsub):
            for client in pubsub.channels.get(channel, ()):
                yield client, (b"message", channel)
            for pattern, clients in pubsub.patterns.items():
                if match(pattern, channel, False):
                    for client in clients:
                        yield client, (b"pmessage", pattern, channel)

    def send(self, client: Client, header: Header, *words: bytes) -> None:
        send_message(self.node.engine.loop_state, {client: None}, [*header, b" ".join(words)])

    def host_and_port(self, client: Client, address: bytes) -> bytes:
        return b"%b %d" % split_address(address_for(self.node, client, address))

    # -- a new primary ------------------------------------------------------------------------------------

    def begin_switch(self, former_primary: bytes) -> None:
        """Start to announce the switch from that address; with an empty one, announce none."""
        self.node.former_primary = former_primary
        self.switch_ticks = 0
        self.informed = set()
        self.repetitions = {}

    def publish_switch(self) -> None:
        """Announce the switch to the subscriptions that lack it."""
        origins: set[Origin] = set()
        for client, header in [*self.subscriptions(SWITCH), *self.subscriptions(REPLICA)]:
            if (client.client_id, header) in self.informed:
                continue
            origin = (split_address(client.address)[0], client.library_name)
            if self.is_due(origin):
                self.send_switch(client, header)
                self.informed.add((client.client_id, header))
                origins.add(origin)
        for origin in origins:
            count, _ = self.repetitions.get(origin, (0, 0))
            self.repetitions[origin] = (count + 1, self.switch_ticks + 2**count // 4)

    def send_switch(self, client: Client, header: Header) -> None:
        """Send `+switch-master`, or the `+slave` events that follow it. node-redis acts only on those."""
        node = self.node
        if header[-1] == SWITCH:
            places = [self.host_and_port(client, each) for each in (node.former_primary, self.primary)]
            self.send(client, header, node.config.settings.group_name, *places)
        else:
            for view in others_than(node, self.primary):
                self.send_server(client, header, view)

    def is_due(self, origin: Origin) -> bool:
        if origin[1].startswith(NEEDS_NO_REPETITION):
            return self.switch_ticks == 0
        _, next_tick = self.repetitions.get(origin, (0, 0))
        return self.switch_ticks >= min(next_tick, REPEAT_TICKS - 1)

    # -- the other members --------------------------------------------------------------------------------

    def publish_member_changes(self) -> None:
        elector = self.node.elector
        before, self.is_up = self.is_up, {}
        for view in others_than(self.node, elector.own_address):
            was_up = before.get(view.address)
            is_up = elector.is_reachable(view) and view.heartbeat.state != STARTING
            if was_up is None and not is_up:
                continue
            self.is_up[view.address] = is_up
            if not self.primary or is_up == was_up:
                continue
            if was_up is None:
                self.publish_server(REPLICA, view)
                self.publish_sentinel(b"+sentinel", view)
            else:
                channel = b"-sdown" if is_up else b"+sdown"
                self.publish_server(channel, view)
                self.publish_sentinel(channel, view)

    def publish_server(self, channel: bytes, view: View) -> None:
        """Publish an event about a member as the primary or a replica."""
        for client, header in self.subscriptions(channel):
            self.send_server(client, header, view)

    def send_server(self, client: Client, header: Header, view: View) -> None:
        if view.address == self.primary:
            self.send(client, header, b"master", self.describe_primary(client))
        else:
            name = address_for(self.node, client, view.address)
            place = self.host_and_port(client, view.address)
            self.send(client, header, b"slave", name, place, b"@", self.describe_primary(client))

    def publish_sentinel(self, channel: bytes, view: View) -> None:
        """Publish an event about a member as a Sentinel."""
        for client, header in self.subscriptions(channel):
            address = sentinel_address(client, view)
            if address:
                place = self.host_and_port(client, address)
                self.send(
                    client, header, b"sentinel", view.last_process, place, b"@", self.describe_primary(client)
                )

    def describe_primary(self, client: Client) -> bytes:
        return self.node.config.settings.group_name + b" " + self.host_and_port(client, self.primary)
