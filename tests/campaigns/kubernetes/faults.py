"""Faults of the primary's node, under writers on every node. Several releases can go through one fault together."""

from __future__ import annotations

import itertools
import json
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from campaigns.kubernetes.kube import WAIT_LIMIT_S, Kube, Release, resource, wait
from campaigns.kubernetes.local_nodes import NODES, control
from campaigns.kubernetes.scenarios import CRASH_LOSS, crowded_shards, has_spread_primaries, unplanned_loss

HOLD_S = 35  # the shortest fault
RESUMED_S = 12  # clients on healthy nodes must write within this last part of a fault
GROUP_PAUSE_S = 5  # plus the time until Kubernetes drops the endpoint
SENTINEL_REST_S = 20  # Sentinels begin no failover for this long after the last one
FENCE_S = 8  # a primary that is cut off stops acknowledging within this time


@dataclass(frozen=True)
class Fault:
    actions: tuple[str, ...]  # of node/control.sh
    outlasts_node: bool = False  # it goes on until Kubernetes has given up on the node
    kills_primary: bool = True

    @property
    def has_api(self) -> bool:
        return "api-down" not in self.actions

    @property
    def cuts_off_clients(self) -> bool:
        return bool({"partition", "isolate"} & set(self.actions))


FAULTS = {
    "partition": Fault(("partition",)),
    "freeze": Fault(("freeze",), outlasts_node=True),
    "power_off": Fault(("power-off",), outlasts_node=True),
    "node_loses_api": Fault(("cut-api",), outlasts_node=True, kills_primary=False),
    "failover_without_dns": Fault(("dns-down", "partition")),
    "failover_without_api": Fault(("api-down", "partition")),
    "drain": Fault((), kills_primary=False),
}


@dataclass
class Outage:
    """One run of a fault. The times are of the wall clock, which the pods share."""

    fault: Fault
    node: str
    began_s: float
    ended_s: float = 0.0
    dropped_after_s: dict[str, float] = field(default_factory=dict)  # the node's endpoints, by namespace


def start_probes(release: Release) -> None:
    for node in NODES:
        spec = release.client_spec("probe.py") | {"nodeName": node}
        release.kube.apply(resource("Pod", f"probe-{node}", spec=spec))
    for node in NODES:
        wait(lambda node=node: release.set_password(release.password, f"probe-{node}") or True, "the probes")


def is_even(release: Release, app: str) -> bool:
    pods = release.kube.get("pods", "-l", f"app={app}")["items"]
    counts = Counter(pod["spec"]["nodeName"] for pod in pods)
    return max(counts.values(), default=0) <= min(counts[node] for node in NODES) + 1


def spread_evenly(release: Release) -> str:
    """Follows the manual: Kubernetes does not move pods back after a drain. Returns the figures."""
    started_s = time.time()
    uneven = [app for app in (release.name, f"{release.name}-sentinel") if not is_even(release, app)]
    assert not (uneven and release.values.get("onePodPerNode")), f"pods of {uneven} share a node"
    for app in uneven:
        release.kube("rollout", "restart", "statefulset", app)
        release.verify(started_s)
        assert is_even(release, app), f"a restart has not spread the pods of {app}"
    if release.topology == "cluster":
        wait(lambda: not crowded_shards(release), "the members of each shard to be on different nodes")
        wait(lambda: has_spread_primaries(release), "the agent to spread the primaries")
    return f"spread after {time.time() - started_s:.0f} s more{', by a restart' if uneven else ''}"


def gather_primaries(releases: Sequence[Release]) -> str:
    """Returns a node that has a primary of every release."""
    for release in releases:
        release.settle()
        spread_evenly(release)
    smallest = min(releases, key=Release.copies)
    node = smallest.nodes()[smallest.primary()]
    for release in releases:
        pods = [pod for pod, place in release.nodes().items() if place == node]
        assert pods, f"{release.kube.namespace} has no server on {node}"
        if not any(map(release.is_primary, pods)):
            release.hand_over(pods[0])
            time.sleep(SENTINEL_REST_S if release.topology == "sentinel" else 2)
            release.settle()
    return node


def ready_nodes(kube: Kube) -> set[str]:
    return {
        node["metadata"]["name"]
        for node in kube.get("nodes")["items"]
        if any(each["type"] == "Ready" and each["status"] == "True" for each in node["status"]["conditions"])
    }


def note_dropped_endpoints(releases: Sequence[Release], outage: Outage) -> None:
    for release in releases:
        if release.topology == "group" and release.kube.namespace not in outage.dropped_after_s:
            asked_s = time.time()
            slices = release.kube.get("endpointslices", "-l", f"kubernetes.io/service-name={release.name}")
            endpoints = [endpoint for each in slices["items"] for endpoint in each["endpoints"] or ()]
            if not any(each["nodeName"] == outage.node and each["conditions"]["ready"] for each in endpoints):
                outage.dropped_after_s[release.kube.namespace] = asked_s - outage.began_s


def hold(releases: Sequence[Release], outage: Outage) -> None:
    until_s = outage.began_s + HOLD_S
    while time.time() < until_s:
        assert time.time() < outage.began_s + WAIT_LIMIT_S, f"{outage.node} is still ready"
        if outage.fault.has_api:
            note_dropped_endpoints(releases, outage)
        if outage.fault.outlasts_node and outage.node in ready_nodes(releases[0].kube):
            until_s = time.time() + RESUMED_S + GROUP_PAUSE_S
        time.sleep(1)


