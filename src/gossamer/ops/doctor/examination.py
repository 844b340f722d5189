"""`gossamer doctor`: finds current and future problems, and suggests remedies. Changes nothing.

`collection.py` asks the servers, `ops/diagnosis/` turns the answers into findings, and `output.py` prints them.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.admin.group_files import report_undeclared
from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.console import printable
from gossamer.ops.common.discovery import Connect, SeveralPrimaries
from gossamer.ops.common.session import Session, stop_on
from gossamer.ops.common.targets import Target
from gossamer.ops.diagnosis.acl_users import ListedRights
from gossamer.ops.diagnosis.evaluator import Evaluator
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, Finding
from gossamer.ops.diagnosis.plan import Plan, plans_of
from gossamer.ops.diagnosis.rules.availability import refuses_everyone
from gossamer.ops.doctor.collection import Collection, collect_evidence
from gossamer.ops.doctor.gaps import Gap, gaps
from gossamer.ops.doctor.output import (
    gap_lines,
    incident_lines,
    postponed_lines,
    reminder_lines,
    risk_lines,
    summary_line,
)
from gossamer.ops.sampling.patience import connect_briefly
from gossamer.ops.sampling.rows import quorum_text
from gossamer.ops.sampling.samples import PRIMARY, SENTINEL, Sample
from gossamer.ops.sampling.standby_view import statuses, summaries

SAMPLE_INTERVAL_S: Final = 2.0  # from the first sample to the last
UNHEALTHY: Final = 3


@dataclass(frozen=True)
class Examination:
    """What the doctor has found, as of its last sample."""

    sample: Sample
    incidents: list[Finding]  # what is wrong now
    risks: list[Finding]
    gaps: list[Gap]

    @property
    def findings(self) -> list[Finding]:
        """The incidents, and then the risks. A finding that several servers share names them all."""
        return merged([*self.incidents, *self.risks])

    def without_notices(self) -> Examination:
        return replace(
            self,
            incidents=[each for each in self.incidents if each.severity != NOTICE],
            risks=[each for each in self.risks if each.severity != NOTICE],
        )


def run_doctor(
    session: Session,
    targets: list[Target],
    ignored: Container[str] = (),
    quiet: bool = False,
    expects_standby: bool = False,
) -> int:
    def tell(text: str) -> None:
        if session.output.isatty() and not quiet:
            session.print_error(text)

    with stop_on(SeveralPrimaries):
        collection = gather(targets, expects_standby=expects_standby, tell=tell)
    examination = examine(collection, ignored)
    printer = CommandPrinter(targets, ListedRights(collection.evidence.users).may_run)
    plans = plans_of(examination.sample, examination.incidents, printer)
    session.document.update(document_of(examination, plans, printer))
    failure = failure_of(collection)
    is_brief = quiet or failure is not None
    lines = report_lines(examination.without_notices() if quiet else examination, plans, printer, is_brief)
    if not is_brief:
        lines += sentinel_lines(targets, examination.sample)
    for line in lines:
        session.print_line(line)
    if not is_brief:
        report_undeclared(session, collection.evidence.files)
    for line in reminder_lines(lines, plans):
        session.print_line(line)
    if failure is not None:
        raise failure
    if not quiet:
        servers = {node.address for node in examination.sample.nodes if node.role != SENTINEL}
        session.print_line(summary_line(len(servers), examination.findings))
    return UNHEALTHY if examination.without_notices().findings else 0


def report_lines(
    examination: Examination, plans: Sequence[Plan], printer: CommandPrinter, is_brief: bool
) -> list[str]:
    """The findings and the plans; unless `is_brief`, also what was not checked, and the state of quorums and sites."""
    notices = [each for each in examination.incidents if each.severity == NOTICE]
    risks, unchecked = merged(examination.risks), [] if is_brief else examination.gaps
    lines = incident_lines(plans, notices, printer)
    if any(each.severity == CRITICAL for each in examination.incidents):
        lines += postponed_lines(risks, unchecked)
    else:
        lines += [*risk_lines(risks, printer), *gap_lines(unchecked)]
    if not is_brief:
        lines += [*quorum_lines(examination.sample), *summaries(examination.sample)]
    return lines


def sentinel_lines(targets: Sequence[Target], sample: Sample) -> Iterator[str]:
    """The user may have given the address from an application's settings, and take it for that of a server."""
    plain = {str(target) for target in targets if not target.sentinel_name}
    for system in sample.systems:
        if system.primary_name and system.name in plain:
            yield (
                f"{system.name} answers as a Sentinel. It has no keys, so clients need their Sentinel mode, "
                f"with the name {printable(system.primary_name)}."
            )


