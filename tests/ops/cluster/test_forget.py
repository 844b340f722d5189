"""`gossamer cluster forget --dead` chooses the nodes itself, so it asks first."""

import gossamer
from support.tools.data_path import at
from support.tools.manager import run


def test_dead_nodes_are_forgotten_only_with_consent(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr("gossamer.ops.cluster.members.QUIET_S", 0)
    with gossamer.Cluster(1, 1, real_time=False, seed=1) as cluster:
        cluster.open_ports()
        primary, dead = cluster.nodes
        dead.kill()
        cluster.wait_for(lambda: b",fail " in primary.execute("CLUSTER", "NODES"))
        for answer, wanted in (("", 1), ("no\n", 1), ("yes\n", 0)):
            status, output, errors = run(["forget", at(primary), "--dead"], answer)
            assert status == wanted and "Forget these nodes?" in output, output + errors
            assert (dead.node_id.encode() in primary.execute("CLUSTER", "NODES")) == bool(wanted)
