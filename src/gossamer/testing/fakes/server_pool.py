"""Reuses the servers of garbage-collected fakeredis clients: emptying one costs a fraction of starting one.

Invariant: a server is reused only if it has run nothing but key, transaction, pub/sub and connection commands.
These leave only keys and statistics behind, and both are cleared.
"""

from __future__ import annotations

from operator import attrgetter

from gossamer.commands.table import Command
from gossamer.engine.commands.config import reset_statistics
from gossamer.testing.faults import commands_named
from gossamer.testing.server import Server

POOL_MAX = 2
KEPT_BYTES_MAX = 1 << 20  # a larger data set is simply dropped with its server
# ACL categories whose commands leave nothing behind once the server is emptied.
HARMLESS = frozenset(("read", "write", "transaction", "pubsub", "connection"))
LASTING = frozenset(("admin", "scripting"))  # ACL categories whose effects remain after a server is emptied
LASTING_NAMES = (b"migrate", b"client|tracking", b"client|no-touch")
CALLS = attrgetter("calls")
server_pool: list[Reusable] = []


class Reusable:
    """A started server with the default configuration of a fake server."""

    def __init__(self, compat: str) -> None:
        self.compat = compat
        self.server = Server(compat=compat, allow_newer_data="yes").start()
        self.lasting: list[Command] = []

    def release(self) -> None:
        """The server is no longer referenced: empty it for the next client, or stop it."""
        if not self.is_reusable():
            self.server.stop()
            return
        with self.server.runtime.lock:
            self.server.drop_clients()
            self.server.running().run(self.empty)
        server_pool.append(self)
        del server_pool[:-POOL_MAX]

    def is_reusable(self) -> bool:
        instance = self.server.running()
        engine = instance.server.engine
        if instance.is_stopped or instance.is_executing or engine.acl.log.entries:
            return False
        if not self.lasting:
            commands = commands_named(engine.commands.by_name, "*")
            self.lasting = [command for command in commands if has_lasting_effect(command)]
        logs = engine.logs
        if logs.slow.records or logs.large_requests.records or logs.large_replies.records:
            return False
        return not any(map(CALLS, self.lasting)) and engine.keyspace.used_bytes() < KEPT_BYTES_MAX

    def empty(self) -> None:
        inside = self.server.running().server
        engine = inside.engine
        for database in engine.keyspace.databases:
            if database.size():
                database.clear()
        engine.keyspace.modules.reset()
        reset_statistics(engine)
        engine.state.forget_changes(engine.state.dirty)
        inside.memory.peak_bytes = 0
        engine.next_client_id = 1

    def renew(self) -> None:
        """Reset the uptime and LASTSAVE to now."""
        engine = self.server.running().server.engine
        engine.loop_state.begin()
        engine.statistics.started_us = engine.loop_state.now_us
        engine.backends.snapshots.last_save_s = engine.loop_state.now_us // 1_000_000


def has_lasting_effect(command: Command) -> bool:
    categories = command.all_categories
    return (
        HARMLESS.isdisjoint(categories)
        or not LASTING.isdisjoint(categories)
        or command.full_name in LASTING_NAMES
    )


def acquire(compat: str) -> Reusable:
    """An empty server. No lock guards the list, since the garbage collector may call release() at any moment."""
    for spare in server_pool[::-1]:
        if spare.compat == compat:
            try:
                server_pool.remove(spare)
            except ValueError:
                continue  # another thread was faster
            spare.renew()
            return spare
    return Reusable(compat)
