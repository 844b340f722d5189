"""The pod of a server: on its own, or as a node of a cluster.

`monitored_pod.py` has the one under Sentinels, and `member_pod.py` the one in a self-electing group.
"""

from __future__ import annotations

import re
import threading
from dataclasses import replace
from pathlib import Path
from typing import Final

from gossamer.ops.cluster.host_loss import NODE_NAME, node_name_for
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable, text_of
from gossamer.ops.common.discovery import DiscoveredNode, parse_nodes
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.reports import Info
from gossamer.ops.common.stalls import StatusLog
from gossamer.ops.common.targets import Address
from gossamer.ops.common.waiting import wait_for
from gossamer.ops.kubernetes.config_files import Directive, server_file, tls_files
from gossamer.ops.kubernetes.copied_volume import adopt_volume
from gossamer.ops.kubernetes.decisions import RUNNING, STOPPING, Peer
from gossamer.ops.kubernetes.peers import with_status
from gossamer.ops.kubernetes.release import Release, ReleaseError, connect, log
from gossamer.ops.kubernetes.supervisor import LINGER_S, TICK_S, Pod, Supervisor, write_private
from gossamer.ops.topology.promotion import MANUAL_FAILOVER_S, pause_until_replicated, promote_in_cluster
from gossamer.ops.topology.successor import (
    NO_FAILOVER,
    NO_PRIORITY,
    Candidate,
    choose_successor,
)

CATCHING_UP: Final = "catching up with the primary"
MEMBER_MARK: Final = ".group-member"  # a file on the volume of a server that has joined a self-electing group


def has_data_files(directory: Path) -> bool:
    """Whether there is a snapshot or an append-only file, under any name."""
    return any(
        path.is_file() and path.stat().st_size and not path.name.startswith((".", "temp-"))
        for pattern in ("*", "*/*.manifest")
        for path in directory.glob(pattern)
        if path.suffix not in (".log", ".pid", ".diverged")
    )


def remove_unfinished_snapshots(directory: Path) -> None:
    """A server that is killed, as at the end of its grace period, can leave a file of the size of its data."""
    for path in directory.glob("temp-*"):
        if re.fullmatch(r"temp-([\d.]+\.rdb|replication-\d+-\w+\.rdb|rewriteaof-bg-[\d.]+\.aof)", path.name):
            check_change(f"remove {path}")
            log(f"removing the unfinished {path.name}")
            path.unlink()


class ServerPod(Supervisor):
    """A server without peers."""

    config_name = "server.conf"

    def __init__(self, release: Release, pod: Pod, stop: threading.Event) -> None:
        super().__init__(release, pod, release.servers, stop)
        self.status.has_files = has_data_files(pod.data_directory)
        for topology, file, kind in (("cluster", "nodes.conf", "node"), ("group", MEMBER_MARK, "member")):
            if release.topology != topology and (pod.data_directory / file).exists():
                raise ReleaseError(
                    f"this volume holds a {topology} {kind}, whose data could be overwritten: "
                    f"install with topology={topology}, or under another name, or delete the volume claims"
                )

    def defaults(self) -> list[Directive]:
        """Directives that server.conf may override."""
        return [("maxmemory", self.pod.maxmemory_bytes)]

    def directives(self) -> list[Directive]:
        """The directives for this topology. Raises NotReadyToStart."""
        return []

    def prepare(self) -> list[str]:
        remove_unfinished_snapshots(self.pod.data_directory)
        adopt_volume(self.release, self.pod)
        own = [
            *self.common_directives(),
            ("masteruser", self.release.user),
            ("masterauth", self.password),
            ("durability", self.release.durability()),
            (NODE_NAME, node_name_for(self.pod.name.partition(".")[0], self.pod.node)),
            *self.directives(),
        ]
        path = self.pod.run_directory / "server.conf"
        write_private(path, server_file(self.defaults(), self.template, own))
        return ["serve", str(path)]

    def me(self) -> Peer:
        return with_status(Peer(self.pod.name), status_of(self, "replication", "persistence", "keyspace"))

    def check(self) -> str:
        return "" if self.me().role else "loading"

    def remove_members(self) -> None:
        """Remove pods from the quorum group after a scale-down, or they would count towards the majority forever."""
        for member in [each.address for each in status_of(self).quorum.members if each.state == "absent"]:
            if self.pods.ordinal(member.rpartition(":")[0]) >= self.release.number("servers"):
                try:
                    self.call("REPLCONF", "QUORUM", "REMOVE", member)
                    log(f"removed {member} from the quorum")
                except Refused as error:  # the members change one at a time
                    self.log_problem(f"{member} is not removed from the quorum yet: {error}")

    def use_password(self, password: str) -> None:
        self.call("CONFIG", "SET", "masterauth", password)

    def use_new_certificate(self) -> None:
        tls, certificate = self.release.tls(), self.release.certificate()
        assert tls is not None
        self.call("CONFIG", "SET", *(word for directive in tls_files(tls) for word in directive))
        self.certificate = certificate
        log("loaded the renewed certificate")


