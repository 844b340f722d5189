"""One simulated run of replication: a few servers, a random load, and everything that can go wrong; and what must hold.

Owns the faults, the load and the rules. `simulator.py` has the servers and the network.

The rules:
  position  at one offset of one history all servers hold the same
  prefix    what a server keeps of a history are the bytes that its primary sent
  half      what is half loaded is never served; what cannot be loaded leaves nothing
  ack       no server acknowledges what it has not run
  wait      where WAIT answers n, so many other servers have held what the client wrote
  link      a replica without a link to its primary takes no replicas of its own
  backlog   within the buffer limits, a replica is sent every byte that it was promised
  refusal   a replica never answers its primary with an error, and no command meets a bug
  healing   when all faults are over, every server follows the one primary and holds what it holds
"""

from __future__ import annotations

from collections.abc import Callable

from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.replication.primary_link import CONNECTED, NO_PRIMARY
from gossamer.replication.replica import ONLINE
from sim.replication.fingerprint import EMPTY
from sim.replication.load import Waits, Workload, scenarios
from sim.replication.simulator import Node, Simulator, is_settled

Words = tuple[bytes | str | int, ...]
LOAD_MS = 12_000
HEALING_MS = 90_000
CHECKED_ONE_IN = 3  # of the offsets: all servers are checked there or none; a difference persists


class RecordedStream:
    """What was propagated in one history, from the offset where it began."""

    def __init__(self, first: int) -> None:
        self.first = first
        self.data = bytearray()

    def end(self) -> int:
        return self.first + len(self.data) - 1


