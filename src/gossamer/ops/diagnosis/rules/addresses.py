"""The rules for servers that run, but not at the address that their system names."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.base.peers import is_name
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.discovery import OTHER_SERVER
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.replica_links import unreachable
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import PREVENT, SAVE, VERIFY, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, host_and_port, listed
from gossamer.ops.sampling.samples import DEAD, MISADDRESSED, PRIMARY, UNKNOWN, NodeSample

ANNOUNCED: Final = Kind(
    "announced",
    "The cluster, the Sentinels or a replica name an address that does not answer, although its server "
    "runs. Or an unrelated server answers at the address of a member.",
    replaces=("down",),
)


CONSEQUENCES: Final = ("cluster-down", "redirects")
AGAIN: Final = "the doctor again with the present addresses of all nodes, for the CLUSTER MEET of each"
KEEP: Final = Step("Put these settings into each node's configuration", phase=PREVENT)


def is_loopback(host: str) -> bool:
    return host.startswith("127.") or host in ("::1", "localhost")


@system_rule(rank=500)
def misaddressed(system: SystemWindow) -> Iterator[Finding]:
    sample = system.sample
    for node in system.nodes.values():
        if node.problem == OTHER_SERVER:
            yield unrelated(node)
        elif node.address in sample.moved or (sample.moved and node.sign_of_life == UNKNOWN):
            yield moved(system, node)
        elif node.address in sample.reached_at:
            yield announced(system, node)
        elif node.state != MISADDRESSED or unreachable(node, system.window.latest):
            continue
        elif system.kind == "cluster":
            yield announced(system, node)
        elif system.kind != "sentinel":  # the Sentinels' own view is judged in `sentinels.py`
            yield hidden_primary(system, node)


def unrelated(node: NodeSample) -> Finding:
    step = Step(
        f"Make {node.address} lead only to this system's server: check DNS, NAT, and that this server runs with "
        "its own configuration and announces the right address"
    )
    return Finding(
        CRITICAL if node.role == PRIMARY else WARNING, "announced", Place.of(node),
        "An unrelated server answers at this address",
        "It is not the server that the others know there. Clients that use the address can reach the wrong data.",
        steps=(step,), leads_to=CONSEQUENCES,
    )  # fmt: skip


def announced(system: SystemWindow, node: NodeSample) -> Finding:
    """The cluster's nodes reach each other, but we do not reach this one."""
    host, port = host_and_port(node.address)
    seed = system.sample.reached_at.get(node.address, "")
    why = f"{node.problem}. " + (f"It answers at {seed}" if seed else "The other nodes reach it on the bus")
    for other, reached in system.sample.reached_at.items():
        reached_host, reached_port = host_and_port(reached)
        if not seed and host_and_port(other) == (
            host,
            reached_port,
        ):  # on one host, whose ports are not mapped
            seed = f"{reached.rpartition(':')[0]}:{port}"
    steps = [
        Step(
            f"Correct cluster-announce-ip or cluster-announce-port on {node.address}, or open its client port"
        )
    ]
    if not seed:
        why += ", so its announced address is wrong for this network, or its client port is blocked."
    else:
        steps, (reached_host, reached_port) = [], host_and_port(seed)
        if reached_host != host and not (
            reached_port != port and is_loopback(host) and is_loopback(reached_host)
        ):
            sort = "a loopback address, which leads each client to its own host"
            why += (
                f", but without the right cluster-announce-ip it names {sort if is_loopback(host) else host}"
            )
            steps.append(announcing(seed))
        if reached_port != port and reached_port:
            why += f", and its cluster-announce-port is not {reached_port}"
            command = cli_command(seed, "CONFIG", "SET", "cluster-announce-port", reached_port)
            steps.append(Step("Announce the port that the clients and the other nodes reach", command))
        why, steps = f"{why}.", [*steps, KEEP]
    return Finding(
        CRITICAL if node.slots else WARNING, "announced", Place.of(node),
        "The cluster sends clients to an address that does not answer here", why, steps=tuple(steps),
        explains=("CLUSTERDOWN",), leads_to=CONSEQUENCES,
    )  # fmt: skip


def announcing(seed: str) -> Step:
    """The nodes use the announced address too, so our end of a port forward would break their bus."""
    host, port = host_and_port(seed)
    ip = "IP" if is_loopback(host) or is_name(host) or not port else host
    return Step(
        "Announce an IP address at which the clients reach it, and the other nodes its bus port",
        cli_command(seed, "CONFIG", "SET", "cluster-announce-ip", ip),
    )


