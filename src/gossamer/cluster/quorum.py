"""Which nodes decide that a node has failed, which one replaces it, and which may take writes: usually most
primaries with slots.

Clusters of one or two shards have no majority left when one primary fails; `cluster-voters` names nodes that
decide instead.

Any two majorities of one list have a node in common, whichever nodes serve the slots. These rules keep that
true between nodes with different lists, and with other servers, which have no list:

    every packet says which list its sender has (in bytes that other servers leave alone)
    while a primary with slots has another list than this node, both majorities are needed: of the list, and of the
    primaries with slots, by which that primary may decide
    no node votes for a replica with another list than its own, nor if the replica's primary had another list
    after a change a majority of the former list is needed as well, until most of that know of the change
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.event_log import LOG_WARNING
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, State
from gossamer.cluster.wire import NO_VOTERS, VOTERS_BYTES

KEPT_TIMEOUTS: Final = 2  # a former list counts as well for this many node-timeouts


def name_voters(state: State, names: list[bytes], now_ms: i64) -> None:
    """Let these nodes decide from now on; with none, the primaries with slots. `now_ms` 0: before the start."""
    settings = state.settings
    if list(settings.voters) == names:
        return
    if now_ms:
        settings.former_voters = settings.voters
        settings.voters_changed_ms = now_ms
    settings.voters = dict.fromkeys(names)
    settings.voters_mark = mark_of(names) if names else NO_VOTERS
    settings.has_voters = bool(names) or now_ms != 0


def drop_former(core: Core, reaches_most: bool) -> None:
    """Drop a former list once most nodes were in reach for long enough: they know of the new one."""
    settings = core.state.settings
    if settings.former_voters is None:
        return
    if not reaches_most:
        settings.voters_changed_ms = core.now_ms
    elif core.now_ms - settings.voters_changed_ms > settings.node_timeout_ms * KEPT_TIMEOUTS:
        settings.former_voters = None
        core.log(LOG_WARNING, b"The new cluster-voters are in force.")
        for node in core.state.order:
            if node is not core.state.myself:
                compare_mark(core, node)
        settings.has_voters = bool(settings.voters)


def mark_of(names: list[bytes]) -> bytes:
    """The mark of a list in packets: the same for the same nodes in any order."""
    import hashlib

    return hashlib.sha256(b",".join(sorted(names))).digest()[:VOTERS_BYTES]


def has_vote(state: State, node: Node) -> bool:
    """Whether a node counts when the cluster decides."""
    names = state.settings.voters
    return node.node_id in names if names else node.votes()


def are_most(state: State, nodes: list[Node]) -> bool:
    """Whether these nodes are enough to decide, with named voters or without."""
    settings = state.settings
    serving: i64 = 0
    for node in nodes:
        if node.votes():
            serving += 1
    serve_most: bool = serving > state.size // 2
    for names in (settings.voters, settings.former_voters):
        if names is None:
            continue
        if not names and not serve_most:
            return False
        named = [node for node in nodes if node.node_id in names]
        if names and len(named) <= len(names) // 2:
            return False
    return serve_most or all_count_alike(state)


def all_count_alike(state: State) -> bool:
    """Whether every primary with slots is known to have this node's list."""
    for node in state.order:
        if node.votes() and node is not state.myself and node.voters_mark != state.settings.voters_mark:
            return False
    return True


def on_mark(core: Core, sender: Node, mark: bytes) -> None:
    """A member says which list it has."""
    sender.voters_mark = mark
    core.look_at_state = True
    compare_mark(core, sender)


def compare_mark(core: Core, node: Node) -> None:
    """Log if another primary's list keeps this one from deciding alone."""
    settings = core.state.settings
    if settings.voters and node.votes() and node.voters_mark != settings.voters_mark:
        text = b"Master %b has other cluster-voters: until it has these, most masters must agree as well."
        core.log(LOG_WARNING, text % node.node_id)


def refusal_of(core: Core, mark: bytes, primary: Node) -> bytes:
    """Why this node does not vote for a replica whose list has this mark; empty if it may vote."""
    mine = core.state.settings.voters_mark
    if not core.state.settings.voters:
        return b""  # a replica with a list needs this vote and those of its voters
    if primary is core.state.myself and core.is_silent:
        return b""  # this node has asked the replica to take over, and takes no writes
    if mark != mine:
        return b"it counts other voters (cluster-voters)"
    if primary.voters_mark and primary.voters_mark != mine:
        return b"its master counts other voters (cluster-voters)"
    return b""
