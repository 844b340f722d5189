"""`doctor`, `stat` and `failover` on servers that `safe-start-guard` has stopped."""

import json

import pytest

from support.servers import wait_until
from support.systems.quorum import Servers, lose_disk
from support.tools.data_path import at, data, do, fails, succeeds
from support.tools.manager import run_tool

GUARD = ("--safe-start-guard", "yes", "--safe-start-delay", "0", "--save", "")


@pytest.fixture
def servers(monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0)
    with Servers() as started:
        yield started


def filled_pair(servers):
    primary = servers.start(GUARD)
    do(primary, *(f"SET k{number} v" for number in range(50)))
    replica = servers.start(GUARD, primary)
    replica.wait_for_info(master_link_status="up")
    assert do(primary, "SET last v", "WAIT 1 60000") == 1
    return primary, replica


def findings(server):
    return {
        each["kind"]: each for each in json.loads(run_tool(["doctor", at(server), "--json"])[1])["findings"]
    }


def await_refusal(replica):
    wait_until(lambda: "master_sync_refused" in replica.info(), 60, "the refusal")


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_primary_that_restarted_empty_is_reported_and_replaced(servers):
    primary, replica = filled_pair(servers)
    wanted = data(replica)
    healthy = findings(primary)
    assert not {"guarded", "sync-refused", "clock-skew", "users-differ", "no-config"} & set(healthy)
    lose_disk(primary)
    primary.start()
    primary.wait_for_info(safe_start_state="outdated")
    await_refusal(replica)

    found = findings(primary)
    assert "outdated" in found["guarded"]["why"] and "doctor on the replicas" in found["guarded"]["remedy"]
    assert "no-password" in found and "no-replica" not in found
    found = findings(replica)
    assert "51 keys" in found["sync-refused"]["why"] and "cut-off" not in found
    assert "less data than a replica" in succeeds("stat", primary, 2, 1)

    assert "Name its replicas" in fails("failover", primary, "--force", "--yes")
    assert "outdated" in fails("failover", replica, "--yes")
    succeeds("failover", primary, "--to", replica, "--force", "--dry-run")
    succeeds("failover", replica, "--to", replica, "--force", "--yes")
    assert replica.info()["role"] == "master" and data(primary) == data(replica) == wanted


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_refused_primary_is_replaced_only_if_it_has_no_keys_of_its_own(servers):
    _, replica = filled_pair(servers)
    wanted = data(replica)
    other = servers.start(())
    do(other, "SET own v")
    do(replica, f"REPLICAOF 127.0.0.1 {other.port}")
    await_refusal(replica)
    assert "safe-start-guard" in fails("failover", replica, "--to", replica, "--force", "--yes")
    assert "safe-start-guard no" in findings(replica)["sync-refused"]["remedy"]
    assert do(other, "DEL own") == 1
    succeeds("failover", replica, "--force", "--yes")
    assert data(other) == data(replica) == wanted
