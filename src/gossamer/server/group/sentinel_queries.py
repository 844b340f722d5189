"""SENTINEL on a member: the queries by which Sentinel clients find the primary and the replicas.

Each member reports the others as replicas and as Sentinels. During an election it names the likely winner, since a
client can wait there. A member that is cut off names nobody, so that the client asks another one.
"""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.commands.table import Command
from gossamer.config.group import is_loopback_address, split_address
from gossamer.engine.client import CLIENT_SENTINEL_PORT, Client
from gossamer.engine.dispatch.admission import unknown_command
from gossamer.engine.dispatch.lookup import CommandTable
from gossamer.engine.engine import Caller
from gossamer.replication.commands import group_of
from gossamer.replication.group.elector import View
from gossamer.replication.group.heartbeat import FOLLOWING, STANDING
from gossamer.replication.quorum.machine import TICK_MS
from gossamer.replication.quorum.messages import PENDING
from gossamer.server.group.node import GroupNode
from gossamer.server.group.reports import shown_views

RECENT_TICKS: Final = 3  # less than a cut-off primary takes to lose its lease

Fields = list[tuple[bytes, bytes]]


def node_of(client: Caller, argv: list[bytes]) -> GroupNode:
    node = group_of(client)
    if not isinstance(node, GroupNode):
        raise CommandError(unknown_command(CommandTable(), argv, client.limits.compat))
    return node


def named_node(client: Caller, argv: list[bytes]) -> GroupNode:
    node = node_of(client, argv)
    if argv[2] != node.config.settings.group_name:
        raise CommandError(b"ERR No such master with that name")
    return node


def primary_of(node: GroupNode) -> bytes:
    """Where clients should go; empty if this member is cut off from the majority, or may be a clone."""
    elector = node.elector
    if not node.has_been_linked() and node.forwarder.uplink() is None:
        return b""
    heard = [each for each in elector.peers() if each.unreachable_ticks <= RECENT_TICKS]
    membership = node.machine.membership
    majority = len(elector.listed) // 2 + 1 if membership is None else membership.majority()
    if node.primary_address() or len(heard) + 1 < majority:
        return node.primary_address() or (elector.own_address if node.machine.state == PENDING else b"")
    if elector.state == STANDING or not heard:
        return elector.own_address
    return max(heard, key=lambda each: each.heartbeat.state).address


def last_primary_of(node: GroupNode, client: Caller) -> bytes:
    """For the replies that must have an address, even if it is reported as down."""
    elector = node.elector
    return primary_of(node) or elector.backend.primary() or elector.own_address or client.server_address()


def address_for(node: GroupNode, client: Client, address: bytes) -> bytes:
    """N5: a member at a loopback address is on this host, which a remote client knows by another address."""
    if not is_loopback_address(address) or client.over_unix_socket or is_loopback_address(client.address):
        return address
    host = node.config.settings.replica_announce_ip or split_address(client.server_address())[0]
    return b"%b:%d" % (host, split_address(address)[1]) if host else address


def others_than(node: GroupNode, address: bytes) -> list[View]:
    """The members but one, each once."""
    views = node.elector.views
    seen = {views[address].heartbeat.process} if address in views else set()
    others = []
    for view in shown_views(node.elector):
        process = view.heartbeat.process
        if view.address != address and not (process and process in seen):
            seen.add(process)
            others.append(view)
    return others


def is_up(node: GroupNode, view: View) -> bool:
    return view.heartbeat.process == node.elector.process or node.elector.is_reachable(view)


def sentinel_address(client: Client, view: View) -> bytes:
    """Where another member has the kind of port to which this client has connected; empty if it has none."""
    if not client.flags & CLIENT_SENTINEL_PORT:
        return view.address
    port = view.heartbeat.sentinel_port
    return b"%b:%d" % (split_address(view.address)[0], port) if port > 0 else b""


def other_sentinels(node: GroupNode, client: Client) -> list[View]:
    return [each for each in others_than(node, node.elector.own_address) if sentinel_address(client, each)]


def common_fields(
    node: GroupNode, client: Caller, address: bytes, flags: bytes, is_down: bool = False
) -> Fields:
    """The first fields of a server. Some clients read them by position."""
    view = node.elector.views.get(address)
    if view is not None and flags == b"sentinel":
        address = sentinel_address(client, view)
    shown = address_for(node, client, address)
    host, port = split_address(shown)
    is_down = is_down or (view is not None and not is_up(node, view))
    fields = [
        (b"name", node.config.settings.group_name if flags == b"master" else shown),
        (b"ip", host),
        (b"port", b"%d" % port),
        (b"runid", b"" if view is None else view.heartbeat.process),
        (b"flags", b"s_down," + flags + b",disconnected" if is_down else flags),
        (b"down-after-milliseconds", b"%d" % node.config.settings.group_election_timeout),
    ]
    if is_down:  # rueidis goes by this field instead of the flags
        down_ticks = 0 if view is None else max(view.unreachable_ticks - node.elector.timeout_ticks, 0)
        fields.append((b"s-down-time", b"%d" % (down_ticks * TICK_MS)))
    return fields


