"""DEBUG LOADAOF, as other clients see it."""

import pytest

from support.servers import start_gossamer, wait_until
from support.wire import encode

pytestmark = pytest.mark.processes

# Runs until the other client has been refused.
SLOW = "redis.call('SET', 'a', 'b') while not redis.call('INFO', 'errorstats'):find('errorstat_') do end"


def test_a_slow_script_in_the_file_answers_others_with_loading():
    with start_gossamer("redis:7.0", "--appendonly", "yes", "--busy-reply-threshold", "1") as server:
        with server.client() as loader, server.client() as other:
            with next(server.directory.glob("appendonlydir/*.incr.aof")).open("ab") as file:
                file.write(encode(["EVAL", SLOW, "0"]))
            loader.send("DEBUG", "LOADAOF")
            replies = []
            wait_until(lambda: replies.append(other.call("PING").raw) or replies[-1] != b"+PONG\r\n")
            assert replies[-1].startswith(b"-LOADING")
            assert loader.read().plain() == b"OK"
            assert other.call("GET", "a").plain() == b"b"
