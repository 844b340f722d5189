"""`gossamer.Server`: one server for a test, with everything that a test may want to do to it.

Owns the life of the server: its directives, its files, and the state that reset() restores. Requests run in
the thread that sends them, without a socket. Once `url` or `port` is read, a thread serves clients at that
port too.
"""

from __future__ import annotations

import signal
from collections.abc import Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, Self, cast

from gossamer.base.errors import CommandError
from gossamer.engine.scripts.debugger_door import DebuggerDoor
from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import Address
from gossamer.replication.primary_link import CONNECTED
from gossamer.resp.reply_reader import ErrorReply, ReplyReader
from gossamer.testing.clock import TestClock
from gossamer.testing.directives import Options, Value
from gossamer.testing.faults import Fault
from gossamer.testing.guest import Directory
from gossamer.testing.history import History, busy_clients
from gossamer.testing.neighbours import Neighbours
from gossamer.testing.sockets import ClientSocket
from gossamer.testing.startable import Startable
from gossamer.testing.state import Snapshot, restore, take
from gossamer.testing.world import LOCAL, DataMember, World

if TYPE_CHECKING:
    import redis
    import redis.asyncio

    from gossamer.testing.own_process import Child

WAIT_S = 120.0  # in the servers' time
NOT_STARTED = "this server is not started: use `with`, or start()"


