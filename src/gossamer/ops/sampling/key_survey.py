"""A bounded look at one server's keys, so that a finding can name one. Reads names, sizes and TTLs, but no values.

Names have one character for each byte (Latin-1). Must not know when a survey is needed, or what its result means.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final, NamedTuple

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, Word, pairs, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.sampling.probes import REFUSAL, RESULT, Probe
from gossamer.ops.sampling.samples import NodeSample
from gossamer.ops.sampling.slow_groups import prefix_of
from gossamer.resp.reply_reader import ErrorReply

DATABASES: Final = 4
SAMPLED: Final = 500  # keys of any type, in each database
SEARCHED: Final = 100  # further keys for each type of LENGTHS
SCAN_COUNT: Final = 500
SCANS: Final = 400  # for each search
SEARCH_S: Final = 0.7  # after this, each search gets only its first SCAN
# If a queue is suspected, the search for lists gets its own time, and larger steps.
QUEUE_SEARCH_S: Final = 1.5
QUEUE_SCAN_COUNT: Final = 2500
QUEUE_SCANS: Final = 1000
LARGE_SEARCH_S: Final = 1.5  # for the keys that the sample has missed
LARGE_BYTES: Final = 1 << 20
EXPLAINED_SHARE: Final = 0.6  # of the data's memory
BATCH_KEYS: Final = 100
KEPT: Final = 3  # of each sort
NAME_MAX: Final = 200
LENGTHS: Final = {"list": "LLEN", "stream": "XLEN", "zset": "ZCARD", "set": "SCARD", "hash": "HLEN"}
ANY_TYPE: Final = ""
WRITERS: Final = {  # the commands that show that an application uses a type
    "list": "lpush rpush lmove blmove rpoplpush brpoplpush",
    "stream": "xadd xreadgroup",
    "zset": "zadd zincrby geoadd",
    "set": "sadd",
    "hash": "hset hmset hsetnx hincrby",
}
# It takes several round trips on a connection of its own, so the monitor's rounds do not send it.
KEY_SURVEY: Final = Probe("key_survey", "which keys cause a problem", lambda _: [], lambda _: None)


class Key(NamedTuple):
    database: int
    name: str
    type: str
    size: int
    has_ttl: bool
    length: int = 0
    idle_s: int = 0  # also 0 under an LFU policy


class Prefix(NamedTuple):
    """The keys that begin alike. The figures are extrapolated from the sample."""

    database: int
    name: str
    keys: int
    size: int
    without_ttl: int


class Group(NamedTuple):
    """A stream's consumer group. The last three fields are those of its oldest pending entry."""

    database: int
    stream: str
    name: str
    unread: int
    pending: int
    consumer: str = ""
    idle_s: int = 0
    deliveries: int = 0


class Survey(NamedTuple):
    """What a survey has found, the largest first."""

    keys: Sequence[Key] = ()
    prefixes: Sequence[Prefix] = ()
    groups: Sequence[Group] = ()
    unfinished: Sequence[str] = ()  # the types of which it may have missed keys
    unexplained_bytes: int = 0  # of the data, if the search for large keys has ended early


def survey_of(node: NodeSample) -> Survey:
    """The survey in a server's sample; an empty one if there is none."""
    keys, prefixes, groups, unfinished, *rest = KEY_SURVEY.result(node) or Survey()
    return Survey(
        [Key(*each) for each in keys],
        [Prefix(*each) for each in prefixes],
        [Group(*each) for each in groups],
        [each for each in unfinished if isinstance(each, str)],  # recordings of 0.7.0 have keys in this place
        *rest,
    )


def survey_fields(
    connect: Callable[[], Connection], node: NodeSample, seeks_queue: bool = False
) -> dict[str, str]:
    """Survey a server, and return the result or the failure as a field of a sample."""
    try:
        with connect() as connection:
            survey = Surveyor(connection, seeks_queue, searched_types(node)).run(
                node.info.database_counts() or {}, node.number("used_memory_dataset") or 0
            )
    except Refused as refused:
        return {REFUSAL + KEY_SURVEY.name: text_of(refused.error.message)}
    except Unreachable as error:
        return {REFUSAL + KEY_SURVEY.name: error.reason}
    return {RESULT + KEY_SURVEY.name: json.dumps(survey, separators=(",", ":"))}


def searched_types(node: NodeSample) -> list[str]:
    """The types to search for. Before Redis 8, such a SCAN counts every key that it passes in `keyspace_hits`.

    There, a type that no client writes is left to the search for large keys, which counts nothing.
    """
    is_redis = "valkey_version" not in node.fields and "gossamer_version" not in node.fields
    if not (is_redis and node.fields.get("redis_version", "").startswith(("6.", "7."))):
        return list(LENGTHS)
    return [
        each for each in LENGTHS if any(f"cmdstat_{name}" in node.fields for name in WRITERS[each].split())
    ]


