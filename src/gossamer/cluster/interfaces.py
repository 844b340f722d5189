"""The interface between the cluster state machine and its environment.

The server implements it with sockets, files and replication; the simulator in memory. In the other direction,
the server calls the state machine (machine.py), one call at a time and each with the current time:

    start(now_ms)                       once, after nodes.conf was read
    tick(now_ms)                        ten times a second
    on_connected(link, now_ms)          the peer has accepted a link started by `connect`
    on_message(link, message, now_ms)   a packet arrived
    on_lost(link, now_ms)               a link failed to connect or was closed; no more calls about it follow
    settle(now_ms)                      at the end of each iteration: do the work deferred by the calls above

`now_ms` is monotonic. No backend method calls the state machine.
"""

from __future__ import annotations

from mypy_extensions import i64, mypyc_attr

from gossamer.cluster.nodes import Link, Node
from gossamer.cluster.wire import Message


class ShardGroup:
    """The Raft group that this node's shard forms with `durability quorum` (docs/design/quorum.md).

    The defaults describe a node without a group.
    """

    def exists(self) -> bool:
        """Whether this node has the log of a group."""
        return False

    def lacks_log(self) -> bool:
        """Whether this node has `durability quorum`, but has not yet received a group's log."""
        return False

    def group_id(self) -> bytes:
        return b""

    def lineage(self) -> bytes:
        """The text of EXT_QUORUM_GROUP: the group's ID and, after `gossamer quorum force`, its former ID."""
        return b""

    def contains(self, node: Node) -> bool:
        """Whether a node is in this group: by its own report, or else by the list of members."""
        return False

    def is_leading(self) -> bool:
        """Whether this node is the elected leader, and has restored its slots from the log."""
        return False

    def has_lease(self) -> bool:
        return False

    def has_lost_leader(self) -> bool:
        """Whether this replica has been out of contact with its primary for longer than a failover takes to begin."""
        return False

    def is_majority(self, nodes: list[Node]) -> bool:
        """Whether these nodes include a majority of the members."""
        return False

    def cancel_move(self, slot: i64, target: Node) -> None:
        """Make the target of a slot's migration stop importing it. Raises CommandError if keys would be left there."""

    def may_assign_slots(self) -> bool:
        """Whether this node may change its slots now: False while the group's log would override the change."""
        return True

    def is_committed(self) -> bool:
        """Whether the log has committed this primary's current slot state, and the writes before it."""
        return True

    def has_committed(self, offset: i64) -> bool:
        return True

    def leave(self) -> None:
        """Leave the group, because this node is leaving its shard. A replica drops its data."""


