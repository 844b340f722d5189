"""A system that is being monitored: which servers belong to it now, according to the servers themselves.

Owns the members, their shards and the shard numbers. Must not know connections: `monitor.py` asks the
servers, and passes their answers on. At the beginning, `discovery.py` finds the members. After that, changes
are found in the replies to INFO, in what the Sentinels report or, in a cluster, in CLUSTER NODES. That reply grows with
the cluster, so only a few nodes are asked for their view in a round. The most credible one is the reference.

Invariant: a shard keeps its number through failovers, for as long as its primary is one of its members.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from typing import Final

from gossamer.ops.common.client import Unreachable
from gossamer.ops.common.discovery import (
    OTHER_SERVER,
    DiscoveredNode,
    Shard,
    System,
    parse_nodes,
    shards_of,
)
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.sampling import cluster_views
from gossamer.ops.sampling.cluster_views import best_viewer, is_present, own_line, summarize_view
from gossamer.ops.sampling.samples import (
    DEAD,
    MISADDRESSED,
    PRIMARY,
    REPLICA,
    SENTINEL,
    UNKNOWN,
    NodeSample,
    SystemSample,
    number_of,
    silent_state,
)
from gossamer.ops.sampling.sentinel_views import misaddressed_peers, sentinel_view
from gossamer.ops.sampling.signs_of_life import Witnesses, heard_by_replicas, heard_on_bus
from gossamer.ops.sampling.unrelated_servers import is_heard_on_bus, unrelated_in_replication
from gossamer.ops.topology.identity import Identity, Match

FORGET_S: Final = 600.0  # a server is forgotten once no server has reported it for this long
FIRST_ROUNDS: Final = 4  # in these, and in trouble, as many views are read as VIEW_LINES allows
VIEW_LINES: Final = 2500  # of CLUSTER NODES in one round: all views of 50 nodes
VIEWS_MIN: Final = 3
STATE_FIELDS: Final = (
    "cluster_state",
    "cluster_known_nodes",
    "cluster_slots_assigned",
    "cluster_slots_ok",
    "cluster_size",
)
NOT_CONNECTED: Final = "no connection yet"

Views = dict[Address, list[DiscoveredNode]]  # the lines of CLUSTER NODES, by the node that has given them


@dataclass
class Answer:
    """The answers of one server in one round."""

    fields: dict[str, str] = field(default_factory=dict)
    cluster_nodes: str = ""
    at: float = 0.0
    answer_ms: float = 0.0
    problem: str = ""
    sign_of_life: str = ""
    silent_s: float = 0.0
    cause: ErrorCause | None = None  # of `problem`

    @property
    def server_time_ms(self) -> float:
        return (number_of(self.fields.get("server_time_usec")) or self.at * 1e6) / 1000

    @property
    def seems_dead(self) -> bool:
        return not self.fields and silent_state(self.cause, self.sign_of_life) == DEAD


class FollowedSystem:
    """The members of one system, which may change over time."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self.name = str(target)
        self.kind = ""  # empty until the system is found
        self.follows = True
        self.shards: list[Shard] = []
        self.sentinels: list[Address] = []
        self.primary_name = target.sentinel_name
        self.reference: Address | None = None
        self.view_sources: set[Address] = set()
        self.rounds = 0
        self.answered_errors: dict[Address, object] = {}  # the counts of ASK and TRYAGAIN
        # The seeds that are no member's address, while a member does not answer.
        self.extra_seeds: list[Address] = []
        self.reached_at: dict[str, str] = {}
        self.moved: dict[str, int] = {}
        self.seeds = list(target.seeds)  # with those of other targets that have led to this system
        self.abandoned: set[Address] = set()  # former addresses of cluster nodes, which did not answer
        self.witnesses = Witnesses()
        self.signs: dict[Address, str] = {}  # the states of the servers that only seem dead
        self.unrelated: dict[Address, str | None] = {}  # the run IDs of other servers at members' addresses
        self.numbers: dict[str, int] = {}  # node -> its shard number
        self.aliases: dict[Address, Address] = {}  # second address of a server -> its first one
        self.last_listed_s: dict[Address, float] = {}
        self.members: set[Address] = set()  # the servers that a group's primary has ever listed

    # -- what is known ------------------------------------------------------------------------------------

    def accept_discovered(self, system: System) -> None:
        """Accept the system that discovery has found."""
        self.kind = system.kind
        self.follows = True
        self.shards = system.shards
        self.sentinels = (
            list(dict.fromkeys([*system.sentinels, *self.target.seeds])) if system.sentinels else []
        )
        self.primary_name = system.sentinel_name
        if system.kind == "cluster":
            self.shards = present_shards(system.nodes())
            self.reference = self.shards[0].primary.address if self.shards else None
            self.choose_view_sources([])
        self.number_shards()

    def accept_seeds(self, seeds: tuple[Address, ...]) -> None:
        """Accept the servers that the user named, and look for no others."""
        self.kind = "single"
        self.follows = False
        self.shards = [Shard(DiscoveredNode(seed)) for seed in seeds]
        self.number_shards()

    def add_replicas(self, shard: Shard) -> None:
        """Accept the replicas of our primary that another target has led to. It lists none that has no link."""
        known = self.addresses()
        if self.follows and self.kind != "cluster" and shard.primary.address in known:
            self.shards[0].replicas.extend(node for node in shard.replicas if node.address not in known)
            self.number_shards()

    def overlaps(self, other: FollowedSystem) -> bool:
        """Whether two systems share a server. Cluster nodes that have moved know each other by their IDs alone."""
        ours, theirs = ({*each.addresses(), *map(key_of, each.nodes())} for each in (self, other))
        return not ours.isdisjoint(theirs)

    def nodes(self) -> list[DiscoveredNode]:
        return [node for shard in self.shards for node in shard.nodes()]

    def addresses(self) -> list[Address]:
        return [*(node.address for node in self.nodes()), *self.sentinels, *self.extra_seeds]

    # -- following ----------------------------------------------------------------------------------------

    def learn(self, answers: dict[Address, Answer], now: float) -> None:
        """Update the members from the latest answers."""
        if self.kind and self.follows:
            self.learn_unrelated(answers)
            answers = {address: self.member_answer(address, answers) for address in answers}
        if self.kind == "cluster":
            self.learn_cluster(answers, now)
        elif self.kind and self.follows:
            self.learn_replication(answers, now, self.learn_sentinels(answers))

    def learn_unrelated(self, answers: dict[Address, Answer]) -> None:
        """Find the members' addresses at which another server answers."""
        nodes = [node for node in self.nodes() if node.address in answers and answers[node.address].fields]
        run_ids = {node.address: answers[node.address].fields.get("run_id") for node in nodes}
        earlier = [each for each, run_id in self.unrelated.items() if run_id and run_ids.get(each) == run_id]
        if self.kind == "cluster":
            unrelated = unrelated_in_cluster(nodes, answers, earlier)
        else:
            seeds_first = sorted(run_ids, key=lambda each: each not in self.seeds)
            statuses = {each: ReplicationStatus(Info(answers[each].fields)) for each in seeds_first}
            unrelated = unrelated_in_replication(statuses, earlier)
        self.unrelated = {each: run_ids[each] for each in unrelated}

    def member_answer(self, address: Address, answers: dict[Address, Answer]) -> Answer:
        """The answer of the member at an address. No rule may take that of an unrelated server for it."""
        if address in self.unrelated:
            return Answer(problem=OTHER_SERVER, cause=ErrorCause.OTHER_SERVER, sign_of_life=MISADDRESSED)
        return answers.get(address) or Answer(problem=NOT_CONNECTED, cause=ErrorCause.NOT_CONNECTED)

    def learn_cluster(self, answers: dict[Address, Answer], now: float) -> None:
        """Take the members from the most credible view, and choose the nodes whose views the next round reads."""
        views = self.parse_views(answers)
        silent = {address for address, answer in answers.items() if not answer.fields}
        self.learn_addresses(views, answers, now)
        at_seeds = self.of_this_cluster({seed: views.pop(seed) for seed in self.extra_seeds if seed in views})
        answers = {address: answer for address, answer in answers.items() if address not in self.extra_seeds}
        if at_seeds and not views:  # only the seeds can tell when the addresses have been corrected
            self.shards = present_shards(next(iter(at_seeds.values())))
            self.number_shards()
        healthy = healthy_nodes(answers)
        unusual = disagreeing_nodes(answers)
        if views:
            self.reference = best_viewer(self.of_this_cluster(views) or views, healthy)
            members = list(filter(is_present, views[self.reference]))
            self.shards = shards_of(members)
            self.abandoned = (self.abandoned | silent) - {node.address for node in members}
            self.number_shards()
            unusual = [*store_views(views, members, silent | self.abandoned, answers), *unusual]
        self.replace_poor_reference(views, answers, healthy)
        unusual += self.nodes_with_new_redirections(answers)
        self.rounds += 1
        self.choose_extra_seeds(silent)
        self.choose_view_sources([*unusual, *self.unrelated], silent)

    def parse_views(self, answers: dict[Address, Answer]) -> Views:
        """The replies to CLUSTER NODES, with that of the reference first."""
        views: Views = {}
        for address in sorted(answers, key=lambda each: each != self.reference):
            if answers[address].cluster_nodes and answers[address].fields:
                with contextlib.suppress(Unreachable):  # ignore an answer that makes no sense
                    views[address] = parse_nodes(answers[address].cluster_nodes, address)
        return views

    def replace_poor_reference(
        self, views: Views, answers: dict[Address, Answer], healthy: list[Address]
    ) -> None:
        """Choose another reference if a healthier node answers, or if the reference has given no view."""
        if self.reference not in healthy and (healthy or self.reference not in views):
            others = [
                address for address, answer in answers.items() if answer.fields and address != self.reference
            ]
            self.reference = next(iter(healthy or others), self.reference)

    def nodes_with_new_redirections(self, answers: dict[Address, Answer]) -> list[Address]:
        """The nodes that have answered ASK or TRYAGAIN since the last round, and so may have open slots."""
        redirecting = []
        for address, answer in answers.items():
            errors = answer.fields.get("errorstat_ASK"), answer.fields.get("errorstat_TRYAGAIN")
            if self.answered_errors.get(address, (None, None)) != errors:
                redirecting.append(address)
            self.answered_errors[address] = errors
        return redirecting

    def choose_extra_seeds(self, silent: set[Address]) -> None:
        """While a member does not answer, also ask the seeds that are no member's address."""
        listed = {node.address for node in self.nodes()}
        self.extra_seeds = [seed for seed in self.seeds if seed not in listed] if silent & listed else []

    def of_this_cluster(self, views: Views) -> Views:
        """Leave out the view of a node that has joined another cluster."""
        known = Identity.of(System("cluster", self.shards))
        return {
            address: nodes
            for address, nodes in views.items()
            if known.match_cluster(System("cluster", shards_of(nodes))) >= Match.RELATED
        }

    def learn_addresses(self, views: Views, answers: dict[Address, Answer], now: float) -> None:
        """Find the nodes that seem dead, but answer at a seed, or on the bus."""
        causes = causes_of_dead(answers)
        absent = {node.node_id: node.address for node in self.nodes() if node.address in causes}
        self.reached_at, self.moved = {}, {}
        heard: dict[Address, int] = {}
        signs: dict[Address, str] = {}
        for viewer, view in views.items() if absent else ():
            peers = heard_on_bus(view, answers[viewer].server_time_ms)
            for node_id in peers.keys() & absent.keys():
                heard[absent[node_id]] = max(heard.get(absent[node_id], 0), peers[node_id])
            me = own_line(view)
            if me is None or me.node_id not in absent:
                continue
            self.reached_at[str(absent[me.node_id])] = str(viewer)
            signs |= {absent[each]: MISADDRESSED for each in (me.node_id, *peers) if each in absent}
            if not peers and len(view) > 1:
                self.moved[str(absent[me.node_id])] = me.bus_port
        # Where one node has moved and lost all others, those have probably moved too.
        self.signs = dict.fromkeys(absent.values(), UNKNOWN) if self.moved and not heard else {}
        self.signs |= self.witnesses.judge(causes, heard, now) | signs

    def choose_view_sources(self, unusual: list[Address], silent: Collection[Address] = ()) -> None:
        """The reference, the nodes that are unusual, and others in turn."""
        nodes = sorted(self.nodes(), key=lambda node: not node.slots)
        others = [node.address for node in nodes if node.address not in silent]
        limit = max(VIEWS_MIN, VIEW_LINES // max(1, len(nodes)))
        is_calm = self.rounds >= FIRST_ROUNDS and not unusual and not silent
        turn = self.rounds % max(1, len(others)) if self.rounds >= FIRST_ROUNDS else 0
        ranked = dict.fromkeys(filter(None, [self.reference, *unusual, *others[turn:], *others[:turn]]))
        self.view_sources = {*list(ranked)[: 2 if is_calm else limit], *self.extra_seeds}

    def learn_sentinels(self, answers: dict[Address, Answer]) -> list[DiscoveredNode]:
        """Update the Sentinels: those that answer, and those that the first knows. Returns the primaries they name."""
        answering = self.answering_sentinels(answers)
        nodes = (NodeSample(str(address), fields=answers[address].fields) for address in answering)
        views = [view for node in nodes if (view := sentinel_view(node))]
        named = [peer.location for peer in views[0].peers if peer.location] if views else self.sentinels
        listed = [*answering, *named, *self.target.seeds] if self.sentinels else []
        self.sentinels = list(dict.fromkeys(self.aliases.get(address, address) for address in listed))
        return [DiscoveredNode(view.primary.location) for view in views if view.primary.location]

    def answering_sentinels(self, answers: dict[Address, Answer]) -> list[Address]:
        """The Sentinels that answer, each at its first address. Their other addresses become aliases."""
        by_run_id: dict[object, Address] = {}
        for address in self.sentinels:
            if address in answers and answers[address].fields:
                first = by_run_id.setdefault(Info(answers[address].fields).run_id or address, address)
                if first != address:
                    self.aliases[address] = first
        return list(by_run_id.values())

    def learn_replication(
        self, answers: dict[Address, Answer], now: float, watched: list[DiscoveredNode]
    ) -> None:
        """Update the members: the servers that answer, those that these name, and those that the Sentinels watch."""
        nodes = {node.address: node for node in self.nodes()}
        for node in watched:
            self.note_listed(nodes, node, now)
        statuses = {address: ReplicationStatus(Info(answer.fields)) for address, answer in answers.items()}
        self.signs = self.witnesses.judge(causes_of_dead(answers), heard_by_replicas(statuses.values()), now)
        self.add_related_servers(nodes, statuses, now)
        removed = self.removed_members(statuses)
        for address in list(nodes):
            if now - self.last_listed_s.setdefault(address, now) > FORGET_S or address in removed:
                del nodes[address]
                self.members.discard(address)
        for address, node in nodes.items():
            node.role = role_in(answers.get(address), node.role)
        listed = sorted(nodes.values(), key=lambda node: (node.role != PRIMARY, node.address))
        self.shards = [Shard(listed[0], listed[1:])] if listed else []
        if self.kind == "single" and len(listed) > 1:
            self.kind = "replication"  # the server got its first replica
        self.number_shards()

    def note_listed(self, nodes: dict[Address, DiscoveredNode], node: DiscoveredNode, now: float) -> None:
        """Record that a server has been named, and add it to `nodes` if it is new."""
        address = self.aliases.get(node.address, node.address)
        self.last_listed_s[address] = now
        nodes.setdefault(address, replace(node, address=address))

    def add_related_servers(
        self, nodes: dict[Address, DiscoveredNode], statuses: dict[Address, ReplicationStatus], now: float
    ) -> None:
        """Add to `nodes` the servers that they name, and remove the second address of a server that has two."""
        served = served_replicas(statuses.values())
        own_entries = {each.quorum.own_address for each in statuses.values() if "group_address" in each.info}
        by_run_id: dict[str, Address] = {}
        for address in list(nodes):
            status = statuses.get(address)
            if status is None or not status.info:
                continue
            run_id = status.info.run_id
            if run_id and by_run_id.setdefault(run_id, address) != address:
                self.aliases[address] = by_run_id[run_id]
                del nodes[address]
                continue
            is_served = (address, status.replication_id) in served
            for other in [address, *named_servers(status)]:
                role = PRIMARY if other == status.primary else REPLICA
                # This may be another address of a primary or a group's member that we know, as on its own host
                # behind NAT. It may not work from here.
                may_be_known = (role == PRIMARY and is_served) or other in own_entries
                if other in nodes or not may_be_known:
                    self.note_listed(nodes, DiscoveredNode(other, role), now)

    def removed_members(self, statuses: dict[Address, ReplicationStatus]) -> set[Address]:
        """The servers that have left a group, do not answer, and that no other server names."""
        leading = [each for each in statuses.values() if each.quorum.is_leading and each.quorum.is_serving]
        self.members.update(
            self.aliases.get(node.address, node.address) for each in leading for node in each.quorum.nodes
        )
        if not leading:
            return set()
        named = {
            self.aliases.get(other, other) for each in statuses.values() for other in named_servers(each)
        }
        return {each for each in self.members - named if each in statuses and not statuses[each].has_answered}

    def number_shards(self) -> None:
        """Number the shards. Each keeps its primary's number; a failed primary without slots stays in its old shard."""
        if self.kind != "cluster" and self.follows:
            self.numbers = {key_of(node): 1 for node in self.nodes()}
            return
        taken: set[int] = set()
        numbers: dict[str, int] = {}
        for shard in sorted(self.shards, key=lambda shard: not shard.primary.slots):
            number = self.numbers.get(key_of(shard.primary), 0)
            if number == 0 or (number in taken and not shard.primary.is_failing()):
                used = taken | set(self.numbers.values())
                number = next(n for n in range(1, len(used) + 2) if n not in used)
            taken.add(number)
            numbers.update({key_of(node): number for node in shard.nodes()})
        self.numbers = numbers

    # -- the sample ---------------------------------------------------------------------------------------

    def node_samples(self, answers: dict[Address, Answer]) -> list[NodeSample]:
        """The samples of all members, sorted by shard, with the primary first."""
        samples = [self.node_sample(node, self.numbers[key_of(node)], answers) for node in self.nodes()]
        correct_former_primaries(samples)
        samples.sort(key=lambda sample: (sample.shard, sample.role != PRIMARY))
        sentinels = [self.node_sample(DiscoveredNode(each, SENTINEL), 0, answers) for each in self.sentinels]
        misaddressed = misaddressed_peers(sentinels)
        for sample in sentinels:
            if not sample.fields and sample.address in misaddressed:
                sample.sign_of_life = MISADDRESSED
        return samples + sentinels

    def node_sample(self, node: DiscoveredNode, shard: int, answers: dict[Address, Answer]) -> NodeSample:
        answer = self.member_answer(node.address, answers)
        # A cluster's replica calls itself a primary until it has loaded its files.
        is_loading = self.kind == "cluster" and answer.fields.get("loading") == "1"
        role = node.role if node.role == SENTINEL or is_loading else role_in(answer, node.role)
        return NodeSample(
            str(node.address),
            self.name,
            shard,
            role,
            at=answer.at,
            answer_ms=answer.answer_ms,
            slots=node.slots,
            problem=answer.problem,
            cause=answer.cause,
            fields=answer.fields,
            sign_of_life=self.signs.get(node.address, answer.sign_of_life),
            silent_s=answer.silent_s,
        )

    def system_sample(self) -> SystemSample:
        system = System(self.kind, self.shards)
        return SystemSample(
            self.name,
            self.kind,
            len(system.uncovered_slots()),
            self.primary_name,
            self.reached_at,
            self.moved,
            [str(self.aliases.get(seed, seed)) for seed in self.seeds],
        )


def correct_former_primaries(samples: list[NodeSample]) -> None:
    """Give the role of a replica to each server that will be one when it comes back."""
    primaries = [sample for sample in samples if sample.role == PRIMARY]
    served = {sample.shard for sample in primaries if sample.fields}
    elected = {sample.shard for sample in primaries if sample.status.quorum.state}
    for sample in samples:
        is_away = not sample.fields and sample.shard in served
        if is_away or (sample.status.is_starting and sample.shard in elected):
            sample.role = REPLICA


def unrelated_in_cluster(
    nodes: list[DiscoveredNode], answers: dict[Address, Answer], earlier: list[Address]
) -> list[Address]:
    """The addresses of these nodes at which another server answers. Those found `earlier` stay until they join."""
    views = [(each.cluster_nodes, each.server_time_ms) for each in answers.values() if each.cluster_nodes]
    unrelated = []
    for node in nodes:
        answer = answers[node.address]
        if node.node_id in answer.cluster_nodes:
            continue
        lacks_id = answer.cluster_nodes or answer.fields.get("cluster_enabled") == "0"
        if node.address in earlier or (lacks_id and is_heard_on_bus(node, views)):
            unrelated.append(node.address)
    return unrelated


def store_views(
    views: Views, members: list[DiscoveredNode], silent: set[Address], answers: dict[Address, Answer]
) -> list[Address]:
    """Add the summary of each view to the fields of its node. Returns the nodes whose view is unusual."""
    unusual: list[Address] = []
    for address, nodes in views.items():
        if answer := answers.get(address):
            view = summarize_view(nodes, members, silent, answer.server_time_ms)
            answer.fields[cluster_views.FIELD] = view.encoded()
            if view.is_unusual():
                unusual.insert(0, address)
    return unusual


def served_replicas(statuses: Iterable[ReplicationStatus]) -> set[tuple[Address, str | None]]:
    """The replicas that the primaries among these list, each with its primary's replication ID."""
    primaries = [each for each in statuses if each.is_primary and each.replication_id]
    return {(replica, each.replication_id) for each in primaries for replica in each.entries}


def healthy_nodes(answers: dict[Address, Answer]) -> list[Address]:
    return [address for address, answer in answers.items() if answer.fields.get("cluster_state") == "ok"]


def causes_of_dead(answers: dict[Address, Answer]) -> dict[Address, ErrorCause | None]:
    return {address: answer.cause for address, answer in answers.items() if answer.seems_dead}


def present_shards(nodes: list[DiscoveredNode]) -> list[Shard]:
    """The shards of those nodes from CLUSTER NODES that can be asked at their address."""
    return shards_of(filter(is_present, nodes))


def disagreeing_nodes(answers: dict[Address, Answer]) -> list[Address]:
    """The nodes whose CLUSTER INFO differs from that of most others."""
    states = {
        address: tuple(map(each.fields.get, STATE_FIELDS)) for address, each in answers.items() if each.fields
    }
    counts = Counter(states.values())
    most = max(counts.values(), default=0)
    return [address for address, state in states.items() if counts[state] < most]


def key_of(node: DiscoveredNode) -> str:
    """What identifies a node: its ID in a cluster, and otherwise its address."""
    return node.node_id or str(node.address)


def role_in(answer: Answer | None, otherwise: str) -> str:
    """The role that the server itself reports; without an answer, `otherwise`."""
    reported_role = answer.fields.get("role") if answer is not None else None
    return PRIMARY if reported_role == "master" else REPLICA if reported_role == "slave" else otherwise


def named_servers(status: ReplicationStatus) -> list[Address]:
    """The primary, the replicas and the other members of a self-electing group in the fields of INFO."""
    members = [node.address for node in status.quorum.nodes if node.address != status.quorum.own_address]
    return [
        *([status.primary] if status.primary else []),
        *(address for address, _ in status.replicas),
        *members,
    ]
