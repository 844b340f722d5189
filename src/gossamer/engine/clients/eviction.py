"""Memory used by client buffers: its share of `used_memory`, and `maxmemory-clients`.

Owns both totals. Must not know sockets; ClientTransport reports a connection's buffer sizes. While `maxmemory` or
`maxmemory-clients` is set, code that fills or empties a buffer calls update(); otherwise cron does, and readers call
refresh(). A client is "dropped" if it exceeded a limit and is about to be closed without its output.

Invariants: `held_bytes` is the sum of `Client.held_bytes`, which is 0 for a client that is closed or dropped, so no
key is evicted for it. `total_bytes` is the sum of `Client.accounted_bytes`, which is 0 for the same clients, for a
client with CLIENT NO-EVICT ON, and for all clients if `maxmemory-clients` is not set. Neither includes shared
messages, which `shared` counts once; used_bytes() and is_over_limit() add them.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.client import Client, LoopState
from gossamer.engine.clients.shared_output import (
    REFERENCE_BYTES,
    SharedMessage,
    SharedMessages,
    SharedOutput,
)
from gossamer.engine.deferring.writes import DeferredWrites
from gossamer.engine.interfaces import Backends
from gossamer.engine.observation.statistics import Statistics

CLIENT_BYTES: Final = 2200  # a Client, its parser, writer, connection and socket objects, as measured
ENTRY_BYTES: Final = 100  # per watched key, subscription or prefix: the object and two table entries
# The size of two socket reads. A client that uses less is recounted only after its requests have run.
SMALL_CLIENT_BYTES: Final = 1 << 17
# With more clients than this, INFO reports what cron has counted within the last second.
RECOUNTED_MAX: Final = 500
ACTIVE_CLIENT_US: Final = 512_000
SCANS_MAX: Final = 8  # for the largest client; if more must go, sorting them all is cheaper


def is_active(client: Client) -> bool:
    return client.last_interaction_us >= client.loop_state.now_us - ACTIVE_CLIENT_US


def waiting_request_bytes(client: Client) -> i64:
    wait = client.wait
    return request_bytes(wait.argv) if wait is not None and wait.argv and client.is_waiting() else i64(0)


def client_bytes(client: Client) -> i64:
    """Memory of one client with its buffers, its transaction and its subscriptions.

    As in Redis, a large argument counts in full as soon as its length is known.
    """
    backend = client.transport
    size: i64 = CLIENT_BYTES + backend.input_bytes() + backend.unsent_bytes() + i64(len(client.reply.out))
    size += backend.announced_bytes()
    if client.wait is not None:
        size += waiting_request_bytes(client)
    if client.fieldsets is not None:
        size += client.fieldsets.used_bytes
    entries: i64 = i64(len(client.watches)) + client.subscription_count() + i64(len(client.shard_channels))
    if client.tracking is not None:
        entries += i64(len(client.tracking.prefixes))
    return size + client.queued_bytes + entries * ENTRY_BYTES


def own_bytes(client: Client) -> i64:
    """client_bytes() without the messages that it shares."""
    size: i64 = client_bytes(client)
    shared = client.shared
    if shared is None or shared.size_bytes == 0:
        return size
    transport = client.transport
    sent: i64 = client.output_total_bytes + transport.gathered_bytes() - transport.unsent_bytes()
    unsent: i64 = shared.bytes_after(sent)
    return size if unsent == 0 else size - unsent + shared.count() * REFERENCE_BYTES


def eviction_rank(client: Client) -> i64:
    """The client with the highest is evicted first, and one with 0 never."""
    shared = client.shared
    return client.accounted_bytes + (
        shared.size_bytes if shared is not None and shared.is_evictable else i64(0)
    )


def request_bytes(argv: list[bytes]) -> i64:
    """Total size of a request's arguments."""
    size: i64 = 0
    for word in argv:
        size += i64(len(word))
    return size


