"""One slow log for all servers: finds the entries that are new, and sums them up by command and key prefix."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.console import printable
from gossamer.ops.common.key_encoding import key_text
from gossamer.ops.sampling.probes import RESULT
from gossamer.ops.sampling.samples import NodeSample, Sample
from gossamer.ops.sampling.slow_log import REPLICATION, SLOW_LOG, SlowCommand, slow_commands

GROUPS_KEPT: Final = 200
KEPT_S: Final = 86400.0
RECENT_S: Final = 600.0
PROCESSES_KEPT: Final = 1000  # beside those of the sample
SERVERS_COUNTED: Final = 1000
PREFIX_PARTS: Final = 3
NAME_CHARACTERS: Final = 100
# Django's cache writes PREFIX:VERSION:NAME. With a prefix, only Django's own names tell a version from an ID.
DJANGO_KEY: Final = re.compile(r"(:\d+:|[^:]+:\d+:(?=django\.|views\.|template\.))(.+)")
DJANGO_VARIABLE: Final = re.compile(r"(?<=sessions\.cache).*|[0-9a-f]{16}.*|\d.*")


@dataclass
class SlowNews:
    """What one server's slow log has gained since it was last read."""

    address: str
    entries: list[SlowCommand]
    missed: int = (
        0  # entries that were displaced or reset before {'it' if self.missed == 1 else 'they'} could be read
    )
    is_first: bool = False  # the entries may be of any age


class SlowLogReader:
    """Tells new entries by their numbers. These rise as long as a process lives, even after SLOWLOG RESET."""

    def __init__(self) -> None:
        # By run ID, so that a server with two addresses counts once: the highest number, and the hash of the field.
        self.seen: dict[str, tuple[int, int]] = {}

    def add(self, sample: Sample) -> dict[str, SlowNews]:
        """By address. A server whose slow log is unknown is left out."""
        found = {node.address: news for node in sample.nodes if (news := self.news(node)) is not None}
        while len(self.seen) > len(sample.nodes) + PROCESSES_KEPT:
            del self.seen[next(iter(self.seen))]
        return found

    def news(self, node: NodeSample) -> SlowNews | None:
        if (text := node.fields.get(RESULT + SLOW_LOG.name)) is None:
            return None
        process = node.info.run_id or node.address
        is_first = process not in self.seen
        highest, former = self.seen.pop(process, (-1, 0))
        entries = [] if former == hash(text) else slow_commands(node) or []
        latest = max((entry.number for entry in entries), default=highest)
        if latest < highest and not node.info.run_id:  # it has restarted
            highest = -1
        self.seen[process] = (max(latest, highest), hash(text))
        entries = [entry for entry in entries if entry.number > highest]
        missed = 0 if highest < 0 or not entries else latest - highest - len(entries)
        return SlowNews(node.address, entries, missed, is_first)


@dataclass
class SlowGroup:
    """Slow commands that are alike.

    `key`, `client` and `server` are of the slowest entry, but `client` prefers a real one. All are printable.
    """

    command: str
    prefix: str
    count: int = 0
    total_us: int = 0
    slowest_us: int = -1
    last_at: float = 0.0
    key: str = ""
    client: str = ""
    server: str = ""
    servers: set[str] = field(default_factory=set)


def prefix_of(key: str) -> str:
    """The pattern of a key.

    `user:17:cart` gives `user:*:cart`, `page:home` gives `page:*`, and `job-17` gives `job-*`.
    """
    if versioned := DJANGO_KEY.fullmatch(key):
        start, name = versioned.groups()
        return start + (prefix_of(name) if ":" in name else DJANGO_VARIABLE.sub("*", name))
    parts = key.split(":")
    if len(parts) == 1:
        return re.sub(r"[0-9a-fA-F-]{16,}|\d+", "*", key)
    kept = [
        "*" if re.search(r"\d", part) and i else re.sub(r"\d+", "*", part) for i, part in enumerate(parts)
    ]
    if len(kept) > PREFIX_PARTS or "*" not in kept[:-1]:
        kept = [*kept[:-1][:PREFIX_PARTS], "*"]
    return re.sub(r"\*(:\*)+", "*", ":".join(kept))


class SlowGroups:
    """Not thread-safe."""

    def __init__(self) -> None:
        self.groups: dict[tuple[str, str], SlowGroup] = {}
        self.missed = 0
        self.revision = 0  # rises with each change
        self.at = 0.0

    def add(self, all_news: Iterable[SlowNews], now: float) -> None:
        self.at = now
        for news in all_news:
            self.missed += news.missed
            for entry in news.entries:
                # A server's clock may be wrong, so it is used only for entries that are older than the monitor.
                self.count(entry, news.address, min(entry.at, now) if news.is_first else now)
        oldest_first = sorted(self.groups, key=lambda name: self.groups[name].last_at)
        for name in oldest_first:
            if len(self.groups) <= GROUPS_KEPT and now - self.groups[name].last_at < KEPT_S:
                break
            del self.groups[name]
            self.revision += 1

    def count(self, entry: SlowCommand, address: str, at: float) -> None:
        key = key_text(entry.key.encode("latin-1"))[:NAME_CHARACTERS]
        name = (printable(entry.command)[:NAME_CHARACTERS], prefix_of(key))
        group = self.groups.setdefault(name, SlowGroup(*name))
        group.count += 1
        group.total_us += entry.duration_us
        group.last_at = max(group.last_at, at)
        if len(group.servers) < SERVERS_COUNTED:
            group.servers.add(address)
        is_slowest = entry.duration_us > group.slowest_us
        if is_slowest:
            group.slowest_us, group.key, group.server = entry.duration_us, key, address
        if group.client in ("", REPLICATION) or (is_slowest and entry.client != REPLICATION):
            client = f"{entry.client_name} ({entry.client})" if entry.client_name else entry.client
            group.client = printable(client)[:NAME_CHARACTERS]
        self.revision += 1

    def note(self) -> str:
        return (
            f"{number_of(self.missed, 'entry was', 'entries were')} gone before "
            f"{'it' if self.missed == 1 else 'they'} could be read."
            if self.missed
            else ""
        )

    def sorted(self) -> list[SlowGroup]:
        """The groups of the last RECENT_S first, and then by their total time."""
        return sorted(
            self.groups.values(), key=lambda each: (self.at - each.last_at > RECENT_S, -each.total_us)
        )
