"""Notices when over half of the keys disappear, and decides what follows (docs/reference/data-safety.md#the-rule).

Each backup stores a `Census`: its key counts, and the drops that still pin an earlier backup. The next backup starts
from it, so retention can remove the backups in between without hiding a drop or inventing one.

Invariants: the backups' contents suffice for a pin, and so does a flush or an empty restart (evidence.py). To block,
a drop needs both.
A range of slots is compared with the same slots in the other backup, whichever shards held them.
"""

from __future__ import annotations

import json
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from functools import reduce
from operator import or_
from typing import Final
from zlib import crc32

from gossamer.base.copies import has_collapsed
from gossamer.ops.backup.archive import Window, window_of
from gossamer.ops.backup.evidence import (
    ALL_SLOTS,
    AOF_RESTART,
    CAUSE_WORDS,
    FLUSH,
    RESTART,
    UNKNOWN,
    Causes,
    ShardReport,
    cause_in,
    causes_since,
    emptying_cause,
)
from gossamer.ops.backup.flushes import flushes_in, recovery_from, worst_flush
from gossamer.ops.backup.slot_counts import Ranges, SlotCounts, lost_range, sum_in
from gossamer.ops.backup.states import State
from gossamer.ops.common.console import print_error
from gossamer.ops.stores.backup_records import Manifest, canonical, mask_ranges, read_manifest, slot_mask
from gossamer.ops.stores.stores import Absent, Store, StoreError

CENSUS: Final = "census.json"
DAY_MS: Final = 86_400_000
PIN_MS: Final = 7 * DAY_MS
FEW_KEYS: Final = 10
TOTAL: Final = "the source"
# The part of a drop that no count shows. It differs from TOTAL so that regular flushes displace no other pin.
REFILLED: Final = "the refilled source"
# The words by which a census of release 0.7.0 or earlier gives the causes of a drop. The first match counts.
OLD_CAUSE_WORDS: Final = {
    "may have been a flush": UNKNOWN,
    "a flush": FLUSH,
    "a restart from an AOF": AOF_RESTART,
    "a restart": RESTART,
}
OLD_HIDDEN_KEYS: Final = "other keys may be missing"


def is_almost_empty(before: int, after: int) -> bool:
    return before >= FEW_KEYS and after * 10 < before


def slots_part(ranges: Ranges) -> str:
    return "slots " + ",".join(f"{first}-{last}" for first, last in ranges)


def ranges_in(part: str) -> list[list[int]]:
    """The reverse of `slots_part`; empty for other parts."""
    kind, _, ranges = part.partition(" ")
    return [list(map(int, each.split("-"))) for each in ranges.split(",")] if kind == "slots" else []


def fullest_database(backup: Manifest) -> int:
    counts = sum((Counter(shard.keys) for shard in backup.shards), Counter[str]())
    return int(max(counts, key=counts.__getitem__, default=0))


def peak_count(window: Window) -> int:
    return sum(max((each.keys for each in counts), default=0) for counts in window.counts)


@dataclass
class Drop:
    backup: str  # the pinned one
    to_latest: bool  # the keys were at the end of its archive
    part: str  # TOTAL, REFILLED, "slots 0-99" or "database 3"
    before: int  # the key count, while under a tenth of it is left; then 0
    at_ms: int  # when it was noticed
    text: str  # only for display
    is_routine: bool  # expiry explains it, it is tiny, or nothing suggests a loss
    is_emptied: bool  # by a flush or a restart, and the keys have not come back
    # The slots of the shards that were flushed or restarted, if all others are known to be intact.
    cause_slots: list[list[int]] = field(default_factory=list)
    cause: str = ""  # FLUSH, RESTART, AOF_RESTART or UNKNOWN, if one applies to `part`
    hidden_cause: str = ""  # the flush or restart that may also have taken keys outside `part`

    def may_follow_flush(self) -> bool:
        return not {self.cause, self.hidden_cause}.isdisjoint((FLUSH, UNKNOWN))

    def db_index(self) -> int:
        kind, _, index = self.part.partition(" ")
        return int(index) if kind == "database" else -1

    def is_after(self, window: Window | None) -> bool:
        """Whether the end of the archive has the keys. One that was still growing has since received their loss."""
        if not self.to_latest or window is None or window.last_ms < self.at_ms:
            return self.to_latest
        left = sum(counts[-1].keys for counts in window.counts if counts)
        return not window.flushes and not has_collapsed(peak_count(window), left)

    def describe(self, store: Store) -> str:
        return f"{self.text}; the last full one is {self.full_state(store)}"

    def full_state(self, store: Store) -> str:
        """The source and the options for a restore of the last state that has the keys."""
        where = shlex.quote(store.where(self.backup))
        window = None
        with suppress(StoreError):  # whoever restores it learns of the damage
            backup = read_manifest(store, self.backup)
            if (window := window_of(store, backup)) and self.may_follow_flush() and not self.is_after(window):
                db_index = self.db_index() if self.db_index() >= 0 else fullest_database(backup)
                if flush := worst_flush(
                    flushes_in(store, backup, window, None), db_index, len(backup.shards)
                ):
                    return shlex.join(recovery_from(backup, window, flush).source_words(store))
                if window.has_flush:
                    return f"{where} (with --to and a time before the flush in its archive)"
        return f"{where} --to latest" if self.is_after(window) else where


