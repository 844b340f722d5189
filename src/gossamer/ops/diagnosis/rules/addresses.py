"""The rules for servers that run, but not at the address that their system names."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.base.peers import is_name
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, CopyDirectory, RunDoctor, Task
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.replica_links import unreachable
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import SAVE, VERIFY, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, host_and_port, listed
from gossamer.ops.sampling.samples import DEAD, MISADDRESSED, PRIMARY, UNKNOWN, NodeSample

ANNOUNCED: Final = Kind(
    "announced",
    "The cluster, the Sentinels or a replica name an address that does not answer, although its server runs. Or an "
    "unrelated server answers at the address of a member.",
    replaces=(kinds.DOWN,),
)

CONSEQUENCES: Final = (kinds.CLUSTER_DOWN, kinds.REDIRECTS)
RUN_WITH_ALL_ADDRESSES: Final = "Run the doctor again with the present addresses of all nodes"


def is_loopback(host: str) -> bool:
    return host.startswith("127.") or host in ("::1", "localhost")


@system_rule(rank=500)
def misaddressed(system: SystemWindow) -> Iterator[Finding]:
    """Servers that we do not find at the addresses by which their system knows them."""
    sample = system.sample
    for node in system.nodes.values():
        if node.cause is ErrorCause.OTHER_SERVER:
            yield unrelated_server_finding(node)
        elif node.address in sample.moved or (sample.moved and node.sign_of_life == UNKNOWN):
            yield moved_nodes_finding(system, node)
        elif node.address in sample.reached_at:
            yield announced_node_finding(system, node)
        elif node.state != MISADDRESSED or unreachable(node, system.window.latest):
            continue
        elif system.kind == "cluster":
            yield announced_node_finding(system, node)
        elif system.kind != "sentinel":  # the Sentinels' own view is judged in `sentinels.py`
            yield hidden_primary_finding(system, node)


def unrelated_server_finding(node: NodeSample) -> Finding:
    address = node.address
    return Finding(
        CRITICAL if node.role == PRIMARY else WARNING,
        ANNOUNCED,
        Place.of(node),
        "An unrelated server answers at this address",
        "It is not the server that the others know there. Clients that use the address can reach the wrong data. "
        "DNS or NAT may be wrong, or this system's server has another's configuration or announces a wrong address.",
        steps=(Step(f"Make {address} lead only to this system's server", Task("correct-address", address)),),
        leads_to=CONSEQUENCES,
        variant="unrelated",
    )


def hidden_primary_finding(system: SystemWindow, node: NodeSample) -> Finding:
    linked = listed(each.address for each in system.servers if str(each.status.primary) == node.address)
    text = "Give the clients and this tool an address of the primary that they reach, or open its port"
    return Finding(
        WARNING,
        ANNOUNCED,
        Place.of(node),
        "The primary runs, but does not answer at this address from here",
        f"{node.problem}. {linked} still replicates it there, so that address works only in their network.",
        steps=(Step(text, Task("correct-address", node.address)),),
        variant="primary",
    )


def announced_node_finding(system: SystemWindow, node: NodeSample) -> Finding:
    """The finding for a node that the cluster's other nodes reach, and we do not at the address that they name."""
    address = node.address
    reached = system.sample.reached_at.get(address, "")
    evidence = f"It answers at {reached}" if reached else "The other nodes reach it on the bus"
    if seed := reached or inferred_address(system, address):
        cause, steps = announcement_errors(address, seed)
    else:
        cause = ", so its announced address is wrong for this network, or its client port is blocked"
        text = f"Check the cluster-announce-ip and cluster-announce-port of {address}, and its firewall"
        steps = [Step(text, Task("correct-address", address))]
    return Finding(
        CRITICAL if node.slots else WARNING,
        ANNOUNCED,
        Place.of(node),
        "The cluster sends clients to an address that does not answer here",
        f"{node.problem}. {evidence}{cause}.",
        steps=steps,
        explains=("CLUSTERDOWN",),
        leads_to=CONSEQUENCES,
        variant="node",
    )


def inferred_address(system: SystemWindow, announced: str) -> str:
    """Where a node should answer, if we have reached another of its host at an unmapped port; otherwise empty."""
    host, port = host_and_port(announced)
    for other, reached in system.sample.reached_at.items():
        if host_and_port(other) == (host, host_and_port(reached)[1]):
            return f"{reached.rpartition(':')[0]}:{port}"
    return ""


def announcement_errors(announced: str, reached: str) -> tuple[str, list[Step]]:
    """Clauses that say which parts of an announced address are wrong, and the steps that correct them."""
    host, port = host_and_port(announced)
    reached_host, reached_port = host_and_port(reached)
    clauses, steps = "", []
    is_forwarded_port = reached_port != port and is_loopback(host) and is_loopback(reached_host)
    if reached_host != host and not is_forwarded_port:
        named = "a loopback address, which leads each client to its own host" if is_loopback(host) else host
        clauses += f", but without the right cluster-announce-ip it names {named}"
        steps.append(announce_ip_step(reached))
    if reached_port and reached_port != port:
        clauses += f", and its cluster-announce-port is not {reached_port}"
        command = cli_command(reached, "CONFIG", "SET", "cluster-announce-port", reached_port)
        steps.append(Step("Announce the port that the clients and the other nodes reach", command))
    return clauses, steps


