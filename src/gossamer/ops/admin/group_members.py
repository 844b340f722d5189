"""Changes `group-members` on running servers, for `config set` and `gossamer quorum`. See docs/reference/groups.md.

The primary is changed first, in both directions: the others keep following a primary that has no list yet, or no more.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.base.errors import ConfigError
from gossamer.config.group import IMPLIED, member_addresses
from gossamer.ops.cluster.quorum_checks import describe_quorum, quorum_of, require_status
from gossamer.ops.common.discovery import DiscoveredNode
from gossamer.ops.common.quorum import QuorumStatus, reported_address
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.system_nodes import InspectedServer, OpenSystem
from gossamer.ops.common.targets import Address, Target

GROUP_MEMBERS: Final = "group-members"
GROUP_NAME: Final = "group-name"  # a server without a log joins only the group that it names
Steps = list[tuple[InspectedServer, dict[str, str]]]


def addresses_in(value: str) -> list[Address]:
    """The addresses in a value of `group-members`. Raises Stop."""
    with stop_on(ConfigError, prefix=f"[ERR] {GROUP_MEMBERS}: "):
        entries = member_addresses(value.encode(errors="replace"))
    return [address for each in entries if (address := reported_address(each.decode()))]


def connect_member(
    session: Session, target: Target, opened: OpenSystem, primary: InspectedServer, address: Address
) -> InspectedServer:
    """The server at an address, added to `opened` if it is new. Raises Stop unless it can join the primary."""
    server = opened.find(address)
    if server is None:
        server = InspectedServer(DiscoveredNode(address, "replica"), session.connect(address, target.access))
        opened.servers.append(server)
    if GROUP_MEMBERS not in server.settings(GROUP_MEMBERS):
        raise Stop(
            f"[ERR] {server} has no directive {GROUP_MEMBERS}: every member must be a Gossamer server."
        )
    ours, theirs = status_of(server), status_of(primary)
    if ours.quorum.group not in ("", theirs.quorum.group):
        raise Stop(f"[ERR] {server} belongs to another group.")
    is_copy = ours.quorum.group or (ours.replication_id and ours.replication_id == theirs.replication_id)
    if ours.copy.keys and not is_copy:
        raise Stop(f"[ERR] {server} has other data than {primary}: empty it, or make it a replica first.")
    return server


def set_list(
    session: Session, opened: OpenSystem, listed: Sequence[Address], new: InspectedServer | None = None
) -> None:
    """Give a list to every member that answers and to a new one, and say where it is not saved."""
    value = ",".join(map(str, listed))
    addresses_in(value)
    servers = [each for each in opened.servers if each is new or quorum_of(each).is_self_electing]
    for server in servers:
        if (
            server is new
        ):  # it joins at once, and must not restart without the list; errors are reported below
            server.connection.call_each([["CONFIG", "SET", GROUP_MEMBERS, value], ["CONFIG", "REWRITE"]])
        server.call("CONFIG", "SET", GROUP_MEMBERS, value)
    for server in servers:
        server.save_settings(
            session, f"the list at a restart, unless it is started with --{GROUP_MEMBERS} {value}"
        )
    for node, _ in opened.absent:
        if node.address in listed:
            session.print_line(f"*** {node.address} does not answer: start it with --{GROUP_MEMBERS} {value}")
            session.print_line("    If it comes back by itself, use CONFIG SET, and then CONFIG REWRITE.")


def wait_until_online(
    session: Session,
    primary: InspectedServer,
    addresses: Sequence[Address],
    joining: Sequence[InspectedServer],
) -> None:
    """Wait until the servers at these addresses are members that confirm writes. Raises Stop."""

    def missing(status: QuorumStatus) -> list[Address]:
        online = [each.parsed_address() for each in status.members if each.state in ("self", "online")]
        return [address for address in addresses if address not in online]

    problem = "Not every server has joined in time (--wait); `gossamer quorum status` says why"
    require_status(session, primary, lambda status: not missing(status), problem, joining)


class GroupSwitch:
    """The plan of `config set group-members`. Listed servers outside the system are added to `opened`.

    The constructor raises Stop, before anything has changed, if the servers could not form or leave a group.
    """

    def __init__(self, session: Session, target: Target, opened: OpenSystem, wanted: dict[str, str]) -> None:
        self.session = session
        self.system = opened.system
        self.listed = addresses_in(wanted[GROUP_MEMBERS])
        self.is_on = bool(self.listed)
        self.settings = {GROUP_MEMBERS: wanted[GROUP_MEMBERS]}
        self.implied = {name.decode(): value.decode() for name, value in IMPLIED if self.is_on}
        self.primary = primary = opened.servers[0]
        if opened.system.kind == "cluster":
            raise Stop(f"[ERR] {GROUP_MEMBERS} cannot be used in a cluster.")
        if not primary.is_primary:
            raise Stop(f"[ERR] The primary of {primary} does not answer: run `gossamer failover` first.")
        for name, value in self.implied.items():
            if wanted.get(name, value).lower() != value:
                raise Stop(f"[ERR] {GROUP_MEMBERS} needs {name} {value}.")
        named = [connect_member(session, target, opened, primary, address) for address in self.listed]
        if self.is_on and primary not in named:
            raise Stop(
                f"[ERR] The primary {primary} is not in the list: add it, or run `gossamer failover` first."
            )
        self.servers = [each for each in opened.servers if each in named or quorum_of(each).is_self_electing]
        names = [each.settings(GROUP_NAME)[GROUP_NAME] for each in (primary, *named)] if self.is_on else []
        if len(set(names)) > 1 and GROUP_NAME not in wanted:
            self.settings[GROUP_NAME] = names[0]
        if not self.is_on:
            self.settings |= {name: wanted[name] for name in ("masteruser", "masterauth") if name in wanted}
            for server in self.servers:
                own = dict(server.settings()) | wanted
                if own.get("requirepass") and not own.get("masterauth"):
                    raise Stop(
                        f"[ERR] Without {GROUP_MEMBERS}, {server} could not log in to its primary: set masterauth too."
                    )

    def plan(self) -> Steps:
        """The settings that each server has afterwards."""
        return [(server, self.implied | self.settings) for server in self.servers]

    def steps(self) -> Steps:
        """The AOFs come first, so that the members can confirm writes as soon as the group exists."""
        logs: Steps = [(server, {"appendonly": "yes"}) for server in self.servers if self.is_on]
        return logs + [(server, self.settings) for server in self.servers]

    def wait(self) -> None:
        """Wait until the group serves with every listed server, and say what is left to do."""
        if not self.is_on:
            self.session.print_line(
                f"*** Only {self.primary} takes writes now, and nothing replaces it if it fails."
            )
            return

        def leader() -> InspectedServer | None:  # without any data, another server may found the group
            return next((each for each in self.servers if quorum_of(each).is_serving), None)

        require_status(
            self.session,
            self.primary,
            lambda _: leader() is not None,
            "The group does not serve yet",
            self.servers,
        )
        primary = leader() or self.primary
        wait_until_online(self.session, primary, self.listed, self.servers)
        self.session.print_line(f">>> {primary}: {describe_quorum(primary)}")
        if differing := quorum_of(primary).differing:
            self.session.print_line(
                f"[WARNING] The members differ in {differing}, and each keeps its own. "
                "Choose for the group with ACL SETUSER, ACL DELUSER or CONFIG SET on any member."
            )
        if self.system.sentinels:
            self.session.print_line(
                "*** Stop each Sentinel, and give its port to the member on its host as group-sentinel-port. "
                "Clients of Sentinels on other hosts need the members' addresses first. "
                f"group-name must be {self.system.sentinel_name}."
            )
