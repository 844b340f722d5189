"""Copies of the files of running servers: each is harmless, or refuses to start, or is found by the doctor."""

import json
import os
import re
import shutil
import subprocess
from contextlib import ExitStack

import pytest

import gossamer
from gossamer.ops.cluster.plan import Journal
from gossamer.ops.common.client import Connection
from gossamer.ops.common.discovery import discover
from gossamer.ops.common.targets import parse_address, parse_target
from support.servers import ServerProcess, free_port, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.groups import GroupOfProcesses
from support.systems.sentinels import NAME, SentinelGroup, SentinelProcess
from support.tools.data_path import AT_ONCE, at, data, do, fails, succeeds
from support.tools.live_copies import converges, copying
from support.tools.manager import run_tool

pytestmark = pytest.mark.processes

REDIS = "redis-server-7.4"
WITH_REDIS = pytest.param(REDIS, marks=pytest.mark.peers)


@pytest.fixture
def stack():
    with ExitStack() as entered:
        yield entered


def copy_of(stack, server, arguments):
    copy = stack.enter_context(ServerProcess(server.kind, arguments, start=False))
    ignored = shutil.ignore_patterns("*.log", "temp-*")
    with server.standing_still():
        shutil.copytree(server.directory, copy.directory, ignore=ignored, dirs_exist_ok=True)
    return copy


def copy_of_node(stack, node):
    return copy_of(stack, node, [*node.arguments, "--cluster-port", str(free_port())])


def copy_of_sentinel(stack, sentinel, edit=lambda line: line):
    lines = [
        each for each in sentinel.file.read_text().splitlines() if each.split()[:1] not in (["port"], ["dir"])
    ]
    return stack.enter_context(SentinelProcess(sentinel.kind, list(map(edit, lines))))


def twins(*targets):
    found = json.loads(run_tool(["doctor", *targets, "--json"])[1])["findings"]
    return [set(each["where"].split(", ")) for each in found if each["kind"] == "twin"]


def saved_addresses(node):
    return (node.directory / "nodes.conf").read_text().count("127.0.0.1:")


@pytest.mark.parametrize("kind", ["gossamer", WITH_REDIS])
def test_copies_of_running_cluster_nodes_do_not_start_but_a_moved_node_does(stack, kind):
    cluster = stack.enter_context(ClusterOfProcesses([kind], 1, 1, AT_ONCE))
    primary, replica = cluster.nodes
    do(primary, "SET key 1", "WAIT 1 60000")
    wait_until(lambda: saved_addresses(primary) == saved_addresses(replica) == 2)
    copies = [copy_of_node(stack, node) for node in cluster.nodes]
    for node, copy in zip(cluster.nodes, copies, strict=True):
        copy.kind = "gossamer"
        before = (copy.directory / "nodes.conf").read_bytes()
        with pytest.raises(RuntimeError, match=f"is a copy: the node .* is running at {at(node)}"):
            copy.start()
        assert (copy.directory / "nodes.conf").read_bytes() == before
    assert not any("Address updated" in node.log_tail() for node in cluster.nodes)
    assert (cluster.known(0), do(replica, "DBSIZE")) == (2, 1)

    replica.crash()
    copies[1].start()
    wait_until(lambda: at(copies[1]).encode() in cluster.call(0, "CLUSTER", "NODES"))
    assert twins(at(primary)) == []


def test_a_node_that_has_moved_to_another_host_records_its_new_address(stack):
    cluster = stack.enter_context(ClusterOfProcesses(["gossamer"], 2))
    node = cluster.nodes[1]
    node.terminate()
    file = node.directory / "nodes.conf"
    file.write_text(file.read_text().replace(at(node), f"192.0.2.1:{node.port}"))
    node.start()
    wait_until(lambda: at(node) in file.read_text())


@pytest.mark.peers
def test_doctor_finds_the_twin_of_a_redis_node(stack):
    cluster = stack.enter_context(ClusterOfProcesses([REDIS], 3))
    copy = copy_of_node(stack, cluster.nodes[2])
    copy.start()
    wanted = [{at(cluster.nodes[2]), at(copy)}]
    wait_until(lambda: twins(at(cluster.nodes[0])) == wanted, what="the twin, from the original")
    wait_until(lambda: twins(at(copy)) == wanted, what="the twin, from the copy")


def start_sentinels(stack, kind):
    group = stack.enter_context(SentinelGroup([kind] * 2, ["gossamer"]))
    group.wait_ready()
    wait_until(lambda: "known-sentinel" in group.sentinels[0].file.read_text())
    return group


