"""One seed of the simulator of whole servers: clients on every primary, faults, healing, and what the clients saw.

Each write is a transaction that appends a new number to a list, queues it for a blocked client, sets a key whose
event has a subscriber, and returns the list. A replica without the directive follows along.
"""

from __future__ import annotations

from typing import Any, Final

from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.resp.reply_reader import ErrorReply
from sim.quorum.history import State, contains
from sim.quorum.network import between
from sim.quorum.simulator import CLOCK_RATES
from sim.quorum.stack_simulator import Disk, Node, Server, Session, Simulator, command
from support.samples.damage import DAMAGES

RECOVERY_MS: Final = 30_000
FLUSH_BEFORE_LOAD: Final = 4  # by its number, because only Valkey's configuration has the word
FAULTS: Final = {
    "power failure": 5,
    "kill": 3,
    "power failure of all": 2,
    "stop of all in turn": 3,
    "stop behind a partition": 3,
    "lost disk": 2,
    "damaged file": 4,
    "copied directory": 1,
    "pause": 2,
    "partition": 5,
    "one way cut": 2,
    "connection reset": 2,
    "failing saves": 1,
    "wall clock step": 1,
    "rewrite": 3,
    "snapshot": 1,
    "failover": 5,
    "FAILOVER": 1,
    "repointing": 2,
}
CHOICES: Final[dict[str, list[object]]] = {
    "appendfsync": [b"no", b"everysec", b"always"],
    "aof-checksum-enabled": [False, True],
    "aof-use-rdb-preamble": [False, True],
    "auto-aof-rewrite-min-size": [500, 1 << 26],
    "repl-backlog-size": [1, 1 << 20],
    "repl-diskless-sync": [False, True],
    "repl-diskless-load": [b"disabled", b"on-empty-db", b"swapdb", FLUSH_BEFORE_LOAD],
    "safe-start-guard": [False, False, True],
}


def state_of(reply: list[bytes]) -> State:
    return tuple(int(value) for value in reply)


