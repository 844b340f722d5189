"""Clients blocked until their writes are on disk (WAITAOF) or have reached replicas (WAIT).

Owns the blocked clients and the counting of acknowledgements. Must not know about files: DurabilityBackend reports
the AOF's progress as a monotonic offset.

A command can also be held until replicas have it (CLUSTER SETSLOT): hold() stores the command, which runs once enough
replicas have acknowledged it. While the command runs, `confirmed` is the client that sent it.

Invariants: `Client.last_write` is the AOF offset after the client's last write. A client in `waiting` is blocked in
WAIT or WAITAOF, or is held: whatever ends that command calls forget().
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import to_int64
from gossamer.commands.table import Command
from gossamer.engine.client import Client
from gossamer.engine.dispatch.effects import Effects
from gossamer.engine.interfaces import Backends

NO_REPLICAS: Final = b"NOREPLICAS Not enough good replicas to write."
NO_APPEND_ONLY_FILE: Final = b"ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."


@final
class Acknowledgements:
    """One engine's clients blocked on acknowledgements."""

    def __init__(self, backends: Backends, effects: Effects) -> None:
        self.backends: Backends = backends
        self.effects: Effects = effects
        self.waiting: dict[Client, None] = {}  # in order of arrival
        self.held: dict[Client, tuple[i64, list[bytes]]] = {}  # required replicas and the request
        self.confirmed: Client | None = None  # the client whose held command is running

    def writer(self, client: Client) -> Client:
        """The client whose writes count: for a script, its caller."""
        caller = client.caller
        return client if caller is None else caller

    def local(self, client: Client) -> i64:
        """1 if this server has the client's writes on its disk, else 0."""
        return 1 if self.backends.durability.durable_bytes() >= self.writer(client).last_write else 0

    def record_write(self, client: Client) -> None:
        """Record the AOF and replication offsets after the client's write has been propagated."""
        client.last_write = self.backends.durability.fed_bytes()
        client.last_offset = self.backends.replication.offset()

    def replicas(self, client: Client) -> i64:
        """How many replicas have the client's writes."""
        return self.backends.replication.count_at(self.writer(client).last_offset)

    def durable_replicas(self, client: Client) -> i64:
        """How many replicas have fsynced the client's writes."""
        return self.backends.replication.count_durable_at(self.writer(client).last_offset)

    def begin_waiting(self, client: Client) -> None:
        """Register a client that is about to block, and request acknowledgements from the replicas."""
        self.waiting[client] = None
        self.backends.replication.ask_for_acknowledgements()

    def forget(self, client: Client) -> None:
        """The client's blocked command has ended. Its next one must not be taken for it."""
        self.waiting.pop(client, None)
        self.held.pop(client, None)

    def hold(self, client: Client, argv: list[bytes], replicas: i64, timeout_ms: i64) -> None:
        """Propagate the running command, and execute it locally once `replicas` replicas have it."""
        self.effects.add_message(client.db.index, argv)
        self.held[client] = (replicas, argv)
        client.block([], timeout_ms)
        self.begin_waiting(client)

    def run_held(self, client: Client, command: Command, wanted: i64, argv: list[bytes]) -> None:
        """Run an unblocked client's held command if enough replicas have it, else reply with an error."""
        if self.replicas(client) < wanted:
            client.reply.error(NO_REPLICAS)
            return
        function = command.function
        assert function is not None
        self.confirmed = client
        try:
            function(client, argv)
        except CommandError as error:
            client.reply.error(error.message)
        finally:
            self.confirmed = None

    def answer(self, client: Client, command: Command) -> bool:
        """Reply to an unblocked WAIT or WAITAOF, or run the client's held command; False for any other command."""
        held = self.held.pop(client, None)
        if held is not None:
            self.run_held(client, command, held[0], held[1])
        elif command.name == b"wait":
            client.reply.integer(self.replicas(client))
        elif command.name == b"waitaof":
            client.reply.array(2)
            client.reply.integer(self.local(client))
            client.reply.integer(self.durable_replicas(client))
        else:
            return False
        return True

    def find_served(self) -> list[tuple[Client, bytes | None, bool]]:
        """The clients to unblock, each with its error (if any) and whether its held command should run now."""
        served: list[tuple[Client, bytes | None, bool]] = []
        for client in self.waiting:
            command = client.blocked_command
            argv = client.blocked_argv
            held = self.held.get(client)
            if command is None or argv is None:
                continue
            if held is not None:
                if self.replicas(client) >= held[0]:
                    served.append((client, None, True))
            elif command.name == b"wait":
                if self.replicas(client) >= to_int64(argv[1]):
                    served.append((client, None, False))
            elif command.name == b"waitaof":
                wanted: i64 = to_int64(argv[1])
                if wanted > 0 and not self.backends.durability.is_on():
                    served.append((client, NO_APPEND_ONLY_FILE, False))
                elif self.local(client) >= wanted and self.durable_replicas(client) >= to_int64(argv[2]):
                    served.append((client, None, False))
        return served
