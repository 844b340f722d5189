"""The monitor's page in a real browser: a failover appears, names stay text, and everybody can use it."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator

import pytest

from support.servers import ServerProcess, wait_until
from support.systems.clusters import ClusterOfProcesses
from support.systems.quorum import Servers
from support.tools.tool_runs import succeed
from support.web.accessibility import AXE, accessibility_faults
from support.web.browse_keys import chromium
from support.web.browser import Browser
from support.web.pages import open_page, served

pytestmark = pytest.mark.peers
HOSTILE = b"<img src=x onerror=alert(1)>\x1b[2J\"'</script>"


@pytest.fixture(scope="module")
def shared_browser() -> Iterator[Browser]:
    with chromium() as found:
        yield found


@pytest.fixture
def browser(shared_browser: Browser) -> Iterator[Browser]:
    with shared_browser.another_tab():
        shared_browser.messages.clear()
        yield shared_browser
        shared_browser.open("about:blank")  # so that no later test gets this page's errors


def shows(place: str, text: str) -> str:
    """The expression that is true when an element of that kind holds the text."""
    return f"[...document.querySelectorAll('{place}')].some(e => e.textContent.includes({text!r}))"


def test_a_failover_appears_within_eight_readings(browser: Browser) -> None:
    with (
        ClusterOfProcesses(["redis-server"], shards=3, replicas=1) as cluster,
        served(cluster.nodes[0]) as page,
    ):
        open_page(browser, page)
        new = cluster.nodes[4]
        row = f"[...document.querySelectorAll('#rows tr')].find(e => e.textContent.includes('127.0.0.1:{new.port}'))"
        browser.wait_for(f"{row}?.className == 'replica'")  # the first reading may lack a slow node
        new.client().call("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_until(lambda: b"role:master" in new.client().call("INFO", "replication").raw, 60, "the failover")
        path = f"/readings?after={time.time()}"
        eighth = wait_until(lambda: json.loads(page.get(path))["points"][7:], 60, "eight readings", 0.1)[0]
        browser.wait_for(f"latest.at >= {eighth['at']}")
        assert browser.read(f"{row}.className") == "primary"
        browser.wait_for(shows("#alerts li", "Became the primary"))
        browser.wait_for(shows("#timeline li", "Became the primary in place of"))
        assert browser.messages == []


@pytest.mark.sample(1)
@pytest.mark.skipif(not AXE.is_file(), reason="axe-core is not installed")
@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("width", [1280, 390])
def test_axe_finds_no_fault(browser: Browser, scheme: str, width: int) -> None:
    with (
        ClusterOfProcesses(["redis-server"], shards=3) as cluster,
        served(cluster.nodes[0], keys=100) as page,
    ):
        cluster.nodes[0].client().call("SET", "b", "x" * 1000)
        browser.look_like(width, 900, scheme)
        open_page(browser, page)
        browser.wait_for("document.querySelector('#keys td')")
        browser.click("document.querySelector('#examine')")
        browser.wait_for("document.querySelector('#doctor li')")
        cluster.nodes[2].crash()  # alerts, and a row that is down
        browser.wait_for("document.querySelector('#alerts .critical')")
        assert accessibility_faults(browser) == []
        assert browser.read("document.documentElement.scrollWidth <= innerWidth"), "the page is too wide"
        browser.click("document.querySelector('#rows button')")
        browser.click("document.querySelector('[data-route=clients]')")
        browser.wait_for("document.querySelector('#answer td')")
        assert accessibility_faults(browser) == []


def test_a_hostile_name_stays_text(browser: Browser) -> None:
    with (
        ServerProcess("redis-server", ["--slowlog-log-slower-than", "0"]) as server,
        served(server, keys=100) as page,
    ):
        server.client().call("SET", HOSTILE, "x" * 100)
        server.call("CONFIG", "SET", "slowlog-log-slower-than", -1)  # or the monitor's readings displace it
        open_page(browser, page)
        browser.wait_for(shows("#keys td", "<img src=x"))
        browser.wait_for(shows("#slow td", "<img src=x"))
        browser.click("document.querySelector('#rows button')")
        browser.wait_for(shows("#server-charts b", "iB"))
        browser.click("document.querySelector('[data-route=slowlog]')")
        browser.wait_for(shows("#answer td", "<img src=x"))
        assert browser.read("document.images.length") == 0 and browser.messages == []


def test_the_keyboard_is_enough(browser: Browser) -> None:
    with ServerProcess("redis-server") as server, served(server) as page:
        open_page(browser, page)
        browser.press("Tab")
        assert browser.read("document.activeElement.textContent") == "Skip to the servers"
        browser.press("Enter")
        for _ in range(20):
            browser.press("Tab")
            if "127.0.0.1" in browser.read("document.activeElement.textContent"):
                break
        browser.press("Enter")
        browser.wait_for("document.querySelector('#details').open")
        browser.press("Escape")
        browser.wait_for("!document.querySelector('#details').open")


def test_the_page_has_command_costs_findings_backups_and_slow_log_times(browser, tmp_path):
    arguments = ["--slowlog-log-slower-than", "0", "--repl-diskless-sync-delay", "0"]
    with ServerProcess("redis-server", arguments) as server, served(server, backups=str(tmp_path)) as page:
        succeed(f"backup 127.0.0.1:{server.port} {tmp_path}")
        open_page(browser, page)
        browser.wait_for(shows("#commands td", "info"))
        browser.wait_for(shows("#backups td", "complete"))
        browser.click("document.querySelector('#examine')")
        browser.wait_for(shows("#doctor li", "Memory has no limit"))
        browser.click("document.querySelector('#rows button')")
        browser.click("document.querySelector('[data-route=slowlog]')")
        browser.wait_for("Date.parse(document.querySelector('#answer td')?.textContent) > 0")
        assert browser.messages == []


@pytest.mark.parametrize("width", [390, 320])
def test_server_cards_fit_a_phone(browser, width):
    with ServerProcess("gossamer", ["--maxmemory", "1000mb"]) as server, served(server) as page:
        browser.look_like(width, 900, "light")
        open_page(browser, page)
        browser.read("document.body.style.fontFamily = 'DejaVu Sans'")
        cells = "[...document.querySelectorAll('#rows td')]"
        assert browser.read(f"Math.max(...{cells}.map(cell => cell.getBoundingClientRect().right))") <= width
        assert browser.read(f"{cells}.every(cell => cell.scrollWidth <= cell.clientWidth)")


def test_a_quorum_shows_its_members_and_its_loss(browser):
    with Servers() as servers:
        primary, first, second = servers.group()
        with served(primary) as page:
            open_page(browser, page)
            browser.wait_for(shows("#rows td:not([hidden])", "3/3 members, term 1, commit lag"))
            first.crash()
            browser.wait_for(shows("#alerts li", "One more failure stops writes"))
            second.crash()
            browser.wait_for(shows("#rows td.critical", "no quorum"))
            assert browser.messages == []


def test_the_totals_are_unknown_while_no_server_answers(browser):
    with ServerProcess("redis-server") as server, served(server) as page:
        open_page(browser, page)
        browser.wait_for(shows("#charts b", "iB"))
        server.crash()
        browser.wait_for("[...document.querySelectorAll('#charts b')].every(e => e.textContent == '–')")
        browser.wait_for(shows("#plans li", f"127.0.0.1:{server.port}"))
        browser.wait_for("document.querySelector('#charts .mark.critical[d^=M]')")
        assert browser.read(shows("#charts .memory_bytes .y-axis", "iB"))
        assert browser.read("runsOf([0, 2, 4, 6, 8, 90], [1, 0, null, 1, 1, 1])") == [[0, 1], [3, 4], [5]]


def test_misses_by_eviction_appear_with_a_weighted_policy(browser):
    with ServerProcess("gossamer") as server, served(server) as page:
        open_page(browser, page)
        browser.wait_for(shows("#titles th[hidden]", "Misses by eviction"))
        server.call("CONFIG", "SET", "maxmemory-policy", "allkeys-weighted")
        share = shows('#rows td[data-title="Misses by eviction"]:not([hidden])', "0")
        wait_until(lambda: server.value("GET", "new") is None and browser.read(share))
