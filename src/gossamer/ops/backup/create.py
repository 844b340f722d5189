"""`gossamer backup`: saves a server, a primary with replicas, or a cluster into a store.

A store is a directory or a remote location; records.py describes its files.
Owns the checks that the backup is complete, and the order of the steps: the manifest, which lists the backup's
snapshots, is written last. No snapshot is trusted: each is read up to its checksum on its way to the
store, and its keys are counted.
"""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from gossamer.base.copies import CONTINUES, UNRELATED, relation
from gossamer.base.errors import CorruptError, NewerVersionError
from gossamer.ops.backup.census import write_census
from gossamer.ops.backup.evidence import read_reports
from gossamer.ops.backup.key_changes import OtherKey, refuse_other_key, warn_of_key
from gossamer.ops.backup.pins import take_census
from gossamer.ops.backup.recovery_notes import pin_lines
from gossamer.ops.backup.retention import apply_retention, read_back, remove_backup
from gossamer.ops.backup.slot_counts import SlotCounts
from gossamer.ops.backup.states import State, snapshot_state, states_of
from gossamer.ops.backup.systems import identify
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.client import Connection, Refused, Unreachable
from gossamer.ops.common.discovery import DiscoveredNode, Shard, System
from gossamer.ops.common.errors import ErrorCause, ToolError, cause_of
from gossamer.ops.common.inquiries import counted_info_of, info_of
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.readable import Readable
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Access, Target, shown_name
from gossamer.ops.data.dataset import DataError, PrintLine, key_text, now_ms
from gossamer.ops.data.evictions import qualified
from gossamer.ops.data.live_source import READ_FAILURES, LiveSource
from gossamer.ops.data.reader import UNLIMITED
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot
from gossamer.ops.data.scan_snapshot import ScanSnapshot
from gossamer.ops.data.server_clock import ServerClock, read_clock
from gossamer.ops.data.server_info import check_count, shares_definitions
from gossamer.ops.data.shards import SlotsMoved, check_coverage, data_shards
from gossamer.ops.data.staleness import RecordJoiner, SiteRecord, Staleness
from gossamer.ops.stores.backup_records import (
    Manifest,
    ShardRecord,
    free_name,
    read_catalog,
    snapshot_damage,
    write_manifest,
)
from gossamer.ops.stores.encryption import SealedReader, SealedWriter
from gossamer.ops.stores.stores import Store, StoreError
from gossamer.rdb.crc64 import crc64
from gossamer.rdb.format import OPCODE_EOF, VERSION_LAST, VERSION_VALKEY
from gossamer.rdb.transfer.entries import EntryReader
from gossamer.rdb.transfer.entry_batches import batches_of

BATCH_BYTES: Final = 1 << 20
REST_BYTES: Final = 1 << 18
CHECKSUM_BYTES: Final = 8
ATTEMPTS: Final = 3
RETRY_S: Final = 2.0

SCAN_RIGHTS_HINT: Final = "`gossamer acl backup --scan` prints the permissions that it needs."


class BackupError(ToolError):
    """The backup cannot be made; the text says why."""


@dataclass
class BackupOptions:
    key: bytes | None = None
    keep: dict[str, int] = field(default_factory=dict)
    scans: bool = False  # use SCAN and DUMP even if replication is allowed
    system: str = ""  # groups the backups of one server or cluster; empty: systems.py chooses the name
    allows_shrink: bool = False  # accept all that has happened, and end the pins (pins.py)
    allows_loss: bool = False  # accept that a SCAN backup lacks search indexes or function libraries
    shows_progress: bool | None = False  # None: only on a terminal
    key_file: str = ""  # where `key` is from
    on_removed: Callable[[str], None] = lambda _: None  # gets the name of each backup that retention removes
    on_evicted: Callable[[int], None] = lambda _: None  # gets the number of keys evicted during a scan
    has_new_key: bool = False  # accept that the system's earlier backups have another key
    includes_other_keys: bool = False  # retention may remove those backups


