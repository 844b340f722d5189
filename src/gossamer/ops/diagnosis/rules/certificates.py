"""The rule for TLS certificates that expire soon, or have expired."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.config_commands import config_set_command
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.certificates import BEGINS, CERTIFICATES, EXPIRES, expiries
from gossamer.ops.sampling.samples import NodeSample, Sample

CERTIFICATE: Final = Kind(
    "certificate", "A TLS certificate expires soon, or has expired.", replaces=(kinds.DOWN,)
)
DAY_S: Final = 86400
WARNING_S: Final = 14 * DAY_S
CRITICAL_S: Final = DAY_S
# Issuers renew a certificate when a third of its lifetime is left. A short-lived one is late only well after that.
WARNING_SHARE: Final = 1 / 5
CRITICAL_SHARE: Final = 1 / 20


@sample_rule(rank=400)
def expiring_certificates(window: Window) -> Iterator[Finding]:
    for node in window.latest.nodes:
        check = expiring_certificate if node.fields else expired_in_handshake
        if finding := check(window.latest, node):
            yield finding


def expiring_certificate(sample: Sample, node: NodeSample) -> Finding | None:
    """The finding for the certificate that expires first."""
    if not (known := expiries(node)):
        return None
    name, expires = min(known.items(), key=lambda item: item[1])
    first, last = node.number(BEGINS), node.number(EXPIRES)
    lifetime_s = math.inf if first is None or last is None else last - first
    left_s = expires - node.at
    if left_s > min(WARNING_S, lifetime_s * WARNING_SHARE):
        return None
    what, directive = CERTIFICATES[name]
    date = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(expires))
    if left_s > 0:
        amount = number_of(left_s / DAY_S, "day") if left_s > 2 * DAY_S else f"{left_s / 3600:.1f} hours"
        return Finding(
            CRITICAL if left_s <= min(CRITICAL_S, lifetime_s * CRITICAL_SHARE) else WARNING,
            CERTIFICATE,
            Place.of(node),
            f"The {what} expires soon",
            f"It is valid for {amount}, until {date}. Then new TLS connections fail.",
            steps=renewal_steps(sample, node, directive),
            variant=f"expiring-{directive}",
        )
    why, since = "New TLS connections fail; those that are open continue.", 0.0
    if expires == last:  # only then is the time exact
        why, since = f"It was valid until {date}. {why}", expires
    return Finding(
        CRITICAL,
        CERTIFICATE,
        Place.of(node),
        f"The {what} has expired",
        why,
        since=since,
        steps=renewal_steps(sample, node, directive, "--insecure"),
        variant=f"expired-{directive}",
    )


def expired_in_handshake(sample: Sample, node: NodeSample) -> Finding | None:
    """The finding for a server that cannot be asked, because one side finds the other's certificate expired."""
    if node.cause is ErrorCause.SERVER_CERTIFICATE_EXPIRED:
        title = "The server's certificate has expired"
        why = (
            "Clients that verify it cannot connect. If it is valid itself, its CA's certificate has expired."
        )
        steps = renewal_steps(sample, node, "tls-cert-file", "--insecure")
    elif node.cause is ErrorCause.CLIENT_CERTIFICATE_EXPIRED:
        title = "This tool's client certificate has expired"
        why = "The server refuses it, so its state is unknown."
        steps = [Step("Renew the file that --cert names", Task("renew-client-certificate"))]
    else:
        return None
    return Finding(
        CRITICAL,
        CERTIFICATE,
        Place.of(node),
        title,
        why,
        steps=steps,
        leads_to=(kinds.DOWN,),
        variant=node.cause,
    )


def renewal_steps(sample: Sample, node: NodeSample, directive: str, *options: str) -> list[Step]:
    return [
        Step("Replace the files on the server's host", Task("renew-certificate")),
        Step("Load them", config_set_command(sample, node, directive, "FILE", *options)),
    ]
