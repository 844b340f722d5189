"""Asks a Redis or Valkey replica for its key count. After a restart from its AOF, such a replica sends the same PSYNC
as an empty one. Gossamer replicas report the count in the handshake.

Invariant: a password is sent to a replica only if it would give that replica no further rights on this server.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.info import info_fields, key_count
from gossamer.engine.engine import Engine
from gossamer.replication.capabilities import (
    PROBE_CONNECT_US,
    PROBE_POLL_MS,
    PROBE_REPLY_US,
    connect_to_replica,
)
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.peer_request import PeerRequest
from gossamer.replication.probe import PROBE_REPLY_BYTES
from gossamer.replication.replica import Replica
from gossamer.resp.reply_reader import ErrorReply

KEYS_MAX: Final = 1 << 40


def logins_for(engine: Engine, replica: Replica) -> list[list[bytes]]:
    """The AUTH requests to try on a replica: this server's own credentials, if they are those of the replica's user."""
    user = replica.client.user
    if user.needs_no_password and not user.unrestricted:
        return []
    config = engine.config
    logins: list[list[bytes]] = []
    for name, password in (
        (config.text("masteruser") or b"default", config.text("masterauth")),
        (b"default", config.text("requirepass")),
    ):
        login = [b"AUTH", name, password]
        if password and name == user.name and user.accepts(password) and login not in logins:
            logins.append(login)
    return logins


@final
class KeyCountRequest(PeerRequest):
    """Records the key count in `replica`, or why it is unknown, and then calls `on_done` between commands."""

    def __init__(self, engine: Engine, replica: Replica, on_done: Callable[[Replica], None]) -> None:
        super().__init__(PROBE_REPLY_BYTES)
        self.engine: Engine = engine
        self.replica: Replica = replica
        self.on_done: Callable[[Replica], None] = on_done
        self.close: Callable[[], None] | None = None
        self.logins: list[list[bytes]] = logins_for(engine, replica)
        self.is_connected: bool = False
        self.is_overdue: bool = False
        self.deadline_us: i64 = engine.loop_state.now_us + PROBE_CONNECT_US

    def start(self, environment: ReplicationEnvironment) -> None:
        replica = self.replica
        replica.is_being_probed = True
        replica.keys = 0
        replica.is_unreachable = True  # until it replies
        self.close = connect_to_replica(environment, replica, self)
        environment.add_timer(PROBE_POLL_MS, self.poll)

    def on_connected(self) -> None:
        self.is_connected = True
        self.request([b"INFO"])

    def request(self, argv: list[bytes]) -> None:
        self.deadline_us = self.engine.loop_state.now_us + PROBE_REPLY_US
        self.ask([argv])

    def on_reply(self, command: bytes, reply: object) -> None:
        if isinstance(reply, ErrorReply):
            self.replica.key_count_error = reply.code()[:20].decode("ascii", "replace")
            if self.logins:
                self.request(self.logins.pop(0))
            else:
                self.is_over = True
            return
        if command == b"AUTH":
            self.request([b"INFO"])
            return
        self.is_over = True
        self.replica.key_count_error = ""
        fields = info_fields(reply.decode("latin-1") if isinstance(reply, bytes) else "")
        if fields.get("role") == "slave":  # otherwise another server answers at its address
            self.replica.is_unreachable = False
            self.replica.keys = min(key_count(fields), KEYS_MAX)

    def on_invalid_reply(self) -> None:
        self.replica.key_count_error = ""
        self.is_over = True

    def poll(self) -> int:
        # One more poll after the deadline: if this server was stalled, the replica's answer may still be unread.
        was_overdue: bool = self.is_overdue
        self.is_overdue = self.engine.loop_state.now_us >= self.deadline_us
        if not self.is_over and not (was_overdue and self.is_overdue):
            return PROBE_POLL_MS
        self.replica.is_key_count_late = self.is_connected and not self.is_over
        close = self.close
        if close is not None:
            close()
        self.send = None
        self.close = None
        self.replica.is_being_probed = False
        if not self.replica.client.closed:
            self.on_done(self.replica)
        return -1
