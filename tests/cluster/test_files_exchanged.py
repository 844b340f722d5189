"""nodes.conf goes from a real server to Gossamer and back: ids, epochs, open slots, names and shards stay."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.routing_cases import nodes
from gossamer.cluster.nodes import UnconfirmedClaim
from gossamer.cluster.nodes_file import file_text, read_file
from support.servers import PEERS, ServerAbsent, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.still_cluster import THIRD, SilentMembers, StillNode, without_times

pytestmark = pytest.mark.peers
# Members in every state that a file can hold: id, address, flags, primary, config epoch.
FURTHER = (
    ("1", "::1:7101@17101", "master", "-", 31),
    ("2", "fe80::1234:5678:7102@17102", "slave,nofailover", THIRD, 3),
    ("3", ":0@0", "master,noaddr", "-", 33),
    ("4", "10.255.255.254:65535@55535", "master,fail", "-", 34),
    ("5", "10.0.0.5:1@10001", "slave,fail", THIRD, 3),
    ("6", "10.0.0.6:6379@1", "master,nofailover", "-", 9007199254740993),
)
NAMED = ["--cluster-announce-hostname", "host.example"]


def passed_on(first: str, second: str, compat: str, text: str) -> tuple[list[bytes], list[bytes]]:
    """Two servers' views of the cluster; the second reads the file that the first one wrote."""
    told: list[list[bytes]] = []
    for kind in (first, second):
        node = StillNode(kind, compat, text, NAMED)
        try:
            assert node.client.call("CLUSTER", "SAVECONFIG").raw == b"+OK\r\n"
            nodes_told = without_times(node.client.call("CLUSTER", "NODES").plain())
            nodes_told = nodes_told.replace(b" disconnected", b" connected")  # links are no part of the file
            told.append([nodes_told, node.client.call("CLUSTER", "MYSHARDID").raw])
            lines = (Path(node.folder.name) / "nodes.conf").read_text().splitlines(keepends=True)
            text = "".join(line for line in lines if not line.startswith("vars"))
        finally:
            node.stop()
    return told[0], told[1]


def further(compat: str) -> str:
    """Their lines."""
    lines = []
    for digit, place, flags, primary, epoch in FURTHER:
        names = f",host-{digit}.example"
        if compat != "redis:7.0":
            names += f",nodename=node-{digit},shard-id={(digit if primary == '-' else '3') * 40}"
        lines.append(f"{digit * 40} {place}{names} {flags} {primary} 0 0 {epoch} connected\n")
    return "".join(lines)


@pytest.mark.parametrize("is_replica", [False, True], ids=["primary", "replica"])
@pytest.mark.parametrize("compat", PEERS)
def test_each_reads_the_file_that_the_other_wrote(compat: str, is_replica: bool) -> None:
    members = SilentMembers()
    text = nodes(members, compat, is_replica) + further(compat)
    try:
        for first, second in (("gossamer", "peer"), ("peer", "gossamer")):
            before, after = passed_on(first, second, compat, text)
            assert after == before, (first, second)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    finally:
        members.socket.close()


@pytest.mark.parametrize("target", [0, 1], ids=["ours", "theirs"])
@pytest.mark.parametrize("compat", PEERS)
def test_an_unconfirmed_claim_is_withdrawn_by_gossamer_and_readable_by_peers(
    compat: str, target: int
) -> None:
    try:
        cluster = ClusterOfProcesses(["gossamer", PEERS[compat]], shards=2, compat=compat)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    with cluster:
        key, slot = (("foo", 12182), ("bar", 5061))[target]
        source = cluster.node_id(1 - target).encode()
        cluster.call(target, "CLUSTER", "SAVECONFIG")
        server = cluster.nodes[target]
        server.crash()
        file = server.directory / "nodes.conf"
        state = read_file(file.read_bytes(), 0)
        assert state is not None
        state.unconfirmed = UnconfirmedClaim(state.myself.config_epoch)
        state.unconfirmed.slots = (1 << slot).to_bytes(2048, "little")
        state.unconfirmed.sources = {source}
        state.set_owner(slot, state.myself)
        state.myself.config_epoch = state.current_epoch = 100
        file.write_bytes(file_text(state))
        server.start()
        with cluster.nodes[0].client() as ours, cluster.nodes[1].client() as theirs:
            wait_until(lambda: ours.call("GET", key).raw.startswith(b"-MOVED"), what="a redirection")
            wait_until(lambda: theirs.call("GET", key).is_null, what="the owner's answer")
