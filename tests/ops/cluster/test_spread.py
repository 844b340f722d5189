"""The placement is as good as the best one that brute force finds, whatever the order of the nodes."""

import itertools
import random
from collections import Counter

import pytest

from gossamer.ops.cluster.agent import SETTLED_S, STABLE_S, Agent, JoinOptions
from gossamer.ops.cluster.dns_lookup import Lookup
from gossamer.ops.cluster.placement import roles_step, spread_step
from gossamer.ops.cluster.spread import distribute, interleave
from gossamer.ops.cluster.steps import Attach, DesiredLayout, Promote, State, Wait
from gossamer.ops.cluster.view import Member, replicas_of, serving
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.session import Session, SessionOptions, Stop
from gossamer.ops.common.targets import Address

TWO_ZONES = {"a": "east", "b": "east", "c": "west", "d": "west", "e": "west"}
# The machine of each node, the number of shards, and the zones.
LAYOUTS = [
    ("aaabbbccc", 3, {}),
    ("aaaabbbcc", 3, {}),
    ("aaaaabbcc", 3, TWO_ZONES),
    ("aabbcc", 3, {}),
    ("aaabbc", 3, {}),
    ("aabbcd", 3, TWO_ZONES),
    ("aabcde", 2, TWO_ZONES),
    ("aaabbcc", 3, TWO_ZONES),
    ("aaabbbcd", 4, TWO_ZONES),
]


def nodes_on(machines, zones):
    return [
        Member(
            Address("h", n), None, DiscoveredNode(Address("h", n), node_id=str(n)), [], m, zones.get(m, "")
        )
        for n, m in enumerate(machines)
    ]


def measure(shards):
    """The pairs in one shard, those that also share a machine, and those that share a zone."""
    pairs = [pair for shard in shards for pair in itertools.combinations(shard, 2)]
    return (
        len(pairs),
        sum(a.machine == b.machine for a, b in pairs),
        sum(a.zone == b.zone != "" for a, b in pairs),
    )


def joined(shards, free, chosen):
    return [
        [*shard, *(m for m, at in zip(free, chosen, strict=True) if at == n)]
        for n, shard in enumerate(shards)
    ]


def best(shards, free):
    choices = itertools.product(range(len(shards)), repeat=len(free))
    return min(measure(joined(shards, free, chosen)) for chosen in choices)


def optimum(machines, count, zones):
    nodes = nodes_on(machines, zones)
    return best([nodes[:1], *[[]] * (count - 1)], nodes[1:])


def orders(machines, all_cases):
    every = sorted(set(itertools.permutations(machines)))
    return every if all_cases else random.Random(1).sample(every, min(len(every), 200))


def give_roles(nodes, count, attached):
    """The first nodes become primaries, and the next ones their replicas in turn."""
    for number, node in enumerate(nodes[: count + attached]):
        if number < count:
            node.me.slots = [(number, number)]
        else:
            node.me.role, node.me.primary = "replica", nodes[number % count].node_id
    return nodes


def shards_in(nodes):
    return [[primary, *replicas_of(primary.node_id, nodes)] for primary in serving(nodes)]


def settle(nodes, wanted, is_stable=True):
    """Take the agent's steps, of which none may leave two replicas missing. Returns their number."""
    state, by_id = State(nodes, is_stable=is_stable), {node.node_id: node for node in nodes}
    for steps in range(30):
        step = roles_step(state, nodes, wanted, True) or spread_step(state, nodes, wanted)
        if step is None:
            return steps
        new = by_id[step.replica].me
        if isinstance(step, Attach):
            new.role, new.primary = "replica", step.primary
        else:
            old = by_id[new.primary].me
            for node in [old, *(each.me for each in replicas_of(old.node_id, nodes))]:
                node.role, node.primary = "replica", new.node_id
            new.role, new.primary, new.slots, old.slots = "primary", "", old.slots, []
        missing = sum(max(1 + wanted.replicas - len(shard), 0) for shard in shards_in(nodes))
        assert missing <= 1 or not is_stable
    raise AssertionError("no end")


