"""A start with `appendonly no` ignores the AOF. The doctor says so only if no snapshot has replaced it."""

import sys

import pytest

from support.servers import ServerProcess, wait_until
from support.timeouts import NO_SLOW_LOG
from support.tools.data_path import at, data, do
from support.tools.incidents import examination, in_step
from support.tools.plans import ProcessOperator, with_last_alternatives
from support.tools.system_incidents import GOSSAMER, REDIS, VALKEY, mainly_on

pytestmark = [pytest.mark.peers, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]
PRODUCTS = (REDIS, VALKEY, GOSSAMER, "redis-server-6.2")
TITLE = "The server has ignored its AOF"


def await_aof(server):
    wait_until(
        lambda: {server.info()[f"aof_rewrite_{each}"] for each in ("in_progress", "scheduled")} == {"0"}
    )


def write_with_temporary_aof(server):
    do(server, "CONFIG SET appendfsync always", "CONFIG SET appendonly yes")
    await_aof(server)
    do(server, *(f"SET order:{n} new" for n in range(300)))


def plans_for_it(server):
    with in_step(lambda: None):
        _, findings, plans = examination([at(server)])
    return plans if TITLE in [each["text"] for each in findings] else None


@mainly_on(REDIS, *PRODUCTS)
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_the_plan_brings_the_writes_of_an_ignored_aof_back(product, has_snapshot, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with ServerProcess(product, NO_SLOW_LOG) as server:
        do(server, "SET order:0 old", "SAVE" if has_snapshot else "PING")
        write_with_temporary_aof(server)
        wanted = data(server)
        server.crash()
        server.start()
        [plan] = plans_for_it(server)
        assert any("--replace" in step["command"] for step in plan["steps"]) == has_snapshot
        ProcessOperator([server]).follow(with_last_alternatives([plan]))
        await_aof(server)
        for _ in range(2):
            assert data(server) == wanted and not plans_for_it(server)
            server.terminate()
            server.start()


@mainly_on(VALKEY, *PRODUCTS)
def test_no_value_that_a_client_has_written_since_the_start_is_replaced(product):
    with ServerProcess(product, NO_SLOW_LOG) as server:
        write_with_temporary_aof(server)
        server.crash()
        server.start()
        do(server, "SET order:0 newest")
        [plan] = plans_for_it(server)
        assert not any("--replace" in step["command"] for step in plan["steps"])
        ProcessOperator([server]).follow([plan])
        assert server.value("MGET", "order:0", "order:299") == [b"newest", b"new"]


@mainly_on(GOSSAMER, *PRODUCTS)
def test_an_aof_that_was_turned_off_or_replaced_by_a_snapshot_is_not_reported(product):
    with ServerProcess(product, [*NO_SLOW_LOG, "--save", "3600", "1"]) as server:
        write_with_temporary_aof(server)
        do(server, "CONFIG SET appendonly no")
        assert not plans_for_it(server)
        server.terminate()
        server.start()
        assert server.value("DBSIZE") == 300 and not plans_for_it(server)
