"""`gossamer stat --server`: the monitor's page for browsers, and /metrics for Prometheus.

Owns HTTP: who has access, which requests exist, the stream of readings. Must not know how the numbers are
measured. The page is one document without outside resources, assembled from monitor.html, .css and .js beside
this file.

    GET /                 the page
    GET /events           server-sent events: `history` once, then a `reading` for each sample
    GET /metrics          for Prometheus
    GET /slowlog?node=... GET /clients?node=...   what one server answers
    GET /doctor           GET /backups            the findings of `gossamer doctor`; the newest backups
    POST /failover        {"node": address}, only with --allow-actions

Safety. A password protects everything (any user name; HTTP Basic, which browsers, curl and Prometheus
support). A change needs the same Origin and a custom header, which another site cannot send (CSRF). Names of
keys and commands are untrusted bytes: they are sent as JSON and inserted into the page as text. The page's
security policy forbids all scripts and resources except its own.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import os
import secrets
import signal
import sys
import threading
import time
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from gossamer.ops.common.console import print_error, print_line
from gossamer.ops.common.guard import check_change
from gossamer.ops.monitor import node_actions
from gossamer.ops.monitor.feed import Feed
from gossamer.ops.monitor.metrics import exposition
from gossamer.ops.monitor.monitor import Monitor
from gossamer.ops.monitor.node_actions import ActionError
from gossamer.ops.monitor.readings import Reading
from gossamer.ops.monitor.stat import StatOptions, open_feed
from gossamer.ops.monitor.stat import run as run_lines

PASSWORD_VARIABLE: Final = "GOSSAMER_STAT_PASSWORD"
WATCHERS_MAX: Final = 64
REQUEST_TIMEOUT_S: Final = 20.0
BODY_MAX_BYTES: Final = 4096
WRONG_PASSWORD_PAUSE_S: Final = 0.5
ACTION_HEADER: Final = "X-Gossamer-Action"
HERE: Final = Path(__file__).parent


@dataclass(frozen=True)
class PageOptions:
    """The options of the page from the command line."""

    bind: str = "127.0.0.1"
    port: int = 63790
    has_password: bool = True
    allows_actions: bool = False
    backups: str = ""  # a store


def page_document() -> tuple[bytes, str]:
    """The page, and the security policy that lets a browser run only the page's own script."""
    style = (HERE / "monitor.css").read_text(encoding="utf-8")
    script = (HERE / "monitor.js").read_text(encoding="utf-8")
    page = (HERE / "monitor.html").read_text(encoding="utf-8")
    page = page.replace("/*STYLE*/", style).replace("/*SCRIPT*/", script)
    style_hash, script_hash = (
        base64.b64encode(hashlib.sha256(text.encode()).digest()).decode() for text in (style, script)
    )
    policy = (
        f"default-src 'none'; style-src 'sha256-{style_hash}'; script-src 'sha256-{script_hash}'; connect-src 'self'; "
        "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
    return page.encode(), policy


def reading_document(reading: Reading) -> dict[str, Any]:
    """A reading for JSON, without the raw fields."""
    return {
        "at": reading.at,
        "systems": [asdict(system) for system in reading.systems],
        "rows": [vars(row) for row in reading.rows],
        "columns": reading.columns,
        "alerts": [vars(alert) for alert in reading.alerts],
        "commands": [vars(cost) for cost in reading.commands],
        "keys": asdict(reading.keys) if reading.keys is not None else None,
    }


class Page:
    """The page and its server, over one feed."""

    def __init__(self, options: PageOptions) -> None:
        self.options = options
        self.password = ""
        if options.has_password:
            self.password = os.environ.get(PASSWORD_VARIABLE) or secrets.token_urlsafe(12)
        elif not is_local(options.bind):
            raise PageError("--no-password requires a loopback address")
        self.document, self.policy = page_document()
        self.watchers = threading.BoundedSemaphore(WATCHERS_MAX)
        self.feed: Feed | None = None
        self.monitor: Monitor | None = None
        self.encoded: tuple[int, bytes] = (0, b"")

    def open(self) -> PageServer:
        """Open the listening socket. Requests are served only after `start()`."""
        try:
            return PageServer((self.options.bind, self.options.port), self)
        except OSError as error:
            raise PageError(f"{self.options.bind}:{self.options.port}: {error.strerror}") from None

    def address_text(self, server: PageServer) -> str:
        host = f"[{self.options.bind}]" if ":" in self.options.bind else self.options.bind
        return f"http://{host}:{server.server_address[1]}/"

    def start(self, server: PageServer, feed: Feed, monitor: Monitor | None) -> None:
        """Serve requests in another thread."""
        self.feed, self.monitor = feed, monitor
        if monitor is not None:
            monitor.asks_commands = monitor.asks_slow_log = True
        threading.Thread(target=server.serve_forever, name="page", daemon=True).start()

    def run(self, options: StatOptions, is_daemon: bool) -> int:
        """Serve the page. Also print lines, unless the process goes into the background."""
        if is_daemon:
            check_change("start the monitor in the background")
        with self.open() as server:
            print_error(f"The page is at {self.address_text(server)}")
            if self.password and not os.environ.get(PASSWORD_VARIABLE):
                print_error(
                    f"Its password is {self.password} (any user name; the variable {PASSWORD_VARIABLE} sets another)"
                )
            options.speed = options.speed or 1.0
            options.faces.append(lambda feed, monitor: self.start(server, feed, monitor))
            if not is_daemon:
                return run_lines(options)
            return self.run_in_background(options)

    def run_in_background(self, options: StatOptions) -> int:
        with ExitStack() as stack:
            feed, monitor = open_feed(
                options, stack
            )  # report unreachable servers while a terminal is still there
            child = os.fork()
            if child:
                print_line(f"Running in the background as process {child}")
                sys.stdout.flush()
                os._exit(0)  # the child has the connections
            os.setsid()
            signal.signal(signal.SIGTERM, signal.SIG_DFL)  # the parent process may have set it to be ignored
            nothing = os.open(os.devnull, os.O_RDWR)
            for stream in (0, 1, 2):
                os.dup2(nothing, stream)
            for start in options.faces:
                start(feed, monitor)
            for _ in feed.readings():
                pass
        return 0

    def reading_bytes(self, number: int, reading: Reading) -> bytes:
        """The latest reading as JSON, encoded once for all browsers."""
        if self.encoded[0] != number:
            self.encoded = (number, json.dumps(reading_document(reading), separators=(",", ":")).encode())
        return self.encoded[1]


class PageError(Exception):
    """The page cannot be served; the text says why."""


def is_local(host: str) -> bool:
    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False


class PageServer(ThreadingHTTPServer):
    """The HTTP server; each request has its own thread."""

    daemon_threads = True

    def __init__(self, address: tuple[str, int], page: Page) -> None:
        if ":" in address[0]:
            import socket

            self.address_family = socket.AF_INET6
        self.page = page
        super().__init__(address, PageRequest)

    def handle_error(self, request: object, client_address: object) -> None:
        """A browser that disconnects is not reported."""
        if not isinstance(sys.exception() if hasattr(sys, "exception") else sys.exc_info()[1], OSError):
            super().handle_error(request, client_address)  # type: ignore[arg-type]


class PageRequest(BaseHTTPRequestHandler):
    """One request."""

    server: PageServer
    protocol_version = "HTTP/1.1"
    server_version = "gossamer"
    sys_version = ""
    timeout = REQUEST_TIMEOUT_S

    def log_message(self, format: str, *arguments: object) -> None:
        """Log nothing: the terminal shows the readings."""

    # -- access control -----------------------------------------------------------------------------------

    def is_admitted(self) -> bool:
        """Whether the request may be answered. If not, the refusal is sent here."""
        page = self.server.page
        if not page.password:
            host = urlsplit(f"//{self.headers.get('Host', '')}").hostname or ""
            if is_local(host):  # any other host name could be a DNS rebinding attack
                return True
            self.answer(HTTPStatus.FORBIDDEN, b"Use the loopback address.\n")
            return False
        kind, _, given = self.headers.get("Authorization", "").partition(" ")
        if kind.lower() == "basic":
            try:
                password = base64.b64decode(given, validate=True).partition(b":")[2]
            except ValueError:
                password = b""
            if hmac.compare_digest(password, page.password.encode()):
                return True
            time.sleep(WRONG_PASSWORD_PAUSE_S)
        self.answer(
            HTTPStatus.UNAUTHORIZED, b"A password is required.\n",
            {"WWW-Authenticate": 'Basic realm="gossamer stat", charset="UTF-8"'},
        )  # fmt: skip
        return False

    def is_own_page(self) -> bool:
        """Whether the request comes from the monitor's page, and not from another site (CSRF)."""
        origin = self.headers.get("Origin")
        return (
            self.headers.get(ACTION_HEADER) == "yes"
            and self.headers.get("Sec-Fetch-Site", "same-origin") == "same-origin"
            and (origin is None or urlsplit(origin).netloc == self.headers.get("Host"))
        )

    # -- answers ------------------------------------------------------------------------------------------

    def answer(
        self, status: HTTPStatus, body: bytes, headers: dict[str, str] | None = None, kind: str = "text/plain"
    ) -> None:
        self.send_response(status)
        self.send_common_headers(f"{kind}; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def send_common_headers(self, kind: str) -> None:
        self.send_header("Content-Type", kind)
        self.send_header("Cache-Control", "no-store")
        self.send_header("X-Content-Type-Options", "nosniff")
        self.send_header("X-Frame-Options", "DENY")
        self.send_header("Referrer-Policy", "no-referrer")
        self.send_header("Cross-Origin-Resource-Policy", "same-origin")

    def answer_json(self, value: object) -> None:
        self.answer(HTTPStatus.OK, json.dumps(value).encode(), kind="application/json")

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_GET(self) -> None:
        if not self.is_admitted():
            return
        place = urlsplit(self.path)
        page = self.server.page
        if place.path == "/":
            policy = {"Content-Security-Policy": page.policy}
            self.answer(HTTPStatus.OK, page.document, policy, "text/html")
        elif place.path == "/events":
            self.stream()
        elif place.path == "/metrics":
            _, reading = self.feed().after(0, REQUEST_TIMEOUT_S)
            text = "" if reading is None else exposition(reading)
            self.answer(HTTPStatus.OK, text.encode("utf-8", "replace"), kind="text/plain; version=0.0.4")
        elif place.path in ("/slowlog", "/clients"):
            node = parse_qs(place.query).get("node", [""])[0]
            tool = node_actions.slow_log if place.path == "/slowlog" else node_actions.clients
            self.act(lambda monitor: tool(monitor, node))
        elif place.path == "/doctor":
            self.act(node_actions.advice)
        elif place.path == "/backups" and page.options.backups:
            self.act(lambda _: node_actions.backups(page.options.backups))
        else:
            self.answer(HTTPStatus.NOT_FOUND, b"Not found.\n")

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if not length.isdigit() or int(length) > BODY_MAX_BYTES:
            self.close_connection = True
            self.answer(HTTPStatus.BAD_REQUEST, b"Content-Length is missing or too large.\n")
            return
        body = self.rfile.read(int(length))
        if not self.is_admitted():
            return
        if self.path != "/failover":
            self.answer(HTTPStatus.NOT_FOUND, b"Not found.\n")
        elif not self.server.page.options.allows_actions:
            self.answer(
                HTTPStatus.FORBIDDEN,
                b"Actions are disabled: the monitor was started without --allow-actions.\n",
            )
        elif not self.is_own_page():
            self.answer(HTTPStatus.FORBIDDEN, b"Cross-origin requests are refused.\n")
        else:
            try:
                node = str(json.loads(body)["node"])
            except (ValueError, KeyError, TypeError):
                self.answer(HTTPStatus.BAD_REQUEST, b"Name the node.\n")
                return
            reading = self.feed().latest
            assert reading is not None and reading.sample is not None
            sample = reading.sample
            self.act(lambda monitor: node_actions.fail_over(monitor, sample, node))

    def act(self, tool: Any) -> None:
        """Run a node action and send its result as JSON. An ActionError is sent with status 409."""
        monitor = self.server.page.monitor
        if monitor is None:
            self.answer(HTTPStatus.CONFLICT, b"Not available in a replay.\n")
            return
        try:
            self.answer_json(tool(monitor))
        except ActionError as error:
            self.answer(HTTPStatus.CONFLICT, f"{error}\n".encode())

    def feed(self) -> Feed:
        feed = self.server.page.feed
        assert feed is not None
        return feed

    def stream(self) -> None:
        """Send each reading when it is made, until the browser disconnects."""
        page, feed = self.server.page, self.feed()
        if not page.watchers.acquire(blocking=False):
            self.answer(HTTPStatus.SERVICE_UNAVAILABLE, b"Too many viewers.\n")
            return
        try:
            self.close_connection = True
            self.send_response(HTTPStatus.OK)
            self.send_common_headers("text/event-stream")
            self.send_header("Connection", "close")
            self.end_headers()
            with feed.news:
                points = [vars(point) for point in feed.history]
            first = {
                "points": points,
                "actions": page.options.allows_actions,
                "backups": bool(page.options.backups),
                "live": page.monitor is not None,
            }
            self.send_event("history", json.dumps(first, separators=(",", ":")).encode())
            number = 0
            while not feed.stopped.is_set():
                latest, reading = feed.after(number, REQUEST_TIMEOUT_S / 2)
                if reading is None or latest == number:
                    self.wfile.write(b": still here\n\n")
                    self.wfile.flush()
                else:
                    number = latest
                    self.send_event("reading", page.reading_bytes(number, reading))
        finally:
            page.watchers.release()

    def send_event(self, name: str, data: bytes) -> None:
        self.wfile.write(b"event: %b\ndata: %b\n\n" % (name.encode(), data))
        self.wfile.flush()
