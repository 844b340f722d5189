"""The help's pages and topics, and the man pages that are made from them."""

import io
import os
import re
import shlex
import shutil
import subprocess
import tomllib
from string import Template

import pytest

import gossamer
from gossamer.cli import cluster, cluster_syntax, shell
from gossamer.cli.help.contents import GROUPS, all_pages, topic_page
from gossamer.cli.help.directives import descriptions
from gossamer.cli.help.page import Page, Section
from gossamer.cli.help.roff import man_name, roff_of
from gossamer.cli.help.topics import TOPICS
from gossamer.cli.main import main
from gossamer.cli.tools import COMMANDS, all_subcommands, subcommands_of
from gossamer.ops.common.targets import ENTRY_TYPES, LOGIN_PARAMETERS, TLS_PARAMETERS, check_entry
from support.programs import require
from support.tools.manager import run_tool
from support.tools.tool_runs import Server

SUBCOMMANDS = all_subcommands()


def shown_lines(topic):
    return "\n".join(line for section in topic_page(topic).sections for line in section.lines)


def commands_of(topic, variables):
    text = Template(shown_lines(topic).replace("\\\n", "")).safe_substitute(variables)
    return [shlex.split(line) for line in re.findall(r"^gossamer (.*?)(?: [|&] .*)?$", text, re.MULTILINE)]


def test_the_first_page_has_every_subcommand_once_and_every_topic():
    assert sorted(" ".join(GROUPS.values()).split()) == sorted(COMMANDS)
    assert set(re.findall(r"^  (\S+)  ", run_tool([])[1], re.MULTILINE)) >= {*COMMANDS, *TOPICS}
    assert not set(TOPICS) & set(COMMANDS)


def test_every_page_is_reached_in_both_ways_and_points_to_topics_that_exist():
    for page in all_pages():
        names, text = page.name.split()[1:], page.text()
        assert run_tool(["help", *names]) == run_tool([*names, "--help"]) == (0, f"{text}\n", ""), names
        assert set(re.findall(r"gossamer\shelp\s([a-z]+)", text)) <= set(TOPICS)
        assert ("--cacertdir" in text) == (names == ["connection"])


def test_a_mistyped_topic_gets_a_suggestion():
    status, _, errors = run_tool(["help", "securty"])
    assert status == 2 and "security" in errors


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (
            "replication",
            ["--replicaof HOST PORT", "gossamer help groups", "min-replicas-to-write", "WAITAOF"],
        ),
        ("appendonly", ["yes, no; default: no", "log every write", 'config set "$SERVER" appendonly']),
        ("--hash-max-ziplist-entries", ["gossamer serve --hash-max-listpack-entries"]),
        ("HSET", ["HSET key field value"]),
        ("cluster nodes", ["CLUSTER NODES"]),
        ("cluster nothing", ["gossamer cluster reshard"]),
        ("streams", ["XREADGROUP", "stream-node-max-bytes"]),
        ("pubsub", ["PUBSUB NUMSUB", "PSUBSCRIBE"]),
        ("lua", ["EVALSHA"]),
        ("start", ["usage: gossamer serve"]),
    ],
)
def test_help_finds_directives_commands_and_features(words, expected):
    status, output, _ = run_tool(["help", *words.split()])
    assert (status, [text for text in expected if text not in output]) == (0, [])


def test_help_does_not_advise_config_set_for_a_directive_that_needs_a_restart():
    assert 'config set "$SERVER"' not in run_tool(["help", "daemonize"])[1]


@pytest.mark.parametrize("words", [["help", "redis://:secret@host"], ["help", ""], ["replication", "--help"]])
def test_only_help_searches_and_it_repeats_no_password(words):
    status, output, errors = run_tool(words)
    assert (status, output) == (2, "") and "secret" not in errors


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        *((word, "'serve'") for word in ("start", "run", "up", "server", "start --help")),
        ("standby start", "'run'"),
        ("cluster start", "'up'"),
        ("cluster stop", "'down'"),
        ("stop", "'cli shutdown'"),
        ("PING", "'cli ping'"),
        ("set password secret", "'cli set' or 'config set'"),
        ("switchover", "'standby switchover'"),
        ("appendonly", "'help appendonly'"),
    ],
)
def test_another_word_for_a_subcommand_gets_a_suggestion(line, meant):
    status, _, errors = run_tool(line.split())
    assert status != 0 and errors.endswith(f"did you mean {meant}?\n") and "secret" not in errors


@pytest.mark.parametrize(
    ("words", "ending"),
    [
        ("maxmemroy", "did you mean 'help maxmemory'?"),
        ("field expiry", "did you mean 'help field'?"),
        ("docker", "the manual (docs/index.md) has more"),
    ],
)
def test_a_search_without_a_result_says_so(words, ending):
    status, _, errors = run_tool(["help", *words.split()])
    assert status == 2 and errors.startswith(f"gossamer help: nothing on '{words}'; ")
    assert errors.endswith(f"{ending}\n")


ALIASES = ("rdb report", "cluster backup", "cluster import", "cluster set-timeout")


def test_no_page_shows_an_alias_except_for_one_line_about_redis_cli():
    assert {name for name, each in SUBCOMMANDS.items() if each.is_alias} == set(ALIASES)
    text = "\n".join(page.text() for page in all_pages())
    hidden = [*ALIASES, "--simulate", "--master-id", "--only-masters", "--auth", "slave-read-only"]
    assert [name for name in hidden if name in text] == []
    assert "\nFor redis-cli scripts: backup, import, set-timeout." in run_tool(["cluster", "--help"])[1]


@pytest.mark.parametrize("name", ALIASES)
def test_an_alias_still_has_its_own_help(name):
    assert run_tool([*name.split(), "--help"]) == run_tool(["help", *name.split()])
    assert run_tool([*name.split(), "--help"])[1].startswith(f"usage: gossamer {name} ")


