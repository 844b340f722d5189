"""A snapshot of one node read by SCAN and DUMP, for servers that forbid replication, as managed services do.

Keys that are too large for DUMP come last, and are read as `large_values.py` describes.

Returns the bytes of an RDB file, as `ReplicaSnapshot` does. It is not a point in time: keys written meanwhile
may or may not be included. Every other key is there exactly once, or reading fails. What exists outside keys
and cannot be read, such as search indexes, is named in RDB aux fields (AUX_OMITTED).
"""

from __future__ import annotations

import marshal
from collections import deque
from collections.abc import Generator, Iterator
from typing import Final, NamedTuple

from gossamer.ops.common.client import Connection, Refused, Reply, Word
from gossamer.ops.common.discovery import Connect, DiscoveredNode
from gossamer.ops.common.inquiries import counted_info_of, info_of
from gossamer.ops.common.reports import NO_INFO, Info, release_of
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.dataset import (
    AUX_OMITTED,
    MARKER,
    DataError,
    Name,
    Scope,
    key_text,
    temporary_file_error,
)
from gossamer.ops.data.evictions import Eviction, evictions_between
from gossamer.ops.data.key_reader import BATCH_KEYS, FIRST_BATCH_KEYS, KeyReader, make_entry
from gossamer.ops.data.key_sizes import fitting
from gossamer.ops.data.partitions import seen_keys, temporary_file
from gossamer.ops.data.router import Pipeline, Router, scan_page
from gossamer.ops.data.series_rules import RULES, recover_rules
from gossamer.ops.data.server_info import (
    check_count,
    libraries_of,
    may_have_protected_keys,
    search_data_of,
    version_for_all_keys,
)
from gossamer.ops.data.writer import encoded_for
from gossamer.rdb.analysis.key_fingerprints import KeyFingerprints
from gossamer.rdb.format import (
    TYPE_HASH_2,
    TYPE_HASH_LISTPACK_EX_PRE_GA,
    TYPE_MODULE_2,
    VERSION_DEFAULT,
    VERSION_OLDEST_WRITTEN,
    VERSION_VALKEY,
    VERSION_WITH_MEMBER_EXPIRY,
    at_least,
)
from gossamer.rdb.transfer.conversion import can_hold
from gossamer.rdb.transfer.dumped_keys import copy_dumps, copy_strings, count_strings, payload_bytes
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.types.foreign import LOST_CONSUMER_TIMES, LOST_STREAM_COUNTERS
from gossamer.rdb.types.templates import is_templated
from gossamer.rdb.writer import Writer
from gossamer.resp.pipelines import key_requests
from gossamer.resp.requests import request_bytes

SCAN_KEYS: Final = 1000
# With round trips of DISTANT_MS, the batches limit the speed. They are larger then, in a database of DISTANT_KEYS.
DISTANT_MS: Final = 20
DISTANT_KEYS: Final = 8000
DISTANT_FACTOR: Final = 16
SAMPLE_KEYS: Final = 256  # a batch of this size shows whether most keys are strings
PROTECTION: Final = b"protection from eviction (BLESS SCAN is denied)"


def copied_types(version: int, is_gossamer: bool) -> bytes:
    """A table by type byte: 1 if such a DUMP payload can be copied unchanged into a file of this RDB version."""

    def is_copied(byte: int) -> bool:
        if is_templated(byte) or byte == TYPE_HASH_LISTPACK_EX_PRE_GA:
            return False
        return can_hold(byte, version, byte == TYPE_HASH_2) if is_gossamer else byte != TYPE_MODULE_2

    return bytes(map(is_copied, range(256)))


class Batch(NamedTuple):
    """The reads that were sent together."""

    dumped: list[bytes]
    strings: list[bytes]  # by MGET
    is_exact: bool  # the expiry times are absolute
    pipeline: Pipeline | None