def quorum_lines(sample: Sample) -> Iterator[str]:
    for node in sample.nodes:
        if node.fields and node.role == PRIMARY and (quorum := quorum_text(node.status.quorum)):
            yield f"Quorum of {node.address}: {quorum}"


def document_of(
    examination: Examination, plans: Sequence[Plan], printer: CommandPrinter
) -> dict[str, object]:
    """What `--json` prints."""
    document: dict[str, object] = {
        "findings": [finding_document(finding, printer) for finding in examination.findings],
        "plans": [plan.document() for plan in plans],
        "unchecked": [gap.document() for gap in examination.gaps],
    }
    if sites := statuses(examination.sample):
        document["standby"] = sites
    return document


def finding_document(finding: Finding, printer: CommandPrinter) -> dict[str, object]:
    """A finding for JSON. Unlike an alert of the monitor, it always has a remedy."""
    document = finding.document(printer)
    if not finding.steps:
        is_harmless = finding.severity == NOTICE
        document["remedy"] = "No action is needed." if is_harmless else "Follow the plan for this system."
    return document


def failure_of(collection: Collection) -> Exception | None:
    """Why no system could be examined. A server that refuses every client has been examined: that is its problem."""
    evidence, sample = collection.evidence, collection.samples[-1]
    is_overloaded = any(node.is_working or (node.fields and node.silent_s) for node in sample.nodes)
    is_examined = evidence.paused or is_overloaded or any(map(refuses_everyone, sample.nodes))
    if is_examined or len(evidence.undiscovered) < len(sample.systems):
        return None
    return next(iter(evidence.undiscovered.values()), None)


def gather(
    targets: list[Target],
    connect: Connect = connect_briefly,
    expects_standby: bool = False,
    tell: Callable[[str], None] = lambda _: None,
) -> Collection:
    return collect_evidence(targets, connect, SAMPLE_INTERVAL_S, expects_standby, tell)


def examine(collection: Collection, ignored: Container[str] = ()) -> Examination:
    """Apply the rules to what was collected, and leave out the findings of the ignored kinds."""
    evaluator = Evaluator(collection.evidence)
    for sample in collection.samples:
        incidents = evaluator.evaluate(sample)
    unchecked = gaps(evaluator.window)
    risks = evaluator.risks()
    return Examination(
        collection.samples[-1],
        [finding for finding in incidents if finding.kind not in ignored],
        [finding for finding in risks if finding.kind not in ignored],
        unchecked,
    )


def merged(findings: Iterable[Finding]) -> list[Finding]:
    """Join the findings that are equal but for their servers."""
    joined: dict[object, Finding] = {}
    for finding in findings:
        place = finding.place
        scope = place.system if place.servers else place
        key = (
            finding.severity,
            finding.kind,
            finding.text,
            finding.explanation(),
            finding.who,
            finding.steps,
            scope,
        )
        if earlier := joined.get(key):
            servers = tuple(dict.fromkeys((*earlier.place.servers, *place.servers)))
            finding = replace(earlier, place=replace(place, servers=servers))
        joined[key] = finding
    return list(joined.values())