class Server(Startable):
    """One server in this process. `with Server(maxmemory="10mb") as server: ...`, or start() and stop().

    The class is large because it offers everything that a test can do with a server.
    """

    def __new__(cls, *place: Any, process: bool = False, **options: Any) -> Self:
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
        """`data`: a dump, or a directory with an append only file, to start from. It is only copied.

        `users`: the rules of ACL SETUSER by user name. `tls`: a trustme.CA, or a certificate with its key.
        `replicas`: how many replicas follow it. `seed`: for all random choices of the server and of fail().
        All other options are directives of redis.conf, with `_` for `-`.
        """
        self.wanted_port = int(str(directives.pop("port", 0)))
        self.options = Options(compat, data, users, tls, directives)
        self.own_options = self.options
        self.world = World(TestClock(), seed)
        self.member: DataMember | None = None
        self.has_ended = False
        self.faults: list[Fault] = []
        self.history: History | None = None
        self.replica_count = replicas
        self.replicas: list[Node] = []

    # -- life ---------------------------------------------------------------------------------------------

    def start(self) -> Self:
        """Start the server, empty unless `data` was given."""
        if self.member is None:
            directory = Directory()
            self.options.bring_data(directory)
            self.add_member(directory)
            if self.replica_count:
                self.add_replicas()
        return self

    def add_replicas(self) -> None:
        """Start the replicas. They share the clock with this server, and a test can kill each of them."""
        world, options = self.world, self.options
        world.clock.lag()
        if not self.replicas:
            ports = [world.ports.take() for _ in range(self.replica_count)]
            self.replicas = [Node(world, port, seed=0) for port in ports]
        for replica in self.replicas:
            replica.stop()
            replica.options = options.with_directives(replicaof=(LOCAL, self.port))
            replica.start()
        self.wait_for_replicas()

    def wait_for_replicas(self) -> None:
        """Step the clock until every running replica has all data of this server."""
        engine = self.running().server.engine
        self.world.wait_for(
            lambda: all(r.follows(engine.doors.replication.offset()) for r in self.replicas if r.is_running),
            WAIT_S,
            "the replicas",
        )

    def add_member(self, directory: Directory) -> None:
        self.member = self.join_world(directory)
        if self.wanted_port:
            self.listen()
        if self.history is not None:
            self.record()

    def join_world(self, directory: Directory) -> DataMember:
        """Start inside the world. What needs its own process (MIGRATE, the debugger) is replaced."""
        member = self.world.add(self.options.lines(directory), self.options.compat, directory)
        doors = member.server.engine.doors
        doors.migration_targets = Neighbours(self.world, doors.migration_targets)
        doors.debugger = DebuggerDoor()  # the real debugger of scripts would fork
        return member

    def stop(self) -> None:
        """Stop the server, close all connections and delete the directory."""
        self.end_faults()
        self.has_ended = self.member is not None
        self.world.close()
        self.member = None

    def kill(self) -> None:
        """End as after `kill -9`: connections are lost, nothing is saved. restart() finds the files."""
        with self.world.lock:
            self.running().kill()

    def pause(self) -> None:
        """Stop answering, as after SIGSTOP. Connections stay open."""
        with self.world.lock:
            self.running().is_paused = True

    def resume(self) -> None:
        """Go on after pause()."""
        with self.world.lock:
            self.running().is_paused = False
            self.world.turn_due()

    def drop_clients(self) -> None:
        """Close every client connection. The server goes on running."""
        with self.world.lock:
            for client in list(self.running().server.engine.clients.values()):
                client.door.close()

    def restart(self) -> None:
        """Start again in the same directory and on the same port, after kill() or SHUTDOWN."""
        with self.world.lock:
            member = self.running()
            if not member.is_gone:
                member.server.shut_down(None, True, True)
                member.turn()
            self.add_member(member.directory)

    def reset(self) -> None:
        """Return to the state after start(): keys, users, functions, settings, faults, clients and clock."""
        with self.world.lock:
            self.end_faults()
            member = self.running()
            member.end()
            member.directory.remove()
            self.world.clock.reset()
            self.member = None
            self.start()

    def become(
        self,
        *,
        compat: str = "redis:7.2",
        data: str | Path | None = None,
        users: Mapping[str, str] | None = None,
        tls: Any = None,
        **directives: Value,
    ) -> None:
        """reset() with other options, at the same port. Without options, the original ones apply again."""
        asked = (
            compat != "redis:7.2" or data is not None or users is not None or tls is not None or directives
        )
        self.options = Options(compat, data, users, tls, directives) if asked else self.own_options
        self.reset()

    def running(self) -> DataMember:
        if self.member is None:
            raise RuntimeError(NOT_STARTED)
        return self.member

    # -- clients ------------------------------------------------------------------------------------------

    def client(self, **options: Any) -> redis.Redis:
        """A redis.Redis without a socket; `options` are redis-py's."""
        from gossamer.testing.connections import new_client

        return new_client(self.connect, self.wanted_port or 6379, options)

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """A redis.asyncio.Redis without a socket."""
        from gossamer.testing.connections import new_async_client

        return new_async_client(self.connect, self.wanted_port or 6379, options)

    def close_async(self, client: redis.asyncio.Redis) -> None:
        """Close the connections of an async client when no event loop runs (any more)."""
        from gossamer.testing.connections import close_async

        close_async(client)

    def mocked(self) -> AbstractContextManager[None]:
        """Until the `with` ends, every connection of redis-py leads here, whatever its address."""
        from gossamer.testing.connections import mocked

        return mocked(self.connect)

    def connect(self, host: str = LOCAL, port: int = 0) -> ClientSocket:
        """A connection in this process, whatever the address.

        Raises ConnectionRefusedError after kill() and stop().
        """
        world = self.world
        with world.lock:
            if self.member is None and self.has_ended:
                raise ConnectionRefusedError(111, "Connection refused")
            member = self.running()
            if member.is_gone:
                raise ConnectionRefusedError(111, "Connection refused")
            sock = ClientSocket(world, (LOCAL, world.network.new_port()), (LOCAL, self.wanted_port))
            member.connect(sock)
            return sock

    @property
    def port(self) -> int:
        """The port for other processes and other clients. The server listens there from the first use on."""
        if not self.wanted_port:
            with self.world.lock:
                self.running()
                self.listen()
        return self.wanted_port

    @property
    def url(self) -> str:
        """The server's URL for clients; it listens from the first use on, as for `port`."""
        return self.options.url(self.port, self.directory)

    def listen(self) -> None:
        """Listen at a port; at the same one as before, if there was one."""
        port = self.wanted_port or self.world.ports.take()
        self.execute("CONFIG", "SET", "port" if self.options.tls is None else "tls-port", port)
        self.wanted_port = port
        self.world.serve()

    # -- what a test does to it ---------------------------------------------------------------------------

    @property
    def clock(self) -> TestClock:
        """The server's time: `clock.shift(seconds)`."""
        return self.world.clock

    @property
    def seed(self) -> int:
        return self.world.seed

    @property
    def log(self) -> list[str]:
        """The last lines of the server's log."""
        return list(self.running().log.lines)

    @property
    def directory(self) -> str:
        """The path of the directory with the server's files."""
        return self.running().directory.place("")

    def execute(self, *words: Value) -> Any:
        """Run a command without a client. The reply is bytes, numbers and lists. Raises CommandError."""
        with self.world.lock:
            engine = self.running().server.engine
            client = engine.new_client()
            client.address = b"127.0.0.1:0"
            try:
                engine.begin_iteration()
                engine.execute(
                    client, [word if isinstance(word, bytes) else str(word).encode() for word in words]
                )
                engine.end_iteration()
                reader = ReplyReader()
                reader.feed(client.reply.out.getvalue())
                reply = reader.next()
            finally:
                engine.free_client(client)
            self.world.turn()
        if isinstance(reply, ErrorReply):
            raise CommandError(reply.message)
        return reply

    def fail(
        self,
        command: str,
        error: str = "ERR failed by the test",
        times: int | None = None,
        after: int = 0,
        chance: float = 1,
        delay: float = 0,
    ) -> Fault:
        """Let a command fail (`"*"`: every one). `error`: a text, a code, or `"CLOSE"` for a lost connection.

        `times`: fail at most so often. `after`: let so many calls succeed first. `chance`: the probability of
        a failure, by the seed. `delay`: seconds before the command runs, during which all clients wait. With
        an empty `error`, calls are only counted and delayed.
        """
        with self.world.lock:
            engine = self.running().server.engine
            name = command.lower().encode()
            if name != b"*" and name not in engine.commands.by_name:
                raise ValueError(f"there is no command {command}")
            commands = [found for key, found in engine.commands.by_name.items() if name in (key, b"*")]
            chosen = [sub for found in commands for sub in (found.subcommands.values() or [found])]
            fault = Fault(
                chosen, error, times, after, chance, self.world.random, lambda: self.world.delay(delay)
            )
            self.faults.append(fault)
            return fault

    def end_faults(self) -> None:
        for fault in self.faults:
            fault.end()
        self.faults = []

    def record(self) -> None:
        """Keep the last commands for describe()."""
        with self.world.lock:
            self.history = History(self.running().server.engine)

    def busy_clients(self) -> list[str]:
        """Clients that are blocked, subscribed or in a transaction, as CLIENT LIST shows them."""
        with self.world.lock:
            member = self.running()
            return [] if member.is_gone else busy_clients(member.server.engine)

    def describe(self, commands: int = 50, log_lines: int = 20) -> list[str]:
        """What helps to understand a failed test: address, seed, last commands and log."""
        address = f"url: {self.url}" if self.wanted_port else "no port"
        lines = [f"{address}, seed: {self.seed}"]
        if self.history is not None:
            lines += ["last commands:", *[f"  {line}" for line in list(self.history.lines)[-commands:]]]
        return [*lines, "log:", *[f"  {line}" for line in self.log[-log_lines:]]]

    def snapshot(self) -> Snapshot:
        """A copy of everything that the server holds now, for rollback()."""
        with self.world.lock:
            return take(self.running().server, self.execute)

    def rollback(self, snapshot: Snapshot) -> None:
        """Restore a snapshot: keys with their expire times, functions, users and settings."""
        with self.world.lock:
            restore(self.running().server, self.execute, snapshot)
            self.world.turn()


