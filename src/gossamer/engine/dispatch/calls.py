"""Executes an admitted command: the call itself, its statistics and its propagation.

Owns the order of these steps: the command's function, MONITOR, timing, statistics and logs, client tracking,
propagation. Must not know why a command was admitted, or which blocked clients its writes serve
(engine/clients/blocking.py).

An "effect" is a command to propagate, and a "feed" is its receiver: the AOF or the replicas (effects.py).

Invariants: a command that raises leaves exactly one error reply; one command's end time is the next one's start time;
a command that waits is counted, and shown by MONITOR, only when it first runs.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.key_positions import changed_keys
from gossamer.commands.table import ADMIN, SKIP_MONITOR, Command
from gossamer.engine.client import CLIENT_LARGE_REQUEST, CLIENT_TRACKING, Client, LoopState, is_rerun
from gossamer.engine.clients.acknowledgements import Acknowledgements
from gossamer.engine.clients.tracking import Tracking
from gossamer.engine.dispatch.effects import Effects
from gossamer.engine.interfaces import Backends
from gossamer.engine.observation.command_log import wire_bytes
from gossamer.engine.observation.logs import Logs
from gossamer.engine.observation.monitors import Monitors
from gossamer.engine.observation.statistics import Statistics, record_latency
from gossamer.engine.scripts.run import RUNNING_SCRIPTS
from gossamer.engine.server_flags import SERVER_HOT_KEYS, SERVER_MONITORED, SERVER_SLOT_STATS, ServerFlags
from gossamer.engine.waits.wait import RUNNING
from gossamer.keyspace.state import KeyspaceState

ERROR_MARK: Final = 45  # "-", the first byte of an error reply
# The deletions of the expired keys that these commands come across are propagated without MULTI and EXEC.
TOUCHING_ARBITRARY_KEYS: Final = frozenset((b"scan", b"randomkey"))


@final
class Calls:
    """Runs the commands of one server."""

    def __init__(
        self,
        state: KeyspaceState,
        loop_state: LoopState,
        server_flags: ServerFlags,
        backends: Backends,
        statistics: Statistics,
        logs: Logs,
        tracking: Tracking,
        acknowledgements: Acknowledgements,
    ) -> None:
        self.state: KeyspaceState = state
        self.loop_state: LoopState = loop_state
        self.server_flags: ServerFlags = server_flags
        self.backends: Backends = backends
        self.statistics: Statistics = statistics
        self.logs: Logs = logs
        self.monitors: Monitors = Monitors(server_flags)
        self.tracking: Tracking = tracking
        self.acknowledgements: Acknowledgements = acknowledgements
        self.effects: Effects = acknowledgements.effects

    def call(self, client: Client, command: Command, argv: list[bytes]) -> None:
        """Run an admitted command, record its statistics and propagate its effects."""
        state = self.state
        loop_state = self.loop_state
        reply = client.reply
        started_us: i64 = loop_state.now_us
        mark: i64 = len(reply.out)
        dirty: i64 = state.dirty
        outer = loop_state.running
        loop_state.running = client
        client.last_command = command
        function = command.function
        assert function is not None
        if self.server_flags.bits & SERVER_MONITORED and command.name in RUNNING_SCRIPTS:
            # MONITOR shows a script before the commands that it calls.
            self.monitors.feed(loop_state.unix_us(), client, command, argv)
        try:
            if command.may_only_read and state.guard.is_on:
                self.call_beside_snapshot(client, command, argv)
            else:
                function(client, argv)
        except CommandError as error:
            reply.out.truncate(mark)
            reply.error(error.message)
            client.cancel_asked_wait()
        except Exception as bug:
            self.reply_internal_error(client, command, mark, bug)
        loop_state.running = outer
        if self.server_flags.bits & SERVER_MONITORED and not command.flags & (SKIP_MONITOR | ADMIN):
            if not is_rerun(client):
                self.monitors.feed(loop_state.unix_us(), client, command, argv)
        now_us: i64 = loop_state.clock.now_us()
        loop_state.now_us = now_us
        now_ms: i64 = (now_us + loop_state.clock.steps_us) // 1000
        if now_ms != state.now_ms and loop_state.depth == 0:
            state.set_time(now_ms)
        elapsed_us: i64 = now_us - started_us
        if elapsed_us < 0:
            elapsed_us = 0
        command.total_us += elapsed_us
        logs = self.logs
        if not is_rerun(client):
            command.calls += 1
            client.commands_processed += 1
            self.statistics.commands_processed += 1
            if logs.measures_commands:
                record_latency(command, elapsed_us)
            if elapsed_us >= logs.slow.watch_above:
                logs.record_slow(client, command, argv, elapsed_us)
        elif client.wait is not None and client.wait.phase == RUNNING:
            logs.record_served(client, command, client.wait.request, elapsed_us)
        replied: i64 = i64(len(reply.out)) - mark + reply.attached_bytes
        if replied > 0 and reply.out[mark] == ERROR_MARK:
            command.failed_calls += 1
            self.statistics.record_error(reply.out, mark)
        if replied >= logs.large_replies.watch_above:
            logs.record_in(logs.large_replies, client, command, argv, replied)
        if self.server_flags.bits & (SERVER_SLOT_STATS | SERVER_HOT_KEYS):
            self.meter(client, command, argv, elapsed_us, replied)
        if client.flags & (CLIENT_LARGE_REQUEST | CLIENT_TRACKING):
            if client.flags & CLIENT_LARGE_REQUEST and loop_state.depth == 0:
                logs.record_in(logs.large_requests, client, command, argv, wire_bytes(argv))
            if client.flags & CLIENT_TRACKING:
                self.tracking.after_call(client, command, argv)
        effects = self.effects
        if client.propagated is not None or (effects.feeds and (state.dirty > dirty or effects.waiting)):
            self.collect_effects(client, argv, state.dirty > dirty)

    def call_beside_snapshot(self, client: Client, command: Command, argv: list[bytes]) -> None:
        """Run a write command so that a snapshot need not first save the keys that it only reads."""
        function = command.function
        assert function is not None
        guard = self.state.guard
        guard.changed_keys = changed_keys(command, argv)
        try:
            function(client, argv)
        finally:
            guard.changed_keys = None

    def meter(
        self, client: Client, command: Command, argv: list[bytes], elapsed_us: i64, replied: i64
    ) -> None:
        """Charge a command's cost to its slot and to its keys."""
        if is_rerun(client) and client.is_waiting():
            return
        if (
            self.server_flags.bits & SERVER_SLOT_STATS
            and self.loop_state.depth == 0
            and self.backends.cluster is not None
        ):
            self.backends.cluster.record_cost(client, command, argv, elapsed_us, replied)
        if self.server_flags.bits & SERVER_HOT_KEYS and self.logs.hot_keys is not None:
            self.logs.hot_keys.record(client, command, argv, elapsed_us, replied)

    def reply_internal_error(self, client: Client, command: Command, mark: i64, bug: Exception) -> None:
        """Replace the reply of a command that raised an unexpected exception with an error, and log it."""
        client.reply.out.truncate(mark)
        client.reply.error(b"ERR internal error in '" + command.full_name + b"'")
        client.cancel_asked_wait()
        self.backends.log.bug(f"the command {command.full_name.decode()}", bug)

    def after_bug(self) -> None:
        """Reset the state after an exception escaped from a command. Completed writes are still propagated."""
        if self.loop_state.depth == 0:
            self.loop_state.running = None
            self.effects.flush(True)

    def collect_effects(self, client: Client, argv: list[bytes], wrote: bool) -> None:
        """Collect what must be propagated to the AOF and replicas, and flush it unless inside a transaction.

        Effects generated by the keyspace during the command (deletions of expired keys) precede the command.
        """
        effects = self.effects
        propagated = client.propagated
        db_index: i64 = client.db.index
        if propagated is None:
            if wrote and self.loop_state.depth == 0 and not effects.waiting:
                for feed in effects.feeds:
                    feed.feed(db_index, argv)
                self.acknowledgements.record_write(client)
                return
        else:
            client.propagated = None
            if not effects.feeds:
                return
        if propagated is not None:
            for effect in propagated:
                effects.add(db_index, effect)
        elif wrote:
            effects.add(db_index, argv)
        if self.loop_state.depth == 0:
            effects.flush(len(effects.waiting) > 1 and argv[0].lower() not in TOUCHING_ARBITRARY_KEYS)
            self.acknowledgements.record_write(client)
