"""Writes restored keys into a live server or cluster of any kind, or into a file.

Owns how a key reaches the node that has its slot, how a value is converted for a server that does not know
its encoding, and the list of what was lost. Must not know where the keys come from.
"""

from __future__ import annotations

from collections import Counter
from typing import Final, Protocol

from gossamer.base.crc16 import key_slot
from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.datatypes.hashes import Hash
from gossamer.ops.backup.create import shards_to_save
from gossamer.ops.common.client import Connection, Word, info_fields, key_count, text_of
from gossamer.ops.common.discovery import Connect, System, discover
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.files.rdb_files import SnapshotFile
from gossamer.rdb.entries import Entry
from gossamer.rdb.format import VERSION_DEFAULT, VERSION_OLDEST_WRITTEN
from gossamer.rdb.payload import dump, restore
from gossamer.resp.reply_reader import ErrorReply

PENDING_BYTES: Final = 1 << 20
PENDING_KEYS: Final = 500
TIMEOUT_S: Final = 120.0
ROUNDS: Final = 200  # how often to look for the owner of a moving slot
OTHER_FORMS: Final = (VERSION_DEFAULT, VERSION_OLDEST_WRITTEN)


class RestoreError(Exception):
    """The restore cannot go on; the text says why."""


class Result:
    """How many keys were written, skipped or lost."""

    def __init__(self) -> None:
        self.written = 0
        self.expired = 0
        self.existing = 0  # not written, since the target already had them
        self.losses: Counter[str] = Counter()


class Sink(Protocol):
    """Accepts keys. `finish` makes sure that all earlier keys are written."""

    result: Result

    def begin(self, functions: list[bytes]) -> None: ...

    def take(self, entry: Entry, db_index: int, expire_at_ms: int) -> None: ...

    def finish(self) -> None: ...


class CountingSink:
    """Writes nothing, and only counts: for a dry run."""

    def __init__(self) -> None:
        self.result = Result()

    def begin(self, functions: list[bytes]) -> None:
        pass

    def take(self, entry: Entry, db_index: int, expire_at_ms: int) -> None:
        self.result.written += 1

    def finish(self) -> None:
        pass


class FileSink:
    """Writes all shards into one file."""

    def __init__(self, file: SnapshotFile) -> None:
        self.result = Result()
        self.writer = file.writer
        self.db_index = -1
        self.functions: set[bytes] = set()

    def begin(self, functions: list[bytes]) -> None:
        for code in functions:
            if code not in self.functions:
                self.functions.add(code)
                self.writer.function(code)

    def take(self, entry: Entry, db_index: int, expire_at_ms: int) -> None:
        if db_index != self.db_index:
            self.writer.select(db_index)
            self.db_index = db_index
        self.writer.raw_key(
            entry.key, entry.value_type, entry.value, expire_at_ms, entry.idle_seconds, entry.frequency
        )
        self.result.written += 1

    def finish(self) -> None:
        pass


