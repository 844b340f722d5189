"""How Redis and Valkey keep a site's role. The sweep (sim/tools/scenarios/standby.py) has the faults at each step."""

from __future__ import annotations

import shutil
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from gossamer.ops.common.targets import parse_target
from gossamer.ops.standby import switchover
from gossamer.ops.standby.pair import disconnect_clients, open_site
from gossamer.ops.standby.records import ANCHOR, record_key
from gossamer.ops.standby.site import Superseded
from gossamer.ops.standby.switchover import Switchover
from support.servers import ServerProcess, wait_until
from support.systems.replicas import attach
from support.tools.data_path import AT_ONCE, at, do, succeeds
from support.tools.standby_pairs import (
    FileServer,
    Run,
    accepts_writes,
    become_equal,
    done,
    full_syncs,
    standby,
    status,
    user_data,
)

pytestmark = [pytest.mark.processes, pytest.mark.peers]

REDIS, VALKEY = "redis-server-8.8", "valkey-server-9"
OPTIONS = [*AT_ONCE, "--save", "3600 1 300 100 60 10000"]  # the default persistence
RELEASED = Path(__file__).parents[2] / "data" / "released" / "standby-0.6.0"


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr("gossamer.ops.standby.follow.RETRY_S", 0.2)


@contextmanager
def paired(set_up, directory):
    """B is the standby, both have a snapshot with that, and nothing is copying."""
    kind, _, file = set_up.partition("+")

    def server(name):
        return FileServer(kind, directory / name, arguments=OPTIONS) if file else ServerProcess(kind, OPTIONS)

    with server("a") as a, server("b") as b:
        do(a, "SET old 1")
        follow(a, b)
        for each in (a, b):
            each.wait_for_info(rdb_bgsave_in_progress=0)
            do(each, "SAVE")
            shutil.copy(each.directory / "dump.rdb", each.directory / "old.rdb")
        yield a, b


def follow(active, passive, **options):
    with Run(active, passive, **options) as run:
        run.wait_for(f"{at(passive)} follows")
        become_equal([active], [passive])
    return "\n".join(run.lines)


def attempt(a, b):
    """The output of `run`, until it follows, gives advice, or ends."""
    with Run(a, b) as run:
        wait_until(
            lambda: (
                run.follower.error
                or any("follows" in each or "`gossamer standby" in each for each in run.lines)
            )
        )
        error, run.follower.error = run.follower.error, None
    return "\n".join([*run.lines, str(error)])


def crash(server):
    server.crash()
    server.start()


def flush(server):
    do(server, "FLUSHDB")


def write(server):
    do(server, "SET new 1")


def restart(server):
    server.terminate()
    server.start()


def go_back(server):
    server.crash()
    shutil.copy(server.directory / "old.rdb", server.directory / "dump.rdb")
    server.start()


def names(events):
    return "+".join(each.__name__ for each in events)


@pytest.mark.parametrize("set_up", [f"{REDIS}+file", f"{VALKEY}+file"])
@pytest.mark.parametrize("events", [[flush, restart], [go_back]], ids=names)
@pytest.mark.sample(2)
def test_the_role_is_stored_outside_the_snapshot(set_up, events, tmp_path):
    with paired(set_up, tmp_path) as (a, b):
        assert "may lose its role" not in str(done("promote", b))
        do(a, "SET late 1")
        for event in events:
            event(b)
        assert (status(b)["role"], status(b)["generation"]) == ("active", 2) and standby("rejoin", b, a)[
            0
        ] == 1
        output = attempt(a, b)
        assert accepts_writes(b) and not accepts_writes(a) and not do(b, "EXISTS late")
        assert f"rejoin {at(a)} {at(b)}" in output


