"""Pauses: CLIENT PAUSE, and the moment in which this server hands its role over.

Owns the clients that wait for the end of a pause, in the order of their requests. Must not know which requests a pause
stops (admission.py), nor how they run afterwards: the engine takes them from `released`.

Invariants: SERVER_PAUSED is closed, and nothing expires, exactly while a pause lasts; a client in `clients` or
`released` has `paused` set, and its request in `blocked_argv`.
"""

from collections import deque
from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.table import Command
from gossamer.engine.client import Client, LoopState
from gossamer.engine.server_flags import SERVER_PAUSED, ServerFlags
from gossamer.keyspace.state import KeyspaceState

# Who holds writes: a bit for each, so that the end of one leaves the others' hold.
BY_FAILOVER: Final = 1
BY_SHUTDOWN: Final = 2
BY_MIGRATION: Final = 4
BY_SAFE_START: Final = 64


@final
class Pausing:
    """The pauses of one server."""

    def __init__(self, loop_state: LoopState, server_flags: ServerFlags, state: KeyspaceState) -> None:
        self.loop_state: LoopState = loop_state
        self.server_flags: ServerFlags = server_flags
        self.state: KeyspaceState = state
        self.until_ms: i64 = 0  # of the engine's clock; 0: no CLIENT PAUSE
        self.writes_only: bool = False
        self.holders: i64 = 0  # who holds writes, while this server hands its role or slots over
        self.clients: dict[Client, None] = {}  # that wait, in order of their requests
        self.released: deque[Client] = deque()  # they wait no longer, and their requests have still to run

    def begin(self, until_ms: i64, writes_only: bool, now_ms: i64) -> None:
        """CLIENT PAUSE. A pause that is under way may grow, never shrink: neither in time nor in what it stops."""
        if self.until_ms > now_ms:
            until_ms = max(until_ms, self.until_ms)
            writes_only = writes_only and self.writes_only
        self.until_ms = until_ms
        self.writes_only = writes_only
        self.close()

    def end(self) -> None:
        """Release the requests that waited. They run in order, as soon as no command is under way."""
        self.until_ms = 0
        if self.holders:
            return
        self.state.expiry_paused = False
        self.server_flags.set(SERVER_PAUSED, False)
        self.released.extend(self.clients)
        self.clients = {}

    def retry_requests(self) -> None:
        """Admit the waiting requests anew. Those that a pause still stops come back here."""
        self.released.extend(self.clients)
        self.clients = {}

    def end_if_over(self) -> None:
        """End a CLIENT PAUSE whose time has come."""
        if self.until_ms != 0 and not self.is_on():
            self.end()

    def hold_writes(self, holder: i64) -> None:
        """Let writes wait until release_writes(), whatever CLIENT PAUSE says."""
        self.holders |= holder
        self.close()

    def release_writes(self, holder: i64) -> None:
        """Let writes run again, unless another holder or CLIENT PAUSE still holds them."""
        if self.holders & holder:
            self.holders &= ~holder
            if self.holders == 0 and not self.is_on():
                self.end()

    def close(self) -> None:
        self.state.expiry_paused = True
        self.server_flags.set(SERVER_PAUSED, True)

    def is_on(self) -> bool:
        """Whether a CLIENT PAUSE lasts."""
        return self.until_ms > self.loop_state.now_us // 1000

    def stops_writes(self) -> bool:
        """Whether requests that write have to wait now."""
        return self.holders != 0 or self.is_on()

    def stops_everything(self) -> bool:
        """Whether all requests have to wait now."""
        return not self.writes_only and self.is_on()

    def hold(self, client: Client, command: Command, argv: list[bytes]) -> None:
        """Keep a request until the pause is over."""
        client.blocked_argv = argv
        client.blocked_command = command
        client.last_command = command
        client.paused = True
        self.clients[client] = None

    def postpone(self, client: Client, command: Command, argv: list[bytes]) -> None:
        """Keep a request only until no command is under way."""
        self.hold(client, command, argv)
        del self.clients[client]
        self.released.append(client)

    def pop_released(self) -> Client:
        """Take out the first client that waits no longer; its request is in blocked_argv."""
        client = self.released.popleft()
        client.paused = False
        client.blocked_command = None
        return client
