"""Notices when over half of a system's keys disappear, and decides what follows (docs/data-safety.md#the-rule).

Each backup stores a `Census`: its key counts, and the drops that still pin an earlier backup. The next backup starts
from it, so retention can remove the backups in between without hiding a drop or inventing one.

Invariant: key counts alone only pin and warn. To block, a drop also needs a flush or a restart.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Final
from zlib import crc32

from gossamer.base.copies import CONTINUES, has_collapsed, relation
from gossamer.base.info import copy_in, number_in, subfields
from gossamer.ops.backup.records import Manifest, canonical
from gossamer.ops.backup.states import State
from gossamer.ops.common.console import print_error
from gossamer.ops.data.server_info import counts_by_database
from gossamer.ops.stores.stores import Absent, Store

CENSUS: Final = "census.json"
DAY_MS: Final = 86_400_000
PIN_MS: Final = 7 * DAY_MS
FEW_KEYS: Final = 10
TOTAL: Final = "the source"
FLUSH: Final = "a flush"
RESTART: Final = "a restart"
UNKNOWN: Final = "what may have been a flush"  # no command statistics, or a backup without a census


def is_almost_empty(before: int, after: int) -> bool:
    return before >= FEW_KEYS and after * 10 < before


@dataclass
class Drop:
    backup: str  # the pinned one
    to_latest: bool  # the keys are at the end of its archive
    part: str  # TOTAL, "slots 0-99" or "database 3"
    before: int
    at_ms: int  # when it was noticed
    text: str
    is_routine: bool  # expiry explains it, or it is tiny
    is_emptied: bool  # by a flush or a restart, and the keys have not come back

    def describe(self, store: Store) -> str:
        return (
            f"{self.text}; the last full one is {store.where(self.backup)}{' --to latest' * self.to_latest}"
        )


@dataclass
class Census:
    at_ms: int
    keys: dict[str, int]  # by part
    persistent: dict[str, int] = field(default_factory=dict)  # keys without a TTL, where known
    flushes: dict[str, int] = field(default_factory=dict)  # by the run ID of a primary
    drops: list[Drop] = field(default_factory=list)
    accepted_ms: int = 0  # --allow-shrink has accepted the restarts up to this time
    clock_lead_ms: int = 0  # how far the server's clock was ahead of `at_ms`

    def age_ms(self, earlier: Census) -> int:
        """The time since `earlier`, by the host's or the server's clock, whichever moved less: either may be wrong."""
        by_host = self.at_ms - earlier.at_ms
        return min(by_host, by_host + self.clock_lead_ms - earlier.clock_lead_ms, key=abs)

    def count(self, part: str) -> int | None:
        """None for a shard whose slots have changed, and for a database at the end of an archive."""
        return self.keys.get(part, 0 if part.startswith("database") and "database 0" in self.keys else None)

    def awaits_keys(self, drop: Drop) -> bool:
        """Whether the pin outlasts PIN_MS: empty backups never replace the last one with data."""
        return drop.is_emptied or (drop.part == TOTAL and not drop.is_routine and not self.keys[TOTAL])

    def emptied(self, db_index: int = -1) -> Drop | None:
        """The drop that blocks a restore of everything, or of one database."""
        selected = f"database {db_index}"
        selected = TOTAL if db_index < 0 or self.count(selected) is None else selected
        for drop in self.drops:
            is_current = abs(self.at_ms - drop.at_ms) < PIN_MS or not self.count(drop.part)
            if drop.is_emptied and is_current and (drop.part == selected or drop.part.startswith("slots")):
                return drop
        return None

    def messages(self, store: Store, since_ms: int | None = None) -> list[str]:
        """A line for each pinned backup: for the drops at `since_ms`, or else for all that are not routine."""
        drops = [d for d in self.drops if (not d.is_routine if since_ms is None else d.at_ms == since_ms)]
        worst = {d.backup: d for d in sorted(drops[::-1], key=lambda d: (d.is_emptied, not d.is_routine))}
        return [f"{'note' if d.is_routine else 'warning'}: {d.describe(store)}" for d in worst.values()]

    def report(self, store: Store) -> bool:
        """Print the warnings of `list` and `verify`. Returns whether they fail."""
        drop = self.emptied()
        remedy = "If that is intended, run `backup` or `backup prune` with --allow-shrink"
        for line in [f"FAILED: {drop.describe(store)}. {remedy}"] if drop else self.messages(store):
            print_error(line)
        return drop is not None


def by_part(backup: Manifest, shards: Sequence[dict[str, int]]) -> dict[str, int]:
    """Add up the shards' counts, which are by database; the database "" is unknown."""
    counts = Counter({TOTAL: 0})
    for record, databases in zip(backup.shards, shards, strict=True):
        counts[TOTAL] += sum(databases.values())
        if record.slots:
            counts["slots " + ",".join(f"{a}-{b}" for a, b in record.slots)] = sum(databases.values())
        if "" not in databases:
            counts.update({f"database {index}": count for index, count in {"0": 0, **databases}.items()})
    return dict(counts)


