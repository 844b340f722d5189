"""`gossamer pod test` warns of pods that share a node, and waits for a scaling to end."""

from types import SimpleNamespace

import pytest

from gossamer.ops.cluster.host_loss import Place
from gossamer.ops.common.client import Refused
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address
from gossamer.ops.kubernetes.self_test import CheckedServer, placement_warnings, write_and_read
from gossamer.resp.errors import WRITE_PROTECTED
from gossamer.resp.reply_reader import ErrorReply
from support.servers import wait_until
from support.systems.pods import ALL_SERVERS, SENTINELS, SERVERS


def start_test(pods, service, wait_s=120):
    (pods.directory / "test.log").unlink(missing_ok=True)
    return pods.spawn(f"test --service {service} --wait {wait_s}s", "test")


def warnings_on(pods, service, machines):
    for number, machine in enumerate(machines):
        pods.call(
            SERVERS[number], "CONFIG", "SET", "cluster-announce-human-nodename", f"p{number}_on_{machine}"
        )
    assert start_test(pods, service).wait(180) == 0
    return [line for line in pods.log("test").splitlines() if line.startswith("WARNING:")]


@pytest.mark.parametrize(
    ("shards", "state", "count"),
    [
        (["a"], "", 0),
        (["aab"], "", 0),
        (["aa", "cb", "bb"], "", 2),
        (["abc", "bca", "cab"], "serving", 0),
        (["abc", "abc", "cab"], "serving", 1),  # two of the three primaries
        (["aa", "aa", "aa"], "", 3),
        (["abb", "bcc", "caa"], "serving", 3),
        ([["", "", ""]], "serving", 0),
    ],
)
def test_each_shard_is_judged_by_itself(shards, state, count):
    servers = [
        CheckedServer(
            Place(f"p{shard}{n}", machine, True),
            str(shard),
            n == 0,
            QuorumStatus(Info({"quorum_state": state})),
        )
        for shard, machines in enumerate(shards)
        for n, machine in enumerate(machines)
    ]
    assert len(list(placement_warnings(servers))) == count


def test_only_a_standby_site_may_refuse_the_write():
    def refusing(error):
        def call(name, *_):
            if name != "GET":
                raise Refused(Address("127.0.0.1", 1), ErrorReply(error))

        return SimpleNamespace(call=call)

    assert write_and_read(refusing(b"STANDBY You can't write against a standby site.")) is False
    assert write_and_read(refusing(WRITE_PROTECTED)) is False
    with pytest.raises(Refused):
        write_and_read(refusing(b"READONLY You can't write against a read only replica."))


@pytest.mark.long
def test_a_cluster_on_one_node_passes_with_a_warning(pods):
    pods.start_shard()
    pods.wait_ready()
    (warning,) = warnings_on(pods, SERVERS[0], "aaa")
    assert "All 3 servers of the shard of p0 are on the node a: p0, p1, p2." in warning
    assert not warnings_on(pods, SERVERS[0], "aab")


@pytest.mark.sample(1)
@pytest.mark.long
@pytest.mark.parametrize("topology", ["group", "sentinel"])
def test_a_quorum_passes_only_with_exactly_its_members(pods, topology):
    def configure(servers):
        pods.configure(["durability quorum"] if sentinels else [], servers=servers, sentinels=len(sentinels))

    pods.topology, sentinels = topology, SENTINELS if topology == "sentinel" else []
    pods.nodes = dict(zip(SENTINELS, "abc", strict=True))
    configure(5)
    pods.start(*ALL_SERVERS, *sentinels)
    pods.wait_ready()
    assert start_test(pods, pods.primary()).wait(180) == 0

    configure(3)  # Helm has changed the ConfigMap, and the last pods still run
    assert start_test(pods, pods.primary(), 1).wait(60) == 1
    assert "the quorum" in pods.log("test")
    for ip in reversed(ALL_SERVERS[3:]):
        pods.stop(ip)
    wait_until(lambda: any(pods.info(ip)["role"] == "master" for ip in SERVERS), 60, "a primary")
    service = pods.primary() if sentinels else next(ip for ip in SERVERS if ip != pods.primary())
    assert not warnings_on(pods, service, "abc")
    assert "quorum_member3" not in pods.info(pods.primary())
    (warning,) = warnings_on(pods, service, "abb")
    assert "2 of the 3 servers are on the node b" in warning
    if sentinels:
        pods.nodes[SENTINELS[2]] = "a"
        pods.replace(SENTINELS[2])
        pods.wait_ready()
        (warning,) = warnings_on(pods, pods.primary(), "abc")
        assert "No failover" in warning and "2 of the 3 Sentinels are on the node a" in warning
