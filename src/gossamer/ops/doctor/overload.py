"""Tells an overloaded server from one that hangs, when one round of its event loop takes many seconds.

A sample needs several such rounds. So each slow server also gets one pipeline, which it can answer in a single round.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, encode
from gossamer.ops.common.passwords import current
from gossamer.ops.common.reports import Info
from gossamer.ops.diagnosis.evidence import Overload
from gossamer.ops.sampling.local_host import connection_holders, cpu_time_s, listening_process, sockets_at
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.monitor_link import MonitorLink
from gossamer.ops.sampling.samples import SENTINEL, SLOW, NodeSample, Sample
from gossamer.ops.sampling.slow_log import ENTRIES, SLOW_LOG

LONG_PATIENCE_S: Final = 60.0
COMPUTING_SHARE: Final = 0.05  # of a core; the host may be overloaded too


class SlowServer:
    """What a server has done since it was first seen to be slow."""

    def __init__(self, monitor: Monitor, node: NodeSample) -> None:
        self.link: MonitorLink = monitor.find(node.address)
        self.began = runtime.monotonic()
        self.replies: list[Reply] = []
        self.answer: NodeSample | None = None
        self.request = monitor.pool.submit(self.ask)
        is_direct = self.link.address.port and not self.link.access.via
        self.sockets = sockets_at({self.link.address.port}) if is_direct else []
        self.process = listening_process(node, self.sockets) if self.sockets else None
        self.first_cpu_s = cpu_time_s(self.process) if self.process else None

    def ask(self) -> None:
        address, access = self.link.address, self.link.access
        requests = [["INFO", "all"], ["SLOWLOG", "GET", str(ENTRIES)]]
        if access.user or access.password:
            user = [access.user] if access.user else []
            requests.insert(0, ["AUTH", *user, current(access.password)])
        with (
            suppress(Unreachable, Refused),  # the samples report both
            Connection(address, access.without_login(), LONG_PATIENCE_S) as connection,
        ):
            connection.send_bytes(b"".join(map(encode, requests)))
            while len(self.replies) < len(requests):
                self.replies += connection.receive_arrived()
            if isinstance(info := self.replies[-2], bytes):
                fields = dict(Info.parse(info, address).items()) | SLOW_LOG.fields(self.replies[-1:])
                self.answer = NodeSample(str(address), at=runtime.unix_time(), fields=fields)

    def is_computing(self) -> bool:
        cpu_s = cpu_time_s(self.process) if self.process else None
        if cpu_s is None or self.first_cpu_s is None:
            return False
        return cpu_s - self.first_cpu_s > (runtime.monotonic() - self.began) * COMPUTING_SHARE

    def is_working(self) -> bool:
        has_answered_monitor = (self.link.waiting_since or 0) > self.began
        return bool(self.replies) or has_answered_monitor or self.is_computing()

    def overload(self, node: NodeSample) -> Overload:
        holders = connection_holders(node, self.sockets, without_own=True) if self.sockets else ""
        return Overload(self.is_computing(), holders, self.answer)


class OverloadWatch:
    """Follows the slow servers during one run of the doctor."""

    def __init__(self, monitor: Monitor, tell: Callable[[str], None]) -> None:
        self.monitor, self.tell = monitor, tell
        self.servers: dict[str, SlowServer] = {}

    def add(self, nodes: Sequence[NodeSample]) -> None:
        for node in nodes:
            if node.state == SLOW and node.role != SENTINEL and node.address not in self.servers:
                self.servers[node.address] = SlowServer(self.monitor, node)

    def mark_working(self, sample: Sample) -> None:
        """Mark the silent servers that have shown signs of life, and wait for their pipelines."""
        for node in sample.nodes:
            if node.state == SLOW and (server := self.servers.get(node.address)) and server.is_working():
                node.is_working = True
                left_s = server.began + LONG_PATIENCE_S - runtime.monotonic()
                if left_s > 0 and not server.request.done():
                    self.tell(f"{node.address} is busy. Waiting up to {left_s:.0f} s more for its answer.")
                    runtime.wait_for_futures([server.request], left_s)

    def overloads(self, sample: Sample) -> dict[str, Overload]:
        """What is known about the working servers of a sample, by their addresses."""
        return {
            node.address: self.servers[node.address].overload(node)
            for node in sample.nodes
            if node.is_working
        }
