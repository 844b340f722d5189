"""A member that died during a write cuts that write off its log, and nothing else."""

from pathlib import Path

import pytest

import gossamer


@pytest.mark.parametrize("holes", [b"", bytes(8192)], ids=["killed", "power failure"])
def test_only_the_unfinished_write_is_cut_off(holes):
    with gossamer.Group(real_time=False, seed=1) as group:
        follower = group.replicas[0]
        group.client().set("k", 1)
        until = group.clock.time() + 1
        group.wait_for(lambda: group.clock.time() >= until)
        follower.kill()
        log = max(Path(follower.directory).rglob("*.incr.aof"))
        whole = log.read_bytes()
        log.write_bytes(whole + b"*2\r\n$3\r\nDEL\r\n$1\r\n" + holes)
        follower.restart()
        group.wait_until_ok()
        assert log.read_bytes().startswith(whole) and b"\nDEL\r" not in log.read_bytes()
        assert b"db0:keys=1," in follower.execute("INFO", "keyspace")
