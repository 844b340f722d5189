"""Failure reports count once per reporter, and expire."""

from __future__ import annotations

import random

from gossamer.cluster.reports import PARTS, Reports

LASTS_MS = 30_000


def test_reports_count_once_and_expire() -> None:
    """Against a dictionary of times; a report may be dropped a sixteenth of its time too early or too late."""
    rng = random.Random(1)
    reports = Reports()
    times: dict[int, int] = {}
    slack_ms = 2 * LASTS_MS // PARTS
    now = 1000
    for _ in range(20_000):
        now += rng.choice((0, 1, 10, 100, 5000, 200_000)) if rng.random() < 0.3 else 0
        number = rng.randrange(40)
        if rng.random() < 0.8:
            was_there = reports.add(number, now, LASTS_MS)
            if number not in times:
                assert was_there
            times[number] = now
        else:
            if reports.drop(number):
                assert number in times
            times.pop(number, None)
        reports.drop_older(now, LASTS_MS)
        left = set(reports.numbers())
        assert reports.count == len(left)
        assert left >= {number for number, at in times.items() if now - at < LASTS_MS - slack_ms}
        assert left <= {number for number, at in times.items() if now - at <= LASTS_MS + slack_ms}
        times = {number: at for number, at in times.items() if number in left}
