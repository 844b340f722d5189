"""The commands that a server lacks because they are renamed or need a module, as a sample holds them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.common.client import Reply
from gossamer.ops.common.discovery import as_list
from gossamer.ops.sampling.probes import Probe, Question, Request

OFTEN_RENAMED: Final = tuple(
    "CONFIG KEYS FLUSHDB FLUSHALL EVAL EVALSHA SCRIPT CLIENT DEL SCAN SAVE BGSAVE".split()
)
OF_MODULES: Final = ("JSON.SET", "FT.SEARCH", "BF.ADD", "TS.ADD")


def requests(question: Question) -> list[Request]:
    has_failed = question.info.get("errorstat_ERR") != question.before.get("errorstat_ERR")
    is_wanted = has_failed and question.is_thorough and not question.is_sentinel
    return [("COMMAND", "INFO", *OFTEN_RENAMED, *OF_MODULES)] if is_wanted else []


def digest(replies: Sequence[Reply]) -> list[str]:
    entries = zip((*OFTEN_RENAMED, *OF_MODULES), as_list(replies[0]), strict=False)
    return [name for name, entry in entries if entry is None]


ABSENT_COMMANDS: Final = Probe("absent_commands", "renamed commands", requests, digest, 60.0)
