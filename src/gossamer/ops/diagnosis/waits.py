"""How long a server's clients wait, and where its time goes. The rules for latency share these figures."""

from __future__ import annotations

from functools import cached_property
from statistics import median
from typing import Final

from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.window import part_of
from gossamer.ops.sampling.probes import is_inspection
from gossamer.ops.sampling.round_trips import latest_series
from gossamer.ops.sampling.samples import OWN_CLIENTS
from gossamer.ops.sampling.slow_log import SlowCommand, slow_commands

SLOW_US: Final = 10_000
STALL_US: Final = 100_000
COSTLY_US: Final = 1000  # a call, on average
EXPLAINING_SHARE: Final = 0.15  # of the server's time
DELAYED_SHARE: Final = 0.3
DELAYED_MS: Final = 120  # in each series of round trips
BUSY_SHARE: Final = 0.85
STARVED_SHARE: Final = 0.6  # of a core, at most
QUEUE_S: Final = 0.005  # of a round of the event loop, for which each request waits
QUEUED_MS: Final = 15
# These do next to nothing, so they are slow only if the process is interrupted.
TRIVIAL: Final = frozenset("PING REPLCONF SELECT MULTI TIME READONLY ASKING".split())


def statistics_name(command: str) -> str:
    """A command of the slow log as INFO commandstats names it."""
    return command.lower().replace(" ", "|")


def examines(command: str) -> bool:
    """Whether a command is one with which monitors examine a server."""
    return command.upper() == "INFO" or is_inspection(command)