def primary_fields(node: GroupNode, client: Caller) -> Fields:
    address = last_primary_of(node, client)
    others = len(others_than(node, address))
    return [
        *common_fields(node, client, address, b"master", not primary_of(node)),
        (b"role-reported", b"master"),
        (b"config-epoch", b"%d" % node.machine.vote.term),
        (b"num-slaves", b"%d" % others),
        (b"num-other-sentinels", b"%d" % len(other_sentinels(node, client))),
        (b"quorum", b"%d" % ((others + 1) // 2 + 1)),
    ]


def replica_fields(node: GroupNode, client: Caller, view: View, primary: bytes) -> Fields:
    host, port = split_address(address_for(node, client, primary))
    is_own = view.heartbeat.process == node.elector.process
    heartbeat = node.elector.heartbeat() if is_own else view.heartbeat
    return [
        *common_fields(node, client, view.address, b"slave"),
        (b"role-reported", b"slave"),
        (b"master-link-status", b"ok" if heartbeat.state == FOLLOWING and is_up(node, view) else b"err"),
        (b"master-host", host),
        (b"master-port", b"%d" % port),
        (b"slave-priority", b"100"),
        (b"slave-repl-offset", b"%d" % heartbeat.position.offset),
    ]


def write_fields(client: Caller, fields: Fields) -> None:
    client.reply.map(len(fields))
    for name, value in fields:
        client.reply.bulk(name)
        client.reply.bulk(value)


def write_list(client: Caller, instances: list[Fields]) -> None:
    client.reply.array(len(instances))
    for fields in instances:
        write_fields(client, fields)


def address_by_name(client: Caller, argv: list[bytes]) -> None:
    node = node_of(client, argv)
    address = primary_of(node)
    if argv[2] != node.config.settings.group_name or not address:
        client.reply.null_array()
        return
    host, port = split_address(address_for(node, client, address))
    client.reply.bulk_array([host, b"%d" % port])


def primaries(client: Caller, argv: list[bytes]) -> None:
    write_list(client, [primary_fields(node_of(client, argv), client)])


def primary(client: Caller, argv: list[bytes]) -> None:
    write_fields(client, primary_fields(named_node(client, argv), client))


def replicas(client: Caller, argv: list[bytes]) -> None:
    node = named_node(client, argv)
    address = last_primary_of(node, client)
    write_list(client, [replica_fields(node, client, view, address) for view in others_than(node, address)])


def sentinels(client: Caller, argv: list[bytes]) -> None:
    node = named_node(client, argv)
    others = other_sentinels(node, client)
    write_list(client, [common_fields(node, client, each.address, b"sentinel") for each in others])


def check_quorum(client: Caller, argv: list[bytes]) -> None:
    node = named_node(client, argv)
    members = len(others_than(node, node.elector.own_address)) + 1
    usable = len(node.elector.peers()) + 1
    if usable <= members // 2:
        raise CommandError(
            b"NOQUORUM %d usable Sentinels. A majority of the members is not reachable" % usable
        )
    client.reply.simple(b"OK %d usable Sentinels. Quorum and failover authorization can be reached" % usable)


def own_id(client: Caller, argv: list[bytes]) -> None:
    client.reply.bulk(node_of(client, argv).elector.process)


def show_help(client: Caller, argv: list[bytes]) -> None:
    node_of(client, argv)
    lines = [
        b"SENTINEL <subcommand> [<arg> ...]. A member of a group answers these queries; use FAILOVER for a failover:",
        b"GET-MASTER-ADDR-BY-NAME <name> | MASTER <name> | MASTERS",
        b"REPLICAS <name> | SENTINELS <name> | CKQUORUM <name> | MYID",
    ]
    client.reply.array(len(lines))
    for line in lines:
        client.reply.simple(line)


QUERIES: Final = (
    (b"get-master-addr-by-name get-primary-addr-by-name", address_by_name, 3),
    (b"masters primaries", primaries, 2),
    (b"master primary", primary, 3),
    (b"replicas slaves", replicas, 3),
    (b"sentinels", sentinels, 3),
    (b"ckquorum", check_quorum, 3),
    (b"myid", own_id, 2),
    (b"help", show_help, 2),
)
SUBCOMMANDS: Final = tuple(
    Command(name, function, arity, "noscript loading stale allow_busy", "connection")
    for names, function, arity in QUERIES
    for name in names.split()
)
COMMANDS: Final = (Command(b"sentinel", None, -2, "", "", subcommands=SUBCOMMANDS),)