class StoringReader:
    """Hands the bytes of a snapshot to its reader, and stores them at the same time."""

    def __init__(self, snapshot: Readable, writer: SealedWriter, stop: threading.Event | None) -> None:
        self.snapshot = snapshot
        self.writer = writer
        self.stop = stop
        self.checksum = 0
        self.tail = b""

    def read(self, size: int) -> bytes:
        if self.stop is not None and self.stop.is_set():
            raise BackupError("stopped before the backup was complete")
        data = self.snapshot.read(size)
        if data:
            self.writer.write(data)
            self.checksum = crc64(data, self.checksum)
            self.tail = (self.tail + data[-CHECKSUM_BYTES - 1 :])[-CHECKSUM_BYTES - 1 :]
        return data

    def check_end(self) -> None:
        """Check a snapshot without parsing it: the CRC of any data followed by its own CRC is zero."""
        if self.tail[0] != OPCODE_EOF or self.checksum:
            what = "is wrong" if any(self.tail[1:]) else "is absent (rdbchecksum no)"
            raise DataError(f"the snapshot has an unknown RDB version, and its checksum {what}")


def store_snapshot(
    snapshot: Readable,
    store: Store,
    name: str,
    key: bytes | None,
    shard: ShardRecord,
    progress: Progress | None = None,
    stop: threading.Event | None = None,
    slots: SlotCounts | None = None,
    site: SiteRecord | None = None,
) -> dict[bytes, bytes]:
    """Store a snapshot, and record what it holds in `shard`, `slots` and `site`. Returns its auxiliary fields.

    Raises CorruptError or DataError if it is damaged.
    """
    path = f"{name}/{shard.file}"
    with store.begin(path) as upload:
        writer = SealedWriter(upload, path, key)
        passing = StoringReader(snapshot, writer, stop)
        keys: Counter[int] = Counter()
        version, aux = 0, {}
        try:
            reader = EntryReader(passing.read, True, RecordJoiner())
            version = reader.version()
            while batch := reader.batch(BATCH_BYTES):
                for entries in batches_of(batch, len(batch), UNLIMITED):
                    keys[entries[0].db_index] += len(entries)
                if slots is not None:
                    slots.add_entries(batch)
                if site is not None:
                    site.find_in(batch)
                if progress is not None:
                    progress.advance(len(batch))
            aux = dict(reader.aux())
        except NewerVersionError:
            shard.is_parsed = False
        except CorruptError:
            if version <= VERSION_LAST or version == VERSION_VALKEY:
                raise
            shard.is_parsed = False  # the parser may be wrong about this version, so rely on the checksum
        while passing.read(REST_BYTES):
            pass
        if not shard.is_parsed:
            passing.check_end()
        writer.finish()
    shard.keys = {str(index): count for index, count in sorted(keys.items())}
    shard.snapshot_bytes = writer.plain_bytes
    shard.stored_bytes = writer.stored_bytes
    shard.sha256 = writer.sha256()
    return aux


def check_omitted(snapshot: Readable, options: BackupOptions, print_line: PrintLine) -> None:
    if isinstance(snapshot, ScanSnapshot) and snapshot.may_have_dictionaries:
        print_line(
            f"warning: if {snapshot.node.address} has search dictionaries (FT.DICTADD), SCAN cannot read them"
        )
    if isinstance(snapshot, ScanSnapshot) and snapshot.omitted:
        text = f"SCAN cannot read {', '.join(map(key_text, snapshot.omitted))} of {snapshot.node.address}"
        if not options.allows_loss:
            raise BackupError(f"no backup: {text}; --allow-loss saves the keys alone")
        print_line(f"warning: {text}")


def shards_to_save(system: System) -> list[Shard]:
    """The shards that may hold data. Raises BackupError if slots are not served."""
    try:
        check_coverage(system)
    except DataError as error:
        raise BackupError(f"no backup: {error}") from None
    return data_shards(system)


