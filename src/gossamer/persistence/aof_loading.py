"""Loads an AOF incrementally: the base, then the incremental files. Also upgrades a legacy single-file AOF.

Owns the handling of a torn tail (a last write that a crash cut short) and of corruption (`aof_format.py` distinguishes
them), and the client that runs the commands. A failed write aborts loading. During the load, no write is propagated, no
key expires and no command blocks. MULTI ... EXEC runs once its EXEC has been read, so a transaction is loaded
completely or not at all.

A file may begin with a snapshot (an RDB base, or a legacy AOF's preamble). Its expired keys are loaded too, because
later commands may extend their TTL.

Invariants: every failure raises AofLoadError, with a message for the log, before any file is changed. Only the torn
tail of the last non-empty file is truncated. After an error the keyspace holds partial data, so the server must
exit.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.disk import Disk, InputFile
from gossamer.base.durable import truncate_file
from gossamer.base.errors import CommandError, CorruptError, GossamerError
from gossamer.base.event_log import EventLog
from gossamer.commands.table import Command
from gossamer.config.config import Config
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import SnapshotBackend, WriteFeed
from gossamer.persistence.aof_batches import LoadedBatches
from gossamer.persistence.aof_format import (
    COMMAND,
    HISTORY_MARK,
    NEED_MORE,
    OFFSET_MARK,
    OTHER_ANNOTATION,
    AofScanner,
    ChecksumState,
)
from gossamer.persistence.loading import SnapshotLoading, make_room
from gossamer.persistence.manifest import (
    BASE,
    AofFile,
    Manifest,
    ManifestError,
    decode_name,
    load_manifest,
    manifest_name,
    store_manifest,
)
from gossamer.persistence.replay_errors import error_for_log, loses_data
from gossamer.rdb.format import VERSION_OLDEST_WRITTEN, begins_snapshot
from gossamer.rdb.loader import LoadReport

STEP_BYTES: Final = 2 << 20
READ_BYTES: Final = 1 << 18
REPLY_KEPT_BYTES: Final = 1 << 16
# The history annotation (replication/history.py) is ignored if more commands follow it; a torn tail usually has fewer.
UNRECORDED_COMMANDS_MAX: Final = 1000
HISTORY_FIELD: Final = b"repl-history"
HISTORY_OFFSET_FIELD: Final = b"repl-history-offset"


class AofLoadError(GossamerError):
    """The data set cannot be loaded: the server must not start. The text is for the log."""


@final
class ReadAgain(InputFile):
    """Reads a file from the start although its first bytes were already consumed."""

    def __init__(self, head: bytes, file: InputFile) -> None:
        self.head: bytes = head
        self.file: InputFile = file

    def size_bytes(self) -> i64:
        return self.file.size_bytes()

    def read(self, size: int) -> bytes:
        head = self.head
        if not head:
            return self.file.read(size)
        if len(head) > size:
            self.head = head[size:]
            return head[:size]
        self.head = b""
        return head

    def close(self) -> None:
        self.file.close()


@final
class AofClient:
    """Runs one file's commands through an internal client."""

    def __init__(self, engine: Engine, log: EventLog, file_name: str) -> None:
        self.engine: Engine = engine
        self.log: EventLog = log
        self.file_name: str = file_name
        self.client: Client = engine.new_hidden_client()
        self.client.deny_blocking = True
        self.client.is_replay_source = True
        self.unit: list[list[bytes]] | None = None  # commands queued since MULTI
        self.commands: i64 = 0

    def run_command(self, argv: list[bytes], in_unit: bool, offset: i64) -> None:
        """Run or queue the file's next command; `in_unit` is true from MULTI up to, but excluding, its EXEC."""
        unit = self.unit
        if in_unit:
            if unit is None:
                self.unit = []
                self.client.queued = []  # marks the client as inside a transaction, so that a nested MULTI fails
                return
            self.find(argv, offset)
            unit.append(argv)
        elif unit is None:
            self.run(self.find(argv, offset), argv, offset, b"")
        else:
            self.unit = None
            for queued in unit:
                self.run(self.find(queued, offset), queued, offset, b"exec")
            self.client.queued = None

    def find(self, argv: list[bytes], offset: i64) -> Command:
        """The command of a request. Raises AofLoadError if there is none, or if the number of arguments is wrong."""
        engine = self.engine
        command = engine.commands.find(argv)
        if command is None or command.function is None:
            raise AofLoadError(
                f"Unknown command '{shown(argv[0])}' reading the append only file {self.file_name} "
                f"at offset {offset}"
            )
        count: i64 = len(argv)
        if count != command.arity and (command.arity > 0 or count < -command.arity):
            raise AofLoadError(
                f"Wrong number of arguments for '{shown(command.full_name)}' reading the append only file "
                f"{self.file_name} at offset {offset}"
            )
        return command

    def run(self, command: Command, argv: list[bytes], offset: i64, logged_name: bytes) -> None:
        """Run a command. `logged_name` is the name to log for a command that runs inside another."""
        client = self.client
        out = client.reply.out
        function = command.function
        assert function is not None, "find() looks"
        client.last_command = command
        self.commands += 1
        try:
            function(client, argv)
        except CommandError as error:
            out.truncate(0)
            client.reply.error(error.message)
        except Exception as bug:
            raise AofLoadError(
                f"Internal error in '{shown(command.full_name)}' reading the append only file {self.file_name} "
                f"at offset {offset}: {bug!r}"
            ) from bug
        client.propagated = None
        client.wait = None
        size: i64 = len(out)
        if size == 0:
            return
        if out[0] == 45:
            self.log_error(out.getvalue(), logged_name or command.full_name)
            if loses_data(argv):
                self.refuse_or_skip(command, offset)
        if size > REPLY_KEPT_BYTES:
            client.reply.renew()
        else:
            out.truncate(0)

    def log_error(self, reply: bytes, name: bytes) -> None:
        """Log a command that succeeded when it was written but fails now, so that the data set differs."""
        text = error_for_log(self.engine.config, reply).removeprefix("-ERR ")
        self.log.warning(
            "== CRITICAL == This server is sending an error to its AOF-loading-client: "
            f"'{text}' after processing the command '{shown(name)}'"
        )

    def refuse_or_skip(self, command: Command, offset: i64) -> None:
        settings = self.engine.config.settings
        if not settings.aof_load_skip_failed or settings.propagation_error_behavior == b"panic":
            raise AofLoadError(
                f"The command '{shown(command.full_name)}' of the append only file {self.file_name} at offset "
                f"{offset} cannot be applied, so the data set would be incomplete. Look for damage with check-aof, "
                "check that 'databases' and 'compat' match the server that wrote the file, or set "
                "'aof-load-skip-failed yes' to load it without the commands that fail"
            )

    def close(self) -> None:
        self.engine.free_client(self.client)


