"""The monitor's page over real servers, for tests and screenshots."""

from __future__ import annotations

import base64
import http.client
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

import pytest

from gossamer.ops.common.targets import Address, Target
from gossamer.ops.screens.feed import Feed, StatOptions
from gossamer.web.monitor import Page
from gossamer.web.serving import PageOptions
from support.servers import ServerProcess
from support.web.browser import Browser

PASSWORD = "open sesame"
LOGIN = {"Authorization": "Basic " + base64.b64encode(f"anybody:{PASSWORD}".encode()).decode()}


class Served:
    """A page over real servers, and a client for it."""

    def __init__(self, port: int) -> None:
        self.port = port

    def ask(
        self, method: str, path: str, headers: dict[str, str], body: str = ""
    ) -> tuple[int, dict[str, str], str]:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request(method, path, body or None, headers)
        reply = connection.getresponse()
        answer = reply.status, dict(reply.getheaders()), reply.read().decode()
        connection.close()
        return answer

    def get(self, path: str) -> str:
        status, _, text = self.ask("GET", path, LOGIN)
        assert status == 200, text
        return text


@contextmanager
def served(*servers: ServerProcess, keys: int = 0, **options: bool | str) -> Iterator[Served]:
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setenv("GOSSAMER_STAT_PASSWORD", PASSWORD)
        page = Page(PageOptions(port=0, **options))  # type: ignore[arg-type]
        server = stack.enter_context(page.open())
        wanted = StatOptions(
            [Target((Address("127.0.0.1", servers[0].port),))], interval_s=0.2, keys_per_second=keys
        )
        feed = stack.enter_context(closing(Feed(wanted)))
        stack.callback(server.shutdown)
        reading = threading.Thread(target=lambda: [None for _ in feed.readings()], daemon=True)
        stack.callback(feed.stop)
        page.start(server, feed)
        reading.start()
        yield Served(server.server_address[1])
        feed.stop()
        reading.join(20)  # it uses the monitor, which is closed next


def open_page(browser: Browser, page: Served) -> None:
    """Go to the page with its password, and wait for the first numbers."""
    browser.call("Network.enable")
    browser.call("Network.setExtraHTTPHeaders", headers=LOGIN)
    browser.open(f"http://127.0.0.1:{page.port}/")
    browser.wait_for("document.querySelector('#rows tr')")
