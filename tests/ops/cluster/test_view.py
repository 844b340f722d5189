"""Which nodes the cluster tools count as absent."""

from dataclasses import replace

import pytest

import gossamer
from gossamer.ops.cluster import view
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.errors import ErrorCause
from support.servers import wait_until
from support.tools.data_path import at
from support.tools.manager import run


def test_a_node_is_not_absent_while_its_bus_link_is_replaced(monkeypatch):
    def without_links_at_first(text, address):
        reads.append(text)
        return parse_nodes(text.replace(" connected", " disconnected") if len(reads) < 3 else text, address)

    reads, parse_nodes = [], view.parse_nodes
    monkeypatch.setattr(view, "parse_nodes", without_links_at_first)
    monkeypatch.setattr(view, "RECONNECT_S", 60)
    with gossamer.Cluster(2, 0, real_time=False, seed=1) as cluster:
        cluster.open_ports()
        status, output, errors = run(["check", at(cluster.nodes[0])])
        assert status == 0 and "All 16384 slots covered" in output, output + errors


@pytest.mark.parametrize(
    "problem", ["an invalid line in CLUSTER NODES", "a firewall", "NAT to another cluster"]
)
def test_fix_replaces_no_primary_that_only_the_tool_cannot_use(problem, monkeypatch, tmp_path):
    def join_unless_primary(session, address, *arguments):
        if address.port != primary.port:
            return join_member(session, address, *arguments)
        if problem == "a firewall":
            raise Unreachable(address, "timed out", cause=ErrorCause.TIMED_OUT)
        if problem == "NAT to another cluster":
            return join_member(session, replace(address, port=unrelated.primaries[0].port), *arguments)
        return view.parse_nodes("stray bytes", address)

    join_member = view.join_member
    monkeypatch.setattr(view, "join_member", join_unless_primary)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with gossamer.Cluster(3, 1, cluster_node_timeout=600_000) as cluster, gossamer.Cluster(3, 0) as unrelated:
        cluster.open_ports()
        unrelated.open_ports()
        primary, other, _ = cluster.primaries
        primary.execute("SET", "{06S}a", "kept")  # in slot 0
        wait_until(lambda: any(each.execute("DBSIZE") for each in cluster.replicas), 30, "the replica's copy")
        status, output, errors = run(["fix", at(other), "--yes"])
        assert status == 1 and "is still connected to" in output + errors, output + errors
        assert primary.is_primary and primary.execute("GET", "{06S}a") == b"kept"
        primary.kill()
        status, output, errors = run(["fix", at(other), "--yes"])
        assert status == 0, output + errors
        (successor,) = [each for each in cluster.nodes if each is not primary and each.execute("DBSIZE")]
        assert successor.is_primary
