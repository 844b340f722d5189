"""Client: the engine's state for one connection, or for an internal caller without one.

It holds state only, no command logic. Sockets are behind ClientTransport, which the server layer implements; an
in-process client has a no-op transport.

Invariants: `flags` is non-zero exactly when the engine must run extra checks before a command; a client whose reply
buffer was written outside its own command is in `LoopState.pending`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.clock import Clock
from gossamer.base.limits import REPLAYED_BULK_BYTES, SANITIZE_ALWAYS, SANITIZE_CLIENTS
from gossamer.commands.session import Session
from gossamer.commands.table import Command
from gossamer.engine.access.users import SKIP_SANITIZE, User
from gossamer.engine.clients.lost_peers import LostPeers
from gossamer.engine.clients.shared_output import (
    SharedMessage,
    SharedOutput,
)
from gossamer.engine.deferring.backlog import (
    PRODUCER_DIVISOR,
    RECEIVER_BYTES,
    SHARED_DIVISOR,
    Backlog,
)
from gossamer.engine.deferring.budgets import Budgets
from gossamer.engine.deferring.write_batch import WriteBatch
from gossamer.engine.server_flags import ServerFlags
from gossamer.engine.waits.reasons import KEYS, POLL, RELAYED, Reason
from gossamer.engine.waits.wait import ASKED, NO_WORDS, RUNNING, Wait
from gossamer.keyspace.keyspace import Keyspace
from gossamer.resp.writer import ReplyWriter

# Bits of Client.flags.
CLIENT_NEEDS_AUTH: Final = 1 << 0
CLIENT_MULTI: Final = 1 << 1
CLIENT_PUBSUB: Final = 1 << 2
CLIENT_REPLY_SUPPRESSED: Final = 1 << 3  # CLIENT REPLY OFF or SKIP, or a replica
CLIENT_NO_TOUCH: Final = 1 << 4
CLIENT_CLOSING: Final = 1 << 5
CLIENT_ACL_RESTRICTED: Final = 1 << 6  # its ACL user is restricted
CLIENT_TRACKING: Final = 1 << 7
CLIENT_LARGE_REQUEST: Final = 1 << 8  # its input may hold a request that COMMANDLOG must log as large

CLIENT_CAPA_REDIRECT: Final = 1 << 16  # CLIENT CAPA redirect: it follows -REDIRECT
CLIENT_ASKING: Final = 1 << 9  # ASKING applies to its next command
CLIENT_ADMITTED: Final = 1 << 10  # its request is resuming, and needs only a part of the checks
CLIENT_ON_PROBATION: Final = 1 << 11  # beyond `maxclients`: it may send only the handshake of a peer
CLIENT_SUSPENDED: Final = 1 << 12  # its subscriptions or tracking are moving to a group's next primary
CLIENT_SENTINEL_PORT: Final = 1 << 13  # it has connected to `group-sentinel-port`
CLIENT_NO_DATA_ACCESS: Final = (
    1 << 17
)  # `durability quorum`: the client has not accessed data yet, so its replies need not wait for a commit

SHARD_LINK_BYTES: Final = 1 << 30  # in each direction, instead of the limits of clients

REPLY_ON: Final = 0
REPLY_OFF: Final = 1
REPLY_SKIP: Final = 2  # drops the reply of the next command
REPLY_SKIPPING: Final = 3  # the command whose reply is dropped is running

# After a refused write: a pipeline gets its replies, and a client reconnects at most this often.
STANDBY_CLOSE_DELAY_US: Final = 1_000_000


@mypyc_attr(allow_interpreted_subclasses=True)
class ClientTransport:
    """The engine's interface to a client's connection."""

    def close(self) -> None:
        """Close the connection immediately."""

    def kill(self) -> None:
        """Free the client immediately. The connection still gets the replies that wait for a commit."""
        self.close()

    def flush(self) -> None:
        """Send the contents of the client's reply buffer."""

    def flush_or_defer(self) -> None:
        """flush(), but leave the write to deferring/writes.py if this iteration has no time for it."""
        self.flush()

    def send_owed(self) -> None:
        """Write the output that was deferred."""

    def send_released(self, pieces: list[bytes]) -> None:
        """Send output that reply_hold.py held back until a majority of servers had the writes that it may reveal."""

    def share(self, message: SharedMessage) -> bool:
        """Append bytes to the client's replies without copying them; False if that is not possible."""
        return False

    def prefer(self) -> None:
        """The client has become a peer: read its input even when thousands of others are waiting."""

    def gathered_bytes(self) -> i64:
        """Reply bytes moved out of the writer and waiting for the next flush."""
        return 0

    def resume(self) -> None:
        """Run the requests that arrived while the client was blocked."""

    def unsent_bytes(self) -> i64:
        """Reply bytes moved out of the writer but not yet sent, without those that are only deferred."""
        return 0

    def input_bytes(self) -> i64:
        """Buffered request bytes, including those of the requests being executed."""
        return 0

    def announced_bytes(self) -> i64:
        """Bytes of a large argument that have not arrived yet."""
        return 0

    def inline_bytes(self, argv: list[bytes]) -> i64:
        """The length of this request if it was sent as an inline command, else 0."""
        return 0

    def accept_long_arguments(self) -> None:
        """Stop applying `proto-max-bulk-len` to the requests of this connection."""

    def is_encrypted(self) -> bool:
        """Whether the client uses TLS."""
        return False

    def local_address(self) -> bytes:
        """The address to which the client has connected, from the system."""
        return b""


