"""The rules for work that nobody takes: lists that serve as queues, and the consumer groups of streams."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.key_encoding import key_text
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server, duration
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.key_survey import KEY_SURVEY, Group, Key, survey_of

QUEUE: Final = Kind("queue", "A queue is long, and its consumers are missing or too slow.")
CONSUMER_GROUP: Final = Kind(
    "consumer-group",
    "A stream's consumers have stopped, do not acknowledge their entries, or keep getting the same one.",
)

PUSHES: Final = ("lpush", "rpush")
BLOCKING_POPS: Final = ("blpop", "brpop", "blmove", "blmpop", "brpoplpush")
POPS: Final = (*BLOCKING_POPS, "lpop", "rpop", "lmove", "lmpop", "rpoplpush")
# With one of these, a client can take any number of items. After LRANGE, it may delete the list.
BULK_TAKES: Final = ("lpop", "rpop", "lmpop", "blmpop", "ltrim", "lrem", "lrange")
EXPIRES: Final = ("expire", "pexpire", "expireat", "pexpireat")
ACKS: Final = ("xack", "xackdel")
CLAIMS: Final = ("xclaim", "xautoclaim")
QUEUE_NAME: Final = re.compile(r"queue|celery|jobs?\b|tasks?\b|:wait$", re.IGNORECASE)
RECORD_NAME: Final = re.compile(
    r"(?<![a-z])(logs?|history|audit|feed|timeline|dead|failed)(?![a-z])", re.IGNORECASE
)
SIZE_HISTOGRAM: Final = re.compile(r"db\d+_distrib_(\w+)")  # a field of INFO keysizes, with its type
THOUSANDS: Final = re.compile(r"[KMG]=[1-9]")  # a class of such a histogram, as in `32K=1`
USED_S: Final = 60
LONG: Final = 1000  # items that wait
TRIMMED_SHARE: Final = 0.01  # of the pushes; a client may cap its list only now and then
MANY_PENDING: Final = 100
LATE_S: Final = 5
STUCK_S: Final = 300
DELIVERIES: Final = 10
ATTEMPTS: Final = 5


def shown(name: str, database: int = 0) -> str:
    """A name from a survey, as it is printed."""
    text = key_text(name.encode("latin-1"))
    return f"{text} in database {database}" if database else text


def consume(name: str) -> Step:
    return Step(f"Run enough consumers for {name}", Task("run-consumers"))


# -- lists --------------------------------------------------------------------------------------------------


def has_queue_symptom(server: Server) -> bool:
    """Whether INFO suggests a long queue, so that a survey should look for it."""
    return is_filling(server) or (surplus_pushes(server) >= LONG and not is_consuming(server))


def surplus_pushes(server: Server) -> int:
    """How many more pushes than pops and trims the server has counted since its start."""
    return server.total(*PUSHES) - server.total(*POPS, "ltrim")


def is_filling(server: Server) -> bool:
    return server.successes(*PUSHES) >= 2 * server.successes(*POPS, "ltrim") + 2


def is_consuming(server: Server) -> bool:
    """Whether clients take items from lists. An idle worker repeats its blocking command about once a second."""
    idle_calls = server.number("blocked_clients") * (server.elapsed_s + 1)
    return server.successes(*POPS, "ltrim") > min(idle_calls, server.successes(*BLOCKING_POPS))


def is_queue(server: Server, key: Key) -> bool:
    if key.type != "list" or key.has_ttl or RECORD_NAME.search(key.name):
        return False
    has_consumers = server.total(*POPS) or server.number("blocked_clients")
    return bool(QUEUE_NAME.search(key.name) or has_consumers)


def is_growing(server: Server, key: Key) -> bool:
    return is_filling(server) and key.idle_s <= USED_S


def is_backlogged(server: Server, key: Key) -> bool:
    """Whether a key is a long queue that grows, or that has a queue's name and no consumer."""
    if key.length < LONG or not is_queue(server, key):
        return False
    return is_growing(server, key) or (bool(QUEUE_NAME.search(key.name)) and not is_consuming(server))


@server_rule(rank=180)
def queues(server: Server) -> Iterator[Finding]:
    survey = survey_of(server.node)
    if backlogged := [key for key in survey.keys if is_backlogged(server, key)]:
        yield named_queue_finding(server, backlogged[0])
    elif ("list" in survey.unfinished or KEY_SURVEY.refusal(server.node)) and has_unnamed_backlog(server):
        yield unnamed_queue_finding(server)


def named_queue_finding(server: Server, key: Key) -> Finding:
    name, is_consumed = shown(key.name, key.database), is_consuming(server)
    why = (
        f"The list {name} has {number_of(key.length, 'item')} ({size_text(key.size)}). {list_traffic(server)}"
    )
    waiting = server.senders(each for each in BLOCKING_POPS if each in server.clients.senders)
    if waiting and not is_consumed:
        why += f" These are busy, or wait for another key or database: {waiting}."
    return server.finding(
        WARNING if is_growing(server, key) and not is_consumed else NOTICE,
        QUEUE,
        "A queue grows faster than it is consumed" if is_consumed else "A queue is not being consumed",
        why,
        [consume(name)],
        who=producers(server),
        variant="slow" if is_consumed else "stalled",
    )


def has_unnamed_backlog(server: Server) -> bool:
    """Whether the counters show a stalled queue, and nothing shows a harmless reason for pushes without pops."""
    if not is_filling(server) or server.successes(*POPS, *BULK_TAKES) or server.number("blocked_clients"):
        return False
    are_expiring = server.successes(*EXPIRES) * 2 >= server.successes(*PUSHES)
    are_trimmed_or_read = server.total("ltrim", "lrange") >= server.total(*PUSHES) * TRIMMED_SHARE
    if are_expiring or are_trimmed_or_read:
        return False
    if any(key.type == "list" and key.idle_s <= USED_S for key in survey_of(server.node).keys):
        return False
    reported = has_long_list(server)
    return surplus_pushes(server) >= LONG if reported is None else reported


