"""What a pair costs, and what it does with full servers and with sites that have forgotten their roles."""

import errno
import re
import shutil

import pytest

from gossamer.ops.copy.mirror import Mirror
from gossamer.ops.standby.copying import StandbyCopy
from ops.copy.simulated import Node
from sim.tools import histories, sites
from sim.tools.kit import KitWorld
from sim.tools.scenarios.standby import Sites
from sim.tools.sites import accepts_writes, keys_of
from sim.tools.systems import Group, Replicated
from support.tools.data_path import do
from support.tools.standby_pairs import follow

pytestmark = pytest.mark.slow


class SingleServers(Sites):
    def new_site(self, name):
        return Replicated(self.world, 0, name, **self.settings())


@pytest.fixture
def pair():
    with KitWorld() as world:
        found = SingleServers(world)
        found.build()
        yield found
        print("\n".join(world.transcript))


def status(site):
    return site.world.run(f"standby status {site} --json").json()


def becomes_healthy(pair):
    return pair.world.until(lambda: status(pair.b)["is_healthy"] and status(pair.a)["is_healthy"], 10, 1)


def test_an_idle_pair_costs_little_and_shows_a_small_lag(pair):
    world, a, b = pair.world, pair.a.servers[0], pair.b.servers[0]

    def counts():
        return int(a.info("stats")["total_net_output_bytes"]), int(b.info("persistence")["aof_current_size"])

    b.value("CONFIG", "SET", "appendonly", "yes")
    world.sleep(12)
    before = counts()
    world.sleep(40)
    read, appended = ((now - then) / 40 for now, then in zip(counts(), before, strict=True))
    print(f"each second: {read} bytes read, {appended} appended")
    assert read < 7100 and appended * 86_400 < 28e6
    for _ in range(4):
        world.sleep(1.9)
        assert all(each["is_healthy"] and each["lag_s"] < 3 for each in map(status, pair.systems))
    a.value("SET", "late", 1)
    world.sleep(0.25)
    assert b.value("EXISTS", "late") and status(pair.b)["lag_s"] < 0.25


def test_a_full_standby_applies_each_deletion_once_and_catches_up(pair):
    world, a, b = pair.world, pair.a, pair.b
    a.route([["RPUSH", "queue", 1, 2, 3], ["SET", "large", world.random.randbytes(5000)]])
    world.sleep(0.2)
    b.call("CONFIG", "SET", "maxmemory", 1)
    a.route([["LPOP", "queue"], ["SET", "first:0", "new"], ["SET", "large", 1]])
    world.sleep(0.05)
    pair.service.kill()
    a.route([["DEL", "first:1"], ["SET", "first:2", "new"]])
    assert pair.serve().wait_for_text("follows", 5)
    world.sleep(1)
    assert (
        b.call("MGET", "first:0", "first:1", "large") == [b"x", None, None] and b.call("LLEN", "queue") == 2
    )
    assert "no memory" in str(status(b)["problems"])
    b.call("CONFIG", "SET", "maxmemory", 0)
    assert becomes_healthy(pair)
    world.succeed(f"compare {pair.both}")


def test_each_form_of_a_flush_empties_the_same_databases_on_both_sites(pair):
    a, b = (Node(site.servers[0]) for site in (pair.a, pair.b))

    def holders(node):
        return [index for index in range(3) if do(node, f"SELECT {index}", "EXISTS key")]

    for command, database in (("FLUSHDB", 1), ("flushdb", 1), ("FLUSHDB", 0), ("FLUSHALL", 1)):
        for option in ("", "ASYNC", "SYNC"):
            do(a, "SET key 1", "COPY key key DB 1 REPLACE", "COPY key key DB 2 REPLACE")
            pair.world.sleep(0.3)
            assert holders(b) == [0, 1, 2]
            do(a, f"SELECT {database}", f"{command} {option}")
            pair.world.sleep(0.3)
            assert holders(b) == holders(a), (command, option, database)
    assert becomes_healthy(pair)


