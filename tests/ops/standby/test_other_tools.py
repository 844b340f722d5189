"""The other tools show a site's status, take its records for no data, and leave other systems alone."""

from __future__ import annotations

import json
import threading
from contextlib import closing, contextmanager

import pytest

from gossamer.cli.options import UsageError
from gossamer.cli.standby import site_index
from gossamer.ops.admin.group_files import without_protection
from gossamer.ops.common.acl_saving import rewrite_config
from gossamer.ops.common.client import Connection, Refused
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.targets import Access, Address, parse_target
from gossamer.ops.data.standby_site import ANCHOR_KEY
from gossamer.ops.diagnosis.actions import KeepChanges
from gossamer.ops.diagnosis.finding import WARNING, Finding, Place
from gossamer.ops.diagnosis.permanence import with_permanence
from gossamer.ops.diagnosis.rules.sites import STANDBY
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.doctor import examination as doctor
from gossamer.ops.sampling import standby_watch
from gossamer.ops.sampling.followed import FollowedSystem
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.samples import NodeSample, Sample
from gossamer.ops.sampling.standby_view import statuses
from gossamer.ops.sampling.standby_watch import SiteWatch
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Readings
from gossamer.ops.standby.records import ANCHOR, record_key
from gossamer.ops.standby.status import StatusReader
from support.servers import wait_until
from support.systems.replicas import attach
from support.tools.data_path import at, data, do, fails, succeeds
from support.tools.manager import run_tool
from support.tools.standby_pairs import (
    FileServer,
    Run,
    Writer,
    accepts_writes,
    become_equal,
    status,
    user_data,
    wait_until_healthy,
)
from support.tools.tool_runs import Stage
from support.web.browse import Browse


