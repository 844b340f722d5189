"""A complete server without sockets: execute(client, argv) writes the reply into client.reply.

Owns the server's subsystems and the path of a request through them:

    begin_iteration()    reads the clock
    execute()            dispatch/lookup.py finds the command, dispatch/admission.py decides whether it may run,
                         dispatch/calls.py runs it, waits/lifecycle.py makes it wait if needed, clients/blocking.py
                         serves the clients blocked on the keys that the command changed
    resume()             takes a request that has waited through execute() again
    end_iteration()      resumes woken requests and unblocked clients, makes writes durable, sends the replies

Higher layers are reached through backends (interfaces.py, and each client's ClientTransport).

Invariants: a reply is complete in the client's buffer before `execute` returns, unless the request waits; a
rejected request leaves exactly one error reply.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.errors import ServerEnds
from gossamer.base.limits import Limits
from gossamer.base.rng import Random64
from gossamer.commands.table import PROTECTED, READONLY, Command
from gossamer.config.config import Config
from gossamer.engine.access.enforcing import act_as_default
from gossamer.engine.access.fast_path import is_plainly_allowed
from gossamer.engine.access.users import Acl
from gossamer.engine.client import (
    CLIENT_ACL_RESTRICTED,
    CLIENT_ADMITTED,
    CLIENT_ASKING,
    CLIENT_LARGE_REQUEST,
    CLIENT_MULTI,
    CLIENT_NO_DATA_ACCESS,
    CLIENT_NO_TOUCH,
    CLIENT_REPLY_SUPPRESSED,
    CLIENT_SENTINEL_PORT,
    REPLY_SKIP,
    REPLY_SKIPPING,
    Client,
    LoopState,
    is_blocked,
    is_rerun,
)
from gossamer.engine.clients.acknowledgements import Acknowledgements
from gossamer.engine.clients.blocking import BlockedKeys, Blocking
from gossamer.engine.clients.eviction import ClientMemory, request_bytes
from gossamer.engine.clients.pausing import BY_FAILOVER, Pausing
from gossamer.engine.clients.pubsub import PubSub
from gossamer.engine.clients.sentinel_clients import SentinelClients
from gossamer.engine.clients.tracking import Tracking
from gossamer.engine.clients.watches import Watches
from gossamer.engine.debug.settings import DebugSettings
from gossamer.engine.deferring.budgets import SHORT, Budget
from gossamer.engine.deferring.writes import DeferredWrites
from gossamer.engine.dispatch.admission import (
    IGNORED,
    QUEUED,
    Admission,
    for_command,
    unknown_command,
)
from gossamer.engine.dispatch.calls import Calls
from gossamer.engine.dispatch.effects import Effects
from gossamer.engine.dispatch.forwarding import Forwarding
from gossamer.engine.dispatch.lookup import CommandTable
from gossamer.engine.dispatch.replica_clients import drop_reply
from gossamer.engine.dispatch.request_flags import request_flags
from gossamer.engine.dispatch.shared_changes import SharedChanges
from gossamer.engine.dispatch.snapshot_waits import SnapshotWaits
from gossamer.engine.interfaces import Backends
from gossamer.engine.keyspace_events import KeyspaceEvents
from gossamer.engine.observation.command_log import wire_bytes
from gossamer.engine.observation.key_sizes import KeySizes
from gossamer.engine.observation.logs import Logs
from gossamer.engine.observation.statistics import Statistics
from gossamer.engine.reply_hold import ReplyHold
from gossamer.engine.scripts.functions import Functions
from gossamer.engine.scripts.scripting import Scripts
from gossamer.engine.server_flags import (
    SERVER_BUSY,
    SERVER_IMPORTING,
    SERVER_LOADING,
    SERVER_MAXMEMORY,
    SERVER_NO_TOUCH,
    SERVER_RESUMING,
    ServerFlags,
)
from gossamer.engine.waits.lifecycle import Resumer, Waits
from gossamer.engine.waits.reasons import (
    ACKNOWLEDGEMENTS,
    BACKLOG,
    BLOCKED,
    ORDER,
    REASON_BY_NAME,
    SLOT_CHANGE,
    STARTED,
)
from gossamer.engine.waits.wait import RUNNING, WAITING
from gossamer.keyspace.change_guard import ChangeGuard
from gossamer.keyspace.compression.background import Compression
from gossamer.keyspace.events import KeyspaceListener
from gossamer.keyspace.keyspace import Keyspace
from gossamer.keyspace.own_expiry import ReplicaWrittenExpiries
from gossamer.keyspace.state import KeyspaceState
from gossamer.resp.errors import wrong_arity
from gossamer.resp.writer import ReplyWriter

HTTP_WORDS: Final = frozenset((b"post", b"host:"))


@final
class Caller(Client):
    """A client with a reference to its engine, which the engine's own commands (CLIENT, CONFIG, INFO ...) need."""

    def __init__(self, engine: Engine, client_id: i64) -> None:
        reply = ReplyWriter(engine.limits.compat)
        super().__init__(engine.loop_state, engine.keyspace, reply, client_id, engine.acl.default)
        self.engine: Engine = engine


