"""An accepted socket has TCP_NODELAY and the configured keepalive, whether it inherits them or not."""

import socket

import pytest

from gossamer.server.network.listener import Listener
from gossamer.server.network.tcp_options import has_inherited, tune, tune_listener


@pytest.mark.parametrize("keepalive_s", [0, 120])
@pytest.mark.parametrize("connects_first", [False, True])
def test_options_of_an_accepted_socket(keepalive_s, connects_first):
    found = []

    def accept(sock, peer, local, over_tls):
        if not has_inherited(sock, keepalive_s):
            tune(sock, keepalive_s)
        found.append(bool(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)))
        found.append(bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)))
        if keepalive_s and hasattr(socket, "TCP_KEEPIDLE"):
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL) == keepalive_s // 3
        sock.close()

    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as client:
        listening.setblocking(False)
        if connects_first:
            client.connect(listening.getsockname())
        tune_listener(listening, 300)
        tune_listener(listening, keepalive_s)
        if not connects_first:
            client.connect(listening.getsockname())
        listener = Listener(listening, False, accept)
        while not found:
            listener.on_readable()
    assert found == [True, keepalive_s > 0]
