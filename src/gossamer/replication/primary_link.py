"""A replica's link to its primary, from the first PING to the replication stream.

Owns the states of the link (docs/design/replication.md) and its requests and replies; `incoming_stream.py` runs the
writes that arrive. Must not know sockets or files: LinkBackend connects, sends, and stores and loads the snapshot.

Invariants: while `can_partial_resync` is set, this server holds exactly the data of `stream.replication_id` at
`stream.offset()`; `engine.is_replica` is set exactly while there is a primary to follow.

Quorum members, groups and terms belong to `durability quorum` (docs/design/quorum.md).
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import ProtocolError, ServerEnds
from gossamer.base.event_log import EventLog
from gossamer.engine.access.users import DEFAULT_USER
from gossamer.engine.client import ClientTransport
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.engine.server_flags import SERVER_LOADING, SERVER_READ_ONLY, SERVER_STALE
from gossamer.replication.group.identity import WRONG_GROUP
from gossamer.replication.health import ReplicaHealth
from gossamer.replication.incoming_stream import IncomingStream, WriteFailed
from gossamer.replication.interfaces import LinkBackend
from gossamer.replication.position import ID_BYTES, NO_OFFSET, is_replication_id, offset_of
from gossamer.replication.quorum.hooks import DIVERGED
from gossamer.replication.replica import SEND_KEY_COUNT, STOPS_AT_ERRORS
from gossamer.replication.replicas import Replicas
from gossamer.replication.sync_guard import CONNECT_TIMEOUT_US, SyncGuard
from gossamer.resp.errors import without_quoted_arguments
from gossamer.resp.writer import ReplyWriter

NO_PRIMARY: Final = 0
CONNECT: Final = 1
CONNECTING: Final = 2
HANDSHAKE: Final = 3
TRANSFER: Final = 4
LOADING: Final = 5
CONNECTED: Final = 6
STATE_NAMES: Final = (b"none", b"connect", b"connecting", b"handshake", b"sync", b"sync", b"connected")

# The version that we announce, whatever we emulate: Valkey 9 does not send hashes with expiring fields to older
# replicas.
ANNOUNCED_VERSION: Final = b"9.0.0"

# The handshake requests, in the order sent, for matching replies.
ASKED_PING: Final = 0
ASKED_AUTH: Final = 1
ASKED_PORT: Final = 2
ASKED_ADDRESS: Final = 3
ASKED_CAPABILITIES: Final = 4
ASKED_VERSION: Final = 5
ASKED_PSYNC: Final = 6
ASKED_QUORUM: Final = 7
ASKED_KEY_COUNT: Final = 8
ASKED_NODE_ID: Final = 9
ASKED_GROUP: Final = 10
ASKED_COPY: Final = 20  # this and the next two precede PSYNC if safe-start-guard is on
ASKED_INFO: Final = 21
ASKED_INFO_END: Final = 22

LINE_MAX_BYTES: Final = 4096
NEVER_MS: Final = 1 << 50
MARK_BYTES: Final = 40
RETRY_MS: Final = 1


@final
class LinkClientTransport(ClientTransport):
    """The link as an engine client, so that CLIENT KILL can close it."""

    def __init__(self, link: PrimaryLink) -> None:
        self.link: PrimaryLink = link

    def close(self) -> None:
        self.link.abort_link("closed by a command")

    def flush(self) -> None:
        """Replies are never sent to a primary, but a close-after-reply request must still take effect."""
        client = self.link.incoming.client
        if client is not None and client.close_after_reply:
            self.close()


def no_failover_handler(succeeded: bool) -> None:
    """The default callback: no failover is in progress."""


@final
class PrimaryLink:
    """The link of one server to its primary, if it has one."""

    def __init__(self, engine: Engine, replicas: Replicas, backend: LinkBackend) -> None:
        self.engine: Engine = engine
        self.replicas: Replicas = replicas  # this server's own replicas
        self.backend: LinkBackend = backend
        self.log: EventLog = engine.backends.log
        self.state: i64 = NO_PRIMARY
        self.host: bytes = b""
        self.port: i64 = 0
        self.listed_address: bytes = b""  # this server's own entry in `group-members`
        self.is_fetching: bool = (
            False  # an unelected quorum primary fetches missing writes from one of its replicas
        )
        self.can_partial_resync: bool = False  # a partial resync is possible
        self.incoming: IncomingStream = IncomingStream(engine, replicas.stream)
        self.health: ReplicaHealth = ReplicaHealth(engine)
        self.guard: SyncGuard = SyncGuard(engine, replicas.safe_start.history)
        self.received_bytes: i64 = 0
        self.asked: list[i64] = []
        self.buffer: bytes = b""  # bytes that have arrived and are not parsed yet
        self.last_received_us: i64 = 0  # when bytes last arrived, or the state was entered
        self.down_since_us: i64 = 0
        self.has_data: bool = False  # this server has the primary's data, at least up to the loss of the link
        # With any primary, since the start or since its data was discarded.
        self.has_synchronized: bool = False
        # An operator has changed `replica-priority` since the last attempt.
        self.has_new_priority: bool = False
        self.is_wrong_node: bool = False  # the handshake found another cluster node ID than expected
        self.requests_failover: bool = False  # PSYNC ... FAILOVER
        # Called with whether PSYNC ... FAILOVER was accepted.
        self.take_over_answered: Callable[[bool], None] = no_failover_handler
        self.incoming_id: bytes = b""  # replication ID of the incoming snapshot
        self.incoming_offset: i64 = 0
        self.remaining_bytes: i64 = 0  # snapshot bytes still to come; -1: until the EOF mark
        self.snapshot_bytes: i64 = -1  # the snapshot's total size; -1: unknown
        self.taken_bytes: i64 = 0
        self.mark: bytes = b""
        self.header_seen: bool = False
        self.owes_keepalive: bool = False
        self.has_timer: bool = False  # for `retry_waiting`

    # -- choosing the primary -----------------------------------------------------------------------------

    def follow(self, host: bytes, port: i64) -> None:
        """Start following a server. Any previous link must have been closed."""
        self.host = host
        self.is_fetching = False
        self.port = port
        self.health.reset_pause()
        self.guard.reset()
        self.enter(CONNECT)
        self.down_since_us = self.engine.loop_state.now_us
        self.has_data = False
        self.has_new_priority = False
        self.set_server_flags()

    def clear_primary(self) -> None:
        """Forget the primary, because this server has been promoted."""
        self.host = b""
        self.enter(NO_PRIMARY)
        self.health.recover()
        self.engine.state.primary_compat = None
        self.can_partial_resync = False

    def await_election(self) -> None:
        """Become an unelected quorum primary, which cannot write yet and so keeps its replication history."""
        self.host = b""
        self.is_fetching = False
        self.enter(NO_PRIMARY)
        self.set_server_flags()

    def has_primary(self) -> bool:
        return self.state != NO_PRIMARY and not self.is_fetching

    def is_guarded(self) -> bool:
        """Whether `safe-start-guard` checks the primary. A quorum group has a stricter rule."""
        return not self.replicas.quorum.has_group() and not self.is_fetching

    def leave(self) -> None:
        """Close the current connection, if any."""
        if self.state >= CONNECTING:
            self.backend.disconnect()
            self.forget_connection()

    def silence_ms(self) -> i64:
        """Milliseconds since the last contact with the primary; very large without its data, or if that is outdated."""
        if self.is_electable():
            return 0
        if not self.has_data or self.guard.primary_is_outdated:
            return NEVER_MS
        since_us: i64 = self.last_received_us if self.state == CONNECTED else self.down_since_us
        return (self.engine.loop_state.now_us - since_us) // 1000

    def is_electable(self) -> bool:
        """Whether this is a quorum member, which may be promoted however old its data is.

        It fetches the writes that it lacks before it serves.
        """
        return self.can_partial_resync and self.replicas.quorum.has_group()

    def is_unsynchronized(self) -> bool:
        """Whether this replica has none of its primary's data yet. Promoted, it would empty the other servers."""
        if self.has_synchronized or self.is_electable():
            return False
        return self.engine.keyspace.size() == 0 or self.engine.server_flags.bits & SERVER_LOADING != 0

    def on_priority_changed(self) -> None:
        """While no sync is under way, that is how an operator lets Sentinels promote an unsynchronized replica."""
        self.has_new_priority = self.state < TRANSFER

    def label(self) -> str:
        return f"{self.host.decode('utf-8', 'replace')}:{self.port}"

    def selected(self) -> i64:
        """The database that the stream has selected at our offset."""
        return self.incoming.selected()

    # -- the connection -----------------------------------------------------------------------------------

    def enter(self, state: i64) -> None:
        self.state = state
        self.last_received_us = self.engine.loop_state.now_us
        self.replicas.serves = state in (NO_PRIMARY, CONNECTED)

    def connect(self) -> None:
        self.enter(CONNECTING)
        self.backend.connect(self.host, self.port)

    def connected(self) -> None:
        """The connection is established: start the handshake."""
        self.enter(HANDSHAKE)
        self.buffer = b""
        self.asked = []
        self.is_wrong_node = False
        self.send_request(ASKED_PING, [b"PING"])

    def lost(self, reason: str, by_peer: bool = True) -> None:
        """Schedule a retry after the connection was lost or could not be made."""
        before: i64 = self.state
        if before < CONNECTING:
            return
        self.forget_connection()
        self.enter(CONNECT)
        if before == CONNECTED:
            self.log.notice(f"Connection with master lost. ({reason})")
            self.down_since_us = self.engine.loop_state.now_us
            self.set_server_flags()
            if self.engine.loop_state.now_us >= self.health.retry_at_us:
                self.connect()  # immediately, before the missed bytes leave the backlog
        else:
            self.log.notice(f"Error condition on socket for SYNC: {reason}")
            if by_peer and before in (TRANSFER, LOADING):
                self.connect()  # immediately, as in Redis; after a local failure, cron retries later

    def abort_link(self, reason: str) -> None:
        """Close the connection from this side, and retry."""
        if self.state >= CONNECTING:
            self.backend.disconnect()
            self.lost(reason, False)

    def forget_connection(self) -> None:
        """Discard all state of the closed connection."""
        if self.state == TRANSFER or self.state == LOADING:
            self.enter(CONNECTING)  # so that the backend's report of the failed load is ignored
            self.backend.drop_snapshot()
        self.incoming.end()
        self.buffer = b""

    # -- handshake ----------------------------------------------------------------------------------------

    def send_request(self, what: i64, argv: list[bytes]) -> None:
        self.asked.append(what)
        writer = ReplyWriter()
        writer.bulk_array(argv)
        self.backend.send(writer.out.getvalue())

    def receive(self, data: bytes) -> None:
        """Process bytes from the primary."""
        self.engine.statistics.input_bytes += len(data)
        self.engine.statistics.replication_input_bytes += len(data)
        self.last_received_us = self.engine.loop_state.now_us
        self.received_bytes += len(data)
        if self.state == CONNECTED:
            self.apply(data)
            return
        self.buffer = self.buffer + data if self.buffer else data
        while self.buffer and self.state in (HANDSHAKE, TRANSFER):
            if self.state == TRANSFER and self.header_seen:
                if not self.receive_snapshot():
                    return
                continue
            line = self.pop_line()
            if line is None:
                return
            if not line:
                continue  # a keepalive while the snapshot is being written
            if self.state == HANDSHAKE:
                self.handle_handshake_reply(line)
            else:
                self.handle_snapshot_header(line)

    def pop_line(self) -> bytes | None:
        """The next line without its terminator, or None if it is incomplete."""
        end = self.buffer.find(b"\n")
        if end < 0:
            if len(self.buffer) > LINE_MAX_BYTES:
                self.abort_link("an endless line")
            return None
        line = self.buffer[:end]
        self.buffer = self.buffer[end + 1 :]
        return line.removesuffix(b"\r")

    def handle_handshake_reply(self, line: bytes) -> None:
        """Handle a reply to a handshake request."""
        if not self.asked:
            self.abort_link("an answer to nothing")
            return
        if self.asked[0] == ASKED_INFO_END and not line.startswith((b"+", b"-")):
            self.guard.read_info_line(line)
            return
        if self.asked[0] == ASKED_NODE_ID and line == b"$%d" % ID_BYTES:
            return  # the ID is on the next line
        what: i64 = self.asked.pop(0)
        text = without_quoted_arguments(line).decode("utf-8", "replace")
        if what == ASKED_PING:
            # A primary without a quorum fails PING, and needs its replicas to regain one.
            if not line.startswith(
                (
                    b"+",
                    b"-NOREPLICAS No quorum",
                    b"-NOAUTH",
                    b"-NOPERM",
                    b"-GUARDED",
                    b"-ERR operation not permitted",
                )
            ):
                self.log.notice(f"Error reply to PING from master: '{text}'")
                self.abort_link("PING was refused")
                return
            self.log.notice("Master replied to PING, replication can continue...")
            self.introduce()
        elif what == ASKED_AUTH:
            if line.startswith(b"-"):
                self.log.notice(f"Unable to AUTH to MASTER: {text}")
                self.abort_link("AUTH was refused")
        elif what == ASKED_PSYNC:
            self.handle_psync_reply(line, text)
        elif what == ASKED_QUORUM:
            # Refuse a primary without quorum support: its stream would add writes without a term to this log, or
            # its snapshot would replace the log.
            if line.startswith(b"-") and self.replicas.quorum.has_group():
                self.abort_link("this replica belongs to a quorum, and its primary does not support one")
        elif what == ASKED_GROUP:
            if line.startswith(b"-" + WRONG_GROUP):
                self.abort_link(text[1:])
        elif what == ASKED_NODE_ID:
            self.check_node_id(line)
        elif what == ASKED_CAPABILITIES and line[1:] == SEND_KEY_COUNT:
            if not self.guard.is_on():
                self.send_request(
                    ASKED_KEY_COUNT, [b"REPLCONF", b"key-count", b"%d" % self.engine.keyspace.size()]
                )
        elif what == ASKED_COPY:
            if not self.guard.read_copy(line):
                self.send_request(ASKED_INFO, [b"INFO"])
                self.send_request(ASKED_INFO_END, [b"PING"])
        elif what == ASKED_INFO or what == ASKED_INFO_END:
            pass  # without INFO, the guard checks the snapshot
        elif line.startswith(b"-"):
            self.log.notice(f"(Non critical) Master does not understand REPLCONF: {text}")
        if self.state == HANDSHAKE and not self.asked and what != ASKED_PSYNC:
            self.ask_for_stream()

    def introduce(self) -> None:
        """Send our credentials, address and capabilities to the primary."""
        login = self.login_at(self.address())
        if login:
            self.send_request(ASKED_AUTH, login)
        identity = self.replicas.quorum.identity_request()
        if identity:
            self.send_request(ASKED_GROUP, identity)
        port: i64 = self.announced_port()
        self.send_request(ASKED_PORT, [b"REPLCONF", b"listening-port", b"%d" % port])
        address = self.announced_host()
        if address:
            self.send_request(ASKED_ADDRESS, [b"REPLCONF", b"ip-address", address])
        capabilities = [b"capa", b"eof", b"capa", b"psync2", *self.replicas.protection.capabilities()]
        self.send_request(ASKED_CAPABILITIES, [b"REPLCONF", *capabilities, b"capa", STOPS_AT_ERRORS])
        self.send_request(ASKED_VERSION, [b"REPLCONF", b"version", ANNOUNCED_VERSION])
        if self.replicas.quorum.is_on():
            self.send_request(ASKED_QUORUM, self.replicas.quorum.introduction())
        if self.primary_node_id() and self.is_guarded() and self.engine.keyspace.size() > 0:
            self.send_request(ASKED_NODE_ID, [b"CLUSTER", b"MYID"])
        request = self.guard.begin_handshake()
        if request and self.is_guarded():
            self.send_request(ASKED_COPY, request)

    def primary_node_id(self) -> bytes:
        """The cluster node ID of this replica's primary; empty outside a cluster."""
        cluster = self.engine.backends.cluster
        return b"" if cluster is None else cluster.primary_id()

    def check_node_id(self, line: bytes) -> None:
        """Handle the reply to CLUSTER MYID, to detect a server that has only taken over the primary's address.

        The cluster bus notices that too, but a full sync could replace the shard's only copy first.
        """
        if line.startswith(b"-NOPERM"):
            self.log.notice(
                f"(Non critical) Master does not reveal its node ID: {line.decode('utf-8', 'replace')}"
            )
        elif line.startswith(b"-") and b"cluster support disabled" not in line:
            self.abort_link(f"the primary's node ID cannot be checked: {line.decode('utf-8', 'replace')}")
        else:
            self.is_wrong_node = line != self.primary_node_id()

    def address(self) -> bytes:
        """The primary's, in the form of `group-members`."""
        return b"%b:%d" % (self.host.lower(), self.port)

    def login_at(self, address: bytes) -> list[bytes]:
        return self.replicas.quorum.member_login(address) or self.login_request()

    def login_request(self) -> list[bytes]:
        config = self.engine.config
        password = config.text(self.directive("auth"))
        user = config.text(self.directive("user"))
        if not password and not user and config.settings.group_members:
            password = config.settings.requirepass
        if not password:
            return []
        return [b"AUTH", user, password] if user else [b"AUTH", password]

    def login_user(self) -> bytes:
        return self.engine.config.text(self.directive("user")) or DEFAULT_USER

    def announced_host(self) -> bytes:
        return self.engine.config.settings.replica_announce_ip or self.listed_address.rpartition(b":")[0]

    def announced_port(self) -> i64:
        config = self.engine.config
        own = "tls-port" if config.settings.tls_replication else "port"
        listed = self.listed_address.rpartition(b":")[2]
        return config.settings.replica_announce_port or (int(listed) if listed else config.number(own))

    def directive(self, what: str) -> str:
        return ("primary" if self.engine.limits.compat.primary_directives else "master") + what

    def ask_for_stream(self) -> None:
        stream = self.replicas.stream
        if not self.requests_failover and self.is_guarded() and self.guard.refuses_primary():
            self.abort_link("safe-start-guard refuses the primary's data set")
            return
        if self.is_wrong_node:
            self.abort_link(
                f"the server at this address is not the cluster node {self.primary_node_id().decode()}"
            )
            return
        # A quorum member has kept its history, but the stream would bring the write that failed again.
        if not self.can_partial_resync or (self.health.sync_error and self.replicas.quorum.has_group()):
            self.log.notice("Full resync requested: no replication history to resume")
            self.send_request(ASKED_PSYNC, [b"PSYNC", b"?", b"-1"])
            return
        offset: i64 = stream.offset() + 1
        request = [b"PSYNC", stream.replication_id, b"%d" % offset]
        if self.requests_failover:
            request.append(b"FAILOVER")
        self.log.notice(
            f"Trying a partial resynchronization (request {stream.replication_id.decode()}:{int(offset)})."
        )
        self.send_request(ASKED_PSYNC, request)

    def handle_psync_reply(self, line: bytes, text: str) -> None:
        """Handle the reply to PSYNC."""
        words = line.split()
        kind = words[0] if words else b""
        if self.requests_failover:
            self.requests_failover = False
            self.take_over_answered(kind == b"+FULLRESYNC" or kind == b"+CONTINUE")
            if self.state != HANDSHAKE:
                return  # the failover was refused, and this server is the primary again
        if (
            kind == b"+FULLRESYNC"
            and len(words) == 3
            and is_replication_id(words[1])
            and offset_of(words[2]) != NO_OFFSET
        ):
            self.log.notice(f"Full resync from master: {text[12:]}")
            self.incoming_id = words[1]
            self.incoming_offset = offset_of(words[2])
            self.has_new_priority = False
            self.header_seen = False
            self.taken_bytes = 0
            self.snapshot_bytes = -1
            self.enter(TRANSFER)
        elif kind == b"+CONTINUE" and self.can_partial_resync and self.is_valid_continue_reply(words):
            self.continue_stream(words[1] if len(words) > 1 and len(words[1]) == ID_BYTES else b"")
        elif line.startswith(b"-" + DIVERGED):
            self.abort_link("the primary lacks the last writes of this member")
            self.replicas.quorum.on_diverged(line[len(DIVERGED) + 1 :])
        elif line.startswith((b"-NOMASTERLINK", b"-LOADING")):
            self.guard.record_postponed(line)
            self.log.notice(f"Master is currently unable to PSYNC but should be in the future: {text}")
            self.abort_link("the primary cannot give the stream now")
        else:
            self.log.notice(f"Unexpected reply to PSYNC from master: {text}")
            self.abort_link("PSYNC was refused")

    def is_valid_continue_reply(self, words: list[bytes]) -> bool:
        """Whether the id in the reply, if there is one, is valid. Redis ignores a word of another length."""
        return len(words) < 2 or len(words[1]) != ID_BYTES or is_replication_id(words[1])

    def continue_stream(self, replication_id: bytes) -> None:
        """Handle +CONTINUE: the stream resumes at the requested offset."""
        stream = self.replicas.stream
        self.log.notice("Successful partial resynchronization with master.")
        if replication_id and replication_id != stream.replication_id:
            stream.promote(replication_id)
            # This server's own replicas learn the new replication ID when they reconnect.
            self.replicas.disconnect_replicas()
            self.log.notice(f"Master replication ID changed to {replication_id.decode()}")
        self.replicas.keep_stream()
        self.begin_stream()

    # -- snapshot -----------------------------------------------------------------------------------------

    def handle_snapshot_header(self, line: bytes) -> None:
        """Handle the line before the snapshot: `$EOF:<mark>`, `$<size>` or an error."""
        if line.startswith(b"$EOF:") and len(line) == 5 + MARK_BYTES:
            self.mark = line[5:]
            self.remaining_bytes = -1
        elif line.startswith(b"$") and offset_of(line[1:]) != NO_OFFSET:
            self.mark = b""
            self.remaining_bytes = offset_of(line[1:])
        else:
            text = line.decode("utf-8", "replace")
            self.log.notice(f"MASTER aborted replication with an error or spoke nonsense: {text[:200]}")
            self.abort_link("no snapshot came")
            return
        self.header_seen = True
        self.snapshot_bytes = self.remaining_bytes
        size = (
            "streaming from master with EOF" if self.mark else f"receiving {int(self.remaining_bytes)} bytes"
        )
        self.log.notice(f"MASTER <-> REPLICA sync: {size}")
        self.backend.begin_snapshot(self.remaining_bytes)
        if self.remaining_bytes == 0 and self.state == TRANSFER:
            self.complete_snapshot()

    def receive_snapshot(self) -> bool:
        """Forward the snapshot bytes in the buffer; False while more must arrive."""
        data = self.buffer
        size: i64 = len(data)
        if self.mark:
            at: i64 = data.find(self.mark)
            part_end: i64 = at if at >= 0 else self.end_before_mark(data)
            self.buffer = data[at + MARK_BYTES :] if at >= 0 else data[part_end:]
            self.pass_snapshot_on(data[:part_end])
            if at < 0:
                return False
        else:
            part_end = min(size, self.remaining_bytes)
            self.buffer = data[part_end:]
            self.remaining_bytes -= part_end
            self.pass_snapshot_on(data[:part_end])
            if self.remaining_bytes > 0:
                return False
        if self.state == TRANSFER:
            self.complete_snapshot()
        return True

    def pass_snapshot_on(self, data: bytes) -> None:
        if data:
            self.taken_bytes += len(data)
            self.backend.on_snapshot_bytes(data)

    def end_before_mark(self, data: bytes) -> i64:
        """The end of the bytes that certainly belong to the snapshot: the rest may be the start of the EOF mark."""
        size: i64 = len(data)
        keep: i64 = min(size, MARK_BYTES - 1)
        while keep > 0 and not self.mark.startswith(data[size - keep :]):
            keep -= 1
        return size - keep

    def record_own_delay(self) -> None:
        """A diskless load has unread bytes, as while it frees the old data set: neither side must time out."""
        self.last_received_us = self.engine.loop_state.now_us
        self.owes_keepalive = True

    def complete_snapshot(self) -> None:
        self.enter(LOADING)
        self.backend.hold(True)
        self.backend.complete_snapshot()

    def drop_history(self) -> None:
        """Forget the history before the data set is replaced, so that no partial resync can use it."""
        self.can_partial_resync = False
        self.has_data = False
        self.has_synchronized = False
        self.replicas.abandon_stream()
        self.engine.own_expiring.forget()

    def snapshot_loaded(self, succeeded: bool, database: i64) -> None:
        """Handle the result of loading. On success, `database` is the one selected in the stream.

        With diskless loading, loading may fail before the whole snapshot has arrived.
        """
        if self.state != LOADING and (succeeded or self.state != TRANSFER):
            return
        if not succeeded:
            self.enter(CONNECTING)
            self.backend.hold(False)
            self.abort_link("the snapshot cannot be loaded")
            return
        stream = self.replicas.stream
        stream.restart(self.incoming_id, self.incoming_offset)
        self.guard.inherit_past()
        self.replicas.keep_stream()
        self.can_partial_resync = True
        self.incoming.start_over(database, self.incoming_offset)
        self.log.notice("MASTER <-> REPLICA sync: Finished with success")
        uses_mark: bool = len(self.mark) > 0
        self.begin_stream()
        if uses_mark:
            self.acknowledge()
        self.backend.hold(False)
        rest = self.buffer
        self.buffer = b""
        if rest:
            self.apply(rest)

    # -- the stream ---------------------------------------------------------------------------------------

    def begin_stream(self) -> None:
        """Switch to the replication stream: all further bytes are commands."""
        rest = self.buffer
        self.buffer = b""
        self.incoming.begin(self.host + b":%d" % self.port, LinkClientTransport(self))
        self.enter(CONNECTED)
        self.has_data = True
        self.has_synchronized = True
        self.health.recover()
        self.guard.record_synchronized()
        self.set_server_flags()
        if rest:
            self.apply(rest)

    def apply(self, data: bytes) -> None:
        """Apply bytes of the replication stream."""
        try:
            self.incoming.apply(data)
        except ProtocolError as error:
            self.log.notice(f"Protocol error from master: {error.reason.decode('utf-8', 'replace')}")
            self.diverge("the primary broke the protocol")
        except WriteFailed as failure:
            self.diverge(str(failure))
        if self.incoming.is_waiting():
            self.backend.hold(True)
            if not self.has_timer:
                self.has_timer = True
                self.backend.add_timer(RETRY_MS, self.retry_waiting)

    def retry_waiting(self) -> int:
        """Timer callback while the stream waits. The primary's silence is then not its fault."""
        if self.incoming.is_waiting():
            self.last_received_us = self.engine.loop_state.now_us
            try:
                self.apply(b"")
            except ServerEnds:
                raise
            except Exception as bug:
                self.log.bug("the replication stream", bug)
                self.abort_link("a bug of this server")
            if self.incoming.is_waiting():
                return RETRY_MS
            if self.state == CONNECTED:
                self.backend.hold(False)
        self.has_timer = False
        return -1

    def diverge(self, reason: str) -> None:
        """Drop a stream that cannot be applied. Only a full sync makes this server a copy of the primary again."""
        self.log.warning(f"This replica has diverged and needs a full sync: {reason}")
        self.can_partial_resync = False
        self.has_data = False
        self.health.back_off(self.engine.loop_state.now_us)
        self.abort_link(reason)
        if self.replicas.quorum.undo_unsynced():
            self.health.record_sync_error(reason)
        else:
            self.health.record_divergence(reason)

    def acknowledge(self) -> None:
        """REPLCONF ACK: send our offset to the primary, and since 7.2 our durable AOF offset."""
        if self.state != CONNECTED:
            return
        words = [b"REPLCONF", b"ACK", b"%d" % self.incoming.offset()]
        durable = self.incoming.find_durable_offset()
        if durable >= 0 and self.engine.limits.compat.since_72:
            words += [b"FACK", b"%d" % durable]
        writer = ReplyWriter()
        writer.bulk_array(words)
        self.backend.send(writer.out.getvalue())

    # -- time ---------------------------------------------------------------------------------------------

    def each_second(self) -> None:
        """Reconnect, check timeouts, and send keepalives."""
        if self.state == NO_PRIMARY:
            return
        engine = self.engine
        timeout_us: i64 = engine.config.settings.repl_timeout * 1_000_000
        if self.state == CONNECTING and engine.config.settings.safe_start_guard:
            timeout_us = min(timeout_us, CONNECT_TIMEOUT_US)
        if self.state == CONNECT and engine.loop_state.now_us >= self.health.retry_at_us:
            self.log.notice(f"Connecting to MASTER {self.label()}")
            self.connect()
        elif (
            self.state in (CONNECTING, HANDSHAKE)
            and engine.loop_state.now_us - self.last_received_us > timeout_us
        ):
            self.abort_link(f"Timeout connecting to the MASTER... {self.backend.tried_addresses()}".rstrip())
        elif self.state == TRANSFER and engine.loop_state.now_us - self.last_received_us > timeout_us:
            self.abort_link(
                "Timeout receiving bulk data from MASTER... If the problem persists try to set the 'repl-timeout' "
                "parameter in redis.conf to a larger value."
            )
        elif self.state == LOADING or (self.state == TRANSFER and self.owes_keepalive):
            self.owes_keepalive = False
            self.backend.send(b"\n")
        elif self.state == CONNECTED and engine.loop_state.now_us - self.last_received_us > timeout_us:
            self.log.notice("MASTER timeout: no data nor PING received...")
            self.abort_link("timeout")
        elif self.state == CONNECTED:
            self.health.record_connected(engine.loop_state.now_us)
            self.acknowledge()

    def set_server_flags(self) -> None:
        """Update the server flags that depend on the role, the link's state and the configuration."""
        engine = self.engine
        config = engine.config
        is_replica: bool = self.has_primary()
        is_read_only: bool = config.settings.replica_read_only or engine.reply_hold.is_on
        engine.server_flags.set(SERVER_READ_ONLY, is_replica and is_read_only)
        engine.own_expiring.is_on = is_replica and not is_read_only
        serves_stale: bool = (
            config.settings.replica_serve_stale_data and not self.replicas.quorum.awaits_repair()
        )
        stale: bool = is_replica and self.state != CONNECTED and not serves_stale
        engine.server_flags.set(SERVER_STALE, stale)

    # -- INFO and status ----------------------------------------------------------------------------------

    def add_info_fields(self, info_fields: InfoFields) -> None:
        """Add a replica's INFO replication fields."""
        info_fields[b"total_net_repl_input_bytes"] = self.received_bytes
        if not self.has_primary():
            return
        now_us = self.engine.loop_state.now_us
        up = self.state == CONNECTED
        offset = self.replicas.stream.offset()
        syncing = self.state in (TRANSFER, LOADING)
        info_fields[b"role"] = b"slave"
        info_fields[b"master_host"] = self.host
        info_fields[b"master_port"] = self.port
        info_fields[b"master_link_status"] = b"up" if up else b"down"
        info_fields[b"master_last_io_seconds_ago"] = (
            (now_us - self.last_received_us) // 1_000_000 if up else -1
        )
        info_fields[b"master_sync_in_progress"] = 1 if syncing else 0
        info_fields[b"slave_read_repl_offset"] = self.incoming.read_offset() if up else offset
        info_fields[b"slave_repl_offset"] = offset
        if syncing:
            total = max(self.snapshot_bytes, 0)
            info_fields[b"master_sync_total_bytes"] = total
            info_fields[b"master_sync_read_bytes"] = self.taken_bytes
            info_fields[b"master_sync_left_bytes"] = total - self.taken_bytes
            info_fields[b"master_sync_perc"] = b"%.2f" % (
                100 * int(self.taken_bytes) / int(total) if total else 0.0
            )
            info_fields[b"master_sync_last_io_seconds_ago"] = (now_us - self.last_received_us) // 1_000_000
        if not up:  # Sentinels skip a replica whose link has long been down
            down_us: i64 = i64(0) if self.is_electable() else now_us - self.down_since_us
            info_fields[b"master_link_down_since_seconds"] = max(0, down_us // 1_000_000)
        config = self.engine.config
        info_fields[b"slave_priority"] = config.settings.replica_priority
        info_fields[b"slave_read_only"] = 1 if self.engine.server_flags.bits & SERVER_READ_ONLY else 0
        info_fields[b"replica_announced"] = 1 if config.settings.replica_announced else 0
        if self.is_unsynchronized() and not self.has_new_priority and self.engine.backends.cluster is None:
            info_fields[b"slave_priority"] = 0
            info_fields[b"replica_priority_once_synced"] = config.settings.replica_priority
            # With 0, Sentinels would ask only every ten seconds, and keep this priority for as long.
            down_s: i64 = (now_us - self.down_since_us) // 1_000_000
            info_fields[b"master_link_down_since_seconds"] = max(down_s, 1)
        self.guard.add_info_fields(info_fields, up)
        self.health.add_info_fields(info_fields)
