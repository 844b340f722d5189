"""Replays a replication stream that `backup follow` stored on top of its snapshot.

This process acts as the primary of a temporary server. As a replica, that server does not delete keys which
have expired since. It is not a cluster node, so the commands of atomic slot migration are interpreted here.
Redis before 7.0 replicates relative TTLs; they are counted from the arrival of the write.
"""

from __future__ import annotations

import itertools
import socket
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.backup.archive import Frame, KeyCount
from gossamer.ops.backup.migration_events import MigrationEvent, migration_event, slots_in
from gossamer.ops.backup.records import Manifest
from gossamer.ops.backup.scratch import ANSWER_S, POLL_S, START_S, ScratchServer
from gossamer.ops.backup.unknown_commands import remedy_for, unknown_among
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.data.dataset import TIME_MAX_MS, Part
from gossamer.ops.data.reader import Discarding
from gossamer.ops.data.write_stream import WriteStream, first_database
from gossamer.rdb.format import PAYLOAD_FOOTER_BYTES
from gossamer.rdb.payload import with_footer
from gossamer.rdb.transfer.entries import EntryReader
from gossamer.resp.write_stream import StreamEncoder, relative_ttl_index

READ_BYTES: Final = 1 << 18
PROMPT_CHECKS: Final = 8
HISTORY: Final = b"b" * 40
INTERPRETED: Final = frozenset(  # see `apply_write`
    b"TRIMSLOTS SFLUSH CLUSTER RESTORE RESTORE-ASKING EXPIRE PEXPIRE SETEX PSETEX".split()
)
ADVICE: Final = (
    "for data of modules, install their extras or name a server that has them with --replay-server"
)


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
        # Whether to delete the keys of a failed slot import. Not for old Gossamer releases, whose backups have no
        # checkpoints: they could keep such keys, and sent DEL for those they dropped.
        self.drops_failed_imports = manifest.has_checkpoints or manifest.server.startswith("valkey 9")
        self.offset = 0
        self.arrived_ms = 0  # when the writes that are being replayed were received
        self.clock_lead_ms = snapshot.clock_lead_ms
        self.outgoing = StreamEncoder(0)
        self.progress = progress
        self.imports: dict[bytes, set[int]] = {}  # the slots of each unfinished atomic import
        with ExitStack() as resources:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                arguments = ["--replicaof", "127.0.0.1", str(listener.getsockname()[1])]
                self.server = resources.enter_context(ScratchServer(manifest.server, arguments, program))
                listener.settimeout(START_S)
                try:
                    self.peer = resources.enter_context(listener.accept()[0])
                    self.peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    self.send_snapshot(snapshot)
                    self.send_stream(stream)
                except (ConnectionError, TimeoutError, Unreachable):
                    raise self.server.failure(f"cannot replay {snapshot.name} ({self.advice()})") from None
            part.key_estimate = self.server.key_count()
            part.importing = self.importing()
            self.read = resources.enter_context(closing(self.server.snapshot())).read
            self.close = resources.pop_all().close

    def advice(self) -> str:
        unknown = unknown_among(self.outgoing.names)
        return remedy_for(unknown) if unknown else ADVICE

    def receive(self) -> bytes:
        if data := self.peer.recv(READ_BYTES):
            return data
        raise ConnectionError

    def send_snapshot(self, snapshot: Part) -> None:
        self.peer.settimeout(ANSWER_S)
        requests, name = WriteStream(), b""
        while name != b"PSYNC":
            for argv in requests.commands(self.receive()):
                name = argv[0]
                if name != b"PSYNC":
                    self.peer.sendall(b"+PONG\r\n" if name == b"PING" else b"+OK\r\n")
        self.peer.sendall(b"+FULLRESYNC %b 0\r\n$%d\r\n" % (HISTORY, snapshot.size_bytes))
        with closing(snapshot.opener()) as source:

            def pass_on(size: int) -> bytes:
                data = source.read(size)
                self.peer.sendall(data)
                self.progress.advance(len(data))
                return data

            reader = EntryReader(pass_on, True, Discarding())
            while reader.batch(READ_BYTES):
                pass
            while pass_on(READ_BYTES):
                pass
        self.outgoing.db_index = first_database(dict(reader.aux()))
        self.wait()

    def send_stream(self, stream: Iterable[Frame | KeyCount]) -> None:
        writes = WriteStream(self.outgoing.db_index)
        for item in stream:
            if isinstance(item, KeyCount):
                self.reconcile(item)
                continue
            self.arrived_ms, data = item
            self.outgoing.add_units(writes.units(data), INTERPRETED, self.apply_write)
            self.progress.advance(len(data))
            if self.outgoing.size_bytes() >= READ_BYTES:
                self.flush()
        self.wait()
        if self.server.info("stats").required_number("unexpected_error_replies"):
            raise self.server.failure(f"could not replay some writes ({self.advice()})")

    def reconcile(self, source: KeyCount) -> None:
        """Record the first offset at which the replay has fewer, or more, keys than the source had."""
        self.wait()
        keys = self.server.key_count()
        text = (
            f"at offset {source.offset} the source had {number_of(source.keys, 'key')} and the replay {keys}"
        )
        if keys < source.keys:
            self.part.missing = self.part.missing or text
        elif keys > source.keys and not self.importing():  # a server does not count what it is importing
            self.part.surplus = self.part.surplus or text

    def apply_write(self, db_index: int, argv: list[bytes]) -> None:
        match argv:
            case [b"TRIMSLOTS", _, _, *bounds] | [b"SFLUSH", *bounds]:
                self.delete_slots(slots_in(bounds))
            case [b"CLUSTER", subcommand, slot, *_] if subcommand.upper() == b"FLUSHSLOT":
                self.delete_slots({int(slot)})
            case [b"CLUSTER", *_]:
                if event := migration_event(argv):
                    self.record_migration(event)
            case [b"RESTORE" | b"RESTORE-ASKING" as name, key, ttl, payload, *options]:
                if payload.endswith(bytes(8)):  # Redis omits the checksum in a migration
                    version = int.from_bytes(payload[-10:-8], "little")
                    payload = with_footer(payload[:-PAYLOAD_FOOTER_BYTES], version)
                if int(ttl) and b"ABSTTL" not in map(bytes.upper, options):
                    ttl, options = self.expiry_time(ttl, False), [*options, b"ABSTTL"]
                self.send(db_index, [name, key, ttl, payload, *options])
            case [b"EXPIRE" | b"PEXPIRE" as name, key, ttl, *_]:
                self.send(db_index, [b"PEXPIREAT", key, self.expiry_time(ttl, name == b"EXPIRE")])
            case [b"SETEX" | b"PSETEX" as name, key, ttl, value]:
                self.set_expiring(db_index, key, value, self.expiry_time(ttl, name == b"SETEX"))
            case [b"SET", key, value, *_] if at := relative_ttl_index(argv):
                self.set_expiring(
                    db_index, key, value, self.expiry_time(argv[at + 1], argv[at].upper() == b"EX")
                )
            case _:
                self.send(db_index, argv)

    def expiry_time(self, ttl: bytes, is_in_seconds: bool) -> bytes:
        ttl_ms = int(ttl) * (1000 if is_in_seconds else 1)
        return b"%d" % min(self.arrived_ms + self.clock_lead_ms + ttl_ms, TIME_MAX_MS)

    def set_expiring(self, db_index: int, key: bytes, value: bytes, at_ms: bytes) -> None:
        """Send two commands, because a --replay-server before Redis 6.2 has no PXAT."""
        self.send(db_index, [b"SET", key, value])
        self.send(db_index, [b"PEXPIREAT", key, at_ms])

    def record_migration(self, event: MigrationEvent) -> None:
        if not event.is_over:
            self.imports[event.name] = event.imported
        elif (slots := self.imports.pop(event.name, None)) and event.drops_keys and self.drops_failed_imports:
            self.delete_slots(slots)

    def importing(self) -> set[int]:
        return set().union(*self.imports.values())

    def delete_slots(self, slots: set[int]) -> None:
        self.wait()
        for db_index, key in list(self.keys_in(slots)):
            self.send(db_index, [b"DEL", key])

    def keys_in(self, slots: set[int]) -> Iterator[tuple[int, bytes]]:
        """Yield the keys in these slots. They are read from a snapshot, because SCAN would hide expired keys."""
        with closing(self.server.snapshot()) as snapshot:
            reader = EntryReader(snapshot.read, True, Discarding())
            while batch := reader.batch(READ_BYTES):
                yield from ((entry.db_index, entry.key) for entry in batch if key_slot(entry.key) in slots)

    def send(self, db_index: int, argv: list[bytes]) -> None:
        self.outgoing.add(db_index, argv)
        if self.outgoing.size_bytes() >= READ_BYTES:
            self.flush()

    def flush(self) -> None:
        data = self.outgoing.pop_bytes()
        self.peer.sendall(data)
        self.offset += len(data)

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
