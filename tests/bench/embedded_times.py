"""What a call on `gossamer.open()` costs, beside diskcache in the same run: `make campaign NAME=bench-embedded`.

The figure is the CPU time of client and server together. Batches alternate, and the median of their ratios counts.
It needs Linux, where a process can read another's CPU clock. The exit status is 1 if a figure is above its bound.
"""

from __future__ import annotations

import argparse
import asyncio
import socket
import tempfile
import time
from functools import partial

import diskcache
import redis

import gossamer
from bench.bounds import conclude
from bench.kit_times import BATCHES, CALLS, missed, ratio, row
from gossamer.base import build

VALUE = b"x" * 100
KEYS = [f"key:{i}" for i in range(10)]


def clock_with(process_id: int):
    """A clock of this process's CPU time plus another's."""
    other = ~process_id << 3 | 2  # as clock_getcpuclockid(3) makes it
    return lambda: time.process_time() + time.clock_gettime(other)


def measure(place: str, runner: asyncio.Runner, batches: int) -> None:
    with (
        gossamer.open(f"{place}/store", appendfsync="everysec") as db,
        redis.Redis(unix_socket_path=db.socket_path) as plain,
        socket.socket(socket.AF_UNIX) as bare,
        diskcache.Cache(f"{place}/cache") as cache,
    ):
        clock = clock_with(db.info("server")["process_id"])
        record = {key.encode(): VALUE for key in KEYS}
        for key in KEYS:
            db.set(key, VALUE)
            cache.set(key, VALUE)
        db.hset("record", mapping=record)
        cache.set("record", record)
        bare.connect(db.socket_path)
        async_db = gossamer.open_async(f"{place}/store")
        get = partial(cache.get, "key:0")

        def compare(what, bound, ours, theirs, calls=CALLS):
            row(what, ratio(ours, theirs, clock, batches, calls), bound)

        def get_bare():
            bare.sendall(b"*2\r\n$3\r\nGET\r\n$5\r\nkey:0\r\n")
            bare.recv(1024)

        async def get_async():
            for _ in range(CALLS):
                await async_db.get("key:0")

        def get_many():
            for _ in range(CALLS):
                get()

        compare("get", 3, partial(db.get, "key:0"), get)
        compare("  the same with a plain redis.Redis", None, partial(plain.get, "key:0"), get)
        compare("  the same with a bare socket", None, get_bare, get)
        compare("  the same with open_async()", None, lambda: runner.run(get_async()), get_many, 1)
        compare(
            "set, with appendfsync everysec",
            None,
            partial(db.set, "a", VALUE),
            partial(cache.set, "a", VALUE),
        )
        compare("incr, with appendfsync everysec", None, partial(db.incr, "n"), partial(cache.incr, "n"))
        compare("mget of 10", None, partial(db.mget, KEYS), lambda: [cache.get(key) for key in KEYS])
        compare(
            "hgetall of 10, beside get of a dict",
            3,
            partial(db.hgetall, "record"),
            partial(cache.get, "record"),
        )
        assert db.get("a") == VALUE and db.hgetall("record") == record
        assert int(db.get("n")) == cache.get("n") == batches * CALLS
        runner.run(async_db.aclose())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--batches", type=int, default=BATCHES, help="of each comparison")
    batches = parser.parse_args().batches
    print(f"{build.mode()}\n{'beside diskcache':58} {'measured':>12}   bound")
    with tempfile.TemporaryDirectory() as place, asyncio.Runner() as runner:
        measure(place, runner, batches)
    conclude(missed)


if __name__ == "__main__":
    main()