@final
class ClientMemory:
    """Memory accounting for one engine's clients."""

    def __init__(
        self, clients: dict[i64, Client], writes: DeferredWrites, backends: Backends, statistics: Statistics
    ) -> None:
        self.clients: dict[i64, Client] = clients  # all clients, by id
        self.writes: DeferredWrites = writes
        self.loop_state: LoopState = writes.loop_state
        self.shared: SharedMessages = SharedMessages()
        self.backends: Backends = backends
        self.statistics: Statistics = statistics
        self.limit_bytes: i64 = 0  # 0: none
        self.total_bytes: i64 = 0
        self.held_bytes: i64 = 0
        self.is_counting: bool = False  # a limit depends on the totals
        self.active: i64 = 0  # the active clients in cron's last visit

    def configure(self, limit_bytes: i64, has_maxmemory: bool) -> None:
        """Set the limit derived from maxmemory-clients; 0: none."""
        self.limit_bytes = limit_bytes
        self.is_counting = has_maxmemory or limit_bytes > 0
        self.recount()

    def used_bytes(self) -> i64:
        return self.held_bytes + self.shared.held_bytes

    def is_over_limit(self) -> bool:
        return self.total_bytes + self.shared.evictable_bytes > self.limit_bytes

    def share(self, client: Client, message: SharedMessage, end: i64) -> None:
        """Count a message that ends at this position of a client's output."""
        shared = client.shared
        if shared is None:
            shared = SharedOutput(self.shared, self.is_evictable(client))
            client.shared = shared
        shared.add(message, end)
        if self.is_over_limit():
            self.record_growth(client, 0)

    def recount(self) -> None:
        for client in self.clients.values():
            self.update(client)

    def refresh(self) -> None:
        """Recount before the totals are reported, if that takes little time."""
        if len(self.clients) <= RECOUNTED_MAX:
            self.recount()

    def count_active(self) -> i64:
        if len(self.clients) > RECOUNTED_MAX:
            return self.active
        return len([each for each in self.clients.values() if is_active(each)])

    def update(self, client: Client) -> None:
        """Recount a client whose buffers may have changed."""
        if client.closed or client.is_dropped or client.client_id == 0:
            self.forget(client)
            return
        size: i64 = own_bytes(client)
        if client.shared is not None:
            client.shared.set_evictable(self.is_evictable(client))
        # The part of an argument that has not arrived uses no memory yet. A replica's output is not counted,
        # because evicting keys to make room for it would only add to it. Nor is a shard's part of a query, which
        # can be far larger than any client's limit.
        is_internal = client.is_replica or client.is_shard_link()
        held: i64 = i64(CLIENT_BYTES) if is_internal else size - client.transport.announced_bytes()
        self.held_bytes += held - client.held_bytes
        client.held_bytes = held
        self.account(client, size if self.is_evictable(client) else i64(0))

    def before_eviction(self, client: Client) -> None:
        """Recount a large client before a request: earlier requests may have moved its input into the data set."""
        if client.held_bytes > SMALL_CLIENT_BYTES:
            self.update(client)

    def is_evictable(self, client: Client) -> bool:
        return self.limit_bytes > 0 and not (
            client.no_evict or client.is_replica or client.is_replay_source or client.is_shard_link()
        )

    def account(self, client: Client, size: i64) -> None:
        self.total_bytes += size - client.accounted_bytes
        client.accounted_bytes = size

    def forget(self, client: Client) -> None:
        """Stop counting a client that is closed or about to be."""
        self.account(client, 0)
        self.held_bytes -= client.held_bytes
        client.held_bytes = 0
        if client.shared is not None:
            client.shared.release_all()

    def record_growth(self, client: Client, more_bytes: i64) -> None:
        """Account for output that a command is about to add, and drop the largest clients if needed, even this one."""
        if not self.is_evictable(client):
            return
        self.account(client, own_bytes(client) + more_bytes)
        if self.is_over_limit():
            for victim in self.choose_victims(None):
                if victim is not self.loop_state.served():
                    victim.mark_pending()

    def evict(self) -> None:
        """Close the largest clients until the total is within the limit, except the one that is running a command."""
        if self.is_over_limit():
            self.writes.send_all()  # that frees the messages which only the server has delayed
            for victim in self.choose_victims(self.loop_state.served()):
                victim.transport.close()

    def choose_victims(self, exempt: Client | None) -> list[Client]:
        """Drop the largest clients until the total is within the limit, and return them."""
        victims: list[Client] = []
        while self.is_over_limit() and len(victims) < SCANS_MAX:
            largest = self.largest(exempt)
            if largest is None:
                return victims
            victims.append(self.drop(largest))
        if self.is_over_limit():
            sizes: list[tuple[int, int]] = []
            for client in self.clients.values():
                if eviction_rank(client) > 0 and client is not exempt:
                    sizes.append((int(eviction_rank(client)), int(client.client_id)))
            sizes.sort()
            while sizes and self.is_over_limit():
                _, client_id = sizes.pop()
                victims.append(self.drop(self.clients[client_id]))
        return victims

    def largest(self, exempt: Client | None) -> Client | None:
        """Among equals, the newest."""
        found: Client | None = None
        size: i64 = 1
        for client in self.clients.values():
            if eviction_rank(client) >= size and client is not exempt:
                found = client
                size = eviction_rank(client)
        return found

    def drop(self, victim: Client) -> Client:
        address = victim.address.decode("latin-1")
        self.backends.log.notice(
            f"Evicting client: id={victim.client_id} addr={address} tot-mem={eviction_rank(victim)}"
        )
        self.statistics.evicted_clients += 1
        victim.drop()
        self.forget(victim)
        return victim
