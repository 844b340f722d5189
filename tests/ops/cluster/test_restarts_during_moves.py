"""A clean restart during a move is no loss, a crash is reported, and its advice restores only the moved slots."""

import re
import shlex
import shutil
from contextlib import contextmanager

import pytest

from gossamer.ops.cluster.slot_mover import Mover
from gossamer.ops.common.session import Stop
from sim.tools.systems import keys_in
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import do, succeeds, tool

pytestmark = pytest.mark.processes

KINDS = [
    "gossamer",
    *(pytest.param(each, marks=pytest.mark.peers) for each in ("redis-server-8.8", "valkey-server-9")),
]
MOVED, HALF_MOVED, WAITING, STAYING, OWN = (keys_in([slot], 30) for slot in (0, 1, 2, 100, 9000))
EXPECTED = {*MOVED[5:], *HALF_MOVED, *WAITING[5:], *STAYING[5:], *OWN}


@pytest.fixture(autouse=True)
def journals(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)


class InterruptedMove:
    """Slot 0 has moved, slot 1 is open, and clients have written and deleted keys on both nodes."""

    def __init__(self, cluster, monkeypatch):
        def stop_in_second_slot(mover, slots, *arguments):
            move_batch(mover, slots[:1], *arguments)
            do(target, f"CLUSTER SETSLOT 1 IMPORTING {cluster.node_id(0)}")
            do(source, f"CLUSTER SETSLOT 1 MIGRATING {cluster.node_id(1)}")
            do(source, ["MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *HALF_MOVED[:15]])
            raise Stop("interrupted")

        self.cluster, move_batch = cluster, Mover.move_batch
        self.source, self.target = source, target = cluster.nodes[:2]
        for node, keys in ((source, MOVED + HALF_MOVED + WAITING + STAYING), (target, OWN)):
            do(node, *(["SET", key, 1] for key in keys), ["CONFIG", "SET", "save", "3600 1"])
            wait_until(lambda node=node: not node.call("SAVE").is_error, 60)
        with monkeypatch.context() as patch:
            patch.setattr(Mover, "move_batch", stop_in_second_slot)
            assert "interrupted" in self.reshard()[1]
        confirm = "CLUSTER SAVECONFIG", ["WAIT", len(cluster.nodes) // 2 - 1, 60_000]
        do(source, ["DEL", *STAYING[:5]], ["DEL", *WAITING[:5]], ["SET", STAYING[-1], 2], *confirm)
        do(target, ["DEL", *MOVED[:5]], ["SET", MOVED[-1], 2], *confirm)

    def keys(self):
        primaries = [node for node in self.cluster.nodes if node.info("replication")["role"] == "master"]
        return {key.decode() for node in primaries for key in node.value("KEYS", "*")}

    def reshard(self):
        ends = "--from", self.cluster.node_id(0), "--to", self.cluster.node_id(1)
        return tool("cluster", "reshard", self.target, *ends, "--slots", 3, "--yes", "--no-atomic")

    def fix(self, *options):
        return tool("cluster", "fix", self.target, "--yes", *options)

    def fix_elsewhere(self):
        return self.fix("--journal", "elsewhere")

    def restart(self, node, end):
        end()
        node.start()
        wait_until(self.cluster.agrees, 60)
        nodes = self.cluster.nodes
        wait_until(
            lambda: sum(each.value("INFO").count(b"state=online") for each in nodes) == len(nodes) - 2, 60
        )
        wait_until(
            lambda: all(b"disconnected" not in each.value("CLUSTER", "NODES") for each in self.cluster.nodes),
            60,
        )


@contextmanager
def interrupted_move(kind, replicas, monkeypatch):
    with ClusterOfProcesses([kind], 2, replicas, ["--repl-diskless-sync-delay", "0"]) as cluster:
        yield InterruptedMove(cluster, monkeypatch)


@pytest.mark.sample(3)
@pytest.mark.parametrize("repair", ["reshard", "fix", "fix_elsewhere"])
@pytest.mark.parametrize("end", ["target", "source"])
@pytest.mark.parametrize("replicas", [1, 0])
@pytest.mark.parametrize("kind", KINDS)
def test_a_clean_restart_is_no_loss(kind, replicas, end, repair, monkeypatch):
    with interrupted_move(kind, replicas, monkeypatch) as move:
        node = getattr(move, end)
        move.restart(node, node.terminate)
        status, output = getattr(move, repair)()
        assert move.keys() == EXPECTED, output
        assert status == 0 and "hidden" not in output, output
        has_handed_over = kind == "gossamer" and replicas and end == "target"
        is_unproven = not replicas or repair == "fix_elsewhere"
        assert ("has restarted" in output) == (is_unproven and not has_handed_over), output


@pytest.mark.sample(2)
@pytest.mark.parametrize("end", ["target", "source"])
@pytest.mark.parametrize(
    ("kind", "replicas"),
    [
        ("gossamer", 0),
        *(pytest.param(*each.values, n, marks=each.marks) for each in KINDS[1:] for n in (0, 1)),
    ],
)
def test_a_crash_is_reported_and_its_advice_revives_no_key_of_other_slots(kind, replicas, end, monkeypatch):
    with interrupted_move(kind, replicas, monkeypatch) as move:
        node = getattr(move, end)
        move.restart(node, node.crash)
        status, output = move.reshard()
        assert status == 1 and move.keys() != EXPECTED and "has restarted" in output, output
        shutil.copy(move.source.directory / "dump.rdb", "source.rdb")
        assert move.reshard()[0] == 0
        before = move.keys()
        for line in re.findall("^ +gossamer (.*)", output, re.MULTILINE):
            succeeds(*shlex.split(line))
        assert move.keys() == before.union(MOVED, HALF_MOVED) - (set(MOVED[:5]) if end == "source" else set())
