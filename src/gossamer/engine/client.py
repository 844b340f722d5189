"""A client: what the engine knows of one connection (or of a caller without one).

It owns the client's own state and no behaviour of commands. Sockets are behind ClientTransport, which the server
layer implements; an in-process client has the transport that does nothing.

Invariants: `flags` is non-zero exactly when some state makes the engine look closer before it runs a command;
a client whose reply buffer was written outside its own command stands in the iteration's `pending` list.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.clock import Clock
from gossamer.base.limits import REPLAYED_BULK_BYTES, SANITIZE_ALWAYS, SANITIZE_CLIENTS
from gossamer.commands.session import Session
from gossamer.commands.table import Command
from gossamer.engine.access.users import SKIP_SANITIZE, User
from gossamer.keyspace.keyspace import Keyspace
from gossamer.resp.writer import ReplyWriter

# Bits of Client.flags.
CLIENT_NEEDS_AUTH: Final = 1 << 0
CLIENT_MULTI: Final = 1 << 1
CLIENT_PUBSUB: Final = 1 << 2
CLIENT_REPLY_SUPPRESSED: Final = 1 << 3  # CLIENT REPLY OFF or SKIP, or a replica
CLIENT_NO_TOUCH: Final = 1 << 4
CLIENT_CLOSING: Final = 1 << 5
CLIENT_ACL_RESTRICTED: Final = 1 << 6  # its user may not do everything
CLIENT_TRACKING: Final = 1 << 7
CLIENT_LARGE_REQUEST: Final = 1 << 8  # what has arrived may hold a request for the log of large ones

CLIENT_CAPA_REDIRECT: Final = 1 << 16  # CLIENT CAPA redirect: it follows -REDIRECT
CLIENT_ASKING: Final = 1 << 9  # ASKING counts for its next command
GATE_NO_DATA: Final = 1 << 17  # durability quorum: it has not accessed data yet, so its replies need not wait

REPLY_ON: Final = 0
REPLY_OFF: Final = 1
REPLY_SKIP: Final = 2  # drops the reply of the next command
REPLY_SKIPPING: Final = 3  # that command runs


@mypyc_attr(allow_interpreted_subclasses=True)
class ClientTransport:
    """What the engine asks of whoever carries a client's bytes."""

    def close(self) -> None:
        """Close the connection at once."""

    def flush(self) -> None:
        """Send what the client's reply buffer holds."""

    def send_released(self, pieces: list[bytes]) -> None:
        """Send output that was held until its commit."""

    def gathered_bytes(self) -> i64:
        """Reply bytes that left the writer and wait for the next flush."""
        return 0

    def resume(self) -> None:
        """The client waits no longer: run the requests that have arrived meanwhile."""

    def unsent_bytes(self) -> i64:
        """Reply bytes that left the writer and are not sent yet."""
        return 0

    def input_bytes(self) -> i64:
        """Bytes of requests that are buffered; of those that run now as well."""
        return 0

    def announced_bytes(self) -> i64:
        """Bytes of a large argument that are still to come."""
        return 0

    def inline_bytes(self, argv: list[bytes]) -> i64:
        """The length of this request if it was sent as an inline command, else 0."""
        return 0

    def is_encrypted(self) -> bool:
        """Whether the client speaks TLS."""
        return False


class Watch:
    """One WATCHed key of one client."""

    def __init__(self, client: Client, db_index: i64, key: bytes, was_expired: bool) -> None:
        self.client: Client = client
        self.db_index: i64 = db_index
        self.key: bytes = key
        self.was_expired: bool = was_expired


def is_blocked(client: Client) -> bool:
    """Whether a command of the client waits. A question of its own: running a command changes the answer, and a
    comparison with None in place would be taken as settled by the compiler."""
    return client.blocked_command is not None


@final
class TrackingState:
    """How one client tracks."""

    def __init__(self) -> None:
        self.redirect: i64 = 0  # the client that gets the messages; 0: this one
        self.broadcasting: bool = False
        self.opts_in: bool = False
        self.opts_out: bool = False
        self.no_loop: bool = False
        self.caching_requested: bool = False  # CLIENT CACHING, for the next command
        self.is_broken: bool = False  # the client that the messages go to is gone
        self.prefixes: list[bytes] = []


