"""Records the bus traffic of real nodes while a primary fails and returns, and replays it to our state machine.

    PYTHONPATH=src:tests python -m support.systems.cluster_trace tests/cluster/traces/redis.xz redis-server

records a trace: six nodes, every packet with its time, and what each node knew at the beginning and in the
end. Owns the file, and `ReplayedNode`, which feeds a state machine one node's packets and records its decisions.
"""

from __future__ import annotations

import json
import lzma
import struct
import sys
import time
from pathlib import Path
from typing import Final

from gossamer.base.event_log import EventLog
from gossamer.cluster.interfaces import ClusterBackend
from gossamer.cluster.machine import Cluster
from gossamer.cluster.nodes import Link, Node, State
from gossamer.cluster.nodes_file import read_file
from gossamer.cluster.wire import AUTH_ACK, AUTH_REQUEST, Message, decode
from support.network.bus_taps import CLOSED, FROM_NODE, OPENED, TO_NODE, Event, Taps
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses

NODES: Final = 6
NODE_TIMEOUT_MS: Final = 1000
QUIET_S: Final = 1.0  # before the failure, and after everything
LONG_S: Final = 60.0
START_MS: Final = 1_000_000  # of the machine's clock
TICK_MS: Final = 100
HEAD: Final = struct.Struct(">QHBBI")


class Trace:
    """A run: `before` and `after` are the nodes' own CLUSTER NODES and current epochs."""

    def __init__(self, before: list[str], after: list[str], events: list[Event]) -> None:
        self.before = before
        self.after = after
        self.events = events

    def save(self, path: Path) -> None:
        info_fields = json.dumps([self.before, self.after]).encode()
        parts = [struct.pack(">I", len(info_fields)), info_fields]
        for event in self.events:
            head = (event.at_ms, event.link, event.node, event.kind, len(event.packet))
            parts += [HEAD.pack(*head), event.packet]
        path.write_bytes(lzma.compress(b"".join(parts), preset=9))


def load(path: Path) -> Trace:
    data = lzma.decompress(path.read_bytes())
    position = 4 + struct.unpack_from(">I", data)[0]
    before, after = json.loads(data[4:position])
    events = []
    while position < len(data):
        at_ms, link, node, kind, size = HEAD.unpack_from(data, position)
        position += HEAD.size
        events.append(Event(at_ms, link, node, kind, data[position : position + size]))
        position += size
    return Trace(before, after, events)


# -- recording ----------------------------------------------------------------------------------------------


def knowledge(cluster: ClusterOfProcesses, index: int) -> str:
    """A node's view, in the format of nodes.conf."""
    nodes = cluster.call(index, "CLUSTER", "NODES").split(b"\r\n", 1)[1].strip().decode()
    epoch = cluster.cluster_info(index)["cluster_current_epoch"]
    return f"{nodes}\nvars currentEpoch {epoch} lastVoteEpoch 0\n"


def record(kinds: list[str]) -> Trace:
    """A primary is killed, its replica takes over, and it returns."""
    options = ["--cluster-node-timeout", str(NODE_TIMEOUT_MS)]
    with ClusterOfProcesses(kinds, shards=3, replicas=1, join=False, arguments=options) as cluster:
        taps = Taps(cluster.bus_ports)
        for index, port in enumerate(taps.ports):
            cluster.call(index, "CONFIG", "SET", "cluster-announce-bus-port", port)
            cluster.nodes[index].arguments += ["--cluster-announce-bus-port", str(port)]
        cluster.bus_ports = taps.ports
        cluster.join()
        time.sleep(3 * QUIET_S)
        before = [knowledge(cluster, index) for index in range(NODES)]
        first = len(taps.events)
        time.sleep(QUIET_S)
        cluster.nodes[0].crash()
        wait_until(lambda: b"role:master" in cluster.call(3, "INFO", "replication"), LONG_S, "the failover")
        time.sleep(QUIET_S)
        cluster.nodes[0].start()
        wait_until(lambda: b"link_status:up" in cluster.call(0, "INFO", "replication"), LONG_S, "its return")
        time.sleep(2 * QUIET_S)
        after = [knowledge(cluster, index) for index in range(NODES)]
        taps.ends = True
        events = list(taps.events)
    opened = {event.link: event for event in events[:first] if event.kind == OPENED}
    for event in events[:first]:
        if event.kind == CLOSED:
            del opened[event.link]
    greetings = [next(e for e in events if e.link == link and e.kind == TO_NODE) for link in opened]
    return Trace(before, after, [*opened.values(), *greetings, *events[first:]])


# -- one node's place ---------------------------------------------------------------------------------------


