"""`gossamer stat` takes redis-stat's arguments and prints its columns."""

import csv
import io
import os
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from gossamer.cli.stat import STAT, options_of
from gossamer.cli.stat import main as stat
from gossamer.ops.screens.feed import Feed
from support.forked_python import TOOLS, forked_python
from support.servers import ServerProcess, free_port, wait_until
from support.wire import WireClient

HEADER = "time,us,sy,cl,bcl,mem,rss,keys,cmd/s,exp/s,evt/s,hit%/s,hit/s,mis/s,aofcs"


def understood(*words: str):
    return options_of(STAT.parse(list(words)))


def test_the_arguments_of_redis_stat_are_accepted() -> None:
    options = understood(
        "10.0.0.1:6380", "10.0.0.2", "10.0.0.3/other", "5", "10", "-a", "secret", "--verbose"
    )
    assert [str(target.seeds[0]) for target in options.targets] == [
        "10.0.0.1:6380",
        "10.0.0.2:6379",
        "10.0.0.3:6379",
    ]
    assert [target.access.password for target in options.targets] == ["secret", "secret", "other"]
    assert (options.interval_s, options.count, options.verbose) == (5, 10, True)


def test_the_default_is_the_local_server_every_two_seconds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REDISCLI_AUTH", "from the environment")
    options = understood()
    assert str(options.targets[0]) == "127.0.0.1:6379" and options.interval_s == 2 and options.count == 0
    assert options.targets[0].access.password == "from the environment"


@pytest.mark.parametrize(
    "words",
    [["0"], ["1", "2", "3"], ["--daemon"], ["--es=host"], ["host:port"], ["--frob"], ["--server=x"]],
    ids=lambda words: words[-1],
)
def test_bad_arguments_are_a_usage_error(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert stat(words) == 1
    assert "Usage" in (said := capsys.readouterr().err) or "usage" in said


@pytest.fixture(scope="module")
def run():
    def run_stat(*words: str, **environment: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*python, "-m", "gossamer", "stat", *words],
            capture_output=True, text=True, timeout=60, env={**os.environ, **environment},
        )  # fmt: skip

    with forked_python(TOOLS) as python:
        yield run_stat


@pytest.mark.processes
def test_csv_has_the_columns_of_redis_stat_and_the_numbers_of_the_server(run) -> None:
    with ServerProcess("gossamer", ["--requirepass", "secret"]) as server, server.client() as client:
        client.call("AUTH", "secret")
        client.call("MSET", "a", "1", "b", "2")
        done = run(f"127.0.0.1:{server.port}", "0.2", "3", "--csv", "-a", "secret")
        assert done.returncode == 0 and done.stderr == ""
        assert done.stdout.splitlines()[0] == HEADER
        lines = list(csv.DictReader(io.StringIO(done.stdout)))
        assert [line["keys"] for line in lines] == ["2", "2", "2"]
        assert lines[0]["cmd/s"] == "" and float(lines[1]["cmd/s"]) > 0


@pytest.mark.processes
def test_lines_name_the_servers_and_what_is_wrong(run) -> None:
    with ServerProcess("gossamer", ["--maxmemory", "1gb"]) as server:
        done = run(f"127.0.0.1:{server.port}", f"127.0.0.1:{free_port()}", "0.2", "2", "--style=ascii")
        assert done.returncode == 0 and "\033" not in done.stdout
        assert f"127.0.0.1:{server.port} primary" in done.stdout
        assert done.stdout.count("critical:") == 1, "an alert is told once, not in every line"


@pytest.mark.processes
def test_a_pause_that_is_longer_than_the_interval_is_no_outage() -> None:
    with (
        ServerProcess("gossamer") as server,
        closing(Feed(understood(f"127.0.0.1:{server.port}", "0.05"))) as feed,
    ):
        readings = feed.readings()
        next(readings)
        assert server.value("CLIENT", "PAUSE", 300, "ALL") == b"OK"
        assert "down" not in [alert.kind for alert in next(readings).alerts]


@pytest.mark.processes
def test_unreachable_and_refusing_servers_are_named(run) -> None:
    port = free_port()
    done = run(f"127.0.0.1:{port}", "1", "1")
    assert (done.returncode, done.stdout) == (
        1,
        "",
    ) and f"127.0.0.1:{port}: Connection refused" in done.stderr
    with ServerProcess("gossamer", ["--requirepass", "secret"]) as server:
        done = run(f"127.0.0.1:{server.port}", "1", "1")
        assert done.returncode == 1 and "NOAUTH" in done.stderr


@pytest.mark.processes
def test_a_recording_is_replayed_as_the_same_lines(run, tmp_path) -> None:
    with ServerProcess("gossamer") as server:
        record = str(tmp_path / "night.gz")
        live = run(f"127.0.0.1:{server.port}", "0.2", "3", "--csv", "--record", record)
    assert run("--replay", record, "--csv").stdout == live.stdout


@pytest.mark.processes
@pytest.mark.parametrize(
    "name", ["monitor/0.4.0", "0.6.0/monitor/recording", "0.7.0/monitor/recording", "0.8.0/monitor/recording"]
)
def test_a_released_recording_is_replayed_as_the_lines_that_it_printed(run, name) -> None:
    released = Path(__file__).parents[1] / "data/released"
    replayed = run("--replay", str(released / f"{name}.jsonl"), "--csv")
    assert replayed.stdout == (released / f"{name}.csv").read_text()


@pytest.mark.processes
def test_a_daemon_keeps_serving_the_page(run) -> None:
    import base64
    import urllib.request

    with ServerProcess("gossamer") as server:
        port = free_port()
        done = run(f"127.0.0.1:{server.port}", f"--server={port}", "--daemon", GOSSAMER_STAT_PASSWORD="word")
        assert done.returncode == 0
        process = int(done.stdout.split()[-1])
        try:
            request = urllib.request.Request(f"http://127.0.0.1:{port}/metrics")
            request.add_header("Authorization", f"Basic {base64.b64encode(b'x:word').decode()}")
            with urllib.request.urlopen(request, timeout=60) as reply:
                assert f'redis_up{{instance="127.0.0.1:{server.port}"' in reply.read().decode()
        finally:
            os.kill(process, 15)


@pytest.mark.processes
def test_it_never_uses_monitor_and_sends_few_commands(run, tmp_path) -> None:
    with ServerProcess("gossamer") as server, server.client() as client:
        assert run(f"127.0.0.1:{server.port}", "0.2", "3").returncode == 0
        said = client.call("INFO", "commandstats").raw
        used = {line.split(b":")[0] for line in said.splitlines() if line.startswith(b"cmdstat_")}
        reads = b"info ping slowlog|get latency|latest client|list config|get".split()
        assert used <= {b"cmdstat_" + name for name in reads}
        wait_until(lambda: WireClient(server.port).call("PING").raw == b"+PONG\r\n", 60, "an answer")