@pytest.mark.parametrize("kind", ["gossamer", WITH_REDIS])
def test_the_copy_of_a_running_sentinel_does_not_start_but_a_moved_one_does(stack, kind):
    group = start_sentinels(stack, kind)
    first, second = group.sentinels
    other_primary = f"sentinel monitor {NAME} 127.0.0.1 {free_port()} 1"
    edited = copy_of_sentinel(
        stack, first, lambda line: other_primary if "sentinel monitor" in line else line
    )
    moved = copy_of_sentinel(stack, first)
    for copy in (edited, moved):
        copy.kind = "gossamer"
        with pytest.raises(RuntimeError, match=f"is a copy: the Sentinel .* is running at {at(first)}"):
            copy.start()
    assert not second.has_logged("+sentinel-address-switch")

    first.crash()
    moved.start()
    wait_until(
        lambda: [each["port"] for each in second.states("SENTINEL", "SENTINELS", NAME)] == [str(moved.port)]
    )
    assert twins(f"sentinel://{at(second)}/{NAME}") == []


@pytest.mark.peers
def test_doctor_finds_the_twin_of_a_redis_sentinel(stack):
    first, second = start_sentinels(stack, REDIS).sentinels
    copy = copy_of_sentinel(stack, first)
    copy.start()
    wait_until(lambda: second.has_logged("+sentinel-address-switch"))
    wait_until(lambda: twins(f"sentinel://{at(second)}/{NAME}") == [{at(first), at(copy)}])


@pytest.mark.usefixtures("mainly_simulated")
def test_the_journal_of_a_copied_host_resets_no_node_of_the_original(stack, tmp_path):
    original, staging = (stack.enter_context(ClusterOfProcesses(["gossamer"], 1, n, AT_ONCE)) for n in (1, 0))
    node_id = original.node_id(1)
    Journal("del-node", [node_id], str(tmp_path)).write({"id": node_id, "address": at(original.nodes[1])})
    output = succeeds("cluster", "del-node", staging.nodes[0], node_id, "--journal", tmp_path)
    assert "is in another cluster" in output
    assert original.known(1) == 2 and original.nodes[1].info()["role"] == "slave"


@pytest.mark.usefixtures("mainly_simulated")
def test_a_copy_of_a_replica_only_reads_and_has_its_own_history_once_it_is_written(stack):
    options = [*AT_ONCE, "--appendonly", "yes", "--safe-start-guard", "yes", "--safe-start-delay", "0"]
    primary = stack.enter_context(ServerProcess("gossamer", options))
    replica = stack.enter_context(
        ServerProcess("gossamer", [*options, "--replicaof", "127.0.0.1", str(primary.port)])
    )
    replica.wait_for_info(master_link_status="up")
    do(primary, "SET key 1", "WAITAOF 1 1 60000")
    follower, alone = copy_of(stack, replica, replica.arguments), copy_of(stack, replica, options)
    for copy in (follower, alone):
        copy.start()
    follower.wait_for_info(master_link_status="up")
    do(follower, "REPLICAOF NO ONE")
    for copy in (follower, alone):
        wait_until(lambda copy=copy: copy.value("INCR", "key") == 2)
        do(copy, "FLUSHALL")
        assert copy.info()["master_replid"] != primary.info()["master_replid"]
    assert do(primary, "INCR key", "WAIT 1 60000") == 1 and do(replica, "GET key") == b"2"


@pytest.mark.usefixtures("mainly_simulated")
def test_a_copy_of_a_live_copy_s_target_has_a_marker_of_its_own(stack):
    source, target = (stack.enter_context(ServerProcess("gossamer", AT_ONCE)) for _ in range(2))
    do(source, "SET key 1")
    with copying(source.port, target.port) as first:
        do(target, "SAVE")
        copy = copy_of(stack, target, AT_ONCE)
        copy.start()
        with copying(source.port, copy.port, replaces=True) as second:
            second.switch_over()
        do(copy, "FLUSHALL")
        do(source, "CLIENT UNPAUSE", "SET later 1")  # the switch has paused its writes for a minute
        converges([source], [target])
        first.switch_over()
    assert len(data(target)) == 2


@pytest.mark.parametrize("copy_file", [shutil.copy2, "link"])
@pytest.mark.usefixtures("mainly_simulated")
def test_pruning_and_extending_the_copy_of_a_store_leaves_the_store_alone(stack, tmp_path, copy_file):
    server, store, copy = (
        stack.enter_context(ServerProcess("gossamer", AT_ONCE)),
        tmp_path / "a",
        tmp_path / "b",
    )
    for number in range(2):
        do(server, f"SET key{number} 1")
        succeeds("backup", server, store)
    before = {path: path.read_bytes() for path in store.rglob("*") if path.is_file()}
    shutil.copytree(store, copy, copy_function=os.link if copy_file == "link" else copy_file)
    succeeds("backup", server, copy, "--keep", "last=1")
    assert {path: path.read_bytes() for path in store.rglob("*") if path.is_file()} == before
    assert len(list(copy.rglob("manifest.json"))) == 1


