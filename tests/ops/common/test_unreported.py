"""Managed services report less than Redis does, and name replicas that cannot be reached."""

import re
import socket
from contextlib import ExitStack

import pytest

import gossamer
from gossamer.ops.common import runtime
from support.network.service_proxies import ManagedServer
from support.tools.data_path import fails, succeeds, tool

DENIED = b"-ERR unknown command\r\n"


def serverless(text):
    """As ElastiCache Serverless: no statistics, no keyspace section, and a run ID of 0."""
    return b"# Server\r\nredis_version:7.1\r\nredis_mode:standalone\r\nrun_id:0\r\n\r\n# Replication\r\nrole:master\r\n"


def without_databases(text):
    return re.sub(rb"db\d+:.*\n", b"", text)


@pytest.fixture
def start():
    with ExitStack() as running:

        def start(rewrite=None, denied=(), answer=lambda words: None, **keys):
            """A server, and its address or that of a proxy."""
            server = running.enter_context(gossamer.Server())
            server.listen()
            for key, value in keys.items():
                server.execute("SET", key, value)
            if rewrite is None:
                return server, server
            refused = (b"PSYNC", b"SYNC", b"REPLCONF", *denied)
            proxy = ManagedServer(
                server.port, lambda words: DENIED if words[0].upper() in refused else answer(words), rewrite
            )
            return server, running.enter_context(proxy)

        yield start


@pytest.mark.parametrize(
    ("rewrite", "denied"), [(serverless, ()), (serverless, (b"DBSIZE",)), (without_databases, ())]
)
def test_a_target_without_key_counts_is_not_empty(start, rewrite, denied):
    _, source = start(key="old", deleted="old")
    live, target = start(rewrite, denied, key="live")
    assert "holds 1 key" in fails("restore", source, target)
    assert "nothing to do" in succeeds("restore", source, target, "--if-empty")
    assert "gossamer help migrating" in fails("restore", source, target, "--follow", "--dry-run")
    assert live.execute("MGET", "key", "deleted") == [b"live", None]


def test_a_target_that_cannot_be_counted_is_an_error_that_names_it(start):
    _, source = start(key="old")
    _, target = start(serverless, (b"DBSIZE", b"SCAN"), key="live")
    assert f"{target}: its INFO has no key counts" in fails("restore", source, target)


def test_every_database_of_a_source_without_key_counts_is_read(start):
    server, source = start(serverless, key="0")
    server.execute("COPY", "key", "key", "DB", 5)
    assert "2 keys written" in succeeds("restore", source, start()[0])


def test_a_run_id_of_zero_identifies_nothing(start):
    _, source = start(serverless, key="new")
    live, target = start(serverless, key="old")
    succeeds("restore", source, target, "--exact")
    assert live.execute("GET", "key") == b"new"
    assert "same system" not in succeeds("compare", source, target)
    assert "is the source" in fails("restore", source, source, "--exact")


def test_doctor_does_not_take_unreported_for_off(start, monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0.01)
    _, target = start(serverless, answer=lambda words: b"*0\r\n" if words[0] == b"CONFIG" else None)
    output = succeeds("doctor", target, "--ignore", "no-password")
    assert "persistence-off" not in output and "no-maxmemory" not in output
    assert re.search(r"Not checked: the memory limit.*persistence \[unreported\]", output)


def test_the_monitor_shows_no_zero_for_an_unreported_figure(start):
    head, line = succeeds("stat", start(serverless, key="1")[1], 2, 1, "--csv").splitlines()
    columns = dict(zip(head.split(","), line.split(","), strict=True))
    assert columns["keys"] == columns["mem"] == columns["cl"] == ""


@pytest.fixture
def unreachable(monkeypatch):
    """The INFO of a primary whose replica never answers, and the attempts to connect to that."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port, attempts, connect = unused.getsockname()[1], [], runtime.connect
        entry = b"connected_slaves:1\r\nslave0:ip=127.0.0.1,port=%d,state=online,offset=0,lag=0" % port

        def connect_or_time_out(host, wanted, timeout_s):
            if wanted != port:
                return connect(host, wanted, timeout_s)
            attempts.append(wanted)
            raise TimeoutError

        monkeypatch.setattr(runtime, "connect", connect_or_time_out)
        yield (lambda text: text.replace(b"connected_slaves:0", entry)), attempts


@pytest.mark.parametrize("line", ["keys delete {} key --yes", "backup {} {}", "compare {0} {0}"])
def test_a_replica_that_timed_out_is_not_waited_for_again(start, unreachable, tmp_path, line):
    rewrite, attempts = unreachable
    _, target = start(rewrite, key="1")
    output = succeeds(*line.format(target, tmp_path).split())
    assert len(attempts) == 1
    assert f"--allowed-peers {target}" in output


def test_doctor_does_not_ask_to_start_a_replica_that_is_online(start, unreachable, monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0.01)
    _, output = tool("doctor", start(unreachable[0])[1])
    assert "[unreachable]" in output and "[down]" not in output and "[no-replica]" not in output
