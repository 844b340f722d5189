"""A data set as an RDB file: the version and the forms that its readers need, and the encoder that writes it."""

from collections.abc import Callable, Iterator
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.limits import POLICY_LFU, POLICY_LRU, POLICY_WEIGHTED
from gossamer.base.processes import Processes
from gossamer.config.config import Config
from gossamer.datatypes.back_lengths import UNKNOWN
from gossamer.datatypes.streams import Stream
from gossamer.keyspace.access import frequency_of, idle_seconds_of
from gossamer.keyspace.keyspace import Keyspace
from gossamer.keyspace.stored_entry import StoredEntry
from gossamer.keyspace.walker import Walker
from gossamer.persistence.encoder import Encoder, write_keyspace
from gossamer.rdb.format import (
    AUX_UNCOMPRESSED,
    VERSION_OLDEST_WRITTEN,
    VERSION_VALKEY,
    VERSION_WITH_ARRAYS,
    VERSION_WITH_FIELD_EXPIRY,
    VERSION_WITH_LISTPACKS,
    VERSION_WITH_MEMBER_EXPIRY,
    at_least,
)
from gossamer.rdb.output import Output
from gossamer.rdb.packed.ambiguous import form_notice
from gossamer.rdb.payload import default_form
from gossamer.rdb.types.hashes import version_with_field_expiry
from gossamer.rdb.types.modules import aux_records
from gossamer.rdb.types.streams import has_history
from gossamer.rdb.values import version_for
from gossamer.rdb.writer import Writer

# Which kind of server will read the file.
READERS_UNKNOWN: Final = 0  # also used when the readers are of both kinds
READERS_REDIS: Final = 1
READERS_VALKEY: Final = 2


