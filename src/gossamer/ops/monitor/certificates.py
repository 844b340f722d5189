"""When a server's TLS certificates expire: the fields of a sample that say so, and the alert.

Gossamer and Valkey report their certificates in INFO. Of any server, the certificate is known that it presents in the
handshake. An open connection never sees a renewed one, so the handshake is repeated from time to time.
"""

from __future__ import annotations

import calendar
import math
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing
from dataclasses import replace
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.channel import TIMEOUT_S, Channel, Unreachable
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.monitor.alert import CRITICAL, WARNING, Alert, typed
from gossamer.ops.monitor.samples import NodeSample
from gossamer.ops.monitor.steps import Step
from gossamer.ops.monitor.symptoms.window import Window
from gossamer.system.certificates import elements

KIND: Final = "certificate"
BEGINS: Final = "certificate_begins"  # our own fields, in seconds since the epoch
EXPIRES: Final = "certificate_expires"
HANDSHAKE_EVERY_S: Final = 60.0
DAY_S: Final = 86400
WARNING_S: Final = 14 * DAY_S
CRITICAL_S: Final = DAY_S
# Issuers renew a certificate when a third of its lifetime is left. A short-lived one is late only well after that.
WARNING_SHARE: Final = 1 / 5
CRITICAL_SHARE: Final = 1 / 20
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
    except (ValueError, IndexError):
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
    with closing(
        Channel(address, replace(access, tls=replace(access.tls, verifies=False)), TIMEOUT_S)
    ) as channel:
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


def expiring_certificates(window: Window) -> Iterator[Alert]:
    for node in window.latest.nodes:
        if alert := (expiring(node) if node.fields else failed_handshake(node)):
            yield alert


def expiring(node: NodeSample) -> Alert | None:
    """The alert for the certificate that expires first."""
    if not (known := expiries(node)):
        return None
    name, expires = min(known.items(), key=lambda item: item[1])
    first, last = node.number(BEGINS), node.number(EXPIRES)
    lifetime_s = math.inf if first is None or last is None else last - first
    left_s = expires - node.at
    if left_s > min(WARNING_S, lifetime_s * WARNING_SHARE):
        return None
    what, directive = CERTIFICATES[name]
    is_exact = left_s > 0 or expires == last
    date = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(expires))
    if left_s > 0:
        amount = number_of(left_s / DAY_S, "day") if left_s > 2 * DAY_S else f"{left_s / 3600:.1f} hours"
        text, why = (
            f"The {what} expires soon",
            f"It is valid for {amount}, until {date}. Then new TLS connections fail.",
        )
    else:
        text = f"The {what} has expired"
        why = (
            f"It was valid until {date}. " * is_exact
            + "New TLS connections fail; those that are open continue."
        )
    return Alert(
        CRITICAL if left_s <= min(CRITICAL_S, lifetime_s * CRITICAL_SHARE) else WARNING, KIND, node.address, text, why,
        since=expires if left_s <= 0 and is_exact else 0.0,
        steps=renewal(node, directive, *["--insecure"] * (left_s <= 0)),
    )  # fmt: skip


def failed_handshake(node: NodeSample) -> Alert | None:
    """The alert for a server that cannot be asked, because one side finds the other's certificate expired."""
    if "certificate has expired" in node.problem:
        text = "The server's certificate has expired"
        why = (
            "Clients that verify it cannot connect. If it is valid itself, its CA's certificate has expired."
        )
        steps = renewal(node, "tls-cert-file", "--insecure")
    elif "alert certificate expired" in node.problem:
        text = "This tool's client certificate has expired"
        why, steps = (
            "The server refuses it, so its state is unknown.",
            (Step("Renew the file that --cert names"),),
        )
    else:
        return None
    return Alert(CRITICAL, KIND, node.address, text, why, steps=steps, leads_to=("down",))


def renewal(node: NodeSample, directive: str, *options: str) -> tuple[Step, ...]:
    command = typed("config", "set", node.address, directive, "FILE", *options)
    return Step("Replace the files on the server's host"), Step("Load them, with your TLS options", command)
