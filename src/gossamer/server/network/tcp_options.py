"""TCP_NODELAY and keepalive for the sockets of clients.

On Linux an accepted socket inherits them from its listener, which saves five system calls per connection.
"""

import socket
import sys
from typing import Final

KEEPALIVE_MAX_S: Final = 32767  # the largest value that Linux accepts
INHERITS: Final[bool] = sys.platform == "linux"
TCP: Final = int(socket.IPPROTO_TCP)
KEEPIDLE: Final[int] = getattr(socket, "TCP_KEEPIDLE", 0)


def tune(sock: socket.socket, keepalive_s: int) -> None:
    """Set TCP_NODELAY, and keepalive unless it is 0. Either may fail."""
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if keepalive_s:
            set_keepalive(sock, min(keepalive_s, KEEPALIVE_MAX_S))
    except OSError:
        return  # its peer may be gone already


def set_keepalive(sock: socket.socket, interval_s: int) -> None:
    """Enable TCP keepalive: after `interval_s` idle seconds, send three probes `interval_s` / 3 apart."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # its name on macOS
    for name, value in ((idle, interval_s), ("TCP_KEEPINTVL", max(1, interval_s // 3)), ("TCP_KEEPCNT", 3)):
        if hasattr(socket, name):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def tune_listener(sock: socket.socket, keepalive_s: int) -> None:
    """Set the options that the sockets accepted from now on inherit."""
    if INHERITS:
        tune(sock, keepalive_s)
        if not keepalive_s:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)


def has_inherited(sock: socket.socket, keepalive_s: int) -> bool:
    """Whether an accepted socket inherited its options. One that connected before the listener was tuned did not."""
    if not (INHERITS and keepalive_s):
        return False
    try:
        return sock.getsockopt(TCP, KEEPIDLE) == keepalive_s
    except OSError:
        return False
