"""Commands that wait: for keys, for replicas, for the disk. How they are run again, and how their wait ends.

Owns the order in which waiting clients are served. `waiting_rooms.py` knows which client waits for which key. A command
has no second form for waiting: it is run again when one of its keys has changed.

Invariant: a client whose wait has ended stands in the iteration's `resumed`, and its reply in its writer.
"""

from typing import final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.table import WRITE, Command
from gossamer.engine.access.enforcing import refusal_text
from gossamer.engine.access.users import Acl
from gossamer.engine.client import CLIENT_ACL_RESTRICTED, CLIENT_CAPA_REDIRECT, Client, LoopState
from gossamer.engine.clients.acknowledgements import Acknowledgements
from gossamer.engine.dispatch.calls import Calls
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.engine.waiting_rooms import BlockedKeys, KeyQueue, awaited_type
from gossamer.keyspace.keyspace import Keyspace
from gossamer.resp.errors import FORCED_UNBLOCK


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
            return db.found_type_name() if db.exists(key) else b""
        if not db.locate(key) or (state.hides_expired and 0 < db.found_expire() < state.now_ms):
            return b""  # an expired key is left to the next command or the expire cycle
        return db.found_type_name()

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