def check_key(target: Target, system: System, store: Store, options: BackupOptions) -> None:
    """Before a backup: raise OtherKey if the system's key would change, and warn if it is missing."""
    if options.has_new_key:
        return
    catalog = read_catalog(store)
    if all(catalog.fits(options.key, each) for each in catalog.backups if each.encrypted):
        return
    planned = Manifest("", str(target), system.kind, "", 0, system=options.system)
    identify(planned, catalog.backups, target, system, read_reports(data_shards(system), target.access))
    refuse_other_key(store, catalog, planned.system, options.key)
    warn_of_key(store, catalog, planned.system, options.key)


def refuse_stale(staleness: Staleness | None) -> None:
    if staleness:
        raise BackupError(f"the data is stale: {staleness.reason}")


def may_be_newer(state: State, stale: Staleness, taken_ms: int) -> bool:
    """Whether a stored state may have writes that a stale snapshot lacks: by replication history, or else by time."""
    if stale.replica and (related := {relation(stale.replica, each) for each in state.shards} - {UNRELATED}):
        return related != {CONTINUES}
    return stale.age_ms is None or taken_ms - stale.age_ms < state.at_ms


def has_first_slot(shard: Shard) -> bool:
    return not shard.primary.node_id or any(first == 0 for first, _ in shard.primary.slots)


def fetch_site(shard: Shard, access: Access) -> tuple[SiteRecord | None, int]:
    """A shard's standby record, and the time at its primary. The record is None if only a snapshot can show it."""
    site, at_ms = SiteRecord(), now_ms()
    if not has_first_slot(shard):
        return site, at_ms
    with suppress(Unreachable, Refused), Connection(shard.primary.address, access) as connection:
        at_ms = read_clock(connection.call).now_ms()
        if site.fetch(connection):
            return site, at_ms
    return None, at_ms


def server_name(fields: Info) -> str:
    """The server's own name and version, from its INFO."""
    if "valkey_version" in fields:
        return f"valkey {fields['valkey_version']}"
    return f"{fields.get('server_name') or 'redis'} {fields.get('redis_version') or '?'}"


# -- the backup ---------------------------------------------------------------------------------------------


