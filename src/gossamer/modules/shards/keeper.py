"""This node's copy of the definitions (definitions.py): saving it, applying it, and exchanging it with other nodes."""

from contextlib import suppress
from typing import Final, final

from gossamer.base.errors import CommandError
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import ShardBackend
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.modules.shards.definitions import Definitions, Entries, packed_entries, unpacked_entries
from gossamer.modules.shards.interfaces import ShardNetwork
from gossamer.modules.shards.messages import DENIED, FAILED, OK, REJECTED, Answer, Message, request_for
from gossamer.modules.shards.operations import APPLY, JOIN, MAINTAIN
from gossamer.modules.shards.tasks import NO_LIMIT, Steps, Tasks

LOCK_LEASE_MS: Final = 30_000
EXCHANGE_PERIOD_MS: Final = 1000
DENIED_PERIOD_MS: Final = 10_000  # longer, because each refused login counts as an error on the other node
SAVE_RETRY_MS: Final = 1000
LIBRARY_POLL_MS: Final = 10
UNCHECKED_MAX: Final = 100_000
WARNING_PERIOD_MS: Final = 3_600_000


def _joined(name: bytes, one: bytes, other: bytes) -> bytes:
    content: bytes = JOIN.get()(name, one, other)
    return content


@final
class Merged:
    """A node's answer to the operation `merge`."""

    def __init__(self, message: Message) -> None:
        self.digest: bytes = message.get("digest", b"")
        self.entries: Entries = unpacked_entries(
            message.get("entries", {})
        )  # all, if the request had another digest
        self.problem: bytes | None = message.get(
            "problem"
        )  # why it cannot apply one of the entries that it was sent


@final
class Keeper:
    def __init__(
        self, engine: Engine, network: ShardNetwork, tasks: Tasks, entries: Entries, shards: ShardBackend
    ) -> None:
        self.engine: Engine = engine
        self.network: ShardNetwork = network
        self.tasks: Tasks = tasks
        self.shards: ShardBackend = shards  # for the search module's functions
        self.definitions: Definitions = Definitions(entries)
        # The entries that may differ from this node's indexes and dictionaries; None if any may.
        self.unchecked: dict[bytes, None] | None = None
        self.lock_number: int = 0  # of the command that is changing the definitions
        self.lock_peer: Client | None = None
        self.lock_until_ms: int = 0
        self.next_exchange_ms: int | None = 0  # None during one
        self.next_save_ms: int = 0  # 0 unless the last save has failed
        self.warned_ms: dict[bytes, int] = {}  # when each recent warning was logged
        network.announce(self.definitions.digest)

    def now_ms(self) -> int:
        return int(self.engine.loop_state.now_us) // 1000

    def warn(self, message: bytes) -> None:
        """Log a lasting problem, once an hour."""
        now_ms = self.now_ms()
        self.warned_ms = {each: at for each, at in self.warned_ms.items() if at > now_ms - WARNING_PERIOD_MS}
        if message not in self.warned_ms:
            self.warned_ms[message] = now_ms
            self.engine.backends.log.warning("Search definitions: " + message.decode(errors="replace"))

    def lock(self, number: int, peer: Client | None) -> bool:
        """Let one command at a time change the definitions. `peer` is the connection of the node that asks."""
        holder = self.lock_peer
        if self.now_ms() < self.lock_until_ms and not (holder is not None and holder.closed):
            return False
        self.lock_number, self.lock_peer, self.lock_until_ms = number, peer, self.now_ms() + LOCK_LEASE_MS
        return True

    def unlock(self, message: Message) -> Message:
        number: int = message.get("number", 0)
        if number == self.lock_number:
            self.lock_peer, self.lock_until_ms = None, 0
        return {}

    def merge(self, message: Message) -> Message:
        """Take another node's entries, and apply them. Returns the fields of Merged."""
        digest: bytes = message.get("digest", b"")
        entries = unpacked_entries(message.get("entries", {}))
        self.store(entries)
        problems = self.apply(message.get("skips_scan", False))
        own = self.definitions
        return {
            "digest": own.digest,
            "entries": packed_entries(own.entries if digest and digest != own.digest else {}),
            "problem": next((problems[name] for name in entries if name in problems), None),
        }

    def awaits_library(self, encoded: bytes) -> bool:
        """Whether these definitions need NumPy, which a thread is then importing."""
        # The definition of every VECTOR field has this option.
        return encoded.find(b"DISTANCE_METRIC") >= 0 and self.engine.state.awaits_library("numpy", 0.0)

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
        problems: dict[bytes, bytes] = APPLY.get()(self.shards, skips_scan) if self.has_search_data() else {}
        return problems

    def exchange(self, nodes: list[bytes], limit_ms: int) -> Steps[dict[bytes, Answer]]:
        """Leave this node with the newest definitions of these nodes, and send them to those that lack them."""
        answers = yield from self.offer(nodes, self.definitions.digest, {}, False, limit_ms)
        digest = self.definitions.digest
        behind = [
            node
            for node, answer in answers.items()
            if answer.status == OK and answer.message.get("digest") != digest
        ]
        entries: Entries = self.definitions.entries if behind else {}
        return answers | (yield from self.offer(behind, digest, entries, False, limit_ms))

    def offer(
        self, nodes: list[bytes], digest: bytes, entries: Entries, skips_scan: bool, limit_ms: int
    ) -> Steps[dict[bytes, Answer]]:
        """Call merge() on the other nodes. With a `digest`, those that have another one send their entries."""
        request = request_for(
            b"merge", {"digest": digest, "entries": packed_entries(entries), "skips_scan": skips_scan}
        )
        answers = yield {node: request for node in nodes if node != self.network.own_id()}, limit_ms
        for node, answer in answers.items():
            if answer.status == OK:
                merged = Merged(answer.message)
                self.network.record_digest(node, merged.digest)
                while any([self.awaits_library(content) for _, content in merged.entries.values()]):
                    yield LIBRARY_POLL_MS
                if merged.entries:
                    self.store(merged.entries)
            elif answer.status == DENIED or answer.status == FAILED or answer.status == REJECTED:
                self.warn(answer.error)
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
            MAINTAIN.get()(self.shards)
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
            if all([answer.status == DENIED for answer in answers.values()]):
                period_ms = DENIED_PERIOD_MS
        finally:
            self.next_exchange_ms = self.now_ms() + period_ms