class ReplayedNode(ClusterBackend):
    """Our state machine in place of a real node: it gets that node's packets, and its own go nowhere."""

    def __init__(self, trace: Trace, index: int) -> None:
        self.trace = trace
        self.events = trace.events
        state = read_file(trace.before[index].encode(), START_MS)
        assert state is not None
        self.first_ms = next(e.at_ms for e in trace.events if e.kind not in (OPENED, TO_NODE))
        self.node_ids = [own_id(text) for text in trace.before]
        self.index = index
        self.votes: list[tuple[int, bytes]] = []  # epoch and candidate
        self.candidacies: list[int] = []  # epochs
        self.inbound: dict[int, Link] = {}  # by the number of the link
        self.outbound: dict[int, int] = {}  # node -> the link that this node has to it
        self.callers = self.callers_of_links()
        self.real_offset = 0
        self.follows = state.myself.is_replica()
        state.unix_offset_ms = self.first_ms - START_MS
        state.settings.node_timeout_ms = NODE_TIMEOUT_MS
        state.settings.repl_ping_period_ms = 10_000
        self.machine = Cluster(state, self, EventLog())
        # votes come when the real node had asked for them
        self.machine.core.pace.retries_vote_request = False
        self.now_ms = START_MS
        for node in state.order:
            node.ping_sent_ms = 0

    @property
    def state(self) -> State:
        return self.machine.state

    def callers_of_links(self) -> dict[int, int]:
        """The first packet on a link identifies the node that opened it."""
        callers: dict[int, int] = {}
        for event in self.events:
            if event.kind == TO_NODE and event.link not in callers:
                callers[event.link] = self.node_ids.index(decode(event.packet).sender)
        return callers

    def run(self) -> None:
        self.machine.start(START_MS)
        next_tick_ms = START_MS
        for event in self.events:
            at_ms = max(event.at_ms - self.first_ms + START_MS, START_MS)
            while next_tick_ms <= at_ms:
                self.now_ms = next_tick_ms
                self.machine.tick(next_tick_ms)
                next_tick_ms += TICK_MS
            self.now_ms = at_ms
            self.apply_event(event)
            self.machine.settle(at_ms)

    def apply_event(self, event: Event) -> None:
        """What this node noticed of an event."""
        caller = self.callers.get(event.link, -1)
        if event.node == self.index:
            self.take_inbound(event)
        elif caller == self.index:
            self.take_outbound(event)

    def take_inbound(self, event: Event) -> None:
        if event.kind == OPENED:
            self.inbound[event.link] = Link(None, True, self.now_ms)
            self.inbound[event.link].peer_ip = self.inbound[event.link].own_ip = b"127.0.0.1"
        elif event.kind == TO_NODE:
            self.machine.on_message(self.inbound[event.link], decode(event.packet), self.now_ms)
        elif event.kind == FROM_NODE:
            self.real_offset = decode(event.packet).offset
        else:
            self.machine.on_lost(self.inbound.pop(event.link), self.now_ms)

    def take_outbound(self, event: Event) -> None:
        node = self.state.nodes.get(self.node_ids[event.node])
        link = None if node is None else node.link
        if event.kind == OPENED:
            self.outbound[event.node] = event.link
        elif event.kind == CLOSED:
            self.outbound.pop(event.node, None)
            if link is not None and link.is_open:
                self.machine.on_lost(link, self.now_ms)
        elif event.kind == TO_NODE:
            self.real_offset = decode(event.packet).offset
            if link is not None and not link.is_open:
                self.machine.on_connected(link, self.now_ms)
        elif link is not None and link.is_open:
            self.machine.on_message(link, decode(event.packet), self.now_ms)

    # -- the backend -----------------------------------------------------------------------------------------

    def connect(self, link: Link) -> bool:
        return True  # it is open as soon as the real node sends on its own link

    def close(self, link: Link) -> None:
        return

    def send(self, link: Link, message: Message) -> None:
        if message.kind == AUTH_ACK:
            assert link.node is not None
            self.votes.append((int(message.current_epoch), link.node.node_id))
        elif message.kind == AUTH_REQUEST and message.current_epoch not in self.candidacies:
            self.candidacies.append(int(message.current_epoch))

    def save(self) -> None:
        return

    def follow(self, ip: bytes, port: int) -> None:
        self.follows = True

    def promote(self) -> None:
        self.follows = False

    def has_primary(self) -> bool:
        return self.follows

    def offset(self) -> int:
        return self.real_offset

    def data_age_ms(self) -> int:
        return 0

    def pause_writes(self, until_ms: int) -> None:
        return

    def resume_writes(self) -> None:
        return

    def holds_keys(self, slot: int) -> bool:
        return False

    def delete_keys(self, slots: list[int]) -> None:
        return

    def slots_changed(self, slots: list[int]) -> None:
        return

    def state_changed(self, is_ok: bool) -> None:
        return

    def normal_address(self, text: bytes) -> bytes:
        return text

    def random_below(self, limit: int) -> int:
        return self.now_ms % limit

    def random_id(self) -> bytes:
        return b"%040x" % self.now_ms

    # -- what the real one decided ------------------------------------------------------------------------

    def real_packets(self) -> list[tuple[Message, int]]:
        """What the real node sent, and to whom."""
        sent = []
        for event in self.events:
            caller = self.callers.get(event.link, -1)
            if event.kind == TO_NODE and caller == self.index:
                sent.append((decode(event.packet), event.node))
            elif event.kind == FROM_NODE and event.node == self.index:
                sent.append((decode(event.packet), caller))
        return sent

    def real_votes(self) -> list[tuple[int, bytes]]:
        return [
            (int(m.current_epoch), self.node_ids[to]) for m, to in self.real_packets() if m.kind == AUTH_ACK
        ]

    def real_candidacies(self) -> list[int]:
        return sorted({int(m.current_epoch) for m, _ in self.real_packets() if m.kind == AUTH_REQUEST})


def own_id(text: str) -> bytes:
    return next(line.split(" ")[0] for line in text.split("\n") if "myself" in line).encode()


def view(state: State) -> dict[str, tuple[str, str, int, int]]:
    """Every node as one node sees it: role, primary, slots, config epoch."""

    def of(node: Node) -> tuple[str, str, int, int]:
        primary = node.primary
        role = "replica" if node.is_replica() else "primary"
        epoch = node.config_epoch if primary is None else primary.config_epoch
        return role, "" if primary is None else primary.node_id.decode(), int(node.slot_count), int(epoch)

    return {node.node_id.decode(): of(node) for node in state.order}


def main() -> None:
    record(sys.argv[2:]).save(Path(sys.argv[1]))


if __name__ == "__main__":
    main()