class Surveyor:
    def __init__(
        self, connection: Connection, seeks_queue: bool = False, types: Collection[str] = tuple(LENGTHS)
    ) -> None:
        self.connection, self.types = connection, types
        self.has_measured_all = True
        self.deadline = runtime.monotonic() + SEARCH_S
        self.queue_deadline = self.deadline + QUEUE_SEARCH_S if seeks_queue else None
        self.database = 0
        self.unfinished: set[str] = set()  # types

    def run(self, counts: dict[int, int], data_bytes: float = 0) -> Survey:
        """Survey the largest databases. `counts` has the number of keys in each."""
        keys: list[Key] = []
        prefixes: list[Prefix] = []
        groups: list[Group] = []
        missing_bytes = data_bytes * EXPLAINED_SHARE
        databases = sorted(sorted(counts, key=lambda each: -counts[each])[:DATABASES])
        if len(databases) < len(counts):
            self.unfinished.update(LENGTHS)
        for database in databases:
            self.select(database)
            names = self.search([ANY_TYPE], SAMPLED)
            found = self.measure(names)
            prefixes += prefixes_in(found, counts[database])
            missing_bytes -= unsampled_bytes(found, counts[database])
            if len(names) < counts[database]:
                found += self.measure(sorted(self.collection_names() - set(names)))
            missing_bytes -= sum(key.size for key in found)
            keys += map(self.with_length, largest_keys(found))
            groups += [group for stream in largest_keys(found, "stream") for group in self.groups_of(stream)]
        unexplained_bytes = 0.0
        if missing_bytes >= LARGE_BYTES:
            sampled = [each for each in databases if counts[each] > SAMPLED]
            missed = self.missed_keys(sampled, keys, missing_bytes)
            keys += missed[:KEPT]
            if not self.has_measured_all:
                unexplained_bytes = missing_bytes + data_bytes * (1 - EXPLAINED_SHARE)
                unexplained_bytes -= sum(key.size for key in missed)
        keys.sort(key=lambda key: -key.size)
        prefixes.sort(key=lambda prefix: -prefix.size)
        return Survey(
            keys,
            prefixes[:KEPT],
            groups,
            sorted(self.unfinished - {ANY_TYPE}),
            max(0, round(unexplained_bytes)),
        )

    def select(self, database: int) -> None:
        if database != self.database:
            self.connection.call("SELECT", database)
            self.database = database

    def missed_keys(self, databases: Sequence[int], known: Sequence[Key], missing_bytes: float) -> list[Key]:
        """Measure all keys, until large ones explain the missing memory or the time is over."""
        deadline, seen = runtime.monotonic() + LARGE_SEARCH_S, {key[:2] for key in known}
        found: list[Key] = []
        for names in self.batches(databases):
            sizes = self.connection.call_each([("MEMORY", "USAGE", name) for name in names])
            large = [name for name, size in zip(names, sizes, strict=True) if count_in(size) >= LARGE_BYTES]
            for key in self.measure(large):
                if key[:2] not in seen and len(key.name) <= NAME_MAX:
                    seen.add(key[:2])
                    found.append(self.with_length(key))
            if sum(key.size for key in found) >= missing_bytes or runtime.monotonic() > deadline:
                self.has_measured_all = False
                break
        return sorted(found, key=lambda key: -key.size)

    def batches(self, databases: Sequence[int]) -> Iterator[list[bytes]]:
        for database in databases:
            self.select(database)
            cursor = b"0"
            for _ in range(SCANS):
                cursor, names = self.connection.scan(cursor, "COUNT", SCAN_COUNT)
                yield from (names[at : at + BATCH_KEYS] for at in range(0, len(names), BATCH_KEYS))
                if cursor == b"0":
                    break
            else:
                self.has_measured_all = False

    def collection_names(self) -> set[bytes]:
        """Search the selected database for keys of the types that have a length."""
        if self.queue_deadline is None:
            return set(self.search(self.types, SEARCHED))
        others = self.search([name for name in self.types if name != "list"], SEARCHED)
        return {*others, *self.search_lists(self.queue_deadline)}

    def search(self, types: Collection[str], wanted: int) -> list[bytes]:
        """Find keys of these types. The types take turns, so that one without keys leaves time for the others."""
        cursors = dict.fromkeys(types, b"0")
        found: dict[str, list[bytes]] = {each: [] for each in types}
        for _ in range(SCANS):
            searched = [each for each in cursors if len(found[each]) < wanted]
            for each in searched:
                only = () if each == ANY_TYPE else ("TYPE", each)
                cursors[each], names = self.connection.scan(cursors[each], "COUNT", SCAN_COUNT, *only)
                found[each] += names
                if cursors[each] == b"0":
                    del cursors[each]
            if not searched or runtime.monotonic() > self.deadline:
                break
        self.unfinished.update(each for each in types if each in cursors or len(found[each]) > wanted)
        return [name for names in found.values() for name in names[:wanted]]

    def search_lists(self, deadline: float) -> list[bytes]:
        cursor = b"0"
        found: list[bytes] = []
        for _ in range(QUEUE_SCANS):
            cursor, names = self.connection.scan(cursor, "COUNT", QUEUE_SCAN_COUNT, "TYPE", "list")
            found += names
            if cursor == b"0" or len(found) >= SEARCHED or runtime.monotonic() > deadline:
                break
        if cursor != b"0" or len(found) > SEARCHED:
            self.unfinished.add("list")
        return found[:SEARCHED]

    def measure(self, names: Sequence[bytes]) -> list[Key]:
        """Read the type, size and TTL of each key, which leaves its rank for eviction as it is.

        The first key goes alone, because the commands may be denied.
        """
        commands: tuple[tuple[Word, ...], ...] = (("TYPE",), ("MEMORY", "USAGE"), ("PTTL",))
        replies = [self.connection.call(*command, name) for name in names[:1] for command in commands]
        for at in range(1, len(names), BATCH_KEYS):
            batch = names[at : at + BATCH_KEYS]
            replies += self.connection.call_each([(*command, name) for name in batch for command in commands])
            if isinstance(last := replies[-1], ErrorReply):
                raise Refused(self.connection.address, last)
        return [
            Key(self.database, name.decode("latin-1"), text_of(kind), size, ttl != -1)
            for name, kind, size, ttl in zip(names, replies[::3], replies[1::3], replies[2::3], strict=True)
            if isinstance(size, int)
        ]

    def with_length(self, key: Key) -> Key:
        if key.type not in LENGTHS:
            return key
        name = key.name.encode("latin-1")
        idle_s, length = self.connection.call_each([("OBJECT", "IDLETIME", name), (LENGTHS[key.type], name)])
        return key._replace(length=count_in(length), idle_s=count_in(idle_s))

    def groups_of(self, stream: Key) -> list[Group]:
        name = stream.name.encode("latin-1")
        groups = [
            Group(
                self.database,
                stream.name,
                name_in(each.get("name")),
                count_in(each.get("lag")),
                count_in(each.get("pending")),
            )
            for each in map(pairs, as_list(self.connection.call("XINFO", "GROUPS", name)))
        ]
        groups.sort(key=lambda group: -group.pending - group.unread)
        return [self.with_oldest(group) if group.pending else group for group in groups[:KEPT]]

    def with_oldest(self, group: Group) -> Group:
        names = (name.encode("latin-1") for name in (group.stream, group.name))
        match self.connection.call("XPENDING", *names, "-", "+", 1):
            case [[_, bytes(consumer), int(idle_ms), int(deliveries)]]:
                return group._replace(
                    consumer=name_in(consumer), idle_s=idle_ms // 1000, deliveries=deliveries
                )
        return group