@dataclass
class Census:
    at_ms: int
    keys: dict[str, int]  # by part
    persistent: dict[str, int] = field(default_factory=dict)  # keys without a TTL, where known
    flushes: dict[str, int] = field(default_factory=dict)  # by the run ID of a primary or replica
    drops: list[Drop] = field(default_factory=list)
    accepted_ms: int = 0  # --allow-shrink has accepted the restarts up to this time
    clock_lead_ms: int = 0  # how far the server's clock was ahead of `at_ms`
    slots: SlotCounts | None = (
        None  # of a cluster's snapshots, unless they lack keys or are from 0.4.0 or earlier
    )

    def age_ms(self, earlier: Census) -> int:
        """The time since `earlier`, by the host's or the server's clock, whichever moved less: either may be wrong."""
        by_host = self.at_ms - earlier.at_ms
        return min(by_host, by_host + self.clock_lead_ms - earlier.clock_lead_ms, key=abs)

    def is_of_snapshot(self) -> bool:
        """The end of an archive has no counts by database, and its shards may no longer have the listed slots."""
        return "database 0" in self.keys

    def count(self, part: str) -> int | None:
        """None if it is unknown, as for a database at the end of an archive."""
        if part == REFILLED:
            return self.keys[TOTAL]
        if part in self.keys:
            return self.keys[part]
        if ranges := ranges_in(part):
            return sum_in(self.slots.keys, ranges) if self.slots else self.estimate(slot_mask(ranges))
        return 0 if self.is_of_snapshot() else None

    def estimate(self, slots: int) -> int:
        """The keys in these slots, if each shard's keys are spread evenly."""
        shards = {
            slot_mask(ranges): count for part, count in self.keys.items() if (ranges := ranges_in(part))
        }
        shards = shards or {ALL_SLOTS: self.keys[TOTAL]}
        return sum(count * (own & slots).bit_count() // own.bit_count() for own, count in shards.items())

    def persistent_count(self, part: str, default: int) -> int:
        if self.slots and (ranges := ranges_in(part)):
            return sum_in(self.slots.persistent, ranges)
        return self.persistent.get(part, default)

    def lacks_keys(self, drop: Drop) -> bool:
        left = self.count(drop.part)
        return left is None or is_almost_empty(drop.before, left)

    def is_current(self, drop: Drop) -> bool:
        return abs(self.at_ms - drop.at_ms) < PIN_MS or not self.count(drop.part)

    def awaits_keys(self, drop: Drop) -> bool:
        """Whether the pin outlasts PIN_MS: almost empty backups never replace the last full one, whatever the cause."""
        if drop.is_routine or drop.part.startswith("database"):
            return drop.is_emptied
        return self.lacks_keys(drop) or (drop.part == TOTAL and not self.keys[TOTAL])

    def emptied(self, db_index: int = -1, slots: int = ALL_SLOTS) -> Drop | None:
        """The drop that blocks a restore of everything, of one database, or of some slots."""
        selected = f"database {db_index}"
        selected = TOTAL if db_index < 0 or self.count(selected) is None else selected
        for drop in self.drops:
            is_selected = drop.part == selected or bool(slot_mask(ranges_in(drop.part)) & slots)
            if drop.is_emptied and is_selected and self.is_current(drop) and self.lacks_keys(drop):
                return drop
        return None

    def warned_drops(self) -> list[Drop]:
        """Without a flush or a restart, a source that stays small is reported for PIN_MS only."""
        return [d for d in self.drops if not d.is_routine and (d.is_emptied or self.is_current(d))]

    def messages(self, store: Store, since_ms: int | None = None) -> list[str]:
        """A line for each pinned backup: for the drops at `since_ms`, or else for `warned_drops`."""
        drops = self.warned_drops() if since_ms is None else [d for d in self.drops if d.at_ms == since_ms]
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
            counts[slots_part(record.slots)] = sum(databases.values())
        if "" not in databases:
            counts.update({f"database {index}": count for index, count in {"0": 0, **databases}.items()})
    return dict(counts)


def counted(state: State) -> Census:
    shards = [{"": s.keys} for s in state.shards] if state.window else [s.keys for s in state.backup.shards]
    lead_ms = max((shard.clock_lead_ms for shard in state.backup.shards), key=abs, default=0)
    return Census(state.at_ms, by_part(state.backup, shards), clock_lead_ms=lead_ms)


def compared_parts(before: Census, after: Census) -> list[str]:
    """The source, its databases, the slots of each shard then and now, and any other range that was lost."""
    parts = [*before.keys, *filter(ranges_in, after.keys)]
    if before.slots and after.slots and (lost := lost_range(before.slots, after.slots)):
        parts.append(slots_part([lost]))
    return list(dict.fromkeys(parts))


def drops_between(state: State, before: Census, after: Census, causes: Causes) -> Iterator[Drop]:
    """The drops since `state`, whose census is `before`."""
    for part in compared_parts(before, after):
        count, left, slots = before.count(part), after.count(part), slot_mask(ranges_in(part))
        if count is None or left is None:
            continue
        is_exact = all(
            each.slots or (part in each.keys and each.is_of_snapshot()) for each in (before, after)
        )
        if slots and not is_exact and 2 * (before.keys[TOTAL] - after.keys[TOTAL]) < count - left:
            continue  # other shards have gained most of these keys, so slots may have moved
        # The range from `lost_range` was chosen for being empty, so it may not block.
        cause = cause_in(causes, slots or ALL_SLOTS) if part in before.keys or part in after.keys else ""
        persistent = before.persistent_count(part, count)
        persistent_left = after.persistent_count(part, left)
        lost_persistent = persistent >= FEW_KEYS and has_collapsed(persistent, persistent_left)
        if has_collapsed(count, left) and (cause or count >= FEW_KEYS or part == TOTAL):
            text = f"the key count of {part} fell from {count} to {left}"
        elif lost_persistent:
            text = f"the keys without a TTL in {part} fell from {persistent} to {persistent_left}"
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
            f"{text} after {CAUSE_WORDS[cause]}" if cause else text,
            is_routine=cause in ("", UNKNOWN) and not lost_persistent,
            is_emptied=bool(cause) and is_lost and is_almost_empty(count, left),
            cause=cause,
        )


