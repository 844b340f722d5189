"""Commands that wait: for keys, for replicas, for the disk. How they are run again, and how their wait ends.

Owns the order in which waiting clients are served. `engine/clients/blocking.py` knows which client waits for which
key. A command has no second form for waiting: it is run again when one of its keys has changed.

Invariant: a client whose wait has ended stands in the iteration's `resumed`, and its reply in its writer.
"""

import heapq
from itertools import islice
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.table import WRITE, Command
from gossamer.engine.access.enforcing import refusal_text
from gossamer.engine.access.users import Acl
from gossamer.engine.client import CLIENT_ACL_RESTRICTED, CLIENT_CAPA_REDIRECT, Client, LoopState
from gossamer.engine.clients.acknowledgements import Acknowledgements
from gossamer.engine.dispatch.calls import Calls
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.keyspace.keyspace import Keyspace
from gossamer.resp.errors import FORCED_UNBLOCK

# ------------------------------------------------------------------------------------------------------------
# Clients that wait for keys: their order for each key, and when they give up.
#
# A blocked command is run again when one of its keys has changed. If it still cannot be served, it keeps its place. So
# clients are served in the order of the lists here, and no command has a second form for waiting.
#
# Invariants: a client stands in `waiting[db][key]` for each key in its blocked_on, once; `ready` holds keys that
# changed since the last serving, each once.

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


# ------------------------------------------------------------------------------------------------------------


