"""The pod of a server under Sentinels. `decisions.py` says when it may start as the primary, or be promoted.

A replica has replica-priority 0, so that it is not promoted, in three cases: before its first sync, while it lags
behind a serving primary, and while it stops.
"""

from __future__ import annotations

import io
import threading
from typing import Final

from gossamer.ops.admin.failover.plan import FailoverRequest
from gossamer.ops.admin.failover.runner import run_failover
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, SessionOptions, Stop
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.kubernetes.api import Api
from gossamer.ops.kubernetes.config_files import Directive
from gossamer.ops.kubernetes.decisions import STOPPING, Peer, may_replace_primary, why_not_primary
from gossamer.ops.kubernetes.peers import with_status
from gossamer.ops.kubernetes.release import Release, connect, log
from gossamer.ops.kubernetes.role_label import RoleLabel
from gossamer.ops.kubernetes.server_pod import CATCHING_UP, ReplicatedPod
from gossamer.ops.kubernetes.supervisor import LINGER_S, NotReadyToStart, Pod
from gossamer.ops.kubernetes.write_fence import WriteFence

PRIORITY: Final = 100
BEHIND_S: Final = 3.0  # time without a link before a replica counts as behind; longer than a reconnect
HANDOVER_STEP_S: Final = 15.0  # Sentinels read a replica's priority every 10 s


class MonitoredPod(ReplicatedPod):
    """A primary or a replica, as the Sentinels decide."""

    def __init__(self, release: Release, pod: Pod, stop: threading.Event) -> None:
        super().__init__(release, pod, stop)
        self.known: set[str] = set()  # the servers that the Sentinels know
        self.named_s = 0.0  # before the server starts: since when the Sentinels name it as the primary
        self.priority = 0
        self.is_monitored = False
        self.unserved_s = runtime.monotonic()  # since when the primary does not serve
        self.behind_s = 0.0  # since when the link is down while the primary serves
        self.fence = WriteFence(self)
        self.label = RoleLabel(self.observer, Api(), pod, self.local) if pod.role_label else None

    def replicas(self) -> list[Address]:
        """The other servers, including those that only the Sentinels know, as after scaling by hand."""
        names = {address.host for address in self.release.server_addresses()}
        names |= {name for name in self.known if self.pods.ordinal(name) >= 0}
        return [Address(name, self.local.port) for name in sorted(names - {self.pod.name})]

    def run(self) -> int:
        if self.label is not None:
            runtime.new_thread(target=self.label.run, daemon=True).start()
        return super().run()

    def directives(self) -> list[Directive]:
        views = self.observer.sentinels()
        primary = self.observer.primary_in(views)
        self.known = {name for view in views for name in view.replicas}
        own: list[Directive] = [("replica-announce-ip", self.pod.name), ("replica-priority", self.priority)]
        if primary != self.pod.name:
            self.named_s = 0.0
            if not primary:
                raise NotReadyToStart(
                    f"no majority of the {number_of(self.release.number('sentinels'), 'Sentinel')} names a primary"
                )
            log(f"starting as a replica of {primary}")
            self.unserved_s = runtime.monotonic()
            return [*own, ("replicaof", primary, self.local.port)]
        self.named_s = self.named_s or runtime.monotonic()
        peers = self.observer.servers(self.replicas())
        if reason := why_not_primary(self.status.has_files, peers, runtime.monotonic() - self.named_s):
            raise NotReadyToStart(reason)
        if self.observer.primary_in(self.observer.sentinels()) != self.pod.name:
            raise NotReadyToStart("the Sentinels have changed the primary")
        log("starting as the primary")
        return own

    def set_priority(self, priority: int, reason: str = "") -> None:
        if priority != self.priority:
            self.call("CONFIG", "SET", "replica-priority", priority)
            self.priority = priority
            if reason:
                log(f"{'may' if priority else 'must not'} be promoted: {reason}")

    def check(self) -> str:
        status = status_of(self, "replication", "persistence", "keyspace")
        me = with_status(Peer(self.pod.name), status)
        is_catching_up = self.is_catching_up(me)
        if not me.role:
            return "loading"
        self.fence.update(status)
        if me.role == "slave" and not me.is_in_sync:
            self.check_unlinked(me)
            return "not in sync with the primary"
        self.unserved_s = runtime.monotonic()
        self.behind_s = 0.0
        if is_catching_up:
            return CATCHING_UP
        self.set_priority(PRIORITY)
        if me.role == "master" and not me.is_serving:
            return "the safe start guard refuses writes"
        if me.role == "master":
            self.remove_members()
        # Stay unready until the Sentinels reach this server. Otherwise a rolling update would stop the primary
        # before it can be replaced.
        if not self.is_monitored:
            if problem := self.quorum_problem():
                return problem
            views = self.observer.sentinels()
            self.known = {name for view in views for name in view.replicas}
            if 2 * sum(view.reaches(self.pod.name) for view in views) <= self.release.number("sentinels"):
                return "no majority of the Sentinels reaches this server"
            self.is_monitored = True
        return self.label.problem() if self.label is not None else ""

    def check_unlinked(self, me: Peer) -> None:
        address = self.primary()
        primary = self.observer.server(address)
        now_s = runtime.monotonic()
        if primary is not None and primary.is_serving:
            self.unserved_s, self.behind_s = now_s, self.behind_s or now_s
            if now_s - self.behind_s > BEHIND_S:
                self.set_priority(0, f"{address.host} takes writes that this replica does not get")
            return
        self.behind_s = 0.0
        if self.priority:
            return
        others = self.observer.servers([other for other in self.replicas() if other != address])
        is_overdue = now_s - self.unserved_s > self.release.number("primaryGraceSeconds")
        if may_replace_primary(me, primary, others, is_overdue):
            self.set_priority(
                PRIORITY, f"{address.host} has lost its data or stays away, and no replica has more"
            )

    def drain(self, end_s: float) -> None:
        if status_of(self).quorum.is_self_electing:  # the release has become a group, and has no Sentinels
            runtime.sleep(LINGER_S)
        else:
            super().drain(end_s)

    def hand_over(self, successor: Address) -> None:
        views = self.observer.sentinels()
        promotable = [
            view for view in views if view.primary == self.pod.name and view.reaches(successor.host)
        ]
        if not promotable or any(view.is_failing_over() for view in views):
            raise Unreachable(successor, "no Sentinel can promote it now")
        pods = self.observer.pods([view.address for view in promotable])
        stopping = {name for name, peer in pods.items() if peer and peer.phase == STOPPING}
        sentinel = min(promotable, key=lambda view: (view.is_in_tilt, view.address.host in stopping))
        target = Target((sentinel.address,), self.credentials.access(), sentinel_name=self.release.group())
        output = io.StringIO()
        try:
            run_failover(
                Session(SessionOptions(yes=True, journal="none", wait_s=HANDOVER_STEP_S), connect, output),
                target,
                FailoverRequest(),
            )
        except Stop as stop:
            raise Unreachable(sentinel.address, str(stop)) from None
        finally:
            for line in output.getvalue().splitlines():
                log(line)

    def stop_replica(self, end_s: float) -> None:
        self.set_priority(0)
        runtime.sleep(LINGER_S)
        if self.me().role == "slave":
            self.linger(self.primary(), end_s)
