"""Records that compress well, and that need twice LIMIT_BYTES otherwise."""

import random

from support.servers import wait_until
from support.tools.data_path import do

LIMIT_BYTES = 4 << 20
COMPRESSING = ["--value-compression", "yes", "--maxmemory", str(LIMIT_BYTES)]
# Without LZF, which is slow when it is interpreted.
QUICK = ["--rdbcompression", "no", "--repl-diskless-sync-delay", "0", "--hz", "100"]
RECORD_BYTES = 8000


def records(count=2 * LIMIT_BYTES // RECORD_BYTES + 1):
    rng = random.Random(1)
    lines = [b'{"field-%d": "%b"},' % (n, rng.randbytes(40).hex().encode()) for n in range(100)]
    return {
        b"record:%d" % n: (b"%d" % n + b"".join(rng.choices(lines, k=90)))[:RECORD_BYTES]
        for n in range(count)
    }


def write(server, values):
    """In small pipelines, whose buffers count toward maxmemory too."""
    commands = [("SET", key, value) for key, value in values.items()]
    for start in range(0, len(commands), 20):
        do(server, *commands[start : start + 20])


def held_by(server):
    """A server's own strings."""
    with server.client() as client:
        client.call("READONLY")
        return {key: client.call("GET", key).plain() for key in client.call("KEYS", "*").plain()}


def await_compression(server):
    def is_done():
        info = server.info("memory")
        return (
            int(info["compressed_keys"])
            and info["compression_pending_bytes"] == info["compression_in_progress"] == "0"
        )

    wait_until(is_done, 60, "the compression")


def assert_fits(server, values):
    info = server.info("memory", "stats")
    assert int(info["used_memory"]) - int(info["mem_not_counted_for_evict"]) <= LIMIT_BYTES
    assert int(info["used_memory_uncompressed"]) >= 2 * LIMIT_BYTES and info["evicted_keys"] == "0"
    assert held_by(server) == values
