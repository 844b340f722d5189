"""Sends the rows of instruction_rows.py to counted servers, in the same order and the same batches in every run."""

from __future__ import annotations

import contextlib
import itertools
import random
import re
import socket
import ssl
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from bench import generator
from bench.callgrind import TIMEOUT_S, CountedServer, Counts
from bench.commands.cases import SETUP
from bench.commands.measure import FIRST_KEY
from bench.generator import LoadFailed
from bench.instruction_rows import BATCH_BYTES, SCALE, Row, System
from bench.production import add_listeners, assign_all_slots
from support.servers import ServerProcess, wait_until
from support.systems.groups import GroupOfProcesses
from support.systems.quorum import AOF
from support.wire import WireClient, connect, encode

PLACEHOLDER = re.compile(rb"@@\w{7}___")
PAYLOAD = b"$8\r\n$payload\r\n"
FILLING_BATCH_BYTES = 100_000
ELECTION_TIMEOUT = ("--group-election-timeout", "5000")  # Valgrind translates code at its first use


class Sender:
    """One connection's way through a row's requests. Placeholders mean what they do in generator.c."""

    def __init__(self, requests: Sequence[bytes], keys: int, number: int = 0) -> None:
        self.requests = requests
        self.keys = keys
        self.number = number
        self.rng = random.Random(number)
        self.sent = number * 60  # sequences of up to six requests begin at their start
        self.key = 0
        self.new_id = 10**11

    def digits(self, match: re.Match[bytes]) -> bytes:
        placeholder, passes = match[0].decode(), self.sent // len(self.requests)
        if placeholder in (generator.UNIFORM, generator.OWNED):
            self.key = self.rng.randrange(self.keys)
            self.new_id += 1
        elif placeholder == generator.SKEWED:
            self.key = int(self.keys ** self.rng.random()) * 2654435761 % self.keys
        elif placeholder == generator.SERIAL:
            self.key = self.sent % self.keys
        other_numbers = {
            generator.NUMBER: self.number * 10**6 + self.sent,
            generator.CLIENT: self.number,
            generator.ROUND: 10**7 + passes,
            generator.NEW_ID: self.new_id,
            generator.PASS: passes % self.keys,
        }
        return b"%012d" % other_numbers.get(placeholder, self.key)

    def batch(self, count: int) -> bytes:
        requests = []
        for _ in range(count):
            requests.append(PLACEHOLDER.sub(self.digits, self.requests[self.sent % len(self.requests)]))
            self.sent += 1
        return b"".join(requests)


def read_replies(client: WireClient, count: int) -> None:
    errors = [reply for reply in [client.read() for _ in range(count)] if reply.is_error]
    if errors:
        raise LoadFailed(repr(errors[0]))


@dataclass
class Servers:
    counted: Sequence[CountedServer]
    entry: CountedServer  # the clients' server
    tls_port: int = 0

    def connect(self, greeting: str = "") -> WireClient:
        client = WireClient(self.tls_port or self.entry.port, timeout_s=TIMEOUT_S)
        if self.tls_port:
            context = ssl.create_default_context(cafile=self.entry.directory / "ca.crt")
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the tests' CA has no key usage extension
            client.start(context.wrap_socket(client.socket, server_hostname="server"), TIMEOUT_S)
        if greeting:
            client.send(*greeting.split())
            read_replies(client, 1)
        return client

    def take_counts(self) -> Counts:
        first, *others = [server.take_counts() for server in self.counted]
        return sum(others, first)


class CountedGroup(GroupOfProcesses):
    def __init__(self, install: Path) -> None:
        self.install = install
        super().__init__(3, [*AOF, *ELECTION_TIMEOUT])

    def add(self, port: int, listed: str) -> ServerProcess:
        member = CountedServer(self.install, ["--group-members", listed, *self.arguments])
        member.port = port
        self.members.append(member)
        return member


def discard_input(link: socket.socket) -> None:
    with link, contextlib.suppress(ConnectionError):
        while link.recv(1 << 20):
            pass


def attach_replica(server: ServerProcess) -> None:
    """One that reads everything at once, and sends nothing that would be counted."""
    link = connect("127.0.0.1", server.port, TIMEOUT_S)
    link.settimeout(None)
    link.sendall(encode(["SYNC"]))
    threading.Thread(target=discard_input, args=(link,), daemon=True).start()
    wait_until(lambda: "state=online" in server.info().get("slave0", ""), TIMEOUT_S, "the replica", 0.1)


