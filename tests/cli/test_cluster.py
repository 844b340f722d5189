"""`gossamer cluster` takes the options of redis-cli, valkey-cli and redis-trib.rb under all their names."""

from __future__ import annotations

import pytest

from gossamer.cli.cluster import SUBCOMMANDS
from gossamer.cli.cluster import main as cluster
from gossamer.cli.cluster_syntax import Line, parse
from gossamer.cli.options import UsageError
from gossamer.cli.session import fields_of
from gossamer.ops.cluster.rebalance import RebalanceOptions
from gossamer.ops.common.targets import Address


def line_of(*words: str) -> Line:
    return Line(parse(SUBCOMMANDS, list(words))[1])


@pytest.mark.parametrize(
    ("words", "name", "value"),
    [
        (["create", "--cluster-replicas", "1"], "replicas", 1),
        (["create", "--replicas", "2"], "replicas", 2),
        (["create", "--cluster-yes"], "yes", True),
        (["rebalance", "--cluster-use-empty-masters"], "use_empty", True),
        (["rebalance", "--cluster-use-empty-primaries"], "use_empty", True),
        (["add-node", "--cluster-master-id", "ab"], "primary_id", "ab"),
        (["add-node", "--cluster-primaries-id", "ab"], "primary_id", "ab"),
        (["call", "--cluster-only-masters"], "only", "primaries"),
        (["rebalance", "--simulate"], "dry_run", True),
        (["reshard", "--cluster-from", "a,b"], "sources", ["a", "b"]),
        (["rebalance", "--weight", "a=1", "b=0.5", "x"], "weights", {"a": 1.0, "b": 0.5}),
        (["rebalance", "--weight", "a=1", "--weight", "b=2"], "weights", {"a": 1.0, "b": 2.0}),
        (["rebalance", "--max-latency", "5ms"], "max_latency_ms", 5.0),
        (["rebalance", "--max-latency", "0.01s"], "max_latency_ms", 10.0),
        (["create", "--zones", "10.0.0.1=a,10.0.0.2=b"], "zones", {"10.0.0.1": "a", "10.0.0.2": "b"}),
        (["rebalance"], "timeout_ms", 60000),
        (["rebalance"], "threshold", 2.0),
    ],
)
def test_every_alias_of_an_option_works(words: list[str], name: str, value: object) -> None:
    line = line_of(*words)
    holders = (line.options, line.migration(), fields_of(RebalanceOptions, line.arguments), line.arguments)
    found = next(getattr(each, name) for each in holders if hasattr(each, name))
    assert (dict(found) if isinstance(value, dict) else found) == value


@pytest.mark.parametrize("words", [["--foo"], ["--replicas"], ["--replicas", "x"], ["--weight", "a"], ["-x"]])
def test_unknown_options_are_rejected(words: list[str]) -> None:
    with pytest.raises(UsageError):
        line_of("create", *words)


@pytest.mark.parametrize("words", [["h:7000"], ["h", "7000"], ["h:7000@17000"], ["redis://h:7000"]])
def test_a_node_is_named_in_each_of_the_usual_ways(words: list[str]) -> None:
    line = line_of("check", *words)
    line.after_seed(0)
    assert (line.options.seeds, line.rest) == ([Address("h", 7000)], [])


def test_the_arguments_of_a_called_command_are_left_alone() -> None:
    line = line_of("call", "h:1", "config", "get", "--yes", "-x", "--cluster-only-masters")
    assert line.rest == ["h:1", "config", "get", "--yes", "-x"]
    assert (line.arguments.only, line.options.yes) == ("primaries", False)


def test_passwords_come_from_the_environment_and_are_not_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    monkeypatch.setenv("REDISCLI_CLUSTER_YES", "1")
    line = line_of("check", "h:1")
    assert (line.options.access.password, line.options.yes) == ("secret", True)
    assert "secret" not in repr(line.options)


def test_bad_arguments_exit_with_the_status_of_redis_cli(capsys: pytest.CaptureFixture[str]) -> None:
    assert cluster(["nosuch"]) == 1
    assert cluster(["check"]) == 1
    assert cluster(["help"]) == 0
    assert "Unknown --cluster subcommand" in capsys.readouterr().err
