"""Returns a running server to the state after its start, which costs a fraction of starting another.

Invariant: that is done only if the server has run nothing but data, transaction, pub/sub, connection and scripting
commands. These leave only keys, scripts, functions, statistics and log lines behind, and all of them are cleared.
tests/testing/test_reuse.py compares every attribute of such a server with a new one's.
"""

from __future__ import annotations

import os
from operator import attrgetter

from gossamer.commands.table import Command
from gossamer.engine.commands.config import reset_statistics
from gossamer.testing.faults import commands_named
from gossamer.testing.runtime.lua_runtimes import LuaRuntimes
from gossamer.testing.runtime.runtime import DataInstance

KEPT_BYTES_MAX = 1 << 20  # a larger data set is simply dropped with its server
# ACL categories whose commands leave nothing behind once the server is emptied, unless they are also in `admin`.
HARMLESS = frozenset(("read", "write", "transaction", "pubsub", "connection", "scripting"))
HARMLESS_NAMES = (b"info", b"time")
LASTING_NAMES = (b"migrate", b"client|tracking", b"client|no-touch", b"script|debug")
CALLS = attrgetter("calls")


class Baseline:
    """The state of a server that has just started empty, without files, replicas or a primary."""

    def __init__(self, instance: DataInstance) -> None:
        self.instance = instance
        server = instance.server
        self.lua = LuaRuntimes(server.engine)
        self.lasting: list[Command] = []
        self.log_lines = list(instance.log.lines)
        self.values = [
            (owner, name, getattr(owner, name))
            for owner, names in (
                (server.engine, ("next_client_id",)),
                (server.engine.state, ("used_databases",)),
                (server.engine.state.rng, ("_a", "_b", "_c", "_d")),
                (
                    server.engine.key_sizes,
                    ("is_scanning", "db_index", "cursor", "counts", "lines", "result", "version"),
                ),
                (server.memory, ("peak_bytes", "peak_unix_s", "scripts_bytes", "scripts_kept_bytes")),
                (server.allocator, ("highest_bytes",)),
                (server.cron.expire_cycle, ("db_index",)),
            )
            for name in names
        ]

    def is_restorable(self) -> bool:
        instance = self.instance
        engine = instance.server.engine
        if instance.is_stopped or not instance.is_runnable() or engine.acl.log.entries:
            return False
        if not self.lasting:
            commands = commands_named(engine.commands.by_name, "*")
            self.lasting = [command for command in commands if has_lasting_effect(command)]
        if any(map(CALLS, self.lasting)) or engine.keyspace.used_bytes() >= KEPT_BYTES_MAX:
            return False
        return not os.path.exists(instance.directory.path)

    def restore(self) -> None:
        """Close the clients and undo their work. The caller holds the Runtime's lock."""
        self.instance.run(self.empty)
        self.renew()

    def empty(self) -> None:
        instance = self.instance
        engine = instance.server.engine
        for client in list(engine.clients.values()):
            client.transport.close()
        if instance.logins is not None:
            instance.logins.expected.clear()
        for database in engine.keyspace.databases:
            if database.size():
                database.clear()
        engine.keyspace.modules.reset()
        while engine.state.lazyfree.free_step():
            pass
        self.lua.empty()
        for log in (engine.logs.slow, engine.logs.large_requests, engine.logs.large_replies):
            log.records, log.next_number = [], 0
        reset_statistics(engine)
        engine.commands.found = None
        engine.state.forget_changes(engine.state.dirty)
        engine.state.has_had_streams = False
        for owner, name, value in self.values:
            setattr(owner, name, value)
        instance.server.audit.windows.clear()
        instance.log.lines.clear()
        instance.log.lines.extend(self.log_lines)

    def renew(self) -> None:
        """Reset the uptime and LASTSAVE to now."""
        engine = self.instance.server.engine
        engine.loop_state.begin()
        engine.statistics.started_us = engine.loop_state.now_us
        engine.backends.snapshots.last_save_s = engine.loop_state.unix_us() // 1_000_000


def has_lasting_effect(command: Command) -> bool:
    categories = command.all_categories
    is_harmless = command.full_name in HARMLESS_NAMES or not HARMLESS.isdisjoint(categories)
    return not is_harmless or "admin" in categories or command.full_name in LASTING_NAMES
