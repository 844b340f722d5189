"""The temporary server holds decrypted data, so it must not outlive the tool."""

import os
import signal
import socket
import subprocess
import sys

import pytest

from gossamer.ops.backup.scratch import ScratchServer
from support.servers import PACKAGE_ROOT

TOOL = """
import signal, sys
from gossamer.ops.backup.scratch import ScratchServer
signal.signal(int(sys.argv[1]), signal.SIG_DFL)  # the suite may run under nohup
with ScratchServer() as server:
    print(server.address.path, flush=True)
    sys.stdin.read()
"""


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_signal_ends_the_server_and_removes_its_files(number):
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE_ROOT)}
    command = [sys.executable, "-c", TOOL, str(int(number))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as tool:
        path = tool.stdout.readline().strip()
        with socket.socket(socket.AF_UNIX) as client:
            client.settimeout(60)
            client.connect(path)
            client.sendall(b"PING\r\n")
            assert client.recv(7) == b"+PONG\r\n"
            tool.send_signal(number)
            assert client.recv(1) == b""
        assert tool.wait(60) == -number
    assert not os.path.exists(os.path.dirname(path))


def test_the_signal_handlers_are_restored():
    before = signal.getsignal(signal.SIGTERM)
    ScratchServer().close()
    assert signal.getsignal(signal.SIGTERM) == before
