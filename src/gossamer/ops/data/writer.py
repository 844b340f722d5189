"""Writes keys into live servers, for all tools.

Owns the encoding that each node gets, and what an error reply to RESTORE means. Nothing is assumed from a
server's name: a value goes in its own encoding first, and is converted only for a node that rejects it.

A whole batch is encoded (`rdb/transfer/write_requests.py`) and sent while the nodes still work on the previous
one. A key that does not get +OK is written again by `write_batch`, which follows redirections and examines each error.

Invariant: every entry is counted under exactly one outcome in the `KeyTally`, or DataError is raised.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.datatypes.back_lengths import UNKNOWN
from gossamer.ops.common.client import LargeArgument, Refused, Reply, Word, text_of
from gossamer.ops.common.refusals import is_denial, reply_cause
from gossamer.ops.common.targets import Address
from gossamer.ops.data.conflicts import absent_keys, already_held
from gossamer.ops.data.dataset import DataError, KeyTally, key_text, label
from gossamer.ops.data.digest import same_value
from gossamer.ops.data.key_reader import entry_of_payload, make_entry
from gossamer.ops.data.pieces import PieceWriter, partial_name
from gossamer.ops.data.router import Interrupted, Pipeline, Request, Router
from gossamer.ops.data.series_rules import SplitRules
from gossamer.rdb.compression.lzf import Compressor
from gossamer.rdb.crc64 import crc64
from gossamer.rdb.format import (
    PAYLOAD_FOOTER_BYTES,
    TYPE_BITMAP,
    TYPE_HASH_2,
    TYPE_MODULE_2,
    TYPE_PATH_HASH,
    TYPE_RATE_LIMITER,
    TYPE_STRING,
)
from gossamer.rdb.input import Input
from gossamer.rdb.loss import Loss
from gossamer.rdb.output import Output
from gossamer.rdb.packed.ambiguous import copy_nodes, form_of_payload, form_of_value, is_stream
from gossamer.rdb.payload import dump
from gossamer.rdb.transfer.conversion import Losses, can_hold, payload_for
from gossamer.rdb.transfer.entries import Entry, oldest_version
from gossamer.rdb.transfer.entry_batches import batches_of, is_long_bitmap, keys_of, of_types
from gossamer.rdb.transfer.entry_times import DamagedEntry, has_expired
from gossamer.rdb.transfer.write_requests import LARGE_BYTES, VERSIONS, EncodedBatch, RequestEncoder
from gossamer.rdb.types.expiring_sets import is_expiring_set
from gossamer.rdb.types.foreign import LOST_BITMAP, LOST_PATH_HASH, LOST_PROTECTION, LOST_RATE_LIMITER
from gossamer.rdb.types.modules import module_type_name
from gossamer.rdb.values import Decoder
from gossamer.resp.pipelines import OK
from gossamer.resp.reply_reader import ErrorReply

PENDING_BYTES: Final = 1 << 19
PENDING_KEYS: Final = 500
PIPELINED_KEYS: Final = 4000  # the batch size once the target has accepted keys
CONVERTED_MAX_BYTES: Final = 32 << 20  # a larger value goes in pieces: decoding it would take too much memory
ATTEMPTS: Final = 3
# Gossamer accepts the RDB versions that have these types, but cannot hold every value of them.
UNCONVERTIBLE: Final = {TYPE_PATH_HASH: LOST_PATH_HASH, TYPE_RATE_LIMITER: LOST_RATE_LIMITER}
FOREIGN_TYPES: Final = frozenset((TYPE_BITMAP, *UNCONVERTIBLE))
IN_CONFLICT: Final = Loss("keys were not written because the target has another value")
LOST_EXISTING: Final = IN_CONFLICT.because("--replace overwrites it")
LOST_NO_MEMORY: Final = Loss("keys for which the target has no memory")
LOST_REFUSED: Final = Loss("values that the target does not accept")


class Encoded(NamedTuple):
    """An entry and its encoding in one RDB version. `entry` is None if that version cannot hold the value."""

    original: Entry
    entry: Entry | None
    lost: tuple[Loss, ...] = ()
    at_ms: int = 0  # fields that had expired by then were left out

    def report(self, tally: KeyTally) -> None:
        """Record what the conversion lost. Metadata, such as the time of a consumer's last read, gets only a note."""
        for what in self.lost:
            is_minor = self.entry is not None and same_value(self.original, self.entry, self.at_ms)
            (tally.notes if is_minor else tally.losses).add(
                what, label(self.original.db_index, self.original.key)
            )


