"""The rules for keys and files that go to the wrong place."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import tool_command
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.queues import survey_name
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.sampling.key_survey import survey_of
from gossamer.ops.sampling.samples import NodeSample

UNEVEN_SHARDS: Final = Kind("uneven-shards", "A primary has several times as many keys as any other.")
TAMPERED: Final = Kind(
    "tampered", "`dir` or `dbfilename` names a file that attackers write, such as a crontab."
)

ATTACKED: Final = re.compile(r"^/(etc|var/spool)/cron|/spool/cron|/cron\.d$|/\.ssh$")
ATTACK_FILE: Final = re.compile(r"authorized_keys2?|crontab|.*\.(php|jsp|so)")
CLOSE_PORT: Final = Step("Close the server's port to strangers", Task("close-port"))
MANY_KEYS: Final = 1000
UNEVEN_TIMES: Final = 3


def slot_count(node: NodeSample) -> int:
    return sum(last - first + 1 for first, last in node.slots)


def explain_imbalance(server: Server, least: int) -> tuple[str, Step] | None:
    """Explain why a primary has several times the keys of every other. None if it has not, or has under `least`."""
    keys = server.node.info.known_key_count() or 0
    if not server.node.slots or keys < least:
        return None
    others = [each for each in server.peers if each.slots]
    if not others:
        return None
    most = max(each.info.known_key_count() or 0 for each in others)
    if keys <= most * UNEVEN_TIMES:
        return None
    text = f"It has {number_of(keys, 'key')}, and no other primary more than {most}"
    if (slots := slot_count(server.node)) >= 2 * max(map(slot_count, others)):
        command = tool_command("cluster rebalance", server.node.address, "--dry-run")
        return f"{text}: it owns {slots} of the 16384 slots.", Step("See how to spread the slots", command)
    step = Step("Make the application use many hash tags, or none", Task("vary-hash-tags"), phase=PREVENT)
    if tag := dominant_hash_tag(server, keys):
        return (
            f"{text}: the hash tag {survey_name(tag)} puts them into one slot, which cannot be split.",
            step,
        )
    return f"{text}, although its share of the slots is similar, as when keys share a hash tag.", step


def dominant_hash_tag(server: Server, keys: int) -> str:
    """The hash tag that most of a server's keys have; empty if its survey shows none."""
    for prefix in survey_of(server.node).prefixes:
        if prefix.keys * 2 > keys and (tag := re.search(r"\{[^}]+\}", prefix.name)):
            return tag[0]
    return ""


@server_rule(rank=360)
def uneven_shards(server: Server) -> Iterator[Finding]:
    """Report an imbalance, except on a surveyed server, where the rule for memory does that."""
    if not survey_of(server.node).keys and (found := explain_imbalance(server, MANY_KEYS)):
        why, step = found
        yield server.finding(NOTICE, UNEVEN_SHARDS, "One shard has most of the keys", why, [step])


@server_rule(rank=350)
def tampered(server: Server) -> Iterator[Finding]:
    directory, name = server.settings.get("dir") or "", server.settings.get("dbfilename") or ""
    if ATTACKED.search(directory) or ATTACK_FILE.fullmatch(name):
        address = server.node.address
        yield server.finding(
            CRITICAL,
            TAMPERED,
            "Snapshots go to a file that attackers use to run their own programs",
            f"dir is {directory or 'deleted or unknown'}, and dbfilename is {name or 'unknown'}.",
            [
                CLOSE_PORT,
                Step("Examine its host for an attacker's programs", Task("examine-host", address)),
                Step(
                    "Restore its dir and dbfilename, also in its configuration file",
                    Task("restore-snapshot-path", address),
                ),
            ],
            leads_to=[kinds.PERSISTENCE],
        )
