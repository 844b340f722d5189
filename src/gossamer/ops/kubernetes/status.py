"""A pod's HTTP endpoint, for the kubelet's probes and for its peers. It changes nothing, and shows no data.

A probe costs no process and no request to the server: the main loop keeps the answers up to date.
"""

from __future__ import annotations

import json
import socket
import socketserver
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.kubernetes.decisions import RUNNING, WAITING

SILENT_S: Final = 15.0  # a server that has not answered for this long is not ready
HUNG_S: Final = 300.0
REPORTED: Final = ("name", "node", "phase", "has_files", "is_config_rejected")  # by /status


@dataclass
class Status:
    """What the endpoint reports."""

    name: str
    node: str = ""
    has_files: bool = False
    is_config_rejected: bool = False  # the child has the last configuration that worked instead
    phase: str = WAITING
    unready: str = "starting"  # why the pod is not ready
    answered_s: float = field(default_factory=lambda: runtime.monotonic())

    def reply(self, path: str) -> tuple[int, str]:
        silent_s = runtime.monotonic() - self.answered_s if self.phase == RUNNING else 0.0
        silence = f"the server has not answered for {silent_s:.0f} s"
        if path == "/ready":
            reason = silence if silent_s > SILENT_S else self.unready
            return (503, reason) if reason else (200, "ready")
        if path == "/live":  # only silence counts: loading, and waiting for peers, may take any time
            return (503, silence) if silent_s > HUNG_S else (200, "alive")
        if path == "/status":
            return 200, json.dumps({key: getattr(self, key) for key in REPORTED})
        return 404, "not found"


def serve_status(status: Status, host: str, port: int) -> None:
    """Answer in the background until the process ends."""

    class Handler(BaseHTTPRequestHandler):
        timeout = 5

        def do_GET(self) -> None:
            code, text = status.reply(self.path)
            body = f"{text}\n".encode("utf-8", "replace")
            self.send_response_only(code)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            """Log nothing: probes would fill the log."""

    class Server(socketserver.ThreadingTCPServer):
        address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        allow_reuse_address = daemon_threads = True
        request_queue_size = 64

        def handle_error(self, request: object, client_address: object) -> None:
            """Ignore errors, such as a client that has disconnected."""

    runtime.new_thread(target=Server((host, port), Handler).serve_forever, daemon=True).start()