class Run:
    """Everything of one seed; `violations` is empty where all rules held."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.simulator = Simulator(seed)
        self.violations: list[str] = []
        self.digests: dict[tuple[bytes, int], bytes] = {}
        self.streams: dict[bytes, RecordedStream] = {}
        self.recorded_until: dict[int, tuple[bytes, int]] = {}
        self.writes = 0
        self.database = 0
        self.waits = Waits(self.simulator, self.violate)
        self.before()
        self.simulator.after_step = self.check
        self.simulator.run_until(LOAD_MS)
        self.heal()
        self.simulator.release_lua_runtimes()

    # -- the simulator ------------------------------------------------------------------------------------

    def before(self) -> None:
        simulator = self.simulator
        rng = simulator.random
        size = rng.choice([600, 3000, 1 << 20])
        for number in range(rng.randint(2, 4)):
            node = Node(simulator, number, size)
            node.settings = {
                "repl-diskless-sync": rng.random() < 0.5,
                "repl-diskless-load": rng.choice([0, 2]),
                "repl-backlog-ttl": rng.choice([0, 3, 3600]),
            }
            simulator.nodes.append(node)
        self.primary = simulator.nodes[0]
        for node in simulator.nodes[1:]:
            node.configured = (
                rng.choice(simulator.nodes[: node.number]) if rng.random() < 0.4 else self.primary
            )
        for node in simulator.nodes:
            node.start()
        self.repeat(5, 60, self.write)
        self.repeat(300, 2500, self.fault)
        self.repeat(200, 800, self.scenario)
        self.repeat(500, 3000, self.read)
        self.repeat(300, 1500, self.wait)

    def repeat(self, least: int, most: int, what: Callable[[], None]) -> None:
        def again() -> None:
            if self.simulator.now < LOAD_MS:
                what()
                self.simulator.after(self.simulator.random.randint(least, most), again)

        self.simulator.after(self.simulator.random.randint(0, most), again)

    # -- load ---------------------------------------------------------------------------------------------

    def write(self) -> None:
        """A command at the server that accepts writes."""
        rng = self.simulator.random
        takers = [n for n in self.simulator.nodes if n.alive and not n.engine.is_replica]
        if not takers:
            return
        node = self.primary if self.primary in takers and rng.random() < 0.9 else rng.choice(takers)
        if node.engine.server_flags.bits & SERVER_LOADING:
            return
        self.writes += 1
        client_words = self.command()
        if rng.random() < 0.15:
            script = "redis.call('SELECT', ARGV[1]) return redis.call(unpack(ARGV, 2))"
            node.call("EVAL", script, 0, rng.randrange(3), *client_words)
        elif rng.random() < 0.1:
            self.session(node, [("MULTI",), client_words, self.command(), self.command(), ("EXEC",)])
        else:
            self.session(node, [client_words])

    def session(self, node: Node, commands: list[Words]) -> None:
        """A client that connects, sends all this, and disconnects; the database is mostly that of the one
        before.
        """
        rng = self.simulator.random
        if rng.random() < 0.1:
            self.database = rng.randrange(3)
        engine = node.engine
        engine.begin_iteration()
        client = engine.new_client()
        for words in [("SELECT", self.database), *commands]:
            engine.execute(client, [w if isinstance(w, bytes) else str(w).encode() for w in words])
        engine.free_client(client)

    def command(self) -> Words:
        rng = self.simulator.random
        n = rng.randrange(4)
        choices: list[Words] = [
            ("SET", f"s{n}", rng.randrange(1000)),
            ("SET", f"e{n}", rng.randrange(1000), "PX", rng.randint(1, 1500)),
            ("INCR", f"i{n}"),
            ("APPEND", f"a{n}", rng.randrange(100)),
            ("LPUSH", f"l{n}", rng.randrange(100), rng.randrange(100)),
            ("RPOP", f"l{n}"),
            ("SADD", f"t{n}", rng.randrange(50)),
            ("SPOP", f"t{n}"),
            ("HSET", f"h{n}", rng.randrange(8), rng.randrange(100)),
            ("HPEXPIRE", f"h{n}", rng.randint(1, 900), "FIELDS", 1, rng.randrange(8)),
            ("ZADD", f"z{n}", rng.randrange(100), rng.randrange(20)),
            ("ZPOPMIN", f"z{n}"),
            ("XADD", f"x{n}", "MAXLEN", "~", 20, "*", "f", rng.randrange(100)),
            ("PEXPIRE", f"i{n}", rng.randint(1, 1500)),
            ("GETEX", f"s{n}", "PX", rng.randint(1, 2000)),
            ("DEL", f"a{n}", f"l{n}"),
            ("PUBLISH", "channel", "message"),
            ("SWAPDB", 0, 1),
            ("GET", f"e{n}"),
        ]
        if rng.random() < 0.01:
            return ("FLUSHALL",)
        return rng.choice(choices)

    def read(self) -> None:
        """Read from a replica, whatever its state: half of a data set must not show."""
        node = self.simulator.random.choice(self.simulator.nodes)
        if not node.alive:
            return
        reply = node.call("DBSIZE")
        if node.engine.server_flags.bits & SERVER_LOADING and not reply.startswith(b"-LOADING"):
            self.violate("half", f"node {node.number} answered {reply!r} while it loaded")

    def scenario(self) -> None:
        """A sequence of any group of commands, by clients of its own."""
        rng = self.simulator.random
        takers = [n for n in self.simulator.nodes if n.alive and not n.engine.is_replica]
        if takers:
            Workload(self.simulator, rng.choice(takers), rng.choice(scenarios()), rng.randrange(3))

    def wait(self) -> None:
        node = self.primary
        if node.alive and not node.engine.is_replica and not node.engine.server_flags.bits & SERVER_LOADING:
            self.waits.begin(node)

    # -- faults -------------------------------------------------------------------------------------------

    def fault(self) -> None:
        rng = self.simulator.random
        nodes = self.simulator.nodes
        node = rng.choice(nodes)
        what = rng.randrange(9)
        if what <= 2:
            wires = [wire for each in nodes if each.alive for wire in each.wires]
            if wires:
                wire = rng.choice(wires)
                self.simulator.log_event(f"the connection of node {wire.replica.number} is cut")
                self.simulator.count("cuts")
                wire.cut("cut")
        elif what == 3 and len(nodes) > 1:
            self.split_network()
        elif what == 4 and node.alive:
            if rng.random() < 0.5:
                node.save()
            node.crash()
            self.simulator.after(rng.randint(100, 4000), lambda: None if node.alive else node.start())
        elif what == 5 and node.alive:
            node.save()
        elif what == 6:
            self.promote(node)
        elif what == 7:
            self.attach(node, rng.choice(nodes))
        elif node.alive and not node.engine.is_replica:
            self.simulator.log_event(f"node {node.number} is to hand its role over")
            node.call("FAILOVER", "TIMEOUT", rng.randint(500, 4000))

    def split_network(self) -> None:
        rng = self.simulator.random
        a, b = rng.sample(self.simulator.nodes, 2)
        pairs = [(a.number, b.number), (b.number, a.number)]
        self.simulator.log_event(f"nodes {a.number} and {b.number} cannot reach each other")
        self.simulator.count("partitions")
        self.simulator.change_cut(pairs, 1)
        for node, other in ((a, b), (b, a)):
            for wire in list(node.wires):
                if wire.replica is other:
                    wire.cut("apart")
        self.simulator.after(rng.randint(200, 6000), self.simulator.change_cut, pairs, -1)

    def promote(self, node: Node) -> None:
        """A manual failover: one becomes the primary, and most of the others are pointed at it."""
        if not node.alive or node.engine.server_flags.bits & SERVER_LOADING:
            return
        self.simulator.count("promotions")
        self.primary = node
        node.follow(None)
        for other in self.simulator.nodes:
            if other is not node and self.simulator.random.random() < 0.8:
                self.attach(other, node)

    def attach(self, node: Node, to: Node) -> None:
        """Never in a circle: that can be had, but holds no data set."""
        if (
            node is to
            or not node.alive
            or node.engine.server_flags.bits & SERVER_LOADING
            or node is self.primary
        ):
            return
        above: Node | None = to
        passed = {node}
        while above is not None:
            if above in passed:
                return
            passed.add(above)
            above = above.follows()
        node.follow(to)

    # -- rules --------------------------------------------------------------------------------------------

    def violate(self, rule: str, what: str) -> None:
        if len(self.violations) < 5:
            self.violations.append(f"{rule}: {what} (at {self.simulator.now / 1000:.3f} s)")
            self.simulator.log_event(f"BROKEN {self.violations[-1]}")

    def check(self) -> None:
        for node in self.simulator.nodes:
            if node.alive:
                self.check_node(node)
        self.waits.check()

    def check_node(self, node: Node) -> None:
        if node.log.bugs:
            source, bug = node.log.bugs.pop()
            self.violate("refusal", f"node {node.number}, {source}: {bug!r}")
        if node.engine.statistics.unexpected_error_replies:
            node.engine.statistics.unexpected_error_replies = 0
            self.violate("refusal", f"node {node.number} refused what its primary said")
        self.check_link(node)
        mark = (
            node.lives,
            node.engine.state.dirty,
            node.position(),
            node.engine.server_flags.bits & SERVER_LOADING,
            node.has_history(),
        )
        if node.checked == mark:
            return
        node.checked = mark
        self.check_position(node)
        self.check_prefix(node)
        self.check_acknowledgements(node)

    def check_link(self, node: Node) -> None:
        statistics = node.engine.statistics
        served = int(statistics.sync_full + statistics.sync_partial)
        if served > node.served and node.link.state not in (NO_PRIMARY, CONNECTED):
            self.violate("link", f"node {node.number} took a replica without a link of its own")
        node.served = served
        if (
            statistics.output_buffer_limit_disconnections
            and "client-output-buffer-limit" not in node.settings
        ):
            self.violate("backlog", f"node {node.number} lacks bytes that it has promised to a replica")

    def check_position(self, node: Node) -> None:
        if not node.has_history():
            self.check_unknown(node)
            return
        node.last_known = None
        self.waits.record_position(node)
        position = node.position()
        if position[1] % CHECKED_ONE_IN:
            return
        digest = node.digest()
        known = self.digests.setdefault(position, digest)
        self.simulator.count("comparisons" if known is digest else "agreements")
        if known != digest:
            self.violate(
                "position", f"node {node.number} differs at {position[0][:8].decode()}:{position[1]}"
            )

    def check_unknown(self, node: Node) -> None:
        """What it has may be what it had when it last knew its history, or nothing."""
        if node.last_known is None:
            node.last_known = node.digest()
        elif node.engine.is_replica and not node.engine.server_flags.bits & SERVER_LOADING:
            if node.digest() not in (EMPTY, node.last_known):
                self.violate("half", f"node {node.number} serves what no history holds")

    def check_prefix(self, node: Node) -> None:
        """The end of what it keeps, against what was first propagated."""
        backlog = node.replicas.stream.backlog
        if backlog is None or not node.has_history():
            return
        name, offset = node.position()
        recorded = self.streams.get(name)
        if recorded is None:
            recorded = self.streams[name] = RecordedStream(int(backlog.first))
        start = max(int(backlog.first), self.first_unchecked_offset(node, name))
        data = bytearray()
        at = start
        while at <= backlog.end:
            piece = backlog.read(at, 1 << 20)
            data += piece
            at += len(piece)
        self.recorded_until[node.number] = (name, int(backlog.end) + 1)
        self.compare(node, name, recorded, start, bytes(data))

    def first_unchecked_offset(self, node: Node, name: bytes) -> int:
        before = self.recorded_until.get(node.number)
        return before[1] if before is not None and before[0] == name else 0

    def compare(self, node: Node, name: bytes, recorded: RecordedStream, start: int, data: bytes) -> None:
        if start < recorded.first:
            data = data[recorded.first - start :]
            start = recorded.first
        if start > recorded.end() + 1:
            return  # there is a gap in what we have seen
        shared = min(len(data), recorded.end() + 1 - start)
        if bytes(recorded.data[start - recorded.first : start - recorded.first + shared]) != data[:shared]:
            self.violate(
                "prefix", f"node {node.number} keeps other bytes of {name[:8].decode()} from {start} on"
            )
        recorded.data += data[shared:]

    def check_acknowledgements(self, node: Node) -> None:
        for wire in node.wires:
            replica = node.replicas.by_client.get(wire.client.client_id)
            if replica is None or replica.state != ONLINE or not wire.replica.alive or wire.life.has_ended:
                continue
            said = int(replica.acknowledged)
            if wire.replica.link.state == CONNECTED and said > wire.replica.position()[1]:
                self.violate("ack", f"node {wire.replica.number} acknowledged {said}, and is not there")

    # -- the end ------------------------------------------------------------------------------------------

    def heal(self) -> None:
        simulator = self.simulator
        simulator.log_event("all faults are over")
        simulator.cuts.clear()
        for node in simulator.nodes:
            if not node.alive:
                node.start()
        for node in simulator.nodes:
            if node.replication.role.failover.state:
                node.call("FAILOVER", "ABORT")
        simulator.run_until(simulator.now + 6_000)
        if self.primary.engine.server_flags.bits & SERVER_LOADING:
            simulator.run_until(simulator.now + 6_000)
        self.primary.follow(None)
        for node in simulator.nodes:
            if node is not self.primary and (
                node.link.state == NO_PRIMARY or node.follows() is not self.primary
            ):
                if node.engine.server_flags.bits & SERVER_LOADING:
                    simulator.run_until(simulator.now + 3_000)
                node.follow(self.primary)
        self.primary.call("SET", "last", self.seed)
        until = simulator.now + HEALING_MS
        while simulator.now < until and not is_settled(simulator.nodes, self.primary):
            simulator.run_until(simulator.now + 500)
        if not is_settled(simulator.nodes, self.primary):
            positions = [
                (n.number, n.position()[0][:8], n.position()[1], int(n.link.state)) for n in simulator.nodes
            ]
            self.violate("healing", f"no agreement: {positions}")
        for node in simulator.nodes:
            simulator.count("partial synchronisations", int(node.engine.statistics.sync_partial))
            simulator.count("full synchronisations", int(node.engine.statistics.sync_full))
