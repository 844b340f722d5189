"""What happens to the sites and the tools. Each step begins with healthy sites, and ends with a check."""

from __future__ import annotations

import contextlib
import itertools
import signal
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from campaigns.standby.contents import contents
from campaigns.standby.ledger import Write, is_acknowledged
from campaigns.standby.load import SLOTS_BETWEEN_TAGS, accepted_writes, write_once
from campaigns.standby.rounds import Round
from campaigns.standby.sites import ClusterSite, GroupSite, Site
from campaigns.standby.tools import Tool, is_following

UNREPLICATED_S: Final = 1.0  # how far a replica in the same site may be behind when its primary crashes
ONLY_IN_OLD_SITE: Final = "only-in-old-site"  # too short to be compressed in an RDB file


class NotApplicable(Exception):
    """The site's topology has no such step."""


# -- the link and the tool --------------------------------------------------------------------------------


def cut(round: Round) -> None:
    round.note("the link is cut")
    round.link.cut()
    cut_s = time.time()
    time.sleep(round.options.outage_seconds)
    status = round.status(round.standby, "--max-lag", round.options.outage_seconds / 2)
    if not status or status["is_healthy"] or (status["complete_until_ms"] or 0) / 1000 > cut_s + 0.5:
        round.report([f"the link was cut at {cut_s:.3f}, but the status is {status}"])
    round.note("the link is back")
    round.link.heal()
    round.check()


def kill_tool(round: Round) -> None:
    """The later kills hit it while it resumes."""
    for longest_s in (1.5, 3.0, 0.0):
        round.kill_runs()
        round.start_runs()
        time.sleep(round.rng.uniform(longest_s / 2, longest_s))
    round.check()


def stop_tool(round: Round, has_rival: bool = False) -> None:
    stopped = list(round.runs)
    for run in stopped:
        run.send(signal.SIGSTOP)
    if has_rival:
        round.start_run(next(site for site in round.sites if site is not stopped[0].site))
    time.sleep(round.options.outage_seconds)
    for run in stopped:
        run.send(signal.SIGCONT)
    round.check()
    if has_rival:
        round.kill_runs(round.rng.choice([stopped, round.runs[-1:]]))
        round.check()
        round.start_runs()


# -- inside a site ----------------------------------------------------------------------------------------


def fail_over(round: Round, site: Site) -> None:
    if len(site.servers) == 1:
        raise NotApplicable
    primary = round.rng.choice(site.primaries())
    words = [primary.address, "--step-down"] if isinstance(site, ClusterSite) else [site.target()]
    Tool(round.timeline, site, "failover", *words, "--yes").succeed()
    site.settle()
    assert primary not in site.primaries(), f"{primary.name} is still a primary"
    round.check()


def crash_primary(round: Round, site: Site) -> None:
    if len(site.servers) == 1:
        raise NotApplicable
    primary = round.rng.choice(site.primaries())
    round.note(f"SIGKILL to the primary {primary.name}")
    crashed_s = time.time()
    primary.crash()

    def is_replaced() -> bool:
        with contextlib.suppress(OSError):
            return primary not in site.primaries()
        return False

    def is_required(write: Write) -> bool:
        is_exposed = site.loses_writes_in_a_crash and (write.site, write.port) == (site.name, primary.port)
        return is_acknowledged(write) and not (
            is_exposed and write.acknowledged_s > crashed_s - UNREPLICATED_S
        )

    round.wait(is_replaced, f"a successor of {primary.name}")
    time.sleep(1.0)
    round.note(f"{primary.name} starts again")
    site.start()
    round.check(is_required)


def reshard(round: Round, site: Site) -> None:
    if not isinstance(site, ClusterSite):
        raise NotApplicable
    source, target = round.rng.sample(site.primaries(), 2)
    giver, taker = (node.ask("CLUSTER", "MYID").decode() for node in (source, target))
    words = ["--from", giver, "--to", taker, "--slots", SLOTS_BETWEEN_TAGS + 64, "--yes"]
    Tool(round.timeline, site, "cluster", "reshard", source.address, *words).succeed()
    round.check()