def encoded_for(entry: Entry, version: int, at_ms: int = 0) -> Encoded:
    """Encode an entry for an RDB version.

    A version without field expiry leaves out the fields that have expired by `at_ms`.
    """
    is_valkey = entry.value_type == TYPE_HASH_2
    if can_hold(entry.value_type, version, is_valkey):
        return Encoded(entry, entry)
    losses = Losses()
    try:
        payload = payload_for(entry, is_valkey, version, at_ms, losses)
    except CorruptError as error:
        raise DataError(f"cannot convert key {key_text(entry.key)}: {error.reason}") from None
    converted = None
    if payload is not None:
        converted = entry_of_payload((entry.db_index, entry.key), payload, entry.expire_at_ms)
        converted.idle_seconds, converted.frequency = entry.idle_seconds, entry.frequency
    return Encoded(entry, converted, tuple(losses.counts), at_ms)


@contextmanager
def decoding() -> Iterator[None]:
    """Turn DamagedEntry into a DataError that names the key."""
    try:
        yield
    except DamagedEntry as error:
        raise DataError(f"cannot decode key {key_text(error.key)}: {error.reason}") from None


def is_ambiguous(entry: Entry) -> bool:
    """Whether some releases would crash on the value as it is encoded; see datatypes/back_lengths.py."""
    return form_of_value(entry.value_type, entry.value) != UNKNOWN


def unambiguous(entry: Entry, form: int) -> Entry:
    """Re-encode an entry that `is_ambiguous` so that all releases read it; a stream gets the back-length `form`."""
    try:
        if is_stream(entry.value_type):
            output = Output(compressor=Compressor())
            output.back_lengths = form
            copy_nodes(Input(entry.value), entry.value_type, entry.key, output)
            value_type, value = int(entry.value_type), output.drain()
        else:
            decoded = Decoder(Limits()).read(Input(entry.value), entry.value_type)
            payload = dump(decoded, oldest_version(entry.value_type))
            value_type, value = payload[0], payload[1:-PAYLOAD_FOOTER_BYTES]
    except CorruptError as error:
        raise DataError(f"cannot convert key {key_text(entry.key)}: {error.reason}") from None
    name = (int(entry.db_index), entry.key)
    return make_entry(name, value_type, value, entry.expire_at_ms, entry.idle_seconds, entry.frequency)


def payload_of(entry: Entry) -> Word:
    if len(entry.value) < LARGE_BYTES:
        return entry.payload()
    head, version = (
        bytes([entry.value_type & 0xFF]),
        int(oldest_version(entry.value_type)).to_bytes(2, "little"),
    )
    checksum = crc64(version, crc64(entry.value, crc64(head)))
    return LargeArgument((head, entry.value, version + checksum.to_bytes(8, "little")))


class Sent(NamedTuple):
    """The entries that one node got, with one request each."""

    pipeline: Pipeline
    entries: list[Entry]
    lost: dict[Entry, Loss]  # for each entry that loses something on this node, what it loses


