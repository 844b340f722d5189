"""Stores a copy's progress in every shard of the standby, on the connections that carry the writes.

Invariants: a shard's `sent` field is written before any write that it covers, and its `saved` field after all of them.
So the two bound what the shard has, also after it has lost its latest writes in a failover. That holds only within
one connection to one process: after any other event, the copy starts again from the records.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Word, encode, text_of
from gossamer.ops.common.discovery import Connect, as_list
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.reports import NO_INFO
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.copy.copy_checkpoint import Checkpoint, Recorder
from gossamer.ops.copy.mirror import Mirror
from gossamer.ops.data.router import Pipeline, Request, Router, RouterLink
from gossamer.ops.standby.full_memory import despite_limit, eviction_counts, write_records
from gossamer.ops.standby.progress import StoredProgress, layout_of
from gossamer.ops.standby.records import Saved, Sent, encode_slots, placement, record_key
from gossamer.ops.standby.site import Site, StandbyChanged, primary_names
from gossamer.resp.reply_reader import ErrorReply

IDLE_PERIOD_S: Final = 8.0  # between two records that differ only in their time, and by PINGs
RESHARDED_S: Final = 10.0  # a failover this soon after a slot has moved may lose the keys of that slot


def continuous(site: Site, may_reconnect: bool) -> Connect:
    """Opens the connections of one router, but only to the processes that are the site's primaries now.

    A new connection first kills the one that it replaces, whose last requests may still be on their way.
    """
    primaries = set(site.router.addresses)
    opened: dict[Address, tuple[str | None, int]] = {}  # the run ID and the client ID

    def connect(address: Address, access: Access) -> Connection:
        if address not in primaries:
            raise StandbyChanged(f"{address} is a new primary of the standby")
        if address in opened and not may_reconnect:
            site.check_owner()
            raise StandbyChanged(f"the connection to {address} was lost")
        connection = site.connect_writer(address, access)
        with cleanup_on_error(connection.close):
            run_id = info_of(connection, "server").run_id
            if address in opened:
                if opened[address][0] != run_id:
                    raise StandbyChanged(f"{address} has restarted")
                connection.call("CLIENT", "KILL", "ID", opened[address][1])
            opened[address] = run_id, connection.call_integer("CLIENT", "ID")
        return connection

    return connect


def without_pings(checkpoint: Checkpoint) -> Checkpoint:
    streams = [
        replace(each, position=each.position._replace(offset=each.written_offset))
        for each in checkpoint.streams
    ]
    return replace(checkpoint, streams=streams)


class StandbyRecorder(Recorder):
    def __init__(self, site: Site, mirror: Mirror, progress: StoredProgress, stamps: dict[str, int]) -> None:
        self.stamps = stamps
        self.may_run_scripts: bool | None = None
        self.stored_ms = 0  # the time in the last checkpoint that was stored
        self.idle = b""  # for the heartbeat, which stores it
        self.mirror, self.applier, self.shards = mirror, mirror.applier, mirror.shards
        self.router = self.applier.target
        self.state, self.slots = site.known_state, site.slots
        self.clock = site.router.clock(site.router.owners[0])
        self.serial, self.was_complete = progress.serial, progress.was_complete
        self.earlier_complete_ms, self.rejecting = progress.complete_ms, progress.rejecting
        self.layout, self.resharded_s = layout_of(site.router.system), -RESHARDED_S
        self.positions = dict(progress.sent or {})
        self.announcements: list[Pipeline] = []
        self.recorded: Saved | None = None  # without its serial number and time; None after later writes
        self.recorded_s = 0.0
        self.failure: BaseException | None = None

    def fail(self, error: BaseException) -> None:
        """From now on, nothing is written."""
        self.failure = self.failure or error

    def check(self) -> None:
        if self.failure is not None:
            raise self.failure

    @contextmanager
    def writing(self) -> Iterator[None]:
        self.check()
        try:
            yield
        except Exception as error:
            self.fail(error)
            raise

    def complete_ms(self) -> int:
        complete_s = self.mirror.complete_s
        return self.clock.offset_ms + int(complete_s * 1000) if complete_s else self.earlier_complete_ms

    def is_exact(self) -> bool:
        if any(
            each.applied is None or each.applied.offset < each.doubt_offset for each in self.shards.shards
        ):
            return False
        return self.shards.is_verified and self.applier.is_exact()

    def sent(self, is_exact: bool) -> Sent:
        """It keeps the position of a stream that has ended for as long as the checkpoint has that stream."""
        known = {each.origin for each in self.mirror.verified.streams}
        self.positions = {origin: each for origin, each in self.positions.items() if origin in known}
        self.positions |= {each.origin: each.sent for each in self.shards.shards}
        positions = {origin: list(each[:2]) for origin, each in self.positions.items()}
        return Sent(0, self.state.generation, self.shards.snapshots, positions, is_exact)

    def numbered(self, sent: Sent) -> bytes:
        self.serial += 1
        return replace(sent, serial=self.serial).encode()

    def record(self) -> None:
        with self.writing():
            if (layout := layout_of(self.mirror.writing.system)) != self.layout:
                self.layout, self.resharded_s = layout, runtime.monotonic()
                self.applier.refresh_target()
            self.was_complete |= self.mirror.complete_s > 0
            checkpoint = replace(self.mirror.checkpoint(), target=self.layout)
            saved = Saved(
                0,
                self.state.generation,
                without_pings(checkpoint).encode().decode(),
                self.shards.record().decode(),
                was_complete=self.was_complete,
                rejecting=self.rejecting,
                evicted=eviction_counts(self.mirror.info_snapshot.by_process().values()),
                stamps=self.stamps.copy(),
                primaries=primary_names(self.mirror.writing.system),
                is_exact=self.is_exact(),
                is_resharded=runtime.monotonic() - self.resharded_s < RESHARDED_S,
            )
            is_recent = runtime.monotonic() - self.recorded_s < IDLE_PERIOD_S
            if saved == self.recorded and is_recent and self.stored_ms:
                self.idle = b"%d %d" % (self.stored_ms, self.complete_ms())
            else:
                self.store(saved, checkpoint)

    def store(self, saved: Saved, checkpoint: Checkpoint) -> None:
        sent_text, complete_ms = self.numbered(self.sent(saved.is_exact)), self.complete_ms()
        stored = replace(
            saved, serial=self.serial, complete_ms=complete_ms, checkpoint=checkpoint.encode().decode()
        )
        self.write_fields("saved", stored.encode(), "sent", sent_text)
        self.recorded, self.recorded_s = saved, runtime.monotonic()
        self.stored_ms, self.idle = complete_ms, b""

    def write_fields(self, *words: Word) -> None:
        """The role goes with them, because the record may be new, or may have been evicted."""
        slots = placement(self.slots, self.router)
        words += ("slots", encode_slots(slots), self.state.field_name(), self.state.encode())
        write_records(
            self.router, [Request(0, key, [("HSET", key, *words)]) for key in map(record_key, slots)]
        )
        if unused := sorted(set(self.slots) - set(slots)):
            self.router.run_checked([Request(0, key, [("DEL", key)]) for key in map(record_key, unused)])
        self.slots = slots

    def announce(self, addresses: Iterable[Address]) -> None:
        with self.writing():
            # A single connection applies a prefix of the stream, wherever it is cut.
            sent = self.sent(len(self.slots) == 1 and self.is_exact())
            keys = {self.router.owners[slot]: record_key(slot) for slot in self.slots}
            self.recorded = None
            if not keys.keys() >= set(addresses):
                return self.announce_to_all()
            text = self.numbered(sent)
            for address in addresses:
                command: Sequence[Word] = ["HSET", keys[address], "sent", text]
                request = encode(
                    despite_limit(command) if self.needs_script(address, keys[address]) else command
                )
                self.announcements.append(self.router.send(address, 0, request, 1))

    def needs_script(self, address: Address, key: bytes) -> bool:
        """A full node would refuse the announcement, but not the deletions that follow it."""
        if not self.mirror.info_snapshot.nodes.get(address, NO_INFO).number("maxmemory"):
            return False
        if self.may_run_scripts is None:
            probe = Request(0, key, [despite_limit(["HSETNX", key, "slots", encode_slots(self.slots)])])
            self.router.run([probe])
            self.may_run_scripts = probe.error() is None
        return self.may_run_scripts

    def confirm(self) -> None:
        announcements, self.announcements = self.announcements, []
        with self.writing():
            for pipeline in announcements:
                if (replies := pipeline.wait()) is None:
                    pipeline.link.open()  # raises the reason
                elif isinstance(error := replies[0], ErrorReply):
                    if error.code() == b"OOM":  # without the field, any write counts as possibly applied
                        keys = map(record_key, self.slots)
                        self.router.run_checked([Request(0, key, [("HDEL", key, "sent")]) for key in keys])
                    elif error.code() not in (b"MOVED", b"ASK"):
                        raise Refused(pipeline.link.address, error)
                    self.router.refresh()
                    return self.announce_to_all()

    def announce_to_all(self) -> None:
        with self.writing():
            words: list[Word] = ["sent", self.numbered(self.sent(False))]
            if placement(self.slots, self.router) != self.slots:  # a new record needs a checkpoint too
                self.resharded_s = runtime.monotonic()
                moved = replace(self.mirror.checkpoint(), target=[]).encode().decode()
                saved = Saved(self.serial, self.state.generation, moved, self.shards.record().decode())
                saved.complete_ms, saved.was_complete = self.complete_ms(), self.was_complete
                words += ["saved", saved.encode()]
            self.recorded = None
            self.write_fields(*words)

    def flush_target(self, target: Router, db_index: int, argv: list[bytes]) -> None:
        """The records are written again in the same transaction, so the site never loses its role."""
        self.record()

        def flush(link: RouterLink) -> None:
            connection = link.select(0)
            restoring: list[Sequence[Word]] = []
            for key in (record_key(slot) for slot in self.slots if target.owners[slot] == link.address):
                fields = [
                    each for each in as_list(connection.call("HGETALL", key)) if isinstance(each, bytes)
                ]
                restoring.append(["HSET", key, *fields])
            replies = connection.call_each([["MULTI"], argv, *restoring, ["EXEC"]])
            if errors := [each for each in [*replies, *as_list(replies[-1])] if isinstance(each, ErrorReply)]:
                raise Refused(link.address, errors[0])

        if text_of(argv[0]) == "FLUSHDB" and db_index != 0:
            super().flush_target(target, db_index, argv)
        else:
            target.on_primaries(flush)
