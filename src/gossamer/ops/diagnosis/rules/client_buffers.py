"""The rules for connected clients whose buffers take the server's memory."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import NAMED, Server, command_text
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.client_list import KEPT_BUFFERED, UNKNOWN_COMMAND, Client, clients_of

MONITOR_CLIENT: Final = Kind("monitor-client", "A client runs `MONITOR`.")

BUFFER_BYTES: Final = 4 << 20
BUFFER_SHARE: Final = 0.1  # of maxmemory
CLOSED_BY_HAND: Final = 10  # connections, each with a step of its own
STUCK_S: Final = 2
MONITORED_PER_S: Final = 100


class BufferFault(NamedTuple):
    variant: str
    title: str
    content: str  # follows the buffer's size
    advice: str


REQUESTS: Final = BufferFault(
    "requests",
    "A client piles up requests",
    "of its requests, or of an open MULTI, have not run",
    "Make it send smaller batches",
)
MESSAGES: Final = BufferFault(
    "messages",
    "A subscriber does not keep up",
    "of messages wait for it",
    "Make it read faster, or publish less",
)
REPLIES: Final = BufferFault(
    "replies",
    "A client does not read its replies",
    "of replies wait for it",
    "Make it read while it sends, or ask for less",
)


def buffer_fault(client: Client) -> BufferFault:
    if client.input_bytes > client.output_bytes:
        return REQUESTS
    return MESSAGES if client.is_subscriber else REPLIES


def disconnect_step(server: Server, client: Client, loses: str = "") -> Step:
    return Step("Close its connection", server.cli("CLIENT", "KILL", "ID", client.number), loses)


def has_stayed(server: Server, client: Client, least_bytes: float) -> bool:
    """Whether a client's buffer stays large. One large reply or request needs it only for a moment."""
    return client.idle_s >= STUCK_S or any(
        other.number == client.number and least_bytes <= other.held_bytes <= client.held_bytes
        for earlier in map(clients_of, server.answers[:-1])
        if earlier.at < server.clients.at
        for other in earlier.buffered
    )


@server_rule(rank=280)
def buffers(server: Server) -> Iterator[Finding]:
    clients = server.clients
    threshold = min(BUFFER_BYTES, server.number("maxmemory") * BUFFER_SHARE or BUFFER_BYTES)
    stuck = [
        each
        for each in clients.buffered
        if each not in clients.monitors and has_stayed(server, each, threshold)
    ]
    if sum(each.held_bytes for each in stuck) < threshold:
        return
    fault = buffer_fault(stuck[0])
    alike = [each for each in stuck if buffer_fault(each) == fault]
    yield server.finding(
        WARNING,
        kinds.CLIENT_BUFFERS,
        fault.title,
        f"{size_text(stuck[0].held_bytes)} {fault.content}. They count towards maxmemory."
        + buffer_totals(server, alike),
        [*freeing_steps(server, alike), Step(fault.advice, Task("fix-client"), phase=PREVENT)],
        who="; ".join(map(client_text, alike[:NAMED])),
        since=clients.at - stuck[0].idle_s,
        is_lower_bound=True,
        leads_to=[kinds.MEMORY, kinds.OUTPUT_LIMIT],
        variant=fault.variant,
    )


def buffer_totals(server: Server, alike: Sequence[Client]) -> str:
    """Sentences, each after a space, about what these clients and all others hold."""
    text, may_be_more = "", len(server.clients.buffered) == KEPT_BUFFERED
    if len(alike) > 1:
        bound = "At least " if may_be_more else ""
        held = size_text(sum(each.held_bytes for each in alike))
        text += f" {bound}{number_of(len(alike), 'such client')} hold {held} together."
    if may_be_more and (total := server.number("mem_clients_normal")):
        text += f" The buffers of all clients take {size_text(total)}."
    return text


def freeing_steps(server: Server, clients: Sequence[Client]) -> list[Step]:
    if len(clients) > CLOSED_BY_HAND:
        loses = "the requests and replies in their buffers"
        return [Step("Restart these clients", Task("restart-client"), loses)]
    loses = "the requests and replies in its buffers"
    return [disconnect_step(server, each, loses) for each in sorted(clients)]


def client_text(client: Client) -> str:
    if client.command == UNKNOWN_COMMAND:
        return client.label
    return f"{command_text(client.command)} from {client.label}"


@server_rule(rank=270)
def monitors(server: Server) -> Iterator[Finding]:
    for client in server.clients.monitors[:1]:
        rate = server.rate(server.growth("total_commands_processed"))
        yield server.finding(
            WARNING if rate >= MONITORED_PER_S or client.output_bytes >= BUFFER_BYTES else NOTICE,
            MONITOR_CLIENT,
            "A client runs MONITOR",
            f"The server copies every command to it, {rate:.0f} a second, "
            f"and holds {size_text(client.output_bytes)} that it has not read.",
            [disconnect_step(server, client)],
            who=client.label,
            since=server.clients.at - client.age_s,
            leads_to=[kinds.MEMORY, kinds.CPU, kinds.OUTPUT_LIMIT],
        )
