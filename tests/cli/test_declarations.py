"""What follows from the declarations alone: help, examples, released options, and no silently ignored option."""

import shlex
from pathlib import Path

import pytest

from gossamer.cli import cluster, cluster_syntax, shell
from gossamer.cli.options import UsageError
from gossamer.cli.subcommand import Writes
from gossamer.cli.tools import all_subcommands
from gossamer.cli.values import duration_s
from support.servers import ServerProcess
from support.tools.manager import run_tool

SUBCOMMANDS = all_subcommands()
LINES = (Path(__file__).parents[1] / "data/released/options.txt").read_text().splitlines()
ROWS = [line.split("|") for line in LINES if not line.startswith("#")]
RELEASED = {name.strip(): (required.split(), options.split()) for name, required, options in ROWS}
OF_ALL_CLUSTER_SUBCOMMANDS = RELEASED.pop("cluster *")[1]


def parse(name, words):
    if name.startswith("cluster "):
        return cluster_syntax.parse(cluster.SUBCOMMANDS, [name.split()[1], *words])[1]
    return shell.split(words) if name == "cli" else SUBCOMMANDS[name].parse(words)


@pytest.mark.slow
@pytest.mark.parametrize("name", RELEASED)
def test_every_released_option_is_still_accepted(name, capsys, all_cases):
    required, options = RELEASED[name]
    if name.startswith("cluster "):
        own, options = options, [*options, *OF_ALL_CLUSTER_SUBCOMMANDS]
        prefixed = (
            options if all_cases or name == "cluster reshard" else own
        )  # one function removes the prefix
        options = [*options, *(option.replace("--", "--cluster-") for option in prefixed)]
    for option in options:
        flag = option.partition("=")[0].replace("--cluster-", "--").replace("--no-progress", "--progress")
        arguments = parse(name, [*option.split("=", 1), *required])
        is_reported = "has no effect" in capsys.readouterr().err
        assert flag in arguments.given or is_reported or flag in cluster_syntax.ALWAYS_MET, option


@pytest.mark.parametrize("name", SUBCOMMANDS)
def test_the_help_has_the_options_and_examples_that_parse(name, capsys):
    subcommand = SUBCOMMANDS[name]
    status, text, _ = run_tool([*name.split(), "--help"])
    assert status == 0 and text.startswith(f"usage: gossamer {name} ") and subcommand.examples
    assert all(option.name in text for option in subcommand.own_options() if not option.is_positional)
    for example in subcommand.examples:
        assert example in text and example.startswith(f"gossamer {name}")
        words = shlex.split(example.partition(" >")[0])[1:]
        if name == "acl":
            assert run_tool(words)[1].startswith("ACL SETUSER ")
        else:
            parse(name, words[len(name.split()) :])
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("cluster rebalance", "a:1 --slots 10"),
        ("cluster fix", "a:1 --only-replicas"),
        ("cluster down", "--port 7000"),
        ("failover", "a --to b --step-down"),
        ("doctor", "-a x --password-file f"),
    ],
)
def test_an_option_that_would_be_harmful_to_ignore_is_refused(name, line):
    with pytest.raises(UsageError, match="cannot be used"):
        parse(name, line.split())


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("cluster info", "a:1 --slots 10"),
        ("stat", "--speed 2"),
        ("cli", "--pattern x"),
        ("check-aof", "f --no-backup"),
    ],
)
def test_an_option_that_is_harmless_to_ignore_gets_a_warning(name, line, capsys):
    parse(name, line.split())
    assert "has no effect" in capsys.readouterr().err


@pytest.mark.parametrize("line", ["--dry-run a:1 DEL k", "a:1 --dry-run DEL k", "a:1 DEL k --dry-run"])
def test_a_dry_run_of_cluster_call_applies_in_any_position(line):
    arguments = parse("cluster call", line.split())
    assert (arguments.dry_run, arguments.rest) == (True, ["a:1", "DEL", "k"])


def test_an_unset_shell_variable_does_not_turn_an_option_off_silently(capsys):
    for option in ("--key-file", "--system"):
        with pytest.raises(UsageError, match="the value is empty"):
            parse("backup", ["a:1", "store", option, ""])
    parse("backup", ["a:1", "store", "--cacert", ""])
    assert "--cacert has no effect" in capsys.readouterr().err


def test_durations_have_all_units():
    assert [duration_s(text) for text in ("500ms", ".5", "1h30m", "1w")] == [0.5, 0.5, 5400, 604800]


def test_acl_grants_what_an_option_needs_only_with_that_option():
    assert "+scan" not in run_tool(["acl", "stat"])[1]
    assert "+scan" in run_tool(["acl", "stat", "--keys"])[1]
    assert run_tool(["acl", "stat", "keys"])[1].startswith("ACL SETUSER gossamer-stat-keys ")
    assert {"+select", "+migrate", "+cluster"} <= set(run_tool(["acl", "cluster"])[1].split())
    assert run_tool(["acl", "stat", "--nosuch"])[0] == run_tool(["acl", "nosuch"])[0] == 2


@pytest.mark.processes
@pytest.mark.parametrize(
    "kind",
    [
        "gossamer",
        *(
            pytest.param(kind, marks=pytest.mark.peers)
            for kind in ("redis-server", "redis-server-8.8", "valkey-server-9")
        ),
    ],
)
@pytest.mark.usefixtures("mainly_simulated")
def test_servers_accept_every_printed_user_and_none_is_an_administrator(kind):
    with ServerProcess(kind) as server, server.client() as client:
        for name in [name for name, each in SUBCOMMANDS.items() if each.needs]:
            options = [option.name for option in SUBCOMMANDS[name].options if option.needs]
            # The user of `config apply` manages the users of a group. The one for all of `config` must not.
            rule = run_tool(["acl", name.removesuffix(" apply"), *options])[1].split()
            assert client.call(*rule).plain() == b"OK", name
            denied = ["ACL SETUSER a", "SHUTDOWN", "CLIENT KILL ID 1"]
            if name.startswith("standby ") and SUBCOMMANDS[name].writes:
                denied = ["SHUTDOWN"]  # they take the write commands from users, and end other copies
            if Writes.SERVERS not in SUBCOMMANDS[name].writes:
                denied += ["DEL k", "CONFIG SET hz 1", "CLIENT PAUSE 1"]
            for line in denied:
                assert b"no permissions" in client.call("ACL", "DRYRUN", rule[2], *line.split()).raw, (
                    name,
                    line,
                )
