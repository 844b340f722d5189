"""`gossamer cluster up` refuses a layout that it cannot create before it starts a node."""

from pathlib import Path

import pytest

from support.servers import free_port
from support.tools.manager import run_tool


@pytest.mark.parametrize("layout", ["--shards 1", "--shards 2 --replicas 2 --durability quorum"])
def test_too_few_shards_leave_nothing_that_the_next_run_would_reuse(layout: str, tmp_path: Path) -> None:
    words = [
        "cluster",
        "up",
        "--dir",
        str(tmp_path / "cluster"),
        "--port",
        str(free_port(6)),
        *layout.split(),
    ]
    status, output, errors = run_tool(words)
    if (tmp_path / "cluster").exists():
        run_tool(["cluster", "down", "--dir", str(tmp_path / "cluster")])
    assert status == 1 and "at least 3 primaries" in output + errors
    assert not (tmp_path / "cluster").exists()