def moved(system: SystemWindow, node: NodeSample) -> Finding:
    """Nodes that have all got new addresses look for each other at the old ones. All get the same finding."""
    places = {old: system.sample.reached_at[old] for old in system.sample.moved}
    why = f"{listed(f'{old} is now {new}' for old, new in places.items())}. The bus reaches no old address."
    steps = meetings(system, places)
    if missing := [each.address for each in system.nodes.values() if each.sign_of_life == UNKNOWN]:
        why += f" Where {listed(missing)} run is unknown."
        steps.append(Step(f"Run {AGAIN}"))
    return Finding(
        CRITICAL, "announced", Place.of(node), "The nodes' addresses have changed, and the cluster has the old ones", why,
        steps=tuple(steps), explains=("CLUSTERDOWN",), leads_to=(*CONSEQUENCES, "cut-off", "cluster-bus"),
    )  # fmt: skip


def meetings(system: SystemWindow, places: dict[str, str]) -> list[Step]:
    """Each node must be met, to learn its own address. A replica must hear of its primary's from that one itself."""
    nodes = [node for node in system.nodes.values() if node.address in places]
    primaries = {node.shard: node for node in nodes if node.role == PRIMARY}
    pairs = [(primaries[each.shard], each) for each in nodes if primaries.get(each.shard, each) is not each]
    heads = [each for each in nodes if primaries.get(each.shard, each) is each]
    if system.servers:
        pairs += [(system.servers[0], each) for each in heads]
    else:
        pairs += [(heads[0], each) for each in heads[1:]]
        pairs += [(met, first) for first, met in pairs[-1:]]
    steps = [
        Step(
            f"Copy the data directory of {places[each.address]}, which will load its primary's data",
            phase=SAVE,
        )
        for each in nodes
        if each.role != PRIMARY and pairs
    ]
    for sender, met in pairs:
        host, port = host_and_port(places[met.address])
        words = ("CLUSTER", "MEET", "IP" if is_name(host) else host, port, system.sample.moved[met.address])
        command = cli_command(places.get(sender.address, sender.address), *words)
        steps.append(Step(f"Introduce {places[met.address]} by its new IP address", command))
    return steps


@system_rule(rank=590, topology="cluster")
def alone_since_start(system: SystemWindow) -> Iterator[Finding]:
    """One node cannot tell whether the others are down or have moved."""
    dead = [node.address for node in system.nodes.values() if node.state == DEAD]
    if not dead or len(dead) != len(system.nodes) - 1:
        return
    for node in system.servers:
        if node.number("cluster_stats_messages_received") == 0:
            yield Finding(
                CRITICAL, "cluster-views", Place.of(node), "The other nodes are down, or their addresses have changed",
                f"It has heard from no node since its start, and looks for them at {listed(dead)}.",
                steps=(Step(f"If they are running, skip the other steps, and run {AGAIN}", phase=VERIFY),),
            )  # fmt: skip


@system_rule(rank=600, topology="cluster")
def own_endpoints(system: SystemWindow) -> Iterator[Finding]:
    for node in system.servers:
        server, name = Server(system.window, node), "cluster-preferred-endpoint-type"
        if server.settings.get(name) == "hostname" and server.settings.get("cluster-announce-hostname") == "":
            yield server.finding(
                CRITICAL if node.slots else WARNING, "announced", 'The cluster sends clients to the host "?"',
                f"{name} is hostname, but this node has no cluster-announce-hostname.",
                [Step("Announce its name", server.cli("CONFIG", "SET", "cluster-announce-hostname", "NAME")), KEEP],
                leads_to=CONSEQUENCES,
            )  # fmt: skip
        elif (view := system.cluster_views.get(node.address)) and view.own_address:
            # A node that restarts elsewhere keeps its old address in its own line. It may also have two that work.
            yield server.finding(
                WARNING if view.is_own_address_dead else NOTICE, "announced", "A node lists itself at another address",
                f"It sends its clients to {view.own_address}, but the other nodes know it as {node.address}.",
                (announcing(node.address), KEEP),
            )  # fmt: skip


def hidden_primary(system: SystemWindow, node: NodeSample) -> Finding:
    linked = listed(each.address for each in system.servers if str(each.status.primary) == node.address)
    return Finding(
        WARNING, "announced", Place.of(node), "The primary runs, but does not answer at this address from here",
        f"{node.problem}. {linked} still replicates it there, so that address works only in their network.",
        steps=(Step("Give the clients and this tool an address of the primary that they reach, or open its port"),),
    )  # fmt: skip
