"""The sockets of freed clients that are still to be closed, because one iteration has freed thousands."""

import socket
from collections import deque
from collections.abc import Callable
from typing import final

from gossamer.engine.deferring.budgets import SHORT, Budget
from gossamer.engine.engine import Engine

LastWords = Callable[[], bytes]  # gives TLS's close_notify alert


def close_socket(sock: socket.socket, last_words: LastWords | None) -> None:
    if last_words is not None:
        try:
            sock.send(last_words())
        except OSError:
            pass  # the peer is gone or not reading, so the alert does not matter
    sock.close()


@final
class Closing:
    def __init__(self, engine: Engine) -> None:
        self.engine: Engine = engine
        self.sockets: deque[tuple[socket.socket, LastWords | None]] = deque()
        self.budget: Budget = Budget(engine.loop_state.budgets, SHORT)

    def close(self, sock: socket.socket, last_words: LastWords | None) -> None:
        """Close a socket now or, if this iteration has closed its share, in a later one."""
        if not self.sockets and self.budget.start_step():
            close_socket(sock, last_words)
            self.budget.stop()
            return
        if not self.sockets:
            self.engine.loop_state.add_work(self.close_some)
        self.sockets.append((sock, last_words))

    def close_some(self) -> bool:
        return len(self.sockets) > 0 and self.budget.repeat(self.close_next)

    def close_next(self) -> bool:
        sock, last_words = self.sockets.popleft()
        close_socket(sock, last_words)
        return len(self.sockets) > 0

    def finish(self) -> None:
        """Close all of them, because the next iteration may be long in coming."""
        while self.sockets:
            self.close_next()