@final
class LoopState:
    """What all clients of one engine share: the time of the iteration under way, who is served in it, who has a reply.

    An iteration begins with Engine.begin_iteration() and ends with Engine.end_iteration().
    """

    def __init__(self, clock: Clock) -> None:
        self.clock: Clock = clock
        self.now_us: i64 = clock.now_us()
        self.running: Client | None = (
            None  # whose command runs; while a script runs one, that is the script's client
        )
        self.depth: i64 = 0  # of commands that run others (EXEC, EVAL)
        self.unit_unix_us: i64 = 0  # when the outermost of them began
        self.pending: list[Client] = []  # whose replies leave at the end
        self.resumed: list[Client] = []  # who wait no longer; what they sent meanwhile has still to run

    def begin(self) -> None:
        """Read the clock."""
        self.now_us = self.clock.wake_us()

    def unix_us(self) -> i64:
        """The wall clock's time of now_us, for what people read."""
        return self.now_us + self.clock.steps_us

    def runs_command(self) -> bool:
        """Whether a command is under way: one that takes long lets the loop turn."""
        return self.running is not None

    def served(self) -> Client | None:
        """Whose request runs, be it by way of a script."""
        running = self.running
        if running is not None and running.caller is not None:
            return running.caller
        return running

    def enter_unit(self) -> None:
        """A command begins to call others, for which time stands still."""
        if self.depth == 0:
            self.unit_unix_us = self.unix_us()
        self.depth += 1

    def leave_unit(self, begun_us: i64) -> i64:
        """It has called the last one; the us that they took together."""
        self.depth -= 1
        return self.now_us - begun_us


