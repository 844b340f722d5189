"""A snapshot of one node read by SCAN and DUMP, for servers that forbid replication, as managed services do.

Returns the bytes of an RDB file, as `ReplicaSnapshot` does. It is not a point in time: keys written meanwhile
may or may not be included. Every other key is there exactly once, or reading fails. What exists outside keys
and cannot be read is named in AUX_OMITTED fields.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Final

from gossamer.ops.common.client import Connection, Refused, Word
from gossamer.ops.common.discovery import Connect, DiscoveredNode
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.dataset import AUX_OMITTED, DataError, Name, Scope, key_text, now_ms
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.router import Router
from gossamer.ops.data.series_rules import RULES, recover_rules
from gossamer.ops.data.server_info import (
    check_count,
    databases_of,
    expiring_hashes,
    info_of,
    libraries_of,
    search_data_of,
)
from gossamer.ops.data.writer import encoded_for
from gossamer.rdb.entries import Entry
from gossamer.rdb.format import (
    VERSION_DEFAULT,
    VERSION_LAST,
    VERSION_OLDEST_WRITTEN,
    VERSION_VALKEY,
    VERSION_WITH_FIELD_EXPIRY,
)
from gossamer.rdb.writer import Writer

SCAN_KEYS: Final = 500


def scan_names(node: Router, db_index: int) -> Iterator[list[Name]]:
    """The keys of one database of one node. A key may come more than once."""
    cursor = b"0"
    while True:
        match node.call(db_index, b"", "SCAN", cursor, "COUNT", SCAN_KEYS):
            case [bytes(cursor), list(keys)]:
                yield [(db_index, key) for key in keys]
            case _:
                raise DataError(f"{node.owners[0]}: unexpected reply to SCAN")
        if cursor == b"0":
            return


class ScanSnapshot:
    """`read(size)` returns up to `size` bytes, none at the end. Keys outside `scope` are not fetched."""

    def __init__(
        self, node: DiscoveredNode, access: Access, connect: Connect, scope: Scope | None = None
    ) -> None:
        self.node = node
        self.connect = connect
        self.scope = scope
        self.router = Router(node.address, access, self.open, bool(node.importing))
        self.link = self.router.link(node.address)
        self.written = bytearray()
        self.omitted: list[bytes] = []
        self.may_have_dictionaries = False  # no command of Redis lists them
        self.version = 0  # RDB version of the file; 0 until its header is written
        self.writer = Writer(self.written.extend, VERSION_DEFAULT, False)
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
        data = bytes(self.written[:size])
        del self.written[:size]
        return data

    def run(self) -> Generator[bool]:
        before = info_of(self.link)
        reader = KeyReader(self.router)
        count, selected = 0, -1
        for names in self.names():
            wanted = [name for name in names if self.scope is None or self.scope.covers(*name)]
            count += len(names) - len(wanted)
            for (db_index, key), entry in reader.read(wanted):
                if entry is None:
                    continue
                self.begin(reader.version, before)
                held = self.in_file_version(entry) if "gossamer_version" in before else entry
                if (
                    "gossamer_version" not in before
                    and not recover_rules(self.router, entry)
                    and RULES not in self.omitted
                ):
                    self.omitted.append(RULES)
                    self.writer.aux(AUX_OMITTED, RULES)
                if db_index != selected:
                    self.writer.select(db_index)
                    selected = db_index
                self.writer.raw_key(key, held.value_type, held.value, entry.expire_at_ms, -1, -1)
                count += 1
                yield True
        after = info_of(self.link)
        if after.get("run_id") != before.get("run_id"):
            raise DataError(f"{self.node.address} restarted while it was read")
        if self.scope is None or self.scope.db < 0:
            check_count(str(self.node.address), count, before, after)
        self.begin(VERSION_DEFAULT, before)
        self.writer.end()

    def in_file_version(self, entry: Entry) -> Entry:
        """Re-encode an entry in the file's RDB version. Gossamer dumps each value in the oldest version possible."""
        encoded = encoded_for(entry, self.version)
        if encoded.entry is None or encoded.lost:
            raise DataError(f"{self.node.address}: key {key_text(entry.key)} needs a newer RDB version")
        return encoded.entry

    def names(self) -> Iterator[list[Name]]:
        """Each key once. Database 0 is always scanned: some services list no databases in INFO."""
        with KeyTable() as seen:
            for db_index in sorted({0, *databases_of(self.link)}):
                if self.scope is None or self.scope.covers_db(db_index):
                    for names in scan_names(self.router, db_index):
                        yield [name for name in names if seen.add(name)]

    def begin(self, version: int, info: dict[str, str]) -> None:
        """Write what precedes the keys, once. The version is the server's, even if it is unknown to us."""
        if self.version:
            return
        if "gossamer_newer_data" in info:
            version = VERSION_LAST
        elif expiring_hashes(info):
            version = max(version, VERSION_VALKEY if "valkey_version" in info else VERSION_WITH_FIELD_EXPIRY)
        self.version = max(version, VERSION_OLDEST_WRITTEN)
        writer = self.writer
        writer.raw((b"VALKEY%03d" if version >= VERSION_VALKEY else b"REDIS%04d") % self.version)
        for product in ("redis", "valkey"):
            if f"{product}_version" in info:
                writer.aux(f"{product}-ver".encode(), info[f"{product}_version"].encode("ascii", "replace"))
        writer.aux(b"ctime", b"%d" % (now_ms() // 1000))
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
