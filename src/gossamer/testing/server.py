"""`gossamer.Server`: one server for a test, with everything that a test may want to do to it.

Owns the server's lifecycle: its directives, its files, and the state that reset() restores. Requests run in the
thread that sends them, without a socket. Once `url` or `port` is read, a thread also serves clients on that port.
The server runs as an Instance of a Runtime, which provides its clock and in-memory network (runtime/runtime.py).
"""

from __future__ import annotations

import atexit
import errno
import weakref
from collections.abc import Mapping
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, Self, cast

from gossamer.base.errors import CommandError
from gossamer.config.config import SetError
from gossamer.engine.interfaces import DebuggerBackend
from gossamer.replication.primary_link import CONNECTED
from gossamer.replication.quorum.messages import FOLLOWER, OFF, PENDING
from gossamer.testing.clock import TestClock, is_untouched
from gossamer.testing.directives import NEED_A_PROCESS, OF_ONE_SERVER, Options, Value
from gossamer.testing.faults import Fault, commands_named
from gossamer.testing.mock_routes import Routes
from gossamer.testing.process.server import InChildProcess
from gossamer.testing.runtime import handover
from gossamer.testing.runtime.baseline import Baseline
from gossamer.testing.runtime.forks import watch_forks
from gossamer.testing.runtime.history import History, busy_clients
from gossamer.testing.runtime.host import Directory
from gossamer.testing.runtime.migration_targets import MOCKS, InProcessMigrationTargets
from gossamer.testing.runtime.runtime import LOCAL, DataInstance, Runtime
from gossamer.testing.runtime.state import Snapshot, capture, restore
from gossamer.testing.startable import NOT_STARTED, Startable
from gossamer.testing.transport.sockets import ClientSocket

if TYPE_CHECKING:
    import redis
    import redis.asyncio

WAIT_S = 120.0  # in the servers' time
BUSY_AFTER_S = 0.25  # then reset() aborts another thread's command, such as an endless script

watch_forks()