@pytest.mark.parametrize("events", [[flush, restart], [flush, write, restart], [go_back, write]], ids=names)
@pytest.mark.parametrize("kind", [REDIS, VALKEY])
@pytest.mark.parametrize("chooses_b", [True, False])
@pytest.mark.sample(2)
def test_a_server_that_could_not_keep_its_role_stops_the_copy_for_a_decision(
    kind, events, chooses_b, tmp_path
):
    with paired(kind, tmp_path) as (a, b):
        done("promote", b)
        for event in events:
            event(b)
        before = {a: user_data(a), b: user_data(b)}
        for _ in range(2):
            output = attempt(a, b)
            assert standby("switchover", a, b)[0] == 1
            assert user_data(b) == before[b] and accepts_writes(b)
            assert "may have been promoted" in output and f"rejoin {at(b)}" not in output
            restart(b)
            if events[-1] is write:
                write(b)
        site, other = (b, a) if chooses_b else (a, b)
        done("promote", site, "--allow-loss")
        done("rejoin", other, site)
        follow(site, other)
        assert user_data(other) == before[site] and not accepts_writes(other)


@pytest.mark.parametrize("kind", [REDIS, VALKEY])
@pytest.mark.parametrize("event", [restart, crash])
@pytest.mark.sample(1)
def test_a_standby_that_restarts_from_its_snapshot_without_its_mark_goes_on(kind, event, tmp_path):
    with paired(kind, tmp_path) as (a, b):
        event(b)
        do(a, "SET late 1")
        assert "without its role mark" in follow(a, b) and not accepts_writes(b)


def test_keys_that_were_written_before_a_second_restart_are_saved(tmp_path):
    """The server's statistics no longer show that write."""
    with paired(VALKEY, tmp_path) as (a, b):
        for event in (restart, write, restart):
            event(b)
        follow(a, b)
        (saved,) = (tmp_path / "state").rglob("*.rdb")
        assert b"new" in saved.read_bytes()


def test_ordinary_restarts_and_flushes_need_no_decision(tmp_path):
    with paired(f"{VALKEY}+file", tmp_path) as (a, b):
        for active, passive in ((a, b), (b, a)):
            done("switchover", a, b, "--to", active)
            for event, site in ((restart, passive), (crash, passive), (flush, active)):
                event(site)
                do(active, "INCR count")
                with Run(a, b) as run:
                    run.wait_for(f"{at(passive)} follows")
                    wait_until(lambda active=active: do(active, ["HEXISTS", record_key(ANCHOR), "slots"]))
                    wait_until(lambda passive=passive: not accepts_writes(passive))
                assert user_data(a) == user_data(b)
        done("promote", a)
        for site in (a, b):
            assert "may keep its role" not in succeeds("keys", "delete", site, "gossamer:standby:{*", "--yes")
            restart(site)
            assert status(site)["role"] == "none" and do(site, "ACL USERS") == [b"default"]


def test_a_process_from_before_the_promotion_cannot_close_the_flushed_site(tmp_path):
    with paired(REDIS, tmp_path) as (_, b), closing(open_site(parse_target(at(b)))) as site:
        done("promote", b)
        flush(b)
        with pytest.raises(Superseded):
            site.protection.protect(site.nodes())
        with pytest.raises(Superseded):
            site.claim(site.known_state)
        assert accepts_writes(b) and do(b, "DBSIZE") == 0


def test_a_replica_keeps_the_promotion_through_a_flush_and_a_failover(tmp_path):
    with paired(REDIS, tmp_path) as (a, b), ServerProcess(REDIS) as replica:
        attach(replica, b)
        done("promote", b)
        flush(b)
        wait_until(lambda: do(replica, "DBSIZE") == 0)
        b.crash()
        do(replica, "REPLICAOF NO ONE")
        attempt(a, replica)
        assert not user_data(replica) and accepts_writes(replica) and not accepts_writes(a)


def test_the_old_site_cannot_replace_a_promoted_one_that_has_a_new_standby(tmp_path):
    with paired(REDIS, tmp_path) as (a, b), ServerProcess(REDIS, OPTIONS) as c:
        done("promote", b)
        follow(b, c)
        assert f"rejoin {at(b)}" not in attempt(a, b)
        assert standby("rejoin", b, a)[0] == 1 and accepts_writes(b) and not accepts_writes(a)
        with Run(b, c):
            wait_until(lambda: status(b)["state"] == "following")
            assert "has the standby" in standby("rejoin", a, b)[1]["error"]


