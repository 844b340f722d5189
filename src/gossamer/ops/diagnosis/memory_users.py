"""Says what takes a server's memory: a key, the keys with one prefix, or something that is no data."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.rules.consumer_groups import MANY_PENDING
from gossamer.ops.diagnosis.rules.queues import (
    LONG,
    consumer_step,
    is_consuming,
    is_queue,
    largest_database,
    survey_name,
)
from gossamer.ops.diagnosis.server_view import Server, duration, setting_of
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.diagnosis.window import part_of
from gossamer.ops.sampling.key_survey import Key, Prefix, survey_of

LARGE_SHARE: Final = 0.25
LONG_TTL_S: Final = 31 * 86400
# By the field of INFO: the least bytes for each unit, what it counts, and how to reduce it.
OVERHEADS: Final = {
    "mem_clients_normal": (
        1,
        "The buffers of clients",
        "Use fewer connections, and smaller requests and replies",
    ),
    "mem_replication_backlog": (1, "The writes kept for repl-backlog-size", "Lower repl-backlog-size"),
    "mem_cluster_links": (1, "The buffers of the cluster bus", "Publish less, or use SPUBLISH"),
    "used_memory_functions": (1, "Functions", "Load fewer function libraries"),
    "tracking_total_keys": (60, "The keys in the table of CLIENT TRACKING", "Lower tracking-table-max-keys"),
    "pubsub_channels": (
        150,
        "Subscribed channels",
        "Make clients unsubscribe from the channels that they have used",
    ),
}
LOWERED_SHARE: Final = 0.1  # of the memory, for what a setting limits
# By the field of INFO: the setting that limits it, and what a lower value costs.
LOWERED: Final = {
    "mem_replication_backlog": (
        "repl-backlog-size",
        Condition(
            "full-syncs-acceptable", "If replicas may need a full synchronization after a shorter absence"
        ),
    ),
    "tracking_total_keys": (
        "tracking-table-max-keys",
        Condition("invalidations-acceptable", "If clients may get more invalidations"),
    ),
}


class MemoryUser(NamedTuple):
    """Something that takes memory, and the steps that reduce it."""

    size: float
    text: str
    steps: tuple[Step, ...] = ()
    is_cache: bool = False  # many keys, which the policy may evict


def largest_user(server: Server) -> MemoryUser | None:
    """What takes most memory, with a text that names all large users; None if no large one is known."""
    least = (server.number("used_memory") - server.number("used_memory_startup")) * LARGE_SHARE
    found = sorted(
        (each for each in memory_users(server) if each.size > max(0, least)), key=lambda each: -each.size
    )
    return found[0]._replace(text=" ".join(each.text for each in found)) if found else None


def memory_users(server: Server) -> Iterator[MemoryUser]:
    for field, (unit_bytes, what, advice) in OVERHEADS.items():
        if taken := server.number(field) * unit_bytes:
            yield MemoryUser(
                taken,
                f"{what} take about {size_text(taken)}.",
                reduction_steps(server, field, unit_bytes, advice),
            )
    survey = survey_of(server.node)
    yield from (large_key(server, key) for key in survey.keys[:1])
    yield from unnamed_strings(server, max((key.size for key in survey.keys), default=0))
    yield from (large_prefix(server, prefix) for prefix in survey.prefixes[:1])
    if survey.unexplained_bytes:
        text = (
            f"About {size_text(survey.unexplained_bytes)} may be in large keys that were not found, "
            "because the search ended before it had seen all keys."
        )
        yield MemoryUser(
            survey.unexplained_bytes, text, (largest_keys_step(server, largest_database(server)),)
        )


def reduction_steps(server: Server, field: str, unit_bytes: int, advice: str) -> tuple[Step, ...]:
    """A setting is lowered only if it is known to allow more than its share of the memory."""
    if field not in LOWERED:
        return (Step(advice, Task("reduce-overhead"), phase=PREVENT),)
    name, condition = LOWERED[field]
    memory_bytes = server.number("maxmemory") or server.number("total_system_memory")
    value, present = int(memory_bytes * LOWERED_SHARE / unit_bytes), setting_of(server.node, name) or ""
    if not value or not present.isdecimal() or 0 < int(present) <= value:  # 0 means no limit
        return ()
    return server.config_set(name, value, advice, phase=PREVENT, condition=condition)


def largest_keys_step(server: Server, database: int) -> Step:
    return Step("Find the largest keys", server.cli("-n", database, "--memkeys"), phase=PREVENT)


def large_prefix(server: Server, prefix: Prefix) -> MemoryUser:
    name, verb = survey_name(prefix.name, prefix.database), "takes" if prefix.keys == 1 else "take"
    text = f"About {number_of(prefix.keys, 'key')} {name} {verb} {size_text(prefix.size)}"
    evicts_all = (server.node.info.get("maxmemory_policy") or "").startswith("allkeys")
    if evicts_all or prefix.without_ttl * 2 < prefix.keys:
        if ttl_s := part_of(server.node.fields.get(f"db{prefix.database}", ""), "avg_ttl") // 1000:
            text += f"; the average TTL in their database is {duration(ttl_s)}"
        if ttl_s > LONG_TTL_S:
            text += ", as when milliseconds or a timestamp are given as seconds"
        return MemoryUser(prefix.size, f"{text}.", is_cache=True)
    step = Step(
        "Make the application give them a TTL",
        Task("add-ttls"),
        loses="those keys",
        phase=PREVENT,
        condition=Condition("temporary-keys", f"If the keys {name} are temporary"),
    )
    text += f", and {number_of(prefix.without_ttl, 'of them has', 'of them have')} no TTL."
    return MemoryUser(prefix.size, text, (step,))


def unnamed_strings(server: Server, named_bytes: int) -> Iterator[MemoryUser]:
    """The strings that are larger than any key of the survey. INFO keysizes counts them by powers of two."""
    for database in server.node.info.database_counts() or {}:
        counts = server.node.fields.get(f"db{database}_distrib_strings_sizes", "")
        for megabytes, count in re.findall(r"(\d+)M=(\d+)", counts):
            if (least := int(megabytes) << 20) > named_bytes:
                text = f"Strings of {size_text(least)} to {size_text(2 * least)} in database {database}: {count}."
                step = largest_keys_step(server, database)
                yield MemoryUser(least * int(count), text, (step,), is_cache=int(count) > 1)


def large_key(server: Server, key: Key) -> MemoryUser:
    name = survey_name(key.name, key.database)
    text = f"The {key.type} {name} takes {size_text(key.size)}" + (
        f", with {number_of(key.length, 'item')}." if key.length else "."
    )
    step = Step(
        f"Make the application limit the size of {name}",
        Task("limit-key-size"),
        loses="what it removes",
        phase=PREVENT,
    )
    groups = [each for each in survey_of(server.node).groups if each[:2] == key[:2]]
    if is_queue(server, key):
        text += " Its consumers do not keep up." if is_consuming(server) else " No client consumes it."
        step = consumer_step(name)
    elif behind := next(
        (each for each in groups if each.pending >= MANY_PENDING or each.unread >= LONG), None
    ):
        text += (
            f" Its group {survey_name(behind.name)} has {behind.pending} pending and "
            f"{number_of(behind.unread, 'unread entry', 'unread entries')}."
        )
        step = Step(
            f"Make the group {survey_name(behind.name)} process and XACK its entries before {name} is trimmed",
            Task("acknowledge-entries"),
        )
    elif key.type == "stream":
        text += " A stream keeps even acknowledged entries until it is trimmed."
        step = Step(
            f"Trim {name} with MAXLEN in each XADD",
            Task("trim-stream"),
            loses="its oldest entries",
            phase=PREVENT,
        )
    return MemoryUser(key.size, text, (step,))