class Server(Startable):
    """One server in this process. `with Server(maxmemory="10mb") as server: ...`, or start() and stop()."""

    def __new__(cls, *positional: Any, process: bool = False, **options: Any) -> Self:
        """`process=True`: run the server in its own process."""
        if process and cls is Server:
            return cast(Self, super().__new__(ProcessServer))
        return super().__new__(cls)

    def __init__(
        self,
        *,
        compat: str = "redis:7.2",
        data: str | Path | None = None,
        users: Mapping[str, str] | None = None,
        tls: Any = None,
        seed: int | None = None,
        process: bool = False,
        replicas: int = 0,
        **directives: Value,
    ) -> None:
        """`data`: an RDB file or a directory with an AOF to start from. It is copied, never modified.

        `users`: ACL SETUSER rules by user name. `tls`: a trustme.CA, or a certificate with its key. `replicas`: the
        number of replicas. `seed`: seeds all random choices of the server and of fail(). All other options are
        redis.conf directives, with `_` for `-`. The files in `dir` outlive the server.
        """
        self.options = self.own_options = Options(compat, data, users, tls, replicas, seed, **directives)
        self.check(self.options)
        self.wanted_port = self.own_port = self.options.port
        self.runtime = Runtime(TestClock(), seed)
        self.own_seed = self.runtime.seed
        self.instance: DataInstance | None = None
        self._baseline: Baseline | None = None  # lets reset() keep the instance
        self.has_ended = False
        self.owner: object = None  # kept alive, because freeing it would stop this server
        self.keeps_connections = False  # idle TCP connections survive reset()
        self._pools: weakref.WeakSet[Any] = weakref.WeakSet()  # of its clients; the plugin retires them
        self._test_number = 0  # raised by the plugin after each test
        self.faults: list[Fault] = []
        self.history: History | None = None
        self.replicas: list[Node] = []

    def check(self, options: Options) -> None:
        """Raise ValueError for options that this kind of server cannot honour."""
        options.refuse(NEED_A_PROCESS, "needs process=True")

    # -- lifecycle ----------------------------------------------------------------------------------------

    def start(self) -> Self:
        """Start the server, empty unless `data` or `dir` was given."""
        try:
            with self.runtime.lock:
                self.begin()
        except BaseException:
            self.stop()
            raise
        return self

    def begin(self) -> None:
        if self.instance is None:
            self.add_instance(self.options.new_directory())
            if self.options.is_plain() and not isinstance(self, Node):
                self._baseline = Baseline(self.running())
            del self.replicas[self.options.replicas :]
            if self.options.replicas:
                self.add_replicas()
            if self.options.dir is not None:
                atexit.register(self.stop)

    def add_replicas(self) -> None:
        """Start the replicas. They share the clock with this server, and a test can kill each of them."""
        runtime, options = self.runtime, self.options
        runtime.clock.start_stepping()
        while len(self.replicas) < options.replicas:
            self.replicas.append(Node(runtime, runtime.ports.reserve_port(), seed=0))
        for replica in self.replicas:
            replica.options = options.for_replica((LOCAL, self.port))
            replica.start()
        self.wait_for_replicas()

    def wait_for_replicas(self) -> None:
        """Step the clock until every running replica has all data of this server."""
        engine = self.running().server.engine
        self.runtime.wait_for(
            lambda: all(
                r.follows(engine.backends.replication.offset()) and r.is_in_quorum()
                for r in self.replicas
                if r.is_running
            ),
            WAIT_S,
            "the replicas",
        )

    def is_in_quorum(self) -> bool:
        """Whether the server leads its quorum group or follows the leader. True without `durability quorum`."""
        quorum = self.running().server.replication.quorum
        machine = quorum.machine
        if machine.state != FOLLOWER:
            return (machine.is_serving and not machine.is_stalled) or machine.state in (OFF, PENDING)
        if machine.upstream is not None and machine.upstream.state in (OFF, PENDING):
            return True
        is_member = machine.is_member(machine.vote.member_id)
        return is_member and machine.upstream is not None and machine.upstream.committed > 0

    def add_instance(self, directory: Directory) -> None:
        self.instance = self.join_runtime(directory)
        if self.wanted_port:
            self.listen()
        primary = self.instance.server.config.primary()
        if primary is not None:
            self.runtime.external_targets = {(primary[0].decode(), primary[1])}
        if not directory.is_own or any(map(self.options.has, OF_ONE_SERVER)):
            self.runtime.serve()  # so that save points and sockets are served while no client is calling
        if self.history is not None:
            self.record()

    def join_runtime(self, directory: Directory) -> DataInstance:
        """Start the server in the Runtime, with in-process substitutes for MIGRATE and the Lua debugger."""
        instance = self.runtime.add(self.options.lines(directory), self.options.compat, directory)
        backends = instance.server.engine.backends
        backends.migration_targets = InProcessMigrationTargets(self.runtime, backends.migration_targets)
        backends.debugger = DebuggerBackend()  # the real Lua debugger would fork
        return instance

    def stop(self) -> None:
        """Stop the server. With `dir` it saves as SHUTDOWN does, or raises OSError; else its files are deleted."""
        try:
            self.runtime.close()
        finally:
            self.forget()

    def forget(self) -> None:
        """Clean up after the instances have stopped."""
        if self.options.dir is not None:
            atexit.unregister(self.stop)
        for server in (self, *self.replicas):
            server.end_faults()
            instance, server.instance, server._baseline = server.instance, None, None
            if instance is not None:
                server.has_ended = True
                instance.directory.remove()

    def kill(self) -> None:
        """Stop as if by `kill -9`: connections are lost and nothing is saved. The files remain for restart()."""
        with self.runtime.lock:
            self.running().kill()

    def pause(self) -> None:
        """Stop answering, as after SIGSTOP. Connections stay open."""
        with self.runtime.lock:
            self.running().is_paused = True

    def resume(self) -> None:
        """Continue after pause()."""
        with self.runtime.lock:
            self.running().is_paused = False
            self.runtime.iterate_due()

    def drop_clients(self) -> None:
        """Close every client connection. The server keeps running."""
        with self.runtime.lock:
            for client in list(self.running().server.engine.clients.values()):
                client.transport.close()

    def restart(self) -> None:
        """Start again in the same directory and on the same port, after kill() or SHUTDOWN."""
        with self.runtime.lock:
            instance = self.running()
            if not instance.is_stopped:
                instance.run(lambda: instance.server.shut_down(None, True, instance.directory.is_own))
                instance.iterate()
                if not instance.is_stopped:
                    raise OSError("\n".join(["the server refuses to shut down:", *self.log[-5:]]))
            self.add_instance(instance.directory)

    def reset(self) -> None:
        """Return to the state after start(): keys, users, functions, settings, faults, clients and clock.

        The port stays. Files in `dir` are never deleted, so such a server loads its data again.
        """
        self.start_fresh(self.options)

    def become(self, **options: Any) -> None:
        """Like reset(), with other options and the same port. Without options, the original ones apply again."""
        wanted = Options(**options) if options else self.own_options
        self.check(wanted)
        self.start_fresh(wanted)

    def _restore_baseline(self) -> bool:
        """Reset the instance, unless the test has done what only a new one undoes. Returns whether it did."""
        runtime, baseline = self.runtime, self._baseline
        if baseline is None or not runtime.lock.acquire(timeout=BUSY_AFTER_S):
            return False
        try:
            if self.faults or not (is_untouched(runtime.clock) and baseline.is_restorable()):
                return False
            idle = handover.detach_idle(baseline.instance) if self.keeps_connections else []
            try:
                baseline.restore()
            finally:
                handover.attach(baseline.instance, idle)
            if self.history is not None:
                self.history.clear()
            return True
        finally:
            runtime.lock.release()

    def start_fresh(self, options: Options) -> None:
        if options is self.options and self._restore_baseline():
            return
        runtime, instance, idle = self.runtime, self.instance, []
        runtime.stop_thread()
        with runtime.lock:
            self.wanted_port = options.port or self.own_port
            if instance is not None:
                handover.keep_port(instance, self.wanted_port)
                if self.keeps_connections and options.tls is None:
                    idle = handover.detach_idle(instance)
            try:
                try:
                    runtime.end_instances()
                finally:
                    self.forget()
                self.options = options
                runtime.clock.reset()
                runtime.seed = self.own_seed if options.seed is None else options.seed
                runtime.random.seed(runtime.seed)
                self.begin()
            finally:
                handover.attach(self.instance, idle)

    def is_started(self) -> bool:
        return self.instance is not None

    def running(self) -> DataInstance:
        """The server's Instance, which may have been killed. Raises RuntimeError if the server is not started."""
        if self.instance is None:
            raise RuntimeError(NOT_STARTED)
        return self.instance

    # -- clients ------------------------------------------------------------------------------------------

    def client(self, **options: Any) -> redis.Redis:
        """A redis.Redis without a socket; `options` are redis-py's."""
        from gossamer.testing.transport.connections import new_client

        client = new_client(partial(self._connect_for, self._test_number), self.wanted_port or 6379, options)
        self._pools.add(client.connection_pool)
        return client

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """A redis.asyncio.Redis without a socket."""
        from gossamer.testing.transport.connections import new_async_client

        client = new_async_client(
            partial(self._connect_for, self._test_number), self.wanted_port or 6379, options
        )
        self._pools.add(client.connection_pool)
        return client

    def _connect_for(self, test_number: int, host: str, port: int) -> ClientSocket:
        """connect() for a client, and for every pool that copies its settings, as RQ's does."""
        if test_number != self._test_number:
            from gossamer.testing.transport.connections import refuse_kept_client

            refuse_kept_client()
        return self.connect(host, port)

    def close_async(self, client: redis.asyncio.Redis) -> None:
        """Close an async client's connections without a running event loop."""
        from gossamer.testing.transport.connections import close_async

        close_async(client)

    def mocked(self) -> AbstractContextManager[None]:
        """Inside the `with` block, redirect every redis-py and valkey-py connection here, even those already open."""
        from gossamer.testing.mocking import mocked

        return mocked(Routes(self.connect))

    def end_mocks(self) -> None:
        for mock in [mock for mock in MOCKS if mock.routes.default == self.connect]:
            mock.end()

    def connect(self, host: str = LOCAL, port: int = 0) -> ClientSocket:
        """A connection in this process, whatever the address.

        Raises ConnectionRefusedError after kill() and stop().
        """
        runtime = self.runtime
        with runtime.lock:
            if self.instance is None and self.has_ended:
                raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
            instance = self.running()
            if instance.is_stopped:
                raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
            sock = ClientSocket(runtime, (LOCAL, runtime.network.new_port()), (LOCAL, self.wanted_port))
            instance.connect(sock)
            return sock

    @property
    def port(self) -> int:
        """The TCP port for other processes and clients. The server starts listening on first access."""
        if not self.wanted_port:
            with self.runtime.lock:
                self.running()
                self.listen()
        return self.wanted_port

    @property
    def url(self) -> str:
        """The server's URL. As with `port`, the server starts listening on first access."""
        return self.options.url(self.port, self.running().directory.path)

    def listen(self) -> None:
        """Start listening, on the same port as before if there was one."""
        with self.runtime.lock:
            if not self.wanted_port:
                self.wanted_port = self.own_port = self.runtime.ports.reserve_port()
            if self.running().is_stopped:
                return
            name = b"port" if self.options.tls is None else b"tls-port"
            try:
                self.running().server.config.set([(name, b"%d" % self.wanted_port)])
            except SetError as error:
                raise CommandError(b" ".join([error.reply, *map(str.encode, self.log[-1:])])) from None
            self.runtime.serve()

    # -- test controls ------------------------------------------------------------------------------------

    @property
    def clock(self) -> TestClock:
        """The server's time: `clock.shift(seconds)`."""
        return self.runtime.clock

    @property
    def seed(self) -> int:
        return self.runtime.seed

    @property
    def pid(self) -> int:
        """The id of the server's own process."""
        raise AttributeError("only a server with process=True has a pid")

    @property
    def log(self) -> list[str]:
        """The last lines of the server's log."""
        return list(self.running().log.lines)

    @property
    def directory(self) -> str:
        """The path of the directory with the server's files."""
        return self.running().directory.path_of("")

    def execute(self, *words: Value) -> Any:
        """Run a command with all permissions. The reply consists of bytes, numbers and lists. Raises CommandError."""
        argv = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        with self.runtime.lock:
            instance = self.running()
            if instance.is_stopped:
                raise ConnectionRefusedError(errno.ECONNREFUSED, "the server has ended: restart() it")
            replication = instance.server.engine.backends.replication
            before = replication.offset()
            try:
                reply = instance.run(lambda: instance.execute(argv))
                has_written = replication.offset() != before  # the iteration may add the writes of others
            finally:
                self.runtime.iterate()
            if has_written:
                self.wait_for_commit(instance, before)
            return reply

    def wait_for_commit(self, instance: DataInstance, before: int) -> None:
        """With `durability quorum`, wait until the write is committed, as a client would."""
        offset = instance.server.engine.backends.replication.offset()
        if offset == before or not instance.server.engine.reply_hold.is_serving:
            return
        machine = instance.server.replication.quorum.machine
        if machine.committed < offset and instance.is_runnable():
            self.runtime.wait_for(
                lambda: machine.committed >= offset or not machine.is_serving, WAIT_S, "a commit"
            )
            if not machine.is_serving:
                raise ConnectionResetError(errno.ECONNRESET, "no majority has confirmed the write")

    def fail(
        self,
        command: str,
        error: str = "ERR failed by the test",
        times: int | None = None,
        after: int = 0,
        chance: float = 1,
        delay: float = 0,
    ) -> Fault:
        """Make a command fail (`"*"`: all). `error`: a message, a code, or `"CLOSE"` to close the connection.

        `times`: the maximum number of failures. `after`: the number of calls that succeed first. `chance`: the
        probability of a failure (seeded). `delay`: seconds before the command runs, during which all clients wait.
        With an empty `error`, calls are only counted and delayed.
        """
        if min(times or 0, after, delay) < 0 or not 0 <= chance <= 1:
            raise ValueError("times, after and delay must not be negative, and chance must be from 0 to 1")
        with self.runtime.lock:
            instance = self.running()
            chosen = commands_named(instance.server.engine.commands.by_name, command)
            fault = Fault(
                chosen,
                error,
                times,
                after,
                chance,
                self.runtime.random,
                lambda: self.runtime.delay(instance, delay),
            )
            self.faults.append(fault)
            return fault

    def end_faults(self) -> None:
        for fault in self.faults:
            fault.end()
        self.faults = []

    def record(self) -> None:
        """Keep the last commands for describe()."""
        with self.runtime.lock:
            engine = self.running().server.engine
            if self.history is not None and self.history.engine is engine:
                self.history.clear()
            else:
                self.history = History(engine)

    def busy_clients(self) -> list[str]:
        """Clients that are blocked, subscribed or in a transaction, as CLIENT LIST shows them."""
        with self.runtime.lock:
            instance = self.instance
            return [] if instance is None or instance.is_stopped else busy_clients(instance.server.engine)

    def describe(self, commands: int = 50, log_lines: int = 20) -> list[str]:
        """Diagnostics for a failed test: address, seed, recent commands and log."""
        if not self.is_started():
            return [f"not running, seed: {self.seed}"]
        address = f"url: {self.url}" if self.wanted_port else "no port"
        lines = [f"{address}, seed: {self.seed}"]
        if self.history is not None:
            lines += ["last commands:", *[f"  {line}" for line in list(self.history.lines)[-commands:]]]
        return [*lines, "log:", *[f"  {line}" for line in self.log[-log_lines:]]]

    def snapshot(self) -> Snapshot:
        """A copy of everything that the server holds now, for rollback()."""
        with self.runtime.lock:
            return self.running().run(lambda: capture(self.running().server, self.execute))

    def rollback(self, snapshot: Snapshot) -> None:
        """Restore a snapshot: keys with their expire times, functions, users and settings."""
        with self.runtime.lock:
            self.running().run(lambda: restore(self.running().server, self.execute, snapshot))
            self.runtime.iterate()


