"""The monitor's page requires the password, changes nothing unless allowed, and rejects cross-site requests."""

import base64
import http.client
import json
import re
import socket
from contextlib import contextmanager
from typing import Any

import pytest

from gossamer.base.info import info_fields
from gossamer.ops.screens.metrics import COUNTERS, GAUGES
from gossamer.web.monitor import Page
from gossamer.web.serving import PageError, PageOptions
from support.servers import ServerProcess, wait_until
from support.web.pages import LOGIN, served

pytestmark = pytest.mark.processes

ASKED_BY_OUR_PAGE = {**LOGIN, "X-Gossamer-Action": "yes", "Sec-Fetch-Site": "same-origin"}


def test_nothing_is_shown_without_the_password() -> None:
    with ServerProcess("gossamer") as server, served(server) as page:
        for path in ("/", "/events", "/metrics", "/slowlog", "/failover"):
            assert page.ask("GET", path, {})[0] == 401
        wrong = base64.b64encode(b"anybody:guess").decode()
        assert page.ask("GET", "/", {"Authorization": f"Basic {wrong}"})[0] == 401
        status, headers, text = page.ask("GET", "/", LOGIN)
        assert status == 200 and "default-src 'none'" in headers["Content-Security-Policy"]
        assert "http://" not in text.replace("http://www.w3.org/2000/svg", "") and "https://" not in text


def test_without_a_password_only_the_local_address_may_connect_by_its_own_name() -> None:
    with pytest.raises(PageError):
        Page(PageOptions(bind="0.0.0.0", has_password=False))
    with ServerProcess("gossamer") as server, served(server, has_password=False) as page:
        assert page.ask("GET", "/", {})[0] == 200
        assert page.ask("GET", "/", {"Host": "rebound.example"})[0] == 403


@contextmanager
def stranger():
    """The address of a socket that is no member, and must see no connection."""
    with socket.create_server(("127.0.0.1", 0)) as decoy:
        yield f"127.0.0.1:{decoy.getsockname()[1]}"
        decoy.setblocking(False)
        with pytest.raises(BlockingIOError):
            decoy.accept()


def metrics_when_up(page, nodes=1):
    """A reading may be published before a slow node has answered."""

    def all_up():
        text = page.get("/metrics")
        return len(re.findall(r"^redis_up\{.* 1$", text, re.MULTILINE)) >= nodes and text

    return wait_until(all_up, what=f"{nodes} nodes to be up", pause_s=0.05)


def test_a_failover_needs_permission_and_our_own_page() -> None:
    with ServerProcess("gossamer") as primary, ServerProcess("gossamer") as replica:
        replica.client().call("REPLICAOF", "127.0.0.1", primary.port)
        wait_until(
            lambda: b"state=online" in primary.client().call("INFO", "replication").raw, 60, "the replica"
        )
        body = json.dumps({"node": f"127.0.0.1:{replica.port}"})
        with served(primary) as page:
            assert page.ask("POST", "/failover", ASKED_BY_OUR_PAGE, body)[0] == 403
        with served(primary, allows_actions=True) as page:
            metrics_when_up(page, 2)
            foreign = [
                LOGIN,  # a form on a foreign page can send no header of its own
                {**ASKED_BY_OUR_PAGE, "Origin": "http://evil.example"},
                {**ASKED_BY_OUR_PAGE, "Sec-Fetch-Site": "cross-site"},
            ]
            assert [page.ask("POST", "/failover", headers, body)[0] for headers in foreign] == [403] * 3
            anonymous = {name: value for name, value in ASKED_BY_OUR_PAGE.items() if name not in LOGIN}
            assert page.ask("POST", "/failover", anonymous, body)[0] == 401
            assert b"role:master" in primary.client().call("INFO", "replication").raw
            with stranger() as node:
                assert page.ask("POST", "/failover", ASKED_BY_OUR_PAGE, json.dumps({"node": node}))[0] == 409
            status, _, text = page.ask("POST", "/failover", ASKED_BY_OUR_PAGE, body)
            assert status == 200 and "takes over" in text
            wait_until(
                lambda: b"role:master" in replica.client().call("INFO", "replication").raw, 60, "the failover"
            )


def test_the_stream_begins_with_the_history_and_continues_with_readings() -> None:
    with ServerProcess("gossamer") as server, served(server) as page:
        connection = http.client.HTTPConnection("127.0.0.1", page.port, timeout=60)
        connection.request("GET", "/events", headers=LOGIN)
        stream = connection.getresponse()
        events: list[tuple[str, Any]] = []
        while len(events) < 3:
            line = stream.readline().decode().strip()
            if line.startswith("event: "):
                events.append((line[7:], json.loads(stream.readline().decode()[6:])))
        connection.close()
        assert [name for name, _ in events] == ["history", "reading", "reading"]
        assert events[1][1]["rows"][0]["address"] == f"127.0.0.1:{server.port}"
        assert events[2][1]["at"] > events[1][1]["at"]


def test_charts_events_and_slow_commands_have_routes_and_hot_keys_need_permission() -> None:
    with ServerProcess("gossamer", ["--slowlog-log-slower-than", "0"]) as server, served(server) as page:
        metrics_when_up(page)
        server.call("FLUSHALL")
        wait_until(lambda: "Ran FLUSHALL" in page.get("/timeline"), 60, "the event", 0.05)
        wait_until(lambda: '"INFO"' in page.get("/slow"), 60, "the slow log", 0.05)
        charts = json.loads(page.get(f"/charts?node=127.0.0.1:{server.port}&span=86400"))
        assert max(filter(None, charts["greatest"]["memory_bytes"])) > 0
        assert [page.ask("GET", f"/charts?{query}", LOGIN)[0] for query in ("span=5", "node=x")] == [400, 404]
        assert page.ask("POST", "/hotkeys", ASKED_BY_OUR_PAGE, "{}")[0] == 403


def test_metrics_are_the_fields_of_info_by_the_names_of_the_exporter() -> None:
    with ServerProcess("gossamer") as server, served(server) as page:
        server.client().call("SET", "a", "1", "EX", 100)
        told = info_fields(server.client().call("INFO").raw.decode())
        lines = metrics_when_up(page).splitlines()
        values = {line.split("{")[0]: line.rsplit(" ", 1)[1] for line in lines if not line.startswith("#")}
        for field in ("maxmemory", "repl_backlog_size", "process_id", "keyspace_hits", "expired_keys"):
            name = "redis_" + (GAUGES.get(field) or COUNTERS[field])
            assert float(values[name]) == float(told[field])
        assert values["redis_up"] == values["redis_rdb_last_bgsave_status"] == "1"
        wait_until(lambda: 'db="db0"} 1' in page.get("/metrics"), 60, "the key's metric")


def test_the_slow_log_and_the_clients_of_a_member_are_shown_as_text() -> None:
    with ServerProcess("gossamer", ["--slowlog-log-slower-than", "0"]) as server, served(server) as page:
        server.client().call("SET", b"\x1b[2J<script>", "1")
        server.call("CONFIG", "SET", "slowlog-log-slower-than", -1)  # or the monitor's readings displace it
        node = f"127.0.0.1:{server.port}"
        metrics_when_up(page)
        commands = [entry["command"] for entry in json.loads(page.get(f"/slowlog?node={node}"))]
        assert "SET \\x1b[2J<script> 1" in commands
        assert json.loads(page.get(f"/clients?node={node}"))[0]["addr"].startswith("127.0.0.1:")
        with stranger() as node:
            assert page.ask("GET", f"/clients?node={node}", LOGIN)[0] == 409
