"""Where servers run, and whether the loss of one machine would stop a shard: for `doctor` and `pod test`.

A server in a pod announces its place as `cluster-announce-human-nodename POD_on_NODE`, also outside cluster mode.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.client import Connection
from gossamer.ops.common.reports import settings_in

NODE_NAME: Final = "cluster-announce-human-nodename"
ELECTION_REMEDY: Final = (
    "Fail one of them over to a replica elsewhere. The chart's agent does that by itself."
)


@dataclass(frozen=True)
class Place:
    """A server and its machine, which is empty if it is not known."""

    name: str
    machine: str
    is_pod: bool = False


def node_name_for(pod: str, machine: str) -> str:
    return f"{pod}_on_{machine}"


def place_in(node_name: str) -> Place:
    pod, _, machine = node_name.partition("_on_")
    return Place(pod, machine, is_pod=True)


def announced_place(connection: Connection) -> Place:
    """The place that a server announces. CONFIG GET may be denied."""
    reply = connection.call_each([["CONFIG", "GET", NODE_NAME]])[0]
    return place_in(settings_in(reply, connection.address).get(NODE_NAME) or "")


@dataclass(frozen=True)
class Risk:
    """The servers on a machine whose loss leaves too few of the `total`."""

    lost: Sequence[Place]
    total: int

    def is_total(self) -> bool:
        return len(self.lost) == self.total

    def describe(self, what: str) -> str:
        """`what` names all the servers, in the plural."""
        first, names = self.lost[0], ", ".join(place.name for place in self.lost)
        share = f"All {self.total}" if self.is_total() else f"{len(self.lost)} of the {self.total}"
        return f"{share} {what} are on {'the node ' if first.is_pod else ''}{first.machine}: {names}."

    def server_to_move(self) -> Place:
        """The server that should leave the machine. It is never the first, whatever the order of the others."""
        return max(self.lost[1:], key=lambda place: place.name)

    def remedy(self) -> str:
        last = self.server_to_move()
        if last.is_pod:
            return f"Once another node has room for it, delete the pod {last.name}."
        return f"Move {last.name} to another host."


def risks(places: Sequence[Place], needs_majority: bool) -> Iterator[Risk]:
    """The machines whose loss leaves none of the servers, or no majority. List the primary first, so that it stays.

    A machine with one server is no risk of this kind: moving that server would not help.
    """
    needed = len(places) // 2 + 1 if needs_majority else 1
    for machine in dict.fromkeys(place.machine for place in places if place.machine):
        lost = [place for place in places if place.machine == machine]
        if len(lost) > 1 and len(places) - len(lost) < needed:
            yield Risk(lost, len(places))


def election_risks(shards: Sequence[Sequence[Place]]) -> Iterator[Risk]:
    """The machines whose loss leaves a cluster no majority of its primaries, which a replica needs to take over.

    Each shard lists its primary first. Without a replica on another machine, none could take over anyway.
    """
    for risk in risks([shard[0] for shard in shards], needs_majority=True):
        replicas = [replica for shard in shards if shard[0] in risk.lost for replica in shard[1:]]
        if any(replica.machine != risk.lost[0].machine for replica in replicas):
            yield risk
