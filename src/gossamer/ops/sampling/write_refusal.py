"""Why a server cannot write its AOF. INFO only says that it cannot, but PING's error has the reason."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.common.client import Reply, text_of
from gossamer.ops.sampling.probes import Probe, Question, Request
from gossamer.resp.reply_reader import ErrorReply


def requests(question: Question) -> list[Request]:
    return [("PING",)] if question.info.get("aof_last_write_status") == "err" else []


def digest(replies: Sequence[Reply]) -> str:
    """The error; empty if the server accepts writes again."""
    return text_of(replies[0].message) if isinstance(replies[0], ErrorReply) else ""


WRITE_REFUSAL: Final = Probe(
    "write_refusal", "why writes are refused", requests, digest, expected_error=b"MISCONF"
)
