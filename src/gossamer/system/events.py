"""An event that a signal handler can set while the main thread waits for it."""

import math
import threading
import time
from contextlib import suppress
from queue import Empty, SimpleQueue

from gossamer.system.signals import INTERRUPT_CHECK_S


class InterruptibleEvent(threading.Event):
    """It has no lock, because a handler would wait for ever for one that the interrupted thread holds."""

    def __init__(self) -> None:
        super().__init__()
        self.flag = False
        self.waiters: list[SimpleQueue[None]] = []

    def is_set(self) -> bool:
        return self.flag

    def set(self) -> None:
        self.flag = True
        for waiter in self.waiters.copy():
            waiter.put(None)  # reentrant

    def clear(self) -> None:
        self.flag = False

    def wait(self, timeout: float | None = None) -> bool:
        """It waits in steps: a signal that arrives in another thread, as on Windows, interrupts no wait."""
        deadline_s = math.inf if timeout is None else time.monotonic() + timeout
        waiter: SimpleQueue[None] = SimpleQueue()
        self.waiters.append(waiter)
        try:
            while not self.flag and (left_s := deadline_s - time.monotonic()) > 0:
                with suppress(Empty):
                    waiter.get(timeout=min(left_s, INTERRUPT_CHECK_S))
        finally:
            self.waiters.remove(waiter)
        return self.flag
