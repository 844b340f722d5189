"""Every declared subcommand, run for real: under --dry-run, unconfirmed, interrupted, against a read-only target, and
as its ACL user. test_conventions.py has the failures that need no system.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from unittest import mock

import pytest

from gossamer.cli.subcommand import Json, Writes
from gossamer.cli.tools import all_subcommands
from gossamer.ops.common import guard
from gossamer.ops.standby.records import ANCHOR, record_key
from support.fork_server import ForkServer
from support.servers import PACKAGE_ROOT, server_environment, wait_until
from support.tools.manager import run_json
from support.tools.tool_runs import READING, WRITING, Stage, succeed
from support.variables import REALISTIC
from support.web.browse import Api, cell, port_in

pytest.importorskip("zstandard", reason="zstandard is not installed")

SUBCOMMANDS = all_subcommands()
CALLED = {"cli": "--allow set", "cluster call": "--allow flushall"}  # what the user asks them to send
OPTIONAL = dict.fromkeys(
    ("stat", "browse"), b"config|get"
)  # it reveals passwords, so the printed user lacks it
FINDS_PROBLEMS = {"doctor": 3, "check-rdb": 1, "standby status": 3}
FORKED_TOOLS = ForkServer(server_environment(), for_tools=True)


def subcommand_of(line):
    return SUBCOMMANDS.get(" ".join(line.split()[:2])) or SUBCOMMANDS[line.split()[0]]


@pytest.fixture
def stage(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))  # journals are changes too
    monkeypatch.setenv("GOSSAMER_TARGETS", str(tmp_path / "targets.toml"))
    monkeypatch.setenv("PYTHONPATH", str(PACKAGE_ROOT))
    with Stage(tmp_path) as made:
        made.forks_tools = not REALISTIC
        yield made


def start(stage, command, text, output):
    reading, writing = os.pipe()
    os.write(writing, text)
    os.close(writing)
    try:
        if stage.forks_tools:
            return FORKED_TOOLS.start(command, os.environ, stage.directory, output.fileno(), reading)
        return subprocess.Popen(command, stdin=reading, stdout=output, stderr=output)
    finally:
        os.close(reading)


def run(stage, line, *options, meanwhile=None):
    """The exit status and the output of a line, with more options."""
    words = shlex.split(re.sub("[<>]", "", line))
    at = len(subcommand_of(line).name.split())
    command = [sys.executable, "-m", "gossamer", *words[:at], *options, *words[at:]]
    with tempfile.TemporaryFile("w+") as output:
        process = start(stage, command, b"SET piped 1\r\n" if "--pipe" in words else b"", output)
        try:
            if meanwhile:
                stage.output = output
                meanwhile(stage, process)
            wait_until(lambda: stage.restart_if_asked() or process.poll() is not None, 120, line)
        finally:
            process.kill()
            process.wait()
        output.seek(0)
        text = output.read()
    assert "Traceback" not in text, text
    return process.returncode, text


def end_archiving(stage, process):
    wait_until(
        lambda: process.poll() is not None or list(stage.directory.rglob("manifest.json")), 60, "a backup"
    )
    process.terminate()


def write_during_copy(stage, process):
    def wait_for(key):
        wait_until(lambda: process.poll() is not None or stage.empty.value("EXISTS", key), 60, key)

    wait_for("k1")
    stage.primary.value("PFADD", "visitors", 1)
    stage.primary.value("PFCOUNT", "visitors")  # a read command that is replicated
    stage.primary.value("EVAL", "redis.call('RPUSH', 'later', 1) redis.call('DEL', 'k2')", 0)
    wait_for("later")


def switch_over(stage, process):
    write_during_copy(stage, process)
    process.send_signal(signal.SIGUSR1)


def end_standby(stage, process):
    def has_reported():
        return stage.primary.value("HEXISTS", record_key(ANCHOR), "report")

    write_during_copy(stage, process)
    wait_until(lambda: process.poll() is not None or has_reported(), 60, "its report")
    process.terminate()


def use_page(stage, process):
    """Use every view of `gossamer browse`."""

    def port():
        return port_in(os.pread(stage.output.fileno(), 4096, 0).decode())

    wait_until(lambda: process.poll() is not None or port(), 60, "the page")
    api = Api(port())
    for name in api.names():
        assert api("value", key=name)["type"] != "none"
    assert api.command("DBSIZE")[0] == "number" and api("console/commands")["commands"]
    assert "_up" in api.get("/metrics")
    if "--allow-actions" in process.args:
        api(
            "change/edit",
            key="k1",
            type="string",
            value=cell("new"),
            version=api("value/editable", key="k1", type="string")["version"],
        )
        api("change/rename", key="k2", to="renamed")
        api("change/publish", channel="news", value=cell("hello"))
        wait_until(lambda: api("overview")["backup"]["ready"], 60, "the backup")
        comparison = api.until_done("recovery")["scan"]
        assert api.change("restore", id=comparison["id"], verdicts=["missing", "changed"])["restored"] == 2
    process.terminate()


def logs_of(stage):
    return "".join(f"\n-- log of {server.port}\n{server.log_tail()}" for server in stage.servers)


def run_as_its_user(stage, line):
    subcommand = subcommand_of(line)
    login = []
    if subcommand.needs:
        options = " ".join(re.findall(r" (--[a-z-]+)", line))
        rule = succeed(f"acl {subcommand.name} {options} {CALLED.get(subcommand.name, '')}").split()
        login = ["--user", rule[2], "--pass", rule[4][1:]]
        if subcommand.name == "cluster import":
            login += ["--from-user", rule[2], "--from-pass", rule[4][1:]]
        for server in stage.servers:
            assert not server.answers() or server.value(*rule) == b"OK"
    meanwhile = switch_over if "--follow" in line else end_archiving if " follow " in line else None
    meanwhile = {"browse": use_page, "standby run": end_standby}.get(subcommand.name, meanwhile)
    status, output = run(stage, line, *login, meanwhile=meanwhile)
    denied = [
        entry[7] for server in stage.servers if server.answers() for entry in server.value("ACL", "LOG")
    ]
    denied = [command for command in denied if command != OPTIONAL.get(subcommand.name)]
    assert (denied, status) == ([], FINDS_PROBLEMS.get(subcommand.name, 0)), output + logs_of(stage)


class InterruptingWatch(guard.ChangeWatch):
    """Ctrl-C at the last moment at which the runner says that nothing was changed."""

    def __setattr__(self, name, value):
        if (name, value) == ("has_changed", True):
            raise KeyboardInterrupt
        super().__setattr__(name, value)


def check_early_ends(stage, line, before):
    name = subcommand_of(line).name
    words = shlex.split(re.sub("[<>]", "", line).removeprefix(name))
    if "--yes" in words and name not in ("cluster fix", "cluster forget"):  # these have nothing to ask here
        status, document, errors = run_json(name, [word for word in words if word != "--yes"])
        assert status == (0 if name == "cluster create" else 1), errors
        assert (document["error_kind"], document["may_have_changed"]) == ("unconfirmed", False), errors
        assert "Nothing was changed. To proceed, answer yes or pass --yes." in errors
    with mock.patch.object(guard, "ChangeWatch", InterruptingWatch):
        status, document, errors = run_json(name, ["-y", *words])
    assert (status, document["error_kind"], document["may_have_changed"]) == (130, "interrupted", False)
    assert errors.endswith(f"gossamer {name}: interrupted. Nothing was changed.\n")
    files, *rest = stage.state()
    for path in (
        files.keys() - before[0].keys()
    ):  # the journals' directory, and the lock that excludes a server
        assert not files.pop(path) and (path.is_dir() or path.suffix == ".lock"), path
    assert [files, *rest] == before


def test_every_subcommand_that_writes_or_connects_has_a_line():
    def names(lines):
        return {subcommand_of(line).name for line in lines}

    def declared(has):
        return {name for name, each in SUBCOMMANDS.items() if has(each)}

    assert declared(lambda each: each.needs) <= names(WRITING + READING)
    assert declared(lambda each: each.writes) - names(WRITING) == {"backup check"}  # it removes its probe
    without_target = declared(lambda each: Writes.SERVERS in each.writes) - names(
        line for line in WRITING if "<" in line
    )
    # These take no target, but for `stat`, whose failover is tested in ops/screens.
    assert without_target == {"cluster join", "cluster up", "cluster down", "stat"}


@pytest.mark.parametrize("template", WRITING)
@pytest.mark.long
def test_a_writing_subcommand_obeys_both_guards_and_works_as_its_user(stage, template):
    line = template.format_map(stage)
    target = re.search(r"<.*\D(\d+)>", line)
    if target:
        stage.file("targets.toml", f'[prod]\nseeds = ["127.0.0.1:{target[1]}"]\nread-only = true\n'.encode())
    before = stage.state()

    status, output = run(stage, line, "--dry-run")
    assert stage.state() == before
    assert status == 0 and "Dry run: nothing was changed." in output, output

    if target:
        status, output = run(stage, line.replace(target[0], "@prod"))
        assert stage.state() == before
        assert status != 0 and "read-only" in output, output

    if subcommand_of(line).json == Json.DOCUMENT and " -c " not in line:
        check_early_ends(stage, line, before)

    run_as_its_user(stage, line)
    assert stage.state() != before, "this line changes nothing, so it proves nothing about the guards"


@pytest.mark.processes
@pytest.mark.parametrize("template", READING)
def test_a_reading_subcommand_works_as_its_user_and_changes_nothing(stage, template):
    line = template.format_map(stage)
    before = stage.state()
    if subcommand_of(line).name == "backup check":
        modified = stage.directory.stat().st_mtime_ns
        assert run(stage, line, "--dry-run")[0] == 0
        assert stage.directory.stat().st_mtime_ns == modified
    run_as_its_user(stage, line)
    assert stage.state() == before
