"""Watches and holds the messages between the shards of a test kit cluster, so that a test can act between rounds."""

from collections import deque
from functools import partial

from gossamer.modules.shards.encoding import decode
from support.wire import encode, take_replies


class Links:
    """Create it before the cluster starts."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.exchanges = []  # the receiving node's position, the request and the answer, both encoded
        self.held = None
        # Takes the node's position and a request, and returns a raw reply to use instead of the node's, or None.
        self.replace = lambda node, request: None
        network = cluster.runtime.network
        network.join = partial(self.join, network.join)

    def join(self, join, ours, listener):
        join(ours, listener)
        sent, received, requests = bytearray(), bytearray(), deque()
        to_shard, to_coordinator = ours.peer.on_bytes, ours.on_bytes

        def on_request(data):
            if sent or b"REPLCONF\r\n$5\r\nSHARD\r\n" in data:
                sent.extend(data)
                requests.extend(each.plain()[-1] for each in take_replies(sent))
            to_shard(data)

        def on_answer(data):
            if not (requests and data):
                to_coordinator(data)
                return
            received.extend(data)
            node = [each.port for each in self.cluster.nodes].index(ours.remote[1])
            for reply in take_replies(received):
                request = requests.popleft()
                self.exchanges.append((node, request, reply.value))
                deliver = partial(to_coordinator, self.replace(node, request) or reply.raw)
                if self.held is None:
                    deliver()
                else:
                    self.held.append(deliver)

        ours.peer.on_bytes, ours.on_bytes = on_request, on_answer

    def rounds(self):
        """The exchanges that read documents."""
        return [each for each in self.exchanges if reads_documents(each[1])]

    def call(self, node, argv, between=lambda: None):
        """The reply to a command. `between` is called after the shards have answered, in every round."""
        self.exchanges, self.held = [], []
        received = bytearray()
        with node.connect() as sock:
            sock.sendall(encode(argv))
            for _ in range(200):
                while sock.inbox:
                    received.extend(sock.recv(1 << 24))
                if (replies := take_replies(received)) and not self.held:
                    self.held = None
                    return replies[0].plain()
                received[:0] = b"".join(each.raw for each in replies)
                if self.held and self.rounds():
                    between()
                held, self.held = self.held, []
                for deliver in held:
                    deliver()
                self.cluster.clock.shift(0.05)
        raise AssertionError(f"no reply to {argv} in 200 rounds")


def reads_documents(data):
    """Whether an encoded request does, in the present form or in that of release 0.4."""
    request = decode(data)
    return "database" in request if isinstance(request, dict) else request[0] == b"read"


def bulk(data):
    return b"$%d\r\n%b\r\n" % (len(data), data)
