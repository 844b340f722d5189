"""`gossamer browse`: the HTTP server of the data browser. It extends that of the monitor (web/monitor.py).

    GET /keys /memory /console /channels /recovery    the same document; its script shows the view of the URL
    GET /servers, and the monitor's routes            only for a live system
    GET /static/NAME                                  scripts and styles
    GET /download?db=...&key=...                      the bytes of a string
    POST /api/ROUTE                                   JSON in and out; the modules beside this one list the routes
    POST /api/value/download /api/channels/download   the bytes of an element, or of a message

Every API request, even one that only reads, must come from our own page. An error is `{"error": text}` with status
409, or 428 if the request may be repeated with `confirmed`. The security policy allows only our own files, and no
assignment of markup from a script.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, urlsplit

from gossamer.ops.browse.source import FAILURES
from gossamer.ops.browse.text import OUT_OF_MEMORY, BrowseError, Document, NeedsConfirmation
from gossamer.ops.browse.values import string_chunks
from gossamer.ops.browse.workspace import Workspace
from gossamer.ops.common.guard import Blocked
from gossamer.ops.screens.feed import Feed, StatOptions
from gossamer.web.browse import bulk, changes, channels, console, keys, recovery, transfer, values
from gossamer.web.browse.parameters import Parameters, Route
from gossamer.web.monitor import ACTION_PATHS, THEME, MonitorRequest, Page, page_document
from gossamer.web.serving import PageOptions, PageServer, hash_source

STATIC: Final = Path(__file__).parent / "static"
CONTENT_TYPES: Final = {".js": "text/javascript", ".css": "text/css"}
VIEWS: Final = ("keys", "memory", "console", "channels", "recovery", "servers")
MONITOR_PATHS: Final = (
    "/readings",
    "/events",
    "/metrics",
    "/slowlog",
    "/clients",
    "/doctor",
    "/failover",
    "/charts",
    "/timeline",
    "/slow",
)
BODY_MAX_BYTES: Final = 6 << 20  # the largest editable value, escaped
# A proxy may serve "/" as "/redis", where relative addresses would leave the sub-path.
FINAL_SLASH: Final = 'if (!location.pathname.endsWith("/")) location.pathname += "/";'
POLICY: Final = (
    f"default-src 'none'; style-src 'self'; script-src 'self' {hash_source(FINAL_SLASH)}; connect-src 'self'; "
    "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)


def overview(given: Parameters) -> Document:
    workspace = given.workspace
    return {
        "workspace": workspace.id,
        "main": workspace.main.description(),
        "backup": workspace.backup and workspace.backup.description(),
        "separator": workspace.separator.decode(),
    }


ROUTES: Final[dict[str, Route]] = {
    "overview": overview,
    **keys.ROUTES,
    **values.ROUTES,
    **changes.ROUTES,
    **bulk.ROUTES,
    **transfer.ROUTES,
    **channels.ROUTES,
    **console.ROUTES,
    **recovery.ROUTES,
}
DOWNLOADS: Final = {"value/download": values.download, "channels/download": channels.large_message}


class BrowsePage(Page):
    def __init__(self, options: PageOptions, workspace: Workspace) -> None:
        super().__init__(options, BrowseRequest)
        self.workspace = workspace
        self.is_live = workspace.main.kind == "live"
        self.files = {
            f"/static/{path.name}": path
            for path in (THEME, *STATIC.iterdir())
            if path.suffix in CONTENT_TYPES
        }
        self.shell = (
            (STATIC / "page.html").read_text("utf-8").replace("<!--NAVIGATION-->", self.navigation(""))
        )
        style = (STATIC / "navigation.css").read_text("utf-8")
        self.document, self.policy = page_document(self.navigation("servers"), style)
        self.resources = ExitStack()
        self.feed_lock = threading.Lock()

    def navigation(self, current: str) -> str:
        links = "".join(
            f'<a href="{view}"{" aria-current=page" * (view == current)}>{view.title()}</a>'
            for view in (VIEWS if self.is_live else VIEWS[:3])
        )
        return f'<nav id="views" aria-label="Views"><b>gossamer</b>{links}</nav>'

    def start_monitor(self) -> None:
        """Begin to sample the servers, when the monitor is first used."""

        def sample(feed: Feed) -> None:
            try:
                for _ in feed.readings():
                    pass
            except Exception as error:  # the command ends, or it would serve its last reading for ever
                self.workspace.main.error = f"the monitor has failed: {error!r}"
                raise

        with self.feed_lock:
            if self.feed is None:
                feed = self.resources.enter_context(closing(Feed(StatOptions([self.workspace.main.target]))))
                self.attach(feed)
                thread = threading.Thread(target=sample, args=(feed,), name="monitor", daemon=True)
                thread.start()
                self.resources.callback(thread.join, 5)
                self.resources.callback(feed.stop)

    @contextmanager
    def serving(self) -> Iterator[PageServer]:
        """Serve requests in other threads, until the end of the block."""
        with closing(self.workspace), self.resources, self.open() as server:
            threading.Thread(target=server.serve_forever, args=(0.05,), name="page", daemon=True).start()
            try:
                yield server
            finally:
                server.shutdown()


class BrowseRequest(MonitorRequest):
    @property
    def page(self) -> BrowsePage:
        assert isinstance(self.server.page, BrowsePage)
        return self.server.page

    def get(self) -> None:
        page, path = self.page, urlsplit(self.path).path
        if path in page.files:
            self.answer(
                HTTPStatus.OK, page.files[path].read_bytes(), kind=CONTENT_TYPES[page.files[path].suffix]
            )
        elif path == "/servers" and page.is_live:
            self.answer(HTTPStatus.OK, page.document, {"Content-Security-Policy": page.policy}, "text/html")
        elif path == "/" or path[1:] in VIEWS:
            shell = page.shell.replace(
                "<!--FINAL SLASH-->", f"<script>{FINAL_SLASH}</script>" * (path == "/")
            )
            self.answer(HTTPStatus.OK, shell.encode(), {"Content-Security-Policy": POLICY}, "text/html")
        elif path == "/download":
            with self.reporting_errors():
                self.download()
        elif path in MONITOR_PATHS and page.is_live:
            with self.reporting_errors():
                page.start_monitor()
                super().get()
        else:
            self.answer(HTTPStatus.NOT_FOUND, b"Not found.\n")

    def do_POST(self) -> None:
        if self.path in ACTION_PATHS and self.page.feed is not None:
            super().do_POST()
            return
        was_closing, self.close_connection = self.close_connection, True  # a refused body stays unread
        if not self.has_body_within(BODY_MAX_BYTES) or not self.is_authorized():
            return
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.close_connection = was_closing
        name = self.path.removeprefix("/api/")
        if not self.is_own_page():
            self.answer(HTTPStatus.FORBIDDEN, b"Cross-origin requests are refused.\n")
        elif name not in ROUTES and name not in DOWNLOADS:
            self.answer(HTTPStatus.NOT_FOUND, b"Not found.\n")
        else:
            with self.reporting_errors():
                try:
                    given = Parameters(self.page.workspace, json.loads(body))
                except ValueError, RecursionError:
                    raise BrowseError("The request is not valid JSON.") from None
                if name in ROUTES:
                    self.answer_json(ROUTES[name](given))
                else:
                    self.answer(HTTPStatus.OK, DOWNLOADS[name](given), kind="application/octet-stream")

    @contextmanager
    def reporting_errors(self) -> Iterator[None]:
        try:
            yield
        except NeedsConfirmation as question:
            self.answer_error(HTTPStatus.PRECONDITION_REQUIRED, str(question), version=question.version)
        except (*FAILURES, Blocked) as error:
            self.answer_error(HTTPStatus.CONFLICT, str(error))
        except MemoryError:
            self.answer_error(HTTPStatus.INTERNAL_SERVER_ERROR, OUT_OF_MEMORY)
        except OSError:
            raise
        except Exception as error:
            self.answer_error(HTTPStatus.INTERNAL_SERVER_ERROR, f"Internal error: {error!r}")
            raise

    def answer_error(self, status: HTTPStatus, text: str, **details: str) -> None:
        self.answer(status, json.dumps({"error": text, **details}).encode(), kind="application/json")

    def download(self) -> None:
        if self.headers.get("Sec-Fetch-Site", "none") not in ("same-origin", "none"):
            raise BrowseError("Cross-origin requests are refused.")
        query = dict(parse_qsl(urlsplit(self.path).query, keep_blank_values=True))
        if "export" in query:
            transfer.send_export(self, self.page.workspace, query["export"])
            return
        db_text = query.get("db", "0")
        is_number = db_text.isascii() and db_text.isdigit() and len(db_text) < 10
        with Parameters(
            self.page.workspace, {**query, "db": int(db_text) if is_number else db_text}
        ).key() as key:
            if key.type() != "string":
                raise BrowseError("Only a string can be downloaded.")
            length = key.call("STRLEN")
            headers = {"Content-Disposition": "attachment", "Content-Length": str(length)}
            self.begin_stream("application/octet-stream", headers)
            try:
                for chunk in string_chunks(key, length if self.command == "GET" else 0):
                    self.wfile.write(chunk)
            except FAILURES:
                key.router.close()  # the browser reports the short response as a failed download
