"""A simulated run in which snapshots take seconds, and the writes meanwhile exceed the output buffer.

The rules, besides those of run.py:
  one sync  with a working disk, a new replica needs one full sync
  catch-up  when the faults are over, every replica catches up although the writes continue
  bound     the backlog's file and memory stay within their limits
  space     the file leaves a full disk, and is gone when no replica needs it
"""

from __future__ import annotations

from gossamer.replication.primary_link import CONNECTED
from gossamer.replication.replicas import RECONNECT_US
from sim.replication.backlog_disk import BOUND_BYTES, FAULTS, HARD_BYTES, SOFT_BYTES, SOFT_S, BacklogDisk
from sim.replication.run import Run
from sim.replication.simulator import Node

SNAPSHOT_MS = (3000, 7000)
CATCH_UP_MS = 60_000


class LaggingNode(Node):
    def start(self) -> None:
        super().start()
        self.persistence.processes.duration_ms = SNAPSHOT_MS
        self.backlog_disk = disk = BacklogDisk(self.replication, self.simulator.random)
        self.life.add_timer(0, lambda: disk.work() or (5 if disk.files else 50))


class LaggingRun(Run):
    def before(self) -> None:
        simulator = self.simulator
        rng = simulator.random
        for number in range(rng.randint(2, 3)):
            node = LaggingNode(simulator, number, 600)
            node.settings = {
                "repl-diskless-sync": rng.random() < 0.5,
                "repl-diskless-load": rng.choice([0, 2]),
                "repl-timeout": 10,
                "repl-backlog-disk-size": BOUND_BYTES,
                "client-output-buffer-limit": (0, 0, 0, HARD_BYTES, SOFT_BYTES, SOFT_S, 0, 0, 0),
            }
            node.configured = rng.choice(simulator.nodes) if number else None
            simulator.nodes.append(node)
            node.start()
        self.primary = simulator.nodes[0]
        simulator.after_step = self.check
        self.is_writing = True
        self.write_steadily()
        self.await_catch_up()
        full_syncs = sum(node.engine.statistics.sync_full for node in simulator.nodes)
        if full_syncs != len(simulator.nodes) - 1:
            self.violate("one sync", f"{full_syncs} for {len(simulator.nodes) - 1} replicas")
        for _ in range(2):
            self.lag_with_fault(rng.choice(simulator.nodes[1:]), rng.choice([*FAULTS, "cut", "crash", ""]))
            self.await_catch_up()
        self.is_writing = False

    def write_steadily(self) -> None:
        """About 8 KB a second."""
        if self.is_writing and not self.violations:
            rng = self.simulator.random
            self.writes += 1
            self.session(
                self.primary, [("SET", "padding", rng.randbytes(rng.randrange(1400))), ("INCR", "writes")]
            )
            self.session(self.primary, [("LPUSH", "order", self.writes), ("LTRIM", "order", 0, 9)])
            self.simulator.after(rng.randint(20, 180), self.write_steadily)

    def pass_ms(self, delay_ms: int) -> None:
        self.simulator.run_until(self.simulator.now + delay_ms)

    def lag_with_fault(self, replica: LaggingNode, fault: str) -> None:
        """A replica stops reading, or restarts empty. Then something happens to the server that it follows."""
        simulator = self.simulator
        rng = simulator.random
        source = replica.follows()
        wire = replica.life.wire
        if wire is not None and rng.random() < 0.5:
            wire.to_replica.hold(True)
            wire.window_bytes = 4000
            simulator.after(rng.randint(3000, 8000), wire.to_replica.hold, False)
        else:
            replica.crash()
            replica.start()
        self.pass_ms(rng.randint(0, 4000))
        simulator.log_event(f"node {source.number} has the fault {fault!r}")
        simulator.count(f"backlog fault: {fault or 'none'}")
        if fault == "crash":
            source.crash()
            source.start()
        for each in list(source.wires) if fault == "cut" else []:
            each.cut("cut")
        source.backlog_disk.inject(fault)
        self.pass_ms(500)
        if fault == "full" and source.backlog_disk.used_bytes():
            self.violate("space", f"node {source.number} keeps its file on a full disk")
        self.pass_ms(rng.choice([500, 5000, 12_000]))
        source.backlog_disk.inject("")

    def has_caught_up(self, node: Node) -> bool:
        history, offset = self.primary.position()
        is_near = node.position()[0] == history and offset - node.position()[1] < SOFT_BYTES
        return node.link.state == CONNECTED and is_near

    def await_catch_up(self) -> None:
        simulator = self.simulator
        deadline = simulator.now + CATCH_UP_MS
        while not all(map(self.has_caught_up, simulator.nodes[1:])) and not self.violations:
            self.pass_ms(200)
            if simulator.now > deadline:
                self.violate("catch-up", "a replica is still behind")

    def check_node(self, node: LaggingNode) -> None:
        super().check_node(node)
        if excess := node.backlog_disk.excess():
            self.violate("bound", f"node {node.number} has {excess}")

    def heal(self) -> None:
        super().heal()
        # A replica that has lost its link while it read from the file has this long to ask for it again.
        if any(node.backlog_disk.files for node in self.simulator.nodes):
            self.pass_ms(RECONNECT_US // 1000)
        for node in self.simulator.nodes:
            self.simulator.count("chunks read from disk", node.backlog_disk.reads)
            if node.backlog_disk.files:
                self.violate("space", f"node {node.number} keeps a file that no replica needs")
