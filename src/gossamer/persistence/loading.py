"""Loads a snapshot into the keyspace, in one go or incrementally.

Owns turning a file into keys, including their access fields (the LRU time or LFU counter). `rdb/loader.py` decides what
is dropped or rejected. After an error the keyspace holds the keys loaded so far; the caller decides what to do.
"""

from collections.abc import Callable
from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.disk import Disk, InputFile
from gossamer.base.errors import CorruptError
from gossamer.base.limits import SANITIZE_ALWAYS
from gossamer.datatypes.value import Value
from gossamer.keyspace.access import restored_field
from gossamer.keyspace.keyspace import Keyspace
from gossamer.keyspace.module_states import ModuleStates
from gossamer.keyspace.state import KeyspaceState
from gossamer.keyspace.walker import load_entry
from gossamer.rdb.input import Input
from gossamer.rdb.loader import Loader, LoadReport, LoadTarget
from gossamer.rdb.reader import Reader
from gossamer.rdb.values import needs_newer_rdb

STEP_BYTES: Final = 2 << 20
BATCH_KEYS: Final = 32  # keys stored per batch, so that their buckets are prefetched together
NUMBERS: Final = 4  # per key: database, expire time, access field, offset
KEY_MIN_BYTES: Final = 3  # type, key length, value length
WAITING_FILE_BYTES: Final = 256 << 10  # a smaller file is loaded without waiting for lazy free
FREE_STEPS: Final = 256  # of lazy free, in one step of loading


def make_room(state: KeyspaceState, file_bytes: i64) -> bool:
    """Compress values, and free a part of the deleted data; True if loading may go on. `file_bytes` is -1 if unknown.

    Loading would outpace lazy free, and so need memory for both the new data and the data that it replaces.
    """
    if state.keeps_up_with_load is not None and not state.keeps_up_with_load():
        return False
    lazyfree = state.lazyfree
    if 0 <= file_bytes < WAITING_FILE_BYTES:
        return True
    for _ in range(FREE_STEPS):
        if lazyfree.pending() == 0:
            return True
        lazyfree.free_step()
    return False


@final
class KeyspaceTarget(LoadTarget):
    """Puts loaded keys into the databases; collects the code of function libraries.

    Keys are stored in small batches: an insertion is dominated by the cache miss on its bucket, and the CPU can
    overlap many misses.
    """

    def __init__(self, keyspace: Keyspace, keeps_old: bool = False) -> None:
        self.keyspace: Keyspace = keyspace
        self.keeps_old: bool = keeps_old  # an existing key is skipped instead of being an error
        self.max_keys: i64 = 0  # the most keys that the file can hold, whatever count it declares
        self.functions: list[bytes] = []
        self.keys: list[bytes] = []  # the current batch
        self.values: list[bytes | Value] = []
        self.numbers: vec[i64] = vec[i64]([0] * (NUMBERS * BATCH_KEYS))

    def add(
        self,
        db_index: i64,
        key: bytes,
        value: bytes | Value,
        expire_at_ms: i64,
        idle_seconds: i64,
        frequency: i64,
        offset: i64,
    ) -> None:
        state = self.keyspace.state
        if needs_newer_rdb(value):
            state.may_need_newer_rdb = True
        if idle_seconds >= 0:
            idle_seconds += state.idle_added_at_load_s
        access = restored_field(idle_seconds, frequency, state)
        # 0 means "never" in the keyspace; a time at or before the epoch has passed either way.
        expire_ms: i64 = 0
        if expire_at_ms != -1:
            expire_ms = expire_at_ms if expire_at_ms > 0 else 1
        numbers = self.numbers
        at: i64 = len(self.keys) * NUMBERS
        numbers[at] = db_index
        numbers[at + 1] = expire_ms
        numbers[at + 2] = access
        numbers[at + 3] = offset
        self.keys.append(key)
        self.values.append(value)
        if len(self.keys) >= BATCH_KEYS:
            self.complete()
        if state.limits.key_load_delay_us != 0:
            state.delay(state.limits.key_load_delay_us)

    def protect(self, db_index: i64, key: bytes) -> None:
        database = self.keyspace.databases[db_index]
        database.before_change(key)
        if not database.locate(key):  # otherwise the file's key is skipped, or an error
            database.protected.add(key)

    def complete(self) -> None:
        databases = self.keyspace.databases
        keys = self.keys
        numbers = self.numbers
        n: i64 = len(keys)
        databases[numbers[0]].prefetch(keys, 0, 1)
        at: i64 = 0
        for i in range(n):
            new: bool = load_entry(
                databases[numbers[at]], keys[i], self.values[i], numbers[at + 1], numbers[at + 2]
            )
            if not new and not self.keeps_old:
                raise CorruptError("Duplicate key in a database", int(numbers[at + 3]))
            at += NUMBERS
        self.keys = []
        self.values = []

    def expect(self, db_index: i64, keys: i64, expires: i64) -> None:
        if keys > self.max_keys:
            keys = self.max_keys
        self.complete()
        self.keyspace.databases[db_index].reserve(keys)

    def add_function(self, code: bytes) -> None:
        self.functions.append(code)