class Backup:
    """One backup that is being made."""

    def __init__(self, target: Target, store: Store, options: BackupOptions, print_line: PrintLine) -> None:
        self.target = target
        self.store = store
        self.options = options
        self.print_line = print_line
        try:
            self.source = LiveSource(target, print_line, options.scans, wants_current=True)
        except DataError as error:
            raise BackupError(f"no backup: {error}") from None
        self.system, self.shards = self.source.layout.system, self.source.layout.shards
        self.slots = SlotCounts()
        self.evicted_keys = 0
        self.stale: list[tuple[Staleness, int]] = []  # each with the time of its snapshot
        check_key(target, self.system, store, options)
        self.predecessors = set(store.folders())
        self.started_s = runtime.monotonic()
        now = runtime.utc_now()
        self.manifest = Manifest(
            free_name(store, now),
            str(target),
            self.system.kind,
            "scan" if options.scans else "replication",
            int(now.timestamp() * 1000),
            encrypted=options.key is not None,
            system=options.system,
        )

    def refuse_stale_site(self) -> None:
        """For an archiver, which is restarted until it succeeds: fail before the servers make snapshots."""
        for site, at_ms in (fetch_site(shard, self.target.access) for shard in self.shards):
            refuse_stale(site.staleness(at_ms, allows_restart=True) if site else None)

    def record_of(self, index: int, node: DiscoveredNode, snapshot: Readable, taken_ms: int) -> ShardRecord:
        """The record of a shard's snapshot that has begun to arrive."""
        ending = ".rdb.zst.sealed" if self.options.key is not None else ".rdb.zst"
        slots = [list(each) for each in self.shards[index].primary.slots]
        record = ShardRecord(f"shard-{index}{ending}", str(node.address), node.role, slots, taken_ms)
        if isinstance(snapshot, ReplicaSnapshot):
            record.replication_id, record.offset = snapshot.replication_id, snapshot.offset
        else:
            self.manifest.method = "scan"
        return record

    def add(self, record: ShardRecord) -> None:
        """Add the next shard to the manifest, and print a line about it."""
        self.manifest.shards.append(record)
        slots = ", ".join(f"{a}-{b}" for a, b in record.slots)
        note = (
            ""
            if record.is_parsed
            else "; its RDB version is newer than this release reads: checksum verified"
        )
        self.print_line(
            f"shard {len(self.manifest.shards)} of {len(self.shards)}: {record.node} ({record.role})"
            f"{', slots ' + slots if slots else ''}: {number_of(record.key_count(), 'key')}, "
            f"{size_text(record.snapshot_bytes)} stored as {size_text(record.stored_bytes)}{note}"
        )

    def save_all(self) -> None:
        """Store the shards one after the other, so that the servers do not all fork at once."""
        for index, shard in enumerate(self.shards):
            try:
                record = self.source.read_shard(shard, partial(self.save, index))
            except READ_FAILURES as error:
                with suppress(Unreachable, Refused):
                    self.source.layout.check_unchanged()  # if the layout changed, report that instead
                lacks_scan_rights = self.source.scans and cause_of(error) is ErrorCause.PERMISSION
                raise BackupError(
                    f"no backup: {error}", hint=SCAN_RIGHTS_HINT if lacks_scan_rights else None
                ) from error
            self.add(record)
        self.source.layout.check_unchanged()

    def save(self, index: int, node: DiscoveredNode, snapshot: Readable) -> ShardRecord:
        record = self.record_of(index, node, snapshot, now_ms())
        slots, site = self.new_slot_counts(), SiteRecord()
        progress = Progress(sys.stderr, self.options.shows_progress)
        with (
            progress.showing(record.node, self.source.info.known_key_count() or -1, "keys"),
            closing(snapshot),
        ):
            store_snapshot(
                snapshot,
                self.store,
                self.manifest.name,
                self.options.key,
                record,
                progress,
                slots=slots,
                site=site,
            )
        check_omitted(snapshot, self.options, self.print_line)
        if isinstance(snapshot, ScanSnapshot):
            self.evicted_keys += sum(each.keys for each in snapshot.evictions)
        self.source.on_end(snapshot)
        self.check_record(record, node, self.source.info, slots)
        for stale in filter(
            None, (self.source.staleness, site.staleness(record.taken_ms + record.clock_lead_ms))
        ):
            self.stale.append((stale, record.taken_ms))
            self.manifest.stale = stale.reason
            self.manifest.stale_source = "replica" if stale.replica else "standby"
        return record

    def new_slot_counts(self) -> SlotCounts | None:
        """For one attempt at a snapshot. `check_record` adds the counts to the backup's if it succeeds."""
        return SlotCounts() if self.system.kind == "cluster" else None

    def complete_slot_counts(self) -> SlotCounts | None:
        is_complete = not self.manifest.needs_replay() and all(
            each.is_parsed for each in self.manifest.shards
        )
        return self.slots if self.system.kind == "cluster" and is_complete else None

    def check_record(
        self, record: ShardRecord, node: DiscoveredNode, before: Info, slots: SlotCounts | None
    ) -> None:
        """Compare the number of stored keys with the node's INFO from before the snapshot and from now."""
        with Connection(node.address, self.target.access) as connection:
            after = counted_info_of(connection)
            self.manifest.server = server_name(after)
            if len(self.shards) > 1 and shares_definitions(connection):
                # Set only where it can matter, so that earlier releases can read the other manifests.
                has_any = info_of(connection, "modules").number("search_aux_types") != 0
                self.manifest.shares_definitions |= has_any or self.manifest.follows
            record.clock_lead_ms = read_clock(connection.call).lead_ms(ServerClock.of_host())
        if record.is_parsed:
            check_count(record.node, record.key_count(), before, after)
        else:
            record.keys = {str(db_index): count for db_index, count in after.databases().items()}
        if slots is not None:
            self.slots.add(slots)

    def finish(self, prepare: Callable[[list[State]], None] | None = None) -> Manifest:
        """Write the manifest, which marks the backup as complete.

        `prepare` is first called with the states (states.py) that the store can already restore.
        """
        manifest = self.manifest
        if not manifest.is_whole():
            raise BackupError(f"no backup: it would hold {number_of(manifest.slot_count(), 'slot')} only")
        manifest.ended_ms = now_ms()
        catalog = read_catalog(self.store)
        for error in catalog.unreadable.values():
            self.print_line(f"warning: {error}")
        self.reports = read_reports(self.shards, self.target.access)
        identify(manifest, catalog.backups, self.target, self.system, self.reports)
        states = states_of(self.store, catalog.of_system(manifest.system))
        if catalog.backups and not states and not manifest.is_named:
            self.print_line(
                f"note: this backup begins a new system, {shown_name(manifest.system)}. If an earlier one has moved "
                f"to this address, pass its name in --system: {', '.join(map(shown_name, catalog.systems()))}"
            )
        try:
            if not self.options.has_new_key:  # again, because only now is the system certain
                refuse_other_key(self.store, catalog, manifest.system, self.options.key)
            self.refuse_older_data(states)
        except OtherKey, BackupError:
            remove_backup(self.store, manifest.name)
            raise
        self.order_after(states)
        earlier = [] if self.options.allows_shrink else states
        self.census = take_census(
            self.store, earlier, snapshot_state(manifest), self.reports, self.complete_slot_counts()
        )
        manifest.is_baseline = not self.census.pins and not catalog.unreadable
        for line in pin_lines(
            self.store, [pin for pin in self.census.pins if pin.at_ms == manifest.begun_ms]
        ):
            self.print_line(line)
        if prepare is not None:
            prepare(earlier)
        for damage in snapshot_damage(manifest, self.store.files(manifest.name)):
            raise BackupError(f"no backup: {self.store.where(manifest.name)} was changed meanwhile: {damage}")
        write_census(self.store, manifest, self.census)
        if self.options.keep:  # before the manifest, or a later run would keep it in place of a good one
            read_back(self.store, manifest, self.options.key, "no backup")
        write_manifest(self.store, manifest, self.options.key)
        return manifest

    def refuse_older_data(self, states: list[State]) -> None:
        """Stale data is stored only if it is the latest, because a restore takes the newest backup."""
        latest = next((state for state in reversed(states) if not state.backup.stale), None)
        for stale, taken_ms in self.stale:
            if latest and latest.key_count() and may_be_newer(latest, stale, taken_ms):
                raise BackupError(
                    f"no backup: {stale.reason}; {latest} may have newer data. "
                    "To save the stale data too, name a new store"
                )

    def order_after(self, states: list[State]) -> None:
        """Order this backup after those that existed when it began."""
        manifest = self.manifest
        elapsed_ms = int(
            (runtime.monotonic() - self.started_s) * 1000
        )  # an archive may have grown by so much
        earlier = [state for state in states if state.backup.name in self.predecessors]
        latest_ms = max((s.order_ms() - (elapsed_ms if s.window else 0) for s in earlier), default=0)
        if latest_ms > manifest.begun_ms:
            manifest.order_ms = latest_ms + 1
        own = snapshot_state(manifest)
        for later in earlier:
            if later.window is None and own.is_behind(later):
                self.print_line(
                    f"warning: the source lacks writes that {later} has, so a restore prefers that one"
                )
                break

    def apply_retention(self) -> None:
        options = self.options
        apply_retention(
            self.store,
            self.manifest,
            self.census,
            options.keep,
            options.key,
            self.print_line,
            on_removed=options.on_removed,
        )


