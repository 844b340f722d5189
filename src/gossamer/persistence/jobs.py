"""Runs the background snapshot of a save, an AOF rewrite or a full sync: in a forked child, or without a fork.

Owns the choice of the method (`bgsave-default-method`). To its callers a forkless snapshot is like a child, whose
process id is the server's own.

Invariants: at most one job runs; a cancellation does not wait for a write, so the background thread may still have the
files of earlier jobs, whose names no later job uses meanwhile.
"""

from collections.abc import Callable
from importlib import import_module
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.clock import Clock
from gossamer.base.disk import Disk, OutputFile
from gossamer.base.event_log import EventLog
from gossamer.base.processes import Background, BackgroundTask, Processes
from gossamer.config.config import Config
from gossamer.keyspace.keyspace import Keyspace
from gossamer.persistence.forkless.budget import BufferLimits, Pacer
from gossamer.persistence.forkless.destinations import FileDestination
from gossamer.persistence.forkless.snapshot import RUNNING, ForklessSnapshot, Plan
from gossamer.persistence.forkless.spool import Spool, SpoolDirectory

NO_METHOD: Final = b"none"
FORK: Final = b"fork"
FORKLESS: Final = b"forkless"
POSTPONEMENTS_MAX: Final = 3  # of one save or rewrite, so that a member whose syncs fail cannot starve it
STEPS_PER_SLICE: Final = 4096  # ends a slice if the clock stands still

# The first snapshot imports these, which takes about 25 ms. A server with much data imports them before, one at a time.
NEEDED_MODULES: Final = ("ast", "dis", "tokenize", "inspect", "anycrc", "queue")
IMPORT_FROM_BYTES: Final = 256 << 20


def no_commands() -> i64:
    return 0


def label_of(process_id: i64, generation: i64) -> str:
    return f"{process_id}.{generation}" if generation else f"{process_id}"


@final
class RemoveTask(BackgroundTask):
    """Deletes a file in the background."""

    def __init__(self, disk: Disk, name: str) -> None:
        super().__init__()
        self.disk: Disk = disk
        self.name: str = name

    def run(self) -> None:
        self.disk.remove(self.name)


@final
class Barrier(BackgroundTask):
    """Is done once the tasks before it are."""

    def run(self) -> None:
        pass