def unsampled_bytes(sample: Sequence[Key], total: int) -> float:
    """Estimate the memory of a database's other keys. The largest of the sample does not stand for any."""
    usual = sorted(key.size for key in sample)[:-1]
    return sum(usual) / len(usual) * max(0, total - len(sample)) if usual else 0


def largest_keys(keys: Sequence[Key], of_type: str = ANY_TYPE) -> list[Key]:
    """The few largest keys of a type. For any type, the largest lists and streams are added."""
    named = sorted((key for key in keys if len(key.name) <= NAME_MAX), key=lambda key: -key.size)
    if of_type != ANY_TYPE:
        return [key for key in named if key.type == of_type][:KEPT]
    return list(dict.fromkeys([*named[:KEPT], *largest_keys(keys, "list"), *largest_keys(keys, "stream")]))


def prefixes_in(sample: Sequence[Key], total: int) -> list[Prefix]:
    by_prefix: dict[str, list[Key]] = {}
    for key in sample:
        by_prefix.setdefault(prefix_of(key.name[:NAME_MAX]), []).append(key)
    scale, found = total / max(1, len(sample)), []
    for name, keys in by_prefix.items():
        if len(keys) > KEPT:
            sizes = sorted(key.size for key in keys)
            size = (sum(sizes[:-1]) + sizes[-2]) * scale  # one large key does not stand for others
            lasting = sum(not key.has_ttl for key in keys)
            found.append(
                Prefix(keys[0].database, name, round(len(keys) * scale), round(size), round(lasting * scale))
            )
    return found


def count_in(reply: Reply) -> int:
    return reply if isinstance(reply, int) else 0


def name_in(reply: Reply) -> str:
    return reply.decode("latin-1") if isinstance(reply, bytes) else ""
