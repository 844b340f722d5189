"""Persistence in a running server: loading at startup, snapshots, the AOF, and shutdown.

Connects persistence/ to the engine, the event loop and the log. The loop keeps running during a load: clients can
connect and get -LOADING. If there is an AOF, it is the data set, and only `safe-start-guard` looks at the snapshot
(`replication/file_guard.py`).
"""

from collections.abc import Callable

from mypy_extensions import i64

from gossamer.base.disk import Disk
from gossamer.base.errors import CommandError, ConfigError, CorruptError, ServerEnds
from gossamer.base.event_log import EventLog
from gossamer.base.processes import Background, Processes
from gossamer.config.config import Config
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import DurabilityBackend
from gossamer.engine.server_flags import SERVER_DISK_ERROR, SERVER_LOADING
from gossamer.persistence.aof import AppendOnlyFile
from gossamer.persistence.aof_batches import CLONE_FIELD
from gossamer.persistence.aof_loading import AofLoadError, AofLoading, prepare
from gossamer.persistence.aof_rewrite import FIRST_REWRITE, OFF, ON, Rewrites
from gossamer.persistence.loading import SnapshotLoading, load_snapshot
from gossamer.persistence.manifest import Manifest, ManifestError, decode_name, load_manifest
from gossamer.persistence.rdb_content import SnapshotContent
from gossamer.persistence.snapshot import Snapshots

MISCONF = (
    b"MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that "
    b"may modify the data set are disabled, because this instance is configured to report errors during writes if "
    b"RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the "
    b"RDB error."
)
MISCONF_AOF = b"MISCONF Errors writing to the AOF file: "
AOF_DIRECTIVES = ("appendfsync", "aof-timestamp-enabled", "aof-checksum-enabled", "no-appendfsync-on-rewrite")
RELOAD_FAILED = b"ERR Error trying to load the RDB dump, check server logs."
RELOAD_FAILED_70 = b"ERR Error trying to load the RDB dump"
SYNC_POLL_MS = 1  # polling interval for a running sync
START_REWRITE_MIN_US = 5_000_000


class LoadingFailed(ServerEnds):
    """The data set cannot be loaded: the server must not start. The text is for the log."""


