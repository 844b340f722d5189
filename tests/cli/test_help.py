"""The help's pages and topics, and the man pages that are made from them."""

import os
import re
import shlex
import subprocess
import tomllib

import pytest

from gossamer.cli import cluster, cluster_syntax, shell
from gossamer.cli.help.contents import GROUPS, all_pages, topic_page
from gossamer.cli.help.directives import descriptions
from gossamer.cli.help.page import Page, Section
from gossamer.cli.help.roff import man_name, roff_of
from gossamer.cli.help.topics import TOPICS
from gossamer.cli.tools import COMMANDS, all_subcommands, subcommands_of
from gossamer.ops.common.targets import ENTRY_TYPES, LOGIN_PARAMETERS, TLS_PARAMETERS, check_entry
from support.programs import require
from support.tools.manager import run_tool

SUBCOMMANDS = all_subcommands()


def shown_lines(topic):
    return "\n".join(line for section in topic_page(topic).sections for line in section.lines)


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


@pytest.mark.parametrize("topic", [topic for topic in TOPICS if topic not in ("targets", "connection")])
def test_the_commands_of_a_topic_parse_without_a_warning(topic, capsys):
    text = re.sub(r"\$(SERVER|OLD|NEW|A|B)\b", "10.0.0.1:6379", shown_lines(topic).replace("\\\n", ""))
    lines = re.findall(r"^gossamer (.*?)(?: [|&] .*)?$", text, re.MULTILINE)
    assert lines
    for tool, *words in map(shlex.split, lines):
        if tool == "serve":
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
