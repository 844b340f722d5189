"""Surveys the keys of the primaries that run out of memory, one at a time, while the monitor's rounds go on."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from typing import Final

from gossamer.ops.common.client import Connection
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.sampling.key_survey import KEY_SURVEY, survey_fields
from gossamer.ops.sampling.memory_limits import is_near_limit, obstacle_to_eviction
from gossamer.ops.sampling.probes import REFUSAL
from gossamer.ops.sampling.samples import PRIMARY, Sample

PAUSE_S: Final = 300.0
REFUSED_PAUSE_S: Final = 3600.0


class SurveyWatch:
    def __init__(self) -> None:
        self.surveys: dict[
            str, tuple[float, dict[str, str]]
        ] = {}  # by address: when the next is due, and the last
        self.running: tuple[str, Future[dict[str, str]]] | None = None

    def update(
        self, sample: Sample, connectors: Mapping[str, Callable[[], Connection]], pool: GrowingPool
    ) -> None:
        """Add the results to the sample. Never waits. `connectors` has the servers whose keys may be read."""
        if self.running is not None and self.running[1].done():
            fields = self.running[1].result()
            pause_s = REFUSED_PAUSE_S if REFUSAL + KEY_SURVEY.name in fields else PAUSE_S
            self.surveys[self.running[0]] = (sample.at + pause_s, fields)
            self.running = None
        self.surveys = {
            address: each for address, each in self.surveys.items() if sample.at < each[0] + PAUSE_S
        }
        for node in sample.nodes:
            if node.role == PRIMARY and is_near_limit(node) and obstacle_to_eviction(node):
                due, fields = self.surveys.get(node.address, (-math.inf, {}))
                node.fields.update(fields)
                if self.running is None and sample.at >= due and node.address in connectors:
                    self.running = (node.address, pool.submit(survey_fields, connectors[node.address], node))