@pytest.mark.parametrize("failed_rounds", [0, 1, 2])
def test_a_switchover_stops_the_writes_until_no_key_is_stale_and_no_longer(pair, monkeypatch, failed_rounds):
    synchronize, rounds = Mirror.synchronize, []

    def synchronize_and_lose_a_key(mirror, discovers=True):
        synchronize(mirror, discovers)
        if mirror.job.is_switching and not accepts_writes(pair.a):
            rounds.append(mirror)
            if len(rounds) <= failed_rounds:
                do(Node(pair.b.servers[0]), "REPLCONF WRITE-PROTECTION ADMIT", "DEL key")
                mirror.applier.mark_stale([(0, b"key")])

    pair.a.call("SET", "key", "value")
    monkeypatch.setattr(Mirror, "synchronize", synchronize_and_lose_a_key)
    pair.world.succeed(f"standby switchover {pair.both}")
    assert pair.b.call("GET", "key") == b"value"
    assert len(rounds) == failed_rounds + 1


def test_a_killed_switchover_can_be_repeated_while_run_takes_the_copy_back(pair, monkeypatch):
    """The record then has the new owner, but still the heartbeat of the dead one."""
    world, write_heartbeat, delayed = pair.world, StandbyCopy.write_heartbeat, []

    def delay_the_first_of_run(copy):
        if not copy.is_switching and not delayed:
            delayed.append(copy)
            world.sleep(2)
        write_heartbeat(copy)

    pair.a.call("SET", "key", "value")
    killed = world.start(f"standby switchover {pair.both}")
    assert world.until(lambda: "comparing" in killed.text, 10, 0.001)
    killed.kill()
    monkeypatch.setattr(StandbyCopy, "write_heartbeat", delay_the_first_of_run)
    assert world.until(lambda: delayed, 20, 0.01)
    assert status(pair.b)["state"] != "switching"
    world.succeed(f"standby switchover {pair.both} --to {pair.b}")
    assert accepts_writes(pair.b) and not accepts_writes(pair.a) and pair.b.call("GET", "key") == b"value"


def test_a_promotion_of_a_full_standby_names_the_right_that_it_lacks(pair):
    pair.b.route([["ACL", "SETUSER", "default", "-eval"], ["CONFIG", "SET", "maxmemory", 1]])
    assert "allow the tool EVAL" in pair.world.run(f"standby promote {pair.b}").text


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_only_the_standby_of_a_cache_may_evict_keys(pair, policy):
    limit = ["CONFIG", "SET", "maxmemory", "100gb", "maxmemory-policy"]
    pair.a.call(*limit, policy)
    pair.world.sleep(0.2)
    sites.evict(pair.b.servers[0])
    pair.b.call(*limit, "allkeys-lru")
    pair.world.sleep(2)
    assert becomes_healthy(pair)
    is_cache = policy == "allkeys-lru"
    assert ("evicted" in str(status(pair.b)["warnings"])) == is_cache
    assert (keys_of(pair.a) != keys_of(pair.b)) == is_cache


def test_status_and_promote_report_evictions_that_no_copy_has_seen(pair):
    pair.a.call("SET", "session", "x", "EX", 9999)
    pair.world.sleep(1)
    pair.service.kill()
    pair.b.call("CONFIG", "SET", "maxmemory-policy", "volatile-random", "maxmemory", 1)
    assert pair.world.until(lambda: "session" not in keys_of(pair.b))
    pair.b.call("CONFIG", "SET", "maxmemory", 0)
    assert "has evicted 1 key" in str(status(pair.b)["problems"])
    result = pair.world.succeed(f"standby promote {pair.b} --json").json()
    assert "has evicted 1 key" in str(result["warnings"]) and not result["is_consistent"]


def forget_everything(server, keeps_snapshot=True):
    server.kill()
    sites.put_back(server, "old" if keeps_snapshot else "original", "dump.rdb")
    sites.forget(server)
    server.start()


def test_an_empty_system_replaces_the_standby_but_needs_a_decision_at_its_address(pair):
    world, b = pair.world, pair.b.servers[0]
    pair.service.kill()
    forget_everything(b, keeps_snapshot=False)
    assert "may have been promoted" in world.start(f"standby run {pair.a} localhost:{b.port}").wait(5).text
    assert accepts_writes(pair.b) and not keys_of(pair.b)
    assert world.start(f"standby run {pair.a} {pair.new_site('c')}").wait_for_text("follows", 5)