def cause(fault: Fault, releases: Sequence[Release]) -> Outage:
    """Returns when the fault is over, and all nodes are ready."""
    kube, node = releases[0].kube, gather_primaries(releases)
    outage = Outage(fault, node, time.time())
    try:
        for action in fault.actions:
            control(action, node)
        if fault.actions:
            hold(releases, outage)
        else:
            selection = "--pod-selector=app.kubernetes.io/name=gossamer"  # the writers stay
            kube("drain", node, selection, "--delete-emptydir-data", "--force", f"--timeout={WAIT_LIMIT_S}s")
            time.sleep(RESUMED_S)
    finally:
        outage.ended_s = time.time()
        control("heal")
        wait(lambda: kube("uncordon", node), "the API server")
    wait(lambda: ready_nodes(kube) == set(NODES), "the nodes")
    return outage


@dataclass(frozen=True)
class Writer:
    node: str
    kind: str
    times: list[float]  # of its acknowledged writes
    lost: list[float]  # of those that are gone

    def longest_pause_s(self, since_s: float) -> float:
        return max(after - before for before, after in itertools.pairwise(self.times) if after > since_s)


def read_back(release: Release, node: str) -> list[Writer]:
    """Waits until the node's writers work again."""
    since_s, writers = time.time(), []

    def have_resumed() -> bool:
        command = ["python", "/client/probe.py", "verify", release.name]
        result = json.loads(release.kube("exec", f"probe-{node}", "--", *command))
        writers[:] = [Writer(node, kind, **each) for kind, each in result.items()]
        return all(writer.times and writer.times[-1] > since_s for writer in writers)

    wait(have_resumed, f"the writers on {node}")
    return writers


def may_be_lost(release: Release, outage: Outage, at_s: float) -> bool:
    """Asynchronous replication loses the last second, and what a primary acknowledges until it knows of the fault."""
    if not (outage.fault.kills_primary and unplanned_loss(release)):
        return False
    is_thawing = "freeze" in outage.fault.actions and 0 <= at_s - outage.ended_s <= FENCE_S
    return is_thawing or -1 <= at_s - outage.began_s <= FENCE_S


def must_resume(release: Release, fault: Fault) -> bool:
    """Before the fault ends. Under Sentinels the Service follows a label, which needs the API server."""
    if release.topology == "standalone":
        return not fault.kills_primary
    return fault.has_api or release.topology != "sentinel"


def judge(release: Release, outage: Outage) -> str:
    """Returns the figures, or raises AssertionError with them."""
    fault, began_s, ended_s = outage.fault, outage.began_s, outage.ended_s
    may_lose = CRASH_LOSS * (1 + FENCE_S) if may_be_lost(release, outage, began_s) else 0
    release.verify(began_s, may_lose)
    writers = [writer for node in NODES for writer in read_back(release, node)]
    healthy = [writer for writer in writers if writer.node != outage.node]
    lost = {at_s for writer in writers for at_s in writer.lost} - release.lost_at_s
    release.lost_at_s |= lost
    pauses = {
        kind: max(writer.longest_pause_s(began_s) for writer in healthy if writer.kind == kind)
        for kind in ("pooled", "reconnecting")
    }
    figures = [f"{len(lost)} of {sum(len(writer.times) for writer in writers)} lost"]
    figures += [f"{kind} clients paused {pause_s:.1f} s" for kind, pause_s in pauses.items()]
    figures.append(f"the fault lasted {ended_s - began_s:.0f} s")
    problems = []
    if late := sorted(round(at_s - began_s, 1) for at_s in lost if not may_be_lost(release, outage, at_s)):
        problems.append(f"writes are lost that were acknowledged after {late[0]} to {late[-1]} s")
    if must_resume(release, fault):
        problems += [
            f"the {writer.kind} client on {writer.node} did not write at the end of the fault"
            for writer in healthy
            if not any(ended_s - RESUMED_S < at_s < ended_s for at_s in writer.times)
        ]
    if fault.cuts_off_clients and release.topology != "standalone":
        times = [
            at_s for each in writers if each.node == outage.node for at_s in each.times if at_s < ended_s
        ]
        last_s = max(0, max(times, default=0) - began_s)
        figures.append(f"the cut-off node acknowledged for {last_s:.1f} s")
        if last_s > FENCE_S:
            problems.append(f"the cut-off node acknowledged for more than {FENCE_S} s")
    if release.topology == "group":
        dropped_s = outage.dropped_after_s.get(release.kube.namespace)
        if dropped_s is not None:
            figures.append(f"the endpoint was dropped after {dropped_s:.1f} s")
        elif not fault.has_api:
            dropped_s = ended_s - began_s
        elif fault.actions:
            problems.append("the endpoint was not dropped")
        if max(pauses.values()) > (limit_s := GROUP_PAUSE_S + (dropped_s or 0)):
            problems.append(f"a pause is longer than {limit_s:.1f} s")
    figures.append(spread_evenly(release))
    assert not problems, f"{'; '.join(problems)} ({', '.join(figures)})"
    return ", ".join(figures)
