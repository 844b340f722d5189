"""The rules for keys, requests and files that go to the wrong place."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import tool_command
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.key_use import changes, shown
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.key_survey import survey_of
from gossamer.ops.sampling.samples import SENTINEL, NodeSample

UNEVEN_SHARDS: Final = Kind("uneven-shards", "A primary has several times as many keys as any other.")
TAMPERED: Final = Kind(
    "tampered", "`dir` or `dbfilename` names a file that attackers write, such as a crontab."
)

ATTACKED: Final = re.compile(r"^/(etc|var/spool)/cron|/spool/cron|/cron\.d$|/\.ssh$")
ATTACK_FILE: Final = re.compile(r"authorized_keys2?|crontab|.*\.(php|jsp|so)")
SECURE: Final = Step("Close the server's port to strangers, examine its host, and restore dir and dbfilename")
MANY_KEYS: Final = 1000
UNEVEN_TIMES: Final = 3
REPEATED: Final = 10


def slot_count(node: NodeSample) -> int:
    return sum(last - first + 1 for first, last in node.slots)


def imbalance(server: Server, least: int) -> tuple[str, Step] | None:
    """Why a primary has several times the keys of every other, if it has at least that many."""
    keys = server.node.info.known_key_count() or 0
    others = [each for each in server.peers if each.slots] if server.node.slots and keys >= least else []
    most = max((each.info.known_key_count() or 0 for each in others), default=keys)
    if keys <= most * UNEVEN_TIMES:
        return None
    text = f"It has {number_of(keys, 'key')}, and no other primary more than {most}"
    if (slots := slot_count(server.node)) >= 2 * max(map(slot_count, others)):
        command = tool_command("cluster rebalance", server.node.address, "--dry-run")
        return f"{text}: it owns {slots} of the 16384 slots.", Step("See how to spread the slots", command)
    cause = ", although its share of the slots is similar, as when keys share a hash tag"
    for prefix in survey_of(server.node).prefixes:
        if prefix.keys * 2 > keys and (tag := re.search(r"\{[^}]+\}", prefix.name)):
            cause = f": the hash tag {shown(tag[0])} puts them into one slot, which cannot be split"
    return f"{text}{cause}.", Step(
        "Make the application use many different hash tags, or none", phase=PREVENT
    )


@server_rule(rank=360)
def uneven_shards(server: Server) -> Iterator[Finding]:
    if not survey_of(server.node).keys and (found := imbalance(server, MANY_KEYS)):  # else `memory` tells
        yield server.finding(NOTICE, UNEVEN_SHARDS, "One shard has most of the keys", found[0], [found[1]])


@server_rule(rank=370)
def wrong_database(server: Server) -> Iterator[Finding]:
    misses = server.growth("keyspace_misses")
    if misses < REPEATED or server.growth("keyspace_hits") or changes(server) != 0:
        return
    counts = server.node.info.database_counts()
    if counts and (0 not in counts or server.total("select", "swapdb")):
        places = ", ".join(f"{count} in database {number}" for number, count in list(counts.items())[:4])
        yield server.finding(
            NOTICE, "wrong-database", "No read finds its key, as when clients select the wrong database",
            f"All {number_of(misses, 'read has', 'reads have')} missed {server.span}, and nothing was written. "
            f"Keys: {places}.",
            [Step("Give readers and writers the same database number and key prefix")],
            who=server.senders(server.time_us),
        )  # fmt: skip


@server_rule(rank=380, roles=(SENTINEL,))
def sentinel_clients(server: Server) -> Iterator[Finding]:
    """A Sentinel counts its errors, but not their codes."""
    errors = server.growth("total_error_replies")
    if errors >= REPEATED and server.rate(errors) >= 3 and not server.growth("acl_access_denied_auth"):
        yield server.finding(
            NOTICE, "sentinel-clients", "A Sentinel refuses requests, as when clients take it for a data server",
            f"It has sent {number_of(errors, 'error')} {server.span}. It knows no commands for keys.",
            [Step("Turn the clients' Sentinel mode on, with the primary's name and the Sentinels' password")],
        )  # fmt: skip


@server_rule(rank=350)
def tampered(server: Server) -> Iterator[Finding]:
    directory, name = server.settings.get("dir") or "", server.settings.get("dbfilename") or ""
    if ATTACKED.search(directory) or ATTACK_FILE.fullmatch(name):
        yield server.finding(
            CRITICAL, TAMPERED, "Snapshots go to a file that attackers use to run their own programs",
            f"dir is {directory or 'deleted or unknown'}, and dbfilename is {name or 'unknown'}.", [SECURE],
            leads_to=["persistence"],
        )  # fmt: skip