def create_backup(target: Target, store: Store, options: BackupOptions, print_line: PrintLine) -> Manifest:
    """Make a backup and apply retention. If slots move meanwhile, it starts over."""
    for attempt in range(1, ATTEMPTS + 1):
        backup = Backup(target, store, options, print_line)
        try:
            backup.save_all()
            break
        except SlotsMoved as error:
            remove_backup(store, backup.manifest.name)
            if attempt == ATTEMPTS:
                raise BackupError(f"no backup: {error}") from None
            print_line("slots moved meanwhile; starting over")
            runtime.sleep(RETRY_S * attempt)
    manifest = backup.finish()
    options.on_evicted(backup.evicted_keys)
    print_line(qualified(summary_line(manifest), backup.evicted_keys))
    backup.apply_retention()
    return manifest


def summary_line(manifest: Manifest) -> str:
    slots = f", all {number_of(manifest.slot_count(), 'slot')}" if manifest.kind == "cluster" else ""
    return (
        f"backup {manifest.name} is complete: {number_of(manifest.key_count(), 'key')}{slots}, "
        f"{size_text(manifest.stored_bytes())}{', encrypted' if manifest.encrypted else ''}"
        f"{', STALE' if manifest.stale else ''}"
    )


# -- backup check -------------------------------------------------------------------------------------------


