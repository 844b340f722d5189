"""Reuses the servers of garbage-collected fakeredis clients, if they can be emptied (runtime/baseline.py)."""

from __future__ import annotations

import os

from gossamer.testing.runtime.baseline import Baseline
from gossamer.testing.server import Server

POOL_MAX = 2
server_pool: list[Reusable] = []


class Reusable:
    """A started server with the default configuration of a fake server."""

    def __init__(self, compat: str) -> None:
        self.compat = compat
        self.server = Server(compat=compat, allow_newer_data="yes").start()
        self.baseline = Baseline(self.server.running())

    def release(self) -> None:
        """The server is no longer referenced: empty it for the next client, or stop it."""
        if not self.baseline.is_restorable():
            self.server.stop()
            return
        with self.server.runtime.lock:
            self.baseline.restore()
        # A new server has a random seed too.
        self.server.running().server.engine.state.rng.seed(int.from_bytes(os.urandom(7)))
        server_pool.append(self)
        for surplus in server_pool[:-POOL_MAX]:
            if surplus.claim():
                surplus.server.stop()

    def claim(self) -> bool:
        """Take it out of the pool. No lock guards that: the garbage collector may call release() at any moment."""
        try:
            server_pool.remove(self)
        except ValueError:
            return False  # another thread was faster
        return True


def acquire(compat: str) -> Reusable:
    """An empty server."""
    for spare in server_pool[::-1]:
        if spare.compat == compat and spare.claim():
            spare.baseline.renew()
            return spare
    return Reusable(compat)