def announce_ip_step(seed: str) -> Step:
    """The step that sets the `cluster-announce-ip` of the node that we reach at `seed`.

    The nodes use the announced address too, so our end of a port forward would break their bus.
    """
    host, port = host_and_port(seed)
    ip = "IP" if is_loopback(host) or is_name(host) or not port else host
    return Step(
        "Announce an IP address at which the clients reach it, and the other nodes its bus port",
        cli_command(seed, "CONFIG", "SET", "cluster-announce-ip", ip),
    )


def moved_nodes_finding(system: SystemWindow, node: NodeSample) -> Finding:
    """The finding for nodes that have new addresses, and look for each other at the old ones. All get the same."""
    new_addresses = {old: system.sample.reached_at[old] for old in system.sample.moved}
    changes = listed(f"{old} is now {new}" for old, new in new_addresses.items())
    why = f"{changes}. The bus reaches no old address."
    steps = meet_steps(system, new_addresses)
    if missing := [each.address for each in system.nodes.values() if each.sign_of_life == UNKNOWN]:
        why += f" Where {listed(missing)} run is unknown, and each needs a CLUSTER MEET."
        steps.append(Step(RUN_WITH_ALL_ADDRESSES, RunDoctor()))
    return Finding(
        CRITICAL,
        ANNOUNCED,
        Place.of(node),
        "The nodes' addresses have changed, and the cluster has the old ones",
        why,
        steps=steps,
        explains=("CLUSTERDOWN",),
        leads_to=(*CONSEQUENCES, kinds.CUT_OFF, kinds.CLUSTER_BUS),
        variant="moved",
    )


def meeting_pairs(system: SystemWindow, moved: Sequence[NodeSample]) -> list[tuple[NodeSample, NodeSample]]:
    """The sender and the target of each CLUSTER MEET.

    Each node must be met, to learn its own address. A replica must hear of its primary's from that one itself.
    """
    primaries = {node.shard: node for node in moved if node.role == PRIMARY}
    pairs = [(primaries[each.shard], each) for each in moved if primaries.get(each.shard, each) is not each]
    others = [each for each in moved if primaries.get(each.shard, each) is each]
    if system.servers:
        return pairs + [(system.servers[0], each) for each in others]
    pairs += [(others[0], each) for each in others[1:]]
    return pairs + [(target, sender) for sender, target in pairs[-1:]]


def meet_steps(system: SystemWindow, new_addresses: Mapping[str, str]) -> list[Step]:
    """The steps that tell a cluster the new addresses of its nodes, which are given by their old ones."""
    moved = [node for node in system.nodes.values() if node.address in new_addresses]
    pairs = meeting_pairs(system, moved)
    if not pairs:
        return []
    replicas = [new_addresses[each.address] for each in moved if each.role != PRIMARY]
    steps = [
        Step(
            f"Copy the data directory of {each}, which will load its primary's data",
            CopyDirectory(each),
            phase=SAVE,
        )
        for each in replicas
    ]
    for sender, target in pairs:
        address = new_addresses[target.address]
        host, port = host_and_port(address)
        request = (
            "CLUSTER",
            "MEET",
            "IP" if is_name(host) else host,
            port,
            system.sample.moved[target.address],
        )
        command = cli_command(new_addresses.get(sender.address, sender.address), *request)
        steps.append(Step(f"Introduce {address} by its new IP address", command))
    return steps


@system_rule(rank=590, topology="cluster")
def alone_since_start(system: SystemWindow) -> Iterator[Finding]:
    """A node that has heard from no other. It cannot tell whether they are down or have moved."""
    dead = tuple(node.address for node in system.nodes.values() if node.state == DEAD)
    if not dead or len(dead) != len(system.nodes) - 1:
        return
    are_running = Condition("running-elsewhere", "If the others are running", dead)
    for node in system.servers:
        if node.number("cluster_stats_messages_received") == 0:
            yield Finding(
                CRITICAL,
                kinds.CLUSTER_VIEWS,
                Place.of(node),
                "The other nodes are down, or their addresses have changed",
                f"It has heard from no node since its start, and looks for them at {listed(dead)}.",
                steps=(
                    Step(
                        f"{RUN_WITH_ALL_ADDRESSES} instead", RunDoctor(), phase=VERIFY, condition=are_running
                    ),
                ),
                variant="alone",
            )


@system_rule(rank=600, topology="cluster")
def own_endpoints(system: SystemWindow) -> Iterator[Finding]:
    """Nodes that give their clients a wrong address of their own."""
    for node in system.servers:
        server, view = Server(system.window, node), system.cluster_views.get(node.address)
        prefers_hostname = server.settings.get("cluster-preferred-endpoint-type") == "hostname"
        if prefers_hostname and server.settings.get("cluster-announce-hostname") == "":
            command = server.cli("CONFIG", "SET", "cluster-announce-hostname", "NAME")
            yield server.finding(
                CRITICAL if node.slots else WARNING,
                ANNOUNCED,
                'The cluster sends clients to the host "?"',
                "cluster-preferred-endpoint-type is hostname, but this node has no cluster-announce-hostname.",
                [Step("Announce its name", command)],
                leads_to=CONSEQUENCES,
                variant="no-hostname",
            )
        elif view and view.own_address:
            # A node that restarts elsewhere keeps its old address in its own line. It may also have two that work.
            yield server.finding(
                WARNING if view.is_own_address_dead else NOTICE,
                ANNOUNCED,
                "A node lists itself at another address",
                f"It sends its clients to {view.own_address}, but the other nodes know it as {node.address}.",
                [announce_ip_step(node.address)],
                variant="own-address",
            )
