"""One stream of readings, from servers or a recording, for all outputs: lines, screen, browser, Prometheus.

A sample is the servers' raw answers at one moment; a reading is the rates and alerts computed from it (`readings.py`).

Owns the sampling interval, the last reading, and the history for charts. One thread makes the readings by running
`readings()`; others wait for them with `after()`. Must not know the outputs.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from gossamer.ops.monitor.monitor import Monitor
from gossamer.ops.monitor.readings import KeyFindings, Reading, Readings
from gossamer.ops.monitor.recording import Recorder, moment, read_recording
from gossamer.ops.monitor.rows import Number
from gossamer.ops.monitor.samples import Sample

HISTORY: Final = 900  # readings
CHARTED: Final = ("cmd/s", "hit%/s", "mem", "cl", "us", "sy", "in/s", "out/s")


@dataclass
class Point:
    """The part of a reading that charts need."""

    at: float
    columns: dict[str, Number]  # those of CHARTED


class Feed:
    """Turns samples into readings, keeps the last one, and wakes the threads that wait for the next."""

    def __init__(self, samples: Iterator[Sample], stopped: threading.Event) -> None:
        self.samples = samples
        self.stopped = stopped
        self.latest: Reading | None = None
        self.number = 0  # the number of `latest`
        self.history: deque[Point] = deque(maxlen=HISTORY)
        self.news = threading.Condition()  # notified for each new reading
        self.keys: Callable[[], KeyFindings] | None = (
            None  # returns the findings about keys, if keys are sampled
        )

    def readings(self) -> Iterator[Reading]:
        """Make the readings, and yield each one."""
        readings = Readings()
        for sample in self.samples:
            reading = readings.add_sample(sample)
            reading.keys = self.keys() if self.keys is not None else None
            with self.news:
                self.latest = reading
                self.number += 1
                self.history.append(Point(reading.at, {name: reading.columns[name] for name in CHARTED}))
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


def live(
    monitor: Monitor, interval_s: float, stopped: threading.Event, recorder: Recorder | None = None
) -> Iterator[Sample]:
    """Take a sample every `interval_s`, at a steady pace."""
    due = time.monotonic()
    while not stopped.is_set():
        sample = monitor.poll()
        if recorder is not None:
            recorder.write(sample)
        yield sample
        due = max(due + interval_s, time.monotonic())
        stopped.wait(due - time.monotonic())


def replayed(path: Path, start: str, speed: float, stopped: threading.Event) -> Iterator[Sample]:
    """Replay a recording from `start` on (see `recording.moment`), `speed` times as fast; 0: without pauses.

    Raises RecordingError, and ValueError if `start` is not a time.
    """
    former = 0.0
    begin: float | None = None
    has_started = False  # then everything is shown, even if the clock was set back
    last_before: Sample | None = None
    for sample in read_recording(path):
        if begin is None:
            begin = moment(start, sample.at) if start else sample.at
        if sample.at < begin and not has_started:
            last_before = sample  # needed to compute the first rates
            continue
        has_started = True
        if last_before is not None:
            yield last_before
            last_before = None
        if speed and former:
            stopped.wait(max(0.0, sample.at - former) / speed)
        if stopped.is_set():
            return
        former = sample.at
        yield sample