@pytest.mark.parametrize("keeps_snapshot", [True, False])
def test_a_watched_standby_may_restart_without_its_mark(pair, keeps_snapshot):
    pair.b.servers[0].kill()
    pair.world.sleep(0.5)
    forget_everything(pair.b.servers[0], keeps_snapshot)
    assert becomes_healthy(pair) and keys_of(pair.a) == keys_of(pair.b) and not accepts_writes(pair.b)


@pytest.mark.parametrize("is_frozen", [True, False])
def test_a_site_that_forgets_right_after_its_promotion_does_not_revert(pair, is_frozen):
    pair.service.is_frozen = is_frozen
    pair.world.succeed(f"standby promote {pair.b}")
    forget_everything(pair.b.servers[0])
    assert not is_frozen or pair.world.until(lambda: accepts_writes(pair.b))
    pair.a.call("SET", "late", 1)
    pair.service.is_frozen = False
    pair.world.sleep(4)
    assert accepts_writes(pair.b) and "late" not in keys_of(pair.b)


def needs_decision(pair):
    """Whether `run` says so, and leaves B as it is."""
    pair.a.call("SET", "late", 1)
    before = keys_of(pair.b)
    has_asked = pair.serve().wait_for_text("may have been promoted", 8)
    pair.world.sleep(2)
    return has_asked and keys_of(pair.b) == before and accepts_writes(pair.b)


def test_a_firewall_that_rejects_run_does_not_hide_a_promotion(pair):
    world, b, connect = pair.world, pair.b.servers[0], pair.b.servers[0].connect

    def reject(*_):
        if world.scheduler.current.process is pair.service:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")

    b.connect = lambda: reject() or connect()
    world.before_request.append(lambda sock, _: sock.server is b and reject())
    world.sleep(4)
    world.succeed(f"standby promote {b}")
    forget_everything(b)
    assert world.until(lambda: accepts_writes(pair.b))
    b.connect = connect
    world.before_request.pop()
    assert needs_decision(pair)


@pytest.mark.parametrize(
    ("persistence", "is_used", "is_running"),
    [
        ("aof", False, False),
        ("aof", True, False),
        ("snapshots", False, False),
        ("snapshots", False, True),
        ("snapshots", True, False),
        ("none", False, True),
    ],
)
def test_the_files_confirm_the_role_only_until_an_application_writes(pair, persistence, is_used, is_running):
    """Those from before a promotion look the same. Without persistence, `promote` would have left an old snapshot."""
    world, b = pair.world, pair.b.servers[0]
    settings = {"aof": {"appendonly": "yes"}, "snapshots": {}, "none": {"save": '""'}}[persistence]
    if not is_running:
        pair.service.kill()
    b.value("CONFIG", "SET", "appendonly", settings.get("appendonly", "no"))
    world.sleep(1)
    b.kill()
    sites.forget(b)
    world.sleep(5 if is_running else 0)
    b.configure(**settings, **pair.settings()).start()
    assert world.until(lambda: keys_of(pair.b))
    if is_used:
        b.value("SET", "new", 1)
    if is_used or persistence == "none":
        assert needs_decision(pair)
    else:
        pair.a.call("SET", "late", 1)
        assert pair.serve().wait_for_text("without its role mark, and stays in the standby", 5)
        assert world.until(lambda: keys_of(pair.a) == keys_of(pair.b), 5) and not accepts_writes(pair.b)


def test_the_advice_after_a_restore_from_before_the_promotion_opens_the_site_again(pair):
    pair.service.kill()
    pair.world.succeed(f"standby promote {pair.b}")
    forget_everything(pair.b.servers[0])
    assert pair.serve().wait_for_text("follows", 5)
    pair.world.succeed(re.findall("`gossamer (standby promote [^`]+)`", pair.service.text)[0])
    assert pair.world.until(lambda: not accepts_writes(pair.a), 5) and accepts_writes(pair.b)


def test_a_snapshot_from_before_the_first_checkpoint_does_not_hide_an_applications_write():
    def save_once(sock, data):
        if b"\nMARK\r" in data and not saved:
            saved.append(sock.server.value("SAVE"))
            sites.keep_files(sock.server, "early")

    with KitWorld() as world:
        pair, saved = SingleServers(world), []
        world.before_request.append(save_once)
        pair.build()
        pair.service.kill()
        world.succeed(f"standby promote {pair.b}")
        (b := pair.b.servers[0]).kill()
        sites.put_back(b, "early", "dump.rdb")
        sites.forget(b)
        b.start()
        assert world.until(lambda: accepts_writes(pair.b)) and needs_decision(pair)


