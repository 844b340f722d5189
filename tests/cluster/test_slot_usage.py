"""CLUSTER SLOT-STATS counts the bytes of each slot's requests and replies as Valkey does."""

from __future__ import annotations

import pytest

from cluster.command_cases import nodes
from support.servers import ServerAbsent
from support.systems.cluster_load import tag_of
from support.systems.still_cluster import StillNode, Twins
from support.wire import Argument

pytestmark = pytest.mark.peers
COMPAT = "valkey:8.0"
A, B = (f"{{{tag_of(slot)}}}" for slot in (21, 22))
REQUESTS: tuple[tuple[Argument, ...], ...] = (
    ("SET", A, "x" * 100), ("GET", A), ("GET", B), ("MSET", A, 1, A + "b", 2), ("PING",), ("LPUSH", A, 1),
    ("EVAL", "return redis.call('get', KEYS[1])", 1, A), ("PUBLISH", A, 1), ("SPUBLISH", A, 1), ("DEL", A, A + "b"),
    ("MSET", A, 1, B, 2), ("GET",), ("SUBSTR", B, 0, 0),
)  # fmt: skip
TRANSACTION: tuple[tuple[Argument, ...], ...] = (("MULTI",), ("SET", B, 1), ("GET", B), ("EXEC",))


def told(node: StillNode) -> list[object]:
    """The statistics after each request, less the processor time, which no two servers share."""
    found: list[object] = [node.client.call("CONFIG", "SET", "cluster-slot-stats-enabled", "yes").raw]
    for request in REQUESTS:
        node.client.call(*request)
        rows = node.client.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 21, 22).plain()
        found.append((request, [(slot, fields[:2] + fields[4:]) for slot, fields in rows]))
    node.client.pipeline(TRANSACTION)
    rows = node.client.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 21, 22).plain()
    found.append(
        [fields[5] for _, fields in rows]
    )  # the real server counts parts of EXEC's reply several times
    for metric in ("cpu-usec", "network-bytes-in", "network-bytes-out", "memory-bytes"):
        reply = node.client.call("CLUSTER", "SLOT-STATS", "ORDERBY", metric, "LIMIT", 2)
        found.append(reply.raw if reply.is_error else sorted(row[0] for row in reply.plain()))
    node.client.call("CONFIG", "RESETSTAT")
    found.append(node.client.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 21, 22).raw)
    return found


def test_bytes_are_counted_where_the_real_server_counts_them() -> None:
    options = ["--cluster-require-full-coverage", "no"]
    try:
        twins = Twins(COMPAT, lambda members: nodes(members, COMPAT), options)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    with twins:
        twins.await_state(b"ok")
        assert told(twins.ours) == told(twins.real)
