"""`gossamer cluster` with `durability quorum`, where it needs processes or Valkey."""

from contextlib import ExitStack

import pytest

from support.servers import PACKAGE_ROOT, free_port
from support.systems.quorum import QUORUM, await_group
from support.tools.data_path import at, fails, succeeds, tool
from support.tools.paced_writer import PacedWriter
from support.tools.tool_runs import Cluster, Server

pytestmark = pytest.mark.processes

SETTINGS = ["--repl-diskless-sync-delay", "0", "--cluster-node-timeout", "15000"]


class Nodes(ExitStack):
    def start(self, options=QUORUM, kind="gossamer"):
        bus = ["--cluster-enabled", "yes", "--cluster-port", str(free_port())]
        return self.enter_context(Server(kind, [*SETTINGS, *bus, *options]))

    def shard(self):
        """A cluster of one shard."""
        members = self.enter_context(Cluster(["gossamer"], 1, 2, [*SETTINGS, *QUORUM])).nodes
        await_group(members[0])
        return members


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("PYTHONPATH", str(PACKAGE_ROOT))
    with Nodes() as started:
        yield started


def serving(servers):
    return next(server for server in servers if server.info().get("quorum_state") == "serving")


def test_up_keeps_the_durability_and_the_data_across_down(nodes):
    port = free_port(9)
    up = ["cluster", "up", "--dir", "local", "--port", port]
    assert "--replicas 2" in fails(*up, "--replicas", 1, "--durability", "quorum")
    nodes.callback(tool, "cluster", "down", "--dir", "local")
    succeeds(*up, "--replicas", 2, "--durability", "quorum")
    succeeds("cli", "-c", "-p", port, "SET", "a", "kept")
    succeeds("cluster", "down", "--dir", "local")
    assert "has durability quorum" in fails(*up, "--durability", "async")
    succeeds(*up)
    assert "kept" in succeeds("cli", "-c", "-p", port, "GET", "a")
    assert tool("quorum", "status", f"127.0.0.1:{port}")[1].count(": serving") == 3


@pytest.mark.peers
def test_move_keeps_the_quorum_and_leads_out_to_valkey(nodes):
    old, new = nodes.shard(), [nodes.start() for _ in range(3)]
    valkey = nodes.start([], "valkey-server")
    assert "three new nodes" in fails("cluster", "move", old[0], "--to", *new[:2], "--yes")
    with PacedWriter([*old, *new, valkey]) as writer:
        succeeds("cluster", "move", old[0], "--to", *new, "--yes")
        assert "3 of 3 members online" in succeeds("quorum", "status", new[0])
        writer.await_more()
        advice = f"gossamer config set {at(serving(new))} durability async"
        assert advice in fails("cluster", "move", new[0], "--to", valkey, "--yes")
        succeeds(*advice.split()[1:], "--yes")
        succeeds("cluster", "move", new[0], "--to", valkey, "--yes")
        writer.await_more()
    assert not writer.lost_on(valkey)
