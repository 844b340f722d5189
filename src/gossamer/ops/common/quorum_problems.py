"""Reads the cause of a server's `quorum_problem` as a value.

Servers up to 0.7.0 report only a sentence. This module is the one place that reads those sentences.
"""

from __future__ import annotations

import re
from enum import Enum
from typing import Final

from gossamer.ops.common.reports import Info


class ProblemCode(Enum):
    """The values of `quorum_problem_code`, which docs/reference/durability.md explains."""

    NONE = ""
    SEVERAL_OWNERS = "several-owners"
    ONLY_COPIES = "only-copies"
    GROUP_EXISTS = "group-exists"
    FOREIGN_LOG = "foreign-log"
    NOT_FORWARDING = "not-forwarding"
    PRIMARY_DIFFERS = "primary-differs"
    OTHER = "other"


OLD_SENTENCES: Final = {
    ProblemCode.NOT_FORWARDING: r"^clients cannot be forwarded to (?P<servers>\S+):",
    ProblemCode.SEVERAL_OWNERS: r"(?P<servers>\S+(?: and \S+)+) have data of their own",
    ProblemCode.ONLY_COPIES: r"(?P<servers>\S+(?: and \S+)*) began with a copy of data",
    ProblemCode.GROUP_EXISTS: r"this server has other data.* REPLICAOF (?P<host>\S+) (?P<port>\d+)",
    ProblemCode.FOREIGN_LOG: r"has none of the members in this server's log \((?P<servers>.*?)\)",
    ProblemCode.PRIMARY_DIFFERS: "the replica (?:belongs to|has writes)|without durability quorum",
}
WRONG_GROUP: Final = "WRONGGROUP"


def read_problem(fields: Info) -> tuple[ProblemCode, list[str]]:
    """The code of a server's problem, and the addresses that it is about. A later release's code counts as OTHER."""
    if reported := fields.get("quorum_problem_code"):
        code = next((each for each in ProblemCode if each.value == reported), ProblemCode.OTHER)
        return code, (fields.get("quorum_problem_servers") or "").split()
    sentence = fields.get("quorum_problem")
    return read_old_sentence(sentence) if sentence else (ProblemCode.NONE, [])


def read_old_sentence(sentence: str) -> tuple[ProblemCode, list[str]]:
    for code, pattern in OLD_SENTENCES.items():
        if found := re.search(pattern, sentence):
            parts = found.groupdict()
            if "host" in parts:
                return code, [f"{parts['host']}:{parts['port']}"]
            return code, parts.get("servers", "").replace(" and ", " ").split()
    return ProblemCode.OTHER, []


def is_refused_as_stranger(fields: Info) -> bool:
    """Whether a member has answered this server with the error code WRONGGROUP. The problem quotes such replies."""
    return WRONG_GROUP in (fields.get("quorum_problem") or "")
