"""Taps on the cluster bus: each sits in front of a node's bus port and records the traffic, in both directions.

Owns the recording: packets, and when links begin and end. Must not know what packets mean.
"""

from __future__ import annotations

import selectors
import socket
import threading
import time
from collections.abc import Sequence
from typing import Final, NamedTuple

from gossamer.server.cluster.bus import PacketReader

OPENED: Final = 0
TO_NODE: Final = 1  # a packet for the node behind the tap
FROM_NODE: Final = 2
CLOSED: Final = 3


class Event(NamedTuple):
    """Something on a link to node number `node`."""

    at_ms: int  # Unix time
    link: int
    node: int
    kind: int
    packet: bytes


class End:
    """One of the two sockets of a tapped link."""

    def __init__(self, link: int, node: int, own: socket.socket, other: socket.socket, kind: int) -> None:
        self.link = link
        self.node = node
        self.own = own
        self.other = other
        self.kind = kind  # of what comes out of it
        self.reader = PacketReader()


class Taps(threading.Thread):
    """One tap before each of the bus ports, in one thread."""

    def __init__(self, bus_ports: Sequence[int]) -> None:
        super().__init__(daemon=True)
        self.events: list[Event] = []
        self.ports: list[int] = []
        self.links = 0
        self.ends = False
        self.selector = selectors.DefaultSelector()
        for node, bus_port in enumerate(bus_ports):
            listener = socket.create_server(("127.0.0.1", 0))
            self.ports.append(listener.getsockname()[1])
            self.selector.register(listener, selectors.EVENT_READ, (node, bus_port))
        self.start()

    def packets(self) -> list[bytes]:
        return [event.packet for event in list(self.events) if event.packet]

    def record_event(self, link: int, node: int, kind: int, packet: bytes = b"") -> None:
        self.events.append(Event(time.time_ns() // 1_000_000, link, node, kind, packet))

    def run(self) -> None:
        while not self.ends:
            for key, _ in self.selector.select(0.1):
                if isinstance(key.data, End):
                    if key.data.own.fileno() >= 0:  # its other end may just have gone
                        self.pass_on(key.data)
                else:
                    assert isinstance(key.fileobj, socket.socket)
                    self.join_ends(key.fileobj.accept()[0], *key.data)

    def join_ends(self, caller: socket.socket, node: int, bus_port: int) -> None:
        try:
            target = socket.create_connection(("127.0.0.1", bus_port))
        except OSError:
            caller.close()  # the node is down
            return
        self.links += 1
        self.record_event(self.links, node, OPENED)
        for own, other, kind in ((caller, target, TO_NODE), (target, caller, FROM_NODE)):
            self.selector.register(own, selectors.EVENT_READ, End(self.links, node, own, other, kind))

    def pass_on(self, end: End) -> None:
        try:
            data = end.own.recv(65536)
            end.other.sendall(data)
        except OSError:
            data = b""
        for packet in end.reader.feed(data) if data else []:
            self.record_event(end.link, end.node, end.kind, packet)
        if not data:
            self.record_event(end.link, end.node, CLOSED)
            for each in (end.own, end.other):
                self.selector.unregister(each)
                each.close()
