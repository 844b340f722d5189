"""Asks all shards, so that the answers cover every key exactly once; otherwise the command begins again or fails.

Usually one round of requests is enough: each node names the slots that it has answered for. While slots move key by
key, the nodes first report their layouts and are assigned their shares (coverage.py). A node that has lost a key since
its report refuses to answer.
"""

from collections.abc import Callable
from typing import Final, final

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.errors import CommandError
from gossamer.modules.shards.coverage import (
    ALL_SLOTS,
    Assignment,
    Layout,
    as_bitmap,
    bits_of,
    first_slot,
    union_of,
)
from gossamer.modules.shards.interfaces import LoginRefused, OlderRelease, Retry
from gossamer.modules.shards.messages import (
    BUILDING,
    DENIED,
    FAILED,
    LOST,
    MOVING,
    OK,
    OLDER_RELEASE,
    REJECTED,
    STALE,
    UNAVAILABLE,
    Answer,
    Message,
    Request,
    request_for,
)
from gossamer.modules.shards.service import Shards
from gossamer.modules.shards.tasks import NO_LIMIT, Steps

RETRY_MS: Final = 2000
ATTEMPTS_MIN: Final = 10  # so that a slow query is retried too
LOSSES_MAX: Final = 3  # of a connection; then the query itself is the likely cause
PAUSE_MAX_MS: Final = 100


def message_of(answer: Answer) -> Message:
    """Raises CommandError or Retry unless the node has answered."""
    if answer.status == OK:
        return answer.message
    if answer.status == FAILED and answer.error == OLDER_RELEASE:
        raise OlderRelease(answer.error)
    if answer.status == FAILED or answer.status == REJECTED:
        raise CommandError(answer.error)
    if answer.status == DENIED:
        raise LoginRefused(answer.error)
    raise Retry(answer.status, answer.error)


