"""One seed of the modelled simulation: a group forms, things go wrong, everything heals, and service must resume.

Faults come at random times, and right after events of the protocol, where its windows are a few milliseconds wide.
"""

from __future__ import annotations

from gossamer.base.errors import CommandError
from gossamer.replication.quorum.messages import Membership
from sim.quorum.history import contains
from sim.quorum.network import between
from sim.quorum.simulator import CLOCK_RATES, EMPTY, Node, Simulator

RECOVERY_MS = 15_000
FAULTS = {
    "power failure": 5,
    "kill": 2,
    "power failure of all": 1,
    "lost disk": 3,
    "pause": 2,
    "partition": 5,
    "one way cut": 2,
    "connection reset": 1,
    "failing saves": 1,
    "slow disk": 2,
    "blocked link": 2,
    "failover": 5,
    "rival primaries": 2,
    "repointing": 4,
    "removal": 3,
}


def member_id(node: Node) -> bytes:
    return node.process.machine.vote.member_id if node.process else node.stored_vote.partition(b" ")[0]


def lose_files(node: Node, lost: str = "") -> None:
    lost = lost or node.simulator.random.choice(["log", "state file", "log and state file"])
    node.simulator.log(f"node {node.number} loses its {lost}")
    node.stored_log = EMPTY if "log" in lost else node.stored_log
    node.stored_vote = b"" if "state file" in lost else node.stored_vote


def is_whole(simulator: Simulator, primary: Node, nodes: list[Node]) -> bool:
    """Whether the primary serves, exactly these nodes are the members, and all have its committed log."""
    process = primary.process
    if process is None or not process.machine.is_serving or process.log.membership is None:
        return False
    if process.machine.committed < process.log.offset or any(n.stored_log is not process.log for n in nodes):
        return False
    return {each.member_id for each in process.log.membership.members} == {member_id(node) for node in nodes}


def await_group(simulator: Simulator, primary: Node, nodes: list[Node]) -> bool:
    deadline = simulator.now + RECOVERY_MS
    while (
        not is_whole(simulator, primary, nodes)
        and simulator.now < deadline
        and not simulator.history.violations
    ):
        simulator.run_until(simulator.now + 20)
    return is_whole(simulator, primary, nodes)


def form_group(simulator: Simulator, nodes: list[Node]) -> None:
    for node in nodes:
        node.follow(nodes[0])
        node.start()
    if not await_group(simulator, nodes[0], nodes):
        simulator.history.violations.append("no service: the group does not form")


def recover(simulator: Simulator, primary: Node) -> None:
    """End every fault, and point all nodes at any one of them."""
    history = simulator.history
    simulator.on_event = lambda kind, node: None
    simulator.heal()
    primary.follow(None)
    for node in simulator.nodes:
        node.save_failures = 0.0
        node.is_sync_stuck = node.is_link_blocked = node.ignores_statuses = False
        node.follow(primary)
        node.start()
        assert node.process is not None
        node.process.resume()
    process = primary.process
    assert process is not None
    deadline = simulator.now + RECOVERY_MS
    newest = history.newest
    while (
        history.newest is newest
        and await_group(simulator, primary, simulator.nodes)
        and simulator.now < deadline
    ):
        process.run(process.request, True)
        simulator.run_until(simulator.now + 50)
    if not history.violations and (
        history.newest is newest or not await_group(simulator, primary, simulator.nodes)
    ):
        history.violations.append("no service: the group is not whole again after every fault has ended")
    if not history.violations and not contains(process.log.state, history.newest):
        history.violations.append("lost write: the final log lacks it")


