"""The two sides of a comparison, and which nodes of a live system represent one."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from gossamer.ops.common.client import Connection, unless_denied
from gossamer.ops.common.discovery import DiscoveredNode, Shard
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Access, Address, Target
from gossamer.ops.data.dataset import MARKER, DataError, Part, PrintLine, Scope
from gossamer.ops.data.key_sizes import NodeSizes
from gossamer.ops.data.live_source import LiveSource
from gossamer.ops.data.router import Router, SystemRouter
from gossamer.ops.data.server_info import libraries_of, search_data_of
from gossamer.ops.data.shards import discover_source, status_if_reachable


@dataclass
class Side:
    """One side of a comparison: the parts of its data set, one for each shard or file."""

    parts: Sequence[Part]
    router: Router | None = None  # for reading single keys again, if the side is live


def common_shard(one: Target, other: Target) -> Shard | None:
    """The shard of two targets that are different nodes of one cluster, at least one a replica; otherwise None.

    Raises DataError if such nodes are in different shards.
    """
    named: set[str] = set()
    for target in (one, other):
        if len(target.seeds) != 1 or (system := discover_source(target)).kind != "cluster":
            return None
        named.update(node.node_id for node in system.nodes() if "myself" in node.flags)
    if len(named) < 2 or not named <= {node.node_id for node in system.nodes()}:
        return None
    for shard in system.shards:
        if replicas := [node for node in shard.replicas if node.node_id in named]:
            if not named <= {node.node_id for node in (shard.primary, *replicas)}:
                raise DataError(
                    f"{one} and {other} are in different shards of one cluster; "
                    f"the primary of {replicas[0].address} is {shard.primary.address}"
                )
            return shard
    return None


def connect_readonly(address: Address, access: Access) -> Connection:
    """Connect and send READONLY; without it, a cluster replica redirects reads to its primary."""
    connection = Connection(address, access)
    with cleanup_on_error(connection.close):
        connection.call("READONLY")
    return connection


@contextmanager
def live_side(
    target: Target,
    scope: Scope,
    print_line: PrintLine,
    pins_replica: bool = True,
    scans: bool = True,
    shard: Shard | None = None,
    deferred_bytes: int = 0,
) -> Iterator[Side]:
    """A live system as a comparison side. Its primaries are read by SCAN if possible, which avoids a fork.

    That needs the right to measure keys, unless the servers are too small to have a large one.

    If the target names a replica, that replica is read; otherwise comparing it with its primary would prove nothing.
    Any cluster node stands for the whole cluster, unless `shard` is given.
    """
    source = LiveSource(target, print_line, scope=scope)
    source.may_use_mget, source.reports_evictions = True, False
    source.deferred_bytes = deferred_bytes
    layout = source.layout
    layout.shards = [Shard(each.primary) for each in layout.shards]
    is_pinned = pins_replica and layout.system.kind in ("single", "replication") and len(target.seeds) == 1
    seed = next((node.address for node in layout.system.nodes() if "myself" in node.flags), target.seeds[0])
    if is_pinned:
        source.pinned = source.named = DiscoveredNode(seed)
        layout.shards = [Shard(source.pinned)]
        # A scan of a quorum replica could see uncommitted writes; its snapshot does not.
        scans = scans and not status_if_reachable(source.pinned, target.access).quorum.is_follower
    elif source.named and pins_replica and shard is None:
        print_line(f"note: {target} stands for its whole cluster, so the primaries are read")
    if shard is not None:
        source.only_shard = Shard(replace(shard.primary, address=target.seeds[0], role="replica"))
        router = Router(target.seeds[0], target.access, connect_readonly)
    else:
        router = Router(seed, target.access) if is_pinned else SystemRouter(target)
    with router:
        can_dump = False
        with unless_denied():
            router.call(0, MARKER, "DUMP", MARKER)
            can_dump = True
            router.call(0, MARKER, "SCAN", 0, "COUNT", 1)
            router.on_primaries(libraries_of)
            source.scans = scans and not any(router.on_primaries(search_data_of).values())
            infos = router.on_primaries(info_of) if source.scans else {}
            source.scans &= not any(NodeSizes(router, *each).is_blind((0, MARKER)) for each in infos.items())
        if not can_dump:
            print_line(f"warning: {target} denies DUMP, so keys that change meanwhile cannot be rechecked")
        yield Side(source.parts(), router if can_dump else None)
