"""`gossamer browse` as a process, a client for its API, and its page in a browser."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import quote, urlencode

from support.fork_server import ForkServer
from support.servers import PACKAGE_ROOT, wait_until
from support.web.browser import Browser
from support.web.pages import LOGIN, PASSWORD, Served

HEADERS = {**LOGIN, "X-Gossamer-Action": "yes"}
WAIT_S = 120
TEMPLATE = ForkServer({**os.environ, "PYTHONPATH": str(PACKAGE_ROOT)}, for_tools=True)
TEMPLATE.imports_early = ("gossamer.cli.browse", "gossamer.web.browse.page")


class ApiError(Exception):
    def __init__(self, status, text):
        super().__init__(f"{status}: {text}")
        self.status = status


def cell(text, escaped=False):
    return {"text": text, "escaped": escaped}


class Api(Served):
    def __call__(self, route, **values):
        status, _, text = self.ask("POST", f"/api/{route}", HEADERS, json.dumps(values))
        if status != 200:
            raise ApiError(status, json.loads(text)["error"] if text.startswith("{") else text)
        return json.loads(text)

    def until_done(self, route, **values):
        """The answer once the route's scan has ended."""
        answers = [self(route, **values)]
        again = {**values, "fresh": False, "id": answers[0]["scan"]["id"]}

        def has_ended():
            if answers[0]["scan"]["state"] == "running":
                answers[0] = self(route, **again)
            return answers[0]["scan"]["state"] != "running"

        wait_until(has_ended, WAIT_S, f"the end of {route}", 0.05)
        return answers[0]

    def scan(self, **values):
        return self.until_done("keys", fresh=True, **values)

    def names(self, **values):
        """The names of all keys that pass a filter, page by page."""
        assert (scan := self.scan(**values)["scan"])["state"] == "complete", scan
        found, start = [], [True, "", 0]
        while start:
            (page,) = self(
                "keys", flat=True, folders=[{"prefix": "", "start": start, "limit": 1000}], **values
            )["folders"]
            found += [row["key"] for row in page["rows"]]
            start = page["next"]
        return found

    def pages(self, key, **values):
        position = ""
        while position is not None:
            page = self("value", key=key, position=position, **values)
            yield page
            position = page["next"]

    def change(self, route, **values):
        """Run a bulk change to its end."""
        job = self(f"change/{route}", **values)
        while job["state"] == "running":
            job = self("change/status", id=job["id"])
        return job

    def command(self, line, **values):
        return self("console", line=line, **values)["replies"][0]["reply"]


class Browse(Api):
    """The program, until the end of a `with`. It must not print a traceback."""

    def __init__(self, *arguments, environment=None):
        """In a test it is forked, unless the run is realistic or it gets an `environment`."""
        self.output = tempfile.NamedTemporaryFile("w+")
        variables = {
            **os.environ,
            "GOSSAMER_STAT_PASSWORD": PASSWORD,
            "PYTHONPATH": str(PACKAGE_ROOT),
            **(environment or {}),
        }
        command = [sys.executable, "-m", "gossamer", "browse", "--port", "0", *map(str, arguments)]
        if TEMPLATE.skips_teardown and environment is None and TEMPLATE.can_start(command, variables):
            self.process = TEMPLATE.start(command, variables, Path.cwd(), self.output.fileno())
        else:
            self.process = subprocess.Popen(command, stdout=self.output, stderr=self.output, env=variables)
        try:
            wait_until(lambda: port_in(self.printed()) or self.process.poll() is not None, WAIT_S, "the page")
            assert port_in(self.printed()), self.printed()
            super().__init__(port_in(self.printed()))
            wait_until(self.is_loaded, WAIT_S, "the backup to load", 0.05)
        except BaseException:
            self.process.kill()
            print(self.printed())
            raise

    def is_loaded(self):
        overview = self("overview")
        return all(each["ready"] or each["error"] for each in (overview["main"], overview["backup"]) if each)

    def printed(self):
        return Path(self.output.name).read_text()

    def peak_memory_bytes(self):
        return (
            int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[1]) * 1024
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(WAIT_S)
        with self.output:
            assert "Traceback" not in self.printed(), self.printed()


def port_in(output):
    found = re.search(r"The page is at http://127.0.0.1:(\d+)/", output)
    return int(found[1]) if found else 0


def downloaded(directory):
    """The content of the only file that a browser saves in a directory, once it is complete."""

    def files():
        found = list(directory.iterdir())
        return len(found) == 1 and found[0].suffix != ".crdownload" and found[0].name[0] != "." and found

    return wait_until(files, WAIT_S, "the download")[0].read_bytes()


class Tab:
    """The page in a browser. Elements are named by a selector and a part of their text."""

    def __init__(self, browser: Browser):
        self.browser = browser

    def log_in(self, base):
        """Have the browser remember the password of the page at that address, as it does for a user."""
        if base not in self.browser.logins:
            self.visit(base.replace("://", f"://anybody:{quote(PASSWORD)}@") + "/static/navigation.css")
            self.browser.logins.add(base)

    def open(self, page, view, **query):
        self.log_in(f"http://127.0.0.1:{page.port}")
        self.visit(f"http://127.0.0.1:{page.port}/{view}{'?' * bool(query)}{urlencode(query)}")

    def visit(self, url):
        """Load an address anew, even if it is the current one."""
        self.browser.read("window.isPrevious = true")
        self.browser.call("Page.navigate", url=url)
        self.until("!window.isPrevious && document.readyState == 'complete'")

    def until(self, expression):
        try:
            self.browser.wait_for(expression, WAIT_S / 2)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.text('body')[:2000]}\n{self.browser.messages}") from None

    def element(self, selector, text=""):
        return (
            f"[...document.querySelectorAll({json.dumps(selector)})].find(e => e.checkVisibility() && !e.disabled"
            f" && (e.textContent + (e.getAttribute('aria-label') ?? '')).includes({json.dumps(text)}))"
        )

    def wait(self, selector, text=""):
        self.until(self.element(selector, text))

    def wait_gone(self, selector, text=""):
        self.until(f"!{self.element(selector, text)}")

    def click(self, selector, text=""):
        """Find and click in one step, because the page may be redrawn in between."""
        self.until(f"(e => e && (e.focus(), e.click(), true))({self.element(selector, text)})")

    def type(self, selector, text):
        self.until(f"(e => e && (e.focus(), e.select(), true))({self.element(selector)})")
        self.browser.call("Input.insertText", text=text)

    def text(self, selector):
        """A dialog that was just closed is still in the document, before a new one."""
        found = f"[...document.querySelectorAll({json.dumps(selector)})]"
        return self.browser.read(f"{found}.find(e => !e.closest('dialog:not([open])')).innerText")

    def run(self, line):
        """Type a command into the console."""
        self.type("#command[data-ready]", line)
        self.browser.press("Enter")