@final
class Blocking:
    """The waits of one server's clients."""

    def __init__(self, keyspace: Keyspace, blocked_keys: BlockedKeys, calls: Calls, acl: Acl) -> None:
        self.keyspace: Keyspace = keyspace
        self.blocked_keys: BlockedKeys = blocked_keys
        self.calls: Calls = calls
        self.acl: Acl = acl
        self.loop_state: LoopState = calls.loop_state
        self.acknowledgements: Acknowledgements = calls.acknowledgements
        self.slots_moved: bool = False  # since redirect() last looked

    # -- the beginning of a wait --------------------------------------------------------------------------

    def begin(self, client: Client, command: Command, argv: list[bytes]) -> None:
        """The command that ran has asked to wait."""
        keys = client.block_keys
        client.block_keys = None
        assert keys is not None
        again = client.block_argv
        client.block_argv = None
        until_ms: i64 = 0
        if client.block_timeout_ms > 0:
            until_ms = self.loop_state.clock.wake_us() // 1000 + client.block_timeout_ms
        client.blocked_request = argv
        client.commands_processed -= 1  # it counts when it ends
        self.blocked_keys.block(client, command, again or argv, keys, until_ms)

    # -- service ------------------------------------------------------------------------------------------

    def may_serve(self) -> bool:
        """A data set that is half loaded serves nobody: keys that changed stay noted until it is whole."""
        return self.calls.server_flags.bits & SERVER_LOADING == 0

    def serve_ready(self) -> None:
        """Run again, in order of arrival, the commands that wait for keys which changed."""
        blocked_keys = self.blocked_keys
        while blocked_keys.ready and self.may_serve():
            ready = blocked_keys.ready
            blocked_keys.ready = []
            blocked_keys.ready_set = set()
            for db_index, key in ready:
                line = blocked_keys.waiting[db_index].get(key)
                if line is not None:
                    self.serve_queue(line, db_index, key)

    def poll(self, writes_too: bool) -> None:
        """Run again the commands that the passing of time may serve, such as the write XREADGROUP with CLAIM."""
        for client in list(self.blocked_keys.polling.values()):
            command = client.blocked_command
            if command is not None and (writes_too or not command.flags & WRITE):
                self.run_again(client)

    def serve_queue(self, line: KeyQueue, db_index: i64, key: bytes) -> None:
        """Let those who wait for a key try in turn; nobody else is asked once nothing is left for them."""
        found = self.type_of(db_index, key)
        stayed: i64 = 0
        count: i64 = 1
        while line.wants(found):
            clients = line.clients_from(stayed, count)
            if not clients:
                return
            count *= 4
            for client in clients:
                command = client.blocked_command
                if command is None:
                    continue
                if client.is_dropped:
                    pass  # it would never get what it took
                elif found == awaited_type(command):
                    client.ready_key = key if not client.limits.compat.since_72 else None
                    self.run_again(client)
                    client.ready_key = None
                    found = self.type_of(db_index, key)
                elif command.name == b"xreadgroup":
                    self.end_group_read(client)
                elif client.block_last_argv is not None:
                    self.end(client, None)
                if client in line.clients:
                    stayed += 1
                if not line.wants(found):
                    return

    def type_of(self, db_index: i64, key: bytes) -> bytes:
        """The name of a key's type; empty where there is no such key."""
        db = self.keyspace.databases[db_index]
        state = db.state
        if not state.limits.compat.since_72:
            return db.found_type_name(key) if db.exists(key) else b""
        if not db.locate(key) or (state.hides_expired and 0 < db.found_expire(key) < state.now_ms):
            return b""  # an expired key is left to the next command or the expire cycle
        return db.found_type_name(key)

    def end_group_read(self, client: Client) -> None:
        """The stream for whose group a client waited is gone: an error ends the wait, the command's own since 7.2."""
        if not client.limits.compat.since_72:
            self.end(client, b"UNBLOCKED the stream key no longer exists")
        else:
            self.run_again(client)

    def run_again(self, client: Client) -> None:
        """Run a blocked client's command once more; it stays where it is if it still cannot be served."""
        command = client.blocked_command
        argv = client.blocked_argv
        assert command is not None and argv is not None
        calls = self.calls
        state = calls.state
        effects = calls.effects
        mark: i64 = len(client.reply.out)
        until_ms: i64 = client.blocked_until_ms
        dirty: i64 = state.dirty
        started_us: i64 = self.loop_state.clock.now_us()
        self.run_function(client, command, argv, mark)
        wrote: bool = state.dirty > dirty
        if client.block_keys is not None:
            client.block_keys = None
            client.blocked_until_ms = until_ms
            if client.propagated is not None or effects.waiting:
                calls.collect_effects(client, argv, False)
            return
        self.blocked_keys.release(client)
        client.drop_unwanted_reply(mark)
        client.last_interaction_us = self.loop_state.now_us
        elapsed_us: i64 = self.loop_state.clock.now_us() - started_us
        calls.logs.record_served(client, command, elapsed_us)
        calls.meter(client, command, argv, elapsed_us, i64(len(client.reply.out)) - mark)
        if client.propagated is not None or (effects.feeds and (wrote or effects.waiting)):
            calls.collect_effects(client, argv, wrote)
        client.send_kept_pushes()
        self.unblock(client)

    def run_function(self, client: Client, command: Command, argv: list[bytes], mark: i64) -> None:
        """The command's function, if its client may still run it; `mark`: where its reply begins."""
        function = command.function
        assert function is not None
        outer = self.loop_state.running
        self.loop_state.running = client
        try:
            refusal = self.refusal(client, command, argv) if client.limits.compat.since_72 else None
            if refusal is None:
                function(client, argv)
            else:
                client.reply.error(refusal)
                self.calls.statistics.record_error(client.reply.out, mark)
                command.rejected_calls += 1
                if command.calls > 0:
                    command.calls -= 1  # it was counted when it began to wait
        except CommandError as error:
            client.reply.out.truncate(mark)
            client.reply.error(error.message)
            self.calls.statistics.record_error(client.reply.out, mark)
            command.failed_calls += 1
            client.block_keys = None
        except Exception as bug:
            self.calls.answer_bug(client, command, mark, bug)
        self.loop_state.running = outer

    def refusal(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        """Why a request that waited may not run here any more."""
        if client.flags & CLIENT_ACL_RESTRICTED:
            denied = refusal_text(self.acl, client, command, argv)
            if denied is not None:
                return denied
        cluster = self.calls.backends.cluster
        return None if cluster is None else cluster.refusal_of_woken(client, command, argv)

    def serve_acknowledged(self) -> bool:
        """End the waits for replicas and the disk that have what they wait for; whether a held command has run."""
        ran = False
        for client, error, was_held in self.acknowledgements.pop_served():
            self.end(client, error)
            ran = ran or was_held
        return ran

    # -- the end of a wait without service ----------------------------------------------------------------

    def end(self, client: Client, error: bytes | None) -> None:
        """End a wait without service: by its timeout (error None) or by CLIENT UNBLOCK ... ERROR."""
        command = client.blocked_command
        if command is None:
            return
        if error is None and client.block_last_argv is not None:
            client.blocked_argv = client.block_last_argv
            self.run_again(client)
            return
        self.blocked_keys.release(client)
        mark: i64 = len(client.reply.out)
        if error is not None:
            client.reply.error(error)
            self.calls.statistics.record_error(client.reply.out, mark)
            if client.limits.compat.unblocking_is_rejection:
                command.rejected_calls += 1
            else:
                command.failed_calls += 1
        elif not self.acknowledgements.answer(client, command):
            client.reply.null_array()
        if client.limits.compat.since_72:
            self.calls.logs.record_served(client, command, 0)
        client.drop_unwanted_reply(mark)
        self.unblock(client)

    def unblock(self, client: Client) -> None:
        """The client has its reply and may go on."""
        client.commands_processed += 1
        client.mark_pending()
        self.loop_state.resumed.append(client)

    def time_out(self) -> None:
        """Give up the waits whose time is over."""
        while True:
            client = self.blocked_keys.pop_timed_out(self.loop_state.now_us // 1000)
            if client is None:
                return
            self.end(client, None)

    def redirect(self) -> None:
        """Slots moved, or the cluster went down: whoever waits in vain now hears where to go."""
        self.slots_moved = False
        cluster = self.calls.backends.cluster
        if cluster is None:
            return
        for client in list(self.blocked_keys.clients.values()):
            refusal = cluster.refusal_of_waiting(client)
            if refusal is not None:
                self.end(client, refusal)

    def unblock_all_on_role_change(self, primary: tuple[bytes, int] | None) -> None:
        """Another server decides what is written from now on: who waited here has to ask there.

        Given its address, readers that said READONLY stay, and clients that follow redirections get one.
        """
        for client in list(self.blocked_keys.clients.values()):
            command = client.blocked_command
            if primary is not None and command is not None and len(command.keys) > 0:
                if client.reads_replica and not command.flags & WRITE:
                    continue
                if client.flags & CLIENT_CAPA_REDIRECT:
                    self.end(client, b"REDIRECT " + primary[0] + b":%d" % primary[1])
                    continue
            self.end(client, FORCED_UNBLOCK)
            client.close_soon()
