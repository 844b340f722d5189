"""The interfaces through which the engine calls the layers above it.

The default implementations do nothing, so an engine also works without a server.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError, GossamerError
from gossamer.base.event_log import EventLog
from gossamer.base.processes import Background
from gossamer.commands.table import Command
from gossamer.engine.client import Client
from gossamer.engine.observation.info_values import InfoFields, InfoSource

TARGET_AOF: Final = 1  # the values of redis.REPL_AOF and REPL_REPLICA
TARGET_REPLICAS: Final = 2


@mypyc_attr(allow_interpreted_subclasses=True)
class WriteFeed:
    """Receives every write in order, in the form that the AOF and replicas need.

    Commands that must be applied atomically are fed between `begin` and `end`. The feed is responsible for
    selecting the database.
    """

    def target_mask(self) -> i64:
        """The kind of feed, for effects with restricted targets (redis.set_repl)."""
        return TARGET_AOF

    def begin(self) -> None:
        """Start an atomic group (MULTI)."""

    def select(self, db_index: i64) -> None:
        """Select the database for what follows. Redis 7.0 does so before MULTI, later releases after it."""

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        """Feed a command that ran in a database. Do not modify `argv`: it may be shared."""

    def feed_message(self, db_index: i64, argv: list[bytes]) -> None:
        """Feed PUBLISH or SPUBLISH, which replicas deliver to their subscribers. It does not change the data set."""

    def end(self) -> None:
        """End the atomic group (EXEC)."""


@mypyc_attr(allow_interpreted_subclasses=True)
class EngineHooks:
    """The engine's callbacks into the server layer."""

    def before_flush(self) -> None:
        """Make writes durable before this iteration's replies are sent. An exception here stops the server."""

    def new_background(self) -> Background | None:
        """A thread for slow calls; without one, they run at once."""
        return None

    def free_memory(self) -> bool:
        """Evict until memory is within the limit; False if that is impossible."""
        return True

    def purge_memory(self) -> None:
        """Return freed memory to the operating system."""

    def disk_error(self) -> bytes | None:
        """The MISCONF error if writes must be rejected now, or None."""
        return None

    def shutdown(self, save: bool | None, now: bool, force: bool) -> bytes | None:
        """Shut down the server (`save` None: as configured). Returns the error reply if it must keep running."""
        return b"ERR this server cannot be shut down by a client"

    def shutdown_waits(self) -> bool:
        """Whether a shutdown is waiting for replicas. The client that requested it stays blocked."""
        return False

    def abort_shutdown(self) -> bool:
        """Abort a pending shutdown; False if there is none."""
        return False

    def reload(self, save: bool, flush: bool, merge: bool) -> bytes | None:
        """DEBUG RELOAD: save, flush and load the data set. Returns the error reply on failure."""
        return b"ERR this server has no files"

    def random_bytes(self, count: int) -> bytes:
        """Cryptographically secure random bytes (ACL GENPASS)."""
        raise NotImplementedError("this engine has no source of secrets")

    def reload_aof(self) -> bytes | None:
        """DEBUG LOADAOF: flush the data set and load the AOF. Returns the error reply on failure."""
        return b"ERR this server has no files"

    def sleep(self, seconds: float) -> None:
        """Block the whole server (DEBUG SLEEP)."""

    def crash(self, how: bytes) -> None:
        """Terminate the process immediately, as a crash would."""

    def restart(self, gracefully: bool, delay_ms: int) -> None:
        """Restart the process, with or without a clean shutdown. Returns only on failure."""

    def change_replication_id(self) -> None:
        """Generate a new replication ID, so that no replica can partially resync."""

    def answer_cluster_pings(self, now_us: i64) -> None:
        """Answer cluster pings during a script or a long load, so that this node is not marked as failing."""

    def serve_others(self) -> bool:
        """Serve the other clients once during a slow script; False if the server is shutting down."""
        return True


