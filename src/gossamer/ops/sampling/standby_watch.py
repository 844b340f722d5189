"""Finds out whether a system is a site of `gossamer standby`, and reads its status. Must not know the records' format.

Invariant: no round but the first waits for it. The requests read keys, so a server may hold them back, or close
the connection. They have their own connections and thread.

A server counts and logs a denied command. So a named user, who may lack the right to read keys, asks only if there
is a reason to expect a site.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Final, Protocol

from gossamer.ops.common import runtime
from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import Connect, SeveralPrimaries
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.data.dataset import DataError
from gossamer.ops.sampling.client_list import NEAR_LIMIT, clients_of
from gossamer.ops.sampling.followed import FollowedSystem
from gossamer.ops.sampling.probes import REFUSAL, RESULT
from gossamer.ops.sampling.samples import PRIMARY, NodeSample
from gossamer.ops.sampling.standby_view import STANDBY, Status, store, unknown_status

LOOK_PAUSE_S: Final = 60.0
READ_PAUSE_S: Final = 5.0
DENIED_PAUSE_S: Final = 3600.0
OVERDUE_S: Final = 10.0
FIRST_WAIT_S: Final = 2.0
FAILURES: Final = (Unreachable, Refused, DataError, SeveralPrimaries, OSError)


class StatusSource(Protocol):
    """See `standby/status.py`."""

    def has_records(self, primary: Address) -> bool: ...
    def read(self) -> Status: ...
    def close(self) -> None: ...


OpenSource = Callable[[Target, Connect], StatusSource]


def is_default_user(target: Target) -> bool:
    return target.access.user in ("", "default")


def has_copying_client(nodes: Sequence[NodeSample]) -> bool:
    return any(clients_of(node).standby_tools for node in nodes)


def would_answer(node: NodeSample) -> bool:
    """Whether a server is a primary that would serve another connection."""
    status = node.status
    is_full = (node.number("connected_clients") or 0) >= (node.number("maxclients") or 0) * NEAR_LIMIT > 0
    return status.is_primary and not (is_full or status.is_loading or status.quorum.is_unavailable)


def first_primary(system: FollowedSystem, nodes: Sequence[NodeSample]) -> Address | None:
    """The primary of slot 0, if it has keys, and would answer another connection."""
    for node in nodes:
        has_slot = node.info.get("cluster_state") == "ok" and any(first == 0 for first, _ in node.slots)
        if node.role != PRIMARY or "db0" not in node.fields or (system.kind == "cluster" and not has_slot):
            continue
        if would_answer(node):
            return next((each for each in system.addresses() if str(each) == node.address), None)
    return None


class SiteWatch:
    """One system. With `is_expected`, it is a problem if the system is no site."""

    def __init__(self, source: StatusSource, is_expected: bool) -> None:
        self.source = source
        self.is_expected = is_expected
        self.is_site = is_expected
        self.fields: dict[str, str] = {}
        self.attempt: Future[None] | None = None
        self.began_s = -math.inf
        self.denied_until_s = -math.inf
        self.denied_by: list[Address] = []  # the monitor takes these out of the applications' errors

    def read(self, primary: Address | None) -> None:
        """Update `fields`. With `primary`, ask that one first whether there is anything to read."""
        try:
            if primary is not None and not self.source.has_records(primary):
                return
            status = self.source.read()
            self.is_site = self.is_expected or status["role"] != "none"
            self.report(status)
        except FAILURES as error:  # if it is no site, other alerts report a server that fails
            self.report(unknown_status(str(error)))
            if isinstance(error, Refused) and error.is_denial():
                self.denied_until_s = runtime.monotonic() + DENIED_PAUSE_S
                if error.code() == "NOPERM":
                    self.denied_by.append(error.address)
                self.fields = self.fields or {REFUSAL + STANDBY.name: error.text}
            self.source.close()
        if not self.is_site:
            self.source.close()

    def report(self, status: Status) -> None:
        self.fields = {RESULT + STANDBY.name: json.dumps(status)} if self.is_site else {}

    def update(self, system: FollowedSystem, nodes: Sequence[NodeSample], pool: GrowingPool) -> None:
        """Begin a reading if one is due, and store the last result in the sample."""
        now, is_first = runtime.monotonic(), self.began_s == -math.inf
        if self.attempt is not None and self.attempt.done():
            attempt, self.attempt = self.attempt, None
            attempt.result()
        if self.attempt is not None and now - self.began_s > OVERDUE_S:
            self.report(unknown_status(TIMED_OUT))
        elif self.attempt is None and now - self.began_s >= READ_PAUSE_S and now >= self.denied_until_s:
            self.begin_reading(system, nodes, pool, now)
        if is_first and self.is_expected and self.attempt is not None:
            runtime.wait_for_futures([self.attempt], FIRST_WAIT_S)  # there may be only one sample
        store(nodes, self.fields)

    def begin_reading(
        self, system: FollowedSystem, nodes: Sequence[NodeSample], pool: GrowingPool, now: float
    ) -> None:
        """Read the status of a known site. For another system, look only now and then whether it has become one."""
        if self.is_site or has_copying_client(nodes):
            self.attempt, self.began_s = pool.submit(self.read, None), now
        elif now - self.began_s >= LOOK_PAUSE_S and is_default_user(system.target):
            if primary := first_primary(system, nodes):
                self.attempt, self.began_s = pool.submit(self.read, primary), now

    def close(self) -> None:
        if self.attempt is None:
            self.source.close()
        else:
            self.attempt.add_done_callback(lambda _: self.source.close())
