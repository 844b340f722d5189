"""When a server's TLS certificates expire: the fields of a sample that say so.

Gossamer and Valkey report their certificates in INFO. Of any server, the certificate is known that it presents in the
handshake. An open connection never sees a renewed one, so the handshake is repeated from time to time.
"""

from __future__ import annotations

import calendar
import math
import time
from concurrent.futures import Future
from contextlib import closing
from dataclasses import replace
from typing import Final

from gossamer.ops.common.channel import Channel, Unreachable
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.sampling.samples import NodeSample
from gossamer.system.certificates import elements

BEGINS: Final = "certificate_begins"  # our own fields, in seconds since the epoch
EXPIRES: Final = "certificate_expires"
HANDSHAKE_EVERY_S: Final = 60.0
# By the name in INFO: what it is, and its directive.
CERTIFICATES: Final = {
    "server": ("server's certificate", "tls-cert-file"),
    "client": ("server's certificate for outgoing connections", "tls-client-cert-file"),
    "ca": ("CA certificate", "tls-ca-cert-file"),
}


def validity_fields(der: bytes) -> dict[str, str]:
    """The period of a certificate (RFC 5280, section 4.1.2.5); no fields if it cannot be read."""
    try:
        signed = [content for tag, content in elements(elements(elements(der)[0][1])[0][1]) if tag != 0xA0]
        texts = [content.decode() for _, content in elements(signed[3])]
        full = [text if len(text) > 13 else ("19" if text >= "50" else "20") + text for text in texts]
        begins, expires = (calendar.timegm(time.strptime(text, "%Y%m%d%H%M%SZ")) for text in full)
    except ValueError, IndexError:
        return {}
    return {BEGINS: str(begins), EXPIRES: str(expires)}


def presented(channel: Channel) -> dict[str, str]:
    if channel.access.tls is None:
        return {}
    import ssl

    der = channel.socket.getpeercert(True) if isinstance(channel.socket, ssl.SSLSocket) else None
    return validity_fields(der) if der else {}


def handshake(address: Address, access: Access) -> dict[str, str]:
    """Sends no request, and so no password: an expired certificate is accepted. Raises Unreachable."""
    assert access.tls is not None
    with closing(Channel(address, replace(access, tls=replace(access.tls, verifies=False)))) as channel:
        return presented(channel)


class CertificateWatch:
    """The certificate that one server presents. `fields` are for its sample."""

    def __init__(self) -> None:
        self.fields: dict[str, str] = {}
        self.channel: Channel | None = None
        self.due = math.inf
        self.attempt: Future[dict[str, str]] | None = None

    def update(self, channel: Channel | None, pool: GrowingPool, now: float) -> None:
        """Never waits. `channel` is the monitor's connection to the server."""
        if channel is not self.channel:
            self.channel, self.attempt = channel, None
            self.fields = {} if channel is None else presented(channel)
            self.due = now + HANDSHAKE_EVERY_S
        elif self.attempt is not None and self.attempt.done():
            attempt, self.attempt = self.attempt, None
            try:
                self.fields = attempt.result()
            except Unreachable:  # as with a server at `maxclients`
                self.due = now + HANDSHAKE_EVERY_S
        elif channel is not None and self.fields and self.attempt is None and now >= self.due:
            self.attempt = pool.submit(handshake, channel.address, channel.access)
            self.due = now + HANDSHAKE_EVERY_S


def expiries(node: NodeSample) -> dict[str, float]:
    """When each of CERTIFICATES expires, as far as that is known, in seconds since the epoch."""
    found = {}
    for name in CERTIFICATES:
        left_s = node.number(f"tls_{name}_cert_expires_in_seconds")
        if left_s is not None and node.fields.get(f"tls_{name}_cert_serial", "none") != "none":
            found[name] = float(int(node.at + left_s))
    expires = node.number(EXPIRES)
    if expires is not None and ("server" not in found or found["server"] <= node.at):
        found["server"] = expires  # INFO does not say how long ago
    return found
