"""Majorities: which nodes decide on failures, failovers and write availability.

By default these are the primaries with slots. A cluster of one or two shards has no majority left when one
primary fails, so `cluster-voters` can list other nodes instead.

Any two majorities of one list overlap, whichever nodes serve the slots. These rules keep that true between
nodes with different lists, and with Redis and Valkey, which have no list (scenario different_voter_lists):

- Every packet carries a hash of its sender's list, in bytes that other servers ignore.
- While a primary with slots has a different list, two majorities are needed: of the list, and of the
  primaries with slots, which that primary may be counting.
- No node votes for a replica if that replica, or its primary, has a different list.
- After a change, a majority of the previous list is also needed until most of its nodes know of the change.

The scenarios that comments name are simulator tests in tests/sim/cluster/.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, State
from gossamer.cluster.wire import NO_VOTERS, VOTERS_BYTES

KEPT_TIMEOUTS: Final = 2  # the previous list still applies for this many node-timeouts


def name_voters(state: State, names: list[bytes], now_ms: i64) -> None:
    """Set cluster-voters; empty means the primaries with slots. `now_ms` is 0 during startup."""
    settings = state.settings
    if list(settings.voters) == names:
        return
    if now_ms:
        settings.former_voters = settings.voters
        settings.voters_changed_ms = now_ms
    settings.voters = dict.fromkeys(names)
    settings.voters_mark = mark_of(names) if names else NO_VOTERS
    settings.has_voters = bool(names) or now_ms != 0


def drop_former(core: Core, reaches_majority: bool) -> None:
    """Drop the previous list once a majority has been reachable for long enough to know the new one."""
    settings = core.state.settings
    if settings.former_voters is None:
        return
    if not reaches_majority:
        settings.voters_changed_ms = core.now_ms
    elif core.now_ms - settings.voters_changed_ms > settings.node_timeout_ms * KEPT_TIMEOUTS:
        settings.former_voters = None
        core.log(LOG_WARNING, b"The new cluster-voters are in force.")
        for node in core.state.order:
            if node is not core.state.myself:
                compare_mark(core, node)
        settings.has_voters = bool(settings.voters)


def mark_of(names: list[bytes]) -> bytes:
    """The hash of a voter list, as sent in packets; independent of the order."""
    import hashlib

    return hashlib.sha256(b",".join(sorted(names))).digest()[:VOTERS_BYTES]


def has_vote(state: State, node: Node) -> bool:
    """Whether a node counts towards a majority."""
    names = state.settings.voters
    return node.node_id in names if names else node.votes()


def is_majority(state: State, nodes: list[Node]) -> bool:
    """Whether these nodes form a majority, with or without cluster-voters."""
    settings = state.settings
    serving: i64 = 0
    for node in nodes:
        if node.votes():
            serving += 1
    has_primary_majority: bool = serving > state.size // 2
    for names in (settings.voters, settings.former_voters):
        if names is None:
            continue
        if not names and not has_primary_majority:
            return False
        named = [node for node in nodes if node.node_id in names]
        if names and len(named) <= len(names) // 2:
            return False
    return has_primary_majority or have_same_voter_list(state)


def have_same_voter_list(state: State) -> bool:
    """Whether every primary with slots is known to have this node's list."""
    for node in state.order:
        if node.votes() and node is not state.myself and node.voters_mark != state.settings.voters_mark:
            return False
    return True


def on_mark(core: Core, sender: Node, mark: bytes) -> None:
    """Record the hash of the sender's voter list."""
    sender.voters_mark = mark
    core.state_check_due = True
    compare_mark(core, sender)


def compare_mark(core: Core, node: Node) -> None:
    """Warn if a primary has a different list, so that a majority of the voters is not enough."""
    settings = core.state.settings
    if settings.voters and node.votes() and node.voters_mark != settings.voters_mark:
        text = b"Master %b has other cluster-voters: until it has these, most masters must agree as well."
        core.log(LOG_WARNING, text % node.node_id)


def refusal_of(core: Core, mark: bytes, primary: Node) -> bytes:
    """Why this node refuses its vote to a replica whose list has this hash; empty if it may vote."""
    mine = core.state.settings.voters_mark
    if not core.state.settings.voters:
        return b""  # safe: a replica with a list also needs a majority of that list
    if primary is core.state.myself and core.is_silent:
        return b""  # this node has asked the replica to replace it, and accepts no writes
    if mark != mine:
        return b"it counts other voters (cluster-voters)"
    if primary.voters_mark and primary.voters_mark != mine:
        return b"its master counts other voters (cluster-voters)"
    return b""
