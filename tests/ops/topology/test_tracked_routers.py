"""What a router writes to after its system has changed while it was idle."""

from contextlib import ExitStack, suppress

import pytest

from gossamer.ops.common.targets import parse_target
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.router import SystemRouter
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.groups import GroupOfProcesses
from support.systems.sentinels import NAME, SentinelGroup
from support.tools.data_path import at, data, do

pytestmark = [pytest.mark.peers, pytest.mark.usefixtures("mainly_simulated")]
REDIS = "redis-server-8.8"
WAIT_S = 60


@pytest.fixture
def start():
    with ExitStack() as stack:
        yield stack.enter_context


def write(router):
    router.refresh()
    router.call(0, b"ours", "SET", "ours", 1)


def serve_alone(node):
    do(node, "CLUSTER ADDSLOTSRANGE 0 16383")
    wait_until(lambda: b"cluster_state:ok" in do(node, "CLUSTER INFO"), WAIT_S)


@pytest.mark.parametrize("is_reused", [False, True])
def test_the_other_sentinels_replace_one_that_no_longer_monitors_the_primary(start, is_reused):
    group, bystander = start(SentinelGroup([REDIS] * 2, [REDIS])), start(ServerProcess(REDIS))
    group.wait_ready()
    named = group.sentinels[0]
    router = start(SystemRouter(parse_target(f"sentinel://{at(named)}/{NAME}")))
    do(named, f"SENTINEL REMOVE {NAME}")
    if is_reused:
        do(named, f"SENTINEL MONITOR {NAME} 127.0.0.1 {bystander.port} 2")
    write(router)
    assert (len(data(*group.servers)), data(bystander)) == (1, {})


def test_a_new_connection_to_the_address_of_a_former_group_member_is_not_used(start):
    group = start(GroupOfProcesses())
    named = group.wait_until_whole()
    router = start(SystemRouter(parse_target(at(named))))
    group.hand_over(successor := group.followers()[0])
    named.crash()
    bystander = start(ServerProcess(REDIS, port=named.port))
    router.call(0, b"ours", "SET", "ours", 1)
    assert (do(successor, "GET ours"), data(bystander)) == (b"1", {})
    successor.crash()  # no primary is left
    bystander = start(ServerProcess(REDIS, port=successor.port))
    router.wait_limit_s = 0
    with pytest.raises(DataError):
        write(router)
    assert data(bystander) == {}


def test_an_open_connection_is_not_used_after_its_node_has_founded_another_cluster(start):
    cluster = start(ClusterOfProcesses([REDIS], 1, 2))
    named, successor, _ = cluster.nodes
    router = start(SystemRouter(parse_target(at(named))))
    router.call(0, b"ours", "GET", "ours")
    do(successor, "CLUSTER FAILOVER TAKEOVER")
    for node in cluster.nodes[::2]:
        node.wait_for_info(master_port=successor.port)
    for node in cluster.nodes[1:]:
        do(node, f"CLUSTER FORGET {cluster.node_id(0)}")
    do(named, "CLUSTER RESET SOFT")
    serve_alone(named)
    start(SystemRouter(router.target))  # another thread of the tool sees the change
    router.call(0, b"ours", "SET", "ours", 1)
    assert (do(successor, "GET ours"), data(named)) == (b"1", {})


@pytest.mark.parametrize("keys", [[], [b"theirs"]], ids=["empty", "in use"])
def test_a_cluster_that_was_created_again_is_used_only_if_it_is_empty(start, keys):
    [node] = start(ClusterOfProcesses([REDIS], 1, 0)).nodes
    router = start(SystemRouter(parse_target(at(node))))
    router.wait_limit_s = 0
    do(node, "CLUSTER RESET HARD")
    serve_alone(node)
    for key in keys:
        do(node, ["SET", key, 1])
    with suppress(DataError):
        write(router)
    assert do(node, "KEYS *") == (keys or [b"ours"])
