"""Client-side caching: tracks which clients may have cached which keys, and sends them invalidations.

Owns the tracking table, the BCAST prefixes and the invalidation messages. Must not know the syntax of the CLIENT
subcommands (engine/commands/tracking.py).

    CLIENT TRACKING on                 GET k -> table[k] has the client; k changes -> one message, entry removed
    CLIENT TRACKING on BCAST PREFIX p  a key that begins with p changes -> a message at the end of the iteration

Invariants: `active` is false exactly while no key or prefix is tracked, so that a write then needs to check only that
flag; CLIENT_TRACKING is set exactly while a client has tracking on. A table entry may name a client that has turned
tracking off; that client is skipped. `by_slot` holds the keys of `table`, grouped by slot.
"""

from __future__ import annotations

from itertools import islice
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import key_slot
from gossamer.commands.key_positions import find_keys
from gossamer.commands.table import READONLY, Command
from gossamer.config.settings import Settings
from gossamer.engine.client import Client, LoopState, TrackingState, is_rerun
from gossamer.engine.clients.shared_output import (
    SharedMessage,
    is_worth_sharing,
)
from gossamer.engine.dispatch.lookup import CommandTable
from gossamer.resp.requests import request_bytes
from gossamer.resp.writer import ReplyWriter

OLDEST_KEYS: Final = 1000
CHANNEL: Final = b"__redis__:invalidate"
# A script's reads are tracked through the commands that it calls.
SCRIPTS: Final = (b"eval_ro", b"evalsha_ro", b"fcall_ro")


