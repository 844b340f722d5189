"""Turns the writes of a replication stream into requests for another system, and checks their replies.

A live copy keeps a target in step with a running source. This is the part that runs for every write. If a write cannot
be sent as it is, its keys are marked stale, and their current values are copied later. `ops/copy/applier.py` explains
that, sends the batches and handles commands without keys. Must not know the connections.

Invariant: the batches of one node, in the order in which `pop_batches` returns them, have its writes in stream order.
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from gossamer.base.crc16 import key_slot
from gossamer.base.numbers import format_int
from gossamer.base.peers import HELLO_CHANNEL
from gossamer.rdb.packed.ambiguous import form_of_payload
from gossamer.rdb.transfer.entry_batches import KeySelection
from gossamer.replication.early_expiry import COUNTING, OBSERVED, STORING, EarlyExpiry
from gossamer.resp.reply_reader import ErrorReply
from gossamer.resp.requests import write_request
from gossamer.resp.write_stream import Unit

Name = tuple[int, bytes]  # database and key

# Commands that change an expiry time.
RENEWING: Final = frozenset((b"PEXPIREAT", b"EXPIREAT", b"PEXPIRE", b"EXPIRE", b"PERSIST"))
RENEWING_FIELDS: Final = frozenset((b"HPEXPIREAT", b"HPERSIST", b"SPEXPIREAT", b"SPERSIST"))
# With a key, a field and a value: the key becomes stale unless the target has that value. No source sends this.
FIELD_CHECK: Final = b"HGET"
STRING_CHECK: Final = b"MGET"  # the same with a key and a value
# These commands involve another database or server, so their keys are copied instead.
NOT_REPLAYED: Final = frozenset((b"MOVE", b"COPY", b"SORT", b"RESTORE-ASKING"))
# These commands succeed with another result if a key that they read has expired in the target.
COMBINING: Final = STORING | frozenset((b"SMOVE",))


@final
@mypyc_attr(acyclic=True)
class Write:
    """A command for a database of the target, and its keys by their names in the source."""

    def __init__(self, db_index: i64, argv: list[bytes], names: list[Name]) -> None:
        self.db_index: i64 = db_index
        self.argv: list[bytes] = argv
        self.names: list[Name] = names


@final
@mypyc_attr(acyclic=True)
class Forwarded:
    """One write or one transaction: the names of its commands, without MULTI and EXEC, and its keys."""

    def __init__(self, names: list[Name], is_transaction: bool) -> None:
        self.commands: list[bytes] = []
        self.names: list[Name] = names
        self.probed: list[Name] = []  # for each PTTL or EXISTS among the commands: the key that it checks
        self.observed: dict[int, Write] | None = None  # by index in `commands`: those whose arguments matter
        self.is_transaction: bool = is_transaction


@final
class NodeBatch:
    """The requests for one database of one node."""

    def __init__(self, node: i64, db_index: i64) -> None:
        self.node: i64 = node
        self.db_index: i64 = db_index
        self.out: BytesWriter = BytesWriter()
        self.count: i64 = 0  # the number of requests, and so of expected replies
        self.forwarded: list[Forwarded] = []

    def add(self, argv: list[bytes]) -> None:
        write_request(self.out, argv)
        self.count += 1

    def data(self) -> bytes:
        return self.out.getvalue()


def suggests_divergence(command: bytes, reply: object) -> bool:
    """Whether a reply suggests that the target did not do what the source did."""
    if command == b"PTTL":  # sent before an expiry change: the key has expired too early
        return not isinstance(reply, int) or reply < -1
    if isinstance(reply, list) and command in RENEWING_FIELDS:
        return reply.count(1) < len(reply)
    if (command == b"SMOVE" or command == b"HSETEX") and reply == 0:  # the member or field has expired
        return True
    return reply is None or isinstance(reply, ErrorReply)  # the source replicates no write without an effect


def is_check(command: bytes) -> bool:
    return command == FIELD_CHECK or command == STRING_CHECK


def is_deleting(command: bytes) -> bool:
    return command == b"DEL" or command == b"UNLINK"


def is_for_some_releases(argv: list[bytes]) -> bool:
    """Whether a write is a RESTORE whose payload may crash the target."""
    return argv[0] == b"RESTORE" and len(argv) > 3 and form_of_payload(argv[3]) != 0


@final
class Forwarder:
    """Queues the writes that can be sent as they are, and marks the keys of all others stale.

    `positions` has the first key, the last key and the step of ordinary commands. For any other command,
    `find_names(database, argv)` gives the keys; if it has no keys, `on_keyless(database, argv)` gets the command.
    `check_database` raises unless the target can select a database.
    """

    def __init__(
        self,
        selection: KeySelection,
        into_db: i64,
        positions: dict[bytes, tuple[int, int, int]],
        find_names: Callable[[int, list[bytes]], list[Name]],
        on_keyless: Callable[[int, list[bytes]], object],
        check_database: Callable[[int], object],
    ) -> None:
        self.selection: KeySelection = selection
        self.into_db: i64 = into_db  # -1: the same database
        self.positions: dict[bytes, tuple[int, int, int]] = positions
        self.find_names: Callable[[int, list[bytes]], list[Name]] = find_names
        self.on_keyless: Callable[[int, list[bytes]], object] = on_keyless
        self.check_database: Callable[[int], object] = check_database
        self.stale: set[Name] = set()  # to be copied
        self.settling: set[Name] = set()  # copied, but the streams have not yet passed the time of the copy
        self.doubtful: set[Name] = set()  # still forwarded, but wrong if a key has expired too early
        self.early_expiry: EarlyExpiry = EarlyExpiry(self.doubtful)
        self.ahead: set[Name] = set()  # copied at a known offset, so their values include the writes up to it
        self.touched: set[Name] | None = None  # while a comparison runs: every key that changed
        self.databases: set[int] = {0}  # the databases that the streams have written to
        self.has_imported: bool = False  # a Valkey shard has imported slots atomically
        self.importers: dict[int, set[str]] = {}  # slot -> the shards that had keys of it without owning it
        self.imported_keys: i64 = 0
        self.is_resharding: bool = False  # any deletion may be that of a key which another shard has received
        self.origin: str = ""
        self.origin_slots: set[int] | None = None
        self.nodes: list[int] = []  # the target's node for each slot; empty if the target is no cluster
        self.batches: list[NodeBatch] = []
        self.last_batches: dict[int, NodeBatch] = {}  # node -> its newest batch

    def mark_stale(self, names: list[Name]) -> None:
        touched = self.touched
        for name in names:
            if self.selection.covers(name[0], name[1]):
                self.stale.add(name)
                if touched is not None:
                    touched.add(name)

    def record_import(self, origin: str, key: bytes) -> None:
        """Record that a shard has a key of a slot that it does not own."""
        self.importers.setdefault(int(key_slot(key)), set()).add(origin)
        self.imported_keys += 1
        self.is_resharding = True

    def skip_units(self, units: list[Unit], origin: str, origin_slots: set[int] | None) -> None:
        """Like `add_units`, for writes that the target may have already: their keys become stale."""
        self.origin = origin
        self.origin_slots = origin_slots
        for unit in units:
            for db_index, argv in unit:
                names = self._names(db_index, argv)
                if names:
                    self._admits(argv, names)  # it records imports and databases
                    self.mark_stale(names)
                else:
                    self.on_keyless(db_index, argv)

    def add_units(self, units: list[Unit], origin: str, origin_slots: set[int] | None) -> None:
        """Queue writes of the shard `origin`. `origin_slots` is None if the source is not a cluster."""
        self.origin = origin
        self.origin_slots = origin_slots
        for unit in units:
            writes: list[Write] = []
            for db_index, argv in unit:
                names = self._names(db_index, argv)
                if names:
                    self._divide(db_index, argv, names, writes)
                else:
                    self._enqueue(writes)
                    writes = []
                    self.on_keyless(db_index, argv)
            self._enqueue(writes)

    def add_message(self, argv: list[bytes]) -> None:
        """Queue a PUBLISH or SPUBLISH. Hello messages would point the target's Sentinels at the source."""
        if argv[1] == HELLO_CHANNEL:
            return
        forwarded = Forwarded([], False)
        forwarded.commands.append(argv[0])
        batch = self._batch_for(0, argv[1])
        batch.add(argv)
        batch.forwarded.append(forwarded)

    def pop_batches(self) -> list[NodeBatch]:
        batches = self.batches
        self.batches = []
        self.last_batches = {}
        return batches

    def check_replies(self, batch: NodeBatch, replies: list[object] | None) -> list[ErrorReply]:
        """Mark as stale the keys whose writes may have failed, and return the error replies.

        `replies` is None if the connection was lost.
        """
        errors: list[ErrorReply] = []
        at: i64 = 0
        for forwarded in batch.forwarded:
            is_applied = False
            if replies is not None and forwarded.is_transaction:
                at += i64(len(forwarded.commands)) + 2
                results = replies[at - 1]
                is_applied = isinstance(results, list) and self._are_expected(forwarded, results, 0)
            elif replies is not None:
                is_applied = self._are_expected(forwarded, replies, at)
                at += i64(len(forwarded.commands))
            if not is_applied or (self.stale and not self.stale.isdisjoint(forwarded.names)):
                self.mark_stale(forwarded.names)
        if replies is not None:
            for reply in replies:
                if isinstance(reply, ErrorReply):
                    errors.append(reply)
        return errors

    def _are_expected(self, forwarded: Forwarded, replies: list[object], at: i64) -> bool:
        """A key that had no TTL yet is usually new, and an absent one absent in the source too: only doubt them."""
        if at + i64(len(forwarded.commands)) > i64(len(replies)):
            return False
        observed = forwarded.observed
        if observed is not None:
            for index, write in observed.items():
                result = replies[at + i64(index)]
                if not is_check(write.argv[0]):
                    self.early_expiry.observe(write.argv, write.names, result)
                elif (result[0] if isinstance(result, list) else result) != write.argv[-1]:
                    return False
        probes: i64 = 0
        for command in forwarded.commands:
            reply = replies[at]
            if suggests_divergence(command, reply):
                return False
            if forwarded.probed and (command == b"PTTL" or command == b"EXISTS"):
                if reply == (-1 if command == b"PTTL" else 0):
                    self.doubtful.add(forwarded.probed[probes])
                probes += 1
            at += 1
        return True

    def _names(self, db_index: int, argv: list[bytes]) -> list[Name]:
        position = self.positions.get(argv[0])
        if position is None:
            return self.find_names(db_index, argv)
        count: i64 = len(argv)
        at = i64(position[0])
        last = i64(position[1]) % count
        names: list[Name] = []
        while at <= last:
            names.append((db_index, argv[at]))
            at += i64(position[2])
        return names

    def _divide(self, db_index: i64, argv: list[bytes], names: list[Name], writes: list[Write]) -> None:
        """Append a command to `writes`. For a cluster target, DEL, UNLINK and MSET are split by key."""
        if self.into_db >= 0:
            db_index = self.into_db
        command = argv[0]
        if len(names) == 1 or not self.nodes or not (is_deleting(command) or command == b"MSET"):
            if self._admits(argv, names):
                writes.append(Write(db_index, argv, names))
            return
        step = 2 if command == b"MSET" else 1
        for i, name in enumerate(names):
            single = [command] + argv[1 + i * step : 1 + (i + 1) * step]
            if self._admits(single, [name]):
                writes.append(Write(db_index, single, [name]))

    def _is_moving(self, command: bytes, key: bytes) -> bool:
        """Whether a write may be part of a slot migration."""
        slots = self.origin_slots
        if slots is not None and int(key_slot(key)) not in slots:
            if not is_deleting(command):
                self.record_import(self.origin, key)
            return True
        if not (self.importers or self.is_resharding) or not is_deleting(command):
            return False
        if self.is_resharding:
            return True
        importers = self.importers.get(int(key_slot(key)))
        return importers is not None and len(importers) > (1 if self.origin in importers else 0)

    def _admits(self, argv: list[bytes], names: list[Name]) -> bool:
        """Whether a write can be sent as it is. If not, its keys become stale."""
        db_index, key = names[0]
        is_replayed = not self._is_moving(argv[0], key)
        if argv[0] == b"SPEXPIREAT" or argv[0] == b"SPERSIST":
            self.early_expiry.has_expiring_sets = True
        if db_index != 0:
            self.databases.add(db_index)
        if self.has_imported and len(self.databases) > 1:
            # Valkey 9.1 mixes the import's SELECTs into its stream, so later writes may name the wrong database.
            self.mark_stale([(each, name[1]) for each in self.databases for name in names])
            is_replayed = False
        touched = self.touched
        if self.ahead and not self.ahead.isdisjoint(names):
            if is_replayed and self.ahead.issuperset(names):
                if touched is not None:
                    touched.update(names)
                return False
            is_replayed = False
        if argv[0] in NOT_REPLAYED or is_for_some_releases(argv):
            is_replayed = False
        for name in names:
            if not self.selection.covers(name[0], name[1]):
                is_replayed = False
            elif (self.stale and name in self.stale) or (self.settling and name in self.settling):
                is_replayed = False
        if not is_replayed:
            self.mark_stale(names)
        elif touched is not None:
            touched.update(names)
        return is_replayed

    def _enqueue(self, writes: list[Write]) -> None:
        """Queue the writes as one transaction, or separately if they span slots of the target."""
        if not writes:
            return
        is_transaction = len(writes) > 1
        names = [name for write in writes for name in write.names] if is_transaction else writes[0].names
        if is_transaction and self.nodes and _span_slots(names):
            for write in writes:
                self._enqueue([write])
            return
        main_db_index = writes[0].db_index
        for write in writes:
            if write.db_index != main_db_index:
                self.check_database(write.db_index)
        forwarded = Forwarded(names, is_transaction)
        batch = self._batch_for(main_db_index, names[0][1])
        if is_transaction:
            batch.add([b"MULTI"])
        for write in writes:
            if write.db_index != main_db_index:
                _add(batch, forwarded, [b"SELECT", format_int(write.db_index)])
            if write.argv[0] in RENEWING:
                _add(batch, forwarded, [b"PTTL", write.argv[1]])
                forwarded.probed.append(write.names[0])
                self.early_expiry.record_renewal(write.names[0])
            elif write.argv[0] in COUNTING:
                self.early_expiry.record_count(write.argv[1])
            elif write.argv[0] in COMBINING:
                result = write.names[1 if write.argv[0] == b"SMOVE" else 0]
                for name in write.names:
                    if name != result:
                        _add(batch, forwarded, [b"EXISTS", name[1]])
                        forwarded.probed.append(result)
            _add_write(batch, forwarded, write)
            if write.db_index != main_db_index:
                _add(batch, forwarded, [b"SELECT", format_int(main_db_index)])
        if is_transaction:
            batch.add([b"EXEC"])
        batch.forwarded.append(forwarded)

    def _batch_for(self, db_index: i64, key: bytes) -> NodeBatch:
        node = self.nodes[key_slot(key)] if self.nodes else 0
        batch = self.last_batches.get(node)
        if batch is None or batch.db_index != db_index:
            batch = NodeBatch(node, db_index)
            self.last_batches[node] = batch
            self.batches.append(batch)
        return batch


def _add(batch: NodeBatch, forwarded: Forwarded, argv: list[bytes]) -> None:
    batch.add(argv)
    forwarded.commands.append(argv[0])


def _add_write(batch: NodeBatch, forwarded: Forwarded, write: Write) -> None:
    argv = write.argv
    has_expected_value = is_check(argv[0])
    if has_expected_value or argv[0] in OBSERVED:
        observed = forwarded.observed
        if observed is None:
            observed = {}
            forwarded.observed = observed
        observed[len(forwarded.commands)] = write
    _add(batch, forwarded, argv[:-1] if has_expected_value else argv)


def _span_slots(names: list[Name]) -> bool:
    slot = key_slot(names[0][1])
    for name in names:
        if key_slot(name[1]) != slot:
            return True
    return False
