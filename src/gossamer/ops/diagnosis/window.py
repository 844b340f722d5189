"""The latest samples, from which the rules tell what is happening now. Time is taken from the samples."""

from __future__ import annotations

from collections import deque
from typing import Any, Final, TypeVar, cast

from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.diagnosis.finding import Finding, Kind, Place
from gossamer.ops.sampling.samples import OWN, SENTINEL, NodeSample, Sample
from gossamer.ops.sampling.setting_changes import RecentSettings, all_settings

WINDOW_S: Final = 10.0
COUNTED: Final = ("cmdstat_", "errorstat_")
Memory = TypeVar("Memory")


class Window:
    """The samples of the last WINDOW_S seconds, and at least two. `doctor` has only those of its own few seconds."""

    def __init__(self, evidence: Evidence | None = None) -> None:
        self.evidence = evidence or Evidence()
        self.findings: list[Finding] = []  # those that the rules have made of the latest sample so far
        self.memories: dict[type[Any], Any] = {}
        self.samples: deque[Sample] = deque()
        self.answers: dict[str, list[NodeSample]] = {}
        self.last_answers: dict[str, NodeSample] = {}  # of the present servers, however old
        self.changes: dict[str, list[str]] = {}  # by address: the counted fields that have changed
        self.uniform: dict[tuple[str, str], bool] = {}  # by system and field
        self.settings = RecentSettings()

    @property
    def latest(self) -> Sample:
        return self.samples[-1]

    def memory(self, sort: type[Memory]) -> Memory:
        """The one instance of a class in which rules remember what the window no longer holds."""
        if sort not in self.memories:
            self.memories[sort] = sort()
        return cast(Memory, self.memories[sort])

    def has_finding(self, kind: Kind, place: Place) -> bool:
        """Whether an earlier rule has reported this."""
        return any(each.kind == kind and each.place == place for each in self.findings)

    def add(self, sample: Sample) -> None:
        self.findings = []
        self.samples.append(sample)
        known = self.last_answers | {node.address: node for node in sample.nodes if node.fields}
        self.last_answers = {
            node.address: known[node.address] for node in sample.nodes if node.address in known
        }
        self.settings.add(sample)
        self.drop_old_samples()
        self.changes, self.uniform = {}, {}
        for node in (node for node in sample.nodes if node.fields):
            answers = self.answers.setdefault(node.address, [])
            if answers and node.info.has_restarted_since(answers[-1].info):
                answers.clear()
            answers.append(node)

    def drop_old_samples(self) -> None:
        while len(self.samples) > 2 and not 0 <= self.latest.at - self.samples[0].at <= WINDOW_S:
            for node in self.samples.popleft().nodes:
                if (answers := self.answers.get(node.address)) and answers[0] is node:
                    del answers[0]
        self.answers = {address: answers for address, answers in self.answers.items() if answers}

    def answers_of(self, node: NodeSample) -> list[NodeSample]:
        """The answers of the server's current process, the oldest first."""
        return self.answers.get(node.address, [])

    def is_uniform(self, system: str, name: str) -> bool:
        """Whether all servers of a system answer, and none differs from the others in this field or setting."""
        if (system, name) not in self.uniform:
            nodes = [node for node in self.latest.nodes if node.system == system and node.role != SENTINEL]
            values = {
                node.fields.get(name) or all_settings(node).get(name.replace("_", "-")) for node in nodes
            }
            self.uniform[system, name] = len(values) == 1 and all(node.fields for node in nodes)
        return self.uniform[system, name]

    def growth(self, node: NodeSample, name: str) -> float | None:
        """How much a counter has grown within the window; None if that is unknown, or it was reset.

        What the monitor's own requests have added is left out, here and in `counted`.
        """
        answers = self.answers_of(node)
        growth = answers[-1].growth_since(answers[0], name) if len(answers) > 1 else None
        if not growth:
            return growth
        return None if growth < 0 else max(0.0, growth - own_growth(answers, name))

    def counted(self, node: NodeSample, prefix: str, *parts: str) -> dict[str, int]:
        """The fields with a prefix of COUNTED whose parts have grown, by the rest of their name, the largest first."""
        answers = self.answers_of(node)
        if len(answers) < 2:
            return {}
        before, now, grown = answers[0].fields, answers[-1].fields, {}
        if node.address not in self.changes:
            changed = (name for name, text in now.items() if text != before.get(name))
            self.changes[node.address] = [name for name in changed if name.startswith(COUNTED)]
        for name in self.changes[node.address]:
            if name.startswith(prefix):
                growth = sum(part_of(now[name], part) - part_of(before.get(name, ""), part) for part in parts)
                if growth > 0:
                    growth -= sum(own_growth(answers, f"{name}.{part}") for part in parts)
                if growth > 0:
                    grown[name.removeprefix(prefix)] = growth
        return dict(sorted(grown.items(), key=lambda item: -item[1]))

    def errors(self, node: NodeSample) -> dict[str, int]:
        """The error replies within the window by code, such as OOM, without those to our own requests."""
        return self.counted(node, "errorstat_", "count")


def own_growth(answers: list[NodeSample], name: str) -> int:
    last = answers[-1].number(OWN + name)
    return max(0, int(last) - int(answers[0].number(OWN + name) or 0)) if last else 0


def part_of(text: str, name: str) -> int:
    """A count in a field such as `calls=3,usec=20`; 0 if it has none."""
    digits = f",{text}".partition(f",{name}=")[2].partition(",")[0]
    return int(digits) if digits.isdecimal() else 0
