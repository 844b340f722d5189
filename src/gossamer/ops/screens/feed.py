"""One stream of readings, from servers or a recording, for all outputs: lines, screen, browser, Prometheus.

A sample is the servers' raw answers at one moment; a reading is the rates and alerts computed from it (`readings.py`).

Owns the monitor, the sampling interval, the last reading, the history for charts, the timeline and the slow log. One
thread makes the readings by running `readings()`; others wait for them with `after()`. Must not know the outputs.
"""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.session import Stop
from gossamer.ops.common.targets import Access, Target
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.recording import Recorder, moment, read_recording
from gossamer.ops.sampling.rows import Number
from gossamer.ops.sampling.samples import SENTINEL, Sample
from gossamer.ops.sampling.slow_groups import SlowGroups
from gossamer.ops.sampling.standby_watch import OpenSource
from gossamer.ops.screens.history import History
from gossamer.ops.screens.key_samples import KeySampler
from gossamer.ops.screens.readings import Reading, Readings
from gossamer.ops.screens.timeline import Event, Timeline

ANSWER_S: Final = 2.0  # at every interval: a short pause of a server delays a sample, and is no outage
HISTORY: Final = 900  # readings
CHARTED: Final = ("cmd/s", "hit%/s", "mem", "cl", "us", "sy", "in/s", "out/s")


@dataclass
class StatOptions:
    """The options from the command line."""

    targets: list[Target]
    interval_s: float = 2.0
    count: int = 0  # 0: without end
    finds_others: bool = True
    verbose: bool = False
    csv_file: Path | None = None  # in addition to the lines
    csv_output: bool = False  # instead of the lines
    style: str = "unicode"
    has_colours: bool = True
    record: Path | None = None
    replay: Path | None = None
    start: str = ""  # where the replay begins
    speed: float = 0.0  # 0: as fast as possible
    keys_per_second: int = 0  # examined to find the biggest and hottest keys; 0: none
    access: Access = Access()  # from the options alone, for switching to another target
    standby_source: OpenSource | None = None
    expects_standby: bool = False


@dataclass
class Point:
    """The totals of one reading, as /readings and /events send them."""

    at: float
    columns: dict[str, Number]  # those of CHARTED


def point_of(reading: Reading) -> Point:
    """If no server has answered, the totals are unknown rather than zero."""
    is_known = any(node.fields and node.role != SENTINEL for node in reading.sample.nodes)
    return Point(reading.sample.at, {name: reading.columns[name] if is_known else None for name in CHARTED})


class Feed:
    """Turns samples into readings, keeps the last one, and wakes the threads that wait for the next."""

    def __init__(self, options: StatOptions) -> None:
        """Raises the original error if no system can be reached. Call `close` at the end."""
        self.options = options
        self.stopped = runtime.new_event()
        self.latest: Reading | None = None
        self.number = 0  # the number of `latest`
        self.history: deque[Point] = deque(maxlen=HISTORY)
        self.charts = History()
        self.timeline = Timeline()
        self.events: list[Event] = []  # those of `latest`
        self.slow_log = SlowGroups()
        self.news = runtime.new_condition()  # guards all of the above; notified for each new reading
        self.monitor: Monitor | None = None  # None in a replay
        with ExitStack() as stack:
            if options.replay is not None:
                self.samples = replayed(options.replay, options.start, options.speed, self.stopped)
            else:
                self.monitor = Monitor(options.targets, ANSWER_S, options.finds_others)
                stack.callback(self.monitor.close)
                if options.standby_source is not None:
                    self.monitor.watch_sites(options.standby_source, options.expects_standby)
                recorder = stack.enter_context(closing(Recorder(options.record))) if options.record else None
                self.samples = live(self.monitor, options.interval_s, self.stopped, recorder)
            self.resources = stack.pop_all()

    def readings(self) -> Iterator[Reading]:
        """Make the readings, and yield each one. Keys are sampled in another thread."""
        readings, sampler, thread = Readings(CommandPrinter(self.options.targets)), None, None
        if self.monitor is not None and self.options.keys_per_second:
            sampler = KeySampler(self.monitor, self.options.keys_per_second)
            arguments = (lambda: self.latest, self.stopped)
            thread = runtime.new_thread(target=sampler.run, args=arguments, name="keys", daemon=True)
            thread.start()
        for sample in self.samples:
            if thread is not None and not thread.is_alive() and not self.stopped.is_set():
                raise Stop("the thread that samples keys has failed")
            reading = readings.add_sample(sample)
            reading.keys = sampler.findings if sampler else None
            with self.news:
                self.latest = reading
                self.number += 1
                self.history.append(point_of(reading))
                self.charts.add(reading)
                self.events = self.timeline.add(reading)
                self.slow_log.add(reading.slow, sample.at)
                self.news.notify_all()
            yield reading

    def after(self, number: int, timeout_s: float) -> tuple[int, Reading | None]:
        """Wait for a reading after `number`. Returns the latest reading and its number."""
        with self.news:
            self.news.wait_for(lambda: self.number > number or self.stopped.is_set(), timeout_s)
            return self.number, self.latest

    def stop(self) -> None:
        """End `readings()` and every wait."""
        self.stopped.set()
        with self.news:
            self.news.notify_all()

    def close(self) -> None:
        self.stop()
        self.resources.close()


def live(
    monitor: Monitor, interval_s: float, stopped: threading.Event, recorder: Recorder | None
) -> Iterator[Sample]:
    """Take a sample every `interval_s`, at a steady pace."""
    due = runtime.monotonic()
    while not stopped.is_set():
        sample = monitor.poll()
        if recorder is not None:
            recorder.write(sample)
        yield sample
        due = max(due + interval_s, runtime.monotonic())
        monitor.time_round_trips((due - runtime.monotonic()) / 2)
        stopped.wait(due - runtime.monotonic())


def replayed(path: Path, start: str, speed: float, stopped: threading.Event) -> Iterator[Sample]:
    """Replay a recording from `start` on (see `recording.moment`), `speed` times as fast; 0: without pauses.

    Raises RecordingError, and ValueError if `start` is not a time.
    """
    former = 0.0
    begin: float | None = None
    last_before: Sample | None = None
    for sample in read_recording(path):
        if begin is None:
            begin = moment(start, sample.at) if start else sample.at
        if sample.at < begin:
            last_before = sample  # needed to compute the first rates
            continue
        begin = -math.inf  # everything that follows is shown, even if the clock was set back
        if last_before is not None:
            yield last_before
            last_before = None
        if speed and former:
            stopped.wait(max(0.0, sample.at - former) / speed)
        if stopped.is_set():
            return
        former = sample.at
        yield sample
