"""Follows the number of keys of each shard, and reports a flush, an empty start or a sudden fall until they are back.

Owns what is remembered beyond the window. `past_losses.py` covers the time before the first sample.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.reports import Info
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.ignored_aof import ignored_aof
from gossamer.ops.diagnosis.ignored_snapshots import ignored_snapshot
from gossamer.ops.diagnosis.key_counts import DELETIONS, KeyCount, evicts_any_key, is_cache, successes
from gossamer.ops.diagnosis.past_losses import (
    CAME_BACK_EMPTY,
    EMPTIED,
    FALLEN,
    FLUSHED,
    MANY_KEYS,
    REPORTED_S,
    ROUTINE_TIMES,
    WAS_FLUSHED,
    Loss,
    empty_start,
    is_flushed_routinely,
    past_flush,
    stale_start,
)
from gossamer.ops.diagnosis.recovery import loss_steps
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.server_view import RECENT_S, Server, command_text, duration
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.diagnosis.window import WINDOW_S, Window
from gossamer.ops.sampling.client_list import FLUSHES
from gossamer.ops.sampling.cluster_views import cluster_view
from gossamer.ops.sampling.samples import PRIMARY, NodeSample
from gossamer.ops.sampling.setting_changes import all_settings

SAVES_OFF: Final = Kind(
    "saves-off",
    "Saves or AOF rewrites were turned off for a recovery, and are still off. Only `stat` reports this.",
)

SUDDEN_S: Final = 60.0
FALLS: Final = ((MANY_KEYS, 0.5), (1000, 0.2))  # at least so many keys, and such a share of their database
KEYS_PER_JOB: Final = 3  # what a worker may delete for each job that it takes
BACK_SHARE: Final = 0.9  # of the lost keys


@dataclass
class SeenLoss:
    """A loss between two of the monitor's samples."""

    loss: Loss
    keys_before: int  # in the loss's databases
    keys_after: int
    is_harmless: bool = False  # not even while it happens does it get a warning

    def is_repaired(self, now: KeyCount) -> bool:
        regained = now.total(self.loss.databases) - self.keys_after
        return regained >= (self.keys_before - self.keys_after) * BACK_SHARE