class Node(Server):
    """One server of a topology. kill(), restart(), pause(), fail(), client() and execute() affect only it."""

    def __init__(self, world: World, port: int, **options: Any) -> None:
        super().__init__(**options)
        self.world = world
        self.wanted_port = port
        self.files: dict[str, str] = {}  # written before its first start

    def add_member(self, directory: Directory) -> None:
        for name, text in self.files.items():
            with open(directory.place(name), "w", encoding="utf-8") as file:
                file.write(text)
        self.files = {}
        self.open_member(directory)
        if self.history is not None:
            self.record()

    def open_member(self, directory: Directory) -> None:
        self.options.directives["port"] = self.wanted_port
        self.member = self.join_world(directory)

    def stop(self) -> None:
        """Stop this server. The others go on."""
        with self.world.lock:
            if self.member is not None:
                self.member.end()
                self.member.directory.remove()
                self.member = None

    def listen(self) -> None:
        """Nothing to do: a node listens from the beginning."""

    @property
    def port(self) -> int:
        return self.wanted_port

    @property
    def is_running(self) -> bool:
        return self.member is not None and not self.member.is_gone

    @property
    def is_primary(self) -> bool:
        """Whether the node believes that it is a primary."""
        return self.is_running and not self.running().server.engine.is_replica

    def follows(self, offset: int) -> bool:
        """Whether this is a connected replica that has its primary's stream up to `offset`."""
        server = self.running().server
        return (
            server.replication.link.state == CONNECTED and server.engine.doors.replication.offset() >= offset
        )

    def __repr__(self) -> str:
        state = "gone" if not self.is_running else "primary" if self.is_primary else "replica"
        return f"<{type(self).__name__} {LOCAL}:{self.wanted_port} {state}>"


