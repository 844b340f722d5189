"""The commands CLUSTER, READONLY, READWRITE and ASKING. Subcommands about slots are in slot_commands.py.

Their descriptions for COMMAND are in server/cluster/commands.py, so that a server without Cluster does not
load this module.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.event_log import LOG_WARNING
from gossamer.base.numbers import is_int64, to_int64
from gossamer.cluster import epochs, failure, manual_failover, membership, replies, resetting, roles
from gossamer.cluster.cluster_scan import clusterscan
from gossamer.cluster.core import Core
from gossamer.cluster.migration.commands import (
    cancelslotmigrations,
    getslotmigrations,
    migrateslots,
    syncslots,
)
from gossamer.cluster.migration.redis_commands import migration, trimslots
from gossamer.cluster.nodes import BUS_PORT_DISTANCE, Node
from gossamer.cluster.nodes_file import node_line, shown_names
from gossamer.cluster.routing import comes_over_ipv6
from gossamer.cluster.slot_commands import (
    addslots,
    addslotsrange,
    core_of,
    countkeysinslot,
    delslots,
    delslotsrange,
    flushslot,
    flushslots,
    getkeysinslot,
    keyslot,
    router_of,
    setslot,
)
from gossamer.cluster.slot_stats import slot_stats
from gossamer.commands.arguments import integer_argument
from gossamer.commands.table import Handler
from gossamer.engine.client import CLIENT_ASKING
from gossamer.engine.engine import Caller
from gossamer.engine.observation.command_commands import container_help
from gossamer.resp.errors import SYNTAX, wrong_shape

PORT_MAX: Final = 65535


def named_node(core: Core, node_id: bytes) -> Node:
    node = core.state.nodes.get(node_id)
    if node is None:
        raise CommandError(b"ERR Unknown node " + node_id)
    return node


def shown_line(client: Caller, node: Node) -> bytes:
    """A node's CLUSTER NODES line, with the address that suits this client."""
    router = router_of(client)
    ip = node.ip_for(comes_over_ipv6(client))
    return node_line(router.core.state, node, router.port_for(client, node), ip, shown_names(node))


# -- cluster state ------------------------------------------------------------------------------------------


def help_text(client: Caller, argv: list[bytes]) -> None:
    core_of(client)
    container_help(client, argv)


def nodes(client: Caller, argv: list[bytes]) -> None:
    lines = [shown_line(client, node) + b"\n" for node in core_of(client).state.order]
    client.reply.verbatim(b"txt", b"".join(lines))


def info(client: Caller, argv: list[bytes]) -> None:
    client.reply.verbatim(b"txt", router_of(client).info_text())


def myid(client: Caller, argv: list[bytes]) -> None:
    client.reply.bulk(core_of(client).state.myself.node_id)


def myshardid(client: Caller, argv: list[bytes]) -> None:
    client.reply.bulk(core_of(client).state.myself.shard_id)


def slots(client: Caller, argv: list[bytes]) -> None:
    replies.put_slots(core_of(client), router_of(client), client)


def shards(client: Caller, argv: list[bytes]) -> None:
    replies.put_shards(core_of(client), router_of(client), client)


def links(client: Caller, argv: list[bytes]) -> None:
    replies.put_links(core_of(client), client.reply)