class Persistence:
    """Owns a server's snapshots and AOF, and loading at startup."""

    def __init__(
        self,
        engine: Engine,
        config: Config,
        log: EventLog,
        disk: Disk,
        processes: Processes,
        background: Background,
        give_up: Callable[[str], None],
    ) -> None:
        self.engine = engine
        self.config = config
        self.log = log
        self.disk = disk
        self.processes = processes
        self.background = background
        content = SnapshotContent(engine.keyspace, config)
        content.functions = engine.functions.codes
        self.snapshots = Snapshots(content, engine.clock, self.disk, self.processes, log)
        self.jobs = self.snapshots.jobs
        self.jobs.background = background
        self.jobs.count_commands = self.count_commands
        self.aof = AppendOnlyFile(
            engine.clock,
            config,
            self.background,
            log,
            give_up,
        )
        self.aof.latency = engine.logs.latency
        self.snapshots.latency = engine.logs.latency
        self.rewrites = Rewrites(self.aof, content, engine.clock, self.disk, self.jobs, self.background, log)
        engine.backends.snapshots = self.snapshots
        self.loading: SnapshotLoading | AofLoading | None = None
        self.manifest: Manifest | None = None  # manifest of the AOF being loaded
        self.loading_since_us: i64 = 0
        self.aof_has_error = False
        self.disk_is_nearly_full = False  # if set, a write command runs only if it fits on the disk
        self.rewrites_at_start = False  # whether startup waits for an AOF rewrite that is due
        self.start_deadline_us: i64 = 0  # deadline for that wait
        self.replacing = False  # a replica's data set is being replaced and must not be saved
        self.has_replayed_writes: bool = False  # from an AOF, at startup
        self.run_id: bytes = b""  # of this process
        self.loaded_aux: dict[bytes, bytes] = {}  # aux fields of the snapshot loaded at startup
        # Replication position and membership in the AOF of a server with `durability quorum` (aof_batches.py).
        self.loaded_position: dict[bytes, bytes] = {}
        self.starts_as_replica: bool = config.primary() is not None  # if so, expired keys are loaded too
        self.transfer_runs = False  # a child makes a snapshot for replicas
        self.fail: Callable[[str], None] = self.raise_failure
        self.prefers_snapshot: Callable[[AofLoading | None], bool] | None = None
        self.check_unused_aof: Callable[[], None] | None = None
        # Set by a quorum member: checks the next piece of the AOF before it is loaded. True at the end.
        self.check_log: Callable[[], bool] | None = None
        self.is_checking_log = False
        self.when_loaded: list[Callable[[], None]] = []
        self.call_soon: Callable[[Callable[[], int]], None] = self.leave_to_cron
        self.aof.follow()
        for name in AOF_DIRECTIVES:
            config.on_change(name, self.aof.follow)
        config.on_change("appendonly", self.follow_appendonly)
        for name in ("save", "stop-writes-on-bgsave-error"):
            config.on_change(name, self.refuse_or_allow_writes)
        engine.backends.request_rewrite = self.request_rewrite
        engine.backends.durability = FileDurability(self)

    def count_commands(self) -> i64:
        return self.engine.statistics.commands_processed

    def leave_to_cron(self, call: Callable[[], int]) -> None:
        """The default scheduler without an event loop: the next cron tick does the work."""

    def raise_failure(self, text: str) -> None:
        raise LoadingFailed(text)

    # -- loading ------------------------------------------------------------------------------------------

    def begin_loading(self) -> None:
        """Open the files to load; the engine rejects commands until loading is done. Raises LoadingFailed."""
        if self.config.settings.appendonly:
            self.begin_loading_aof()
        else:
            self.begin_loading_snapshot()
        if self.loading is not None:
            self.loading_since_us = self.engine.loop_state.now_us
            self.engine.server_flags.set(SERVER_LOADING, True)
        else:
            self.end_loading()

    def begin_reloading(self, when_loaded: Callable[[], None]) -> None:
        """Replace the data set by that in the AOF, as at a start; `step` continues. Raises LoadingFailed."""
        self.empty_databases()
        self.engine.functions.clear()
        self.when_loaded = [when_loaded]
        self.begin_loading()

    def begin_loading_aof(self) -> None:
        try:
            self.rewrites.lock()  # before loading, which truncates what looks like a torn tail
        except OSError as refusal:
            raise LoadingFailed(f"Can't open the append-only file: {refusal.strerror}") from refusal
        self.open_checked_aof()

    def open_checked_aof(self) -> None:
        """Continue `check_log`, and open the AOF once that is complete. Raises LoadingFailed."""
        check_log = self.check_log
        self.is_checking_log = check_log is not None and not check_log()
        if self.is_checking_log:
            self.loading = AofLoading(
                self.engine, self.disk, self.config, self.log, Manifest()
            )  # no progress yet
            return
        self.loading = None
        try:
            self.manifest = prepare(self.disk, self.config, self.log)
            if self.manifest is not None:
                self.loading = AofLoading(self.engine, self.disk, self.config, self.log, self.manifest)
        except AofLoadError as error:
            raise LoadingFailed(str(error)) from error
        if self.manifest is None and not self.change_to_snapshot(None):
            self.warn_of_snapshot()
            self.begin_appending(0, None)

    def change_to_snapshot(self, loading: AofLoading | None) -> bool:
        """Begin to load the snapshot if `safe-start-guard` prefers it to the AOF. Raises LoadingFailed."""
        prefers_snapshot = self.prefers_snapshot
        try:
            if prefers_snapshot is None or not prefers_snapshot(loading):
                return False
        except OSError as error:
            raise LoadingFailed(f"Cannot read {self.snapshots.file_name()}: {error.strerror}") from error
        self.log.warning(f"Safe start: loading {self.snapshots.file_name()}, and making the AOF from it.")
        self.empty_databases()
        self.engine.functions.clear()
        self.begin_loading_snapshot()
        return True

    def warn_of_snapshot(self) -> None:
        """Warn that, as in Redis, a server without an AOF yet starts empty and ignores an existing snapshot."""
        name = self.snapshots.file_name()
        try:
            file = self.disk.open(name)
        except OSError:
            return
        if file is not None:
            file.close()
            self.log.warning(
                f"appendonly is on and there is no append only file: {name} is NOT loaded. To keep its data, start "
                "with appendonly no and then turn it on with CONFIG SET appendonly yes."
            )

    def begin_loading_snapshot(self) -> None:
        name = self.snapshots.file_name()
        try:
            self.read_unused_manifest()
            check_unused_aof = self.check_unused_aof
            if check_unused_aof is not None and not self.config.settings.appendonly:
                check_unused_aof()
            file = self.disk.open(name)
        except ManifestError as problem:
            raise LoadingFailed("\n".join(problem.explain())) from problem
        except OSError as error:
            raise LoadingFailed(f"Fatal error loading the DB, check server logs: {error.strerror}") from error
        if file is not None:
            self.loading = SnapshotLoading(
                file, self.engine.keyspace, not self.starts_as_replica, self.config.settings.rdbchecksum
            )

    def read_unused_manifest(self) -> None:
        """Read the manifest although the AOF is off, so that turning it on continues from there."""
        directory = decode_name(self.config.settings.appenddirname)
        if self.disk.is_directory(directory):
            listed = load_manifest(self.disk, directory, decode_name(self.config.settings.appendfilename))
            if listed is not None:
                self.rewrites.manifest = listed

    def step(self) -> int:
        """Timer callback that loads one piece: 0 while there is more, -1 at the end. Raises LoadingFailed."""
        loading = self.loading
        if loading is None:
            return -1
        if self.start_deadline_us:
            return self.await_rewrite()
        if self.is_checking_log:
            return self.step_check()
        if isinstance(loading, AofLoading):
            return self.step_aof(loading)
        return self.step_snapshot(loading)

    def step_check(self) -> int:
        try:
            self.open_checked_aof()
        except LoadingFailed as refusal:
            self.fail(str(refusal))
            return -1
        if self.loading is not None:
            return 0
        self.end_loading()
        return -1

    def step_aof(self, loading: AofLoading) -> int:
        try:
            if not loading.step(self.step_bytes()):
                return 0
        except AofLoadError as error:
            loading.close()
            self.fail(str(error))
            return -1
        loading.close()
        try:
            if self.change_to_snapshot(loading):
                return 0
        except LoadingFailed as refusal:
            self.fail(str(refusal))
            return -1
        self.snapshots.record_loaded(loading.report)
        self.loaded_aux = loading.history_aux()
        self.has_replayed_writes = loading.commands > 0
        if loading.batches.cloned_at:
            self.loaded_aux[CLONE_FIELD] = loading.batches.cloned_at
        self.loaded_position = loading.batches.fields()
        self.begin_appending(loading.current_bytes, loading)
        # A quorum member's rewrite waits until replication has begun, which writes the position into the new files.
        may_rewrite: bool = self.rewrites_at_start and not self.loaded_position
        if may_rewrite and self.rewrites.is_due() and self.rewrites.start():
            now_us: i64 = self.engine.clock.now_us()
            self.start_deadline_us = now_us + max(now_us - self.loading_since_us, START_REWRITE_MIN_US)
            self.aof.annotate_history = loading.repeat_history
        return self.await_rewrite()

    def await_rewrite(self) -> int:
        """Delay the end of startup while a due rewrite runs, for as long as loading took (at least 5 seconds).

        A shutdown cancels a rewrite, so a server whose runs are all short would otherwise never finish one.
        """
        if self.rewrites.in_progress() and self.engine.clock.now_us() < self.start_deadline_us:
            self.aof.flush()
            self.jobs.cron()
            self.rewrites.cron()
            return SYNC_POLL_MS
        if self.start_deadline_us:
            self.start_deadline_us = 0
            self.aof.annotate_history = None
            self.aof.lacks_history = True
        self.end_loading()
        return -1

    def is_configured(self) -> bool:
        """Whether this server keeps its files up to date, by an AOF or by save points."""
        return self.config.settings.appendonly or len(self.config.save_points()) > 0

    def step_bytes(self) -> int:
        """Bytes to load between event loop iterations."""
        return self.config.settings.loading_process_events_interval_bytes

    def begin_appending(self, loaded_bytes: i64, loading: AofLoading | None) -> None:
        """Start appending writes to the AOF, once loading is complete."""
        try:
            self.rewrites.open_at_start(
                self.manifest, loaded_bytes, loading.last_checksums if loading is not None else None
            )
        except OSError as error:
            self.fail(f"Can't open the append-only file: {error.strerror or error}")
            return
        self.engine.effects.feeds.append(self.aof)

    def step_snapshot(self, loading: SnapshotLoading) -> int:
        try:
            if not loading.step(self.step_bytes()):
                return 0
            if not loading.source.at_end():
                raise loading.source.fail("Bytes remain behind the end of the file")
            self.engine.functions.load_all(loading.target.functions)
        except (CorruptError, OSError) as error:
            loading.close()
            self.fail(f"Fatal error loading the DB {self.snapshots.file_name()}: {error}. Exiting.")
            return -1
        except CommandError as refusal:
            loading.close()
            self.fail(f"Failed loading a function library: {refusal.message.decode('utf-8', 'replace')}")
            return -1
        loading.close()
        report = loading.report()
        self.snapshots.record_loaded(report)
        self.loaded_aux = report.aux
        self.engine.state.forget_changes(self.engine.state.dirty)
        elapsed_s = (self.engine.clock.now_us() - self.loading_since_us) / 1_000_000
        self.log.notice(
            f"Done loading RDB, keys loaded: {report.keys_loaded}, keys expired: {report.keys_expired}."
        )
        self.log.notice(f"DB loaded from disk: {elapsed_s:.3f} seconds")
        if self.config.settings.appendonly and self.manifest is None:
            self.begin_appending(0, None)
        elif not self.resume_appending():
            self.fail("Can't rewrite the append only file from the snapshot. Exiting.")
            return -1
        self.end_loading()
        return -1

    def end_loading(self) -> None:
        self.loading = None
        self.engine.server_flags.set(SERVER_LOADING, False)
        for call in self.when_loaded:
            call()

    def empty_databases(self) -> None:
        """Remove every key, and notify watching, tracking and blocked clients."""
        engine = self.engine
        for database in engine.keyspace.databases:
            engine.state.listener.on_emptying(database.index)
            database.clear()
        if engine.tracking.flush_due:
            engine.tracking.send_flush()

    def reload(self, save: bool, flush: bool, merge: bool) -> bytes | None:
        """DEBUG RELOAD; returns the error reply on failure. With `merge`, existing keys are kept."""
        engine = self.engine
        if save:
            if not self.snapshots.save():
                return b"ERR Error trying to save the DB, can't reload"
            self.snapshots.saves -= 1  # this save does not count in rdb_saves
        if flush:
            self.empty_databases()
        try:
            loaded = load_snapshot(
                self.disk,
                self.snapshots.file_name(),
                engine.keyspace,
                self.config.settings.rdbchecksum,
                merge,
                self.answer_cluster_pings,
            )
            if loaded is not None:
                self.snapshots.record_loaded(loaded.report())
                if flush:
                    engine.functions.clear()
                for code in loaded.target.functions:
                    engine.functions.load(code, merge)
        except CommandError as refusal:
            self.log.warning(f"DEBUG RELOAD: {refusal.message.decode('utf-8', 'replace')}")
            return RELOAD_FAILED if engine.limits.compat.since_72 else RELOAD_FAILED_70
        except (CorruptError, OSError) as error:
            self.log.warning(f"DEBUG RELOAD: {error}")
            return RELOAD_FAILED if engine.limits.compat.since_72 else RELOAD_FAILED_70
        self.log.notice("DB reloaded by DEBUG RELOAD")
        return None

    def answer_cluster_pings(self) -> None:
        """Answer cluster pings during a long load inside a command."""
        self.engine.backends.hooks.answer_cluster_pings(self.engine.clock.now_us())

    def reload_aof(self) -> bytes | None:
        """DEBUG LOADAOF: flush the AOF, empty the data set and reload it; returns the error reply on failure."""
        rewrites = self.rewrites
        if rewrites.state == ON and not self.aof.sync_all():
            return b"ERR Error trying to load the AOF files, check server logs."
        self.empty_databases()
        self.engine.functions.clear()
        server_flags = self.engine.server_flags
        was_loading: bool = server_flags.bits & SERVER_LOADING != 0
        server_flags.set(SERVER_LOADING, True)  # other clients are served during a slow script in the file
        try:
            loading = AofLoading(self.engine, self.disk, self.config, self.log, rewrites.manifest)
            while not loading.step():
                self.answer_cluster_pings()
        except AofLoadError as error:
            self.log.warning(str(error))
            return b"ERR Error trying to load the AOF files, check server logs."
        finally:
            server_flags.set(SERVER_LOADING, was_loading)
        self.snapshots.record_loaded(loading.report)
        self.loaded_position = loading.batches.fields()
        self.log.notice("Append Only File loaded by DEBUG LOADAOF")
        return None

    # -- the append only file -----------------------------------------------------------------------------

    def follow_appendonly(self) -> None:
        """Apply CONFIG SET appendonly (rejected while loading); raises ConfigError if the AOF cannot be turned on."""
        wanted = self.config.settings.appendonly
        rewrites = self.rewrites
        if wanted and rewrites.state == OFF:
            rewrites.other_child_active = self.snapshots.in_background() or self.transfer_runs
            if not rewrites.turn_on(self.engine.loop_state.depth > 0):
                raise ConfigError("Unable to turn on AOF. Check server logs.")
            self.engine.effects.feeds.append(self.aof)
        elif not wanted and rewrites.state != OFF:
            self.engine.effects.feeds.remove(self.aof)
            rewrites.turn_off()
        self.watch_children()

    def suspend_appending(self) -> None:
        """Stop the AOF: the data set is about to be replaced, which makes its content obsolete."""
        if self.rewrites.state != OFF:
            self.engine.effects.feeds.remove(self.aof)
            self.rewrites.turn_off()

    def resume_appending(self) -> bool:
        """If appendonly is on, restart the AOF from the current data set; False on failure."""
        if self.rewrites.state == OFF and self.config.settings.appendonly:
            try:
                self.follow_appendonly()
            except ConfigError:
                return False
        return True

    def request_rewrite(self, may_run_now: bool) -> bool:
        """BGREWRITEAOF: True if it started, False if it was scheduled. Raises CommandError."""
        self.watch_children()
        outcome = self.rewrites.request(may_run_now)
        self.watch_children()
        if self.rewrites.catching_up:
            self.call_soon(self.begin_rewrite_when_synced)
        return outcome

    def begin_rewrite_when_synced(self) -> int:
        """Timer callback: fork for a rewrite as soon as earlier writes are durable, without waiting for cron."""
        if self.loading is not None or self.replacing or not self.rewrites.catching_up:
            return -1
        self.rewrites.advance()
        self.watch_children()
        return SYNC_POLL_MS if self.rewrites.catching_up else -1

    def watch_children(self) -> None:
        """Update the snapshots' and rewrites' `other_child_active`."""
        self.rewrites.other_child_active = self.snapshots.in_background() or self.transfer_runs
        self.snapshots.other_child_active = self.rewrites.in_progress() or self.transfer_runs

    def before_flush(self) -> None:
        """Before replies are sent, write and sync the AOF as its policy requires."""
        aof = self.aof
        if aof.buffered_bytes() > 0:
            if self.engine.debug.aof_flush_sleep_us and aof.is_open():
                self.engine.backends.hooks.sleep(float(self.engine.debug.aof_flush_sleep_us) / 1_000_000)
            since_us: i64 = self.engine.clock.now_us()
            aof.flush()
            self.engine.statistics.aof_us += self.engine.clock.now_us() - since_us
        else:
            aof.flush()
        if (aof.write_error != "" or aof.sync_error != "") != self.aof_has_error:
            self.refuse_or_allow_writes()

    def refuse_or_allow_writes(self) -> None:
        self.aof_has_error = self.aof.write_error_text() != ""
        self.engine.server_flags.set(
            SERVER_DISK_ERROR, self.disk_is_nearly_full or self.refusal() is not None
        )

    # -- cron ---------------------------------------------------------------------------------------------

    def on_cron(self, now_ms: i64) -> None:
        """Check children, save points and rewrites, and update whether writes are rejected."""
        self.jobs.cron()
        if self.loading is not None or self.replacing:
            return
        self.aof.cron()
        self.watch_children()
        self.rewrites.cron()
        self.watch_children()
        self.snapshots.cron()
        self.watch_children()
        self.refuse_or_allow_writes()

    def refusal(self) -> bytes | None:
        """Why writes are rejected now, or None."""
        if not self.snapshots.may_write():
            return self.engine.limits.compat.signed(MISCONF)
        write_error_text = self.aof.write_error_text()
        return MISCONF_AOF + write_error_text.encode("utf-8", "replace") if write_error_text else None

    # -- shutdown -----------------------------------------------------------------------------------------

    def before_shutdown(self, save: bool | None, force: bool) -> bool:
        """Persist the data for a shutdown; False if that failed and the server must keep running."""
        rewrites = self.rewrites
        if self.start_deadline_us:
            rewrites.cancel()
        if self.loading is not None or self.replacing:
            return True
        rewrites.finish_ended()
        if self.aof.sync_error and not force:
            self.log.warning("Error writing the append only file, can't exit.")
            return False
        if rewrites.state == FIRST_REWRITE and rewrites.in_progress():
            if not force:
                self.log.warning("Writing initial AOF, can't exit.")
                return False
            self.log.warning("Writing initial AOF. Exit anyway.")
        if self.snapshots.in_background():
            self.log.warning("There is a child saving an .rdb. Killing it!")
            self.snapshots.cancel_background()
        if rewrites.in_progress():
            self.log.warning("There is a child rewriting the AOF. Killing it!")
        rewrites.cancel()
        self.jobs.finish_cleanups()
        if rewrites.state == ON:
            self.log.notice("Calling fsync() on the AOF file.")
            if not self.aof.sync_all() and not force:
                self.log.warning("Error writing the append only file, can't exit.")
                return False
        wanted = bool(self.config.save_points()) if save is None else save
        if not wanted:
            return True
        self.log.notice("Saving the final RDB snapshot before exiting.")
        # With this, the tools that move slots can tell deleted keys from those that a crash has lost.
        self.snapshots.content.shutdown_run_id = self.run_id if self.config.settings.cluster_enabled else b""
        is_saved = self.snapshots.save()
        self.snapshots.content.shutdown_run_id = b""
        if is_saved:
            return True
        if force:
            self.log.warning("Error trying to save the DB. Exit anyway.")
            return True
        self.log.warning("Error trying to save the DB, can't exit.")
        return False


class FileDurability(DurabilityBackend):
    """Reports the AOF's progress to the engine."""

    def __init__(self, persistence: Persistence) -> None:
        self.persistence = persistence

    def is_on(self) -> bool:
        return self.persistence.rewrites.state != OFF

    def fed_bytes(self) -> i64:
        return self.persistence.aof.fed_bytes()

    def durable_bytes(self) -> i64:
        persistence = self.persistence
        return persistence.aof.durable_bytes() if persistence.rewrites.state == ON else -1
