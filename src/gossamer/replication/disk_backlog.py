"""Moves the part of the backlog that exceeds its memory to a file, within `repl-backlog-disk-size`.

Owns: when there is a file (backlog_file.py), its limit, and the free space that it must leave. A disk that is full,
slow or damaged has one consequence: the file is discarded, and there is no new one until the backlog fits in memory
again. lag_limits.py then disconnects the replicas that needed it.

Invariants: a byte that a connected replica needs leaves memory only once it is in the file; a new file is created only
after the last one is closed, so a disk that hangs holds a bounded number of tasks.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.disk import Disk
from gossamer.base.limits import REPLICA_HARD_BYTES, REPLICA_SOFT_BYTES, REPLICA_SOFT_S
from gossamer.base.processes import Background
from gossamer.config.config import REPLICA, bounded
from gossamer.config.kinds import AUTO
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.persistence.persistence import Persistence
from gossamer.replication.backlog import Backlog
from gossamer.replication.backlog_file import BacklogFile, ChunkStore
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.replica import Replica
from gossamer.replication.replicas import RECONNECT_US, Replicas

QUEUED_CHUNKS_MAX: Final = 8  # a read waits behind this many writes at most
POLL_MS: Final = 2
FREEING_PAUSE_US: Final = 2_000_000  # without more free space for this long, a replaced file is gone
WARNING_INTERVAL_US: Final = 60_000_000


@final
class BacklogSizes:
    """The sizes that follow from the default `client-output-buffer-limit replica`. Simulators use smaller ones."""

    def __init__(self, hard_bytes: int, soft_bytes: int, soft_s: int) -> None:
        self.default_limit: tuple[int, int, int] = (hard_bytes, soft_bytes, soft_s)
        self.memory_bytes: i64 = soft_bytes  # the newest part of the stream, which stays in memory
        self.unwritten_max_bytes: i64 = hard_bytes - soft_bytes  # what may wait for the disk besides
        # Large, because the thread may wait milliseconds for the GIL after each system call.
        self.chunk_bytes: i64 = soft_bytes // 16
        self.auto_min_bytes: i64 = 4 * hard_bytes
        self.spare_bytes: i64 = 2 * hard_bytes  # free space for the AOF's growth between two checks


@final
class DiskBacklog:
    def __init__(
        self, persistence: Persistence, replicas: Replicas, environment: ReplicationEnvironment
    ) -> None:
        self.engine: Engine = persistence.engine
        self.persistence: Persistence = persistence
        self.replicas: Replicas = replicas
        self.environment: ReplicationEnvironment = environment
        self.disk: Disk = persistence.disk
        self.background: Background = persistence.background  # a server sets a thread of its own
        self.sizes: BacklogSizes = BacklogSizes(REPLICA_HARD_BYTES, REPLICA_SOFT_BYTES, REPLICA_SOFT_S)
        self.last_file: BacklogFile | None = None  # the backlog's, or one that is being closed
        self.is_active: bool = False  # there is such a file, or a failure
        self.has_failed: bool = False
        self.last_error: str = ""  # kept until a later file has served its purpose
        self.next_warning_us: i64 = 0
        self.has_timer: bool = False
        self.stalled_s: i64 = 0  # since the background thread last finished a task, or had none
        self.seen_end: i64 = 0  # the end of the stream in the previous iteration
        self.burst_bytes: i64 = 0  # the most that one iteration has added since the disk last kept up
        self.recent_readers: list[Replica] = []  # of the file; some may have lost their link
        self.saving_until_us: i64 = 0
        self.seen_available_bytes: i64 = 0

    # -- limits -------------------------------------------------------------------------------------------

    def limit_bytes(self) -> i64:
        """`repl-backlog-disk-size`, with `auto` resolved."""
        configured = self.engine.config.settings.repl_backlog_disk_size
        if configured != AUTO:
            return bounded(configured)
        if not self.persistence.is_configured():
            return 0
        return max(max(self.engine.keyspace.used_bytes(), self.sizes.auto_min_bytes), self.used_bytes())

    def usable_bytes(self) -> i64:
        return i64(0) if self.has_failed else self.limit_bytes()

    def used_bytes(self) -> i64:
        backlog = self.replicas.stream.backlog
        return i64(0) if backlog is None or backlog.file is None else backlog.file.size_bytes()

    def serves(self, replica: Replica, backlog: Backlog) -> bool:
        """Whether the replica's part of the stream may be on disk.

        A limit that an operator has chosen is the only reason to disconnect a replica, so the disk must not become
        another. The file then serves only the members that return.
        """
        is_default: bool = self.engine.config.output_buffer_limit(REPLICA) == self.sizes.default_limit
        return is_default or replica.position < backlog.first

    def reserve_space(self, store: ChunkStore) -> None:
        """Reserve the space for the next snapshot or AOF rewrite, or for the rest of the one that is running."""
        persistence = self.persistence
        is_writing: bool = (
            persistence.snapshots.in_background()
            or persistence.rewrites.in_progress()
            or self.replicas.backend.runs_to_disk()
        )
        # Afterwards, the file that it has replaced is freed in steps.
        is_freeing: bool = store.is_saving and store.available_bytes > self.seen_available_bytes
        self.seen_available_bytes = store.available_bytes
        if is_writing or is_freeing:
            self.saving_until_us = self.engine.loop_state.now_us + FREEING_PAUSE_US
        store.is_saving = self.engine.loop_state.now_us < self.saving_until_us
        store.spare_bytes = self.sizes.spare_bytes
        store.snapshot_bytes = self.engine.keyspace.used_bytes()
        if not self.engine.config.settings.aof_use_rdb_preamble:  # commands can be larger than the data
            store.snapshot_bytes = max(store.snapshot_bytes, persistence.rewrites.current_bytes())

    # -- each iteration -----------------------------------------------------------------------------------

    def trim(self, backlog: Backlog) -> None:
        """Drop what nobody needs, and move to the file what exceeds the memory."""
        needed: i64 = self.replicas.needed()
        if self.is_active or backlog.end - needed >= self.sizes.memory_bytes:
            needed = self.spill(backlog)
        if self.replicas.quorum.is_on():  # the AOF's next batch is compared with this iteration's stream
            needed = min(needed, self.seen_end + 1)
        self.seen_end = backlog.end
        backlog.trim(needed)

    def spill(self, backlog: Backlog) -> i64:
        """Advance the file. Returns the oldest offset that must stay in memory."""
        self.collect()
        memory_first: i64 = backlog.end + 1 - max(backlog.size_bytes, self.sizes.memory_bytes)
        limit_bytes: i64 = self.usable_bytes()
        needed: i64 = min(max(self.retained_from(backlog), memory_first - limit_bytes), backlog.end + 1)
        needed_in_memory: i64 = backlog.end + 1
        readers: list[int] = []
        for replica in self.replicas.by_client.values():
            if not replica.needs_stream():
                continue
            if self.serves(replica, backlog):
                needed = min(needed, replica.position)
                readers.append(replica.position)
            else:
                needed_in_memory = min(needed_in_memory, replica.position)
        needed = max(needed, backlog.oldest())
        backlog.trim_file(needed, readers)
        if self.used_bytes() > limit_bytes:
            backlog.close_file()  # the directive has changed
        elif limit_bytes >= self.sizes.chunk_bytes:
            self.write_chunks(backlog, needed, memory_first, limit_bytes)
        elif self.last_file is None and needed >= memory_first:
            self.has_failed = False
        self.is_active = self.has_failed or self.last_file is not None
        if not self.has_timer and self.is_busy():
            self.has_timer = True
            self.environment.add_timer(POLL_MS, self.poll)
        return min(needed_in_memory, backlog.first_unwritten(needed))

    def retained_from(self, backlog: Backlog) -> i64:
        """The oldest offset that an absent member, or a replica that was catching up, may ask for."""
        since_us: i64 = self.engine.loop_state.now_us - RECONNECT_US
        lost = [
            each
            for each in self.recent_readers
            if each.client.closed and backlog.holds(each.acknowledged + 1)
        ]
        self.recent_readers = [
            each
            for each in lost + self.replicas.attached()
            if each.position < backlog.first and each.acknowledged > 0 and each.acknowledged_us > since_us
        ]
        oldest: i64 = self.replicas.retained_from
        for replica in self.recent_readers:
            oldest = min(oldest, replica.acknowledged + 1)
        return oldest

    def write_chunks(self, backlog: Backlog, needed: i64, memory_first: i64, limit_bytes: i64) -> None:
        """Have the whole chunks between `needed` and `memory_first` written."""
        chunk_bytes: i64 = self.sizes.chunk_bytes
        unwritten_bytes: i64 = memory_first - backlog.first_unwritten(needed)
        if unwritten_bytes < chunk_bytes:
            self.burst_bytes = 0
            return
        # One write may be larger than any buffer, which says nothing about the disk.
        self.burst_bytes = max(self.burst_bytes, backlog.end - self.seen_end)
        if self.last_file is None:
            self.open_file(backlog, needed)
        elif unwritten_bytes > self.sizes.unwritten_max_bytes + self.burst_bytes:
            self.fail("the disk is slower than the writes")
        file = backlog.file
        while (
            file is not None
            and file.end + chunk_bytes < memory_first
            and file.end - file.written_end < QUEUED_CHUNKS_MAX * chunk_bytes
            and file.has_room(limit_bytes)
        ):
            file.append(backlog.pieces(file.end + 1, chunk_bytes))

    def open_file(self, backlog: Backlog, first: i64) -> None:
        store = ChunkStore(self.disk, self.sizes.chunk_bytes)
        self.reserve_space(store)
        self.last_file = BacklogFile(store, self.background, first)
        backlog.file = self.last_file

    def collect(self) -> None:
        """Take the results of the background thread."""
        file = self.last_file
        if file is None:
            return
        try:
            if file.collect():
                self.stalled_s = 0
        except OSError as error:
            self.fail(error.strerror or str(error))
        if file.is_closed and not file.tasks:
            self.last_file = None
            if not self.has_failed:
                self.last_error = ""

    def fail(self, reason: str) -> None:
        if not self.has_failed:
            self.has_failed = True
            self.last_error = reason
        now_us: i64 = self.engine.loop_state.now_us
        if now_us >= self.next_warning_us:
            self.next_warning_us = now_us + WARNING_INTERVAL_US
            self.engine.backends.log.warning(
                f"Cannot keep the replication backlog on disk: {reason}. "
                "Replicas that are too far behind will need a full sync."
            )
        self.close()

    def is_busy(self) -> bool:
        file = self.last_file
        return file is not None and not file.is_closed and len(file.tasks) > 0

    def poll(self) -> int:
        """Timer callback that keeps the loop iterating, since the background thread cannot wake it."""
        self.has_timer = self.is_busy()
        return POLL_MS if self.has_timer else -1

    # -- other --------------------------------------------------------------------------------------------

    def on_cron(self) -> None:
        """Check the free space, which other files may have taken."""
        self.collect()
        file = self.last_file
        if file is not None and not file.is_closed:
            self.reserve_space(file.store)
            file.check_space()

    def each_second(self) -> None:
        """Give up on a disk that hangs. A pause of the whole process counts as one second."""
        self.stalled_s = self.stalled_s + 1 if self.is_busy() else i64(0)
        if self.stalled_s > self.engine.config.settings.repl_timeout:
            self.fail("the disk has not responded for repl-timeout")

    def close(self) -> None:
        backlog = self.replicas.stream.backlog
        if backlog is not None:
            backlog.close_file()

    def add_info_fields(self, info_fields: InfoFields) -> None:
        if self.replicas.stream.backlog is None:
            return
        info_fields[b"repl_backlog_disk_bytes"] = self.used_bytes()
        info_fields[b"repl_backlog_disk_limit"] = self.limit_bytes()
        if self.last_error:
            info_fields[b"repl_backlog_disk_error"] = self.last_error.encode("utf-8", "replace")
