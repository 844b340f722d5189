"""Runs concurrent clients of a test kit cluster in simulated time, and delays the messages between its nodes.

A client is a generator that yields the number of milliseconds to wait.
"""

import heapq
import itertools
from functools import partial

from support.wire import encode, parse_one, take_replies

LOST = parse_one(b"-TRYAGAIN The connection was lost\r\n")
DELAYS_MS = (0, 0, 0, 1, 1, 2, 5, 15)
STEP_MAX_MS = 50  # a packet sent during a step waits for its end, and must arrive within the node timeout
PATIENCE_MS = 60_000


class Scheduler:
    """Delays the cluster bus and the requests between shards. Replication is instant, so a kill loses no write."""

    def __init__(self, cluster, rng):
        self.cluster = cluster
        self.rng = rng
        self.events = []
        self.numbers = itertools.count()
        self.running = 0
        self.has_begun = False
        network = cluster.runtime.network
        network.join = partial(self.join, network.join)

    def now_ms(self):
        return int(self.cluster.clock.now_us()) // 1000

    def at(self, time_ms, call):
        heapq.heappush(self.events, (time_ms, next(self.numbers), call))

    def join(self, join, ours, listener):
        join(ours, listener)
        is_delayed = any(ours.remote[1] == node.bus_port for node in self.cluster.nodes)
        last_ms = {}

        def receive(end, deliver, data):
            nonlocal is_delayed
            is_delayed = is_delayed or b"REPLCONF\r\n$5\r\nSHARD\r\n" in data
            if is_delayed and self.has_begun:
                last_ms[end] = max(last_ms.get(end, 0), self.now_ms() + self.rng.choice(DELAYS_MS))
                self.at(last_ms[end], partial(deliver, data))
            else:
                deliver(data)

        for end in (ours, ours.peer):
            end.on_bytes = partial(receive, end, end.on_bytes)

    def run(self, *clients):
        """Until all have ended."""
        self.has_begun = True
        for client in clients:
            self.running += 1
            self.at(self.now_ms(), partial(self.resume, client))
        while self.running:
            while (wait_ms := self.events[0][0] - self.now_ms()) > 0:
                self.cluster.clock.shift(min(wait_ms, STEP_MAX_MS) / 1000)
            heapq.heappop(self.events)[2]()
            self.cluster.runtime.iterate()

    def resume(self, client):
        wait_ms = next(client, None)
        if wait_ms is None:
            self.running -= 1
        else:
            self.at(self.now_ms() + wait_ms, partial(self.resume, client))

    def until(self, condition, what):
        """Wait, less attentively the longer it takes."""
        began_ms = self.now_ms()
        while not condition():
            waited_ms = self.now_ms() - began_ms
            assert waited_ms < PATIENCE_MS, f"timed out waiting for {what}"
            yield min(1 + waited_ms // 10, 50)

    def call(self, node, argv, protocol=2, before=()):
        """The reply to a command on a new connection, or LOST."""
        if not node.is_running:
            return LOST
        commands = [*[["HELLO", 3]] * (protocol == 3), *before, argv]
        received, replies = bytearray(), []

        def is_answered():
            while sock.inbox:
                received.extend(sock.recv(1 << 20))
            replies.extend(take_replies(received))
            return len(replies) == len(commands) or sock.ended

        with node.connect() as sock:
            sock.sendall(b"".join(map(encode, commands)))
            yield from self.until(is_answered, f"the reply of {node} to {argv}")
        return replies[-1] if len(replies) == len(commands) else LOST
