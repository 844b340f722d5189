"""What the cluster's machine asks of the world. The server implements it with sockets, files and replication; the
simulator without.

Owns the interface. The other way round, the server calls the machine (machine.py): one call at a time, each
with the time.

    start(now_ms)                       once, after nodes.conf was read
    tick(now_ms)                        ten times a second
    on_connected(link, now_ms)          the other side has accepted a link that `connect` began
    on_message(link, message, now_ms)   a packet arrived
    on_lost(link, now_ms)               a link could not be made, or is gone; no more calls about it follow
    settle(now_ms)                      before the loop waits: do the work that the calls above left for later

`now_ms` never goes back. No method of the backend calls the machine.
"""

from __future__ import annotations

from mypy_extensions import i64, mypyc_attr

from gossamer.cluster.nodes import Link, Node
from gossamer.cluster.wire import Message


@mypyc_attr(allow_interpreted_subclasses=True)
class ClusterBackend:
    """Links and messages, the file, the data set, replication."""

    # -- links --------------------------------------------------------------------------------------------

    def connect(self, link: Link) -> bool:
        """Begin to connect to link.node; False if that fails at once."""
        raise NotImplementedError

    def close(self, link: Link) -> None:
        """Close a link; the machine hears nothing more of it."""
        raise NotImplementedError

    def send(self, link: Link, message: Message) -> None:
        """Send on an open link. The message is never changed afterwards."""
        raise NotImplementedError

    def unsent_bytes(self, link: Link) -> i64:
        """How many bytes wait to be sent, because the other side does not read."""
        return 0

    # -- the file -----------------------------------------------------------------------------------------

    def save(self) -> None:
        """Write the state to nodes.conf; it is durable when this returns. OSError if it is not."""
        raise NotImplementedError

    def save_soon(self) -> None:
        """Write the state to nodes.conf; it outlives the process at once, a power failure a little later."""
        self.save()

    # -- replication --------------------------------------------------------------------------------------

    def follow(self, ip: bytes, port: i64) -> None:
        """Replicate the server at this address."""
        raise NotImplementedError

    def primary_moved(self, ip: bytes, port: i64) -> None:
        """The primary that this server replicates has a new address, and still the same data."""
        self.follow(ip, port)

    def promote(self) -> None:
        """Be a primary, with the data that is here."""
        raise NotImplementedError

    def has_primary(self) -> bool:
        """Whether replication has been told which server to follow."""
        raise NotImplementedError

    def offset(self) -> i64:
        """The replication offset of this server; 0 for a replica that has not got its primary's data yet."""
        raise NotImplementedError

    def has_diverged(self) -> bool:
        """Whether this replica could not apply a write or load a snapshot of its primary."""
        return False

    def data_age_ms(self) -> i64:
        """How long a replica has heard nothing from its primary; a huge number before it has its data."""
        raise NotImplementedError

    def ask_to_take_over(self, replica: Node, forced: bool) -> None:
        """Say CLUSTER FAILOVER to a replica, or CLUSTER FAILOVER FORCE."""
        raise NotImplementedError

    def is_loading(self) -> bool:
        """Whether this server has just started, and still loads its data set."""
        return False

    def lacks_data(self) -> bool:
        """Whether this server has started with less data than a replica, which should then take over."""
        return False

    def forget_replicas(self) -> None:
        """This node leaves its cluster: what its former replicas have no longer counts for lacks_data()."""

    def offset_asked_by(self, replica: Node) -> i64:
        """Where the data ends that a replica has and this server lacks: it said so when it asked for more."""
        return 0

    def pause_writes(self, until_ms: i64) -> None:
        """Let clients' writes wait, so that a replica can catch up."""
        raise NotImplementedError

    def resume_writes(self) -> None:
        raise NotImplementedError

    # -- the data set -------------------------------------------------------------------------------------

    def holds_keys(self, slot: i64) -> bool:
        """Whether there are keys of a slot here."""
        raise NotImplementedError

    def delete_keys(self, slots: list[int]) -> None:
        """The slots belong to another node now: their keys go."""
        raise NotImplementedError

    def slots_changed(self, slots: list[int]) -> None:
        """Other nodes serve these slots now: tell clients that wait for keys or listen to channels there."""
        raise NotImplementedError

    def leaves(self, slot: i64) -> None:
        """New keys of this slot go to another node from now on: what clients have cached may be stale."""

    def state_changed(self, is_ok: bool) -> None:
        """The cluster is up, or down."""
        raise NotImplementedError

    def publish(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        """Give a message of another node to the clients of this one."""
        raise NotImplementedError

    def keep_arriving(self, slots: list[int]) -> None:
        """Save which slots' keys still arrive: after a crash this node deletes them. Raises OSError."""

    def handovers_changed(self) -> None:
        """`State.handovers` or `State.unconfirmed` has changed: writes that waited may be able to run."""

    def empty_data(self) -> None:
        """Forget the whole data set."""
        raise NotImplementedError

    # -- the rest -----------------------------------------------------------------------------------------

    def normal_address(self, text: bytes) -> bytes:
        """An IP address in its usual spelling; empty if the text is not an address."""
        raise NotImplementedError

    def random_below(self, limit: i64) -> i64:
        """Uniform over 0 to limit - 1."""
        raise NotImplementedError

    def random_id(self) -> bytes:
        """40 hexadecimal digits that nobody else has."""
        raise NotImplementedError