class ShardKeys:
    """The keys of one shard, whichever server is its primary."""

    def __init__(self, primary: NodeSample) -> None:
        self.last = primary
        self.counts = deque([KeyCount.of(primary)])  # one for each WINDOW_S within SUDDEN_S, and the last
        self.moved_at = -SUDDEN_S  # when slots or keys last moved to another server
        self.looks_back_until = primary.at + WINDOW_S
        self.seen: dict[str, SeenLoss] = {}  # by kind
        # How often the keys came back, by kind and database.
        self.repairs: Counter[tuple[str, int]] = Counter()
        self.settings: dict[str, Info] = {}  # by address, from before the operator's first step

    def findings(self, server: Server) -> list[Finding]:
        node, now = server.node, KeyCount.of(server.node)
        if found := self.new_loss(server, now):
            self.remember(found)
        self.last = node
        self.add_count(now)
        losses = {loss.kind: loss for loss in self.current_losses(server, now)}
        if node.at <= self.looks_back_until:
            self.add_past_losses(server, losses)
        findings = [self.finding(server, loss) for loss in losses.values()]
        if self.settings and not any(loss.is_serious for loss in losses.values()):
            findings += self.reminders(server)
        return findings

    def add_count(self, now: KeyCount) -> None:
        if len(self.counts) > 1 and self.counts[-1].at - self.counts[-2].at < WINDOW_S:
            self.counts.pop()
        self.counts.append(now)
        while not 0 <= now.at - self.counts[0].at <= SUDDEN_S:
            self.counts.popleft()

    def add_past_losses(self, server: Server, losses: dict[Kind, Loss]) -> None:
        """Add the losses from before the first sample, and keep looking for them while one is serious."""
        searches = (past_flush, ignored_snapshot, ignored_aof, empty_start, stale_start)
        for loss in filter(None, (search(server) for search in searches)):
            if losses.setdefault(loss.kind, loss) is loss and loss.is_serious:
                until = server.node.at + 2 * max(WINDOW_S, server.elapsed_s)
                self.looks_back_until = max(self.looks_back_until, until)

    def reminders(self, server: Server) -> Iterator[Finding]:
        """Report the saves that are still off. A loss ends before the last step of its plan."""
        before, self.settings = self.settings, {}
        for node in server.window.latest.shards[server.node.system, server.node.shard]:
            if (settings := before.get(node.address)) is None:
                continue
            steps = loss_steps.unfinished_steps(node, settings, now := all_settings(node))
            if steps or not now:
                self.settings[node.address] = settings
            if steps:
                text = "Snapshots or AOF rewrites are still off"
                why = "They were stopped after a loss of keys."
                yield Finding(WARNING, SAVES_OFF, Place.of(node), text, why, steps=tuple(steps))

    def new_loss(self, server: Server, now: KeyCount) -> SeenLoss | None:
        """Find a loss between the last answer and this one."""
        node, last, before = server.node, self.last, self.counts[-1]
        has_migrated = node.fields.get("cmdstat_migrate") != last.fields.get("cmdstat_migrate")
        if node.slots != last.slots or has_migrated:
            self.moved_at = node.at
        if node.address != last.address or node.info.has_restarted_since(last.info):
            self.counts.clear()
            self.looks_back_until = 0.0
            return replacement_loss(last, node, before, now)
        if commands := new_flushes(last, node):
            self.counts.clear()
            found = flush_loss(last, commands, before, now)
            if found.loss.databases:  # otherwise an earlier flush may be the one that has deleted the keys
                self.looks_back_until = 0.0
            return found
        # After an atomic migration, the former owner of a slot deletes its keys in the background.
        is_moving = node.at - self.moved_at <= SUDDEN_S
        was_reset = now.expired < before.expired or now.pops < before.pops
        if is_moving or was_reset or node.info.known_key_count() is None:
            self.counts.clear()
            return None
        return sudden_loss(max(reversed(self.counts), key=KeyCount.total), now)

    def remember(self, found: SeenLoss) -> None:
        loss, known = found.loss, self.seen.get(found.loss.kind)
        if loss.kind != EMPTIED and all(
            self.repairs[loss.kind, each] >= ROUTINE_TIMES - 1 for each in loss.databases
        ):
            loss.is_serious = False
        if known is None or not known.loss.is_serious:
            self.seen[loss.kind] = found
        elif loss.is_serious and found.keys_before - found.keys_after > known.keys_before - known.keys_after:
            loss.who = known.loss.who if loss.kind == FALLEN else ""
            self.seen[loss.kind] = found

    def current_losses(self, server: Server, now: KeyCount) -> Iterator[Loss]:
        """The remembered losses that are still worth reporting. The others are forgotten."""
        for kind, seen in list(self.seen.items()):
            loss, age_s = seen.loss, now.at - seen.loss.at
            if kind != EMPTIED and not loss.who and age_s <= SUDDEN_S:  # clients are listed a little later
                loss.who = culprits(server, loss)
            if kind == FLUSHED and any(map(server.successes, FLUSHES)):
                yield replace(loss, is_serious=not seen.is_harmless)
            elif seen.is_repaired(now):
                self.repairs.update((kind, each) for each in loss.databases)
                del self.seen[kind]
            elif age_s > (REPORTED_S if loss.is_serious else RECENT_S):
                del self.seen[kind]
            else:
                yield loss

    def settings_of(self, node: NodeSample) -> Info:
        if not self.settings.get(node.address):
            self.settings[node.address] = all_settings(node)
        return self.settings[node.address]

    def finding(self, server: Server, loss: Loss) -> Finding:
        if loss.steps:
            severity, why, steps = WARNING if loss.is_serious else NOTICE, loss.why, loss.steps
        elif loss.is_serious:
            severity, steps = WARNING, list(self.recovery_steps(server, loss))
            why = f"{loss.why} If that was intended, nothing needs to be done."
        else:
            severity, why = NOTICE, loss.why
            steps = loss_steps.harmless_loss_steps(
                server.node, all_settings(server.node), loss.kind == FLUSHED
            )
        return server.finding(
            severity,
            loss.kind,
            loss.text,
            why,
            steps,
            who=loss.who,
            since=loss.at,
            leads_to=[kinds.ERRORS],
            variant=loss.variant,
        )

    def recovery_steps(self, server: Server, loss: Loss) -> Iterator[Step]:
        node, settings = server.node, self.settings_of(server.node)
        target = restore_target(server)
        if loss.kind == EMPTIED:  # its next snapshot may overwrite a file that it has ignored
            yield from loss_steps.keep_files_steps(node, settings, keeps_snapshot=True)
            yield loss_steps.backup_restore_step(node, target)
            yield Step(
                "Give it an AOF on a volume that outlives it",
                Task("add-persistence", node.address),
                phase=PREVENT,
                condition=Condition("no-cache", f"Unless {node.address} is a cache", (node.address,)),
            )
            return
        shard = server.window.latest.shards[node.system, node.shard]
        holder = next(filter(loss_steps.has_aof, (node, *shard)), None)
        is_overwritten = loss.commands == ("flushall",) and bool(settings.get("save"))
        has_snapshot = loss_steps.has_snapshot(node, settings) and not is_overwritten
        if holder is not None and holder is not node:
            yield from loss_steps.keep_files_steps(holder, self.settings_of(holder), keeps_snapshot=False)
        yield from loss_steps.keep_files_steps(node, settings, has_snapshot)
        yield from loss_steps.stop_deletion_steps(node, loss.kind == FLUSHED)
        if holder is not None and loss.kind == FLUSHED:
            yield loss_steps.aof_restore_step(holder, self.settings_of(holder), target)
        elif has_snapshot and not loss_steps.has_aof(node):
            yield loss_steps.snapshot_restore_step(node, settings, target, loss.databases)
        else:
            yield loss_steps.backup_restore_step(node, target, loss.databases)