@final
class SnapshotContent:
    """Writes the current keyspace in RDB format."""

    def __init__(self, keyspace: Keyspace, config: Config) -> None:
        self.keyspace: Keyspace = keyspace
        self.config: Config = config
        self.functions: list[bytes] = []  # the code of every function library
        # repl-stream-db, repl-id, repl-offset: the data set's replication position, if it has one
        self.replication_aux: list[tuple[bytes, bytes]] = []
        self.shutdown_run_id: bytes = b""  # set while a cluster node writes its final snapshot
        self.readers: i64 = READERS_UNKNOWN
        self.wanted_version: int = 0  # overrides the configured version, for a replica
        # The listpack back-length form that a replica needs (datatypes/back_lengths.py).
        self.back_lengths: i64 = UNKNOWN
        self.form_notice: str = ""  # set if the last file has a stream that only some releases can read
        self.processes: Processes | None = None  # receives progress reports
        self.find_replication_aux: Callable[[], list[tuple[bytes, bytes]]] | None = None

    def version(self) -> int:
        """The RDB version to write: the configured one, or the lowest that can represent the keyspace."""
        version = self.wanted_version or max(self.config.settings.rdb_version, VERSION_WITH_LISTPACKS)
        for database in self.keyspace.databases:
            if database.timed_hashes.count() > 0:
                version = version_with_field_expiry(version, self.is_for_valkey())
        if self.keyspace.protected_keys() > 0 or self.keyspace.expiring_sets() > 0:
            return VERSION_WITH_MEMBER_EXPIRY
        if self.keyspace.state.may_need_newer_rdb:
            version = self.version_for_values(version)
        if version == VERSION_WITH_LISTPACKS and self.prefers_version_9() and self.fits_version_9():
            return VERSION_OLDEST_WRITTEN
        return version

    def prefers_version_9(self) -> bool:
        """Whether the data came from Redis 5 or 6, which should be able to start on the files again."""
        is_chosen = self.wanted_version != 0 or "rdb-version" in self.config.given_names
        return self.keyspace.state.loaded_rdb_version == VERSION_OLDEST_WRITTEN and not is_chosen

    def needs_rdb_base(self) -> bool:
        """Whether an AOF must begin with a snapshot. Commands cannot keep the bytes of a module's auxiliary data."""
        return self.config.settings.aof_use_rdb_preamble or self.has_opaque_data()

    def has_opaque_data(self) -> bool:
        modules = self.keyspace.modules
        return len(modules.opaque_aux) > 0 or len(modules.original_aux) > 0

    def version_for_values(self, version: int) -> int:
        for database in self.keyspace.databases:
            if database.packed_arrays + database.held_arrays > 0:
                version = at_least(version, VERSION_WITH_ARRAYS)
            for stream in database.stream_objects:
                version = version_for(stream, version, self.is_for_valkey())
        return version

    def is_for_valkey(self) -> bool:
        """Whether data beyond RDB 11 is written in Valkey's format.

        The first that is known decides: `readers`, a `compat` that the user set, the loaded file, the default `compat`.
        """
        if self.readers != READERS_UNKNOWN:
            return self.readers == READERS_VALKEY
        loaded = self.keyspace.state.loaded_rdb_version
        if loaded >= VERSION_WITH_FIELD_EXPIRY and "compat" not in self.config.given_names:
            return loaded >= VERSION_VALKEY
        return self.keyspace.state.limits.compat.valkey_rdb_format

    def version_for_replica(self, wanted: int) -> int:
        """The RDB version for a replica: `wanted`, but 10 if version 9 would lose data and `rdb-version` is not 9."""
        loses = wanted < VERSION_WITH_LISTPACKS and self.config.settings.rdb_version >= VERSION_WITH_LISTPACKS
        return VERSION_WITH_LISTPACKS if loses and not self.fits_version_9() else wanted

    def fits_version_9(self) -> bool:
        """Whether RDB 9 loses nothing: no function libraries, and no stream metadata about deleted entries."""
        if self.functions:
            return False
        if not self.keyspace.state.has_had_streams:
            return True
        for database in self.keyspace.databases:
            walker = Walker(database)
            walker.needs_all_values = False
            while walker.next():
                value = walker.value
                if isinstance(value, Stream) and has_history(value):
                    return False
        return True

    def version_notice(self) -> str | None:
        """The log notice if the version written differs from the configured one."""
        configured = max(self.config.settings.rdb_version, VERSION_WITH_LISTPACKS)
        written = self.version()
        if written == VERSION_OLDEST_WRITTEN:
            return "Writing RDB version 9, as in the loaded file, for Redis 6. With rdb-version 10, saving is faster"
        if written == configured and self.prefers_version_9():
            return "Writing RDB version 10, which Redis 6 cannot load: version 9 would lose functions or stream state"
        if written == configured:
            return None
        text = f"Writing RDB version {written} and not {configured} (rdb-version): the data set has "
        if self.keyspace.protected_keys() > 0:
            return text + "keys that BLESS protects, which only Redis 8.12 and later can hold"
        if written == VERSION_WITH_MEMBER_EXPIRY:
            return text + "sets with expiring members, which only Redis 8.12 and later can hold"
        if written != VERSION_WITH_FIELD_EXPIRY and written != VERSION_VALKEY:
            return text + "arrays or stream state that older versions cannot hold"
        text += "hashes with expiring fields, which older versions cannot hold. "
        return text + "Redis 7.4 and later need rdb-version 12 for them, Valkey 9 needs rdb-version 80"

    def encoder(self, sink: Callable[[bytes], None], now_s: i64, aof_base: bool) -> RdbEncoder:
        settings = self.config.settings
        with_checksum: bool = settings.rdbchecksum or settings.durability == b"quorum"
        writer = Writer(sink, self.version(), settings.rdbcompression, with_checksum)
        limits = self.keyspace.state.limits
        writer.output.back_lengths = self.back_lengths or default_form(limits, int(writer.output.version))
        return RdbEncoder(self, writer, now_s, aof_base)

    def write(self, sink: Callable[[bytes], None], now_s: i64, aof_base: bool) -> None:
        """Write the complete file."""
        report = None if self.processes is None else self.processes.record_written
        write_keyspace(self.encoder(sink, now_s, aof_base), self.keyspace, report)


