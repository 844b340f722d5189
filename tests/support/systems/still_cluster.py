"""Nodes in the same frozen moment of a cluster: a real server and Gossamer that read the same nodes.conf.

Owns the file, and the other members: one silent listener that takes connections and never answers. With a
node timeout of hours no node is suspected, so that every reply can be compared to the byte. Must not know:
what is compared.
"""

from __future__ import annotations

import re
import socket
import tempfile
import threading
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from gossamer.cluster.nodes_file import read_file
from gossamer.cluster.wire import EXT_SHARD_ID, HAS_EXTENSIONS, PONG, Extension, Message
from gossamer.cluster.wire import encode as packet_of
from support.servers import PEERS, ServerProcess, free_port, wait_until
from support.wire import Argument, WireClient, encode

Asked = tuple[Argument, ...]

ME, OTHER, MY_REPLICA, THIRD, OTHERS_REPLICA = (digit * 40 for digit in "abcde")
ANNOUNCED_PORT = 7000
MARK = b"--mark--"
PATIENCE_MS = 100_000_000


class SilentMembers:
    """Where all other nodes seem to be."""

    def __init__(self) -> None:
        self.socket = socket.socket()
        self.socket.bind(("127.0.0.1", 0))
        self.socket.listen(512)
        self.port: int = self.socket.getsockname()[1]

    def line(self, node_id: str, role: str, shard: str, epoch: int, slots: str, compat: str) -> str:
        """A line of nodes.conf; `role` is "master", or the id of the primary."""
        names = "" if compat == "redis:7.0" else f",,shard-id={shard * 40}"
        flags, primary = ("master", "-") if role == "master" else ("slave", role)
        port = ANNOUNCED_PORT + int(node_id[0], 16)
        if node_id == ME:
            flags = "myself," + flags
        return (
            f"{node_id} 127.0.0.1:{port}@{self.port}{names} {flags} {primary} 0 0 {epoch} connected {slots}\n"
        )


class StillNode:
    """One server, with `nodes` as its nodes.conf and `snapshot` as its data."""

    def __init__(
        self, kind: str, compat: str, nodes: str, arguments: Sequence[str] = (), snapshot: bytes = b""
    ) -> None:
        self.folder = tempfile.TemporaryDirectory(prefix="still-")
        directory = Path(self.folder.name)
        # Gossamer moves no slot while a replica from before its start may have more data, so the replica joins later.
        saved = (
            re.sub(rf"(,,shard-id=\w+)? slave {ME} ", " master - ", nodes) if kind == "gossamer" else nodes
        )
        (directory / "nodes.conf").write_text(saved + "vars currentEpoch 9 lastVoteEpoch 0\n")
        if snapshot:
            (directory / "dump.rdb").write_bytes(snapshot)
        options = [
            "--cluster-enabled", "yes", "--cluster-node-timeout", str(PATIENCE_MS),
            "--cluster-announce-ip", "127.0.0.1", "--cluster-announce-port", str(ANNOUNCED_PORT + 10),
            "--cluster-announce-bus-port", "17010", "--enable-debug-command", "yes",
        ]  # fmt: skip
        bus_port = free_port()
        options += ["--cluster-port", str(bus_port)]
        if kind == "gossamer":
            options += ["--compat", compat]
        program = "gossamer" if kind == "gossamer" else PEERS[compat]
        self.server = ServerProcess(program, [*options, *arguments], directory=directory)
        self.client = self.server.client()
        self.heard = [self.send_first_pongs(nodes, bus_port)] if kind == "gossamer" else []

    def send_first_pongs(self, nodes: str, bus_port: int) -> socket.socket:
        """Send one PONG from every primary, which then stays silent: Gossamer serves nothing before it has
        seen a majority. Its replicas send one too.
        """
        state = read_file(nodes.encode() + b"vars currentEpoch 9 lastVoteEpoch 0\n", 0)
        assert state is not None
        link = socket.create_connection(("127.0.0.1", bus_port))
        for node in state.order:
            if (node.votes() and node is not state.myself) or node.primary is state.myself:
                message = Message(PONG, node.node_id)
                message.port, message.bus_port, message.flags = node.port, node.bus_port, node.flags
                message.config_epoch, message.slots, message.current_epoch = node.config_epoch, node.slots, 9
                if node.primary is state.myself:
                    message.primary, message.slots = state.myself.node_id, state.myself.slots
                    if node.shard_id:
                        message.message_flags |= HAS_EXTENSIONS
                        message.extensions = [Extension(EXT_SHARD_ID, node.shard_id)]
                link.sendall(packet_of(message))
        replicas = len(state.myself.replicas)
        wait_until(
            lambda: not replicas or len(self.client.call("CLUSTER", "REPLICAS", ME).plain()) == replicas
        )
        return link

    def stop(self) -> None:
        for link in self.heard:
            link.close()
        self.client.close()
        self.server.stop()
        self.folder.cleanup()

    def await_state(self, state: bytes) -> None:
        wait_until(
            lambda: b"cluster_state:" + state in self.client.call("CLUSTER", "INFO").raw,
            60,
            f"state {state!r}",
        )


class Twins:
    """A real node and Gossamer in the same state."""

    def __init__(
        self,
        compat: str,
        nodes: Callable[[SilentMembers], str],
        arguments: Sequence[str] = (),
        snapshot: bytes = b"",
    ) -> None:
        self.members = SilentMembers()
        text = nodes(self.members)
        self.real = StillNode("peer", compat, text, arguments, snapshot)
        try:
            self.ours = StillNode("gossamer", compat, text, arguments, snapshot)
        except BaseException:
            self.real.stop()
            raise

    def __enter__(self) -> Twins:
        return self

    def __exit__(self, *_: object) -> None:
        for node in (self.ours, self.real):
            node.stop()
        self.members.socket.close()

    def configure(self, name: str, value: str) -> None:
        for node in (self.real, self.ours):
            assert node.client.call("CONFIG", "SET", name, value).raw == b"+OK\r\n"

    def await_state(self, state: bytes) -> None:
        for node in (self.real, self.ours):
            node.await_state(state)


def answers(client: WireClient, cases: Iterable[Sequence[Asked]]) -> list[tuple[Sequence[Asked], bytes]]:
    """What a server sends for each case, as one text; the client reconnects for each."""
    asked = list(cases)
    parts: list[bytes] = []
    for requests in asked:
        parts += [encode(request) for request in requests]
        parts += [encode(("RESET",)), encode(("ECHO", MARK))]
    sender = threading.Thread(target=client.send_raw, args=(b"".join(parts),))
    sender.start()
    told = []
    for requests in asked:
        replies: list[bytes] = []
        while not replies or replies[-1] != b"$%d\r\n%s\r\n" % (len(MARK), MARK):
            replies.append(client.read().raw)
        told.append((requests, b"".join(replies[:-2])))
    sender.join()
    return told


def without_times(reply: bytes) -> bytes:
    """A reply of CLUSTER NODES or REPLICAS with its times and the order of its lines put aside."""
    text = re.sub(rb"( (?:-|[0-9a-f]{40})) \d+ \d+ (\d+ (?:dis)?connected)", rb"\1 0 0 \2", reply)
    return b"\n".join(sorted(text.split(b"\n")))
