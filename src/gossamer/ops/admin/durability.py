"""`config set durability`: which servers are switched, in which order, and when a switch is refused.

A primary is switched before its replicas. When switching to `quorum`, it serves as before until two replicas have
the directive. When switching to `async`, it would lose its majority if the replicas were switched first.

The members of a shard are the servers whose acknowledgements count for the majority (docs/reference/durability.md).
"""

from __future__ import annotations

from gossamer.config.group import MEMBERS_MIN
from gossamer.ops.cluster.quorum_checks import describe_quorum, quorum_of, wait_for_members
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem


class DurabilitySwitch:
    """The plan for changing `durability` on the servers of a system.

    The constructor raises Stop, before anything has changed, if a shard could not serve afterwards or might lose
    writes.
    """

    def __init__(self, session: Session, opened: OpenSystem, wanted: dict[str, str]) -> None:
        self.session = session
        self.is_on = wanted["durability"].lower() == "quorum"
        self.servers = [server for server in opened.servers if "durability" in server.settings("durability")]
        self.servers.sort(key=lambda server: not server.is_primary)
        self.groups: list[tuple[InspectedServer, int]] = []  # each primary, and how many members it will have
        for shard in opened.system.shards:
            primary = next(server for server in opened.servers if server.node is shard.primary)
            if primary not in self.servers:
                raise Stop(f"[ERR] {primary} has no directive durability.")
            if not primary.is_primary:
                raise Stop(f"[ERR] The primary of {primary} does not answer: run `gossamer failover` first.")
            if not self.is_on:
                self.check_off(primary)
            elif opened.system.kind != "cluster" or shard.primary.slots:
                name = shard.primary.node_id or str(shard.primary.address)
                self.check_on(primary, [server for server in self.servers if server.node.primary == name])
        for server in self.servers if self.is_on else ():
            setting = wanted.get("appendonly") or server.settings("appendonly")["appendonly"]
            if setting.lower() != "yes":
                raise Stop(f"[ERR] {server} needs an AOF for that: set `appendonly yes durability quorum`.")
        for server in opened.servers if self.is_on else ():
            if server not in self.servers:
                session.print_line(
                    f"*** {server} has no directive durability, and will be no member. Keep it from being promoted: "
                    "replica-priority 0, or cluster-replica-no-failover yes."
                )

    def check_on(self, primary: InspectedServer, replicas: list[InspectedServer]) -> None:
        linked = [each for each in replicas if status_of(each).is_linked]
        status = quorum_of(primary)
        if status.is_unavailable and not status.group:
            linked = replicas  # after an interrupted switch, it refuses those that lack the directive
        if len(linked) < MEMBERS_MIN - 1 and not status.group:
            raise Stop(
                f"[ERR] durability quorum needs two connected Gossamer replicas, and {primary} has {len(linked)}."
                + (" Name the disconnected ones too: PRIMARY,REPLICA." if status.is_unavailable else "")
            )
        self.groups.append((primary, 1 + len(linked)))

    def check_off(self, primary: InspectedServer) -> None:
        status = quorum_of(primary)
        if status.state == "conflict" or (status.is_unavailable and len(status.members) >= MEMBERS_MIN):
            raise Stop(
                f"[ERR] {primary} has no quorum, and may lack acknowledged writes: {describe_quorum(primary)}. "
                "Start the missing members, or run `gossamer quorum force` first."
            )
        for member in status.offline():
            if member.state == "absent":
                self.session.print_line(
                    f"*** {member.address} is absent: give it `durability async` before it returns."
                )

    def wait(self) -> None:
        """Wait until each primary serves with all its expected members."""
        for primary, count in self.groups:
            wait_for_members(self.session, primary, count, self.servers)
            self.session.print_line(f">>> {primary}: {describe_quorum(primary)}")
