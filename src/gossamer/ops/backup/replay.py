"""Replays an archived replication stream on top of its snapshot.

This process acts as the primary of a temporary server. As a replica, that server does not delete keys which
have expired since. It is not a cluster node, so the commands of atomic slot migration are interpreted here.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.backup.scratch import ANSWER_S, POLL_S, START_S, ScratchServer
from gossamer.ops.data.dataset import Part
from gossamer.ops.data.extras import ModuleRecord
from gossamer.ops.data.reader import Discarding
from gossamer.ops.data.write_stream import WriteStream, first_database
from gossamer.rdb.entries import EntryReader
from gossamer.rdb.format import PAYLOAD_FOOTER_BYTES
from gossamer.rdb.payload import with_footer
from gossamer.resp.requests import request_bytes

READ_BYTES: Final = 1 << 18
FOREVER_S: Final = 1_000_000
HISTORY: Final = b"b" * 40
ADVICE: Final = (
    "for data of modules, install their extras or name a server that has them with --replay-server"
)


def slots_in(bounds: Sequence[bytes]) -> set[int]:
    """The slots of ranges given as first, last, first, last ..."""
    numbers = [int(bound) for bound in bounds if bound.isdigit()]
    return {slot for a, b in zip(numbers[::2], numbers[1::2], strict=False) for slot in range(a, b + 1)}


class Replayed:
    """The snapshot that a shard would have given at a past moment. `read` works as for any snapshot."""

    def __init__(self, snapshot: Part, stream: Iterable[bytes], server: str, program: str = "") -> None:
        self.offset = 0
        self.outgoing = bytearray()
        self.db_index = 0
        self.module_aux: list[bytes] = []  # of the snapshot, if the server does not keep it
        self.program = program
        self.imports: dict[bytes, set[int]] = {}  # the slots of each unfinished atomic import
        with ExitStack() as resources:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                arguments = ["--replicaof", "127.0.0.1", str(listener.getsockname()[1])]
                arguments += ["--repl-timeout", str(FOREVER_S)]
                self.server = resources.enter_context(ScratchServer(server, arguments, program))
                listener.settimeout(START_S)
                try:
                    self.peer = resources.enter_context(listener.accept()[0])
                    self.send_snapshot(snapshot)
                    self.send_stream(stream)
                except (ConnectionError, TimeoutError):
                    raise self.server.failure(f"cannot replay {snapshot.name} ({ADVICE})") from None
            self.result = resources.enter_context(closing(self.server.snapshot()))
            self.resources = resources.pop_all()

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
                return data

            reader = EntryReader(pass_on, True, Discarding())
            while reader.batch(READ_BYTES):
                pass
            while pass_on(READ_BYTES):
                pass
        self.db_index = first_database(dict(reader.aux()))
        if not self.program:
            self.module_aux = [raw for _, raw in reader.module_aux() if ModuleRecord(raw).definitions is None]
        self.wait()

    def send_stream(self, stream: Iterable[bytes]) -> None:
        writes = WriteStream(self.db_index)
        for data in stream:
            for unit in writes.units(data):
                for db_index, argv in unit:
                    self.take(db_index, argv)
        self.wait()
        if self.server.info("stats").get("unexpected_error_replies", "0") != "0":
            raise self.server.failure(f"could not replay some writes ({ADVICE})")

    def take(self, db_index: int, argv: list[bytes]) -> None:
        match argv:
            case [b"TRIMSLOTS", _, _, *bounds] | [b"SFLUSH", *bounds]:
                self.delete_slots(slots_in(bounds))
            case [b"CLUSTER", subcommand, slot, *_] if subcommand.upper() == b"FLUSHSLOT":
                self.delete_slots({int(slot)})
            case [b"CLUSTER", *words]:
                self.note_migration(words)
            case [b"RESTORE", key, ttl, payload, *options] if payload.endswith(bytes(8)):
                version = int.from_bytes(payload[-10:-8], "little")  # Redis omits the checksum in a migration
                payload = with_footer(payload[:-PAYLOAD_FOOTER_BYTES], version)
                self.send(db_index, [b"RESTORE", key, ttl, payload, *options])
            case _:
                self.send(db_index, argv)

    def note_migration(self, words: list[bytes]) -> None:
        match words[1:]:
            case [b"ESTABLISH", b"SOURCE", _, b"NAME", name, b"SLOTSRANGE", *bounds]:  # Valkey
                self.imports[name] = slots_in(bounds)
            case [b"FINISH", b"STATE", state, b"NAME", name, *_]:
                slots = self.imports.pop(name, set())
                # Gossamer names states in lower case, and sends a DEL for each key of a failed import that it drops.
                if state.isupper() and state != b"SUCCESS":
                    self.delete_slots(slots)
            case [b"CONF", b"ASM-TASK", task] if b":import:" in task:  # Redis
                name, *_, state, ranges = task.split(b":")
                self.imports[name] = slots_in(ranges.replace(b"-", b" ").split())
                if state in (b"completed", b"failed", b"canceled"):
                    del self.imports[name]

    def importing(self) -> set[int]:
        return set().union(*self.imports.values())

    def delete_slots(self, slots: set[int]) -> None:
        self.wait()
        for db_index, key in list(self.keys_in(slots)):
            self.send(db_index, [b"DEL", key])

    def keys_in(self, slots: set[int]) -> Iterator[tuple[int, bytes]]:
        """From a snapshot, because SCAN would hide the keys that have expired since."""
        with closing(self.server.snapshot()) as snapshot:
            reader = EntryReader(snapshot.read, True, Discarding())
            while batch := reader.batch(READ_BYTES):
                yield from ((entry.db_index, entry.key) for entry in batch if key_slot(entry.key) in slots)

    def send(self, db_index: int, argv: list[bytes]) -> None:
        if db_index != self.db_index:
            self.db_index = db_index
            self.outgoing += request_bytes([b"SELECT", b"%d" % db_index])
        self.outgoing += request_bytes(argv)
        if len(self.outgoing) >= READ_BYTES:
            self.flush()

    def flush(self) -> None:
        self.peer.sendall(self.outgoing)
        self.offset += len(self.outgoing)
        self.outgoing.clear()

    def wait(self) -> None:
        """Wait until the server has applied everything. It closes the connection if it cannot."""
        self.flush()
        self.peer.settimeout(POLL_S)
        while True:
            with suppress(TimeoutError):
                self.receive()
            fields = self.server.info("replication")
            if fields.get("master_link_status") == "up" and fields.get("slave_repl_offset") == str(
                self.offset
            ):
                break
        self.peer.settimeout(ANSWER_S)

    def read(self, size: int) -> bytes:
        return self.result.read(size)

    def close(self) -> None:
        self.resources.close()
