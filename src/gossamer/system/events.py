"""An event that a signal handler can set while the main thread waits for it."""

import math
import threading
import time

from gossamer.system.kind import IS_WINDOWS
from gossamer.system.signals import INTERRUPT_CHECK_S


class InterruptibleEvent(threading.Event):
    """On Windows it waits in short steps, because a handler does not run during a wait."""

    def wait(self, timeout: float | None = None) -> bool:
        if not IS_WINDOWS:
            return super().wait(timeout)
        deadline_s = math.inf if timeout is None else time.monotonic() + timeout
        while not self.is_set() and (left_s := deadline_s - time.monotonic()) > 0:
            time.sleep(min(left_s, INTERRUPT_CHECK_S / 4))
        return self.is_set()
