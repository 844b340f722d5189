"""The shutdown sequence, which waits for replicas and can be aborted.

Owns when a shutdown may proceed, its log lines, and the write pause. Persistence saves the data; `end` closes the
server.

Invariants: writes are paused while the shutdown waits. The clients that requested it are blocked; if it fails or is
aborted, they all get the same error.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.event_log import EventLog
from gossamer.config.config import Config
from gossamer.engine.clients.pausing import BY_SHUTDOWN
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import INFO_SERVER, InfoFields
from gossamer.engine.waits.reasons import SHUTDOWN
from gossamer.persistence.persistence import Persistence
from gossamer.replication.replica import ONLINE, STATE_NAMES, Replica
from gossamer.replication.replicas import Replicas
from gossamer.replication.role import Role
from gossamer.resp.errors import SHUTDOWN_REFUSED

HANDING_OVER_MS: Final = 3000


@final
class Shutdown:
    """One server's shutdown. `end` closes the server; the `when_cancelled` callbacks run if it keeps running."""

    def __init__(self, engine: Engine, config: Config, persistence: Persistence, role: Role) -> None:
        self.engine: Engine = engine
        self.config: Config = config
        self.persistence: Persistence = persistence
        self.role: Role = role
        self.replicas: Replicas = role.replicas
        self.log: EventLog = engine.backends.log
        self.end: Callable[[], None] = nothing
        self.when_cancelled: list[Callable[[], None]] = []
        self.hand_over: Callable[[], bool] = (
            no_replica  # in a cluster or a group: asks a replica to take over
        )
        self.has_handed_over: Callable[[], bool] = no_replica
        self.hands_over_until_ms: i64 = 0
        self.turn_clients_away: Callable[[], None] = nothing  # in a group, whose other members can serve them
        self.before_save: Callable[[], None] = nothing
        self.is_scheduled: bool = False  # requested by a signal, not started yet
        self.waits: bool = False
        self.until_ms: i64 = 0
        self.requested_offset: i64 = 0  # the end of the stream when the shutdown was requested
        self.save: bool | None = None  # None: save if save points are configured
        self.force: bool = False
        engine.backends.add_info_source(INFO_SERVER, self.add_info_fields)

    def request_end(self, save: bool | None, now: bool, force: bool) -> bytes | None:
        """Start a shutdown, or join the pending one; `now` skips the wait. Returns the error if it failed."""
        if not self.waits:
            self.save = save
            self.force = force
            self.requested_offset = self.replicas.offset()
            self.log.warning("User requested shutdown...")
            timeout_ms: i64 = self.config.settings.shutdown_timeout * 1000
            now_ms: i64 = self.engine.loop_state.now_us // 1000
            if not now and timeout_ms > 0 and self.hand_over():
                self.hands_over_until_ms = now_ms + min(timeout_ms, HANDING_OVER_MS)
            if not now and timeout_ms > 0 and (self.hands_over_until_ms or self.lagging()):
                self.log.notice("Waiting for replicas before shutting down.")
                self.waits = True
                self.until_ms = now_ms + timeout_ms
                self.engine.pausing.hold_writes(BY_SHUTDOWN)
                return None
        elif not now:
            return None
        return None if self.finish() else SHUTDOWN_REFUSED

    def abort(self) -> bool:
        """SHUTDOWN ABORT; False if none is pending or scheduled."""
        if not self.waits and not self.is_scheduled:
            return False
        self.log.notice("Shutdown manually aborted.")
        self.cancel()
        return True

    def on_cron(self, now_ms: i64) -> None:
        if not self.waits:
            return
        if self.hands_over_until_ms:
            if not self.has_handed_over() and now_ms < self.hands_over_until_ms:
                return  # the failover pauses writes for as long as needed
            self.hands_over_until_ms = 0
            self.turn_clients_away()
            if self.has_handed_over():
                # Release the paused clients, so that they are redirected before this server exits.
                self.engine.pausing.release_writes(BY_SHUTDOWN)
                return
        self.engine.pausing.hold_writes(BY_SHUTDOWN)  # again, in case they were released above
        if now_ms >= self.until_ms or not self.lagging():
            self.finish()

    def finish(self) -> bool:
        """Save as requested and stop the server; False if the save failed and the server keeps running."""
        self.log_lagging_replicas()
        self.turn_clients_away()
        self.before_save()
        if not self.persistence.before_shutdown(self.save, self.force):
            self.log.warning("Errors trying to shut down the server. Check the logs for more information.")
            self.cancel()
            return False
        self.end()
        return True

    def cancel(self) -> None:
        """Cancel a pending shutdown; the server keeps running."""
        self.hands_over_until_ms = 0
        self.waits = False
        self.is_scheduled = False
        self.engine.pausing.release_writes(BY_SHUTDOWN)
        for client, _ in self.engine.waits.waiting_for(SHUTDOWN):
            self.engine.waits.unblock(client, SHUTDOWN_REFUSED)
        for callback in self.when_cancelled:
            callback()

    def counted(self) -> list[Replica]:
        """The replicas that acknowledge the stream."""
        return [r for r in self.replicas.attached() if r.acknowledges and not r.rdb_only]

    def lagging(self) -> list[Replica]:
        """The replicas that have not acknowledged the whole stream yet.

        The stream of a replica does not pause, so under writes its own replicas would never have all of it.
        """
        offset: i64 = self.requested_offset if self.engine.is_replica else self.replicas.offset()
        return [replica for replica in self.counted() if replica.acknowledged < offset]

    def log_lagging_replicas(self) -> None:
        """Log which replicas lack a part of the stream, and how much."""
        counted = self.counted()
        if not counted:
            return
        lagging = self.lagging()
        for replica in lagging:
            silent_s: i64 = 0
            if replica.state == ONLINE:
                silent_s = (self.engine.loop_state.now_us - replica.acknowledged_us) // 1_000_000
            self.log.notice(
                f"Lagging replica {replica.label()} reported offset "
                f"{int(self.replicas.offset() - replica.acknowledged)} behind master, lag={int(silent_s)}, "
                f"state={STATE_NAMES[replica.state].decode()}."
            )
        self.log.notice(
            f"{len(counted) - len(lagging)} of {len(counted)} replicas are in sync when shutting down."
        )

    def add_info_fields(self, info_fields: InfoFields) -> None:
        """Add the INFO field for a pending shutdown."""
        if self.waits:
            info_fields[b"shutdown_in_milliseconds"] = int(
                max(0, self.until_ms - self.engine.loop_state.now_us // 1000)
            )


def nothing() -> None:
    """The default `end` callback: there is no server to close."""


def no_replica() -> bool:
    """The default handover callback: outside a cluster, no replica takes over."""
    return False
