"""Expiry as tests for fakeredis expect it: after `sleep(ttl)` the key is gone.

Redis keeps a key until the end of the millisecond in which it expires, and counts it in DBSIZE until its expire cycle
finds it. fakeredis measures in fractions of a millisecond, and removes expired keys before it counts. So a request
that arrives in the last millisecond of a key or field waits for the end of that millisecond, and then everything that
has expired is removed. The stored times are not changed, so TTL and PTTL reply as on Redis.
"""

from __future__ import annotations

from gossamer.keyspace.keyspace import Keyspace
from gossamer.server.clock import monotonic_s
from gossamer.testing.runtime.runtime import DataInstance, Instance


class PromptExpiry:
    """Runs before each iteration of a fake server's event loop."""

    def __init__(self) -> None:
        # No command sets an expire time in the current millisecond, so one check suffices.
        self.checked_ms = 0

    def before_iteration(self, instance: Instance) -> None:
        clock = instance.runtime.clock
        clock.wake_us()
        now_us = clock.unix_us()
        now_ms = now_us // 1000
        if now_ms == self.checked_ms:
            return
        self.checked_ms = now_ms
        if not (
            isinstance(instance, DataInstance) and may_expire_by(instance.server.engine.keyspace, now_ms)
        ):
            return
        until_s = monotonic_s() + (1001 - now_us % 1000) / 1_000_000
        while monotonic_s() < until_s:  # not time.sleep(), which tests replace and gevent turns into a switch
            pass
        # A frozen clock has not moved, and then fakeredis keeps a key at its exact expire time too. Otherwise the keys
        # of the new millisecond are removed as well, or a steady stream of expiring keys would delay every request.
        clock.wake_us()
        instance.expire_due(includes_now=clock.unix_us() // 1000 > now_ms)


def may_expire_by(keyspace: Keyspace, now_ms: int) -> bool:
    used = keyspace.databases[: keyspace.state.used_databases]
    return any(database.may_expire_by(now_ms) for database in used)
