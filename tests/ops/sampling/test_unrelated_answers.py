"""The monitor does not take an unrelated server at a member's address for that member."""

import pytest

from gossamer.ops.common.discovery import DiscoveredNode, Shard, System, parse_nodes, shards_of
from gossamer.ops.common.targets import Address, parse_target
from gossamer.ops.sampling.followed import Answer, FollowedSystem
from gossamer.ops.sampling.samples import MISADDRESSED, Sample
from gossamer.ops.screens.readings import Readings
from support.tools.made_samples import START

A, B = Address("a", 1), Address("b", 1)
ALONE = {"run_id": "a", "role": "master", "master_replid": "a" * 40, "uptime_in_seconds": "99"}
PRIMARY = ALONE | {"slave0": "ip=b,port=1,state=online,offset=0,lag=1"}
REPLICA = ALONE | {"role": "slave", "master_host": "b", "master_port": "1", "master_link_status": "up"}
REPLICA |= {"master_last_io_seconds_ago": "1"}
MEMBER = ALONE | {"group_state": "leading", "quorum_member0": "id=b,address=b:1,state=absent"}
OTHER = ALONE | {"run_id": "other", "master_replid": "f" * 40}
NODES = "aa a:1@2 myself,master - 0 0 1 connected 0-99\nbb b:1@2 master - 0 5 2 connected 100-16383\n"


def watched(system, rounds):
    """Whether B is misaddressed after the last round. If so, that must be the only alert."""
    followed, readings = FollowedSystem(parse_target("a:1")), Readings()
    followed.accept_discovered(system)
    for second, (first, other) in enumerate(rounds):
        answers = {A: first, B: other}
        first.at = other.at = START + second
        followed.learn(answers, second)
        nodes = followed.node_samples(answers)
        alerts = readings.add_sample(Sample(START + second, [followed.system_sample()], nodes)).alerts
    if not any(each.state == MISADDRESSED for each in nodes):
        return False
    assert [(each.kind, each.where) for each in alerts] == [("announced", "b:1")]
    assert not any(step.command for step in alerts[0].steps)
    return True


def replicated(*rounds):
    top, below = (B, A) if rounds[0][0] is REPLICA else (A, B)
    system = System("replication", [Shard(DiscoveredNode(top), [DiscoveredNode(below, "replica")])])
    return watched(system, [[Answer(dict(fields)) for fields in each] for each in rounds])


@pytest.mark.parametrize("viewer", [PRIMARY, REPLICA, MEMBER])
def test_an_unrelated_server_gets_no_step(viewer):
    assert replicated(*[(viewer, OTHER)] * 4)


def test_it_stays_unrelated_until_it_joins():
    assert replicated((PRIMARY, OTHER), (ALONE, OTHER))
    assert not replicated((PRIMARY, OTHER), (PRIMARY, OTHER | {"master_replid": "a" * 40}))


def test_a_restarted_or_promoted_server_is_not_unrelated():
    assert not replicated((ALONE, OTHER))
    assert not replicated((PRIMARY, OTHER | {"master_replid2": "a" * 40}))
    assert not replicated((MEMBER, OTHER | {"quorum_state": "follower"}))
    for viewer in (PRIMARY, REPLICA):
        assert not replicated((viewer, OTHER | {"uptime_in_seconds": "1"}))


@pytest.mark.parametrize("theirs", ["", "ff b:1@2 myself,master - 0 0 1 connected 0-16383\n"])
@pytest.mark.parametrize("link", ["connected", "disconnected"])
def test_in_a_cluster_the_bus_must_still_hear_the_node(theirs, link):
    ours, other = (
        NODES.replace("2 connected", f"2 {link}"),
        OTHER | {"cluster_enabled": "1" if theirs else "0"},
    )
    rounds = [(Answer(ALONE | {"cluster_state": "ok"}, ours), Answer(dict(other), theirs)) for _ in range(4)]
    assert watched(System("cluster", shards_of(parse_nodes(NODES, A))), rounds) == (link == "connected")
