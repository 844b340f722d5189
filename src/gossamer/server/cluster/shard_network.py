"""Connects modules/shards/ to the cluster's state, to the other nodes' client ports and to the file of definitions."""

from __future__ import annotations

import io
import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import ConfigError, ProtocolError
from gossamer.base.outgoing import OutgoingHandler
from gossamer.cluster.nodes import Node, State, bitmap_of, is_suspect, without
from gossamer.cluster.routing import DOWN, Router
from gossamer.cluster.wire import NO_DEFINITIONS, NO_SLOTS
from gossamer.commands.table import READONLY, WRITE
from gossamer.config.config import Config
from gossamer.engine.engine import Engine
from gossamer.engine.server_flags import SERVER_NO_QUORUM, SERVER_TOO_FEW_REPLICAS
from gossamer.modules.shards.definitions import Entries, read_file
from gossamer.modules.shards.encoding import decode, encode
from gossamer.modules.shards.interfaces import ShardNetwork
from gossamer.modules.shards.messages import (
    DENIED,
    LOST,
    OTHER_NODE,
    REJECTED,
    UNAVAILABLE,
    Answer,
    Request,
    failure,
    unpacked_answer,
)
from gossamer.modules.shards.service import ANSWER_MAX_BYTES
from gossamer.modules.shards.tuples_04 import GREETING, is_release_04, new_answer, old_request
from gossamer.resp.errors import without_quoted_arguments
from gossamer.resp.reply_reader import NOTHING, ErrorReply, ReplyReader
from gossamer.resp.requests import request_bytes
from gossamer.server.cluster.file import NodesFile
from gossamer.server.cluster.node_request import connect_to, login_requests
from gossamer.server.loop import Loop
from gossamer.server.network.connection import TlsError
from gossamer.server.network.outgoing import OutgoingConnection

SILENCE_MAX_MS: Final = (
    30_000  # beyond cluster-node-timeout; also the idle time after which a connection is closed
)
LOGIN_ERRORS: Final = (b"NOAUTH", b"NOPERM", b"WRONGPASS")
LASTING_ERRORS: Final = (b"ERR", b"DENIED")
PASSING_ERRORS: Final = (OTHER_NODE, b"ERR max number of clients")


def address_of(node: Node) -> bytes:
    return b"%b:%d" % (node.ip, node.port)


