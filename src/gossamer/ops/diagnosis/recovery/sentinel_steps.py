"""The steps that make Sentinels watch a primary. SENTINEL REMOVE deletes all its options, so they are set again."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.common.commands import Secret, cli_command
from gossamer.ops.common.reports import NO_INFO
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Task
from gossamer.ops.diagnosis.steps import VERIFY, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, host_and_port, listed, request_steps
from gossamer.ops.sampling.samples import NodeSample
from gossamer.ops.sampling.sentinel_views import SentinelView
from gossamer.ops.sampling.setting_changes import all_settings

SERVER_PASSWORD: Final = Secret("SERVER_PASSWORD")
REPORTED_OPTIONS: Final = ("down-after-milliseconds", "failover-timeout", "parallel-syncs")


def needs_password(system: SystemWindow, primary: NodeSample) -> bool:
    evidence = system.window.evidence
    if evidence.is_collected:
        return primary.address not in evidence.passwordless
    return all_settings(primary).get("requirepass") != "(not set)"


def watch_steps(system: SystemWindow, sentinel: str, primary: NodeSample) -> list[Step]:
    """Make a Sentinel watch a primary, with the options that it has now, or else with those of another."""
    name, views = system.sample.primary_name, system.sentinel_views
    model = min(views, key=lambda view: view.sentinel.address != sentinel, default=None)
    reported = model.primary.fields if model else NO_INFO
    quorum = reported.get("quorum") or len(system.sentinels) // 2 + 1
    monitor = cli_command(sentinel, "SENTINEL", "MONITOR", name, *host_and_port(primary.address), quorum)
    steps = [Step(f"Have {sentinel} watch {primary.address}", monitor)]
    options: list[object] = ["auth-pass", SERVER_PASSWORD] if needs_password(system, primary) else []
    options += (word for each in REPORTED_OPTIONS if reported.get(each) for word in (each, reported[each]))
    if options:
        steps.append(
            Step(f"Set its options on {sentinel}", cli_command(sentinel, "SENTINEL", "SET", name, *options))
        )
    return steps


def monitor_steps(system: SystemWindow, sentinels: Sequence[str], primary: NodeSample) -> list[Step]:
    text = "Set the options that no Sentinel reports, such as auth-user, as the file of a Sentinel has or had them"
    return [
        *(step for each in sentinels for step in watch_steps(system, each, primary)),
        Step(text, Task("set-sentinel-options")),
    ]


def readdress_steps(system: SystemWindow, views: Sequence[SentinelView], primary: NodeSample) -> list[Step]:
    """Give Sentinels another address. All drop the old one first, or their hello messages could restore it."""
    name, sentinels = system.sample.primary_name, [view.sentinel.address for view in views]
    text = f"Copy the files of {listed(sentinels)}, because the next step deletes their auth-pass and other options"
    return [
        Step(text, Task("copy-sentinel-files")),
        *request_steps(sentinels, "Remove the old address", "SENTINEL", "REMOVE", name),
        *monitor_steps(system, sentinels, primary),
    ]


def new_address_step(former: str) -> Step:
    """The step for a dead primary that may run at another address, which only the operator can name."""
    moved = Condition("primary-moved", f"If {former} now runs at another address", (former,))
    text = "Run the doctor again with that address too, for the commands that tell the Sentinels"
    return Step(text, RunDoctor(), phase=VERIFY, condition=moved)