def retried(shards: Shards, db_index: int, attempt: Callable[[Query], Steps[None]]) -> Steps[None]:
    """Run a command's steps until they succeed. They must have no effect that they could not repeat."""
    query = Query(shards, db_index)
    attempts = 0
    losses = 0
    deadline_ms = 0
    try:
        while True:
            try:
                yield from attempt(query)
                return
            except Retry as retry:
                status, message = retry.status, retry.message
            query.shares = None
            attempts += 1
            if status == LOST:
                losses += 1
                if losses == LOSSES_MAX:
                    raise CommandError(message + query.hint)
            if attempts == 1 or status == BUILDING:
                deadline_ms = shards.now_ms() + RETRY_MS
            elif attempts > ATTEMPTS_MIN and shards.now_ms() >= deadline_ms:
                raise CommandError(message + query.hint)
            if status == STALE:
                yield from shards.keeper.exchange(shards.network.primaries(), NO_LIMIT)
            if status == MOVING or status == UNAVAILABLE or status == LOST:
                query.assigns_shares = True
            if status != MOVING and attempts > 2:
                query.release()
                yield min(PAUSE_MAX_MS, attempts * attempts // 4)
    finally:
        query.release()


def _kept_by_others(kept: dict[bytes, list[bytes]], node: bytes) -> list[bytes]:
    own = frozenset(kept.get(node, []))
    return [key for keys in kept.values() for key in keys if key not in own]


@final
class Query:
    def __init__(self, shards: Shards, db_index: int) -> None:
        self.shards: Shards = shards
        self.db_index: int = db_index
        self.allows_partial: bool = False
        self.hint: bytes = b""  # added to the error for a missing shard
        self.missing_slots: int = 0  # with `allows_partial`: how many slots the answers lack
        self.assigns_shares: bool = shards.network.has_open_slots()
        self.shares: dict[bytes, Message] | None = None
        self.number: int = 0  # names this query's holds (holds.py)
        self.holding: list[bytes] = []
        self.answered: list[bytes] = []  # the nodes of the last gather(), in the order of its result

    def allow_partial(self, is_requested: bool, has_warnings: bool) -> None:
        """Partial results must be marked, so the reply needs a place for warnings."""
        self.allows_partial = is_requested and has_warnings
        if is_requested and not has_warnings:
            self.hint = b" (SOMESHARDS needs a reply with warnings, as in RESP3)"

    def warnings(self) -> list[bytes]:
        if not self.missing_slots:
            return []
        return [b"Partial results: %d of %d slots could not be searched" % (self.missing_slots, SLOT_COUNT)]

    def request(self, share: Message | None, operation: bytes, message: Message) -> Request:
        request = request_for(operation, message)
        request["database"] = self.db_index
        if share is not None:
            request["share"] = share
        return request

    def ask(self, node: bytes, operation: bytes, message: Message) -> Steps[Message]:
        """The answer of one node, to an operation that does not depend on slots."""
        answers = yield {node: request_for(operation, message)}
        return message_of(answers[node])

    def messages_of(self, answers: dict[bytes, Answer]) -> list[Message]:
        self.answered = sorted(answers)
        return [message_of(answers[node]) for node in self.answered]

    def gather(self, operation: bytes, message: Message) -> Steps[list[Message]]:
        """The answer of each shard."""
        if self.assigns_shares:
            return (yield from self.gather_shares(operation, message))
        shards = self.shards
        request = self.request(None, operation, message)
        answers = yield {node: request for node in shards.network.slot_owners()}
        parts = self.messages_of(answers)
        bitmaps = [answers[node].slots for node in self.answered]
        if bitmaps != shards.complete_bitmaps:
            if union_of([bits_of(bitmap) for bitmap in bitmaps]) != ALL_SLOTS:
                raise Retry(MOVING, b"TRYAGAIN Slots are changing their owner")
            shards.complete_bitmaps = bitmaps
        return parts

    def gather_shares(self, operation: bytes, message: Message) -> Steps[list[Message]]:
        shares = self.shares
        if shares is None:
            shares = yield from self.assign()
            self.shares = shares
        answers = yield {node: self.request(share, operation, message) for node, share in shares.items()}
        return self.messages_of(answers)

    def assign(self) -> Steps[dict[bytes, Message]]:
        self.number = self.number or self.shards.new_number()
        self.holding = self.shards.network.primaries()
        request = request_for(b"hold", {"query": self.number})
        answers = yield {node: request for node in self.holding}
        layouts = {node: Layout(answer.message) for node, answer in answers.items() if answer.status == OK}
        assignment = Assignment(layouts)
        self.check(assignment, answers)
        shared = {node: bits & assignment.shared for node, bits in assignment.owned.items()}
        answers = yield {
            node: request_for(b"keys", {"database": self.db_index, "slots": as_bitmap(bits)})
            for node, bits in shared.items()
            if bits
        }
        kept: dict[bytes, list[bytes]] = {
            node: message_of(answer).get("keys", []) for node, answer in answers.items()
        }
        shares: dict[bytes, Message] = {}
        for node, owned in assignment.owned.items():
            imported = assignment.imported[node]
            if owned or imported:
                shares[node] = {
                    "query": self.number,
                    "departures": layouts[node].departures,
                    "slots": as_bitmap(owned | imported),
                    "copies": _kept_by_others(kept, node) if imported else [],
                }
        return shares

    def check(self, assignment: Assignment, answers: dict[bytes, Answer]) -> None:
        """Raise Retry if slots are missing, unless that is allowed and a shard is down."""
        self.missing_slots = assignment.missing.bit_count()
        if not assignment.missing:
            return
        silent = [
            answers[node]
            for node in self.shards.network.slot_owners()
            if node in answers and answers[node].status != OK
        ]
        if silent and self.allows_partial and assignment.missing != ALL_SLOTS:
            return
        if silent:
            message_of(silent[0])
        raise Retry(UNAVAILABLE, b"CLUSTERDOWN No shard answers for slot %d" % first_slot(assignment.missing))

    def release(self) -> None:
        nodes = self.holding
        self.holding = []
        self.shards.tasks.notify(nodes, request_for(b"release", {"query": self.number}))