class Run:
    def __init__(self, seed: int) -> None:
        members, spares = [(3, 0), (3, 0), (3, 0), (3, 1), (3, 2), (5, 0)][seed % 6]
        self.simulator = simulator = Simulator(seed, members + spares)
        self.random = rng = simulator.random
        self.is_over = False
        self.faults = [name for name in FAULTS if rng.random() < 0.7 or name == "failover"]
        self.reactions = rng.choice([2, 5, 10])  # faults that follow an event of the protocol
        simulator.loss_at_healing = rng.random()
        simulator.backlog_entries = rng.choice([1, 1000])
        for node in simulator.nodes:
            node.clock_rate = rng.choice(CLOCK_RATES)
        if seed % 12 in (0, 4, 5):  # faults during the founding too
            for node in simulator.nodes:
                node.follow(simulator.nodes[0])
                node.start()
        else:
            form_group(simulator, simulator.nodes[:members])
        simulator.latency_ms = rng.choice([2, 10, 40])
        simulator.sync_ms = rng.choice([2, 10, 60])
        simulator.load_ms = rng.choice([10, 150])
        simulator.on_event = self.react
        for node in simulator.nodes[members:]:
            node.follow(simulator.nodes[0])
            simulator.after(simulator.up_to(1500), node.start)
        self.send_requests()
        end = simulator.now + rng.choice([2000, 4000, 6000])
        interval_ms = rng.choice([400, 1000, 1600])
        while simulator.now < end and not simulator.history.violations:
            self.inject(rng.choice(simulator.nodes))
            simulator.run_until(simulator.now + simulator.up_to(interval_ms))
        self.is_over = True
        if not simulator.history.violations:
            recover(simulator, rng.choice(simulator.nodes))

    def send_requests(self) -> None:
        if not self.is_over:
            for node in self.simulator.nodes:
                if node.process is not None and node.process.machine.is_serving:
                    node.process.run(node.process.request, self.random.random() < 0.7)
            self.simulator.after(self.simulator.up_to(250), self.send_requests)

    def react(self, kind: str, node: Node) -> None:
        if self.reactions > 0 and self.random.random() < (0.1 if kind == "confirmed" else 0.3):
            self.reactions -= 1
            self.simulator.after(self.random.choice([0, 0, self.simulator.latency_ms]), self.inject, node)

    def duration(self) -> int:
        return self.simulator.up_to(self.random.choice([10, 300, 1000, 4000]))

    def inject(self, node: Node) -> None:
        if self.is_over:
            return
        simulator, rng, process = self.simulator, self.random, node.process
        others = [each for each in simulator.nodes if each is not node]
        fault = rng.choices(self.faults, [FAULTS[name] for name in self.faults])[0]
        if fault in ("power failure", "kill"):
            self.restart(node, fault != "kill")
        elif fault == "power failure of all":
            for each in simulator.nodes:
                self.restart(each, True)
        elif fault == "lost disk":
            if not may_lose_disk(simulator, node):
                return
            self.restart(node, rng.random() < 0.5)
            lose_files(node)
        elif fault == "pause" and process is not None:
            process.pause()
            simulator.after(self.duration(), process.resume)
        elif fault in ("partition", "one way cut"):
            side = [node, *rng.sample(others, rng.randrange(len(simulator.nodes) // 2))]
            rest = [each for each in others if each not in side]
            pairs = between(side, rest)
            if fault == "one way cut":
                pairs = rng.sample(pairs, len(pairs) // 2)
            simulator.cut(pairs)
            simulator.after(self.duration(), simulator.heal, pairs)
            if rng.random() < 0.6:
                self.fail_over(rng.choice(rest), rest)
        elif fault == "connection reset" and process is not None:
            for connection in (process.link, process.channel):
                if connection is not None and rng.random() < 0.7:
                    connection.reset()
        elif fault == "failing saves":
            node.save_failures = rng.choice([0.5, 1.0])
            simulator.after(self.duration(), setattr, node, "save_failures", 0.0)
        elif fault == "slow disk":
            node.is_sync_stuck = True
            simulator.after(self.duration(), setattr, node, "is_sync_stuck", False)
        elif fault == "blocked link":
            node.block_link()
            simulator.after(self.duration(), node.block_link, False)
        elif fault == "rival primaries":
            rivals = rng.sample(simulator.nodes, 2)
            for rival in rivals:
                rival.follow(None)
            for each in simulator.nodes:
                for _ in range(0 if each in rivals else 3):
                    simulator.after(self.duration() // 4, self.repoint, each, rng.choice(rivals))
        elif fault == "failover":
            self.fail_over(
                rng.choice(simulator.nodes), [each for each in simulator.nodes if rng.random() < 0.75]
            )
        elif fault == "repointing":
            node.follow(rng.choice([None, *others]))
        elif fault != "removal" or not remove_member(simulator):
            return
        simulator.counts[f"fault: {fault}"] += 1

    def restart(self, node: Node, is_power_failure: bool) -> None:
        node.stop(is_power_failure)
        self.simulator.after(self.duration(), node.start)

    def repoint(self, node: Node, primary: Node) -> None:
        if not self.is_over:
            node.follow(primary)

    def fail_over(self, primary: Node, replicas: list[Node]) -> None:
        primary.follow(None)
        for node in replicas:
            node.follow(primary)


# -- what the promise assumes -----------------------------------------------------------------------------


def memberships(simulator: Simulator) -> list[Membership]:
    logs = [node.stored_log for node in simulator.nodes]
    logs += [node.process.log for node in simulator.nodes if node.process]
    return [log.membership for log in logs if log.membership]


def intact_ids(simulator: Simulator, without: Node) -> set[bytes]:
    nodes = [node for node in simulator.nodes if node is not without]
    return {member_id(node) for node in nodes if node.stored_log.membership and node.stored_vote}


def may_lose_disk(simulator: Simulator, node: Node) -> bool:
    """A majority of the members keeps its disks, and there are never three empty nodes to found a group."""
    ids = intact_ids(simulator, node)
    if not simulator.history.newest or len(simulator.nodes) - len(ids) > 2:
        return False
    for membership in memberships(simulator):
        kept = sum(each.member_id in ids for each in membership.members)
        has_center = any(each.address == node.address for each in membership.members)
        if 2 * kept <= len(membership.members) + (not has_center):  # it may be about to join
            return False
    return True


def remove_member(simulator: Simulator) -> bool:
    """The operator removes a member that is absent. It may be running behind a cut, and come back."""
    for node in simulator.nodes:
        process = node.process
        if process is None or process.deferred is not None or not process.is_leader():
            continue
        assert process.log.membership is not None
        members = process.log.membership.members
        for absent in simulator.nodes:
            ids = intact_ids(simulator, absent)
            if 2 * sum(each.member_id in ids for each in members) <= len(members):
                continue
            try:
                process.run(process.machine.remove, member_id(absent))
            except CommandError:
                continue
            return True
    return False