class ProcessServer(Server):
    """`gossamer.Server(process=True)`: for a real `kill -9`, for workers that fork, for measuring."""

    def __init__(self, *, process: bool = True, seed: int | None = None, **options: Any) -> None:
        super().__init__(**options)
        self.directory_of_child = Directory()
        self.child: Child | None = None

    def start(self) -> Self:
        if self.child is None:
            self.options.bring_data(self.directory_of_child)
            self.begin()
        return self

    def begin(self) -> None:
        from gossamer.testing.own_process import Child

        options = self.options
        self.child = Child(
            options.lines(self.directory_of_child),
            options.compat.name,
            self.directory_of_child,
            self.wanted_port,
        )
        self.wanted_port = self.child.port

    def running_child(self) -> Child:
        if self.child is None:
            raise RuntimeError(NOT_STARTED)
        return self.child

    def stop(self) -> None:
        if self.child is not None:
            self.child.end()
            self.child = None
        self.directory_of_child.remove()

    def kill(self) -> None:
        self.running_child().end()

    def restart(self) -> None:
        self.running_child().end(signal.SIGTERM)
        self.begin()

    def reset(self) -> None:
        self.stop()
        self.start()

    def pause(self) -> None:
        self.running_child().send(signal.SIGSTOP)

    def resume(self) -> None:
        self.running_child().send(signal.SIGCONT)

    def client(self, **options: Any) -> redis.Redis:
        import redis

        return redis.Redis.from_url(self.url, **options)

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        import redis.asyncio

        return redis.asyncio.Redis.from_url(self.url, **options)

    def execute(self, *words: Value) -> Any:
        with Connection(Address("127.0.0.1", self.port)) as connection:
            reply = connection.call(*[word if isinstance(word, bytes) else str(word) for word in words])
        if isinstance(reply, ErrorReply):
            raise CommandError(reply.message)
        return reply

    @property
    def port(self) -> int:
        self.running_child()
        return self.wanted_port

    @property
    def pid(self) -> int:
        return self.running_child().process.pid

    @property
    def log(self) -> list[str]:
        return self.running_child().log(self.directory_of_child)

    @property
    def directory(self) -> str:
        return self.directory_of_child.path

    def running(self) -> NoReturn:
        """Raises: another process has no clock, faults, snapshots or socketless connections for us."""
        raise RuntimeError(
            "a server with process=True is out of reach: leave it out for clock, fail() and snapshot()"
        )


def mock_redis(server: Server) -> AbstractContextManager[None]:
    """Lead every connection that redis-py opens to `server`, whatever its host, port, path or TLS."""
    return server.mocked()