@final
class AofLoading:
    """An AOF load in progress. Call `step` until it returns True, or `close` to abandon it.

    Afterwards, `base_bytes` and `current_bytes` are the sizes of the base and of all files, and `last_checksums` is
    the running checksum of the last incremental file, for appending to it (None if there is none). `report` describes
    the snapshot at the start of the AOF, if there is one; that snapshot's function libraries are loaded into the
    engine.
    """

    def __init__(self, engine: Engine, disk: Disk, config: Config, log: EventLog, manifest: Manifest) -> None:
        """Raises AofLoadError if a file is missing."""
        self.engine: Engine = engine
        self.disk: Disk = disk
        self.config: Config = config
        self.log: EventLog = log
        self.directory: str = decode_name(config.settings.appenddirname)
        self.prefix: str = decode_name(config.settings.appendfilename)
        self.files: list[AofFile] = manifest.files()
        self.sizes: list[i64] = [self.measure(file) for file in self.files]
        self.total_bytes: i64 = 0
        self.base_bytes: i64 = 0
        for i in range(len(self.files)):
            self.total_bytes += self.sizes[i]
            if self.files[i].kind == BASE:
                self.base_bytes = self.sizes[i]
        self.current_bytes: i64 = self.total_bytes
        self.loaded_files_bytes: i64 = 0  # size of the files already loaded
        self.report: LoadReport = LoadReport()
        self.commands: i64 = 0
        self.last_checksums: ChecksumState | None = None
        self.history: bytes = b""  # from the last history annotation
        self.history_offset: bytes = b""
        self.commands_after_history: i64 = 0
        self.batches: LoadedBatches = LoadedBatches()
        # The current file
        self.index: i64 = -1
        self.input: InputFile | None = None
        self.snapshot: SnapshotLoading | None = None
        self.scanner: AofScanner = AofScanner()
        self.client: AofClient | None = None
        self.file_since_us: i64 = 0
        # The whole load
        self.since_us: i64 = 0
        self.has_started: bool = False
        self.done: bool = False
        self.expired_before: bool = True  # `expires_now` before the load, restored by close()
        self.hid_before: bool = True  # likewise for `hides_expired`

    def measure(self, file: AofFile) -> i64:
        try:
            found = self.disk.open(self.path(file))
            if found is None:
                raise AofLoadError(
                    f"Unable to obtain the AOF file {file.name} length. stat: No such file or directory"
                )
            size = found.size_bytes()
            found.close()
            return size
        except OSError as error:
            raise AofLoadError(
                f"Unable to obtain the AOF file {file.name} length. stat: {error.strerror}"
            ) from error

    def path(self, file: AofFile) -> str:
        return f"{self.directory}/{file.name}"

    def loaded_bytes(self) -> i64:
        """Bytes loaded so far, out of `total_bytes`."""
        snapshot = self.snapshot
        if snapshot is not None:
            return self.loaded_files_bytes + snapshot.loaded_bytes()
        return self.loaded_files_bytes + self.scanner.end_offset

    def step(self, limit_bytes: i64 = STEP_BYTES) -> bool:
        """Load the next part; True when all is loaded. Raises AofLoadError."""
        if not self.has_started:
            self.begin()
        engine = self.engine
        feeds = engine.effects.feeds
        no_feeds: list[WriteFeed] = []
        engine.effects.feeds = no_feeds
        snapshots = engine.backends.snapshots
        engine.backends.snapshots = SnapshotBackend()  # a replayed FLUSHALL must not save
        running = engine.loop_state.running
        try:
            stop: i64 = self.loaded_bytes() + limit_bytes
            while not self.done and self.loaded_bytes() < stop:
                if not make_room(engine.state, self.total_bytes) or not engine.keyspace.modules.build():
                    break
                self.advance(stop)
        finally:
            engine.effects.feeds = feeds
            engine.backends.snapshots = snapshots
            engine.loop_state.running = running
        return self.done

    def begin(self) -> None:
        self.has_started = True
        state = self.engine.state
        self.expired_before = state.expires_now
        self.hid_before = state.hides_expired
        state.expires_now = False
        state.hides_expired = False
        self.since_us = self.engine.clock.now_us()
        if self.total_bytes == 0:
            self.last_checksums = ChecksumState() if self.ends_with_increment() else None
            self.end()

    def end(self) -> None:
        self.done = True
        self.close()
        self.engine.state.forget_changes(self.engine.state.dirty)
        elapsed_s = (self.engine.clock.now_us() - self.since_us) / 1_000_000
        if self.files:
            self.log.notice(f"DB loaded from append only file: {elapsed_s:.3f} seconds")

    def close(self) -> None:
        """Close the file, and restore normal expiry."""
        file = self.input
        self.input = None
        if file is not None:
            file.close()
        client = self.client
        self.client = None
        if client is not None:
            client.close()
        if self.has_started:
            self.engine.state.expires_now = self.expired_before
            self.engine.state.hides_expired = self.hid_before

    def ends_with_increment(self) -> bool:
        return len(self.files) > 0 and self.files[-1].kind != BASE

    # -- one file -----------------------------------------------------------------------------------------

    def advance(self, stop: i64) -> None:
        """Load from the current file, or move on to the next."""
        if self.client is None:
            self.index += 1
            if self.index >= i64(len(self.files)):
                self.end()
                return
            self.open_file(self.files[self.index])
        file = self.files[self.index]
        try:
            if self.snapshot is not None:
                self.load_snapshot(file, stop)
            elif self.load_commands(stop - self.loaded_files_bytes):
                is_torn = self.scanner.is_torn()
                if is_torn:
                    self.handle_truncated_tail(file, self.nothing_follows())
                self.end_file(file, is_torn)
        except CorruptError as error:
            tail_bytes: i64 = self.sizes[self.index] - self.scanner.complete_end
            if (
                self.nothing_follows()
                and 0 < tail_bytes <= self.config.settings.aof_load_corrupt_tail_max_size
            ):
                self.log.warning(
                    f"!!! The last {tail_bytes} bytes of the AOF file {file.name} are corrupt: {error}"
                )
                self.truncate(file, "aof-load-corrupt-tail-max-size")
                self.end_file(file, True)
                return
            raise AofLoadError(
                f"Bad file format reading the append only file {file.name}: {error}. Make a backup of your AOF file, "
                f"then use gossamer check-aof --fix {self.directory}/{manifest_name(self.prefix)}"
            ) from error
        except OSError as failure:
            raise AofLoadError(
                f"Unrecoverable error reading the append only file {file.name}: {failure.strerror}"
            ) from failure

    def open_file(self, file: AofFile) -> None:
        head = b""
        try:
            found = self.disk.open(self.path(file))
            if found is not None:
                self.input = found
                head = found.read(READ_BYTES)
        except OSError as error:
            raise AofLoadError(
                f"Fatal error: can't open the append log file {file.name} for reading: {error.strerror}"
            ) from error
        if found is None:
            raise AofLoadError(f"The append log file {file.name} doesn't exist: No such file or directory")
        self.client = AofClient(self.engine, self.log, file.name)
        self.engine.loop_state.running = self.client.client
        self.file_since_us = self.engine.clock.now_us()
        self.scanner = AofScanner(0, self.sizes[self.index])
        self.batches.begin_file()
        if not begins_snapshot(head):
            if file.name == self.prefix:  # only Redis 6 and earlier write such a file
                self.engine.keyspace.state.loaded_rdb_version = VERSION_OLDEST_WRITTEN
            self.scanner.feed(head)
            return
        if file.name == self.prefix:
            self.log.notice("Reading RDB preamble from AOF file...")
        else:
            self.log.notice("Reading RDB base file on AOF loading...")
        self.snapshot = SnapshotLoading(
            ReadAgain(head, found), self.engine.keyspace, False, self.config.settings.rdbchecksum
        )

    def load_snapshot(self, file: AofFile, stop: i64) -> None:
        """Load from the snapshot with which a file begins; commands follow it."""
        snapshot = self.snapshot
        assert snapshot is not None
        try:
            if not snapshot.step(stop - self.loaded_bytes()):
                return
        except CorruptError as error:
            part = "RDB preamble of the AOF file" if file.name == self.prefix else "RDB base file"
            raise AofLoadError(
                f"Error reading the {part} {file.name}, AOF loading aborted: {error}"
            ) from error
        report = snapshot.report()
        self.report = report
        try:
            self.engine.functions.load_all(snapshot.target.functions)
        except CommandError as refused:
            raise AofLoadError(
                f"Error reading a function library of {file.name}, AOF loading aborted: {shown(refused.message)}"
            ) from refused
        self.log.notice(
            f"Done loading RDB, keys loaded: {report.keys_loaded}, keys expired: {report.keys_expired}."
        )
        source = snapshot.source
        self.snapshot = None
        self.scanner = AofScanner(source.offset(), self.sizes[self.index])
        self.scanner.feed(source.data[source.position : source.end])

    def load_commands(self, stop: i64) -> bool:
        """Run commands up to an offset in the current file; True at its end."""
        scanner = self.scanner
        client = self.client
        file = self.input
        assert client is not None and file is not None
        self.engine.loop_state.running = client.client
        limits = self.engine.limits
        while scanner.end_offset < stop:
            kind = scanner.next()
            if kind == COMMAND:
                client.run_command(scanner.argv, scanner.unit_start >= 0, scanner.offset)
                self.commands_after_history += 1
                if scanner.end_offset > self.batches.batch_end:
                    self.batches.void()
                if limits.key_load_delay_us != 0:
                    self.engine.state.delay(limits.key_load_delay_us)
            elif kind == OTHER_ANNOTATION:
                self.record_history(scanner.annotation)
                self.batches.read_annotation(scanner.annotation, scanner.end_offset)
            elif kind == NEED_MORE:
                data = file.read(READ_BYTES)
                if not data:
                    scanner.finish()
                    return True
                scanner.feed(data)
        return False

    def record_history(self, line: bytes) -> None:
        if line.startswith(HISTORY_MARK):
            self.history = line.removeprefix(HISTORY_MARK).strip()
            self.history_offset = b""
            self.commands_after_history = 0
        elif line.startswith(OFFSET_MARK):
            self.history_offset = line.removeprefix(OFFSET_MARK).strip()
            self.commands_after_history = 0

    def repeat_history(self, is_first: bool) -> bytes:
        """The annotations that carry the loaded history into a new file, until replication has adopted it."""
        if not is_first or not self.history_aux():
            return b""
        offset = OFFSET_MARK + self.history_offset + b"\r\n" if self.history_offset else b""
        return HISTORY_MARK + self.history + b"\r\n" + offset

    def history_aux(self) -> dict[bytes, bytes]:
        """The replication history in the files; empty if a server that records none has written many commands since."""
        if not self.history or self.commands_after_history > UNRECORDED_COMMANDS_MAX:
            return {}
        return {HISTORY_FIELD: self.history, HISTORY_OFFSET_FIELD: self.history_offset}

    def end_file(self, file: AofFile, was_truncated: bool) -> None:
        """Finish the current file."""
        size = self.sizes[self.index]
        if was_truncated and self.scanner.complete_end < self.batches.batch_end:
            self.batches.void()  # corruption was truncated in the middle of a batch
        is_last = self.index == i64(len(self.files)) - 1
        if was_truncated:
            size = self.scanner.complete_end
            self.current_bytes -= self.sizes[self.index] - size
            if file.kind == BASE:
                self.base_bytes = size
        if is_last and file.kind != BASE:
            self.last_checksums = self.scanner.complete_sums()
        self.loaded_files_bytes += self.sizes[self.index]
        self.scanner = AofScanner()
        client, source = self.client, self.input
        assert client is not None and source is not None
        self.commands += client.commands
        self.client = None
        self.input = None
        client.close()
        source.close()
        if self.sizes[self.index] > 0:
            elapsed_s = (self.engine.clock.now_us() - self.file_since_us) / 1_000_000
            kind = "base" if file.kind == BASE else "incr"
            self.log.notice(f"DB loaded from {kind} file {file.name}: {elapsed_s:.3f} seconds")

    def nothing_follows(self) -> bool:
        """Whether all later files are empty, as after a crash just after a new one was added to the manifest."""
        i: i64 = self.index + 1
        while i < i64(len(self.files)):
            if self.sizes[i] > 0:
                return False
            i += 1
        return True

    def handle_truncated_tail(self, file: AofFile, is_last: bool) -> None:
        """Truncate a file that ends inside a command or transaction, or reject it."""
        end = self.scanner.complete_end
        if self.scanner.unit_start >= 0:
            self.log.warning(f"Revert incomplete MULTI/EXEC transaction in AOF file {file.name}")
        if not is_last:
            raise AofLoadError(
                f"Fatal error: the truncated file is not the last file: {file.name} ends inside a command or "
                f"a transaction that begins at offset {end}"
            )
        if not self.config.settings.aof_load_truncated:
            raise AofLoadError(
                f"Unexpected end of file reading the append only file {file.name}, whose last complete command ends "
                f"at offset {end}. You can: 1) Make a backup of your AOF file, then use gossamer check-aof --fix "
                f"{self.directory}/{manifest_name(self.prefix)}. 2) Alternatively you can set the "
                "'aof-load-truncated' configuration option to yes and restart the server."
            )
        self.log.warning(f"!!! Warning: short read while loading the AOF file {file.name}!!!")
        self.truncate(file, "aof-load-truncated")

    def truncate(self, file: AofFile, directive: str) -> None:
        """Truncate the file after its last complete command, as `directive` allows."""
        end = self.scanner.complete_end
        self.log.warning(f"!!! Truncating the AOF {file.name} at offset {end} !!!")
        try:
            truncate_file(self.disk, self.path(file), end)
        except OSError as error:
            raise AofLoadError(f"Error truncating the AOF file {file.name}: {error.strerror}") from error
        self.log.warning(f"AOF {file.name} loaded anyway because {directive} is enabled")


