"""Golden traces: short histories of a group, with each node's messages and changes of state, in `testdata/`.

    PYTHONPATH=src:tests python -m sim.quorum.traces        writes them again; review the difference

tests/replication/quorum/test_traces.py compares them.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from gossamer.replication.group.heartbeat import STATE_NAMES, decode_heartbeat
from gossamer.replication.quorum.messages import LogPosition, Membership, Vote, decode_report, decode_status
from sim.quorum.group_run import CONNECTED_MS, Group
from sim.quorum.group_simulator import GroupNode, GroupProcess, WatchConnection
from sim.quorum.run import lose_files
from sim.quorum.simulator import Connection, Entry

DIRECTORY: Final = Path(__file__).parent / "testdata"
NAMES: Final = "abc"
MACHINE_STATES: Final = ("off", "pending", "follower", "candidate", "leader")
LEGEND: Final = """\
The nodes are a, b and c, and IDs such as a2 are named after the node that drew them. A position is group/term:offset.
`b <- a` is a message that b receives from a; one that repeats the last of its kind is left out. Times are in ms.
Written by `PYTHONPATH=src:tests python -m sim.quorum.traces`."""


def place(position: LogPosition) -> str:
    return f"{position.group.decode()}/{position.term}:{position.offset}" if position.group else "empty"


def fields(**values: Any) -> str:
    """Those that are set."""
    texts = {
        name: each.decode() if isinstance(each, bytes) else each for name, each in values.items() if each
    }
    return "".join(f" {name}={each}" for name, each in texts.items())


class TracedProcess(GroupProcess):
    def __init__(self, node: TracedNode) -> None:
        self.last: dict[tuple[str, int], str] = {}
        super().__init__(node)

    def new_id(self) -> bytes:
        name = NAMES[self.node.number]
        self.simulator.counts[f"IDs of {name}"] += 1
        return f"{name}{self.simulator.counts[f'IDs of {name}']}".encode()

    def receive(self, sender: Any, kind: str, text: str) -> None:
        key = (kind, sender.node.number)
        if self.last.get(key) != text and sender is not self:
            self.last[key] = text
            self.simulator.log(f"node {self.node.number} <- node {sender.node.number}  {kind} {text}")

    def on_heartbeat(self, connection: WatchConnection, text: bytes) -> None:
        if not connection.socket.is_closed:
            self.receive(connection.server, "heartbeat", STATE_NAMES[decode_heartbeat(text).state].decode())
        super().on_heartbeat(connection, text)

    def on_status(self, connection: Connection, text: bytes) -> None:
        if connection is self.channel:
            status = decode_status(text)
            details = fields(term=status.term, committed=status.committed)
            state = MACHINE_STATES[status.state]
            self.receive(connection.server, "status", f"{state} {place(status.position)}{details}")
        super().on_status(connection, text)

    def on_report(self, connection: Connection, text: bytes) -> None:
        report = decode_report(text)
        details = fields(
            id=report.sender.member_id,
            term=report.term,
            vote=report.voted_for,
            acknowledged=report.acknowledged,
            promised=report.lease_holder,
        )
        self.receive(connection.client, "report", place(report.position) + details)
        super().on_report(connection, text)

    def on_acknowledgement(self, connection: Connection, message: tuple[int, int]) -> None:
        self.receive(connection.client, "acknowledgement", "{}:{}".format(*message))
        super().on_acknowledgement(connection, message)

    def on_stream(self, link: Connection, end: Entry) -> None:
        if link is self.link and end is not self.log:
            self.receive(link.server, "stream", f"up to offset {end.offset}")
        super().on_stream(link, end)

    def save(self, vote: Vote) -> bool:
        details = fields(id=vote.member_id, term=vote.term, vote=vote.voted_for, log_term=vote.log_term)
        self.simulator.log(f"node {self.node.number} saves{details}")
        return super().save(vote)

    def append(self, membership: Membership | None) -> None:
        assert membership is not None
        super().append(membership)
        members = " ".join(each.member_id.decode() for each in membership.members)
        self.simulator.log(f"node {self.node.number} appends {place(self.machine.position())} [{members}]")

    def service_changed(self) -> None:
        state = "serves" if self.machine.is_serving else f"becomes {MACHINE_STATES[self.machine.state]}"
        self.simulator.log(f"node {self.node.number} {state}")
        super().service_changed()


class TracedNode(GroupNode):
    def new_process(self) -> TracedProcess:
        return TracedProcess(self)


class Trace(Group):
    node_class = TracedNode

    def __init__(self) -> None:
        super().__init__(0)
        self.latency_ms = self.sync_ms = self.load_ms = 1
        for node in self.nodes:
            node.start()
        self.settle()
        self.story.clear()
        self.began_ms = self.now
        for process in self.processes():
            machine = process.machine
            state = f"{MACHINE_STATES[machine.state]} {place(machine.position())}"
            self.log(f"node {process.node.number} is {state}{fields(id=machine.vote.member_id)}")

    def settle(self) -> None:
        self.await_write("a step of the trace", CONNECTED_MS)
        self.await_whole()
        self.wait(200)

    def step(self, text: str) -> None:
        self.log(f"# {text}")

    def text(self, title: str) -> str:
        lines = [f"# {line}".rstrip() for line in f"{title}\n\n{LEGEND}".splitlines()] + [""]
        for when_ms, event in self.story:
            named = re.sub(r"node[ :](\d)", lambda found: NAMES[int(found[1])], event)
            lines += ["", named] if named.startswith("#") else [f"{when_ms - self.began_ms:5}  {named}"]
        return "\n".join(lines) + "\n"


def election(trace: Trace) -> None:
    """The primary fails, the others elect a successor, and the former primary returns as a follower."""
    primary = trace.primary().node
    trace.step("The primary fails.")
    primary.stop()
    trace.await_write("the crash", CONNECTED_MS)
    trace.wait(200)
    trace.step("It returns.")
    primary.start()
    trace.await_whole()


def replacement(trace: Trace) -> None:
    """A member returns without its disk. Its new ID replaces the old one by way of a vacancy."""
    node = trace.followers()[0]
    trace.step("A follower loses its disk.")
    node.stop(False)
    lose_files(node, "log and state file")
    trace.wait(300)
    trace.step("It returns empty, at the same address.")
    node.start()
    trace.await_whole()


def force(trace: Trace) -> None:
    """Two of three members lose their disks. The survivor is forced, and serves once it has two followers."""
    primary, (other, survivor) = trace.primary().node, trace.followers()
    trace.step("The majority is lost.")
    for node in (primary, other):
        node.stop()
        lose_files(node, "log and state file")
    trace.wait(3000)
    trace.step("The operator forces the survivor.")
    assert survivor.process is not None
    survivor.process.run(survivor.process.force)
    trace.wait(300)
    trace.step("The others return empty.")
    primary.start()
    other.start()
    trace.await_write("the force", CONNECTED_MS)
    trace.await_whole()


TRACES: Final[dict[str, Callable[[Trace], None]]] = {
    each.__name__: each for each in (election, replacement, force)
}


def record(name: str) -> str:
    trace = Trace()
    trace.play(TRACES[name])
    assert not trace.history.violations, trace.history.violations
    return trace.text(inspect.getdoc(TRACES[name]) or name)


if __name__ == "__main__":
    DIRECTORY.mkdir(exist_ok=True)
    for name in TRACES:
        (DIRECTORY / f"{name}.txt").write_text(record(name))
