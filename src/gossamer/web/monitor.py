"""`gossamer stat --server`: the monitor's page for browsers, and /metrics for Prometheus.

Owns which requests exist, and the stream of readings; `serving.py` decides who has access. Must not know how the
numbers are measured. The page is one document without outside resources, assembled from theme.css and
monitor.html, .css and .js beside this file. A "reading" is everything that the page shows about one moment
(ops/screens/readings.py). The page polls, because a browser has only six connections for all its tabs.

    GET /                 the page
    GET /readings?after=TIME    the history since that time, the latest reading if it is another, and its age
    GET /events           server-sent events: `history` once, then a `reading` for each sample
    GET /charts?node=...&span=SECONDS             the charts of one server or, without a node, of the totals
    GET /timeline?node=...  GET /slow             the events; the slow commands of all servers, in groups
    GET /metrics          for Prometheus
    GET /slowlog?node=... GET /clients?node=...   what one server answers
    GET /doctor           GET /backups            the findings of `gossamer doctor`; the newest backups
    POST /failover        {"node": address}, only with --allow-actions
    POST /hotkeys         tracks hot keys for some seconds, only with --allow-actions

Names of keys and commands are untrusted bytes: they are sent as JSON and inserted into the page as text. The page's
security policy forbids all scripts and resources except its own.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import threading
import time
from collections.abc import Iterable
from contextlib import closing
from dataclasses import asdict
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.console import print_line
from gossamer.ops.common.guard import check_change
from gossamer.ops.diagnosis.causes import alike
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.groups import grouped, worst_by_server
from gossamer.ops.sampling.samples import Sample
from gossamer.ops.sampling.standby_view import statuses, summaries
from gossamer.ops.screens import hot_keys, node_actions
from gossamer.ops.screens.feed import Feed, StatOptions
from gossamer.ops.screens.history import SPANS_S, TOTALS
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.node_actions import ActionError
from gossamer.ops.screens.readings import Reading
from gossamer.ops.screens.stat import print_readings
from gossamer.system.kind import IS_WINDOWS, refusal
from gossamer.system.processes import fork, new_session
from gossamer.web.serving import REQUEST_TIMEOUT_S, PageOptions, PageRequest, PageServer, Site, hash_source

WATCHERS_MAX: Final = 64
BODY_MAX_BYTES: Final = 4096
FIRST_READING_WAIT_S: Final = 0.5
ACTION_PATHS: Final = ("/failover", "/hotkeys")
PLACES_SENT: Final = 3  # of an event
HERE: Final = Path(__file__).parent
THEME: Final = HERE / "theme.css"
PRODUCT_NAME: Final = '<b class="product">gossamer stat</b>'


def page_document(navigation: str = PRODUCT_NAME, more_style: str = "") -> tuple[bytes, str]:
    """The page, and the security policy that lets a browser run only the page's own script."""
    style = (
        THEME.read_text(encoding="utf-8") + (HERE / "monitor.css").read_text(encoding="utf-8") + more_style
    )
    script = (HERE / "monitor.js").read_text(encoding="utf-8")
    page = (HERE / "monitor.html").read_text(encoding="utf-8")
    page = (
        page.replace("/*STYLE*/", style)
        .replace("/*SCRIPT*/", script)
        .replace("<!--NAVIGATION-->", navigation)
    )
    policy = (
        f"default-src 'none'; style-src {hash_source(style)}; script-src {hash_source(script)}; connect-src 'self'; "
        "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
    return page.encode(), policy


def alert_document(alert: Finding, printer: CommandPrinter) -> dict[str, Any]:
    """An alert for the page. Its steps are sent once, in the plans."""
    return {**alert.document(printer), "explains": alert.explains, "leads_to": alert.leads_to}


def reading_document(reading: Reading) -> dict[str, Any]:
    """A reading for JSON, without the raw fields."""
    positions = {id(alert): index for index, alert in enumerate(reading.alerts)}

    def positions_of(alerts: Iterable[Finding]) -> list[int]:
        return [positions[id(alert)] for alert in alerts]

    return {
        "at": reading.sample.at,
        "systems": [asdict(system) for system in reading.sample.systems],
        "rows": [row.document() for row in reading.rows],
        "columns": reading.columns,
        "alerts": [alert_document(alert, reading.printer) for alert in reading.alerts],
        "alert_groups": [positions_of(group) for group in grouped(reading.alerts)],
        "causes": [
            {
                "alerts": positions_of(group),
                "consequences": [positions_of(same) for same in grouped(consequences)],
            }
            for group, consequences in alike(reading.causes)
        ],
        "worst_alerts": {
            address: positions[id(alert)] for address, alert in worst_by_server(reading.alerts).items()
        },
        "plans": [plan.document() for plan in reading.plans if plan.steps],
        "unchecked": reading.unchecked,
        "standby": statuses(reading.sample),
        "standby_lines": summaries(reading.sample),
        "commands": [vars(cost) for cost in reading.commands],
        "keys": asdict(reading.keys) if reading.keys is not None else None,
    }


def go_into_background() -> None:
    """Continue in a child process without a terminal. The parent exits."""
    child = fork()
    if child:
        print_line(f"Running in the background as process {child}")
        sys.stdout.flush()
        os._exit(0)  # the child has the connections
    new_session()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # the parent process may have set it to be ignored
    nothing = os.open(os.devnull, os.O_RDWR)
    for stream in (0, 1, 2):
        os.dup2(nothing, stream)


class Page(Site):
    """The monitor's page: serves the readings of one `Feed` over HTTP."""

    def __init__(self, options: PageOptions, handler: type[MonitorRequest] | None = None) -> None:
        super().__init__(options, handler or MonitorRequest)
        self.document, self.policy = page_document()
        self.watchers = threading.BoundedSemaphore(WATCHERS_MAX)
        self.feed: Feed | None = None
        self.encoded: tuple[int, bytes] = (0, b"")

    def start(self, server: PageServer, feed: Feed) -> None:
        """Serve requests in another thread."""
        self.attach(feed)
        threading.Thread(target=server.serve_forever, name="page", daemon=True).start()

    def attach(self, feed: Feed) -> None:
        self.feed = feed
        if feed.monitor is not None:
            feed.monitor.collects_slow_log = True

    def run(self, options: StatOptions, is_daemon: bool) -> int:
        """Serve the page. Also print lines, unless the process goes into the background."""
        if is_daemon:
            if IS_WINDOWS:
                raise OSError(refusal("--daemon", "leave it out, and use `start /b` or a service manager"))
            check_change("start the monitor in the background")
        with self.open() as server:
            self.announce(server)
            options.speed = options.speed or 1.0
            with closing(Feed(options)) as feed:  # report unreachable servers while a terminal is still there
                if is_daemon:
                    go_into_background()
                self.start(server, feed)
                if not is_daemon:
                    return print_readings(feed)
                for _ in feed.readings():
                    pass
        return 0

    def reading_bytes(self, number: int, reading: Reading) -> bytes:
        """The latest reading as JSON, encoded once for all browsers."""
        if self.encoded[0] != number:
            self.encoded = (number, json.dumps(reading_document(reading), separators=(",", ":")).encode())
        return self.encoded[1]


class MonitorRequest(PageRequest):
    """One request for the monitor."""

    @property
    def page(self) -> Page:
        assert isinstance(self.server.page, Page)
        return self.server.page

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_GET(self) -> None:
        if self.is_authorized():
            self.get()

    def get(self) -> None:
        url = urlsplit(self.path)
        page = self.page
        if url.path == "/":
            policy = {"Content-Security-Policy": page.policy}
            self.answer(HTTPStatus.OK, page.document, policy, "text/html")
        elif url.path == "/readings":
            self.send_readings(parse_qs(url.query).get("after", ["0"])[0])
        elif url.path == "/charts":
            query = parse_qs(url.query)
            self.send_charts(query.get("node", [TOTALS])[0], query.get("span", [str(SPANS_S[0])])[0])
        elif url.path == "/timeline":
            self.send_timeline(parse_qs(url.query).get("node", [""])[0])
        elif url.path == "/slow":
            self.send_slow_groups()
        elif url.path == "/events":
            self.stream()
        elif url.path == "/metrics":
            _, reading = self.feed().after(0, REQUEST_TIMEOUT_S)
            text = "" if reading is None else exposition(reading)
            self.answer(HTTPStatus.OK, text.encode("utf-8", "replace"), kind="text/plain; version=0.0.4")
        elif url.path in ("/slowlog", "/clients"):
            node = parse_qs(url.query).get("node", [""])[0]
            tool = node_actions.slow_log if url.path == "/slowlog" else node_actions.clients
            self.act(lambda monitor: tool(monitor, node))
        elif url.path == "/doctor":
            self.act(node_actions.doctor_findings)
        elif url.path == "/backups" and page.options.backups:
            self.act(lambda _: node_actions.backups(page.options.backups))
        else:
            self.answer(HTTPStatus.NOT_FOUND, b"Not found.\n")

    def do_POST(self) -> None:
        if not self.has_body_within(BODY_MAX_BYTES):
            return
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not self.is_authorized():
            return
        if self.path not in ACTION_PATHS:
            self.answer(HTTPStatus.NOT_FOUND, b"Not found.\n")
        elif not self.page.options.allows_actions:
            self.answer(
                HTTPStatus.FORBIDDEN,
                b"Actions are disabled: the monitor was started without --allow-actions.\n",
            )
        elif not self.is_own_page():
            self.answer(HTTPStatus.FORBIDDEN, b"Cross-origin requests are refused.\n")
        elif self.path == "/hotkeys":
            _, latest = self.feed().after(0, REQUEST_TIMEOUT_S)
            self.act(
                lambda monitor: asdict(hot_keys.measure(monitor, latest.sample if latest else Sample(0)))
            )
        else:
            try:
                node = str(json.loads(body)["node"])
            except ValueError, KeyError, TypeError:
                self.answer(HTTPStatus.BAD_REQUEST, b"Name the node.\n")
                return
            reading = self.feed().latest
            assert reading is not None
            sample = reading.sample
            self.act(lambda monitor: node_actions.fail_over(monitor, sample, node))

    def act(self, tool: Any) -> None:
        """Run a node action and send its result as JSON. An ActionError is sent with status 409."""
        monitor = self.feed().monitor
        if monitor is None:
            self.answer(HTTPStatus.CONFLICT, b"Not available in a replay.\n")
            return
        try:
            self.answer_json(tool(monitor))
        except ActionError as error:
            self.answer(HTTPStatus.CONFLICT, f"{error}\n".encode())

    def feed(self) -> Feed:
        feed = self.page.feed
        assert feed is not None
        return feed

    def history(self, after: float = 0.0) -> dict[str, Any]:
        """The points of the charts after a time, and what the page may offer."""
        feed, options = self.feed(), self.page.options
        with feed.news:
            points = [vars(point) for point in feed.history if point.at > after]
        return {
            "points": points,
            "actions": options.allows_actions,
            "backups": bool(options.backups),
            "live": feed.monitor is not None,
        }

    def send_readings(self, after_text: str) -> None:
        try:
            after = float(after_text)
        except ValueError:
            self.answer(HTTPStatus.BAD_REQUEST, b"The parameter after must be a time in seconds.\n")
            return
        feed = self.feed()
        with feed.news:
            _, reading = feed.after(0, FIRST_READING_WAIT_S)
            answer = {**self.history(after), "interval_s": feed.options.interval_s}
            answer["revisions"] = {"timeline": feed.timeline.revision, "slow": feed.slow_log.revision}
        if reading is not None:
            answer["age_s"] = 0 if feed.monitor is None else max(time.time() - reading.sample.at, 0)
            if reading.sample.at != after:
                answer["reading"] = reading_document(reading)
        self.answer_json(answer)

    def send_charts(self, node: str, span_text: str) -> None:
        feed, spans = self.feed(), [str(span_s) for span_s in SPANS_S]
        if span_text not in spans:
            self.answer(HTTPStatus.BAD_REQUEST, f"The span must be one of {', '.join(spans)}.\n".encode())
            return
        with feed.news:
            feed.after(0, FIRST_READING_WAIT_S)
            charts = feed.charts.charts(node, int(span_text)) if node in feed.charts.servers else None
        if charts is None:
            self.answer(HTTPStatus.NOT_FOUND, b"There are no charts of that server.\n")
        else:
            self.answer_json(charts._asdict())

    def send_timeline(self, node: str) -> None:
        feed = self.feed()
        with feed.news:
            events = [each for each in feed.timeline.events() if not node or node in each.places]
        self.answer_json(
            [
                {
                    "at": each.at,
                    "kind": each.kind,
                    "severity": each.severity,
                    "text": each.text,
                    "places": each.places[:PLACES_SENT],
                    "place_count": len(each.places),
                }
                for each in events
            ]
        )

    def send_slow_groups(self) -> None:
        feed = self.feed()
        with feed.news:
            groups = [{**vars(each), "servers": len(each.servers)} for each in feed.slow_log.sorted()]
            note = feed.slow_log.note()
        self.answer_json({"groups": groups, "note": note})

    def stream(self) -> None:
        """Send each reading when it is made, until the browser disconnects."""
        page, feed = self.page, self.feed()
        if not page.watchers.acquire(blocking=False):
            self.answer(HTTPStatus.SERVICE_UNAVAILABLE, b"Too many viewers.\n")
            return
        try:
            self.begin_stream("text/event-stream")
            self.send_event("history", json.dumps(self.history(), separators=(",", ":")).encode())
            number = 0
            while not feed.stopped.is_set():
                latest, reading = feed.after(number, REQUEST_TIMEOUT_S / 2)
                if reading is None or latest == number:
                    self.wfile.write(b": keepalive\n\n")
                    self.wfile.flush()
                else:
                    number = latest
                    self.send_event("reading", page.reading_bytes(number, reading))
        finally:
            page.watchers.release()

    def send_event(self, name: str, data: bytes) -> None:
        self.wfile.write(b"event: %b\ndata: %b\n\n" % (name.encode(), data))
        self.wfile.flush()