@mypyc_attr(allow_interpreted_subclasses=True)
class DurabilityBackend:
    """The AOF's progress. The default implementation has no AOF."""

    def is_on(self) -> bool:
        """Whether `appendonly` is set, even if the initial rewrite has not finished."""
        return False

    def fed_bytes(self) -> i64:
        """The offset after everything passed to the AOF so far, fsynced or not."""
        return 0

    def durable_bytes(self) -> i64:
        """The offset up to which everything is fsynced; -1 while the files do not yet hold the data set."""
        return -1


# Cluster: may a request run on this node? The default implementation allows every request.


@mypyc_attr(allow_interpreted_subclasses=True)
class ClusterRouting:
    """The engine's interface to cluster mode. Errors are complete replies without the leading '-'."""

    def refusal(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """The redirection or error for a request; None if it may run here.

        EXEC is checked for all queued commands. The script client is checked on behalf of the script's caller.
        """
        return None

    def refusal_of_blocked(self, client: Client) -> bytes | None:
        """The redirection or error for a blocked client whose keys this node no longer serves."""
        return None

    def run_imported(self, client: Client, argv: list[bytes]) -> None:
        """Run a command from the source node of a slot import."""

    def record_cost(
        self, client: Client, command: Command, argv: list[bytes], elapsed_us: i64, replied: i64
    ) -> None:
        """Record a finished request's duration and reply size for the slot statistics."""

    def info_text(self) -> bytes:
        """The reply to CLUSTER INFO."""
        return b""

    def migrate_fence(self, key: bytes) -> list[bytes]:
        """With `durability quorum`: the request to send first on this key's MIGRATE connection.

        It makes the target close the shard's previous connection, so that a delayed RESTORE cannot arrive later.
        """
        return []

    def has_lease(self) -> bool:
        """Whether a majority confirmed this primary so recently that no other node can have replaced it yet."""
        return True

    def on_transfer_failed(self, keys: list[bytes]) -> None:
        """Called when MIGRATE has failed, so that its target may have copies of keys that are still here."""

    def owns_slots(self) -> bool:
        return False

    def primary_id(self) -> bytes:
        """The node ID of this replica's primary; empty on a primary."""
        return b""

    def holds_all_slots(self) -> bool:
        """Whether this node's shard owns all slots."""
        return False

    def is_slot_open(self, key: bytes) -> bool:
        """Whether a key's slot is moving to or from this node key by key."""
        return False

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT"""

    def publish(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        """Broadcast a pub/sub message to the other nodes."""

    def close_links(self, direction: bytes, node_id: bytes) -> None:
        """DEBUG CLUSTERLINK KILL: close the links to a node, from it, or all. Raises CommandError."""

    def drop_packets(self, kind: i64) -> None:
        """DEBUG DROP-CLUSTER-PACKET-FILTER: ignore packets of a type; -1: none, -2: all."""

    def close_link_on_drop(self, on: bool) -> None:
        """DEBUG CLOSE-CLUSTER-LINK-ON-PACKET-DROP: close the link as well."""


@mypyc_attr(allow_interpreted_subclasses=True)
class ShardBackend:
    """The modules' commands that span the shards of a cluster (modules/shards/)."""

    def is_own(self, client: Client) -> bool:
        """Whether this is the internal client that does this node's part of such commands."""
        return False

    def includes_all_nodes(self) -> bool:
        """Whether every node of the cluster takes part, which Redis, Valkey and older releases do not."""
        return False

    def resume(self, client: Client, argv: list[bytes]) -> bool:
        """Continue a command that was waiting for other nodes. False if the request is a new one."""
        return False

    def serve(self, client: Client, node: bytes, request: bytes) -> None:
        """Answer another node's REPLCONF SHARD."""

    def delays_migration(self, client: Client) -> bool:
        """Whether this MIGRATE must return without effect. It is run again when the present queries have ended."""
        return False


# ------------------------------------------------------------------------------------------------------------


# MIGRATE: connections to other servers, used by one command at a time.
#
# The default implementation has no network: every target is unreachable.

NO_DATABASE: Final = -1


class TargetLost(GossamerError):
    """The connection to the target failed; `timed_out` if the cause was a timeout."""

    def __init__(self, timed_out: bool) -> None:
        super().__init__("timed out" if timed_out else "lost")
        self.timed_out = timed_out


@mypyc_attr(allow_interpreted_subclasses=True)
class MigrationTarget:
    """A connection to another server; `database` is its selected database, if known."""

    def __init__(self) -> None:
        self.database: i64 = NO_DATABASE
        self.is_fenced: bool = False  # ClusterRouting.migrate_fence() was sent

    def send(self, data: bytes, timeout_ms: i64) -> None:
        """Send all of `data`; raises TargetLost on timeout."""
        raise TargetLost(False)

    def read_line(self, timeout_ms: i64) -> bytes:
        """The next line without its terminator; raises TargetLost on timeout."""
        raise TargetLost(False)


@mypyc_attr(allow_interpreted_subclasses=True)
class MigrationTargets:
    """Cached connections to MIGRATE targets, keyed by host and port as given in the command."""

    def connect(self, host: bytes, port: bytes, timeout_ms: i64) -> MigrationTarget | None:
        """The cached connection or a new one; None if the server cannot be reached in time."""
        return None

    def forget(self, host: bytes, port: bytes) -> None:
        """Close the cached connection, if any."""


# ------------------------------------------------------------------------------------------------------------


# Replication: the replicas' progress. The default implementation has no replicas.

NO_REPLICATION: Final = b"ERR this server has no replication"


@mypyc_attr(allow_interpreted_subclasses=True)
class ReplicationBackend:
    """The engine's interface to the replicas. Offsets are positions in the replication stream."""

    def offset(self) -> i64:
        """The current end of the replication stream."""
        return 0

    def count(self) -> i64:
        """How many replicas there are."""
        return 0

    def count_slot_aware_replicas(self, version: i64) -> i64:
        """The number of up-to-date replicas, or -1 if any replica cannot apply replicated slot migration commands.

        Valkey replicas can apply them from release `version` on; Redis rejects them and logs an error.
        """
        return -1

    def count_at(self, offset: i64) -> i64:
        """How many replicas have acknowledged `offset`."""
        return 0

    def greatest_lag_bytes(self) -> i64:
        """How far the slowest server that has the data set is behind."""
        return 0

    def acknowledged_offsets(self) -> list[int]:
        """All that count_at() and count_durable_at() depend on."""
        return []

    def count_durable_at(self, offset: i64) -> i64:
        """How many replicas have fsynced up to `offset`."""
        return 0

    def refusal(self, command: Command, argv: list[bytes]) -> bytes | None:
        """The error for a write that a replica could not apply. Asked only if `command.needs_replica_support`."""
        return None

    def ask_for_acknowledgements(self) -> None:
        """Ask the replicas to acknowledge their offsets soon."""

    def on_flushed_all(self) -> None:
        """Called after all databases were flushed, which makes a snapshot in progress for replicas obsolete."""

    def forget(self, client: Client) -> None:
        """Forget a disconnected client, if it is a replica."""


class RoleBackend:
    """Role changes requested by clients, Sentinel or the cluster. The default implementation rejects them."""

    def follow(self, host: bytes, port: i64) -> None:
        """Become a replica of the given server."""
        raise CommandError(NO_REPLICATION)

    def promote(self) -> None:
        """Become a primary."""
        raise CommandError(NO_REPLICATION)


# ------------------------------------------------------------------------------------------------------------


# Snapshots: their status, and how to request one.


@mypyc_attr(allow_interpreted_subclasses=True)
class SnapshotBackend:
    """The RDB snapshot interface, implemented by persistence; the default saves nothing. Times are Unix seconds."""

    def __init__(self) -> None:
        self.last_save_s: i64 = 0  # last successful save, or server start
        self.last_background_ok: bool = True
        self.consecutive_failures: int = 0
        self.last_bgsave_duration_s: i64 = -1
        self.background_since_s: i64 = -1  # -1 if no BGSAVE is running
        self.saves: i64 = 0  # saves attempted since startup
        self.keys_expired_at_load: i64 = 0
        self.keys_loaded: i64 = 0

    def save(self) -> bool:
        """Save synchronously; raises CommandError while a background save is running."""
        return False

    def cancel(self) -> bytes:
        """BGSAVE CANCEL: returns the status reply, or raises CommandError."""
        raise CommandError(b"ERR Background saving is currently not in progress or scheduled")

    def on_flushed_all(self) -> None:
        """Called after all databases were flushed, which makes a snapshot in progress obsolete."""

    def start_background(self, may_wait: bool, may_run_now: bool = True) -> bool:
        """Start a background save; raises CommandError if that is impossible.

        Returns False if it was scheduled instead. With `may_wait`, it may be deferred until another child exits.
        Without `may_run_now`, it is deferred until the current transaction ends, to avoid saving half a transaction.
        """
        return False


def no_names(client: Client, hosts: list[bytes], limit_s: float) -> bool:
    return False


def no_rewrite(may_run_now: bool) -> bool:
    """The default `Backends.request_rewrite`, which always raises CommandError.

    A real implementation starts an AOF rewrite, and returns False if it was scheduled instead.
    """
    raise CommandError(b"ERR this server has no append only file")


# ------------------------------------------------------------------------------------------------------------


# The Lua debugger: exclusive, blocking access to its client's connection.
#
# The default implementation has no sockets, so debugging is unavailable.


@mypyc_attr(allow_interpreted_subclasses=True)
class DebuggerBackend:
    """Gives the Lua debugger exclusive use of a client's connection, for one session at a time."""

    def refusal(self, client: Client) -> bytes | None:
        """Why this client cannot debug, or None."""
        return b"ERR the Lua debugger is not available in this server"

    def begin(self, client: Client, forks: bool) -> bool:
        """Take over the client's connection; with `forks`, in a forked child whose changes are discarded.

        Returns False in the parent, which has handed the client over and keeps serving the others.
        """
        return False

    def read(self) -> list[bytes] | None:
        """Wait for the client's next request; None if it has disconnected."""
        return None

    def write(self, reply: bytes) -> None:
        """Send a reply to the client immediately."""

    def end(self, reply: bytes) -> None:
        """Send the finished script's reply. A forked child exits here."""


# ------------------------------------------------------------------------------------------------------------


@final
class Backends:
    """One engine's backends. A higher layer installs its implementation here in place of the no-op default."""

    def __init__(self) -> None:
        self.log: EventLog = EventLog()
        self.hooks: EngineHooks = EngineHooks()
        self.info_sources: list[InfoSource] = []  # a later one overrides an earlier one's values
        self.reset_io_counts: Callable[[], None] | None = None  # of the I/O threads
        self.collected: InfoFields = InfoFields()
        self.snapshots: SnapshotBackend = SnapshotBackend()
        self.request_rewrite: Callable[[bool], bool] = no_rewrite
        # Returns the error for a write (client, request, flags) if the disk is too full for it.
        self.space_refusal: Callable[[Client, list[bytes], int], bytes | None] | None = None
        self.durability: DurabilityBackend = DurabilityBackend()
        self.replication: ReplicationBackend = ReplicationBackend()
        self.role: RoleBackend = RoleBackend()
        self.cluster: ClusterRouting | None = None  # set in cluster mode
        self.shards: ShardBackend | None = None  # set in cluster mode, with the built-in modules
        self.migration_targets: MigrationTargets = MigrationTargets()
        # Takes (client, hosts, limit in seconds). If it returns True, the command must return without any
        # effect: it is run again when the look-ups have ended.
        self.waits_for_names: Callable[[Client, list[bytes], float], bool] = no_names
        self.debugger: DebuggerBackend = DebuggerBackend()
        self.can_fork: bool = True

    def add_info_source(self, sections: i64, add_info_fields: Callable[[InfoFields], None]) -> None:
        self.info_sources.append(InfoSource(sections, add_info_fields))

    def info_fields(self, sections: i64) -> InfoFields:
        """The values of the INFO fields in these sections, valid until the next call."""
        info_fields = self.collected
        info_fields.begin(sections)
        for source in self.info_sources:
            if source.sections & sections:
                info_fields.declared = source.sections
                add_info_fields = source.add_info_fields
                add_info_fields(info_fields)
        return info_fields
