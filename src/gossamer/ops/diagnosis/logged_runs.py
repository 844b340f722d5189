"""Divides a log into the runs of server processes, to tell how the earlier ones have ended.

A killed process logs nothing, so the evidence for a crash is a start that no shutdown precedes. Several servers can
share a file, and in a container every process has the same ID. With `loglevel warning`, a run leaves only the advice
at its start, or no line at all. `server_log.py` knows the messages.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.diagnosis import server_log
from gossamer.ops.diagnosis.server_log import first_group, matching, quotations
from gossamer.ops.sampling.local_host import LogLine

PREAMBLE_S: Final = 2.0  # a process can log some warnings before its start
ERRORS_QUOTED: Final = 3  # the last line often says only that the process ends
LAST_ERRORS_S: Final = 60.0  # Redis logs a repeated write error every 30 s


@dataclass
class Run:
    """The lines of one process, the oldest first. The first ones are missing if it has logged much."""

    process_id: str
    lines: list[LogLine] = field(default_factory=list)

    @property
    def began_at(self) -> float:
        return self.lines[0].at

    @property
    def ended_at(self) -> float:
        return self.lines[-1].at

    @property
    def port(self) -> str:
        """Empty if its line is missing."""
        lines = matching(server_log.PORT, self.lines)
        return first_group(server_log.PORT, lines[0]) if lines else ""

    @property
    def has_shut_down(self) -> bool:
        return self.has_line(server_log.SHUTDOWN)

    @property
    def has_logged_start(self) -> bool:
        return bool(matching(server_log.START_ADVICE, self.lines[:1]))

    @property
    def has_only_advice(self) -> bool:
        """Whether it has started, and logged neither an error nor anything else."""
        return matching(server_log.START_ADVICE, self.lines) == self.lines

    def has_line(self, pattern: str) -> bool:
        return bool(matching(pattern, self.lines))

    def is_server(self) -> bool:
        """Whether it is neither a child that saves the data, nor a start that has failed."""
        own = [line for line in self.lines if not line.is_of_child]
        if any(
            matching(pattern, own) for pattern in (server_log.READY, server_log.CRASH, server_log.SHUTDOWN)
        ):
            return True
        if self.has_line(server_log.START) or self.port:
            return bool(own) and not own[-1].is_warning  # it has ended while it loaded its data
        return any(not line.is_warning for line in own)

    def has_failed_to_start(self) -> bool:
        return not self.is_server() and bool(self.last_errors())

    def last_errors(self) -> list[LogLine]:
        """The warnings with which its log ends, the oldest first; none if it has gone on to log something else."""
        if not self.lines[-1].is_warning:
            return []
        warnings = [
            line for line in self.lines if line.is_warning and line.at >= self.ended_at - LAST_ERRORS_S
        ]
        errors: dict[str, LogLine] = {}  # by their text
        for line in warnings:
            errors.pop(line.text, None)
            if matching(server_log.RECOVERY, [line]):
                errors.clear()
            elif not matching(server_log.START_ADVICE, [line]):
                errors[line.text] = line
        return list(errors.values())[-ERRORS_QUOTED:]

    def exit_errors(self) -> list[LogLine]:
        """Its last errors, if they say that it gives up."""
        errors = [] if self.has_shut_down else self.last_errors()
        return errors if matching(server_log.EXIT, errors[-1:]) else []

    def crash_quotation(self) -> str:
        """The first line of its crash report, and the place of a failed assertion; empty if it has no report."""
        lines = matching(server_log.CRASH, self.lines)[:1]
        if lines:
            lines += matching(server_log.ASSERTION_PLACE, self.lines)[:1]
        return quotations(lines)

    def ending(self) -> str:
        """A sentence that says how it has ended."""
        if self.has_shut_down:
            return "It was shut down."
        if crash := self.crash_quotation():
            return f"Its log says {crash}."
        if errors := self.exit_errors():
            return f"It has exited: its log ends with {quotations(errors)}."
        if errors := self.last_errors():
            return f"Its log ends with {quotations(errors)}, and has no shutdown."
        return "It has logged neither a shutdown nor a crash, as after SIGKILL, the OOM killer or a host failure."


def runs_in(lines: Sequence[LogLine]) -> list[Run]:
    """The runs in the order of their beginnings, from lines with the newest first."""
    runs: list[Run] = []
    latest: dict[str, Run] = {}  # by process ID
    for line in reversed(lines):
        run = latest.get(line.process_id)
        if run is None or (matching(server_log.START, [line]) and not is_preamble(run, line)):
            run = latest[line.process_id] = Run(line.process_id)
            runs.append(run)
        run.lines.append(line)
    return runs


def is_preamble(run: Run, start: LogLine) -> bool:
    return start.at - run.began_at < PREAMBLE_S and not run.has_line(server_log.START)


def runs_of_server(
    runs: Sequence[Run], process_id: str, running: Container[str], may_daemonize: bool
) -> list[Run]:
    """The runs of one server, of which the last is that of this process; none if the log cannot tell.

    `running` has the IDs of the processes that exist.
    """
    present = {run.process_id: run for run in runs}.get(process_id)
    if present is None:
        return []
    others = other_servers(runs, present, may_daemonize)
    concurrent_ports = {run.port for run in others if are_concurrent(run, present, running)}
    other_ports = {run.port for run in others} - {"", present.port}
    if not concurrent_ports and not other_ports:
        return [*others, present]
    if not present.port or present.port in concurrent_ports:
        return []  # servers share the file, and the port does not tell this one from the others
    return [*with_port(others, present.port), present]


def other_servers(runs: Sequence[Run], present: Run, may_daemonize: bool) -> list[Run]:
    """The other runs that were servers.

    One that is killed at `loglevel warning` leaves only advice in the log, but so does a process that daemonizes.
    """
    advice_shows_server = not present.port and not may_daemonize
    servers = (run for run in runs if run.is_server() or (advice_shows_server and run.has_only_advice))
    return [run for run in servers if run is not present]


def follows_directly(present: Run, earlier: Run, runs: Sequence[Run]) -> bool:
    """Whether the log shows that the server has not run between these two of its runs."""
    if not present.has_logged_start:  # then another run can have left no line either
        return False
    between = [
        run for run in runs if run is not present and earlier.ended_at < run.began_at <= present.began_at
    ]
    # A run that has logged its port is known to be another server, or a failed start.
    return all(run.port or is_parent(run, present) for run in between)


def is_parent(run: Run, daemon: Run) -> bool:
    """Whether a run has only the warnings that precede the start of a daemon."""
    return run.has_only_advice and daemon.has_line(server_log.START) and is_preamble(run, daemon.lines[0])


def with_port(runs: Sequence[Run], port: str) -> list[Run]:
    return [run for run in runs if run.port == port]


def are_concurrent(other: Run, present: Run, running: Container[str]) -> bool:
    if other.process_id == present.process_id:
        return False
    return other.process_id in running or other.ended_at > present.began_at


def last_run(lines: Sequence[LogLine], port: int) -> Run | None:
    """The last run in the log that is configured for this port.

    The line with the port is missing after a long run, and after an early failure. Such a run is this server's, unless
    the log shows that it is shared.
    """
    runs = [run for run in runs_in(lines) if run.is_server() or run.port or run.last_errors()]
    if {run.port for run in runs} <= {"", str(port)}:
        own = [run for run in runs if run.has_logged_start or not all(line.is_of_child for line in run.lines)]
    else:
        own = with_port(runs, str(port))
    return own[-1] if own else None
