"""The hooks through which replication calls `durability quorum`. The defaults describe a server without it."""

from collections.abc import Callable
from typing import Final

from mypy_extensions import i64

from gossamer.replication.replica import Replica

EVERYTHING: Final = i64(0x7FFFFFFFFFFFFFFF)
# With a log position, the reply to PSYNC that asks a member to cut its log there.
DIVERGED: Final = b"DIVERGED "


class QuorumHooks:
    def is_on(self) -> bool:
        return False

    def has_group(self) -> bool:
        """Whether this node has the log (the replicated writes) of a quorum group.

        If so, any promotion is safe, and the node follows only a primary of that group.
        """
        return False

    def awaits_repair(self) -> bool:
        """Whether this node is empty because its log was damaged."""
        return False

    def before_follow(self) -> None:
        """Called before this server starts to follow another one."""

    def after_follow(self) -> None:
        """Called once the link has the new primary's address."""

    def on_promoted(self) -> None:
        """Called when this server stops following a primary. It writes only after `Role.start_writing()`."""

    def on_promoted_again(self) -> None:
        """Called for REPLICAOF NO ONE on a primary: a Sentinel has chosen it, and is about to send it replicas."""

    def introduction(self) -> list[bytes]:
        """The request by which a replica states its position before PSYNC."""
        return []

    def member_login(self, address: bytes) -> list[bytes]:
        """With `group-members`: the AUTH request for that member; empty for the one that the directives give."""
        return []

    def identity_request(self) -> list[bytes]:
        """With `group-members`: the request by which a link names its group."""
        return []

    def refusal_to_supply(self, replica: Replica) -> str:
        """Why the replica may not receive a snapshot or the stream now; empty if it may."""
        return ""

    def shares_log(self, replica: Replica, offset: i64) -> bool:
        """Whether the terms show that a member's log, which ends before `offset`, is a prefix of this node's.

        Replication IDs may not: a node that lags at a failover takes the new ID before the end of the old one.
        """
        return False

    def log_reader(self, replica: Replica, offset: i64) -> Callable[[i64], bytes | None] | None:
        """For a member, the function that reads the stream from the AOF, if that has it from this offset on.

        Given the next offset, it returns the next piece, which may be empty; after a failure, None.
        """
        return None

    def divergence_reply(self, replica: Replica, offset: i64) -> bytes:
        """The error that spares a member a full sync if its log ends with writes that this one lacks; else empty."""
        return b""

    def on_diverged(self, text: bytes) -> None:
        """Called with the rest of that error, after the link has closed."""

    def before_failover(self, target: bytes) -> None:
        """FAILOVER is about to begin; `target` is host:port, or empty. Raises CommandError."""

    def may_take_over(self, replica: Replica, offset: i64) -> bool:
        """Whether a replica has the stream up to its end at `offset`, so that FAILOVER can promote it."""
        return replica.acknowledged == offset

    def visible_offset(self) -> i64:
        """The committed offset. Backup tools and replicas without `durability quorum` get the stream only up to it."""
        return EVERYTHING

    def on_marker(self, text: bytes) -> None:
        """Called with the argument of a PING that was applied from the stream."""

    def snapshot_fields(self) -> list[tuple[bytes, bytes]]:
        return []

    def on_snapshot_loaded(self, fields: dict[bytes, bytes]) -> None:
        """Called after a primary's snapshot has replaced the data set."""

    def restore_data(self) -> bool:
        """Reload the AOF after a full sync failed and left the data set flushed. Returns whether it was reloaded."""
        return False

    def undo_unsynced(self) -> bool:
        """Return to the data set in the AOF after a write of the stream failed. Returns whether that was done."""
        return False
