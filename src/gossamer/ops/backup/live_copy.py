"""Copies a live system into another server or cluster. The copy follows its source until told to switch.

Owns how writes of the source become writes of the target, which may be another kind of server with other
shards. Must not know how the source is received (replica_feed.py), nor how keys of a snapshot are written
(restore_target.py).

Each shard of the source has a thread, which writes the snapshot and then the stream, in order. If the target
cannot do a write, the copy ends: no write is skipped silently. A lost connection to the target ends it too,
because nobody knows which writes were done.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.base.limits import Limits
from gossamer.ops.backup.create import shards_to_save
from gossamer.ops.backup.primaries import ShardNodes
from gossamer.ops.backup.restore import MARKER, Chooser, Options, Part, pour
from gossamer.ops.backup.restore_target import LiveSink, RestoreError
from gossamer.ops.common.client import Connection, Word, info_fields, text_of
from gossamer.ops.common.discovery import Connect, Shard, discover
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.data.replica_feed import ReplicaFeed
from gossamer.resp.parser import RequestParser
from gossamer.resp.reply_reader import ErrorReply

TURN_S: Final = 0.1
PAUSE_MS: Final = 60_000
DRAIN_S: Final = 50.0
SHOWN_CHARACTERS: Final = 80
IGNORED: Final = frozenset((b"PING", b"REPLCONF"))
SPLIT: Final = {b"DEL": 1, b"UNLINK": 1, b"MSET": 2}  # can be split by key -> words for each key
EVERYWHERE: Final = frozenset((b"FUNCTION", b"SCRIPT", b"FLUSHALL", b"FLUSHDB"))

Say = Callable[[str], None]


class Applier:
    """Applies the writes of one source shard to the target."""

    def __init__(self, sink: LiveSink, is_only: bool) -> None:
        self.sink = sink
        self.is_only = is_only
        self.parser = RequestParser(Limits())
        self.db_index = 0
        self.positions: dict[bytes, tuple[int, int, int, bool]] = {}
        self.pending: dict[Address, list[list[Word]]] = {}
        if sink.is_cluster():
            self.read_positions()

    def read_positions(self) -> None:
        """Ask the target where the keys are in the arguments of each command."""
        reply = self.sink.node(self.sink.owners[0]).connection.call("COMMAND")
        for row in reply if isinstance(reply, list) else []:
            flags = {text_of(flag) for flag in row[2]}
            self.positions[text_of(row[0]).upper().encode()] = (
                row[3],
                row[4],
                row[5],
                "movablekeys" in flags,
            )

    def feed(self, data: bytes) -> None:
        """Apply all complete commands that have arrived. Raises RestoreError if the target refuses one."""
        self.parser.feed(data)
        while (argv := self.parser.next()) is not None:
            name = argv[0].upper()
            if name == b"SELECT":
                self.select(int(argv[1]))
            elif name not in IGNORED:
                self.take(name, argv)
        self.flush()

    def select(self, db_index: int) -> None:
        if self.sink.is_cluster():
            if db_index:
                raise RestoreError(f"the source writes into database {db_index}, and a cluster has one alone")
        elif db_index != self.db_index:
            self.put(self.sink.owners[0], ["SELECT", db_index])
        self.db_index = db_index

    def take(self, name: bytes, argv: list[bytes]) -> None:
        if name in (b"FLUSHALL", b"FLUSHDB") and not self.is_only:
            raise RestoreError("a shard of the source was emptied; the target has other shards: copy anew")
        if not self.sink.is_cluster():
            self.put(self.sink.owners[0], [*argv])
        elif name in (b"MULTI", b"EXEC"):
            pass  # the commands of a transaction may belong to several nodes
        elif name in EVERYWHERE:
            for address in dict.fromkeys(self.sink.owners):
                self.put(address, [*argv])
        elif name in SPLIT and len(argv) > 1 + SPLIT[name]:
            step = SPLIT[name]
            for place in range(1, len(argv), step):
                self.put(self.sink.owner_of(argv[place]), [argv[0], *argv[place : place + step]])
        else:
            self.put(self.owner_of_all(name, argv), [*argv])

    def owner_of_all(self, name: bytes, argv: list[bytes]) -> Address:
        """The node that owns all keys of a command. The keys must share a slot."""
        first, last, step, moves = self.positions.get(name, (0, 0, 0, False))
        keys: Sequence[object] = []
        if moves:
            keys = self.sink.node(self.sink.owners[0]).connection.call("COMMAND", "GETKEYS", *argv)  # type: ignore[assignment]
        elif first:
            keys = argv[first : len(argv) + last + 1 if last < 0 else last + 1 : step]
        names = [key for key in keys if isinstance(key, bytes)]
        if len({int(key_slot(key)) for key in names}) > 1:
            raise RestoreError(f"keys of several slots in one command, which no cluster does: {shown(argv)}")
        return self.sink.owner_of(names[0]) if names else self.sink.owners[0]

    def put(self, address: Address, request: list[Word]) -> None:
        self.pending.setdefault(address, []).append(request)

    def flush(self) -> None:
        pending, self.pending = self.pending, {}
        for address, requests in pending.items():
            replies = self.sink.node(address).connection.call_each(requests)
            for request, reply in zip(requests, replies, strict=True):
                answer: object = reply
                if isinstance(reply, ErrorReply) and reply.code() in (b"MOVED", b"ASK", b"TRYAGAIN"):
                    answer = self.sink.follow_slot(request, reply)
                failures = (
                    [each for each in answer if isinstance(each, ErrorReply)]
                    if isinstance(answer, list)
                    else []
                )
                if isinstance(answer, ErrorReply):
                    failures = [answer]
                if failures:
                    reason = failures[0].message.decode("utf-8", "replace")
                    raise RestoreError(f"{address} refuses a write of the source: {shown(request)}: {reason}")


def shown(words: Sequence[Word]) -> str:
    """The beginning of a command, for a message."""
    texts = [
        word.decode("utf-8", "backslashreplace") if isinstance(word, bytes) else str(word) for word in words
    ]
    text = " ".join(texts[:4])
    return text[:SHOWN_CHARACTERS] + (" ..." if len(text) > SHOWN_CHARACTERS or len(texts) > 4 else "")


class ShardCopy:
    """Copies one shard of the source, in its own thread."""

    def __init__(self, copy: LiveCopy, shard: Shard) -> None:
        self.copy = copy
        self.shard = shard
        self.feed = ReplicaFeed(
            ShardNodes(copy.source, shard, copy.connect), copy.source.access, copy.connect
        )
        self.is_live = threading.Event()
        self.problem: Exception | None = None
        self.keys = 0
        self.done_offset = -1
        self.thread = threading.Thread(target=self.run, name=f"copy of {shard.primary.address}")

    def run(self) -> None:
        sink: LiveSink | None = None
        try:
            sink = LiveSink(self.copy.target, True, self.copy.connect)
            snapshot = self.feed.begin()
            part = Part(
                str(self.shard.primary.address), -1, int(time.time() * 1000), lambda: Kept(snapshot.read)
            )
            pour(part, sink, Chooser(Options(ttl="keep"), 0), self.copy.progress)
            while snapshot.read(1 << 18):
                pass
            if sink.result.losses:
                raise RestoreError(f"the target cannot hold all of it: {', '.join(sink.result.losses)}")
            self.keys = sink.result.written
            for pending in sink.nodes.values():
                sink.select(pending, 0)
            applier = Applier(sink, len(self.copy.shards) == 1)
            while not self.copy.stopping.is_set():
                data = self.feed.read(TURN_S)
                if data:
                    applier.feed(data)
                self.done_offset = self.feed.offset
                if self.feed.is_live():
                    self.is_live.set()
        except Exception as error:  # kept for the watching thread: no caller would see it here
            self.problem = error
        finally:
            self.feed.close()
            if sink is not None:
                sink.close()
            self.is_live.set()


class Kept:
    """A snapshot whose connection stays open after the end: the stream follows on the same connection."""

    def __init__(self, read: Callable[[int], bytes]) -> None:
        self.read = read

    def close(self) -> None:
        pass


class LiveCopy:
    """The copy of all shards."""

    def __init__(
        self, source: Target, target: Target, progress: Progress, say: Say, connect: Connect = Connection
    ) -> None:
        self.source = source
        self.target = target
        self.progress = progress
        self.say = say
        self.connect = connect
        self.stopping = threading.Event()
        self.shards = [ShardCopy(self, shard) for shard in shards_to_save(discover(source, connect))]

    def check_problem(self) -> None:
        for shard in self.shards:
            if shard.problem is not None:
                raise shard.problem

    def run(self, stop: threading.Event, switch: threading.Event) -> None:
        """Follow the source until told to stop or to switch.

        Before a switch, writes to the source are paused, and the target gets all earlier ones.
        """
        sink = LiveSink(self.target, False, self.connect)
        try:
            count = sink.key_count()
            if count:
                broken_off = sink.call(MARKER, "EXISTS", MARKER)
                reason = "a copy was broken off there" if broken_off else f"it holds {count:,} keys"
                raise RestoreError(f"{self.target}: {reason}; a copy needs an empty target (FLUSHALL)")
            sink.call(MARKER, "SET", MARKER, f"copy of {self.source}")
            self.follow(stop, switch)
            sink.call(MARKER, "DEL", MARKER)
        finally:
            self.stopping.set()
            for shard in self.shards:
                if shard.thread.ident is not None:
                    shard.thread.join()
            sink.close()

    def follow(self, stop: threading.Event, switch: threading.Event) -> None:
        for shard in self.shards:
            shard.thread.start()
            while not shard.is_live.wait(TURN_S):
                if stop.is_set():
                    raise RestoreError("stopped before all was copied")
            self.check_problem()
            self.say(f"{shard.shard.primary.address}: {shard.keys:,} keys copied")
        self.say(f"{self.target} follows {self.source}")
        while not stop.is_set() and not switch.is_set():
            stop.wait(TURN_S)
            self.check_problem()
        if switch.is_set():
            self.drain()

    def drain(self) -> None:
        """Pause writes to the source, and wait until the target has all earlier ones."""
        goals: list[tuple[ShardCopy, int]] = []
        for shard in self.shards:
            primary = shard.feed.nodes()[-1]
            with self.connect(primary.address, self.source.access) as connection:
                connection.call("CLIENT", "PAUSE", PAUSE_MS, "WRITE")
                fields = info_fields(text_of(connection.call("INFO", "replication")))
            goals.append((shard, int(fields["master_repl_offset"])))
        deadline_s = time.monotonic() + DRAIN_S
        while any(shard.done_offset < goal for shard, goal in goals):
            self.check_problem()
            if time.monotonic() > deadline_s:
                raise RestoreError(
                    "the last writes did not arrive in time; the source takes writes again soon"
                )
            time.sleep(TURN_S / 10)
        self.say(
            f"{self.target} has every write of {self.source}, which takes none for {PAUSE_MS // 1000} s: "
            "point the clients to the new place now"
        )
