"""`gossamer cluster` takes the options of redis-cli, valkey-cli and redis-trib.rb under all their names."""

from __future__ import annotations

import pytest

from gossamer.cli.cluster import Usage, Words, cluster
from gossamer.ops.common.targets import Address


def options(*words: str) -> dict[str, object]:
    return vars(Words(words, valkey=False).options)


@pytest.mark.parametrize(
    ("words", "name", "value"),
    [
        (["--cluster-replicas", "1"], "replicas", 1),
        (["--replicas", "2"], "replicas", 2),
        (["--cluster-yes"], "yes", True),
        (["--cluster-use-empty-masters"], "use_empty", True),
        (["--cluster-use-empty-primaries"], "use_empty", True),
        (["--cluster-master-id", "ab"], "primary_id", "ab"),
        (["--cluster-primaries-id", "ab"], "primary_id", "ab"),
        (["--cluster-only-masters"], "only", "primaries"),
        (["--simulate"], "dry_run", True),
        (["--cluster-from", "a,b"], "sources", ["a", "b"]),
        (["--weight", "a=1", "b=0.5", "x"], "weights", {"a": 1.0, "b": 0.5}),
        (["--weight", "a=1", "--weight", "b=2"], "weights", {"a": 1.0, "b": 2.0}),
        (["--max-latency", "5ms"], "max_latency_ms", 5.0),
        (["--max-latency", "0.01s"], "max_latency_ms", 10.0),
        (["--zones", "10.0.0.1=a,10.0.0.2=b"], "zones", {"10.0.0.1": "a", "10.0.0.2": "b"}),
        ([], "timeout_ms", 60000),
        ([], "threshold", 2.0),
    ],
)
def test_an_option_counts_under_each_of_its_names(words: list[str], name: str, value: object) -> None:
    assert options("reshard", *words)[name] == value


@pytest.mark.parametrize("words", [["--foo"], ["--replicas"], ["--replicas", "x"], ["--weight", "a"], ["-x"]])
def test_what_is_no_option_is_refused(words: list[str]) -> None:
    with pytest.raises(Usage):
        options("create", *words)


@pytest.mark.parametrize("words", [["h:7000"], ["h", "7000"], ["h:7000@17000"], ["redis://h:7000"]])
def test_a_node_is_named_in_each_of_the_usual_ways(words: list[str]) -> None:
    line = Words(words, valkey=False)
    line.seed()
    assert (line.options.seeds, line.rest) == ([Address("h", 7000)], [])


def test_the_words_of_a_called_command_are_left_alone() -> None:
    line = Words(["call", "h:1", "config", "get", "--yes", "-x", "--cluster-only-masters"], valkey=False)
    assert line.rest == ["call", "h:1", "config", "get", "--yes", "-x"]
    assert (line.options.only, line.options.yes) == ("primaries", False)


def test_passwords_come_from_the_environment_and_are_not_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    monkeypatch.setenv("REDISCLI_CLUSTER_YES", "1")
    line = Words(["check", "h:1"], valkey=False)
    assert (line.options.access.password, line.options.yes) == ("secret", True)
    assert "secret" not in repr(line.options)


def test_wrong_words_end_with_the_status_of_redis_cli(capsys: pytest.CaptureFixture[str]) -> None:
    assert cluster(["nosuch"]) == 1
    assert cluster(["check"]) == 1
    assert cluster(["help"]) == 0
    assert "Unknown --cluster subcommand" in capsys.readouterr().err
