"""The overhead of Cluster mode, each figure beside its target: `make campaign NAME=cluster-costs`.

    PYTHONPATH=tests python -m bench.cluster_costs                  all, some minutes of a quiet machine
    PYTHONPATH=tests python -m bench.cluster_costs --only slot      one of them

Owns: the measurements. Large clusters are simulated instead (sim/cluster/scale.py).
"""

from __future__ import annotations

import argparse
import gc
import resource
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from bench.bounds import conclude
from bench.loading import strings
from bench.machine import BenchmarkServer, cpu_ns, two_cores
from bench.speed import KEYSPACE, Test, take_run
from campaigns.arguments import some_of
from campaigns.not_run import leave_out
from campaigns.prerequisites import absent_servers
from gossamer.base import build
from gossamer.base.clock import ManualClock
from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.cluster import gossip
from gossamer.cluster.nodes import Link
from gossamer.cluster.wire import PING, PONG, decode, encode
from gossamer.server.assembly import assemble_engine
from sim.cluster.scale import ScaleSimulator, join
from support.servers import program_of, wait_until
from support.systems.clusters import ClusterOfProcesses

NODE_ID: Final = "a" * 40
ONE_NODE: Final = (
    f"{NODE_ID} 127.0.0.1:0@0 myself,master - 0 0 1 connected 0-16383\nvars currentEpoch 1 lastVoteEpoch 0\n"
)


class Line:
    """One figure."""

    def __init__(self, what: str, asked: str, measured: str, holds: bool) -> None:
        self.what, self.asked, self.measured, self.holds = what, asked, measured, holds

    def __str__(self) -> str:
        return f"{' ' if self.holds else '!'} {self.what:<66}{self.asked:>16}  {self.measured}"


# -- CLUSTER SLOTS, SHARDS, NODES ---------------------------------------------------------------------------


