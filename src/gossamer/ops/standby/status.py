"""The status of a pair, as one site knows it. `gossamer standby status`, `stat` and `doctor` show it."""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from typing import Final

from gossamer.ops.common.advice import CommandPrinter, has_login_or_tls
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import unless_denied
from gossamer.ops.common.discovery import Connect
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.data.destination import EVICTED
from gossamer.ops.data.router import SystemRouter
from gossamer.ops.standby.full_memory import evicted_since
from gossamer.ops.standby.logins import outdated_copies
from gossamer.ops.standby.progress import StoredProgress
from gossamer.ops.standby.protection import NodeProtection, WriteProtection
from gossamer.ops.standby.records import ACTIVE, ANCHOR, FORMER, STANDBY, Report, SiteState, record_key
from gossamer.ops.standby.remedies import (
    Remedies,
    promote_command,
    rejoin_command,
    reported_problems,
    status_printer,
)
from gossamer.ops.standby.site import STALLED_MS, Site
from gossamer.ops.standby.stored_losses import CACHE_EVICTED, decode_losses

MAX_LAG_S: Final = 10.0
FAILOVER_WAIT_S: Final = 2.0  # a health check must not wait for a whole failover
INCONSISTENT: Final = (
    "of the writes after that time, it may have some without earlier ones, or part of a transaction"
)
STOPPED: Final = "nothing is copying; start `gossamer standby run`, or see its output"
COPYING: Final = "the first copy has not ended, so the standby lacks keys"
REPAIRING: Final = (
    "a repair has not ended, so the standby's keys are from different moments, and some may be wrong"
)


