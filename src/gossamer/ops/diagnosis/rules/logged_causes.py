"""The rule for failed connections that no counter shows, so that only the server's log tells of them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.clients import REJECTED
from gossamer.ops.diagnosis.server_log import ACCEPTING, HANDSHAKES, HTTP_REQUESTS, logged_error
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, SENTINEL, NodeSample
from gossamer.ops.sampling.setting_changes import all_settings

TLS_HANDSHAKES: Final = Kind("tls-handshakes", "Connections of clients end during the TLS handshake.")

ONGOING_S: Final = 10
REPEATED: Final = 3  # so many lines within ONGOING_S make a warning
LOGGED_FAILURES: Final = (
    (TLS_HANDSHAKES, HANDSHAKES, "Clients fail the TLS handshake"),
    (REJECTED, ACCEPTING, "The server cannot accept connections"),
    (kinds.ERRORS, HTTP_REQUESTS, "The server closes connections that do not speak its protocol"),
)


@server_rule(rank=1010, roles=(PRIMARY, REPLICA, SENTINEL))
def logged_failures(server: Server) -> Iterator[Finding]:
    for kind, topic, title in LOGGED_FAILURES:
        error = logged_error(server, topic)
        if error is None or server.window.has_finding(kind, Place.of(server.node)):
            continue
        why = error.sentence
        if kind is TLS_HANDSHAKES and (demands := tls_demands(server.node)):
            why += f" {demands}."
        ongoing = [at for at in error.times if at >= server.node.at - ONGOING_S]
        yield server.finding(
            WARNING if len(ongoing) >= REPEATED else NOTICE,
            kind,
            title,
            why,
            [error.step],
            who=error.client,
            since=error.times[-1],
            is_lower_bound=True,
            variant="logged",
        )


def tls_demands(node: NodeSample) -> str:
    """The settings that a client's handshake has to meet, such as `tls-auth-clients is yes`."""
    settings = all_settings(node)
    names = ("tls-port", "tls-auth-clients", "tls-protocols", "tls-ciphers", "tls-ciphersuites")
    return ", ".join(f"{name} is {settings[name]}" for name in names if settings.get(name))
