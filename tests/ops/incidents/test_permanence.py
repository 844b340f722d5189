"""A repair outlasts a restart. `check_incident` also restarts every server that a plan of the catalogue changes."""

import ast
import re
from pathlib import Path

import pytest

from gossamer.config.directives import DIRECTIVES
from gossamer.ops import diagnosis
from support.servers import ServerProcess
from support.tools.data_path import at, do
from support.tools.incidents import examination, in_step
from support.tools.made_fields import FULL, alerts, calls, settings
from support.tools.plans import ProcessOperator
from support.tools.restarts import ServerWithFile, restart
from support.tools.system_incidents import GOSSAMER, QUICK, REDIS, VALKEY

USER = "user orders on >secret ~* +@read +set"
GROUP = {"group_state": "leading", "quorum_state": "serving", "group_shared_version": 1}


def misconfigured(product, files, directory):
    """A server that starts with too little memory, and with a user that lacks a right."""
    lines = ["maxmemory 1", USER]
    if "acl" in files:
        (directory / "users.acl").write_text(f"{lines.pop()}\n")
        lines.append(f"aclfile {directory / 'users.acl'}")
    if "conf" not in files:
        arguments = [word for line in lines for word in f"--{line}".split()]
        return ServerProcess(product, [*QUICK, *arguments], directory=directory)
    (directory / "server.conf").write_text("\n".join([*lines, ""]))
    return ServerWithFile(product, QUICK, directory=directory)


@pytest.mark.processes
@pytest.mark.sample(4)
@pytest.mark.parametrize("product", [REDIS, VALKEY, GOSSAMER])
@pytest.mark.parametrize("files", ["none", "conf", "acl", "conf+acl"])
def test_a_repair_outlasts_a_restart(product, files, tmp_path):
    with misconfigured(product, files, tmp_path) as server:
        do(server, "CONFIG SET maxmemory 0", "SET kept 1", "CONFIG SET maxmemory 1")

        def errors():
            with server.client() as client:
                replies = client.pipeline([["AUTH", "orders", "secret"], ["SET", "a", 1], ["INCR", "b"]])
            return [reply.raw.split()[0] for reply in replies if reply.is_error]

        assert errors() == [b"-OOM", b"-NOPERM"]
        with in_step(errors):
            plans = examination([at(server)])[2]
        ProcessOperator([server], {"add-ttls": lambda: None}).follow(plans)
        assert not errors()
        restart(server)
        assert not errors() and server.value("GET", "kept") == b"1"


def last_step(fields):
    steps = alerts(FULL | fields)["memory"].steps
    return steps[-1].command.line() if steps[-1].command else steps[-1].text


def test_a_change_is_saved_in_the_way_that_the_server_allows():
    assert "on the command line of a:1" in last_step({"config_file": ""})
    assert "in the files or on the command line" in last_step({})
    assert "restart" not in alerts(FULL | {"config_file": "/a.conf"})["memory"].remedy()  # `config set` saves
    assert "restart" not in alerts(FULL | GROUP | {"config_file": ""})["memory"].remedy()


def test_a_setting_that_only_protects_the_files_during_a_recovery_is_not_saved():
    before = {"config_file": "", "db0": "keys=5000,expires=0", "rdb_saves": 1} | calls("set", 5000)
    before |= settings({"save": "60 1"})
    remedy = alerts(before, before | {"db0": "keys=0,expires=0"} | calls("flushdb", 1))["flushed"].remedy()
    assert "CONFIG SET save ''" in remedy and "Change save" not in remedy


def tasks_in_the_rules():
    """The text of each step that is built with a plain Task, which counts as changing no setting."""
    for path in Path(diagnosis.__file__).parent.rglob("*.py"):
        nodes = [
            each for each in ast.walk(ast.parse(path.read_text())) if isinstance(each, ast.Call | ast.Assign)
        ]
        assigned = {}
        for each in sorted(nodes, key=lambda each: each.lineno):
            if isinstance(each, ast.Assign):
                assigned[ast.unparse(each.targets[0])] = ast.unparse(each.value)
            elif ast.unparse(each.func) == "Step" and len(each.args) > 1:
                text, action = (assigned.get(word, word) for word in map(ast.unparse, each.args[:2]))
                if action.startswith("Task("):
                    yield text


def test_a_task_that_changes_a_setting_or_a_user_is_declared_as_a_change():
    names = "|".join(each.name for each in DIRECTIVES)
    change = re.compile(
        rf"CONFIG SET|ACL SETUSER|(?i:\b(set|raise|lower|correct)( its| the)?) `?({names})\b(?!-)"
    )
    texts = list(tasks_in_the_rules())
    assert len(texts) > 50 and not list(filter(change.search, texts))
