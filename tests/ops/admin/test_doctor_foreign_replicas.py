"""A Gossamer primary refuses what its Redis replica cannot apply, and the doctor names that cause."""

import sys

import pytest

from support.servers import ServerProcess, wait_until
from support.systems.replicas import attach
from support.timeouts import NO_SLOW_LOG
from support.tools.data_path import at, data, do
from support.tools.incidents import examination, in_step
from support.tools.plans import ProcessOperator

pytestmark = [pytest.mark.peers, pytest.mark.processes]
WRITE = ("JSON.SET", "document", "$", "1")


@pytest.fixture
def servers():
    with (
        ServerProcess("gossamer", ["--repl-diskless-sync-delay", "0", *NO_SLOW_LOG]) as primary,
        ServerProcess("redis-server-7.2", [*NO_SLOW_LOG]) as replica,
    ):
        yield primary, replica


def test_the_plan_for_a_refused_write_ends_the_refusal(servers):
    primary, replica = servers
    attach(replica, primary)
    with in_step(lambda: primary.call(*WRITE)):
        _, findings, plans = examination([at(primary)])
    (errors,) = [each for each in findings if each["kind"] == "errors"]
    assert "replica cannot apply the write" in errors["why"]
    assert b"cannot be replicated" in primary.call(*WRITE).raw  # the step's condition
    ProcessOperator(servers, {"upgrade-replica": lambda: do(replica, "REPLICAOF NO ONE")}).follow(plans)
    wait_until(lambda: primary.call(*WRITE).raw == b"+OK\r\n")


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_refused_sync_is_quoted_from_the_log(servers):
    primary, replica = servers
    do(primary, " ".join(WRITE))
    do(replica, f"REPLICAOF 127.0.0.1 {primary.port}")

    def cause():
        with in_step(lambda: None):
            findings = examination([at(primary), at(replica)])[1]
        return next((each["why"] for each in findings if each["kind"] == "cut-off"), "")

    wait_until(lambda: "lacks the module command JSON.SET" in cause())
    assert "firewall" not in cause() and not data(replica)
