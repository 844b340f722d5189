"""Random batches for socket_calls.c, beside the same calls through the socket module. As a program: ROUNDS SEED."""

import contextlib
import random
import socket
import sys

READ_BYTES = 65536
SOCKETS = 256


class Pair:
    """A non-blocking socket, and its other end."""

    def __init__(self):
        self.ours, self.theirs = socket.socketpair()
        self.ours.setblocking(False)
        self.theirs.setblocking(False)
        self.is_open = True

    def offer(self, data):
        with contextlib.suppress(OSError):
            self.theirs.send(data)

    def drain(self):
        pieces = []
        with contextlib.suppress(BlockingIOError):
            while self.is_open and (piece := self.theirs.recv(1 << 20)):
                pieces.append(piece)
        return b"".join(pieces)

    def end(self):
        self.theirs.close()
        self.is_open = False

    def close(self):
        self.ours.close()
        self.theirs.close()


def outcome(call, *arguments):
    try:
        return call(*arguments)
    except OSError as error:
        return -error.errno


def some_bytes(rng, is_large):
    return rng.randbytes(rng.choice([70_000, 70_000, 250_000] if is_large else [1, 30, 30, 1000, 20_000]))


def play_round(calls, rng, twins):
    """`twins` are two equal sockets each: the first for the threads, the second for the socket module."""
    chosen = rng.sample(twins, rng.choice([0, 1, 7, 8, 50, SOCKETS]))
    is_large = rng.random() < 0.05
    for twin in chosen:
        data, chance = some_bytes(rng, is_large), rng.random()
        for pair in twin:
            if chance < 0.8:
                pair.offer(data)
            elif chance < 0.81:
                pair.end()
    descriptors = [shared.ours.fileno() for shared, _ in chosen]
    calls.receive_all(descriptors, READ_BYTES)
    expected = [outcome(plain.ours.recv, READ_BYTES) for _, plain in chosen]
    received = [outcome(calls.take_received, index) for index in range(len(chosen))]
    for index, (shared, _) in enumerate(chosen):
        was_skipped = received[index] is None
        assert (outcome(shared.ours.recv, READ_BYTES) if was_skipped else received[index]) == expected[index]

    pieces = [[some_bytes(rng, is_large)] * rng.choice([1, 1, 1, 2, 64]) for _ in chosen]
    outputs = [each[0] if len(each) == 1 and rng.random() < 0.5 else each for each in pieces]
    sent = calls.send_all(descriptors, outputs)
    assert sent == [
        outcome(plain.ours.sendmsg, each) for (_, plain), each in zip(chosen, pieces, strict=True)
    ]
    if rng.random() < 0.1:
        calls.set_threads(rng.choice([1, 2, 3, 8]), rng.random() < 0.5)
    assert [outcome(calls.take_received, index) for index in range(len(chosen))] == received
    for twin in chosen:
        if rng.random() < 0.7:
            assert twin[0].drain() == twin[1].drain()
        if not twin[0].is_open and rng.random() < 0.5:
            for pair in twin:
                pair.close()
            twin[:] = [Pair(), Pair()]


def play(calls, rounds, seed):
    rng = random.Random(seed)
    twins = [[Pair(), Pair()] for _ in range(SOCKETS)]
    calls.set_threads(3, True)
    try:
        for _ in range(rounds):
            play_round(calls, rng, twins)
    finally:
        calls.set_threads(1, False)
        for twin in twins:
            for pair in twin:
                pair.close()
    assert all(calls.calls_made(1)), "the other threads have made no calls"


if __name__ == "__main__":
    import resource

    import socket_calls

    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    play(socket_calls, int(sys.argv[1]), int(sys.argv[2]))