@final
class SnapshotLoading:
    """A snapshot load in progress. Call `step` until it returns True, then `close`."""

    def __init__(
        self,
        file: InputFile,
        keyspace: Keyspace,
        drop_expired: bool = True,
        verify_checksum: bool = True,
        keeps_old: bool = False,
    ) -> None:
        self.file: InputFile = file
        self.total_bytes: i64 = file.size_bytes()
        self.target: KeyspaceTarget = KeyspaceTarget(keyspace, keeps_old)
        self.known_bytes: i64 = self.total_bytes if file.is_complete() else i64(-1)
        self.target.max_keys = self.known_bytes // KEY_MIN_BYTES
        now_ms = int(keyspace.state.now_ms) if drop_expired else -1
        limits = keyspace.state.limits
        self.loader: Loader = Loader(
            self.target,
            len(keyspace.databases),
            now_ms,
            limits.builtin_modules != 0,
            limits.rdb_load_allow_loss != 0,
        )
        deep = limits.sanitize_dump_payload == SANITIZE_ALWAYS
        self.source: Input = Input(b"", file.read, int(self.known_bytes), deep)
        self.reader: Reader = Reader(self.source, self.loader, limits, verify_checksum)
        self.has_started: bool = False
        self.is_read: bool = False
        self.modules: ModuleStates = keyspace.modules

    def report(self) -> LoadReport:
        return self.loader.report

    def loaded_bytes(self) -> i64:
        return self.reader.stored_offset()

    def step(self, limit_bytes: i64 = STEP_BYTES) -> bool:
        """Load the next part; True when all is loaded and search indexes are built. Raises CorruptError and OSError."""
        if not self.has_started:
            self.has_started = True
            self.reader.begin()
            self.target.keyspace.state.loaded_rdb_version = int(self.loader.report.version)
        if not make_room(self.target.keyspace.state, self.known_bytes):
            return False
        if not self.is_read:
            self.is_read = self.reader.advance(limit_bytes)
            self.target.complete()
            if self.is_read and self.modules.keyspace is not None:
                self.install_modules(self.target.keyspace)
        return self.is_read and self.modules.build()

    def install_modules(self, keyspace: Keyspace) -> None:
        """Install the file's module data, such as search indexes, in the keyspace that now holds the file's keys."""
        report = self.loader.report
        self.modules = keyspace.modules
        self.modules.loaded(report.module_aux, report.opaque_aux, report.original_aux, self.target.keeps_old)

    def close(self) -> None:
        self.file.close()


def load_snapshot(
    disk: Disk,
    name: str,
    keyspace: Keyspace,
    verify_checksum: bool = True,
    keeps_old: bool = False,
    on_progress: Callable[[], None] | None = None,
) -> SnapshotLoading | None:
    """Load a whole file; None if it does not exist. Raises CorruptError, also for trailing bytes.

    `on_progress` is called between loading steps.
    """
    file = disk.open(name)
    if file is None:
        return None
    loading = SnapshotLoading(file, keyspace, True, verify_checksum, keeps_old)
    try:
        while not loading.step():
            if on_progress is not None:
                on_progress()
        if not loading.source.at_end():
            raise loading.source.fail("Bytes remain behind the end of the file")
    finally:
        loading.close()
    return loading
