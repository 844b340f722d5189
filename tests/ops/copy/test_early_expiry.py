"""Keys, fields and members that expire in the standby before their renewal arrives leave no wrong values."""

from __future__ import annotations

import pytest

from gossamer.ops.copy.counter_checks import CounterChecks
from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated
from support.servers import ServerProcess
from support.tools.data_path import AT_ONCE, do
from support.tools.standby_pairs import (
    Run,
    user_data,
)

pytestmark = pytest.mark.slow


def remove_early(server, command):
    """As if the first TTL had run out there."""
    do(server, "AUTH gossamer-standby:default x", command)


def follow(a, b):
    with Run(a, b) as run:
        run.wait_for("follows")


@pytest.mark.processes
@pytest.mark.peers
@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server-9"])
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


class Sites:
    def __init__(self, world):
        self.world = world
        self.a, self.b = (Replicated(world, 0, name, hz=2).servers[0] for name in "ab")

    def write(self, *lines):
        for line in lines:
            self.a.value(*line.split())

    def start(self):
        self.run = self.world.start(f"standby run {self.a} {self.b}")
        assert self.run.wait_for_text("follows")
        self.world.sleep(0.6)

    def outage(self, *lines):
        """The writes arrive after the TTLs of 9 s have run out in the standby."""
        self.start()
        self.run.kill()
        self.write(*lines)
        self.world.sleep(9)
        self.start()

    def calls(self, command):
        fields = self.a.info("commandstats").get(f"cmdstat_{command}", "calls=0")
        return int(fields.partition(",")[0].removeprefix("calls="))


@pytest.fixture
def sites():
    with KitWorld(compat="redis:8.8") as world:
        yield Sites(world)


COUNTERS = ("SET k 5 EX 9", "HSET h f 5 other 1", "HEXPIRE h 9 FIELDS 1 f", "RPUSH l a", "EXPIRE l 9")
WRITES = ("INCR k", "HINCRBY h f 1", "RPUSH l b")
RENAMES = ("RENAME k k2", "RENAME h h2", "RENAME l l2")


def renewals(suffix=""):
    return f"EXPIRE k{suffix} 999", f"HEXPIRE h{suffix} 999 FIELDS 1 f", f"EXPIRE l{suffix} 999"


def check_counters(server, suffix=""):
    requests = [["GET", f"k{suffix}"], ["HGET", f"h{suffix}", "f"], ["LLEN", f"l{suffix}"]]
    assert server.call_each(requests) == [b"6", b"6", 2]


@pytest.mark.parametrize("rights", ["", "-hget -mget"])
def test_renewed_counters_are_right_after_an_outage(sites, rights):
    sites.write(*COUNTERS, f"ACL SETUSER default {rights}")
    sites.outage(*WRITES, *renewals())
    check_counters(sites.b)


@pytest.mark.parametrize("when", ["before the renewal", "after it", "just before the check"])
def test_renamed_counters_are_right_after_an_outage(sites, when, monkeypatch):
    insert = CounterChecks.insert

    def rename_first(checks, counters):
        if counters and sites.a.value("EXISTS", "k"):
            sites.write(*RENAMES)
        return insert(checks, counters)

    monkeypatch.setattr(CounterChecks, "insert", rename_first)
    sites.write(*COUNTERS)
    orders = {"before the renewal": RENAMES + renewals("2"), "after it": renewals() + RENAMES}
    sites.outage(*WRITES, *orders.get(when, renewals()))
    check_counters(sites.b, "2")


def test_a_write_and_its_renewal_may_reach_different_runs(sites):
    sites.write(*COUNTERS, "SADD s x y", "SEXPIRE s 999 MEMBERS 1 x")
    sites.write(*renewals())
    sites.start()
    early = [
        "REPLCONF WRITE-PROTECTION ADMIT",
        "DEL k l",
        "HDEL h f",
        "SREM s x",
    ]  # as if its clock were ahead
    assert sites.b.call_each(map(str.split, early))[1:] == [2, 1, 1]
    sites.write(*WRITES, "SUNIONSTORE z s")
    sites.world.sleep(1)
    sites.run.kill()
    sites.write(*RENAMES, *renewals("2"), "SPERSIST s MEMBERS 1 x")
    sites.start()
    check_counters(sites.b, "2")
    assert sites.b.call_each([["SCARD", "z"], ["SCARD", "s"]]) == [2, 2]


@pytest.mark.parametrize("ending", ["SEXPIRE t 999 MEMBERS 1 x", "DEL t"])
def test_keys_that_were_computed_from_a_member_are_right(sites, ending):
    for key in ("s", "m"):
        sites.write(f"SADD {key} x y", f"SEXPIRE {key} 9 MEMBERS 1 x")
    stores = (
        "SADD all x z",
        "SDIFFSTORE one all s",
        "SUNIONSTORE two one",
        "RENAME one three",
        "SUNIONSTORE four s",
    )
    sites.outage(*stores, "SMOVE m five x", "RENAME s t", ending)
    assert sites.b.call_each([["SCARD", "two"], ["SCARD", "three"]]) == [1, 1]
    requests = [["SCARD", key] for key in ("four", "five", "m", "t")]
    assert sites.b.call_each(requests) == sites.a.call_each(requests)


def test_a_key_keeps_its_ttl_if_all_its_elements_expire_early(sites):
    for key in ("h", "i", "j"):
        sites.write(f"HSETEX {key} EX 9 FIELDS 1 f 1", f"EXPIRE {key} 999")
    sites.write("SADDEX s EX 9 MEMBERS 1 x", "EXPIRE s 999")
    sites.outage("HSET h f 2", "HSETEX i EX 99 FIELDS 1 g 2", "HSET j g 2", "RENAME j k", "SADD s y")
    requests = [["PEXPIRETIME", key] for key in "hiks"]
    assert sites.b.call_each(requests) == sites.a.call_each(requests)


def test_new_counters_and_ordinary_results_are_not_fetched_one_by_one(sites):
    sites.start()
    dumps, keys = sites.calls("dump"), [f"counter:{number}" for number in range(1000)]
    sites.a.call_each([words for key in keys for words in (["INCR", key], ["EXPIRE", key, 99])])
    sites.write("HINCRBY h f 1", "HEXPIRE h 99 FIELDS 1 f", "SADD s x", "SUNIONSTORE t s", "RENAME t u")
    sites.world.sleep(2)
    assert sites.calls("dump") == dumps and 4 <= sites.calls("mget") <= 6
    assert sites.b.value("MGET", *keys) == [b"1"] * 1000
