"""What the engine asks of the layers above it: small interfaces that they implement.

Each one's own version here does nothing, so that an engine stands without any server around it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError, GossamerError
from gossamer.base.event_log import EventLog
from gossamer.commands.table import Command
from gossamer.engine.client import Client

InfoFields = dict[bytes, bytes | int]  # the values of INFO's fields, by name

TARGET_AOF: Final = 1  # the values of redis.REPL_AOF and REPL_REPLICA
TARGET_REPLICAS: Final = 2


@mypyc_attr(allow_interpreted_subclasses=True)
class WriteFeed:
    """Who sees every write in the form that AOF and replicas need, in order.

    A command that stands alone is fed alone. Commands that must be seen all or none stand between `begin` and
    `end`. Selecting a database is the feed's own business.
    """

    def target_mask(self) -> i64:
        """What kind of feed it is, for effects that are not for all (redis.set_repl)."""
        return TARGET_AOF

    def begin(self) -> None:
        """What is fed up to `end` belongs together (MULTI)."""

    def select(self, db_index: i64) -> None:
        """What is told next concerns this database. 7.0 says so before MULTI, later versions after it."""

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        """A command that ran in a database. argv may be shared: it is not to be changed."""

    def feed_message(self, db_index: i64, argv: list[bytes]) -> None:
        """PUBLISH or SPUBLISH: replicas pass it on to their subscribers; it is no part of the data set."""

    def end(self) -> None:
        """What belongs together is complete (EXEC)."""


@mypyc_attr(allow_interpreted_subclasses=True)
class EngineHooks:
    """What the engine asks of the server layer."""

    def before_flush(self) -> None:
        """Make durable what must be durable before the replies of this iteration leave. A bug in it ends the server."""

    def free_memory(self) -> bool:
        """Evict until the limit is met; False where it cannot be."""
        return True

    def purge_memory(self) -> None:
        """Return freed memory to the operating system."""

    def disk_error(self) -> bytes | None:
        """The MISCONF reply that refuses writes now, or None."""
        return None

    def shutdown(self, save: bool | None, now: bool, force: bool) -> bytes | None:
        """End the server (save: None asks the configuration); the error reply where it must not end."""
        return b"ERR this server cannot be shut down by a client"

    def shutdown_waits(self) -> bool:
        """Whether a shutdown was asked for and waits for replicas; who asked waits with it."""
        return False

    def abort_shutdown(self) -> bool:
        """Call off a shutdown that waits; False where none does."""
        return False

    def reload(self, save: bool, flush: bool, merge: bool) -> bytes | None:
        """DEBUG RELOAD: save, empty and load the data set; the error reply where that failed."""
        return b"ERR this server has no files"

    def random_bytes(self, count: int) -> bytes:
        """Bytes that nobody can guess (ACL GENPASS)."""
        raise NotImplementedError("this engine has no source of secrets")

    def reload_aof(self) -> bytes | None:
        """DEBUG LOADAOF: empty the data set and load the append only file; the error reply where that failed."""
        return b"ERR this server has no files"

    def sleep(self, seconds: float) -> None:
        """Let everybody wait (DEBUG SLEEP)."""

    def crash(self, how: bytes) -> None:
        """End the process at once, as a crash would."""

    def restart(self, gracefully: bool, delay_ms: int) -> None:
        """Begin the process anew, after an orderly end or after none; comes back only where that failed."""

    def change_replication_id(self) -> None:
        """Take a new name for the history of this data set, so that no replica can go on from it."""

    def answer_cluster_pings(self, now_us: i64) -> None:
        """While a script or a long load runs: tell the nodes of a cluster that this one is there."""

    def serve_others(self) -> bool:
        """While a slow script runs: look after the other clients once; False where the server is to end."""
        return True


@mypyc_attr(allow_interpreted_subclasses=True)
class DurabilityBackend:
    """How far the append only file is; this one has none."""

    def is_on(self) -> bool:
        """Whether `appendonly` is set, be the file complete already or not."""
        return False

    def fed_bytes(self) -> i64:
        """The position behind everything that was fed so far."""
        return 0

    def durable_bytes(self) -> i64:
        """The position up to which everything is on the disk; -1 while the files do not hold the data set."""
        return -1


# ------------------------------------------------------------------------------------------------------------
# What the engine asks of the cluster: may a request run on this node? This one belongs to none.


@mypyc_attr(allow_interpreted_subclasses=True)
class ClusterRouting:
    """Errors are whole replies without the leading '-'."""

    def refusal(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """Where the client must go with a request instead, or why nobody serves it; None where it may run here.

        EXEC stands for all that is queued. The hidden client of scripts asks in the name of the script's caller.
        """
        return None

    def refusal_of_waiting(self, client: Client) -> bytes | None:
        """Why a blocked client waits in vain: its keys are served elsewhere now, or by nobody."""
        return None

    def refusal_of_woken(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """The same when one of its keys has changed: the key may have gone ahead while the slot is on its way."""
        return None

    def run_arriving(self, client: Client, argv: list[bytes]) -> None:
        """Run what another node sends of slots that are to be this one's."""

    def record_cost(
        self, client: Client, command: Command, argv: list[bytes], elapsed_us: i64, replied: i64
    ) -> None:
        """A request has run: what it cost, and the bytes of its reply."""

    def info_text(self) -> bytes:
        """The reply to CLUSTER INFO."""
        return b""

    def owns_slots(self) -> bool:
        return False

    def holds_all_slots(self) -> bool:
        """Whether this node's shard has every key of the cluster."""
        return False

    def is_slot_open(self, key: bytes) -> bool:
        """Whether a key's slot is moving to or from this node key by key."""
        return False

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT"""

    def publish(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        """Tell the other nodes of a message."""

    def close_links(self, direction: bytes, node_id: bytes) -> None:
        """DEBUG CLUSTERLINK KILL: close the links to a node, from it, or all. Raises CommandError."""

    def lose_packets(self, kind: i64) -> None:
        """DEBUG DROP-CLUSTER-PACKET-FILTER: ignore packets of a type; -1: none, -2: all."""

    def close_where_lost(self, on: bool) -> None:
        """DEBUG CLOSE-CLUSTER-LINK-ON-PACKET-DROP: close the link as well."""

    def on_key_count(self, slot: i64) -> None:
        """A slot has got its first key, or lost its last one."""


# ------------------------------------------------------------------------------------------------------------


# ------------------------------------------------------------------------------------------------------------
# What MIGRATE asks of the layer above: connections to other servers, used by one command at a time.
#
# The engine's own version knows no network: every target is out of reach.

NO_DATABASE: Final = -1


class TargetLost(GossamerError):
    """A connection to another server does not carry on; `timed_out` where it only was too slow."""

    def __init__(self, timed_out: bool) -> None:
        super().__init__("timed out" if timed_out else "lost")
        self.timed_out = timed_out


@mypyc_attr(allow_interpreted_subclasses=True)
class MigrationTarget:
    """A connection to another server; `database` is the one that it has selected, as far as that is known."""

    def __init__(self) -> None:
        self.database: i64 = NO_DATABASE

    def send(self, data: bytes, timeout_ms: i64) -> None:
        """Send all of it; raises TargetLost when it takes longer than that."""
        raise TargetLost(False)

    def read_line(self, timeout_ms: i64) -> bytes:
        """The next line without its end; raises TargetLost when it takes longer than that."""
        raise TargetLost(False)


@mypyc_attr(allow_interpreted_subclasses=True)
class MigrationTargets:
    """The servers that keys move to, by host and port as the command spells them."""

    def connect(self, host: bytes, port: bytes, timeout_ms: i64) -> MigrationTarget | None:
        """The connection that is at hand, or a new one; None where the server is not reached in time."""
        return None

    def forget(self, host: bytes, port: bytes) -> None:
        """Close the connection that is at hand, if there is one."""


# ------------------------------------------------------------------------------------------------------------


# ------------------------------------------------------------------------------------------------------------
# What the engine asks of replication: how far the replicas are. This one has none.

NO_REPLICATION: Final = b"ERR this server has no replication"


@mypyc_attr(allow_interpreted_subclasses=True)
class ReplicationBackend:
    """Offsets are those of the stream of writes."""

    def offset(self) -> i64:
        """The end of what was told to replicas so far."""
        return 0

    def count(self) -> i64:
        """How many replicas there are."""
        return 0

    def count_followers_of_slots(self, version: i64) -> i64:
        """How many replicas are up to date, where all understand what the stream says of slots on their way; else -1.

        So do those of that version of Valkey at least; Redis refuses it, and says so in its log.
        """
        return -1

    def count_at(self, offset: i64) -> i64:
        """How many replicas have everything up to there."""
        return 0

    def count_durable_at(self, offset: i64) -> i64:
        """How many replicas have everything up to there on their disks."""
        return 0

    def refusal(self, command: Command, argv: list[bytes]) -> bytes | None:
        """The error for a command with `needs_replica_support`, if a replica could not apply it."""
        return None

    def ask_for_acknowledgements(self) -> None:
        """Have the replicas say soon how far they are."""

    def on_flushed_all(self) -> None:
        """Every database was emptied: a snapshot for replicas that is under way is out of date."""

    def forget(self, client: Client) -> None:
        """The connection of a replica is gone."""


class RoleBackend:
    """Whoever wants another role for this server asks here: clients, a Sentinel, the cluster. This one has no other."""

    def follow(self, host: bytes, port: i64) -> None:
        """Be the replica of the server there."""
        raise CommandError(NO_REPLICATION)

    def promote(self) -> None:
        """Be a primary."""
        raise CommandError(NO_REPLICATION)


# ------------------------------------------------------------------------------------------------------------


# ------------------------------------------------------------------------------------------------------------
# What the engine knows of snapshots: when the last one was made, and whom to ask for one.


@mypyc_attr(allow_interpreted_subclasses=True)
class SnapshotBackend:
    """Implemented by persistence; this one makes no snapshots. Times are Unix seconds."""

    def __init__(self) -> None:
        self.last_save_s: i64 = 0  # of a success, or the start of the server
        self.last_background_ok: bool = True
        self.consecutive_failures: int = 0
        self.last_background_took_s: i64 = -1
        self.background_since_s: i64 = -1  # -1 while none runs
        self.saves: i64 = 0  # successes since the start
        self.keys_expired_at_load: i64 = 0
        self.keys_loaded: i64 = 0

    def save(self) -> bool:
        """Make a snapshot before this returns; raises CommandError while a child makes one."""
        return False

    def cancel(self) -> bytes:
        """BGSAVE CANCEL: returns the status reply, or raises CommandError."""
        raise CommandError(b"ERR Background saving is currently not in progress or scheduled")

    def on_flushed_all(self) -> None:
        """Every database was emptied: a snapshot under way is out of date."""

    def start_background(self, may_wait: bool, may_run_now: bool = True) -> bool:
        """Begin a snapshot in the background; raises CommandError if that cannot be.

        False where it was put off: if it `may_wait`, until another child has ended; not `may_run_now` inside a
        transaction, of which a snapshot would hold a part.
        """
        return False


def no_rewrite(may_run_now: bool) -> bool:
    """Begin a rewrite of the append only file; False where it was put off. Raises CommandError if it cannot be."""
    raise CommandError(b"ERR this server has no append only file")


# ------------------------------------------------------------------------------------------------------------


# ------------------------------------------------------------------------------------------------------------
# What the debugger of scripts asks of the layer above: to be alone with its client.
#
# The engine's own version has no sockets, so no client can debug there.


@mypyc_attr(allow_interpreted_subclasses=True)
class DebuggerBackend:
    """One session at a time."""

    def refusal(self, client: Client) -> bytes | None:
        """Why this client cannot debug, or None."""
        return b"ERR the Lua debugger is not available in this server"

    def begin(self, client: Client, apart: bool) -> bool:
        """Talk to the client from now on; `apart`: in a process of its own, whose changes nobody else sees.

        False in the process that goes on serving other clients; it has given this client away.
        """
        return False

    def read(self) -> list[bytes] | None:
        """Wait for the client's next request; None when it is gone."""
        return None

    def write(self, reply: bytes) -> None:
        """Send at once."""

    def end(self, reply: bytes) -> None:
        """The script is over: send its reply. A process of its own ends here."""


