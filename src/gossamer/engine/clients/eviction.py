"""The memory of clients' buffers: its part of `used_memory`, and `maxmemory-clients`.

Owns both sums. Must not know: sockets; ClientTransport says how much a connection holds. While either limit is set,
code that fills or empties a buffer calls note(); without one, whoever reads the figure calls recount().

Invariants: `held_bytes` is the sum of `Client.held_bytes`, which is 0 for a client that is closed or dropped, so no key
is evicted for it. `total_bytes` is the sum of `Client.accounted_bytes`, which is 0 for those as well, without
`maxmemory-clients`, and for a client that said CLIENT NO-EVICT ON.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.client import Client, LoopState
from gossamer.engine.interfaces import Backends
from gossamer.engine.observation.statistics import Statistics

CLIENT_BYTES: Final = 2200  # a Client, its parser, writer, connection and socket objects, as measured
ENTRY_BYTES: Final = 100  # a watched key, a subscription, a prefix: its object and its place in two tables
SMALL_CLIENT_BYTES: Final = 1 << 17  # up to two reads of input, counted again only when they have run


def client_bytes(client: Client) -> i64:
    """Memory of one client with its buffers, its transaction and its subscriptions.

    A large argument counts as a whole once its length is known, as in the real servers.
    """
    backend = client.transport
    size: i64 = CLIENT_BYTES + backend.input_bytes() + backend.unsent_bytes() + i64(len(client.reply.out))
    size += backend.announced_bytes()
    if client.blocked_argv is not None:
        size += request_bytes(client.blocked_argv)
    entries: i64 = i64(len(client.watches)) + client.subscription_count() + i64(len(client.shard_channels))
    if client.tracking is not None:
        entries += i64(len(client.tracking.prefixes))
    return size + client.queued_bytes + entries * ENTRY_BYTES


def request_bytes(argv: list[bytes]) -> i64:
    """The arguments of a request."""
    size: i64 = 0
    for word in argv:
        size += i64(len(word))
    return size


@final
class ClientMemory:
    """The clients of one engine."""

    def __init__(
        self, clients: dict[i64, Client], loop_state: LoopState, backends: Backends, statistics: Statistics
    ) -> None:
        self.clients: dict[i64, Client] = clients  # of the server, by id
        self.loop_state: LoopState = loop_state
        self.backends: Backends = backends
        self.statistics: Statistics = statistics
        self.limit_bytes: i64 = 0  # 0: none
        self.total_bytes: i64 = 0
        self.held_bytes: i64 = 0
        self.is_counting: bool = False  # a limit depends on the sums

    def configure(self, limit_bytes: i64, has_maxmemory: bool) -> None:
        """Set the limit that follows from maxmemory-clients; 0: none."""
        self.limit_bytes = limit_bytes
        self.is_counting = has_maxmemory or limit_bytes > 0
        self.recount()

    def recount(self) -> None:
        for client in self.clients.values():
            self.update(client)

    def update(self, client: Client) -> None:
        """The client's buffers may have changed."""
        if client.closed or client.is_dropped or client.client_id == 0:
            self.forget(client)
            return
        size: i64 = client_bytes(client)
        # An argument that is only announced takes no memory yet. Evictions would add to a replica's output.
        held: i64 = i64(CLIENT_BYTES) if client.is_replica else size - client.transport.announced_bytes()
        self.held_bytes += held - client.held_bytes
        client.held_bytes = held
        self.account(client, size if self.is_evictable(client) else i64(0))

    def before_eviction(self, client: Client) -> None:
        """A request is about to run. The requests before it may have turned the client's buffers into data."""
        if client.held_bytes > SMALL_CLIENT_BYTES:
            self.update(client)

    def is_evictable(self, client: Client) -> bool:
        return self.limit_bytes > 0 and not (client.no_evict or client.is_replica or client.brings_own_data)

    def account(self, client: Client, size: i64) -> None:
        self.total_bytes += size - client.accounted_bytes
        client.accounted_bytes = size

    def forget(self, client: Client) -> None:
        """The client is gone, or as good as gone."""
        self.account(client, 0)
        self.held_bytes -= client.held_bytes
        client.held_bytes = 0

    def record_growth(self, client: Client, more_bytes: i64) -> None:
        """Inside a command, a client's output is about to grow: drop the largest clients, perhaps this one."""
        if not self.is_evictable(client):
            return
        self.account(client, client_bytes(client) + more_bytes)
        if self.total_bytes > self.limit_bytes:
            for victim in self.choose_victims(None):
                if victim is not self.loop_state.served():
                    victim.mark_pending()

    def evict(self) -> None:
        """Close the largest clients until the others keep to the limit; never the one whose command runs."""
        if self.total_bytes > self.limit_bytes:
            for victim in self.choose_victims(self.loop_state.served()):
                victim.transport.close()

    def choose_victims(self, spared: Client | None) -> list[Client]:
        """Drop the largest clients until the others keep to the limit, and return them."""
        sizes: list[tuple[int, int]] = []
        for client in self.clients.values():
            if client.accounted_bytes > 0 and client is not spared:
                sizes.append((int(client.accounted_bytes), int(client.client_id)))
        sizes.sort(reverse=True)
        victims: list[Client] = []
        for size, client_id in sizes:
            if self.total_bytes <= self.limit_bytes:
                break
            victim = self.clients[client_id]
            self.backends.log.notice(
                f"Evicting client: id={client_id} addr={victim.address.decode('latin-1')} tot-mem={size}"
            )
            self.statistics.evicted_clients += 1
            victim.drop()
            self.forget(victim)
            victims.append(victim)
        return victims
