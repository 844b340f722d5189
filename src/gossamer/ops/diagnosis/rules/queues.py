"""The rule for lists that serve as queues, and whose items nobody takes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.key_encoding import key_text
from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.client_list import BLOCKING_POPS
from gossamer.ops.sampling.client_list import LIST_POPS as POPS
from gossamer.ops.sampling.key_survey import KEY_SURVEY, Key, survey_of

QUEUE: Final = Kind("queue", "A queue is long, and its consumers are missing or too slow.")

PUSHES: Final = ("lpush", "rpush")
# With one of these, a client can take any number of items. After LRANGE, it may delete the list.
BULK_TAKES: Final = ("lpop", "rpop", "lmpop", "blmpop", "ltrim", "lrem", "lrange")
EXPIRES: Final = ("expire", "pexpire", "expireat", "pexpireat")
QUEUE_NAME: Final = re.compile(r"queue|celery|jobs?\b|tasks?\b|:wait$", re.IGNORECASE)
RECORD_NAME: Final = re.compile(
    r"(?<![a-z])(logs?|history|audit|feed|timeline|dead|failed)(?![a-z])", re.IGNORECASE
)
SIZE_HISTOGRAM: Final = re.compile(r"db\d+_distrib_(\w+)")  # a field of INFO keysizes, with its type
THOUSANDS: Final = re.compile(r"[KMG]=[1-9]")  # a class of such a histogram, as in `32K=1`
USED_S: Final = 60
LONG: Final = 1000  # items that wait
TRIMMED_SHARE: Final = 0.01  # of the pushes; a client may cap its list only now and then


def survey_name(name: str, database: int = 0) -> str:
    """A name from a survey, as it is printed."""
    text = key_text(name.encode("latin-1"))
    return f"{text} in database {database}" if database else text


def consumer_step(name: str) -> Step:
    return Step(f"Run enough consumers for {name}", Task("run-consumers"))


def has_queue_symptom(server: Server) -> bool:
    """Whether INFO suggests a long queue, so that a survey should look for it."""
    return is_filling(server) or (surplus_pushes(server) >= LONG and not is_consuming(server))


def surplus_pushes(server: Server) -> int:
    """How many more pushes than pops and trims the server has counted since its start."""
    return server.total(*PUSHES) - server.total(*POPS, "ltrim")


def is_filling(server: Server) -> bool:
    return server.successes(*PUSHES) >= 2 * server.successes(*POPS, "ltrim") + 2


def is_consuming(server: Server) -> bool:
    """Whether clients take items from lists. An idle worker repeats its blocking command about once a second.

    A busy one takes nothing for as long as its job lasts, which can be longer than the window.
    """
    if any(0 < each.idle_s <= USED_S for each in server.clients.workers):
        return True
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


def is_only_growing(server: Server, key: Key) -> bool:
    """Whether a key is a long list that grows, and that nothing reads or limits, whatever its name."""
    if key.type != "list" or key.has_ttl or key.length < LONG or not is_growing(server, key):
        return False
    return not (is_consuming(server) or server.successes(*BULK_TAKES) or are_trimmed_or_read(server))


def are_trimmed_or_read(server: Server) -> bool:
    return server.total("ltrim", "lrange") >= server.total(*PUSHES) * TRIMMED_SHARE


@server_rule(rank=180)
def queues(server: Server) -> Iterator[Finding]:
    survey = survey_of(server.node)
    if backlogged := [key for key in survey.keys if is_backlogged(server, key)]:
        yield named_queue_finding(server, backlogged[0])
    elif unread := [key for key in survey.keys if is_only_growing(server, key)]:
        yield unread_list_finding(server, unread[0])
    elif ("list" in survey.unfinished or KEY_SURVEY.refusal(server.node)) and has_unnamed_backlog(server):
        yield unnamed_queue_finding(server)


def named_queue_finding(server: Server, key: Key) -> Finding:
    name, is_consumed = survey_name(key.name, key.database), is_consuming(server)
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
        [consumer_step(name)],
        who=producers(server),
        variant="slow" if is_consumed else "stalled",
    )


def unread_list_finding(server: Server, key: Key) -> Finding:
    """Only a notice, because the list may be a record that is meant to grow."""
    name = survey_name(key.name, key.database)
    return server.finding(
        NOTICE,
        QUEUE,
        "A list grows, and no client reads or trims it",
        f"The list {name} has {number_of(key.length, 'item')} ({size_text(key.size)}) and no TTL. "
        f"{list_traffic(server)}",
        [
            consumer_step(name),
            Step(
                "Limit its length with LTRIM",
                Task("trim-list"),
                loses="the items that it removes",
                is_alternative=True,
                condition=Condition("no-queue", "If it is not a queue"),
            ),
        ],
        who=producers(server),
        variant="unread",
    )


def has_unnamed_backlog(server: Server) -> bool:
    """Whether the counters show a stalled queue, and nothing shows a harmless reason for pushes without pops."""
    if not is_filling(server) or server.successes(*POPS, *BULK_TAKES) or server.number("blocked_clients"):
        return False
    are_expiring = server.successes(*EXPIRES) * 2 >= server.successes(*PUSHES)
    if are_expiring or are_trimmed_or_read(server):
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
            consumer_step("that list"),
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