def test_a_replaced_site_without_its_role_is_closed_under_another_name_too(pair):
    pair.service.kill()
    pair.world.succeed(f"standby promote {pair.b}")
    pair.a.route([["FLUSHALL"], ["SET", "late", 1]])
    run = pair.world.start(f"standby run localhost:{pair.a.servers[0].port} {pair.b}")
    assert run.wait_for_text("was promoted", 5) and not accepts_writes(pair.a)


def test_the_advice_names_the_newer_site_if_the_active_one_goes_back_before_a_switchover(pair):
    pair.service.kill()
    pair.world.succeed(f"standby switchover {pair.both}")
    forget_everything(pair.b.servers[0])
    assert f"standby promote {pair.a}`" in pair.serve().wait(5).text


@pytest.mark.parametrize("fault", ["away:a0@b0 mark#2", "away:b0@a0 standby#2"])
def test_either_site_may_fail_over_to_a_replica_that_has_missed_a_rejoin(fault):
    histories.check("standby-rejoin", fault)


def test_a_refusal_holds_until_someone_decides(pair):
    world, a, b = pair.world, pair.a.servers[0], pair.b.servers[0]
    world.sleep(0.2)
    kept = keys_of(pair.b)
    b.value("SAVE")
    a.kill()
    a.start()
    assert pair.service.wait_for_text("--allow-shrink", 5)
    pair.service.kill()
    a.restart()
    a.value("DEL", "first:0")
    b.kill()
    b.start()
    assert pair.serve().wait_for_text("--allow-shrink", 5) and keys_of(pair.b) == kept
    for option in ("--allow-shrink", ""):
        world.runs[-1].kill()
        assert world.start(f"standby run {pair.both} {option}").wait_for_text("follows", 5)
    assert keys_of(pair.a) == keys_of(pair.b)


@pytest.mark.parametrize("is_watched", [True, False])
def test_a_failover_of_the_standby_needs_a_decision_only_if_run_has_missed_it(is_watched):
    with KitWorld() as world:
        a, b = Replicated(world, 0, "a", hz=1), Replicated(world, 1, "b", hz=1)
        run = follow(world, a, sites.name_of(b))
        world.sleep(1.5)
        run.is_frozen = not is_watched
        b.servers[0].cut_from_tools()
        world.sleep(5)
        b.servers[0].kill()
        b.servers[0].cut_from_tools(False)
        b.servers[1].value("REPLICAOF", "NO", "ONE")
        a.call("SET", "late", 1)
        run.is_frozen = False
        assert world.until(lambda: keys_of(b) or "may have been promoted" in run.text)
        assert bool(keys_of(b)) == is_watched


@pytest.mark.slow
def test_keys_that_were_written_to_the_standby_during_a_failed_switchover_are_saved():
    faults = "forget:bb0@bb0 switched#1", "fill:ba0@iteration#23"
    histories.check("standby-clusters", *faults, seed=50006)


def test_run_exits_for_a_wiped_group_that_has_new_keys_and_then_waits_for_a_decision(monkeypatch):
    monkeypatch.setattr("gossamer.ops.common.stalls.GIVE_UP_S", 1.0)
    with KitWorld() as world:
        a, b = Group(world, name="a"), Replicated(world, 0, "b")
        a.call("SET", "kept", 1)
        run = follow(world, sites.name_of(a), b)
        world.sleep(3)
        run.is_frozen = True
        for member in a.servers:
            member.kill()
            shutil.rmtree(member.directory)
            member.directory.mkdir()
        for member in a.servers:
            member.configure(**a.settings_of(member)).start()
        assert world.until(lambda: a.call("SET", "new", 1) == b"OK")
        run.is_frozen = False
        assert run.wait().status == 1 and "start the command again" in str(run)
        assert world.start(f"standby run {sites.name_of(a)} {b}").wait_for_text("keeps its keys")
        assert (keys_of(a), keys_of(b)) == ({"new"}, {"kept"})
        world.succeed(f"standby promote {b}")
        assert world.until(lambda: not accepts_writes(a)) and accepts_writes(b)
