"""Which requests wait because the server is behind: producers of messages, and any that would overtake a held one."""

from mypy_extensions import i64

from gossamer.commands.table import Command
from gossamer.engine.client import CLIENT_ON_PROBATION, Client
from gossamer.engine.server_flags import SERVER_BEHIND, SERVER_RESUMING
from gossamer.engine.waits.reasons import BACKLOG, ORDER


def reason_to_wait(server_bits: i64, client: Client, command: Command) -> bytes | None:
    """The name of the reason, if there is one. Failure detection and SCRIPT KILL never wait."""
    if client.is_link() or client.descriptor < 0 or client.flags & CLIENT_ON_PROBATION:
        return None
    if command.name == b"ping" or client.loop_state.runs_command():
        return None
    if client.wait is not None:
        return None  # it has had its turn
    if server_bits & SERVER_RESUMING:
        return ORDER.name
    if server_bits & SERVER_BEHIND and is_producer(client, command):
        return BACKLOG.name
    return None


def is_producer(client: Client, command: Command) -> bool:
    if client.queued is not None:
        return command.name == b"exec" and (client.is_producer() or any_publishes(client.queued))
    return is_publishing(command.name) or client.is_producer()


def is_publishing(name: bytes) -> bool:
    return name == b"publish" or name == b"spublish"


def any_publishes(requests: list[list[bytes]]) -> bool:
    return any([is_publishing(request[0].lower()) for request in requests])
