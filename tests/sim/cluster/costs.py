"""What a node's work costs in virtual time, in microseconds.

These are rounded CPU times of a compiled node among 200 and 1,000 imitated peers (bench/bursts/cluster_peers.py), on
shared cores. The recovery times in docs/benchmarks.md depend on them.
"""

from __future__ import annotations

from typing import Final

from gossamer.cluster.wire import Message, payload_bytes

READ_US: Final = 25  # receiving and handling a packet
SEND_US: Final = 20  # writing to a link
GATHERED_US: Final = 5  # a further FAIL in the same write
PAYLOAD_BYTES_PER_US: Final = 300  # on either side; nearly all of it is gossip
TICK_NODES_PER_US: Final = 25
LINK_US: Final = 80  # dialling, accepting or closing
WRITE_US: Final = 800  # replacing nodes.conf
WRITE_NODE_US: Final = 4
SYNC_US: Final = 2000  # making it durable; assumed, as it depends on the disk
CLIENT_US: Final = 200  # a new client that asks a small cluster for CLUSTER SLOTS; assumed


def payload_us(message: Message) -> int:
    return int(payload_bytes(message)) // PAYLOAD_BYTES_PER_US


def save_us(nodes: int, is_durable: bool) -> int:
    return WRITE_US + WRITE_NODE_US * nodes + (SYNC_US if is_durable else 0)