def test_the_copy_of_an_open_embedded_store_gets_a_server_of_its_own(tmp_path):
    with gossamer.open(tmp_path / "a") as original:
        original.set("key", 1)
        subprocess.run(
            ["cp", "-a", tmp_path / "a", tmp_path / "b"], check=True
        )  # with the socket and the locks
        original.set("key", 2)
        assert "1" in succeeds("rdb", tmp_path / "b", "-c", "json").partition('"key"')[2]
        with gossamer.open(tmp_path / "b") as copy:
            assert copy.get("key") == b"1"
            copy.flushall()
            assert copy.info("server")["process_id"] != original.info("server")["process_id"]
        assert original.get("key") == b"2"


# -- tools that are pointed at a copy -------------------------------------------------------------------------


@pytest.fixture(scope="module")
def group():
    with GroupOfProcesses(
        arguments=["--repl-diskless-sync-delay", "0", "--quorum-timeout", "600"]
    ) as started:
        do(started.primary(), "SET key 1")
        yield started


def addresses(*seeds, connect=Connection):
    return {str(node.address) for node in discover(parse_target(",".join(seeds)), connect).nodes()}


@pytest.mark.parametrize("case", ["unchanged", "lists itself", "empty"])
def test_the_tools_refuse_a_server_that_only_has_the_addresses_of_a_group(stack, group, tmp_path, case):
    member, everyone = group.followers()[0], {at(each) for each in group.members}
    copy = copy_of(stack, member, member.arguments)
    if case == "lists itself":
        copy.arguments = [*member.arguments, "--group-members", ",".join([*everyone, at(copy)])]
    if case == "empty":
        shutil.rmtree(copy.directory)
        copy.directory.mkdir()
    copy.start()
    if case == "lists itself":
        wait_until(lambda: "leading" in str(copy.info()) and copy.info()["group_address"])
    commands = [("config", "set", copy, "maxclients", "77", "--yes"), ("keys", "delete", copy, "*", "--yes")]
    if case == "unchanged":
        commands += [
            ("failover", copy, "--yes"),
            ("quorum", "force", copy, "--yes"),
            ("backup", copy, tmp_path / "store"),
            ("restore", member, copy, "--replace"),
        ]
        assert twins(at(copy)) == [{at(copy)}]
    for command in commands:
        assert "it is at none of the addresses" in fails(*command)
    assert do(group.primary(), "GET key") == b"1"
    assert all(each.value("CONFIG", "GET", "maxclients")[1] != b"77" for each in group.members)
    assert addresses(at(copy), at(member)) == everyone


@pytest.mark.parametrize("has_found_itself", [True, False])
def test_a_member_is_accepted_under_another_address(group, has_found_itself):
    class Starting(Connection):
        def call(self, *words):
            reply = super().call(*words)
            if words[0] == "INFO" and self.address.port == 1 and not has_found_itself:
                return reply.replace(b"group_address:", b"other:").replace(
                    b"link_status:up", b"link_status:down"
                )
            return reply

    for member in group.members:

        def connect(address, access, member=member):
            connection = Starting(parse_address(at(member)) if address.port == 1 else address, access)
            connection.address = address
            return connection

        assert addresses("127.0.0.1:1", connect=connect) == {at(each) for each in group.members}


@pytest.mark.peers
def test_the_tools_refuse_the_copy_of_a_redis_node_that_has_the_original_s_address(stack):
    cluster = stack.enter_context(ClusterOfProcesses([REDIS], 1))
    [node] = cluster.nodes
    do(node, "SET key 1", "CLUSTER SAVECONFIG")
    copy = copy_of_node(stack, node)
    copy.arguments += ["--cluster-announce-port", str(node.port)]  # as on another host
    copy.start()
    for command in (("keys", "delete", copy, "*", "--yes"), ("cluster", "call", copy, "FLUSHALL")):
        assert f"another server has its node ID, at the cluster's address {at(node)}" in fails(*command)
    assert {at(copy)} in twins(at(copy))
    assert do(node, "GET key") == b"1"
    assert addresses(f"localhost:{node.port}")


@pytest.mark.peers
def test_the_tools_refuse_the_copy_of_a_redis_node_that_is_cut_off_from_the_cluster(stack):
    cluster = stack.enter_context(ClusterOfProcesses([REDIS], 2))
    node = cluster.nodes[1]
    do(node, "CLUSTER SAVECONFIG")
    copy = copy_of_node(stack, node)
    file = copy.directory / "nodes.conf"
    text = re.sub(r"@\d+", f"@{free_port()}", file.read_text())  # no node answers on that bus port
    file.write_text(text.replace(" master ", " master,fail "))
    copy.start()
    assert f"at the cluster's address {at(node)}" in fails("config", "set", copy, "maxclients", "77", "--yes")
