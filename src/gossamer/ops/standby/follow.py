"""`gossamer standby run`: keeps the standby equal to the active site, whichever of the two that is.

It keeps no state of its own. Whatever interrupts a copy, it reads both sites again, and does what their roles call for.
"""

from __future__ import annotations

import threading
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from typing import Final

from gossamer.ops.backup.follow import FAILURES
from gossamer.ops.backup.restore_source import BackupRestoreOptions
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, LoginRefused, Refused, Unreachable
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.targets import Target
from gossamer.ops.data.dataset import PrintLine
from gossamer.ops.data.live_source import is_forbidden
from gossamer.ops.data.router import is_transient
from gossamer.ops.standby.copying import ROUND_S, StandbyCopy
from gossamer.ops.standby.durability import drop_doubtful_role
from gossamer.ops.standby.findings import Findings
from gossamer.ops.standby.pair import (
    COPY_FIELDS,
    Pair,
    PairError,
    Waiting,
    create,
    demote,
    end_switchover,
    open_site,
    roles_of,
)
from gossamer.ops.standby.preconditions import check_run
from gossamer.ops.standby.records import ACTIVE, ANCHOR, STANDBY, record_key
from gossamer.ops.standby.site import Site, StandbyChanged, Superseded
from gossamer.ops.standby.upkeep import Upkeep, protect_standby
from gossamer.ops.topology.tracking import holds_keys, tracked, tracker_of

POLL_S: Final = 0.1
RETRY_S: Final = 1.0
RETRY_MAX_S: Final = 60.0  # for an error that each attempt may meet only after it has read all keys
STOP_S: Final = 5.0
COUNTS_AS_REPLICA: Final = (
    "note: a primary that this tool reads from counts it for WAIT and min-replicas-to-write; it reads from a replica "
    "where there is one"
)


def is_outage(error: BaseException) -> bool:
    return isinstance(error, Unreachable) or (isinstance(error, Refused) and is_transient(error.error))


def holds_other_data(connection: Connection) -> bool:
    return holds_keys(connection) and not connection.call("HGETALL", record_key(ANCHOR))


