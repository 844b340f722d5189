"""One node's part in commands that span shards: it answers the requests of other nodes, and its own.

    REPLCONF SHARD node-id request        the reply is the answer; see messages.py for both

Invariant: no request blocks, so one connection between two nodes carries all their requests.
"""

from collections.abc import Callable
from typing import Any, Final, final

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.errors import CommandError, ProtocolError
from gossamer.engine.client import CLIENT_NO_DATA_ACCESS, Client
from gossamer.engine.engine import Caller, Engine
from gossamer.engine.interfaces import ShardBackend
from gossamer.engine.waits.reasons import LIBRARY
from gossamer.modules.shards.coverage import Share
from gossamer.modules.shards.definitions import Entries
from gossamer.modules.shards.encoding import TOO_LARGE, decode, encode, encode_within
from gossamer.modules.shards.holds import MigrationHolds
from gossamer.modules.shards.interfaces import Retry, ShardNetwork
from gossamer.modules.shards.keeper import Keeper
from gossamer.modules.shards.messages import (
    BUILDING,
    FAILED,
    MALFORMED_REQUEST,
    MESSAGE_VERSION,
    MOVING,
    OK,
    OLDER_RELEASE,
    OTHER_NODE,
    UNAVAILABLE,
    Answer,
    Message,
    Request,
    failure,
    success,
)
from gossamer.modules.shards.operations import ON_NODES, ON_SHARES
from gossamer.modules.shards.tasks import Tasks
from gossamer.modules.shards.tuples_04 import new_request, old_answer

ANSWER_MAX_BYTES: Final = 256 << 20
MOVING_KEYS_MAX: Final = 1_000_000
KEYS_MOVING: Final = b"TRYAGAIN Keys are moving between shards"


def _packed(request: Request, answer: Answer, is_old: bool) -> object:
    if is_old:
        return old_answer(request, answer)
    return answer.packed()


