"""An accepted socket has TCP_NODELAY and the configured keepalive, whether it inherits them or not."""

import socket

import pytest

from gossamer.server.network.listener import Listener


@pytest.mark.parametrize("keepalive_s", [0, 120])
@pytest.mark.parametrize("connects_first", [False, True])
def test_options_of_an_accepted_socket(keepalive_s, connects_first):
    found = []

    def accept(sock, peer, local, over_tls):
        found.append(bool(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)))
        found.append(bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)))
        if keepalive_s and hasattr(socket, "TCP_KEEPIDLE"):
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL) == keepalive_s // 3
        sock.close()

    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as client:
        listening.setblocking(False)
        if connects_first:
            client.connect(listening.getsockname())
        listener = Listener(listening, False, accept)
        listener.tune_clients(300)
        listener.tune_clients(keepalive_s)
        if not connects_first:
            client.connect(listening.getsockname())
        while not found:
            listener.on_readable()
    assert found == [True, keepalive_s > 0]


@pytest.mark.skipif(not hasattr(socket, "TCP_KEEPIDLE"), reason="the keepalive time cannot be set")
def test_a_connection_that_waits_while_the_keepalive_changes_gets_the_new_one():
    found = []

    def accept(sock, peer, local, over_tls):
        found.append(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE))
        sock.close()

    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.setblocking(False)
        listener = Listener(listening, False, accept)
        listener.tune_clients(300)
        for count, change in enumerate((None, None, 120, None, None), 1):
            with socket.create_connection(listening.getsockname()):
                if change:
                    listener.tune_clients(change)
                while len(found) < count:
                    listener.on_readable()
    assert found == [300, 300, 120, 120, 120]
