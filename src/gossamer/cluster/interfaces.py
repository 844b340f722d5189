"""The interface between the cluster state machine and its environment.

The server implements it with sockets, files and replication; the simulator in memory. In the other direction,
the server calls the state machine (machine.py), one call at a time and each with the current time:

    start(now_ms)                       once, after nodes.conf was read
    tick(now_ms)                        ten times a second
    on_connected(link, now_ms)          the peer has accepted a link started by `connect`
    on_message(link, message, now_ms)   a packet arrived
    on_lost(link, now_ms)               a link failed to connect or was closed; no more calls about it follow
    settle(now_ms)                      before the event loop blocks: do the work deferred by the calls above

`now_ms` is monotonic. No backend method calls the state machine.
"""

from __future__ import annotations

from mypy_extensions import i64, mypyc_attr

from gossamer.cluster.nodes import Link, Node
from gossamer.cluster.wire import Message


class ShardGroup:
    """The quorum group of this node's shard (`durability quorum`). This base class is a node without one."""

    def exists(self) -> bool:
        """Whether this node has the log of a group."""
        return False

    def lacks_log(self) -> bool:
        """Whether this node has the directive, and waits for a group to give it a log."""
        return False

    def group_id(self) -> bytes:
        return b""

    def lineage(self) -> bytes:
        """The group's ID and, for a forced group, the former group's ID, as sent in EXT_QUORUM_GROUP."""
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
        """Whether this replica has not reached its primary for longer than an ordinary failover takes to begin."""
        return False

    def is_majority(self, nodes: list[Node]) -> bool:
        """Whether these nodes include a majority of the members."""
        return False

    def cancel_move(self, slot: i64, target: Node) -> None:
        """Check that a migrating slot can be closed without leaving keys on its target. Raises CommandError."""

    def may_assign_slots(self) -> bool:
        """Whether this node may change its slots now: False while the group's log would override the change."""
        return True

    def is_committed(self) -> bool:
        """Whether any successor would know this primary's present slot state, and the writes before it."""
        return True

    def has_committed(self, offset: i64) -> bool:
        return True

    def leave(self) -> None:
        """This node leaves its shard. A replica drops its data."""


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
        """Send on an open link. The message is never changed afterwards."""
        raise NotImplementedError

    def unsent_bytes(self, link: Link) -> i64:
        """The size of the link's send buffer."""
        return 0

    # -- the file -----------------------------------------------------------------------------------------

    def save(self) -> None:
        """Write the state to nodes.conf; it is durable when this returns. Raises OSError otherwise."""
        raise NotImplementedError

    def save_soon(self) -> None:
        """Write the state to nodes.conf and sync it later: it survives a process crash at once."""
        self.save()

    # -- replication --------------------------------------------------------------------------------------

    def follow(self, ip: bytes, port: i64) -> None:
        """Replicate the server at this address."""
        raise NotImplementedError

    def primary_moved(self, ip: bytes, port: i64) -> None:
        """The primary that this server replicates has a new address, and still the same data."""
        self.follow(ip, port)

    def promote(self) -> None:
        """Become a primary and keep the data."""
        raise NotImplementedError

    def has_primary(self) -> bool:
        """Whether replication is configured with a primary."""
        raise NotImplementedError

    def offset(self) -> i64:
        """The replication offset of this server; 0 for a replica that has not got its primary's data yet."""
        raise NotImplementedError

    def has_diverged(self) -> bool:
        """Whether this replica could not apply a write or load a snapshot of its primary."""
        return False

    def data_age_ms(self) -> i64:
        """The time since this replica last received anything from its primary; huge before its first sync."""
        raise NotImplementedError

    def ask_to_take_over(self, replica: Node, forced: bool) -> None:
        """Send CLUSTER FAILOVER to a replica, or CLUSTER FAILOVER FORCE."""
        raise NotImplementedError

    def is_loading(self) -> bool:
        """Whether this server has just started, and still loads its data set."""
        return False

    def lacks_data(self) -> bool:
        """Whether this server has started with less data than a replica, which should then replace it."""
        return False

    def forget_replicas(self) -> None:
        """This node is leaving its cluster: its former replicas no longer count for lacks_data()."""

    def offset_asked_by(self, replica: Node) -> i64:
        """The offset in a replica's last PSYNC, if it has data that this server lacks."""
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
        """Other nodes serve these slots now: notify the clients blocked on their keys or subscribed to them."""
        raise NotImplementedError

    def on_slot_migrating(self, slot: i64) -> None:
        """The slot has started migrating, so client-side caches of its keys may become stale."""

    def state_changed(self, is_ok: bool) -> None:
        """cluster_state has changed."""
        raise NotImplementedError

    def publish(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        """Deliver a message published on another node to this node's subscribers."""
        raise NotImplementedError

    def keep_arriving(self, slots: list[int]) -> None:
        """Save which slots are being imported, so that their keys are deleted after a crash. Raises OSError."""

    def handovers_changed(self) -> None:
        """`State.handovers` or `State.unconfirmed` has changed: paused writes may be able to run."""

    def empty_data(self) -> None:
        """Delete the whole data set."""
        raise NotImplementedError

    # -- the rest -----------------------------------------------------------------------------------------

    def normal_address(self, text: bytes) -> bytes:
        """The canonical form of an IP address; empty if the text is not an address."""
        raise NotImplementedError

    def random_below(self, limit: i64) -> i64:
        """Uniform over 0 to limit - 1."""
        raise NotImplementedError

    def random_id(self) -> bytes:
        """A unique id of 40 hexadecimal digits."""
        raise NotImplementedError