class Pending:
    """The requests that are waiting to be sent to one node."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.requests: list[list[Word]] = []
        self.entries: list[Entry] = []
        self.size_bytes = 0
        self.db_index = 0


class LiveSink:
    """Writes into a server, or into the nodes of a cluster by slot."""

    def __init__(self, target: Target, replaces: bool, connect: Connect = Connection) -> None:
        self.result = Result()
        self.target = target
        self.replaces = replaces
        self.connect = connect
        self.limits = Limits()
        self.nodes: dict[Address, Pending] = {}
        self.owners: list[Address] = []  # the owner of each slot; a single entry if there are no slots
        self.system: System = discover(target, connect)
        self.read_owners()

    def read_owners(self) -> None:
        shards = shards_to_save(self.system)
        if self.system.kind != "cluster":
            self.owners = [shards[0].primary.address]
            return
        owners: dict[int, Address] = {}
        for shard in shards:
            for first, last in shard.primary.slots:
                owners.update(dict.fromkeys(range(first, last + 1), shard.primary.address))
        self.owners = [address for _, address in sorted(owners.items())]

    def is_cluster(self) -> bool:
        return len(self.owners) > 1

    def owner_of(self, key: bytes) -> Address:
        return self.owners[int(key_slot(key)) if self.is_cluster() else 0]

    def node(self, address: Address) -> Pending:
        if address not in self.nodes:
            connection = self.connect(address, self.target.access)
            connection.set_timeout(TIMEOUT_S)
            self.nodes[address] = Pending(connection)
        return self.nodes[address]

    def call(self, key: bytes, *words: Word) -> object:
        """Send one command about one key of database 0, and return the reply."""
        pending = self.node(self.owner_of(key))
        self.flush(pending)
        self.select(pending, 0)
        self.flush(pending)
        return pending.connection.call(*words)

    def key_count(self) -> int:
        """How many keys the target already has."""
        count = 0
        for address in dict.fromkeys(self.owners):
            fields = info_fields(text_of(self.node(address).connection.call("INFO", "keyspace")))
            count += key_count(fields)
        return count

    def begin(self, functions: list[bytes]) -> None:
        for code in functions:
            for address in dict.fromkeys(self.owners):
                request: list[Word] = ["FUNCTION", "LOAD", *(["REPLACE"] if self.replaces else []), code]
                reply = self.node(address).connection.call_each([request])[0]
                if isinstance(reply, ErrorReply) and b"already exists" not in reply.message:
                    self.result.losses["function libraries: " + reply.message.decode("utf-8", "replace")] += 1

    # -- keys ---------------------------------------------------------------------------------------------

    def select(self, pending: Pending, db_index: int) -> None:
        if pending.db_index != db_index:
            self.flush(pending)
            pending.connection.call("SELECT", db_index)
            pending.db_index = db_index

    def take(self, entry: Entry, db_index: int, expire_at_ms: int) -> None:
        if self.is_cluster() and db_index:
            raise RestoreError(
                f"the backup has keys in database {db_index}, and a cluster has one alone: --db chooses one, "
                "--into-db 0 puts it there"
            )
        pending = self.node(self.owner_of(entry.key))
        self.select(pending, db_index)
        request = self.request(entry, entry.payload(), expire_at_ms)
        pending.requests.append(request)
        pending.entries.append(entry)
        pending.size_bytes += len(entry.value)
        if pending.size_bytes >= PENDING_BYTES or len(pending.requests) >= PENDING_KEYS:
            self.flush(pending)

    def request(self, entry: Entry, payload: bytes, expire_at_ms: int) -> list[Word]:
        words: list[Word] = ["RESTORE", entry.key, max(expire_at_ms, 0), payload]
        if expire_at_ms > 0:
            words.append("ABSTTL")
        if self.replaces:
            words.append("REPLACE")
        if entry.idle_seconds >= 0:
            words += ["IDLETIME", int(entry.idle_seconds)]
        elif entry.frequency >= 0:
            words += ["FREQ", int(entry.frequency)]
        return words

    def flush(self, pending: Pending) -> None:
        if not pending.requests:
            return
        requests, entries = pending.requests, pending.entries
        pending.requests, pending.entries, pending.size_bytes = [], [], 0
        replies = pending.connection.call_each(requests)
        for request, entry, reply in zip(requests, entries, replies, strict=True):
            if isinstance(reply, ErrorReply):
                self.settle(request, entry, reply)
            else:
                self.result.written += 1

    def settle(self, request: list[Word], entry: Entry, refusal: ErrorReply) -> None:
        """Handle a refused key: send it to another node or in another encoding, or count it as skipped."""
        code = refusal.code()
        if code in (b"MOVED", b"ASK", b"TRYAGAIN", b"CLUSTERDOWN"):
            answer = self.follow_slot(request, refusal)
            if not isinstance(answer, ErrorReply):
                self.result.written += 1
                return
            refusal = answer
            code = refusal.code()
        if code == b"BUSYKEY":
            self.result.existing += 1
        elif b"payload version" in refusal.message or b"Bad data format" in refusal.message:
            self.write_older(request, entry, refusal)
        else:
            raise RestoreError(f"{self.owner_of(entry.key)}: {refusal.message.decode('utf-8', 'replace')}")

    def follow_slot(self, request: list[Word], refusal: ErrorReply) -> object:
        """Follow redirections until a node accepts the request."""
        reply: object = refusal
        key = request[1]
        assert isinstance(key, bytes)
        for _ in range(ROUNDS):
            if not isinstance(reply, ErrorReply):
                break
            words = reply.message.decode("latin-1").split()
            if words[0] not in ("MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN"):
                break
            if words[0] in ("MOVED", "ASK"):
                host, _, port = words[2].rpartition(":")
                address = Address(host or self.owner_of(key).host, int(port))
                if words[0] == "MOVED":
                    self.owners[int(words[1])] = address
            else:
                address = self.owner_of(key)
            connection = self.node(address).connection
            *_, reply = connection.call_each([*([["ASKING"]] if words[0] == "ASK" else []), request])
        return reply

    def write_older(self, request: list[Word], entry: Entry, refusal: ErrorReply) -> None:
        """Write the value in an encoding that older servers can read."""
        key = entry.key
        connection = self.node(self.owner_of(key)).connection
        try:
            value = restore(entry.payload(), self.limits)
        except CorruptError as error:
            self.result.losses[f"values that cannot be read: {error.reason}"] += 1
            return
        for version in OTHER_FORMS:
            again = [*request[:3], dump(value, version), *request[4:]]
            reply = connection.call_each([again])[0]
            if not isinstance(reply, ErrorReply):
                self.result.written += 1
                if isinstance(value, Hash) and value.expiring() > 0:
                    self.result.losses["hashes whose fields had expire times"] += 1
                return
            if reply.code() == b"BUSYKEY":
                self.result.existing += 1
                return
        self.result.losses[f"values that the server refuses: {refusal.message.decode('latin-1')}"] += 1

    def finish(self) -> None:
        for pending in self.nodes.values():
            self.flush(pending)

    def close(self) -> None:
        for pending in self.nodes.values():
            pending.connection.close()
