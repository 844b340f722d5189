"""Replays recorded writes on top of a snapshot: those of a backup's archive, and those of an append-only file (AOF).

This process acts as the primary of a temporary server. As a replica, that server does not delete keys which
have expired since. It is not a cluster node, so the commands of atomic slot migration are interpreted here.
Redis before 7.0 records relative TTLs; they are counted from the time that the caller gives for the write.

Invariants: if the server cannot apply a write, the replay fails; any local user can connect to our port, so no data is
sent before the peer has given the password that only the temporary server was told.
"""

from __future__ import annotations

import hmac
import itertools
import socket
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.base.errors import CorruptError
from gossamer.ops.backup.archive import Frame, KeyCount
from gossamer.ops.backup.migration_events import MigrationEvent, migration_event, slots_in
from gossamer.ops.backup.scratch import ANSWER_S, MEMORY_CHECK_BYTES, POLL_S, START_S, ScratchServer
from gossamer.ops.backup.unknown_commands import INTERPRETED, remedy_for, unknown_among
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.console import print_error
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.readable import Readable
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.data.dataset import TIME_MAX_MS, DataError, Name, Part
from gossamer.ops.data.reader import Discarding
from gossamer.ops.data.recorded_writes import RELATIVE_TTL, Command, Piece, WriteScanner
from gossamer.ops.data.write_stream import WriteStream, first_database
from gossamer.ops.stores.backup_records import Manifest
from gossamer.rdb.format import PAYLOAD_FOOTER_BYTES
from gossamer.rdb.payload import with_footer
from gossamer.rdb.transfer.entries import Entry, EntryReader
from gossamer.resp.requests import request_bytes

READ_BYTES: Final = 1 << 18
PROMPT_CHECKS: Final = 8
HISTORY: Final = b"b" * 40
SCRIPT_CALLS: Final = frozenset((b"EVAL", b"EVALSHA"))  # only Redis before 7.0 replicates them
ADVICE: Final = (
    "for data of modules, install their extras or name a server that has them with --replay-server"
)


