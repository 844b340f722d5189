"""The rules for a replica that falls behind, or has missed more than its primary's backlog keeps."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from gossamer.base.limits import REPLICA_HARD_BYTES
from gossamer.ops.common.amounts import size_text
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import AwaitSync, Task
from gossamer.ops.diagnosis.finding import WARNING, Finding, Place
from gossamer.ops.diagnosis.recovery.role_steps import is_in_cluster
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.rows import lag_of, state_of
from gossamer.ops.sampling.samples import REPLICA, SENTINEL, NodeSample, Sample

LAG_MIN_BYTES: Final = 1 << 20
LAG_GROWS_TIMES: Final = 3
REMEMBER_S: Final = 600.0  # how long a lost link is shown


@sample_rule(rank=20)
def replica_lag(window: Window) -> Iterator[Finding]:
    return window.memory(LagHistory).findings(window)


def election_remark(replica: NodeSample, sample: Sample) -> str:
    """A sentence after a space, if Gossamer would not promote a replica that stays far behind."""
    own = (
        node for node in sample.nodes if node.system == replica.system and "gossamer_version" in node.fields
    )
    if any(node.role == SENTINEL for node in own):
        return (
            " Gossamer's Sentinels do not promote it once that has lasted ten times down-after-milliseconds."
        )
    if is_in_cluster(replica) and "gossamer_version" in replica.fields:
        return (
            " It starts no election once that has lasted longer than cluster-replica-validity-factor allows."
        )
    return ""


class LagHistory:
    """What the rule remembers of each replica beyond the window."""

    def __init__(self) -> None:
        self.lags: dict[str, deque[float]] = {}
        self.unlinked_since: dict[str, float] = {}  # when a replica lost its link to the primary
        self.offsets: dict[str, float] = {}  # where a replica was in the stream when it last had its link
        # As Gossamer's Sentinels count it, so it outlasts the primary. A quorum's member fetches what it lacks.
        self.far_behind_since: dict[str, float] = {}
        self.events: list[Finding] = []  # past events, which stay visible for REMEMBER_S

    def findings(self, window: Window) -> Iterator[Finding]:
        sample = window.latest
        # A server's place in the stream as a replica says nothing once it has had another role.
        replicas = {node.address: node for node in sample.nodes if node.role == REPLICA}
        for by_address in (self.lags, self.unlinked_since, self.offsets, self.far_behind_since):
            for address in by_address.keys() - replicas.keys():
                del by_address[address]
        for node in replicas.values():
            if node.fields:
                yield from self.lag_findings(node, sample)
            yield from self.backlog_findings(node, window)
        self.events = [finding for finding in self.events if sample.at - finding.since < REMEMBER_S]
        yield from self.events

    def lag_findings(self, node: NodeSample, sample: Sample) -> Iterator[Finding]:
        """A finding if the replica is far behind, or has fallen further behind with each sample."""
        # Without a link, its offset says nothing about its speed. `cut-off` reports that state.
        if node.status.is_link_down or (lag_bytes := lag_of(node, sample)) is None:
            self.lags.pop(node.address, None)
            return
        if lag_bytes > REPLICA_HARD_BYTES and not node.status.quorum.state:
            self.far_behind_since.setdefault(node.address, sample.at)
        else:
            self.far_behind_since.pop(node.address, None)
        remark = election_remark(node, sample) if node.address in self.far_behind_since else ""
        lags = self.lags.setdefault(node.address, deque(maxlen=LAG_GROWS_TIMES + 1))
        lags.append(lag_bytes)
        grows = len(lags) > LAG_GROWS_TIMES and all(a < b for a, b in pairwise(lags))
        if grows and lag_bytes >= LAG_MIN_BYTES:
            why = (
                f"It lacks {size_text(lag_bytes)}, "
                f"{size_text(lag_bytes - lags[0])} more than {LAG_GROWS_TIMES} samples "
                f"ago. Its network or CPU does not keep up with the writes.{remark}"
            )
            steps = (
                Step(
                    f"Give {node.address} as much bandwidth and CPU as its primary",
                    Task("add-capacity", node.address),
                ),
            )
            yield Finding(
                WARNING,
                kinds.LAG,
                Place.of(node),
                "Replication lag is growing",
                why,
                steps=steps,
                variant="growing",
            )
        elif state_of(node) == "ok" and min(lags) >= REPLICA_HARD_BYTES:
            why = f"It lacks {size_text(lag_bytes)}, so its reads are stale.{remark}"
            steps = (
                Step(
                    f"Wait until {node.address} has caught up before you stop its primary",
                    AwaitSync(node.address),
                ),
            )
            yield Finding(WARNING, kinds.LAG, Place.of(node), "The replica is far behind", why, steps=steps)

    def backlog_findings(self, node: NodeSample, window: Window) -> Iterator[Finding]:
        """A finding if the primary's backlog is too short for what the replica missed without its link."""
        sample = window.latest
        primary = sample.primary_of(node)
        is_linked = node.status.is_linked
        if node.address not in self.unlinked_since:
            if is_linked and (offset := node.status.known_offset) is not None:
                self.offsets[node.address] = offset
            elif not is_linked and node.address in self.offsets:
                self.unlinked_since[node.address] = sample.at
            return
        if primary is None or primary.status.known_offset is None:
            return
        unlinked_s = sample.at - self.unlinked_since[node.address]
        missed = primary.status.offset - self.offsets[node.address]
        kept = primary.status.kept_bytes_for(node.status)
        if is_linked:
            del self.unlinked_since[node.address]
        if kept is None or missed <= kept:
            return
        setting = primary.status.backlog_directive_for(node.status)
        finding = Finding(
            WARNING,
            kinds.BACKLOG,
            Place.of(node),
            "The backlog is too small for the last disconnection",
            f"In the {unlinked_s:.0f} s without its primary it missed {size_text(missed)}; {primary.address} "
            f"keeps {size_text(kept)}, so a full synchronisation is needed. "
            f"A {setting} above {size_text(missed)} avoids that.",
            sample.at,
            steps=Server(window, primary).config_set(setting, f"{(int(2 * missed) >> 20) + 1}mb"),
        )
        if is_linked:
            self.events.append(finding)
        else:
            yield finding
