"""Opens the source and the target of a restore, and takes it through its steps."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import cache, partial

from gossamer.ops.backup.origins import CollapsedBackup, NoBackup, parts_of
from gossamer.ops.backup.resumption import ChosenState
from gossamer.ops.common import console
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.outcome import Document, Outcome
from gossamer.ops.common.progress import Progress
from gossamer.ops.common.targets import Access, Target
from gossamer.ops.data.dataset import MARKER, DataError, KeyTally, Part, PrintLine
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.marker import RestoreMarker
from gossamer.ops.data.router import SystemRouter
from gossamer.ops.data.sources import SourceError
from gossamer.ops.data.standby_site import TargetSite
from gossamer.ops.restore.checks import SourceCheck
from gossamer.ops.restore.decide import NothingToDo, Refusal, decide, is_destructive
from gossamer.ops.restore.dry_run import DryRun
from gossamer.ops.restore.flushed_keys import flushed_keys
from gossamer.ops.restore.inspect import inspect
from gossamer.ops.restore.marker_key import MarkerKey
from gossamer.ops.restore.missing_keys import MissingKeys
from gossamer.ops.restore.options import BackupRestoreOptions
from gossamer.ops.restore.preview import make_repeatable
from gossamer.ops.restore.report import report_missing_keys, report_result
from gossamer.ops.restore.run import ServerRestore
from gossamer.ops.restore.to_file import FileRestore
from gossamer.ops.stores.stores import StoreError
from gossamer.ops.topology.tracking import tracker_of


def run_restore(
    word: str,
    destination: Target | str,
    access: Access,
    options: BackupRestoreOptions,
    progress: Progress,
    outcome: Outcome,
) -> int:
    """Restore, and report the result. Returns the exit status."""
    tally = restore(word, destination, access, options, progress, console.print_line, outcome.document)
    return report_result(tally, options, outcome)


def restore(
    word: str,
    destination: Target | str,
    access: Access,
    options: BackupRestoreOptions,
    progress: Progress,
    print_line: PrintLine,
    document: Document | None = None,
) -> KeyTally | None:
    """A string as the destination is a path. Returns None if there was nothing to do.

    A dry run puts its table into `document`, also if it then raises the error that the real run would.
    """
    with ExitStack() as resources:

        @cache
        def marker_key() -> MarkerKey:
            """Connects when first needed: a missing backup may end the job without the target.

            From the first discovery on, a new process that has keys but not this run's marker is another server.
            """
            assert not isinstance(destination, str)
            router = resources.enter_context(SystemRouter(destination))
            key = MarkerKey(router, options.marker_db(), print_line)
            resources.enter_context(tracker_of(router.target).recognizing_data(key.own_key))
            if not options.dry_run:
                router.settle()
            return key

        choice = options
        if options.is_exact:  # it needs the whole source, and leaves nothing of an earlier run
            choice = replace(options, allows_loss=False)
        elif not isinstance(destination, str):
            choice = replace(options, interrupted=lambda: interrupted_state(marker_key().router, options))
        parts = chosen_parts(word, destination, access, choice, progress, print_line)
        if parts is None:
            return None
        if isinstance(destination, str):
            if options.if_empty and os.path.isfile(destination):
                print_line(f"{destination} exists: nothing to do")
                return None
            return FileRestore(parts, destination, options, progress, print_line).run()
        job = ServerJob(word, parts, marker_key(), options, progress, print_line)
        return (
            job.dry_run({} if document is None else document) if options.dry_run else job.run(ServerRestore)
        )


@dataclass(eq=False)
class ServerJob:
    """A restore into a live system."""

    word: str  # names the source
    parts: Sequence[Part]
    key: MarkerKey
    options: BackupRestoreOptions
    progress: Progress
    print_line: PrintLine

    def run(self, runner: Callable[..., ServerRestore]) -> KeyTally | None:
        """`runner` creates what performs the plan."""
        parts, options, print_line = self.parts, self.options, self.print_line
        facts = inspect(self.word, parts, self.key, options)
        if facts.primary and not is_destructive(facts, options):
            print_line(f"{facts.target} is a replica: the keys go to its primary, {facts.primary}")
            options.recommend_address(facts.primary)
        plan = decide(facts, options)
        if isinstance(plan, Refusal):
            raise DataError(plan.reason)
        if isinstance(plan, NothingToDo):
            print_line(f"{plan.reason}: nothing to do")
            return None
        for line in plan.messages:
            print_line(line)
        if plan.checks_source:
            SourceCheck(parts, self.key.router, options, self.progress, print_line).run(facts)
        return runner(parts, self.key, facts, plan, options, self.progress, print_line).run()

    def dry_run(self, document: Document) -> KeyTally | None:
        for part in self.parts:
            if not part.is_repeatable:  # the table may need a pass of its own
                make_repeatable(part)
        missing = MissingKeys(self.parts, self.key.router, self.options)
        try:
            tally = self.run(partial(DryRun, missing=missing))
        except (DataError, Refused) as error:
            self.show_table(missing, document, str(error))
            raise
        self.show_table(missing, document)
        return tally

    def show_table(self, missing: MissingKeys, document: Document, reported: str = "") -> None:
        """The exit status predicts that of the real run, so a failure to count only gets a warning."""
        try:
            if not missing.is_complete:
                missing.read_source(self.progress)
        except (DataError, Refused, Unreachable, SourceError, StoreError) as error:
            if str(error) != reported:
                self.print_line(f"warning: the missing keys cannot be counted: {error}")
            return
        report_missing_keys(missing.rows(), document)


def interrupted_state(router: SystemRouter, options: BackupRestoreOptions) -> ChosenState | None:
    """The state of a store that an unfinished restore of the same keys has chosen."""
    # If the marker is denied, `inspect` warns of that.
    value = MarkerKey(router, options.marker_db(), lambda line: None).read()
    found = RestoreMarker.decode(value or b"")
    return ChosenState.recorded_in(found.state) if found and options.finishes(found.scope) else None


def holds_data(destination: Target | str, options: BackupRestoreOptions) -> bool:
    """Whether the destination has data, so that --if-empty has nothing to do. A partial restore does not count."""
    if isinstance(destination, str):
        return os.path.isfile(destination)
    with SystemRouter(destination) as router:
        count = TargetSite.read(router).key_count(InfoSnapshot(router), options.into_db)
        return count > 0 and not router.call(options.marker_db(), MARKER, "EXISTS", MARKER)


def chosen_parts(
    word: str,
    destination: Target | str,
    access: Access,
    options: BackupRestoreOptions,
    progress: Progress,
    print_line: PrintLine,
) -> list[Part] | None:
    """The parts of the source; None if there is nothing to do."""
    try:
        if options.undoes_flush:
            parts = [flushed_keys(word, options, not isinstance(destination, str), progress, print_line)]
        else:
            parts = parts_of(word, access, options, print_line, options.scope())
    except NoBackup as error:
        if not options.if_backup_exists:
            raise
        print_line(f"{error}: nothing to do")
        return None
    except CollapsedBackup as error:
        if not options.if_empty or not holds_data(destination, options):
            raise
        print_line(f"warning: {error}")
        print_line(f"{destination} holds data: nothing to do")
        return None
    if len(parts) > 1 and all(part.slots is None and part.covered_slots is None for part in parts):
        print_line(
            f"note: {number_of(len(parts), 'file is', 'files are')} read as one data set: "
            f"{parts[0].name} to {parts[-1].name}"
        )
    return parts