@mypyc_attr(allow_interpreted_subclasses=True)
class ClusterBackend:
    """Links and messages, nodes.conf, the data set, replication."""

    # -- links --------------------------------------------------------------------------------------------

    def connect(self, link: Link) -> bool:
        """Start connecting to link.node; False if that fails at once."""
        raise NotImplementedError

    def close(self, link: Link) -> None:
        """Close a link; no more events are delivered for it."""
        raise NotImplementedError

    def send(self, link: Link, message: Message) -> None:
        """Send on an open link, now or soon. The message is never changed afterwards."""
        raise NotImplementedError

    def flush(self) -> None:
        """Give the messages sent so far to the operating system, so that they survive a crash of this process."""

    def is_backlogged(self) -> bool:
        """Whether the last FAIL still waits for its turn on some link, so that the next had better wait too."""
        return False

    def unsent_bytes(self, link: Link) -> i64:
        """The size of the link's send buffer."""
        return 0

    # -- the file -----------------------------------------------------------------------------------------

    def save(self) -> None:
        """Write the state to nodes.conf; it is durable when this returns. Raises OSError otherwise."""
        raise NotImplementedError

    def save_soon(self) -> None:
        """Write the state to nodes.conf and sync it later. It survives a process crash even before the sync."""
        self.save()

    # -- replication --------------------------------------------------------------------------------------

    def follow(self, ip: bytes, port: i64) -> None:
        """Replicate the server at this address."""
        raise NotImplementedError

    def primary_moved(self, ip: bytes, port: i64) -> None:
        """Follow the current primary to its new address. Its data is unchanged."""
        self.follow(ip, port)

    def promote(self) -> None:
        """Become a primary and keep the data."""
        raise NotImplementedError

    def has_primary(self) -> bool:
        """Whether replication is configured with a primary."""
        raise NotImplementedError

    def offset(self) -> i64:
        """The replication offset of this server; 0 for a replica that has not received its primary's data yet."""
        raise NotImplementedError

    def has_diverged(self) -> bool:
        """Whether this replica could not apply a write or load a snapshot of its primary."""
        return False

    def data_age_ms(self) -> i64:
        """The time since this replica last received anything from its primary; huge before its first sync."""
        raise NotImplementedError

    def ask_to_take_over(self, replica: Node, option: bytes) -> None:
        """Send CLUSTER FAILOVER to a replica. `option` is FORCE, TAKEOVER or empty.

        A failure sets `Core.takeover.has_failed`.
        """
        raise NotImplementedError

    def resume_candidate(self, replica: Node) -> None:
        """Accept the next PSYNC of a replica that has more data, so that it counts its data as recent."""

    def has_candidate_resumed(self) -> bool:
        """Whether that has happened since the last call of resume_candidate()."""
        return False

    def is_loading(self) -> bool:
        """Whether this server has just started, and still loads its data set."""
        return False

    def lacks_data(self) -> bool:
        """Whether this server has started with less data than a replica, which should then replace it."""
        return False

    def awaits_replicas(self) -> bool:
        """Whether a restarted primary must stay down until its replicas report. If not, it begins to serve."""
        return False

    def confirm_data(self) -> bool:
        """Rule out that lacks_data() comes to hold. False if it holds, or a former replica has yet to reconnect."""
        return not self.lacks_data()

    def can_catch_up(self, replica: Node) -> bool:
        """Whether a replica that reaches this primary's offset then has its data."""
        return True

    def has_shard_data(self, node: Node) -> bool:
        """Whether this node, or one of its replicas, has completed a sync."""
        return True

    def forget_replicas(self) -> None:
        """Stop counting the former replicas for lacks_data(), because this shard no longer needs its keys."""

    def forget_history(self) -> None:
        """Stop offering this replica's history in PSYNC, because it is that of another shard.

        A primary that has restarted would take it for writes that it has lost, and let this replica take over.
        """

    def offset_asked_by(self, replica: Node) -> i64:
        """The offset in a replica's last PSYNC, if that replica has data that this server lacks; otherwise 0."""
        return 0

    def pause_writes(self, until_ms: i64) -> None:
        """Pause clients' writes, so that a replica can catch up."""
        raise NotImplementedError

    def resume_writes(self) -> None:
        raise NotImplementedError

    # -- the data set -------------------------------------------------------------------------------------

    def holds_keys(self, slot: i64) -> bool:
        """Whether this node has any key in the slot."""
        raise NotImplementedError

    def delete_keys(self, slots: list[int]) -> None:
        """Delete the keys of slots that now belong to another node."""
        raise NotImplementedError

    def slots_changed(self, slots: list[int]) -> None:
        """Notify the clients that are blocked on or subscribed to these slots, which other nodes now serve."""
        raise NotImplementedError

    def on_slot_migrating(self, slot: i64) -> None:
        """Called when a slot starts migrating, after which client-side caches of its keys may become stale."""

    def state_changed(self, is_ok: bool) -> None:
        """Called when cluster_state has changed."""
        raise NotImplementedError

    def publish(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        """Deliver a message published on another node to this node's subscribers."""
        raise NotImplementedError

    def keep_arriving(self, slots: list[int]) -> None:
        """Save which slots are being imported, so that their keys are deleted after a crash. Raises OSError."""

    def handovers_changed(self) -> None:
        """Called when `State.handovers` or `State.unconfirmed` has changed, so that paused writes can be retried."""

    def empty_data(self) -> None:
        """Delete the whole data set."""
        raise NotImplementedError

    # -- the rest -----------------------------------------------------------------------------------------

    def normal_address(self, text: bytes) -> bytes:
        """The canonical form of an IP address; empty if the text is not an address."""
        raise NotImplementedError

    def random_below(self, limit: i64) -> i64:
        """A uniformly random integer from 0 to limit - 1."""
        raise NotImplementedError

    def random_id(self) -> bytes:
        """A unique id of 40 hexadecimal digits."""
        raise NotImplementedError

    def save_in_background(self) -> bool:
        """Begin a write that nothing waits for; False if an earlier one is still running. May raise OSError."""
        self.save_soon()
        return True
