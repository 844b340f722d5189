"""Probes: read-only requests that the monitor sends beside INFO, such as for the slow log.

A probe's result is stored as JSON in one field of the server's sample, so recordings hold it too. It must therefore be
small, and contain no password and no value of a key. If the server refuses a probe, the sample has the reason instead.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from gossamer.ops.common.client import Reply, Word, text_of
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.sampling.samples import NodeSample
from gossamer.resp.reply_reader import ErrorReply

RESULT: Final = "probe_"  # prefixes of the fields, before the probe's name
REFUSAL: Final = "probe_refused_"

# Monitors send these commands, and so do client libraries that can do without them. Their errors hurt no application.
INSPECTIONS: Final = frozenset(
    "acl client cluster command commandlog config ft._list ft.config hotkeys latency memory module object readonly "
    "role sentinel slowlog".split()
)

Request = tuple[Word, ...]


class UnknownForm(Exception):
    """A digest does not understand a reply. The probe then counts as refused, and not as having found nothing."""


def entries_of(reply: Reply) -> list[Reply]:
    """The elements of a reply that must be a list. Raises UnknownForm."""
    if not isinstance(reply, list):
        raise UnknownForm
    return reply


def is_inspection(command: str) -> bool:
    """Whether a command, such as `config|get` or `CONFIG GET`, is one of INSPECTIONS."""
    return command.lower().replace(" ", "|").partition("|")[0] in INSPECTIONS


@dataclass(frozen=True)
class Question:
    """What a probe knows when it chooses its requests."""

    info: Info  # the server's last answer; empty in the first round
    is_sentinel: bool
    is_in_cluster: bool
    primary_name: str  # of the target, if that names Sentinels
    before: Info = NO_INFO  # the answer before `info`
    is_thorough: bool = False  # there will be only a few rounds, as in `gossamer doctor`

    def growth(self, name: str) -> int:
        return max(0, self.info.growth_since(self.before, name) or 0)


@dataclass(frozen=True)
class Probe:
    """Requests that the monitor sends beside INFO, and the `digest` that turns their replies into a value for JSON.

    Between two runs, samples repeat the last result.
    """

    name: str
    subject: str  # what remains unchecked without it, such as "slow commands"
    requests: Callable[[Question], list[Request]]  # none, if the probe does not apply to that server
    digest: Callable[[Sequence[Reply]], object]
    every_s: float | Callable[[Question], float] = 0.0
    expected_error: bytes = b""  # the code of an error that is a result, and no refusal

    def pause_s(self, question: Question) -> float:
        return self.every_s(question) if callable(self.every_s) else self.every_s

    def fields(self, replies: Sequence[Reply]) -> dict[str, str]:
        """The result or the refusal, as a field of a sample."""
        for reply in replies:
            if isinstance(reply, ErrorReply) and not (
                self.expected_error and reply.code() == self.expected_error
            ):
                return {REFUSAL + self.name: text_of(reply.message)}
        try:
            return {RESULT + self.name: json.dumps(self.digest(replies), separators=(",", ":"))}
        except UnknownForm:
            return {REFUSAL + self.name: "the reply has an unknown form"}

    def result(self, node: NodeSample) -> Any:
        """The result in a server's sample; None if it is unknown. It must not be changed."""
        if self.name not in node.parsed:
            text = node.fields.get(RESULT + self.name)
            node.parsed[self.name] = None if text is None else json.loads(text)
        return node.parsed[self.name]

    def refusal(self, node: NodeSample) -> str:
        return node.fields.get(REFUSAL + self.name, "")
