"""What `gossamer standby run` does beside a running copy: it compares the sites, and reports to the active one."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.client import Refused, Unreachable, unless_denied
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import wait_for
from gossamer.ops.copy.copy_leftovers import index_names, library_names
from gossamer.ops.data.dataset import DataError, key_text
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.router import Router
from gossamer.ops.data.server_clock import clock_warnings
from gossamer.ops.data.surplus import delete_keys
from gossamer.ops.standby.audit import audit
from gossamer.ops.standby.copying import StandbyCopy
from gossamer.ops.standby.definitions import is_of_keys, remaining_losses
from gossamer.ops.standby.findings import login_warnings
from gossamer.ops.standby.full_memory import write_record
from gossamer.ops.standby.pair import COPY_FIELDS, with_standby
from gossamer.ops.standby.records import ANCHOR, Report, placement, record_key
from gossamer.ops.standby.site import CLIENT_PREFIX, Superseded
from gossamer.ops.standby.status import MAX_LAG_S
from gossamer.ops.standby.stored_losses import MISSING

PERIOD_S: Final = 1.0
SETTINGS_PERIOD_S: Final = 10.0
STORED_PERIOD_S: Final = 10.0  # between two reports that the active site stores, while it has writes
SHORT_OUTAGE_S: Final = 10.0
AUDIT_PAUSE_FACTOR: Final = 10  # comparisons take at most about a tenth of the time
FOREIGN_WRITES_S: Final = 600.0  # how long they keep the status unhealthy
UNAVAILABLE: Final = (Unreachable, Refused, DataError)


def surplus_warnings(source: Router, target: Router) -> list[str]:
    """The copy removes only what it has copied, so a site keeps those that it had before it became the standby."""
    lines = []
    for kind, names_of in (("function libraries", library_names), ("search indexes", index_names)):
        with unless_denied():
            if names := sorted(names_of(target) - names_of(source)):
                lines.append(f"only the standby has these {kind}: {', '.join(map(key_text, names))}")
    return lines


def backlog_bytes(info: Info) -> int | None:
    return ReplicationStatus(info).kept_bytes_for()


class WriteRates:
    """Estimates how long an outage the active site's backlog covers."""

    def __init__(self, infos: dict[Address, Info]) -> None:
        self.infos, self.at_s = infos, runtime.monotonic()

    def shortest(self, infos: dict[Address, Info]) -> tuple[int, float | None] | None:
        """The backlog of the shard that covers the least, and its seconds; None for those if the site is idle."""
        found = []
        for address, info in infos.items():
            if (size_bytes := backlog_bytes(info)) is not None:
                written = int(info.history().offset - self.infos.get(address, info).history().offset)
                rate = written / max(runtime.monotonic() - self.at_s, PERIOD_S)
                found.append((size_bytes / rate if rate > 1000 else float("inf"), size_bytes))
        if not found:
            return None
        seconds, size_bytes = min(found)
        return size_bytes, None if seconds == float("inf") else seconds


