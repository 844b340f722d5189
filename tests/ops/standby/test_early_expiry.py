"""Fields and members that expire in the standby before their renewal arrives leave no wrong values."""

from __future__ import annotations

import pytest

from support.servers import ServerProcess
from support.tools.data_path import AT_ONCE, do
from support.tools.standby_pairs import (
    Run,
    user_data,
)

pytestmark = [pytest.mark.processes, pytest.mark.peers]


def remove_early(server, command):
    """As if the first TTL had run out there."""
    is_own = server.kind == "gossamer"
    do(server, "REPLCONF WRITE-PROTECTION ADMIT" if is_own else "AUTH gossamer-standby:default x", command)


def follow(a, b):
    with Run(a, b) as run:
        run.wait_for("follows")


@pytest.mark.parametrize("kind", ["gossamer", "redis-server-8.8", "valkey-server-9"])
def test_a_renewed_counter_is_right_and_a_new_one_does_not_copy_its_hash(kind):
    def dumps():
        return a.info("commandstats").get("cmdstat_dump")

    with ServerProcess(kind, AT_ONCE) as a, ServerProcess(kind, AT_ONCE) as b:
        do(a, "HSET h f 5 other 1", "HEXPIRE h 999 FIELDS 1 f")
        with Run(a, b) as run:
            run.wait_for("follows")
            remove_early(b, "HDEL h f")
            do(a, "HINCRBY h f 1", "HGETEX h EX 9999 FIELDS 1 f")
        assert do(b, "HGET h f") == b"6"
        remove_early(b, "HDEL h f")
        do(a, "MULTI", "HINCRBY h f 1", "HEXPIRE h 9999 FIELDS 1 f", "EXEC")
        follow(a, b)
        assert do(b, "HGET h f") == b"7"
        before = dumps()
        with Run(a, b) as run:
            run.wait_for("follows")
            for number in range(300):
                do(a, f"HINCRBY h {number // 10} 1", f"HEXPIRE h 9999 FIELDS 1 {number // 10}")
        assert user_data(a) == user_data(b) and dumps() == before


def test_a_user_without_hget_copies_the_whole_hash():
    with ServerProcess("redis-server-8.8", AT_ONCE) as a, ServerProcess("redis-server-8.8", AT_ONCE) as b:
        do(a, "HSET h f 5", "ACL SETUSER default -hget")
        follow(a, b)
        remove_early(b, "HDEL h f")
        do(a, "HINCRBY h f 1", "HEXPIRE h 9999 FIELDS 1 f")
        follow(a, b)
        assert do(b, "HGET h f") == b"6"


def test_keys_that_were_computed_from_a_member_have_it():
    with ServerProcess("gossamer", AT_ONCE) as a, ServerProcess("gossamer", AT_ONCE) as b:
        keys = ("renewed", "expired", "moved")
        do(a, *(f"SADD {key} x y" for key in keys))
        follow(a, b)
        for key in keys:
            remove_early(b, f"SREM {key} x")
        do(a, "SUNIONSTORE one renewed", "ZUNIONSTORE two 1 one", "SEXPIRE renewed 9999 MEMBERS 1 x")
        do(a, "SUNIONSTORE three expired", "SREM expired x", "SMOVE moved four x")
        follow(a, b)
        assert user_data(a) == user_data(b)
