"""A primary's side of a full sync: the job that writes a snapshot, and its transfer to the replicas.

A snapshot goes to a file, which each replica is sent once it is complete, or through a pipe to all of them at once
(diskless).

Invariants: at most one snapshot is being written; the pipe is read only once every replica of the transfer has
accepted all earlier bytes; a finished file is unlinked, and exists as long as a replica reads it.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.disk import InputFile
from gossamer.base.errors import ServerEnds
from gossamer.base.event_log import EventLog
from gossamer.base.processes import ChildPipe, Job
from gossamer.datatypes.value import Value
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.keyspace.keyspace import Keyspace
from gossamer.persistence.forkless.destinations import Destination, PipeDestination, SpoolPipe
from gossamer.persistence.forkless.snapshot import Plan
from gossamer.persistence.persistence import Persistence
from gossamer.persistence.rdb_content import READERS_REDIS, READERS_UNKNOWN, READERS_VALKEY, SnapshotContent
from gossamer.replication.capabilities import explanation
from gossamer.replication.data_requirements import (
    DATA_REQUIREMENTS,
    depends_on_values,
    first_required,
    required_by_totals,
    required_by_value,
)
from gossamer.replication.interfaces import ReplicationEnvironment
from gossamer.replication.replica import BULK, WAIT_END, WITHOUT_DATA, WITHOUT_FUNCTIONS, Replica
from gossamer.replication.replicas import Replicas, TransferBackend

PIECE_BYTES: Final = 65536
ITERATION_BYTES: Final = 4 << 20  # per replica, before the others are served
STATUS_UNSUPPORTED: Final = 64  # a child's exit status is this plus an index into DATA_REQUIREMENTS


def status_for(requirement: bytes) -> i64:
    """The exit status for a requirement that the replicas lack; 0 for none."""
    return STATUS_UNSUPPORTED + DATA_REQUIREMENTS.index(requirement) if requirement else 0


@final
class TransferWork:
    """The job: write the snapshot, between two EOF marks if the transfer is diskless."""

    def __init__(self, source: SnapshotContent, replica: Replica) -> None:
        """`replica`: any replica of this transfer, as all of them want the same content and version."""
        self.source: SnapshotContent = source
        self.left_out: i64 = replica.filter
        self.version: int = replica.version
        self.back_lengths: i64 = replica.wanted_back_lengths()
        self.mark: bytes = b""
        self.aux: list[tuple[bytes, bytes]] = []
        self.now_s: i64 = 0
        self.readers: i64 = READERS_UNKNOWN
        self.lacking: list[bytes] = []

    def run(self, write: Callable[[bytes], None]) -> i64:
        """In a child; returns its exit status."""
        content = self.content()
        required = first_required(content, self.lacking)
        if required:  # the replica lacks support: it would delete its data, and then fail to load ours
            return status_for(required)
        if self.mark:
            write(self.opening())
        content.write(write, self.now_s, False)
        if self.mark:
            write(self.mark)
        return 0

    def opening(self) -> bytes:
        return b"$EOF:" + self.mark + b"\r\n"

    def plan(self, destination: Destination) -> Plan:
        """`run` as a forkless snapshot."""
        content = self.content()
        plan = Plan(content.keyspace, content.encoder(destination.write, self.now_s, False), destination)
        plan.refusal = status_for(required_by_totals(content, self.lacking))
        if depends_on_values(self.lacking):
            plan.check = self.check
        return plan

    def check(self, value: Value) -> i64:
        return status_for(required_by_value(value, self.lacking))

    def content(self) -> SnapshotContent:
        """The part of the data set that these replicas want."""
        source = self.source
        keyspace = source.keyspace
        if self.left_out & WITHOUT_DATA:
            keyspace = Keyspace(keyspace.state, 0)
        content = SnapshotContent(keyspace, source.config)
        if not self.left_out & WITHOUT_FUNCTIONS:
            content.functions = source.functions
        content.processes = source.processes
        content.replication_aux = self.aux
        content.readers = self.readers
        content.back_lengths = self.back_lengths
        content.wanted_version = content.version_for_replica(self.version)
        return content


@final
class FileToSend:
    """The rest of a snapshot file that one replica has not been sent yet."""

    def __init__(self, file: InputFile) -> None:
        self.file: InputFile = file
        self.left_bytes: i64 = file.size_bytes()


@final
class OutgoingSnapshots(TransferBackend):
    """The snapshots that one server makes for its replicas. `replicas` is set by its owner."""

    def __init__(self, engine: Engine, persistence: Persistence, environment: ReplicationEnvironment) -> None:
        self.engine: Engine = engine
        self.persistence: Persistence = persistence
        self.environment: ReplicationEnvironment = environment
        self.log: EventLog = engine.backends.log
        self.replicas: Replicas
        self.find_history: Callable[[], list[tuple[bytes, bytes]]] = no_history
        self.find_moves: Callable[[], list[tuple[bytes, bytes]]] = no_moves
        self.child_id: i64 = -1
        self.ended: i64 | None = None  # exit status of a child whose last bytes are still being forwarded
        self.pipe: ChildPipe | None = None
        self.path: str = ""  # path of the file that the child writes, if it writes one
        self.files: dict[i64, FileToSend] = {}  # by client id

    def may_start(self) -> bool:
        persistence = self.persistence
        busy = persistence.snapshots.in_background() or persistence.rewrites.in_progress()
        return (
            self.child_id == -1
            and self.pipe is None
            and not busy
            and not self.engine.server_flags.bits & SERVER_LOADING
        )

    def make_way_for_member(self) -> None:
        persistence = self.persistence
        persistence.snapshots.postpone()
        persistence.rewrites.postpone()
        persistence.watch_children()
        # This server cannot repeat the snapshot of a backup or another replica, so only an outage ends one.
        if self.replicas.quorum.has_group() and not self.engine.reply_hold.is_serving:
            for replica in self.receivers():
                if not replica.quorum_log:
                    self.log.notice(
                        f"Disconnecting {replica.label()}: the quorum needs a member's sync first"
                    )
                    replica.client.transport.close()

    def runs_to_disk(self) -> bool:
        return self.child_id != -1 and self.path != ""

    def receivers(self) -> list[Replica]:
        """The replicas that wait for the snapshot that is being made."""
        return [replica for replica in self.replicas.by_client.values() if replica.state == WAIT_END]

    # -- the job ------------------------------------------------------------------------------------------

    def start(self, replicas: list[Replica], to_disk: bool) -> bool:
        jobs = self.persistence.jobs
        try:
            if to_disk:
                name = self.engine.backends.hooks.random_bytes(4).hex()
                self.path = f"temp-replication-{int(self.persistence.processes.own_id())}-{name}.rdb"
            work = self.work_for(replicas, b"" if to_disk else self.replicas.new_id())
            self.child_id = jobs.start(lambda: self.fork(work), lambda: self.plan_forkless(work))
        except OSError as error:
            self.remove_file()
            self.log.warning(f"Can't make a snapshot for replicas: {error.strerror or error}")
            return False
        if to_disk:
            self.log.notice("Starting BGSAVE for SYNC with target: disk")
            self.log.notice(f"Background saving started {jobs.started_how}")
        else:
            self.log.notice("Starting BGSAVE for SYNC with target: replicas sockets")
            self.log.notice(f"Background RDB transfer started {jobs.started_how}")
        self.notify_persistence()
        return True

    def work_for(self, replicas: list[Replica], mark: bytes) -> TransferWork:
        work = TransferWork(self.persistence.snapshots.content, replicas[0])
        work.mark = mark
        capabilities = self.replicas.capabilities
        work.lacking = [each for each in DATA_REQUIREMENTS if capabilities.lacks(replicas[0], each)]
        work.readers = readers_of(replicas)
        work.now_s = self.engine.loop_state.unix_us() // 1_000_000
        work.aux = self.find_history()
        if self.engine.backends.cluster is not None and not self.persistence.is_configured():
            # Redis and Valkey keep the file. After a restart, they must not offer it as data that this node has lost.
            work.aux = [field for field in work.aux if field[0] != b"repl-offset"]
        work.aux += self.find_moves()
        work.aux += self.replicas.protection.snapshot_fields()
        return work

    def fork(self, work: TransferWork) -> i64:
        """Fork a child that writes to `path`, or else to a pipe. On OSError, nothing is left open."""
        if self.path:
            file = self.persistence.disk.create(self.path)
            try:
                return self.fork_writing(work, file.write)
            finally:
                file.close()  # the child has it too
        pipe = self.environment.open_pipe()
        try:
            child_id: i64 = self.fork_writing(work, pipe.write)
        except OSError:
            pipe.close()
            raise
        pipe.begin_reading()
        pipe.watch(self.on_pipe)
        self.pipe = pipe
        return child_id

    def fork_writing(self, work: TransferWork, write: Callable[[bytes], None]) -> i64:
        return self.persistence.processes.fork(Job(b"rdb-to-replicas", lambda: work.run(write)))

    def plan_forkless(self, work: TransferWork) -> Plan:
        """Raises OSError."""
        jobs = self.persistence.jobs
        if self.path:
            file = self.persistence.disk.create(self.path)
            destination = jobs.new_file(file, file.write)
            destination.then(destination.close)
            return work.plan(destination)
        pipe = SpoolPipe(jobs.new_spool("replicas"))
        self.pipe = pipe
        return work.plan(PipeDestination(pipe, work.opening(), work.mark))

    def notify_persistence(self) -> None:
        self.persistence.transfer_runs = self.child_id != -1
        self.persistence.watch_children()

    def reap(self) -> None:
        """If the child has exited, hand its snapshot to the waiting replicas."""
        if self.child_id == -1:
            return
        if self.ended is None:
            self.ended = self.persistence.jobs.exit_status(self.child_id)
        status = self.ended
        if status is None or (status == 0 and self.pipe is not None):
            return  # it still runs, or its last bytes are still in the pipe
        self.close_pipe()
        self.child_id = -1
        self.ended = None
        self.persistence.snapshots.last_method = self.persistence.jobs.method
        receivers = self.receivers()
        if STATUS_UNSUPPORTED <= status < STATUS_UNSUPPORTED + len(DATA_REQUIREMENTS):
            self.refuse_receivers(receivers, DATA_REQUIREMENTS[status - STATUS_UNSUPPORTED])
        elif status != 0:
            self.log.warning("The snapshot for replicas failed")
            for replica in receivers:
                replica.client.transport.close()
        elif self.path:
            for replica in receivers:
                self.begin_file(replica)
        else:
            for replica in receivers:
                self.replicas.transferred(replica, True)
        self.remove_file()
        self.notify_persistence()
        self.replicas.start_transfers()

    def refuse_receivers(self, receivers: list[Replica], requirement: bytes) -> None:
        self.replicas.capabilities.record_in_data(requirement)
        for replica in receivers:
            self.log.warning(f"Cannot send the data set: {explanation(replica, requirement).decode()}")
            replica.client.transport.close()

    def forget(self, replica: Replica) -> None:
        unsent_file = self.files.pop(replica.client.client_id, None)
        if unsent_file is not None:
            unsent_file.file.close()
        if self.child_id != -1 and not self.receivers():
            kind = "Background transfer" if self.path else "Diskless rdb transfer"
            self.log.notice(f"{kind}, last replica dropped, killing fork child.")
            self.cancel()

    def cancel(self) -> None:
        """Kill the child and discard its snapshot."""
        if self.child_id != -1:
            if self.ended is None:
                self.persistence.jobs.kill_without_waiting(self.child_id)
            self.child_id = -1
            self.ended = None
        self.close_pipe()
        self.remove_file()
        self.notify_persistence()

    # -- through a pipe -----------------------------------------------------------------------------------

    def on_pipe(self) -> None:
        """Forward the child's output. An unexpected exception disconnects the replicas, which then reconnect."""
        try:
            self.pass_on()
        except ServerEnds:
            raise
        except Exception as bug:
            self.log.bug("feeding replicas", bug)
            self.drop_replicas()

    def pass_on(self) -> None:
        """Forward bytes from the pipe to all replicas, as long as all of them keep up."""
        passed: i64 = 0
        while passed < ITERATION_BYTES:
            pipe = self.pipe
            if pipe is None:
                return
            receivers = self.receivers()
            if self.record_progress(receivers) or (receivers and self.replicas.is_withheld(receivers[0])):
                pipe.watch(None)  # checked again at the end of each iteration
                return
            data = pipe.read(PIECE_BYTES)
            if data is None:
                break
            if not data:
                self.log.notice(
                    f"Diskless rdb transfer, done reading from pipe, {len(receivers)} replicas still up."
                )
                self.close_pipe()
                self.reap()
                return
            passed += len(data)
            for replica in receivers:
                replica.client.reply.raw(data)
                replica.client.transport.flush()
        self.watch_pipe()

    def watch_pipe(self) -> None:
        pipe = self.pipe
        if pipe is not None:
            pipe.watch(self.on_pipe)

    def record_progress(self, receivers: list[Replica]) -> bool:
        """Record when each replica last accepted data; True if any still has unsent bytes."""
        waiting = False
        for replica in receivers:
            left = unsent(replica.client)
            if left != replica.left_of_snapshot:
                replica.left_of_snapshot = left
                replica.progress_us = self.engine.loop_state.now_us
            waiting = waiting or left > 0
        return waiting

    def close_pipe(self) -> None:
        pipe = self.pipe
        if pipe is not None:
            self.pipe = None
            pipe.close()

    # -- through a file -----------------------------------------------------------------------------------

    def remove_file(self) -> None:
        path = self.path
        if path:
            self.path = ""
            if not self.persistence.jobs.remove_later(path):
                self.persistence.snapshots.remove_temporary(path)

    def begin_file(self, replica: Replica) -> None:
        """Start sending the finished snapshot file to this replica."""
        problem = "it is gone"
        file: InputFile | None = None
        try:
            file = self.persistence.disk.open(self.path)
        except OSError as error:
            problem = error.strerror or str(error)
        if file is None:
            self.log.warning(f"Can't send the snapshot to a replica: {problem}")
            replica.client.transport.close()
            return
        unsent_file = FileToSend(file)
        self.files[replica.client.client_id] = unsent_file
        replica.state = BULK
        replica.client.reply.raw(b"$%d\r\n" % unsent_file.left_bytes)
        replica.client.mark_pending()

    def send_file(self, replica: Replica) -> None:
        """Send a replica as much of the file as its connection accepts now."""
        client = replica.client
        unsent_file = self.files[client.client_id]
        sent: i64 = 0
        while unsent_file.left_bytes > 0 and unsent(client) == 0 and not client.closed:
            if sent >= ITERATION_BYTES:
                client.mark_pending()  # so that the next iteration does not block in poll
                return
            data = unsent_file.file.read(PIECE_BYTES)
            if not data:
                client.transport.close()  # the file has shrunk
                return
            unsent_file.left_bytes -= len(data)
            sent += len(data)
            client.reply.raw(data)
            client.transport.flush()
        if unsent_file.left_bytes == 0 and not client.closed:
            unsent_file.file.close()
            del self.files[client.client_id]
            self.replicas.transferred(replica, False)

    # -- closing ------------------------------------------------------------------------------------------

    def drop_replicas(self) -> None:
        """Disconnect all replicas. They will reconnect and resync."""
        for replica in list(self.replicas.by_client.values()):
            replica.client.transport.close()
        self.cancel()

    def close(self) -> None:
        """Release everything at shutdown."""
        self.cancel()
        self.persistence.jobs.finish_cleanups()
        for unsent_file in self.files.values():
            unsent_file.file.close()
        self.files = {}


def readers_of(replicas: list[Replica]) -> i64:
    """The READERS_* value whose formats all these replicas understand."""
    if all([replica.reports_valkey for replica in replicas]):
        return READERS_VALKEY
    if any([replica.reports_valkey or replica.rdb_only for replica in replicas]):
        return READERS_UNKNOWN
    return READERS_REDIS


def unsent(client: Client) -> i64:
    """Bytes that the connection has not been able to send."""
    return client.transport.unsent_bytes()


def no_history() -> list[tuple[bytes, bytes]]:
    """The default for `find_history`: no replication history fields."""
    return []


def no_moves() -> list[tuple[bytes, bytes]]:
    """The default for `find_moves`: outside a cluster, a snapshot has no slot migration fields."""
    return []
