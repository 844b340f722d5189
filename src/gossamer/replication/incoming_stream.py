"""The replication stream on a replica: applied in order, and forwarded unchanged to its own replicas.

Owns the client that runs the stream, the applied and forwarded offsets, and the offset that is durable in the AOF.
Must not know how the stream arrives: `primary_link.py` calls apply() and end(). A write waits for a forkless snapshot
or a library as a client's would, and the rest of the stream behind it.

Invariants: what was applied enters the backlog byte for byte, in whole commands and transactions; `offset()` is never
inside a command or transaction, nor past a write that failed; a stream that ends leaves nothing half applied, and
`database` is the one that the next stream continues in.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import GossamerError, ServerEnds
from gossamer.base.limits import REPLAYED_BULK_BYTES, Limits
from gossamer.commands.table import WRITE
from gossamer.engine.client import CLIENT_ACL_RESTRICTED, Client, ClientTransport
from gossamer.engine.engine import Engine
from gossamer.engine.server_flags import SERVER_DISK_ERROR
from gossamer.persistence.replay_errors import error_for_log, loses_data, printable
from gossamer.replication.stream import ReplicationStream
from gossamer.resp.parser import RequestParser
from gossamer.resp.reply_reader import ErrorReply, ReplyReader

OLDEST_PAIRS: Final = 4096  # the maximum length of `durable_pairs`
DISK_WARNING_PERIOD_US: Final = 10_000_000


class WriteFailed(GossamerError):
    """A write from the primary cannot be applied. The message contains no user data."""


def stream_parser(engine: Engine) -> RequestParser:
    """A parser that accepts whatever the primary accepted, regardless of the local `proto-max-bulk-len`."""
    limits = Limits()
    limits.compat = engine.limits.compat
    limits.proto_max_bulk_len_bytes = REPLAYED_BULK_BYTES
    return RequestParser(limits)


@final
class IncomingStream:
    """One replica's incoming stream, across reconnections."""

    def __init__(self, engine: Engine, stream: ReplicationStream) -> None:
        self.engine: Engine = engine
        self.stream: ReplicationStream = stream  # this server's own, for its replicas
        self.client: Client | None = None  # runs the stream while the link is up
        self.database: i64 = 0  # selected when the last link ended
        self.parser: RequestParser = stream_parser(engine)
        self.raw: list[bytes] = []  # stream bytes since `forwarded`
        self.waiting: list[bytes] | None = None  # the next command, if it waits for a snapshot or a library
        self.fed_bytes: i64 = 0  # bytes fed to the parser since the stream began
        self.forwarded: i64 = 0  # how many of fed_bytes are in the backlog
        self.applied: i64 = 0  # how many of fed_bytes are applied, in whole transactions
        self.durable_pairs: list[tuple[i64, i64]] = []  # (AOF offset, replication offset)
        self.durable_offset: i64 = -1
        # Gets the argument of a PING in the stream; see ReplicationStream.feed_marker().
        self.on_marker: Callable[[bytes], None] | None = None
        self.next_disk_warning_us: i64 = 0

    def start_over(self, database: i64, offset: i64) -> None:
        """Reset the database and the durable offset after a full sync: the next AOF starts from its snapshot."""
        self.database = database
        self.durable_offset = offset

    def begin(self, address: bytes, backend: ClientTransport) -> None:
        """Prepare for a link that will deliver the stream from this server's offset."""
        engine = self.engine
        client = engine.new_client()
        client.is_replay_source = True
        client.authenticated = True
        client.act_as(engine.acl.default, True)
        client.set_flag(CLIENT_ACL_RESTRICTED, False)
        client.address = address
        client.transport = backend
        client.db = engine.keyspace.databases[self.database]
        client.deny_blocking = True
        self.client = client
        self.parser = stream_parser(engine)
        self.raw = []
        self.fed_bytes = self.forwarded = self.applied = 0
        self.durable_pairs = []

    def end(self) -> None:
        """Clean up after the link has closed, dropping any incomplete transaction."""
        client = self.client
        if client is not None:
            self.forward()
            self.stream.drop_unfinished_requirements()
            self.client = None
            self.database = client.db.index
            client.transport = ClientTransport()
            if client.queued is not None:
                self.engine.discard_transaction(client)
            self.engine.free_client(client)
        self.raw = []
        self.waiting = None

    def is_waiting(self) -> bool:
        """Whether apply() must be called again, with or without data."""
        return self.waiting is not None

    def selected(self) -> i64:
        """The database that the stream has selected at the current offset."""
        client = self.client
        return self.database if client is None else client.db.index

    def offset(self) -> i64:
        """The applied offset."""
        return self.stream.offset() + self.applied - self.forwarded

    def read_offset(self) -> i64:
        """The received offset."""
        return self.stream.offset() - self.forwarded + self.fed_bytes

    def apply(self, data: bytes) -> None:
        """Apply the complete commands in order, and forward them unchanged to our own replicas.

        Raises ProtocolError, WriteFailed and ServerEnds.
        """
        engine = self.engine
        state = engine.state
        parser = self.parser
        client = self.client
        assert client is not None
        if data:
            self.raw.append(data)
            self.fed_bytes += len(data)
            parser.feed(data)
        client.last_interaction_us = engine.loop_state.now_us
        client.input_total_bytes += len(data)
        out = client.reply.out
        hid: bool = state.hides_expired
        try:
            # A closing client runs nothing, so the offset must not advance.
            while not client.close_after_reply:
                argv = self.next_command(client)
                if argv is None:
                    break
                if engine.server_flags.bits & SERVER_DISK_ERROR:
                    self.check_disk(argv)
                self.stream.record_requirements(argv, self.read_offset() - parser.buffered_bytes())
                errors: i64 = engine.statistics.error_replies
                queued = client.queued
                state.hides_expired = False
                engine.execute(client, argv)
                state.hides_expired = hid
                if len(out) > 0:
                    if out[0] == 45 or engine.statistics.error_replies != errors:
                        self.check_reply(argv, queued or [], out.getvalue())
                    out.truncate(0)
                if self.client is not client:
                    return  # the command ended this link
                if client.queued is None:
                    self.applied = self.fed_bytes - parser.buffered_bytes()
                    if len(argv) == 2 and argv[0] == b"PING" and self.on_marker is not None:
                        self.on_marker(argv[1])
        finally:
            state.hides_expired = hid
        self.forward()

    def next_command(self, client: Client) -> list[bytes] | None:
        """None if it is incomplete, or must wait."""
        engine = self.engine
        argv = self.waiting
        if argv is None:
            argv = self.parser.next()
        self.waiting = None
        if argv is not None and engine.guard.is_on:
            command = engine.commands.find(argv)
            if command is not None and len(argv) >= abs(int(command.arity)):
                if engine.snapshot_waits.must_wait(client, command, argv):
                    self.waiting = argv
                    return None
        if argv is not None:
            library = engine.commands.library_of_write(argv)
            if len(library) > 0 and engine.state.awaits_library(library, 0.0):
                self.waiting = argv
                return None
        return argv

    def forward(self) -> None:
        """Append the applied bytes to the backlog."""
        left: i64 = self.applied - self.forwarded
        if left <= 0:
            return
        self.forwarded = self.applied
        stream = self.stream
        taken: i64 = 0
        for piece in self.raw:
            size: i64 = len(piece)
            taken += 1
            if size <= left:
                stream.pass_on(piece)
                left -= size
                if left == 0:
                    self.raw = self.raw[taken:]
                    break
            else:
                stream.pass_on(piece[:left])
                self.raw = [piece[left:]] + self.raw[taken:]
                break
        self.record_fed()

    def record_fed(self) -> None:
        """Record which AOF offset corresponds to the current replication offset, for REPLCONF ACK ... FACK."""
        backend = self.engine.backends.durability
        if backend.is_on() and len(self.durable_pairs) < OLDEST_PAIRS:
            self.durable_pairs.append((backend.fed_bytes(), self.stream.offset()))

    def find_durable_offset(self) -> i64:
        """The replication offset that is durable in the AOF; -1 without an AOF."""
        backend = self.engine.backends.durability
        durable: i64 = backend.durable_bytes()
        if not backend.is_on() or durable < 0:
            return -1
        pairs = self.durable_pairs
        while pairs and pairs[0][0] <= durable:
            self.durable_offset = pairs.pop(0)[1]
        return self.durable_offset

    def check_disk(self, argv: list[bytes]) -> None:
        """While persistence fails, exit on a write command, unless `replica-ignore-disk-write-errors` is set."""
        engine = self.engine
        command = engine.commands.find(argv)
        if command is None or not command.flags & WRITE:
            return
        if not engine.config.settings.replica_ignore_disk_write_errors:
            raise ServerEnds(
                "Replica was unable to write command to disk (replica-ignore-disk-write-errors no). Exiting."
            )
        if engine.loop_state.now_us >= self.next_disk_warning_us:
            self.next_disk_warning_us = engine.loop_state.now_us + DISK_WARNING_PERIOD_US
            engine.backends.log.warning(
                "Replica is applying a command even though it is unable to write to disk."
            )

    def check_reply(self, argv: list[bytes], queued: list[list[bytes]], data: bytes) -> None:
        """Record the errors in a reply, including those inside the reply to EXEC."""
        reader = ReplyReader()
        reader.feed(data)
        reply = reader.next()
        is_exec: bool = argv[0].lower() == b"exec"
        if isinstance(reply, ErrorReply):
            self.record_error(
                argv, reply.message, any([loses_data(each) for each in (queued if is_exec else [argv])])
            )
        elif is_exec and isinstance(reply, list):
            for request, item in zip(queued, reply, strict=True):
                if isinstance(item, ErrorReply):
                    self.record_error(request, item.message, loses_data(request))

    def record_error(self, argv: list[bytes], message: bytes, diverges: bool) -> None:
        """Log a command that succeeded on the primary but failed here. If `diverges`, raise WriteFailed or exit."""
        engine = self.engine
        engine.statistics.unexpected_error_replies += 1
        name = printable(argv[0].lower())
        engine.backends.log.warning(
            "== CRITICAL == This replica is sending an error to its master: "
            f"'{error_for_log(engine.config, message)}' after processing the command '{name}'"
        )
        if not diverges:
            return
        reason = f"the command '{name}' from the primary could not be applied"
        settings = engine.config.settings
        behavior = settings.propagation_error_behavior
        if behavior == b"panic" or (behavior == b"panic-on-replicas" and settings.replica_read_only):
            raise ServerEnds(f"Exiting (propagation-error-behavior {behavior.decode()}): {reason}")
        raise WriteFailed(reason)