@pytest.mark.sample(2)
@pytest.mark.slow
@pytest.mark.parametrize(("machines", "count", "zones"), LAYOUTS)
def test_a_new_cluster_is_optimal_in_every_order(machines, count, zones, all_cases):
    wanted, lowest = DesiredLayout(count, len(machines) // count - 1), optimum(machines, count, zones)
    for order in orders(machines, all_cases):
        nodes = interleave(nodes_on(order, zones))
        shards, free = [[node] for node in nodes[:count]], nodes[count:]
        assert measure(joined(shards, free, distribute(shards, free))) == lowest, order
        settle(give_roles(nodes, count, 0), wanted, is_stable=False)
        assert measure(shards_in(nodes)) == lowest, order


@pytest.mark.sample(2)
@pytest.mark.slow
@pytest.mark.parametrize(("machines", "count", "zones"), LAYOUTS)
def test_a_repair_ends_at_the_optimum_and_moves_no_replica_there(machines, count, zones, all_cases):
    wanted, lowest = DesiredLayout(count, len(machines) // count - 1), optimum(machines, count, zones)
    for order in orders(machines, all_cases):
        nodes = give_roles(nodes_on(order, zones), count, len(order))
        if measure(shards_in(nodes)) == lowest:
            assert not isinstance(spread_step(State(nodes, is_stable=True), nodes, wanted), Attach)
        settle(nodes, wanted)
        compared = 3 if wanted.replicas > 1 else 2  # an only replica does not leave for a zone
        assert measure(shards_in(nodes))[:compared] == lowest[:compared], order


@pytest.mark.slow
@pytest.mark.usefixtures("mainly_simulated")
def test_added_nodes_get_the_best_shards_that_the_others_leave():
    rng = random.Random(1)
    for _ in range(300):
        nodes = nodes_on(rng.choices("abcde", k=12), rng.choice([{}, TWO_ZONES]))
        free = nodes[: rng.randint(1, 5)]
        shards = joined([[]] * 3, nodes[5:], rng.choices(range(3), k=7))
        assert measure(joined(shards, free, distribute(shards, free))) == best(shards, free)


def test_a_repair_ends_with_any_number_of_replicas():
    rng = random.Random(1)
    for _ in range(300):
        nodes = give_roles(nodes_on(rng.choices("abcde", k=rng.randint(6, 13)), TWO_ZONES), 3, 0)
        wanted = DesiredLayout(3, rng.randint(0, 1))
        for number, node in enumerate(nodes[3:]):
            node.me.role = "replica"
            node.me.primary = str(number if number < 3 * wanted.replicas else rng.randrange(3))
        settle(nodes, wanted)


@pytest.mark.parametrize(
    ("machines", "replicas", "is_quorum"),
    [
        ("abcabc", 0, False),  # no replica would come back
        ("abcabc", 2, False),
        ("abcabcabc", 1, True),
        ("abcabcabc", 3, True),
        ("acebde", 1, True),  # one of two members is no majority
        ("acbd", 1, False),  # the only replica shares just the zone
    ],
)
def test_a_shard_keeps_a_replica_that_it_cannot_spare(machines, replicas, is_quorum):
    count = min(3, len(machines) // 2)
    nodes = give_roles(nodes_on(machines, TWO_ZONES), count, len(machines))
    state = State(nodes, is_stable=True, quorums={"0": None} if is_quorum else {})
    assert not isinstance(spread_step(state, nodes, DesiredLayout(count, replicas)), Attach)


def test_primaries_are_spread_even_if_another_has_to_make_room():
    nodes = give_roles(nodes_on("aabbbc", {}), 3, 3)
    assert isinstance(spread_step(State(nodes, is_stable=True), nodes, DesiredLayout(3, 1)), Promote)
    assert settle(nodes, DesiredLayout(3, 1)) == 2
    assert {primary.machine for primary in serving(nodes)} == set("abc")
    assert Counter(node.zone for node in interleave(nodes_on("cdeab", TWO_ZONES))[:4]) == {
        "east": 2,
        "west": 2,
    }


def test_a_repair_waits_for_a_quiet_cluster():
    nodes, wanted = give_roles(nodes_on("abcabc", {}), 3, 3), DesiredLayout(3, 1)
    assert isinstance(spread_step(State(nodes, is_stable=True), nodes, wanted), Attach)
    assert isinstance(spread_step(State(nodes, is_stable=True, syncing=frozenset("5")), nodes, wanted), Wait)
    assert spread_step(State(nodes, is_stable=True, open_s={1: 0.0}), nodes, wanted) is None
    assert spread_step(State(nodes), nodes, wanted) is None
    nodes[0].named_machine = ""
    assert spread_step(State(nodes, is_stable=True), nodes, wanted) is None


def test_a_repair_that_fails_waits_for_another_quiet_time(monkeypatch):
    def refuse(step):
        raise Stop("the replica has diverged")

    agent = Agent(Session(SessionOptions(yes=True)), JoinOptions(Lookup("localhost"), DesiredLayout(3, 1)))

    def after(seconds, roles):
        agent.roles_s -= seconds
        agent.time_roles(roles)
        return agent.state.is_settled, agent.state.is_stable

    assert after(0, "first") == (False, False)
    assert after(SETTLED_S + 1, "first") == (True, False)
    monkeypatch.setattr("gossamer.ops.cluster.agent.next_step", lambda *_: Promote("a replica", "1"))
    monkeypatch.setattr(agent, "read_state", lambda: None)
    monkeypatch.setattr(agent, "act", refuse)
    with pytest.raises(Stop):
        agent.round()
    assert after(SETTLED_S + 1, "first") == (False, False)
    assert after(STABLE_S, "first") == (False, True)
    assert after(0, "second") == (False, False)
    assert after(SETTLED_S + 1, "second") == (True, False)


def test_primaries_are_spread_before_replicas_may_be_exchanged():
    wanted = DesiredLayout(3, 1)
    for machines, step in (("aabbbc", Promote), ("abcabc", type(None))):
        nodes = give_roles(nodes_on(machines, {}), 3, 3)
        assert isinstance(spread_step(State(nodes, is_settled=True), nodes, wanted), step)
