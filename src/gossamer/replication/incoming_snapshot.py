"""A replica's side of a full sync: receives the primary's snapshot and loads it.

Drives `primary_link.py`. The snapshot is loaded either from a file in `dir`, which then becomes the server's own
snapshot, or directly from the connection (`repl-diskless-load`).

Invariants:
- The link receives nothing while a command runs (a slow script runs the event loop). The primary's bytes are
  buffered until the command ends, so that the data set cannot change under it.
- A file replaces neither the data set nor the old snapshot before a trial load (snapshot_check.py) has read all of it.
- While the data set is being replaced, commands get -LOADING, unless the old data set is kept intact next to the
  new one.
- A partly loaded data set is emptied before commands are allowed again, and is never written to a snapshot or AOF.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.disk import InputFile, OutputFile
from gossamer.base.errors import CommandError, CorruptError
from gossamer.base.event_log import EventLog
from gossamer.base.outgoing import OutgoingHandler
from gossamer.config.config import Config
from gossamer.engine.engine import Engine
from gossamer.engine.server_flags import SERVER_ASYNC_LOADING, SERVER_LOADING
from gossamer.keyspace.keyspace import Keyspace
from gossamer.persistence.loading import SnapshotLoading
from gossamer.persistence.persistence import LoadingFailed, Persistence
from gossamer.persistence.replay_errors import printable
from gossamer.replication.interfaces import LinkBackend, ReplicationEnvironment
from gossamer.replication.position import position_of, primary_compat_of
from gossamer.replication.primary_link import CONNECT, LOADING, PrimaryLink
from gossamer.replication.replicas import Replicas
from gossamer.replication.snapshot_check import SnapshotCheck

SYNC_EVERY_BYTES: Final = 8 << 20  # sync the incoming file this often, so that the final sync is short
PIECES_MAX_BYTES: Final = 8 << 20  # most bytes buffered for loading before reads pause
WAIT_S: Final = 0.05
APPENDING_ATTEMPTS: Final = 10


def ignore_moves(fields: dict[bytes, bytes]) -> None:
    """The default handler for a snapshot's slot migration fields: outside a cluster they are ignored."""


@final
class LinkHandler(OutgoingHandler):
    """Forwards the connection's events to the link."""

    def __init__(self, sync: IncomingSnapshot) -> None:
        self.sync: IncomingSnapshot = sync

    def on_connected(self) -> None:
        self.sync.link.connected()

    def on_data(self, data: bytes) -> None:
        sync = self.sync
        if sync.kept or sync.engine.loop_state.runs_command():
            sync.keep(data)
        else:
            sync.link.receive(data)

    def on_lost(self, reason: str) -> None:
        sync = self.sync
        if sync.kept or sync.engine.loop_state.runs_command():
            sync.lost_because = reason
            sync.keep(b"")
        else:
            sync.link.lost(reason)


@final
class ArrivingFile(InputFile):
    """A snapshot that is loaded as it arrives. Reads block, while other clients are served."""

    def __init__(self, sync: IncomingSnapshot, size: i64) -> None:
        self.sync: IncomingSnapshot = sync
        self.size: i64 = size
        self.pieces: list[bytes] = []
        self.pieces_bytes: i64 = 0
        self.whole: bool = False
        self.broken: bool = False

    def size_bytes(self) -> i64:
        return self.size

    def is_complete(self) -> bool:
        return False

    def read(self, size: int) -> bytes:
        while not self.pieces and not self.whole:
            if self.broken or self.sync.environment.is_ending():
                raise OSError(104, "the link to the primary was lost")
            self.sync.wait_for_bytes()
        if not self.pieces:
            return b""
        data = self.pieces[0]
        if len(data) <= size:
            self.pieces.pop(0)
        else:
            self.pieces[0] = data[size:]
            data = data[:size]
        self.pieces_bytes -= len(data)
        if self.pieces_bytes < PIECES_MAX_BYTES:
            self.sync.hold(False)
        return data

    def close(self) -> None:
        self.pieces = []