class Replay:
    """The link to the temporary server. Call `load`, and then `apply` with the pieces of `scanner`."""

    def __init__(self, server: ScratchServer, peer: socket.socket, memory_limit_bytes: int) -> None:
        self.server = server
        self.peer = peer
        self.memory_limit_bytes = memory_limit_bytes  # 0: none. A replica ignores maxmemory.
        self.unchecked_bytes = 0
        self.scanner = WriteScanner(INTERPRETED)
        self.outgoing = bytearray()
        self.offset = 0
        self.drops_failed_imports = True  # whether to delete the keys of a failed slot import
        self.imports: dict[bytes, set[int]] = {}  # the slots of each unfinished atomic import

    def receive(self) -> bytes:
        if data := self.peer.recv(READ_BYTES):
            return data
        raise ConnectionError

    def answer_handshake(self, password: bytes) -> None:
        self.peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.peer.settimeout(ANSWER_S)
        requests, name, is_ours = WriteStream(), b"", False
        while name != b"PSYNC":
            for argv in requests.commands(self.receive()):
                name = argv[0]
                if name == b"AUTH":
                    is_ours = hmac.compare_digest(argv[-1], password)
                if name != b"PSYNC":
                    self.peer.sendall(b"+PONG\r\n" if name == b"PING" else b"+OK\r\n")
        if not is_ours:
            raise DataError("another process has connected in place of the temporary server, and got no data")

    def load(
        self, snapshot: Readable, size_bytes: int, progress: Progress, db_index: int | None = None
    ) -> None:
        """Send the snapshot. The writes begin in `db_index`, or else in the database that its header names."""
        self.peer.sendall(b"+FULLRESYNC %b 0\r\n$%d\r\n" % (HISTORY, size_bytes))

        def pass_on(size: int) -> bytes:
            data = snapshot.read(size)
            self.transmit(data)
            progress.advance(len(data))
            return data

        try:
            if db_index is None:
                reader = EntryReader(pass_on, False, Discarding())
                reader.batch(1)
                db_index = first_database(dict(reader.aux()))
            while pass_on(READ_BYTES):
                pass
        except ConnectionError:
            while snapshot.read(READ_BYTES):  # if it is damaged, its own checksum gives the better message
                pass
            raise
        self.scanner.db_index = db_index
        self.wait()

    def apply(self, pieces: Iterable[Piece], at_ms: int) -> None:
        """`at_ms` is when the source has made these writes, by its own clock."""
        for piece in pieces:
            if isinstance(piece, Command):
                self.interpret(piece, at_ms)
            else:
                self.outgoing += piece
        if len(self.outgoing) >= READ_BYTES:
            self.flush()

    def finish(self) -> None:
        self.wait()
        self.check_memory()
        if self.server.info("stats").required_number("unexpected_error_replies"):
            raise self.server.failure(f"could not replay some writes ({self.advice()})")

    def advice(self) -> str:
        unknown = unknown_among(self.scanner.names)
        return remedy_for(unknown) if unknown else ADVICE

    def interpret(self, command: Command, at_ms: int) -> None:
        match argv := command.argv:
            case [b"RESTORE" | b"RESTORE-ASKING" as name, key, ttl, payload, *options]:
                if payload.endswith(bytes(8)):  # Redis omits the checksum in a migration
                    version = int.from_bytes(payload[-10:-8], "little")
                    payload = with_footer(payload[:-PAYLOAD_FOOTER_BYTES], version)
                if ttl != b"0" and b"ABSTTL" not in map(bytes.upper, options):
                    ttl, options = expiry_time(at_ms, ttl, False), [*options, b"ABSTTL"]
                self.send([name, key, ttl, payload, *options])
            case [b"EXPIRE" | b"PEXPIRE" as name, key, ttl, *options]:
                self.send([b"PEXPIREAT", key, expiry_time(at_ms, ttl, name == b"EXPIRE"), *options])
            case [b"SETEX" | b"PSETEX" as name, key, ttl, value]:
                self.set_expiring(key, value, expiry_time(at_ms, ttl, name == b"SETEX"))
            case [b"SET", key, value, *options]:
                for option, ttl in itertools.pairwise(options):
                    if option in RELATIVE_TTL and ttl.isdigit():
                        return self.set_expiring(key, value, expiry_time(at_ms, ttl, option.upper() == b"EX"))
                self.send(argv)
            case [b"TRIMSLOTS", _, _, *bounds] | [b"SFLUSH", *bounds]:
                self.delete_slots(slots_in(bounds), command)
            case [b"CLUSTER", subcommand, slot, *_] if subcommand.upper() == b"FLUSHSLOT":
                self.delete_slots(slots_in([slot, slot]), command)
            case [b"CLUSTER", *_]:
                if event := migration_event(argv):
                    self.record_migration(event, command)
            case [b"PING" | b"REPLCONF", *_]:
                pass
            case _:
                self.send(argv)

    def set_expiring(self, key: bytes, value: bytes, at_ms: bytes) -> None:
        """Send two commands, because a --replay-server before Redis 6.2 has no PXAT."""
        self.send([b"SET", key, value])
        self.send([b"PEXPIREAT", key, at_ms])

    def record_migration(self, event: MigrationEvent, command: Command) -> None:
        if not event.is_over:
            self.imports[event.name] = event.imported
        elif (slots := self.imports.pop(event.name, None)) and event.drops_keys and self.drops_failed_imports:
            self.delete_slots(slots, command)

    def importing(self) -> set[int]:
        return set().union(*self.imports.values())

    def delete_slots(self, slots: set[int], command: Command) -> None:
        if command.is_in_transaction:  # its earlier writes may have added keys
            self.send([b"EXEC"])
        self.delete_keys(lambda batch: [entry for entry in batch if key_slot(entry.key) in slots])
        self.send([b"SELECT", b"%d" % command.db_index])
        if command.is_in_transaction:
            self.send([b"MULTI"])

    def delete_expired(self, at_ms: int) -> None:
        """Call it after the last write."""
        self.wait()
        if any((self.server.info("keyspace").database_counts("expires") or {}).values()):
            self.delete_keys(lambda batch: [entry for entry in batch if 0 <= entry.expire_at_ms <= at_ms])

    def delete_keys(self, select: Callable[[list[Entry]], list[Entry]]) -> None:
        """The keys are read from a snapshot, because SCAN would hide expired ones. Another database may be selected."""
        self.wait()
        found: list[Name] = []
        with closing(self.server.snapshot()) as snapshot:
            reader = EntryReader(snapshot.read, True, Discarding())
            while batch := reader.batch(READ_BYTES):
                found += [(entry.db_index, entry.key) for entry in select(batch)]
        for db_index, names in itertools.groupby(found, key=lambda name: name[0]):
            self.send([b"SELECT", b"%d" % db_index])
            for _, key in names:
                self.send([b"DEL", key])

    def send(self, argv: list[bytes]) -> None:
        self.outgoing += request_bytes(argv)
        if len(self.outgoing) >= READ_BYTES:
            self.flush()

    def flush(self) -> None:
        self.transmit(self.outgoing)
        self.offset += len(self.outgoing)
        self.outgoing = bytearray()

    def transmit(self, data: bytes | bytearray) -> None:
        self.peer.sendall(data)
        self.server.expect(len(data), self.memory_limit_bytes)
        self.unchecked_bytes += len(data)
        if self.unchecked_bytes >= MEMORY_CHECK_BYTES:
            self.check_memory()

    def check_memory(self) -> None:
        self.unchecked_bytes, limit_bytes = 0, self.memory_limit_bytes
        if limit_bytes and self.server.info("memory").required_number("used_memory") > limit_bytes:
            raise DataError("it does not fit into memory")

    def wait(self) -> None:
        """Wait until the server has applied everything. It closes the connection if it cannot.

        The server reads more of the stream whenever it answers, so the first checks need no pause.
        """
        self.flush()
        for checks in itertools.count():
            self.peer.settimeout(0 if checks < PROMPT_CHECKS else POLL_S)
            with suppress(TimeoutError, BlockingIOError):
                self.receive()
            status = ReplicationStatus(self.server.info("replication"))
            if status.is_linked and status.offset == self.offset:
                break
        self.peer.settimeout(ANSWER_S)


