"""What a Sentinel believes about one primary, its replicas and the other Sentinels, as a sample holds it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.base.info import is_numbered
from gossamer.ops.common.client import Reply, address_in, pairs, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.reports import Info
from gossamer.ops.sampling.probes import Probe, Question, Request
from gossamer.ops.sampling.samples import NodeSample
from gossamer.resp.reply_reader import ErrorReply

UNKNOWN_NAME: Final = "ERR No such master"
NO_QUORUM: Final = "NOQUORUM"
KEPT: Final = frozenset(
    "name ip port runid flags last-ping-reply last-ok-ping-reply s-down-time o-down-time role-reported-time "
    "config-epoch quorum failover-state slave-priority down-after-milliseconds failover-timeout parallel-syncs".split()
)
PINGS_MISSED_S: Final = 2.5  # a Sentinel pings every second


class Watched:
    """A server or another Sentinel, as one Sentinel sees it."""

    def __init__(self, fields: dict[str, str]) -> None:
        self.fields = Info(fields)
        self.location = address_in(fields.get("ip"), fields.get("port"))
        self.address = str(self.location or "")
        self.flags = frozenset(fields.get("flags", "").split(","))
        self.is_down = "s_down" in self.flags

    def seconds(self, name: str) -> float:
        """A time that the Sentinel reports; 0 if it reports none."""
        return (self.fields.number(name) or 0) / 1000

    @property
    def silent_s(self) -> float:
        """The time since the last valid reply to PING."""
        return self.seconds("last-ok-ping-reply")

    @property
    def answers_with_errors(self) -> bool:
        """Whether it replies to the Sentinel's PING, but not with PONG."""
        replied_s = self.seconds("last-ping-reply")
        is_overdue = self.is_down or self.silent_s >= PINGS_MISSED_S
        return is_overdue and replied_s < min(self.silent_s, PINGS_MISSED_S)


@dataclass(frozen=True)
class SentinelView:
    sentinel: NodeSample
    primary: Watched
    replicas: list[Watched]
    peers: list[Watched]

    @property
    def name(self) -> str:
        return self.primary.fields.get("name") or ""


class Opinion(Probe):
    """A probe for which some error replies are answers."""

    def fields(self, replies: Sequence[Reply]) -> dict[str, str]:
        first = replies[0]
        if isinstance(first, ErrorReply) and text_of(first.message).startswith((UNKNOWN_NAME, NO_QUORUM)):
            return super().fields([first.message])
        return super().fields(replies)


def view_requests(question: Question) -> list[Request]:
    parts = ("MASTER", "SLAVES", "SENTINELS") if question.primary_name else ()
    return [("SENTINEL", part, question.primary_name) for part in parts]


def view_digest(replies: Sequence[Reply]) -> object:
    def kept(entry: object) -> dict[str, str]:
        return {name: text_of(value) for name, value in pairs(entry).items() if name in KEPT}

    if len(replies) == 1:
        return None
    return [kept(replies[0]), *([kept(entry) for entry in as_list(reply)] for reply in replies[1:])]


def quorum_requests(question: Question) -> list[Request]:
    return [("SENTINEL", "CKQUORUM", question.primary_name)] if question.primary_name else []


def id_requests(question: Question) -> list[Request]:
    return [("SENTINEL", "MYID")] if question.primary_name and question.is_thorough else []


OWN_ID: Final = Probe("sentinel_id", "the Sentinels' IDs", id_requests, lambda replies: text_of(replies[0]))
VIEW: Final = Opinion("sentinel_view", "what the Sentinels see", view_requests, view_digest)
QUORUM: Final = Opinion(
    "sentinel_quorum", "the Sentinels' quorum", quorum_requests, lambda replies: text_of(replies[0])
)


def cache_requests(question: Question) -> list[Request]:
    """Only Gossamer's Sentinel judges a replica by this offset, and a primary that answers reports it itself."""
    info, name = question.info, question.primary_name
    watched = (info.parts(field) for field in info if is_numbered(field, "master"))
    is_down = any(each.get("name") == name and each.get("status") != "ok" for each in watched)
    return [("SENTINEL", "INFO-CACHE", name)] if is_down and "gossamer_version" in info else []


def cache_digest(replies: Sequence[Reply]) -> object:
    """The replication ID and the offset in the primary's last INFO, which is the first of the reply."""
    members = [member for listed in as_list(replies[0])[1:2] for member in as_list(listed)]
    text = "".join(text_of(part) for member in members[:1] for part in as_list(member)[1:] if part)
    found = re.search(r"master_replid:(\w+).*?master_repl_offset:(\d+)", text, re.DOTALL)
    return [found[1], int(found[2])] if found else None


LAST_OFFSET: Final = Probe("sentinel_offset", "the dead primary's last offset", cache_requests, cache_digest)


def sentinel_view(node: NodeSample) -> SentinelView | None:
    """The view in a Sentinel's sample; None if it is unknown, or the Sentinel does not watch the primary."""
    if (result := VIEW.result(node)) is None:
        return None
    primary, replicas, peers = result
    return SentinelView(node, Watched(primary), [*map(Watched, replicas)], [*map(Watched, peers)])


def quorum_reply(node: NodeSample) -> str:
    """The Sentinel's reply to CKQUORUM; empty if it is unknown."""
    return str(QUORUM.result(node) or "")


def addresses_by_id(sentinels: Sequence[NodeSample]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for node in sentinels:
        if own_id := OWN_ID.result(node):
            found.setdefault(own_id, []).append(node.address)
    return found


def misaddressed_peers(sentinels: Sequence[NodeSample]) -> dict[str, str]:
    """The addresses at which Sentinels fail to connect to another, each with the one at which that answers us."""
    answering = addresses_by_id(sentinels)
    peers = [peer for view in map(sentinel_view, sentinels) if view for peer in view.peers]
    return {
        peer.address: places[0]
        for peer in peers
        if peer.is_down and not peer.answers_with_errors
        if (places := answering.get(peer.fields.get("runid") or "")) and peer.address not in places
    }
