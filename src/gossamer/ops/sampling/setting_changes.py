"""Finds the settings that have changed between two samples. A sample holds only whether a secret is set."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.client import Reply, pairs, text_of
from gossamer.ops.common.reports import Info
from gossamer.ops.sampling.probes import RESULT, Probe, Question, Request
from gossamer.ops.sampling.samples import NodeSample, Sample

# By pattern, since modules and other servers have secrets that we do not know.
SECRET: Final = re.compile(r"pass|auth$|secret|token|credential|key$", re.IGNORECASE)
URL_LOGIN: Final = re.compile(r"://\S*@")
# A server reports these settings under two names. A change of role has an event of its own.
SKIPPED: Final = re.compile(r"slave|ziplist|^replicaof$|^lua-time-limit$")
SETS: Final = "cmdstat_config|set"
SIZES: Final = re.compile(
    r"^maxmemory(-clients)?$|buf(fer)?-limit$|(backlog|min)-size$|bytes$|bulk-len$|larger-than$"
)
VALUE_CHARACTERS: Final = 200
REMEMBERED_S: Final = 900
IN_INFO: Final = ("maxmemory", "maxmemory_policy", "maxclients")  # known at once, and without CONFIG GET


def requests(question: Question) -> list[Request]:
    return [] if question.is_sentinel else [("CONFIG", "GET", "*")]


def pause_s(question: Question) -> float:
    """Where the statistics count CONFIG SET, they tell when to ask."""
    if "cmdstat_config|get" not in question.info:
        return 10.0
    return 0.0 if question.info.get(SETS) != question.before.get(SETS) else 60.0


def digest(replies: Sequence[Reply]) -> dict[str, str]:
    """Sorted, so that the same settings give the same text."""
    settings = sorted((name, text_of(value)) for name, value in pairs(replies[0]).items())
    return {name: without_secret(name, value) for name, value in settings if not SKIPPED.search(name)}


def without_secret(name: str, value: str) -> str:
    if SECRET.search(name):
        return "(set)" if value else "(not set)"
    return URL_LOGIN.sub("://", value)[:VALUE_CHARACTERS]


ALL_SETTINGS: Final = Probe("all_settings", "causes in the settings", requests, digest, pause_s)
FIELD: Final = RESULT + ALL_SETTINGS.name


@lru_cache(maxsize=1024)
def parsed(text: str) -> Info:
    """Samples repeat the same text, and parsing it for each would cost too much."""
    return Info(json.loads(text))


def all_settings(node: NodeSample) -> Info:
    """The settings in a server's sample; empty if they are unknown."""
    return parsed(node.fields.get(FIELD, "{}"))


def is_slow_log_off(node: NodeSample) -> bool:
    settings = all_settings(node)
    return (settings.get("slowlog-log-slower-than") or "").startswith("-") or settings.get(
        "slowlog-max-len"
    ) == "0"


def readable(name: str, value: str) -> str:
    """Sizes in the units of a configuration file, where that is exact, so that two values never look alike."""

    def with_unit(number: re.Match[str]) -> str:
        count = int(number[0])
        for unit, shift in (("gb", 30), ("mb", 20), ("kb", 10)):
            if count % (1 << shift) == 0:
                return f"{count >> shift}{unit}"
        return f"{count} ({size_text(count)})" if count >= 1 << 20 else number[0]

    return (re.sub(r"\b[1-9]\d{3,19}\b", with_unit, value) if SIZES.search(name) else value) or "(empty)"


class Change(NamedTuple):
    at: float
    old: str
    new: str

    def text(self, name: str) -> str:
        return f"{name} changed from {readable(name, self.old)} to {readable(name, self.new)}"


class RecentSettings:
    """The last change of each setting within REMEMBERED_S, for the alerts."""

    def __init__(self) -> None:
        self.last: dict[str, NodeSample] = {}
        self.recent: dict[str, dict[str, Change]] = {}  # by address and name

    def add(self, sample: Sample) -> None:
        before, earlier, self.last, self.recent = self.last, self.recent, {}, {}
        for node in sample.nodes:
            last = before.get(node.address, node)
            self.last[node.address] = node if node.fields else last
            known = earlier.get(node.address, {})
            found = dict(changes(last, node, sample.at))
            for field in IN_INFO:
                name, old, new = field.replace("_", "-"), last.fields.get(field), node.fields.get(field)
                if old and new and old != new:
                    found[name] = Change(sample.at, old, new)
                elif new:
                    found.pop(name, None)
            self.recent[node.address] = {
                name: change
                for name, change in (known | found).items()
                if sample.at - change.at <= REMEMBERED_S
            }


class SettingChanges:
    def __init__(self) -> None:
        # Each server's last sample that has its settings, and that sample's time if it shows a new CONFIG SET.
        self.known: dict[str, tuple[NodeSample, float | None]] = {}

    def add(self, sample: Sample) -> list[tuple[float, str, str]]:
        """The time, the address and the text of each change."""
        before, self.known = self.known, {}
        found = []
        for node in sample.nodes:
            last, set_at = before.get(node.address, (None, None))
            if FIELD not in node.fields:
                self.known |= {node.address: (last, set_at)} if last else {}
                continue
            has_set = last is not None and last.fields.get(SETS) != node.fields.get(SETS)
            self.known[node.address] = (node, sample.at if has_set else None)
            if last is not None and last.fields[FIELD] != node.fields[FIELD]:
                # The settings are read one sample after CONFIG SET is seen. The change must not follow its effects.
                found += [
                    (each.at, node.address, each.text(name))
                    for name, each in changes(last, node, set_at or sample.at)
                ]
        return found


def changes(last: NodeSample, node: NodeSample, at: float) -> Iterator[tuple[str, Change]]:
    old, new = all_settings(last), all_settings(node)
    for name, value in new.items() if old is not new else ():
        if old.get(name) not in (None, value):
            yield name, Change(at, old[name], value)
