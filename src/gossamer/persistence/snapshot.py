"""Snapshots: the whole keyspace as one RDB file, written synchronously or in the background (jobs.py).

Owns when a snapshot is due, how it is written, and its status. A snapshot is written under a temporary name, synced
and renamed over the old one, and then the directory is synced: a crash at any moment leaves either the old or the
new file intact. Files and processes are reached only through backends.

Invariants: at most one job makes a snapshot; `state.dirty` is reduced only by the changes that a successful
snapshot contains; a failed one leaves no temporary file behind.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.disk import Disk, OutputFile, release_nothing
from gossamer.base.errors import CommandError
from gossamer.base.event_log import EventLog
from gossamer.base.processes import CANCELLED_STATUS, Job, Processes
from gossamer.config.config import Config
from gossamer.engine.interfaces import SnapshotBackend
from gossamer.engine.observation.latency import LatencyMonitor
from gossamer.persistence.forkless.destinations import ON_LOOP, REPLACING
from gossamer.persistence.forkless.snapshot import Plan
from gossamer.persistence.jobs import FORK, NO_METHOD, POSTPONEMENTS_MAX, SnapshotJobs
from gossamer.persistence.rdb_content import SnapshotContent
from gossamer.rdb.loader import LoadReport

ALREADY_RUNNING: Final = b"ERR Background save already in progress"
OTHER_CHILD: Final = (
    b"ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to "
    b"schedule a BGSAVE whenever possible."
)
FAILED: Final = b"ERR"

RETRY_DELAY_S: Final = 5  # the delay before a save point retries after a failure
RECOVERY_DELAY_S: Final = 3600  # the longest that a save point waits for a member to catch up
INCREMENTAL_SYNC_BYTES: Final = 4 << 20


@final
class SyncingSink:
    """Writes to a file and syncs it every few megabytes, so that the final sync does not stall."""

    def __init__(self, file: OutputFile, incremental: bool) -> None:
        self.file: OutputFile = file
        self.incremental: bool = incremental
        self.unsynced_bytes: i64 = 0

    def write(self, data: bytes) -> None:
        self.file.write(data)
        self.unsynced_bytes += len(data)
        if self.incremental and self.unsynced_bytes >= INCREMENTAL_SYNC_BYTES:
            self.file.sync()
            self.unsynced_bytes = 0


def temporary_name(label: int | str) -> str:
    """`label` is a process id, or comes from SnapshotJobs."""
    return f"temp-{label}.rdb"


@final
class Snapshots(SnapshotBackend):
    """Takes snapshots and tracks their status. Call `cron` several times a second."""

    def __init__(
        self,
        content: SnapshotContent,
        clock: Clock,
        disk: Disk,
        processes: Processes,
        log: EventLog,
    ) -> None:
        super().__init__()
        content.processes = processes
        self.content: SnapshotContent = content
        self.config: Config = content.config
        self.clock: Clock = clock
        self.latency: LatencyMonitor = LatencyMonitor()  # replaced by the engine's
        self.disk: Disk = disk
        self.processes: Processes = processes
        self.log: EventLog = log
        self.jobs: SnapshotJobs = SnapshotJobs(content.keyspace, self.config, clock, disk, processes, log)
        self.child_id: i64 = -1
        self.last_method: bytes = NO_METHOD  # of the last background save or full sync that ended
        self.temporary: str = ""  # the file that the running save writes
        self.directory: bytes = b""  # in which that file is
        self.release_last_file: Callable[[], None] = release_nothing
        self.dirty_at_start: i64 = 0
        self.last_background_try_s: i64 = 0
        self.last_copied_bytes: i64 = 0  # copy-on-write size of the last child
        self.scheduled: bool = False
        self.postponements: i64 = 0  # of the save that runs or is scheduled
        self.is_recovering: bool = False  # this quorum member syncs or catches up
        self.load_warnings: list[str] = []
        self.other_child_active: bool = False  # an AOF rewrite or a transfer to a replica is running
        self.before_writing: Callable[[], None] | None = None  # called at the instant of each snapshot
        self.before_replacing: Callable[[], None] | None = None  # called before the last snapshot is replaced
        self.last_save_s = self.now_s()
        self.config.on_change("dir", self.follow_directory)

    def now_s(self) -> i64:
        return self.clock.now_us() // 1_000_000

    def file_name(self) -> str:
        return self.config.settings.dbfilename.decode("utf-8", "surrogateescape")

    def in_background(self) -> bool:
        return self.child_id != -1

    # -- writing ------------------------------------------------------------------------------------------

    def write_file(self, temporary: str) -> bool:
        """Write the keyspace under a temporary name and rename it over the last snapshot."""
        disk = self.disk
        try:
            file = disk.create(temporary)
            try:
                sink = SyncingSink(file, self.config.settings.rdb_save_incremental_fsync)
                self.announce_content()
                self.content.write(sink.write, self.clock.unix_us() // 1_000_000, False)
                file.sync()
            finally:
                file.close()
            self.announce_replacement()
            disk.rename(temporary, self.file_name())
            disk.sync_directory()
        except OSError as error:
            self.log.warning(f"Write error saving DB on disk: {error.strerror or error}")
            self.remove_temporary(temporary)
            return False
        self.log.notice("DB saved on disk")
        return True

    def announce_content(self) -> None:
        notice = self.content.version_notice()
        if notice is not None:
            self.log.notice(notice)
        before_writing = self.before_writing
        if before_writing is not None:
            before_writing()

    def announce_replacement(self) -> None:
        """Raises OSError."""
        if self.content.form_notice:
            self.log.warning(self.content.form_notice)
        before_replacing = self.before_replacing
        if before_replacing is not None:
            before_replacing()

    def plan_forkless(self) -> Plan:
        """`write_file` as a forkless snapshot. Raises OSError."""
        disk = self.disk
        temporary = temporary_name(self.jobs.label())
        self.temporary = temporary
        self.directory = self.config.settings.dir
        self.announce_content()
        file = disk.create(temporary)
        sink = SyncingSink(file, self.config.settings.rdb_save_incremental_fsync)
        destination = self.jobs.new_file(file, sink.write)
        destination.then(file.sync)
        destination.then(destination.close)
        destination.then(self.announce_replacement, ON_LOOP)
        destination.then(lambda: disk.rename(temporary, self.file_name()), REPLACING)
        destination.then(lambda: disk.sync_directory())
        destination.then(lambda: self.log.notice("DB saved on disk"), ON_LOOP)
        encoder = self.content.encoder(destination.write, self.clock.unix_us() // 1_000_000, False)
        return Plan(self.content.keyspace, encoder, destination)

    def follow_directory(self) -> None:
        """After CONFIG SET dir, a forkless save could not rename its file: start it again in the new directory."""
        if self.in_background() and self.jobs.method != FORK:
            self.temporary = f"{self.directory.decode('utf-8', 'surrogateescape')}/{self.temporary}"
            self.cancel_background()
            self.scheduled = True

    def remove_child_output(self) -> None:
        """Remove a killed child's temporary file, which is slow if it is large."""
        since_us: i64 = self.clock.now_us()
        if not self.jobs.remove_later(self.temporary):
            self.remove_temporary(self.temporary)
        self.latency.record_span(b"rdb-unlink-temp-file", since_us, self.clock.now_us())

    def remove_temporary(self, temporary: str) -> None:
        try:
            self.disk.remove(temporary)
        except OSError as error:
            self.log.warning(f"Cannot remove {temporary}: {error.strerror or error}")

    def save(self) -> bool:
        if self.in_background():
            raise CommandError(ALREADY_RUNNING)
        dirty = self.content.keyspace.state.dirty
        self.saves += 1
        if not self.write_file(temporary_name(self.jobs.free_label())):
            return False
        self.record_success(dirty)
        return True

    def record_success(self, dirty: i64) -> None:
        """Record that a snapshot with `dirty` changes is on disk."""
        self.content.keyspace.state.forget_changes(dirty)
        self.last_save_s = self.now_s()
        self.last_background_ok = True
        self.consecutive_failures = 0

    def record_loaded(self, report: LoadReport) -> None:
        """Record the statistics and warnings of the last file loaded."""
        self.load_warnings = report.warnings
        for warning in report.warnings:
            self.log.warning(warning)
        self.keys_loaded = report.keys_loaded
        self.keys_expired_at_load = report.keys_expired

    # -- in the background --------------------------------------------------------------------------------

    def start_background(self, may_wait: bool, may_run_now: bool = True) -> bool:
        if self.in_background():
            raise CommandError(ALREADY_RUNNING)
        if self.other_child_active and may_run_now and not may_wait:
            raise CommandError(OTHER_CHILD)
        if self.other_child_active or not may_run_now:
            self.scheduled = True
            return False
        if not self.fork():
            raise CommandError(FAILED)
        return True

    def fork(self) -> bool:
        if not self.scheduled:
            self.postponements = 0
        self.scheduled = False
        self.saves += 1
        self.dirty_at_start = self.content.keyspace.state.dirty
        self.last_background_try_s = self.now_s()
        try:
            self.child_id = self.jobs.start(self.fork_child, self.plan_forkless)
        except OSError as error:
            self.last_background_ok = False
            self.consecutive_failures += 1
            cause = "" if self.jobs.reason_not_to_fork() else "fork: "
            self.log.warning(f"Can't save in background: {cause}{error.strerror or error}")
            return False
        self.background_since_s = self.now_s()
        self.log.notice(f"Background saving started {self.jobs.started_how}")
        return True

    def fork_child(self) -> i64:
        process_id: i64 = self.processes.fork(Job(b"rdb-bgsave", self.run_child))
        self.temporary = temporary_name(int(process_id))
        # The child's exit would free the file that it replaces all at once, which delays the syncs of the AOF.
        self.release_last_file = self.disk.hold(self.file_name())
        return process_id

    def run_child(self) -> i64:
        """Write the snapshot, in the child process. Returns the exit status."""
        return 0 if self.write_file(temporary_name(int(self.processes.own_id()))) else 1

    def finish_background(self, status: i64) -> None:
        """Handle the child's exit."""
        self.postponements = 0
        if status == 0:
            self.log.notice("Background saving terminated with success")
            self.record_success(self.dirty_at_start)
        elif status > 0:
            self.log.warning("Background saving error")
            if self.jobs.method != FORK:
                self.remove_child_output()
            self.last_background_ok = False
            self.consecutive_failures += 1
        else:
            self.log.warning(f"Background saving terminated by signal {-status}")
            self.remove_child_output()
            if status != CANCELLED_STATUS:
                self.last_background_ok = False
                self.consecutive_failures += 1
        self.last_copied_bytes = self.jobs.copied_bytes()
        self.last_method = self.jobs.method
        if self.last_method == FORK:
            self.log.notice(f"Fork CoW for RDB: {self.last_copied_bytes >> 20} MB")
        self.last_bgsave_duration_s = self.now_s() - self.background_since_s
        self.end_background()

    def end_background(self) -> None:
        self.background_since_s = -1
        self.child_id = -1
        release = self.release_last_file
        self.release_last_file = release_nothing
        release()

    def on_flushed_all(self) -> None:
        """Abort a snapshot in progress. If save points are configured, save the empty data set immediately."""
        self.cancel_background()
        if self.config.save_points():
            self.save()

    def cancel_background(self) -> None:
        """Abort a background save, for the final save at shutdown or for a full sync."""
        if not self.in_background():
            return
        self.jobs.kill(self.child_id)
        self.postponements = 0
        self.forget_child()

    def postpone(self) -> None:
        """Abort a background save for more urgent work, and repeat it afterwards."""
        self.reap()
        if self.in_background() and self.postponements < POSTPONEMENTS_MAX:
            self.log.notice("Background saving is postponed for the sync of a quorum member")
            self.jobs.kill_without_waiting(self.child_id)
            self.forget_child()
            self.postponements += 1
            self.scheduled = True

    def is_postponed(self) -> bool:
        return self.scheduled and self.postponements > 0

    def forget_child(self) -> None:
        self.remove_child_output()
        self.end_background()

    def cancel(self) -> bytes:
        if self.in_background():
            self.log.notice("Background saving is cancelled at a client's request")
            self.cancel_background()
            return b"Background saving cancelled"
        if not self.scheduled:
            return super().cancel()
        self.scheduled = False
        self.postponements = 0
        return b"Scheduled background saving cancelled"

    def reap(self) -> None:
        if self.in_background():
            status = self.jobs.exit_status(self.child_id)
            if status is not None:
                self.finish_background(status)

    def cron(self) -> None:
        """Check whether the child has exited and whether a snapshot is due."""
        if self.in_background():
            self.reap()
            return
        if self.other_child_active:
            return
        if self.scheduled:
            if self.last_background_ok or self.now_s() - self.last_background_try_s > RETRY_DELAY_S:
                self.fork()
            return
        dirty = self.content.keyspace.state.dirty
        if dirty == 0:
            return
        now_s = self.now_s()
        delay_s: i64 = RECOVERY_DELAY_S if self.is_recovering else 0
        for seconds, changes in self.config.save_points():
            if dirty >= changes and now_s - self.last_save_s - delay_s > seconds:
                if self.last_background_ok or now_s - self.last_background_try_s > RETRY_DELAY_S:
                    self.log.notice(f"{changes} changes in {seconds} seconds. Saving...")
                    self.fork()
                return

    def may_write(self) -> bool:
        """False while stop-writes-on-bgsave-error applies."""
        if self.last_background_ok or not self.config.settings.stop_writes_on_bgsave_error:
            return True
        return not self.config.save_points()
