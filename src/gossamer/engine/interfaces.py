"""What the engine asks of the layers above it: small interfaces that they implement.

Each one's own version here does nothing, so that an engine stands without any server around it.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.event_log import EventLog
from gossamer.engine.client import Client
from gossamer.engine.cluster_door import ClusterRouting
from gossamer.engine.migration_door import MigrationTargets
from gossamer.engine.replication_door import ReplicationBackend, RoleBackend
from gossamer.engine.scripts.debugger_backend import DebuggerBackend
from gossamer.engine.snapshot_door import SnapshotBackend, no_rewrite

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
