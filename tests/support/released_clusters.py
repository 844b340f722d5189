"""The part of `released_files.py` that writes the files of clusters, and the journals of interrupted jobs.

It runs on the tools' simulator, as its tests do. So the addresses in the files, and in the hash that names a journal,
stay valid without edits.
"""

import contextlib
import shutil
from types import SimpleNamespace
from unittest import mock

from gossamer.ops.common import runtime
from sim.tools.as_processes import simulated_processes
from support.servers import ServerProcess, wait_until
from support.systems.cluster_load import tag_of
from support.systems.clusters import ClusterOfProcesses
from support.tools.data_path import add_empty_primary, do, fails

KEYS = [f"{{{tag_of(slot)}}}{name}" for slot in range(3) for name in "ab"]  # each is its own value
INTERRUPTIONS = {  # an ACL rule that stops each job halfway
    "create": "-cluster|meet",
    "add-node": "-cluster|replicate",
    "del-node": "-cluster|forget",
    "forget": "-cluster|forget",
    "move": "-cluster|failover",
    "reshard": "resetkeys " + " ".join(f"~{key}" for key in KEYS[:3]),
}


def arguments_for(name):
    return ["--repl-diskless-sync-delay", "0", "--appendonly", "yes" if name == "reshard" else "no"]


def store(cluster, directory):
    for number, node in enumerate(cluster.nodes):
        if node.info()["aof_enabled"] == "0":
            do(node, "SAVE")
        shutil.copytree(node.directory, directory / f"node-{number}")


@contextlib.contextmanager
def stored_cluster(directory):
    """Starts the nodes that `store` saved."""
    stored = sorted(directory.glob("node-*"))
    with ClusterOfProcesses(
        ["gossamer"], len(stored), 0, arguments_for(directory.name), join=False
    ) as cluster:
        for node, source in zip(cluster.nodes, stored, strict=True):
            node.crash()
            shutil.copytree(source, node.directory, dirs_exist_ok=True)
        for node in cluster.nodes:
            node.start()
        yield cluster


def fill(primary):
    do(primary, *[["SET", key, key] for key in KEYS], ["WAIT", primary.info()["connected_slaves"], 0])


def job(verb, cluster, journal):
    first, second = cluster.nodes[:2]
    words = {
        "create": cluster.nodes,
        "add-node": [second, first, "--replica"],
        "del-node": [first, cluster.node_id(1)],
        "forget": [first, cluster.node_id(1)],
        "rolling": [first, "--restart-command", "restart {port}"],
        "move": [first, "--to", second],
        "reshard": [
            first,
            "--from",
            cluster.node_id(0),
            "--to",
            cluster.node_id(1),
            "--slots",
            3,
            "--pipeline",
            1,
        ],
    }
    return ["cluster", verb, *words[verb], "--yes", "--journal", journal]


def write_interrupted_job(directory, verb):
    shards, replicas = {"create": (3, 0), "del-node": (1, 1), "forget": (1, 1)}.get(verb, (2, 0))
    is_joined = verb in ("del-node", "forget", "reshard")
    with (
        simulated_processes(),
        ClusterOfProcesses(["gossamer"], shards, replicas, arguments_for(verb), is_joined) as cluster,
    ):
        if verb in ("add-node", "move"):
            do(cluster.nodes[0], "CLUSTER ADDSLOTSRANGE 0 16383")
            wait_until(lambda: cluster.cluster_info(0)["cluster_state"] == "ok")
        if verb != "create":
            fill(cluster.nodes[0])
        for node in cluster.nodes:
            do(node, f"ACL SETUSER default {INTERRUPTIONS[verb]}")
        fails(*job(verb, cluster, directory / "journal"))
        store(cluster, directory)


def write_interrupted_restart(directory):
    """The replica was restarted and took over. The command failed for the former primary."""
    with simulated_processes(), ClusterOfProcesses(["gossamer"], 1, 1, arguments_for("rolling")) as cluster:
        fill(cluster.nodes[0])
        failing, run_shell = f"restart {cluster.nodes[0].port}", runtime.run_shell
        with mock.patch.object(runtime, "run_shell", lambda line: 1 if line == failing else run_shell(line)):
            fails(*job("rolling", cluster, directory / "journal"))
        store(cluster, directory)


def write_unsynced_replica(directory):
    """The second node has become a replica of the first, and waits for its snapshot."""
    with simulated_processes(), ClusterOfProcesses(["gossamer"], 1) as cluster:
        fill(primary := cluster.nodes[0])
        do(primary, "CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 600")
        add_empty_primary(cluster)
        do(cluster.nodes[1], f"CLUSTER REPLICATE {cluster.node_id(0)}")
        wait_until(
            lambda: all("unsynced" in (node.directory / "nodes.conf").read_text() for node in cluster.nodes)
        )
        store(cluster, directory)


def write_discarded_writes(directory):
    """The second node took over without the last writes of the first, whose snapshot still has them."""
    with (
        simulated_processes(),
        ClusterOfProcesses(["gossamer"], 1, 1, arguments_for(directory.name)) as cluster,
    ):
        former, successor = cluster.nodes
        fill(former)
        do(former, "ACL SETUSER default -psync -sync", "CLIENT KILL TYPE replica")
        do(former, ["SET", "discarded", "x" * 1000])
        do(
            successor,
            "CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 600",
            "CLUSTER FAILOVER TAKEOVER",
        )
        former.wait_for_info(role="slave")
        do(successor, "SET later 1")
        store(cluster, directory)


def write_interrupted_failover(directory):
    """The first of three servers crashed. The second was promoted, but the third was not told to follow it."""
    with simulated_processes() as world:
        primary, successor, other = (ServerProcess("gossamer", arguments_for("failover")) for _ in range(3))
        for replica in successor, other:
            do(replica, f"REPLICAOF 127.0.0.1 {primary.port}")
            replica.wait_for_info(master_link_status="up")
        fill(primary)
        do(other, "ACL SETUSER default -replicaof")
        primary.crash()
        fails(
            "failover",
            f"127.0.0.1:{successor.port},127.0.0.1:{other.port}",
            "--force",
            "--to",
            successor,
            "--yes",
        )
        shutil.copytree(world.directory / "state", directory / "state")
        do(successor, "SET later 1")
        store(SimpleNamespace(nodes=[successor, other]), directory)


def write_clusters(directory):
    write_unsynced_replica(directory / "unsynced")
    write_discarded_writes(directory / "discarded")
    write_interrupted_restart(directory / "rolling")
    for verb in INTERRUPTIONS:
        write_interrupted_job(directory / verb, verb)
