"""One system in the window of samples, and what the rules that compare its servers have in common."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.errors import NO_CONTACT, ErrorCause
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import TargetError, parse_address
from gossamer.ops.diagnosis import groups
from gossamer.ops.diagnosis.actions import Condition
from gossamer.ops.diagnosis.finding import Place
from gossamer.ops.diagnosis.server_view import Server, of_application
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window, part_of
from gossamer.ops.sampling.client_list import clients_of
from gossamer.ops.sampling.cluster_views import ClusterView, cluster_view
from gossamer.ops.sampling.samples import PRIMARY, SENTINEL, NodeSample, SystemSample
from gossamer.ops.sampling.sentinel_views import SentinelView, sentinel_view

SETTLED_S: Final = 3.0  # a state that has lasted this long is no step of a failover or a restart
DEMOTION_S: Final = 25.0  # Sentinels demote the old primary up to 20 s after a failover
NAMED_MAX: Final = 3
SENTINEL_CLIENT: Final = re.compile(r"\bsentinel-\w+-(cmd|pubsub)\b")
NETWORK_CAUSES: Final = NO_CONTACT | {ErrorCause.REFUSED, ErrorCause.UNKNOWN_HOST, ErrorCause.NOT_CONNECTED}


class SystemWindow:
    """The latest samples of one system. `servers` and `sentinels` are those that answer."""

    def __init__(self, window: Window, system: SystemSample) -> None:
        self.window = window
        self.sample = system
        self.name, self.kind, self.now = system.name, system.kind, window.latest.at
        self.nodes = {node.address: node for node in window.latest.nodes if node.system == system.name}
        self.servers = [node for node in self.nodes.values() if node.fields and node.role != SENTINEL]
        self.sentinels = [node for node in self.nodes.values() if node.fields and node.role == SENTINEL]
        self.absent = [node for node in self.nodes.values() if not node.fields]
        self.shards: dict[int, list[NodeSample]] = {}
        for node in self.nodes.values():
            if node.role != SENTINEL:
                self.shards.setdefault(node.shard, []).append(node)

    @cached_property
    def sentinel_views(self) -> list[SentinelView]:
        return [view for node in self.sentinels if (view := sentinel_view(node))]

    @cached_property
    def cluster_views(self) -> dict[str, ClusterView]:
        return {node.address: view for node in self.servers if (view := cluster_view(node))}

    @cached_property
    def previous_causes(self) -> dict[str, ErrorCause | None]:
        """Why servers did not answer in the sample before the latest, by their addresses."""
        previous = self.window.samples[-2].nodes if len(self.window.samples) > 1 else ()
        return {node.address: node.cause for node in previous if not node.fields}

    def place(self, *addresses: str) -> Place:
        """The place of a finding at these servers; without any, the whole system."""
        return Place(self.name, addresses)

    def other_systems(self, *topologies: str) -> list[SystemWindow]:
        """The systems of these topologies that the user's other targets have led to."""
        others = (each for each in self.window.latest.systems if each.name != self.name)
        return [SystemWindow(self.window, each) for each in others if each.kind in topologies]

    def named_primaries(self) -> list[NodeSample]:
        """The primaries that the user has named beside this system, and that no other manages."""
        servers = (node for other in self.other_systems("single", "replication") for node in other.servers)
        return [node for node in servers if node.role == PRIMARY and not node.status.quorum.is_self_electing]

    def answering(self, address: object) -> NodeSample | None:
        """The server at this address, if it answers."""
        node = self.nodes.get(str(address))
        return node if node is not None and node.fields else None

    def is_unreachable(self, node: NodeSample) -> bool:
        """Whether the network, and not the server itself, has kept us from it in the last two samples."""
        return node.cause in NETWORK_CAUSES and self.previous_causes.get(node.address) in NETWORK_CAUSES

    def primary_of(self, node: NodeSample) -> NodeSample | None:
        """The primary of a server's shard, if it answers."""
        shard = self.shards.get(node.shard, ())
        return next((each for each in shard if each.role == PRIMARY and each.fields), None)

    def upstream_of(self, replica: NodeSample) -> NodeSample | None:
        """The server that it replicates, if that answers. We may know the primary by another address."""
        address = str(replica.status.primary)
        return self.answering(address) if address in self.nodes else self.primary_of(replica)

    def entry_of(self, replica: NodeSample) -> Info | None:
        """What its primary reports about a replica. Behind NAT, only the port may be the same."""
        upstream = self.upstream_of(replica)
        entries = upstream.status.entries.items() if upstream else ()
        strangers = [
            entry
            for address, entry in entries
            if not self.answering(address) and replica.address.endswith(f":{address.port}")
        ]
        exact = [entry for address, entry in entries if str(address) == replica.address]
        return next(iter(exact + strangers), None)

    # -- time ---------------------------------------------------------------------------------------------

    def recent(self, node: NodeSample) -> list[NodeSample]:
        """A server's answers of the last SETTLED_S, and at least two if there are that many."""
        answers = self.window.answers_of(node)
        return [each for each in answers[:-2] if node.at - each.at <= SETTLED_S] + answers[-2:]

    def lasts(self, node: NodeSample, holds: Callable[[NodeSample], object]) -> bool:
        """Whether something is true of several answers, and of all recent ones."""
        answers = self.recent(node)
        return len(answers) > 1 and all(map(holds, answers))

    def has_begun(self, node: NodeSample, holds: Callable[[NodeSample], object]) -> bool:
        """Whether a recent answer shows that something was not true yet."""
        return not all(map(holds, self.recent(node)))

    def has_changed(self, node: NodeSample, *names: str) -> bool:
        """Whether one of these fields has had another value within the window."""
        answers = self.window.answers_of(node)
        return any(each.fields.get(name) != node.fields.get(name) for each in answers for name in names)

    def has_new_role(self, shard: int) -> bool:
        """Whether a server of the shard has got another role or primary within the window, or is about to."""
        return any(
            node.status.is_handing_over or self.has_changed(node, "role", "master_host", "master_port")
            for node in self.shards.get(shard, ())
            if node.fields
        )

    def is_switching(self, shard: int) -> bool:
        """Whether a failover is running, or has not reached every server and Sentinel yet."""
        return self.has_new_role(shard) or any(
            "failover_in_progress" in view.primary.flags
            or (
                view.primary.fields.number("config-epoch")
                and view.primary.seconds("role-reported-time") < DEMOTION_S
            )
            for view in self.sentinel_views
        )

    def calls(self, node: NodeSample, *commands: str, part: str = "calls") -> int:
        """How much a count in the statistics of these commands has grown within the window."""
        answers = self.window.answers_of(node)
        first, last = (
            sum(part_of(each.fields.get(f"cmdstat_{command}", ""), part) for command in commands)
            for each in (answers[:1] + answers[-1:] or [node, node])
        )
        return max(0, last - first)

    def failures(self, node: NodeSample, *commands: str) -> int:
        """How many calls of these commands were rejected or have failed within the window."""
        return sum(self.calls(node, *commands, part=part) for part in ("rejected_calls", "failed_calls"))

    def errors(self, node: NodeSample, *codes: str) -> int:
        """How many error replies with these codes a server has sent within the window."""
        if not any(f"errorstat_{code}" in node.fields for code in codes):
            return 0
        return sum(count for code, count in self.window.errors(node).items() if code in codes)

    def errors_sentence(self, nodes: Iterable[NodeSample], *codes: str) -> str:
        """A sentence, after a space, about the errors that clients get; empty if they get none."""
        count = sum(self.errors(node, *codes) for node in nodes)
        if not count:
            return ""
        seconds = max(1.0, self.now - self.window.samples[0].at)
        return f" Clients got {number_of(count, ' or '.join(codes) + ' error')} in {seconds:.0f} s."

    def refused_commands(self, node: NodeSample) -> list[str]:
        """The application's commands that a server has rejected within the window, the most frequent first."""
        return list(of_application(self.window.counted(node, "cmdstat_", "rejected_calls")))

    def senders(self, node: NodeSample, commands: Iterable[str]) -> str:
        """The commands with the clients that have just sent them, for `Finding.who`."""
        return Server(self.window, node).senders(commands)


def has_sentinel_clients(nodes: Iterable[NodeSample]) -> bool:
    """Whether a Sentinel is connected to one of these servers. It names its connections sentinel-ID-cmd and -pubsub."""
    for clients in map(clients_of, nodes):
        labels = [each.label for each in clients.subscribers]
        labels += (label for senders in clients.senders.values() for label in senders)
        if any(map(SENTINEL_CLIENT.search, labels)):
            return True
    return False


def listed(items: Iterable[object], separator: str = ", ") -> str:
    """The first few items, and the number of the rest."""
    return groups.listed(list(dict.fromkeys(map(str, items))), NAMED_MAX, separator)


def host_and_port(address: str) -> tuple[str, int]:
    """Split an address. The path of a unix socket, or a text that is no address, has the port 0."""
    try:
        parsed = parse_address(address)
    except TargetError:
        return address, 0
    return parsed.path or parsed.host, 0 if parsed.path else parsed.port


def request_steps(
    addresses: Iterable[str], text: str, *request: object, condition: Condition | None = None
) -> tuple[Step, ...]:
    """The steps that send one request to each of these servers."""
    return tuple(
        Step(f"{text} on {address}", cli_command(address, *request), condition=condition)
        for address in addresses
    )
