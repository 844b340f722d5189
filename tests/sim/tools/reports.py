"""The tools' reports of a possible loss: which wrong keys each one covers, and when it is a false alarm.

A report covers only the slots, the number of keys or the server that it names. It needs a cause among the history's
incidents, in the shard that it names. Without one, the tool could have known that nothing was lost.
"""

import math
import re
from collections.abc import Callable
from typing import NamedTuple

from gossamer.base.crc16 import key_slot
from sim.tools.incidents import CRASH, HANDOVER, RESTART, SILENCE, TAKEOVER

NODE = r"[\d.]+:(?P<port>\d+)"
SLOTS = r"[sS]lots? (?P<slots>[\d,-]*\d)"
MISSING = ("lost", "incomplete")
OUTDATED = ("returned", "stale", "incomplete")
ANY = ("lost", *OUTDATED)


def keys_had_moved(incident):
    return incident.follows_transfer


def slots_were_leaving(incident):
    return "->-" in incident.open_slots


def slots_were_unclaimed(incident):
    return "-<-" in incident.open_slots


def move_had_begun(incident):
    return bool(incident.open_slots) or incident.follows_transfer


class Wording(NamedTuple):
    """The pattern's groups are `port`, `slots`, `count`, and `loser` for the port of a server whose writes are lost."""

    pattern: str
    kinds: tuple  # of the differences that it covers
    causes: tuple  # kinds of incidents
    is_exposed: Callable = lambda incident: True  # whether such an incident has come at a harmful moment


def of_target(result):
    """Whether it has restarted, and whether it was replaced."""
    return [
        Wording(
            rf"{NODE} has {event} during the move, .*?{SLOTS} {result}", MISSING, (cause,), keys_had_moved
        )
        for event, cause in (("restarted", CRASH), ("replaced the target", TAKEOVER))
    ]


COUNTED_LOSS = [*of_target(r"have (?P<count>\d+) keys? fewer"), *of_target(r"may have lost keys\. Clients")]
_, UNREPLICATED_KEYS = of_target("may have lost keys that")
ABORTED_IMPORT = Wording(
    rf"{NODE} has replaced the target .*?{SLOTS} may have lost keys\. .* aborted attempt may be outdated",
    OUTDATED,
    (TAKEOVER,),
    keys_had_moved,
)
OLD_SNAPSHOT = Wording(rf"{NODE} has restarted from a snapshot while {SLOTS}", ANY, (CRASH,), move_had_begun)
HIDDEN_KEYS = Wording(
    rf"(?P<count>\d+) keys? of {SLOTS} (was|were) hidden",
    OUTDATED,
    (CRASH, TAKEOVER, HANDOVER),
    slots_were_leaving,
)
REPLACED_VALUES = Wording(
    rf"{NODE} has had a failover or restart, so the values of {SLOTS}",
    OUTDATED,
    (CRASH, TAKEOVER),
    move_had_begun,
)
REPLACED_SOURCE = Wording(
    rf"{NODE} has replaced the source while {SLOTS}", OUTDATED, (CRASH, TAKEOVER), move_had_begun
)
ELECTION = Wording(
    rf"shard of {NODE} has held an election .*?{SLOTS}", ANY, (TAKEOVER, HANDOVER), slots_were_unclaimed
)
UNCONFIRMED_BATCH = Wording(rf"{NODE} may have copies of keys of {SLOTS}", ("returned",), (SILENCE,))
TWO_PRIMARIES = Wording(
    r"are both primaries\. .*? -p (?P<loser>\d+) REPLICAOF", ANY, (CRASH, RESTART, SILENCE)
)
DIVERGED_PRIMARY = Wording(
    r"has writes that [\d.]+:(?P<loser>\d+) lacks\. To keep them", ANY, (CRASH, TAKEOVER)
)
RESTARTED_IN_PAUSE = Wording(
    r"[\d.]+:(?P<loser>\d+) has restarted during the failover", ANY, (CRASH, RESTART)
)
# These cover no key: the tool has to repair the loss, or to prevent it.
LOST_WRITES = Wording(
    r"may (be|have been) lost[,.]|may have (dropped|accepted) writes",
    (),
    (CRASH, RESTART, TAKEOVER, HANDOVER, SILENCE),
)
OF_MOVES = [
    *COUNTED_LOSS,
    UNREPLICATED_KEYS,
    ABORTED_IMPORT,
    OLD_SNAPSHOT,
    REPLACED_VALUES,
    REPLACED_SOURCE,
    ELECTION,
    UNCONFIRMED_BATCH,
]
WORDINGS = [*OF_MOVES, HIDDEN_KEYS, TWO_PRIMARIES, DIVERGED_PRIMARY, RESTARTED_IN_PAUSE, LOST_WRITES]


class Report:
    def __init__(self, wording, match, is_failure, world):
        self.wording, self.text, self.is_failure = wording, match.string.strip(), is_failure
        named = match.groupdict()
        self.node, self.loser = (world.server_at(int(named.get(name, 0))) for name in ("port", "loser"))
        self.count = int(named["count"]) if "count" in named else math.inf
        self.ranges = [[*map(int, each.split("-"))] for each in named.get("slots", "").split(",") if each]

    def events(self, incidents):
        """A warning may also follow a clean restart or a handover, which the servers do not tell from a failure."""
        kinds = self.wording.causes if self.is_failure else (*self.wording.causes, RESTART, HANDOVER)
        return [
            each
            for each in incidents.all
            if each.kind in kinds and (self.node is None or self.node in each.shard)
        ]

    def causes(self, incidents):
        return list(filter(self.wording.is_exposed, self.events(incidents)))

    def is_justified(self, incidents):
        """Anyone can move the keys of an open slot. Only the source's process counts that, so its end hides it."""
        return bool(self.causes(incidents)) or (
            self.wording.is_exposed is keys_had_moved
            and any(incidents.has_ended_source(each) for each in self.events(incidents))
        )

    def names(self, key, model, incidents):
        if self.loser:
            return self.loser in model.servers_of(key)
        if not any(each[0] <= key_slot(key.encode()) <= each[-1] for each in self.ranges):
            return False
        if self.wording.is_exposed is not keys_had_moved or not model.world.is_simulated:
            return True
        return any(  # a target can lose only what has reached it
            incidents.had_moved(key, each.at_s) or each.shard & model.servers_of(key, each.at_s)
            for each in self.causes(incidents)
        )

    def covered(self, differences, model, incidents):
        """The wrong keys that it admits, up to its count."""
        keys = [key for kind in self.wording.kinds for key in differences.get(kind, ())]
        keys = [key for key in keys if self.names(key, model, incidents)]
        return keys[: min(self.count, len(keys))]


def reports_in(world):
    """Of all runs. A report is a failure if it is marked as an error, and its run has failed."""
    lines = {}
    for run in world.runs:
        for line in run.text.splitlines() if run.words[0] != "doctor" else ():
            is_warning = re.match(r"\s*#*(\*\*\* (?!\[ERR)|warning)", line)
            lines[line] = lines.get(line) or (bool(run.status) and not is_warning)
    return [
        Report(wording, match, is_failure, world)
        for line, is_failure in lines.items()
        for wording in WORDINGS
        if (match := re.search(wording.pattern, line))
    ]
