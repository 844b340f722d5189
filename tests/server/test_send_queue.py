"""Bytes that a socket does not accept at once are sent in order, a bounded amount per loop iteration."""

from __future__ import annotations

import random
import socket

import pytest

from gossamer.server.network.send_queue import ITERATION_BYTES, SendQueue


def write(queue: SendQueue, sock: socket.socket, gathers: bool = False) -> None:
    try:
        queue.write_gathered(sock.sendmsg) if gathers else queue.write(sock.send)
    except BlockingIOError:
        pass


@pytest.mark.parametrize("gathers", [False, True])
def test_queued_data_arrives_intact_and_in_order_however_it_is_split(gathers) -> None:
    rng = random.Random(1)
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.setblocking(False)
    queue = SendQueue()
    sent = bytearray()
    came = bytearray()
    while len(sent) < 5_000_000 or queue.size:
        if len(sent) < 5_000_000:
            piece = rng.randbytes(rng.choice((1, 10, 1000, 20_000, 500_000)))
            already = (
                rng.randrange(len(piece) + 1) if queue.size == 0 else 0
            )  # what a first write would have taken
            came += piece[:already]
            queue.put(piece, already)
            sent += piece
        write(queue, ours, gathers)
        try:
            came += theirs.recv(rng.choice((100, 100_000)))
        except BlockingIOError:
            pass
        if queue.size == 0:
            while len(came) < len(sent):
                came += theirs.recv(1 << 20)
    ours.close()
    theirs.close()
    assert came == sent


@pytest.mark.parametrize("piece", [b"x" * 20, b"x" * 100_000])
def test_one_iteration_sends_a_bounded_amount_to_a_fast_reader(piece: bytes, tmp_path: object) -> None:
    queue = SendQueue()
    for _ in range(4 * ITERATION_BYTES // len(piece)):
        queue.put(piece, 0)
    size = queue.size
    with open(f"{tmp_path}/taken", "wb", buffering=0) as file:
        queue.write(file.write)
        assert ITERATION_BYTES <= size - queue.size < 2 * ITERATION_BYTES
        while queue.size:
            queue.write(file.write)
        assert file.seek(0, 2) == size


def test_the_rest_of_a_long_piece_is_not_copied_for_a_slow_reader() -> None:
    piece = b"x" * 1_000_000

    def take_little(data: bytes | memoryview) -> int:
        assert memoryview(data).obj is piece
        return min(len(data), 30_000)

    queue = SendQueue()
    queue.put(piece, 1)
    while queue.size:
        queue.write(take_little)