def counted(state: State) -> Census:
    shards = [{"": s.keys} for s in state.shards] if state.window else [s.keys for s in state.backup.shards]
    lead_ms = max((shard.clock_lead_ms for shard in state.backup.shards), key=abs, default=0)
    return Census(state.at_ms, by_part(state.backup, shards), clock_lead_ms=lead_ms)


def drops_between(state: State, before: Census, after: Census, cause: str) -> Iterator[Drop]:
    """The drops since `state`, whose census is `before`."""
    for part, count in before.keys.items():
        left = after.count(part)
        if left is None:
            continue
        persistent = before.persistent.get(part, count)
        persistent_left = after.persistent.get(part, left)
        lost_persistent = persistent >= FEW_KEYS and has_collapsed(persistent, persistent_left)
        if has_collapsed(count, left) and (cause or count >= FEW_KEYS or part == TOTAL):
            text = f"the key count of {part} fell from {count:,} to {left:,}"
        elif lost_persistent:
            text = f"the keys without a TTL in {part} fell from {persistent:,} to {persistent_left:,}"
        else:
            continue
        # Keys with a TTL may also have expired around a clean restart.
        is_lost = lost_persistent or (persistent < FEW_KEYS and (cause == FLUSH or not left))
        yield Drop(
            state.backup.name,
            state.window is not None,
            part,
            count,
            after.at_ms,
            f"{text} after {cause}" if cause else text,
            is_routine=cause in ("", UNKNOWN) and not lost_persistent,
            is_emptied=bool(cause) and is_lost and is_almost_empty(count, left),
        )


