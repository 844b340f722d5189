"""Clients that wait for keys: their order for each key, and when they give up.

A blocked command is run again when one of its keys has changed. If it still cannot be served, it keeps its place. So
clients are served in the order of the lists here, and no command has a second form for waiting.

Invariants: a client stands in `waiting[db][key]` for each key in its blocked_on, once; `ready` holds keys that
changed since the last serving, each once.
"""

import heapq
from itertools import islice
from typing import Final, final

from mypy_extensions import i64

from gossamer.commands.table import Command
from gossamer.engine.client import Client

SPARE_DEADLINES: Final = 64
_TYPE_OF_CATEGORY: Final = {
    "list": b"list",
    "sortedset": b"zset",
    "stream": b"stream",
    "timeseries": b"TSDB-TYPE",
}


def awaited_type(command: Command) -> bytes:
    """The type of value that a blocking command waits for; a key that holds another one does not wake it."""
    return _TYPE_OF_CATEGORY[command.categories[0]]


@final
class KeyQueue:
    """The clients that wait for one key, in order of arrival."""

    def __init__(self) -> None:
        self.clients: dict[Client, None] = {}
        # How many of them want each type of value.
        self.for_list: i64 = 0
        self.for_zset: i64 = 0
        self.for_stream: i64 = 0
        self.group_readers: i64 = 0  # XREADGROUP, TS.READ: woken by any value, and when the key is gone

    def count(self, command: Command, by: i64) -> None:
        """A client with this command has come (change 1) or left (-1)."""
        wanted = awaited_type(command)
        if wanted == b"list":
            self.for_list += by
        elif wanted == b"zset":
            self.for_zset += by
        else:
            self.for_stream += by
            if command.name == b"xreadgroup" or wanted != b"stream":
                self.group_readers += by

    def wants(self, found: bytes) -> bool:
        """Whether a value of this type wakes a client of this line; empty: the key is gone."""
        if found == b"list":
            return self.for_list + self.group_readers > 0
        if found == b"zset":
            return self.for_zset + self.group_readers > 0
        return (self.for_stream if found == b"stream" else self.group_readers) > 0

    def clients_from(self, start: i64, count: i64) -> list[Client]:
        """`count` clients from the place `start` in the line on."""
        return list(islice(self.clients, int(start), int(start + count)))


@final
class BlockedKeys:
    """The waiting rooms of all databases."""

    def __init__(self, databases: int) -> None:
        self.waiting: list[dict[bytes, KeyQueue]] = [{} for _ in range(databases)]
        self.waiting_keys: i64 = 0
        self.clients: dict[i64, Client] = {}
        self.polling: dict[i64, Client] = {}  # those with `block_polls`
        self.ready: list[tuple[int, bytes]] = []
        self.ready_set: set[tuple[int, bytes]] = set()
        # (ms of the engine's clock, client id), a heap. Entries of waits that have ended are passed over.
        self.deadlines: list[tuple[int, int]] = []

    def block(
        self, client: Client, command: Command, argv: list[bytes], keys: list[bytes], until_ms: i64
    ) -> None:
        """Put a client to wait on keys of its selected database until a time of the engine's clock (0: for ever)."""
        room = self.waiting[client.db.index]
        unique = keys if len(keys) == 1 else list(dict.fromkeys(keys))
        for key in unique:
            line = room.get(key)
            if line is None:
                line = KeyQueue()
                room[key] = line
                self.waiting_keys += 1
            line.clients[client] = None
            line.count(command, 1)
        client.blocked_argv = argv
        client.blocked_command = command
        client.blocked_on = unique
        client.blocked_db = client.db.index
        client.blocked_until_ms = until_ms
        self.clients[client.client_id] = client
        if client.block_polls:
            self.polling[client.client_id] = client
        if until_ms > 0:
            heapq.heappush(self.deadlines, (int(until_ms), int(client.client_id)))
            if len(self.deadlines) > 2 * len(self.clients) + SPARE_DEADLINES:
                self.drop_old_deadlines()

    def release(self, client: Client) -> None:
        """Take a client out of every waiting room; its blocked_argv is the caller's to use before."""
        room = self.waiting[client.blocked_db]
        command = client.blocked_command
        assert command is not None
        for key in client.blocked_on:
            line = room.get(key)
            if line is not None:
                del line.clients[client]
                line.count(command, -1)
                if not line.clients:
                    del room[key]
                    self.waiting_keys -= 1
        if client.block_polls:
            client.block_polls = False
            self.polling.pop(client.client_id, None)
        client.blocked_on = []
        client.blocked_argv = None
        client.block_last_argv = None
        client.blocked_command = None
        self.clients.pop(client.client_id, None)

    def keys_blocked_on_deletion(self) -> int:
        """The number of keys whose waiting clients are woken as well when the key is gone."""
        return sum([1 for room in self.waiting for line in room.values() if line.group_readers > 0])

    def record_modified(self, key: bytes, db_index: i64) -> None:
        """A key changed. If a client waits for it, serve_ready() will run its command again."""
        if self.waiting_keys == 0 or key not in self.waiting[db_index]:
            return
        mark = (int(db_index), key)
        if mark not in self.ready_set:
            self.ready_set.add(mark)
            self.ready.append(mark)

    def record_overwritten(self, key: bytes, db_index: i64) -> None:
        """A key got another value: clients that wait for a group of the old stream must hear that it is gone."""
        line = self.waiting[db_index].get(key)
        if line is not None and line.group_readers > 0:
            self.record_modified(key, db_index)

    def record_database_changed(self, db_index: i64) -> None:
        """All keys of a database may have changed (SWAPDB)."""
        for key in self.waiting[db_index]:
            self.record_modified(key, db_index)

    def drop_old_deadlines(self) -> None:
        """Drop the deadlines of waits that have ended but stand below an earlier deadline in the heap."""
        current: list[tuple[int, int]] = []
        for client_id, client in self.clients.items():
            if client.blocked_until_ms > 0:
                current.append((int(client.blocked_until_ms), int(client_id)))
        heapq.heapify(current)
        self.deadlines = current

    def next_deadline_ms(self) -> i64:
        """The earliest time in ms at which a blocked client gives up, 0 where none does."""
        deadlines = self.deadlines
        while deadlines:
            until, client_id = deadlines[0]
            client = self.clients.get(client_id)
            if client is not None and client.blocked_until_ms == until:
                return until
            heapq.heappop(deadlines)
        return 0

    def pop_timed_out(self, now_ms: i64) -> Client | None:
        """Take out a client whose time is over, or None."""
        until = self.next_deadline_ms()
        if until == 0 or until > now_ms:
            return None
        _, client_id = heapq.heappop(self.deadlines)
        return self.clients.get(client_id)
