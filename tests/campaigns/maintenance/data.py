"""Loads the data, and checks what the members hold once the clients have stopped. Each check yields its problems."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from campaigns.maintenance.apps.batches import BATCHES_PER_MB, batch
from campaigns.maintenance.clients import DATABASE, KINDS, Clients, writers_of
from campaigns.maintenance.members import WITHIN_S, Member, Members
from support.wire import WireClient

LOADED: Final = "loaded"


def load(group: Members, megabytes: int) -> None:
    with group.client(group.primary()) as client:
        for first in range(0, megabytes * BATCHES_PER_MB, BATCHES_PER_MB):
            batches = (batch(LOADED, first + offset) for offset in range(BATCHES_PER_MB))
            replies = client.pipeline(("MSET", *itertools.chain(*each.items())) for each in batches)
            assert not any(reply.is_error for reply in replies), replies


def damaged_batches(client: WireClient, name: str, numbers: Iterable[int]) -> Iterator[int]:
    for number in numbers:
        values = batch(name, number)
        if client.call("MGET", *values).plain() != list(values.values()):
            yield number


def missing_writes(client: WireClient, kind: str, writer: str, numbers: list[int]) -> list[int]:
    if kind == "bulk":
        return list(damaged_batches(client, writer, numbers))
    if kind == "bullmq":
        parents = set(client.call("ZRANGE", f"bull:{writer}:waiting-children", 0, -1).plain())
        children = set(client.call("LRANGE", f"bull:{writer}:wait", 0, -1).plain())
        return [n for n in numbers if b"parent-%d" % n not in parents or b"child-%d" % n not in children]
    return sorted(set(numbers) - set(map(int, client.call("LRANGE", writer, 0, -1).plain())))


def check_loaded(group: Members, megabytes: int) -> Iterator[str]:
    with group.client(group.primary()) as client:
        if damaged := list(damaged_batches(client, LOADED, range(megabytes * BATCHES_PER_MB))):
            yield f"{len(damaged)} batches of the loaded data are missing or changed, first {damaged[:5]}"


def check_writes(group: Members, clients: Clients) -> Iterator[str]:
    with group.client(group.primary()) as client:
        client.call("SELECT", DATABASE)
        for kind in KINDS:
            for writer in writers_of(kind):
                if lost := missing_writes(client, kind, writer, clients.acknowledged(writer)):
                    yield f"{len(lost)} acknowledged writes of {writer} are missing, first {lost[:5]}"
        for writer in writers_of("ioredis"):
            if client.call("LRANGE", writer, 0, -1) != client.call("LRANGE", f"{writer}:script", 0, -1):
                yield f"some transactions of {writer} ran only in part"


def check_members_equal(group: Members) -> Iterator[str]:
    def digest(member: Member) -> str:
        with group.client(member, timeout_s=WITHIN_S) as client:
            reply = client.pipeline([("READONLY",), ("DEBUG", "DIGEST")])[1]
        assert not reply.is_error, f"DEBUG DIGEST on {member.port}: {reply}"
        return reply.plain().decode()

    def offset(member: Member) -> int:
        return int(group.info(member, "replication")["master_repl_offset"])

    end = offset(group.primary())
    group.wait(lambda: min(map(offset, group.members)) >= end, "the last writes on every member")
    with ThreadPoolExecutor() as pool:
        digests = dict(zip(group.ports, pool.map(digest, group.members), strict=True))
    if len(set(digests.values())) > 1:
        yield f"the members' data differ: {digests}"


def delete_writes(group: Members) -> None:
    """So that every job starts with the same amount of data."""
    with group.client(group.wait_until_whole()) as client:
        replies = client.pipeline([("SELECT", DATABASE), ("FLUSHDB",)])
    assert not any(reply.is_error for reply in replies), replies
