"""`gossamer pod test`: whether a Helm release works for a client, with the Secret as it is now."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.cluster.host_loss import ELECTION_REMEDY, Place, announced_place, election_risks, risks
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable, pairs, text_of
from gossamer.ops.common.discovery import parse_nodes, read_cluster
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.refusals import is_from_standby
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Stop
from gossamer.ops.common.stalls import StatusLog
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.waiting import attempts
from gossamer.ops.kubernetes.credentials import Credentials, rule_words
from gossamer.ops.kubernetes.decisions import Peer
from gossamer.ops.kubernetes.peers import Observer, with_status
from gossamer.ops.kubernetes.release import Release, ReleaseError, connect, log

RETRY_S: Final = 2.0
KEY_TTL_MS: Final = 10_000
NO_FAILOVER: Final = "WARNING: No failover would follow the loss of one node."


@dataclass(frozen=True)
class CheckedServer:
    """A server that has passed its own checks."""

    place: Place
    shard: str  # in a cluster, the node ID of its primary
    is_primary: bool
    quorum: QuorumStatus


def write_and_read(connection: Connection, slots: range | None = None) -> bool:
    """Returns False in a standby site, which can only be read."""
    token = runtime.token_hex(8).encode()
    names = (b"gossamer:test:%b:%d" % (token, number) for number in itertools.count())
    key = next(name for name in names if slots is None or key_slot(name) in slots)
    try:
        connection.call("SET", key, token, "PX", KEY_TTL_MS)
    except Refused as error:
        if not is_from_standby(error.error.message):
            raise
        connection.call("GET", key)
        return False
    if connection.call("GET", key) != token:
        raise Stop(f"{connection.address} did not return what was written")
    connection.call("DEL", key)
    return True


def check_rules(connection: Connection, name: str, rules: str) -> None:
    """Compare a user's permissions with those of a temporary user, which has the same rules and cannot log in."""

    def permissions(user: str) -> list[object]:
        fields = pairs(connection.call("ACL", "GETUSER", user) or [])
        return [value for field, value in fields.items() if field not in ("flags", "passwords")]

    model = f"gossamer.test.{runtime.token_hex(4)}"
    try:
        connection.call("ACL", "SETUSER", model, "reset", *rule_words(rules), "off")
    except Refused as error:
        if b"ACL SETUSER" not in error.error.message:
            raise
        raise ReleaseError(f"the rules of the user {name} are not valid: {error}") from None
    try:
        if permissions(name) != permissions(model):
            raise Stop(f"{connection.address} does not have the rules of the user {name}")
    finally:
        connection.call("ACL", "DELUSER", model)


def check_server(release: Release, connection: Connection) -> CheckedServer:
    status = status_of(connection)
    peer = with_status(Peer(""), status)
    if peer.role != "master" and not peer.is_in_sync:
        raise Stop(f"{connection.address} is not in sync")
    if peer.durability != release.durability() or status.quorum.state == "pending":
        raise Stop(f"{connection.address} has not switched to durability {release.durability()}")
    for name, rules in release.setting("users").items():
        check_rules(connection, name, rules)
    shard = shard_of(connection) if release.topology == "cluster" else ""
    return CheckedServer(announced_place(connection), shard, status.is_primary, status.quorum)


def shard_of(connection: Connection) -> str:
    nodes = parse_nodes(text_of(connection.call("CLUSTER", "NODES")), connection.address)
    return next(node.primary or node.node_id for node in nodes if "myself" in node.flags)


def check_members(servers: Sequence[CheckedServer]) -> None:
    """Check that the quorum consists of exactly these servers, which means that a scaling has ended."""
    status = next((server.quorum for server in servers if server.quorum.is_serving), None)
    if status is None:
        raise Stop("the quorum has no primary that serves")
    if status.offline() or status.member_ids() != {server.quorum.member_id for server in servers}:
        raise Stop(
            f"the quorum does not consist of the release's {number_of(len(servers), 'server')}: {status.summary()}"
        )


def placement_warnings(servers: Sequence[CheckedServer]) -> Iterator[str]:
    """A line for each Kubernetes node whose loss would stop a shard."""
    shards = []
    for shard in dict.fromkeys(server.shard for server in servers):
        own = sorted((each for each in servers if each.shard == shard), key=lambda each: not each.is_primary)
        what = f"servers of the shard of {own[0].place.name}" if shard else "servers"
        for risk in risks([each.place for each in own], needs_majority=bool(own[0].quorum.state)):
            yield f"WARNING: The loss of one node would stop writes. {risk.describe(what)} {risk.remedy()}"
        shards.append([each.place for each in own])
    for risk in election_risks(shards):
        yield f"{NO_FAILOVER} {risk.describe('primaries')} {ELECTION_REMEDY}"


def sentinel_warnings(release: Release) -> Iterator[str]:
    """A line for each Kubernetes node whose loss would leave no majority of the Sentinels."""
    peers = Observer(Credentials(release)).pods(release.sentinel_addresses())
    places = [Place(name.partition(".")[0], peer.node if peer else "", True) for name, peer in peers.items()]
    for risk in risks(places, needs_majority=True):
        yield f"{NO_FAILOVER} {risk.describe('Sentinels')} {risk.remedy()}"


def check_once(release: Release, service: Address) -> tuple[list[CheckedServer], bool]:
    """Returns the servers, and whether they take writes."""
    credentials = Credentials(release)
    access: Access = replace(credentials.access(), user="")
    servers = []
    addresses = release.server_addresses() + release.sentinel_addresses()
    for peer in Observer(credentials).pods(addresses).values():
        if peer and peer.is_config_rejected:
            raise Stop(f"{peer.name} has rejected the new configuration: see its log")
    for address in addresses:
        with connect(address, credentials.access()) as connection:
            if address.port == release.servers.port:
                servers.append(check_server(release, connection))
        for name in release.setting("users"):
            password = credentials.passwords(f"USER_{name}")[0]
            connect(address, replace(access, user=name, password=password)).close()
    if release.topology in ("group", "sentinel") and release.durability() == "quorum":
        check_members(servers)
    return servers, check_writes(release, service, access)


def check_writes(release: Release, service: Address, access: Access) -> bool:
    with connect(service, access) as connection:
        if release.topology != "cluster":
            return write_and_read(connection)
        system = read_cluster(connection)
    if system.uncovered_slots():
        raise Stop("not all slots are served")
    written = set()
    for primary in [shard.primary for shard in system.shards if shard.primary.slots]:
        with connect(primary.address, access) as connection:
            written.add(write_and_read(connection, range(primary.slots[0][0], primary.slots[0][1] + 1)))
    if len(written) > 1:
        raise Stop("some shards take writes, and others belong to a standby site")
    return all(written)


def run_test(release: Release, service: Address, wait_s: float) -> int:
    log_problem = StatusLog(log)
    for _ in attempts(wait_s, RETRY_S):
        try:
            servers, takes_writes = check_once(release, service)
        except (Unreachable, Refused, Stop) as error:
            log_problem(f"not yet: {error}")
        else:
            for warning in [*placement_warnings(servers), *sentinel_warnings(release)]:
                print(warning, flush=True)
            state = "takes writes" if takes_writes else "serves reads as a standby site"
            log(f"passed: every pod accepts the passwords, replicas are in sync, and {service} {state}")
            return 0
    log(f"failed after {wait_s:.0f} s")
    return 1
