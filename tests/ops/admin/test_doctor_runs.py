"""A run of the doctor: its output, what it admits not to know, and that it leaves no findings behind."""

import json
import socket
import threading
from contextlib import closing
from itertools import islice

import pytest

from gossamer.ops.common.channel import Channel
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.targets import Access, Address, Target, parse_target
from gossamer.ops.common.tls import Loaders
from gossamer.ops.doctor import collection as doctor_evidence
from gossamer.ops.sampling import discoveries
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.monitor_link import MonitorLink
from gossamer.ops.screens.feed import Feed, StatOptions
from gossamer.ops.screens.readings import Readings
from support.servers import ServerProcess, free_port, wait_until
from support.tools.first_advice import follow_first_advice
from support.tools.incidents import in_step
from support.tools.manager import run_tool
from support.tools.scenes import GOSSAMER, Scene

MALFORMED = b"-ERR wrong number of arguments for 'client' command\r\n"
USER_OF_0_5 = "on >secret ~* resetchannels +info +cluster|nodes +readonly +cluster|info".split()


@pytest.fixture
def scene():
    with Scene(GOSSAMER) as scene, in_step(lambda: None):
        yield scene


def document(*arguments):
    status, output, _ = run_tool(["doctor", "--json", *arguments])
    return status, json.loads(output)


def current(found):
    """The findings about the present, except the notice that the server is new."""
    present = [each for each in found["findings"] if each["since"]]
    return [each for each in present if (each["kind"], each["severity"]) != ("restarted", "notice")]


@pytest.mark.processes
def test_what_is_happening_is_printed_before_the_risks_and_the_gaps(scene):
    scene.do("SET", "k", "text")
    with in_step(lambda: scene.app.call("LPOP", "k")):
        status, output, _ = run_tool(["doctor", *scene.arguments])
    parts = (
        "Now:",
        "[errors]",
        "at least since",
        "Who: LPOP from",
        "Risks:",
        "[no-maxmemory]",
        "Not checked",
        "[ERR]",
    )
    positions = [output.index(part) for part in parts]
    assert status == 3 and positions == sorted(positions)


@pytest.mark.processes
@pytest.mark.parametrize(
    "rules", [USER_OF_0_5, [*USER_OF_0_5, "+config|get", "+acl|list"]], ids=["stat", "doctor"]
)
def test_a_user_of_the_last_release_works_and_its_denials_are_no_findings(scene, rules):
    scene.do("ACL", "SETUSER", "old", *rules)
    scene.set(requirepass="secret")
    address = scene.arguments[0]
    with closing(Monitor([parse_target(f"redis://:secret@{address}")], timeout_s=30)) as monitor:
        readings = Readings()
        readings.add_sample(monitor.poll())
        for _ in range(3):
            _, found = document(address, "--user", "old", "--pass", "secret")
            assert not current(found) and not readings.add_sample(monitor.poll()).alerts
    denied = {each["what"] for each in found["unchecked"] if each["why"].startswith("NOPERM")}
    assert {"slow commands", "denied logins and commands", "which clients cause a problem"} <= denied
    assert "rejected_calls=3," in scene.admin.info("commandstats")["cmdstat_slowlog|get"], "once in each run"
    assert not current(document(address, "--pass", "secret")[1])


@pytest.mark.processes
def test_the_printed_user_may_check_everything_and_causes_no_error(scene):
    _, _, name, *rules = run_tool(["acl", "doctor"])[1].split()
    scene.do("ACL", "SETUSER", name, *rules, ">secret")
    scene.set(requirepass="other", slowlog_log_slower_than=-1)
    _, found = document(*scene.arguments, "--user", name, "--pass", "secret")
    assert [each["why"] for each in found["unchecked"]] == [
        "the server does not count them",
        "the slow log is off",
        "latency-monitor-threshold is 0",
    ]
    assert scene.number("total_error_replies") == 0


@pytest.mark.processes
def test_a_refused_login_gives_a_document(scene):
    scene.set(requirepass="secret")
    status, found = document(*scene.arguments, "--pass", "mistyped")
    assert (status, [each["kind"] for each in found["findings"]]) == (1, ["login"])
    assert "WRONGPASS" in found["error"] and "mistyped" not in json.dumps(found)
    assert not current(document(*scene.arguments, "--pass", "secret")[1])


def test_a_server_that_is_down_gives_a_document():
    address = f"127.0.0.1:{free_port()}"
    status, found = document(address)
    assert (status, found["findings"][0]["kind"]) == (1, "down") and address in found["error"]
    assert {"what": "everything", "where": address}.items() <= found["unchecked"][-1].items()