class ScanSnapshot:
    """An RDB stream that is built while it is read. Keys outside `scope` are not fetched.

    `read(size)` returns up to `size` bytes, none at the end.

    With `may_use_mget`, strings are read by MGET where most keys are small strings. That spares the server the
    compression and checksum of DUMP, but the file then has these strings uncompressed.
    """

    def __init__(
        self,
        node: DiscoveredNode,
        access: Access,
        connect: Connect,
        scope: Scope | None = None,
        may_use_mget: bool = False,
    ) -> None:
        self.node = node
        self.connect = connect
        self.scope = scope
        self.router = Router(node.address, access, self.open, bool(node.importing))
        self.link = self.router.link(node.address)
        self.may_use_mget = may_use_mget and not node.node_id  # a cluster refuses keys of several slots
        self.uses_mget = False
        self.written: deque[bytes] = deque()
        self.position = 0  # in the first piece of `written`
        self.omitted: list[bytes] = []
        self.may_have_dictionaries = False  # search dictionaries, which no Redis command lists
        self.version = 0  # RDB version of the file; 0 until its header is written
        self.writer = Writer(self.written.append, VERSION_DEFAULT, False)
        self.reader = KeyReader(self.router)
        self.before = NO_INFO  # the node's INFO before the scan
        self.copied_types = bytes(256)  # none until the version is known
        self.protected: set[bytes] = set()  # keys of the current database that are never evicted
        self.large: dict[Name, int] = {}  # the keys that are too large for DUMP, with their estimated sizes
        self.evictions: list[Eviction] = []  # known at the end
        self.selected = -1
        self.count = 0  # keys that were written, or are outside the scope
        self.steps = self.run()

    def open(self, address: Address, access: Access) -> Connection:
        connection = self.connect(address, access)
        commands: list[list[Word]] = [["CLIENT", "NO-TOUCH", "ON"]]  # keeps LRU data as it is, since 7.2
        if self.node.node_id:
            commands.append(["READONLY"])  # if a replica refuses this, its DUMP fails and is reported
        connection.call_each(commands)
        return connection

    def read(self, size: int) -> bytes:
        while not self.written and next(self.steps, False):
            pass
        if not self.written:
            return b""
        data = self.written[0][self.position : self.position + size]
        self.position += len(data)
        if self.position == len(self.written[0]):
            self.written.popleft()
            self.position = 0
        return data

    def run(self) -> Generator[bool]:
        """Write the snapshot step by step. Database 0 is always scanned: its first key may be new."""
        before = self.before = counted_info_of(self.link)
        self.may_use_mget = self.may_use_mget and not may_have_protected_keys(before)
        self.reader.sizes.add(self.node.address, before)
        protected_large: set[Name] = set()
        with seen_keys() as seen:
            for db_index in sorted({0, *before.databases()}):
                if self.scope is None or self.scope.covers_db(db_index):
                    self.protected = (
                        self.protected_keys(db_index) if may_have_protected_keys(before) else set()
                    )
                    yield from self.read_database(db_index, seen)
                    protected_large.update(
                        n for n in self.large if n[0] == db_index and n[1] in self.protected
                    )
        for entry in self.large_entries():
            self.protected = {entry.key} if (entry.db_index, entry.key) in protected_large else set()
            self.write_entry(entry)
            del entry
            yield True
        self.count += len(self.reader.large.deferred)
        after = info_of(self.link)
        self.evictions = evictions_between({self.node.address: before}, {self.node.address: after})
        if after.has_restarted_since(before):
            raise DataError(f"{self.node.address} restarted while it was read")
        if self.scope is None or self.scope.db < 0:
            check_count(str(self.node.address), self.count, before, after)
        self.begin(VERSION_DEFAULT, before)
        self.writer.end()

    def large_entries(self) -> Iterator[Entry]:
        """Without a DUMP, only these values show which RDB version the file needs. Then they wait in a file."""
        if release_of(self.before) >= [7]:  # it may have function libraries
            self.reader.version = at_least(self.reader.version, VERSION_DEFAULT)
        entries = (entry for _, entry in self.reader.read_large(self.large) if entry is not None)
        if self.version or len(self.large) < 2:
            yield from entries
            return
        try:
            with temporary_file() as file:
                count = 0
                for each in entries:
                    marshal.dump(
                        ((each.db_index, each.key), each.value_type, each.value, each.expire_at_ms), file
                    )
                    count += 1
                    del each
                file.seek(0)
                for _ in range(count):
                    yield make_entry(*marshal.load(file))
        except OSError as error:
            raise temporary_file_error("use", error) from None

    def protected_keys(self, db_index: int) -> set[bytes]:
        """The keys that BLESS protects from eviction, which their DUMP payloads do not show."""
        self.begin(VERSION_WITH_MEMBER_EXPIRY, self.before)
        keys: set[bytes] = set()
        cursor = b"0"
        while PROTECTION not in self.omitted:
            try:
                page = self.router.call(db_index, b"", b"BLESS", b"SCAN", cursor, b"NO-EVICT")
            except Refused:
                self.omitted.append(PROTECTION)
                self.writer.aux(AUX_OMITTED, PROTECTION)
                break
            cursor, found = scan_page(page, self.node.address)
            keys.update(found)
            if cursor == b"0":
                break
        return keys

    def read_database(self, db_index: int, seen: KeyFingerprints) -> Iterator[bool]:
        """Write one database. Each round trip pipelines the next SCAN, the sizes of the last page, and reads.

        SCAN comes first, because the next round trip needs its reply. While the values are small, that round trip
        begins before the replies to the reads are taken.
        A request that gets no regular reply is sent again through the router, which retries and reports errors.
        """
        reader = self.reader
        cursor: bytes | None = b"0"
        page_keys = SCAN_KEYS
        if self.before.databases().get(db_index, 0) > DISTANT_KEYS:
            if self.router.clock(self.node.address).error_ms >= DISTANT_MS:
                reader.most_keys = page_keys = DISTANT_FACTOR * SCAN_KEYS
        node = reader.sizes.nodes[self.node.address]
        unmeasured: list[bytes] = []
        waiting: list[bytes] = []
        sizes: list[int] = []  # of `waiting`
        dumped: list[bytes] = []  # keys for DUMP; between round trips, those that MGET did not return
        batches: deque[Batch] = deque()
        while cursor is not None or unmeasured or waiting or dumped or batches:
            if unmeasured and not node.command(
                (db_index, unmeasured[0])
            ):  # no round trip is needed for the sizes
                node.warn_if_blind((db_index, unmeasured[0]))
                waiting, sizes, unmeasured = waiting + unmeasured, sizes + [0] * len(unmeasured), []
            count = fitting(sizes[: reader.batch_keys], node.batch_bytes)
            strings, waiting, sizes = waiting[:count], waiting[count:], sizes[count:]
            if not self.uses_mget:
                strings, dumped = [], dumped + strings
            scan = (
                [b"SCAN", cursor, b"COUNT", b"%d" % page_keys] if cursor and len(waiting) < page_keys else []
            )
            scanning = self.send(db_index, request_bytes(scan), 1) if scan else None
            measuring = node.send(db_index, unmeasured)
            overlaps = False
            if dumped or strings:
                batches.append(self.request(db_index, dumped, strings))
                dumped, overlaps = [], reader.is_exact() and reader.batch_keys >= BATCH_KEYS
            if reader.is_exact():  # otherwise the replies to PTTL would age while we yield
                yield True  # the server works while the caller consumes the previous keys
            while len(batches) > int(overlaps):
                unread, others = self.receive(db_index, batches.popleft())
                dumped += others
                for _, entry in reader.read([(db_index, key) for key in unread]):
                    if entry is not None:
                        self.write_entry(entry)
                        yield True
            if unmeasured:
                measured = node.receive(db_index, unmeasured, measuring)
                if max(measured) >= node.large_bytes:
                    small = dict(zip(unmeasured, measured, strict=True))
                    for key in [key for key, size in small.items() if size >= node.large_bytes]:
                        self.large[db_index, key] = small.pop(key)
                    unmeasured, measured = list(small), list(small.values())
                waiting, sizes, unmeasured = waiting + unmeasured, sizes + measured, []
            if scan:
                (page,) = (scanning and scanning.wait()) or [None]
                page = page if isinstance(page, list) else self.router.call(db_index, b"", *scan)
                following, found = scan_page(page, self.node.address)
                cursor = None if following == b"0" else following
                unmeasured = self.in_scope(db_index, seen.unseen_keys(db_index, found))
            if not reader.is_exact():
                yield True

    def send(self, db_index: int, data: bytes, count: int) -> Pipeline | None:
        """None if each request needs ASKING, which only the router adds."""
        return None if self.router.asks else self.router.send(self.node.address, db_index, data, count)

    def request(self, db_index: int, dumped: list[bytes], strings: list[bytes]) -> Batch:
        expiry_command = self.reader.expiry_command.encode()
        requests = [key_requests([b"DUMP", expiry_command], dumped)]
        if strings:
            requests += [request_bytes([b"MGET", *strings]), key_requests([expiry_command], strings)]
        count = 2 * len(dumped) + bool(strings) + len(strings)
        return Batch(dumped, strings, self.reader.is_exact(), self.send(db_index, b"".join(requests), count))

    def receive(self, db_index: int, batch: Batch) -> tuple[list[bytes], list[bytes]]:
        """Wait for a batch, and write its keys. Returns the same as `write_replies`."""
        replies = batch.pipeline and batch.pipeline.wait()
        if replies and batch.is_exact == self.reader.is_exact():
            return self.write_replies(db_index, batch.dumped, batch.strings, replies)
        if batch.strings:  # the reply to MGET may have been too large
            self.uses_mget = False
        return batch.dumped + batch.strings, []

    def in_scope(self, db_index: int, keys: list[bytes]) -> list[bytes]:
        if self.scope is None:
            return keys
        wanted = self.scope.selection.covered_keys(db_index, keys)
        if not self.scope.patterns and MARKER in keys:
            wanted.append(MARKER)  # it tells the reader that the data may be incomplete
        self.count += len(keys) - len(wanted)
        return wanted

    def write_replies(
        self, db_index: int, dumped: list[bytes], strings: list[bytes], replies: list[Reply]
    ) -> tuple[list[bytes], list[bytes]]:
        """Write the keys that were received. Returns those without a regular reply, and those that need a DUMP."""
        reader, count = self.reader, 2 * len(dumped)
        base_ms = 0 if reader.is_exact() else self.router.now_ms(b"")
        if self.version:
            self.select(db_index)
        size_bytes, others = payload_bytes(replies), strings
        if strings:
            values = replies[count]
            if isinstance(values, list) and len(values) == len(strings):
                others = copy_strings(self.writer.output, strings, values, replies[count + 1 :], base_ms)
                size_bytes += payload_bytes(values)
                self.count += len(strings) - len(others)
            if not isinstance(values, list) or (
                len(strings) >= SAMPLE_KEYS and 3 * len(others) > 2 * len(strings)
            ):
                self.uses_mget = False
        unread = self.write_dumps(db_index, dumped, replies, base_ms)
        if strings or dumped:
            reader.adapt(len(strings or dumped), size_bytes)
        if self.may_use_mget and self.version and SAMPLE_KEYS <= len(dumped) <= 2 * count_strings(replies):
            self.may_use_mget, self.uses_mget = False, True  # only once, so that a refusal is final
            reader.batch_keys = FIRST_BATCH_KEYS  # uncompressed values may be much larger
        return unread, others

    def write_dumps(
        self, db_index: int, keys: list[bytes], replies: list[Reply], base_ms: int
    ) -> list[bytes]:
        """Write the keys from their DUMP replies. Returns the keys without a regular reply."""
        reader = self.reader
        copied = self.copied_types if self.protected.isdisjoint(keys) else bytes(256)
        others = copy_dumps(self.writer.output, keys, replies, copied, base_ms)
        self.count += len(keys) - len(others)
        unread = []
        for index in others:
            payload, expiry = replies[2 * index : 2 * index + 2]
            if (entry := reader.entry_of((db_index, keys[index]), payload, expiry, base_ms)) is not None:
                self.write_entry(entry)
            elif payload is not None:
                unread.append(keys[index])
        return unread

    def write_entry(self, entry: Entry) -> None:
        self.begin(self.reader.version, self.before)
        if "gossamer_version" in self.before:
            held = self.in_file_version(entry)
        else:
            held = entry
            if not recover_rules(self.router, entry) and RULES not in self.omitted:
                self.omitted.append(RULES)
                self.writer.aux(AUX_OMITTED, RULES)
        self.select(entry.db_index)
        self.writer.protects_next = entry.key in self.protected
        self.writer.raw_key(entry.key, held.value_type, held.value, entry.expire_at_ms, -1, -1)
        self.count += 1

    def select(self, db_index: int) -> None:
        if db_index != self.selected:
            self.writer.select(db_index)
            self.selected = db_index

    def in_file_version(self, entry: Entry) -> Entry:
        """Re-encode an entry in the file's RDB version. Gossamer dumps each value in the oldest version possible."""
        encoded = encoded_for(entry, self.version)
        # The server's own DUMP leaves these out of an older version too.
        if encoded.entry is None or set(encoded.lost) - {LOST_CONSUMER_TIMES, LOST_STREAM_COUNTERS}:
            raise DataError(f"{self.node.address}: key {key_text(entry.key)} needs a newer RDB version")
        return encoded.entry

    def begin(self, version: int, info: Info) -> None:
        """Write what precedes the keys, once. The version is the server's, even if it is unknown to us."""
        if self.version:
            return
        version = version_for_all_keys(version, info)
        self.version = max(version, VERSION_OLDEST_WRITTEN)
        self.copied_types = copied_types(self.version, "gossamer_version" in info)
        writer = self.writer
        writer.raw((b"VALKEY%03d" if version >= VERSION_VALKEY else b"REDIS%04d") % self.version)
        for product in ("redis", "valkey"):
            if f"{product}_version" in info:
                writer.aux(f"{product}-ver".encode(), info[f"{product}_version"].encode("ascii", "replace"))
        writer.aux(b"ctime", b"%d" % (self.router.now_ms(b"") // 1000))
        try:
            for code in libraries_of(self.link):
                writer.function(code)
        except Refused:
            self.omitted.append(b"function libraries (FUNCTION LIST is denied)")
        try:
            self.omitted += search_data_of(self.link)
        except Refused:
            self.omitted.append(b"search indexes (FT._LIST is denied)")
        if "gossamer_version" not in info:
            self.may_have_dictionaries = "search_version" in info_of(self.link, "modules")
        for text in self.omitted:
            writer.aux(AUX_OMITTED, text)

    def close(self) -> None:
        self.steps.close()
        self.router.close()
