"""The size of the radix tree in which Redis keeps the nodes of a stream, which XINFO STREAM reports.

There is no such tree here: the figure is computed from the node ids.
"""

from mypy_extensions import i64

from gossamer.base.intrinsics import lent, same_bytes
from gossamer.datatypes.stream_ids import ID_BYTES
from gossamer.datatypes.stream_nodes import id_of


def radix_nodes(ids: list[bytes]) -> i64:
    """How many nodes a compressed radix tree of these ascending ids has.

    There is one for each id, one for each branch point, and one for each run of bytes between two such nodes.
    The first byte after a branch point belongs to that point's node.
    """
    if not ids:
        return 1
    total: i64 = len(ids)
    branch_points: list[int] = []  # the depths of the branch points on the path to the last id
    previous = ids[0]
    for stream_id in ids[1:]:
        shared: int = 0
        while previous[shared] == stream_id[shared]:
            shared += 1
        total += pop_branch_points(branch_points, shared)
        previous = stream_id
    return total + pop_branch_points(branch_points, -1)


def pop_branch_points(branch_points: list[int], shared: int) -> i64:
    """Pop the branch points deeper than `shared`, the prefix length shared with the next id (-1: none follows); returns
    the number of nodes that this adds.
    """
    found: i64 = 0
    depth: int = ID_BYTES
    while branch_points and branch_points[len(branch_points) - 1] > shared:
        branch_point = branch_points.pop()
        if depth - branch_point > 1:
            found += 1
        depth = branch_point
    if shared < 0:
        return found + (1 if depth > 0 else 0)
    if not branch_points or branch_points[len(branch_points) - 1] < shared:
        branch_points.append(shared)
        found += 1
    if depth - shared > 1:
        found += 1
    return found


def radix_share(nodes: list[bytes], index: i64) -> i64:
    """How many tree nodes the id of nodes[index] adds to the radix tree.

    That depends only on the run of ids that share the longest prefix with this id, and on the id on either side of
    that run.
    """
    own = id_of(lent(nodes[index]))
    count: i64 = len(nodes)
    shared: i64 = 0
    while has_prefix(nodes, index - 1, own, shared + 1) or has_prefix(nodes, index + 1, own, shared + 1):
        shared += 1
    first: i64 = last_with_prefix(nodes, index, -1, own, shared)
    last: i64 = last_with_prefix(nodes, index, 1, own, shared)
    others: list[bytes] = []
    for at in sorted({first - 1, first, index - 1, index + 1, last, last + 1}):
        if 0 <= at < count and at != index:
            others.append(id_of(lent(nodes[at])))
    return radix_nodes(sorted([*others, own])) - radix_nodes(others)


def has_prefix(nodes: list[bytes], index: i64, stream_id: bytes, length: i64) -> bool:
    if not 0 <= index < len(nodes):
        return False
    start: i64 = len(lent(nodes[index])) - ID_BYTES
    return same_bytes(nodes[index], start, stream_id, 0, length)


def last_with_prefix(nodes: list[bytes], index: i64, direction: i64, stream_id: bytes, length: i64) -> i64:
    """The node furthest from `index` in that direction whose id begins with `length` bytes of `stream_id`."""
    step: i64 = len(nodes)
    while step > 0:
        if has_prefix(nodes, index + direction * step, stream_id, length):
            index += direction * step
        else:
            step >>= 1
    return index
