"""With `group-members`: which requests belong on the primary, and the clients that wait to be forwarded there.

A member answers for itself until a connection's first such request, and after READONLY. server/group/ moves the
connections.

Invariant: the request of a client in `waiting` has had no effect.
"""

from collections.abc import Callable
from typing import Final, final

from gossamer.commands.table import Command
from gossamer.engine.client import CLIENT_SENTINEL_PORT, CLIENT_SUSPENDED, Client
from gossamer.engine.reply_hold import accesses_data
from gossamer.engine.waits.lifecycle import Waits
from gossamer.engine.waits.queue import WaitQueue
from gossamer.engine.waits.reasons import PRIMARY, SHARED_CHANGE
from gossamer.engine.waits.wait import Wait

# These access no keys, but use or create state that must be where the keys are.
ON_PRIMARY: Final = frozenset(
    b"""multi watch wait waitaof failover publish spublish subscribe psubscribe ssubscribe
    client|id client|tracking client|unblock""".split()
)
CONTAINERS_ON_PRIMARY: Final = (b"script|", b"function|", b"pubsub|")
SETTING_ROLE: Final = frozenset((b"replicaof", b"slaveof"))
ROLE_IS_ELECTED: Final = (
    b"ERR The members of this group elect their primary: use FAILOVER, or unset group-members"
)


def is_sentinel(client: Client) -> bool:
    return is_sentinel_name(client.name)


def is_sentinel_name(name: bytes) -> bool:
    return name.startswith(b"sentinel-") and name.endswith((b"-cmd", b"-pubsub"))


def stays_local(client: Client) -> bool:
    """Whether none of a client's requests is forwarded. A Sentinel would take each member for the primary."""
    if client.flags & CLIENT_SUSPENDED:
        return False
    if client.reads_replica or client.is_replica or client.is_replay_source or client.monitor:
        return True
    return client.quorum_member != b"" or client.flags & CLIENT_SENTINEL_PORT != 0 or is_sentinel(client)


def needs_primary(client: Client, command: Command) -> bool:
    if stays_local(client):
        return False
    if client.queued is not None or accesses_data(command) or command.module:
        return True
    return command.full_name in ON_PRIMARY or command.full_name.startswith(CONTAINERS_ON_PRIMARY)


def is_movable(client: Client) -> bool:
    """Whether a connection can continue on another server. Subscriptions and tracking must be suspended first."""
    return not (client.is_subscribed() or client.tracking is not None or client.monitor or client.is_replica)


@final
class Forwarding:
    def __init__(self, waits: Waits) -> None:
        self.waits: Waits = waits
        queue = WaitQueue()
        waits.use_queue(queue, [PRIMARY, SHARED_CHANGE])
        self.is_on: bool = False  # `group-members` is set
        self.ping_error: bytes | None = None  # while this member has long been without a primary
        self.readiness_error: Callable[[], bytes | None] | None = None  # for PING, while it does not vote yet
        self.waiting: dict[Client, Wait] = queue.clients  # until they are forwarded, or this is the primary
        # Clients that go to the next primary even without a request, because they get pushes or are known by ID.
        self.idle: list[Client] = []

    def refusal_of_ping(self, client: Client) -> bytes | None:
        readiness_error = self.readiness_error
        if self.ping_error is not None or readiness_error is None or client.is_forwarded:
            return self.ping_error
        return readiness_error()

    def send_back(self, client: Client) -> bool:
        """From a command: have it run on the member that forwarded the client. If so, it must return without effect."""
        if not client.is_forwarded or client.loop_state.depth > 0 or not is_movable(client):
            return False
        client.wait_for(PRIMARY, 0)
        return True

    def run_here(self) -> None:
        """Release the waiting requests of this server's own clients."""
        self.idle = []
        for client in [each for each in self.waiting if not each.is_forwarded]:
            self.waits.wake(client)
