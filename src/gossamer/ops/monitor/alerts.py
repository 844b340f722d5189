"""Alerts: sentences that say what is wrong, why, and how to fix it.

Owns the thresholds, and what has to be remembered from earlier samples: roles, lags, and lost links to
primaries. Time is taken from the samples, so a recording gives the same alerts as the live system did. Must
not know how alerts are shown.

A sample (`samples.py`) holds the INFO of all servers at one moment; a row (`rows.py`) holds one server's statistics.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise
from typing import Final

from gossamer.base.limits import REPLICA_HARD_BYTES
from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.client import LOGIN_REFUSED
from gossamer.ops.common.discovery import OTHER_SERVER
from gossamer.ops.monitor.alert import CRITICAL, NOTICE, WARNING, Alert
from gossamer.ops.monitor.followed import NOT_CONNECTED
from gossamer.ops.monitor.rows import Row
from gossamer.ops.monitor.samples import PRIMARY, REPLICA, NodeSample, Sample
from gossamer.ops.monitor.steps import Step
from gossamer.ops.monitor.symptoms import server_rules, system_rules
from gossamer.ops.monitor.symptoms.availability import refusal_alert, with_cause_of_hang
from gossamer.ops.monitor.symptoms.causes import causes_first, systems_of
from gossamer.ops.monitor.symptoms.changed_settings import with_changed_settings
from gossamer.ops.monitor.symptoms.lost_data import LostData
from gossamer.ops.monitor.symptoms.recovery import with_recovery
from gossamer.ops.monitor.symptoms.replica_links import unreachable
from gossamer.ops.monitor.symptoms.roles import with_outage
from gossamer.ops.monitor.symptoms.server_view import Server
from gossamer.ops.monitor.symptoms.sites import with_sites
from gossamer.ops.monitor.symptoms.window import Window

LAG_MIN_BYTES: Final = 1 << 20
LAG_GROWS_TIMES: Final = 3
REMEMBER_S: Final = 600.0  # how long a failover or a lost link is shown
PROVE_RUNNING: Final = ("certificate", "announced")  # these say why a running server does not answer us


class AlertEvaluator:
    """Finds the alerts of each sample. Samples must come in the order of time."""

    def __init__(self) -> None:
        self.window = Window()
        self.lost_data = LostData()
        self.roles: dict[str, str] = {}
        self.primaries: dict[tuple[str, int], str] = {}  # shard -> its last primary that answered
        self.lags: dict[str, deque[float]] = {}
        self.unlinked_since: dict[str, float] = {}  # when a replica lost its link to the primary
        self.events: list[Alert] = []  # past events, which stay visible for REMEMBER_S
        self.since: dict[tuple[str, str], float] = {}
        self.offsets: dict[str, float] = {}  # where a replica was in the stream when it last had its link
        self.explained_at: dict[tuple[str, str], float] = {}  # by system and error code
        self.present: set[str] = set()  # the addresses of the last sample

    def evaluate(self, sample: Sample, rows: list[Row]) -> list[Alert]:
        """All current alerts, the most severe first, but causes before their consequences."""
        self.window.add(sample)
        self.notice_failovers(sample)
        present = {node.address for node in sample.nodes}
        for by_address in (self.roles, self.lags, self.unlinked_since, self.offsets):
            for address in by_address.keys() - present:
                del by_address[address]
        alerts: list[Alert] = []
        for node, row in zip(sample.nodes, rows, strict=True):
            # A server that this sample has discovered was not asked yet.
            if node.problem != NOT_CONNECTED or node.address in self.present or not self.present:
                alerts += self.of_server(node, row, sample)
        self.present = present
        for rule in (*server_rules.RULES, *system_rules.RULES, self.lost_data.alerts):
            alerts += rule(self.window)
        alerts += server_rules.other_errors(self.window, self.explained(alerts), system_rules.NORMAL_ERRORS)
        running = {alert.where for alert in alerts if alert.kind in PROVE_RUNNING}
        alerts = [alert for alert in alerts if alert.kind != "down" or alert.where not in running]
        alerts = [self.dated(alert, sample.at) for alert in with_sites(alerts, sample)]
        alerts = with_recovery([with_changed_settings(alert, self.window) for alert in alerts], sample)
        self.since = {(alert.kind, alert.where): alert.since for alert in alerts}
        self.events = [alert for alert in self.events if sample.at - alert.since < REMEMBER_S]
        return causes_first(alerts + self.events, sample)

    def explained(self, alerts: list[Alert]) -> dict[str, set[str]]:
        """The error codes by system. An alert that has ended explains them while the window reaches back to it."""
        first, latest = self.window.samples[0], self.window.latest
        self.explained_at = {key: at for key, at in self.explained_at.items() if first.at <= at <= latest.at}
        for alert, system in zip(alerts, systems_of(alerts, latest), strict=True):
            self.explained_at |= {(system, code): latest.at for code in alert.explains}
        codes: dict[str, set[str]] = {}
        for system, code in self.explained_at:
            codes.setdefault(system, set()).add(code)
        return codes

    def dated(self, alert: Alert, now: float) -> Alert:
        """Unless the rule knows when it began, an alert has the earliest time that is known."""
        if alert.since and not alert.is_lower_bound:
            return alert
        since = min(alert.since or now, self.since.get((alert.kind, alert.where), now))
        return replace(alert, since=since, is_lower_bound=True)

    def of_server(self, node: NodeSample, row: Row, sample: Sample) -> Iterator[Alert]:
        if node.problem == OTHER_SERVER:
            return  # see addresses.py
        if row.state == "down":
            kind = kind_of(node, sample)
            alert = refusal_alert(node) or unreachable(node, sample) or self.down(node, kind)
            yield with_outage(with_cause_of_hang(alert, node, self.window), node, sample)
        else:
            yield from self.lag(row)
        if node.role == REPLICA:
            yield from self.backlog(node, sample)
        else:  # its place in the stream as a replica says nothing about its next synchronization
            self.offsets.pop(node.address, None)
            self.unlinked_since.pop(node.address, None)

    def down(self, node: NodeSample, kind: str) -> Alert:
        if node.problem.startswith(LOGIN_REFUSED):
            remedy = "Check the user and the password; for tokens that expire, use password-command"
            shard = self.window.latest.shards[node.system, node.shard]
            if other := next((each for each in shard if each.fields), None):
                remedy = (
                    f"Give {node.address} the users and passwords of {other.address}, which accepts this login, "
                    "in addition to those that its clients use"
                )
            return Alert(
                CRITICAL, "login", node.address, "The server refuses the monitor's login",
                f"{node.problem.partition(': ')[2].rstrip('.')}. The server is running; its state is unknown.",
                steps=(Step(remedy),),
            )  # fmt: skip
        if kind == "cluster" and node.role == PRIMARY and not node.slots:
            return Alert(
                WARNING, "down", node.address, "This server does not answer", f"{node.problem}. It serves no slots."
            )  # fmt: skip
        if not kind and len(self.window.latest.systems) > 1:
            why = f"{node.problem}. No other server names it, so its role is unknown."
            return Alert(CRITICAL, "down", node.address, "This server does not answer", why)
        primary = self.primaries.get((node.system, node.shard))
        if node.role == PRIMARY and (
            primary in (None, node.address) or self.roles.get(primary or "") == REPLICA
        ):
            return Alert(
                CRITICAL, "down", node.address, "The primary does not answer",
                f"{node.problem}. No replica has taken its place: writes to its keys fail.",
            )  # fmt: skip
        return Alert(WARNING, "down", node.address, f"This {node.role} does not answer", f"{node.problem}.")

    def notice_failovers(self, sample: Sample) -> None:
        for node in sample.nodes:
            if not node.fields or node.role not in (PRIMARY, REPLICA):
                continue
            quorum = node.status.quorum
            if node.role == PRIMARY and quorum.is_self_electing and not quorum.is_leading:
                continue  # a member that has not found its primary yet, or has not won its election
            shard = (node.system, node.shard)
            if node.role == PRIMARY:
                former = self.primaries.get(shard)
                if former not in (None, node.address) and self.roles.get(node.address) == REPLICA:
                    text = "Became the primary by a failover"
                    why = f"It took the place of {former} in shard {node.shard}."
                    self.events.append(Alert(NOTICE, "failover", node.address, text, why, sample.at))
                if former is None or REPLICA in (self.roles.get(node.address), self.roles.get(former)):
                    self.primaries[shard] = node.address
            self.roles[node.address] = node.role

    def lag(self, row: Row) -> Iterator[Alert]:
        """An alert if the replica is far behind, or has fallen further behind with each sample."""
        if row.lag_bytes is None:
            self.lags.pop(row.address, None)
            return
        lags = self.lags.setdefault(row.address, deque(maxlen=LAG_GROWS_TIMES + 1))
        lags.append(row.lag_bytes)
        grows = len(lags) > LAG_GROWS_TIMES and all(a < b for a, b in pairwise(lags))
        if grows and row.lag_bytes >= LAG_MIN_BYTES:
            why = (
                f"It lacks {size_text(row.lag_bytes)}, "
                f"{size_text(row.lag_bytes - lags[0])} more than {LAG_GROWS_TIMES} samples "
                "ago. Its network or CPU does not keep up with the writes."
            )
            steps = (Step(f"Give {row.address} as much bandwidth and CPU as its primary"),)
            yield Alert(WARNING, "lag", row.address, "Replication lag is growing", why, steps=steps)
        elif row.state == "ok" and min(lags) >= REPLICA_HARD_BYTES:
            why = f"It lacks {size_text(row.lag_bytes)}, so its reads are stale."
            steps = (Step(f"Wait until {row.address} has caught up before you stop its primary"),)
            yield Alert(WARNING, "lag", row.address, "The replica is far behind", why, steps=steps)

    def backlog(self, node: NodeSample, sample: Sample) -> Iterator[Alert]:
        """An alert if the primary's backlog is too short for what the replica missed without its link."""
        primary = sample.primary_of(node)
        is_linked = node.status.is_linked
        if node.address not in self.unlinked_since:
            if is_linked and (offset := node.status.known_offset) is not None:
                self.offsets[node.address] = offset
            elif not is_linked and node.address in self.offsets:
                self.unlinked_since[node.address] = sample.at
            return
        if primary is None or primary.status.known_offset is None:
            return
        unlinked_s = sample.at - self.unlinked_since[node.address]
        missed = primary.status.offset - self.offsets[node.address]
        kept = primary.status.kept_bytes_for(node.status)
        if is_linked:
            del self.unlinked_since[node.address]
        if kept is None or missed <= kept:
            return
        setting = primary.status.backlog_directive_for(node.status)
        alert = Alert(
            WARNING, "backlog", node.address, "The backlog is too small for the last disconnection",
            f"In the {unlinked_s:.0f} s without its primary it missed {size_text(missed)}; {primary.address} "
            f"keeps {size_text(kept)}, so a full synchronisation is needed. "
            f"A {setting} above {size_text(missed)} avoids that.",
            sample.at,
            steps=Server(self.window, primary).config_set(setting, f"{(int(2 * missed) >> 20) + 1}mb"),
        )  # fmt: skip
        if is_linked:
            self.events.append(alert)
        else:
            yield alert


def kind_of(node: NodeSample, sample: Sample) -> str:
    """The kind of a server's system. Servers that the user listed, without discovery, count as single."""
    return next((system.kind for system in sample.systems if system.name == node.system), "single")
