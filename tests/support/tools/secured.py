"""Runs a test that was written for open servers on servers with a password, and optionally with TLS only.

The test's own clients and its runs of the tools get the login. The operator of `plans.py` does not, so a printed
command works only if it has all its connection options.
"""

import contextlib
import ssl
from collections import deque
from unittest import mock

import redis.connection

from gossamer.cli.main import main
from support.servers import ServerProcess
from support.systems.sentinels import NAME, SentinelProcess
from support.wire import WireClient

PASSWORD = "catalogue-password"
TLS_FILES = {"tls-cert-file": "server.crt", "tls-key-file": "server.key", "tls-ca-cert-file": "ca.crt"}


def tls_directives(server, certificates):
    files = {name: str(certificates / file) for name, file in TLS_FILES.items()}
    return {
        "port": "0",
        "tls-port": str(server.port),
        "tls-replication": "yes",
        "tls-cluster": "yes",
        **files,
    }


def secured_servers(certificates):
    server_line, sentinel_line = ServerProcess.command_line, SentinelProcess.command_line

    def command_line(server):
        directives = {"requirepass": PASSWORD, "masterauth": PASSWORD}
        if certificates:
            directives |= tls_directives(server, certificates)
        return [
            *server_line(server),
            *(word for name in directives for word in (f"--{name}", directives[name])),
        ]

    def sentinel_command_line(sentinel):
        text = sentinel.file.read_text()
        if PASSWORD not in text:
            directives = {"requirepass": PASSWORD}
            if f"sentinel monitor {NAME} " in text:
                directives[f"sentinel auth-pass {NAME}"] = PASSWORD
            if certificates:
                directives |= tls_directives(sentinel, certificates)
            sentinel.file.write_text(
                text + "".join(f"{name} {value}\n" for name, value in directives.items())
            )
        return sentinel_line(sentinel)

    yield mock.patch.object(ServerProcess, "command_line", command_line)
    yield mock.patch.object(SentinelProcess, "command_line", sentinel_command_line)


class WithoutLoginReply(deque):
    """The replies of a connection. An error in place of AUTH's reply, as at maxclients, stays."""

    is_first = True

    def __iadd__(self, replies):
        for reply in replies:
            if not (self.is_first and reply.raw == b"+OK\r\n"):
                self.append(reply)
            self.is_first = False
        return self


class TlsSocket(ssl.SSLSocket):
    """Fails as a plain socket does when the server has closed the connection."""

    def sendall(self, data):
        try:
            super().sendall(data)
        except ssl.SSLEOFError as error:
            raise BrokenPipeError from error


def secured_clients(certificates):
    """The test's raw clients, and those of redis-py."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.sslsocket_class = TlsSocket
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # later versions send tickets, which look like a reply
    if certificates:
        context.load_cert_chain(certificates / "client.crt", certificates / "client.key")
    start, connect = WireClient.start, redis.connection.Connection._connect

    def wrapped(connection):
        return context.wrap_socket(connection) if certificates else connection

    def start_logged_in(client, connection, timeout_s):
        start(client, wrapped(connection), timeout_s)
        client._ready = WithoutLoginReply()
        client.send("AUTH", PASSWORD)

    def connect_with_password(connection):
        connection.password = connection.password or PASSWORD
        return wrapped(connect(connection))

    yield mock.patch.object(WireClient, "start", start_logged_in)
    yield mock.patch.object(redis.connection.Connection, "_connect", connect_with_password)


def tool_options(directory, certificates):
    (directory / "password").write_text(PASSWORD)
    options = ["--password-file", directory / "password"]
    if certificates:
        options += ["--cacert", certificates / "ca.crt", "--cert", certificates / "client.crt"]
        options += ["--key", certificates / "client.key"]
    return list(map(str, options))


@contextlib.contextmanager
def secured(directory, certificates=None):
    """With the directory of `make_certificates`, the servers accept only TLS, and require a client certificate."""
    options = tool_options(directory, certificates)
    with contextlib.ExitStack() as stack:
        for patch in (*secured_servers(certificates), *secured_clients(certificates)):
            stack.enter_context(patch)
        stack.enter_context(mock.patch("support.tools.manager.main", lambda words: main([*words, *options])))
        yield