def test_a_crash_does_not_bring_back_an_earlier_promotion(tmp_path):
    with paired(REDIS, tmp_path) as (a, b):
        done("promote", b)
        done("rejoin", a, b)
        follow(b, a)
        crash(b)
        done("promote", a)
        for event in (flush, write, restart):
            event(a)
        assert "may have been promoted" in attempt(a, b) and accepts_writes(a)


def test_a_promotion_fails_if_nothing_can_store_it(tmp_path):
    with paired(REDIS, tmp_path) as (_, b):
        (b.directory / "dump.rdb").unlink()
        (b.directory / "dump.rdb").mkdir()
        do(b, "CONFIG SET stop-writes-on-bgsave-error no")
        assert "may lose its role" in standby("promote", b)[1]["error"] and accepts_writes(b)
        assert "may lose its role" in str(done("promote", b, "--allow-loss")["warnings"])
        (b.directory / "dump.rdb").rmdir()


def test_the_old_site_cannot_overwrite_one_whose_promotion_was_not_stored(tmp_path):
    with paired(REDIS, tmp_path) as (a, b):
        do(b, "ACL SETUSER default -bgsave")  # as for the users of release 0.6.0
        assert "may lose its role" in str(done("promote", b)["warnings"])
        do(a, "SET late 1")
        crash(b)
        write(b)
        assert "may have been promoted" in attempt(a, b) and accepts_writes(b) and not do(b, "EXISTS late")


def test_a_promotion_fails_if_a_restart_would_protect_the_site_again(tmp_path):
    with paired(f"{REDIS}+file", tmp_path) as (_, b):
        for user in do(b, "ACL USERS"):
            do(b, ["ACL", "SETUSER", user, "-bgsave", "-config|rewrite"])
        assert "may lose its role" in standby("promote", b)[1]["error"] and accepts_writes(b)


def test_a_pair_of_release_0_6_0_continues_without_a_new_copy(tmp_path):
    """The files are those of two Redis servers that were shut down after a switchover from A to B."""
    shutil.copytree(RELEASED, tmp_path / "pair")
    users = (RELEASED / "a" / "users.conf").read_text()
    with (
        FileServer(REDIS, tmp_path / "pair" / "a", users, OPTIONS) as a,
        FileServer(REDIS, tmp_path / "pair" / "b", "", OPTIONS) as b,
    ):
        assert not accepts_writes(a)
        do(b, "INCR count")
        with Run(a, b) as run:
            run.wait_for(f"{at(a)} follows")
            wait_until(lambda: b"gossamer-standby-role" in do(b, "ACL USERS"))
        assert do(a, "GET count") == b"3" and full_syncs(b) == 0 and "comparing" not in str(run.lines)
        flush(b)
        assert (status(b)["role"], status(b)["generation"]) == ("active", 2)


def test_a_late_heartbeat_leaves_no_user_on_the_opened_site(tmp_path, monkeypatch):
    """Redis closes the heartbeat's connection when the switchover deletes its user."""
    monkeypatch.setattr(Switchover, "move_clients", lambda switchover: switchover.copy.threads[0].join(5))
    with paired(REDIS, tmp_path) as (a, b):
        done("switchover", a, b)
        assert do(b, "ACL USERS") == [b"default", b"gossamer-standby-role"]


def test_a_repeated_switchover_closes_the_clients_although_run_takes_the_standby_meanwhile(
    tmp_path, monkeypatch
):
    def after_a_claim(old):
        monkeypatch.setattr(switchover, "disconnect_clients", disconnect_clients)
        follow(b, a)
        return disconnect_clients(old)

    with paired(REDIS, tmp_path) as (a, b):
        done("switchover", a, b)
        monkeypatch.setattr(switchover, "RETRY_S", 0.0)
        monkeypatch.setattr(switchover, "disconnect_clients", after_a_claim)
        with a.client() as client:
            client.call("PING")
            assert "closed the clients' connections" in succeeds("standby", "switchover", a, b, "--to", b)
            with pytest.raises(ConnectionError):
                client.call("PING")
        assert accepts_writes(b) and not accepts_writes(a)