def check_path(target: Target, store: Store, options: BackupOptions) -> Iterator[tuple[bool, str]]:
    """Try each step of a backup without making one. Yields (succeeded, message) for each step."""
    try:
        source = LiveSource(target, lambda line: None, options.scans, wants_current=True)
    except DataError as error:
        yield False, str(error)
        return
    shards = source.layout.shards
    yield True, f"{target}: {source.layout.system.kind}, {number_of(len(shards), 'shard')}"
    for shard in shards:
        try:
            yield True, source.read_shard(shard, partial(try_snapshot, source, shard, options))
        except (*READ_FAILURES, BackupError) as error:
            yield False, str(error)
    works, line = try_store(store, options.key)
    yield works, line
    if works:
        try:
            check_key(target, source.layout.system, store, options)
        except OtherKey as error:
            yield False, str(error)


def try_snapshot(
    source: LiveSource, shard: Shard, options: BackupOptions, node: DiscoveredNode, snapshot: Readable
) -> str:
    """Read the first keys of a snapshot, or up to a standby record that cannot be fetched. Returns a line about it."""
    line = f"{node.address} ({node.role}) gives a snapshot"
    if isinstance(snapshot, ScanSnapshot):
        line += " by SCAN and DUMP, which is not a point in time"
    with closing(snapshot):
        refuse_stale(source.staleness)
        fetched, at_ms = fetch_site(shard, source.access)
        site = fetched or SiteRecord()
        try:
            reader = EntryReader(snapshot.read, True, RecordJoiner())
            site.find_in(batch := reader.batch(1))
            while fetched is None and not site.fields and batch and batch[-1].db_index == 0:
                site.find_in(batch := reader.batch(BATCH_BYTES))
        except NewerVersionError as error:
            line += f"; it can be stored, but not restored: {error.reason}"
    refuse_stale(site.staleness(at_ms))
    check_omitted(snapshot, options, lambda line: None)
    return line


def try_store(store: Store, key: bytes | None) -> tuple[bool, str]:
    """Check that the store can write, read back and remove a file. Returns (succeeded, message)."""
    name = "check-of-the-path"
    content = bytes(range(256)) * 4096
    try:
        writer = SealedWriter(store.begin(name), name, key)
        writer.write(content)
        writer.finish()
        reader = SealedReader(store.open(name), name, key, writer.sha256())
        data = b"".join(iter(lambda: reader.read(BATCH_BYTES), b""))
        reader.close()
        store.delete([name])
    except StoreError as error:
        return False, str(error)
    if data != content or name in store.files():
        return False, f"{store.location}: what was written there does not come back"
    return (
        True,
        f"{store.location} takes files, gives them back and removes them{', encrypted' if key else ''}",
    )