@final
class ShardConnection(OutgoingHandler):
    """A connection to one node. Its answers come in the order of the requests.

    The first request is a greeting. The others wait for its answer, which tells the node's release. Only then does the
    node know that this is no client, and exempt the connection from the clients' limits.
    """

    def __init__(self, loop: Loop, config: Config, node: Node) -> None:
        self.loop: Loop = loop
        self.node: Node = node
        self.address: bytes = address_of(node)
        self.reader: ReplyReader = ReplyReader(ANSWER_MAX_BYTES + 64)
        self.awaited: deque[Callable[[bytes, Answer], None]] = deque()
        self.unsent: list[bytes] = []
        self.login: list[bytes] = [request_bytes(each) for each in login_requests(config)]
        self.is_accepted: bool = False
        self.is_release_04: bool = False
        self.old_operations: deque[bytes] = deque()  # of the unanswered requests, if they were translated
        self.awaits_login: bool = bool(self.login)
        self.login_error: bytes = b""
        self.active_us: int = loop.engine.loop_state.now_us
        self.connection: OutgoingConnection = OutgoingConnection(loop, self)

    def send(self, request: bytes, on_answer: Callable[[bytes, Answer], None]) -> None:
        """An idle node gets the request at once. For a busy one, requests are collected until flush()."""
        self.awaited.append(on_answer)
        self.unsent.append(request)
        if len(self.awaited) == 1:
            self.active_us = self.loop.engine.loop_state.now_us
            self.flush()

    def framed(self, request: bytes) -> bytes:
        return request_bytes([b"REPLCONF", b"SHARD", self.node.node_id, request])

    def flush(self) -> None:
        unsent = self.unsent
        if unsent and self.is_accepted:
            self.unsent = []
            if self.is_release_04:
                unsent = [self.translated(request) for request in unsent]
            self.connection.send(b"".join([self.framed(request) for request in unsent]))

    def translated(self, encoded: bytes) -> bytes:
        request: Request = decode(encoded)
        self.old_operations.append(request["operation"])
        return encode(old_request(request))

    def on_connected(self) -> None:
        self.connection.send(b"".join(self.login) + self.framed(GREETING))

    def on_data(self, data: bytes) -> None:
        self.active_us = self.loop.engine.loop_state.now_us
        self.reader.feed(data)
        while self.awaited:
            try:
                reply = self.reader.next()
                if reply is NOTHING:
                    return
                if self.awaits_login:  # if it failed and matters, the requests fail too
                    self.awaits_login = False
                    if isinstance(reply, ErrorReply) and reply.code() == b"WRONGPASS":
                        self.login_error = reply.message
                    continue
                if isinstance(reply, bytes) and not self.is_accepted:
                    self.is_release_04 = is_release_04(decode(reply))
                    self.is_accepted = True
                    self.flush()
                    continue
                answer = self.answer_in(reply)
            except ProtocolError:
                answer = None
            if answer is None:
                self.on_lost("its reply is malformed")
            elif isinstance(reply, bytes) or (answer.status == REJECTED and self.is_accepted):
                self.awaited.popleft()(self.node.node_id, answer)
            else:  # the next connection logs in anew
                self.fail(answer)

    def answer_in(self, reply: object) -> Answer | None:
        """Raises ProtocolError."""
        operation = self.old_operations.popleft() if self.old_operations else b""
        if not isinstance(reply, bytes):
            return self.refusal(reply)
        return new_answer(operation, decode(reply)) if self.is_release_04 else unpacked_answer(decode(reply))

    def refusal(self, reply: object) -> Answer | None:
        if not isinstance(reply, ErrorReply):
            return None
        reason = without_quoted_arguments(reply.message)
        if reply.code() in LOGIN_ERRORS or b"unauthenticated" in reason:
            text = b"ERR Node %b refuses this node's login; set masterauth (and masteruser) on all nodes: %b"
            return failure(DENIED, text % (self.address, self.login_error or reason))
        if reply.code() in LASTING_ERRORS and not reply.message.startswith(PASSING_ERRORS):
            return failure(REJECTED, b"ERR Node %b replied: %b" % (self.address, reason))
        return failure(UNAVAILABLE, b"TRYAGAIN Node %b replied: %b" % (self.address, reason))

    def on_lost(self, reason: str) -> None:
        answer = unreachable(self.address, reason)
        self.fail(failure(LOST, answer.error) if self.is_accepted else answer)

    def fail(self, answer: Answer) -> None:
        self.connection.close()
        while self.awaited:
            self.awaited.popleft()(self.node.node_id, answer)


def unreachable(address: bytes, reason: str) -> Answer:
    return failure(UNAVAILABLE, b"CLUSTERDOWN Node %b does not answer: %b" % (address, reason.encode()))