def shown(text: bytes) -> str:
    """Format bytes for the log."""
    return text[:128].decode("utf-8", "backslashreplace")


# -- before loading -----------------------------------------------------------------------------------------


def prepare(disk: Disk, config: Config, log: EventLog) -> Manifest | None:
    """The manifest to load, after moving a legacy single-file AOF into the directory; None if neither exists.

    An interrupted move resumes at the next start: the manifest that names the old file as base is durable before
    the file is renamed, so a base of that name still in the working directory means that the rename is pending.
    Raises AofLoadError.
    """
    prefix = decode_name(config.settings.appendfilename)
    directory = decode_name(config.settings.appenddirname)
    try:
        manifest = load_manifest(disk, directory, prefix) if disk.is_directory(directory) else None
        if has_file(disk, prefix) and wants_move(disk, directory, prefix, manifest):
            manifest = move_old_file(disk, directory, prefix, log)
        return manifest
    except ManifestError as error:
        raise AofLoadError("\n".join(error.explain())) from error
    except OSError as failure:
        raise AofLoadError(
            f"Fatal error preparing the append only directory {directory}: {failure.strerror}"
        ) from failure


def has_file(disk: Disk, name: str) -> bool:
    if disk.is_directory(name):
        return False
    file = disk.open(name)
    if file is None:
        return False
    file.close()
    return True


