"""A repair covers the whole system, so that it outlasts a failover, a restart and the Sentinels' next login."""

import json
import re
import resource

import pytest

from support.servers import ServerProcess, wait_until
from support.systems.sentinels import NAME, SentinelGroup
from support.tools.data_path import at, do
from support.tools.incidents import examination, in_step
from support.tools.manager import run_tool
from support.tools.plans import ProcessOperator
from support.tools.restarts import PASSWORD, ServerWithFile, administrator, restart, state_of
from support.tools.system_incidents import GOSSAMER, QUICK, REDIS, VALKEY, mainly_on

pytestmark = pytest.mark.processes


def with_file(stack, product, directory, *lines, primary=None):
    directory.mkdir()
    following = [f"replicaof 127.0.0.1 {primary.port}"] if primary else []
    (directory / "server.conf").write_text("\n".join([*lines, *following, ""]))
    return stack.enter_context(ServerWithFile(product, QUICK, directory=directory))


def is_linked(replica):
    with administrator(replica) as client:
        return b"master_link_status:up" in client.call("INFO", "replication").raw


def watching(stack, product, primary, *options):
    """A Sentinel that cannot reach its quorum, so that a restart causes no failover."""
    group = stack.enter_context(SentinelGroup([], []))
    lines = [f"sentinel monitor {NAME} 127.0.0.1 {primary.port} 2", *options]
    sentinel = group.add_sentinel(product, lines)
    wait_until(lambda: has_logged_in(sentinel))
    return sentinel


def has_logged_in(sentinel):
    """Whether it has got INFO from both servers. A restart makes it forget their run IDs."""
    states = [sentinel.state("SENTINEL", "MASTER", NAME), *sentinel.states("SENTINEL", "REPLICAS", NAME)]
    return len(states) == 2 and all(each["runid"] for each in states)


def findings(target):
    found = json.loads(run_tool(["doctor", "--json", target])[1])["findings"]
    return {each["kind"]: each for each in found}


def follow_remedy(finding, **values):
    for command in re.findall("`(gossamer [^`]*)`", finding["remedy"]):
        ProcessOperator(values=values).type(command + " --yes" * ("config set" in command))


def check_logins_after_restart(primary, replica, sentinel):
    sentinel.terminate()
    for server in (replica, primary):
        restart(server)
        assert state_of(server)["requirepass"] == PASSWORD
    sentinel.start()
    wait_until(lambda: is_linked(replica) and has_logged_in(sentinel))


@mainly_on(VALKEY)
def test_a_replica_without_a_password_gets_that_of_its_primary(stack, product, tmp_path, monkeypatch):
    link = f"masterauth {PASSWORD}"
    primary = with_file(stack, product, tmp_path / "a", link, f"requirepass {PASSWORD}")
    replica = with_file(stack, product, tmp_path / "b", link, primary=primary)
    wait_until(lambda: is_linked(replica))
    sentinel = watching(stack, product, primary, f"sentinel auth-pass {NAME} {PASSWORD}")
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)
    found = findings(f"sentinel://{at(sentinel)}/{NAME}")
    assert [*found].index("no-password") < [*found].index("users-differ")
    follow_remedy(found["no-password"], PRIMARY_PASSWORD=PASSWORD, NEW_PASSWORD="another")
    check_logins_after_restart(primary, replica, sentinel)


@mainly_on(REDIS)
def test_a_new_password_reaches_the_sentinels(stack, product, tmp_path):
    primary = with_file(stack, product, tmp_path / "a")
    replica = with_file(stack, product, tmp_path / "b", primary=primary)
    wait_until(lambda: is_linked(replica))
    sentinel = watching(stack, product, primary)
    unnamed = findings(at(primary))
    assert unnamed["no-sentinel"]["text"] == "Its Sentinels were not checked"
    assert "Start" not in unnamed["no-sentinel"]["remedy"] and "auth-pass" in unnamed["no-password"]["remedy"]
    follow_remedy(findings(f"sentinel://{at(sentinel)}/{NAME}")["no-password"], NEW_PASSWORD=PASSWORD)
    check_logins_after_restart(primary, replica, sentinel)