@final
class SystemShardNetwork(ShardNetwork):
    def __init__(self, loop: Loop, config: Config, router: Router, file_name: str) -> None:
        self.loop: Loop = loop
        self.config: Config = config
        self.router: Router = router
        self.engine: Engine = router.engine
        self.state: State = router.core.state
        self.file: NodesFile = NodesFile(loop.host, file_name)
        self.connections: dict[bytes, ShardConnection] = {}
        self.may_have_unsent: bool = False

    # -- members and slots --------------------------------------------------------------------------------

    def own_id(self) -> bytes:
        return self.state.myself.node_id

    def nodes(self) -> list[bytes]:
        return [node.node_id for node in self.state.order if not node.is_in_handshake()]

    def primaries(self) -> list[bytes]:
        return [node.node_id for node in self.state.order if node.is_primary() and not node.is_in_handshake()]

    def slot_owners(self) -> list[bytes]:
        return [node.node_id for node in self.state.order if node.votes()]

    def is_down(self, node: Node) -> bool:
        """A primary stays marked as failed for a while after it answers again."""
        silent_ms = self.engine.loop_state.now_us // 1000 - node.data_received_ms
        return is_suspect(node) and silent_ms > self.state.settings.node_timeout_ms

    def has_foreign_node(self) -> bool:
        for node in self.state.order:
            if node.definitions == NO_DEFINITIONS:
                return True
        return False

    def may_apply_definitions(self) -> bool:
        return self.refusal_without(SERVER_TOO_FEW_REPLICAS, True) is None

    def refusal(self, for_write: bool) -> bytes | None:
        return self.refusal_without(0, for_write)

    def refusal_without(self, ignored_flags: i64, for_write: bool) -> bytes | None:
        engine, state = self.engine, self.state
        if not (for_write or state.is_ok or state.settings.allow_reads_when_down):
            return DOWN
        is_quorum_missing: bool = engine.server_flags.bits & SERVER_NO_QUORUM != 0
        if state.myself.is_replica() or engine.is_replica or is_quorum_missing:
            return b"CLUSTERDOWN Node %b does not serve its shard now" % address_of(state.myself)
        if engine.server_flags.refusing(WRITE if for_write else READONLY) & ~ignored_flags or (
            for_write and engine.pausing.stops_writes()
        ):
            text = b"TRYAGAIN Node %b is loading, busy with a script, or accepts no writes now"
            return text % address_of(state.myself)
        return None

    def served_slots(self, for_write: bool) -> bytes:
        state = self.state
        slots = state.without_unverified(state.myself.slots)
        hidden = self.engine.state.hidden_slots
        if hidden:
            slots = without(slots, bitmap_of([slot for slot in hidden if state.myself.owns(slot)]))
        for record in state.handovers.values():
            if for_write or self.router.refuses_reads(record):
                slots = without(slots, record.bitmap)
        return NO_SLOTS if state.myself.is_replica() else slots

    def has_open_slots(self) -> bool:
        return bool(self.state.migrating or self.state.importing)

    def open_slots(self) -> tuple[dict[int, bytes], list[int]]:
        migrating = {int(slot): node.node_id for slot, node in self.state.migrating.items()}
        return migrating, [int(slot) for slot in self.state.importing]

    # -- requests -----------------------------------------------------------------------------------------

    def send(self, node: bytes, request: bytes, on_answer: Callable[[bytes, Answer], None]) -> None:
        member = self.state.nodes.get(node)
        if member is None or self.is_down(member) or not member.has_address():
            on_answer(node, unreachable(node if member is None else address_of(member), "it is failing"))
            return
        known = self.connections.get(node)
        if known is not None and not known.connection.is_closed():
            known.send(request, on_answer)
            self.may_have_unsent = True
            return
        fresh = ShardConnection(self.loop, self.config, member)
        self.connections[node] = fresh
        fresh.send(request, on_answer)
        try:
            connect_to(fresh.connection, self.config, member)
        except (OSError, TlsError) as error:
            fresh.on_lost(str(error))

    def flush(self) -> None:
        """Called at the end of each iteration of the event loop."""
        if self.may_have_unsent:
            self.may_have_unsent = False
            for each in self.connections.values():
                each.flush()

    def tick(self) -> None:
        """Close the connections to nodes that are failing, forgotten, silent or at another address."""
        limit_us = (int(self.state.settings.node_timeout_ms) + SILENCE_MAX_MS) * 1000
        for name, each in list(self.connections.items()):
            is_gone = self.state.nodes.get(name) is not each.node or address_of(each.node) != each.address
            if (
                is_gone
                or self.is_down(each.node)
                or self.engine.loop_state.now_us - each.active_us > limit_us
            ):
                if self.connections.get(name) is each:
                    del self.connections[name]
                each.on_lost("timed out")

    def close(self) -> None:
        for each in self.connections.values():
            each.connection.close()
        self.connections = {}

    def add_timer(self, delay_ms: int, call: Callable[[], int]) -> None:
        self.loop.add_timer(delay_ms, call)

    # -- definitions --------------------------------------------------------------------------------------

    def load_definitions(self) -> Entries:
        """Raises ConfigError."""
        try:
            with io.FileIO(self.file.name) as file:
                return read_file(file.read())
        except FileNotFoundError:
            return {}
        except OSError as error:
            raise ConfigError(f"Can't open {self.file.name}: {error.strerror}") from None
        except ProtocolError:
            raise ConfigError(
                f"{self.file.name} is damaged. Remove it: this node then gets the definitions from the others."
            ) from None

    def store_definitions(self, content: bytes) -> None:
        if content:
            self.file.write(content, True)
            self.file.unlock()
        else:
            with suppress(FileNotFoundError):
                os.unlink(self.file.name)

    def announce(self, digest: bytes) -> None:
        self.state.myself.definitions = digest

    def nodes_without(self, digest: bytes) -> list[bytes]:
        return [
            node.node_id
            for node in self.state.order
            if node.definitions not in (digest, b"", NO_DEFINITIONS) and not self.is_down(node)
        ]

    def record_digest(self, node: bytes, digest: bytes) -> None:
        member = self.state.nodes.get(node)
        if member is not None:
            member.definitions = digest