def expiry_time(at_ms: int, ttl: bytes, is_in_seconds: bool) -> bytes:
    """An invalid TTL is returned unchanged, for the server to reject."""
    if not ttl.removeprefix(b"-").isdigit():
        return ttl
    return b"%d" % min(at_ms + int(ttl) * (1000 if is_in_seconds else 1), TIME_MAX_MS)


@contextmanager
def replaying(
    name: str, start: Callable[[list[str]], ScratchServer], link: ExitStack, memory_limit_bytes: int = 0
) -> Iterator[Replay]:
    """When the block ends, the server has applied everything. Raises DataError.

    `start` gets the server's directives. The server gives snapshots until `link` is closed.
    """
    password = runtime.token_hex(16).encode()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        primary = ["--replicaof", "127.0.0.1", str(listener.getsockname()[1])]
        with TemporaryDirectory(prefix="gossamer-") as private:
            login = Path(private, "login.conf")  # a command line is public
            login.write_bytes(b"masterauth %b\n" % password)
            server = start([*primary, "--repl-diskless-load", "on-empty-db", "--include", str(login)])
        listener.settimeout(START_S)
        replay = None
        try:
            replay = Replay(server, link.enter_context(listener.accept()[0]), memory_limit_bytes)
            replay.answer_handshake(password)
            yield replay
            replay.finish()
        except ConnectionError, TimeoutError, Unreachable:
            raise server.failure(f"cannot replay {name} ({replay.advice() if replay else ADVICE})") from None


class ReplayedSnapshot:
    """The snapshot that a shard would have given at a past moment. `read` works as for any snapshot.

    What the replay finds out about the keys is recorded in `part`.
    """

    def __init__(
        self,
        snapshot: Part,
        part: Part,
        stream: Iterable[Frame | KeyCount],
        manifest: Manifest,
        progress: Progress,
        program: str,
    ) -> None:
        self.part = part
        with ExitStack() as resources:

            def start(directives: list[str]) -> ScratchServer:
                return resources.enter_context(ScratchServer(manifest.server, directives, program))

            with replaying(snapshot.name, start, resources) as replay:
                # Old Gossamer releases, whose backups have no checkpoints, could keep the keys of a failed import.
                # They sent DEL for those that they dropped.
                replay.drops_failed_imports = manifest.has_checkpoints or manifest.server.startswith(
                    "valkey 9"
                )
                with closing(snapshot.opener()) as source:
                    replay.load(source, snapshot.size_bytes, progress)
                self.send_stream(replay, stream, snapshot.clock_lead_ms, progress)
            if replay.scanner.names & SCRIPT_CALLS:
                print_error(
                    "warning: the source has replicated scripts instead of their effects. "
                    "Keys to which a script gave a relative TTL will expire too late"
                )
            part.key_estimate = replay.server.key_count()
            part.importing = replay.importing()
            self.read = resources.enter_context(closing(replay.server.snapshot())).read
            self.close = resources.pop_all().close

    def send_stream(
        self, replay: Replay, stream: Iterable[Frame | KeyCount], clock_lead_ms: int, progress: Progress
    ) -> None:
        for item in stream:
            if isinstance(item, KeyCount):
                self.reconcile(replay, item)
                continue
            arrived_ms, data = item
            try:
                replay.scanner.feed(data)
            except CorruptError as error:
                raise DataError(f"the replication stream is damaged: {error.reason}") from None
            replay.apply(replay.scanner.pieces(), arrived_ms + clock_lead_ms)
            progress.advance(len(data))

    def reconcile(self, replay: Replay, source: KeyCount) -> None:
        """Record the first offset at which the replay has fewer, or more, keys than the source had."""
        replay.wait()
        keys = replay.server.key_count()
        text = (
            f"at offset {source.offset} the source had {number_of(source.keys, 'key')} and the replay {keys}"
        )
        if keys < source.keys:
            self.part.missing = self.part.missing or text
        elif keys > source.keys and not replay.importing():  # a server does not count what it is importing
            self.part.surplus = self.part.surplus or text
