"""Removes the copies that an interrupted MIGRATE may have left on its target, under `durability quorum`.

If a client deleted a copied key here, ASK would lead to the old copy. So after a failover, and after a MIGRATE that
failed, the keys of the slot are read-only (`Router.frozen_slots`) until the target has discarded its copies of them.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster.migration.key_sources import fence_request
from gossamer.cluster.routing import Router
from gossamer.engine.engine import Engine
from gossamer.resp.errors import without_quoted_arguments
from gossamer.resp.reply_reader import ErrorReply
from gossamer.server.cluster.node_request import NodeClient, login_requests
from gossamer.server.loop import Loop

KEYS_A_REQUEST: Final = 500
SILENCE_MAX_MS: Final = 3000


def discard_requests(engine: Engine, slot: i64) -> list[list[bytes]]:
    """The requests that make a target delete its copies of the keys that this node has in the slot."""
    requests: list[list[bytes]] = []
    for database in engine.keyspace.databases:
        keys = database.keys_in_slot(slot, -1)
        for first in range(0, len(keys), KEYS_A_REQUEST):
            head = [b"CLUSTER", b"SYNCSLOTS", b"DISCARD", b"%d" % database.index]
            requests.append(head + keys[first : first + KEYS_A_REQUEST])
    return requests


def is_unsupported(fence_reply: bytes) -> bool:
    """Whether the target is Redis or Valkey, which cannot discard copies."""
    return fence_reply.startswith(b"-ERR") and not fence_reply.startswith(b"-ERR max number of clients")


@final
class StaleCopies:
    """Asks the targets of frozen slots to discard their copies, one slot at a time."""

    def __init__(self, router: Router, loop: Loop) -> None:
        self.router: Router = router
        self.loop: Loop = loop
        self.request: DiscardRequest | None = None
        self.last_error: bytes = b""

    def tick(self) -> None:
        router = self.router
        core = router.core
        request = self.request
        if request is not None:
            if core.now_ms - request.received_ms > SILENCE_MAX_MS:
                self.cancel()
            return
        router.frozen_slots.intersection_update([int(slot) for slot in core.state.migrating])
        if router.frozen_slots:
            slots = sorted(router.frozen_slots)
            slot = slots[core.random.below(len(slots))]  # one target that is down must not block the others
            self.request = DiscardRequest(self, slot)
            self.request.begin(core.state.migrating[slot])

    def cancel(self) -> None:
        request = self.request
        self.request = None
        if request is not None:
            request.close()


@final
class DiscardRequest(NodeClient):
    """Sends a slot's target a fence request, which ends earlier MIGRATE connections, and then the keys to discard."""

    def __init__(self, owner: StaleCopies, slot: int) -> None:
        super().__init__(owner.loop, owner.router.engine.config)
        self.owner: StaleCopies = owner
        self.router: Router = owner.router
        self.slot: int = slot
        self.received_ms: i64 = owner.router.core.now_ms
        self.has_sent_keys: bool = False
        self.failed_transfers: i64 = owner.router.failed_transfers

    def on_connected(self) -> None:
        fence = fence_request(self.router.core.group.group_id())
        self.ask([*login_requests(self.config), fence])

    def on_data(self, data: bytes) -> None:
        self.received_ms = self.router.core.now_ms
        super().on_data(data)

    def on_reply(self, command: bytes, reply: object) -> None:
        if isinstance(reply, ErrorReply):
            self.on_error(b"-" + without_quoted_arguments(reply.message))

    def on_answered(self) -> None:
        if self.has_sent_keys:
            self.finish()
        elif self.router.core.group.has_lease() and not self.router.engine.loop_state.runs_command():
            self.send_keys()  # we are still the leader, so our fence came before any later leader's
        else:
            self.owner.cancel()

    def send_keys(self) -> None:
        requests = discard_requests(self.router.engine, self.slot)
        self.has_sent_keys = True
        if requests:
            self.ask(requests)
        else:
            self.finish()

    def finish(self) -> None:
        if self.failed_transfers == self.router.failed_transfers:
            self.router.frozen_slots.discard(self.slot)
        self.owner.cancel()

    def on_error(self, line: bytes) -> None:
        if line != self.owner.last_error:
            self.owner.last_error = line
            text = b"The target of slot %d does not discard its copies of keys that are still here: %b"
            self.router.core.log(LOG_WARNING, text % (self.slot, line[1:200]))
        if is_unsupported(line) and not self.has_sent_keys and not self.awaited:
            self.finish()
        else:
            self.owner.cancel()

    def on_lost(self, reason: str) -> None:
        if self.owner.request is self:
            self.owner.cancel()
