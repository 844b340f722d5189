"""Time, chance, connections, threads and signals: the one interface through which the tools get them.

The tools' simulator (tests/sim/tools/) replaces every name in `__all__`, and runs one thread at a time. So call these
as `runtime.sleep(...)`, and import none by name. `tests/test_layers.py` forbids the direct calls in `ops/`.

`gossamer cli PING` imports this module, so each function imports what it needs.
"""

from __future__ import annotations

import os
import time

from gossamer.ops.common.guard import check_change
from gossamer.system.connecting import connect_tcp

TYPE_CHECKING = False
if TYPE_CHECKING:
    import selectors
    import socket
    import threading
    from collections.abc import Callable, Iterable
    from concurrent.futures import Future
    from datetime import datetime
    from typing import Any

__all__ = [
    "connect",
    "handle_signals",
    "is_readable",
    "monotonic",
    "new_condition",
    "new_event",
    "new_future",
    "new_lock",
    "new_rlock",
    "new_selector",
    "new_semaphore",
    "new_signal_event",
    "new_thread",
    "resolve",
    "run_shell",
    "sleep",
    "token_hex",
    "unix_time",
    "wait_for_futures",
]

# -- time and chance ----------------------------------------------------------------------------------------


def monotonic() -> float:
    """Seconds, for durations and deadlines."""
    return time.monotonic()


def unix_time() -> float:
    return time.time()


def utc_now() -> datetime:
    from datetime import UTC, datetime

    return datetime.fromtimestamp(unix_time(), UTC)


def local_time_text() -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(unix_time()))


def sleep(seconds: float) -> None:
    time.sleep(seconds)


def token_hex(size_bytes: int) -> str:
    """Unpredictable bytes, as hexadecimal digits."""
    return os.urandom(size_bytes).hex()


# -- connections --------------------------------------------------------------------------------------------


def resolve(host: str) -> list[str]:
    """The IP addresses of a name, in the system's order. Raises socket.gaierror and UnicodeError."""
    import socket

    return [str(entry[4][0]) for entry in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]


def connect(host: str, port: int, timeout_s: float) -> socket.socket:
    """Raises OSError and UnicodeError."""
    return connect_tcp(host, port, timeout_s)


def is_readable(sock: socket.socket, timeout_s: float) -> bool:
    from gossamer.system.sockets import is_ready

    return is_ready(sock, timeout_s)


def new_selector() -> selectors.BaseSelector:
    import selectors

    return selectors.DefaultSelector()


# -- threads ------------------------------------------------------------------------------------------------


def new_thread(
    target: Callable[..., object],
    args: Iterable[object] = (),
    name: str | None = None,
    daemon: bool | None = None,
) -> threading.Thread:
    """A thread that has not started yet."""
    import threading

    return threading.Thread(target=target, args=args, name=name, daemon=daemon)


def new_lock() -> threading.Lock:
    import threading

    return threading.Lock()


def new_rlock() -> threading.RLock:
    import threading

    return threading.RLock()


def new_semaphore(count: int) -> threading.BoundedSemaphore:
    import threading

    return threading.BoundedSemaphore(count)


def new_event() -> threading.Event:
    import threading

    return threading.Event()


def new_condition() -> threading.Condition:
    import threading

    return threading.Condition()


def new_future() -> Future[Any]:
    from concurrent.futures import Future

    return Future()


def wait_for_futures(
    futures: Iterable[Future[Any]], timeout_s: float | None = None, until_error: bool = False
) -> set[Future[Any]]:
    """Wait until all are done, or with `until_error` until one has failed. Returns those that are done."""
    from concurrent.futures import ALL_COMPLETED, FIRST_EXCEPTION, wait

    return wait(futures, timeout_s, FIRST_EXCEPTION if until_error else ALL_COMPLETED).done


# -- the process --------------------------------------------------------------------------------------------


def new_signal_event() -> threading.Event:
    """An event that a signal handler can set while the main thread waits for it."""
    from gossamer.system.events import InterruptibleEvent

    return InterruptibleEvent()


def handle_signals(names: Iterable[str], handler: Callable[[], object]) -> Callable[[], None]:
    """Call the handler at each of these signals. Returns a function that restores the previous handlers.

    Only the main thread receives signals, so in another this does nothing. Under `nohup`, SIGHUP stays ignored.
    """
    import signal
    import threading
    from contextlib import ExitStack

    from gossamer.system.signals import signals_named

    previous = ExitStack()
    if threading.current_thread() is threading.main_thread():
        for number in signals_named(*names):
            if number in signals_named("SIGHUP") and signal.getsignal(number) == signal.SIG_IGN:
                continue
            previous.callback(signal.signal, number, signal.signal(number, lambda *_: handler()))
    return previous.close


def run_shell(command: str) -> int:
    """Run a user's command without input. Returns its exit status."""
    import subprocess

    check_change(f"run {command}")
    return subprocess.run(command, shell=True, stdin=subprocess.DEVNULL, check=False).returncode
