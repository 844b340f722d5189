"""The channels of keyspace notifications to which clients have subscribed, as a sample holds them."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from gossamer.ops.common.client import Reply, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.sampling.probes import Probe, Question, Request

FEW_CHANNELS: Final = 1000
CHANNEL: Final = re.compile(r"__keyspace@\d+__|__keyevent@\d+__:[a-z_]{1,20}")  # without a key's name


def requests(question: Question) -> list[Request]:
    has_few = 0 < (question.info.number("pubsub_channels") or 0) <= FEW_CHANNELS
    is_wanted = has_few and question.is_thorough and not question.is_sentinel
    return [("PUBSUB", "CHANNELS", "__key*__:*")] if is_wanted else []


def digest(replies: Sequence[Reply]) -> list[str]:
    return sorted({found[0] for name in as_list(replies[0]) if (found := CHANNEL.match(text_of(name)))})


EVENT_CHANNELS: Final = Probe(
    "event_channels", "listeners for keyspace notifications", requests, digest, 60.0
)
