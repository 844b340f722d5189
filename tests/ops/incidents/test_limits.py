"""Incidents whose cause is one key, one setting or one count: `gossamer doctor` names it, and its plan ends them.

A docstring names the public report that a case follows.
"""

import itertools
import json
from contextlib import closing

import pytest

from gossamer.ops.common.targets import Address, Target
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.screens.readings import Readings
from support.network.certificates import make_certificates
from support.servers import free_port, wait_until
from support.tools.incidents import check_incident, in_step
from support.tools.manager import run_tool
from support.tools.plans import ProcessOperator
from support.tools.scenes import MB, REDIS, VALKEY, Catalogue, Scene
from support.wire import WireClient

pytestmark = pytest.mark.peers
INCIDENTS = Catalogue()
JOB = b"x" * 2000


@pytest.fixture(autouse=True)
def without_time_limits(monkeypatch):
    monkeypatch.setattr("gossamer.ops.sampling.key_survey.SEARCH_S", 60)
    monkeypatch.setattr("gossamer.ops.sampling.key_survey.QUEUE_SEARCH_S", 60)
    monkeypatch.setattr("gossamer.ops.doctor.key_evidence.SURVEY_S", 60)


def report(scene, work=lambda: None):
    with in_step(work):
        return json.loads(run_tool(["doctor", "--json", *scene.arguments])[1])


def findings(scene, work=lambda: None):
    return {each["kind"]: each for each in report(scene, work)["findings"]}


# -- keys ---------------------------------------------------------------------------------------------------


