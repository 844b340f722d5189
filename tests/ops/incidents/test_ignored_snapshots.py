"""`appendonly yes` makes a start ignore dump.rdb. The doctor says so while the file exists, and only then."""

import json
import os
import shutil
import sys

import pytest

from support.servers import ServerProcess, wait_until
from support.timeouts import NO_SLOW_LOG
from support.tools.data_path import at, data, do
from support.tools.incidents import examination, in_step
from support.tools.manager import run_tool
from support.tools.plans import ProcessOperator
from support.tools.system_incidents import GOSSAMER, REDIS, VALKEY, mainly_on

pytestmark = [pytest.mark.peers, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]
PRODUCTS = (REDIS, VALKEY, GOSSAMER, "redis-server", "redis-server-6.2")
ORDERS = [f"SET order:{n} {n}" for n in range(300)]
AOF = ["--appendonly", "yes"]
TITLE = "The server has ignored its snapshot"


def restart(server, *options, forgets_log=False):
    server.terminate()
    server.arguments += options
    if forgets_log:
        server.log.write_bytes(b"")
    server.start()


def await_files(server):
    wait_until(
        lambda: (
            not any(
                value == "1"
                for name, value in server.info().items()
                if name.endswith(("_in_progress", "_scheduled"))
            )
        )
    )


def report(server):
    with in_step(lambda: None):
        return json.loads(run_tool(["doctor", "--json", at(server)])[1])


def is_reported(server):
    return TITLE in [each["text"] for each in report(server)["findings"]]


def check_rescue(server, wanted):
    with in_step(lambda: None):
        status, findings, plans = examination([at(server)])
    assert status == 3 and findings[0]["text"] == TITLE and "has 300 keys" in findings[0]["why"], findings
    assert plans[0]["steps"][0]["action"]["name"] == "copy-snapshot"
    ProcessOperator([server]).follow(plans)
    await_files(server)
    for _ in range(2):
        assert data(server) == wanted and not is_reported(server)
        restart(server)


@mainly_on(GOSSAMER, *PRODUCTS)
def test_the_plan_brings_the_keys_of_an_ignored_snapshot_back(product, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with ServerProcess(product, [*NO_SLOW_LOG, "--save", "3600", "1"]) as server:
        do(server, *ORDERS, "SET new 1")
        wanted = data(server)
        do(server, "DEL new")
        restart(server, *AOF)
        assert is_reported(server)
        do(server, "SET new 1")
        check_rescue(server, wanted)


@mainly_on(VALKEY, *PRODUCTS[:4])
@pytest.mark.sample(3)
@pytest.mark.parametrize(
    "history", ["second start", "no log", "rewrite", "no preamble", "copied in", "stale AOF"]
)
def test_an_ignored_snapshot_is_found_after_other_histories(product, history, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with ServerProcess(product, [*NO_SLOW_LOG, *(AOF if history == "stale AOF" else ())]) as server:
        if history == "stale AOF":
            restart(server, "--appendonly", "no")
        do(server, *ORDERS, "SAVE")
        wanted = data(server)
        if history == "copied in":
            shutil.move(server.directory / "dump.rdb", tmp_path)
            restart(server, *AOF)
            shutil.copy(tmp_path / "dump.rdb", server.directory)
        restart(
            server,
            *AOF,
            "--aof-use-rdb-preamble",
            "no" if history == "no preamble" else "yes",
            forgets_log=True,
        )
        if history == "second start":
            restart(server)
        elif history == "no log":
            server.log.write_bytes(b"")
        elif history == "rewrite":
            do(server, "BGREWRITEAOF")
            await_files(server)
        check_rescue(server, wanted)


@mainly_on(REDIS, *PRODUCTS)
@pytest.mark.parametrize("history", ["always on", "turned on", "emptied"])
def test_an_old_snapshot_beside_a_healthy_aof_is_not_reported(product, history):
    with ServerProcess(product, [*NO_SLOW_LOG, *(AOF if history != "turned on" else ())]) as server:
        do(server, *ORDERS, "SAVE", "CONFIG SET appendonly yes")
        await_files(server)
        do(server, *(f"DEL order:{n}" for n in range(300 if history == "emptied" else 290)))
        assert not is_reported(server)
        restart(server, *AOF)
        assert not is_reported(server)
        do(server, "BGREWRITEAOF")
        await_files(server)
        os.utime(server.directory / "dump.rdb", (1e9, 1e9))
        restart(server)
        assert not is_reported(server)


@mainly_on(REDIS)
def test_from_another_host_the_snapshot_is_listed_as_not_checked(product, monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.collection.sockets_at", lambda _: [])
    with ServerProcess(product, NO_SLOW_LOG) as server:
        do(server, *ORDERS, "SAVE")
        restart(server, *AOF)
        assert any("ignored a snapshot" in each["what"] for each in report(server)["unchecked"])
