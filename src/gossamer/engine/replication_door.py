"""What the engine asks of replication: how far the replicas are. This one has none."""

from typing import Final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.commands.table import Command
from gossamer.engine.client import Client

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