@final
class IncomingSnapshot(LinkBackend):
    """Receives and loads one replica's snapshots. `link` implements the protocol."""

    def __init__(
        self,
        engine: Engine,
        persistence: Persistence,
        replicas: Replicas,
        environment: ReplicationEnvironment,
    ) -> None:
        self.engine: Engine = engine
        self.persistence: Persistence = persistence
        self.config: Config = engine.config
        self.environment: ReplicationEnvironment = environment
        self.log: EventLog = engine.backends.log
        self.link: PrimaryLink = PrimaryLink(engine, replicas, self)
        self.path: str = ""  # path of the incoming file
        self.file: OutputFile | None = None  # open while it is being received
        self.unsynced_bytes: i64 = 0
        self.arriving: ArrivingFile | None = None
        self.loading: SnapshotLoading | None = None
        self.check: SnapshotCheck | None = None
        self.new_keyspace: Keyspace | None = None  # the new data set while the old one is kept
        self.replaced: bool = False  # the old data set is gone
        self.stepping: bool = False  # a piece is being loaded, perhaps waiting for bytes
        self.kept: list[bytes] = []  # bytes received from the primary while a command ran
        self.lost_because: str = ""  # set if the connection was lost after the bytes in `kept`
        self.inherit_moves: Callable[[dict[bytes, bytes]], None] = ignore_moves

    # -- the connection -----------------------------------------------------------------------------------

    def connect(self, host: bytes, port: i64) -> None:
        if self.environment.is_ending():
            return
        if self.persistence.loading is not None:  # a quorum member loads its log again, and connects then
            self.link.enter(CONNECT)
            return
        try:
            self.environment.connect(host, port, LinkHandler(self))
        except OSError as error:
            self.link.lost(f"Unable to connect to MASTER: {error.strerror or error}")

    def send(self, data: bytes) -> None:
        self.environment.send(data)

    def tried_addresses(self) -> str:
        return self.environment.tried_addresses()

    def disconnect(self) -> None:
        self.kept = []
        self.lost_because = ""
        self.environment.disconnect()

    def hold(self, on: bool) -> None:
        self.environment.hold(on)

    def add_timer(self, delay_ms: i64, call: Callable[[], int]) -> None:
        self.environment.add_timer(delay_ms, call)

    def keep(self, data: bytes) -> None:
        """Buffer these bytes, and all later ones, until the running command ends."""
        if not self.kept:
            self.environment.add_timer(0, self.deliver)
        self.kept.append(data)
        self.hold(True)

    def deliver(self) -> int:
        """Pass the buffered bytes to the link in order. This is a timer, so it runs between commands."""
        kept = self.kept
        if kept:
            reason = self.lost_because
            self.kept = []
            self.lost_because = ""
            self.hold(False)
            data = b"".join(kept)
            if data:
                self.link.receive(data)
            if reason and not self.environment.has_connection():  # the link may already have reconnected
                self.link.lost(reason)
        return -1

    def wait_for_bytes(self) -> None:
        """Loading needs bytes that have not arrived yet: serve the other connections for a moment."""
        timeout_us: i64 = self.config.settings.repl_timeout * 1_000_000
        self.environment.serve_others(WAIT_S)
        self.deliver()
        if self.engine.loop_state.now_us - self.link.last_received_us > timeout_us:
            self.link.abort_link("Timeout receiving bulk data from MASTER...")

    # -- receiving the snapshot ---------------------------------------------------------------------------

    def begin_snapshot(self, size: i64) -> None:
        mode = self.config.settings.repl_diskless_load
        is_empty: bool = self.engine.keyspace.size() == 0 and not self.engine.functions.codes
        if self.link.is_guarded() and self.link.guard.needs_snapshot_check():
            mode = b"disabled"
        elif (
            self.link.guard.is_on() and not is_empty and mode not in (b"disabled", b"on-empty-db", b"swapdb")
        ):
            self.log.notice(
                "Safe start: the snapshot goes to a file, so that a broken transfer costs no data"
            )
            mode = b"disabled"
        if mode != b"disabled" and (mode != b"on-empty-db" or is_empty):
            self.begin_directly(size, mode == b"swapdb")
            return
        now_s = int(self.engine.loop_state.now_us) // 1_000_000
        self.path = f"temp-{now_s}.{int(self.persistence.processes.own_id())}.rdb"
        self.unsynced_bytes = 0
        try:
            self.file = self.persistence.disk.create(self.path)
        except OSError as error:
            self.link.abort_link(
                f"Opening the temp file needed for MASTER <-> REPLICA synchronization: {error}"
            )

    def on_snapshot_bytes(self, data: bytes) -> None:
        arriving = self.arriving
        if arriving is not None:
            arriving.pieces.append(data)
            arriving.pieces_bytes += len(data)
            if arriving.pieces_bytes >= PIECES_MAX_BYTES:
                self.hold(True)
            return
        file = self.file
        if file is None:
            return
        try:
            file.write(data)
            self.unsynced_bytes += len(data)
            if self.unsynced_bytes >= SYNC_EVERY_BYTES:
                self.unsynced_bytes = 0
                file.sync()
        except OSError as error:
            self.link.abort_link(
                "Write error or short write writing to the DB dump file needed for MASTER <-> REPLICA "
                f"synchronization: {error.strerror or error}"
            )

    def complete_snapshot(self) -> None:
        arriving = self.arriving
        if arriving is not None:
            arriving.whole = True
            self.hold(True)
            return
        if self.step_check() >= 0:
            self.environment.add_timer(0, self.step_check)

    def step_check(self) -> int:
        """Timer callback: check more of the received file, and start loading it once the check is done."""
        if self.file is None or self.link.state != LOADING:
            return -1
        try:
            check = self.check or SnapshotCheck(self.engine, self.open_file(self.path))
            self.check = check
            if not check.step(self.persistence.step_bytes()):
                return 0
            link = self.link
            if link.is_guarded() and link.guard.refuses_snapshot(
                check.target.keys, link.incoming_id, link.incoming_offset
            ):
                link.health.back_off(self.engine.loop_state.now_us)
                self.close_file()
                link.snapshot_loaded(False, 0)
                return -1
            snapshot = self.keep_file()
        except (CorruptError, CommandError, OSError) as error:
            self.record_failure(error)
            self.log.warning("Failed trying to load the MASTER synchronization DB: the old data set is kept")
            self.close_file()
            self.link.snapshot_loaded(False, 0)
            return -1
        self.close_file()
        self.replace()
        self.load_from(snapshot, self.engine.keyspace)
        return -1

    def record_failure(self, error: Exception) -> None:
        """Log why a snapshot is not loaded. If its content is the cause, the next one is likely to fail too."""
        reason = printable(error.message) if isinstance(error, CommandError) else str(error)
        self.log.warning(f"Cannot load the snapshot of the primary: {reason}")
        if not isinstance(error, OSError):
            self.link.health.record_sync_error(reason)
            self.link.health.back_off(self.engine.loop_state.now_us)

    def keep_file(self) -> InputFile:
        """Rename the received file over this server's own snapshot, and open it. Raises OSError."""
        file = self.file
        assert file is not None
        name = self.persistence.snapshots.file_name()
        disk = self.persistence.disk
        file.sync()
        file.close()
        self.file = None
        self.persistence.snapshots.cancel_background()
        try:
            disk.rename(self.path, name)
        except OSError:
            self.persistence.snapshots.remove_temporary(self.path)  # each attempt has a new name
            raise
        disk.sync_directory()
        return self.open_file(name)

    def open_file(self, name: str) -> InputFile:
        snapshot = self.persistence.disk.open(name)
        if snapshot is None:
            raise OSError(2, "No such file or directory")
        return snapshot

    def close_file(self) -> None:
        """End the check, and remove the temporary file if it is still there."""
        check = self.check
        self.check = None
        if check is not None:
            check.file.close()
        file = self.file
        if file is not None:
            self.file = None
            file.close()
            self.persistence.snapshots.remove_temporary(self.path)

    # -- loading the snapshot -----------------------------------------------------------------------------

    def begin_directly(self, size: i64, keeps_old: bool) -> None:
        """Load the snapshot as it arrives. With `keeps_old`, the old data set is kept in case this fails."""
        arriving = ArrivingFile(self, size)
        self.arriving = arriving
        if keeps_old:
            link = self.link
            same = link.incoming_id == link.replicas.stream.replication_id
            self.new_keyspace = Keyspace(self.engine.state, len(self.engine.keyspace.databases))
            if self.engine.keyspace.is_by_slot():
                self.new_keyspace.keep_by_slot()
            self.persistence.replacing = True
            self.engine.server_flags.set(SERVER_ASYNC_LOADING if same else SERVER_LOADING, True)
            self.load_from(arriving, self.new_keyspace)
        else:
            self.load_from(arriving, self.engine.keyspace)

    def replace(self) -> None:
        """Discard the old data set."""
        self.persistence.replacing = True
        self.persistence.suspend_appending()  # first, so that the old AOF ends with the old history
        self.link.drop_history()
        self.engine.server_flags.set(SERVER_LOADING, True)
        self.replaced = True
        self.log.notice("MASTER <-> REPLICA sync: Flushing old data")
        self.empty()

    def empty(self) -> None:
        self.persistence.empty_databases()
        self.engine.functions.clear()

    def load_from(self, file: InputFile, keyspace: Keyspace) -> None:
        self.log.notice("MASTER <-> REPLICA sync: Loading DB in memory")
        self.loading = SnapshotLoading(file, keyspace, False, self.config.settings.rdbchecksum)
        self.persistence.loading_since_us = self.engine.loop_state.now_us
        # Load the first step now: a small, complete file is then loaded without any client seeing -LOADING.
        if self.arriving is not None or self.step() >= 0:
            self.environment.add_timer(0, self.step)

    def step(self) -> int:
        """Timer callback: load the next piece."""
        loading = self.loading
        if loading is None:
            return -1
        arriving = self.arriving
        if arriving is not None and not arriving.pieces and not arriving.whole:
            return 1
        if arriving is not None and arriving.pieces:
            self.link.record_own_delay()
        if self.engine.guard.is_out_of_room:  # a forkless snapshot still holds the old data set
            return 1
        self.stepping = True
        try:
            if self.new_keyspace is None and not self.replaced and not loading.is_read:
                loading.step(0)  # read the header first, so that an unsupported version loses no data
                if arriving is not None and arriving.broken:
                    raise OSError(104, "the link to the primary was lost")
                self.replace()
            if not loading.step(self.persistence.step_bytes()):
                return 0
            if arriving is not None and not arriving.whole:
                self.finish_arriving(arriving)
            if not loading.source.at_end():
                raise loading.source.fail("Bytes remain behind the end of the snapshot")
            if not self.adopt(loading):
                return 0
        except (CorruptError, CommandError, OSError) as error:
            self.record_failure(error)
            self.end_loading("Failed trying to load the MASTER synchronization DB")
        finally:
            self.stepping = False
        return -1

    def finish_arriving(self, arriving: ArrivingFile) -> None:
        """Wait for the EOF mark that follows the data set."""
        while not arriving.whole:
            if arriving.broken or self.environment.is_ending():
                raise OSError(104, "the link to the primary was lost")
            self.wait_for_bytes()

    def adopt(self, loading: SnapshotLoading) -> bool:
        """Replace the old data set with the fully loaded new one. False while search indexes are being built."""
        engine = self.engine
        new_keyspace = self.new_keyspace
        # Loading the functions may fail, so it happens while the old data set still exists.
        engine.functions.load_all(loading.target.functions)
        if new_keyspace is not None:
            self.persistence.suspend_appending()
            self.link.drop_history()
            self.persistence.empty_databases()
            engine.keyspace.exchange(new_keyspace)
            new_keyspace.retire(engine.keyspace)
            loading.install_modules(engine.keyspace)
            self.new_keyspace = None
            if not loading.step():
                engine.server_flags.set(SERVER_ASYNC_LOADING, False)
                engine.server_flags.set(SERVER_LOADING, True)
                return False
        report = loading.report()
        self.persistence.snapshots.record_loaded(report)
        if self.arriving is None:
            self.remove_sync_file()
        engine.state.forget_changes(engine.state.dirty)
        self.end_loading("")
        self.inherit_moves(report.aux)
        self.link.replicas.quorum.on_snapshot_loaded(report.aux)
        self.link.replicas.protection.on_snapshot_loaded(report.aux)
        engine.state.primary_compat = primary_compat_of(report.aux)
        saved_position = position_of(report.aux, len(engine.keyspace.databases))
        self.link.snapshot_loaded(True, saved_position.database)
        return True

    def remove_sync_file(self) -> None:
        """Remove the received file from a server without persistence, which would never update it.

        Where a restarted primary yields to a replica with more data, the file would bring old keys back. Elsewhere,
        `rdb-del-sync-files` decides.
        """
        settings = self.config.settings
        may_outrank_primary: bool = settings.safe_start_guard or self.engine.backends.cluster is not None
        if (settings.rdb_del_sync_files or may_outrank_primary) and not self.persistence.is_configured():
            snapshots = self.persistence.snapshots
            snapshots.remove_temporary(snapshots.file_name())

    def end_loading(self, problem: str) -> None:
        """Clear the loading flags, leaving the new data set or an empty one."""
        loading = self.loading
        self.loading = None
        if loading is not None:
            loading.close()
        self.arriving = None
        new_keyspace = self.new_keyspace
        self.new_keyspace = None
        if new_keyspace is not None:
            for database in new_keyspace.databases:
                database.clear()
            new_keyspace.retire(self.engine.keyspace)
        if problem:
            self.log.notice(problem)
            if self.replaced:
                self.empty()
                # A quorum member reloads its AOF. Otherwise the next rewrite would replace the AOF's acknowledged
                # writes with an empty data set.
                if not self.link.replicas.quorum.restore_data():
                    self.link.health.record_sync_error(self.link.health.sync_error or problem)
        self.engine.server_flags.set(SERVER_LOADING | SERVER_ASYNC_LOADING, False)
        self.replaced = False
        self.persistence.replacing = False
        self.resume_appending()
        if problem:
            self.link.snapshot_loaded(False, 0)

    def resume_appending(self) -> None:
        """Restart the AOF from the new data set. If that fails the server exits, since writes would not be durable."""
        if self.link.replicas.quorum.is_on():  # it confirms no write until the AOF is rewritten
            self.persistence.snapshots.postpone()
        for _ in range(APPENDING_ATTEMPTS):
            if self.persistence.resume_appending():
                return
        raise LoadingFailed(
            "FATAL: this replica can't write its append only file after synchronization. Exiting."
        )

    def drop_snapshot(self) -> None:
        """Abandon the snapshot: the link was lost, or this server is switching to another primary."""
        arriving = self.arriving
        if self.stepping and arriving is not None:
            arriving.broken = True  # the loader that waits for its bytes will notice
        elif self.loading is not None:
            self.end_loading("The synchronization was given up")
        self.close_file()

    # -- other --------------------------------------------------------------------------------------------

    def role_changed(self) -> None:
        self.environment.role_changed()

    def close(self) -> None:
        """Release everything at shutdown."""
        self.disconnect()
        self.close_file()
