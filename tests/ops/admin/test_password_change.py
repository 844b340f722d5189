"""A password change that replication survives only until the next disconnection is reported at once."""

import pytest

from support.servers import ServerProcess, wait_until
from support.tools.manager import run_tool
from support.tools.tool_runs import Server, succeed

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("kind", ["gossamer", pytest.param("valkey-server", marks=pytest.mark.peers)])
def test_a_stale_masterauth_is_reported(kind, monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0.05)
    options = ["--requirepass", "old", "--masterauth", "old", "--repl-diskless-sync-delay", "0"]
    with (
        Server(kind, options) as primary,
        Server(kind, [*options, "--replicaof", "127.0.0.1", str(primary.port)]) as replica,
    ):
        client = primary.client()
        client.call("AUTH", "old")
        wait_until(lambda: b"state=online" in client.call("INFO").raw)
        assert "[masterauth]" not in run_tool(["doctor", f"old@{primary}"])[1]
        warning = f"does not accept the masterauth of {replica}"
        assert warning in succeed(f"config set old@{primary} requirepass new --yes")
        status, output, _ = run_tool(["doctor", f"new@{primary}"])
        assert status == 3 and warning in output
        assert "WARNING" not in succeed(f"config set new@{primary} masterauth new --yes")
        assert "[masterauth]" not in run_tool(["doctor", f"new@{primary}"])[1]


def test_a_change_that_is_not_saved_does_not_end_in_ok():
    with ServerProcess("gossamer") as server:
        status, output, errors = run_tool(["config", "set", f"127.0.0.1:{server.port}", "hz", "11", "--yes"])
    assert status == 1 and "[OK]" not in output and "1 could not save them" in errors
