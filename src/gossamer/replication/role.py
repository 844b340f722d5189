"""A server's role, primary or replica. This is the only place that changes it.

REPLICAOF (from a client or a Sentinel), FAILOVER, PSYNC ... FAILOVER and the cluster all call Role. It owns every
step of a change: the configuration, the engine, the stream to replicas, and the link to the primary.

Invariant: `engine.is_replica` is true exactly while this server adds nothing to the stream: it follows a primary, or
it is a primary with `durability quorum` that has not been elected.
"""

from typing import final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import RoleBackend
from gossamer.replication.failover import Failover
from gossamer.replication.position import Position
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.replicas import Replicas


@final
class Role(RoleBackend):
    """Changes one server's role. `replicas` are this server's replicas; `link` connects to its primary."""

    def __init__(self, engine: Engine, replicas: Replicas, link: PrimaryLink) -> None:
        self.engine: Engine = engine
        self.replicas: Replicas = replicas
        self.link: PrimaryLink = link
        self.failover: Failover = Failover(replicas, link, self.follow, self.promote)
        link.take_over_answered = self.failover.answered
        engine.backends.role = self

    def is_primary(self) -> bool:
        return not self.link.has_primary()

    def follow(self, host: bytes, port: i64) -> None:
        """Become the replica of another server."""
        link = self.link
        quorum = self.replicas.quorum
        if quorum.is_on():
            quorum.before_follow()
        if self.engine.backends.cluster is None:
            self.engine.config.put("replicaof", (host, int(port)))
        link.leave()
        if not self.engine.is_replica:
            self.stop_writing()
        link.follow(host, port)
        link.guard.is_reassigned = True
        link.backend.role_changed()
        link.log.notice(f"Connecting to MASTER {link.label()}")
        link.connect()
        quorum.after_follow()

    def promote(self) -> None:
        """Become a primary, whose history continues that of the old primary (PSYNC2)."""
        link = self.link
        if self.is_primary():
            return
        if self.engine.backends.cluster is None:
            self.engine.config.put("replicaof", ())
        link.leave()
        quorum = self.replicas.quorum
        if not quorum.is_on():
            self.start_writing()
            return
        if not quorum.has_group() and not link.can_partial_resync:
            link.health.recover()
            self.resume_history(Position(self.replicas.new_id(), self.replicas.offset(), 0))
        link.await_election()
        quorum.on_promoted()

    def start_writing(self) -> None:
        link = self.link
        if link.health.is_unpromotable():
            link.log.warning("Promoting a replica that lacks writes of its former primary")
        continues_history: bool = link.can_partial_resync
        link.clear_primary()
        self.engine.become_primary()
        if (
            self.engine.backends.cluster is None and not self.replicas.quorum.is_on()
        ):  # these know their peers
            self.engine.loop_state.lost_peers.record_promotion()
        former_id = self.replicas.stream.replication_id
        self.replicas.become_primary(continues_history)
        link.guard.record_promotion(former_id)
        link.set_server_flags()
        link.backend.role_changed()

    def stop_writing(self) -> None:
        self.link.can_partial_resync = True  # its data set matches its own replication ID and offset
        self.become_replica()
        self.link.incoming.database = max(self.replicas.stream.database, 0)

    def fetch(self, host: bytes, port: i64) -> None:
        """As an unelected `durability quorum` primary, sync from a replica while still reporting the primary role."""
        link = self.link
        link.follow(host, port)
        link.is_fetching = True
        link.set_server_flags()
        link.connect()

    def stop_fetching(self) -> None:
        self.link.leave()
        self.link.await_election()

    def resume_history(self, file_position: Position) -> None:
        """Set the replication position of a server that is not writing yet."""
        link = self.link
        self.replicas.stream.restart(file_position.replication_id, file_position.offset)
        self.replicas.keep_stream()
        link.can_partial_resync = not link.health.divergence
        link.incoming.database = file_position.database

    def begin_as_replica(self, host: bytes, port: i64, file_position: Position) -> None:
        """Start up as a replica. `file_position` has the loaded file's replication ID and offset, if any."""
        link = self.link
        if file_position.replication_id and not link.health.divergence:
            self.replicas.stream.restart(file_position.replication_id, file_position.offset)
            link.can_partial_resync = True
            link.incoming.database = file_position.database
        self.become_replica()
        link.follow(host, port)
        link.backend.role_changed()

    def become_replica(self) -> None:
        self.engine.become_replica()
        self.replicas.become_replica()

    def take_over(self, replication_id: bytes, next_offset: i64) -> None:
        """PSYNC ... FAILOVER: this server's primary asks it to take over. Raises CommandError."""
        stream = self.replicas.stream
        if self.is_primary():
            former_id = stream.second_id
            former_offset: i64 = stream.second_offset
            if self.engine.is_replica:  # a quorum's candidate keeps its history until it is elected
                former_id = stream.replication_id
                former_offset = stream.offset() + 1
            if replication_id.lower() == former_id and next_offset == former_offset:
                return  # the first reply was lost; a refusal would make the sender a second primary
            raise CommandError(b"ERR PSYNC FAILOVER can't be sent to a master.")
        if replication_id.lower() != stream.replication_id:
            raise CommandError(b"ERR PSYNC FAILOVER replid must match my replid.")
        if self.link.health.is_unpromotable():
            raise CommandError(b"ERR PSYNC FAILOVER refused: this replica has diverged from its primary.")
        # FAILOVER FORCE may promote a replica that lags, but not one that has gone back to its files.
        if not self.link.has_data and not self.link.is_electable() and stream.offset() + 1 < next_offset:
            raise CommandError(b"ERR PSYNC FAILOVER refused: this replica has restarted, and lacks writes.")
        self.promote()
        self.link.log.notice("Failover request received: this server is the primary now")
