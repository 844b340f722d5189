"""A group and a standalone server with the same configuration, and connections that send each request to both."""

from __future__ import annotations

import contextlib
import shutil
import socket
from typing import Any

import gossamer
from support.systems.groups import GroupOfProcesses
from support.wire import Argument, Reply, encode, take_replies

TIMEOUT_S = 60.0


class Connection:
    """Over a real socket, or one of the test kit."""

    def __init__(self, sock: Any) -> None:
        sock.settimeout(TIMEOUT_S)
        self.socket = sock
        self.buffer = bytearray()
        self.replies: list[Reply] = []

    def send(self, *argv: Argument) -> None:
        with contextlib.suppress(ConnectionError):  # read() reports it
            self.socket.sendall(encode(argv))

    def read(self) -> Reply | None:
        """None if the server has closed the connection."""
        while not self.replies:
            try:
                data = self.socket.recv(1 << 16)
            except ConnectionError:
                return None
            if not data:
                return None
            self.buffer += data
            self.replies += take_replies(self.buffer)
        return self.replies.pop(0)

    def call(self, *argv: Argument) -> Reply | None:
        self.send(*argv)
        return self.read()


class Session:
    """A connection to one member, and one to the standalone server."""

    def __init__(self, name: str, member: int, to_group: Any, to_single: Any) -> None:
        self.name = f"{name} on member {member}"
        self.member = member
        self.group = Connection(to_group)
        self.single = Connection(to_single)
        self.request = ""

    def send(self, *argv: Argument) -> None:
        self.request = f"{self.name}: {' '.join(map(str, argv))[:200]}"
        print(self.request)  # pytest shows the history of a failed test
        self.single.send(*argv)
        self.group.send(*argv)

    def read(self) -> Reply | None:
        """The next reply or push, which must be the same from both."""
        wanted, got = self.single.read(), self.group.read()
        assert got == wanted, f"{self.request}\n group: {got and got.raw}\nsingle: {wanted and wanted.raw}"
        return got

    def call(self, *argv: Argument) -> Reply | None:
        self.send(*argv)
        while (reply := self.read()) is not None and reply.is_push:
            pass
        return reply

    def call_each(self, *argv: Argument) -> tuple[Reply, Reply]:
        """The group's reply and the standalone server's, for those with identifiers or in no defined order."""
        self.send(*argv)
        got, wanted = self.group.read(), self.single.read()
        assert got is not None and wanted is not None and got.kind == wanted.kind, (self.request, got, wanted)
        return got, wanted

    def close(self) -> None:
        self.group.socket.close()
        self.single.socket.close()


class MembersInKit:
    """Deterministic and fast, but all members hash keys alike, since they share a process."""

    def __init__(self, seed: int, directives: dict[str, str]) -> None:
        self.group = gossamer.Group(real_time=False, seed=seed, **directives)
        self.nodes = self.group.nodes
        self.group.start()

    def connect(self, member: int) -> Any:
        return self.nodes[member].connect()

    def await_exit(self, member: int) -> None:
        self.group.wait_for(lambda: not self.nodes[member].is_running, "the shutdown")

    def pause(self, member: int) -> None:
        self.nodes[member].pause()

    def kill(self, member: int) -> None:
        self.nodes[member].kill()

    def start(self, member: int) -> None:
        self.nodes[member].restart()

    def start_empty(self, member: int, password: str) -> None:
        self.nodes[member].options.directives.update(requirepass=password, masterauth=password)
        self.nodes[member].reset()

    def wait(self, condition: Any, what: str) -> None:
        self.group.wait_for(lambda: condition() or bool(self.group.clock.shift(0.1)), what)

    def logs(self) -> str:
        return "\n".join(self.group.describe())

    def close(self) -> None:
        self.group.stop()


class MembersAsProcesses:
    """With an election timeout that a busy machine does not reach."""

    def __init__(self, directives: dict[str, str]) -> None:
        directives = {**directives, "group-election-timeout": "15000", "quorum-timeout": "60"}
        arguments = [word for name, value in directives.items() for word in (f"--{name}", value)]
        self.group = GroupOfProcesses(arguments=arguments, start=False)
        self.nodes = self.group.members
        self.wait, self.logs, self.close = self.group.wait, self.group.logs, self.group.stop
        for node in self.nodes:
            node.fork_server = None  # forked servers would inherit one hash seed
            node.start()

    def connect(self, member: int) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.nodes[member].port))

    def await_exit(self, member: int) -> None:
        assert self.nodes[member].process.wait(TIMEOUT_S) == 0

    def pause(self, member: int) -> None:
        self.nodes[member].suspend()

    def start(self, member: int) -> None:
        self.nodes[member].start()

    def start_empty(self, member: int, password: str) -> None:
        node = self.nodes[member]
        shutil.rmtree(node.directory)
        node.directory.mkdir()
        node.arguments += ["--requirepass", password]
        node.start()
