"""`gossamer cluster up` and `down`: a layout that cannot be created, and nodes that take long to save and load."""

from pathlib import Path

import pytest

from gossamer.ops.cluster import local
from support.servers import free_port
from support.tools.manager import run_tool
from support.wire import WireClient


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


@pytest.mark.timing
def test_down_and_up_wait_for_as_long_as_a_node_saves_or_loads(tmp_path, monkeypatch):
    port, place = free_port(3), ["--dir", str(tmp_path)]
    node = tmp_path / str(port)
    try:
        assert run_tool(["cluster", "up", "--shards", "3", "--port", str(port), *place])[0] == 0
        with WireClient(port) as client:
            client.pipeline([("SET", f"{{06S}}{n}", "x" * 100_000) for n in range(300)])
            client.call("CONFIG", "SET", "rdbcompression", "no", "rdb-key-save-delay", 20_000)
        monkeypatch.setattr(local, "STOP_TIMEOUT_S", 2)
        assert run_tool(["cluster", "down", *place])[0] == 0
        assert (node / "dump.rdb").stat().st_size > 30_000_000

        with (node / local.CONFIGURATION).open("a") as file:
            file.write("key-load-delay 20000\nloading-process-events-interval-bytes 1024\n")
        monkeypatch.setattr(local, "HEAL_TIMEOUT_S", 4)
        assert run_tool(["cluster", "up", *place])[0] == 0
        with WireClient(port) as client:
            assert client.call("DBSIZE").plain() == 300
    finally:
        monkeypatch.undo()
        run_tool(["cluster", "down", *place])
