"""The rule for applications that take a Sentinel for a server.

A Sentinel counts its errors, but neither their codes nor their commands. Libraries and exporters cause some on any day,
so the evidence is a connection that keeps sending commands which the Sentinel does not know.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.client_list import UNKNOWN_COMMAND
from gossamer.ops.sampling.samples import OWN, SENTINEL, NodeSample
from gossamer.ops.sampling.sentinel_views import sentinel_view

SENTINEL_CLIENTS: Final = Kind(
    "sentinel-clients", "An application sends its commands to a Sentinel, which refuses them."
)
REPEATED: Final = 2  # one error may be a person's


def errors_of_others(node: NodeSample) -> int:
    """A Sentinel's error replies since its start, without those to the monitor."""
    own = sum(int(count) for name, count in node.fields.items() if name.startswith(f"{OWN}errorstat_"))
    return int(node.number("total_error_replies") or 0) - own


def recent_errors(server: Server) -> int:
    return max(0, errors_of_others(server.node) - errors_of_others(server.first))


@server_rule(roles=(SENTINEL,))
def sentinel_clients(server: Server) -> Iterator[Finding]:
    labels, errors = server.clients.senders.get(UNKNOWN_COMMAND), recent_errors(server)
    if not labels:
        return
    count, span = (errors, server.span) if errors else (errors_of_others(server.node), "since its start")
    view = sentinel_view(server.node)
    name = f"the name {view.name}" if view else "the name of their primary"
    yield server.finding(
        WARNING if errors >= REPEATED else NOTICE,
        SENTINEL_CLIENTS,
        "Clients take a Sentinel for a server",
        f"It has refused {number_of(count, 'request')} {span}. "
        "A Sentinel has no keys, and answers commands such as SET with ERR unknown command.",
        [Step(f"Turn the Sentinel mode of these clients on, with {name}", Task("use-sentinel-mode"))],
        who=f"an unknown command from {' and '.join(labels)}",
    )