@pytest.mark.parametrize("arguments", [["redis://[bad"], ["--password-file", "no-such-file"]])
def test_a_target_that_cannot_be_read_gives_a_document(arguments):
    status, found = document(*arguments)
    assert (status, found["findings"]) == (1, []) and found["error"]


@pytest.mark.parametrize(
    ("answer", "is_paused"), [(MALFORMED, True), (MALFORMED + b"+OK\r\n", False), (b"", False)]
)
def test_a_pause_is_told_from_a_hang(monkeypatch, answer, is_paused):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.settimeout(0.01)
        theirs.sendall(answer)
        monkeypatch.setattr(Channel, "connect", lambda *_: ours)
        assert doctor_evidence.is_paused(MonitorLink(Address("a", 1), Access())) == is_paused


@pytest.mark.processes
def test_a_remedy_admits_that_config_is_refused(scene):
    scene.do("ACL", "SETUSER", "old", *USER_OF_0_5)
    scene.set(maxmemory=1)
    _, found = document(*scene.arguments, "--user", "old", "--pass", "secret")
    assert "if the server refuses CONFIG again, set maxmemory" in found["findings"][0]["remedy"]


def test_the_exit_waits_for_threads_that_load_certificates():
    loaders = Loaders()
    closer = threading.Thread(target=loaders.close)
    with loaders:
        closer.start()
        wait_until(lambda: loaders.is_closed)
        assert isinstance(GrowingPool().submit(loaders.__enter__).exception(), OSError)
    closer.join()
    assert not loaders.count


def test_a_login_that_hangs_is_a_hang(monkeypatch):
    released = threading.Event()

    def hang(address, *_):
        released.wait(60)
        raise Unreachable(address, "released")

    for name in ("monitor.connect_briefly", "monitor.PatientConnection", "monitor_link.PatientConnection"):
        monkeypatch.setattr(f"gossamer.ops.sampling.{name}", hang)
    with closing(Monitor([parse_target("a:1")], 0.01, finds_others=False, is_thorough=True)) as monitor:
        [node] = monitor.poll().nodes
    released.set()
    assert node.problem == "no answer in time"


def test_the_timeouts_of_seeds_do_not_add_up(monkeypatch):
    monkeypatch.setattr(discoveries, "PATIENCE_S", 0)
    targets = [Target(tuple(Address(f"host-{number}", port) for port in (1, 2))) for number in range(10)]
    together = threading.Barrier(20, timeout=60)

    def hang(target):
        together.wait()
        raise Unreachable(target.seeds[0], "no answer in time")

    searches = discoveries.Discoveries(targets, GrowingPool(), hang)
    for target in targets:
        with pytest.raises(Unreachable):
            searches.system_of(target)


@pytest.mark.processes
def test_the_monitors_user_cannot_read_passwords_and_is_denied_that_once(scene):
    def alerts(reading):
        """On a busy machine, the server does stall."""
        return [alert.kind for alert in reading.alerts if alert.kind != "stalls"]

    _, _, name, *rules = run_tool(["acl", "stat"])[1].split()
    scene.do("ACL", "SETUSER", name, *rules, ">secret")
    target = parse_target(f"redis://{name}:secret@{scene.arguments[0]}")
    with closing(Feed(StatOptions([target], interval_s=0.01))) as feed:
        feed.monitor.timeout_s = 30
        readings = feed.readings()
        assert not alerts(next(readings))
        scene.set(min_replicas_to_write=1)
        reading = next(filter(alerts, islice(readings, 3, None)))
    assert alerts(reading) == ["min-replicas"] and "settings" in reading.unchecked
    assert "rejected_calls=1," in scene.admin.info("commandstats")["cmdstat_config|get"]


@pytest.mark.usefixtures("simulated")
def test_a_new_server_has_risks_but_no_failure_and_the_advice_needs_no_configuration_file():
    with ServerProcess("gossamer", ["--save", "3600 1", "--bind", "127.0.0.1"]) as server:
        assert run_tool(["doctor", f"127.0.0.1:{server.port}"])[0] == 3
        before, after = follow_first_advice(server.port)
    assert before.endswith("[WARNING] 1 server: 0 failures, 1 risk, 3 notices.\n") and "[restarted]" in before
    assert "--allow-unsaved" in before and "[OK] 1 server: 0 failures, 0 risks" in after


@pytest.mark.processes
@pytest.mark.parametrize("order", [1, -1])
def test_a_named_address_that_no_server_lists_is_not_passed_over_in_silence(scene, order):
    running, dead = scene.arguments[0], f"127.0.0.1:{free_port()}"
    assert dead in [gap["where"] for gap in document(",".join([running, dead][::order]))[1]["unchecked"]]
    assert "no server lists" not in json.dumps(document(running)[1])
    assert document(running, dead)[0] == 3
