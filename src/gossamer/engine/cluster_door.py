"""What the engine asks of the cluster: may a request run on this node? This one belongs to none."""

from __future__ import annotations

from mypy_extensions import i64, mypyc_attr

from gossamer.commands.table import Command
from gossamer.engine.client import Client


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
