"""`config set`: the certificate that each server presents to a new connection, before and after a change."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace

from gossamer.ops.common import runtime
from gossamer.ops.common.channel import Channel
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.session import Session
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.common.targets import Access, Address, Tls
from gossamer.system.certificates import expiry_and_serial


def tls_address(server: InspectedServer) -> Address | None:
    """None if the server has no TLS port."""
    if server.connection.access.tls is not None:
        return server.address
    port = server.settings("tls-port").number("tls-port")
    return replace(server.address, port=port) if port else None


def handshake(address: Address, access: Access) -> bytes:
    """The server's certificate. Sends no request, and so no password. Raises Unreachable."""
    import ssl

    if address.path:
        raise Unreachable(address, "name the server by its host, not by its socket")
    with closing(Channel(address, access)) as channel:
        certificate = channel.socket.getpeercert(True) if isinstance(channel.socket, ssl.SSLSocket) else None
    if not certificate:
        raise Unreachable(address, "it presents no certificate")
    return certificate


def served_certificate(server: InspectedServer) -> bytes | None:
    """Whoever has signed it; None without a TLS port. Raises Unreachable."""
    address, access = tls_address(server), server.connection.access
    tls = replace(access.tls or Tls(), verifies=False)
    return None if address is None else handshake(address, replace(access, tls=tls))


class ServedCertificates:
    def __init__(self, session: Session, servers: Sequence[InspectedServer]) -> None:
        self.session = session
        self.servers = servers
        self.before: dict[str, bytes | None] = {}
        self.warnings: list[str] = []
        self.errors: list[str] = []
        for server in servers:
            try:
                self.before[str(server)] = served_certificate(server)
            except Unreachable:
                continue  # `check` says that it cannot tell whether the certificate is new

    def check(self, expects_new: bool) -> None:
        """Report what is served now, and add to `warnings` and `errors`."""
        described: dict[str, object] = {}
        for server in self.servers:
            try:
                certificate = served_certificate(server)
                if certificate is None:
                    self.session.print_line(f">>> {server} has no TLS port, so it serves no certificate.")
                else:
                    described[str(server)] = self.describe(server, certificate, expects_new)
                    self.check_trust(server)
            except (Unreachable, ValueError, IndexError) as error:
                self.warnings.append(f"The certificate of {server} could not be checked: {error}.")
        self.session.document["certificates"] = described

    def describe(self, server: InspectedServer, certificate: bytes, expects_new: bool) -> dict[str, object]:
        expires_s, serial = expiry_and_serial(certificate)
        until = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(expires_s))
        is_new = certificate != self.before[str(server)] if str(server) in self.before else None
        which = {True: "a new", False: "the same", None: "this"}[is_new]
        self.session.print_line(
            f">>> {server} serves {which} certificate: serial {serial.decode()}, valid until {until}"
        )
        if expires_s < runtime.unix_time():
            self.errors.append(f"{server} serves an expired certificate")
        elif expects_new and is_new is False:
            self.warnings.append(
                f"{server} still serves its former certificate. To renew it, first replace the files on its host."
            )
        return {"serial": serial.decode(), "expires": expires_s, "is_new": is_new}

    def check_trust(self, server: InspectedServer) -> None:
        access = server.connection.access
        try:
            if access.tls is not None and access.tls.verifies:
                handshake(server.address, access)
        except Unreachable as error:
            self.warnings.append(f"New connections with this command's TLS options fail: {error}.")