class Shard(Simulator):
    """Members, one other replica, and their clients."""

    def __init__(self, seed: int, members: int = 3) -> None:
        super().__init__(seed, members + 1)
        *self.members, self.other = self.nodes
        self.other.settings = {}
        self.other_offset = -1
        self.values = 0
        self.revealed: dict[int, str] = {}  # by something else than the list
        self.refused: set[int] = set()
        self.listeners: dict[Node, list[Session]] = {}
        self.on_event = self.watch

    def wait(self, delay_ms: int) -> None:
        self.run_until(self.now + delay_ms)

    def form(self) -> None:
        first = self.members[0]
        for node in self.nodes:
            node.primary = None if node is first else first
            node.start()
        self.await_whole(first, self.members)
        for number in range(6):  # so that a snapshot is loaded in several steps
            first.call("SET", f"padding{number}", self.random.randbytes(600))
        self.write(first)
        self.wait(100)

    def promote(self, primary: Node, replicas: list[Node]) -> None:
        primary.follow(None)
        for node in replicas:
            node.follow(primary)

    def copy_of(self, original: Node, is_clone: bool = False) -> Node:
        """Another node with these files, not started yet. A clone has the same inodes too."""
        twin = Node(self, len(self.nodes))
        self.log(f"node {twin.number} is a copy of node {original.number}")
        twin.settings = dict(original.settings)
        twin.disk = Disk(original.disk.volatile())
        twin.disk.volume = original.disk.volume if is_clone else len(self.nodes)
        self.nodes.append(twin)
        self.members.append(twin)
        return twin

    # -- clients ------------------------------------------------------------------------------------------

    def primary_at(self, node: Node) -> Server | None:
        server = node.server
        if server is None or server.deferred is not None or server.persistence.loading is not None:
            return None
        return server if server.replication.role.is_primary() else None

    def write(self, node: Node) -> None:
        server = self.primary_at(node)
        if server is None:
            return
        self.values += 1
        value, at_request = self.values, self.history.newest

        def on_reply(reply: Any) -> None:
            if isinstance(reply, list):
                self.counts["writes acknowledged"] += 1
                self.reveal(state_of(reply[-1]), at_request, node)
            elif isinstance(reply, ErrorReply) and reply.code() == b"EXECABORT":
                self.refused.add(value)

        requests = [
            ("RPUSH", "list", value),
            ("RPUSH", "jobs", value),
            ("SET", value, ""),
            ("LRANGE", "list", 0, -1),
        ]
        data = b"".join(command(*words) for words in [("MULTI",), *requests, ("EXEC",), ("QUIT",)])
        Session(server, on_reply).send(data)

    def read(self, node: Node) -> None:
        server, at_request = self.primary_at(node), self.history.newest

        def on_reply(reply: Any) -> None:
            if isinstance(reply, list):
                self.counts["reads answered"] += 1
                self.reveal(state_of(reply), at_request, node)

        if server is not None:
            Session(server, on_reply).send(command("LRANGE", "list", 0, -1) + command("QUIT"))

    def reveal(self, state: State, at_request: State, node: Node) -> None:
        before = self.history.newest
        self.history.reveal(state, at_request, f"node {node.number}")
        if self.history.newest is not before:
            for other in self.members:  # now a stale read is most likely
                if other is not node:
                    self.after(0, self.read, other)
            self.on_event("confirmed", node)

    def listen(self, node: Node) -> None:
        """Keep a subscriber and a blocked client on a primary."""
        server = self.primary_at(node)
        if server is None or not server.machine.is_serving:
            return

        def on_message(reply: Any) -> None:
            if (
                isinstance(reply, list)
                and reply[2:]
                and reply[0] == b"message"
                and not server.engine.is_replica
            ):
                if reply[2].isdigit():
                    self.counts["events"] += 1
                    self.revealed[int(reply[2])] = "a keyspace event"

        def on_job(reply: Any) -> None:
            if isinstance(reply, list):
                self.counts["blocked clients woken"] += 1
                self.revealed[int(reply[1])] = "a woken client"
            self.after(
                0, blocked.socket.deliver, command("BLPOP", "jobs", 0) if isinstance(reply, list) else b""
            )

        sessions = self.listeners.get(node, [])
        if not sessions or any(
            each.socket.is_closed or each.socket.server is not server for each in sessions
        ):
            for session in sessions:
                session.send(b"")
            blocked = Session(server, on_job)
            subscriber = Session(server, on_message).send(command("SUBSCRIBE", "__keyevent@0__:set"))
            self.listeners[node] = [subscriber, blocked.send(command("BLPOP", "jobs", 0))]

    def data_of(self, node: Node) -> State:
        assert node.server is not None
        replies = node.call("LRANGE", "list", 0, -1)
        return state_of(replies[0]) if replies and isinstance(replies[0], list) else ()

    def watch(self, kind: str, node: Node) -> None:
        server = node.server
        if kind == "iteration" and node is self.other and server is not None:
            offset = server.replication.replicas.offset()
            if offset != self.other_offset and not server.engine.server_flags.bits & SERVER_LOADING:
                self.other_offset = offset
                self.after(0, self.read_other)

    def read_other(self) -> None:
        self.history.reveal(self.data_of(self.other), (), "the replica without the directive")

    # -- the end ------------------------------------------------------------------------------------------

    def is_whole(self, primary: Node, replicas: list[Node]) -> bool:
        servers = [node.server for node in replicas]
        assert primary.server is not None
        machine = primary.server.machine
        if (
            not machine.is_serving
            or machine.membership is None
            or machine.committed < machine.position().offset
        ):
            return False
        history = primary.server.replication.replicas.stream.replication_id  # another's offsets say nothing
        ids = {
            server.machine.vote.member_id
            for server in servers
            if server
            and server.replication.replicas.stream.replication_id == history
            and server.machine.durable.offset >= machine.committed
        }
        return ids == {each.member_id for each in machine.membership.members} and len(ids) == len(servers)

    def await_whole(self, primary: Node, replicas: list[Node]) -> None:
        deadline = self.now + RECOVERY_MS
        while not self.is_whole(primary, replicas) and not self.history.violations:
            self.wait(50)
            if self.now > deadline:
                self.history.violations.append("no service: the group is not whole although no fault lasts")

    def recover(self, primary: Node) -> None:
        """End every fault, point all nodes at any member, and compare its data with what clients saw."""
        violations = self.history.violations
        self.on_event = self.watch
        self.heal()
        for node in self.nodes:
            node.disk.before_step = None
            node.disk.fails_saves = False
            node.start()
            assert node.server is not None
            node.server.resume()
            node.call("FAILOVER", "ABORT")
        for _ in range(2):  # a server that is loading refuses REPLICAOF
            self.wait(500)
            self.promote(primary, self.nodes)
        self.await_whole(primary, self.members)
        self.write(primary)
        self.wait(300)
        self.await_whole(primary, self.members)
        if violations:
            return
        final = self.data_of(primary)
        if self.values not in final:
            violations.append("no service: the last write was not accepted")
        if not contains(final, self.history.newest) or len(set(final)) != len(final):
            violations.append("lost write: the final list lacks it, or has it twice")
        violations += [
            f"undone read: {how} revealed {v}" for v, how in self.revealed.items() if v not in final
        ]
        violations += [
            f"wrong error: {value} was written all the same" for value in final if value in self.refused
        ]
        violations += [f"diverged: node {n.number}" for n in self.members if self.data_of(n) != final]