@final
class Shards(ShardBackend):
    def __init__(self, engine: Engine, network: ShardNetwork, entries: Entries) -> None:
        self.engine: Engine = engine
        self.network: ShardNetwork = network
        self.client: Caller = engine.new_hidden_client()  # runs the operations
        self.tasks: Tasks = Tasks(engine, network, self.answer)
        self.holds: MigrationHolds = MigrationHolds(engine, network.add_timer)
        self.complete_bitmaps: list[bytes] | None = None  # the last that were found to cover each slot once
        self.keeper: Keeper = Keeper(engine, network, self.tasks, entries, self)
        self.peer: Client | None = None  # whose request is being answered
        self.answer_max_bytes: int = ANSWER_MAX_BYTES
        self.part_bytes: int = 0  # what the running operation has built so far
        self.operations: dict[bytes, Callable[[Message], Message]] = {
            b"version": self.version,
            b"hold": self.hold,
            b"release": self.release,
            b"keys": self.list_keys,
            b"lock": self.lock,
            b"unlock": self.keeper.unlock,
            b"merge": self.keeper.merge,
        }

    def now_ms(self) -> int:
        return int(self.engine.loop_state.now_us) // 1000

    def new_number(self) -> int:
        return 1 + int(self.engine.state.rng.below(2**61))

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

    def delays_migration(self, client: Client) -> bool:
        return self.holds.delays(client)

    def serve(self, client: Client, node: bytes, request: bytes) -> None:
        if node != self.network.own_id():
            raise CommandError(OTHER_NODE)
        try:
            decoded = decode(request)
        except ProtocolError:
            raise CommandError(MALFORMED_REQUEST) from None
        is_old = not isinstance(decoded, dict)
        asked: Request = new_request(decoded) if is_old else decoded
        client.propagate_nothing()
        if asked.get("operation") == b"merge" and not client.deny_blocking:
            if self.keeper.awaits_library(request):
                client.wait_for(LIBRARY, 0)
                return
        # With `durability quorum`, the answer waits for a commit.
        client.set_flag(CLIENT_NO_DATA_ACCESS, False)
        if client.link_command is None:
            client.link_command = client.last_command
            client.transport.accept_long_arguments()
        self.peer = client
        try:
            answer = encode_within(_packed(asked, self.answer(asked), is_old), self.answer_max_bytes)
        except CommandError as error:
            answer = encode(_packed(asked, failure(FAILED, error.message), is_old))
        finally:
            self.peer = None
        client.reply.bulk(answer)

    # -- operations ---------------------------------------------------------------------------------------

    def answer(self, request: Request) -> Answer:
        operation: bytes = request.get("operation", b"")
        message: Message = request.get("message", {})
        version: int = request.get("version", MESSAGE_VERSION)
        try:
            if version <= MESSAGE_VERSION:
                if operation in ON_SHARES:
                    share = self.begin_reading(request.get("database", 0), request.get("share"))
                    return Answer(OK, b"", ON_SHARES[operation].get()(self, share, message), share.slots)
                if operation in ON_NODES:
                    return success(ON_NODES[operation].get()(self, message))
                if operation in self.operations:
                    return success(self.operations[operation](message))
            return failure(FAILED, OLDER_RELEASE)
        except Retry as retry:
            return failure(retry.status, retry.message)
        except CommandError as error:
            return failure(FAILED, error.message)

    def count_bytes(self, size: int) -> None:
        """Called while a part is built, so that one that cannot be sent stops growing. Raises CommandError."""
        self.part_bytes += size
        if self.part_bytes > self.answer_max_bytes:
            raise CommandError(TOO_LARGE)

    def count_values(self, row: dict[bytes, Any]) -> None:
        """It runs for every match of a GROUPBY, so it is in this compiled module."""
        for value in row.values():
            self.count_bytes(len(value) if isinstance(value, bytes) else 8)

    def counted(self, data: bytes) -> bytes:
        self.count_bytes(len(data))
        return data

    def check_available(self, for_write: bool) -> None:
        refusal = self.network.refusal(for_write)
        if refusal is not None:
            raise Retry(UNAVAILABLE, refusal)

    def begin_reading(self, db_index: int, assigned: Message | None) -> Share:
        """Prepare an operation on documents. It runs on the assigned share, or else on the served slots."""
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
            self.holds.take(assigned.get("query", 0))
            departures: int = assigned.get("departures", 0)
            if departures != int(keyspace.departures):
                raise Retry(MOVING, KEYS_MOVING)
            share = Share(assigned["slots"], assigned.get("copies", []))
        if db_index >= len(keyspace.databases):
            raise CommandError(b"ERR DB index is out of range on another shard")
        self.client.db = keyspace.databases[db_index]
        return share

    def version(self, message: Message) -> Message:
        return {"version": MESSAGE_VERSION}

    def hold(self, message: Message) -> Message:
        """Returns a Layout (coverage.py)."""
        self.check_available(False)
        self.holds.take(message.get("query", 0))
        migrating, importing = self.network.open_slots()
        return {
            "slots": self.network.served_slots(False),
            "migrating": migrating,
            "importing": importing,
            "departures": int(self.engine.keyspace.departures),
        }

    def release(self, message: Message) -> Message:
        self.holds.release(message.get("query", 0))
        return {}

    def list_keys(self, message: Message) -> Message:
        db_index: int = message.get("database", 0)
        bitmap: bytes = message.get("slots", b"")
        databases = self.engine.keyspace.databases[db_index : db_index + 1]
        used = [at for at, byte in enumerate(bitmap[: SLOT_COUNT // 8]) if byte]
        slots = [8 * at + bit for at in used for bit in range(8) if bitmap[at] >> bit & 1]
        if sum([db.count_in_slot(slot) for db in databases for slot in slots]) > MOVING_KEYS_MAX:
            raise Retry(UNAVAILABLE, b"TRYAGAIN Over a million keys are in slots that are moving key by key")
        return {"keys": [key for db in databases for slot in slots for key in db.keys_in_slot(slot, -1)]}

    def lock(self, message: Message) -> Message:
        return {"is_granted": self.keeper.lock(message.get("number", 0), self.peer)}