def moment_text(unix_ms: int) -> str:
    return (
        datetime.fromtimestamp(unix_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    )


def repair_text(progress: StoredProgress) -> str:
    if progress.unrecorded:
        return f"{', '.join(progress.unrecorded)} has lost data, which has not been copied again"
    return REPAIRING if progress.was_complete else COPYING


@dataclass
class SiteStatus:
    site: str
    role: str = "none"
    pair: str | None = None
    generation: int | None = None
    active: str | None = None
    standby: str | None = None
    state: str = "none"
    lag_s: float | None = None
    complete_until_ms: int | None = None  # the standby has every write that was acknowledged before this time
    is_consistent: bool | None = None  # it has no write of a source shard without all earlier ones
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def is_healthy(self) -> bool:
        return not self.problems

    def document(self) -> dict[str, object]:
        complete_until = moment_text(self.complete_until_ms) if self.complete_until_ms else None
        return {**asdict(self), "complete_until": complete_until, "is_healthy": self.is_healthy()}

    def lines(self) -> list[str]:
        rows = [("site", f"{self.site} ({self.role})")]
        if self.pair is not None:
            rows += [("active", self.active or "unknown"), ("standby", self.standby or "none")]
            rows += [("generation", str(self.generation)), ("state", self.state)]
            rows.append(("lag", "unknown" if self.lag_s is None else f"{self.lag_s:.1f} s"))
            complete_until = moment_text(self.complete_until_ms) if self.complete_until_ms else "unknown"
            rows.append(("complete until", complete_until))
        if self.is_consistent is not None:
            rows.append(("consistent", "yes" if self.is_consistent else f"no: {INCONSISTENT}"))
        rows += [("problem", line) for line in self.problems] + [("warning", line) for line in self.warnings]
        return [f"{name + ':':16}{text}" for name, text in rows]


def read_status(
    router: SystemRouter, max_lag_s: float = MAX_LAG_S, protection: WriteProtection | None = None
) -> SiteStatus:
    """Reads one key of each shard, and asks each node whether it accepts writes. Raises DataError or Refused."""
    site = Site(router)
    status = SiteStatus(str(site))
    site.read()
    with closing(WriteProtection(site.target.access, reads_config=False)) as own:
        nodes = (protection or own).inspect(site.live_nodes())
        state = site.adopt_marks(protection or own)
    if state is None:
        status.problems.append(f"{site} belongs to no pair, or has lost its keys; see `gossamer standby run`")
        return status
    status.role, status.pair, status.generation = state.role, state.pair, state.generation
    status.active, status.standby = (
        (str(site), state.peer) if state.role == ACTIVE else (state.peer, str(site))
    )
    report = site.anchor().report()
    printer = status_printer(site)
    status.problems, status.warnings = reported_problems(report, printer), list(report.warnings)
    if state.role == FORMER or state.is_promoted:
        hint = rejoin_advice(site, state, printer)
        status.state, status.standby = "promoted", None
        status.problems = [f"{status.active} was promoted, and has no standby; {hint}"]
    else:
        describe_copy(site, status, report, max_lag_s)
    check_protection(site, status, nodes)
    for address, node in nodes.items():
        if node.is_protected is not None:
            lines = [*node.warnings, *outdated_copies(address, (protection or own).readings[address])]
            status.warnings += [line for line in lines if line not in status.warnings]
    return status


def describe_copy(site: Site, status: SiteStatus, report: Report, max_lag_s: float) -> None:
    """Add the state, the lag and the problems of the copy between an active site and its standby."""
    (describe_standby if status.role == STANDBY else describe_active)(site, status)
    if status.complete_until_ms:
        status.lag_s = max(site.read_ms() - status.complete_until_ms, 0) / 1000
    if status.state == "stopped":
        status.problems.append("nothing is copying" if report.problems else STOPPED)
    if status.lag_s is not None and status.lag_s > max_lag_s:
        status.problems.append(f"the standby is {status.lag_s:.1f} s behind")
    if site.has_lost_records():
        status.problems.append(f"{site} was flushed or has lost keys; see `gossamer standby run`")


def rejoin_advice(site: Site, state: SiteState, printer: CommandPrinter) -> str:
    """How to restore the pair after a promotion. The login and TLS of the other site are unknown here."""
    rejoin = rejoin_command(state.peer, site) if state.role == ACTIVE else rejoin_command(site, state.peer)
    advice = f"{printer.quoted(rejoin)} makes the old site its standby"
    if has_login_or_tls(site.target.access) and not state.peer.startswith("@"):
        advice += f" (name {state.peer} by a URL or @NAME with its own login and TLS)"
    return advice


def unreported_evictions(site: Site, progress: StoredProgress) -> list[str]:
    """Those since the last checkpoint. A copy that is stopped or idle has not noticed them."""
    if not progress.evicted or decode_losses(site.anchor().report().losses).keys() & {EVICTED, CACHE_EVICTED}:
        return []
    count = evicted_since(progress.evicted, site.router.on_primaries(info_of).values())
    return [f"the standby lacks data: it has evicted {number_of(count, 'key')}"] if count else []


def describe_standby(site: Site, status: SiteStatus) -> None:
    progress, heartbeat = StoredProgress.of(site), site.owner_heartbeat()
    status.complete_until_ms = progress.complete_ms or None
    is_running = site.has_live_owner(STALLED_MS)
    status.is_consistent = progress.was_exact if is_running else progress.is_exact
    status.problems += unreported_evictions(site, progress)
    if progress.is_repairing or not progress.was_complete:
        status.problems.append(repair_text(progress))
    if not is_running:
        status.state = "stopped"
    elif heartbeat and heartbeat.is_switching:
        status.state = "switching"
    else:
        status.state = (
            "copying" if not progress.was_complete else "repairing" if progress.is_repairing else "following"
        )


def describe_active(site: Site, status: SiteStatus) -> None:
    """The copy tells its progress by the name of a connection. Without that, its last stored report counts."""
    status.state, status.complete_until_ms = "stopped", site.anchor().report().complete_ms or None
    if name := site.reporter_name():
        with suppress(ValueError):  # the connection is new, and has told nothing yet
            _, _, complete_ms, state, is_exact = name.split(":")
            status.state, status.complete_until_ms = state, int(complete_ms) or None
            status.is_consistent = state == "following" and is_exact == "1"
    if site.known_state.is_closing:
        status.state = "switching"
        status.problems.append("a switchover is stopping its writes; if that was killed, repeat it")
    elif status.state in ("copying", "repairing"):
        status.problems.append(COPYING if status.state == "copying" else REPAIRING)
    elif status.state == "following" and not status.complete_until_ms:
        status.problems.append("the copy is catching up after an interruption")


def check_protection(site: Site, status: SiteStatus, nodes: dict[Address, NodeProtection]) -> None:
    for address, node in nodes.items():
        if node.is_protected is None:
            needs_evidence = status.role != ACTIVE and address in site.router.addresses
            lines = status.problems if needs_evidence else status.warnings
            lines.append(f"it is unknown whether {address} accepts writes: {node.problem}")
        elif status.role == ACTIVE and node.is_protected and status.state != "switching":
            remedy = (
                f"{Remedies(site).quoted(promote_command(site))} opens it"
                if status.state == "promoted"
                else "`gossamer standby run` opens it unless the other site is active; if that is lost, use promote"
            )
            status.problems.append(f"{address} refuses writes; {remedy}")
        elif status.role != ACTIVE and not node.is_protected:
            if not site.anchor().report().excuses_writes(str(address)):
                reason = f": {node.problem}" if node.problem else ""
                status.problems.append(f"{address} accepts applications' writes{reason}")


class StatusReader:
    """Reads the status again and again, over the same connections. It can be used after `close`."""

    def __init__(self, target: Target, connect: Connect) -> None:
        self.target, self.connect = target, connect
        self.router: SystemRouter | None = None
        self.protection = WriteProtection(target.access, connect, reads_config=False)

    def has_records(self, primary: Address) -> bool:
        """Asks the primary of slot 0, by a command that counts as neither a hit nor a miss."""
        with self.connect(primary, self.target.access) as connection:
            with unless_denied():
                return connection.call("MEMORY", "USAGE", record_key(ANCHOR)) is not None
            return bool(connection.call("HGETALL", record_key(ANCHOR)))

    def read(self) -> dict[str, object]:
        if self.router is None:
            self.router = SystemRouter(self.target, self.connect)
            self.router.is_parallel, self.router.wait_limit_s = True, FAILOVER_WAIT_S
        else:
            self.router.refresh()
        return read_status(self.router, MAX_LAG_S, self.protection).document()

    def close(self) -> None:
        self.protection.close()
        if self.router is not None:
            self.router.close()
