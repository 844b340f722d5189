"""A standby that lacks a function library or a search index is unhealthy until it has them."""

from __future__ import annotations

from pathlib import Path

import pytest

from gossamer.rdb.crc64 import crc64
from gossamer.rdb.types.modules import module_type_id
from support.servers import ServerProcess, wait_until
from support.tools.data_path import AT_ONCE, do, library
from support.tools.standby_pairs import (
    Run,
    accepts_writes,
    done,
    standby,
    status,
    wait_for_problem,
    wait_until_healthy,
)

pytestmark = [pytest.mark.processes, pytest.mark.peers]

INDEX = "FT.CREATE index SCHEMA name TAG"


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch):
    monkeypatch.setattr("gossamer.ops.standby.upkeep.PERIOD_S", 0.2)
    monkeypatch.setattr("gossamer.ops.standby.upkeep.SETTINGS_PERIOD_S", 0.2)


def wait_for_comparison(run):
    run.wait_for("follows")
    findings = run.follower.findings
    findings.needs_audit = True
    wait_until(lambda: not findings.needs_audit)
    findings.set_warnings("test", ["compared"])


@pytest.mark.parametrize(
    ("kind", "create", "drop"),
    [("redis-server-8.8", INDEX, "FLUSHALL"), ("redis-server-6.2", library(), "FUNCTION FLUSH")],
    ids=["index", "library"],
)
def test_equal_keys_do_not_end_the_loss(kind, create, drop):
    with ServerProcess("gossamer", AT_ONCE) as a, ServerProcess(kind, AT_ONCE) as b:
        do(a, create)
        with Run(a, b) as run:
            wait_for_comparison(run)
            wait_until(lambda: "compared" in status(b)["warnings"])
            assert "lacks" in str(status(b)["problems"])
            do(a, drop)
            wait_until_healthy(b)


@pytest.mark.usefixtures("mainly_simulated")
def test_an_index_that_cannot_be_read_stops_a_switchover_and_is_named_by_a_promotion(tmp_path):
    body = (Path(__file__).parents[2] / "data/modules/stack74-hash-index.rdb").read_bytes()[:-8]
    body = body.replace(*(module_type_id(b"ft_index0", version).to_bytes(8) for version in (23, 26)))
    (tmp_path / "dump.rdb").write_bytes(body + crc64(body).to_bytes(8, "little"))
    with ServerProcess("gossamer", AT_ONCE, directory=tmp_path) as a, ServerProcess("gossamer", AT_ONCE) as b:
        with Run(a, b) as run:
            wait_for_comparison(run)
            wait_until(lambda: "compared" in status(b)["warnings"])
        result = standby("switchover", a, b)[1]
        assert not accepts_writes(b) and "ft_index0" in result["error"]
        result = done("promote", b)
        assert not result["is_consistent"] and "ft_index0" in str(result["warnings"])


@pytest.mark.usefixtures("mainly_simulated")
def test_a_lost_library_is_copied_again_and_a_lost_index_is_reported():
    admit = "REPLCONF WRITE-PROTECTION ADMIT"
    with ServerProcess("gossamer", AT_ONCE) as a, ServerProcess("gossamer", AT_ONCE) as b, Run(a, b) as run:
        run.wait_for("follows")
        do(a, INDEX, library())
        wait_until(lambda: do(b, "FUNCTION LIST"))
        do(b, admit, "FUNCTION FLUSH", "FT.DROPINDEX index")
        wait_until(lambda: do(b, "FUNCTION LIST"))
        wait_for_problem(b, "lacks the search index index")
        do(b, admit, INDEX)
        wait_until_healthy(b)
