"""The client that writes at a steady rate during a job, and measures how long it waits."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections.abc import Callable
from typing import Final

from campaigns.size.data import DISTINCT_TRANSACTIONS, TRANSACTION_BYTES, Block, DataSet
from support.wire import Reply, WireClient, encode

PATIENCE_S: Final = 300.0
PIPELINE: Final = DISTINCT_TRANSACTIONS // 2  # transactions, while the writer is behind its schedule
RETRY_S: Final = 0.02
LOGGED_WAIT_S: Final = 0.5


class Writer(threading.Thread):
    """Runs each transaction exactly once: after an error, the version of its block tells whether it has run.

    `locate` returns the port to write to, and is asked again after each error.
    """

    def __init__(
        self,
        data: DataSet,
        first: int,
        bytes_per_s: float,
        locate: Callable[[], int],
        log: Callable[[str], None],
    ) -> None:
        super().__init__(daemon=True)
        self.data, self.bytes_per_s, self.locate, self.log = data, bytes_per_s, locate, log
        self.first = self.sent = self.acknowledged = first  # numbers of transactions
        self.longest_wait_s = 0.0
        self.failure: Exception | None = None
        self.last_error = ""
        self.port = 0
        self.moved: dict[int, int] = {}  # ports by slot
        self.clients: dict[int, WireClient] = {}
        self.is_ending = False
        self.patience_s = PATIENCE_S

    def run(self) -> None:
        began_s = time.monotonic()
        try:
            while not self.is_ending:
                due = self.first + int((time.monotonic() - began_s) * self.bytes_per_s / TRANSACTION_BYTES)
                if due > self.sent:
                    self.sent = min(due, self.sent + PIPELINE)
                    self.complete(dict(map(self.data.transaction, range(self.acknowledged, self.sent))))
                    self.acknowledged = self.sent
                else:
                    time.sleep(TRANSACTION_BYTES / self.bytes_per_s)
        except Exception as error:
            self.failure = error
        finally:
            self.disconnect()

    def check(self) -> None:
        if self.failure is not None:
            raise AssertionError(f"the writer failed: {self.failure}") from self.failure

    def finish(self) -> None:
        self.is_ending = True
        self.join()

    def switch_to(self, port: int) -> None:
        """Point the writer at another server, also while the old one keeps it waiting."""
        self.locate = lambda: port
        self.port = port
        for client in list(self.clients.values()):
            with contextlib.suppress(OSError):  # the writer has just closed it
                client.socket.shutdown(socket.SHUT_RDWR)

    def complete(self, pending: dict[Block, int]) -> None:
        began_s = time.monotonic()
        self.last_error = ""
        is_in_doubt = False
        while pending:
            assert time.monotonic() - began_s < self.patience_s, f"no server takes writes: {self.last_error}"
            try:
                if is_in_doubt:
                    self.drop_applied(pending)
                    is_in_doubt = False
                self.attempt(pending)
            except OSError as error:
                self.last_error, is_in_doubt = str(error), True
                self.disconnect()
                time.sleep(RETRY_S)
        wait_s = time.monotonic() - began_s
        self.longest_wait_s = max(self.longest_wait_s, wait_s)
        if wait_s > LOGGED_WAIT_S:
            self.log(f"the writer waited {wait_s:.2f} s, and is at port {self.port}. {self.last_error}")

    def attempt(self, pending: dict[Block, int]) -> None:
        sent = []
        for block, version in pending.items():
            commands = [("MULTI",), ("INCR", block.version_key), *block.change(version), ("EXEC",)]
            client = self.client_for(block)
            client.send_raw(b"".join(map(encode, commands)))
            sent.append((block, client, len(commands)))
        # All replies are read first, so that no transaction is still on its way when another is retried.
        answered = [(block, [client.read() for _ in range(count)]) for block, client, count in sent]
        refused = []
        for block, replies in answered:
            if replies[-1].is_error:
                refused.append((block, next(reply for reply in replies if reply.is_error)))
                continue
            results, version = replies[-1].items(), pending.pop(block)
            assert not any(result.is_error for result in results), replies[-1]
            assert results[0].value == version, (
                f"{block.version_key} became {results[0]} instead of {version}"
            )
        for block, reply in refused:
            self.follow_redirection(block, reply)

    def drop_applied(self, pending: dict[Block, int]) -> None:
        for block, version in list(pending.items()):
            while (reply := self.client_for(block).call("GET", block.version_key)).is_error:
                self.follow_redirection(block, reply)
                time.sleep(RETRY_S)
            if reply.value == b"%d" % version:
                del pending[block]

    def follow_redirection(self, block: Block, reply: Reply) -> None:
        self.last_error = repr(reply)
        if not reply.raw.startswith(b"-MOVED"):
            raise ConnectionError(self.last_error)
        self.moved[block.slot] = int(reply.raw.rpartition(b":")[2])

    def client_for(self, block: Block) -> WireClient:
        self.port = self.port or self.locate()
        port = self.moved.get(block.slot, self.port)
        if port not in self.clients:
            self.clients[port] = WireClient(port, timeout_s=PATIENCE_S)
        return self.clients[port]

    def disconnect(self) -> None:
        self.port = 0
        while self.clients:
            self.clients.popitem()[1].close()
