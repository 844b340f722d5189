"""Follows a plan of `gossamer doctor` on real processes. A step that it cannot perform fails the test."""

import contextlib
import io
import shutil
import tempfile
from pathlib import Path
from unittest import mock

from gossamer.cli.main import main
from support.servers import wait_until
from support.tools.operator import UNUSUAL, Operator, shell_words
from support.tools.restarts import put_on_command_line, started_at

DEFAULT_SAVES = ["--save", "3600 1 300 100 60 10000"]
# The tasks that change nothing. No test's Sentinel has an option that it does not report.
ONLY_LOOKING = (
    "check-address",
    "check-host",  # on a busy machine, any server may answer late
    "correct-name",
    "read-log",
    "read-manual",
    "copy-sentinel-files",
    "set-sentinel-options",
)


class Ways:
    """Which of a test's alternatives is taken, from 1; 0 for none. The catalogue's `conftest.py` tries each."""

    taken = seen = 0


def run_typed(words):
    """The exit status and all output of `gossamer WORDS`. After an error reply, `cli` exits with 1."""
    output, answers = (io.TextIOWrapper(io.BytesIO(data), write_through=True) for data in (b"", b"yes\n" * 9))
    with (
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(output),
        mock.patch("sys.stdin", answers),
    ):
        status = main(["cli", "-e", *words[1:]] if words[0] == "cli" else words)
    return status, output.buffer.getvalue()


def chosen_steps(plan, true_conditions=()):
    """An alternative with an unusual condition is taken exactly if that holds."""
    by_number = {}
    for step in plan["steps"]:
        if step["condition"] and step["condition"]["name"] in UNUSUAL and step["is_alternative"]:
            if step["condition"]["name"] in true_conditions:
                by_number[step["number"]] = step
            continue
        if step["is_alternative"]:
            Ways.seen += 1
        if not step["is_alternative"] or Ways.seen == Ways.taken:
            by_number[step["number"]] = step
    return list(by_number.values())


def with_last_alternatives(plans):
    chosen = ({step["number"]: step | {"is_alternative": False} for step in plan["steps"]} for plan in plans)
    return [{"steps": list(steps.values())} for steps in chosen]


def is_running(server):
    return server.process is not None and server.process.poll() is None


def reports(server, text):
    return is_running(server) and text in server.call("INFO").raw


class ProcessOperator(Operator):
    """Follows plans on real processes.

    `by_hand` says what the operator does at a step, by the name of its task, action or condition. That replaces an
    action, and precedes a command. `values` has the shell's variables, and replaces words such as SIZE.
    """

    def __init__(self, servers=(), by_hand=None, values=None):
        self.servers = {server.port: server for server in servers}
        self.by_hand = dict([by_hand] if isinstance(by_hand, tuple) else by_hand or {})
        self.values = dict(values or {})
        self.true_conditions = set()  # of those that do not hold unless a test says so

    def follow(self, plans):
        steps = [step for plan in plans for step in chosen_steps(plan, self.true_conditions)]
        assert steps, plans
        with tempfile.TemporaryDirectory() as self.directory:
            all(map(self.perform, steps))

    def perform(self, step):
        action, condition = step["action"] or {}, step["condition"] or {}
        names = (action.get("task"), action.get("name"), condition.get("name"))
        own = [self.by_hand[name] for name in names if name in self.by_hand][:1]
        for work in own:
            work()
        return super().perform(step) if step["command"] or not own else True

    def type(self, command):
        words = shell_words(command, self.values)
        status, output = run_typed(words)
        # The step says that the keys which the primary has are reported, and stay as they are.
        has_kept_keys = words[0] == "restore" and "--keys" in words and b"in conflict" in output
        assert status == 0 or has_kept_keys, (command, output)
        return True

    def server_at(self, address):
        port = int(address.rpartition(":")[2])
        assert port in self.servers, f"the test has not given the operator the server {address}"
        return self.servers[port]

    # -- conditions -----------------------------------------------------------------------------------------

    def holds_unreplicated_writes(self, *_):
        return "unreplicated-writes" in self.true_conditions

    def holds_promoted(self, server):
        return reports(self.server_at(server), b"role:master")

    def holds_still_down(self, server):
        return not is_running(self.server_at(server))

    def holds_primary_runs(self, server):
        return is_running(self.server_at(server))

    def holds_start_fails(self, *_):
        return "start-fails" in self.true_conditions

    def holds_has_backup(self, *_):
        return "has-backup" in self.true_conditions

    def holds_script_has_written(self, *_):
        return "script-has-written" in self.true_conditions

    def holds_script_never_ends(self, *_):
        return "script-never-ends" in self.true_conditions

    def holds_cannot_wait(self, *_):
        return "cannot-wait" in self.true_conditions

    def holds_was_stopped(self, *_):
        return bool({"script-never-ends", "cannot-wait"} & self.true_conditions)

    def holds_running_elsewhere(self, *_):
        return "running-elsewhere" in self.true_conditions

    def holds_unseen_replica(self, *_):
        assert self.servers and all(each.answers() for each in self.servers.values() if is_running(each))
        return False

    # -- actions --------------------------------------------------------------------------------------------

    def task(self, task, server, **_):
        assert task in ONLY_LOOKING, f"the test does not say how to do the task {task}"

    def add_replicas(self, server):
        raise AssertionError(f"the test does not say how to add replicas to {server}")

    def run_doctor(self):
        return False

    def stop(self, servers):
        for server in filter(is_running, map(self.server_at, servers)):
            server.crash()

    def start(self, servers, replica_of, is_empty):
        assert not is_empty, "only the simulator's operator replaces data directories"
        for server in map(self.server_at, servers):
            if replica_of:
                server.arguments += ["--replicaof", *replica_of.rsplit(":", 1)]
            if not is_running(server):
                server.start()

    def copy_directory(self, server):
        source = self.server_at(server)
        self.values["COPY"] = tempfile.mkdtemp(dir=self.directory)
        shutil.copytree(source.directory, self.values["COPY"], dirs_exist_ok=True)

    def copy_snapshot(self, server, file):
        snapshot = self.server_at(server).directory / "dump.rdb"
        self.values[file] = str(shutil.copy(snapshot, Path(self.directory, file)))

    def edit_configuration(self, server, directive, value):
        self.server_at(server).arguments += [f"--{directive}", self.values.get(value, value)]

    def keep_changes(self, servers, directives):
        for server in filter(is_running, map(started_at, servers)):
            put_on_command_line(server, directives)

    def await_failover(self, server):
        following = b"master_port:%d\r\n" % self.server_at(server).port
        wait_until(lambda: not any(reports(each, following) for each in self.servers.values()))

    def await_sync(self, server):
        self.server_at(server).wait_for_info(master_link_status="up")
