"""Fills a server with the data set, and compares servers with it by plain reads, so that no tool checks itself."""

from __future__ import annotations

from collections.abc import Container, Mapping
from contextlib import ExitStack
from typing import Final

from campaigns.size.data import DataSet, Read
from support.servers import ServerProcess
from support.systems.clusters import SLOTS
from support.wire import WireClient, encode

Copies = Mapping[ServerProcess, Container[int]]  # with the slots that each should have

FILL_WINDOW: Final = 200  # unanswered commands


def whole(*servers: ServerProcess) -> Copies:
    return dict.fromkeys(servers, range(SLOTS))


def fill(server: ServerProcess, data: DataSet) -> None:
    def read_replies(count: int) -> None:
        for _ in range(count):
            reply = client.read()
            assert not reply.is_error, f"the fill was refused: {reply}"

    unanswered = 0
    with server.client() as client:
        for block in data.blocks:
            for commands in block.creation():
                client.send_raw(b"".join(map(encode, commands)))
                read_replies(unanswered + len(commands) - FILL_WINDOW)
                unanswered = min(unanswered + len(commands), FILL_WINDOW)
        read_replies(unanswered)


def transactions_in(server: ServerProcess, data: DataSet) -> int:
    with server.client() as client:
        replies = client.pipeline(("GET", block.version_key) for block in data.blocks)
    return sum(int(reply.plain() or 0) for reply in replies)


def expect_replies(server: ServerProcess, client: WireClient, reads: list[Read], wanted: bytes) -> None:
    """Compares the bytes as they arrive, because parsing them would take most of the campaign's time."""
    position = 0
    while position < len(wanted):
        received = client.socket.recv(len(wanted) - position)
        assert received, f"{server.directory.name} closed the connection"
        if not wanted.startswith(received, position):
            rest = wanted[:position] + received
            for command, reply in reads:
                assert rest.startswith(reply), (
                    f"{server.directory.name} differs in {command[:2]}: {rest[:40]!r} instead of {reply[:40]!r}"
                )
                rest = rest[len(reply) :]
        position += len(received)


def compare(copies: Copies, data: DataSet, transactions: int) -> None:
    """Fail unless each server has exactly the data that so many transactions leave in its slots."""
    with ExitStack() as stack:
        clients = {server: stack.enter_context(server.client()) for server in copies}
        for server, client in clients.items():
            client.call(
                "READONLY"
            )  # members and cluster replicas need it to read their own data; others refuse it
            keys = client.call("DBSIZE").plain() - len(client.call("KEYS", "gossamer:standby:{*").items())
            wanted_keys = sum(block.keys for block in data.blocks if block.slot in copies[server])
            assert keys == wanted_keys, f"{server.directory.name} has {keys} keys instead of {wanted_keys}"
        due = []  # the servers answer one pipeline while the next is computed
        for block, version in data.versions(transactions).items():
            holders = [server for server in copies if block.slot in copies[server]]
            for reads in block.reads(version):
                request = b"".join(encode(command) for command, _ in reads)
                wanted = b"".join(reply for _, reply in reads)
                for expectation in due:
                    expect_replies(*expectation)
                for server in holders:
                    clients[server].send_raw(request)
                due = [(server, clients[server], reads, wanted) for server in holders]
        for expectation in due:
            expect_replies(*expectation)