# ------------------------------------------------------------------------------------------------------------


@final
class Backends:
    """What the layers above do for one engine. Whoever implements a backend puts it here, in place of the one that does
    nothing."""

    def __init__(self) -> None:
        self.log: EventLog = EventLog()
        self.hooks: EngineHooks = EngineHooks()
        # each adds the fields of INFO that it knows
        self.info_sources: list[Callable[[InfoFields], None]] = []
        self.snapshots: SnapshotBackend = SnapshotBackend()
        self.request_rewrite: Callable[[bool], bool] = no_rewrite
        # The error for a write (client, request, flags) that a nearly full disk has no room for.
        self.space_refusal: Callable[[Client, list[bytes], int], bytes | None] | None = None
        self.durability: DurabilityBackend = DurabilityBackend()
        self.replication: ReplicationBackend = ReplicationBackend()
        self.role: RoleBackend = RoleBackend()
        self.cluster: ClusterRouting | None = None  # in a node of a cluster
        self.migration_targets: MigrationTargets = MigrationTargets()
        self.debugger: DebuggerBackend = DebuggerBackend()

    def info_fields(self) -> InfoFields:
        """The values of all fields of INFO."""
        info_fields: InfoFields = {}
        for add_info_fields in self.info_sources:
            add_info_fields(info_fields)
        return info_fields
