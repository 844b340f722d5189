"""The files of a reshard that the previous release left half done: both nodes.conf and the journal."""

import re
from pathlib import Path

import pytest

from gossamer.cluster.nodes_file import read_file
from gossamer.ops.cluster.plan import Journal
from support.servers import wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.tools.manager import run

DATA = Path(__file__).parents[2] / "data" / "released" / "cluster"


@pytest.mark.processes
def test_an_interrupted_reshard_resumes_after_an_upgrade(tmp_path):
    texts = [(DATA / f"nodes-{index}.conf").read_text() for index in (0, 1)]
    ids, places = zip(
        *[re.search(r"(\w{40}) (\S+?),\S* myself", text).groups() for text in texts], strict=True
    )
    with ClusterOfProcesses(["gossamer"], 2, join=False) as cluster:
        seed = f"127.0.0.1:{cluster.nodes[0].port}"
        for node, text in zip(cluster.nodes, texts, strict=True):
            for place, other, bus in zip(places, cluster.nodes, cluster.bus_ports, strict=True):
                text = text.replace(place, f"127.0.0.1:{other.port}@{bus}")
            node.crash()
            (node.directory / "nodes.conf").write_text(text)
        for node in cluster.nodes:
            node.start()
        wait_until(cluster.agrees, 60, "the cluster")
        assert cluster.call(0, "GET", tag_of(0)).startswith(b"-ASK")
        old = Journal("reshard", [places[0].partition("@")[0], *ids, "2"], str(DATA))
        Journal("reshard", [seed, *ids, "2"], str(tmp_path)).path.write_bytes(old.path.read_bytes())
        words = ["--from", ids[0], "--to", ids[1], "--slots", "2", "--journal", str(tmp_path)]
        status, output, _ = run(["reshard", seed, *words])
        assert status == 0 and "2 of 2 slots are left" in output, output
        assert [cluster.call(1, "GET", tag_of(slot))[:3] for slot in range(3)] == [b"$-1", b"$-1", b"-MO"]


def test_an_unconfirmed_claim_is_still_verified():
    state = read_file((DATA / "nodes-unheard.conf").read_bytes(), 1)
    assert state.is_verifying_claim() and state.myself.owns(7)