def test_aliases_do_what_the_listed_names_do(tmp_path):
    (path := tmp_path / "dump.rdb").write_bytes(b"REDIS0009\xfe\0\0\3key\1v\xff" + bytes(8))
    status, report, _ = run_tool(["rdb", "report", str(path)])
    assert (status, report) == (0, run_tool(["rdb", str(path)])[1]) and "string" in report
    _, given = cluster_syntax.parse(
        cluster.SUBCOMMANDS, "add-node a:1 b:1 --cluster-slave --master-id ID --simulate --auth word".split()
    )
    assert (given.as_replica, given.primary_id, given.dry_run, given.password) == (True, "ID", True, "word")


@pytest.mark.parametrize("topic", [topic for topic in TOPICS if topic not in ("targets", "connection")])
def test_the_commands_of_a_topic_parse_without_a_warning(topic, capsys):
    commands = commands_of(topic, dict.fromkeys(("SERVER", "OLD", "NEW", "A", "B"), "10.0.0.1:6379"))
    assert commands
    for tool, *words in commands:
        if tool in ("serve", "test-server"):
            assert {word[2:] for word in words if word.startswith("--")} <= set(descriptions())
        elif tool == "cli":
            assert shell.split(words).name == "10.0.0.1:6379"
        elif tool == "cluster":
            cluster_syntax.parse(cluster.SUBCOMMANDS, words)
        elif f"{tool} {words[0]}" in SUBCOMMANDS:
            SUBCOMMANDS[f"{tool} {words[0]}"].parse(words[1:])
        else:
            SUBCOMMANDS[tool].parse(words)
    assert capsys.readouterr().err == ""


@pytest.mark.processes
def test_the_tasks_on_memory_and_backups_can_be_followed(tmp_path, monkeypatch):
    pytest.importorskip("cryptography", reason="cryptography is not installed")
    pytest.importorskip("zstandard", reason="zstandard is not installed")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "backup.key").write_text("ab" * 32)
    with Server("gossamer", ["--repl-diskless-sync-delay", "0"]) as server, Server("gossamer") as new:
        server.value("SET", "greeting", "hello")
        names = {"SERVER": f"127.0.0.1:{server.port}", "NEW": f"127.0.0.1:{new.port}", "STORE": "store"}
        for words in commands_of("memory", names | {"POLICY": "allkeys-lru"}) + commands_of("backups", names):
            monkeypatch.setattr("sys.stdin", io.StringIO("yes\n"))
            assert main(words) == 0, words
        assert new.value("GET", "greeting") == b"hello"
        assert server.value("CONFIG", "GET", "appendonly")[1] == b"yes"
        assert int(server.value("CONFIG", "GET", "maxmemory")[1]) == 3 << 30


def test_the_options_of_the_servers_are_directives():
    options = [option for tool in ("serve", "sentinel") for option in subcommands_of(tool)[0].options]
    assert {each.name[2:] for each in options if each.has_one_value} <= set(descriptions())


def test_the_topic_on_targets_has_every_key_and_a_valid_file():
    words = re.findall(r"[\w-]+", topic_page("targets").text())
    assert {*ENTRY_TYPES, *LOGIN_PARAMETERS, *TLS_PARAMETERS} <= set(words)
    lines = shown_lines("targets")
    for name, entry in tomllib.loads(lines[lines.index("[orders]") :]).items():
        check_entry(entry, name)


@pytest.mark.peers
@pytest.mark.processes
def test_man_shows_the_pages_without_a_warning_and_with_examples_that_can_be_copied(tmp_path, all_cases):
    require("man")
    assert run_tool(["man", str(tmp_path)])[0] == 0
    odd = Page("odd", "text", "", [Section(lines=[".br", "'br", r"\fB `a` ~^-"])])
    (tmp_path / "man1/odd.1").write_text(roff_of(odd, []))
    pages = [page for page in all_pages() if all_cases or page.name in ("gossamer rdb", "gossamer security")]
    environment = os.environ | {"MANPATH": str(tmp_path), "MANWIDTH": "80", "LC_ALL": "C.UTF-8"}
    for page in [odd, *pages]:
        command = ["man", "--warnings=w", man_name(page)]
        done = subprocess.run(command, env=environment, capture_output=True, encoding="utf-8")
        assert (done.returncode, done.stderr) == (0, ""), page.name
        for section in page.sections:
            assert [line for line in section.lines if line not in done.stdout] == []
            assert [term for term, _ in section.rows if term not in " ".join(done.stdout.split())] == []


@pytest.mark.processes
def test_the_first_steps_of_recovery_undo_a_flush(tmp_path):
    variables = {"DATA": tmp_path / "data", "COPY": tmp_path / "copy"}
    variables["DATA"].mkdir()
    with gossamer.Server(dir=str(variables["DATA"]), appendonly="yes") as server:
        for request in ("SET old 1", "FLUSHALL", "SET new 1"):
            server.execute(*request.split())
        stop_saves, undo, *_ = commands_of("recovery", variables | {"SERVER": f"127.0.0.1:{server.port}"})
        run_tool(stop_saves)
        assert server.execute("CONFIG", "GET", "auto-aof-rewrite-percentage")[1] == b"0"
        shutil.copytree(variables["DATA"], variables["COPY"])
        assert run_tool(undo)[0] == 0 and sorted(server.execute("KEYS", "*")) == [b"new", b"old"]


def test_the_example_of_the_topic_on_testing_passes():
    names = {}
    exec("\n".join(next(each.lines for each in topic_page("testing").sections if each.lines)), names)
    with gossamer.Server() as server:
        names["test_a_session_expires"](server, server.client())
