"""Looks after one site for as long as `gossamer standby run` runs, whatever the copy and the other site do.

Owns the site's tracked target, and keeps the write protection and the role marks of its nodes in line with its state.
It has its own thread and connections. It changes no role: that needs both sites (pair.py).

Invariant: it opens a primary only after a promotion, or while this process copies from it. In any other case, the
site may have lost the record of a switchover, and the other one may be open.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final

from gossamer.ops.backup.follow import FAILURES
from gossamer.ops.common import runtime
from gossamer.ops.common.acl_rules import is_own
from gossamer.ops.common.client import Refused, Unreachable, pairs, text_of
from gossamer.ops.common.discovery import as_list, sentinel_node
from gossamer.ops.common.stalls import RetryLimit
from gossamer.ops.common.targets import Target
from gossamer.ops.standby.copying import StandbyCopy
from gossamer.ops.standby.durability import doubt_about_role
from gossamer.ops.standby.findings import Findings, node_warnings, restart_warnings
from gossamer.ops.standby.full_memory import write_record
from gossamer.ops.standby.pair import COPY_FIELDS, open_site
from gossamer.ops.standby.records import ACTIVE, ANCHOR, FORMER, STANDBY, SiteState, record_key
from gossamer.ops.standby.site import STALLED_MS, Site, StandbyChanged, Superseded
from gossamer.ops.standby.watch import RoleWatch
from gossamer.ops.topology.own_key import OwnKey
from gossamer.ops.topology.tracking import tracked, tracker_of

PERIOD_S: Final = 1.0
ACTIVE_PERIOD_S: Final = 10.0  # between two checks of an active site's nodes, while nothing changes


class SiteKeeper:
    def __init__(self, target: Target, findings: Findings) -> None:
        self.target, self.findings = tracked(target), findings
        self.watch = RoleWatch(target.access, findings.print_line)
        self.site: Site | None = None
        self.copy: StandbyCopy | None = None  # that this process runs, in either direction
        self.own_token = ""  # of its last copy into this site, whose heartbeat may outlast it
        self.state: SiteState | None = None  # of the last check, and since when
        self.state_s = 0.0
        self.nodes: object = None  # a summary of the last check, to notice a change
        self.opening_s = 0.0  # when the nodes of an active site are checked next
        self.outage = ""  # why the last check could not connect to the site
        self.retry_limit = RetryLimit()
        self.is_stopped = False
        self.due = runtime.new_event()

    def open(self) -> Site:
        """New connections to the site. The caller closes them."""
        return open_site(self.target, self.watch)

    def is_source_of(self, copy: StandbyCopy) -> bool:
        return copy.pair.active.watch is self.watch

    def has_other_owner(self, site: Site) -> bool:
        return site.state is not None and site.state.owner != self.own_token and site.has_live_owner()

    def was_changed_since(self, time_s: float) -> bool:
        """By another process."""
        return self.state_s > time_s and (self.state is None or self.state.owner != self.own_token)

    @contextmanager
    def receiving(self, token: str) -> Iterator[None]:
        """Within the block, this process copies into the site."""
        self.own_token = token
        with tracker_of(self.target).recognizing_data(OwnKey(0, ["HGETALL", record_key(ANCHOR)])):
            yield

    def attach(self, copy: StandbyCopy) -> None:
        self.copy, self.opening_s = copy, 0.0
        self.due.set()

    def stop(self) -> None:
        self.is_stopped = True
        self.watch.close()
        self.due.set()

    def run(self) -> None:
        self.due.wait(PERIOD_S)  # a wrong command line ends the process before this changes anything
        try:
            while not self.is_stopped:
                self.due.clear()
                self.check()
                self.due.wait(PERIOD_S)
        finally:
            self.disconnect()

    def disconnect(self) -> None:
        if self.site is not None:
            self.site.close()
        self.site, self.opening_s = None, 0.0

    def check(self) -> None:
        lines = []
        outage: Exception | None = None
        try:
            self.look_after()
        except Superseded, StandbyChanged:  # the next check reads the new state
            self.disconnect()
        except FAILURES as error:
            outage = error if self.site is None else None
            self.disconnect()
            lines.append(f"cannot check {self.target}: {error}")
        self.findings.set_warnings(f"site {self.target}", lines)
        self.outage = str(outage or "")
        self.retry_limit.record(outage)

    def look_after(self) -> None:
        if self.copy is not None and self.copy.stop.is_set():
            self.copy = None
        copy = self.copy  # it has claimed the standby before the following read
        site = self.read()
        state = site.state
        is_new = state != self.state
        if is_new:
            self.state, self.state_s, self.opening_s = state, runtime.monotonic(), 0.0
        if copy is not None and not self.is_source_of(copy):
            self.check_copy(site, copy)
        if state is None:
            return
        site.follow_owner()
        is_doubtful = bool(doubt_about_role(site))
        if self.has_other_owner(site):
            return
        if state.role == ACTIVE:
            if self.is_confirmed(state, copy):
                self.keep_open(site, opens_primaries=True)
            elif not (is_new or state.is_closing or self.awaits_owner(site)):
                self.keep_open(site, opens_primaries=state.is_promoted)
        elif not is_doubtful:
            self.keep_closed(site)
        saved = {at: each for at, each in site.protection.readings.items() if any(map(is_own, each.users))}
        for line in site.new_rewrite_warnings(saved):
            self.findings.print_line(f"warning: {line}")
        if copy is None:
            self.report(site)

    def read(self) -> Site:
        if (site := self.site) is None:
            site = self.site = self.open()
            site.router.wait_limit_s = 0
        else:
            if runtime.monotonic() < self.opening_s and self.sentinels_agree(site):
                site.adopt_topology()
            else:
                site.refresh()
            if self.state is None or self.state.role != ACTIVE or site.read() != self.state:
                site.read_marks(asks_all=True)
        system = site.router.system
        processes = [each.info.run_id for each in site.inspector.readings.values()]
        nodes = site.live_nodes(), site.router.owners, system.primary_status.replication_id, processes
        if nodes != self.nodes:
            self.nodes, self.opening_s = nodes, 0.0
            if self.copy is not None:
                self.copy.wake()
        return site

    def sentinels_agree(self, site: Site) -> bool:
        """Whether a Sentinel still names the known primary. A whole discovery reads five times as many bytes."""
        system = site.router.system
        if system.sentinels and self.copy is not None:
            with (
                suppress(Unreachable, Refused),
                site.connect_briefly(system.sentinels[0], site.target.access.untracked()) as sentinel,
            ):
                return any(
                    text_of(each.get("name")) == system.sentinel_name
                    and sentinel_node(sentinel, each, "primary") == system.shards[0].primary
                    for each in map(pairs, as_list(sentinel.call("SENTINEL", "MASTERS")))
                )
        return False

    def check_copy(self, site: Site, copy: StandbyCopy) -> None:
        if site.state is not None and site.state.role != STANDBY:
            copy.fail(Superseded(site))
        elif site.slots_with_role() != set(site.slots):
            copy.restore_records()
        elif site.known_state.owner != self.own_token:
            copy.fail(Superseded(site))

    def is_confirmed(self, state: SiteState, copy: StandbyCopy | None) -> bool:
        """Whether the other site is this one's standby, and no switchover has begun since that was seen."""
        if copy is None or copy.stop.is_set() or not self.is_source_of(copy):
            return False
        return state.owner == copy.pair.active.expected_owner and not state.is_closing

    def awaits_owner(self, site: Site) -> bool:
        """Whether the process that has stored the state may still be changing the users."""
        return runtime.monotonic() - self.state_s < STALLED_MS / 1000 and site.is_owner_connected()

    def keep_open(self, site: Site, opens_primaries: bool) -> None:
        state = site.known_state
        if site.has_lost_records():
            if not state.is_promoted:  # their loss warns the standby
                return
            site.set_admitted(site.is_protected())
            site.write(replace(state), COPY_FIELDS)
            self.opening_s = 0.0
        if runtime.monotonic() < self.opening_s or (not opens_primaries and site.is_protected()):
            return
        nodes = site.protection.unprotect(site.live_nodes())
        site.set_admitted(False)
        site.adopt_marks(site.protection)
        site.renew_marks()
        self.findings.set_warnings(f"protection {self.target}", node_warnings(nodes))
        self.findings.set_problems(f"protection {self.target}", [])
        self.findings.unprotected[f"protection {self.target}"] = []
        if all(node.is_protected is False or node.problem for node in nodes.values()):
            self.opening_s = runtime.monotonic() + ACTIVE_PERIOD_S

    def keep_closed(self, site: Site) -> None:
        findings, subject = self.findings, f"protection {self.target}"
        answering = list(site.inspector.marks(site.nodes()))  # a silent replica must not delay the next check
        nodes = site.protection.protect(answering)
        if site.known_state.role == STANDBY:
            findings.note_protection(node for at, node in nodes.items() if at in site.router.addresses)
        site.renew_marks()
        writable = {address: node.problem for address, node in nodes.items() if node.is_protected is False}
        if site.known_state.role == FORMER:
            findings.unprotected[subject] = []
            findings.set_warnings(subject, node_warnings(nodes))
            findings.set_problems(subject, [f"{at} accepts writes: {why}" for at, why in writable.items()])
            return
        lines = [
            f"{address} cannot refuse applications' writes, so the sites are compared regularly: {problem}"
            for address, problem in writable.items()
        ]
        findings.unprotected[subject] = list(map(str, writable))
        findings.set_problems(subject, [])
        findings.set_warnings(subject, lines + restart_warnings(nodes) + node_warnings(nodes))

    def report(self, site: Site) -> None:
        """Tell `status` why nothing is copied."""
        state, earlier, found = site.known_state, site.anchor().report(), self.findings.report()
        if site.recorded() is None or state.is_closing or state.is_promoted:
            return
        found.losses, found.complete_ms = earlier.losses, earlier.complete_ms
        found.needs_audit = state.role == STANDBY and (found.needs_audit or earlier.needs_audit)
        if found == earlier or not (found.problems or found.needs_audit) or site.reporter_name():
            return
        is_protected = site.is_protected()
        if not (state.role == ACTIVE and is_protected):
            with site.new_router(site.connect_writer if is_protected else site.connect_fenced) as router:
                router.wait_limit_s = 0
                write_record(router, record_key(ANCHOR), "report", found.encode())
