"""The table of a system's servers that `gossamer doctor` prints above a plan."""

from __future__ import annotations

from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.console import table
from gossamer.ops.diagnosis.plan import Plan, ServerFacts
from gossamer.ops.diagnosis.server_view import duration
from gossamer.ops.sampling.samples import ANSWERED

ROWS_SHOWN: Final = 12
HEAD: Final = ("server", "role", "answer", "for", "keys", "history:offset")


def server_lines(plan: Plan) -> list[str]:
    """The table with its heading; nothing if no server is known."""
    if not plan.servers:
        return []
    shown = shown_servers(plan)
    lines = table(HEAD, map(cells_of, shown), left=len(HEAD))
    if hidden := len(plan.servers) - len(shown):
        lines.append(f"{hidden} more (--json has them)")
    return [f"Servers of {plan.system}:", *(f"  {line}" for line in lines)]


def shown_servers(plan: Plan) -> list[ServerFacts]:
    """Choose the rows. Of a large system, the shards in trouble come first."""
    if len(plan.servers) <= ROWS_SHOWN:
        return plan.servers
    named = {address for cause in plan.causes for address in cause.finding.place.servers}
    troubled = {each.shard for each in plan.servers if each.address in named or each.state != ANSWERED}
    return sorted(plan.servers, key=lambda each: each.shard not in troubled)[:ROWS_SHOWN]


def cells_of(server: ServerFacts) -> tuple[str, ...]:
    has_history = server.replication_id and server.offset is not None
    return (
        server.address,
        role_text(server),
        answer_text(server),
        duration(max(1, int(runtime.unix_time() - server.since))) if server.since else "-",
        "-" if server.keys is None else str(server.keys),
        f"{server.replication_id:.6}:{server.offset}" if has_history else "-",
    )


def role_text(server: ServerFacts) -> str:
    if server.is_linked is not False:
        return server.role
    if server.unlinked_s:
        return f"{server.role}, no link for {duration(server.unlinked_s)}"
    return f"{server.role}, no link"


def answer_text(server: ServerFacts) -> str:
    if server.reached_at not in (None, server.address):
        return f"at {server.reached_at}"
    return server.state if server.round_trip_ms is None else f"{server.round_trip_ms:.0f} ms"
