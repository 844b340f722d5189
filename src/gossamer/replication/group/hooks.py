"""The hooks through which the quorum and replication call the elector. The defaults describe a server without one."""

from gossamer.engine.client import Client
from gossamer.replication.quorum.messages import Member
from gossamer.replication.quorum.problem import Problem
from gossamer.replication.replica import Replica


class GroupHooks:
    def is_on(self) -> bool:
        """Whether `group-members` is set."""
        return False

    def may_join(self, member: Member) -> bool:
        return True

    def may_vote(self, client: Client, sender: Member) -> bool:
        """Whether the reports on a control connection count."""
        return True

    def refusal_to_supply(self, replica: Replica) -> str:
        """As in QuorumHooks."""
        return ""

    def refusal_to_serve(self) -> bytes:
        """Why this server needs an operator before it can be a member; empty if it does not."""
        return b""

    def misses_member(self) -> bool:
        """Whether a listed server is down or still starting."""
        return False

    def has_foreign_log(self) -> bool:
        """Whether `group-members` has none of the addresses in the log."""
        return False

    def on_followed(self) -> None:
        """Called when this server begins to follow another one."""

    def on_promoted(self) -> None:
        """Called when this server stops following a primary."""

    def confirm_data(self) -> None:
        """REPLICAOF NO ONE: the data of this server is no mere copy."""

    def before_force(self) -> None:
        """Make this server the primary for REPLCONF QUORUM FORCE. Raises CommandError."""

    def service_changed(self) -> None:
        """Called when the quorum's state or `is_serving` has changed."""

    def problem(self) -> Problem:
        """Why clients of this member reach no primary; without a text if they do, or the quorum knows why."""
        return Problem(b"")

    def member_login(self, address: bytes) -> list[bytes]:
        """As in QuorumHooks."""
        return []

    def identity_request(self) -> list[bytes]:
        """As in QuorumHooks."""
        return []

    def before_failover(self, target: bytes) -> None:
        """As in QuorumHooks."""

    def prepare_handover(self) -> bool:
        """Called repeatedly during FAILOVER. Returns whether a successor would have all but the log."""
        return True

    def may_succeed(self, member_id: bytes) -> bool:
        return True

    def on_identity(self, client: Client, text: bytes) -> None:
        """REPLCONF group-identity text. Raises CommandError."""

    def on_request(self, client: Client, action: bytes) -> None:
        """REPLCONF GROUP action. Raises CommandError."""

    def flush(self) -> None:
        """Send what is buffered for other members."""