class ReplicatedPod(ServerPod):
    """A server that hands over to a replica before it stops."""

    durability = ""  # the value from server.conf that was last applied
    is_behind: bool | None = None  # None until it is measured on the present link

    def prepare(self) -> list[str]:
        self.durability = self.release.durability()
        return super().prepare()

    def follow_configuration(self) -> None:
        """Switch `durability` in the running servers, the primary first.

        A rolling restart cannot do this: a restarted replica would wait for a quorum, or make its primary lose one.
        """
        wanted = self.release.durability()
        if wanted == self.durability or not (me := self.me()).role:
            return
        if me.role == "slave":
            primary = self.observer.server(self.primary())
            if primary is None or primary.durability != wanted:
                return
        self.call("CONFIG", "SET", "durability", wanted)
        self.call("CONFIG", "REWRITE")
        self.durability = wanted
        log(f"switched to durability {wanted}")

    def primary(self) -> Address:
        """The server that this replica follows."""
        return replace(status_of(self).primary or Address(""), port=self.local.port)

    def defaults(self) -> list[Directive]:
        return [*super().defaults(), ("safe-start-guard", "yes")]

    def replicas(self) -> list[Address]:
        raise NotImplementedError

    def candidate(self, address: Address, peer: Peer) -> Candidate:
        return Candidate(peer.copy, "" if peer.is_promotable else NO_PRIORITY)

    def hand_over(self, successor: Address) -> None:
        """Make one attempt to fail over to `successor`. Raises Unreachable and Refused."""
        raise NotImplementedError

    def stop_replica(self, end_s: float) -> None:
        raise NotImplementedError

    def is_catching_up(self, me: Peer) -> bool:
        """Whether this replica has been far behind ever since its link came up. A later burst does not count."""
        if not me.is_in_sync:
            self.is_behind = None
        elif self.is_behind is not False:
            primary = self.observer.server(self.primary())
            if primary is not None and primary.role:
                self.is_behind = self.me().is_far_behind(primary)
        return bool(self.is_behind)

    def quorum_problem(self) -> str:
        quorum = status_of(self).quorum
        return (
            "" if quorum.state in ("", "serving", "follower") else f"quorum {quorum.state}: {quorum.problem}"
        )

    def stop_primary(self) -> None:
        """Prepare to stop as the primary. By default, the server's own shutdown waits for its replicas."""

    def drain(self, end_s: float) -> None:
        log_problem = StatusLog(log)
        started_s = runtime.monotonic()
        while runtime.monotonic() < end_s:
            if self.me().role != "master":
                self.stop_replica(end_s)
                if self.me().role != "master":
                    return
                continue  # it was promoted meanwhile
            runtime.sleep(max(started_s + LINGER_S / 2 - runtime.monotonic(), TICK_S / 2))
            me, replicas = self.me(), self.replicas()
            found = zip(replicas, in_parallel(self.observer.server, replicas), strict=True)
            staying = {address: peer for address, peer in found if peer and peer.phase != STOPPING}
            in_sync = [
                (address, peer)
                for address, peer in staying.items()
                if peer.is_in_sync and not peer.is_far_behind(me)
            ]
            if not any(peer.phase == RUNNING for peer in staying.values()):
                log("no replica stays: stopping as the primary")
                self.stop_primary()
                return
            try:
                if not in_sync:
                    log_problem("waiting for a replica to be in sync")
                    continue
                choice = choose_successor(in_sync, lambda each: self.candidate(*each), is_handover=True)
                address, peer = choice.best
                if choice.objection:
                    log_problem(f"waiting for a replica that may be promoted: {peer.name} {choice.objection}")
                else:
                    self.hand_over(address)
            except (Unreachable, Refused) as error:
                log_problem(f"the handover failed: {error}")
        log("no replica has taken over in time: stopping as the primary")


