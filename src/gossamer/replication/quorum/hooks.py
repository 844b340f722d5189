"""The interface of `durability quorum` to the rest of replication. This base class is a server without it."""

from typing import Final

from mypy_extensions import i64

from gossamer.replication.replica import Replica

EVERYTHING: Final = i64(0x7FFFFFFFFFFFFFFF)


class QuorumHooks:
    def is_on(self) -> bool:
        return False

    def has_group(self) -> bool:
        """Whether this node has the log of a group. Then any promotion is safe, and it follows only that group."""
        return False

    def before_follow(self) -> None:
        """This server is about to follow another one."""

    def after_follow(self) -> None:
        """The link has the new primary's address."""

    def on_promoted(self) -> None:
        """This server no longer follows a primary. It writes only after `Role.start_writing()`."""

    def introduction(self) -> list[bytes]:
        """The request by which a replica states its position before PSYNC."""
        return []

    def refusal_to_supply(self, replica: Replica) -> str:
        """Why that replica gets neither a snapshot nor the stream now; empty if it does."""
        return ""

    def visible_offset(self) -> i64:
        """The committed offset: archivers and replicas without `durability quorum` get the stream only up to it."""
        return EVERYTHING

    def on_marker(self, text: bytes) -> None:
        """A PING with an argument was applied from the stream."""

    def snapshot_fields(self) -> list[tuple[bytes, bytes]]:
        return []

    def on_snapshot_loaded(self, fields: dict[bytes, bytes]) -> None:
        """A primary's snapshot has replaced the data set."""

    def restore_data(self) -> bool:
        """A full sync failed after the flush. True if the data set was loaded from the AOF again."""
        return False