class Upkeep:
    def __init__(self, copy: StandbyCopy) -> None:
        self.copy, self.findings = copy, copy.findings
        self.active, self.standby = copy.pair.active, copy.pair.standby
        self.audit_s = self.settings_s = self.stored_s = 0.0
        self.reporting = copy.router(self.active, self.active.connect_reporter)
        self.rates: WriteRates | None = None
        self.reporter: object = None  # the client ID in the active site's record
        # The report that was last stored there, with the offsets of the last writes at that time.
        self.stored: tuple[Report, list[int]] | None = None

    def start(self) -> None:
        self.copy.every(PERIOD_S, self.check_lag)
        self.copy.every(PERIOD_S, self.keep_active)
        self.copy.every(PERIOD_S, self.keep_equal)
        self.copy.every(SETTINGS_PERIOD_S, self.keep_definitions)

    def check_lag(self) -> None:
        complete_s = self.copy.mirror.complete_s
        is_late = self.copy.shards.is_verified and 0 < complete_s < runtime.monotonic() - MAX_LAG_S
        line = f"the standby is more than {MAX_LAG_S:.0f} s behind"
        self.findings.set_warnings("lag", [line] if is_late else [])

    def keep_equal(self) -> None:
        began_s = runtime.monotonic()
        if self.findings.foreign_write_s and began_s - self.findings.foreign_write_s > FOREIGN_WRITES_S:
            self.findings.set_problems("foreign writes", [])
        was_writable = self.findings.needs_audit
        has_losses = self.findings.key_losses() and not self.findings.accepts_losses
        if not (was_writable or has_losses) or began_s < self.audit_s:
            return
        try:
            differences = audit(self.copy).differences
        except UNAVAILABLE as error:
            self.findings.set_warnings("comparison", [f"cannot compare the sites: {error}"])
        else:
            self.findings.needs_audit = self.findings.writable_s > began_s
            self.findings.set_warnings("comparison", [])
            if self.findings.loss_s < began_s:
                for kind in self.findings.key_losses():
                    self.findings.losses.pop(kind, None)
            if differences and was_writable and not self.findings.key_losses():
                self.findings.foreign_write_s = runtime.monotonic()
                line = f"another client has written to the standby, which was repaired: {differences}"
                self.findings.set_problems("foreign writes", [line])
        self.audit_s = runtime.monotonic() + (runtime.monotonic() - began_s) * AUDIT_PAUSE_FACTOR

    def keep_definitions(self) -> None:
        def catch_up() -> None:
            self.copy.applier.has_new_libraries = True
            self.copy.wait_for_checkpoint()

        try:
            self.copy.wait_for_checkpoint()
            before = self.findings.losses.copy()
            with self.active.new_router() as source, self.standby.new_router() as target:
                remaining = remaining_losses(source, target, before, catch_up, self.copy.indexes)
        except UNAVAILABLE as error:
            self.copy.check()
            self.findings.set_warnings("definitions", [f"cannot compare the libraries and indexes: {error}"])
            return
        self.findings.set_warnings("definitions", self.copy.indexes.warnings)
        self.findings.losses.update(remaining)
        for kind in before.keys() - remaining.keys():
            if not is_of_keys(kind):
                self.findings.losses.pop(kind, None)
        if MISSING in remaining and remaining[MISSING] != before.get(MISSING):
            self.copy.print_line(remaining[MISSING])

    def keep_active(self) -> None:
        if not self.stored_s:  # so that the first report has a checkpoint
            wait_for(lambda: self.copy.mirror.complete_s > 0 or self.copy.stop.is_set(), PERIOD_S / 2)
        try:
            for site in (self.active, self.standby):
                site.adopt_topology()
            self.restore_records()
            self.check_backlog()
            if runtime.monotonic() >= self.settings_s:
                self.settings_s = runtime.monotonic() + SETTINGS_PERIOD_S
                self.compare_settings()
            self.report()
            self.findings.set_warnings("active", [])
        except UNAVAILABLE as error:
            self.findings.set_warnings("active", [f"cannot check or report to {self.active}: {error}"])

    def restore_records(self) -> None:
        """Write the role again after a flush, and into new shards."""
        site = self.active
        state = site.read()
        if state is not None and site.recorded() is not None and state.owner != site.expected_owner:
            raise Superseded(site)
        if (
            state is not None
            and (state.is_promoted or not state.peer_addresses)
            and not site.has_lost_records()
        ):
            site.write(with_standby(state, self.standby))
        if state is not None and site.slots_with_role() == set(placement(site.slots, site.router)):
            return
        self.copy.wait_for_checkpoint()  # which fails if a record is missing because its shard has lost its data
        site.set_admitted(False)
        site.read()
        if site.has_lost_records():
            nodes = site.protection.inspect(site.router.addresses).values()
            site.set_admitted(
                any(each.is_protected for each in nodes)
            )  # a replica that has missed a promotion
            state = self.copy.pair.active_state()
            state.owner = site.expected_owner
            site.write(state, COPY_FIELDS)
            with site.lock:  # SWAPDB has moved the record, and could bring it back when it is outdated
                others = InfoSnapshot(site.router).databases().keys() - {0}
                delete_keys(site.router, [(db_index, record_key(ANCHOR)) for db_index in others])
        else:
            site.check_owner()
            site.spread()
        self.reporter = self.stored = None
        self.copy.stamps.covered.clear()

    def check_backlog(self) -> None:
        infos = self.copy.shards.infos
        if self.rates is None or not self.rates.infos:
            self.rates = WriteRates(infos)
            return
        is_described = str(self.active) in self.findings.described
        if is_described and runtime.monotonic() - self.rates.at_s < SETTINGS_PERIOD_S:
            return
        shortest, self.rates = self.rates.shortest(infos), WriteRates(infos)
        if shortest is None:
            return
        size_bytes, seconds = shortest
        text = f"the replication backlog of {self.active} ({size_text(size_bytes)} for each shard) covers"
        if not is_described:
            self.findings.described.add(str(self.active))
            outage = (
                f"of {duration_text(seconds)} at the current rate"
                if seconds
                else "until that much is written"
            )
            self.copy.print_line(f"{text} an outage {outage}; after a longer one, the shard is copied again")
        is_short = seconds is not None and seconds < SHORT_OUTAGE_S
        advice = (
            f"{text} less than {SHORT_OUTAGE_S:.0f} s of its writes; raise repl-backlog-size in both sites"
        )
        self.findings.set_warnings("backlog", [advice] if is_short else [])

    def compare_settings(self) -> None:
        with self.active.new_router() as source, self.standby.new_router() as target:
            self.findings.set_warnings("logins", login_warnings(source, target))
            self.findings.set_warnings("definitions", surplus_warnings(source, target))
            self.findings.set_warnings("clocks", clock_warnings([*source.clocks(), *target.clocks()]))

    def report(self) -> None:
        """Tell the active site how far the standby is. The name of a connection carries that without a write."""
        key, mirror, router = record_key(ANCHOR), self.copy.mirror, self.reporting
        router.adopt(self.active.router.system)
        offset_ms = router.clock(router.owner_of(key)).offset_ms
        complete_ms = offset_ms + int(mirror.complete_s * 1000) if mirror.complete_s else 0
        recorder = self.copy.recorder
        assert recorder is not None
        state = "following" if self.copy.shards.is_verified else "repairing"
        words = [self.active.token, complete_ms, state if recorder.was_complete else "copying"]
        words.append(int(recorder.recorded is None or recorder.recorded.is_exact))
        router.call(0, key, "CLIENT", "SETNAME", CLIENT_PREFIX + ":".join(map(str, words)))
        client_id = router.call(0, key, "CLIENT", "ID")
        report = replace(self.findings.report(), needs_audit=False, losses={})
        written = [each.written_offset for each in self.copy.shards.shards]
        is_due = runtime.monotonic() - self.stored_s >= STORED_PERIOD_S
        is_outdated = (
            self.stored is None or self.stored[0] != report or (is_due and self.stored[1] != written)
        )
        if client_id != self.reporter or is_outdated:
            text = replace(report, complete_ms=complete_ms).encode()
            write_record(router, key, "reporter", str(client_id), "report", text)
            self.reporter, self.stored_s = client_id, runtime.monotonic()
            self.stored = (report, written) if complete_ms else (report, [])