class Follower:
    def __init__(
        self, first: Target, second: Target, options: BackupRestoreOptions, print_line: PrintLine
    ) -> None:
        self.targets = [tracked(first), tracked(second)]
        self.has_followed = False
        self.last_token = ""  # of its own last copy, whose heartbeat may outlast it
        # Data that the standby cannot hold makes it unhealthy, but the rest is still worth copying.
        self.options, self.print_line = replace(options, allows_loss=True), print_line
        self.findings = Findings(print_line, accepts_losses=options.allows_loss)
        self.stop = runtime.new_event()
        self.is_paired = False  # the sites were seen to be a pair, so an error is not one of the command line
        self.backoff_s = RETRY_S
        self.error: BaseException | None = None

    def run(self, stop: threading.Event) -> None:
        """Return soon after `stop`, even if a site does not answer: ending the process at any moment is safe."""
        self.stop = stop
        thread = runtime.new_thread(target=self.run_or_fail, name="standby", daemon=True)
        thread.start()
        while thread.is_alive() and not stop.wait(POLL_S):
            pass
        thread.join(STOP_S)
        if self.error is not None:
            raise self.error

    def run_or_fail(self) -> None:
        try:
            while not self.stop.is_set():
                self.stop.wait(self.attempt())
        except BaseException as error:  # raised in the calling thread
            self.error = error

    def attempt(self) -> float:
        """Copy until something interrupts it. Returns how long to wait before the next attempt."""
        sites: list[Site] = []
        with ExitStack() as resources:
            try:
                self.connect(sites, resources)
                self.follow(sites[0], sites[1], resources)
                return 0.0
            except (Superseded, StandbyChanged) as error:
                self.print_line(str(error))
                return POLL_S
            except (Waiting, *FAILURES) as error:
                if self.options.dry_run or self.is_fatal(error):
                    raise
                self.report_interruption(sites, error)
                if is_outage(error) or len(sites) < 2 or type(error) in (Waiting, PairError):
                    return RETRY_S
                self.backoff_s = min(self.backoff_s * 2, RETRY_MAX_S)
                self.watch(sites, error, self.backoff_s / 2)
                return 0.0

    def watch(self, sites: list[Site], error: Exception, duration_s: float) -> None:
        """Wait before a costly attempt, unless a site's state changes, as by a promotion."""
        states, end_s = [site.state for site in sites], runtime.monotonic() + duration_s
        while runtime.monotonic() < end_s and not self.stop.wait(RETRY_S):
            for site in sites:
                site.refresh()
            self.report_interruption(sites, error)
            if states != [site.state for site in sites]:
                return

    def is_fatal(self, error: Exception) -> bool:
        is_wrong = isinstance(error, (PairError, LoginRefused)) or is_forbidden(error)
        return not self.is_paired and is_wrong

    def connect(self, sites: list[Site], resources: ExitStack) -> None:
        """Add the sites that answer. Raises the error of one that does not."""

        def connected(target: Target) -> Site | Exception:
            try:
                return open_site(target)
            except FAILURES as error:
                return error

        results = in_parallel(connected, self.targets)
        for site in results:
            if isinstance(site, Site):
                sites.append(resources.enter_context(closing(site)))
        for error in results:
            if isinstance(error, Exception):
                raise error

    def report_interruption(self, sites: list[Site], error: BaseException) -> None:
        """Tell `status` why nothing is copied. A standby stays read-only meanwhile."""
        self.findings.set_problems("copy", [str(error)])
        for site in sites:
            with suppress(Superseded, *FAILURES):
                site.read_marks()
                drop_doubtful_role(site, self.print_line)
                state = site.state
                if state is None or site.has_live_owner() or (len(sites) < 2 and site.reporter_name()):
                    continue
                site.follow_owner()
                if state.is_promoted and site.has_lost_records():
                    site.write(replace(state), COPY_FIELDS)
                if state.role == STANDBY and site.recorded() is not None:
                    protect_standby(site, self.findings)
                is_opening = state.role == ACTIVE and any(
                    each.has_traces() for each in site.inspector.readings.values()
                )
                if not is_opening:  # saving its users meanwhile could restrict one of them again
                    site.renew_marks()
                if site.recorded() is None:
                    continue
                earlier, found = site.anchor().report(), self.findings.report()
                found.losses = earlier.losses
                found.needs_audit = state.role == STANDBY and (found.needs_audit or earlier.needs_audit)
                if (report := replace(found, complete_ms=earlier.complete_ms)) != earlier:
                    site.set_admitted(state.role != ACTIVE or state.is_closing)
                    site.set_fields([ANCHOR], "report", report.encode())

    def follow(self, first: Site, second: Site, resources: ExitStack) -> None:
        if not self.wait_for_turn(first, second):
            return
        for site in (first, second):
            drop_doubtful_role(site, self.print_line)
        pair = roles_of(first, second, self.is_paired)
        if pair.is_new() or not self.is_paired:
            check_run(pair, self.print_line)
        if pair.is_new():
            create(pair, self.print_line)
        self.is_paired = True
        if pair.is_switching():
            end_switchover(pair, self.print_line)
        if pair.is_divided():
            self.findings.set_problems("former", demote(pair))
            raise Waiting(pair.division_text())
        self.findings.set_problems("former", [])
        check_change(f"continue the copy from {pair.active} to {pair.standby}")
        resources.enter_context(tracker_of(pair.standby.target).recognizing_data(holds_other_data))
        self.copy(pair)

    def wait_for_turn(self, first: Site, second: Site) -> bool:
        """Wait while another process copies. Returns whether none did, so that the sites were read just now."""
        others = (site for site in (first, second) if site.state and site.state.owner != self.last_token)
        owned = next((site for site in others if site.has_live_owner()), None)
        if owned is None:
            return True
        check_change(f"wait until the process that copies into {owned} ends")
        if not self.is_paired:
            roles_of(first, second)  # raises if the command line names a wrong site
        self.print_line(f"another process copies into {owned}; this one takes over when that ends")
        while not self.stop.wait(POLL_S) and owned.read() and owned.has_live_owner():
            pass
        return False

    def copy(self, pair: Pair) -> None:
        self.last_token = pair.standby.token
        with closing(StandbyCopy(pair, self.options, self.findings)) as copy:
            try:
                copy.start()
                self.findings.set_problems("copy", [])
                Upkeep(copy).start()
                runtime.new_thread(target=self.pass_on_stop, args=(copy,), daemon=True).start()
                copy.advance()
                self.options = replace(self.options, allows_shrink=False)  # a later loss is another decision
                self.print_line(f"{pair.standby} follows {pair.active}")
                if not self.has_followed:
                    self.has_followed = True
                    self.print_line(COUNTS_AS_REPLICA)
                began_s = runtime.monotonic()
                while not self.stop.wait(ROUND_S):
                    copy.advance()
                    if runtime.monotonic() - began_s > RETRY_MAX_S:
                        self.backoff_s = RETRY_S
                copy.advance()
                copy.finish()
            except FAILURES:
                copy.check()  # the first error is the cause
                if copy.recorder is not None:
                    with suppress(Superseded, StandbyChanged, *FAILURES):  # an earlier checkpoint remains
                        copy.finish()
                raise

    def pass_on_stop(self, copy: StandbyCopy) -> None:
        """End a first copy or a repair, which may take minutes."""
        while not copy.stop.wait(POLL_S):
            if self.stop.is_set() and not copy.shards.is_verified:
                copy.stop.set()
