"""Every tool connects in the same way: TLS names and Sentinel logins."""

import shutil
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from gossamer.cli.main import main
from gossamer.ops.common.channel import Channel
from gossamer.ops.common.client import Connection, Unreachable
from gossamer.ops.common.stalls import needs_operator
from gossamer.ops.common.system_nodes import open_system
from gossamer.ops.common.targets import Access, Address, Tls, parse_target
from gossamer.ops.common.tls import has_public_ca, tls_context
from support.network.certificates import make_certificates, openssl
from support.servers import wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.sentinels import SentinelGroup
from support.tools.manager import run_tool
from support.tools.tool_runs import succeed


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    """A cluster whose certificate is valid for localhost and *.nodes.test, but for no IP address; and its CA."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is absent")
    directory = make_certificates(tmp_path_factory.mktemp("certificates"))
    openssl(directory, *"req -x509 -key ca.key -out ca.crt -subj /CN=ca -addext keyUsage=keyCertSign".split())
    (directory / "names").write_text(
        "subjectAltName=DNS:localhost,DNS:*.nodes.test\nauthorityKeyIdentifier=keyid\n"
    )
    openssl(
        directory, *"x509 -req -in server.csr -CA ca.crt -CAkey ca.key -extfile names -out server.crt".split()
    )
    with ClusterOfProcesses(
        ["gossamer"], 2, arguments=["--repl-diskless-sync-delay", "0"], certificates=directory
    ) as cluster:
        yield cluster, str(directory / "ca.crt")


@pytest.mark.processes
def test_discovered_nodes_are_verified_by_the_name_of_the_seed_or_their_own(tls, monkeypatch):
    cluster, ca = tls
    monkeypatch.setenv("SSL_CERT_FILE", ca)
    url = f"rediss://localhost:{cluster.tls_ports[0]}"
    assert "All 16384 slots covered" in succeed(f"cluster check {url}")
    succeed(f"rdb {url}")
    cluster.call(1, "CONFIG", "SET", "cluster-announce-hostname", "b.nodes.test")
    wait_until(lambda: b"b.nodes.test" in cluster.call(0, "CLUSTER", "NODES"), 60, "gossip")
    target = parse_target(url)
    with open_system(target) as opened:
        assert [server.connection.socket.server_hostname for server in opened.servers] == [
            "localhost",
            "b.nodes.test",
        ]


@pytest.mark.processes
def test_the_name_is_checked_unless_the_ca_is_private(tls, monkeypatch):
    cluster, ca = tls
    by_address = ["keys", "count", f"127.0.0.1:{cluster.tls_ports[0]}", "*", "--cacert", ca]
    assert run_tool(by_address)[0] == 0
    assert "not valid for 127.0.0.1" in run_tool([*by_address, "--verify-hostname"])[2]
    monkeypatch.setenv("SSL_CERT_FILE", ca)
    has_public_ca.cache_clear()
    assert "not valid for 127.0.0.1" in run_tool(by_address)[2]
    assert run_tool([*by_address, "--sni", "localhost"])[0] == 0
    assert not tls_context(Tls(ca)).verify_flags & ssl.VERIFY_X509_STRICT


@pytest.mark.processes
def test_a_certificate_for_another_name_needs_an_operator(tls):
    cluster, ca = tls
    target = parse_target(f"rediss://127.0.0.1:{cluster.tls_ports[0]}?ssl_ca_certs={ca}&sni=other.test")
    with pytest.raises(Unreachable, match="not valid for") as caught:
        Connection(target.seeds[0], target.access)
    assert needs_operator(caught.value)


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="other systems may discard the alert on a reset")
def test_a_rejected_client_certificate_is_recognized_if_sending_fails_first(tls):
    directory = Path(tls[1]).parent
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.crt", directory / "server.key")
    context.verify_mode = ssl.CERT_REQUIRED
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        handshake = pool.submit(lambda: context.wrap_socket(listener.accept()[0], server_side=True))
        channel = Channel(Address(*listener.getsockname()), Access(tls=Tls(verifies=False)), 60)
        assert isinstance(handshake.exception(), ssl.SSLError)
        with pytest.raises(Unreachable, match="certificate required") as caught:
            channel.send_bytes(b"*1\r\n$4\r\nPING\r\n" * 10_000)
    assert needs_operator(caught.value)


@pytest.mark.processes
def test_a_tls_server_may_stall_for_longer_than_a_connection_may_take(tls, monkeypatch):
    """As Redis and Valkey do again and again while they replicate themselves."""
    monkeypatch.setattr("gossamer.ops.common.channel.TIMEOUT_S", 0.5)
    directory = Path(tls[1]).parent
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.crt", directory / "server.key")

    def serve():
        time.sleep(0.7)
        with context.wrap_socket(listener.accept()[0], server_side=True) as client:
            client.recv(100)
            time.sleep(0.7)
            client.sendall(b":1\r\n")

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        pool.submit(serve)
        with Connection(Address(*listener.getsockname()), Access(tls=Tls(verifies=False))) as connection:
            assert connection.call("DBSIZE") == 1


@pytest.mark.parametrize("answer", [None, b"", b"-ERR unknown command\r\n"])
def test_a_server_without_tls_gets_an_error_that_names_tls(answer):
    def serve():
        with listener.accept()[0] as client:
            while client.recv(1 << 16) and answer != b"":
                client.sendall(answer or b"")

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        pool.submit(serve)
        with pytest.raises(Unreachable, match="during the TLS handshake; the server may not use TLS"):
            Connection(Address(*listener.getsockname()), Access(tls=Tls(verifies=False)), 0.5)


@pytest.mark.processes
def test_sentinels_may_have_no_password_or_their_own(tmp_path, capfd):
    pytest.importorskip("zstandard", reason="zstandard is not installed")
    with SentinelGroup(["gossamer"], ["gossamer"], quorum=1) as group, group.servers[0].client() as server:
        sentinel = group.sentinels[0]
        server.call("SET", "k", "the value")
        server.call("CONFIG", "SET", "requirepass", "data")
        sentinel.call("SENTINEL", "SET", "mymaster", "auth-pass", "data")

        def use_all_tools(url):
            succeed(f"backup {url} {tmp_path}")
            server.call("DEL", "k")
            succeed(f"restore {tmp_path} {url}")
            assert "string" in succeed(f"rdb {url}")
            assert "1 key matches" in succeed(f"keys count {url} k")
            assert "does not answer" not in succeed(f"stat {url} 2 1")
            assert (main(["cli", "-u", url, "GET", "k"]), capfd.readouterr().out) == (0, "the value\n")

        url = f"sentinel://:data@127.0.0.1:{sentinel.port}/mymaster"
        use_all_tools(url)
        rule = succeed("acl backup --sentinel").split()
        assert sentinel.call(*rule).raw == b"+OK\r\n"
        sentinel.call("ACL", "SETUSER", "default", ">other")
        assert "WRONGPASS" in run_tool(["rdb", url])[2]
        use_all_tools(f"{url}?sentinel_username={rule[2]}&sentinel_password={rule[4][1:]}")
