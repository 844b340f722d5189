"""One node's part in commands that span shards: it answers other nodes, and keeps its copy of the definitions.

    REPLCONF SHARD node-id request        the reply is the answer; both are encoded by encoding.py

Invariant: no request blocks, so one connection between two nodes carries all their requests.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, final

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.errors import CommandError, ProtocolError
from gossamer.base.lazy import Lazy
from gossamer.engine.client import CLIENT_NO_DATA_ACCESS, Client
from gossamer.engine.engine import Caller, Engine
from gossamer.engine.interfaces import ShardBackend
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.modules.shards.coverage import Layout, Share
from gossamer.modules.shards.definitions import Definitions, Entries
from gossamer.modules.shards.encoding import TOO_LARGE, decode, encode, encode_within
from gossamer.modules.shards.holds import MigrationHolds
from gossamer.modules.shards.interfaces import (
    BUILDING,
    DENIED,
    FAILED,
    MESSAGE_VERSION,
    MOVING,
    OK,
    OLDER_RELEASE,
    OTHER_NODE,
    REJECTED,
    UNAVAILABLE,
    Answer,
    Message,
    Request,
    Retry,
    ShardNetwork,
)
from gossamer.modules.shards.tasks import NO_LIMIT, Steps, Tasks

ANSWER_MAX_BYTES: Final = 256 << 20
MOVING_KEYS_MAX: Final = 1_000_000
KEYS_MOVING: Final = b"TRYAGAIN Keys are moving between shards"
LOCK_LEASE_MS: Final = 30_000
EXCHANGE_PERIOD_MS: Final = 1000
DENIED_PERIOD_MS: Final = 10_000  # longer, because each refused login counts as an error on the other node
SAVE_RETRY_MS: Final = 1000
UNCHECKED_MAX: Final = 100_000
WARNING_PERIOD_MS: Final = 3_600_000


def _of_search(path: str) -> Lazy:
    function = Lazy("search.shards." + path)
    function.extra = "search"
    return function


# The operations of modules. Those in ON_SHARES take the node, its Share and the request's arguments.
ON_SHARES: Final = {
    b"hits": _of_search("searching:find_hits"),
    b"search": _of_search("searching:find_candidates"),
    b"aggregate": _of_search("aggregating:find_rows"),
    b"hybrid": _of_search("aggregating:find_fused_rows"),
    b"reload": _of_search("later_pages:reload"),
    b"rows": _of_search("release_04:find_rows"),
    b"fused": _of_search("release_04:find_fused_rows"),
    b"fields": _of_search("later_pages:load_rows"),
    b"profile": _of_search("inspection:count_operators"),
    b"info": _of_search("inspection:describe_index"),
    b"tags": _of_search("inspection:list_tags"),
    b"documents": _of_search("inspection:load_documents"),
    b"spellings": _of_search("inspection:count_spellings"),
    b"idle": _of_search("changing:idle_time"),
    b"delete": _of_search("changing:delete_documents"),
    b"series": Lazy("timeseries.shards:find_series"),
}
ON_NODES: Final = {
    b"cursor": _of_search("cursors:read_rows"),
    b"page": _of_search("cursors:read_page"),
    b"advance": _of_search("cursors:advance"),
}
APPLY: Final = _of_search("applying:apply")
JOIN: Final = _of_search("entries:joined")
MAINTAIN: Final = _of_search("changing:maintain")


def _joined(name: bytes, one: bytes, other: bytes) -> bytes:
    content: bytes = JOIN.get()(name, one, other)
    return content


@final
class Shards(ShardBackend):
    def __init__(self, engine: Engine, network: ShardNetwork, entries: Entries) -> None:
        self.engine: Engine = engine
        self.network: ShardNetwork = network
        self.client: Caller = engine.new_hidden_client()  # runs the operations
        self.tasks: Tasks = Tasks(engine, network, self.answer)
        self.holds: MigrationHolds = MigrationHolds(engine, network.add_timer)
        self.complete_bitmaps: list[bytes] | None = None  # the last that were found to cover each slot once
        self.definitions: Definitions = Definitions(entries)
        # The entries that may differ from this node's indexes and dictionaries; None if any may.
        self.unchecked: dict[bytes, None] | None = None
        self.lock_number: int = 0  # of the command that is changing the definitions
        self.lock_peer: Client | None = None
        self.lock_until_ms: int = 0
        self.peer: Client | None = None  # whose request is being answered
        self.answer_max_bytes: int = ANSWER_MAX_BYTES
        self.part_bytes: int = 0  # what the running operation has built so far
        self.next_exchange_ms: int | None = 0  # None during one
        self.next_save_ms: int = 0  # 0 unless the last save has failed
        self.warned_ms: dict[bytes, int] = {}  # when each recent warning was logged
        self.operations: dict[bytes, Callable[..., Any]] = {
            b"call": self.call,
            b"read": self.read,
            b"hold": self.hold,
            b"release": self.holds.release,
            b"keys": self.list_keys,
            b"lock": self.lock,
            b"unlock": self.unlock,
            b"merge": self.merge,
        }
        network.announce(self.definitions.digest)

    def now_ms(self) -> int:
        return int(self.engine.loop_state.now_us) // 1000

    def new_number(self) -> int:
        return 1 + int(self.engine.state.rng.below(2**61))

    def warn(self, message: bytes) -> None:
        """Log a lasting problem, once an hour."""
        now_ms = self.now_ms()
        self.warned_ms = {each: at for each, at in self.warned_ms.items() if at > now_ms - WARNING_PERIOD_MS}
        if message not in self.warned_ms:
            self.warned_ms[message] = now_ms
            self.engine.backends.log.warning("Search definitions: " + message.decode(errors="replace"))

    def is_sharded(self) -> bool:
        """Whether there are other primaries to share definitions and queries with."""
        return len(self.network.primaries()) > 1 and not self.network.has_foreign_node()

    def coordinates(self, client: Caller) -> bool:
        """Whether a query of this client must ask the shards, and can."""
        cluster = self.engine.backends.cluster
        assert cluster is not None
        return not (client.deny_blocking or cluster.holds_all_slots() or self.network.has_foreign_node())

    def execute(self, argv: list[bytes]) -> None:
        """Run and propagate a write. Raises CommandError."""
        client = self.client
        command = self.engine.commands.find(argv)
        if command is None:
            raise CommandError(b"ERR %b has been renamed on a shard" % argv[0])
        client.db = self.engine.keyspace.databases[0]
        client.reply.renew()
        self.engine.calls.call(client, command, argv)
        reply = client.reply.out.getvalue()
        if reply.startswith(b"-"):
            raise CommandError(reply[1:-2])

    # -- ShardBackend -------------------------------------------------------------------------------------

    def is_own(self, client: Client) -> bool:
        return client is self.client

    def includes_all_nodes(self) -> bool:
        return not self.network.has_foreign_node()

    def resume(self, client: Client, argv: list[bytes]) -> bool:
        return self.tasks.resume(client, argv)

    def is_waiting(self, client: Client) -> bool:
        task = self.tasks.by_client.get(client)
        return task is not None and task.blocks(client)

    def delays_migration(self, client: Client, argv: list[bytes]) -> bool:
        return self.holds.delays(client, argv)

    def serve(self, client: Client, node: bytes, request: bytes) -> None:
        if node != self.network.own_id():
            raise CommandError(OTHER_NODE)
        try:
            decoded = decode(request)
        except ProtocolError:
            decoded = None
        if not isinstance(decoded, tuple) or len(decoded) != 2:
            raise CommandError(b"ERR Malformed request")
        client.propagate_nothing()
        # With `durability quorum`, the answer waits for a commit.
        client.set_flag(CLIENT_NO_DATA_ACCESS, False)
        if client.link_command is None:
            client.link_command = client.last_command
            client.transport.accept_long_arguments()
        self.peer = client
        try:
            answer = encode_within(self.answer(decoded), self.answer_max_bytes)
        except CommandError as error:
            answer = encode((FAILED, error.message))
        finally:
            self.peer = None
        client.reply.bulk(answer)

    # -- operations ---------------------------------------------------------------------------------------

    def answer(self, request: Request) -> Answer:
        name, arguments = request
        try:
            if name in self.operations:
                return OK, self.operations[name](*arguments)
            if name in ON_NODES:
                return OK, ON_NODES[name].get()(self, *arguments)
            return FAILED, OLDER_RELEASE
        except Retry as retry:
            return retry.status, retry.message
        except CommandError as error:
            return FAILED, error.message

    def call(self, call: Message) -> Any:
        """Run an operation whose message has named fields."""
        operation: bytes = call["operation"]
        if call["version"] <= MESSAGE_VERSION:
            if operation in ON_NODES:
                return ON_NODES[operation].get()(self, call["message"])
            if operation in ON_SHARES:
                return self.read(call["database"], call["share"], operation, (call["message"],))
        raise CommandError(OLDER_RELEASE)

    def count_bytes(self, size: int) -> None:
        """Called while a part is built, so that one that cannot be sent stops growing. Raises CommandError."""
        self.part_bytes += size
        if self.part_bytes > self.answer_max_bytes:
            raise CommandError(TOO_LARGE)

    def counted(self, data: bytes) -> bytes:
        self.count_bytes(len(data))
        return data

    def check_available(self, for_write: bool) -> None:
        refusal = self.network.refusal(for_write)
        if refusal is not None:
            raise Retry(UNAVAILABLE, refusal)

    def read(self, db_index: int, assigned: Request | None, operation: bytes, arguments: Request) -> Request:
        """Run an operation on the assigned share, or else on the served slots. Returns the slots and the result."""
        self.check_available(False)
        peer = self.peer
        if peer is not None and int(peer.transport.unsent_bytes()) > self.answer_max_bytes:
            # This bounds the link's buffer. The coordinator gets the refusal once it has read those answers.
            raise Retry(BUILDING, b"TRYAGAIN A shard is still sending earlier results")
        self.part_bytes = 0
        keyspace = self.engine.keyspace
        if assigned is None:
            if self.network.has_open_slots():
                raise Retry(MOVING, KEYS_MOVING)
            share = Share(self.network.served_slots(False), [])
        else:
            number, departures, slots, copies = assigned
            self.holds.take(number)
            if departures != keyspace.departures:
                raise Retry(MOVING, KEYS_MOVING)
            share = Share(slots, copies)
        if db_index >= len(keyspace.databases):
            raise CommandError(b"ERR DB index is out of range on another shard")
        self.client.db = keyspace.databases[db_index]
        return share.slots, ON_SHARES[operation].get()(self, share, *arguments)

    def hold(self, number: int) -> Layout:
        self.check_available(False)
        self.holds.take(number)
        migrating, importing = self.network.open_slots()
        return self.network.served_slots(False), migrating, importing, int(self.engine.keyspace.departures)

    def list_keys(self, db_index: int, bitmap: bytes) -> list[bytes]:
        databases = self.engine.keyspace.databases[db_index : db_index + 1]
        used = [at for at, byte in enumerate(bitmap[: SLOT_COUNT // 8]) if byte]
        slots = [8 * at + bit for at in used for bit in range(8) if bitmap[at] >> bit & 1]
        if sum([db.count_in_slot(slot) for db in databases for slot in slots]) > MOVING_KEYS_MAX:
            raise Retry(UNAVAILABLE, b"TRYAGAIN Over a million keys are in slots that are moving key by key")
        return [key for db in databases for slot in slots for key in db.keys_in_slot(slot, -1)]

    def lock(self, number: int) -> bool:
        """Let one command at a time change the definitions."""
        peer = self.lock_peer
        if self.now_ms() < self.lock_until_ms and not (peer is not None and peer.closed):
            return False
        self.lock_number, self.lock_peer, self.lock_until_ms = (
            number,
            self.peer,
            self.now_ms() + LOCK_LEASE_MS,
        )
        return True

    def unlock(self, number: int) -> None:
        if number == self.lock_number:
            self.lock_peer, self.lock_until_ms = None, 0

    # -- definitions --------------------------------------------------------------------------------------

    def merge(self, digest: bytes, entries: Entries, skips_scan: bool) -> Request:
        """Take another node's entries, and apply them.

        Returns this node's digest, its entries if another digest is given, and why it cannot apply one of the given
        entries.
        """
        self.store(entries)
        problems = self.apply(skips_scan)
        own = self.definitions
        problem = next((problems[name] for name in entries if name in problems), None)
        return own.digest, own.entries if digest and digest != own.digest else {}, problem

    def store(self, entries: Entries) -> None:
        """Merge entries into this node's copy. Raises CommandError if that cannot be saved."""
        if len(self.network.primaries()) > 1:
            changed = self.definitions.merge(entries, int(self.engine.state.now_ms), _joined)
            if changed:
                self.mark_unchecked(changed)
                self.save()

    def mark_unchecked(self, names: list[bytes]) -> None:
        unchecked = self.unchecked
        if unchecked is not None:
            unchecked.update(dict.fromkeys(names))
            if len(unchecked) > UNCHECKED_MAX:
                self.unchecked = None

    def save(self) -> None:
        """Raises CommandError; tick() then tries again."""
        self.network.announce(self.definitions.digest)
        try:
            self.network.store_definitions(self.definitions.file_content())
        except OSError as error:
            self.next_save_ms = self.now_ms() + SAVE_RETRY_MS
            text = f"ERR The cluster's definitions are in use, but a node cannot save them: {error.strerror}"
            self.warn(text.encode())
            raise CommandError(text.encode()) from None
        if self.next_save_ms:
            self.next_save_ms = 0
            self.warned_ms = {}  # so that the next failure is logged too
            self.engine.backends.log.notice("Search definitions: saved again")

    def has_search_data(self) -> bool:
        """Checked first, so that a cluster without indexes does not import the search module."""
        if self.engine.server_flags.bits & SERVER_LOADING:
            return False
        return bool(self.definitions.entries or self.engine.keyspace.modules.aux_types())

    def apply(self, skips_scan: bool) -> dict[bytes, bytes]:
        """Make the local indexes match the definitions. Returns the errors by entry."""
        problems: dict[bytes, bytes] = APPLY.get()(self, skips_scan) if self.has_search_data() else {}
        return problems

    def exchange(self, nodes: list[bytes], limit_ms: int) -> Steps[dict[bytes, Answer]]:
        """Leave this node with the newest definitions of these nodes, and send them to those that lack them."""
        answers = yield from self.offer(nodes, (self.definitions.digest, {}, False), limit_ms)
        digest = self.definitions.digest
        behind = [node for node, answer in answers.items() if answer[0] == OK and answer[1][0] != digest]
        return answers | (yield from self.offer(behind, (digest, self.definitions.entries, False), limit_ms))

    def offer(self, nodes: list[bytes], arguments: Request, limit_ms: int) -> Steps[dict[bytes, Answer]]:
        """Call merge() on the other nodes."""
        request = (b"merge", arguments)
        answers = yield {node: request for node in nodes if node != self.network.own_id()}, limit_ms
        for node, (status, value) in answers.items():
            if status == OK:
                self.network.record_digest(node, value[0])
                if value[1]:
                    self.store(value[1])
            elif status == DENIED or status == FAILED or status == REJECTED:
                self.warn(value)
        self.apply(False)
        return answers

    def tick(self) -> None:
        """Ten times a second: follow changes of role and membership, and update nodes that have missed a change."""
        if self.engine.loop_state.runs_command():
            return
        has_data = self.has_search_data()
        must_save = 0 < self.next_save_ms <= self.now_ms()
        if has_data and self.definitions.entries and len(self.network.primaries()) <= 1:
            self.definitions, self.unchecked = Definitions({}), None  # replication serves a single shard
            must_save = True
        if must_save:
            with suppress(CommandError):  # which save() has logged
                self.save()
        if not has_data:
            return
        try:
            MAINTAIN.get()(self)
        except CommandError as error:
            self.warn(error.message)
        due_ms = self.next_exchange_ms
        if self.definitions.entries and due_ms is not None and self.now_ms() >= due_ms:
            nodes = self.network.nodes_without(self.definitions.digest)
            if nodes:
                self.next_exchange_ms = None
                self.tasks.start_in_background(self.exchange_in_background(nodes))

    def exchange_in_background(self, nodes: list[bytes]) -> Steps[None]:
        period_ms = EXCHANGE_PERIOD_MS
        try:
            answers = yield from self.exchange(nodes, NO_LIMIT)
            if all([answer[0] == DENIED for answer in answers.values()]):
                period_ms = DENIED_PERIOD_MS
        finally:
            self.next_exchange_ms = self.now_ms() + period_ms
