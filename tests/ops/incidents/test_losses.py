"""The doctor comes after data was lost. Its plan is followed, and the data is compared."""

import json

import pytest

from support.servers import ServerProcess, wait_until
from support.tools.data_path import at, data, do
from support.tools.incidents import in_step
from support.tools.manager import run_tool
from support.tools.plans import ProcessOperator

PEERS = ("redis-server-6.2", "redis-server-8.8", "valkey-server-9")
pytestmark = [
    pytest.mark.processes,
    pytest.mark.parametrize(
        "kind", ["gossamer", *(pytest.param(each, marks=pytest.mark.peers) for each in PEERS)]
    ),
]
ORDERS = [f"SET order:{n} {n}" for n in range(300)]
# A pause of the machine must not add a finding.
QUIET = ["--slowlog-log-slower-than", "-1", "--repl-diskless-sync-delay", "0", "--save", "3600", "1"]


def steps_for(kind, server):
    with in_step(lambda: None):
        (plan,) = json.loads(run_tool(["doctor", "--json", at(server)])[1])["plans"]
    return [step for step in plan["steps"] if kind in step["kinds"]]


def follow(steps, server):
    """The conditional tasks concern the application."""
    own = [step for step in steps if not (step["condition"] and (step["action"] or {}).get("task"))]
    ProcessOperator([server]).follow([{"steps": own}])


@pytest.mark.sample(3)
@pytest.mark.parametrize(("appendonly", "flush"), [("yes", "FLUSHALL"), ("no", "FLUSHDB")])
def test_the_plan_undoes_the_flush_of_a_client_that_has_gone(kind, appendonly, flush, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with ServerProcess(kind, [*QUIET, "--appendonly", appendonly]) as server:
        do(server, *ORDERS, "SAVE", "SET new 1")
        wanted, settings = data(server), sorted(do(server, "CONFIG GET *"))
        do(server, flush, "SET new 1")
        steps = steps_for("flushed", server)
        assert steps[0]["text"].startswith("At once, stop the")
        follow(steps, server)
        assert data(server) == wanted and sorted(do(server, "CONFIG GET *")) == settings
        assert not steps_for("flushed", server)


def test_a_primary_that_has_emptied_its_replica_is_told_from_a_new_one(kind):
    with (
        ServerProcess(kind, QUIET) as primary,
        ServerProcess(kind, ["--replicaof", "127.0.0.1", str(primary.port)]) as replica,
    ):
        replica.wait_for_info(master_link_status="up")
        assert not steps_for("came-back-empty", primary)
        do(primary, *ORDERS)
        wait_until(lambda: replica.value("DBSIZE") == len(ORDERS))
        primary.crash()
        (primary.directory / "dump.rdb").unlink(missing_ok=True)
        primary.start()
        wait_until(lambda: "db0" not in (info := replica.info()) and info["master_link_status"] == "up")
        if kind != "redis-server-6.2":  # it does not report whether it has loaded its keys
            do(primary, "SET new 1")
        assert steps_for("came-back-empty", primary)[0]["command"].endswith("CONFIG SET save ''")


def test_the_plan_keeps_a_cache_from_evicting_jobs(kind):
    def lost_jobs():
        do(server, *(each for n in range(40) for each in (f"HSET job:{n} data 1", f"RPUSH queue {n}")))
        for n in range(120):
            do(server, ["SET", f"page:{n}", "x" * 20_000, "EX", 9000])
        return 40 - len(do(server, "KEYS job:*"))

    with ServerProcess(kind, [*QUIET, "--maxmemory-policy", "allkeys-random"]) as server:
        do(server, f"CONFIG SET maxmemory {int(server.info()['used_memory']) + 1_200_000}")
        assert lost_jobs()
        follow(steps_for("evicted-queues", server), server)
        assert not lost_jobs() and not steps_for("evicted-queues", server)
