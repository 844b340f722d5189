"""The recent entries of a server's ACL LOG, as a sample holds them."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Reply, pairs, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.sampling.client_list import client_fields, label_of
from gossamer.ops.sampling.probes import Probe, Question, Request, UnknownForm, entries_of, is_inspection
from gossamer.ops.sampling.samples import NodeSample, number_of

ENTRIES: Final = 32
KEPT: Final = 8
KEPT_S: Final = 600
TEXT_MAX: Final = 128
PERMISSIONS: Final = ("command", "key", "channel", "database")  # the reasons for which a command gets NOPERM
# Libraries ignore a denial of these. Redis 6.2 logs no subcommands.
OPTIONAL: Final = ("client", "client|setinfo", "client|capa", "client|maint_notifications", "command|docs")
# The tools warn and continue if their user lacks one of these, as those that release 0.6.0 printed do.
OPTIONAL_FOR_TOOLS: Final = ("save", "bgsave", "bgrewriteaof")
# A client that swaps its arguments sends a password as the name, so only a plain name of an unknown user is kept.
PLAIN_NAME: Final = re.compile(r"[a-z]{1,16}\d?([-_.:][a-z]{1,16}\d?){0,3}")


class Denial(NamedTuple):
    """One entry of the log. The times are by our clock, in seconds since the epoch."""

    reason: str  # auth, tls-cert, or one of PERMISSIONS
    denied: str  # that command, key or channel
    user: str  # empty if it may be a password
    user_exists: bool
    command: str
    client: str
    times: int
    first_at: int  # 0 if the server does not tell
    last_at: int


def requests(question: Question) -> list[Request]:
    has_denied = "errorstat_NOPERM" in question.info or "errorstat_WRONGPASS" in question.info
    is_wanted = not question.is_sentinel and (has_denied or question.is_thorough)
    return [("ACL", "LOG", ENTRIES), ("ACL", "USERS")] if is_wanted else []


def digest(replies: Sequence[Reply]) -> list[Denial]:
    """What a sample keeps of the replies to ACL LOG and ACL USERS."""
    users = set(map(text_of, as_list(replies[1])))
    denials = []
    for listed in entries_of(replies[0]):
        entry = {name: text_of(value) for name, value in pairs(listed).items()}
        times, age_s = number_of(entry.get("count")), number_of(entry.get("age-seconds"))
        if times is None or age_s is None:
            raise UnknownForm
        if age_s <= KEPT_S and not is_optional_command(entry):
            denials.append(denial_of(entry, users, int(times), age_s))
    kept = sorted(denials, key=may_be_monitoring)[:KEPT]
    return [each for each in denials if each in kept]


def is_optional_command(entry: Mapping[str, str]) -> bool:
    """Whether an entry is about a command that its client can do without."""
    if entry.get("reason") != "command":
        return False
    is_tool = entry.get("username", "").startswith("gossamer-")
    return entry.get("object") in OPTIONAL or (is_tool and entry.get("object") in OPTIONAL_FOR_TOOLS)


def denial_of(entry: Mapping[str, str], users: Collection[str], times: int, age_s: float) -> Denial:
    """The denial in one entry of the log. `users` are those that exist."""
    reason, denied, user = (entry.get(name, "") for name in ("reason", "object", "username"))
    first_ms, last_ms = (number_of(entry.get(f"timestamp-{name}")) for name in ("created", "last-updated"))
    last_at = runtime.unix_time() - age_s
    first_at = last_at - (last_ms - first_ms) / 1000 if first_ms and last_ms else 0
    client = client_fields(entry.get("client-info", ""))
    if reason == "auth":
        client.pop("user", None)  # the one before the login
    return Denial(
        reason=reason,
        denied=denied[:TEXT_MAX],
        user=user if user in users or PLAIN_NAME.fullmatch(user) else "",
        user_exists=user in users,
        command=denied if reason == "command" else client.get("cmd", ""),
        client=label_of(client),
        times=times,
        first_at=int(first_at),
        last_at=int(last_at),
    )


def may_be_monitoring(denial: Denial) -> bool:
    return denial.reason == "command" and (is_inspection(denial.denied) or denial.denied == "pubsub|channels")


ACL_LOG: Final = Probe(
    "acl_log",
    "denied logins and commands",
    requests,
    digest,
    lambda question: 0 if question.is_thorough else 5,
)


def denials(node: NodeSample) -> list[Denial]:
    """The denials in a server's sample, the latest first."""
    return [Denial(*entry) for entry in ACL_LOG.result(node) or []]