def advance(state: State, before: Census, after: Census, causes: Causes) -> Census:
    """`after`, with the drops since `state` and the earlier ones that still pin a backup."""
    days: dict[tuple[object, ...], list[Drop]] = {}
    step_ms = after.at_ms - before.at_ms - after.age_ms(before)  # by which the host's clock was changed
    earlier = [replace(drop, at_ms=drop.at_ms + step_ms) for drop in before.drops]
    for drop in [*earlier, *after.drops, *drops_between(state, before, after, causes)]:
        if not after.lacks_keys(drop):
            drop = replace(drop, before=0, is_emptied=False)
        is_awaited = after.awaits_keys(drop) and after.count(drop.part) is not None
        if abs(after.at_ms - drop.at_ms) < PIN_MS or is_awaited:
            kind = drop.part, drop.to_latest, drop.is_routine, drop.is_emptied
            same = days.setdefault((drop.at_ms // DAY_MS, kind), [])
            # A day's first and last, or a busy queue would pin every other backup.
            same[1:] = [*filter(after.lacks_keys, same[1:]), drop]
    return replace(after, drops=sum(days.values(), []), accepted_ms=before.accepted_ms)


def causes_in_old_text(text: str) -> dict[str, str]:
    """The fields `cause` and `hidden_cause` of a stored drop that has only its sentence."""

    def cause_named_in(words: str) -> str:
        return next((cause for old_words, cause in OLD_CAUSE_WORDS.items() if old_words in words), "")

    first_part, hides_keys, second_part = text.partition(OLD_HIDDEN_KEYS)
    cause = cause_named_in(first_part)
    hidden_cause = (cause_named_in(second_part) or cause) if hides_keys else ""
    return {"cause": cause, "hidden_cause": hidden_cause}


def stored_drop(drop: Drop) -> dict[str, object]:
    """The fields of a drop, except for those that `read_census` restores without them.

    Earlier releases refuse a census with fields that they do not know, and would then prune its pinned backups.
    """
    implied = {"cause_slots": [], **causes_in_old_text(drop.text)}
    return {
        name: value for name, value in asdict(drop).items() if name not in implied or implied[name] != value
    }


def write_census(store: Store, backup: Manifest, census: Census) -> None:
    body = asdict(replace(census, slots=None))
    del body["slots"]
    body["drops"] = [stored_drop(drop) for drop in census.drops]
    if census.slots:
        body["slots"] = census.slots.encode()
    store.put(
        f"{backup.name}/{CENSUS}", json.dumps(body | {"crc32": crc32(canonical(body))}, indent=1).encode()
    )


def read_census(store: Store, backup: Manifest) -> Census | None:
    name = f"{backup.name}/{CENSUS}"
    try:
        body = json.loads(store.get(name))
        if body.pop("crc32") != crc32(canonical(body)):
            raise ValueError("wrong checksum")
        slots = SlotCounts.decode(body["slots"]) if "slots" in body else None
        drops = [Drop(**causes_in_old_text(drop["text"]) | drop) for drop in body["drops"]]
        return Census(**body | {"slots": slots, "drops": drops})
    except Absent:
        return None
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        print_error(
            f"warning: {store.where(name)} is damaged, so the manifests' counts are used: {error}. "
            "A new backup replaces it."
        )
        return None


def census_at(store: Store, states: Sequence[State], state: State) -> Census:
    """The census of one of a system's states: the last stored one, advanced over the states that have none."""
    later: list[State] = []
    stored = None
    for base in states[states.index(state) :: -1]:
        if not base.window and ((stored := read_census(store, base.backup)) or base.backup.is_baseline):
            break
        later.append(base)
    census = stored or counted(base)
    for each in reversed(later):
        causes = {UNKNOWN: ALL_SLOTS}
        if stored and each.window:
            if each is not state:
                continue
            causes = {FLUSH: ALL_SLOTS} if each.window.has_flush else {}
        base, census = each, advance(base, census, counted(each), causes)
    return census


def with_latest_source(drop: Drop, census: Census, states: Sequence[State]) -> Drop | None:
    """Name the archive of an earlier backup instead of the drop's snapshot, if that has the keys at a later time."""
    own = next((state for state in reversed(states) if state.backup.name == drop.backup), None)
    if own is None:
        return None
    db_index = drop.db_index() if drop.db_index() >= 0 else fullest_database(own.backup)
    for end in states[: states.index(own) : -1]:
        window, name = end.window, end.backup.name
        if window is None or window.snapshot_damage or end.backup.position_ms() > own.backup.position_ms():
            continue
        flush = worst_flush(window.flushes, db_index, len(end.backup.shards))
        if (
            flush
            and drop.may_follow_flush()
            and own.at_ms < recovery_from(end.backup, window, flush).to_ms <= drop.at_ms
        ):
            return replace(drop, backup=name, to_latest=False)
        precedes_loss = any(
            (each.backup, each.at_ms) == (name, drop.at_ms) and each.is_after(window) for each in census.drops
        )
        if precedes_loss and not window.damage and not has_collapsed(own.key_count(), end.key_count()):
            return replace(drop, backup=name, to_latest=True)
    return drop


def for_recovery(census: Census, states: Sequence[State]) -> Census:
    """The census for messages, in which each drop names the last of these states that has its keys.

    It lacks the drops whose backup is deleted or, after STORE/NAME, not among `states`.
    """
    drops = [with_latest_source(drop, census, states) for drop in census.drops]
    return replace(census, drops=list(filter(None, drops)))


def restorable_census(store: Store, states: Sequence[State], state: State) -> Census:
    return for_recovery(census_at(store, states, state), states)


def drops_inside(end: State, after: Census) -> Iterator[Drop]:
    """The drop of keys that were both written and flushed during an archive, unless it is pinned already."""
    pinned = {drop.backup for drop in after.drops if drop.part != REFILLED}
    if end.window and end.window.has_flush and end.backup.name not in pinned:
        peak = peak_count(end.window)
        if peak >= FEW_KEYS and has_collapsed(peak, left := after.keys[TOTAL]):
            text = f"the key count of {TOTAL} fell from {peak} to {left} after {CAUSE_WORDS[FLUSH]}"
            yield Drop(end.backup.name, False, TOTAL, peak, after.at_ms, text, False, False, cause=FLUSH)


def hidden_drops(snapshot: State, count: int, after: Census, cause: str) -> Iterator[Drop]:
    """The drop that new keys may hide after a flush or an empty restart, unless another warns of `snapshot`."""
    if cause and count and all(drop.backup != snapshot.backup.name for drop in after.warned_drops()):
        is_routine = cause == AOF_RESTART
        subject = "key count" if is_routine else "keys may be missing"
        text = f"{subject} after {CAUSE_WORDS[cause]}: {TOTAL} had {count}, and now has {after.keys[TOTAL]}"
        yield Drop(
            snapshot.backup.name, False, REFILLED, 0, after.at_ms, text, is_routine, False, cause=cause
        )


def with_hidden_keys(drop: Drop, count: int, after: Census, cause: str) -> Drop:
    """A flush or an empty restart may have taken more than the database or the slots whose count shows it."""
    if not cause or drop.is_routine or drop.part in (TOTAL, REFILLED) or drop.at_ms != after.at_ms:
        return drop
    when = "" if drop.cause == cause else f" after {CAUSE_WORDS[cause]}"
    totals = f"{TOTAL} had {count}, and now has {after.keys[TOTAL]}"
    return replace(
        drop, text=f"{drop.text}, and other keys may be missing{when}: {totals}", hidden_cause=cause
    )


def affected_slots(before: Census, after: Census, causes: Causes, reports: Sequence[ShardReport]) -> int:
    """The `slot_mask` of the shards that were flushed or restarted; 0 unless all other slots are known to be intact."""
    slots = reduce(or_, causes.values(), 0)
    if not slots or UNKNOWN in causes or len(reports) < 2 or not (before.slots and after.slots):
        return 0
    if set(filter(ranges_in, before.keys)) != set(filter(ranges_in, after.keys)):
        return 0  # any moved slot may have been in such a shard at the time
    spared = [each for each in reports if slot_mask(each.shard.primary.slots) & ~slots]
    if any(before.flushes.keys().isdisjoint(each.flushes()) for each in spared):
        return 0  # restarts may have erased the record of a flush
    ranges = mask_ranges(slots)
    rest_before, rest_after = before.slots.without(ranges), after.slots.without(ranges)
    if has_collapsed(sum(rest_before.persistent), sum(rest_after.persistent)):
        return 0
    return 0 if lost_range(rest_before, rest_after) else slots


def take_census(
    store: Store,
    earlier: Sequence[State],
    own: State,
    reports: Sequence[ShardReport],
    slots: SlotCounts | None,
) -> Census:
    """The census of a new backup, given the states before it and what its servers report.

    Passing no states accepts all that has happened before.
    """
    census, infos = replace(counted(own), slots=slots), [report.foremost() for report in reports]
    counts = [(info.database_counts(), info.database_counts("expires")) for info in infos]
    known = [(keys, expiring) for keys, expiring in counts if keys is not None and expiring is not None]
    if len(known) == len(counts):
        census.persistent = by_part(own.backup, [{str(i): a[i] - b[i] for i in a} for a, b in known])
    for report in reports:
        census.flushes |= report.flushes()
    snapshot = next((state for state in reversed(earlier) if not state.window), None)
    if snapshot is None:
        return replace(census, accepted_ms=own.at_ms)
    before = census_at(store, earlier, snapshot)
    causes = causes_since(earlier[-1], before.flushes, census.age_ms(before), reports)
    if any(
        0 <= new.history().end_in(old.replication_id) < old.offset for new in infos for old in snapshot.shards
    ):
        text = "the source has resumed its replication history at an earlier offset"
        census.drops.append(Drop(snapshot.backup.name, False, TOTAL, 0, own.at_ms, text, False, False))
    if earlier[-1].window:  # it may have keys that no snapshot has
        census = advance(earlier[-1], counted(earlier[-1]), census, causes)
    census = advance(snapshot, before, census, causes)
    census = replace(census, drops=[*census.drops, *drops_inside(earlier[-1], census)])
    cause = emptying_cause(earlier[-1], before.flushes, census.age_ms(before), reports)
    hidden = hidden_drops(snapshot, before.keys[TOTAL], census, cause)
    drops = [with_hidden_keys(drop, before.keys[TOTAL], census, cause) for drop in census.drops]
    drops += hidden
    if any(drop.at_ms == census.at_ms for drop in drops):
        ranges = mask_ranges(affected_slots(before, census, causes, reports))
        drops = [replace(drop, cause_slots=ranges) if drop.at_ms == census.at_ms else drop for drop in drops]
    return replace(census, drops=drops)
