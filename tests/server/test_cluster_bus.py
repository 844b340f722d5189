"""The bus of a real node while the node is busy."""

from __future__ import annotations

import socket

import pytest

from gossamer.cluster.wire import MEET, Message, encode
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes

NODE_TIMEOUT_MS = 1000
SLOW_AFTER_MS = 3000  # from here on a script can be killed


@pytest.mark.timing
def test_a_node_that_runs_a_long_script_is_not_flagged_as_failed() -> None:
    options = [
        "--cluster-node-timeout", str(NODE_TIMEOUT_MS), "--busy-reply-threshold", str(SLOW_AFTER_MS),
    ]  # fmt: skip
    with ClusterOfProcesses(["gossamer"], shards=2, arguments=options) as cluster:
        busy = cluster.nodes[0]
        with busy.client() as one, busy.client() as other:
            one.send("EVAL", "while true do end", 0)
            wait_until(lambda: not other_answers(cluster), 60, "the script to begin")
            other.send("SCRIPT", "KILL")
            seen: list[bytes] = []

            def is_killed() -> bool:
                seen.append(cluster.call(1, "CLUSTER", "NODES"))
                return "Slow script" in busy.log_tail()

            wait_until(is_killed, 60, "the script to be killed")
            assert other.read().raw == b"+OK\r\n"
        assert len(seen) > 10
        assert b"fail" not in b"".join(seen)


def test_a_packet_without_the_gossip_that_it_announces_is_counted_and_ignored() -> None:
    packet = bytearray(encode(Message(MEET, b"a" * 40)))
    packet[14:16] = (100).to_bytes(2, "big")
    with ClusterOfProcesses(["gossamer"], shards=1, join=False) as cluster:
        with socket.create_connection(("127.0.0.1", cluster.bus_ports[0])) as stranger:
            stranger.sendall(packet)
        wait_until(
            lambda: b"cluster_stats_messages_meet_received:1\r\n" in cluster.call(0, "CLUSTER", "INFO"),
            60,
            "the packet to be counted",
        )
        assert cluster.known(0) == 1


def other_answers(cluster: ClusterOfProcesses) -> bool:
    with cluster.nodes[0].client(timeout_s=0.3) as client:
        try:
            return client.call("PING").raw == b"+PONG\r\n"
        except OSError:
            return False
