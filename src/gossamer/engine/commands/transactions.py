"""MULTI, EXEC, DISCARD, WATCH, UNWATCH."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.table import Command, KeySpec
from gossamer.engine.access.enforcing import refusal_at_exec
from gossamer.engine.client import CLIENT_ACL_RESTRICTED, CLIENT_MULTI
from gossamer.engine.engine import Caller
from gossamer.resp.errors import EXEC_ABORTED


def multi(client: Caller, argv: list[bytes]) -> None:
    if client.queued is not None:
        raise CommandError(b"ERR MULTI calls can not be nested")
    client.queued = []
    client.queue_broken = False
    client.flags |= CLIENT_MULTI
    client.reply.ok()


def discard(client: Caller, argv: list[bytes]) -> None:
    if client.queued is None:
        raise CommandError(b"ERR DISCARD without MULTI")
    client.engine.discard_transaction(client)
    client.reply.ok()


def watch(client: Caller, argv: list[bytes]) -> None:
    if client.queued is not None:
        raise CommandError(b"ERR WATCH inside MULTI is not allowed")
    if not client.watch_dirty:
        for key in argv[1:]:
            client.engine.watches.add(client, key)
    client.reply.ok()


def unwatch(client: Caller, argv: list[bytes]) -> None:
    client.engine.watches.forget(client)
    client.reply.ok()


def exec_command(client: Caller, argv: list[bytes]) -> None:
    queued = client.queued
    if queued is None:
        raise CommandError(b"ERR EXEC without MULTI")
    engine = client.engine
    if client.queue_broken:
        engine.discard_transaction(client)
        raise CommandError(EXEC_ABORTED)
    dirty: bool = client.watch_dirty or watched_key_expired(client)
    engine.discard_transaction(client)
    if dirty:
        client.reply.null_array()
        return
    itself = client.last_command
    denied: bool = False
    client.deny_blocking = True
    client.executing = i64(len(queued))
    engine.loop_state.enter_unit()
    started_us: i64 = engine.loop_state.now_us
    client.reply.array(i64(len(queued)))
    mark: i64 = len(client.reply.out)
    try:
        for request in queued:
            if client.reply.is_discarding:
                client.reply.out.truncate(min(mark, i64(len(client.reply.out))))
            command = engine.commands.find(request)
            assert command is not None, "an unknown command is never queued"
            refusal = (
                refusal_at_exec(engine.acl, client, command, request)
                if client.flags & CLIENT_ACL_RESTRICTED
                else None
            )
            if refusal is not None:
                engine.reject(client, None, refusal)
                denied = True
            else:
                engine.calls.call(client, command, request)
    finally:
        engine.statistics.nested_us += engine.loop_state.leave_unit(started_us)
        client.deny_blocking = False
        client.executing = 0
        client.last_command = itself
    if denied and itself is not None:
        # An ACL denial counts as a failure of EXEC, because the denied command was accepted when it was queued.
        itself.failed_calls += 1
    client.propagate_nothing()  # the queued commands are propagated, not EXEC itself


def watched_key_expired(client: Caller) -> bool:
    """Whether a watched key has expired since it was watched."""
    watches = client.engine.watches
    for watched in client.watches:
        if not watched.was_expired and watches.is_stale(watched.db_index, watched.key):
            return True
    return False


_KEYS: Final = (KeySpec("RO", index=1, last=-1),)
_AT_ONCE: Final = "noscript loading stale fast allow_busy"
_NEVER_QUEUED: Final = "noscript loading stale fast no_multi allow_busy"

COMMANDS: Final = (
    Command(b"multi", multi, 1, _AT_ONCE, "transaction", only="redis"),
    Command(b"multi", multi, 1, _NEVER_QUEUED, "transaction", only="valkey"),
    Command(b"exec", exec_command, 1, "noscript loading stale skip_slowlog", "transaction"),
    Command(b"discard", discard, 1, _AT_ONCE, "transaction"),
    Command(b"watch", watch, -2, _AT_ONCE, "transaction", keys=_KEYS, only="redis"),
    Command(b"watch", watch, -2, _NEVER_QUEUED, "transaction", keys=_KEYS, only="valkey"),
    Command(b"unwatch", unwatch, 1, _AT_ONCE, "transaction"),
)
