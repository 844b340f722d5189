"""The last commands of a server and who sent them, for the report of a failed test.

Owns an internal client in MONITOR mode. Its lines are kept in memory, not sent.
"""

from __future__ import annotations

from collections import deque

from gossamer.engine.client import CLIENT_MULTI, Client, ClientTransport, is_blocked
from gossamer.engine.clients.listing import client_line
from gossamer.engine.engine import Engine

COMMANDS_KEPT = 50


class History(ClientTransport):
    """The last commands of one server, as MONITOR shows them."""

    def __init__(self, engine: Engine) -> None:
        self.lines: deque[str] = deque(maxlen=COMMANDS_KEPT)
        self.engine = engine
        self.client = engine.new_hidden_client()
        self.client.transport = self
        engine.calls.monitors.begin(self.client)

    def clear(self) -> None:
        self.client.reply.out.truncate(0)
        self.lines.clear()

    def flush(self) -> None:
        out = self.client.reply.out
        output = out.getvalue()
        out.truncate(0)
        self.lines.extend(line.removeprefix("+") for line in output.decode("utf-8", "replace").splitlines())


def busy_clients(engine: Engine) -> list[str]:
    """Clients that are blocked, subscribed, in MONITOR or in a transaction, as CLIENT LIST shows them."""
    return [
        client_line(client, engine.loop_state.now_us).decode()
        for client in engine.clients.values()
        if is_busy(client)
    ]


def is_busy(client: Client) -> bool:
    return is_blocked(client) or client.is_subscribed() or client.monitor or client.flags & CLIENT_MULTI != 0