@final
class SnapshotJobs:
    def __init__(
        self,
        keyspace: Keyspace,
        config: Config,
        clock: Clock,
        disk: Disk,
        processes: Processes,
        log: EventLog,
    ) -> None:
        self.keyspace: Keyspace = keyspace
        self.config: Config = config
        self.clock: Clock = clock
        self.disk: Disk = disk
        self.processes: Processes = processes
        self.log: EventLog = log
        self.background: Background = Background()  # writes the files of forkless snapshots; set by the owner
        self.can_fork: bool = True
        # The process's resident bytes, and how many more it can get (-1: unknown). Without it, the default is to fork.
        self.measure_memory: Callable[[], tuple[int, int]] | None = None
        self.count_commands: Callable[[], i64] = no_commands
        # Without it, cron runs the slices.
        self.add_timer: Callable[[i64, Callable[[], int]], None] | None = None
        self.imported: i64 = 0  # how many of NEEDED_MODULES
        self.has_timer: bool = False
        self.steps_per_slice: i64 = STEPS_PER_SLICE
        self.limits: BufferLimits = BufferLimits(0)
        self.forkless: ForklessSnapshot | None = None
        self.method: bytes = NO_METHOD  # of the last job that started
        self.started_how: str = ""  # for the log
        self.spools: SpoolDirectory = SpoolDirectory(disk, self.background, log, False)  # of the last job
        self.is_abandoned: bool = False  # the last job was forkless, and failed or was cancelled
        self.cleanups: list[BackgroundTask] = []  # of such jobs
        self.generation: i64 = 0  # in the names of the last job's files, unless it is 0

    # -- starting -----------------------------------------------------------------------------------------

    def start(self, fork: Callable[[], i64], prepare: Callable[[], Plan]) -> i64:
        """Start a job by one of two calls; returns its process id. Raises OSError."""
        assert self.forkless is None, "at most one job runs"
        self.is_abandoned = False
        reason = self.reason_not_to_fork()
        if not reason:
            try:
                process_id: i64 = fork()
                self.method = FORK
                self.started_how = f"by pid {process_id}"
                return process_id
            except OSError as error:
                if self.config.settings.bgsave_default_method == FORK or self.measure_memory is None:
                    raise
                reason = f"the fork failed: {error.strerror or error}"
        self.limits = BufferLimits(self.keyspace.used_bytes())
        self.generation = self.next_generation()
        self.spools = SpoolDirectory(self.disk, self.background, self.log, self.spools.has_failed)
        pacer = Pacer(self.clock, self.count_commands)
        self.forkless = ForklessSnapshot(prepare(), self.new_spool("keys"), self.clock, pacer, self.log)
        self.method = FORKLESS
        self.started_how = f"without a fork ({reason})"
        if self.add_timer is not None and not self.has_timer:
            self.has_timer = True
            self.add_timer(0, self.run_slice)
        return self.processes.own_id()

    def reason_not_to_fork(self) -> str:
        """Empty if the next job is to fork."""
        method = self.config.settings.bgsave_default_method
        if not self.can_fork:
            return "this system cannot fork"
        if method == FORKLESS:
            return "bgsave-default-method is forkless"
        if method == FORK or self.measure_memory is None:
            return ""
        resident, room = self.measure_memory()
        # The child keeps today's pages, while the server may replace all of them and grow to its limit.
        maxmemory = int(self.keyspace.state.limits.maxmemory_bytes)
        needed = max(resident, maxmemory) if maxmemory <= resident + room else resident
        if 0 <= room < needed:
            return f"a second copy of the data may need {needed >> 20} MB, and {room >> 20} MB are free"
        return ""

    def next_generation(self) -> i64:
        return self.generation + 1 if any([not task.done for task in self.cleanups]) else i64(0)

    def free_label(self) -> str:
        """What identifies a temporary file that this process writes at once."""
        return label_of(self.processes.own_id(), self.next_generation())

    def label(self) -> str:
        """What identifies the job's temporary files. For the `prepare` call of `start`, like the next two."""
        return label_of(self.processes.own_id(), self.generation)

    def new_spool(self, purpose: str) -> Spool:
        return Spool(self.spools, f"temp-{self.label()}-{purpose}", self.limits)

    def new_file(self, file: OutputFile, write_now: Callable[[bytes], None]) -> FileDestination:
        return FileDestination(file, write_now, self.background, self.limits.batch_bytes)

    # -- the running job ----------------------------------------------------------------------------------

    def run_slice(self) -> int:
        """Timer callback: returns the ms until the next slice, or -1."""
        snapshot = self.forkless
        if snapshot is None or snapshot.status != RUNNING:
            self.has_timer = False
            return -1
        return 0 if snapshot.run_slice(self.steps_per_slice) else 1

    def hurry(self) -> None:
        """Give a forkless snapshot more of the time, until it ends."""
        if self.forkless is not None:
            self.forkless.is_hurried = True

    def cron(self) -> None:
        self.check_cleanups()
        self.processes.reap_killed()
        if self.imported < len(NEEDED_MODULES) and self.keyspace.used_bytes() >= IMPORT_FROM_BYTES:
            self.imported += 1
            import_module(NEEDED_MODULES[self.imported - 1])
        if self.add_timer is None:
            self.run_slice()

    def exit_status(self, process_id: i64) -> i64 | None:
        """As `Processes.exit_status`."""
        snapshot = self.forkless
        if snapshot is None:
            return self.processes.exit_status(process_id)
        if snapshot.status == RUNNING and not snapshot.is_capturing:
            snapshot.run_slice(0)
        if snapshot.status == RUNNING:
            return None
        if snapshot.status != 0:
            self.abandon()
        self.forkless = None
        return snapshot.status

    def kill(self, process_id: i64) -> None:
        """End the job. Afterwards it touches only its temporary files: see `remove_later`."""
        snapshot = self.forkless
        if snapshot is None:
            self.processes.kill(process_id)
            return
        self.forkless = None
        if snapshot.status == RUNNING:
            snapshot.cancel()
        self.abandon()

    def kill_without_waiting(self, process_id: i64) -> None:
        """As `kill`, for a job that only writes to what was opened for it, or whose file is removed next."""
        if self.forkless is None:
            self.processes.kill_without_waiting(process_id)
        else:
            self.kill(process_id)

    def abandon(self) -> None:
        self.is_abandoned = True
        self.clean_up(Barrier())

    def clean_up(self, task: BackgroundTask) -> None:
        self.cleanups.append(task)
        self.background.submit(task)

    def remove_later(self, name: str) -> bool:
        """If the last job was abandoned, have its file removed once it is closed. If False, the caller removes it."""
        if self.is_abandoned:
            self.clean_up(RemoveTask(self.disk, name))
        return self.is_abandoned

    def check_cleanups(self) -> None:
        while self.cleanups and self.cleanups[0].done:
            task = self.cleanups.pop(0)
            error = task.error
            if error is not None and isinstance(task, RemoveTask):
                self.log.warning(f"Cannot remove {task.name}: {error.strerror or error}")

    def finish_cleanups(self) -> None:
        """Wait until the files of abandoned jobs are removed, before the process ends."""
        if self.cleanups:
            self.background.wait_for(self.cleanups[-1])
            self.check_cleanups()

    def copied_bytes(self) -> i64:
        """The copy-on-write size of the last job."""
        return self.processes.copied_bytes() if self.method == FORK else i64(0)
