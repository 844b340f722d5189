"""`gossamer.open()` is shared, durable and private on every system."""

import os
import signal
import socket

import pytest
import redis

import gossamer
from gossamer.system.kind import IS_WINDOWS
from gossamer.system.private_ports import HOST, SECRET_BYTES, read_port_file
from gossamer.system.processes import is_running
from support.servers import wait_until


def server_id(client):
    return client.info("server")["process_id"]


@pytest.mark.processes
def test_a_store_is_shared_and_survives_a_killed_server(tmp_path):
    path = tmp_path / "long and ünusual" / "data"
    with gossamer.open(path, requirepass="secret") as first:
        with gossamer.open(path, password="secret") as second:
            assert second.set("a", b"\r\n\x1a") and server_id(second) == server_id(first)
        pytest.raises(redis.AuthenticationError, lambda: gossamer.open(path).get("a"))
        killed = server_id(first)
        os.kill(killed, getattr(signal, "SIGKILL", signal.SIGTERM))  # on Windows, any signal kills
        wait_until(lambda: not first.opener.directory.is_served())
        first.connection_pool.disconnect()
        assert first.get("a") == b"\r\n\x1a" and server_id(first) != killed
        assert is_running(server_id(first))


@pytest.mark.skipif(not IS_WINDOWS, reason="elsewhere a store has no port")
def test_the_port_of_a_store_runs_no_command_without_the_secret(tmp_path):
    with gossamer.open(tmp_path) as db:
        with socket.create_connection((HOST, read_port_file(db.socket_path)[0]), 60) as sock:
            sock.sendall(b"SET a 1\r\n".ljust(SECRET_BYTES, b"\n"))
            assert sock.recv(100) == b""
        assert db.dbsize() == 0
    assert not os.path.exists(db.socket_path)


@pytest.mark.processes
def test_a_store_can_be_moved_as_soon_as_it_is_closed(tmp_path):
    for number in range(3):
        with gossamer.open(tmp_path / str(number)) as client:
            assert client.incr("runs") == number + 1
            killed = server_id(client)
            os.kill(killed, getattr(signal, "SIGKILL", signal.SIGTERM))
            wait_until(lambda client=client: not client.opener.directory.is_served())
            client.connection_pool.disconnect()
            assert server_id(client) != killed
        (tmp_path / str(number)).rename(tmp_path / str(number + 1))