@final
class RdbEncoder(Encoder):
    def __init__(self, content: SnapshotContent, writer: Writer, now_s: i64, aof_base: bool) -> None:
        self.content: SnapshotContent = content
        self.writer: Writer = writer
        self.now_s: i64 = now_s
        self.aof_base: bool = aof_base
        # Decides which access data is saved.
        self.policy: i64 = content.keyspace.state.limits.maxmemory_policy
        self.outputs: list[Output] = [writer.output]  # of this encoder and its branches

    def begin(self) -> None:
        content = self.content
        keyspace = content.keyspace
        compat = keyspace.state.limits.compat
        writer = self.writer
        writer.begin()
        writer.aux(b"valkey-ver" if compat.is_valkey else b"redis-ver", compat.version)
        writer.aux(b"redis-bits", b"64")
        writer.aux(b"ctime", str(int(self.now_s)).encode())
        uncompressed_bytes = str(int(keyspace.used_bytes() + keyspace.saved_bytes())).encode()
        writer.aux(b"used-mem", uncompressed_bytes)
        if keyspace.saved_bytes() > 0:
            writer.aux(AUX_UNCOMPRESSED, uncompressed_bytes)
        aux = content.replication_aux
        if not aux and content.find_replication_aux is not None and not self.aof_base:
            aux = content.find_replication_aux()
        for name, value in aux:
            writer.aux(name, value)
        if content.shutdown_run_id:
            writer.aux(b"shutdown-run-id", content.shutdown_run_id)
        writer.aux(b"aof-base", b"1" if self.aof_base else b"0")
        for record in aux_records(keyspace.modules.aux()) + keyspace.modules.opaque_aux:
            writer.module_aux(keyspace.modules.original_aux.get(record, record))
        for code in content.functions:
            writer.function(code)

    def select(self, db_index: i64, keys: i64, expiring: i64) -> None:
        if keys < 0:
            self.writer.select(db_index)
        else:
            self.writer.database(db_index, keys, expiring)

    def write(self, entry: StoredEntry) -> None:
        expire: i64 = entry.expire_ms if entry.expire_ms != 0 else -1
        if entry.is_protected:
            self.writer.protect_next()
        value = entry.value
        if value is None:
            self.writer.packed_key(
                entry.key, entry.kind, entry.payload, expire, self.idle_s(entry), self.frequency(entry)
            )
        else:
            self.writer.key(entry.key, value, expire, self.idle_s(entry), self.frequency(entry))

    def write_in_steps(self, entry: StoredEntry) -> Iterator[None]:
        expire: i64 = entry.expire_ms if entry.expire_ms != 0 else -1
        if entry.is_protected:
            self.writer.protect_next()
        self.writer.output.splits_strings = True
        return self.writer.key_steps(
            entry.key, entry.decoded_value(), expire, self.idle_s(entry), self.frequency(entry)
        )

    def idle_s(self, entry: StoredEntry) -> i64:
        if self.policy & (POLICY_LRU | POLICY_WEIGHTED):
            return idle_seconds_of(entry.access, entry.state)
        return -1

    def frequency(self, entry: StoredEntry) -> i64:
        if self.policy & (POLICY_LFU | POLICY_WEIGHTED):
            return frequency_of(entry.access, entry.state)
        return -1

    def branch(self, sink: Callable[[bytes], None]) -> Encoder:
        output = self.writer.output
        writer = Writer(sink, int(output.version), output.compressor is not None, False)
        writer.output.back_lengths = output.back_lengths
        writer.after_keys = self.writer.after_keys
        self.outputs.append(writer.output)
        return RdbEncoder(self.content, writer, self.now_s, self.aof_base)

    def insert(self, piece: bytes) -> None:
        self.writer.raw(piece)

    def flush(self) -> None:
        self.writer.output.flush()

    def end(self) -> None:
        self.writer.end()
        is_ambiguous: bool = any([output.is_ambiguous for output in self.outputs])
        self.content.form_notice = form_notice(self.writer.output.back_lengths) if is_ambiguous else ""
