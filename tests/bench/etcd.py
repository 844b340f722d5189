"""Three etcd members with default settings, and a load of Put requests over gRPC.

The client writes HTTP/2 frames itself and only splits the replies into frames, so it needs little CPU time.
"""

from __future__ import annotations

import base64
import contextlib
import json
import random
import selectors
import socket
import struct
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from typing import Any, Final

from bench.machine import cpu_ns
from support.servers import ServerProcess, free_port, peers_directory, wait_until

PROGRAM: Final = peers_directory() / "etcd" / "bin" / "etcd"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACK = 1
END_HEADERS: Final = 4
PUT_HEADERS: Final = (
    (b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/etcdserverpb.KV/Put"), (b":authority", b"etcd"),
    (b"content-type", b"application/grpc"), (b"te", b"trailers"),
)  # fmt: skip
# HPACK: the first request adds its headers to the dynamic table, which begins at 62, and the others refer to them.
FIRST_HEADERS: Final = b"".join(b"\x40%c%b%c%b" % (len(n), n, len(v), v) for n, v in PUT_HEADERS)
LATER_HEADERS: Final = bytes(0x80 | 62 + index for index in reversed(range(len(PUT_HEADERS))))


class EtcdMember(ServerProcess):
    def __init__(self) -> None:
        super().__init__("etcd", port=free_port(2), start=False)
        self.peer_url = f"http://127.0.0.1:{self.port + 1}"

    def launch(self, members: Sequence[EtcdMember]) -> None:
        """Unlike `start`, it does not wait: a member answers only when a majority runs."""
        url = f"http://127.0.0.1:{self.port}"
        options = {
            "name": self.port, "data-dir": self.directory / "data",
            "listen-client-urls": url, "advertise-client-urls": url,
            "listen-peer-urls": self.peer_url, "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": ",".join(f"{each.port}={each.peer_url}" for each in members),
        }  # fmt: skip
        with self.log.open("ab") as log:
            words = [f"--{name}={value}" for name, value in options.items()]
            self.process = subprocess.Popen([PROGRAM, *words], stdout=log, stderr=log)

    def post(self, path: str, request: dict[str, str], timeout_s: float) -> dict[str, Any]:
        """Through the JSON gateway; empty after any failure."""
        with contextlib.closing(HTTPConnection("127.0.0.1", self.port, timeout=timeout_s)) as connection:
            with contextlib.suppress(OSError, HTTPException):
                connection.request("POST", f"/v3/{path}", json.dumps(request))
                reply = connection.getresponse()
                return json.load(reply) if reply.status == 200 else {}
        return {}

    def status(self) -> dict[str, Any]:
        return self.post("maintenance/status", {}, 5)

    def revision(self) -> int:
        return int(self.status()["header"]["revision"])

    def is_leader(self) -> bool:
        status = self.status()
        return bool(status) and status.get("leader") == status["header"]["member_id"]

    def put(self, timeout_s: float) -> bool:
        word = base64.b64encode(b"probe").decode()
        return bool(self.post("kv/put", {"key": word, "value": word}, timeout_s))

    def description(self) -> str:
        return f"etcd {self.status()['version']}"


@contextlib.contextmanager
def members() -> Iterator[list[EtcdMember]]:
    """The leader first."""
    with contextlib.ExitStack() as stack:
        three = [stack.enter_context(EtcdMember()) for _ in range(3)]
        for member in three:
            member.launch(three)
            stack.callback(member.crash)
        wait_until(lambda: all(member.put(5) for member in three), what="three etcd members")
        leader = wait_until(lambda: next(filter(EtcdMember.is_leader, three), None), what="etcd's leader")
        yield [leader, *(member for member in three if member is not leader)]


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


class PutConnection:
    """One HTTP/2 connection. The server's flow control windows are ignored: they exceed what is in flight."""

    def __init__(self, port: int, keys: int, value: bytes) -> None:
        assert len(value) < 128  # its length is a one-byte varint
        self.keys, self.value = keys, value
        self.stream = -1
        self.input = b""
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        window = frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"") + window)

    def request(self) -> bytes:
        self.stream += 2
        message = b"\x0a\x10key:%012d\x12%c%b" % (random.randrange(self.keys), len(self.value), self.value)
        headers = frame(
            HEADERS, END_HEADERS, self.stream, LATER_HEADERS if self.stream > 1 else FIRST_HEADERS
        )
        return headers + frame(DATA, END_STREAM, self.stream, struct.pack(">BI", 0, len(message)) + message)

    def send(self, count: int) -> None:
        self.socket.sendall(b"".join([self.request() for _ in range(count)]))

    def receive(self) -> int:
        """The number of requests that have ended."""
        received = self.socket.recv(1 << 16)
        assert received, "etcd closed a connection"
        data, at, ended = self.input + received, 0, 0
        while at + 9 <= len(data) and (end := at + 9 + int.from_bytes(data[at : at + 3])) <= len(data):
            kind, flags = data[at + 3], data[at + 4]
            assert kind != GOAWAY, f"etcd sent GOAWAY: {data[at:end]!r}"
            if kind == HEADERS:
                ended += flags & END_STREAM
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self.socket.sendall(frame(kind, ACK, 0, data[at + 9 : end] if kind == PING else b""))
            at = end
        self.input = data[at:]
        return ended


@dataclass(frozen=True)
class Puts:
    per_second: float
    client_share: float  # of the CPU time of the client and the three members


def drive(
    three: Sequence[EtcdMember], keys: int, value: bytes, clients: int, connections: int, seconds: float
) -> Puts:
    """Keep `clients` requests in flight to the leader. Its revision must grow by one for each."""
    leader = three[0]
    revision = leader.revision()
    with contextlib.ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        opened = [PutConnection(leader.port, keys, value) for _ in range(connections)]
        servers_ns, own_ns = sum(cpu_ns(each.pid) for each in three), time.thread_time_ns()
        began_s = time.monotonic()
        for each in opened:
            selector.register(stack.enter_context(each.socket), selectors.EVENT_READ, each)
            each.send(clients // connections)
        sent, done = clients // connections * connections, 0
        while done < sent:
            ready = selector.select(60)
            assert ready, "etcd does not reply"
            for key, _ in ready:
                ended = key.data.receive()
                done += ended
                if ended and time.monotonic() < began_s + seconds:
                    key.data.send(ended)
                    sent += ended
        elapsed_s = time.monotonic() - began_s
        servers_ns, own_ns = (
            sum(cpu_ns(each.pid) for each in three) - servers_ns,
            time.thread_time_ns() - own_ns,
        )
    assert leader.revision() - revision == done, "etcd refused some requests"
    return Puts(done / elapsed_s, own_ns / (own_ns + servers_ns))