class StackRun:
    def __init__(self, seed: int) -> None:
        self.simulator = simulator = Shard(seed, 5 if seed % 5 == 4 else 3)
        self.random = rng = simulator.random
        self.is_over = False
        self.reactions = rng.choice([2, 5, 10])
        self.faults = [name for name in FAULTS if rng.random() < 0.7 or name == "failover"]
        self.fragile = rng.sample(simulator.members, len(simulator.members) // 2)  # whose disks may be lost
        settings = {name: rng.choice(values) for name, values in CHOICES.items()}
        simulator.log(str(settings))
        for node in simulator.members:
            node.settings.update(settings)
            node.clock_rate = rng.choice(CLOCK_RATES)
        simulator.form()
        simulator.latency_ms = rng.choice([2, 10, 30])
        simulator.loss_at_healing = rng.random()
        simulator.on_event = self.react
        self.send_requests()
        end = simulator.now + rng.choice([3000, 5000, 9000])
        interval_ms = rng.choice([600, 1500])
        while simulator.now < end and not simulator.history.violations:
            self.inject(rng.choice(simulator.members))
            simulator.wait(simulator.up_to(interval_ms))
        self.is_over = True
        if not simulator.history.violations:
            simulator.recover(rng.choice(simulator.members))

    def send_requests(self) -> None:
        simulator = self.simulator
        if not self.is_over:
            for node in simulator.members:
                simulator.listen(node)
                (simulator.write if self.random.random() < 0.7 else simulator.read)(node)
            simulator.after(simulator.up_to(300), self.send_requests)

    def react(self, kind: str, node: Node) -> None:
        self.simulator.watch(kind, node)
        if kind != "iteration" and node is not self.simulator.other and self.reactions > 0:
            if self.random.random() < (0.1 if kind == "confirmed" else 0.5):
                self.reactions -= 1
                self.simulator.after(self.random.choice([0, 0, 20]), self.inject, node)

    def duration(self) -> int:
        return self.simulator.up_to(self.random.choice([10, 300, 1000, 7000]))

    def inject(self, node: Node) -> None:
        simulator, rng, server = self.simulator, self.random, node.server
        if self.is_over:
            return
        others = [each for each in simulator.members if each is not node]
        fault = rng.choices(self.faults, [FAULTS[name] for name in self.faults])[0]
        if fault in ("power failure", "kill"):
            self.stop_soon(node, [node], fault != "kill")
        elif fault == "power failure of all":
            self.stop_soon(node, simulator.members, True)
        elif fault == "stop of all in turn":
            for member in simulator.members:
                simulator.after(simulator.up_to(600), self.stop, member)
                simulator.after(600 + self.duration(), member.start)
        elif (
            fault == "stop behind a partition"
        ):  # a leader then returns with writes that were never committed
            pairs = between([node], others)
            simulator.cut(pairs)
            simulator.write(node)
            simulator.after(20, self.stop, node)
            successor = rng.choice(others)
            simulator.promote(successor, others)
            node.primary = successor
            simulator.after(1500, simulator.heal, pairs)
            simulator.after(20 + simulator.up_to(2000), node.start)
        elif fault == "lost disk":
            node = rng.choice(self.fragile)
            node.lose_disk()
            simulator.after(self.duration(), node.start)
        elif fault == "damaged file":
            node = rng.choice(self.fragile)
            files = node.disk.volatile().files
            names = [
                name for name in sorted(files) if files[name] and "append" in name and "damaged" not in name
            ]
            # One fault at a time, and only to a log that is in use.
            if node.server is None or not node.server.machine.durable.group:
                return
            node.damage(rng.choice(names), lambda content: rng.choice(DAMAGES)(content, rng))
            simulator.after(self.duration(), node.start)
        elif fault == "copied directory":
            if len(simulator.members) != 3:
                return
            twin = simulator.copy_of(node)
            twin.follow(rng.choice([None, *simulator.members]))
            twin.start()
        elif fault == "pause" and server is not None:
            server.pause()
            simulator.after(self.duration(), server.resume)
        elif fault in ("partition", "one way cut"):
            side = [node, *rng.sample(others, rng.randrange(len(simulator.members) // 2))]
            rest = [each for each in others if each not in side]
            pairs = between(side, rest)
            pairs = rng.sample(pairs, len(pairs) // 2) if fault == "one way cut" else pairs
            simulator.cut(pairs)
            simulator.after(self.duration(), simulator.heal, pairs)
            if rng.random() < 0.6:
                simulator.promote(rng.choice(rest), rest)
        elif fault == "connection reset" and server is not None:
            for wire in list(server.wires):
                wire.reset()
        elif fault == "failing saves":
            node.disk.fails_saves = True
            simulator.after(self.duration(), setattr, node.disk, "fails_saves", False)
        elif fault == "wall clock step" and server is not None:
            server.clock.steps_us += rng.choice([-1, 1]) * simulator.up_to(10**9)
        elif fault in ("rewrite", "snapshot", "FAILOVER"):
            node.call({"rewrite": "BGREWRITEAOF", "snapshot": "BGSAVE"}.get(fault, fault))
            simulator.after(2000, node.call, "FAILOVER", "ABORT")
        elif fault == "failover":
            simulator.promote(
                rng.choice(simulator.members), [each for each in simulator.nodes if rng.random() < 0.75]
            )
        elif fault == "repointing":
            node.follow(rng.choice([None, *others]))
        simulator.counts[f"fault: {fault}"] += 1

    def stop(self, node: Node) -> None:
        if not self.is_over:
            node.stop(self.random.random() < 0.5)

    def stop_soon(self, node: Node, victims: list[Node], is_power_failure: bool) -> None:
        """In front of one of the node's next disk operations."""
        steps = self.random.choice([0, 1, 1, 2, self.simulator.up_to(25)])

        def before_step(what: str) -> None:
            nonlocal steps
            steps -= 1
            if steps < 0:
                self.simulator.log(f"before {what}:")
                for victim in victims:
                    victim.stop(is_power_failure)
                    self.simulator.after(self.duration(), victim.start)

        node.disk.before_step = before_step
        if steps == 0:
            before_step("anything else")