class Waits:
    """The figures of one server within the window."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.series = latest_series(server.answers)
        self.cpu_s = server.growth("used_cpu_user_main_thread") + server.growth("used_cpu_sys_main_thread")
        self.loop_s = server.growth("eventloop_duration_sum") / 1e6
        self.round_s = self.loop_s / max(1, server.growth("eventloop_cycles"))

    @cached_property
    def all_time_us(self) -> dict[str, int]:
        return self.server.window.counted(self.server.node, "cmdstat_", "usec")

    @cached_property
    def time_us(self) -> dict[str, int]:
        """The time of each command in the main thread, the costliest first."""
        return {name: time_us for name, time_us in self.all_time_us.items() if not self.runs_in_threads(name)}

    def runs_in_threads(self, name: str) -> bool:
        """Whether a module's command has taken time that the event loop has not spent."""
        name = name.lower()  # the statistics keep a module's own spelling
        server, field = self.server, "eventloop_duration_cmd_sum"
        if not ("." in name or name in ("vsim", "vadd")) or not server.number(field):
            return False
        times = {each.lower(): time_us for each, time_us in self.all_time_us.items()}
        loop_us = server.growth(field)
        if name not in times:  # it ran before the window
            listed = (each for each in server.node.fields.items() if each[0].startswith("cmdstat_"))
            times = {each.removeprefix("cmdstat_").lower(): part_of(text, "usec") for each, text in listed}
            loop_us = server.number(field)
        return sum(times.values()) - loop_us >= times.get(name, 0) / 2 > 0

    def is_costly(self, name: str, share: float) -> bool:
        """Whether a command is slow on average, and takes this share of the server's time."""
        time_us = self.time_us[name]
        is_slow = time_us >= self.server.calls.get(name, 0) * COSTLY_US and name.upper() not in TRIVIAL
        return is_slow and self.server.rate(time_us) >= 1e6 * share

    # -- the monitor's round trips ------------------------------------------------------------------------

    @cached_property
    def delays_ms(self) -> list[int]:
        """The delays of our requests, if the server has repeatedly left us waiting and was prompt in between."""
        if all(
            each.delayed_share >= DELAYED_SHARE and sum(each.delays_ms) >= DELAYED_MS for each in self.series
        ):
            return [delay for each in self.series for delay in each.delays_ms]
        return []

    @cached_property
    def wait_ms(self) -> float:
        """How long a request usually waits for the server itself; 0 if that is short, or was not measured."""
        if self.delays_ms:
            return median(self.delays_ms)
        typical_ms = min((each.typical_ms for each in self.series), default=0)
        has_queue = self.round_s >= QUEUE_S if self.loop_s else self.server.rate(self.cpu_s) >= BUSY_SHARE
        return typical_ms if has_queue and typical_ms >= QUEUED_MS else 0

    @property
    def sentence(self) -> str:
        """How long this tool has waited, for a finding's `why`; empty if no wait is known."""
        return f"This tool's small requests waited about {self.wait_ms:.0f} ms." if self.wait_ms else ""

    @property
    def blocked_share(self) -> float:
        """The share of its time in which the event loop, outside commands, neither idled nor computed."""
        outside_s = self.loop_s - self.server.growth("eventloop_duration_cmd_sum") / 1e6
        return self.server.rate(outside_s - self.cpu_s) if self.cpu_s else 0

    @property
    def waits_for_disk(self) -> bool:
        server = self.server
        syncs = server.settings.get("appendfsync") == "always" or server.node.status.quorum.state
        is_writing = syncs and server.growth("aof_current_size") and not self.interrupted
        return bool(is_writing) and self.blocked_share >= DELAYED_SHARE

    @cached_property
    def is_starved(self) -> bool:
        """Whether it keeps requests waiting for longer than it computes, and nothing that it does explains that."""
        server = self.server
        if not self.delays_ms or self.waits_for_disk or server.growth("aof_delayed_fsync"):
            return False
        if "used_cpu_user" not in server.node.info or server.number("loading"):
            return False
        cpu_s = self.cpu_s or server.growth("used_cpu_user") + server.growth("used_cpu_sys")
        if server.rate(cpu_s) >= min(STARVED_SHARE, *(0.75 * each.delayed_share for each in self.series)):
            return False
        fork_s = server.growth("total_forks") * server.number("latest_fork_usec") / 1e6
        if server.rate(fork_s + server.growth("expire_cycle_cpu_milliseconds") / 1000) >= EXPLAINING_SHARE:
            return False
        return not any(self.is_costly(name, EXPLAINING_SHARE) for name in self.time_us if name != "info")

    # -- the slow log -------------------------------------------------------------------------------------

    @cached_property
    def entries(self) -> list[SlowCommand]:
        return [each for each in slow_commands(self.server.node) or [] if each.duration_us >= SLOW_US]

    def new_entries(self, entries: list[SlowCommand]) -> list[SlowCommand]:
        """The entries that were logged within the window."""
        if not entries or (earlier := slow_commands(self.server.first)) is None:
            return []
        last_number = max((each.number for each in earlier), default=-1)
        return [each for each in entries if each.number > last_number]

    def was_interrupted(self, entry: SlowCommand) -> bool:
        """Whether a command was slow only because the host has interrupted the process.

        One that examines the whole server costs the same each time, so its mean shows whether it is slow itself.
        """
        if entry.key or not examines(entry.command):
            return entry.command in TRIVIAL
        totals = self.server.node.fields.get(f"cmdstat_{statistics_name(entry.command)}", "")
        return part_of(totals, "usec") < part_of(totals, "calls") * SLOW_US / 2

    @cached_property
    def interrupted(self) -> list[SlowCommand]:
        return [each for each in self.new_entries(self.entries) if each.command in TRIVIAL]

    def is_own(self, entry: SlowCommand) -> bool:
        return entry.client in self.server.node.fields.get(OWN_CLIENTS, "").split()

    @cached_property
    def blocking(self) -> list[SlowCommand]:
        """The entries with which another client has kept the main thread busy."""
        stop_us = 2000 * max(self.delays_ms) if self.is_starved else 0
        names = {each.command for each in self.entries}
        threaded = {name for name in names if self.runs_in_threads(statistics_name(name))}
        return [
            each
            for each in self.entries
            if each.duration_us > stop_us and each.command not in threaded
            if not (self.is_own(each) or self.was_interrupted(each))
        ]
