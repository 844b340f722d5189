"""Every command that a message of the tools recommends is run by a test, and succeeds.

A message with a new command needs a line here, or in tool_runs.py, whose lines test_every_subcommand.py runs. The
commands that undo a flush are put together at run time, and are run in ops/backup/test_flush_recovery.py.
"""

import re
import shlex
import subprocess
import sys
from contextlib import contextmanager
from itertools import takewhile

import pytest

import gossamer
from cli.recommendations import commands_in, messages
from gossamer.cli.help.contents import all_pages
from ops.backup.released import STORES
from support.servers import PACKAGE_ROOT, free_port, wait_until
from support.tools.data_path import at, do, fails, succeeds, tool
from support.tools.tool_runs import READING, WRITING, Stage

AT_ONCE = {"repl_diskless_sync_delay": 0}
SCENARIOS = {}


def scenario(*lines):
    """The decorated generator sets up servers, and yields the values of the placeholders in its lines."""

    def register(function):
        SCENARIOS[function.__name__] = contextmanager(function), lines
        return function

    return register


@scenario("--help")
def without_a_server(stage):
    yield {}


def replicated(stage, replicas):
    primary = stage.start()
    servers = [stage.start("--replicaof", "127.0.0.1", str(primary.port)) for _ in range(replicas)]
    wait_until(lambda: primary.value("INFO").count(b"state=online") == replicas, 60, "the replicas")
    return stage.fill(primary, replicas), *servers


@scenario(
    "acl backup --scan",
    "acl doctor",
    "acl doctor --standby",
    "acl keys delete",
    "help migrating",
    "help sites",
    "compare {primary} {replica}",
    "doctor {primary} --json",
    "restore {primary} out.rdb",
    "check-rdb out.rdb",
    "restore {primary} source.rdb",
    "rdb split source.rdb slots.rdb --slots 0-9000",
    "restore slots.rdb {primary} --keys * --ttl keep",
    "backup {primary} store",
    "backup list store --json",
    "backup verify store",
    "config set {primary} repl-backlog-size 16mb --yes",
    "config set {primary} client-output-buffer-limit 'replica 512mb 0 0' --yes",
    "config set {primary} maxmemory 8gb --yes",
    "config set {primary} maxmemory-policy noeviction --yes",
    "cli {cli} BGSAVE",
    "cli {cli} BGREWRITEAOF",
    "cli {cli} CONFIG RESETSTAT",
    "cli {cli} CONFIG SET hz 20",
    "cli {cli} INFO",
    "cli {cli} CONFIG GET hz",
    "cli {cli} ACL SETUSER app -replconf +replconf|ack",
    "cli {cli} ACL SETUSER app resetchannels &app:*",
    "cli {replica_cli} REPLICAOF NO ONE",
    "config set {primary} masterauth secret requirepass secret --yes",
)
def primary_and_replica(stage):
    primary, replica = replicated(stage, 1)
    clis = {"cli": f"-e -p {primary.port}", "replica_cli": f"-e -p {replica.port}"}
    yield {"primary": primary, "replica": replica, **clis}


@scenario(
    "restore {directory} {server} --undo-flush",
    "restore {directory}/dump.rdb {server} --keys * --ttl keep --db 0",
)
def flushed_server(stage):
    server = stage.start("--appendonly", "yes", "--appendfsync", "always")
    do(server, "SET order 1", "SAVE", "FLUSHDB")
    yield {"server": at(server), "directory": server.directory.as_posix()}


@scenario(
    "config set {primary} appendonly yes --yes",
    "config set {primary} durability quorum --yes",
    "config set {primary} durability async --yes",
)
def primary_and_two_replicas(stage):
    yield {"primary": replicated(stage, 2)[0]}


@scenario("cli {cli} HOTKEYS RESET")
def server_that_tracks_hot_keys(stage):
    yield {"cli": f"-e -p {stage.start('--compat', 'redis:8.8').port}"}


@scenario("failover {first},{second} --force --yes")
def dead_primary(stage):
    primary, first, second = replicated(stage, 2)
    primary.crash()
    for replica in (first, second):
        replica.wait_for_info(master_link_status="down")
    yield {"first": first, "second": second}


@scenario("failover {first},{second} --force --to {first} --yes")
def dead_primary_with_a_chosen_successor(stage):
    yield from dead_primary(stage)


@scenario("config set {member} group-name orders --yes", "config set {member} group-members {members} --yes")
def group(stage):
    yield {"member": stage.group, "members": ",".join(map(str, stage.servers))}


@scenario("doctor sentinel://{sentinel}/{name}")
def sentinels(_):
    with gossamer.SentinelGroup(3, 1, **AT_ONCE) as started:
        started.open_ports()
        yield {"sentinel": at(started.sentinels[0]), "name": started.service}


@scenario(
    "cli {cli} CLUSTER NODES",
    "cli -c -p {port} GET key",
    "cli {cli} CONFIG REWRITE",
    "config set {node} cluster-voters {ids} --yes",
    "cluster add-node {new} {node} --replica",
)
def cluster(stage):
    node = stage.start_cluster(1, 2)
    ids = ",".join(map(stage.members.node_id, range(3)))
    yield {"node": node, "port": node.port, "cli": f"-e -p {node.port}", "ids": ids, "new": stage.node}