@final
class Engine(Resumer):
    """Connects one server's subsystems.

    Each subsystem owns its state and receives only the others that it uses; this class implements only the request
    path.
    """

    def __init__(
        self, clock: Clock, limits: Limits, rng: Random64, databases: int, config: Config | None = None
    ) -> None:
        self.clock: Clock = clock
        self.server_flags: ServerFlags = ServerFlags()
        self.loop_state: LoopState = LoopState(clock, self.server_flags)
        self.writes: DeferredWrites = DeferredWrites(self.loop_state)
        self.woken_budget: Budget = Budget(self.loop_state.budgets, SHORT)
        self.producer_budget: Budget = Budget(self.loop_state.budgets, SHORT)
        self.has_waiting_producers: bool = False
        self.resuming_iteration: i64 = -1  # the one whose woken requests have partly run, if any
        self.queued_behind: i64 = 0  # requests that have queued behind the woken ones since resume_woken()
        self.limits: Limits = limits
        self.config: Config = config if config is not None else Config(limits.compat)
        self.debug: DebugSettings = DebugSettings()
        self.backends: Backends = Backends()
        self.state: KeyspaceState = KeyspaceState(limits, rng, KeyspaceListener())
        self.state.set_time(clock.unix_us() // 1000)
        self.keyspace: Keyspace = Keyspace(self.state, databases)
        self.keyspace.modules.keyspace = self.keyspace
        self.compression: Compression | None = None
        self.module_versions: dict[bytes, int] = {}  # built-in module name -> version
        self.own_expiring: ReplicaWrittenExpiries = ReplicaWrittenExpiries(self.keyspace, clock)
        self.memory_checked: i64 = -1  # now_ms + dirty when a read last passed the maxmemory check
        self.is_replica: bool = False
        self.mode: bytes = b"standalone"  # or sentinel or cluster, for HELLO and INFO
        self.commands: CommandTable = CommandTable()
        self.acl: Acl = Acl(limits.compat)
        self.clients: dict[i64, Client] = {}
        self.next_client_id: i64 = 1
        self.statistics: Statistics = Statistics(self.loop_state.now_us)
        self.logs: Logs = Logs(self.loop_state)
        self.key_sizes: KeySizes = KeySizes(self.keyspace)
        self.pubsub: PubSub = PubSub(self.loop_state)
        self.sentinel_clients: SentinelClients = SentinelClients(self.loop_state, self.acl)
        self.watches: Watches = Watches(self.keyspace)
        self.effects: Effects = Effects(limits)
        self.reply_hold: ReplyHold = ReplyHold(self.loop_state, self.backends, self.effects)
        self.loop_state.backlog.stages += [self.reply_hold.progress, self.writes.progress]
        self.tracking: Tracking = Tracking(self.clients, self.loop_state, self.commands, self.config.settings)
        self.client_memory: ClientMemory = ClientMemory(
            self.clients, self.writes, self.backends, self.statistics
        )
        self.acknowledgements: Acknowledgements = Acknowledgements(self.backends, self.effects)
        blocked_keys = BlockedKeys(databases)
        self.state.listener = KeyspaceEvents(
            self.state,
            self.loop_state,
            self.watches,
            self.tracking,
            blocked_keys,
            self.own_expiring,
            self.pubsub,
            self.effects,
            self.logs.latency,
            self.backends,
            self.keyspace.modules,
        )
        self.calls: Calls = Calls(
            self.state,
            self.loop_state,
            self.server_flags,
            self.backends,
            self.statistics,
            self.logs,
            self.tracking,
            self.acknowledgements,
        )
        self.waits: Waits = Waits(self.clients, self.calls)
        self.waits.use_queue(self.acknowledgements, [ACKNOWLEDGEMENTS, SLOT_CHANGE])
        self.blocking: Blocking = Blocking(self.keyspace, blocked_keys, self.calls, self.waits)
        self.pausing: Pausing = Pausing(self.loop_state, self.server_flags, self.state, self.waits)
        self.forwarding: Forwarding = Forwarding(self.waits)
        self.shared_changes: SharedChanges = SharedChanges(self.forwarding, self.pausing)
        self.scripts: Scripts = Scripts(
            self.calls, self.commands, self.acl, self.config.settings, self.debug, self.new_hidden_client()
        )
        self.functions: Functions = Functions(self.scripts)
        self.guard: ChangeGuard = self.state.guard
        self.snapshot_waits: SnapshotWaits = SnapshotWaits(self.guard, self.commands, self.functions)
        self.admission: Admission = Admission(
            self.server_flags,
            self.backends,
            self.commands,
            self.config,
            self.acl,
            self.functions,
            self.pausing,
            self.reply_hold,
            self.forwarding,
            self.snapshot_waits,
        )
        self.waits.resumer = self

    def use_config(self, config: Config) -> None:
        """Switch to this configuration."""
        self.config = config
        self.admission.config = config
        self.scripts.settings = config.settings
        self.tracking.settings = config.settings

    def add_commands(self, commands: tuple[Command, ...]) -> None:
        """Register those commands of a group that the emulated release has."""
        self.commands.add(commands, self.limits.compat)
        self.acl.add_commands(self.commands.by_name)

    # -- clients ------------------------------------------------------------------------------------------

    def new_client(self) -> Caller:
        """Create and register a newly connected client."""
        client = Caller(self, self.next_client_id)
        self.next_client_id += 1
        act_as_default(self.acl, client)
        if self.reply_hold.is_on:
            client.flags |= CLIENT_NO_DATA_ACCESS
        self.clients[client.client_id] = client
        return client

    def new_hidden_client(self) -> Caller:
        """Create an internal client, absent from CLIENT LIST, for scripts or loading."""
        return Caller(self, 0)

    def acl_of(self, client: Client) -> Acl:
        """The users as which a client can log in."""
        return self.sentinel_clients.acl if client.flags & CLIENT_SENTINEL_PORT else self.acl

    def pubsub_of(self, client: Client) -> PubSub:
        return self.sentinel_clients.pubsub if client.flags & CLIENT_SENTINEL_PORT else self.pubsub

    def free_client(self, client: Client) -> None:
        """Release a client whose connection has closed."""
        if client.closed:
            return
        client.closed = True
        self.waits.end(client)
        self.watches.forget(client)
        self.pubsub_of(client).forget(client)
        self.calls.monitors.end(client)
        self.tracking.disable(client)
        self.client_memory.forget(client)
        self.backends.replication.forget(client)
        if client.is_peer and not client.quorum_member and not (client.is_replica and self.reply_hold.is_on):
            self.loop_state.lost_peers.record_lost()  # a quorum knows by itself whom it misses
        self.clients.pop(client.client_id, None)

    def become_replica(self) -> None:
        """Switch to the replica role: the primary now controls writes and expiry."""
        self.is_replica = True
        self.update_expiry()
        primary = self.config.primary() if self.limits.compat.redirects_blocked_clients else None
        if primary is None or not self.pausing.holders & BY_FAILOVER:
            self.blocking.unblock_all_on_role_change(primary)

    def finish_failover(self) -> None:
        """Redirect the clients that are still blocked here, once the failover target has been promoted."""
        if self.limits.compat.redirects_blocked_clients:
            self.blocking.unblock_all_on_role_change(self.config.primary())

    def become_primary(self) -> None:
        """Switch to the primary role."""
        self.is_replica = False
        self.update_expiry()
        self.own_expiring.forget()

    def update_expiry(self) -> None:
        """Recompute whether this server deletes expired keys: only a primary that is not in import mode does."""
        state = self.state
        if state.importing:
            state.hides_expired = True
        state.importing = self.config.settings.import_mode and not self.is_replica
        state.expires_now = not (self.is_replica or state.importing or self.reply_hold.suspends_expiry)
        self.server_flags.set(SERVER_IMPORTING, state.importing)

    # -- an iteration: begin_iteration(), any number of requests, end_iteration() ------------------------------

    def begin_iteration(self) -> None:
        """Cache the time used by everything that runs until end_iteration()."""
        self.statistics.loop_cycles += 1
        self.loop_state.is_behind = False
        self.loop_state.begin()
        self.loop_state.budgets.renew(self.loop_state.now_us)
        now_ms: i64 = self.loop_state.unix_us() // 1000
        if now_ms != self.state.now_ms:
            self.state.set_time(now_ms)

    def end_iteration(self) -> None:
        """Resume unblocked and unpaused clients, then send all pending replies."""
        self.pausing.end_if_over()
        if self.guard.has_news and not self.waits.woken:
            self.guard.has_news = False
            self.waits.readmit()
        if self.waits.woken:
            self.resume_woken()
        try:
            # Serve the clients blocked on keys that expiry, eviction or a full sync made ready, outside any command.
            if self.blocking.blocked_keys.ready:
                self.blocking.serve_ready()
            if self.waits.deadlines:
                self.waits.time_out()
        except Exception as bug:
            self.survive("the end of a wait", bug, None)
        self.resume_clients()
        if self.loop_state.work:
            self.continue_work()
        self.flush_replies()
        if self.loop_state.backlog.is_active or self.has_waiting_producers:
            self.resume_producers()
        if self.keyspace.modules.active:
            self.run_modules()

    def continue_work(self) -> None:
        work = self.loop_state.work
        self.loop_state.work = []
        for step in work:
            try:
                if step():
                    self.loop_state.add_work(step)
            except Exception as bug:
                self.survive("the work between two iterations", bug, None)

    def run_modules(self) -> None:
        """Update the search indexes, and run one step of index building unless keys are still loading."""
        modules = self.keyspace.modules
        try:
            if self.server_flags.bits & SERVER_LOADING:
                modules.deliver()
            else:
                is_awaited = len(self.blocking.blocked_keys.polling) > 0 and modules.is_building()
                modules.work()
                if is_awaited and not modules.is_building():
                    self.blocking.poll(not (self.pausing.stops_writes() or self.loop_state.runs_command()))
        except Exception as bug:
            self.survive("the background work of a module", bug, None)

    def has_unfinished_work(self) -> bool:
        """Whether the next iteration has work to do even if no request arrives."""
        if self.loop_state.is_behind:
            return True
        if self.keyspace.modules.has_work and not self.server_flags.bits & SERVER_LOADING:
            return True
        if self.blocking.blocked_keys.ready and self.blocking.may_serve():
            return True
        return bool(
            self.loop_state.resumed or self.loop_state.pending or self.waits.woken or self.guard.has_news
        )

    def resume_woken(self) -> None:
        """Resume one iteration's share of the woken requests.

        Requests that were due in different iterations still have a flush between them, so that one which closes a
        client does not discard the reply to an earlier one. Those of one iteration still share their BCAST messages.
        """
        budget = self.woken_budget
        budget.start()
        budget.free_steps += self.queued_behind  # so that the queue shrinks, however many arrive
        self.queued_behind = 0
        keeps_order: bool = False
        while True:
            keeps_order = keeps_order or self.server_flags.bits & SERVER_RESUMING != 0
            self.server_flags.set(SERVER_RESUMING, False)
            wait = self.waits.first_woken()
            if wait is None:
                self.resuming_iteration = -1
                break
            if self.resuming_iteration >= 0 and wait.woken_in != self.resuming_iteration:
                self.resuming_iteration = -1
                self.flush_replies()
            elif budget.allows():
                self.resuming_iteration = wait.woken_in
                self.resume_pipeline(self.waits.woken.popleft())
            else:
                self.server_flags.set(SERVER_RESUMING, keeps_order)
                self.loop_state.is_behind = True
                break
        budget.stop()

    def resume_pipeline(self, client: Client) -> None:
        """Resume a request, and run those that its client has sent after it, before those of clients that it serves."""
        position = len(self.loop_state.resumed)
        self.resume(client)
        resumed = self.loop_state.resumed
        if len(resumed) > position + 1 and resumed[-1] is client:
            resumed.insert(position, resumed.pop())
        if self.blocking.blocked_keys.ready:
            self.blocking.serve_ready()
        self.resume_clients()

    def resume_producers(self) -> None:
        """Give the room in the backlog to the producers that have waited longest, before new ones can take it."""
        backlog = self.loop_state.backlog
        backlog.advance()
        if self.has_waiting_producers and not backlog.is_full():
            self.producer_budget.repeat(self.resume_next_producer)
            self.flush_replies()
            self.loop_state.is_behind = True

    def resume_next_producer(self) -> bool:
        client = self.waits.first_waiting_for(BACKLOG)
        if client is None:
            self.has_waiting_producers = False
            return False
        self.resume_pipeline(client)
        return not self.loop_state.backlog.is_full()

    def serve_acknowledged(self) -> bool:
        """Unblock the clients whose replica or AOF acknowledgements have arrived.

        True if one of them had a command that was waiting for replicas (CLUSTER SETSLOT), and has now run.
        """
        acknowledgements = self.acknowledgements
        has_run: bool = False
        if self.loop_state.depth == 0 and not acknowledgements.may_have_news():
            return False
        for client, wait in list(acknowledgements.clients.items()):
            runs: bool = wait.reason is SLOT_CHANGE
            if wait.phase != WAITING or (runs and self.loop_state.depth > 0):
                continue
            error = acknowledgements.failure(wait)
            if error is not None or acknowledgements.is_met(client, wait):
                self.waits.unblock(client, error)
                has_run = has_run or runs
        return has_run

    def resume_clients(self) -> None:
        """Run the requests that clients sent while they were blocked."""
        while self.loop_state.resumed:
            resumed = self.loop_state.resumed
            self.loop_state.resumed = []
            for client in resumed:
                if client.closed or is_blocked(client):
                    continue
                try:
                    client.transport.resume()
                except ServerEnds:
                    raise
                except Exception as bug:
                    self.survive("a connection", bug, client)

    def flush_replies(self) -> None:
        """Make writes durable as configured, then send all pending replies.

        An exception in before_flush() stops the server: sending the replies anyway would acknowledge writes that
        are not durable.
        """
        self.backends.hooks.before_flush()
        if self.acknowledgements.clients and self.serve_acknowledged():
            self.backends.hooks.before_flush()
        if self.tracking.changed and self.resuming_iteration < 0:
            self.tracking.broadcast()
        pending = self.loop_state.pending
        if pending:
            self.loop_state.pending = []
            if len(pending) >= self.loop_state.write_batch.least_calls:
                self.flush_in_batches(pending)
            else:
                self.flush_clients(pending)
        if self.writes.has_clients():
            self.writes.send_share()
        if self.client_memory.limit_bytes > 0:
            self.client_memory.evict()

    def flush_clients(self, clients: list[Client]) -> None:
        memory = self.client_memory
        for client in clients:
            client.pending = False
            try:
                if client.has_new_input:
                    client.has_new_input = False
                    client.transport.flush()
                else:
                    client.transport.flush_or_defer()
            except Exception as bug:
                self.survive("sending a reply", bug, client)
            if memory.is_counting:
                memory.update(client)

    def flush_in_batches(self, pending: list[Client]) -> None:
        """A batch's writes have no order. Messages and invalidations must precede the replies to their causes."""
        batch = self.loop_state.write_batch
        receivers = [client for client in pending if not client.has_new_input]
        requesters = [client for client in pending if client.has_new_input] if receivers else pending
        for clients in (receivers, requesters):
            batch.begin(len(clients))
            self.flush_clients(clients)
            batch.end()

    def survive(self, what: str, bug: Exception, client: Client | None) -> None:
        """Log an unexpected exception and close the client that triggered it; other clients are unaffected."""
        self.backends.log.bug(what, bug)
        try:
            self.calls.after_bug()
            if client is not None:
                client.transport.close()
        except Exception as another:
            self.backends.log.bug(f"what follows a bug in {what}", another)

    # -- the path of a request ----------------------------------------------------------------------------

    def execute(self, client: Client, argv: list[bytes]) -> None:
        """Run one request of a client; argv is not empty."""
        if client.flags & (CLIENT_REPLY_SUPPRESSED | CLIENT_SENTINEL_PORT):
            if client.flags & CLIENT_SENTINEL_PORT:
                self.sentinel_clients.execute(client, argv)
            else:
                self.execute_muted(client, argv)
        else:
            self.process(client, argv)
            if client.kept_pushes is not None:
                client.send_kept_pushes()

    def resume(self, client: Client) -> None:
        """Run a waiting request again, through admission and the call. Its wait ends, unless it must wait again."""
        wait = client.wait
        assert wait is not None
        wait.phase = RUNNING
        kind: i64 = wait.reason.kind
        if kind == STARTED or (kind == BLOCKED and not self.limits.compat.since_72):
            client.flags |= CLIENT_ADMITTED
        elif wait.asking:
            client.flags |= CLIENT_ASKING
        self.loop_state.now_us = self.clock.now_us()  # the time that it has waited is not its duration
        try:
            self.execute(client, wait.argv)
        except ServerEnds:
            raise
        except Exception as bug:  # the other clients must still run
            self.survive("a request that has waited", bug, client)
        client.flags &= ~CLIENT_ADMITTED
        wait.ready_key = None
        if wait.phase == RUNNING:
            self.waits.end(client)

    def execute_muted(self, client: Client, argv: list[bytes]) -> None:
        """Run a request and discard its reply, for CLIENT REPLY OFF or SKIP and for replicas."""
        mark: i64 = len(client.reply.out)
        if client.is_replay_source and self.backends.cluster is not None:
            self.backends.cluster.run_imported(client, argv)
            return
        if client.is_replica:
            self.process(client, argv)
            drop_reply(self.backends.log, client, self.commands.find(argv), mark)
            return
        if client.reply_mode == REPLY_SKIP:
            client.reply_mode = REPLY_SKIPPING
        self.process(client, argv)
        if not client.is_waiting():
            client.drop_unwanted_reply(mark)
        client.send_kept_pushes()

    def process(self, client: Client, argv: list[bytes]) -> None:
        """Look up, admit and run a command, then serve the blocked clients that it made ready."""
        command = self.commands.find(argv)
        if command is None:
            self.reject_unknown(client, argv)
            return
        n: i64 = len(argv)
        arity: i64 = command.arity
        if n != arity and (arity > 0 or n < -arity):
            self.refuse(client, command, for_command(command, wrong_arity(command.full_name)))
            return
        asking: bool = False
        if (
            (client.flags != 0 and not self.is_only_acl_restricted(client, command, argv))
            or command.needs_replica_support
            or command.library_finder is not None
            or (self.server_flags.bits != 0 and not self.is_only_memory_limited(client, command))
            or (self.guard.is_on and self.snapshot_waits.must_wait(client, command, argv))
        ):
            if self.server_flags.bits & SERVER_MAXMEMORY:
                self.client_memory.before_eviction(client)
            asking = client.is_asking()
            answer = self.admission.answer(client, command, argv)
            if answer is not None:
                self.apply_verdict(answer, client, command, argv, asking)
                return
            self.follow_client_modes(client)
        elif self.backends.cluster is not None:
            redirection = self.admission.redirection(client, command, argv)
            if redirection is not None:
                self.refuse(client, command, redirection)
                return
        self.calls.call(client, command, argv)
        if is_blocked(client) and self.after_call_with_wait(client, command, argv, asking):
            return
        if self.blocking.blocked_keys.ready and self.loop_state.depth == 0:
            self.blocking.serve_ready()

    def after_call_with_wait(self, client: Client, command: Command, argv: list[bytes], asking: bool) -> bool:
        """Begin the wait that a command has asked for. True for a rerun, whose caller serves the ready keys."""
        wait = client.wait
        assert wait is not None
        has_run: bool = wait.has_run
        if asking:
            wait.asking = True
        self.waits.begin(client, wait, command, argv)
        return has_run

    def is_only_acl_restricted(self, client: Client, command: Command, argv: list[bytes]) -> bool:
        """Whether admission can be skipped: the client's only flag is an ACL restriction, which allows the request."""
        return (
            client.flags == CLIENT_ACL_RESTRICTED
            and not command.flags & PROTECTED
            and is_plainly_allowed(client.user.root, command, argv)
        )

    def is_only_memory_limited(self, client: Client, command: Command) -> bool:
        """Whether admission can be skipped (the fast path for caches).

        It can if `maxmemory` is the only server flag set, and eviction brings memory under the limit.
        """
        if (
            self.server_flags.bits != SERVER_MAXMEMORY
            or client.is_replay_source
            or client.is_replica
            or client.monitor
        ):
            return False
        if self.backends.cluster is not None:
            return False
        # Consecutive reads within one millisecond share a check.
        stamp: i64 = self.state.now_ms + self.state.dirty if command.flags & READONLY else i64(-1)
        if stamp >= 0 and stamp == self.memory_checked:
            return True
        self.client_memory.before_eviction(client)
        is_met = self.backends.hooks.free_memory()
        self.memory_checked = stamp if is_met else i64(-1)
        return is_met

    def reject_unknown(self, client: Client, argv: list[bytes]) -> None:
        """Handle a request for an unknown command."""
        if argv[0].lower() in HTTP_WORDS:
            client.transport.close()  # an HTTP request: possible cross-protocol scripting attack
        else:
            client.last_command = None
            text = unknown_command(self.commands, argv, self.limits.compat)
            self.reject(client, None, text)

    def apply_verdict(
        self, answer: bytes, client: Client, command: Command, argv: list[bytes], asking: bool
    ) -> None:
        """Queue, hold, ignore or reject a request, according to admission's verdict."""
        if answer == QUEUED:
            self.queue(client, command, argv)
            return
        reason = REASON_BY_NAME.get(answer)
        if reason is not None:
            wait = self.waits.hold(client, reason, command, argv)
            wait.asking = wait.asking or asking
            if reason is ORDER:
                self.waits.wake(client)
                self.queued_behind += 1
            elif reason is BACKLOG:
                self.has_waiting_producers = True
        elif answer != IGNORED:
            self.refuse(client, command, answer)

    def queue(self, client: Client, command: Command, argv: list[bytes]) -> None:
        """Queue a command for EXEC."""
        client.last_command = command
        if not (client.queue_broken or client.watch_dirty):  # otherwise EXEC will fail anyway
            assert client.queued is not None
            flags: i64 = request_flags(self.functions, client, command, argv)
            client.queued.append(argv)
            client.queued_flags |= flags
            client.queued_missing_flags |= ~flags
            client.queued_bytes += request_bytes(argv)
        if client.flags & CLIENT_LARGE_REQUEST:
            self.logs.record_in(self.logs.large_requests, client, command, argv, wire_bytes(argv))
        client.reply.simple(b"QUEUED")

    def follow_client_modes(self, client: Client) -> None:
        """Apply CLIENT NO-TOUCH and CLIENT IMPORT-SOURCE to the command that runs next."""
        touches: bool = client.flags & CLIENT_NO_TOUCH == 0
        self.state.touches = touches
        self.server_flags.set(SERVER_NO_TOUCH, not touches)
        if (
            self.state.importing
            and not self.server_flags.bits & (SERVER_LOADING | SERVER_BUSY)
            and not client.is_replay_source
        ):
            self.state.hides_expired = not client.is_import_source

    def refuse(self, client: Client, command: Command, message: bytes) -> None:
        """Reply with an error instead of running a command. A rejected EXEC discards the transaction."""
        client.last_command = command
        if command.name == b"exec":
            self.discard_transaction(client)
        self.reject(client, command, message)

    def reject(self, client: Client, command: Command | None, message: bytes) -> None:
        """Reply with an error; `command` may be None. Inside MULTI, this makes EXEC fail."""
        if client.queued is not None:
            client.queue_broken = True
            client.free_queued_commands()
        else:
            client.set_flag(CLIENT_ASKING, False)
        if command is not None:
            command.rejected_calls += 1
            if is_rerun(client) and command.calls > 0:
                command.calls -= 1  # it was counted when it first ran
                command.reruns += 1
        mark: i64 = len(client.reply.out)
        client.reply.error(message)
        self.statistics.record_error(client.reply.out, mark)

    def discard_transaction(self, client: Client) -> None:
        """Leave MULTI: clear the queue and unwatch all keys."""
        client.queued = None
        client.queued_bytes = 0
        client.queued_flags = 0
        client.queued_missing_flags = 0
        client.queue_broken = False
        client.set_flag(CLIENT_MULTI, False)
        self.watches.forget(client)
