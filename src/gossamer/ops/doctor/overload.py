"""Tells an overloaded server from one that hangs, when one round of its event loop takes many seconds.

A sample needs several such rounds. So each slow server also gets one pipeline, which it can answer in a single round.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, encode
from gossamer.ops.common.console import printable
from gossamer.ops.common.passwords import current
from gossamer.ops.common.reports import Info
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.rules.availability import CHECK_PROCESS, cutting_off
from gossamer.ops.diagnosis.rules.costly_counts import COSTS
from gossamer.ops.diagnosis.rules.latency import advice, costliest, culprit
from gossamer.ops.diagnosis.server_view import RECENT_S, Server, command_text, duration, of_application
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.diagnosis.window import Window, part_of
from gossamer.ops.sampling.local_host import connection_holders, cpu_time_s, listening_process, sockets_at
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.monitor_link import MonitorLink
from gossamer.ops.sampling.samples import SENTINEL, SLOW, NodeSample, Sample
from gossamer.ops.sampling.slow_log import ENTRIES, SLOW_LOG, slow_commands

LONG_PATIENCE_S: Final = 60.0
COMPUTING_SHARE: Final = 0.05  # of a core; the host may be overloaded too
COSTLY_S: Final = 2.0  # a command that has taken less in total does not explain the delay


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
            requests.insert(0, ["AUTH", *([access.user] if access.user else []), current(access.password)])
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


class OverloadWatch:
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

    def explained(self, alert: Finding, sample: Sample) -> Finding:
        node = next((each for each in sample.nodes if each.address == alert.where and each.is_working), None)
        if node is None or alert.kind != "slow-answers":
            return alert
        server = self.servers[node.address]
        sign = "Its process is computing" if server.is_computing() else "It has answered during this run"
        holders = connection_holders(node, server.sockets, without_own=True) if server.sockets else ""
        alert = replace(
            alert,
            why=f"{sign}, but requests wait for many seconds. A restart would lose what is only in its memory.",
            who=printable(holders and f"connections: {holders}"),
            steps=(cutting_off(node), CHECK_PROCESS),
        )
        return with_costly_command(alert, server.answer) if server.answer else alert


def with_costly_command(alert: Finding, answer: NodeSample) -> Finding:
    """One answer has no rates. The slow log's recent entries name the command, or else the totals do."""
    window = Window()
    window.add(Sample(answer.at, nodes=[answer]))
    server = Server(window, answer)
    totals_us = {
        name.removeprefix("cmdstat_"): part_of(text, "usec")
        for name, text in answer.fields.items()
        if name.startswith("cmdstat_")
    }
    costly = {
        command_text(name): name for name in of_application(totals_us) if totals_us[name] >= COSTLY_S * 1e6
    }
    if not costly:
        return alert
    recent = (each for each in slow_commands(answer) or [] if server.our_time(each.at) > answer.at - RECENT_S)
    logged = costliest([each for each in recent if each.command in costly])
    name = costly[logged[0].command] if logged else max(costly.values(), key=totals_us.__getitem__)
    command = command_text(name)
    why = (
        f"{alert.why} In total, "
        f"{number_of(server.total(name), 'call')} of {command} took {duration(totals_us[name] / 1e6)}."
    )
    step = advice(server, command)[0]
    for cost in COSTS:
        if name in cost.commands.split() and not cost.needs and server.number(cost.name) >= cost.least:
            why += f" {cost.name} is {server.number(cost.name):.0f}. {cost.reason}."
            step = Step(str(cost.repair))
    who = culprit(logged) if logged else "; ".join(filter(None, (f"probably {command}", alert.who)))
    steps = (cutting_off(answer),) if logged else alert.steps
    return replace(
        alert, why=printable(why), who=printable(who), steps=(*steps, replace(step, phase=PREVENT))
    )