def restart_standby(round: Round) -> None:
    """One server in order, and then all nodes by a crash."""
    site = round.standby
    if len(site.servers) == 1:
        raise NotApplicable
    node = round.rng.choice(site.servers)
    round.note(f"SIGTERM to {node.name}, which starts again")
    node.terminate()
    site.start()
    round.check()
    round.note(f"SIGKILL to all nodes of {site.name}, which start again")
    site.crash()
    site.start()
    round.check()


# -- switchovers ------------------------------------------------------------------------------------------


def start_switchover(round: Round, *options: str, last_line: int = 0) -> Tool:
    targets = [site.target() for site in round.rng.sample(round.sites, 2)]
    words = ["standby", "switchover", *targets, *options]
    return Tool(round.timeline, round.tool_site(), *words, last_line=last_line)


def switch(round: Round, is_run_stopped: bool = False) -> None:
    while is_run_stopped and round.runs:
        run = round.runs.pop()
        run.send(signal.SIGTERM)
        run.succeed()
    tool = start_switchover(round)
    tool.succeed()
    round.switchover_s = tool.lines[0][0], tool.lines[-1][0]
    round.swap_roles()
    round.start_runs()
    round.check()


def settle_switchover(round: Round, is_repeated: bool) -> None:
    """After a kill, repeat the switchover, or leave it to `run`, which may finish or undo it."""
    if is_repeated:
        start_switchover(round, "--to", round.standby.target()).succeed()
        round.swap_roles()
    else:
        time.sleep(0.5)  # its last commands are still on the link

        def standby() -> Site | None:
            return next((site for site in round.sites if is_following(round.status(site))), None)

        if round.wait(standby, "`run` to finish or undo the switchover", 1.0) is round.active:
            round.swap_roles()
    round.check()


def repetitions(round: Round) -> list[bool]:
    """Whether to repeat a killed switchover, for each time that it is killed at one place."""
    choices = {"repeat": [True], "run": [False], "both": [True, False]}
    return choices.get(round.options.after_kill) or [round.rng.random() < 0.5]


def kill_switchover_at_lines(round: Round) -> None:
    for line in itertools.count(1):
        for is_repeated in repetitions(round):
            round.note(f"the switchover will be killed at its line {line}")
            tool = start_switchover(round, last_line=line)
            assert tool.wait() in (0, -signal.SIGKILL), f"{tool.name} failed: {tool.tail()}"
            if len(tool.lines) < line:
                round.swap_roles()
                round.check()
                return
            settle_switchover(round, is_repeated)


def kill_switchover_by_delays(round: Round) -> None:
    """The delays are spread between the first and the last line of a whole switchover."""
    if round.switchover_s is None:
        switch(round)
    first_s, last_s = round.switchover_s
    for number in range(round.options.kills):
        delay_s = first_s + (last_s - first_s) * (number + round.rng.random()) / round.options.kills
        for is_repeated in repetitions(round):
            tool = start_switchover(round)
            time.sleep(delay_s)
            assert tool.kill() in (0, -signal.SIGKILL), f"{tool.name} failed: {tool.tail()}"
            settle_switchover(round, is_repeated)


# -- disasters --------------------------------------------------------------------------------------------


def promote(round: Round, failed_s: float) -> None:
    round.load.pause()
    round.load.avoided = round.active
    site = round.standby
    result = Tool(round.timeline, site, "standby", "promote", site.target(), "--json").result()
    round.check_promotion(result, failed_s)
    time.sleep(1.0)


def rejoin(round: Round) -> None:
    """The old site is reachable again, and has the key ONLY_IN_OLD_SITE."""
    old = round.standby
    round.start_runs()
    old.settle()
    round.wait(lambda: round.status(old).get("role") == "former", f"{old.name} to be the former site", 1.0)
    round.wait(lambda: not accepted_writes(old), f"the old site {old.name} to refuse writes")
    round.load.avoided = None
    time.sleep(1.0)
    assert ONLY_IN_OLD_SITE in contents(old), f"{old.name} has lost {ONLY_IN_OLD_SITE} before the rejoin"
    words = [old.target(), round.active.target(), "--save-removed", round.logs / "removed", "--json"]
    result = Tool(round.timeline, round.tool_site(), "standby", "rejoin", *words).result()
    if not result["file"] or ONLY_IN_OLD_SITE.encode() not in Path(result["file"]).read_bytes():
        round.report([f"the rejoin did not save the key {ONLY_IN_OLD_SITE}: {result}"])
    round.check(may_copy=True)


