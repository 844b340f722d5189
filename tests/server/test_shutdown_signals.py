"""What can still be done between a signal and the end of the process."""

import signal

import pytest

from support.servers import start_gossamer, wait_until

pytestmark = pytest.mark.processes


def send_signal(server, number):
    server.process.send_signal(number)
    wait_until(lambda: "scheduling shutdown" in server.log.read_text())


def test_a_shutdown_that_a_signal_scheduled_can_be_aborted():
    with start_gossamer() as server, server.client() as client:
        client.call("DEBUG", "PAUSE-CRON", "1")
        send_signal(server, signal.SIGTERM)
        assert client.call("SHUTDOWN", "ABORT").plain() == b"OK"
        client.pipeline([("DEBUG", "PAUSE-CRON", "0"), ("DEBUG", "SLEEP", "0.05")])
        assert client.call("SHUTDOWN", "ABORT").raw == b"-ERR No shutdown in progress.\r\n"
        assert server.terminate() == 0


def test_a_second_interrupt_removes_the_unfinished_snapshot():
    with start_gossamer("redis:7.0", "--save", "900 1") as server, server.client() as client:
        client.pipeline([("DEBUG", "POPULATE", "1000"), ("CONFIG", "SET", "rdb-key-save-delay", "200000")])
        send_signal(server, signal.SIGINT)
        wait_until(lambda: any(server.directory.glob("temp-*.rdb")))
        server.process.send_signal(signal.SIGINT)
        assert server.process.wait(60) == -signal.SIGINT
        assert not list(server.directory.glob("*.rdb"))
