"""A wait for work that grows with the data ends when the work stalls, and not after a fixed time."""

from contextlib import nullcontext

import pytest

from gossamer.ops.common.client import Connection, Refused
from gossamer.ops.common.session import SessionOptions
from gossamer.ops.common.targets import Access, parse_address
from gossamer.ops.data.router import Router
from gossamer.resp.reply_reader import ErrorReply
from sim.tools.kit import KitWorld
from sim.tools.systems import QUORUM, Cluster, Group, Replicated, keys_in

pytestmark = pytest.mark.slow
KEYS = keys_in(range(400))
QUIET = {"bgsave_default_method": "forkless", "hz": 1, "repl_diskless_sync_delay": 0}


@pytest.fixture(autouse=True)
def short_default(monkeypatch):
    """Shortens the default of --wait to 6 s."""
    defaults = SessionOptions.__init__.__defaults__
    monkeypatch.setattr(
        SessionOptions.__init__, "__defaults__", tuple(6.0 if v == 60 else v for v in defaults)
    )


@pytest.fixture
def world():
    with KitWorld() as world:
        yield world
        print("\n".join(world.transcript))  # a fixture does not see its test fail


def fill(server, key_delay_s):
    server.call_each([["SET", key, key * 100] for key in KEYS], 30)
    server.value("CONFIG", "SET", "rdb-key-save-delay", int(key_delay_s * 1e6))


def has_keys(server):
    return server.info("keyspace")["db0"].startswith(f"keys={len(KEYS)},")


def add_member(world, key_delay_s):
    group = Group(world, **QUIET)
    fill(group.primary(), key_delay_s)
    new = world.add("new").configure(**QUORUM, **QUIET).start()
    return f"quorum add {group} {new}", lambda: has_keys(new) and new.info()["quorum_is_member"] == "1"


def convert(world, key_delay_s):
    system = Replicated(world, 2, **QUIET)
    fill(primary := system.primary(), key_delay_s)
    members = ",".join(map(str, system.servers))
    return (
        f"config set {system} group-members {members}",
        lambda: primary.info()["quorum_members_online"] == "3",
    )


def restart_nodes(world, key_delay_s):
    cluster = Cluster(world, [16384], save='""', enable_debug_command="yes", **QUIET)
    fill(cluster.servers[0], key_delay_s)
    cluster.servers[0].value("DEBUG", "CHANGE-REPL-ID")
    line = f"cluster rolling {cluster} --restart-command 'restart {{port}}'"
    return line, lambda: all(map(has_keys, cluster.servers))


JOBS = pytest.mark.parametrize("job", [add_member, convert, restart_nodes])


@JOBS
@pytest.mark.sample(1)
def test_slow_work_is_awaited(world, job):
    line, is_done = job(world, 0.03)
    began_s = world.now()
    world.succeed(f"{line} --yes")
    assert is_done() and world.now() - began_s > 10


@JOBS
@pytest.mark.sample(2)
@pytest.mark.parametrize(("key_delay_s", "option"), [(1000, ""), (0.05, "--wait 6")])
def test_a_stall_or_a_given_time_ends_the_wait(world, job, key_delay_s, option):
    line, _ = job(world, key_delay_s)
    began_s = world.now()
    assert world.run(f"{line} --yes {option}").status == 1 and 6 <= world.now() - began_s < 12


def test_a_reshard_waits_for_the_slow_snapshot_of_its_target(world):
    cluster = Cluster(world, [16000, 384], 0, **QUIET)
    target, source = cluster.servers
    fill(target, 0.05)
    (key,) = keys_in([16000])
    source.value("SET", key, "moved")
    world.succeed(
        f"cluster reshard {cluster} --from {source.id} --to {target.id} --slots 1 --timeout 5000 --yes"
    )
    target.kill()
    target.start()
    assert cluster.wait_until_ok().call("GET", key) == b"moved"


def test_a_failover_pauses_no_write_while_its_successor_is_far_behind(world):
    primary, replica = Replicated(world, **QUIET).servers
    replica.isolate()
    world.later(3, lambda: replica.isolate(False))
    primary.value("SET", "large", bytes(9 << 20))
    run = world.start(f"failover {primary} --yes")
    world.sleep(2)
    assert primary.call("SET", "late", 1, timeout_s=0.5) == b"OK"
    assert run.wait().status == 0 and replica.value("INCR", "late") == 2


@pytest.mark.parametrize("stalls_at_s", [1000, 20])
def test_a_request_waits_for_as_long_as_its_server_loads(world, stalls_at_s):
    class Loading(Connection):
        def call(self, *words):
            if words == ("INFO",):
                return b"role:master\r\nconnected_slaves:0\r\nloading_loaded_bytes:%d\r\n" % min(
                    world.now(), stalls_at_s
                )
            if world.now() < 40:
                raise Refused(self.address, ErrorReply(b"LOADING the data set"))
            return super().call(*words)

    (server,) = Replicated(world, 0, **QUIET).servers
    with Router(parse_address(str(server)), Access(), Loading) as router:
        router.wait_limit_s = 5
        with pytest.raises(Refused) if stalls_at_s == 20 else nullcontext():
            router.on_primaries(lambda link: link.call("SET", "key", 1))
    assert server.value("EXISTS", "key") == (stalls_at_s > 20) and world.now() >= 25


def test_work_that_keeps_starting_over_or_falls_behind_stops_counting():
    from gossamer.ops.common.server_work import CatchUp
    from gossamer.ops.common.waiting import Counters

    counters, gaining, losing = Counters(), CatchUp(0, 1000), CatchUp(0, 1000)
    looping = [counters.have_grown({"loaded": second % 10}) for second in range(100)]
    assert all(looping[11:20]) and not any(looping[50:])
    assert all(gaining.has_advanced(20 * second, 1000 + 15 * second) for second in range(1, 200))
    behind = [losing.has_advanced(20 * second, 1000 + 25 * second) for second in range(1, 200)]
    assert not any(behind[50:])
