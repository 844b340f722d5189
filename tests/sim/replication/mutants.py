"""Mutants of replication, each breaking one rule: the simulator must detect every mutant.

Owns the mutants, each a patch of one real method. They can only be made where the sources are run as they
are (interpreted): a compiled class cannot be patched.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from gossamer.base.copies import Copy
from gossamer.engine.client import ClientTransport
from gossamer.engine.engine import Engine
from gossamer.replication.backlog import Backlog
from gossamer.replication.backlog_file import BacklogFile, ChunkStore
from gossamer.replication.disk_backlog import DiskBacklog
from gossamer.replication.history import History
from gossamer.replication.incoming_snapshot import IncomingSnapshot
from gossamer.replication.incoming_stream import IncomingStream
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.replicas import Replicas
from gossamer.replication.safe_start import SafeStart
from gossamer.replication.stream import ReplicationStream
from gossamer.replication.sync_guard import SyncGuard
from sim import simulation
from sim.replication.seeds import run_of
from sim.simulation import Detection, Make, Patch, edit, patched


def instead(function: Callable[..., Any]) -> Make:
    """A method in the place of the real one."""
    return lambda original: function


def skips_a_byte(original: Any) -> Any:
    def read(self: Backlog, offset: int, most: int) -> bytes:
        data: bytes = original(self, offset, most)
        return data[1:] if offset == self.first and len(data) > 1 and offset > 1 else data

    return read


def holds_too_much(self: Backlog, offset: int) -> bool:
    return self.first - 40 <= offset <= self.end + 1


def any_offset(self: ReplicationStream, replication_id: bytes, offset: int) -> bool:
    return replication_id in (self.replication_id, self.second_id)


def keeps_its_id(self: ReplicationStream, replication_id: bytes) -> None:
    self.second_offset = self.offset() + 1
    self.database = -1


def promotes_one_byte_late(original: Any) -> Any:
    def promote(self: ReplicationStream, replication_id: bytes) -> None:
        original(self, replication_id)
        self.earlier_ids[self.second_id] += 1 << 40

    return promote


def forgets_to_select_after_promotion(original: Any) -> Any:
    def promote(self: ReplicationStream, replication_id: bytes) -> None:
        original(self, replication_id)
        self.database = 0

    return promote


def never_selects(self: ReplicationStream, db_index: int) -> None:
    self.database = db_index


def tells_of_no_transaction(self: ReplicationStream) -> None:
    """MULTI is left out, EXEC is not."""


def keeps_the_id_without_a_backlog(self: Replicas) -> None:
    self.engine.effects.feeds.remove(self.stream)
    self.stream.close()


def opens_under_the_old_id(self: Replicas) -> None:
    if self.stream.backlog is None:
        self.keep_stream()
        self.engine.effects.feeds.append(self.stream)


def tells_an_offset_too_low(original: Any) -> Any:
    def begin_bulk(self: Replicas, replica: Any, position: int) -> None:
        original(self, replica, position if position < 60 else position - 37)

    return begin_bulk


def starts_the_stream_too_late(original: Any) -> Any:
    def put_online(self: Replicas, replica: Any) -> None:
        if replica.position:
            replica.position = self.stream.offset() + 1
        original(self, replica)

    return put_online


def propagates_as_a_replica(original: Any) -> Any:
    def become_replica(self: Replicas) -> None:
        original(self)
        self.engine.effects.feeds.append(self.stream)

    return become_replica


def expires_by_itself(original: Any) -> Any:
    def become_replica(self: Engine) -> None:
        original(self)
        self.state.expires_now = True

    return become_replica


def hides_from_the_stream(original: Any) -> Any:
    """The primary's commands do not see expired keys."""

    def apply(self: IncomingStream, data: bytes) -> None:
        state = self.engine.state
        client = self.client
        assert client is not None
        self.raw.append(data)
        self.fed_bytes += len(data)
        self.parser.feed(data)
        while True:
            argv = self.parser.next()
            if argv is None:
                break
            state.hides_expired = True
            self.engine.execute(client, argv)
            client.reply.out.truncate(0)
            if self.client is not client:
                return
            if client.queued is None:
                self.applied = self.fed_bytes - self.parser.buffered_bytes()
        self.forward()

    return apply


