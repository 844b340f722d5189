"""Requests from replicas. A replica's output is the replication stream, so a reply would corrupt it.

As in Redis, a replica whose request generates a reply is logged and disconnected. Its normal requests (REPLCONF
ACK) have no reply.
"""

from mypy_extensions import i64

from gossamer.base.event_log import EventLog
from gossamer.commands.table import BLOCKING, PUBSUB, READONLY, WRITE, Command
from gossamer.engine.client import Client
from gossamer.engine.clients.listing import client_line
from gossamer.engine.dispatch.request_flags import MAY_REPLICATE

NO_KEYSPACE = b"ERR Replica can't interact with the keyspace"


def is_allowed_for_replica(command: Command) -> bool:
    """Whether a replica or monitor may run a command: only if the command does not access keys, block or subscribe."""
    return command.flags & (READONLY | WRITE | BLOCKING | PUBSUB) == 0 and command.name not in MAY_REPLICATE


def drop_reply(log: EventLog, client: Client, command: Command | None, mark: i64) -> None:
    """Discard any reply to a replica's request (it starts at `mark`), and disconnect the replica if there was one."""
    if i64(len(client.reply.out)) == mark:
        return
    reply = client.reply.out.getvalue()[mark:]
    client.reply.out.truncate(mark)
    name = "<unknown>" if command is None else command.full_name.decode()
    line = client_line(client, client.loop_state.now_us).decode("utf-8", "replace").strip()
    log.notice(f"Replica generated a reply to command '{name}', disconnecting it: {line}")
    if reply.startswith(b"-"):
        text = reply[1:].split(b"\r", 1)[0].removeprefix(b"ERR ").decode("utf-8", "replace")
        log.notice(
            f"== CRITICAL == This master is sending an error to its replica: '{text}' after processing the command "
            f"'{name}'"
        )
    client.transport.close()
