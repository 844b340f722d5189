"""The HTTP server of the monitor and of the data browser: who has access, and the headers of every response.

A password protects everything (any user name; HTTP Basic, which browsers, curl and Prometheus support). A change
must also carry a custom header, which another site cannot send (CSRF), and come from the page's own origin.

A proxy may stand in front, with its default settings: nothing here relies on the public host, port, scheme or path.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import os
import secrets
import socket
import sys
import time
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlsplit

from gossamer.ops.common.console import print_error
from gossamer.system.sockets import REUSES_ADDRESS

PASSWORD_VARIABLE: Final = "GOSSAMER_STAT_PASSWORD"
REQUEST_TIMEOUT_S: Final = 20.0
WRONG_PASSWORD_PAUSE_S: Final = 0.5
ACTION_HEADER: Final = "X-Gossamer-Action"
ORIGIN_HEADER: Final = "X-Gossamer-Origin"


@dataclass(frozen=True)
class PageOptions:
    """The options of the page from the command line."""

    bind: str = "127.0.0.1"
    port: int = 63790
    has_password: bool = True
    allows_actions: bool = False
    backups: str = ""  # the location of a backup store


class PageError(Exception):
    """The page cannot be served; the text says why."""


class Site:
    """The address and the password of a page."""

    def __init__(self, options: PageOptions, handler: type[PageRequest]) -> None:
        self.options = options
        self.handler = handler
        self.password = ""
        if options.has_password:
            self.password = os.environ.get(PASSWORD_VARIABLE) or secrets.token_urlsafe(12)
        elif not is_local(options.bind):
            raise PageError("--no-password requires a loopback address")

    def open(self) -> PageServer:
        """Open the listening socket. Requests are served only once the caller runs `serve_forever`."""
        try:
            return PageServer((self.options.bind, self.options.port), self, self.handler)
        except OSError as error:
            raise PageError(f"{self.options.bind}:{self.options.port}: {error.strerror}") from None

    def address_text(self, server: PageServer) -> str:
        host = f"[{self.options.bind}]" if ":" in self.options.bind else self.options.bind
        return f"http://{host}:{server.server_address[1]}/"

    def announce(self, server: PageServer) -> None:
        print_error(f"The page is at {self.address_text(server)}")
        if self.password and not os.environ.get(PASSWORD_VARIABLE):
            print_error(
                f"Its password is {self.password} (any user name; the variable {PASSWORD_VARIABLE} sets another)"
            )


def is_local(host: str) -> bool:
    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False


def host_of(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def hash_source(text: str) -> str:
    """How a security policy names an inline script or style."""
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


class PageServer(ThreadingHTTPServer):
    """The HTTP server; each request has its own thread."""

    daemon_threads = True
    allow_reuse_address = REUSES_ADDRESS

    def __init__(self, address: tuple[str, int], page: Site, handler: type[PageRequest]) -> None:
        if ":" in address[0]:
            self.address_family = socket.AF_INET6
        self.page = page
        super().__init__(address, handler)

    def handle_error(self, request: object, client_address: object) -> None:
        """Report an error in a request, unless it is an OSError, as when a browser disconnects."""
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)  # type: ignore[arg-type]


class PageRequest(BaseHTTPRequestHandler):
    """The base class of the request handlers: access control and response headers."""

    server: PageServer
    protocol_version = "HTTP/1.1"
    server_version = "gossamer"
    sys_version = ""
    timeout = REQUEST_TIMEOUT_S
    disable_nagle_algorithm = True  # headers and body are two writes

    def log_message(self, format: str, *arguments: object) -> None:
        """Log nothing: a URL may hold the name of a key."""

    # -- access control -----------------------------------------------------------------------------------

    def is_authorized(self) -> bool:
        """Whether the request may be answered. If not, the refusal is sent here."""
        page = self.server.page
        if not page.password:
            # Any other name could be a DNS rebinding attack. A proxy may replace Host, but keeps the Origin of a POST.
            origins = self.headers.get_all("Origin", []) if self.command == "POST" else []
            urls = [f"//{self.headers.get('Host', '')}", *origins]
            if all(is_local(host_of(url)) for url in urls):
                return True
            self.answer(HTTPStatus.FORBIDDEN, b"Use the loopback address, or start without --no-password.\n")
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
        """Whether the request comes from our own page, and not from another site (CSRF).

        Another site can add a header only after a CORS preflight, which is never granted. Behind a proxy, Host need
        not be the page's, and plain HTTP has no Sec-Fetch-Site, so the page also states its origin in a header.
        """
        origin, host = self.headers.get("Origin"), self.headers.get("Host")
        return (
            self.headers.get(ACTION_HEADER) == "yes"
            and self.headers.get("Sec-Fetch-Site", "same-origin") == "same-origin"
            and origin in (None, f"http://{host}", f"https://{host}", self.headers.get(ORIGIN_HEADER))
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

    def has_body_within(self, limit_bytes: int) -> bool:
        """Whether the request declares an acceptable length. If not, the refusal is sent here."""
        length = self.headers.get("Content-Length", "")
        if length.isascii() and length.isdigit() and len(length) < 20 and int(length) <= limit_bytes:
            return True
        self.close_connection = True
        self.answer(HTTPStatus.BAD_REQUEST, b"Content-Length is missing or too large.\n")
        return False

    def begin_stream(self, kind: str, headers: dict[str, str] | None = None) -> None:
        """Begin a response that ends with the connection, and that nginx passes on without buffering."""
        self.close_connection = True
        self.send_response(HTTPStatus.OK)
        self.send_common_headers(kind)
        for name, value in {"Connection": "close", "X-Accel-Buffering": "no", **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