@dataclass(eq=False)
class KeyWriter:
    """Writes entries: `add` or `add_all` them, then `flush`, which completes the counts.

    `on_stored` is called with the entries that the target now holds, one database at a time.
    """

    router: Router
    tally: KeyTally
    replaces: bool
    on_stored: Callable[[list[Entry]], object] | None = None

    def __post_init__(self) -> None:
        self.before_batch: Callable[[list[Entry]], None] | None = None
        self.on_full: Callable[[Entry], None] | None = (
            None  # if set, OOM is the loss of an entry, not an error
        )
        # If set, it gets the entries that are in conflict, and its owner advises what to do with them.
        self.on_conflicts: Callable[[list[Entry]], None] | None = None
        self.pending: list[Entry] = []
        self.pending_bytes = 0
        self.encoders: dict[Address, RequestEncoder] = {}
        self.in_flight: list[Sent] = []
        self.conflicts: list[Encoded] = []
        self.may_have_written = False
        self.has_lost_replies = False
        self.split_rules = SplitRules()

    def add(self, entry: Entry) -> None:
        self.add_all([entry])

    def add_all(self, entries: list[Entry]) -> None:
        self.pending += entries
        if len(self.pending) < PENDING_KEYS:
            self.pending_bytes += sum(len(entry.value) for entry in entries)
        if self.pending_bytes >= PENDING_BYTES or len(self.pending) >= PENDING_KEYS:
            self.submit_pending()

    def submit_pending(self) -> None:
        entries, self.pending, self.pending_bytes = self.pending, [], 0
        for entry in of_types(entries, [TYPE_MODULE_2]) if self.router.is_cluster() else ():
            self.split_rules.check(entry, self.tally)
        limit = PIPELINED_KEYS if self.tally.written else PENDING_KEYS
        with decoding():
            for batch in batches_of(entries, limit, PENDING_BYTES):
                self.submit(batch)

    def flush(self) -> None:
        self.submit_pending()
        with decoding():
            self.receive([])

    def submit(self, entries: list[Entry]) -> None:
        """Send a batch of one database, and count the outcome of the batch before it."""
        groups = {} if self.router.asks else self.router.entries_by_owner(entries)
        batches = {address: self.encode_batch(address, group) for address, group in groups.items()}
        if self.before_batch is not None:
            self.receive([])
            self.before_batch(entries)
        left = entries if self.router.asks else [entry for batch in batches.values() for entry in batch.left]
        sent = []
        for address, batch in batches.items():
            self.tally.expired += batch.expired
            if batch.entries:
                count = self.replies_per_key() * len(batch.entries)
                pipeline = self.router.send(address, entries[0].db_index, batch.data, count)
                self.may_have_written = True
                sent.append(Sent(pipeline, batch.entries, batch.lost))
        self.receive(sent)
        if left or not self.tally.written:  # a target that refuses everything gets only one batch
            self.receive([])
            self.write_each(left)

    def encoder(self, address: Address) -> RequestEncoder:
        """A live copy makes a new writer for every key that it copies again, and must not cause an error each time."""
        if address not in self.encoders:
            self.encoders[address] = RequestEncoder(self.replaces)
            self.encoders[address].rejected_versions.update(self.router.link(address).rejected_versions)
        return self.encoders[address]

    def encode_batch(self, address: Address, entries: list[Entry]) -> EncodedBatch:
        return self.encoder(address).encode(entries, self.router.clock(address).now_ms())

    def replies_per_key(self) -> int:
        return 1

    def replies_to(self, sent: Sent) -> list[Reply] | None:
        """The reply to each entry's write; None if the connection was lost."""
        return sent.pipeline.wait()

    def run_restores(self, requests: list[Request]) -> None:
        self.router.run(requests)

    def receive(self, following: list[Sent]) -> None:
        """Count the outcomes of the entries in flight, and record `following` as the ones now in flight."""
        sent, self.in_flight = self.in_flight, following
        failed = [entry for each in sent for entry in self.count_replies(each)]
        if sent and not following:
            self.may_have_written = self.tally.written > 0 or self.has_lost_replies
        self.write_each(failed)

    def count_replies(self, sent: Sent) -> list[Entry]:
        """Count the entries that were written. Returns those that must be sent again."""
        replies = self.replies_to(sent)
        if replies is None:
            self.has_lost_replies = True
            return sent.entries
        written, failed = sent.entries, []
        if replies.count(OK) < len(replies):
            written = []
            for entry, reply in zip(sent.entries, replies, strict=True):
                code = reply.code() if isinstance(reply, ErrorReply) else b""
                if reply == OK:
                    written.append(entry)
                elif (code == b"BUSYKEY" and entry not in sent.lost) or (reply is None and not self.replaces):
                    self.conflicts.append(Encoded(entry, entry))
                else:
                    failed.append(entry)
                    if entry.value_type == TYPE_STRING and code in (b"ERR", b"NOPERM"):
                        # The node refuses our SET, as Redis before 6.2 does with PXAT. Use RESTORE from now on.
                        self.encoder(sent.pipeline.link.address).uses_set = False
        self.tally.written += len(written)
        for entry in written if sent.lost else ():
            if what := sent.lost.get(entry):
                self.tally.losses.add(what, label(entry.db_index, entry.key))
        if written and self.on_stored is not None:
            self.on_stored(written)
        return failed

    def write_each(self, entries: list[Entry]) -> None:
        while entries:
            entries = self.write_batch(entries)
        self.classify_conflicts()

    def write_batch(self, entries: list[Entry]) -> list[Entry]:
        """Write entries by RESTORE. Returns those that must be sent again in another encoding."""
        self.may_have_written = True
        batch: list[tuple[Encoded, Request]] = []
        small: list[Request] = []
        for entry in entries:
            if (encoded := self.encode(entry)) is None or encoded.entry is None:
                continue
            if is_ambiguous(encoded.entry):
                if (readable := self.readable(encoded.entry)) is None:
                    self.write_pieces(entry)
                    continue
                encoded = encoded._replace(entry=readable)
            assert encoded.entry is not None
            request = Request(entry.db_index, entry.key, [self.restore_command(encoded.entry)])
            if len(encoded.entry.value) < LARGE_BYTES:
                small.append(request)
            elif not self.send_large(request):
                self.write_pieces(entry)
                continue
            batch.append((encoded, request))
        self.run_restores(small)
        if not self.tally.written and not self.has_lost_replies and not self.in_flight:
            self.may_have_written = not all(request.error() for _, request in batch)
        return [encoded.original for encoded, request in batch if not self.record_outcome(encoded, request)]

    def encode(self, entry: Entry) -> Encoded | None:
        """The best encoding that the key's node has not rejected; None if the key needs no RESTORE."""
        if self.count_if_expired(entry):
            return None
        unknown = self.encoder(self.router.owner_of(entry.key)).rejected_versions
        if oldest_version(entry.value_type) not in unknown:
            return Encoded(entry, entry)
        for version in VERSIONS if len(entry.value) <= CONVERTED_MAX_BYTES else ():
            if version in unknown:
                continue
            encoded = encoded_for(entry, version, self.router.now_ms(entry.key))
            if encoded.entry is None:
                self.tally.rejected += 1
                encoded.report(self.tally)
                return None
            if oldest_version(encoded.entry.value_type) not in unknown:
                return encoded
        self.write_pieces(entry)
        return None

    def readable(self, entry: Entry) -> Entry | None:
        """An ambiguous entry as the key's node can read it; None if it must be written by commands."""
        if not is_stream(entry.value_type):
            return unambiguous(entry, UNKNOWN) if len(entry.value) <= CONVERTED_MAX_BYTES else None
        # The node would accept either back-length form, so DUMP a probe stream to see which one it writes.
        name = partial_name(entry.key)
        commands: list[list[Word]] = [["XADD", name, "*", "f", bytes(16378)], ["DUMP", name], ["DEL", name]]
        request = Request(entry.db_index, entry.key, commands)
        self.router.run([request])
        payload = request.replies[1]
        form = form_of_payload(payload) if isinstance(payload, bytes) else UNKNOWN
        return None if form == UNKNOWN else unambiguous(entry, form)

    def count_if_expired(self, entry: Entry) -> bool:
        is_expired = has_expired(entry, self.router.now_ms(entry.key))
        self.tally.expired += is_expired
        return is_expired

    def restore_command(self, entry: Entry) -> list[Word]:
        words: list[Word] = [b"RESTORE", entry.key, max(entry.expire_at_ms, 0), payload_of(entry)]
        if entry.expire_at_ms > 0:
            words.append(b"ABSTTL")
        if self.replaces:
            words.append(b"REPLACE")
        if entry.idle_seconds >= 0:
            words += [b"IDLETIME", int(entry.idle_seconds)]
        elif entry.frequency >= 0:
            words += [b"FREQ", int(entry.frequency)]
        return words

    def send_large(self, request: Request) -> bool:
        """Send one large request. Returns False if the server closes the connection, which means it is too large."""
        for _ in range(2):  # the first connection may have been closed because it was idle
            request.drops = 0
            with suppress(Interrupted):
                self.router.run([request], is_repeatable=False)
                return True
        return False

    def record_outcome(self, encoded: Encoded, request: Request) -> bool:
        """Count the outcome of a RESTORE. Returns False if it must be sent again in another encoding."""
        error, entry = request.error(), encoded.entry
        assert entry is not None
        if error is None:
            self.tally.written += 1
            self.stored(encoded)
        elif error.code() == b"BUSYKEY":
            self.conflicts.append(encoded)
        elif b"payload version" in error.message or (
            b"cannot hold"
            in error.message  # earlier releases of Gossamer also say so of sets with expiring members
            and (entry.value_type in FOREIGN_TYPES or is_expiring_set(entry.value_type))
        ):
            node, version = self.router.owner_of(entry.key), int(oldest_version(entry.value_type))
            self.encoder(node).rejected_versions.add(version)
            if b"payload version" in error.message:
                self.router.link(node).rejected_versions.add(version)
            return False
        elif is_denial(error.message):  # RESTORE is not offered, or not for this format
            self.write_pieces(encoded.original, error.code() == b"NOPERM")
        elif error.code() == b"OOM" and self.on_full is not None:
            self.reject(entry, LOST_NO_MEMORY)
            self.on_full(entry)
        else:
            node = self.router.owner_of(entry.key)
            raise DataError(
                f"{node} refuses key {key_text(entry.key)}: {text_of(error.message)}",
                reply_cause(error.message),
            )
        return True

    def stored(self, encoded: Encoded) -> None:
        encoded.report(self.tally)
        if encoded.original.is_protected:
            self.protect(encoded.original)
        if self.on_stored is not None:
            self.on_stored([encoded.original])

    def protect(self, entry: Entry) -> None:
        """Protect a key from eviction, which RESTORE cannot; note the loss if the target refuses."""
        request = Request(entry.db_index, entry.key, [["BLESS", "SET", entry.key, "NO-EVICT"]])
        self.router.run([request])
        if request.error() is not None:
            self.tally.notes.add(LOST_PROTECTION, label(entry.db_index, entry.key))

    def reject(self, entry: Entry, what: Loss) -> None:
        self.tally.rejected += 1
        self.tally.losses.add(what, label(entry.db_index, entry.key))

    def write_pieces(self, entry: Entry, lacks_permission: bool = False) -> None:
        """Write a value by ordinary commands instead of RESTORE, or count it as rejected.

        `lacks_permission` means that an ACL denied RESTORE. If it denies these commands too, DataError is raised,
        because all other keys would fail in the same way.
        """
        if entry.value_type == TYPE_MODULE_2:
            module = module_type_name(Input(entry.value).unsigned()).decode()
            self.reject(entry, Loss(f"module values ({module}) that the target does not accept"))
            return
        if entry.value_type in UNCONVERTIBLE:
            self.reject(entry, UNCONVERTIBLE[entry.value_type])
            return
        if is_long_bitmap(entry):
            self.reject(entry, LOST_BITMAP)
            return
        reason = "it closes the connection; see proto-max-bulk-len and client-query-buffer-limit"
        for _ in range(ATTEMPTS):
            pieces = PieceWriter(self.router, entry)
            try:
                is_written = pieces.write(self.replaces)
            except Interrupted:
                continue
            except Refused as error:
                if (lacks_permission and error.code() == "NOPERM") or not error.is_denial():
                    refusal = text_of(error.error.message)
                    raise DataError(f"{error.address} refuses key {key_text(entry.key)}: {refusal}") from None
                reason = text_of(error.error.message).partition(", with args")[0]
                break
            if is_written:
                self.tally.written += 1
                self.stored(Encoded(entry, None, tuple(pieces.lost)))
            else:
                self.conflicts.append(Encoded(entry, entry))
            return
        if not self.count_if_expired(entry):
            self.reject(entry, LOST_REFUSED.because(reason))

    def classify_conflicts(self) -> None:
        """Count each key that already existed as identical or as a conflict.

        An identical value may have been written by an earlier run or a repeated request.
        """
        conflicts, self.conflicts = self.conflicts, []
        entries = [each.entry for each in conflicts if each.entry]
        what = LOST_EXISTING if self.on_conflicts is None else IN_CONFLICT
        differing = []
        for encoded, is_held in zip(conflicts, already_held(self.router, entries), strict=True):
            if is_held:
                self.tally.identical += 1
                self.stored(encoded)
            else:
                self.tally.existing += 1
                self.tally.losses.add(what, label(encoded.original.db_index, encoded.original.key))
                differing.append(encoded.original)
        if differing and self.on_conflicts is not None:
            self.on_conflicts(differing)


class TrialWriter(KeyWriter):
    """For a dry run: counts what would be written, and finds the conflicts."""

    def submit(self, entries: list[Entry]) -> None:
        entries = [entry for entry in entries if not self.count_if_expired(entry)]
        if not entries:
            return
        if self.on_stored is not None:
            self.on_stored(entries)
        absent = set(absent_keys(self.router, entries[0].db_index, keys_of(entries)))
        existing = [] if self.replaces else [entry for entry in entries if entry.key not in absent]
        self.tally.written += len(entries) - len(existing)
        self.conflicts += [Encoded(entry, entry) for entry in existing]
        self.classify_conflicts()
