"""The source's side of cancelling a key-by-key move under `durability quorum`, as SETSLOT STABLE does.

Keys left on the target would be unreachable, and a later move would revive them. So the target first discards its
copies of keys that the source still has, then closes the slot (ends its importing state). It refuses to close a slot in
which it has other keys. Like MIGRATE, this blocks the server, so no key changes meanwhile.

Invariant: a slot stays migrating until its target has no keys in the slot, owns the slot, or is forgotten.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.peers import NOT_ALLOWED, is_allowed_peer
from gossamer.cluster.migration.key_sources import HAS_KEYS, close_request, fence_request
from gossamer.cluster.nodes import Node
from gossamer.cluster.routing import Router
from gossamer.engine.interfaces import MigrationTarget, TargetLost
from gossamer.resp.errors import without_quoted_arguments
from gossamer.resp.requests import request_bytes
from gossamer.server.cluster.node_request import login_requests
from gossamer.server.cluster.stale_copies import discard_requests, is_unsupported

TIMEOUT_MS: Final = 2000
HAS_KEYS_REPLY: Final = b"-" + HAS_KEYS


def cancel_move(router: Router, slot: i64, target: Node) -> None:
    """Close the slot on its target. Raises CommandError if it must stay open."""
    if not is_allowed_peer(router.engine.config.settings.allowed_peers, target.ip, int(target.port)):
        raise CommandError(b"ERR Slot %d stays open: %b: %b" % (slot, target.ip, NOT_ALLOWED.encode()))
    targets = router.engine.backends.migration_targets
    port = b"%d" % target.port
    targets.forget(target.ip, port)  # MIGRATE's cached connection may be logged in as another user
    try:
        connection = targets.connect(target.ip, port, TIMEOUT_MS) if target.ip else None
        if connection is None:
            raise TargetLost(False)
        reply = close_on_target(router, slot, connection)
    except TargetLost:
        text = b"IOERR Slot %d stays open: its target %b does not answer, and may have keys of it. "
        hint = b"If that node is gone for good, use CLUSTER FORGET"
        raise CommandError(text % (slot, target.node_id) + hint) from None
    finally:
        targets.forget(target.ip, port)
    if reply == HAS_KEYS_REPLY:
        text = b"ERR Slot %d stays open: some of its keys are only on %b. Finish the move, "
        raise CommandError(text % (slot, target.node_id) + b"for example with 'gossamer cluster fix'")
    if reply.startswith(b"-"):
        raise CommandError(b"ERR Slot %d stays open: its target replied %b" % (slot, reply[1:200]))


def close_on_target(router: Router, slot: i64, connection: MigrationTarget) -> bytes:
    """Ask the target to close the slot; return its first error, or else a success. Raises TargetLost, CommandError."""
    group = router.core.group
    for login in login_requests(router.engine.config):
        reply = call(connection, login)
        if reply.startswith(b"-"):
            return without_quoted_arguments(reply)
    reply = call(connection, fence_request(group.group_id()))
    if reply.startswith(b"-"):
        return b"+OK" if is_unsupported(reply) else reply
    if not group.has_lease():  # a newer primary may exist, and may have moved keys that are still here
        raise CommandError(b"TRYAGAIN No majority has confirmed this primary lately: the slot stays open")
    reply = call(connection, close_request(slot))
    if reply != HAS_KEYS_REPLY:
        return reply
    for request in discard_requests(router.engine, slot):
        reply = call(connection, request)
        if reply.startswith(b"-"):
            return reply
    return call(connection, close_request(slot))


def call(connection: MigrationTarget, argv: list[bytes]) -> bytes:
    connection.send(request_bytes(argv), TIMEOUT_MS)
    return connection.read_line(TIMEOUT_MS)
