"""Servers that are down, blocked or refuse writes. The doctor quotes their own errors, and its plan ends them."""

import contextlib
import resource
import subprocess
import sys
from functools import partial

import pytest

from gossamer.ops.sampling import local_host
from support.servers import ServerProcess, wait_until
from support.systems.groups import GroupOfProcesses
from support.timeouts import NO_SLOW_LOG
from support.tools.data_path import at, data, do
from support.tools.incidents import examination, in_step
from support.tools.plans import ProcessOperator
from support.tools.system_incidents import GOSSAMER, REDIS, VALKEY, mainly_on

pytestmark = [pytest.mark.peers, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]
LIMIT_BYTES = 400_000  # the log stays below it
ORDERS = [f"SET order:{n} {n}" for n in range(20)]
AOF = ["--appendonly", "yes", *NO_SLOW_LOG]


def examine(*servers):
    """The findings that are no risks, by their kinds, and the plans."""
    with in_step(lambda: None):
        _, findings, plans = examination([*map(at, servers)])
    return {each["kind"]: each for each in findings if each["since"]}, plans


def actions_in(plans):
    return [
        step["action"].get("task") or step["action"]["name"]
        for plan in plans
        for step in plan["steps"]
        if step["action"]
    ]


def limit_files(server, size=LIMIT_BYTES):
    """A write beyond the limit is short, as on a full disk."""
    resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))


def lift_limit(server):
    limit_files(server, resource.RLIM_INFINITY)


@pytest.fixture(autouse=True)
def writes_fail_without_a_signal(monkeypatch):
    """Python ignores SIGXFSZ, and servers inherit that. A full disk sends no signal either."""
    monkeypatch.setattr(subprocess, "Popen", partial(subprocess.Popen, restore_signals=False))


def overfill(server):
    with contextlib.suppress(OSError), server.client() as client:
        client.call("SET", "large", "x" * LIMIT_BYTES)


def check_after_restart(server, wanted):
    server.terminate()
    server.start()
    assert (
        data(server) == wanted and do(server, "SET new 1") and not examine(server)[0].keys() - {"restarted"}
    )


@mainly_on(REDIS)
@pytest.mark.parametrize("is_on_host", [True, False])
def test_the_error_of_ping_is_quoted_for_a_failed_write_of_the_aof(product, is_on_host, monkeypatch):
    with ServerProcess(product, AOF) as server:
        do(server, *ORDERS)
        limit_files(server)
        overfill(server)
        server.wait_for_info(aof_last_write_status="err")
        wanted, error = data(server), server.call("PING").raw[1:-2].decode()
        if not is_on_host:
            monkeypatch.setattr("gossamer.ops.doctor.collection.sockets_at", lambda _: [])
        findings, plans = examine(server)
        assert list(findings) == ["persistence"]
        assert findings["persistence"]["why"].startswith(f'PING gets "{error}"')
        assert "limit for file sizes" in plans[0]["steps"][0]["text"]
        is_told_apart = is_on_host or product == GOSSAMER  # the others call it a full disk
        task = "raise-file-size-limit" if is_told_apart else "fix-directory"
        ProcessOperator([server], {task: lambda: lift_limit(server)}).follow(plans)
        server.wait_for_info(aof_last_write_status="ok")
        check_after_restart(server, wanted)


@mainly_on(VALKEY)
@pytest.mark.parametrize("filler_lines", [0, 6000], ids=["short log", "long log"])
def test_an_exit_after_a_write_error_is_not_blamed_on_a_kill(product, filler_lines, tmp_path, monkeypatch):
    monkeypatch.setattr(local_host, "CONFIG_DIRECTORIES", [tmp_path])
    log = tmp_path / "log"
    with ServerProcess(product, [*AOF, "--appendfsync", "always", "--logfile", str(log)]) as server:
        (tmp_path / "server.conf").write_text(f"port {server.port}\nlogfile {log}\n")
        do(server, *ORDERS)
        wanted = data(server)
        line = next(each for each in log.read_text().splitlines() if "Ready to accept" in each)
        with log.open("a") as file:
            file.write(f"{line.partition(' * ')[0]} * Background saving\n" * filler_lines)
        limit_files(server)
        overfill(server)
        server.process.wait(60)

        findings, plans = examine(server)
        why = findings["down"]["why"]
        assert (
            why.startswith("It has exited")
            and "AOF file" in why
            and "Exiting" in why
            and "SIGKILL" not in why
        )
        assert (repair := actions_in(plans)[0]) in ("fix-directory", "raise-file-size-limit")
        ProcessOperator([server], {repair: lambda: None}).follow(
            plans
        )  # the limit has ended with the process

        why = examine(server)[0]["restarted"]["why"]
        assert why.startswith("It has exited") and "Exiting" in why and "SIGKILL" not in why
        check_after_restart(server, wanted)


@pytest.mark.timing
@pytest.mark.sample(1)
@pytest.mark.parametrize("log_name", ["", "member.log"], ids=["standard output", "logfile"])
def test_a_member_that_waits_for_space_is_not_started_again(log_name, monkeypatch):
    with GroupOfProcesses(arguments=[*NO_SLOW_LOG, "--logfile", log_name]) as group:
        blocked = group.primary()
        others, process_id = group.followers(), blocked.pid
        do(blocked, *ORDERS)
        limit_files(blocked)
        overfill(blocked)
        group.primary(others)
        with monkeypatch.context() as elsewhere:
            elsewhere.setattr("gossamer.ops.doctor.collection.read_host", lambda *_: None)
            assert actions_in(examine(others[0])[1])[0] == "read-log"
        for targets in (others[:1], [blocked]):
            findings, plans = examine(*targets)
            assert findings["down"]["why"].startswith('Its log ends with "Error writing to the AOF file')
            assert actions_in(plans) == ["raise-file-size-limit", "run-doctor"], plans
            assert not [step for plan in plans for step in plan["steps"] if step["command"]]
        ProcessOperator(group.members, {"raise-file-size-limit": lambda: lift_limit(blocked)}).follow(plans)
        wait_until(blocked.answers)
        group.wait_until_whole()
        assert blocked.pid == process_id

        for member in group.members:
            member.terminate()
        group.start()
        assert [group.own_value(each, "GET", "order:19") for each in group.members] == [b"19"] * 3


@mainly_on(GOSSAMER)
def test_of_servers_that_are_all_down_only_the_one_that_ran_last_is_started(product, stack):
    """The other one is a former primary, which must not return as a second one."""
    old, new = (
        stack.enter_context(ServerProcess(product, [*AOF, "--repl-diskless-sync-delay", "0"])) for _ in "ab"
    )
    do(old, *ORDERS[:5])
    old.crash()
    do(new, *ORDERS)
    wanted = data(new)
    new.crash()
    operator = ProcessOperator([old, new])
    operator.holds_ran_last = operator.holds_started = lambda server, *_: server == at(new)
    for _ in range(2):
        operator.follow(examine(old, new)[1])
    for _ in range(2):
        old.wait_for_info(
            role="slave", master_link_status="up", aof_rewrite_in_progress=0, aof_rewrite_scheduled=0
        )
        assert data(old) == data(new) == wanted
        for server in (old, new):
            server.terminate()
        for server in (new, old):
            server.start()
