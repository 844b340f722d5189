"""Admission: decides whether a request may run now, and which error the client gets if not.

Owns the order of the checks, which matches Redis. The conditions are the server flags (`server_flags.py`) and the
client flags (`client.py`); if no flag is set, admission is skipped.

Admission returns a verdict, and the engine acts on it. It has only six side effects: it evicts keys when needed,
it ends a pause that is over, it has a running snapshot save a write's keys, it starts the import of a library, it
clears a client's ASKING flag once a command has used it, and without a quorum it notes which primary a Sentinel
names.

Invariant: no server state rejects a command from the primary, because the replication offset advances whatever the
reply is. A replicated command that cannot run now is held back before it reaches the engine.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.compat import Compat
from gossamer.base.peers import HELLO_CHANNEL, primary_in_hello
from gossamer.commands.table import ADMIN, DENYOOM, NO_AUTH, NO_MULTI, PROTECTED, READONLY, WRITE, Command
from gossamer.config.config import Config
from gossamer.engine.access.enforcing import refusal_text
from gossamer.engine.access.users import Acl
from gossamer.engine.client import (
    CLIENT_ACL_RESTRICTED,
    CLIENT_ADMITTED,
    CLIENT_ASKING,
    CLIENT_CAPA_REDIRECT,
    CLIENT_CLOSING,
    CLIENT_NEEDS_AUTH,
    CLIENT_NO_DATA_ACCESS,
    CLIENT_ON_PROBATION,
    CLIENT_PUBSUB,
    CLIENT_SUSPENDED,
    Client,
)
from gossamer.engine.clients.pausing import BY_FAILOVER, BY_SAFE_START, Pausing
from gossamer.engine.dispatch.backpressure import reason_to_wait
from gossamer.engine.dispatch.forwarding import ROLE_IS_ELECTED, SETTING_ROLE, Forwarding, needs_primary
from gossamer.engine.dispatch.lookup import CommandTable
from gossamer.engine.dispatch.probation import refusal_on_probation
from gossamer.engine.dispatch.protected import disabled_reason
from gossamer.engine.dispatch.replica_clients import NO_KEYSPACE, is_allowed_for_replica
from gossamer.engine.dispatch.request_flags import may_write, request_flags
from gossamer.engine.dispatch.snapshot_waits import SnapshotWaits
from gossamer.engine.dispatch.write_protection import is_refused_on_standby
from gossamer.engine.interfaces import Backends
from gossamer.engine.reply_hold import ReplyHold, accesses_data
from gossamer.engine.scripts.functions import Functions
from gossamer.engine.server_flags import (
    SERVER_ASYNC_LOADING,
    SERVER_BEHIND,
    SERVER_BUSY,
    SERVER_DISK_ERROR,
    SERVER_FORWARDING,
    SERVER_GUARDED,
    SERVER_LOADING,
    SERVER_MAXMEMORY,
    SERVER_NO_QUORUM,
    SERVER_OUTDATED,
    SERVER_PAUSED,
    SERVER_READ_ONLY,
    SERVER_RESUMING,
    SERVER_STALE,
    SERVER_TOO_FEW_REPLICAS,
    SERVER_WRITE_PROTECTED,
    ServerFlags,
)
from gossamer.engine.waits.reasons import CONGESTION, LIBRARY, PAUSE, PRIMARY, QUORUM, SNAPSHOT, STARTED
from gossamer.resp.errors import (
    GUARDED,
    OUT_OF_MEMORY,
    PRIMARY_DOWN,
    READ_ONLY_REPLICA,
    TOO_FEW_REPLICAS,
    WRITE_PROTECTED,
    not_subscribed,
    quoted,
)
from gossamer.resp.errors import LOADING as LOADING_ERROR
from gossamer.resp.errors import NO_AUTH as NO_AUTH_ERROR

# Verdicts that are not errors. The name of a reason to wait (waits/reasons.py) is one too: hold the request.
QUEUED: Final = b"QUEUED"  # queue it in the transaction
IGNORED: Final = b""  # drop it: the client is closing

PUBSUB_CONTEXT: Final = frozenset(
    (
        b"subscribe",
        b"unsubscribe",
        b"psubscribe",
        b"punsubscribe",
        b"ssubscribe",
        b"sunsubscribe",
        b"ping",
        b"quit",
        b"reset",
    )
)
UNSUBSCRIBING: Final = frozenset((b"unsubscribe", b"punsubscribe", b"sunsubscribe"))
KEEPING_ASKING: Final = frozenset((b"asking", b"multi"))
CHANGING_ROLE: Final = frozenset(
    (
        b"replicaof",
        b"slaveof",
        b"cluster|failover",
        b"cluster|replicate",
        b"cluster|reset",
        b"cluster|setslot",
    )
)
ROLE_CHANGE_WITH_DATA: Final = b"ERR With durability quorum, a transaction that changes the role cannot write"
LEAVING_MULTI: Final = frozenset((b"discard", b"quit", b"reset"))
MULTI_CONTEXT: Final = frozenset((b"exec", b"discard", b"multi", b"watch", b"quit", b"reset"))


@final
class Admission:
    """One server's admission checks."""

    def __init__(
        self,
        server_flags: ServerFlags,
        backends: Backends,
        commands: CommandTable,
        config: Config,
        acl: Acl,
        functions: Functions,
        pausing: Pausing,
        reply_hold: ReplyHold,
        forwarding: Forwarding,
        snapshot_waits: SnapshotWaits,
    ) -> None:
        self.server_flags: ServerFlags = server_flags
        self.backends: Backends = backends
        self.commands: CommandTable = commands
        self.config: Config = config
        self.acl: Acl = acl
        self.functions: Functions = functions
        self.pausing: Pausing = pausing
        self.reply_hold: ReplyHold = reply_hold
        self.forwarding: Forwarding = forwarding
        self.snapshot_waits: SnapshotWaits = snapshot_waits

    def answer(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """None if the command may run now; otherwise QUEUED, IGNORED, a reason's name or the error for the client."""
        if client.flags & (CLIENT_CLOSING | CLIENT_ADMITTED | CLIENT_ON_PROBATION):
            if client.flags & (CLIENT_CLOSING | CLIENT_ADMITTED):
                return IGNORED if client.flags & CLIENT_CLOSING else self.answer_again(client, command, argv)
            too_many = refusal_on_probation(self.backends, client, command, argv)
            if too_many is not None:
                return too_many
        if not client.is_replay_source:
            if self.server_flags.bits & (SERVER_PAUSED | SERVER_RESUMING | SERVER_BEHIND):
                if client.wait is None and not client.loop_state.runs_command():
                    self.pausing.end_if_over()
                reason = reason_to_wait(self.server_flags.bits, client, command)
                if reason is not None:
                    return reason
            if self.forwarding.is_on:
                group_verdict = self.group_verdict(client, command)
                if group_verdict is not None:
                    return group_verdict
            flags: i64 = request_flags(self.functions, client, command, argv)
            refusal = self.refusal_of_client(client, command, argv, flags)
            if refusal is None and self.reply_hold.is_on:
                verdict = self.quorum_verdict(client, command, argv)
                if verdict is not None:
                    return verdict
            if refusal is None and self.backends.cluster is not None:
                redirection = self.redirection(client, command, argv)
                if redirection is not None:
                    return redirection
            elif refusal is None and client.flags & CLIENT_CAPA_REDIRECT:
                redirection = self.redirection_to_primary(client, flags)
                if redirection is not None:
                    return redirection
            if refusal is None:
                refusal = self.refusal_by_state(client, command, flags)
            if refusal is None and self.server_flags.bits & SERVER_DISK_ERROR and flags & WRITE:
                space_refusal = self.backends.space_refusal
                if space_refusal is not None:
                    refusal = space_refusal(client, argv, flags)
            if refusal is None and command.needs_replica_support:
                refusal = self.backends.replication.refusal(command, argv)
            if refusal is not None:
                return for_command(command, refusal)
            if self.server_flags.bits & SERVER_PAUSED or self.snapshot_waits.guard.is_on:
                delay = self.delay(client, command, argv, self.server_flags.bits & SERVER_PAUSED != 0)
                if delay is not None:
                    return delay
            finder = command.library_finder
            if finder is not None and client.db.state.awaits_library(finder(argv), 0.0):
                return LIBRARY.name  # even before it is queued, because EXEC cannot wait between its commands
            if (
                client.queued is not None
                and client.limits.compat.refuses_idle_unsubscribe
                and command.name in UNSUBSCRIBING
            ):
                if not client.flags & CLIENT_PUBSUB:
                    return not_subscribed(command.name)
        if client.queued is not None and command.name not in MULTI_CONTEXT:
            return QUEUED
        return None

    def answer_again(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """answer() for a command that is under way, or that Redis 7.0 has blocked: that release refuses neither.

        It also serves a blocked command during CLIENT PAUSE. The pause of a handover still holds it here.
        """
        client.set_flag(CLIENT_ADMITTED, False)
        wait = client.wait
        if wait is not None and wait.reason.kind != STARTED:
            return self.delay(client, command, argv, self.pausing.holders != 0)
        if client.flags & CLIENT_ACL_RESTRICTED and client.limits.compat.since_72:
            return refusal_text(self.acl, client, command, argv)
        return None

    def delay(self, client: Client, command: Command, argv: list[bytes], is_paused: bool) -> bytes | None:
        """The name of the reason, if a pause or a snapshot holds the request."""
        if is_paused and self.must_wait(client, command, argv):
            return PAUSE.name
        if self.snapshot_waits.guard.is_on and self.snapshot_waits.must_wait(client, command, argv):
            return SNAPSHOT.name
        return None

    def group_verdict(self, client: Client, command: Command) -> bytes | None:
        """The verdict if `group-members` does not let the request run here. The primary checks its ACL."""
        if client.flags & CLIENT_SUSPENDED:
            return PRIMARY.name
        if client.flags & CLIENT_NEEDS_AUTH and self.acl.default_needs_login():
            return None
        if client.queued is not None and command.name in SETTING_ROLE and self.config.is_role_elected:
            return ROLE_IS_ELECTED  # before EXEC, because a Sentinel queues CLIENT KILL behind it
        if not self.server_flags.bits & SERVER_FORWARDING or client.flags & CLIENT_ON_PROBATION:
            return None
        if needs_primary(client, command):
            return PRIMARY.name
        return self.forwarding.refusal_of_ping(client) if command.name == b"ping" else None

    def quorum_verdict(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """The verdict if `durability quorum` does not let the request run now."""
        hold = self.reply_hold
        if client.flags & CLIENT_NO_DATA_ACCESS:
            hold.classify(client, command)
        queued = client.queued if command.name == b"exec" else None
        if queued is not None and client.queued_flags & ADMIN and self.changes_role_and_writes(queued):
            # The transaction's writes would be in the data set and the AOF, but not in the replication stream.
            return for_command(command, ROLE_CHANGE_WITH_DATA)
        if not self.server_flags.bits & SERVER_NO_QUORUM:
            return None
        if command.name == b"publish" and argv[1] == HELLO_CHANNEL:
            client.named_primary = primary_in_hello(argv[2])
        if command.name == b"ping" and hold.ping_error is not None:
            if client.name.startswith(b"sentinel-") and client.name.endswith(b"-cmd"):
                # A Sentinel that has chosen another member must still be able to promote this one.
                named = client.named_primary
                return (
                    None
                    if named in hold.other_members and named != client.server_address()
                    else hold.ping_error
                )
            # Client libraries check their connections with PING, and neither retry nor reconnect after an error.
            if hold.fails_every_ping:
                gets_error: bool = client.flags & CLIENT_NO_DATA_ACCESS != 0 or hold.refusal is not None
                return hold.ping_error if gets_error else QUORUM.name
        if not (accesses_data(command) if queued is None else self.any_accesses_data(queued)):
            return None
        cluster = self.backends.cluster
        if cluster is not None:
            if not (hold.has_group or cluster.owns_slots() or queued is not None):
                if not may_write(self.functions, command, argv):
                    return None  # allow reads: cluster tools examine a new node before it has replicas
            redirection = cluster.refusal(client, command, argv)
            if redirection is not None and redirection.startswith(b"MOVED "):
                return redirection  # but not ASK, which would reveal that a key is missing here
        refusal = hold.refusal
        if refusal is not None:
            return for_command(command, refusal)
        return CONGESTION.name if hold.is_congested else QUORUM.name

    def any_accesses_data(self, requests: list[list[bytes]]) -> bool:
        for request in requests:
            command = self.commands.find(request)
            if command is not None and accesses_data(command):
                return True
        return False

    def changes_role_and_writes(self, requests: list[list[bytes]]) -> bool:
        changes_role = writes = False
        for request in requests:
            command = self.commands.find(request)
            if command is not None:
                changes_role = changes_role or command.full_name in CHANGING_ROLE
                writes = writes or (accesses_data(command) and may_write(self.functions, command, request))
        return changes_role and writes

    def refusal_of_client(
        self, client: Client, command: Command, argv: list[bytes], flags: i64
    ) -> bytes | None:
        """The error if this client may not run the request, regardless of server state."""
        needs_login: bool = (
            client.flags & CLIENT_NEEDS_AUTH != 0 and not flags & NO_AUTH and self.acl.default_needs_login()
        )
        if flags & PROTECTED and not (needs_login and client.limits.compat.authenticates_first):
            shut = disabled_reason(self.config, client, command.full_name.partition(b"|")[0])
            if shut is not None:
                return shut
        if needs_login:
            return NO_AUTH_ERROR
        if client.queued is not None and flags & NO_MULTI:
            name = b" '" + command.full_name + b"'" if client.limits.compat.names_refused_command else b""
            return b"ERR Command" + name + b" not allowed inside a transaction"
        if client.flags & CLIENT_ACL_RESTRICTED:
            return refusal_text(self.acl, client, command, argv)
        return None

    def redirection(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """The cluster redirection or error for the request; None if this node serves it."""
        cluster = self.backends.cluster
        assert cluster is not None
        refusal = cluster.refusal(client, command, argv)
        if client.flags & CLIENT_ASKING:
            ends: bool = command.name == b"exec" or command.name == b"discard"
            if ends or (client.queued is None and command.name not in KEEPING_ASKING):
                client.set_flag(CLIENT_ASKING, False)
        return refusal

    def redirection_to_primary(self, client: Client, flags: i64) -> bytes | None:
        """The -REDIRECT error of a standalone replica, or None. Reads are redirected too, except after READONLY."""
        primary = self.config.primary()
        if primary is None or not flags & (WRITE if client.reads_replica else WRITE | READONLY):
            return None
        if self.pausing.holders & BY_FAILOVER:
            return PAUSE.name  # the other server may not be a primary yet
        return b"REDIRECT " + primary[0] + b":%d" % primary[1]

    def refusal_by_state(self, client: Client, command: Command, flags: i64) -> bytes | None:
        """The error if the server's state or the client's role prevents the request from running."""
        if (client.is_replica or client.monitor) and not is_allowed_for_replica(command):
            return NO_KEYSPACE
        if self.server_flags.bits & SERVER_MAXMEMORY and not self.has_memory(client, command, flags):
            return OUT_OF_MEMORY
        against: i64 = self.server_flags.refusing(flags)
        if command.name == b"ping":  # so that health checks see that writes would fail
            against |= self.server_flags.bits & (SERVER_DISK_ERROR | SERVER_OUTDATED)
        if against & SERVER_DISK_ERROR:
            refusal = self.backends.hooks.disk_error()
            if refusal is not None:
                return refusal
        if against & (SERVER_GUARDED | SERVER_OUTDATED):
            return GUARDED
        if against & SERVER_TOO_FEW_REPLICAS:
            return TOO_FEW_REPLICAS
        if against & SERVER_READ_ONLY:
            return READ_ONLY_REPLICA
        if self.server_flags.bits & SERVER_WRITE_PROTECTED and flags & WRITE:
            if is_refused_on_standby(self.commands, self.functions, client, command):
                client.note_refused_write()
                return WRITE_PROTECTED
        if client.flags & CLIENT_PUBSUB and client.reply.protocol == 2 and command.name not in PUBSUB_CONTEXT:
            return refusal_while_subscribed(command)
        if against & SERVER_STALE:
            return PRIMARY_DOWN
        if against & (SERVER_ASYNC_LOADING | SERVER_LOADING):
            return client.limits.compat.signed(LOADING_ERROR)
        if against & SERVER_BUSY:
            return self.functions.scripts.busy_error()
        return None

    def has_memory(self, client: Client, command: Command, flags: i64) -> bool:
        """Evict before the command. False if memory is still over the limit and the command could increase it."""
        within: bool = self.backends.hooks.free_memory()
        if within:
            return True
        if flags & DENYOOM:
            return False
        if client.queued is None or command.name == b"exec":
            return True
        # Before Redis 7.4, no command could be queued while out of memory.
        return client.limits.compat.queues_reads_without_memory or command.name in LEAVING_MULTI

    def must_wait(self, client: Client, command: Command, argv: list[bytes]) -> bool:
        """Whether the current pause applies to a request. A write pause applies to commands that write or may write."""
        if client.is_replica or client.quorum_member:
            return False
        if self.pausing.stops_everything():
            return True
        if not self.pausing.stops_writes():
            return False
        if command.name == b"publish" and self.pausing.holders == BY_SAFE_START and not self.pausing.is_on():
            return False  # else the safe-start guard would hold a Sentinel's hello message, and the PING behind it
        if command.name == b"exec" and client.queued is not None:
            for request in client.queued:
                queued = self.commands.find(request)
                if queued is not None and may_write(self.functions, queued, request):
                    return True
        return may_write(self.functions, command, argv)


def for_command(command: Command, refusal: bytes) -> bytes:
    """The error as sent to the client: a rejected EXEC wraps it in EXECABORT."""
    if command.name == b"exec":
        return b"EXECABORT Transaction discarded because of: " + refusal.removeprefix(b"ERR ")
    return refusal


def refusal_while_subscribed(command: Command) -> bytes:
    allowed = b"(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET"
    return b"ERR Can't execute '%b': only %b are allowed in this context" % (command.full_name, allowed)


def unknown_command(commands: CommandTable, argv: list[bytes], compat: Compat) -> bytes:
    """The error for an unknown command or subcommand."""
    container = commands.by_name.get(argv[0].lower())
    if container is not None:
        return b"ERR unknown subcommand '" + quoted(argv[1][:128]) + b"'. Try " + argv[0].upper() + b" HELP."
    arguments = b""
    for argument in argv[1:]:
        if len(arguments) >= 128:
            break
        arguments += b"'" + quoted(argument[: 128 - len(arguments)]) + b"' "
    text = b"ERR unknown command '" + quoted(argv[0][:128]) + b"'"
    if arguments or not compat.omits_empty_arguments:
        text += b", with args beginning with: " + arguments
    return text.replace(b"\r", b" ").replace(b"\n", b" ")
