"""Keeps the program's signal handlers from interrupting a server that runs in the main thread.

Python may run a handler between any two instructions. One that raises (Ctrl-C, a test timeout) would leave a
command half done, or be mistaken for a server bug. So handlers are deferred until the server has finished. Masking
the signals is not enough: another thread can receive them, and the handler still runs in the main thread.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any, TypeVar

T = TypeVar("T")
NAMES = "SIGINT SIGTERM SIGALRM SIGHUP SIGQUIT SIGUSR1 SIGUSR2 SIGVTALRM SIGPROF SIGBREAK".split()
NUMBERS = [int(getattr(signal, name)) for name in NAMES if hasattr(signal, name)]
# Bypass the `signal` module: its enum wrappers take longer than a command.
get_handler, set_handler = sys.modules["_signal"].getsignal, sys.modules["_signal"].signal


class SignalDeferral:
    """Defers the signals that arrive while one server runs.

    While `takes_long()` is true, as during a script, a handler runs immediately and only its exception is deferred;
    `abort()` then ends the work early.
    """

    def __init__(self, takes_long: Callable[[], bool], abort: Callable[[], None]) -> None:
        self.takes_long = takes_long
        self.abort = abort
        self.handlers: dict[int, Any] = {}
        self.deferred: list[tuple[int, FrameType | None]] = []
        self.raised: BaseException | None = None
        self.is_up = False  # run() is active, so signals are deferred

    def run(self, call: Callable[[], T]) -> T:
        replaced = []
        try:
            self.is_up = True
            for number in NUMBERS:
                handler = get_handler(number)
                if callable(handler) and handler is not self:
                    self.handlers[number] = handler
                    replaced.append(number)
                    try:
                        set_handler(number, self)
                    except ValueError:  # not the main thread: no handler runs here
                        break
            return call()
        finally:
            try:
                for number in replaced:
                    if get_handler(number) is self:
                        set_handler(number, self.handlers[number])
            finally:
                self.is_up = False
            if self.deferred:
                self.deliver()
            if self.raised is not None:
                raised, self.raised = self.raised, None
                raise raised

    def __call__(self, number: int, frame: FrameType | None) -> None:
        is_repeated = number == signal.SIGINT and any(number == earlier for earlier, _ in self.deferred)
        if is_repeated or not self.is_up:  # a second Ctrl-C interrupts anything
            self.handlers[number](number, frame)
            return
        self.deferred.append((number, frame))
        if self.takes_long():
            self.deliver()

    def deliver(self) -> bool:
        """Run the deferred handlers now; returns whether one raised."""
        while self.deferred:
            number, frame = self.deferred.pop(0)
            try:
                self.handlers[number](number, frame)
            except BaseException as error:
                self.raised = self.raised or error
        if self.raised is not None:
            self.abort()
        return self.raised is not None
