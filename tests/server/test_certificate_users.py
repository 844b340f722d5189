"""Users named by client certificates, certificates that are renewed, and the other directives of listeners."""

import json
import os
import socket
import ssl

import pytest
import trustme

from support.servers import free_port, start_gossamer, wait_until

pytestmark = pytest.mark.processes

AUTHORITY = trustme.CA()


def issue_server_certificate(directory, name):
    AUTHORITY.issue_cert(name).private_key_and_cert_chain_pem.write_to_path(directory / "server.pem")


def start(directory, *options):
    AUTHORITY.cert_pem.write_to_path(directory / "ca.pem")
    issue_server_certificate(directory, "first.example")
    port, pem = free_port(), str(directory / "server.pem")
    files = ["--tls-cert-file", pem, "--tls-key-file", pem, "--tls-ca-cert-file", str(directory / "ca.pem")]
    return start_gossamer("redis:7.2", "--tls-port", str(port), *files, *options), port


def visit(port, common_name="nobody"):
    """The reply to ACL WHOAMI, and the name in the server's certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    AUTHORITY.configure_trust(context)
    AUTHORITY.issue_cert("client.example", common_name=common_name).configure_cert(context)
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30)) as connection:
        connection.sendall(b"ACL WHOAMI\r\n")
        return connection.recv(100), connection.getpeercert()["subjectAltName"][0][1]


@pytest.mark.parametrize("field", ["CN", "off"])
def test_a_certificate_logs_in_as_the_enabled_user_that_it_names(tmp_path, field):
    users = "--requirepass x --user app on >y +@all --user gone off +@all".split()
    server, port = start(tmp_path, "--tls-auth-clients-user", field, *users)
    with server:
        assert visit(port, "app")[0].startswith(b"$3\r\napp" if field == "CN" else b"-NOAUTH")
        assert visit(port, "gone")[0].startswith(b"-NOAUTH")
        assert visit(port)[0].startswith(b"-NOAUTH")


def test_a_renewed_certificate_is_loaded_and_a_broken_one_is_not(tmp_path):
    server, port = start(tmp_path, "--tls-auto-reload-interval", "1", "--log-format", "json")
    with server:
        (tmp_path / "server.pem").write_text("half written")
        wait_until(lambda: "were not reloaded" in server.log_tail(), 60)
        assert visit(port)[1] == "first.example"
        issue_server_certificate(tmp_path, "second.example")
        wait_until(lambda: visit(port)[1] == "second.example", 60, pause_s=0.2)
        lines = [json.loads(line) for line in server.log.read_text().splitlines()]
        assert ("primary", "TLS certificates reloaded") in [(line["role"], line["message"]) for line in lines]


def test_the_unix_socket_belongs_to_its_group_or_the_server_does_not_start():
    import grp

    group = grp.getgrall()[-1] if os.geteuid() == 0 else grp.getgrgid(os.getegid())
    with start_gossamer("valkey:8.0", "--unixsocket", "s", "--unixsocketgroup", group.gr_name) as server:
        assert (server.directory / "s").stat().st_gid == group.gr_gid
    with pytest.raises(RuntimeError, match="unixsocketgroup: no such group"):
        start_gossamer("valkey:8.0", "--unixsocket", "s", "--unixsocketgroup", "no-such-group")