class Client(Session):
    """What every part of the engine knows of a client; `client_id` is unique for the life of the server, 0 if hidden.
    Each part of the engine keeps here what it must find at once when the client's next request comes.
    """

    def __init__(
        self, loop_state: LoopState, keyspace: Keyspace, reply: ReplyWriter, client_id: i64, user: User
    ) -> None:
        super().__init__(keyspace, reply)
        self.loop_state: LoopState = loop_state
        self.client_id: i64 = client_id
        self.transport: ClientTransport = ClientTransport()
        self.flags: i64 = 0
        self.authenticated: bool = True
        self.brings_own_data: bool = False  # it loads a file, or is the link to the primary
        self.user: User = user
        self.name: bytes = b""
        self.library_name: bytes = b""
        self.library_version: bytes = b""
        self.address: bytes = b""
        self.local_address: bytes = b""
        self.descriptor: i64 = -1
        self.over_unix_socket: bool = False
        self.created_us: i64 = self.loop_state.now_us
        self.last_interaction_us: i64 = self.loop_state.now_us
        self.last_command: Command | None = None
        # Of the client through which scripts run commands: for whom it does so now, and what that client asked.
        self.caller: Client | None = None
        self.caller_request: list[bytes] = []
        self.commands_processed: i64 = 0
        self.input_total_bytes: i64 = 0
        self.output_total_bytes: i64 = 0
        self.reply_mode: i64 = REPLY_ON
        self.kept_pushes: ReplyWriter | None = None  # what follows the reply of the command that runs
        self.pending: bool = False
        self.close_after_reply: bool = False
        self.closed: bool = False
        self.no_evict: bool = False
        self.accounted_bytes: i64 = 0  # against maxmemory-clients; engine/clients/eviction.py's
        self.held_bytes: i64 = 0  # in `used_memory`; engine/clients/eviction.py's
        self.is_dropped: bool = False  # over a limit: its connection closes without sending what is buffered
        self.last_write: i64 = 0  # what was fed to the append only file ended here then
        self.is_replica: bool = False  # it has asked for the stream of writes
        self.last_offset: i64 = 0  # and here in the stream for replicas
        self.uncommitted_bytes: i64 = 0  # of its output, in reply_hold.py
        self.quorum_member: bytes = b""  # whose control connection it is
        self.is_import_source: bool = False
        self.read_events: i64 = 0
        self.monitor: bool = False
        self.debug_mode: i64 = 0  # of the scripts that it sends: see engine/scripts/debugger.py
        self.soft_limit_since_us: i64 = 0
        # MULTI and WATCH
        self.queued: list[list[bytes]] | None = None
        self.queued_database: i64 = 0  # where the next queued request will run, for access rules
        self.queued_bytes: i64 = 0
        self.queued_flags: i64 = 0  # of all queued commands together
        self.queued_lacks: i64 = 0  # flags that at least one of them has not
        self.queue_broken: bool = False
        self.executing: i64 = 0  # so many commands of the transaction that EXEC runs now
        self.watches: list[Watch] = []
        self.watch_dirty: bool = False
        # Blocking: the command that waits, and on what
        self.blocked_argv: list[bytes] | None = None
        self.blocked_request: list[bytes] = []  # as the client sent it, for the slow log
        self.blocked_command: Command | None = None
        self.blocked_on: list[bytes] = []
        self.blocked_db: i64 = 0
        self.blocked_until_ms: i64 = 0
        self.paused: bool = False
        self.reads_replica: bool = (
            False  # READONLY: reads of what this node replicates need not be redirected
        )
        self.tracking: TrackingState | None = None
        # Pub/sub
        self.channels: dict[bytes, None] = {}
        self.patterns: dict[bytes, None] = {}
        self.shard_channels: dict[bytes, None] = {}

    def is_script(self) -> bool:
        return self.caller is not None

    def push_writer(self, is_message: bool) -> ReplyWriter:
        """Where a push is to be written: among the replies, or behind the reply of the command that runs.

        CLIENT REPLY silences replies, not pushes; and since 7.2 a message to oneself follows the reply.
        """
        if self.flags & CLIENT_REPLY_SUPPRESSED == 0 and (not is_message or not self.limits.compat.since_72):
            return self.reply
        return self.later_writer() if self.loop_state.served() is self else self.reply

    def later_writer(self) -> ReplyWriter:
        """Takes what must follow the reply of the client's command that runs."""
        writer = self.kept_pushes
        if writer is None:
            writer = ReplyWriter(self.limits.compat)
            writer.set_limit(self.reply.limit)
            self.kept_pushes = writer
        writer.protocol = self.reply.protocol
        return writer

    def send_kept_pushes(self) -> None:
        """The command is over: what it pushed to its own client may leave."""
        writer = self.kept_pushes
        if writer is not None:
            self.kept_pushes = None
            if writer.is_discarding:
                self.drop()
            self.reply.raw(writer.out.getvalue())

    def give_up_queue(self) -> None:
        """The transaction that is being queued can only fail: Valkey frees at once what it holds."""
        if self.queued and self.limits.compat.frees_aborted_transaction:
            self.queued = []
            self.queued_bytes = 0

    def act_as(self, user: User, authenticated: bool) -> None:
        """Belong to a user from now on, who has logged in or not."""
        self.user = user
        self.authenticated = authenticated
        self.set_flag(CLIENT_NEEDS_AUTH, not authenticated)
        self.set_flag(CLIENT_ACL_RESTRICTED, not user.unrestricted)

    def set_tracking_flag(self, on: bool) -> None:
        self.set_flag(CLIENT_TRACKING, on)

    def reads_every_key(self, argv: list[bytes]) -> bool:
        command = self.last_command
        if self.flags & CLIENT_ACL_RESTRICTED == 0 or command is None:
            return True
        return self.user.reads_every_key(command, argv, self.db.index)

    def sanitizes_payloads(self) -> bool:
        mode: i64 = self.limits.sanitize_dump_payload
        if mode != SANITIZE_CLIENTS:
            return mode == SANITIZE_ALWAYS
        return not self.brings_own_data and self.user.sanitize != SKIP_SANITIZE

    def longest_string_bytes(self) -> i64:
        limit: i64 = self.limits.proto_max_bulk_len_bytes
        if self.brings_own_data and limit < REPLAYED_BULK_BYTES:
            return REPLAYED_BULK_BYTES
        return limit

    def mark_pending(self) -> None:
        """Its reply buffer has bytes to send at the end of the loop iteration."""
        if not self.pending:
            self.pending = True
            self.loop_state.pending.append(self)

    def subscription_count(self) -> i64:
        """Channels and patterns, the number that SUBSCRIBE and its kin reply."""
        return i64(len(self.channels)) + i64(len(self.patterns))

    def is_local(self) -> bool:
        """Whether it is on this machine, which opens what is protected as `local`."""
        return self.over_unix_socket or self.address.startswith((b"127.", b"[::1]"))

    def is_subscribed(self) -> bool:
        return self.flags & CLIENT_PUBSUB != 0

    def set_no_touch(self, on: bool) -> None:
        """CLIENT NO-TOUCH: reads of this client do not renew access fields."""
        self.set_flag(CLIENT_NO_TOUCH, on)

    def asks(self) -> bool:
        """Whether the command may meet a slot that is still arriving here."""
        return self.flags & CLIENT_ASKING != 0

    def set_flag(self, bit: i64, on: bool) -> None:
        if on:
            self.flags |= bit
        else:
            self.flags &= ~bit

    def set_reply_mode(self, mode: i64) -> None:
        """CLIENT REPLY: REPLY_ON, REPLY_OFF or REPLY_SKIP."""
        self.reply_mode = mode
        self.set_flag(CLIENT_REPLY_SUPPRESSED, mode != REPLY_ON)

    def drop_unwanted_reply(self, mark: i64) -> None:
        """A request has its reply, which begins at `mark`: drop it where CLIENT REPLY says so. That uses a SKIP up."""
        if self.reply_mode != REPLY_ON:
            self.reply.out.truncate(mark)
            if self.reply.is_discarding and not self.is_dropped:
                self.reply.set_limit(self.reply.limit)
            if self.reply_mode == REPLY_SKIPPING:
                self.set_reply_mode(REPLY_ON)

    def drop(self) -> None:
        """Discard its replies and run no further request; the next flush closes it. Safe inside any command."""
        self.is_dropped = True
        self.reply.start_discarding()
        self.close_after_reply = True
        self.set_flag(CLIENT_CLOSING, True)

    def close_soon(self) -> None:
        """Send what was replied so far, then close."""
        self.close_after_reply = True
        self.set_flag(CLIENT_CLOSING, True)
        self.mark_pending()