@pytest.fixture
def stage(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(doctor, "SAMPLE_INTERVAL_S", 0.05)
    monkeypatch.setattr(standby_watch, "READ_PAUSE_S", 0.0)
    for name in ("FIRST_WAIT_S", "OVERDUE_S"):  # a busy machine must not make a status late
        monkeypatch.setattr(standby_watch, name, 60.0)
    with Stage(tmp_path) as made:
        yield made


@contextmanager
def watching(target):
    """Yields a function that polls until a reading meets a condition."""
    with closing(Monitor([parse_target(target)], 60.0)) as monitor:
        monitor.watch_sites(StatusReader, False)
        readings = Readings()

        def until(holds):
            seen = []

            def poll():
                seen.append(readings.add_sample(monitor.poll()))
                wait_until(lambda: all(not s.attempt or s.attempt.done() for s in monitor.sites.values()), 60)
                return holds(seen[-1])

            wait_until(poll, 120, "such a reading", pause_s=0.1)
            return seen[-1]

        yield until


def kinds(reading):
    return {alert.kind: alert.severity for alert in reading.alerts}


def is_healthy(reading):
    return any(not each["problems"] for each in statuses(reading.sample).values())


def examined(*words):
    return json.loads(
        run_tool(["doctor", *(each if isinstance(each, str) else at(each) for each in words), "--json"])[1]
    )


def login(server, *subcommand):
    rule = succeeds("acl", *subcommand).split()
    do(server, rule)
    return f"redis://{rule[2]}:{rule[4][1:]}@{at(server)}"


def test_the_users_of_a_protected_group_do_not_differ_from_its_files():
    users = ["app", "gossamer-standby-saved:app", "gossamer-standby:tool", "new"]
    assert without_protection({"hz", *(f"user:{name}" for name in users)}) == ["hz", "user:new"]


def test_jobs_read_the_record_of_slot_0():
    assert ANCHOR_KEY == record_key(ANCHOR)


@pytest.mark.processes
@pytest.mark.usefixtures("mainly_simulated")
def test_stat_and_doctor_repeat_the_status(stage):
    a, b = stage.primary, stage.empty
    with Run(a, b) as run:
        run.wait_for("follows")
        for site, role in ((a, "active"), (b, "standby")):
            wait_until_healthy(site)
            with watching(at(site)) as until:
                reading = until(is_healthy)
            assert not {"standby", "errors", "denied-commands", "cut-off"} & kinds(reading).keys()
            assert f'redis_standby_healthy{{system="{at(site)}"}} 1' in exposition(reading)
            assert examined(site)["standby"][at(site)]["role"] == role
        assert "the standby site" in str(examined(login(a, "doctor"))["unchecked"]) and do(a, "ACL LOG") == []
        with watching(login(a, "stat")) as until:
            until(lambda each: "the standby site" in each.unchecked)
            assert "errors" not in kinds(until(lambda _: True))
        with watching(at(b)) as until:
            until(is_healthy)
            reading = until(lambda each: not accepts_writes(b) and "standby-writes" in kinds(each))
        assert kinds(reading)["standby-writes"] == "notice" and "denied-commands" not in kinds(reading)
    for site in (a, b):
        wait_until(lambda site=site: status(site)["state"] == "stopped", 60)
        with watching(at(site)) as until:
            assert kinds(until(lambda each: "standby" in kinds(each)))["standby"] == "warning"
        [finding] = [each for each in examined(site)["findings"] if each["kind"] == "standby"]
        assert "othing is copying" in finding["why"]
    assert f"{at(b)}: the standby of {at(a)}; stopped" in succeeds(
        "stat", b, 2, 1, "--standby", "--record", "r"
    )
    assert "[standby]" in fails("doctor", b, status=3)
    assert "standby site is not healthy" in succeeds("stat", "--replay", "r")


@pytest.mark.processes
def test_a_system_without_records_gets_no_denial_and_no_miss(stage):
    server = stage.primary
    logins = [login(server, "stat", "--allow", "config|get"), login(server, "doctor")]
    do(server, "CONFIG RESETSTAT")
    for target in (logins[0], at(server)):
        with watching(target) as until:
            for _ in range(4):
                assert not statuses(until(lambda _: True).sample)
    assert "standby" not in examined(logins[1]) and "standby" not in examined(server)
    info = do(server, "INFO all").decode()
    assert do(server, "ACL LOG") == [] and "errorstat_NOPERM" not in info and "keyspace_misses:0\r" in info
    assert "cmdstat_memory|usage:calls=2," in info and "cmdstat_hgetall" not in info
    assert "belongs to no pair" in fails("doctor", server, "--standby", status=3)


def test_a_status_that_hangs_delays_no_sample_and_becomes_an_alert(monkeypatch):
    class Hanging:
        def read(self):
            released.wait()
            return {"role": "none"}

        def close(self):
            pass

    released = threading.Event()
    monkeypatch.setattr(standby_watch, "FIRST_WAIT_S", 0.0)
    monkeypatch.setattr(standby_watch, "OVERDUE_S", -1.0)
    site, system = SiteWatch(Hanging(), True), FollowedSystem(parse_target("127.0.0.1:1"))
    try:
        for _ in range(2):
            nodes = [NodeSample("127.0.0.1:1", system.name, 1, fields={"role": "master"})]
            site.update(system, nodes, GrowingPool())
    finally:
        released.set()
    reading = Readings().add_sample(Sample(1.0, [], nodes))
    assert kinds(reading) == {"standby": "warning"} and "cannot be read" in reading.alerts[0].why


@pytest.mark.processes
def test_the_records_are_no_data(stage):
    a, b, other = stage.primary, stage.standby, stage.start()
    wanted = user_data(a)
    count = len(wanted)
    fails("backup", b, "store", status=3)  # nothing is copying
    assert f"saved    {count} keys\nrestored {count} keys" in succeeds("backup", "verify", "store")
    assert f"{count} keys read: {count} written; the target now holds {count}" in succeeds(
        "restore", "store", other, "--ttl", "keep"
    )
    assert data(other) == wanted and accepts_writes(other) and status(other)["role"] == "none"
    assert "filtered" not in succeeds("compare", b, other)
    succeeds("rdb", "convert", b, "out.rdb", "--to", "redis-7.4")
    assert "gossamer:standby" not in succeeds("rdb", "report", "out.rdb", "-c", "justkeys")

    with Browse(at(b)) as api:
        assert len(api.names()) == count and "gossamer:standby" not in str(api.names())

    for options in (["--replace"], ["--dry-run"], ["--follow"]):
        assert f"write to the active site, {at(a)}" in fails("restore", other, b, *options)
    assert "nothing to do" in succeeds("restore", other, b, "--if-empty")
    refusal = fails("keys", "delete", b, "*", "--yes")
    assert "[OK] 0" not in refusal and "the active site" in refusal

    assert f"[OK] {count} keys deleted" in succeeds("keys", "delete", a, "*", "--all-databases", "--yes")
    assert do(a, "KEYS *") == [ANCHOR_KEY]
    assert f"the target now holds {count}" in succeeds("restore", "store", a, "--if-empty")
    succeeds("restore", "store", a, "--exact")
    assert user_data(a) == wanted and status(a)["role"] == "active"


def test_the_site_to_switch_to_may_be_spelled_differently():
    for wanted in ("localhost:7402", "127.0.0.1:7402", "redis://localhost:7402"):
        assert site_index(wanted, [":7401", ":7402"]) == 1
    assert site_index("sentinel://s:1/b", ["sentinel://s:1,t:1/a", "sentinel://s:1,t:1/b"]) == 1
    for wanted in ("c:1", "a:1", ""):  # neither, both, no target
        with pytest.raises(UsageError, match=r"sites: a:1,b:1 or .*a:1") as raised:
            site_index(wanted, ["a:1,b:1", "redis://:secret@a:1"])
        assert "secret" not in str(raised.value)


def with_transactions(active, standby):
    """Copies transactions to the standby, and stops the copy, so that nothing corrects the standby's files."""
    with Run(active, standby) as run:
        run.wait_for("follows")
        with Writer(active) as writer:
            writer.advance()
        become_equal([active], [standby])
    return writer


def restarted(server):
    server.terminate()
    server.start()
    wait_until(lambda: server.info()["loading"] == "0")
    return server


@pytest.mark.processes
@pytest.mark.peers
@pytest.mark.parametrize("has_acl_file", [False, True])
@pytest.mark.parametrize("kind", ["redis-server", "valkey-server-9"])
def test_config_set_keeps_the_files_of_a_protected_server_safe(stage, tmp_path, kind, has_acl_file):
    (tmp_path / "users.acl").touch()
    text = "appendonly yes\n" + f"aclfile {tmp_path}/users.acl\n" * has_acl_file
    with FileServer(kind, tmp_path / "standby", text) as server:
        writer = with_transactions(stage.primary, server)
        for limit in (100_000_000, 200_000_000):  # the second time, it has restarted since its protection
            succeeds("config", "set", server, "maxmemory", limit, "--yes")
            assert not accepts_writes(server)
            writer.check(restarted(server))
            assert int(server.info()["maxmemory"]) == limit and not accepts_writes(server)
        assert "accepts applications" not in str(status(server)["problems"])


@pytest.mark.processes
@pytest.mark.peers
def test_config_set_saves_nothing_that_it_cannot_save_safely(stage, tmp_path):
    with FileServer("valkey-server-9", tmp_path / "standby", "appendonly yes\n") as server:
        operator = login(server, "config", "set")
        writer = with_transactions(stage.primary, server)
        assert "will lose the change" in fails("config", "set", operator, "maxmemory", "100mb", "--yes")
        writer.check(restarted(server))


@pytest.mark.processes
@pytest.mark.peers
@pytest.mark.parametrize("denied", ["-acl|setuser -multi", "-config|get"])
def test_a_user_who_lacks_a_right_leaves_the_files_of_a_protected_server_safe(stage, tmp_path, denied):
    with FileServer("valkey-server-9", tmp_path / "standby", "appendonly yes\n") as server:
        do(server, f"ACL SETUSER operator on >secret ~* +@all {denied}")
        writer = with_transactions(stage.primary, server)
        with Connection(Address("127.0.0.1", server.port), Access()) as connection:
            connection.authenticate("operator", "secret")
            with pytest.raises(Refused, match="NOPERM"):
                rewrite_config(connection)
        writer.check(restarted(server))
        assert not accepts_writes(server)


@pytest.mark.processes
@pytest.mark.peers
def test_failover_keeps_the_files_of_protected_servers_safe(stage, tmp_path):
    text = "appendonly yes\nrepl-diskless-sync-delay 0\n"
    with (
        FileServer("valkey-server-9", tmp_path / "first", text) as first,
        FileServer("valkey-server-9", tmp_path / "second", text) as second,
    ):
        attach(second, first)
        writer = with_transactions(stage.primary, first)
        succeeds("failover", first, "--yes")
        first.terminate()
        writer.check(restarted(second))
        assert second.info()["role"] == "master" and not accepts_writes(second)


@pytest.mark.processes
@pytest.mark.peers
def test_doctor_and_failover_do_not_warn_about_the_users_that_standby_creates(stage, tmp_path):
    with (
        FileServer("redis-server-7.2", tmp_path / "first", "repl-diskless-sync-delay 0\n") as first,
        FileServer("gossamer", tmp_path / "second", "") as second,
    ):
        attach(second, first)
        with_transactions(stage.primary, first)
        assert first.call("ACL", "USERS").raw != second.call("ACL", "USERS").raw
        assert "users-differ" not in run_tool(["doctor", at(first)])[1]
        status, output, errors = run_tool(["failover", at(first), "--yes"])
        assert status == 0 and "lacks users" not in output + errors, output + errors


@pytest.mark.processes
@pytest.mark.peers
@pytest.mark.parametrize("has_aof", [False, True])
def test_doctor_advises_no_rewrite_that_would_make_a_protected_server_lose_data(stage, tmp_path, has_aof):
    with FileServer("valkey-server-9", tmp_path / "standby", "appendonly yes\n" * has_aof) as server:
        with_transactions(stage.primary, server)
        window = Window()
        with watching(at(server)) as until:
            window.add(until(lambda each: statuses(each.sample)).sample)
        step = Step("Change it", cli_command(at(server), "CONFIG", "SET", "hz", "20"))
        finding = Finding(WARNING, STANDBY, Place(at(server)), "A title", "A cause.", steps=[step])
        (completed,) = with_permanence([finding], window)
        keeping = completed.steps[-1].action
        if has_aof:
            assert keeping == KeepChanges((at(server),), ("hz",))
        else:
            assert keeping == cli_command(at(server), "CONFIG", "REWRITE")


@pytest.mark.processes
@pytest.mark.peers
def test_a_copy_learns_only_once_which_values_the_standby_cannot_read(stage, tmp_path):
    def copy_again(name):
        do(active, f"COPY hash {name}")
        wait_until(lambda: do(server, f"HGET {name} field") == b"value", 60)

    def failed_restores():
        return server.info("commandstats")["cmdstat_restore"].split("failed_calls=")[1]

    active = stage.primary
    do(active, "HSET hash field value")
    with FileServer("redis-server-6.2", tmp_path / "standby") as server, Run(active, server) as run:
        run.wait_for("follows")
        copy_again("first")
        failed = failed_restores()
        for number in range(5):
            copy_again(f"later-{number}")
        assert failed_restores() == failed != "0"
