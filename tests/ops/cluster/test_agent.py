"""`gossamer cluster join` on real servers; the pods that come and go are in tests/campaigns/pods.py."""

from __future__ import annotations

import io
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

import gossamer
from gossamer.ops.cluster.dns_lookup import Lookup
from sim.tools.model import Model
from sim.tools.peers import PeerWorld
from sim.tools.scenarios.members import cluster_of, shard_with
from sim.tools.systems import keys_in
from support.network import namespaces
from support.programs import require
from support.servers import free_port, wait_until
from support.systems.clusters import ClusterOfProcesses

pytestmark = pytest.mark.processes

TESTS = Path(__file__).resolve().parents[2]
SERVICE = "_redis._tcp.redis.test"


class Records:
    """A DNS server that returns ports too, as that of Kubernetes does for a named port."""

    def __init__(self, directory: Path) -> None:
        self.file = directory / "dnsmasq.conf"
        self.port = free_port()
        self.process: subprocess.Popen[bytes] | None = None

    def set(self, ports: Sequence[int]) -> None:
        self.stop()
        lines = [f"port={self.port}", "listen-address=127.0.0.1", "bind-interfaces", "no-resolv", "no-hosts"]
        for index, port in enumerate(ports):
            lines += [
                f"srv-host={SERVICE},redis-{index}.redis.test,{port}",
                f"host-record=redis-{index}.redis.test,127.0.0.1",
            ]
        self.file.write_text("\n".join([*lines, "user=root", "pid-file", ""]))
        self.process = subprocess.Popen(["dnsmasq", "--keep-in-foreground", f"--conf-file={self.file}"])
        wait_until(self.listens, 60, "dnsmasq")

    def listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def stop(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()


@pytest.fixture
def records(tmp_path: Path) -> Iterator[Records]:
    if shutil.which("dnsmasq") is None:
        pytest.skip("dnsmasq is not installed")
    pytest.importorskip("dns", reason="dnspython is not installed")
    service = Records(tmp_path)
    yield service
    service.stop()


def words_for(records: Records, *more: str) -> list[str]:
    return ["join", "--dns", SERVICE, "--resolver", f"127.0.0.1:{records.port}", *more]


def start_agent(records: Records, *more: str) -> subprocess.Popen[bytes]:
    words = [sys.executable, "-m", "gossamer", "cluster", *words_for(records, *more)]
    return subprocess.Popen(words, stdout=subprocess.DEVNULL)


def test_pods_come_back_with_other_addresses_and_are_one_cluster_again() -> None:
    if namespaces.unshare_command() is None or shutil.which("dnsmasq") is None:
        pytest.skip("network namespaces are not allowed here, or dnsmasq is absent")
    require("redis-server")
    paths = f"{Path(gossamer.__file__).resolve().parents[1]}:{TESTS}"
    done = subprocess.run(
        [sys.executable, "-m", "campaigns.pods", "--runs", "1", "--short", "--stale", "1", "--kind", "redis-server"],
        capture_output=True, text=True, timeout=200,
        env={"PYTHONPATH": paths, "PATH": os.environ["PATH"]},
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.peers
def test_the_agent_stays_small(records: Records) -> None:
    """It runs beside servers whose memory is paid for. Mapped libraries are shared, and vary with the page cache."""
    with ClusterOfProcesses(["redis-server"], join=False) as nodes:
        records.set([node.port for node in nodes.nodes])
        agent = start_agent(records, "--shards", "3")
        try:
            wait_until(lambda: b"cluster_state:ok" in nodes.call(0, "CLUSTER", "INFO"), 60, "the cluster")
            status = Path(f"/proc/{agent.pid}/status").read_text()
            assert int(status.partition("RssAnon:")[2].split()[0]) < 32_000  # kB
        finally:
            agent.terminate()
            assert agent.wait(60) == 0, "the first process of a container has to hear of its end"


def test_another_resolver_keeps_the_search_domains(records: Records, monkeypatch: pytest.MonkeyPatch) -> None:
    from dns.resolver import Resolver

    read = Resolver.read_resolv_conf
    text = "nameserver 127.0.0.1\nsearch redis.test\n"
    monkeypatch.setattr(Resolver, "read_resolv_conf", lambda self, _: read(self, io.StringIO(text)))
    records.set([7000])
    lookup = Lookup("redis-0:7000", f"127.0.0.1:{records.port}")
    assert [str(address) for address in lookup.addresses()] == ["127.0.0.1:7000"]


@pytest.mark.peers
@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["redis-server", "redis-server-8.8", "valkey-server", "valkey-server-9"])
def test_a_replica_from_another_live_shard_is_no_candidate_before_its_full_sync(kind: str) -> None:
    with PeerWorld(kind) as world:
        cluster = cluster_of(world, "a0 a1 a2, b0", repl_diskless_sync_delay=0)
        target, model = world.servers["b0"], Model(cluster, keys_in([0, 16000]))
        target.value("CONFIG", "SET", "repl-diskless-sync-delay", 600)
        world.succeed(f"cluster join --dns {target} --shards 2 --replicas 1 --once")
        _, moved = shard_with(cluster, 8192)
        # A replica that was never linked requests no votes.
        assert moved.info()["master_link_down_since_seconds"] == "-1"
        target.value("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        assert not cluster.wait_until_ok().problem() and not model.differences()