def replicas(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    node = named_node(core, argv[2])
    if node.is_replica():
        raise CommandError(b"ERR The specified node is not a master")
    client.reply.bulk_array([shown_line(client, replica) for replica in node.replicas])


def count_failure_reports(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    node = named_node(core, argv[2])
    failure.drop_old_reports(core, node)
    client.reply.integer(0 if node.reports is None else node.reports.count)


def check_length(argv: list[bytes], most: i64) -> None:
    """Raise CommandError for more than `most` arguments: the arity in the command table sets no upper limit."""
    if len(argv) > most:
        raise CommandError(wrong_shape(argv[1], b"CLUSTER"))


# -- members ------------------------------------------------------------------------------------------------


def port_argument(client: Caller, text: bytes, kind: bytes) -> i64:
    if not is_int64(text):
        invalid = b"ERR Invalid " if client.limits.compat.valkey_wording else b"ERR Invalid TCP "
        raise CommandError(invalid + kind + b" port specified: " + text)
    return to_int64(text)


def meet(client: Caller, argv: list[bytes]) -> None:
    """MEET ip port [bus-port]"""
    core = core_of(client)
    check_length(argv, 5)
    port: i64 = port_argument(client, argv[3], b"base")
    bus_port: i64 = port_argument(client, argv[4], b"bus") if len(argv) == 5 else port + BUS_PORT_DISTANCE
    ip = core.backend.normal_address(argv[2])
    if not ip or not 0 < port <= PORT_MAX or not 0 < bus_port <= PORT_MAX:
        raise CommandError(b"ERR Invalid node address specified: " + argv[2] + b":" + argv[3])
    membership.meet(core, ip, port, bus_port)
    client.reply.ok()


def forget(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    if (
        client.limits.compat.since_72
        and argv[2] not in core.state.nodes
        and membership.is_forgotten(core, argv[2])
    ):
        client.reply.ok()  # already forgotten through gossip
        return
    node = named_node(core, argv[2])
    if node is core.state.myself:
        raise CommandError(b"ERR I tried hard but I can't forget myself...")
    if core.state.myself.primary is node:
        raise CommandError(b"ERR Can't forget my master!")
    membership.forget(core, node, core.state.settings.forgotten_ms)
    client.reply.ok()


def replicate(client: Caller, argv: list[bytes]) -> None:
    """REPLICATE id | NO ONE"""
    core = core_of(client)
    if [word.lower() for word in argv[2:]] == [b"no", b"one"]:
        resetting.leave_shard(core)
        client.reply.ok()
        return
    check_length(argv, 3)
    node = named_node(core, argv[2])
    myself = core.state.myself
    if node is myself:
        raise CommandError(b"ERR Can't replicate myself")
    if node.is_replica():
        raise CommandError(b"ERR I can only replicate a master, not a replica.")
    if myself.is_primary() and (myself.slot_count or client.keyspace.size()):
        raise CommandError(b"ERR To set a master the node must be empty and without assigned slots.")
    if not core.group.contains(node):
        core.group.leave()
    roles.follow(core, node)
    client.reply.ok()


def reset(client: Caller, argv: list[bytes]) -> None:
    """RESET [HARD | SOFT]"""
    core = core_of(client)
    check_length(argv, 3)
    mode = argv[2].lower() if len(argv) == 3 else b"soft"
    if mode not in (b"hard", b"soft"):
        raise CommandError(SYNTAX)
    if core.state.myself.is_primary() and client.keyspace.size():
        raise CommandError(b"ERR CLUSTER RESET can't be called with master nodes containing keys")
    resetting.reset(core, mode == b"hard")
    client.reply.ok()


# -- epochs and failover ------------------------------------------------------------------------------------


def bumpepoch(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    word = b"BUMPED" if epochs.bump(core) else b"STILL"
    client.reply.simple(b"%b %d" % (word, core.state.myself.config_epoch))


def set_config_epoch(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    state = core.state
    epoch: i64 = integer_argument(argv[2])
    if epoch < 0:
        raise CommandError(b"ERR Invalid config epoch specified: %d" % epoch)
    if len(state.order) > 1:
        text = b"ERR The user can assign a config epoch only when the node does not know any other node."
        raise CommandError(text)
    if state.myself.config_epoch != 0:
        raise CommandError(b"ERR Node config epoch is already non-zero")
    state.myself.config_epoch = epoch
    state.current_epoch = max(state.current_epoch, epoch)
    core.log(LOG_WARNING, b"configEpoch set to %d via CLUSTER SET-CONFIG-EPOCH" % epoch)
    core.changed()
    client.reply.ok()


def failover(client: Caller, argv: list[bytes]) -> None:
    """FAILOVER [FORCE | TAKEOVER]"""
    core = core_of(client)
    if len(argv) == 5 and argv[3].lower() == b"replicaid" and client.is_replay_source:
        # A Valkey primary that shuts down names its successor in the replication stream.
        if argv[4] == core.state.myself.node_id and core.state.myself.primary is not None:
            manual_failover.begin(core, True)
        client.reply.ok()
        return
    check_length(argv, 3)
    how = argv[2].lower() if len(argv) == 3 else b""
    if how not in (b"", b"force", b"takeover"):
        raise CommandError(SYNTAX)
    manual_failover.request(core, how)
    client.reply.ok()


def saveconfig(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    try:
        core.backend.save()
    except OSError as error:
        reason = (error.strerror or str(error)).encode()
        raise CommandError(b"ERR error saving the cluster node config: " + reason) from None
    client.reply.ok()


# -- reading from replicas, and moving slots ----------------------------------------------------------------


def readonly(client: Caller, argv: list[bytes]) -> None:
    if client.engine.forwarding.send_back(client):
        return
    if not (client.limits.compat.standalone_redirects or client.engine.forwarding.is_on):
        core_of(client)
    client.reads_replica = True
    client.reply.ok()


def readwrite(client: Caller, argv: list[bytes]) -> None:
    if not (client.limits.compat.standalone_redirects or client.engine.forwarding.is_on):
        core_of(client)
    client.reads_replica = False
    client.reply.ok()


def asking(client: Caller, argv: list[bytes]) -> None:
    """Let the client's next command use a slot that this node still imports."""
    core_of(client)
    client.set_flag(CLIENT_ASKING, True)
    client.reply.ok()


# By subcommand or command name.
HANDLERS: Final[dict[bytes, Handler]] = {
    b"addslots": addslots,
    b"addslotsrange": addslotsrange,
    b"bumpepoch": bumpepoch,
    b"cancelslotmigrations": cancelslotmigrations,
    b"count-failure-reports": count_failure_reports,
    b"countkeysinslot": countkeysinslot,
    b"delslots": delslots,
    b"delslotsrange": delslotsrange,
    b"failover": failover,
    b"flushslot": flushslot,
    b"flushslots": flushslots,
    b"forget": forget,
    b"getkeysinslot": getkeysinslot,
    b"getslotmigrations": getslotmigrations,
    b"help": help_text,
    b"info": info,
    b"keyslot": keyslot,
    b"links": links,
    b"meet": meet,
    b"migrateslots": migrateslots,
    b"migration": migration,
    b"myid": myid,
    b"myshardid": myshardid,
    b"nodes": nodes,
    b"replicas": replicas,
    b"replicate": replicate,
    b"reset": reset,
    b"saveconfig": saveconfig,
    b"set-config-epoch": set_config_epoch,
    b"setslot": setslot,
    b"shards": shards,
    b"slaves": replicas,
    b"slot-stats": slot_stats,
    b"slots": slots,
    b"syncslots": syncslots,
    b"clusterscan": clusterscan,
    b"trimslots": trimslots,
    b"readonly": readonly,
    b"readwrite": readwrite,
    b"asking": asking,
}
