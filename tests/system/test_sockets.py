"""Waiting for many sockets, and the private ports that replace unix sockets on Windows."""

import os
import socket
import sys
from contextlib import ExitStack, closing

import pytest

from gossamer.server.network.tcp_options import set_keepalive
from gossamer.system import private_ports, sockets
from gossamer.system.files import lock_file
from gossamer.system.private_ports import HOST, SECRET_BYTES, PrivateListener, connect, read_port_file


def test_more_sockets_than_one_select_takes_are_all_watched(monkeypatch):
    monkeypatch.setattr(sockets, "SELECT_MAX", 2)
    with ExitStack() as stack:
        pairs = [[*map(stack.enter_context, socket.socketpair())] for _ in range(5)]
        watched = [pair[0].fileno() for pair in pairs]
        assert sockets.select_many(watched, [], 0.02) == ([], [])
        pairs[4][1].send(b".")
        assert sockets.select_many(watched, [], 60) == ([watched[4]], [])
        assert sorted(sockets.select_many([], watched, 60)[1]) == sorted(watched)


def test_a_refused_connection_ends_the_wait_and_has_a_text():
    with socket.socket() as bound, socket.socket() as sock:
        bound.bind((HOST, 0))
        sock.setblocking(False)
        error = sock.connect_ex(bound.getsockname())
        if error in sockets.CONNECTING:
            assert sockets.is_ready(sock, 60, reads=False, writes=True)
            error = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        assert "refused" in sockets.error_text(error)


@pytest.fixture
def listener(tmp_path):
    with closing(PrivateListener(str(tmp_path / "socket"), 16)) as made:
        yield made


def stranger(listener):
    return socket.create_connection((HOST, read_port_file(listener.path)[0]), 60)


def assert_admits_its_user(listener):
    with connect(listener.path, 60) as client:
        client.sendall(b"PING")
        assert sockets.is_ready(listener, 60)
        with listener.accept()[0] as accepted:
            accepted.settimeout(60)
            assert accepted.recv(100) == b"PING"
    pytest.raises(BlockingIOError, listener.accept)


def test_only_a_client_that_has_read_the_file_is_admitted(listener):
    with stranger(listener) as silent, stranger(listener) as wrong:
        silent.sendall(b"PING\r\n")
        wrong.sendall(b"0" * SECRET_BYTES)
        assert wrong.recv(100) == b""
        assert_admits_its_user(listener)


@pytest.mark.slow
@pytest.mark.parametrize(("limit", "value"), [("WAITING_MAX", 1), ("HANDSHAKE_S", 0.05)])
def test_silent_connections_are_dropped(listener, monkeypatch, limit, value):
    monkeypatch.setattr(private_ports, limit, value)
    with stranger(listener) as first, stranger(listener):
        assert first.recv(100) == b""
    monkeypatch.undo()
    assert_admits_its_user(listener)


def test_the_file_of_a_server_that_has_exited_is_refused(listener):
    listener.close()
    assert private_ports.is_port_file(listener.path)
    pytest.raises(ConnectionRefusedError, connect, listener.path, 60)


def test_a_client_does_not_use_another_server_on_the_port(listener, tmp_path):
    port, secret, _ = read_port_file(listener.path)
    with open(tmp_path / "other", "wb", buffering=0) as file:
        lock_file(file.fileno())
        file.write(b"gossamer-port %d %s %s\n" % (port, secret, private_ports.new_secret()))
        pytest.raises(ConnectionRefusedError, connect, file.name, 60)


@pytest.mark.parametrize("content", [b"", b"REDIS0011", b"gossamer-port 99999 a b", b"gossamer-port 1 a"])
def test_another_file_is_neither_connected_to_nor_overwritten(tmp_path, content):
    path = tmp_path / "file"
    path.write_bytes(content)
    pytest.raises(ConnectionRefusedError, connect, os.fspath(path), 60)
    pytest.raises(FileExistsError, PrivateListener, os.fspath(path), 16)
    assert path.read_bytes() == content


@pytest.mark.skipif(sys.platform != "linux", reason="it renames Linux's option")
def test_the_keepalive_interval_is_set_under_its_name_on_macos(monkeypatch):
    monkeypatch.setattr(socket, "TCP_KEEPALIVE", socket.TCP_KEEPIDLE, raising=False)
    monkeypatch.delattr(socket, "TCP_KEEPIDLE")
    with socket.socket() as sock:
        set_keepalive(sock, 90)
        options = (socket.TCP_KEEPALIVE, socket.TCP_KEEPINTVL)
        assert [sock.getsockopt(socket.IPPROTO_TCP, each) for each in options] == [90, 30]
