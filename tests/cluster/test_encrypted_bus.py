"""Nodes of three implementations use TLS on the bus, and redirect clients to the same kind of port (TLS or
plain).
"""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import Any

import pytest

from support.network.certificates import make_certificates
from support.servers import ServerAbsent, wait_until
from support.systems.clusters import ClusterOfProcesses

redis = pytest.importorskip("redis", reason="redis-py is absent")
pytestmark = pytest.mark.peers
KINDS = ["gossamer", "redis-server", "valkey-server"]


def asked(port: int, tls: bool, command: str) -> Any:
    with redis.Redis(port=port, ssl=tls, ssl_cert_reqs="none" if tls else None) as client:
        return client.execute_command(command)


def test_a_cluster_of_three_implementations_over_tls(tmp_path: Path) -> None:
    certificates = make_certificates(tmp_path)
    try:
        cluster = ClusterOfProcesses(KINDS, compat="redis:7.0", certificates=certificates)
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
    with cluster:
        plain_ports = sorted(node.port for node in cluster.nodes)
        for index, node in enumerate(cluster.nodes):
            for tls, port, expected in (
                (False, node.port, plain_ports),
                (True, cluster.tls_ports[index], sorted(cluster.tls_ports)),
            ):
                slots = asked(port, tls, "CLUSTER SLOTS")
                told = slots if isinstance(slots, dict) else {row[0]: row for row in slots}
                ports = sorted(
                    row["primary"][1] if isinstance(row, dict) else row[2][1] for row in told.values()
                )
                assert ports == expected, (node.kind, tls)
        with cluster.nodes[1].client() as listener:
            listener.send("SUBSCRIBE", "news")
            listener.read()
            heard: list[object] = []
            for index in (0, 2):
                cluster.call(index, "PUBLISH", "news", str(index))
            wait_until(lambda: heard.append(listener.read().plain()[2]) or len(heard) == 2)  # type: ignore[func-returns-value]
            assert sorted(heard, key=str) == [b"0", b"2"]


def test_the_bus_uses_a_renewed_certificate(tmp_path: Path) -> None:
    (tmp_path / "new").mkdir()
    old, new = make_certificates(tmp_path), make_certificates(tmp_path / "new")
    with ClusterOfProcesses(["gossamer"], shards=2, join=False, certificates=old) as cluster:
        files = {"cert": "server.crt", "key": "server.key", "ca-cert": "ca.crt"}
        words = [word for name, file in files.items() for word in (f"tls-{name}-file", str(new / file))]
        for index in cluster.indices():
            assert cluster.call(index, "CONFIG", "SET", *words) == b"+OK\r\n"
        assert (
            ssl.get_server_certificate(("127.0.0.1", cluster.bus_ports[0]))
            == (new / "server.crt").read_text()
        )
        cluster.meet()
