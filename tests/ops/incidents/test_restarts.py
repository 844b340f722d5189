"""Servers that have crashed, do not start or listen elsewhere, and what the doctor quotes from their logs."""

import contextlib
import json
import os
import signal
import sys

import pytest

from gossamer.ops.sampling import local_host
from support.servers import ServerProcess, wait_until
from support.tools.incidents import in_step
from support.tools.manager import run_tool
from support.tools.plans import DEFAULT_SAVES, ProcessOperator
from support.tools.scenes import GOSSAMER, MB, PRODUCTS

pytestmark = [
    pytest.mark.peers,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /proc"),
    pytest.mark.parametrize("product", PRODUCTS),
]
SECRET = "planted-secret"


def doctor(*addresses):
    """The exit status, the findings that are no risks by their kinds, and the plans."""
    with in_step(lambda: None):
        status, output, _ = run_tool(
            ["doctor", "--json", "--ignore", "no-password", "--ignore", "no-maxmemory", *addresses]
        )
    assert SECRET not in output
    document = json.loads(output)
    return status, {each["kind"]: each for each in document["findings"] if each["since"]}, document["plans"]


def check_only_start_is_noted(address):
    status, findings, _ = doctor(address)
    assert (status, list(findings)) == (0, ["restarted"]) and "unknown" in findings["restarted"]["why"]


def address_of(server):
    return f"127.0.0.1:{server.port}"


def crash_in_a_request(server):
    """The crash report of Redis and Valkey has the arguments of the running command."""
    with server.client() as client:
        client.send("EVAL", "while true do end", 0, SECRET)
        wait_until(lambda: server.call("PING").is_error)
        os.kill(server.pid, signal.SIGSEGV)
        server.process.wait(60)


def test_a_server_that_has_crashed_three_times_is_not_healthy(product):
    settings = (*DEFAULT_SAVES, "--busy-reply-threshold", "1", "--crash-memcheck-enabled", "no")
    with ServerProcess(product, settings) as server:
        server.call("SET", "saved", 1)
        server.call("SAVE")
        server.crash()
        server.start()
        status, findings, _ = doctor(address_of(server))
        assert status == 3 and findings["restarted"]["severity"] == "warning"
        assert "SIGKILL" in findings["restarted"]["why"]
        for end in (crash_in_a_request, ServerProcess.crash):
            end(server)
            server.start()
        status, findings, plans = doctor(address_of(server))
        assert status == 3 and findings["restarted"]["severity"] == "critical"
        for words in ("3 times", "crashed by signal: 11", "snapshot with 1 key"):
            assert words in findings["restarted"]["why"]
        ProcessOperator([server]).follow(plans)


@pytest.mark.parametrize(
    ("request_words", "quoted"),
    [(("ASSERT", SECRET), "==> debug.c:"), (("PANIC",), "Guru Meditation"), (("OOM",), "Out Of Memory")],
)
def test_the_report_of_a_server_that_has_aborted_is_quoted(product, request_words, quoted):
    if product == GOSSAMER:
        request_words, quoted = request_words[:1], "SIGABRT"
    settings = (*DEFAULT_SAVES, "--enable-debug-command", "yes", "--crash-memcheck-enabled", "no")
    with ServerProcess(product, settings) as server:
        with server.client() as client:
            client.send("DEBUG", *request_words)
            server.process.wait(60)
        server.start()
        why = doctor(address_of(server))[1]["restarted"]["why"]
        assert quoted in why and "SIGKILL" not in why


def test_a_first_start_and_a_clean_restart_are_no_failures(product):
    with ServerProcess(product, DEFAULT_SAVES) as server:
        check_only_start_is_noted(address_of(server))
        server.call("SET", "saved", 1)
        server.terminate()
        server.start()
        status, findings, _ = doctor(address_of(server))
        assert status == 0 and "shows a shutdown" in findings["restarted"]["why"]

        server.terminate()
        server.log.write_bytes(b"")
        server.start()
        status, findings, _ = doctor(address_of(server))
        assert status == 0 and "unknown" in findings["restarted"]["why"]


def test_a_clean_restart_after_a_crash_is_no_crash(product):
    with ServerProcess(product, DEFAULT_SAVES) as server:
        server.crash()
        server.start()
        server.call("SET", "saved", 1)
        server.terminate()
        server.start()
        status, findings, _ = doctor(address_of(server))
        why = findings["restarted"]["why"]
        assert status == 0 and "shows a shutdown" in why and "once without a shutdown" in why
        assert "lost" not in why and server.value("GET", "saved") == b"1"