def wants_move(disk: Disk, directory: str, prefix: str, manifest: Manifest | None) -> bool:
    """Whether a legacy file holds the data set: the manifest lists no file, or lists this one before it was moved."""
    if manifest is None:
        return True
    base = manifest.base
    if manifest.increments:
        return False
    if base is None:
        return True
    return base.name == prefix and not has_file(disk, f"{directory}/{prefix}")


def move_old_file(disk: Disk, directory: str, prefix: str, log: EventLog) -> Manifest:
    """Make a legacy single-file AOF the base of a new manifest."""
    disk.make_directory(directory)
    disk.sync_directory()
    manifest = Manifest()
    manifest.base = AofFile(prefix, 1, BASE)
    manifest.base_sequence = 1
    store_manifest(disk, directory, prefix, manifest)
    disk.rename(prefix, f"{directory}/{prefix}")
    disk.sync_directory(directory)  # target first, so that a crash cannot lose the file from both
    disk.sync_directory()
    log.notice(
        f"Successfully migrated an old-style AOF file ({prefix}) into the AOF directory ({directory})."
    )
    log.warning(
        "Redis 6 does not read that directory, and would start empty. To return to it, run SAVE here, start it with "
        "--appendonly no, and then send it CONFIG SET appendonly yes."
    )
    return manifest
