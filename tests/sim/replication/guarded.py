"""A simulated run with `safe-start-guard`: the primary restarts intact, empty, stale or with a truncated AOF.

Replicas stay up, restart, lose their disks or come late, also in chains. Clients write throughout, each time a new
key. A monitor does what a Sentinel does, from PING and INFO alone.

The rules, besides those of run.py:
  copy          every key that the best surviving replica had is still on some server
  acknowledged  so is every key that was acknowledged after the restart
  wait          a primary acknowledges nothing if a replica that has more is back in time
  recovery      without such writes, the group converges on all keys unattended; else once an operator has decided
"""

from __future__ import annotations

from gossamer.persistence.aof import ALWAYS
from sim.replication.run import Run
from sim.replication.simulator import Node, is_settled
from support.in_process.fakes import FakeDisk
from support.wire import parse_info

DELAY_S = 3
IN_TIME_MS = 700  # a replica that starts by then reports within the delay
LATE_MS = 9000
SETTLING_MS = 30_000


def keys_of(node: Node) -> set[bytes]:
    return {line for line in node.call("KEYS", "*").split(b"\r\n") if line.startswith(b"key")}


def info_of(node: Node) -> dict[str, str]:
    return parse_info(node.call("INFO", "replication"))


def copy_of(disk: FakeDisk) -> FakeDisk:
    other = FakeDisk()
    other.files, other.directories = dict(disk.files), set(disk.directories)
    return other


class GuardedRun(Run):
    def before(self) -> None:
        simulator = self.simulator
        rng = simulator.random
        self.has_aof = rng.random() < 0.7
        self.is_writing = True
        self.acknowledged: set[bytes] = set()
        count = rng.randint(2, 4)
        for number in range(count):
            node = Node(simulator, number, rng.choice([600, 1 << 20]))
            node.settings = {
                "safe-start-guard": True,
                "safe-start-delay": DELAY_S,
                "appendonly": self.has_aof,
                "appendfsync": ALWAYS,
                "repl-diskless-sync": rng.random() < 0.5,
            }
            simulator.nodes.append(node)
        self.primary = simulator.nodes[0]
        for node in simulator.nodes[1:]:
            node.configured = simulator.nodes[1] if node.number > 1 and rng.random() < 0.3 else self.primary
        direct = sum(node.configured is self.primary for node in simulator.nodes)
        self.counts_replicas = rng.random() < 0.4
        self.primary.settings["safe-start-replicas"] = direct if self.counts_replicas else 0
        for node in simulator.nodes:
            node.start()
        simulator.after(0, self.write)

    def write(self) -> None:
        self.simulator.after(self.simulator.random.randint(50, 250), self.write)
        node = self.primary
        if self.is_writing and node.alive:
            self.writes += 1
            key = b"key%d" % self.writes
            if node.call("SET", key, 1) == b"+OK\r\n":
                self.acknowledged.add(key)
            node.call("PUBLISH", "__sentinel__:hello", "hello")

    def pass_ms(self, length_ms: int) -> None:
        self.simulator.run_until(self.simulator.now + length_ms)

    def settle(self, what: str, nodes: list[Node]) -> bool:
        self.is_writing = False
        until = self.simulator.now + SETTLING_MS
        while not is_settled(nodes, self.primary):
            if self.simulator.now >= until:
                self.violate("recovery", f"no agreement {what}: {[info_of(node) for node in nodes]}")
                return False
            self.pass_ms(250)
        return True

    def stop(self, node: Node) -> None:
        if node.alive:
            if not self.has_aof:
                node.save()
            node.crash()

    def heal(self) -> None:
        """The load of the first start is over; the faults of this run come now."""
        simulator = self.simulator
        rng = simulator.random
        nodes = simulator.nodes
        primary, best = nodes[:2]
        if not self.acknowledged:
            self.violate("recovery", "the first start accepted no write")
        if not self.has_aof:
            primary.save()
        stale = copy_of(primary.disk)
        if len(nodes) > 2 and rng.random() < 0.4:
            self.stop(nodes[-1])  # it will be behind
        self.pass_ms(1500)
        if not self.settle("before the faults", [node for node in nodes if node.alive]):
            return
        old = keys_of(best)
        self.stop(primary)
        damage = rng.choice(["intact", "empty", "empty", "stale", "truncated" if self.has_aof else "stale"])
        self.damage(primary, damage, stale)
        is_late = rng.random() < 0.3
        for node in nodes[1:]:
            if is_late or rng.random() < 0.7:
                self.stop(node)
            if node is not best and not node.alive and rng.random() < 0.3:
                node.disk = FakeDisk()
        self.pass_ms(rng.randint(100, 1500))
        self.acknowledged = set()
        self.is_writing = True
        primary.start()
        if damage == "intact" and rng.random() < 0.5:
            self.pass_ms(100)
            self.stop(primary)
            primary.start()
        for node in nodes[1:]:
            if not node.alive:
                simulator.after(
                    LATE_MS if is_late and node is best else rng.randint(0, IN_TIME_MS), node.start
                )
        self.pass_ms(LATE_MS + 3000)
        must_wait = not is_late or (damage == "empty" and self.counts_replicas)
        if damage != "intact" and must_wait and self.acknowledged:
            self.violate("wait", f"the {damage} primary acknowledged {len(self.acknowledged)} writes")
        self.recover(old, is_conflict=damage != "intact" and bool(self.acknowledged))

    def damage(self, node: Node, how: str, stale: FakeDisk) -> None:
        self.simulator.log_event(f"the disk of node {node.number} is {how}")
        self.simulator.count(f"guarded restarts, {how}")
        if how == "empty":
            node.disk = FakeDisk()
        elif how == "stale":
            node.disk = stale
        elif how == "truncated":
            name = max(name for name in node.disk.files if name.endswith(".incr.aof"))
            data = node.disk.files[name]
            node.disk.files[name] = data[: self.simulator.random.randint(0, data.rindex(b"key"))]

    def fail_over(self) -> None:
        """If PING fails, promote the eligible replica with the greatest offset."""
        if self.primary.call("PING") == b"+PONG\r\n":
            return
        replicas = [(node, info_of(node)) for node in self.simulator.nodes if node.follows() is self.primary]
        offsets = {
            node: int(info["slave_repl_offset"])
            for node, info in replicas
            if info["slave_priority"] != "0" and int(info.get("master_link_down_since_seconds", 0)) < 5
        }
        if offsets:
            self.simulator.count("guarded failovers")
            self.primary = max(offsets, key=offsets.__getitem__)
            self.primary.follow(None)
            for node in self.simulator.nodes:
                if node is not self.primary:
                    node.follow(self.primary)

    def recover(self, old: set[bytes], is_conflict: bool) -> None:
        nodes = self.simulator.nodes
        self.fail_over()
        self.pass_ms(4000)
        everywhere = set().union(*map(keys_of, nodes))
        if not old <= everywhere:
            self.violate("copy", f"{len(old - everywhere)} of {len(old)} replicated keys are on no server")
        if not self.acknowledged <= keys_of(self.primary):
            self.violate("acknowledged", "the primary lacks writes that were acknowledged after the restart")
        if is_conflict:
            self.simulator.count("conflicts for an operator")
            self.primary.follow(None)
        if self.settle("after the faults", nodes) and not is_conflict and not old <= keys_of(self.primary):
            self.violate("recovery", "the group converged on the poorer copy")
        self.simulator.log_event("all faults are over")
