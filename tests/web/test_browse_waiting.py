"""In a real browser nothing hangs and nothing stale looks current; the console reaches busy servers and owners."""

import os
import signal
from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace

import pytest

from gossamer.base.crc16 import key_slot
from gossamer.ops.browse.channels import ABANDONED_S, Subscription
from gossamer.ops.browse.jobs import RUNNING_MAX, Job, Jobs
from gossamer.ops.browse.source import DataSource
from gossamer.ops.common.targets import parse_target
from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.sentinels import NAME, SentinelGroup
from support.web.browse import WAIT_S, Browse, Tab, downloaded
from support.web.browser import Browser, BrowserAbsent

pytestmark = pytest.mark.peers
ENDLESS = "while true do end"


@pytest.fixture(scope="module")
def single():
    with (
        ServerProcess("redis-server", ["--busy-reply-threshold", "10"]) as server,
        Browse(f"127.0.0.1:{server.port}", "--allow-actions") as page,
    ):
        yield SimpleNamespace(server=server, page=page)


@pytest.fixture(scope="module")
def browser():
    try:
        with Browser() as found:
            yield found
    except BrowserAbsent as absent:
        pytest.skip(str(absent))


@pytest.fixture
def tab(browser):
    browser.messages.clear()
    yield Tab(browser)
    assert [each for each in browser.messages if "Failed to load resource" not in each] == []
    browser.read("try { sessionStorage.clear() } catch {}")  # as in a new tab
    browser.open("about:blank")


