"""Stand-ins for four client libraries that the tests cannot install.

The requests were recorded from Lettuce 6.3.2, StackExchange.Redis 3.1.31, go-redis 9.22.0 and rueidis 1.0.76. Each
stand-in checks what its library needs from the replies. Those that subscribe learn of a new primary only by an event.
"""

from contextlib import ExitStack, suppress

from support.wire import WireClient, parse_info

PASSWORD = "secret"
HELLO = f"HELLO 3 AUTH default {PASSWORD}"


class Connection(WireClient):
    def __init__(self, port):
        super().__init__(port)
        self.pushes = []

    def ask(self, *requests):
        """Send lines of words as one pipeline, and return the replies. Pushes are kept."""
        for request in requests:
            self.send(*request.split())
        replies = []
        for request in requests:
            if "SUBSCRIBE" in request.upper():
                continue  # its replies are pushes
            while (reply := self.read()).is_push:
                self.pushes.append(reply.plain())
            assert reply.is_error == request.startswith("CLUSTER"), (request, reply)
            replies.append(reply.plain())
        return replies

    def take_pushes(self):
        self.ask("PING")
        pushes, self.pushes = self.pushes, []
        return pushes

    def take_messages(self):
        """Each as its channel and its words."""
        return [(push[-2], push[-1].split()) for push in self.take_pushes() if push[0].endswith(b"message")]


def fields(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))


class Library(ExitStack):
    """A client in Sentinel mode. `primary` is the port to which it would write."""

    handshake = ()
    subscription = ()

    def __init__(self, sentinels):
        super().__init__()
        self.sentinels = sentinels
        self.primary = None
        self.subscriber = None

    def connect(self, port):
        connection = self.enter_context(Connection(port))
        connection.ask(*self.handshake)
        return connection

    def connect_sentinel(self, port):
        return self.connect(port)

    def first_sentinel(self):
        for port in self.sentinels:
            with suppress(ConnectionError):
                return self.connect_sentinel(port)
        raise AssertionError("no Sentinel answers")

    def query(self, sentinel):
        others, address = sentinel.ask(
            "SENTINEL SENTINELS mymaster", "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"
        )
        assert {int(fields(each)[b"port"]) for each in others} < set(self.sentinels)
        return address and int(address[1])

    def find_primary(self):
        with self.first_sentinel() as sentinel:
            self.primary = self.query(sentinel)

    def subscribe(self):
        self.subscriber = self.first_sentinel()
        self.subscriber.ask(*self.subscription, "PING")

    def poll(self):
        """Handle the events that have arrived, renew a closed subscription, and return `primary`."""
        try:
            if self.subscriber is None:
                self.subscribe()
            for channel, words in self.subscriber.take_messages():
                if channel == b"+switch-master" and words[0] == b"mymaster":
                    self.switch(int(words[4]))
        except ConnectionError:
            self.subscriber = None
        return self.primary

    def switch(self, port):
        """Most libraries ignore the address in the event."""
        self.find_primary()


class Lettuce(Library):
    """Without MasterReplica, it subscribes to nothing, and asks for the primary whenever it reconnects."""

    handshake = (HELLO, "CLIENT SETINFO lib-name Lettuce")

    def query(self, sentinel):
        (address,) = sentinel.ask("SENTINEL get-master-addr-by-name mymaster")
        return address and int(address[1])

    def poll(self):
        self.find_primary()
        return self.primary


class LettuceMasterReplica(Library):
    """Only an event makes it ask again."""

    handshake = Lettuce.handshake
    subscription = ("PSUBSCRIBE *",)

    def query(self, sentinel):
        primary, replicas = sentinel.ask("SENTINEL master mymaster", "SENTINEL REPLICAS mymaster")
        ports = [int(fields(each)[b"port"]) for each in (primary, *replicas)]
        assert len(set(ports)) == 3
        self.connect(ports[0]).ask("CLIENT SETNAME lettuce#MasterReplicaTopologyRefresh", "PING NODES")
        return ports[0]


class StackExchange(Library):
    handshake = (
        f"AUTH {PASSWORD}",
        "HELLO 3",
        "CLIENT SETNAME host(SE.Redis-v3.1.31)",
        "CLIENT SETINFO lib-name SE.Redis",
        "CLIENT SETINFO lib-ver 3.1.31",
        "CLIENT ID",
        "CONFIG GET replica-read-only",
        "CONFIG GET databases",
        "SENTINEL MASTERS",
        "INFO replication",
        "INFO server",
        "CLUSTER NODES",
        "ECHO tracer",
    )
    subscription = ("SUBSCRIBE +switch-master", "SUBSCRIBE +sentinel")

    def connect_sentinel(self, port):
        sentinel = self.enter_context(Connection(port))
        *_, info = sentinel.ask(*self.handshake[:2], "SENTINEL MASTERS", "INFO replication", "INFO server")
        assert parse_info(info)["redis_mode"] == "sentinel"
        return sentinel

    def query(self, sentinel):
        port = super().query(sentinel)
        assert len(sentinel.ask("SENTINEL REPLICAS mymaster")[0]) == 2
        assert self.connect(port).ask("ROLE")[0][0] == b"master"
        return port


class GoRedis(Library):
    handshake = (
        HELLO.lower(),
        "client setinfo LIB-NAME go-redis(,go1.26.3)",
        "client setinfo LIB-VER 9.22.0",
    )
    subscription = ("subscribe +switch-master +replica-reconf-done",)

    def switch(self, port):
        self.primary = port


class Rueidis(Library):
    """It turns tracking on for every connection, also to a Sentinel."""

    handshake = (
        HELLO,
        "CLIENT TRACKING ON OPTIN",
        "CLIENT SETINFO LIB-NAME rueidis",
        "CLIENT SETINFO LIB-VER 1.0.76",
    )
    channels = "+sentinel +slave -sdown +sdown +switch-master +reboot"
    subscription = (f"UNSUBSCRIBE {channels}", "PING", f"SUBSCRIBE {channels}")

    def switch(self, port):
        assert self.connect(port).ask("ROLE")[0][0] == b"master"
        self.primary = port


class RueidisCache:
    """Its client-side cache of one connection."""

    def __init__(self, connection):
        self.connection = connection
        self.lengths = {}

    def length(self, key):
        for kind, keys in self.connection.take_pushes():
            assert kind == b"invalidate"
            for stale in list(self.lengths) if keys is None else map(bytes.decode, keys):
                self.lengths.pop(stale, None)
        if key not in self.lengths:
            replies = self.connection.ask("CLIENT CACHING YES", "MULTI", f"PTTL {key}", f"LLEN {key}", "EXEC")
            self.lengths[key] = replies[-1][1]
        return self.lengths[key]