@final
class Tracking:
    """Client-side caching of one engine."""

    def __init__(
        self, clients: dict[i64, Client], loop_state: LoopState, commands: CommandTable, settings: Settings
    ) -> None:
        self.clients: dict[i64, Client] = clients  # all clients, by id
        self.loop_state: LoopState = loop_state
        self.commands: CommandTable = commands
        self.settings: Settings = settings
        self.active: bool = False
        self.table: dict[bytes, dict[i64, None]] = {}  # key -> ids of clients, in order
        self.items: i64 = 0  # total client ids in the table
        self.by_slot: dict[int, dict[bytes, None]] | None = None  # the table's keys by slot, in cluster mode
        self.oldest: list[bytes] = []  # next keys to evict from the table, oldest last
        self.tracking_clients: i64 = 0
        self.prefixes: dict[bytes, dict[Client, None]] = {}
        self.prefix_lengths: dict[int, int] = {}  # length -> number of prefixes of that length
        self.changed: dict[bytes, dict[bytes, Client | None]] = {}  # prefix -> key -> last writer
        self.flush_due: bool = False  # a database was flushed

    def update_active(self) -> None:
        self.active = bool(self.table) or bool(self.prefixes)

    # -- enabling and disabling ---------------------------------------------------------------------------

    def enable(self, client: Client, state: TrackingState) -> None:
        """Turn tracking on or change its options; prefixes are added to the client's existing ones."""
        known = client.tracking
        if state.broadcasting and not state.prefixes:
            state.prefixes = [b""]
        if known is None:
            self.tracking_clients += 1
        else:
            state.prefixes = list(dict.fromkeys(known.prefixes + state.prefixes))
            state.caching_requested = known.caching_requested
        client.tracking = state
        client.set_tracking_flag(True)
        if state.broadcasting:
            for prefix in state.prefixes:
                if prefix not in self.prefixes:
                    self.prefixes[prefix] = {}
                    self.prefix_lengths[len(prefix)] = self.prefix_lengths.get(len(prefix), 0) + 1
                self.prefixes[prefix][client] = None
        self.update_active()

    def disable(self, client: Client) -> None:
        """Turn tracking off. The client's table entries are removed lazily, when their keys change."""
        state = client.tracking
        if state is None:
            return
        for prefix in state.prefixes:
            listeners = self.prefixes.get(prefix)
            if listeners is not None:
                listeners.pop(client, None)
                if not listeners:
                    del self.prefixes[prefix]
                    self.prefix_lengths[len(prefix)] -= 1
                    if self.prefix_lengths[len(prefix)] == 0:
                        del self.prefix_lengths[len(prefix)]
                    self.changed.pop(prefix, None)
        client.tracking = None
        client.set_tracking_flag(False)
        self.tracking_clients -= 1
        self.update_active()

    # -- tracking reads -----------------------------------------------------------------------------------

    def after_call(self, client: Client, command: Command, argv: list[bytes]) -> None:
        """Record the keys that a tracking client's command read."""
        asked = argv
        caller = client.caller
        if caller is not None:
            asked = client.caller_request
            client = caller
        state = client.tracking
        if state is None or (is_rerun(client) and not client.limits.compat.since_72):
            return
        if command.flags & READONLY and not state.broadcasting and command.name not in SCRIPTS:
            if state.caching_requested if state.opts_in else not (state.opts_out and state.caching_requested):
                if caller is not None and not client.limits.compat.since_72:
                    # In Redis 7.0, a read inside a script tracks the script's declared keys instead.
                    script_command = self.commands.find(asked)
                    command = script_command if script_command is not None else command
                    argv = asked
                self.remember(client.client_id, command, argv)
        if (
            self.loop_state.depth == 0
            and client.queued is None
            and not command.full_name.startswith(b"client|")
            and not client.is_waiting()
        ):
            state.caching_requested = False

    def remember(self, client_id: i64, command: Command, argv: list[bytes]) -> None:
        by_slot = self.by_slot
        for reference in find_keys(command, argv):
            key = argv[reference.position]
            readers = self.table.setdefault(key, {})
            if by_slot is not None and not readers:
                by_slot.setdefault(int(key_slot(key)), {})[key] = None
            if client_id not in readers:
                readers[client_id] = None
                self.items += 1
        self.active = True
        self.limit()

    def limit(self) -> None:
        """Enforce tracking-table-max-keys by invalidating the oldest keys."""
        most = self.settings.tracking_table_max_keys
        while most > 0 and len(self.table) > most:
            if not self.oldest:
                # Fetch a batch: deleted dict entries leave gaps that every search for the first key has to skip.
                self.oldest = list(islice(self.table, OLDEST_KEYS))
                self.oldest.reverse()
            key = self.oldest.pop()
            if key in self.table:
                self.invalidate_readers(key, None)

    # -- invalidation -------------------------------------------------------------------------------------

    def invalidate(self, key: bytes) -> None:
        """Send or queue invalidations for a modified or deleted key."""
        if self.prefixes:
            # With BCAST and NOLOOP, a client is still notified of its scripts' writes.
            current = self.loop_state.running
            for length in self.prefix_lengths:
                prefix = key[:length]
                if prefix in self.prefixes:
                    self.changed.setdefault(prefix, {})[key] = current
        if key in self.table:
            self.invalidate_readers(key, self.loop_state.served())

    def invalidate_readers(self, key: bytes, current: Client | None) -> None:
        """Notify the clients that read a key, once. With NOLOOP, the client that changed it is skipped."""
        readers = self.table.pop(key)
        if self.by_slot is not None:
            slot = int(key_slot(key))
            keys = self.by_slot[slot]
            del keys[key]
            if not keys:
                del self.by_slot[slot]
        self.items -= i64(len(readers))
        self.update_active()
        encoded = self.encode([key], len(readers))
        for client_id in readers:
            client = self.clients.get(client_id)
            if client is None:
                continue
            state = client.tracking
            if state is None or state.broadcasting or (state.no_loop and client is current):
                continue
            self.send(client, state, encoded)

    def invalidate_slots(self, slots: list[int]) -> None:
        """Invalidate the keys of slots that moved, because another server may now change or create them."""
        by_slot = self.by_slot
        if by_slot:
            for slot in slots:
                for key in list(by_slot.get(slot, ())):
                    self.invalidate_readers(key, None)

    def send_flush(self) -> None:
        """Invalidate every client's entire cache, after a flush or before a handover."""
        self.flush_due = False
        self.table = {}
        if self.by_slot is not None:
            self.by_slot = {}
        self.items = 0
        self.update_active()
        if self.tracking_clients == 0:
            return
        self.loop_state.record_message(0, self.tracking_clients, False)
        for client in list(self.clients.values()):
            self.invalidate_all(client)

    def invalidate_all(self, client: Client) -> None:
        """Invalidate one client's entire cache, if it has tracking on."""
        state = client.tracking
        if state is not None:
            self.send(client, state, SharedMessage(b"_\r\n" if client.reply.protocol > 2 else b"$-1\r\n"))

    def broadcast(self) -> None:
        """Send BCAST clients the keys that changed since the last call."""
        changed = self.changed
        self.changed = {}
        for prefix in sorted(changed):
            keys = sorted(changed[prefix])
            encoded = self.encode(keys, len(self.prefixes.get(prefix, {})))
            writers = set(changed[prefix].values())
            for client in list(self.prefixes.get(prefix, {})):
                state = client.tracking
                if state is None:
                    continue
                if not (state.no_loop and client in writers):
                    self.send(client, state, encoded)
                elif len(writers) > 1:
                    news = [key for key in keys if changed[prefix][key] is not client]
                    self.send(client, state, self.encode(news, 1))

    # -- messages -----------------------------------------------------------------------------------------

    def encode(self, keys: list[bytes], receivers: i64) -> SharedMessage:
        data = request_bytes(keys)
        self.loop_state.record_message(len(data), receivers, is_worth_sharing(len(data), 1))
        return SharedMessage(data)

    def send(self, client: Client, state: TrackingState, keys: SharedMessage) -> None:
        """Send a message with these encoded keys to a client, or to the client that it redirects to."""
        receiver = client
        if state.redirect != 0:
            if state.awaits_target:
                return
            other = self.clients.get(state.redirect)
            if other is None:
                state.is_broken = True
                self.notify_redirect_broken(client, state)
                return
            receiver = other
        reply = self.writer_to(receiver)
        if reply.protocol > 2:
            reply.raw(b">2\r\n$10\r\ninvalidate\r\n")
        elif state.redirect != 0 and receiver.is_subscribed():
            reply.push(3)
            reply.bulk(b"message")
            reply.bulk(CHANNEL)
        else:
            return
        if is_worth_sharing(len(keys.data), 1):
            receiver.write_shared(reply, keys)
        else:
            reply.raw(keys.data)
        receiver.mark_pending()

    def notify_redirect_broken(self, client: Client, state: TrackingState) -> None:
        """Notify a client that its redirect target has disconnected."""
        if client.reply.protocol > 2:
            reply = self.writer_to(client)
            reply.push(2)
            reply.bulk(b"tracking-redir-broken")
            reply.integer(state.redirect)
            client.mark_pending()

    def writer_to(self, receiver: Client) -> ReplyWriter:
        """The writer for a message to a client. For the running client, the message follows the command's reply."""
        return receiver.after_reply_writer() if receiver is self.loop_state.served() else receiver.reply