def acknowledges_what_it_read(self: PrimaryLink) -> None:
    offset = self.incoming.read_offset() + 1
    self.backend.send(b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$%d\r\n%d\r\n" % (len(b"%d" % offset), offset))


def keeps_its_history(self: PrimaryLink) -> None:
    """A replaced data set keeps the replication position of the old one."""


def counts_within_transactions(original: Any) -> Any:
    """The offset moves past MULTI before EXEC has come."""

    def end(self: IncomingStream) -> None:
        client = self.client
        if client is not None and client.queued is not None:
            self.applied = self.fed_bytes - self.parser.buffered_bytes()
        original(self)

    return end


def forgets_the_database(original: Any) -> Any:
    def begin(self: IncomingStream, address: bytes, backend: ClientTransport) -> None:
        self.database = 0
        original(self, address, backend)

    return begin


def asks_for_the_last_byte_again(original: Any) -> Any:
    def send_request(self: PrimaryLink, what: int, argv: list[bytes]) -> None:
        if argv[0] == b"PSYNC" and argv[1] != b"?" and int(argv[2]) > 100:
            argv = [argv[0], argv[1], b"%d" % (int(argv[2]) - 14)]
        original(self, what, argv)

    return send_request


def keeps_the_old_id(original: Any) -> Any:
    """A new id in +CONTINUE is not taken."""

    def continue_stream(self: PrimaryLink, replication_id: bytes) -> None:
        original(self, b"")

    return continue_stream


def keeps_its_replicas(self: Replicas) -> None:
    """No replica is disconnected when the history changes."""


def keeps_the_rest_of_the_old_data(self: IncomingSnapshot) -> None:
    self.engine.keyspace.databases[0].clear()


def gives_a_stream_without_one(original: Any) -> Any:
    def synchronize(self: Replicas, *arguments: Any) -> None:
        self.serves = True
        original(self, *arguments)

    return synchronize


def does_not_wait(self: SafeStart, fields: dict[bytes, bytes]) -> None:
    self.history.restore(fields)


def takes_a_restart_for_a_failover(original: Any) -> Any:
    return lambda self, replication_id, end, by_restart: original(self, replication_id, end, False)


MUTANTS: Final[dict[str, list[Patch]]] = {
    "the backlog loses a byte where it begins": [(Backlog, "read", skips_a_byte)],
    "+CONTINUE for bytes that are gone": [(Backlog, "holds", instead(holds_too_much))],
    "vouches for any offset of the second id": [(ReplicationStream, "shares_history", instead(any_offset))],
    "keeps its primary's id when promoted": [(ReplicationStream, "promote", instead(keeps_its_id))],
    "the second id has no end": [(ReplicationStream, "promote", promotes_one_byte_late)],
    "no SELECT after a promotion": [(ReplicationStream, "promote", forgets_to_select_after_promotion)],
    "no SELECT at all": [(ReplicationStream, "select", instead(never_selects))],
    "EXEC without MULTI": [(ReplicationStream, "begin", instead(tells_of_no_transaction))],
    "the id outlives the backlog": [
        (Replicas, "close_stream", instead(keeps_the_id_without_a_backlog)),
        (Replicas, "open_stream", instead(opens_under_the_old_id)),
    ],
    "an offset before that of the snapshot": [(Replicas, "begin_bulk", tells_an_offset_too_low)],
    "what is written during the snapshot is lost": [(Replicas, "put_online", starts_the_stream_too_late)],
    "a replica tells of its own what it is told": [(Replicas, "become_replica", propagates_as_a_replica)],
    "a replica expires keys by itself": [(Engine, "become_replica", expires_by_itself)],
    "the stream does not find what is due": [(IncomingStream, "apply", hides_from_the_stream)],
    "acknowledges what it has not run": [(PrimaryLink, "acknowledge", instead(acknowledges_what_it_read))],
    "asks to go on from a half loaded data set": [
        (PrimaryLink, "drop_history", instead(keeps_its_history)),
    ],
    "the offset moves within a transaction": [(IncomingStream, "end", counts_within_transactions)],
    "forgets the selected database over a cut": [(IncomingStream, "begin", forgets_the_database)],
    "asks for bytes that it has": [(PrimaryLink, "send_request", asks_for_the_last_byte_again)],
    "does not take a new id": [(PrimaryLink, "continue_stream", keeps_the_old_id)],
    "keeps its replicas over a change of history": [(Replicas, "disconnect_replicas", instead(keeps_its_replicas))],
    "leaves old keys beside a new data set": [(IncomingSnapshot, "empty", instead(keeps_the_rest_of_the_old_data))],
    "serves its replicas without a link of its own": [(Replicas, "synchronize", gives_a_stream_without_one)],
    "the AOF records no history": [(History, "annotation", instead(lambda self, is_first: b""))],
    "a starting primary does not wait": [(SafeStart, "begin", instead(does_not_wait))],
    "an empty primary does not count its replicas": [(SafeStart, "expects_replicas", instead(lambda *_: False))],
    "an outdated primary answers PING": [(SafeStart, "yield_to_replica", instead(lambda *_: None))],
    "a primary gives way after it was written to": [(History, "feed", instead(lambda *_: None))],
    "a restart is taken for a failover": [(Copy, "add_ancestor", takes_a_restart_for_a_failover)],
    "a replica that refuses seems long disconnected": [(SyncGuard, "add_info_fields", instead(lambda *_: None))],
    "the operator's decision does not reach replicas": [(SafeStart, "confirm", instead(SafeStart.decide))],
    "the backlog never uses the disk": edit(DiskBacklog, "usable_bytes", "self.has_failed", "True"),
    "the backlog's file is not checked": edit(ChunkStore, "read", "crc32(data) != chunk.checksum", "False"),
    "the backlog's file takes the last space": edit(ChunkStore, "check_space", "free is None", "True"),
    "the backlog's file stays open": edit(BacklogFile, "close", "self.submit(self.store.close, 0)", "pass"),
    "a disk that has failed is never used again": edit(DiskBacklog, "spill", "self.has_failed = False", "pass"),
    "memory waits for a slow disk without a limit": edit(DiskBacklog, "write_chunks", "self.fail(", "str("),
}  # fmt: skip


def violations_of(seed: int) -> list[str]:
    return run_of(seed).violations


def detect(name: str, seeds: range) -> Detection:
    """The first seed that detects the mutant, and how."""
    with patched(MUTANTS[name]):
        return simulation.detect(name, seeds, violations_of)
