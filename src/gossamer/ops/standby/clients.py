"""Closes applications' connections to a read-only node. Most libraries resolve its name again only after that.

All are closed when the site gives up its role. Afterwards only those with a refused write are, so readers stay.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final

from gossamer.ops.common.acl_rules import MOVING_SLOTS, WRITER
from gossamer.ops.common.client import Connection, Refused, pairs, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.reports import Info
from gossamer.ops.sampling.client_list import client_fields
from gossamer.resp.reply_reader import ErrorReply

Client = dict[str, str]  # a line of CLIENT LIST

SERVER_FLAGS: Final = frozenset("MSOEigo")  # replication, MONITOR and atomic slot migration
SERVER_COMMANDS: Final = ("replconf", "psync", "sync", "cluster|syncslots", *MOVING_SLOTS)
OWN_NAMES: Final = ("gossamer-standby", "gossamer-join", "sentinel-")
RUNNING_WRITES: Final = ("exec", "eval", "evalsha", "fcall")
LOG_ENTRIES: Final = 32


def applications(connection: Connection) -> list[Client]:
    return [
        client
        for client in map(client_fields, text_of(connection.call("CLIENT", "LIST")).splitlines())
        if "id" in client
        and SERVER_FLAGS.isdisjoint(client.get("flags", ""))
        and client.get("cmd") not in SERVER_COMMANDS
        and not client.get("name", "").startswith(OWN_NAMES)
        and not client.get("user", "").startswith(WRITER)
    ]


def close_clients(connection: Connection, clients: Iterable[Client]) -> None:
    requests = [["CLIENT", "KILL", "ID", client["id"]] for client in clients]
    for reply in connection.call_each(requests) if requests else []:
        if isinstance(reply, ErrorReply):
            raise Refused(connection.address, reply)


def origin(client: Client) -> tuple[str, str | None, str | None]:
    return client.get("addr", "").rpartition(":")[0], client.get("user"), client.get("cmd")


class RefusedWriters:
    """For a node that is protected by its ACL. It sends nothing while no write is refused."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.count = 0  # of refused writes
        self.denials: dict[str, str] = {}  # by command; asking again would fill the server's ACL LOG

    def close(self, info: Info, writes: Container[str]) -> None:
        names = [name for name in info if name.lower().removeprefix("cmdstat_") in writes]
        before, self.count = self.count, sum(info.parts(name).number("rejected_calls") or 0 for name in names)
        if self.count in (0, before) or "CLIENT" in self.denials:
            return
        logged = self.logged(writes)
        try:
            clients = applications(self.connection)
            # The log has only the last client of each command. The rest of its pool is found by their origin.
            pools = {
                origin(each) for each in clients if each["id"] in logged and each.get("cmd") in RUNNING_WRITES
            }
            close_clients(
                self.connection,
                (
                    each
                    for each in clients
                    if each["id"] in logged or each.get("cmd") in writes or origin(each) in pools
                ),
            )
        except Refused as error:
            self.note_denial("CLIENT", error)

    def logged(self, writes: Container[str]) -> set[str | None]:
        """The IDs of the clients that ACL LOG has for a write."""
        if "ACL" in self.denials:
            return set()
        try:
            entries = map(pairs, as_list(self.connection.call("ACL", "LOG", LOG_ENTRIES)))
        except Refused as error:
            self.note_denial("ACL", error)
            return set()
        return {
            client_fields(text_of(entry.get("client-info"))).get("id")
            for entry in entries
            if entry.get("reason") == b"command" and text_of(entry.get("object")).lower() in writes
        }

    def note_denial(self, command: str, error: Refused) -> None:
        if not error.is_denial():
            raise error
        self.denials[command] = error.text

    def warnings(self) -> list[str]:
        return [
            f"clients that write to {self.connection.address} may stay connected to it: {text}"
            for text in self.denials.values()
        ]