def restore_target(server: Server) -> str:
    """The server's address, unless another node knows more of its cluster: it may have joined another one."""
    node = server.node
    if not (view := cluster_view(node)) or not view.unknown:
        return node.address
    views = [(each, cluster_view(each)) for each in server.window.latest.nodes if each.system == node.system]
    return min((len(view.unknown), each.address) for each, view in [*views, (node, view)] if view)[1]


def culprits(server: Server, loss: Loss) -> str:
    """The clients that have just sent the commands which can cause such a loss, for `Finding.who`."""
    used = [name for name in loss.commands or DELETIONS if server.successes(name)]
    return server.senders(name for name in used if name in server.clients.senders)


def new_flushes(last: NodeSample, node: NodeSample) -> tuple[str, ...]:
    """The flush commands that have run between two answers."""
    if not any(name.startswith("cmdstat_") for name in last.fields):  # the calls may be old
        return ()
    return tuple(name for name in FLUSHES if successes(node, [name]) > successes(last, [name]))


def change_text(before: KeyCount, now: KeyCount, databases: list[int]) -> str:
    where = f" in database {', '.join(map(str, databases))}" if set(before.keys) != {0} else ""
    return f"The number of keys{where} went from {before.total(databases)} to {now.total(databases)}"


def flush_loss(last: NodeSample, commands: tuple[str, ...], before: KeyCount, now: KeyCount) -> SeenLoss:
    databases = [index for index, keys in before.keys.items() if 2 * now.keys.get(index, 0) < keys]
    why = f"{' and '.join(map(command_text, commands))} ran."
    if databases:
        why += f" {change_text(before, now, databases)}."
    # With several databases, the earlier flushes may have been those of another one.
    is_routine = is_flushed_routinely(last, commands) and (len(before.keys) < 2 or is_cache(last))
    loss = Loss(FLUSHED, WAS_FLUSHED, why, now.at, "", not is_routine, commands, databases)
    return SeenLoss(loss, before.total(databases), now.total(databases), is_routine and is_cache(last))


