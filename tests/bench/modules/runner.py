"""Runs the same pipelined commands on Gossamer and on Redis, and compares the CPU time and memory of the servers.

Every ratio is Redis's cost divided by Gossamer's, so above 1 Gossamer is better.
"""

import contextlib
import itertools
import os
import threading
from pathlib import Path

from bench.machine import cpu_ns
from support.servers import ServerProcess
from support.stack import StackProcess
from support.wire import encode, take_replies

BATCH_COMMANDS = 200
BATCH_BYTES = 1 << 20
END = b"end-of-the-batch-5f1c"


def batches(commands):
    commands = iter(commands)
    while True:
        batch, size = [], 0
        for argv in itertools.islice(commands, BATCH_COMMANDS):
            batch.append(encode(argv))
            size += len(batch[-1])
            if size > BATCH_BYTES:
                break
        if not batch:
            return
        yield b"".join([*batch, encode(["ECHO", END])])


def exchange(client, batch):
    """The replies to a batch. They are parsed only when all have arrived."""
    sender = threading.Thread(target=client.send_raw, args=(batch,))
    sender.start()
    received = bytearray()
    while not received.endswith(END + b"\r\n"):
        data = client.socket.recv(1 << 20)
        if not data:
            raise ConnectionError("the server closed the connection")
        received += data
    sender.join()
    replies = take_replies(received)[:-1]
    for reply in replies:
        if reply.is_error:
            raise RuntimeError(f"port {client.socket.getpeername()[1]}: {reply!r}")
    return replies


def resident_bytes(server):
    return int(Path(f"/proc/{server.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def used_memory(server):
    return int(server.info("memory")["used_memory"])


class Pair:
    """Gossamer (`ours`) and Redis (`peer`)."""

    def __init__(self, bench, ours, peer):
        self.bench, self.ours, self.peer = bench, ours, peer
        self.mark_memory()

    def load(self, commands):
        """Run commands on both, batch by batch in turn; returns our replies and the peer's. An error reply raises."""
        ours, theirs = [], []
        with self.ours.client(timeout_s=300) as first, self.peer.client(timeout_s=300) as second:
            for batch in batches(commands):
                ours += exchange(first, batch)
                theirs += exchange(second, batch)
        return ours, theirs

    def measure(self, row, commands, target=None):
        """As load(), and prints the CPU time per command."""
        before = cpu_ns(self.ours.pid), cpu_ns(self.peer.pid)
        replies = self.load(commands)
        scale = 1000 * len(replies[0])
        ours, theirs = cpu_ns(self.ours.pid) - before[0], cpu_ns(self.peer.pid) - before[1]
        self.bench.report(row, ours / scale, theirs / scale, "us", target)
        return replies

    def _memory(self):
        return resident_bytes(self.ours), resident_bytes(self.peer), used_memory(self.ours)

    def mark_memory(self):
        """Count memory from here on, for example once the libraries are imported."""
        self._marked = self._memory()

    def memory(self, row, target=None):
        """Print the growth of resident memory, and how much of ours used_memory reports."""
        ours, theirs, used = (
            (now - then) / 1e6 for now, then in zip(self._memory(), self._marked, strict=True)
        )
        self.bench.report(f"{row} (used_memory {used:.1f} MB)", ours, theirs, "MB", target)


class Bench:
    def __init__(self, sizes):
        self.sizes = tuple(sizes)
        self.ratios = {}  # by row

    @contextlib.contextmanager
    def servers(self, peer=None):
        """A fresh Pair. `peer` is a kind of ServerProcess; the default is Redis with the modules of Redis Stack."""
        with ServerProcess(peer) if peer else StackProcess() as theirs, ServerProcess("gossamer") as ours:
            yield Pair(self, ours, theirs)

    def report(self, row, ours, theirs, unit, target=None):
        ratio = self.ratios[row] = theirs / max(ours, 1e-9)
        goal = "" if target is None else f"{target:g}x" + (" missed" if ratio < target else "")
        print(f"| {row} | {ours:.1f} {unit} | {theirs:.1f} {unit} | {ratio:.2f}x | {goal} |", flush=True)