class ProcessServer(InChildProcess, Server):
    """A server in a child process: for a real `kill -9`, forking workers, or measurements."""


class Node(Server):
    """One server of a group. kill(), restart(), pause(), fail(), client() and execute() affect only it."""

    def __init__(self, runtime: Runtime, port: int, **options: Any) -> None:
        super().__init__(**options)
        self.runtime = runtime
        self.wanted_port = port
        self.files: dict[str, str] = {}  # written before its first start

    def add_instance(self, directory: Directory) -> None:
        for name, text in self.files.items():
            Path(directory.path_of(name)).write_bytes(text.encode())
        self.files = {}
        self.open_instance(directory)
        if self.history is not None:
            self.record()

    def open_instance(self, directory: Directory) -> None:
        self.options.directives["port"] = self.wanted_port
        self.instance = self.join_runtime(directory)

    def stop(self) -> None:
        """Stop this server. The others keep running."""
        with self.runtime.lock:
            if self.instance is not None:
                self.instance.end()
            self.forget()

    def start_fresh(self, options: Options) -> None:
        self.stop()
        self.options = options
        self.start()

    def listen(self) -> None:
        """Nothing to do: a node listens from the beginning."""

    @property
    def port(self) -> int:
        return self.wanted_port

    @property
    def is_running(self) -> bool:
        return self.instance is not None and not self.instance.is_stopped

    @property
    def is_primary(self) -> bool:
        """Whether the node believes that it is a primary."""
        return self.is_running and not self.running().server.engine.is_replica

    def follows(self, offset: int) -> bool:
        """Whether this is a connected replica that has its primary's stream up to `offset`."""
        server = self.running().server
        return (
            server.replication.link.state == CONNECTED
            and server.engine.backends.replication.offset() >= offset
        )

    def __repr__(self) -> str:
        state = "gone" if not self.is_running else "primary" if self.is_primary else "replica"
        return f"<{type(self).__name__} {LOCAL}:{self.wanted_port} {state}>"


class Mockable(Protocol):
    """A Server, Cluster, SentinelGroup or Group."""

    def mocked(self) -> AbstractContextManager[None]: ...


def mock_redis(server: Mockable) -> AbstractContextManager[None]:
    """Redirect every connection that redis-py opens to `server`, whatever its host, port, path or TLS."""
    return server.mocked()