@mainly_on(REDIS)
@pytest.mark.parametrize("request_words", [("EXPIRE", "a:1", 100), ("GET", "cart:7")], ids=["command", "key"])
def test_a_right_is_granted_on_every_server_that_lacks_it(stack, product, tmp_path, request_words):
    user = "user app on >own ~a:* +get +set"
    primary = with_file(stack, product, tmp_path / "a", user)
    replica = with_file(stack, product, tmp_path / "b", user, primary=primary)
    without_user = with_file(stack, product, tmp_path / "c", primary=primary)
    wait_until(lambda: is_linked(replica) and is_linked(without_user))

    def is_denied(server=primary):
        with server.client() as client:
            return client.pipeline([["AUTH", "app", "own"], request_words])[1].raw.startswith(b"-NOPERM")

    with in_step(is_denied):
        plans = examination([at(primary)])[2]
    assert ("only this key" in plans[0]["steps"][0]["text"]) == ("GET" in request_words)
    ProcessOperator().follow(plans)
    for server in (replica, primary):
        restart(server)
        assert not is_denied(server)
    assert "user app" not in state_of(without_user)


@mainly_on(GOSSAMER)
def test_the_replication_user_gets_its_rights_on_every_server(stack, product, tmp_path):
    lines = ["user repl on >own +ping +replconf", "masteruser repl", "masterauth own"]
    primary = with_file(stack, product, tmp_path / "a", *lines)
    do(primary, "SET kept 1")
    replica = with_file(stack, product, tmp_path / "b", *lines, primary=primary)
    wait_until(lambda: b"errorstat_NOPERM" in primary.call("INFO", "errorstats").raw)
    ProcessOperator([primary, replica]).follow(examination([at(primary), at(replica)])[2])
    for server in (replica, primary):
        restart(server)
    wait_until(lambda: is_linked(replica))
    assert run_tool(["failover", at(primary), "--yes"])[0] == 0
    wait_until(lambda: is_linked(primary))
    assert replica.value("GET", "kept") == b"1"


@mainly_on(VALKEY, REDIS)
def test_each_setting_is_changed_once_and_with_a_value(stack, product, tmp_path):
    primary = with_file(stack, product, tmp_path / "a", "maxmemory 4mb", "repl-backlog-size 10mb")
    limits = ["--maxmemory", "4mb", "--repl-backlog-size", "10mb"]  # that backlog is Valkey's default
    following = ["--replicaof", "127.0.0.1", str(primary.port)]
    replica = stack.enter_context(ServerProcess(product, [*QUICK, *limits, *following]))
    replica.wait_for_info(master_link_status="up")

    def is_full():
        return primary.call("SET", "same", "x" * 20_000).is_error

    assert any(is_full() for _ in range(1000))
    with in_step(is_full):
        plans = examination([at(primary)])[2]
    changes = [step for step in plans[0]["steps"] if step["command"]]
    assert [step["command"].split()[4] for step in changes] == ["maxmemory", "repl-backlog-size"]
    assert all(step["condition"] and "command-line option overrides" in step["text"] for step in changes)
    ProcessOperator().follow(plans)
    for server in (replica, primary):
        restart(server)
        state = state_of(server)
        assert int(state["maxmemory"]) > 4 << 20 and int(state["repl-backlog-size"]) < 1 << 20
    assert not is_full()


@pytest.mark.parametrize("product", [REDIS, VALKEY])
def test_a_limit_for_file_sizes_on_a_replica_is_named(stack, product):
    primary, replica = (
        stack.enter_context(ServerProcess(product, [*QUICK, "--rdbcompression", "no"])) for _ in "ab"
    )
    primary.call("SET", "large", "x" * 3_000_000)

    def limit(size):
        resource.prlimit(replica.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))

    limit(1_000_001)
    do(replica, f"REPLICAOF 127.0.0.1 {primary.port}")
    wait_until(lambda: int(primary.info()["sync_full"]) > 3)
    plans = examination([at(primary), at(replica)])[2]
    ProcessOperator(by_hand={"raise-file-size-limit": lambda: limit(resource.RLIM_INFINITY)}).follow(plans)
    wait_until(lambda: replica.value("STRLEN", "large") == 3_000_000)


@mainly_on(REDIS)
def test_a_rotated_password_is_kept_on_the_primary_too(stack, product, tmp_path, monkeypatch):
    primary = with_file(stack, product, tmp_path / "a")
    replica = with_file(stack, product, tmp_path / "b", primary=primary)
    wait_until(lambda: is_linked(replica))
    do(primary, f"CONFIG SET requirepass {PASSWORD}")
    do(replica, f"CONFIG SET requirepass {PASSWORD}", "CLIENT KILL TYPE master")
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)

    def has_repair():
        plans[:] = examination([at(primary), at(replica)])[2]
        return any("SET masterauth" in step["command"] for plan in plans for step in plan["steps"])

    plans = []
    wait_until(has_repair)
    ProcessOperator([primary, replica], values={"PRIMARY_PASSWORD": PASSWORD}).follow(plans)
    for server in (primary, replica):
        restart(server)
        assert state_of(server)["requirepass"] == PASSWORD
    wait_until(lambda: is_linked(replica))