def advance(state: State, before: Census, after: Census, cause: str) -> Census:
    """`after`, with the drops since `state` and the earlier ones that still pin a backup."""
    days: dict[tuple[object, ...], list[Drop]] = {}
    step_ms = after.at_ms - before.at_ms - after.age_ms(before)  # by which the host's clock was changed
    earlier = [replace(drop, at_ms=drop.at_ms + step_ms) for drop in before.drops]
    for drop in [*earlier, *after.drops, *drops_between(state, before, after, cause)]:
        if (left := after.count(drop.part)) is not None and not is_almost_empty(drop.before, left):
            drop = replace(drop, is_emptied=False)
        if abs(after.at_ms - drop.at_ms) < PIN_MS or (after.awaits_keys(drop) and left is not None):
            kind = drop.part, drop.to_latest, drop.is_routine, drop.is_emptied
            same = days.setdefault((drop.at_ms // DAY_MS, kind), [])
            same[1:] = [drop]  # a day's first and last, or a busy queue would pin every other backup
    return replace(after, drops=sum(days.values(), []), accepted_ms=before.accepted_ms)


def write_census(store: Store, backup: Manifest, census: Census) -> None:
    body = asdict(census)
    store.put(
        f"{backup.name}/{CENSUS}", json.dumps(body | {"crc32": crc32(canonical(body))}, indent=1).encode()
    )


def read_census(store: Store, backup: Manifest) -> Census | None:
    name = f"{backup.name}/{CENSUS}"
    try:
        body = json.loads(store.get(name))
        if body.pop("crc32") != crc32(canonical(body)):
            raise ValueError("wrong checksum")
        return Census(**body | {"drops": [Drop(**drop) for drop in body["drops"]]})
    except Absent:
        return None
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        print_error(f"warning: {store.where(name)} is damaged, so the manifests' counts are used: {error}")
        return None


def census_at(store: Store, states: Sequence[State], state: State) -> Census:
    """The census of one of a system's states: the last stored one, advanced over the states that have none."""
    later: list[State] = []
    stored = None
    for base in states[states.index(state) :: -1]:
        if not base.window and ((stored := read_census(store, base.backup)) or base.backup.is_baseline):
            break
        later.insert(0, base)
    census = stored or counted(base)
    for each in later:
        cause = UNKNOWN
        if stored and each.window:
            if each is not state:
                continue
            cause = FLUSH if each.window.has_flush else ""
        base, census = each, advance(base, census, counted(each), cause)
    return census


def restorable_census(store: Store, states: Sequence[State], state: State) -> Census:
    """Like `census_at`, without the drops whose backup is deleted or, after STORE/NAME, not among `states`."""
    census, names = census_at(store, states, state), {each.backup.name for each in states}
    return replace(census, drops=[drop for drop in census.drops if drop.backup in names])


def has_kept_keys(info: dict[str, str], state: State) -> bool:
    """Whether a new primary began with the keys of `state`, so that its start explains no drop."""
    if any(relation(copy_in(info), old) == CONTINUES for old in state.shards):
        return True
    # The count of loaded keys says nothing about one of several databases, or about a flush later in an AOF.
    if info.get("aof_enabled") != "0" or any(len(shard.keys) > 1 for shard in state.backup.shards):
        return False
    loaded = number_in(info, "rdb_last_load_keys_loaded")
    return loaded > 0 and not has_collapsed(max(old.keys for old in state.shards), loaded)


def drops_inside(end: State, after: Census) -> Iterator[Drop]:
    """The drop of keys that were both written and flushed during an archive, unless it is pinned already."""
    if end.window and end.window.has_flush and all(drop.backup != end.backup.name for drop in after.drops):
        peak = sum(max((each.keys for each in counts), default=0) for counts in end.window.counts)
        if peak >= FEW_KEYS and has_collapsed(peak, left := after.keys[TOTAL]):
            text = f"the key count of {TOTAL} fell from {peak:,} to {left:,} after {FLUSH}"
            text += " (restore with --to and a time before it)"
            yield Drop(end.backup.name, False, TOTAL, peak, after.at_ms, text, False, False)


def take_census(
    store: Store, earlier: Sequence[State], own: State, infos: Sequence[dict[str, str]]
) -> Census:
    """The census of a new backup, given the states before it and `INFO ALL` of each shard's primary.

    Passing no states accepts all that has happened before.
    """
    census = counted(own)
    if all(infos):
        counts = [(counts_by_database(info), counts_by_database(info, "expires")) for info in infos]
        census.persistent = by_part(own.backup, [{str(i): a[i] - b[i] for i in a} for a, b in counts])
    if all("run_id" in info and "cmdstat_info" in info for info in infos):
        for info in infos:
            stats = (subfields(info.get(f"cmdstat_{name}", "")) for name in ("flushall", "flushdb", "sflush"))
            census.flushes[info["run_id"]] = sum(number_in(each, "calls") for each in stats)
    snapshot = next((state for state in reversed(earlier) if not state.window), None)
    if snapshot is None:
        return replace(census, accepted_ms=own.at_ms)
    before, cause = census_at(store, earlier, snapshot), ""
    started = [info for info in infos if info.get("run_id") not in before.flushes]
    if not census.flushes or not before.flushes:
        cause = UNKNOWN
    elif any(count > before.flushes.get(process, 0) for process, count in census.flushes.items()):
        cause = FLUSH
    elif not all(has_kept_keys(new, earlier[-1]) for new in started):
        cause = RESTART
    if any(
        0 <= copy_in(new).end_in(old.replication_id) < old.offset
        for new in started
        for old in snapshot.shards
    ):
        text = "the source has resumed its replication history at an earlier offset"
        census.drops.append(Drop(snapshot.backup.name, False, TOTAL, 0, own.at_ms, text, False, False))
    if earlier[-1].window:  # it may have keys that no snapshot has
        census = advance(earlier[-1], counted(earlier[-1]), census, cause)
    census = advance(snapshot, before, census, cause)
    return replace(census, drops=[*census.drops, *drops_inside(earlier[-1], census)])
