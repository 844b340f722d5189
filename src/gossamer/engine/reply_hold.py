"""Holds replies under `durability quorum` until the writes that they may reveal are committed.

A command runs immediately. Its reply, like anything else that a client is sent, is stamped with the replication
offset and the time. It is sent when that offset is committed (a majority of the nodes has it) and that time is
within the primary's lease, the period in which no other primary can be elected.

Must not know how offsets are committed: replication/quorum/ calls `release`, `start_serving` and `stop_serving`.

Invariant: a client that has only sent administrative commands (CLIENT_NO_DATA_ACCESS) never waits, so monitors,
Sentinels and replicas reach a primary that has no majority.
"""

from __future__ import annotations

from collections import deque
from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.table import BLOCKING, READONLY, WRITE, Command
from gossamer.engine.client import CLIENT_NO_DATA_ACCESS, Client, LoopState
from gossamer.engine.deferring.backlog import (
    Progress,
)
from gossamer.engine.dispatch.effects import Effects
from gossamer.engine.interfaces import Backends
from gossamer.engine.scripts.run import RUNNING_SCRIPTS

# These commands are not flagged as reads or writes, but resharding relies on their replies.
SLOT_COMMANDS: Final = frozenset(
    (
        b"cluster|setslot",
        b"cluster|countkeysinslot",
        b"cluster|getkeysinslot",
        b"cluster|flushslot",
        b"cluster|migrateslots",
        b"cluster|migration",
    )
)
# After these commands, what the client receives later can reveal writes.
LISTENING_COMMANDS: Final = frozenset(
    (
        b"subscribe",
        b"psubscribe",
        b"ssubscribe",
        b"monitor",
        b"watch",
        b"client|tracking",
        b"cluster|syncslots",
    )
)
UNFLAGGED_READS: Final = SLOT_COMMANDS | frozenset(
    (b"function|list", b"function|dump", b"bless|get", b"bless|scan")
)


def accesses_data(command: Command) -> bool:
    if command.flags & (READONLY | WRITE | BLOCKING):
        return True
    return command.name in RUNNING_SCRIPTS or command.full_name in UNFLAGGED_READS


@final
class HeldOutput:
    """Output held for one client, with the replication offset and the time at which it was produced."""

    def __init__(self, client: Client, pieces: list[bytes], offset: i64, time_us: i64) -> None:
        self.client: Client = client
        self.pieces: list[bytes] = pieces
        self.offset: i64 = offset
        self.time_us: i64 = time_us


@final
class ReplyHold:
    """The held output of one server, oldest first."""

    def __init__(self, loop_state: LoopState, backends: Backends, effects: Effects) -> None:
        self.loop_state: LoopState = loop_state
        self.backends: Backends = backends
        self.effects: Effects = effects
        self.is_on: bool = False  # `durability quorum` is set
        self.has_group: bool = False  # this server belongs to a group of nodes that elect a leader
        self.is_serving: bool = False  # this server is the group's leader and serves clients
        self.suspends_expiry: bool = False  # this server is the leader but does not serve clients
        # The error for data commands while SERVER_NO_QUORUM is set. If it is None, they wait instead.
        self.refusal: bytes | None = None
        self.is_congested: bool = False  # they wait only because too many writes are not committed yet
        self.ping_error: bytes | None = None  # for the PING of Sentinels, so that they replace this primary
        self.other_members: list[bytes] = []  # their host:port, while there is a `ping_error`
        self.fails_every_ping: bool = False  # other clients get `ping_error` too
        self.committed: i64 = 0  # the replication offset that a majority has
        self.lease_until_us: i64 = 0
        self.queue: deque[HeldOutput] = deque()
        self.progress: Progress = Progress()

    def classify(self, client: Client, command: Command) -> None:
        """Clear CLIENT_NO_DATA_ACCESS if the command accesses data or subscribes to changes."""
        if accesses_data(command) or command.full_name in LISTENING_COMMANDS:
            client.set_flag(CLIENT_NO_DATA_ACCESS, False)

    def needed_offset(self) -> i64:
        """The offset that must be committed before the current output is sent.

        A slow script may have notified subscribers of writes that are not in the replication stream yet.
        """
        offset: i64 = self.backends.replication.offset()
        return offset + 1 if self.effects.waiting else offset

    def must_hold(self, client: Client) -> bool:
        """Whether the client's current output must be held back."""
        if client.uncommitted_bytes != 0:
            return True
        if (
            not self.is_serving
            or client.flags & CLIENT_NO_DATA_ACCESS
            or client.is_replica
            or client.debug_mode
        ):
            return False
        return (
            self.needed_offset() > self.committed
            or self.loop_state.clock.monotonic_us() >= self.lease_until_us
        )

    def add(self, client: Client, pieces: list[bytes], size: i64) -> None:
        client.uncommitted_bytes += size
        self.progress.entered += 1
        self.queue.append(
            HeldOutput(client, pieces, self.needed_offset(), self.loop_state.clock.monotonic_us())
        )

    def release(self, committed: i64, lease_until_us: i64) -> None:
        """Record the committed offset and the end of the lease, and send outputs that both cover."""
        self.committed = committed
        self.lease_until_us = lease_until_us
        queue = self.queue
        batch = self.loop_state.write_batch
        batch.begin(self.progress.entered - self.progress.left)
        try:
            while queue:
                held: HeldOutput = queue[0]
                if held.offset > committed or held.time_us >= lease_until_us:
                    return
                self.send_first()
        finally:
            batch.end()

    def send_first(self) -> None:
        held: HeldOutput = self.queue.popleft()
        self.progress.left += 1
        client = held.client
        for piece in held.pieces:
            client.uncommitted_bytes -= len(piece)
        client.transport.send_released(held.pieces)

    def start_serving(self) -> None:
        self.is_serving = True

    def stop_serving(self, clients: list[Client]) -> i64:
        """Close the clients whose replies are not confirmed, and return their number.

        Their writes may or may not survive. An error reply would wrongly imply that the writes failed.
        """
        unconfirmed = [client for client in clients if self.has_output(client) and self.must_hold(client)]
        self.is_serving = False
        self.close_killed()
        self.queue = deque()
        self.progress.left = self.progress.entered
        for client in unconfirmed:
            client.transport.close()
        return len(unconfirmed)

    def close_killed(self) -> None:
        """Close the connections that have stayed open only for their held output."""
        for held in self.queue:
            if held.client.closed:
                held.client.transport.close()

    def has_output(self, client: Client) -> bool:
        if client.uncommitted_bytes != 0 or len(client.reply.out) > 0:
            return True
        return client.transport.gathered_bytes() > 0

    def release_all(self) -> None:
        """Send all held output, after `durability quorum` was switched off."""
        self.is_serving = False
        while self.queue:
            self.send_first()