class ClusterPod(ReplicatedPod):
    """A node of a cluster. The agent (`agent_pod.py`) gives it its role."""

    has_joined = False

    def directives(self) -> list[Directive]:
        return [
            ("cluster-enabled", "yes"),
            ("cluster-announce-ip", self.pod.ip),
            ("cluster-announce-hostname", self.pod.name),
            *([("tls-cluster", "yes")] if self.release.tls_directory else []),
        ]

    def check_address(self) -> None:
        """Skip the check: cluster nodes identify each other by ID, so a stale DNS entry does no harm."""

    def primary(self) -> Address:
        me, known = self.nodes()
        hostname = next((node.hostname for node in known if node.node_id == me.primary), "")
        return replace(super().primary(), hostname=hostname)

    def nodes(self) -> tuple[DiscoveredNode, list[DiscoveredNode]]:
        known = parse_nodes(text_of(self.call("CLUSTER", "NODES")), self.local)
        return next(node for node in known if "myself" in node.flags), known

    def check(self) -> str:
        me = self.me()
        if self.is_catching_up(me):
            return CATCHING_UP
        if not me.role:
            return "loading"
        if me.role == "slave" and not me.is_in_sync:
            return "not in sync with the primary"
        if not self.has_joined:  # later, a failure elsewhere must not take this pod out of its Service
            if Info.parse(self.call("CLUSTER", "INFO"), self.local).get("cluster_state") != "ok":
                return "the cluster does not serve yet"
            is_surplus = self.pods.ordinal(self.pod.name) >= self.release.number("servers")
            if me.role == "master" and not self.nodes()[0].slots and not is_surplus:
                return "waiting for the agent to assign slots or a primary"
            if not is_surplus and (problem := self.quorum_problem()):
                return problem
            self.has_joined = True
        return ""

    def replicas(self) -> list[Address]:
        me, known = self.nodes()
        return [
            Address(node.address.host, self.local.port, hostname=node.hostname)
            for node in known
            if node.primary == me.node_id and node.address.port and me.slots
        ]

    def candidate(self, address: Address, peer: Peer) -> Candidate:
        if any(node.address.host == address.host and "nofailover" in node.flags for node in self.nodes()[1]):
            return Candidate(peer.copy, NO_FAILOVER)
        return super().candidate(address, peer)

    def hand_over(self, successor: Address) -> None:
        with connect(successor, self.credentials.access()) as connection:
            promote_in_cluster(connection)
        if wait_for(lambda: self.me().role != "master", MANUAL_FAILOVER_S):
            log(f"handed over to {successor.hostname}")

    def stop_primary(self) -> None:
        """Pause writes, wait for the replicas, and disable the failover at shutdown.

        That failover would promote a replica that is stopping too, which would then accept writes alone.
        """
        replicas = self.replicas()

        def offsets() -> list[int]:
            peers = in_parallel(self.observer.server, replicas)
            return [peer.copy.offset for peer in peers if peer and peer.is_in_sync]

        pause_until_replicated(self, offsets, self.pod.stop_within_s, MANUAL_FAILOVER_S)
        self.call("CONFIG", "SET", "shutdown-timeout", 0)

    def stop_replica(self, end_s: float) -> None:
        if not self.me().role:
            return
        runtime.sleep(LINGER_S)  # clients that wrote here are redirected meanwhile
        me, known = self.nodes()
        for node in known:
            if node.node_id == me.primary and node.address.port:
                self.linger(Address(node.address.host, hostname=node.hostname), end_s)
