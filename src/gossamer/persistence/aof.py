"""The append only file as it is written: its buffer, and when that reaches the disk.

Owns the file that is written to, the buffer before it, and the promise of `appendfsync`:

    always     written and synced before flush() returns: one sync for all that was fed
    everysec   written by flush(); another thread syncs once a second; while a sync is late the write waits, two
               seconds at most
    no         written by flush(); the system syncs when it likes

Must not know: the names of files, and what becomes of older ones (aof_rewrite.py).

Invariants: bytes leave the buffer only when they are in the file; a batch that was written in part is cut off again, or
its rest is written next; a failure under `always` goes to `give_up` before flush()
returns; a database is selected again in each file; with check sums each batch ends with its line.
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.disk import OutputFile
from gossamer.base.event_log import EventLog
from gossamer.base.processes import Background, BackgroundTask
from gossamer.config.config import Config
from gossamer.engine.interfaces import WriteFeed
from gossamer.engine.observation.latency import LatencyMonitor
from gossamer.persistence.aof_format import ChecksumState, write_timestamp
from gossamer.resp.requests import write_request

EVERYSEC: Final = 0
ALWAYS: Final = 1
NO: Final = 2
POLICIES: Final = {b"everysec": EVERYSEC, b"always": ALWAYS, b"no": NO}

POSTPONED_MAX_S: Final = 2
LOG_ERRORS_EVERY_S: Final = 30
CATCHING_UP_ROUNDS: Final = 2  # syncs by the other thread before the rest is synced at once
BUFFER_KEPT_BYTES: Final = 1 << 20  # a buffer that was larger is given back
_MULTI: Final = b"*1\r\n$5\r\nMULTI\r\n"
_EXEC: Final = b"*1\r\n$4\r\nEXEC\r\n"
_SELECT: Final = b"SELECT"


@final
class SyncTask(BackgroundTask):
    """Makes durable what stands in a file."""

    def __init__(self, file: OutputFile, end: i64) -> None:
        super().__init__()
        self.file: OutputFile = file
        self.end: i64 = end  # how much had been written when it was submitted

    def run(self) -> None:
        self.file.sync()


@final
class CloseTask(BackgroundTask):
    """Closes a file that nobody writes to any more; with a large one that takes time."""

    def __init__(self, file: OutputFile) -> None:
        super().__init__()
        self.file: OutputFile = file

    def run(self) -> None:
        self.file.close()


@final
class AppendOnlyFile(WriteFeed):
    """The file under way. `attach` gives it one; `flush` belongs to the end of each loop iteration."""

    def __init__(
        self,
        clock: Clock,
        config: Config,
        background: Background,
        log: EventLog,
        give_up: Callable[[str], None],
    ) -> None:
        self.clock: Clock = clock
        self.config: Config = config
        self.background: Background = background
        self.log: EventLog = log
        self.give_up: Callable[[str], None] = give_up  # ends the process at once; that of a test raises
        self.latency: LatencyMonitor = LatencyMonitor()  # the engine's, once there is one
        self.policy: i64 = EVERYSEC
        self.with_timestamps: bool = False
        self.with_checksums: bool = False
        self.skips_syncs: bool = False  # no-appendfsync-on-rewrite
        self.child_runs: bool = False  # a snapshot or a rewrite is made now
        # The buffer
        self.out: BytesWriter = BytesWriter()
        self.database: i64 = -1  # selected in the file
        self.timestamp_s: i64 = 0  # told last
        self.annotate_history: Callable[[bool], bytes] | None = None  # its argument: the file has none yet
        self.lacks_history: bool = True
        # With `durability quorum`: given the buffer's size and whether the file has none yet (aof_batches.py)
        self.batch_header: Callable[[i64, bool], bytes] | None = None
        self.has_batch_header: bool = False
        self.header: bytes = b""  # is written before the buffer
        # The file
        self.file: OutputFile | None = None
        self.written_bytes: i64 = 0  # how long the file is
        self.earlier_bytes: i64 = 0  # of what was fed: what went into files before this one, or was dropped
        self.sums: ChecksumState = ChecksumState()
        self.rest: bytes = b""  # of a batch that was written in part and could not be cut off
        self.postponed_since_us: i64 = -1
        self.write_error: str = ""  # why the last write failed
        self.error_logged_s: i64 = 0
        # Syncs
        self.synced_bytes: i64 = 0
        self.sync_task: SyncTask | None = None
        self.sync_error: str = ""
        self.last_sync_s: i64 = 0
        self.delayed_syncs: i64 = 0
        self.catching_up_to: i64 = 0  # how much is to be durable before a file is handed over
        self.catching_up_rounds: i64 = 0
        self.closing: list[CloseTask] = []

    def follow(self) -> None:
        """Take the directives over; to be called whenever one changes."""
        config = self.config
        self.policy = POLICIES[config.settings.appendfsync]
        self.with_timestamps = config.settings.aof_timestamp_enabled
        self.with_checksums = config.settings.aof_checksum_enabled
        self.skips_syncs = config.settings.no_appendfsync_on_rewrite
        if self.batch_header is not None:  # a quorum member confirms only what is on its disk
            self.policy = ALWAYS
            self.skips_syncs = False

    # -- the file -----------------------------------------------------------------------------------------

    def is_open(self) -> bool:
        return self.file is not None

    def attach(self, file: OutputFile, size: i64, sums: ChecksumState) -> None:
        """Write to this file from now on: its size and the running check sum of what it holds.

        Its content may not be durable yet, as a killed server may have written it.
        """
        self.file = file
        self.written_bytes = size
        self.synced_bytes = 0
        self.sums = sums
        self.database = -1
        self.timestamp_s = 0
        self.lacks_history = True
        self.has_batch_header = False
        self.rest = b""

    def detach(self) -> None:
        """Close the file. Bytes that were fed and not written are dropped, so flush() comes first."""
        file = self.file
        self.file = None
        self.earlier_bytes += self.buffered_bytes() + self.written_bytes
        self.written_bytes = 0
        self.synced_bytes = 0
        self.out = BytesWriter()
        self.rest = b""
        self.postponed_since_us = -1
        self.write_error = ""
        self.sync_error = ""
        self.sync_task = None
        if file is not None:
            task = CloseTask(file)
            self.closing.append(task)
            self.background.submit(task)

    def hand_over(self, file: OutputFile) -> None:
        """Go on in a new, empty file. The old one is whole and durable (`sync_all`)."""
        old = self.file
        self.earlier_bytes += self.written_bytes
        self.attach(file, 0, ChecksumState())
        self.sync_task = None
        self.write_error = ""
        self.sync_error = ""
        if old is not None:
            task = CloseTask(old)
            self.closing.append(task)
            self.background.submit(task)

    def sync_all(self) -> bool:
        """Write and sync everything now; False where that fails."""
        file = self.file
        if file is None:
            return True
        self.flush(True)
        if self.write_error or self.rest or len(self.out) > 0:
            return False
        if self.synced_bytes < self.written_bytes:
            return self.sync_now(file)
        return True

    def begin_catching_up(self) -> None:
        """Prepare for sync_all() without a stall: call catch_up() again and again until it answers True."""
        self.flush(True)
        self.catching_up_to = self.written_bytes
        self.catching_up_rounds = CATCHING_UP_ROUNDS

    def catch_up(self) -> bool:
        """Write what waits; True once little is left to sync: what was written while the last of a few syncs ran.

        Under load there is always something left, so it does not wait until nothing is.
        """
        self.flush()
        file = self.file
        if file is None or self.synced_bytes >= self.written_bytes:
            return True
        if self.synced_bytes >= self.catching_up_to:
            self.catching_up_rounds -= 1
            self.catching_up_to = self.written_bytes
            if self.catching_up_rounds == 0:
                return True
        if self.sync_task is None:
            self.start_sync(file)
        return False

    # -- what is fed --------------------------------------------------------------------------------------

    def forget(self) -> None:
        """Drop the buffer: the base that is about to be made holds these writes."""
        self.earlier_bytes += self.buffered_bytes()
        self.out = BytesWriter()
        self.rest = b""

    def begin(self) -> None:
        if self.file is None:
            return
        if self.with_timestamps:
            self.record_time()
        self.out.write(_MULTI)

    def end(self) -> None:
        if self.file is None:
            return
        self.out.write(_EXEC)

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        if self.file is None:
            return
        if self.with_timestamps:
            self.record_time()
        self.select(db_index)
        write_request(self.out, argv)

    def select(self, db_index: i64) -> None:
        if db_index != self.database and self.file is not None:
            self.database = db_index
            write_request(self.out, [_SELECT, b"%d" % db_index])

    def record_time(self) -> None:
        """Write the time into the file, if the second has changed."""
        now_s: i64 = self.clock.unix_us() // 1_000_000
        if now_s > self.timestamp_s:
            self.timestamp_s = now_s
            write_timestamp(self.out, now_s)

    def buffered_bytes(self) -> i64:
        """Bytes that were fed and are not in the file yet."""
        return i64(len(self.out)) + i64(len(self.rest))

    def fed_bytes(self) -> i64:
        """The position behind all that was fed since the start: it only grows, whatever becomes of files."""
        return self.earlier_bytes + self.written_bytes + self.buffered_bytes()

    def durable_bytes(self) -> i64:
        """The position up to which all that was fed is durable."""
        return self.earlier_bytes + self.synced_bytes

    # -- flushing -----------------------------------------------------------------------------------------

    def flush(self, force: bool = False) -> None:
        """Write and sync as `appendfsync` promises. `force` writes even while a sync is late."""
        file = self.file
        if file is None:
            return
        if self.sync_task is not None:
            self.poll_sync()
        annotate = self.annotate_history
        if annotate is not None:
            self.out.write(annotate(self.lacks_history))
            self.lacks_history = False
        make_header = self.batch_header
        if make_header is not None and not self.rest:
            self.header = make_header(i64(len(self.out)), not self.has_batch_header)
            self.has_batch_header = self.has_batch_header or len(self.header) > 0
        if len(self.out) == 0 and not self.rest and not self.header:
            if self.synced_bytes < self.written_bytes:
                self.sync_by_policy(file)
            return
        if self.policy == EVERYSEC and self.sync_task is not None and not force:
            if self.must_postpone():
                return
        self.postponed_since_us = -1
        had_rest: bool = len(self.rest) > 0
        if self.write(file) and (not had_rest or len(self.out) == 0 or self.write(file)):
            self.sync_by_policy(file)

    def must_postpone(self) -> bool:
        """Whether to keep the buffer for now: a write would wait for the sync under way. Two seconds at most."""
        now_us: i64 = self.clock.now_us()
        if self.postponed_since_us < 0:
            self.postponed_since_us = now_us
            return True
        if now_us - self.postponed_since_us < POSTPONED_MAX_S * 1_000_000:
            return True
        self.delayed_syncs += 1
        self.log.notice(
            "Asynchronous AOF fsync is taking too long (disk is busy?). Writing the AOF buffer without waiting for "
            "fsync to complete, this may slow down the server."
        )
        return False

    def write(self, file: OutputFile) -> bool:
        """Write the buffer; False if that failed, and the bytes are kept."""
        data = self.rest
        sums = self.sums
        if not data:
            data = self.out.getvalue()
            if self.header:
                data = self.header + data
                self.header = b""
            sums = sums.copy()
            sums.add(data)
            if self.with_checksums:
                data += sums.line()
        watched: bool = self.latency.threshold_ms != 0
        since_us: i64 = self.clock.now_us() if watched else 0
        try:
            file.write(data)
        except OSError as error:
            self.record_write_error(file, data, sums, error)
            return False
        if watched:
            self.record_write_latency(since_us)
        self.record_written(i64(len(data)), sums)
        return True

    def record_write_latency(self, since_us: i64) -> None:
        """Tell the latency monitor how long a write took, and what may have slowed it down."""
        now_us: i64 = self.clock.now_us()
        latency_ms: i64 = (now_us - since_us) // 1000
        reason = b"aof-write-alone"
        if self.sync_task is not None:
            reason = b"aof-write-pending-fsync"
        elif self.child_runs:
            reason = b"aof-write-active-child"
        self.latency.record(reason, latency_ms, now_us // 1_000_000)
        self.latency.record(b"aof-write", latency_ms, now_us // 1_000_000)

    def record_written(self, size: i64, sums: ChecksumState) -> None:
        self.written_bytes += size
        if self.rest:
            self.rest = b""
        elif len(self.out) > BUFFER_KEPT_BYTES:
            self.out = BytesWriter()
        else:
            self.out.truncate(0)
        self.sums = sums
        if self.write_error:
            self.write_error = ""
            self.log.warning("AOF write error looks solved. The server can write again.")

    def record_write_error(self, file: OutputFile, data: bytes, sums: ChecksumState, error: OSError) -> None:
        """Take back the part of a batch that was written, or remember what is left of it."""
        reason = error.strerror or str(error)
        now_s: i64 = self.clock.now_us() // 1_000_000
        if not self.write_error or now_s - self.error_logged_s > LOG_ERRORS_EVERY_S:
            self.error_logged_s = now_s
            self.log.warning(f"Error writing to the AOF file: {reason}")
        self.write_error = reason
        if self.policy == ALWAYS:
            self.end_process(
                "Can't recover from AOF write error when the AOF fsync policy is 'always'. Exiting..."
            )
        try:
            size: i64 = file.size_bytes()
            if size > self.written_bytes:
                file.truncate(self.written_bytes)
        except OSError as second:
            self.log.warning(
                f"Could not remove short write from the append-only file: {second.strerror or second}. "
                "It will be completed."
            )
            self.keep_rest(file, data, sums)

    def end_process(self, text: str) -> None:
        """A promise of `appendfsync always` cannot be kept."""
        self.log.warning(text)
        self.give_up(text)

    def keep_rest(self, file: OutputFile, data: bytes, sums: ChecksumState) -> None:
        """The file ends inside a batch: the rest of the batch must be written next."""
        try:
            part: i64 = file.size_bytes() - self.written_bytes
        except OSError:
            part = 0
        if part <= 0:
            return
        if part > i64(len(data)):
            part = len(data)
        if not self.rest:
            self.out.truncate(0)
        self.rest = data[part:]
        self.written_bytes += part
        self.sums = sums

    # -- syncing ------------------------------------------------------------------------------------------

    def sync_by_policy(self, file: OutputFile) -> None:
        if (self.policy == NO and not self.sync_error) or (self.skips_syncs and self.child_runs):
            return  # a sync that failed, of a rewrite say, is tried again under every policy
        if self.policy == ALWAYS:
            self.sync_now(file)
            return
        if self.sync_task is None and self.clock.now_us() // 1_000_000 > self.last_sync_s:
            self.start_sync(file)

    def sync_now(self, file: OutputFile) -> bool:
        since_us: i64 = self.clock.now_us()
        try:
            file.sync()
        except OSError as error:
            reason = error.strerror or str(error)
            self.sync_error = reason
            if self.policy == ALWAYS:
                self.end_process(
                    "Can't persist AOF for fsync error when the AOF fsync policy is 'always': "
                    f"{reason}. Exiting..."
                )
            self.log.warning(f"Fail to fsync the AOF file: {reason}")
            return False
        self.sync_error = ""
        self.synced_bytes = self.written_bytes
        now_us: i64 = self.clock.now_us()
        self.last_sync_s = now_us // 1_000_000
        if self.policy == ALWAYS:
            self.latency.record(b"aof-fsync-always", (now_us - since_us) // 1000, now_us // 1_000_000)
        return True

    def start_sync(self, file: OutputFile) -> None:
        """Let the other thread sync."""
        task = SyncTask(file, self.written_bytes)
        self.sync_task = task
        self.last_sync_s = self.clock.now_us() // 1_000_000
        self.background.submit(task)
        self.poll_sync()

    def poll_sync(self) -> None:
        """Take note of a sync that has ended."""
        task = self.sync_task
        if task is None or not task.done:
            return
        self.sync_task = None
        error = task.error
        if error is None:
            if self.sync_error:
                self.log.warning("AOF fsync error looks solved. The server can write again.")
            self.sync_error = ""
            if task.end > self.synced_bytes:
                self.synced_bytes = task.end
            return
        reason = error.strerror or str(error)
        if not self.sync_error:
            self.log.warning(f"Fail to fsync the AOF file: {reason}")
        self.sync_error = reason

    def cron(self) -> None:
        """A write that waited or failed is tried again; files that are closed are forgotten."""
        self.flush()
        if self.closing:
            self.closing = [task for task in self.closing if not task.done]

    def write_error_text(self) -> str:
        """Why writes are refused now; empty where they are not."""
        return self.write_error or self.sync_error

    def sync_is_pending(self) -> bool:
        return self.sync_task is not None
