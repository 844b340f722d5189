"""Two sites under load, the copies of `standby run` between them, and the checks that follow each step."""

from __future__ import annotations

import argparse
import itertools
import random
import signal
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from campaigns.standby.contents import Entry, contents, differences
from campaigns.standby.ledger import Write, gaps, is_acknowledged, second_writable_site, violations
from campaigns.standby.link import Link
from campaigns.standby.load import TAGS, Load, accepted_writes, fill
from campaigns.standby.sites import POLL_S, Site, site_of
from campaigns.standby.tools import Timeline, Tool, is_following, status_of
from support.servers import wait_until

SHOWN: Final = 10  # problems of one kind
HEALTHY_LAG_S: Final = 10.0  # the default of `status`


class Round:
    def __init__(self, options: argparse.Namespace, pair: list[str], seed: int, logs: Path) -> None:
        self.options = options
        self.logs = logs
        self.rng = random.Random(seed)
        self.timeline = Timeline(logs, options.verbose)
        self.note = self.timeline.note
        self.link = Link(options.round_trip_ms)
        self.sites = [site_of(each, end, logs) for each, end in zip(pair, self.link.ends, strict=True)]
        self.active, self.standby = self.sites
        self.was_active = self.active  # at the last check
        self.load = Load(self.sites, options.rate, seed)
        self.checked: dict[str, Entry] = {}  # the data at the last check
        self.runs: list[Tool] = []
        self.switchover_s: tuple[float, float] | None = (
            None  # when the last one printed its first and last line
        )
        self.problems: list[str] = []  # broken rules after which the round can go on
        self.acknowledged = 0

    def begin(self) -> None:
        self.note(f"the round trip takes {self.link.round_trip_ms():.1f} ms")
        for site in self.sites:
            site.create()
        for site in self.sites:
            site.settle()
        fill(self.active, self.options.keys)
        self.checked = contents(self.active)
        self.start_run().wait_for_line(" follows ")
        self.start_runs()
        self.load.start()
        self.load.begin_period()
        # A server logs that only once its child process has ended, which may be after the tool has all keys.
        first_syncs: list[str] = []

        def has_every_shard_logged() -> bool:
            first_syncs.extend(self.active.new_full_syncs())
            return len(first_syncs) >= len(self.active.primaries())

        wait_until(has_every_shard_logged, what="each shard's log line about the first copy's full sync")

    def close(self) -> None:
        with ExitStack() as stack:
            stack.callback(self.link.close)
            for site in self.sites:
                stack.callback(site.close)
            self.load.stop()
            self.kill_runs()

    # -- the tools ----------------------------------------------------------------------------------------

    def tool_site(self) -> Site:
        named = [site for site in self.sites if site.name == self.options.tool_in]
        return self.rng.choice(named or self.sites)

    def start_run(self, site: Site | None = None) -> Tool:
        targets = [each.target() for each in self.sites]
        self.runs.append(Tool(self.timeline, site or self.tool_site(), "standby", "run", *targets))
        return self.runs[-1]

    def start_runs(self) -> None:
        """Start the copies that are missing."""
        for site in self.sites if self.options.tool_in == "both" else ():
            if all(run.site is not site for run in self.runs):
                self.start_run(site)
        if not self.runs:
            self.start_run()

    def kill_runs(self, runs: Iterable[Tool] | None = None) -> None:
        for run in list(self.runs if runs is None else runs):
            self.runs.remove(run)
            if run.kill() != -signal.SIGKILL:
                self.report([f"{run.name} had ended with {run.process.returncode}: {run.tail()}"])

    def status(self, site: Site, *options: object) -> dict[str, Any]:
        return status_of(self.timeline, site, *options)

    def wait(self, condition: Callable[[], Any], what: str, pause_s: float = POLL_S) -> Any:
        def check() -> Any:
            for run in self.runs:
                run.check_running()
            return condition()

        return wait_until(check, self.options.patience, what, pause_s)

    def swap_roles(self) -> None:
        self.active, self.standby = self.standby, self.active
        self.note(f"{self.active.name} is the active site")

    # -- the checks ---------------------------------------------------------------------------------------

    def report(self, problems: Iterable[str]) -> None:
        found = list(problems)
        more = [f"and {len(found) - SHOWN} more"] if len(found) > SHOWN else []
        for problem in [*found[:SHOWN], *more]:
            self.note(problem, "PROBLEM")
            self.problems.append(problem)

    def check(self, is_required: Callable[[Write], bool] = is_acknowledged, may_copy: bool = False) -> None:
        """Wait until the sites are healthy and equal, and check the writes since the last check."""
        for site in self.sites:
            site.settle()
        self.wait(lambda: accepted_writes(self.active) == len(TAGS), f"{self.active.name} to accept writes")
        self.wait(lambda: is_following(self.status(self.standby)), f"{self.standby.name} to be healthy", 1.0)
        time.sleep(0.3)
        self.load.pause()
        self.report(second_writable_site(self.load.writes, self.was_active.name, self.active.name))
        syncs = [line for site in self.sites for line in site.new_full_syncs()]
        self.report(f"a full sync: {line}" for line in syncs if not may_copy)
        self.check_writes(self.converge(), is_required)

    def converge(self) -> dict[str, Entry]:
        deadline_s = time.monotonic() + self.options.patience
        for attempt in itertools.count(1):
            time.sleep(min(0.4 * attempt, 2.0))
            try:
                entries = contents(self.active)
                found = differences(entries, contents(self.standby))
            except OSError as error:
                found = [f"cannot be read: {error}"]
            if not found:
                self.note(f"the sites have the same {len(entries)} keys")
                return entries
            self.note(f"{len(found)} keys differ, such as {found[0]}")
            if time.monotonic() > deadline_s:
                break
        self.report(found)
        raise AssertionError(
            f"{self.active.name} (active, shown first) and {self.standby.name} stay different"
        )

    def check_writes(
        self,
        entries: dict[str, Entry],
        is_required: Callable[[Write], bool] = is_acknowledged,
        is_consistent: bool = True,
    ) -> None:
        """Check the active site's `entries` while the load is paused, and resume it."""
        before, after = self.load.tracked(self.checked), self.load.tracked(entries)
        self.report(violations(before, self.load.writes, after, is_required, is_consistent))
        self.acknowledged += sum(map(is_acknowledged, self.load.writes))
        self.checked, self.was_active = entries, self.active
        self.load.begin_period()

    def check_promotion(self, result: dict[str, Any], failed_s: float) -> None:
        """The standby was promoted while the load is paused. It was healthy until `failed_s`."""
        self.report(second_writable_site(self.load.writes, self.active.name, self.active.name))
        self.swap_roles()
        complete_s = (result["complete_until_ms"] or 0) / 1000
        self.note(f"complete until {failed_s - complete_s:.3f} s before the failure")
        if complete_s < failed_s - HEALTHY_LAG_S:
            self.report([f"the promotion promises too little: {result}"])
        entries = contents(self.active)
        if result["is_consistent"]:
            self.report(gaps(self.load.writes, self.load.tracked(entries)))
        self.check_writes(
            entries,
            lambda write: is_acknowledged(write) and write.acknowledged_s < complete_s,
            bool(result["is_consistent"]),
        )