def peak_bytes(pid: int) -> int:
    """The most memory that the process has had since its peak was last set back."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) * 1024
    raise RuntimeError(f"no VmHWM of pid {pid}")


def topology_replies() -> Iterator[Line]:
    """Two nodes that own every other slot: as many ranges as there can be."""
    with ClusterOfProcesses(["gossamer"] * 3, shards=3, join=False) as cluster:
        for index in range(2):
            cluster.call(index, "CLUSTER", "ADDSLOTS", *range(index, SLOT_COUNT, 2))
            cluster.call(index, "CLUSTER", "SET-CONFIG-EPOCH", index + 1)
            cluster.call(
                index + 1, "CLUSTER", "MEET", "127.0.0.1", cluster.nodes[0].port, cluster.bus_ports[0]
            )
        wait_until(cluster.agrees, 30, "the cluster")
        pid = cluster.nodes[0].pid
        for word in ("SLOTS", "SHARDS", "NODES"):
            Path(f"/proc/{pid}/clear_refs").write_text("5")
            before = peak_bytes(pid)
            times = []
            for _ in range(5):
                begun_ns = cpu_ns(pid)
                cluster.call(0, "CLUSTER", word)
                times.append((cpu_ns(pid) - begun_ns) / 1e6)
            ms, megabytes = statistics.median(times), (peak_bytes(pid) - before) / 2**20
            yield Line(
                f"CLUSTER {word} of 16,384 ranges", "100 ms, 32 MB",
                f"{ms:.0f} ms, {megabytes:.0f} MB", ms <= 100 and megabytes <= 32,
            )  # fmt: skip


def told(cluster: ClusterOfProcesses) -> set[str]:
    """The nodes' views of slots and shards; one element where they agree.

    Shards and their nodes have no order, and offsets are as old as the last heartbeat.
    """
    found = set()
    for node in cluster.nodes:
        with node.client() as client:
            shards = client.call("CLUSTER", "SHARDS").plain()
            slots = client.call("CLUSTER", "SLOTS").raw
        for shard in shards:
            for member in shard[3]:
                del member[member.index(b"replication-offset") + 1]
        found.add(repr((slots, sorted(repr((shard[1], sorted(map(repr, shard[3])))) for shard in shards))))
    return found


def agreement() -> Iterator[Line]:
    with ClusterOfProcesses(["gossamer"], shards=3, replicas=2) as cluster:
        wait_until(lambda: len(told(cluster)) == 1, 30, "the first agreement")
        times = []
        for slot in range(10):
            cluster.call(1, "CLUSTER", "SETSLOT", slot, "NODE", cluster.node_id(1))
            cluster.call(0, "CLUSTER", "SETSLOT", slot, "NODE", cluster.node_id(1))
            started_s = time.monotonic()
            wait_until(lambda: len(told(cluster)) == 1, 30, "agreement")
            times.append(time.monotonic() - started_s)
        yield Line(
            "all nodes tell the same after a slot has moved", "2 s", f"{max(times):.2f} s", max(times) <= 2
        )


# -- one slot of a large database ---------------------------------------------------------------------------


def one_slot(keys: int = 10_000_000) -> Iterator[Line]:
    """A hundred keys in one slot, millions in the others."""
    engine = assemble_engine(ManualClock())
    engine.keyspace.keep_by_slot()
    slot = int(key_slot(b"{a}"))
    database = engine.keyspace.databases[0]
    client = engine.new_client()
    engine.begin_iteration()
    for number in range(keys):
        key = b"key:%d" % number
        if key_slot(key) != slot:
            engine.execute(client, [b"SET", key, b"value"])
            client.reply.out.truncate(0)
    for number in range(100):
        engine.execute(client, [b"SET", b"{a}%d" % number, b"value"])
    calls: list[tuple[str, Callable[[], Any]]] = [
        ("COUNTKEYSINSLOT", lambda: database.count_in_slot(slot)),
        ("GETKEYSINSLOT", lambda: database.keys_in_slot(slot, 100)),
        ("the deletion of a slot", lambda: engine.keyspace.delete_slots([slot])),
    ]
    for name, call in calls:
        begun_ns = time.perf_counter_ns()
        call()
        ms = (time.perf_counter_ns() - begun_ns) / 1e6
        yield Line(f"{name}: 100 keys of {database.size():,}", "1 ms", f"{ms:.3f} ms", ms <= 1)


# -- the path of a command ----------------------------------------------------------------------------------


def commands(rounds: int = 7) -> Iterator[Line]:
    """GET and SET of a node that owns all slots against a server without a cluster, in turn, in processor time."""
    real: dict[str, float] = {}
    with tempfile.TemporaryDirectory() as folder:
        for kind in ("redis-server", "gossamer"):
            if absent_servers(kind):
                leave_out(f"{kind} is not installed")
                continue
            file = Path(folder) / f"{kind}.conf"
            file.write_text(ONE_NODE)
            options = ["--cluster-enabled", "yes", "--cluster-config-file", str(file)]
            servers = [
                BenchmarkServer(kind, program_of(kind)),
                BenchmarkServer(kind, program_of(kind), options),
            ]
            try:
                for name, more in compare(servers, rounds):
                    if kind != "gossamer":
                        real[name] = more
                        continue
                    beside = f", redis-server {real[name]:+.1f} %" if name in real else ""
                    holds = more <= max(3, real.get(name, 0))
                    yield Line(
                        f"{name}, cluster on against off", "3 % or as Redis", f"{more:+.1f} %{beside}", holds
                    )
            finally:
                for server in servers:
                    server.stop()


def compare(servers: list[BenchmarkServer], rounds: int) -> Iterator[tuple[str, float]]:
    """Each test, and by how many percent it costs the second server more than the first."""
    server_core, client_core = two_cores()
    for server in servers:
        server.start()
        server.pin(server_core)
    with servers[1].client() as client:
        wait_until(lambda: b"cluster_state:ok" in client.call("CLUSTER", "INFO").raw, 10, "the node")
    for pipeline, requests in ((1, 50_000), (16, 400_000)):
        for test in (Test("GET", prepare=lambda _: strings(KEYSPACE)), Test("SET")):
            ratios = []
            for _ in range(rounds):
                off, on = [
                    take_run(server, test, pipeline, requests, client_core).cpu_us for server in servers
                ]
                ratios.append(on / off)
            yield f"{test.name} -P {pipeline}", (statistics.median(ratios) - 1) * 100


# -- memory -------------------------------------------------------------------------------------------------


def memory(keys: int = 1_000_000) -> Iterator[Line]:
    """used_memory of two servers with the same keys, one of them in a cluster."""
    used: dict[tuple[bool, int], int] = {}
    with tempfile.TemporaryDirectory() as folder:
        for in_cluster in (False, True):
            file = Path(folder) / "nodes.conf"
            file.write_text(ONE_NODE)
            options = ["--cluster-enabled", "yes", "--cluster-config-file", str(file)] if in_cluster else []
            server = BenchmarkServer(
                "gossamer", program_of("gossamer"), ["--enable-debug-command", "yes", *options]
            )
            server.start()
            try:
                used[in_cluster, 0] = server.resident_bytes()
                with server.client(timeout_s=120) as client:
                    client.call("DEBUG", "POPULATE", keys)
                used[in_cluster, keys] = server.resident_bytes()
            finally:
                server.stop()
    fixed = (used[True, 0] - used[False, 0]) / 2**20
    each = (used[True, keys] - used[True, 0] - used[False, keys] + used[False, 0]) / keys
    yield Line(
        "resident memory of an empty node against a server without a cluster", "", f"{fixed:.1f} MB", True
    )
    yield Line(f"memory for each of {keys:,} keys, cluster on against off", "", f"{each:.2f} bytes", True)


def links(count: int = 2000) -> Iterator[Line]:
    """The link memory that INFO reports, against how much the process grew when they were made."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    with (
        ClusterOfProcesses(["gossamer"], shards=1, join=False) as cluster,
        cluster.nodes[0].client() as client,
    ):
        server, port = cluster.nodes[0], cluster.bus_ports[0]

        def told_bytes() -> int:
            return int(client.info("memory")["mem_cluster_links"])

        def resident() -> int:
            return int(Path(f"/proc/{server.pid}/statm").read_text().split()[1]) * resource.getpagesize()

        sockets = [
            socket.create_connection(("127.0.0.1", port)) for _ in range(count // 4)
        ]  # the first of everything
        wait_until(lambda: told_bytes() > 0, 10, "links")
        time.sleep(1)
        before = told_bytes(), resident()
        sockets += [socket.create_connection(("127.0.0.1", port)) for _ in range(count)]
        time.sleep(2)
        told, grown = told_bytes() - before[0], resident() - before[1]
        for sock in sockets:
            sock.close()
    off = abs(told / grown - 1)
    yield Line(
        "mem_cluster_links against the memory that links take", "within 10 %",
        f"{told / count:.0f} of {grown / count:.0f} bytes a link", off <= 0.1,
    )  # fmt: skip


# -- idle clusters ------------------------------------------------------------------------------------------


def sent_by(cluster: ClusterOfProcesses) -> int:
    """PINGs of all nodes so far."""
    return sum(
        int(cluster.cluster_info(index)["cluster_stats_messages_ping_sent"]) for index in cluster.indices()
    )


def idle(seconds: int = 10) -> Iterator[Line]:
    """Twenty nodes as processes; a hundred by the simulator's packets, at what one costs among the twenty."""
    with ClusterOfProcesses(["gossamer"], shards=10, replicas=1) as cluster:
        time.sleep(5)
        pids = [node.pid for node in cluster.nodes]
        begun_ns, packets = sum(map(cpu_ns, pids)), sent_by(cluster)
        time.sleep(seconds)
        spent_ns = sum(map(cpu_ns, pids)) - begun_ns
        packets = sent_by(cluster) - packets
    share = spent_ns / seconds / 1e9 / len(pids) * 100
    yield Line("an idle node of 20", "1 % of a core", f"{share:.2f} %", share <= 1)
    simulator = ScaleSimulator(50, 1, 2000)
    simulator.connect_all()
    simulator.start()
    simulator.run_until(simulator.now + 3000)
    before = simulator.sent
    simulator.run_until(simulator.now + 5000)
    pings = (simulator.sent - before) / 2 / 5 / 100
    estimate = share * pings / (packets / seconds / len(pids))
    yield Line(
        "an idle node of 100, by its packets",
        "3 % of a core",
        f"{estimate:.2f} %, {pings:.0f} PINGs/s",
        estimate <= 3,
    )


def ping_rates(seconds: int = 20) -> Iterator[Line]:
    rates = {}
    for kind in ("redis-server", "valkey-server", "gossamer"):
        if absent_servers(kind):
            leave_out(f"{kind} is not installed")
            continue
        with ClusterOfProcesses([kind], shards=3, replicas=1) as cluster:
            time.sleep(3)
            before = sent_by(cluster)
            time.sleep(seconds)
            rates[kind] = (sent_by(cluster) - before) / seconds / 6
    ours = rates.pop("gossamer")
    for kind, rate in rates.items():
        off = ours / rate - 1
        yield Line(
            f"PINGs of a node of 6, against {kind}",
            "within 20 %",
            f"{ours:.2f}/s, {rate:.2f}/s",
            abs(off) <= 0.2,
        )


# -- one packet ---------------------------------------------------------------------------------------------


def packet(rounds: int = 3000) -> Iterator[Line]:
    """A heartbeat among a thousand nodes, from its bytes to what the machine knows afterwards."""
    simulator = ScaleSimulator(500, 1, 15_000)
    receiver, sender = simulator.members[:2]
    for member in (receiver, sender):
        simulator.all_know_each_other(member, simulator.bitmaps())
        for node in member.state.order:
            node.link = Link(node, False, simulator.now)
    link = join(Link(None, False, simulator.now), sender, receiver, simulator.now)
    link.node = receiver.state.nodes[sender.node_id]
    for kind, what in ((PONG, "read"), (PING, "read and answered")):
        message = sender.machine.core.new_message(kind)
        data = []
        for _ in range(rounds):
            message.gossip = gossip.choose_entries(sender.machine.core)
            data.append(encode(message))
        begun_ns = time.process_time_ns()
        for one in data:
            receiver.machine.on_message(link, decode(one), simulator.now)
        us = (time.process_time_ns() - begun_ns) / 1000 / rounds
        yield Line(
            f"a packet with {len(message.gossip) // 104} entries is {what}",
            "100 us",
            f"{us:.1f} us",
            us <= 100,
        )


# -- without a cluster --------------------------------------------------------------------------------------


def loaded_modules() -> Iterator[Line]:
    code = (
        "import sys, gossamer.server.main; print(sum(m.startswith('gossamer.cluster.') for m in sys.modules))"
    )
    found = int(subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout)
    yield Line("modules of cluster/ in a server without a cluster", "0", str(found), found == 0)


FIGURES: Final[dict[str, Callable[[], Iterator[Line]]]] = {
    "replies": topology_replies,
    "agreement": agreement,
    "slot": one_slot,
    "commands": commands,
    "memory": memory,
    "links": links,
    "idle": idle,
    "pings": ping_rates,
    "packet": packet,
    "modules": loaded_modules,
}


def main() -> None:
    arguments = argparse.ArgumentParser(description="Measure what Cluster costs.")
    arguments.add_argument(
        "--only",
        type=some_of(FIGURES),
        default=list(FIGURES),
        help="names, with commas: " + ", ".join(FIGURES),
    )
    options = arguments.parse_args()
    gc.disable()
    print(f"Gossamer {build.mode()}\n  {'':<66}{'asked':>16}  measured")
    missed, failed = [], []
    for name in options.only:
        for line in FIGURES[name]():
            print(line, flush=True)
            if not line.holds:  # the number of modules does not depend on the machine
                (failed if name == "modules" else missed).append(line.what)
    conclude(missed, failed)


if __name__ == "__main__":
    main()