def has_long_list(server: Server) -> bool | None:
    """Whether INFO keysizes counts a list with over a thousand items. None if the server lacks that section."""
    histograms = [
        (found[1], text)
        for name, text in server.node.fields.items()
        if (found := SIZE_HISTOGRAM.fullmatch(name))
    ]
    if not histograms:
        return None
    return any(sort == "lists_items" and THOUSANDS.search(text) for sort, text in histograms)


def unnamed_queue_finding(server: Server) -> Finding:
    """Report the counters. It is only a notice if the list may be capped, or may have been emptied in bulk."""
    is_long = has_long_list(server) or not server.total(*BULK_TAKES)
    return server.finding(
        WARNING if is_long and not server.total("ltrim") else NOTICE,
        QUEUE,
        "Clients push to lists, and none takes items from them",
        f"{list_traffic(server)} Since its start, the server has counted {server.total(*PUSHES)} and "
        f"{server.total(*POPS)}. The list was not found, because not all keys were searched.",
        [
            Step("Find the longest list", server.cli("-n", largest_database(server), "--bigkeys")),
            consume("that list"),
        ],
        who=producers(server),
        variant="unnamed",
    )


def largest_database(server: Server) -> int:
    counts = server.node.info.database_counts() or {}
    return max(counts, key=counts.__getitem__, default=0)


def list_traffic(server: Server) -> str:
    pushes = number_of(server.successes(*PUSHES), "push", "pushes")
    return f"Clients have sent {pushes} and {number_of(server.successes(*POPS), 'pop')} {server.span}."


def producers(server: Server) -> str:
    return server.senders(each for each in PUSHES if each in server.calls)


# -- streams ------------------------------------------------------------------------------------------------


class GroupFault(NamedTuple):
    variant: str
    is_harmful: bool
    title: str
    evidence: str  # whole sentences
    step: Step


def has_group_symptom(server: Server) -> bool:
    """Whether INFO suggests a fault of a consumer group, so that a survey should look for it."""
    uses_groups = server.total("xreadgroup", "xgroup|create", "xgroup") > 0
    if uses_groups and server.total("xadd") - server.total(*ACKS) >= MANY_PENDING:
        return True
    return server.successes("xreadgroup", *CLAIMS) >= ATTEMPTS and not server.successes(*ACKS)


@server_rule(rank=190)
def consumer_groups(server: Server) -> Iterator[Finding]:
    """Report the group with the most harmful fault."""
    faults = [(group, fault) for group in survey_of(server.node).groups if (fault := fault_of(server, group))]
    if not faults:
        return
    group, fault = max(faults, key=lambda each: each[1].is_harmful)
    yield server.finding(
        WARNING if fault.is_harmful else NOTICE,
        CONSUMER_GROUP,
        fault.title,
        f"In {group_label(group)}, {number_of(group.pending, 'entry is', 'entries are')} pending, "
        f"and {number_of(group.unread, 'is', 'are')} unread. {fault.evidence}",
        [fault.step],
        variant=fault.variant,
    )


def group_label(group: Group) -> str:
    return f"the group {shown(group.name)} of the stream {shown(group.stream, group.database)}"


def fault_of(server: Server, group: Group) -> GroupFault | None:
    name, consumer, reads = group_label(group), shown(group.consumer), server.successes("xreadgroup")
    has_many_pending = group.pending >= MANY_PENDING
    if group.deliveries >= DELIVERIES:
        return GroupFault(
            "redelivered",
            bool(reads or server.successes(*CLAIMS)),
            "An entry is delivered again and again",
            f"The oldest was delivered {number_of(group.deliveries, 'time')}, last to {consumer}.",
            Step(
                f"Make the consumers in {name} set failing entries aside with XACK",
                Task("acknowledge-entries"),
            ),
        )
    if has_many_pending and reads > 1 and not server.total(*ACKS):
        return GroupFault(
            "unacknowledged",
            True,
            "Consumers do not acknowledge their entries",
            "The server has counted no XACK.",
            Step(
                f"Make the consumers in {name} send XACK for each processed entry",
                Task("acknowledge-entries"),
            ),
        )
    if group.idle_s >= (LATE_S if has_many_pending else STUCK_S):
        return GroupFault(
            "pending",
            group.idle_s >= STUCK_S and has_many_pending,
            "Entries stay pending",
            f"The consumer {consumer} got the oldest {duration(group.idle_s)} ago, and has not acknowledged it. "
            "A consumer that has claimed entries reads them with XREADGROUP and the ID 0.",
            claim_step(server, group),
        )
    if group.unread >= LONG:
        return GroupFault(
            "behind",
            not reads and server.successes("xadd") > 1,
            "A consumer group is behind",
            f"Clients have sent {server.successes('xadd')} XADD and {reads} XREADGROUP {server.span}.",
            consume(name),
        )
    return None


def claim_step(server: Server, group: Group) -> Step:
    names = (each.encode("latin-1").decode("utf-8", "surrogateescape") for each in (group.stream, group.name))
    database = ("-n", group.database) if group.database else ()
    idle_ms = 1000 * (STUCK_S if group.idle_s >= STUCK_S else LATE_S)
    return Step(
        f"Give the entries to a running CONSUMER, {LONG} at a time",
        server.cli(*database, "XAUTOCLAIM", *names, "CONSUMER", idle_ms, 0, "COUNT", LONG, "JUSTID"),
    )