@scenario("cluster forget {node} --dead --watch 0 --yes")
def cluster_with_a_dead_replica(_):
    with gossamer.Cluster(2, 1, **AT_ONCE) as started:
        started.open_ports()
        node = started.primaries[0]
        started.replicas[-1].kill()
        started.wait_for(lambda: b"slave,fail " in node.execute("CLUSTER", "NODES"))
        yield {"node": at(node)}


@scenario("restore {archive} latest.rdb --to latest")
def archive(_):
    yield {"archive": shlex.quote(str(STORES / "cluster-archive"))}


@scenario("standby promote {standby} --allow-loss")
def standby_site(stage):
    yield {"standby": stage.standby}


# The tests below run these as processes, because they do not end.
DAEMONS = ["serve --port 0 --dir store", "sentinel sentinel.conf"]


@pytest.mark.processes
@pytest.mark.parametrize("name", SCENARIOS)
def test_the_recommended_commands_succeed(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    set_up, lines = SCENARIOS[name]
    with Stage(tmp_path, "gossamer") as stage, set_up(stage) as values:
        for line in lines:
            if line.endswith(("BGSAVE", "BGREWRITEAOF")):
                wait_until(
                    lambda: "rdb_bgsave_in_progress:0" in succeeds("cli", *values["cli"].split(), "INFO"), 60
                )
            status, output = tool(*shlex.split(line.format_map(values)))
            assert status == 0 or (line.startswith("doctor") and status == 3), f"{line}\n{output}"


@contextmanager
def running(words, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(PACKAGE_ROOT))
    with subprocess.Popen([sys.executable, "-m", "gossamer", *words]) as process:
        try:
            yield process
        finally:
            process.terminate()
    assert process.returncode == 0


@pytest.mark.processes
def test_the_command_for_a_closed_embedded_store_opens_it(tmp_path, monkeypatch):
    with gossamer.open(store := tmp_path / "a store") as client:
        client.set("key", 1)
    wait_until(lambda: tool("keys", "count", store, "*")[0], 60, "the end of its server")
    [command] = re.findall("`gossamer (.*)`", fails("keys", "count", store, "*"))
    with running(shlex.split(command), monkeypatch) as process:
        wait_until(lambda: process.poll() is not None or "1 key" in tool("keys", "count", store, "*")[1], 60)


@pytest.mark.processes
def test_a_sentinel_starts(tmp_path, monkeypatch):
    (path := tmp_path / "sentinel.conf").write_text(f"port {(port := free_port())}\nbind 127.0.0.1\n")
    with running(["sentinel", str(path)], monkeypatch) as process:
        wait_until(lambda: process.poll() is not None or not tool("cli", "-p", port, "PING")[0], 60)


def is_run_by(command, line):
    """Whether a line begins with the command's words, and has its options. Placeholders match any word."""
    words, theirs = command.split(), re.sub(r"^cli (<?\{\w*cli\}>?|-e -p \S+)", "cli", line).split()
    placeholder = r"\{\}|\.\.\.|PREFIX" + ("" if words[0] == "cli" else "|[A-Z]")
    leading = list(takewhile(lambda word: not word.startswith("--"), words))
    return (
        len(leading) <= len(theirs)
        and all(
            word == other or re.search(placeholder, word)
            for word, other in zip(leading, theirs, strict=False)
        )
        and {word for word in words if word.startswith("--")} <= set(theirs)
    )


def untested(texts):
    with gossamer.Server(compat="redis:8.8") as server:
        names = {name.decode().upper() for name in server.execute("COMMAND", "LIST")}
    lines = [*WRITING, *READING, *DAEMONS, *(line for _, lines in SCENARIOS.values() for line in lines)]
    return [
        f"{place}: {command}"
        for place, text in texts
        for command in commands_in(text, names)
        if not any(is_run_by(command, line) for line in lines)
    ]


@pytest.fixture(scope="module")
def texts():
    return list(messages())


@pytest.mark.slow
def test_every_recommended_command_has_a_line_that_a_test_runs(texts):
    assert sum("`gossamer " in text for _, text in texts) > 50
    assert untested(texts) == []


@pytest.mark.slow
def test_every_option_that_a_message_names_exists(texts):
    declared = {
        "--help",
        *(text for place, text in texts if "cli" in place and re.fullmatch(r"--[\w-]+", text)),
    }
    declared |= {flag for page in all_pages() for flag in re.findall(r"--[a-z][\w-]*", page.text())}
    advice = re.compile(r"\b(?:[Pp]ass|[Uu]se|add|with|or)(?: --[a-z][\w-]*)+|[;(] ?--[a-z][\w-]*")
    named = {
        flag
        for _, text in texts
        for found in advice.findall(text.replace("--cluster-", "--"))
        for flag in re.findall(r"--[\w-]+", found)
    }
    completed = {
        flag for flag in named if flag[-1] == "-" and any(each.startswith(flag) for each in declared)
    }
    assert len(named) > 20 and named - completed - declared == set()


@pytest.mark.parametrize(
    "text",
    [
        "Run `gossamer repair`.",
        "Run `gossamer cluster fix --harder`.",
        "`gossamer config set masterauth ...`",
        "see gossamer check-rdb --mend",
        "use `backup list --all`",
        "then run CLUSTER RESET",
    ],
)
def test_a_new_command_without_a_line_is_noticed(text):
    assert untested([("here", text)])
