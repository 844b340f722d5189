"""The engine's keyspace listener: notifies subsystems when a key is changed, added or removed.

Routes changes to WATCH, client tracking and blocked clients, and propagates the server's own changes (expiry,
eviction) to the AOF and replicas. What commands propagate is collected in dispatch/calls.py.
"""

from typing import final

from mypy_extensions import i64

from gossamer.base.lazy import Lazy
from gossamer.base.limits import Limits
from gossamer.commands.table import WRITE
from gossamer.engine.client import REPLY_ON, LoopState
from gossamer.engine.clients.blocking import BlockedKeys
from gossamer.engine.clients.pubsub import PubSub
from gossamer.engine.clients.tracking import Tracking
from gossamer.engine.clients.watches import Watches
from gossamer.engine.dispatch.effects import Effects
from gossamer.engine.interfaces import Backends
from gossamer.engine.observation.latency import LatencyMonitor
from gossamer.keyspace.events import KeyspaceListener
from gossamer.keyspace.module_states import ModuleStates
from gossamer.keyspace.own_expiry import ReplicaWrittenExpiries
from gossamer.keyspace.state import KeyspaceState


@final
class KeyspaceEvents(KeyspaceListener):
    """The listener of one server's keyspace."""

    def __init__(
        self,
        state: KeyspaceState,
        loop_state: LoopState,
        watches: Watches,
        tracking: Tracking,
        blocked_keys: BlockedKeys,
        own_expiring: ReplicaWrittenExpiries,
        pubsub: PubSub,
        effects: Effects,
        latency: LatencyMonitor,
        backends: Backends,
        modules: ModuleStates,
    ) -> None:
        self.state: KeyspaceState = state
        self.limits: Limits = state.limits
        self.loop_state: LoopState = loop_state
        self.watches: Watches = watches
        self.tracking: Tracking = tracking
        self.blocked_keys: BlockedKeys = blocked_keys
        self.own_expiring: ReplicaWrittenExpiries = own_expiring
        self.pubsub: PubSub = pubsub
        self.effects: Effects = effects
        self.latency: LatencyMonitor = latency
        self.backends: Backends = backends
        self.modules: ModuleStates = modules

    def on_event(self, event_class: i64, event: bytes, key: bytes, db_index: i64) -> None:
        self.pubsub.keyspace_event(self.state.notify_mask, event, key, db_index)

    def on_field_event(self, event: bytes, key: bytes, fields: list[bytes], db_index: i64) -> None:
        self.pubsub.subkey_event(self.state.notify_mask, event, key, fields, db_index)

    def on_modified(self, key: bytes, db_index: i64) -> None:
        self.record_change(key, db_index)
        if self.blocked_keys.waiting_keys != 0:
            self.blocked_keys.record_modified(key, db_index)

    def on_overwritten(self, key: bytes, db_index: i64) -> None:
        self.record_change(key, db_index)
        if self.blocked_keys.waiting_keys != 0:
            self.blocked_keys.record_overwritten(key, db_index)

    def record_change(self, key: bytes, db_index: i64) -> None:
        """Touch watches on a changed key and invalidate it in tracking clients' caches."""
        if self.own_expiring.is_on:
            self.record_writer(key, db_index)
        if self.watches.count != 0:
            self.watches.touch(key, db_index)
        if self.tracking.active:
            self.tracking.invalidate(key)
        if self.modules.active:
            self.modules.record_change(key, db_index)

    def on_state_needed(self, state_class: Lazy) -> None:
        self.modules.need(state_class)

    def record_writer(self, key: bytes, db_index: i64) -> None:
        """Record whether a client or the primary wrote a key: a replica expires only its own clients' keys."""
        running = self.loop_state.running
        if running is not None:
            self.own_expiring.record_written(key, db_index, not running.is_replay_source)

    def on_removed_by_server(self, key: bytes, db_index: i64, evicted: bool) -> None:
        if self.effects.feeds:
            limits = self.limits
            lazily: i64 = limits.lazyfree_lazy_eviction if evicted else limits.lazyfree_lazy_expire
            self.add_effect(db_index, [b"UNLINK" if lazily else b"DEL", key])

    def on_fields_removed_by_server(self, key: bytes, fields: list[bytes], db_index: i64) -> None:
        if self.effects.feeds:
            self.add_effect(db_index, [b"HDEL", key, *fields])

    def on_members_removed_by_server(self, key: bytes, members: list[bytes], db_index: i64) -> None:
        if self.effects.feeds:
            self.add_effect(db_index, [b"SREM", key, *members])

    def is_writing(self) -> bool:
        running = self.loop_state.running
        command = None if running is None else running.last_command
        return command is not None and command.flags & WRITE != 0

    def add_effect(self, db_index: i64, argv: list[bytes]) -> None:
        """Propagate a change that the server made: along with the running command, or at once if none is running."""
        self.effects.add(db_index, argv)
        if self.loop_state.running is None:
            self.effects.flush(False)

    def on_removal_timed(self, event: bytes, elapsed_us: i64) -> None:
        self.latency.record(event, elapsed_us // 1000, self.state.now_ms // 1000)

    def on_ready(self, key: bytes, db_index: i64) -> None:
        if self.blocked_keys.waiting_keys != 0:
            self.blocked_keys.record_modified(key, db_index)

    def wants_effects(self) -> bool:
        return bool(self.effects.feeds)

    def on_flushed_all(self) -> None:
        self.backends.snapshots.on_flushed_all()
        self.backends.replication.on_flushed_all()

    def before_flush_reply(self, argv: list[bytes]) -> None:
        """Invalidate all caches. In some releases, the reply to a synchronous flush follows those messages."""
        tracking, client = self.tracking, self.loop_state.running
        if not tracking.flush_due:
            return
        tracking.send_flush()
        if not self.limits.compat.sync_flush_replies_last or client is None:
            return
        is_async: bool = (
            argv[1].upper() == b"ASYNC" if len(argv) > 1 else tracking.settings.lazyfree_lazy_user_flush
        )
        if not is_async and self.loop_state.depth == 0 and client.reply_mode == REPLY_ON:
            client.send_kept_pushes()

    def on_emptying(self, db_index: i64) -> None:
        self.modules.flushed(db_index)
        tracking = self.tracking
        tracking.flush_due = tracking.tracking_clients != 0 or len(tracking.table) > 0
        if self.blocked_keys.waiting_keys != 0:
            self.blocked_keys.record_database_changed(db_index)
        if self.watches.count != 0:
            self.watches.touch_all(db_index, -1)

    def on_swapping(self, first: i64, second: i64) -> None:
        if self.watches.count != 0:
            self.watches.touch_all(first, second)
            self.watches.touch_all(second, first)

    def on_swapped(self, first: i64, second: i64) -> None:
        self.blocked_keys.record_database_changed(first)
        self.blocked_keys.record_database_changed(second)
