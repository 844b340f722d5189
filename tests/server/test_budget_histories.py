"""Seeded histories give every client the same bytes, and leave the same data, with the smallest budgets and with none.

Each request is sent in an iteration of its own, without waiting for deferred work. Only a request that the server has
not read yet, or a producer that waits, delays the next, because the order of the requests would change otherwise.
"""

import random
import socket
from collections import Counter

import pytest

from gossamer.engine.waits.reasons import BACKLOG, ORDER
from support.cases import seeds
from support.in_process.stepped import SteppedServer, allow_only_steps

CLIENTS = 24
STEPS = 150
ROLES = (
    ["SUBSCRIBE c"],
    ["HELLO 3", "PSUBSCRIBE c* __key*"],
    ["HELLO 3", "CLIENT TRACKING on BCAST"],
    ["HELLO 3", "CLIENT TRACKING on"],
    [],
    [],
)
REQUESTS = (
    "BLPOP jobs 0",
    "BLPOP jobs 1",
    "XREAD BLOCK 0 STREAMS s $",
    "INCR n",
    "GET n",
    "LPOP jobs",
    "QUIT",
)
USER = "ACL SETUSER app on nopass ~* &* +@all"
CHANGES = (
    "CLIENT KILL TYPE normal",
    "CLIENT KILL TYPE pubsub",
    "CLIENT KILL USER app",
    "ACL DELUSER app",
    "ACL SETUSER app resetchannels",
    "ACL SETUSER app -@write",
    USER,
    USER,
    "CONFIG SET maxmemory-clients 1mb",
    "CONFIG SET maxmemory 2mb maxmemory-policy allkeys-lru",
    "CONFIG SET maxmemory 0 maxmemory-clients 0",
    "CONFIG SET notify-keyspace-events KA",
)


class History:
    def __init__(self, stepped, seed, reached):
        self.stepped, self.random, self.reached = stepped, random.Random(seed), reached
        self.received = {stepped.admin: b""}
        self.peers = []
        self.silent_primary = stepped.enter_context(socket.create_server(("127.0.0.1", 0)))
        stepped.server.config.set([(b"client-output-buffer-limit", b"pubsub 32kb 0 0")])

    def iterate(self):
        self.stepped.loop.iterate()
        for peer in self.received:
            self.received[peer] += peer.read()

    def settle(self):
        while self.stepped.is_busy():
            self.iterate()

    def finish_requests(self):
        while self.stepped.engine.waits.woken or self.stepped.engine.waits.waiting_for(BACKLOG):
            self.iterate()

    def send(self, peer, request):
        while peer.client.wait is not None and peer.client.wait.stops_reading():
            self.iterate()
        if peer.client.wait is not None or peer is not self.stepped.admin:
            self.finish_requests()  # they may serve or close this client
        if peer.client.wait is not None or peer.client.close_after_reply or peer.client.closed:
            return
        owed = [each for each in self.peers if each.connection.owed_bytes]
        peer.send(request)
        self.iterate()
        self.reached["closed with owed output"] += any(each.client.closed for each in owed)
        self.reached["behind held requests"] += peer.client.waits_for(ORDER)
        self.reached["producer waited"] += peer.client.waits_for(BACKLOG)
        while self.stepped.engine.waits.waiting_for(BACKLOG):
            self.iterate()

    def administer(self, request):
        self.send(self.stepped.admin, request)

    def reconnect(self):
        self.finish_requests()
        self.peers = [
            each for each in self.peers if not (each.client.closed or each.client.close_after_reply)
        ]
        while len(self.peers) < CLIENTS:
            peer = self.stepped.connect()
            self.peers.append(peer)
            self.received[peer] = b""
            for request in [self.random.choice(["AUTH app any", "PING"]), *self.random.choice(ROLES)]:
                self.send(peer, request)

    def requests(self):
        for peer in self.random.sample(self.peers, self.random.randrange(CLIENTS)):
            self.send(peer, self.random.choices(REQUESTS, (8, 4, 4, 8, 4, 4, 1))[0])

    def produce(self):
        number = self.random.randrange(1 << 30)
        text = str(number).ljust(self.random.choice([10, 10, 200, 5000, 5000, 15_000, 15_000, 40_000]), "x")
        self.last_id += 1
        requests = [
            f"PUBLISH c {text}",
            f"EVAL return(redis.call('publish','c',ARGV[1])) 0 {text}",
            "RPUSH jobs " + " ".join(str(number + each) for each in range(6)),
            f"XADD s MAXLEN 2 {self.last_id}-0 f {text[:200]}",
            "INCR n",
        ]
        self.administer(self.random.choice(requests))

    def change(self):
        self.administer(self.random.choice(CHANGES))

    def pause(self):
        self.administer("CLIENT PAUSE 1000000 WRITE")
        self.requests()
        self.administer("CLIENT UNPAUSE")

    def change_role(self):
        self.administer(f"REPLICAOF 127.0.0.1 {self.silent_primary.getsockname()[1]}")
        self.requests()
        self.administer("REPLICAOF NO ONE")

    def time_out(self):
        self.finish_requests()
        self.stepped.clock.current_us += 1_500_000
        self.iterate()
        while self.stepped.engine.waits.has_timed_out():
            self.iterate()

    def play(self):
        self.last_id = 0
        self.administer(USER)
        self.reconnect()
        steps = (
            self.produce,
            self.change,
            self.requests,
            self.reconnect,
            self.pause,
            self.change_role,
            self.time_out,
        )
        for step in self.random.choices(steps, (14, 5, 3, 3, 3, 1, 1), k=STEPS):
            step()
        self.administer("DEBUG DIGEST")
        self.settle()
        assert self.stepped.engine.client_memory.shared.held_bytes == 0
        return [(data, peer.has_ended) for peer, data in self.received.items()]


def outcome(directory, seed, reached=None):
    """With `reached`, the budgets are the smallest, and it counts the situations that they cause."""
    with SteppedServer(directory, tick_us=0) as stepped:
        if reached is None:
            stepped.loop.budgets.lift()
            stepped.engine.loop_state.backlog.limit_bytes = 1 << 50
        else:
            allow_only_steps(stepped.loop)
            stepped.engine.loop_state.backlog.limit_bytes = (1, 20_000, 1 << 24)[seed % 3]
        return History(stepped, seed, Counter() if reached is None else reached).play()


@pytest.mark.long
def test_budgets_change_nothing_but_time(tmp_path):
    reached = Counter()
    for seed in seeds(12, 100):
        assert outcome(tmp_path, seed, reached) == outcome(tmp_path, seed), f"seed {seed}"
    assert len(reached) == 3 and min(reached.values()) >= 10, reached