def write_own_key(round: Round, site: Site) -> None:
    round.wait(lambda: write_once(site, [("SET", ONLY_IN_OLD_SITE, 1)]), f"{site.name} to accept a write")


def lose_site(round: Round, is_destroyed: bool = True, has_sleeper: bool = False) -> None:
    """A site that is not destroyed is only cut off. A sleeper is a stopped tool, which wakes after the promotion."""
    old = round.active
    failed_s = time.time()
    sleepers = list(round.runs) if has_sleeper else []
    for run in sleepers:
        run.send(signal.SIGSTOP)
        time.sleep(0.5)  # its sockets receive writes, which it must never apply
    round.note(f"the link is cut, and {old.name} is {'destroyed' if is_destroyed else 'left running'}")
    round.link.cut()
    write_own_key(round, old)
    time.sleep(0.2)
    if is_destroyed:
        old.crash()
        round.kill_runs(run for run in round.runs if run.site is old and run not in sleepers)
    promote(round, failed_s)
    round.note(f"{old.name} and the link are back")
    old.start()
    round.link.heal()
    for run in sleepers:
        run.send(signal.SIGCONT)
    rejoin(round)


def empty_site(round: Round) -> None:
    """The active site returns without its data, and gets a new write. The standby must keep everything.

    A group returns with a new identity. If it has a key before `run` sees it, it could be anyone's, so `run` exits,
    and its service manager starts it again. The step chooses the order, which would otherwise depend on timing.
    """
    old, runs = round.active, list(round.runs)
    is_group = isinstance(old, GroupSite)
    is_seen_late = is_group and (len(runs) > 1 or round.rng.random() < 0.5)
    round.note(f"{old.name} crashes, and starts again without data")
    earlier_lines = len(runs[0].lines)
    failed_s = time.time()
    old.crash()
    round.load.pause()
    round.load.avoided = old
    for run in runs if is_seen_late else ():
        run.send(signal.SIGSTOP)
    for node in old.servers:
        node.wipe()
    old.start()
    old.settle()
    if is_group and not is_seen_late:
        runs[0].wait_for_line("has come back without its data", first=earlier_lines)
    write_own_key(round, old)
    if is_seen_late:
        for run in runs:
            run.send(signal.SIGCONT)
        for run in runs:
            assert run.wait() == 1 and "start the command again" in run.tail(), run.tail()
        round.runs.clear()
        round.start_runs()
        round.wait(lambda: any("keeps its keys" in run.tail() for run in round.runs), "`run` to wait")
    time.sleep(round.options.outage_seconds)
    if is_following(status := round.status(round.standby, "--max-lag", round.options.outage_seconds)):
        round.report([f"the active site has lost its data, but the status is {status}"])
    promote(round, failed_s)
    rejoin(round)


STEPS: Final[dict[str, Callable[[Round], None]]] = {
    "cut": cut,
    "kill-tool": kill_tool,
    "stop-tool": stop_tool,
    "two-tools": partial(stop_tool, has_rival=True),
    "failover-active": lambda round: fail_over(round, round.active),
    "failover-standby": lambda round: fail_over(round, round.standby),
    "crash-active": lambda round: crash_primary(round, round.active),
    "crash-standby": lambda round: crash_primary(round, round.standby),
    "reshard-active": lambda round: reshard(round, round.active),
    "reshard-standby": lambda round: reshard(round, round.standby),
    "restart-standby": restart_standby,
    "switch": switch,
    "switch-without-run": partial(switch, is_run_stopped=True),
    "kill-switch-lines": kill_switchover_at_lines,
    "kill-switch-delays": kill_switchover_by_delays,
    "destroy": lose_site,
    "destroy-and-wake": partial(lose_site, has_sleeper=True),
    "isolate": partial(lose_site, is_destroyed=False),
    "empty": empty_site,
}