def test_a_shared_log_blames_only_the_server_that_has_crashed(product, tmp_path):
    settings = (*DEFAULT_SAVES, "--logfile", str(tmp_path / "shared.log"))
    with ServerProcess(product, settings) as crashing:
        crashing.crash()
        with ServerProcess(product, settings) as healthy:
            crashing.start()
            check_only_start_is_noted(address_of(healthy))
            assert doctor(address_of(crashing))[1]["restarted"]["severity"] == "warning"


def test_a_server_that_is_bound_to_another_address_is_not_started_again(product):
    with ServerProcess(product, (*DEFAULT_SAVES, "--bind", "127.0.0.1")) as server:
        address = f"127.0.0.2:{server.port}"
        _, findings, plans = doctor(address)
        assert f"listens at {address_of(server)}" in findings["down"]["why"]
        assert "start" not in [step["action"]["name"] for step in plans[0]["steps"] if step["action"]]
        by_hand = {
            "fix-bind": lambda: server.call("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2"),
            "point-clients": lambda: server.call("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2"),
        }
        ProcessOperator([server], by_hand).follow(plans)
        check_only_start_is_noted(address)


@pytest.mark.parametrize("names_primary", [False, True])
def test_a_primary_whose_bind_excludes_its_replica_is_not_replaced(product, names_primary):
    both = ("127.0.0.1", "127.0.0.2")
    settings = (*DEFAULT_SAVES, "--repl-diskless-sync-delay", "0")
    with ServerProcess(product, settings) as primary, ServerProcess(product, settings) as replica:
        primary.call("CONFIG", "SET", "bind", " ".join(both))
        primary.call("SET", "key", 1)
        replica.call("REPLICAOF", both[1], primary.port)
        replica.wait_for_info(master_link_status="up")
        primary.call("CONFIG", "SET", "bind", both[0])
        primary.call("CLIENT", "KILL", "TYPE", "replica")
        replica.wait_for_info(master_link_status="down")
        _, findings, plans = doctor(address_of(replica), *([address_of(primary)] if names_primary else []))
        assert f"listens at {address_of(primary)}" in findings["down"]["why"]
        steps = [step for plan in plans for step in plan["steps"]]
        actions = [step["action"] for step in steps if step["action"]]
        assert "fix-bind" in [each.get("task") for each in actions]
        assert {each["name"] for each in actions}.isdisjoint(("start", "stop"))
        assert not any(word in step["command"] for step in steps for word in ("failover", "NO ONE"))


def test_the_error_of_a_server_that_cannot_start_is_quoted(product, tmp_path, monkeypatch):
    monkeypatch.setattr(local_host, "CONFIG_DIRECTORIES", [tmp_path])
    with ServerProcess(product, (*DEFAULT_SAVES, "--logfile", str(tmp_path / "log"))) as server:
        server.terminate()
        _, findings, plans = doctor(address_of(server))
        assert "bind" in findings["down"]["why"] and plans[0]["steps"][0]["action"]["task"] == "check-address"

        (tmp_path / "server.conf").write_text(f'port {server.port}\nlogfile "{tmp_path}/log"\n')
        assert "It was shut down" in doctor(address_of(server))[1]["down"]["why"]

        (snapshot := server.directory / "dump.rdb").write_text(f"no snapshot, but a {SECRET}")
        with pytest.raises(RuntimeError, match="ended with"):
            server.start()
        _, findings, plans = doctor(address_of(server))
        assert (
            "failed to start" in findings["down"]["why"] and "Fatal error loading" in findings["down"]["why"]
        )
        ProcessOperator([server], {"fix-start": snapshot.unlink}).follow(plans)
        assert doctor(address_of(server))[0] == 0


def test_the_request_that_has_exceeded_the_query_buffer_is_not_quoted(product):
    with ServerProcess(product, (*DEFAULT_SAVES, "--client-query-buffer-limit", "1mb")) as server:
        with server.client() as client, contextlib.suppress(ConnectionError):
            client.call("SET", SECRET, SECRET * MB)
        server.wait_for_log("max query buffer")
        assert "127.0.0.1:" in doctor(address_of(server))[1]["query-limit"]["who"]


def test_the_error_of_a_failed_save_is_quoted(product):
    with ServerProcess(product, DEFAULT_SAVES) as server:
        (server.directory / "dump.rdb").mkdir()
        server.call("BGSAVE")
        server.wait_for_info(rdb_last_bgsave_status="err")
        assert 'Is a directory"' in doctor(address_of(server))[1]["persistence"]["why"]
