"""A small run of the tools campaign (`make campaign NAME=toolbox`): each job once, and every restriction and event."""

import pytest

from campaigns.toolbox.rounds import Plan
from campaigns.toolbox.run import play

R72, R74, R88 = "redis-server-7.2", "redis-server-7.4", "redis-server-8.8"
V8, V9 = "valkey-server", "valkey-server-9"
ALL = ("databases", "field-ttls", "functions")
PLANS = [
    Plan("backup", (R72, "cluster+replicas"), (V8, "single"), ("functions",), "deny source psync"),
    Plan("scan", (R74, "replicated"), (V9, "single"), ALL, "tls", "failover"),
    Plan("archive", (V9, "cluster+replicas"), (R88, "single"), ALL, event="atomic-reshard"),
    Plan("archive", ("gossamer", "cluster"), (R74, "single"), ("functions",), event="atomic-reshard"),
    Plan("copy", ("gossamer", "single"), (R72, "single"), ("large",), "limits", "restart", "target"),
    Plan("live-copy", (R74, "cluster"), (R88, "single"), ("field-ttls",), event="new-shard"),
    Plan("import", (V8, "single"), (R74, "cluster"), ("functions",), event="reshard", side="target"),
    Plan("convert", (R88, "single"), (V9, "single"), ALL),
    Plan("fix", (V9, "cluster"), (V9, "cluster"), ALL),
    Plan("compare", (R88, "single"), (V9, "single"), ALL),
    Plan("reshard", (R74, "cluster"), (R74, "cluster"), ("ballast",), "eviction"),
    Plan("archive", (R74, "single"), (V8, "single"), event="empty-restart"),
    Plan("live-copy", (V8, "replicated"), (R74, "single"), event="stale-restart"),
]


@pytest.mark.sample(3)
@pytest.mark.peers
@pytest.mark.parametrize("plan", PLANS, ids=lambda plan: plan.job)
def test_success_means_equal_data(plan):
    result = play(plan)
    assert result["outcome"] == ("equal" if plan.is_ordinary() else "refused"), result["detail"]


@pytest.mark.peers
@pytest.mark.parametrize(
    ("program", "finding"), [("", "differs"), ("1 / 0", "clear error"), ("raise SystemExit('no')", "refused")]
)
def test_the_checker_notices_a_tool_that_does_not_work(tmp_path, program, finding):
    (tmp_path / "gossamer.py").write_text(program)
    result = play(Plan("copy", (R72, "single"), (R72, "single")), str(tmp_path))
    assert result["outcome"] == "violation" and finding in result["detail"]