class Watch:
    """One WATCHed key of one client."""

    def __init__(self, client: Client, db_index: i64, key: bytes, was_expired: bool) -> None:
        self.client: Client = client
        self.db_index: i64 = db_index
        self.key: bytes = key
        self.was_expired: bool = was_expired


def is_blocked(client: Client) -> bool:
    """Whether the client has a wait, so that its next request must not run yet.

    Running a command changes the answer. An inline `is None` test would be narrowed by the type checker and optimized
    away by mypyc, so this is a function.
    """
    return client.wait is not None


def is_rerun(client: Client) -> bool:
    """Whether the client's running command has run before, and has waited since."""
    return client.wait is not None and client.wait.has_run


@final
class TrackingState:
    """One client's CLIENT TRACKING options."""

    def __init__(self) -> None:
        self.redirect: i64 = 0  # id of the client that receives invalidations; 0: this one
        self.broadcasting: bool = False
        self.opts_in: bool = False
        self.opts_out: bool = False
        self.no_loop: bool = False
        self.caching_requested: bool = False  # CLIENT CACHING, for the next command
        self.is_broken: bool = False  # the redirect target has disconnected
        self.awaits_target: bool = False  # the redirect target is still moving here from a former primary
        self.prefixes: list[bytes] = []


@final
class LoopState:
    """State shared by all clients of an engine: the cached time, the running client, and clients with pending replies.

    An iteration of the event loop begins with Engine.begin_iteration() and ends with Engine.end_iteration().
    """

    def __init__(self, clock: Clock, server_flags: ServerFlags) -> None:
        self.clock: Clock = clock
        self.budgets: Budgets = Budgets(clock)
        self.backlog: Backlog = Backlog(server_flags)
        self.now_us: i64 = clock.now_us()
        self.running: Client | None = (
            None  # the client whose command is running; inside a script, the script client
        )
        self.depth: i64 = 0  # nesting depth of EXEC and EVAL
        self.unit_unix_us: i64 = 0  # when the outermost EXEC or EVAL began
        self.pending: list[Client] = []  # clients to flush at the end of the iteration
        self.write_batch: WriteBatch = WriteBatch()
        self.resumed: list[Client] = []  # unblocked clients whose buffered requests have yet to run
        self.work: list[Callable[[], bool]] = []  # each runs once per iteration, until it returns False
        self.is_behind: bool = False  # a budget has left work for the next iteration
        self.lost_peers: LostPeers = LostPeers(clock)

    def add_work(self, step: Callable[[], bool]) -> None:
        self.work.append(step)
        self.is_behind = True

    def record_message(self, size: i64, receivers: i64, is_shared: bool) -> None:
        """Add a message to the backlog, and charge it to the client whose request has caused it."""
        each: i64 = max(size // SHARED_DIVISOR if is_shared else size, i64(RECEIVER_BYTES))
        total: i64 = each * receivers + (size if is_shared else i64(0))
        self.backlog.add(total)
        producer = self.served()
        if producer is not None:
            if producer.produced_round != self.backlog.round:
                producer.produced_round = self.backlog.round
                producer.produced_bytes = 0
            producer.produced_bytes += total

    def begin(self) -> None:
        """Refresh the cached time at the start of an iteration."""
        self.now_us = self.clock.wake_us()

    def unix_us(self) -> i64:
        """`now_us` as wall-clock time, for display."""
        return self.now_us + self.clock.steps_us

    def runs_command(self) -> bool:
        """Whether a command is running. A slow one may run the event loop from inside."""
        return self.running is not None

    def served(self) -> Client | None:
        """The client whose request is running; inside a script, the script's caller."""
        running = self.running
        if running is not None and running.caller is not None:
            return running.caller
        return running

    def enter_unit(self) -> None:
        """Enter a command that runs other commands. The time is frozen for them."""
        if self.depth == 0:
            self.unit_unix_us = self.unix_us()
        self.depth += 1

    def leave_unit(self, started_us: i64) -> i64:
        """End the command that enter_unit() began; returns the elapsed microseconds."""
        self.depth -= 1
        return self.now_us - started_us


class Client(Session):
    """Per-client state. `client_id` is unique for the server's lifetime, and 0 for internal clients.

    Subsystems keep their per-client data here, for quick access on each request.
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
        self.has_logged_in: bool = (
            False  # by a password or a certificate, not as the default user without one
        )
        self.credential: bytes = b""  # the hash of that password
        self.confirmed_generation: bytes = (
            b""  # its user's, once the login is confirmed (access/confirming.py)
        )
        self.is_replay_source: bool = False  # its commands come from an AOF, the primary or a slot migration
        self.user: User = user
        self.name: bytes = b""
        self.library_name: bytes = b""
        self.library_version: bytes = b""
        self.address: bytes = b""
        self.local_address: bytes = b""  # empty until it is known: read it through server_address()
        self.descriptor: i64 = -1
        self.over_unix_socket: bool = False
        self.is_forwarded: bool = False  # it is connected to another member of the group
        self.is_on_other_host: bool = False  # and so is that member, whatever `address` says
        self.uses_scripts: bool = False  # it may rely on the script cache
        self.knows_its_id: bool = False  # others may name it by its ID
        self.has_named_group: bool = False  # it is a member's link, and has sent REPLCONF group-identity
        self.member_process: bytes = b""  # the process whose secret that request had
        self.created_us: i64 = self.loop_state.now_us
        self.last_interaction_us: i64 = self.loop_state.now_us
        self.last_command: Command | None = None
        # Only for the script client, which runs a script's commands: the script's caller, and the caller's request.
        self.caller: Client | None = None
        self.caller_request: list[bytes] = []
        self.commands_processed: i64 = 0
        self.input_total_bytes: i64 = 0
        self.output_total_bytes: i64 = 0
        self.reply_mode: i64 = REPLY_ON
        self.kept_pushes: ReplyWriter | None = None  # pushes to send after the running command's reply
        self.pending: bool = False
        self.has_new_input: bool = False  # since the last flush, which is then not deferred
        self.shared: SharedOutput | None = None
        self.produced_bytes: i64 = 0  # of the backlog, in `produced_round`
        self.produced_round: i64 = 0
        self.close_after_reply: bool = False
        self.closed: bool = False
        self.is_closed_by_server: bool = False  # as opposed to by its peer or the network
        self.no_evict: bool = False
        self.is_peer: bool = False  # a replica, a member or a Sentinel, which clients must not delay
        self.has_sent_replconf: bool = False  # while on probation
        self.link_command: Command | None = None  # REPLCONF, once another shard has sent a request with it
        self.accounted_bytes: i64 = 0  # counted against maxmemory-clients; see clients/eviction.py
        self.held_bytes: i64 = 0  # counted in `used_memory`; see clients/eviction.py
        self.is_dropped: bool = False  # exceeded a limit: close without sending buffered output
        self.last_write: i64 = 0  # AOF offset after its last write
        self.is_replica: bool = False  # it has requested the replication stream
        self.last_offset: i64 = 0  # replication offset after its last write
        self.uncommitted_bytes: i64 = 0  # output held back by reply_hold.py
        self.named_primary: bytes = b""  # host:port in its last hello message to a primary without a quorum
        self.quorum_member: bytes = b""  # `durability quorum`: the peer's id, on its control connection
        self.is_import_source: bool = False
        self.writes_to_standby: bool = False  # write protection does not apply to it
        self.standby_close_us: i64 = 0  # when write protection closes it, after a refused write; 0: never
        self.read_events: i64 = 0
        self.monitor: bool = False
        self.debug_mode: i64 = 0  # SCRIPT DEBUG mode; see engine/scripts/debugger.py
        self.soft_limit_since_us: i64 = 0
        # MULTI and WATCH
        self.queued: list[list[bytes]] | None = None
        self.queued_database: i64 = 0  # database of the next queued command, for ACL checks
        self.queued_bytes: i64 = 0
        self.queued_flags: i64 = 0  # union of the queued commands' flags
        self.queued_missing_flags: i64 = 0  # flags that at least one queued command lacks
        self.queue_broken: bool = False
        self.executing: i64 = 0  # number of commands in the transaction that EXEC is running
        self.watches: list[Watch] = []
        self.watch_dirty: bool = False
        self.wait: Wait | None = None  # see waits/lifecycle.py
        self.reads_replica: bool = False  # READONLY: this replica may serve its reads
        self.tracking: TrackingState | None = None
        # Pub/sub
        self.channels: dict[bytes, None] = {}
        self.patterns: dict[bytes, None] = {}
        self.shard_channels: dict[bytes, None] = {}

    def is_script(self) -> bool:
        return self.caller is not None

    def reads_own_member(self) -> bool:
        return (self.caller or self).reads_replica

    def wait_for(self, reason: Reason, timeout_ms: i64) -> Wait:
        """From a command, which must then return without a reply: make its request wait.

        A request that waits again keeps its first deadline. With timeout_ms 0, there is none.
        """
        wait = self.wait
        if wait is None:
            wait = Wait(reason)
            self.wait = wait
        else:
            wait.reason = reason
            wait.phase = ASKED
        if timeout_ms > 0 and wait.deadline_ms == 0:
            wait.deadline_ms = self.loop_state.clock.wake_us() // 1000 + timeout_ms
        return wait

    def carry(self, data: bytes) -> None:
        """After wait_for(): keep data with the request, even if that moves to another member."""
        assert self.wait is not None
        self.wait.carried = data

    def cancel_asked_wait(self) -> None:
        """The running command has failed, so it does not wait even if it has asked to."""
        wait = self.wait
        if wait is not None and wait.phase == ASKED:
            if wait.request is NO_WORDS:
                self.wait = None
            else:
                wait.phase = RUNNING

    def is_waiting(self) -> bool:
        """Whether its request waits, or has asked to. Unlike is_blocked(), false while a resumed request runs."""
        return self.wait is not None and self.wait.phase != RUNNING

    def waits_for(self, reason: Reason) -> bool:
        return self.wait is not None and self.wait.reason is reason

    def is_relayed(self) -> bool:
        """Whether it is connected here, and its session is on the primary of the group."""
        return self.waits_for(RELAYED)

    def block(self, keys: list[bytes], timeout_ms: i64) -> None:
        self.block_for(KEYS, keys, timeout_ms)

    def block_and_poll(self, keys: list[bytes], timeout_ms: i64) -> None:
        self.block_for(POLL, keys, timeout_ms)

    def block_for(self, reason: Reason, keys: list[bytes], timeout_ms: i64) -> None:
        wait = self.wait_for(reason, timeout_ms)
        if wait.keys is NO_WORDS:
            wait.keys = keys if len(keys) == 1 else list(dict.fromkeys(keys))

    def retry_as(self, argv: list[bytes], last_argv: list[bytes] | None) -> None:
        wait = self.wait
        assert wait is not None
        wait.argv = argv
        wait.last_argv = last_argv

    def ready_key(self) -> bytes | None:
        return None if self.wait is None else self.wait.ready_key

    def push_writer(self, is_message: bool) -> ReplyWriter:
        """The writer for a push message: the reply buffer, or a buffer sent after the running command's reply.

        CLIENT REPLY suppresses replies, not pushes. Since 7.2, a message that a client publishes to itself follows
        the reply.
        """
        if self.flags & CLIENT_REPLY_SUPPRESSED == 0 and (not is_message or not self.limits.compat.since_72):
            return self.reply
        return self.after_reply_writer() if self.loop_state.served() is self else self.reply

    def after_reply_writer(self) -> ReplyWriter:
        """The writer for output that must follow the running command's reply."""
        writer = self.kept_pushes
        if writer is None:
            writer = ReplyWriter(self.limits.compat)
            writer.set_limit(self.reply.limit)
            self.kept_pushes = writer
        writer.protocol = self.reply.protocol
        return writer

    def send_kept_pushes(self) -> None:
        """After a command, append the pushes that it generated for its own client."""
        writer = self.kept_pushes
        if writer is not None:
            self.kept_pushes = None
            if writer.is_discarding:
                self.drop()
            self.reply.raw(writer.out.getvalue())

    def free_queued_commands(self) -> None:
        """Free the queued commands of a transaction that is bound to fail, as Valkey does."""
        if self.queued and self.limits.compat.frees_aborted_transaction:
            self.queued = []
            self.queued_bytes = 0

    def act_as(self, user: User, authenticated: bool) -> None:
        """Set the client's user and authentication state."""
        self.user = user
        self.authenticated = authenticated
        self.set_flag(CLIENT_NEEDS_AUTH, not authenticated)
        self.set_flag(CLIENT_ACL_RESTRICTED, not user.unrestricted)

    def log_in_as(self, user: User) -> None:
        self.act_as(user, True)
        self.has_logged_in = True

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
        return not self.is_replay_source and self.user.sanitize != SKIP_SANITIZE

    def is_shard_link(self) -> bool:
        """Whether this connection carries another node's queries. Any other command makes it a normal client."""
        return self.link_command is not None and self.last_command is self.link_command

    def longest_string_bytes(self) -> i64:
        limit: i64 = self.limits.proto_max_bulk_len_bytes
        if self.is_replay_source and limit < REPLAYED_BULK_BYTES:
            return REPLAYED_BULK_BYTES
        return limit

    def mark_pending(self) -> None:
        """Schedule the reply buffer to be sent at the end of the event loop iteration."""
        if not self.pending:
            self.pending = True
            self.loop_state.pending.append(self)

    def mark_as_peer(self) -> None:
        if not self.is_peer:
            self.is_peer = True
            self.transport.prefer()
            if not self.quorum_member:
                self.loop_state.lost_peers.record_arrived()

    def is_link(self) -> bool:
        """Whether it is another server, whose requests and output are never deferred."""
        return self.is_peer or self.is_replica or self.is_replay_source or self.is_shard_link()

    def is_producer(self) -> bool:
        """Whether its requests have recently caused many messages."""
        backlog = self.loop_state.backlog
        is_recent: bool = self.produced_round + 1 >= backlog.round
        return is_recent and self.produced_bytes * PRODUCER_DIVISOR >= backlog.limit_bytes

    def write_shared(self, reply: ReplyWriter, message: SharedMessage) -> None:
        """Append a message to one of this client's writers, if possible without copying it."""
        if reply is not self.reply or self.loop_state.served() is self or not self.transport.share(message):
            reply.raw(message.data)

    def subscription_count(self) -> i64:
        """Channels plus patterns: the count in (P)SUBSCRIBE and (P)UNSUBSCRIBE replies."""
        return i64(len(self.channels)) + i64(len(self.patterns))

    def server_address(self) -> bytes:
        """The address to which the client has connected (`laddr`)."""
        if not self.local_address:
            self.local_address = self.transport.local_address()
        return self.local_address

    def is_local(self) -> bool:
        """Whether the client is on this machine, as the `local` value of the enable-* directives requires."""
        return not self.is_on_other_host and (
            self.over_unix_socket or self.address.startswith((b"127.", b"[::1]"))
        )

    def is_subscribed(self) -> bool:
        return self.flags & CLIENT_PUBSUB != 0

    def set_no_touch(self, on: bool) -> None:
        """CLIENT NO-TOUCH: this client's reads do not update LRU/LFU data."""
        self.set_flag(CLIENT_NO_TOUCH, on)

    def is_asking(self) -> bool:
        """Whether ASKING is in effect, so that the command may access a slot being imported."""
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
        """Discard the reply that starts at `mark` if CLIENT REPLY suppresses it. This consumes a SKIP."""
        if self.reply_mode != REPLY_ON:
            self.reply.out.truncate(mark)
            if self.reply.is_discarding and not self.is_dropped:
                self.reply.set_limit(self.reply.limit)
            if self.reply_mode == REPLY_SKIPPING:
                self.set_reply_mode(REPLY_ON)

    def drop(self) -> None:
        """Discard the client's replies and further requests; the next flush closes it. Safe inside any command."""
        self.is_dropped = True
        self.reply.start_discarding()
        self.close_after_reply = True
        self.set_flag(CLIENT_CLOSING, True)

    def note_refused_write(self) -> None:
        """On a standby site. Most libraries resolve the server's name again only after they lose the connection."""
        if self.standby_close_us == 0:
            self.standby_close_us = self.loop_state.now_us + STANDBY_CLOSE_DELAY_US

    def close_soon(self) -> None:
        """Close the connection after sending the pending replies."""
        self.close_after_reply = True
        self.set_flag(CLIENT_CLOSING, True)
        self.mark_pending()