def at_the_limit(scene):
    scene.set(maxmemory=scene.number("used_memory") - MB // 2)
    return lambda: scene.gets("OOM", "SET", "order", 1)


def add_events(scene, count, value="v"):
    scene.admin.pipeline([["XADD", "events", "*", "f", value]] * count)


def read_events(scene, count):
    return scene.app.call("XREADGROUP", "GROUP", "billing", "pod-1", "COUNT", count, "STREAMS", "events", ">")


def acknowledge(scene):
    pending = scene.do("XPENDING", "events", "billing", "-", "+", 10_000)
    scene.do("XACK", "events", "billing", "0-1", *(entry[0] for entry in pending))


@INCIDENTS.on()
def a_queue_among_many_keys_fills_the_memory(scene):
    scene.do("SELECT", 2)
    scene.do("DEBUG", "POPULATE", 5000)
    scene.do("RPUSH", "celery", *[JOB] * 2000)
    return scene.incident(
        at_the_limit(scene), "memory", "list celery in database 2", "2000 items", "No client consumes it",
        by_hand=("run-consumers", lambda: scene.do("LPOP", "celery", 1999)),
    )  # fmt: skip


@INCIDENTS.on()
def a_stream_is_never_trimmed(scene):
    """https://github.com/OpenCTI-Platform/opencti/issues/2603"""
    add_events(scene, 400, JOB * 5)
    return scene.incident(
        at_the_limit(scene), "memory", "stream events", "trimmed",
        by_hand=("trim-stream", lambda: scene.do("XADD", "events", "MAXLEN", 10, "*", "f", "v")),
    )  # fmt: skip


@INCIDENTS.on()
def one_key_leaves_no_room_for_the_cache(scene):
    scene.do("HSET", "statistics", *(word for n in range(200) for word in (n, JOB * 25)))
    scene.set(maxmemory_policy="volatile-lru", maxmemory=scene.number("used_memory") + 2 * MB)
    numbers = itertools.count()

    def is_hurt():
        before = scene.number("evicted_keys")
        scene.app.pipeline(["SETEX", f"page:{next(numbers)}", 3600, JOB * 5] for _ in range(20))
        return scene.number("evicted_keys") > before

    return scene.incident(
        is_hurt, "memory", "hash statistics",
        by_hand=("limit-key-size", lambda: scene.do("HDEL", "statistics", *range(199))),
    )  # fmt: skip


@INCIDENTS.on()
def maxmemory_has_no_unit(scene):
    scene.set(maxmemory=512)
    return scene.incident(lambda: scene.gets("OOM", "SET", "order", 1), "memory", "without a unit")


@INCIDENTS.on()
def the_workers_wait_for_another_queue(scene):
    scene.do("RPUSH", "mail", *range(1500))
    scene.client("worker").send("BRPOP", "default", 0)
    return scene.incident(
        lambda: scene.app.call("LPUSH", "mail", 1).plain() > 1000, "queue", "list mail", "LPUSH",
        by_hand=("run-consumers", lambda: scene.do("RPOP", "mail", 1500)),
    )  # fmt: skip


@INCIDENTS.on()
def consumers_never_acknowledge(scene):
    add_events(scene, 500)
    scene.do("XGROUP", "CREATE", "events", "billing", 0)
    read_events(scene, 200)
    return scene.incident(
        lambda: read_events(scene, 1) and scene.do("XPENDING", "events", "billing")[0] > 100,
        "consumer-group", "billing", "events", "no XACK", by_hand=("acknowledge-entries", lambda: acknowledge(scene)),
    )  # fmt: skip


def claim(scene, *options):
    pending = scene.do("XPENDING", "events", "billing", "-", "+", 1000)
    return pending and scene.do(
        "XCLAIM", "events", "billing", "pod-1", 0, *(each[0] for each in pending), *options
    )


@INCIDENTS.on()
def a_dead_consumer_keeps_its_entries(scene):
    add_events(scene, 200)
    scene.do("XGROUP", "CREATE", "events", "billing", 0)
    read_events(scene, 200)
    claim(scene, "IDLE", 3_600_000)
    return scene.incident(
        lambda: scene.do("XPENDING", "events", "billing", "-", "+", 1, "pod-1"), "consumer-group", "consumer pod-1",
        values={"CONSUMER": "pod-2"},
    )  # fmt: skip


@INCIDENTS.on()
def one_entry_always_fails(scene):
    add_events(scene, 1)
    scene.do("XGROUP", "CREATE", "events", "billing", 0)
    read_events(scene, 1)
    return scene.incident(
        lambda: claim(scene),
        "consumer-group",
        "again and again",
        by_hand=("acknowledge-entries", lambda: acknowledge(scene)),
    )


# -- settings -----------------------------------------------------------------------------------------------


@INCIDENTS.on()
def idle_connections_are_closed(scene):
    """https://github.com/aiven/devportal/issues/1985"""
    scene.set(timeout=15)
    return scene.incident(
        lambda: scene.once(["CONFIG", "GET", "timeout"]).plain()[1] == b"15", "idle-timeout", "timeout is 15"
    )


@INCIDENTS.on()
def a_job_kills_the_connections(scene):
    job, is_on = scene.client("cleanup"), [True]

    def is_hurt():
        with scene.server.client() as client:
            return is_on and job.call("CLIENT", "KILL", "ID", client.call("CLIENT", "ID").plain()).plain()

    return scene.incident(is_hurt, "killed-clients", "CLIENT KILL", by_hand=("stop-client", is_on.clear))


@INCIDENTS.on(REDIS, VALKEY)
def a_value_exceeds_the_bulk_limit(scene):
    scene.set(proto_max_bulk_len="1mb")

    def is_hurt():
        reply = scene.once(["SET", "upload", b"x" * (MB + 1)])
        return reply is None or reply.is_error

    return scene.incident(is_hurt, "errors", "proto-max-bulk-len, which is 1.0 MiB")


@INCIDENTS.on()
def a_string_outgrows_the_bulk_limit(scene):
    scene.set(proto_max_bulk_len="1mb")
    return scene.incident(
        lambda: scene.gets("ERR", "SETRANGE", "log", MB, "x"), "errors", "proto-max-bulk-len"
    )


@INCIDENTS.on()
def a_reply_exceeds_the_output_limit(scene):
    scene.do("RPUSH", "rows", *[JOB] * 100)
    scene.set(client_output_buffer_limit="normal 128kb 0 0")
    return scene.incident(
        lambda: scene.once(["LRANGE", "rows", 0, -1]) is None, "output-limit", "128.0 KiB in the class normal"
    )


@INCIDENTS.on()
def a_restart_has_turned_the_notifications_off(scene):
    def is_hurt():
        scene.app.pipeline([["SET", "session", 1], ["DEL", "session"]])
        has_event = b"message" in listener.call("PING").raw
        return not (has_event and listener.read())

    listener = scene.client("sessions")
    listener.call("SUBSCRIBE", "__keyevent@0__:del")
    return scene.incident(is_hurt, "notifications-off", "notify-keyspace-events is empty", "sessions")


@INCIDENTS.on()
def an_application_may_not_read_a_setting(scene):
    scene.do("ACL", "SETUSER", "web", "on", "nopass", "~*", "+@all", "-@admin")
    scene.app.call("AUTH", "web", "")
    return scene.incident(
        lambda: scene.gets("NOPERM", "CONFIG", "GET", "hz"), "denied-commands", "CONFIG GET by"
    )


@INCIDENTS.on(REDIS, VALKEY)
def patterns_are_never_unsubscribed(scene):
    """https://github.com/ray-project/ray/issues/1262"""
    leaky = scene.client()
    leaky.call("PSUBSCRIBE", *(f"*[ab]z{n}" for n in range(2000)))

    def is_hurt():
        scene.app.call("PUBLISH", "a" * 200, 1)
        return scene.number("pubsub_patterns") > 0

    return scene.incident(
        is_hurt, "command-cost", "pubsub_patterns is 2000", by_hand=("change-client", leaky.close)
    )


# -- requests that a client has to change -------------------------------------------------------------------


def add_mistake(name, wrong, cause, right, *products, before=()):
    def case(scene):
        requests = [right, wrong]
        for request in before:
            scene.app.call(*request.split())
        return scene.incident(
            lambda: scene.app.call(*requests[-1].split()).is_error,
            "errors",
            cause,
            by_hand=("fix-client", requests.pop),
        )

    case.__name__ = name
    INCIDENTS.on(*products)(case)


add_mistake("a_database_is_out_of_range", "SELECT 16", "databases is 16", "SELECT 15")
add_mistake("a_ttl_is_zero", "SETEX k 0 v", "not a positive", "SETEX k 600 v")
add_mistake("a_list_of_keys_is_empty", "MGET", "number of arguments", "MGET k")
add_mistake("a_setting_is_protected", "CONFIG SET dbfilename a", "enable-protected", "PING")
add_mistake("modules_are_disabled", "MODULE LOAD a", "enable-module-command is no", "PING")
add_mistake("a_client_expects_a_cluster", "CLUSTER SLOTS", "cluster-enabled no", "GET k")
add_mistake("a_group_lacks_its_stream", "XGROUP CREATE s g $", "stream does not exist", "PING")
add_mistake("a_module_is_absent", "JSON.GET k", "without the modules for JSON", "GET k", REDIS)
add_mistake("a_string_is_no_hyperloglog", "PFCOUNT k", "PFCOUNT", "PFCOUNT h", before=["SET k v"])
add_mistake("a_subscriber_sends_commands", "GET k", "has subscribed", "PING", before=["SUBSCRIBE a"])


@pytest.mark.sample(12)
@pytest.mark.parametrize(("case", "product"), INCIDENTS.runs)
def test_the_doctor_names_the_cause_and_its_plan_ends_the_incident(case, product):
    with Scene(product) as scene:
        check_incident(INCIDENTS.cases[case](scene), in_step)


def test_a_renamed_command_is_named_although_each_request_has_a_new_connection():
    with Scene(REDIS, "--rename-command", "CONFIG", "other") as scene:
        assert "errors" not in findings(scene)
        found = findings(scene, lambda: scene.once(["CONFIG", "GET", "hz"]))
        assert "renamed or disabled CONFIG." in found["errors"]["why"]


def test_failed_handshakes_and_uncounted_limits_are_named(tmp_path):
    make_certificates(tmp_path)
    port = free_port()
    files = {"cert": "server.crt", "key": "server.key", "ca-cert": "ca.crt"}
    options = [word for name, file in files.items() for word in (f"--tls-{name}-file", str(tmp_path / file))]
    with Scene(REDIS, "--tls-port", str(port), "--timeout", "900", *options) as scene:
        before = report(scene)
        assert "tls-handshakes" not in str(before["findings"]) and "timeout 900" in str(before["unchecked"])
        for _ in range(12):
            with WireClient(port) as client, pytest.raises(ConnectionError):
                client.call("PING")
        assert "tls-auth-clients is yes" in findings(scene)["tls-handshakes"]["why"]


@pytest.mark.parametrize(
    "options",
    [
        ["--cacert", "missing"],
        ["--cacert", "ca.key"],
        ["--cert", "ca.crt"],
        ["--tls-ciphers", "unknown"],
        ["--via", "ssh://127.0.0.1"],
    ],
    ids=" ".join,
)
def test_a_failure_of_the_tool_itself_is_no_outage(tmp_path, monkeypatch, options):
    make_certificates(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GOSSAMER_SSH", str(tmp_path / "missing"))
    with Scene(REDIS) as scene:
        document = json.loads(run_tool(["doctor", "--json", *options, *scene.arguments])[1])
        assert [each["kind"] for each in document["findings"]] == ["login"]
        assert [step["action"]["task"] for step in document["plans"][0]["steps"]] == ["check-tool"]
        assert "login" not in findings(scene)


@pytest.mark.parametrize("script", ["exit 1", "exec sleep 60"])
def test_a_jump_host_that_says_nothing_is_no_outage(tmp_path, monkeypatch, script):
    (tmp_path / "ssh").write_text(script)
    monkeypatch.setenv("GOSSAMER_SSH", f"sh {tmp_path / 'ssh'}")
    with Scene(REDIS) as scene:
        document = json.loads(run_tool(["doctor", "--json", "--via", "ssh://127.0.0.1", *scene.arguments])[1])
        [finding] = document["findings"]
        assert finding["kind"] == "login" and "ssh" in finding["why"]
        assert [step["action"]["task"] for step in document["plans"][0]["steps"]] == ["check-tool"]


def test_tls_options_for_a_plain_port_leave_the_server_running(monkeypatch):
    monkeypatch.setattr("gossamer.ops.common.channel.TLS_TIMEOUT_S", 1.0)
    with Scene(REDIS) as scene:
        document = json.loads(run_tool(["doctor", "--json", "--insecure", *scene.arguments])[1])
        operator = ProcessOperator([scene.server])
        operator.true_conditions.add("lacks-tls")
        operator.follow(document["plans"])
        assert "down" not in findings(scene)


def test_a_disconnection_shortly_before_the_run_is_reported():
    with Scene(REDIS, "--client-query-buffer-limit", "1mb") as scene:
        assert scene.once(["SET", "upload", b"x" * 2 * MB]) is None
        assert findings(scene)["query-limit"]["since"]


def test_keys_are_read_only_for_a_symptom_and_with_the_right(tmp_path):
    with Scene(REDIS) as scene:
        scene.do("SETRANGE", "report", 4 * MB, "x")
        report(scene, lambda: scene.app.pipeline([["RPUSH", "jobs", 1], ["LPOP", "jobs"]]))
        scene.do("ACL", "SETUSER", "ops", "on", ">secret", "+@all")
        (tmp_path / "password").write_text("secret")
        (tmp_path / "password").chmod(0o600)
        scene.arguments += ["--user", "ops", "--password-file", str(tmp_path / "password")]
        at_the_limit(scene)
        document = report(scene)
        assert "this user needs ~*" in str(document["unchecked"])
        assert b"cmdstat_scan" not in scene.do("INFO", "commandstats") and not scene.do("ACL", "LOG")
        scene.do("ACL", "SETUSER", "ops", "~*")
        assert "string report" in findings(scene)["memory"]["why"]
        ProcessOperator().follow(document["plans"])
        assert not scene.gets("OOM", "SET", "order", 1)


def test_the_monitor_names_the_key_and_restores_a_lowered_limit():
    with (
        Scene(REDIS, "--maxmemory", "300mb") as scene,
        closing(Monitor([Target((Address("127.0.0.1", scene.server.port),))], 60)) as monitor,
    ):
        readings = Readings()
        scene.do("SETRANGE", "report", 4 * MB, "x")
        readings.add_sample(monitor.poll())
        scene.set(maxmemory="2mb")
        wait_until(lambda: "string report" in str(readings.add_sample(monitor.poll()).alerts))
        ProcessOperator().follow([plan.document() for plan in readings.add_sample(monitor.poll()).plans])
        assert scene.number("maxmemory") == 300 * MB and b"cmdstat_scan:calls=1," in scene.do(
            "INFO", "commandstats"
        )
