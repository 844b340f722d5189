"""Claims about `gossamer.base.intrinsics`."""

import socket
import threading

from gossamer.base.intrinsics import same_bytes
from gossamer.server.group.echoes import serve


def test_one_different_byte_is_found_at_any_position() -> None:
    for length in range(26):
        data = bytes(range(1, length + 1))
        assert same_bytes(b"ab" + data, 2, b"c" + data + b"d", 1, length)
        for at in range(length):
            other = data[:at] + b"\xff" + data[at + 1 :]
            assert not same_bytes(b"ab" + data, 2, b"c" + other + b"d", 1, length)


def test_echo_returns_bytes_until_the_socket_ends() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        thread = threading.Thread(target=serve, args=(theirs,))
        thread.start()
        ours.sendall(bytes(range(200)))
        assert ours.recv(200, socket.MSG_WAITALL) == bytes(range(200))
        ours.shutdown(socket.SHUT_WR)
        thread.join()
