"""The rule for a server that has started recently: whether a shutdown preceded that, and what may be lost."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.logged_runs import Run, follows_directly, runs_in, runs_of_server
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.availability import UNPLANNED
from gossamer.ops.diagnosis.server_log import host_facts, log_name
from gossamer.ops.diagnosis.server_view import Server, duration
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.samples import REPLICA, NodeSample, Sample

RESTARTED: Final = Kind(
    "restarted",
    "A server has started recently. This is a notice, unless its log shows a crash, or `stat` sees it restart "
    "again and again.",
)

REPORTED_S: Final = 900  # after a start
COUNTED_S: Final = 3600  # a crash is repeated if another one is this recent
FREQUENT_RESTARTS: Final = 3  # within REPORTED_S; maintenance can take two


class SeenRestarts:
    """Remembers the restarts between two samples."""

    def __init__(self) -> None:
        self.answers: dict[str, NodeSample] = {}
        self.times: dict[str, list[float]] = {}

    def count(self, node: NodeSample) -> int:
        """Note a server's answer, and return the number of its recent restarts."""
        times = [at for at in self.times.get(node.address, ()) if node.at - at <= REPORTED_S]
        if (before := self.answers.get(node.address)) and node.info.has_restarted_since(before.info):
            times.append(node.at)
        self.answers[node.address], self.times[node.address] = node, times
        return len(times)

    def forget_departed(self, sample: Sample) -> None:
        """Forget the servers that have left, once there are more entries than servers."""
        if len(self.answers) > len(sample.nodes):
            for address in self.answers.keys() - {node.address for node in sample.nodes}:
                del self.answers[address], self.times[address]


@server_rule(rank=860)
def recent_start(server: Server) -> Iterator[Finding]:
    """No log shows that a start is the first, because it may have been emptied. `stat` reports only what it sees."""
    restarts = server.window.memory(SeenRestarts)
    seen_count = restarts.count(server.node)
    restarts.forget_departed(server.window.latest)
    uptime_s = server.node.number("uptime_in_seconds")
    if uptime_s is None or uptime_s > REPORTED_S:
        return
    facts = host_facts(server)
    all_runs, process_id = runs_in(facts.whole_log), server.node.fields.get("process_id", "")
    may_daemonize = server.settings.get("daemonize") != "no"
    runs = runs_of_server(all_runs, process_id, facts.running_processes, may_daemonize)
    # By the time of the next start, because a killed process may have logged nothing for days.
    crashes = {later.began_at: run for run, later in pairwise(runs) if not run.has_shut_down}
    counted = [run for at, run in crashes.items() if server.node.at - at <= COUNTED_S]
    if any(server.node.at - at <= REPORTED_S for at in crashes) and not runs[-2].has_shut_down:
        yield crashed(server, counted)
    elif len(runs) > 1 and runs[-2].has_shut_down and follows_directly(runs[-1], runs[-2], all_runs):
        why = "Its log shows a shutdown before its start."
        if counted:
            why += f" Earlier in the last hour, it has ended {times_text(len(counted))} without a shutdown."
        yield restart_finding(server, NOTICE, "clean", "The server was shut down and started again", why, [])
    elif seen_count >= FREQUENT_RESTARTS:
        yield frequent_restarts(server, seen_count)
    elif seen_count or server.window.evidence.is_collected:
        yield unexplained_start(server, was_seen=seen_count > 0)


def crashed(server: Server, crashes: Sequence[Run]) -> Finding:
    """The log shows that these runs have ended without a shutdown."""
    # A crash report or an error tells more than a silent end, even if it is not the last.
    telling = next(
        (run for run in reversed(crashes) if run.crash_quotation() or run.exit_errors()), crashes[-1]
    )
    count = f"In the last hour, it has ended {times_text(len(crashes))} without a shutdown."
    why = " ".join([telling.ending(), start_sentence(server), count, loss_sentence(server)])
    address = server.node.address
    if telling.crash_quotation():
        text = f"Find the cause in the crash report in {log_name(server)}"
    elif telling.exit_errors():
        text = f"Find out what has caused that error of {address}, so that it does not return"
    else:
        text = f"Find what has ended {address}, in dmesg or the log of its service manager"
    steps = [Step(text, Task("read-log", address), phase=PREVENT)]
    if len(crashes) > 1:
        return restart_finding(server, CRITICAL, "crashes", "The server keeps crashing", why, steps)
    return restart_finding(server, WARNING, "crash", "The server has crashed and started again", why, steps)


def times_text(count: int) -> str:
    return number_of(count, "time") if count > 1 else "once"


def frequent_restarts(server: Server, count: int) -> Finding:
    why = (
        f"It has restarted {number_of(count, 'time')} in the last {duration(REPORTED_S)}. "
        "On its host, the doctor tells from the log whether it has crashed."
    )
    step = Step(f"Read why in {log_name(server)}", Task("read-log", server.node.address), phase=PREVENT)
    return restart_finding(server, WARNING, "frequent", "The server keeps restarting", why, [step])


def unexplained_start(server: Server, was_seen: bool) -> Finding:
    """No log shows what preceded the start."""
    why = "Whether that was its first start, or followed a shutdown or a crash, is unknown."
    step = Step(
        "Read why in its log or the kernel's",
        Task("read-log", server.node.address),
        phase=PREVENT,
        condition=UNPLANNED,
    )
    if was_seen:
        return restart_finding(server, NOTICE, "seen", "The server has restarted", why, [step])
    return restart_finding(server, NOTICE, "unknown", "The server has started recently", why, [step])


def restart_finding(
    server: Server, severity: str, variant: str, title: str, why: str, steps: Sequence[Step]
) -> Finding:
    started_at = server.node.at - server.number("uptime_in_seconds")
    return server.finding(severity, RESTARTED, title, why, steps, since=started_at, variant=variant)


def start_sentence(server: Server) -> str:
    return f"It started {duration(max(1, server.number('uptime_in_seconds')))} ago."


def loss_sentence(server: Server) -> str:
    """What a crash of this server can have lost."""
    if server.node.role == REPLICA:
        return "As a replica, it gets its data from its primary."
    if server.number("aof_enabled"):
        return "Its AOF keeps the writes, except those that were not yet synced if the host has failed."
    if keys := server.number("rdb_last_load_keys_loaded"):
        return f"It has loaded a snapshot with {number_of(keys, 'key')}: any later writes may be lost."
    return "It has no AOF, so any writes that no snapshot had are lost."