def unexpired_keys(last: NodeSample, before: KeyCount, now: KeyCount) -> int:
    """How many keys a new process should have. No counter has those that have expired since the last answer."""
    expected = before.total()
    for index in before.keys:
        parts = last.info.parts(f"db{index}")
        if 0 < (parts.number("avg_ttl") or 0) <= 4000 * (now.at - before.at):
            expected -= parts.number("expires") or 0
    return expected


def replacement_loss(last: NodeSample, node: NodeSample, before: KeyCount, now: KeyCount) -> SeenLoss | None:
    """The loss that a restart or a failover has caused, if any."""
    expected = unexpired_keys(last, before, now)
    is_reshard = node.slots != last.slots and bool(last.slots) and node.address != last.address
    has_lost = (
        (expected > 0 and not now.keys)
        or is_fall(expected - now.total(), expected)
        or expected > 10 * now.total()
    )
    if not has_lost or is_reshard or node.info.known_key_count() is None:
        return None
    event = (
        "It has restarted" if node.address == last.address else f"It has taken the place of {last.address}"
    )
    databases = list(before.keys)
    text, variant = "The primary has come back with far fewer keys", "fewer"
    if expected > 10 * now.total():
        text, variant = CAME_BACK_EMPTY, ""
    why = f"{event}. {change_text(before, now, databases)}."
    loss = Loss(
        EMPTIED, text, why, now.at, is_serious=not evicts_any_key(last), databases=databases, variant=variant
    )
    return SeenLoss(loss, before.total(), now.total(databases))


def is_fall(lost: int, keys: int) -> bool:
    return any(lost >= max(least, keys * share) for least, share in FALLS)


def sudden_loss(before: KeyCount, now: KeyCount) -> SeenLoss | None:
    """A sudden loss, if any. Keys that have expired, changed their database or were finished jobs are not lost."""
    lost = (
        before.total()
        - now.total()
        - (now.expired - before.expired)
        - KEYS_PER_JOB * (now.pops - before.pops)
    )
    databases = [
        index
        for index, keys in before.keys.items()
        if is_fall(min(lost, keys - now.keys.get(index, 0)), keys)
    ]
    if not databases:
        return None
    evicted, deletions = now.evicted - before.evicted, now.deletions - before.deletions
    cause = "They have neither expired nor been evicted."
    if is_evicted := 2 * evicted >= lost:
        cause = f"{number_of(evicted, 'was', 'were')} evicted to stay within maxmemory."
    elif deletions > 0:
        cause = f"Clients sent {number_of(deletions, 'command that deletes', 'commands that delete')} keys."
    why = f"{change_text(before, now, databases)} within {duration(max(1, now.at - before.at))}. {cause}"
    # A cache's count varies with the sizes of its values.
    is_serious = not is_evicted or 2 * now.total() < before.total()
    loss = Loss(
        FALLEN, "The number of keys has fallen suddenly", why, before.at, "", is_serious, (), databases
    )
    return SeenLoss(loss, before.total(databases), now.total(databases))


class LostData:
    """What the rule remembers of all shards. It must see every sample."""

    def __init__(self) -> None:
        self.shards: dict[tuple[str, int], ShardKeys] = {}

    def findings(self, window: Window) -> Iterator[Finding]:
        self.shards = {name: keys for name, keys in self.shards.items() if name in window.latest.shards}
        for name, nodes in window.latest.shards.items():
            primaries = [
                node for node in nodes if node.role == PRIMARY and node.fields and not node.status.is_loading
            ]
            if known := self.shards.get(name):
                primaries = [
                    node for node in primaries if node.is_acting_primary or node.address == known.last.address
                ]
            if primaries:
                # After a failover, the former primary may return empty before it is demoted.
                primary = max(primaries, key=lambda node: node.info.known_key_count() or 0)
                if name not in self.shards:
                    self.shards[name] = ShardKeys(primary)
                yield from self.shards[name].findings(Server(window, primary))


@sample_rule(rank=850)
def lost_keys(window: Window) -> Iterator[Finding]:
    return window.memory(LostData).findings(window)
