"""From whatever state some nodes are in, the steps lead to one cluster, and never to two."""

from __future__ import annotations

import random
from collections.abc import Sequence
from types import SimpleNamespace
from typing import cast

import pytest

from gossamer.ops.cluster.joining import assumes_nat, long_dead, next_step
from gossamer.ops.cluster.plan import Move
from gossamer.ops.cluster.steps import (
    Assign,
    Attach,
    DesiredLayout,
    Forget,
    Meet,
    Migrate,
    Promote,
    PromoteReplica,
    Release,
    State,
    Step,
    Wait,
)
from gossamer.ops.cluster.view import Member, ranges_of
from gossamer.ops.common.client import Connection
from gossamer.ops.common.discovery import SLOTS, DiscoveredNode
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Access, Address

ROUNDS = 400

CONNECTION = cast(Connection, SimpleNamespace(access=Access()))  # only for the commands in messages


class ToyNode:
    """A node as the agent sees it: which nodes it knows, and at which addresses."""

    def __init__(self, name: str, address: Address) -> None:
        self.name, self.address = name, address
        self.known = {name: address}
        self.slots: set[int] = set()
        self.primary = ""
        self.hostname = self.machine = ""


class ToyCluster:
    """Nodes that gossip at once with whom they can find."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.nodes: dict[str, ToyNode] = {}
        self.hosts = 0
        self.dead: set[str] = set()

    def add(self, count: int) -> None:
        for _ in range(count):
            self.hosts += 1
            name = f"{self.rng.getrandbits(40):040x}"
            self.nodes[name] = ToyNode(name, Address(f"10.0.{self.hosts // 250}.{self.hosts % 250}"))

    def renumber(self, some: Sequence[ToyNode]) -> None:
        free = [node.address for node in some]
        for node in some:
            self.hosts += 1
            taken = self.rng.random() < 0.3  # another pod's former address
            new = free.pop() if taken else Address(f"10.0.{self.hosts // 250}.{self.hosts % 250}")
            node.address = node.known[node.name] = new

    def gossip(self) -> None:
        for _ in range(3):
            for one in self.nodes.values():
                for name, address in list(one.known.items()):
                    other = self.nodes.get(name)
                    if other is not None and other.address == address and one.name in other.known:
                        other.known[one.name] = one.address
                        for each, place in one.known.items():
                            other.known.setdefault(each, place)

    def members(self) -> list[Member]:
        found = []
        self.ranges = {node.name: ranges_of(node.slots) for node in self.nodes.values()}
        for node in self.nodes.values():
            known = [self.seen(node, name, address) for name, address in node.known.items()]
            me = next(each for each in known if each.node_id == node.name)
            me.hostname = node.hostname
            found.append(Member(node.address, CONNECTION, me, known, named_machine=node.machine))
        self.rng.shuffle(found)
        return found

    def seen(self, by: ToyNode, name: str, address: Address) -> DiscoveredNode:
        other = self.nodes.get(name)
        reached = other is not None and other.address == address and by.name in other.known
        node = DiscoveredNode(address, node_id=name, is_connected=reached or name == by.name)
        if other is not None:
            node.role = "replica" if other.primary else "primary"
            node.primary, node.slots = other.primary, self.ranges[name]
        return node

    def apply_step(self, step: Step) -> None:
        """Do it, or a part of it, as if the agent were killed."""
        if isinstance(step, Meet):
            for one, other in step.pairs[: self.cut(len(step.pairs))]:
                for a, b in ((one, other), (other, one)):
                    self.nodes[a].known[b] = self.nodes[b].address
        elif isinstance(step, Assign):
            for name in list(step.slots)[: self.cut(len(step.slots))]:
                self.nodes[name].slots |= set(step.slots[name])
        elif isinstance(step, Migrate):
            for move in step.moves[: self.cut(len(step.moves))]:
                self.nodes[move.source].slots.remove(move.slot)
                self.nodes[move.target].slots.add(move.slot)
        elif isinstance(step, Attach):
            assert not self.nodes[step.replica].slots
            self.nodes[step.replica].primary = step.primary
        elif isinstance(step, Release):
            node = self.nodes[step.replica]
            node.primary, node.known = "", {node.name: node.address}
        elif isinstance(step, Promote):
            new = self.nodes[step.replica]
            old = self.nodes[new.primary]
            for node in self.nodes.values():
                if node is old or node.primary == old.name:
                    node.primary = new.name
            new.primary, new.slots, old.slots = "", old.slots, set()
        elif isinstance(step, Forget):
            for node in self.nodes.values():
                node.known.pop(step.node_id, None)

    def cut(self, count: int) -> int:
        return self.rng.randint(0, count) if self.rng.random() < 0.3 else count

    def settle(self, wanted: DesiredLayout, has_seen_cluster: bool = False) -> str:
        """Until there is nothing to do, or nothing can be done; what is waited for."""
        is_balancing = False
        for _ in range(ROUNDS):
            self.gossip()
            members = self.members()
            places = {member.address: member.node_id for member in members}
            absent = {node.node_id: 1e9 for member in members for node in member.known}
            state = State(
                members, places, absent_s=absent, has_seen_cluster=has_seen_cluster, is_balancing=is_balancing
            )
            state.is_stable = True
            step = next_step(state, wanted)
            if step is None:
                return ""
            if isinstance(step, Wait):
                return step.why
            is_balancing = isinstance(step, Migrate)
            self.apply_step(step)
        raise AssertionError(f"no end: {step}")

    def shards(self) -> list[tuple[int, int]]:
        """Slots and replicas of each primary with slots."""
        followers = [node.primary for node in self.nodes.values()]
        return sorted(
            (len(node.slots), followers.count(node.name)) for node in self.nodes.values() if node.slots
        )

    def check_whole(self) -> None:
        assert sorted(slot for node in self.nodes.values() for slot in node.slots) == list(range(SLOTS))
        everybody = {name: node.address for name, node in self.nodes.items()}
        assert all(node.known == everybody for node in self.nodes.values())


@pytest.mark.sample(2)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_any_sequence_of_events_ends_in_one_cluster(seed: int) -> None:
    rng = random.Random(seed)
    world = ToyCluster(rng)
    world.add(5)
    assert world.settle(DesiredLayout(3, 1)) == "5 of 6 nodes answer"
    world.add(1)
    assert world.settle(DesiredLayout(3, 1)) == ""
    world.check_whole()
    assert [replicas for _, replicas in world.shards()] == [1, 1, 1]

    world.renumber(list(world.nodes.values()))
    world.add(rng.randrange(4))
    assert world.settle(DesiredLayout(3, 1)) == ""
    world.check_whole()

    world.add(max(0, 8 - len(world.nodes)))
    assert world.settle(DesiredLayout(4, 1)) == ""
    world.check_whole()
    assert len(world.shards()) == 4 and world.shards()[0][0] >= SLOTS // 8

    assert world.settle(DesiredLayout(3, 1)) == "" and len(world.shards()) == 4, (
        "nobody said that they may go"
    )
    assert world.settle(DesiredLayout(3, 1, scales_in=True)) == ""
    world.check_whole()
    assert len(world.shards()) == 3

    spare = next(node for node in world.nodes.values() if node.primary)
    del world.nodes[spare.name]
    assert world.settle(DesiredLayout(3, 1)) == ""
    world.check_whole()


def test_no_second_cluster_is_created_while_a_first_may_exist() -> None:
    world = ToyCluster(random.Random(1))
    world.add(6)
    assert "does not answer" in world.settle(DesiredLayout(3, 1), has_seen_cluster=True)
    state = State(world.members(), silent=[Address("10.1.1.1")])
    step = next_step(state, DesiredLayout(3, 1))
    assert isinstance(step, Wait) and "may belong to a cluster" in step.why


@pytest.mark.slow
def test_two_clusters_are_left_alone() -> None:
    world = ToyCluster(random.Random(1))
    world.add(3)
    assert world.settle(DesiredLayout(3, 0)) == ""
    first = set(world.nodes)
    other = ToyCluster(random.Random(2))
    other.hosts = 100
    other.add(3)
    assert other.settle(DesiredLayout(3, 0)) == ""
    world.nodes |= other.nodes
    assert "two clusters" in world.settle(DesiredLayout(3, 0))
    assert all(set(world.nodes[name].known) == first for name in first)


@pytest.mark.slow
def test_a_replaced_primary_with_old_claims_is_not_drained_as_a_surplus_shard() -> None:
    world = ToyCluster(random.Random(1))
    world.add(6)
    assert world.settle(DesiredLayout(3, 1)) == ""
    successor = next(node for node in world.nodes.values() if node.primary)
    successor.slots, successor.primary = set(world.nodes[successor.primary].slots), ""
    for wanted in (DesiredLayout(3, 1), DesiredLayout(3, 1, scales_in=True)):
        assert "claim slot" in world.settle(wanted)


def test_nat_is_assumed_only_while_a_node_does_not_answer_at_its_own_address() -> None:
    world = ToyCluster(random.Random(1))
    world.add(3)
    members = world.members()
    direct = {member.address: member.node_id for member in members}
    forwarded = {Address("192.0.2.1", 7000 + number): member.node_id for number, member in enumerate(members)}
    assert not assumes_nat(State(members, direct), 600)
    assert not assumes_nat(State(members, direct, is_translated=True), 0)
    assert [assumes_nat(State(members, forwarded), meeting_s) for meeting_s in (1, 600)] == [False, True]
    assert assumes_nat(State(members, forwarded, is_translated=True), 0)


def test_a_node_with_keys_of_its_own_is_not_admitted() -> None:
    world = ToyCluster(random.Random(1))
    world.add(6)
    stranger = next(iter(world.nodes))
    step = next_step(State(world.members(), with_keys=frozenset([stranger])), DesiredLayout(3, 1))
    assert isinstance(step, Wait) and step.why == "5 of 6 nodes answer"


@pytest.mark.sample(4)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_a_scale_down_empties_the_highest_pods_and_spreads_the_rest(seed: int) -> None:
    rng = random.Random(seed)
    world = ToyCluster(rng)
    shards, replicas = rng.choice([(4, 1), (5, 1), (3, 2)])
    world.add(shards * (1 + replicas))
    assert world.settle(DesiredLayout(shards, replicas)) == ""
    pods = rng.sample(list(world.nodes.values()), len(world.nodes))  # any pod may have any role by now
    for number, pod in enumerate(pods):
        pod.hostname, pod.machine = f"redis-{number}.redis-nodes", f"worker-{number % 3}"
    assert world.settle(DesiredLayout(3, 1, scales_in=True)) == ""
    world.check_whole()
    assert not any(pod.slots or pod.primary for pod in pods[6:])
    assert [count for _, count in world.shards()] == [1, 1, 1]
    assert len({pod.machine for pod in pods if pod.slots}) == 3
    assert all(pod.machine != world.nodes[pod.primary].machine for pod in pods if pod.primary)


def holding(keys, history="", offset=0):
    return ReplicationStatus(
        Info({"db0": f"keys={keys}", "master_replid": history, "master_repl_offset": str(offset)})
    )


def pods_after_lost_volumes(lost: Sequence[int], away: Sequence[int] = ()) -> State:
    """Three shards of three pods, of which 0, 3 and 6 were primaries. `lost` came back as new nodes."""

    def node(number: int, node_id: str) -> DiscoveredNode:
        found = DiscoveredNode(
            Address(f"10.0.{len(node_id)}.{number}"), node_id=node_id, hostname=f"redis-{number}.nodes"
        )
        if node_id.startswith("id") and number % 3:
            found.role, found.primary = "replica", f"id{number - number % 3}"
        elif node_id.startswith("id"):
            found.slots = [(SLOTS * number // 9, SLOTS * (number + 3) // 9 - 1)]
        return found

    known = [node(number, f"id{number}") for number in range(9)] + [node(n, f"new{n}") for n in lost]
    absent = {f"id{number}": 20.0 for number in [*lost, *away]}
    members = [Member(n.address, CONNECTION, n, known) for n in known if n.node_id not in absent]
    statuses = {member.node_id: holding(0) for member in members}
    return State(members, {m.address: m.node_id for m in members}, absent_s=absent, statuses=statuses)


def test_the_fullest_replica_succeeds_a_primary_that_lost_its_volume() -> None:
    state = pods_after_lost_volumes([0])
    state.statuses["id2"] = holding(500)
    step = next_step(state, DesiredLayout(3, 2))
    assert isinstance(step, PromoteReplica) and (step.replica, step.has_majority) == ("id2", True)
    step = next_step(pods_after_lost_volumes([0, 3]), DesiredLayout(3, 2))
    assert isinstance(step, PromoteReplica) and not step.has_majority


@pytest.mark.parametrize("unlinked_s", [20, -1])
def test_a_synchronized_replica_succeeds_a_primary_whose_address_another_node_has(unlinked_s: int) -> None:
    state = pods_after_lost_volumes([0])
    for node in state.members[0].known:
        node.hostname = ""
    state.members[0].known[0].flags = frozenset({"noaddr"})
    state.statuses["id2"] = holding(500, "a" * 40, 900)
    state.statuses["id2"].unlinked_s = unlinked_s
    assert isinstance(next_step(state, DesiredLayout(3, 2)), PromoteReplica if unlinked_s > 0 else Wait)


def test_a_higher_offset_in_another_history_does_not_promote_an_emptied_replica() -> None:
    state = pods_after_lost_volumes([0])
    state.statuses = {"id1": holding(3, "new", 900), "id2": holding(500, "old", 1)}
    assert next_step(state, DesiredLayout(3, 2)).replica == "id2"
    state.statuses["id1"] = holding(3, "old", 900)  # then the deletions were commanded
    assert next_step(state, DesiredLayout(3, 2)).replica == "id1"


@pytest.mark.parametrize(("lost", "away"), [([], [0]), ([0], [2]), ([0], [3])])
def test_no_replica_is_promoted_while_a_better_copy_or_a_voter_may_return(lost, away) -> None:
    assert isinstance(next_step(pods_after_lost_volumes(lost, away), DesiredLayout(3, 2)), Wait)


def test_a_replica_whose_pod_runs_another_node_is_forgotten_without_the_grace_time() -> None:
    state = pods_after_lost_volumes([1])
    state.members[-1].me.role, state.members[-1].me.primary = "replica", "id0"
    step = next_step(state, DesiredLayout(3, 2))
    assert isinstance(step, Forget) and step.node_id == "id1"
    assert isinstance(next_step(pods_after_lost_volumes([], [1]), DesiredLayout(3, 2)), Wait)


def test_a_dead_replica_is_forgotten_after_the_grace_time_and_a_primary_with_slots_never() -> None:
    wanted = DesiredLayout(3, 2)
    state = pods_after_lost_volumes([], [1])
    state.absent_s["id1"] = wanted.grace_s
    assert isinstance(next_step(state, wanted), Wait)
    state.absent_s["id1"] += 1
    step = next_step(state, wanted)
    assert isinstance(step, Forget) and step.node_id == "id1"
    state = pods_after_lost_volumes([], [0])
    state.absent_s["id0"] = wanted.grace_s + 1
    assert isinstance(next_step(state, wanted), Wait)


def test_the_dead_target_of_a_move_is_not_forgotten_and_keeps_its_replica() -> None:
    state = pods_after_lost_volumes([1])
    state.members[0].me.migrating = {0: "id1"}
    state.absent_s["id1"] = 1e9
    step = next_step(state, DesiredLayout(3, 2))
    assert isinstance(step, Wait) and "were moving to" in step.why
    assert isinstance(long_dead(state, state.members, DesiredLayout(3, 2)), Wait)


def test_an_open_slot_is_left_to_its_run_for_a_minute_unless_its_source_has_failed_over() -> None:
    state, wanted, move = pods_after_lost_volumes([]), DesiredLayout(3, 2), Move(0, "id0", "id3")
    target = state.members[3].me
    target.importing, state.open_s = {0: "id0"}, {0: 59.0}
    assert "are open" in next_step(state, wanted).why
    state.open_s = {0: 61.0}
    assert next_step(state, wanted).moves == (move,)
    target.importing, state.open_s = {0: "id1"}, {0: 0.0}
    assert next_step(state, wanted).moves == (move,)
    replaced = state.members[1].me
    replaced.role, replaced.primary, replaced.slots = "primary", "", state.members[0].me.slots
    assert "claim slot 0" in next_step(state, wanted).why


def test_no_slot_is_moved_to_a_drained_primary_that_has_loaded_old_keys() -> None:
    state = pods_after_lost_volumes([])
    drained = state.members[1].me
    drained.role, drained.primary, drained.importing = "primary", "", {0: "id0"}
    state.statuses["id1"], state.open_s = holding(5), {0: 61.0}
    assert "old snapshot" in next_step(state, DesiredLayout(3, 2)).why
    state.members[0].me.migrating = {0: "id1"}
    assert isinstance(next_step(state, DesiredLayout(3, 2)), Migrate)