def scale_memory_limit(server: ServerProcess) -> None:
    memory = server.info("memory")
    if limit := int(memory["maxmemory"]):
        assert (
            server.value("CONFIG", "SET", "maxmemory", int(memory["used_memory"]) + limit // SCALE) == b"OK"
        )


@contextlib.contextmanager
def started(install: Path, system: System) -> Iterator[Servers]:
    if system.is_group:
        with CountedGroup(install) as group:
            follower = group.followers()[0]
            assert follower.value("SET", "key", "value") == b"OK"  # its link to the primary is ready
            # After a long wait for the other members, PING fails until the next tick, which needs a running clock.
            wait_until(lambda: not follower.call("PING").is_error, TIMEOUT_S, "the follower")
            yield Servers(group.members, follower)
        return
    with CountedServer(install, system.directives.split()) as server:
        tls_port = add_listeners(server, system.has_tls)
        server.start()
        if "--cluster-enabled" in server.arguments:
            assign_all_slots(server)
        if system.has_replica:
            attach_replica(server)
        scale_memory_limit(server)
        yield Servers([server], server, tls_port)


def prepare(client: WireClient, row: Row) -> Sequence[bytes]:
    """Replace the server's data by the row's. Returns the row's requests."""
    client.call("FLUSHALL", "SYNC")
    if (
        any(b"EVALSHA" in request or b"FCALL" in request for request in row.requests)
        or row.greeting != "PING"
    ):
        client.pipeline(SETUP)
    if row.filling:
        sender = Sender(row.filling, row.keys)
        batch_size = 1 + FILLING_BATCH_BYTES // len(row.filling[0])
        while count := min(batch_size, row.filling_count - sender.sent):
            client.send_raw(sender.batch(count))
            read_replies(client, count)
    if not any(PAYLOAD in request for request in row.requests):
        return row.requests
    payload = encode([client.call("DUMP", FIRST_KEY).value]).removeprefix(b"*1\r\n")
    return [request.replace(PAYLOAD, payload) for request in row.requests]


def in_small_batches(row: Row, requests: Sequence[bytes]) -> Row:
    """The row with batches that fit in the socket. The size of a payload is known only once the server has made it."""
    while row.pipeline % 2 == 0 and row.pipeline * max(map(len, requests)) > BATCH_BYTES:
        row = replace(row, pipeline=row.pipeline // 2, rounds=2 * row.rounds)
    return row


def count_row(servers: Servers, row: Row) -> Counts:
    """The counts of the row's rounds, after as many that warm the server up."""
    with contextlib.ExitStack() as stack:

        def connections(count: int, greeting: str) -> list[WireClient]:
            return [stack.enter_context(servers.connect(greeting)) for _ in range(count)]

        clients = connections(row.clients, row.greeting)
        requests = prepare(connections(1, "PING")[0], row)
        if requests != row.requests:  # they have a payload
            row = in_small_batches(row, requests)
        senders = [Sender(requests, row.keys, number) for number in range(row.clients)]
        subscribers = connections(row.subscribers, "SUBSCRIBE events")
        blocked = connections(row.clients * row.pipeline if row.blocked_request else 0, "PING")

        def run_round() -> None:
            if blocked:
                with servers.entry.paused():
                    for client in blocked:
                        client.send(*row.blocked_request.split())
            with servers.entry.paused():
                for number, sender in enumerate(senders):
                    if row.reconnect:
                        clients[number].close()
                        clients[number] = stack.enter_context(servers.connect())
                    clients[number].send_raw(sender.batch(row.pipeline))
            for client in clients:
                read_replies(client, row.pipeline)
            for client in subscribers:
                read_replies(client, row.clients * row.pipeline)
            for client in blocked:
                read_replies(client, 1)

        for _ in range(2):
            for _ in range(row.rounds):
                run_round()
            counts = servers.take_counts()
        return counts


def count_rows(install: Path, rows: Sequence[Row]) -> dict[str, Counts | str]:
    """By the name of a row, its counts, or the error that the server replied."""
    results: dict[str, Counts | str] = {}
    by_system = sorted(rows, key=lambda row: repr(row.system))
    for system, rows_of_system in itertools.groupby(by_system, lambda row: row.system):
        with started(install, system) as servers:
            for server in servers.counted:
                server.stop_clocks()
            for server in servers.counted:
                server.begin_counting()
            for row in rows_of_system:
                try:
                    results[row.name] = count_row(servers, row)
                except LoadFailed as failure:
                    results[row.name] = str(failure)
                if len(results) % 50 == 0:
                    print(f"{install}: {len(results)} of {len(rows)} rows", flush=True)
    return results