@contextmanager
def suspended(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def test_the_wait_for_a_silent_server_is_shown_until_it_answers(tab, single):
    single.server.value("SET", "awaited", "the value")
    with suspended(single.server.pid):
        tab.open(single.page, "keys", key="awaited")
        tab.wait("#waiting", "Waiting for the server")
        first = tab.text("#waiting time")
        tab.until(f"document.querySelector('#waiting time').textContent != '{first}'")
    tab.wait("#value", "the value")
    tab.wait_gone("#waiting")


def test_the_numbers_of_a_suspended_monitor_show_their_age(tab, single):
    tab.open(single.page, "servers")
    tab.wait("#connection", "live")
    with suspended(single.page.process.pid):
        tab.wait("#connection", "not current")
        tab.wait("#problem", "s old.")
    tab.wait("#connection", "live")
    tab.wait_gone("#problem")


def test_findings_have_a_color_and_no_backticks(tab, single):
    tab.open(single.page, "servers")
    tab.click("#examine")
    tab.wait("#doctor .warning code", "gossamer config set")
    assert "`" not in tab.text("main")
    colors = "[...document.querySelectorAll('#doctor .badge')].map(e => [e.textContent, getComputedStyle(e).color])"
    by_severity = dict(tab.browser.read(colors))
    assert len(set(by_severity.values())) == len(by_severity) > 1


def test_many_channels_and_servers_tabs_leave_room_for_another(tab, single):
    with ExitStack() as stack:
        for view in ["servers", "channels"] * 3 + ["servers"]:
            stack.enter_context(tab.browser.another_tab())
            Tab(tab.browser).open(single.page, view, match="tabs")
            tab.wait("#rows tr, [data-state=subscribed]")
        assert single.server.value("PUBLISH", "tabs", "to all") == 3


def test_a_subscription_ends_when_its_view_is_left_or_it_is_not_polled(tab, single):
    def subscribers(channel):
        return single.server.value("PUBSUB", "NUMSUB", channel)[1]

    tab.open(single.page, "channels", match="left")
    tab.wait("[data-state=subscribed]")
    tab.click("a", "Unsubscribe")
    wait_until(lambda: not subscribers("left"), WAIT_S, "the end of the subscription")
    with closing(DataSource("", "live", 1)) as source, closing(Jobs(1)) as jobs:
        source.attach(parse_target(f"127.0.0.1:{single.server.port}"))
        subscription = jobs.start(Subscription(source, b"abandoned"))
        wait_until(lambda: subscription.update(0)["link"] == "subscribed", WAIT_S, "the subscription")
        subscription.polled_s -= ABANDONED_S
        wait_until(lambda: not subscribers("abandoned"), WAIT_S, "the end of the subscription")


def test_searches_in_many_tabs_all_finish_without_a_restart(tab):
    with (
        ServerProcess("redis-server") as server,
        Browse(f"127.0.0.1:{server.port}", "--scan-rate", 2000) as page,
    ):
        server.value("EVAL", "for i = 1, 600 do redis.call('SET', i % 10 .. ':' .. i, 1) end", 0)
        tab.open(page, "console")
        tab.browser.read(
            """void import("./static/api.js").then(async ({ api, sleep }) => {
              window.scans = await Promise.all([...Array(10).keys()].map(async (digit) => {
                for (const ids = new Set(); ; await sleep(100)) {
                  const { scan } = await api("keys", { pattern: `${digit}:*` });
                  if (ids.add(scan.id).size > 1 || scan.state !== "running") return [ids.size, scan.state, scan.keys];
                }
              }));
            })"""
        )
        tab.until("window.scans")
        assert tab.browser.read("window.scans") == [[1, "complete", 60]] * 10


def test_jobs_beyond_the_limit_are_queued_and_only_idle_ones_dropped(monkeypatch):
    class Endless(Job):
        def work(self):
            self.stopped.wait()

    monkeypatch.setattr(Job, "is_watched", lambda _: True)
    with closing(Jobs(2)) as jobs:
        started = [jobs.start(Endless()) for _ in range(RUNNING_MAX + 2)]
        assert [job.is_queued for job in started] == [False] * RUNNING_MAX + [True] * 2
        started[0].stopped.set()
        wait_until(lambda: not started[-2].is_queued, WAIT_S, "the first queued job")
        assert started[-1].is_queued and jobs.all() == started
        for job in started:
            job.stopped.set()
            job.ended.wait()
            job.status()
        jobs.get(started[-1].id)
        assert jobs.all() == started[-2:]


def test_a_burst_and_a_large_message_are_shown_whole(tab, single, tmp_path):
    tab.open(single.page, "channels", match="burst")
    tab.wait("[data-state=subscribed]")
    single.server.value("EVAL", "for i = 1, 400 do redis.call('PUBLISH', 'burst', i) end", 0)
    tab.wait("#subscription", "400 messages received.")
    cells = "[...document.querySelectorAll('td:last-child')].map(e => Number(e.textContent))"
    assert tab.browser.read(cells) == list(range(400, 0, -1))
    single.server.value("PUBLISH", "burst", message := "long " * 10_000 + "the end")
    tab.click("td button", "long")
    tab.click("dialog button", "Next")
    tab.wait("dialog", "the end")
    tab.browser.call("Page.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
    tab.click("dialog button", "Download")
    assert downloaded(tmp_path) == message.encode()


def test_a_subscription_that_was_abandoned_is_renewed_with_a_warning(tab, single):
    tab.open(single.page, "channels", match="gap")
    tab.wait("[data-state=subscribed]")
    tab.browser.read(
        "window.real = fetch; window.fetch = (...all) => (window.sent = all[1].body, real(...all))"
    )
    tab.until("window.sent")
    single.page("channels/stop", id=tab.browser.read("JSON.parse(sent).id"))
    tab.wait(".warning", "messages may be missing")
    tab.wait("[data-state=subscribed]")
    single.server.value("PUBLISH", "gap", "afterwards")
    tab.wait("td", "afterwards")


@pytest.mark.parametrize("family", ["SCRIPT", "FUNCTION"])
def test_kill_overtakes_the_command_that_it_stops(tab, single, family):
    library = f"#!lua name=endless\nredis.register_function('endless', function() {ENDLESS} end)"
    single.server.value("FUNCTION", "LOAD", "REPLACE", library)
    tab.open(single.page, "console")
    tab.run(f'EVAL "{ENDLESS}" 0' if family == "SCRIPT" else "FCALL endless 0")
    tab.click("button", "Run anyway")
    wait_until(lambda: single.server.call("PING").is_error, WAIT_S, "the script")
    tab.click("#views a", "Channels")
    tab.click("#views a", "Console")  # it opens while the server is busy
    tab.run(f"{family} KILL")
    tab.wait(".is-status", "OK")
    tab.wait(".is-error", "killed")
    assert single.server.value("PING") == b"PONG"


def test_a_refused_select_is_reported_and_keeps_the_database(tab, single):
    tab.open(single.page, "console", db=3)
    tab.wait("#command[data-ready]")
    with suspended(single.server.pid):
        tab.run("SELECT 99")
        tab.run("SET typed ahead")
    tab.wait(".is-error", "DB index is out of range")
    tab.wait(".result", "Commands still go to database 3.")
    tab.run("SET typed later")
    tab.wait(".is-status", "OK")
    assert tab.browser.read("document.querySelectorAll('.is-error').length") == 2
    with single.server.client() as client:
        client.call("SELECT", 3)
        assert client.call("GET", "typed").plain() == b"later"


def test_commands_about_a_slot_ask_its_owner(tab):
    slot = key_slot(b"a")
    with (
        ClusterOfProcesses(["redis-server"], 2) as cluster,
        Browse(f"127.0.0.1:{cluster.nodes[0].port}") as page,
    ):
        cluster.nodes[1].value("SET", "a", 1)
        tab.open(page, "console")
        tab.run(f"CLUSTER COUNTKEYSINSLOT {slot}")
        tab.wait(".is-number", "1")
        tab.run(f"CLUSTER GETKEYSINSLOT {slot} 10")
        tab.wait(".reply-item", '"a"')
        tab.run("CLUSTER COUNTKEYSINSLOT 16384")
        tab.wait(".is-error", "Invalid slot")
        tab.run("CLUSTER MYID")
        for node in cluster.nodes:
            tab.wait(".is-string", node.value("CLUSTER", "MYID").decode())
        tab.run("SCRIPT KILL")
        tab.wait(".is-error", "read-only")


def test_the_key_list_shows_that_the_cluster_is_down(tab):
    with (
        ClusterOfProcesses(["redis-server"], 3) as cluster,
        Browse(f"127.0.0.1:{cluster.nodes[0].port}") as page,
    ):
        first, _, last = cluster.nodes
        first.value("SET", "b", 1)
        for node in cluster.nodes:
            node.value("CONFIG", "SET", "cluster-node-timeout", 500)
        os.kill(last.pid, signal.SIGKILL)
        wait_until(lambda: first.call("GET", "b").is_error, WAIT_S, "CLUSTERDOWN")
        tab.open(page, "keys")
        tab.wait(".warning", "CLUSTERDOWN")
        assert "Searching" not in tab.text("main")


def test_the_header_names_the_sentinel_deployment(tab):
    with SentinelGroup(["redis-server"], ["redis-server"], 1, 60_000) as group:
        with Browse(f"sentinel://127.0.0.1:{group.sentinels[0].port}/{NAME}") as page:
            tab.open(page, "console")
            tab.wait("#source", f"Sentinel deployment {NAME}")
