"""What `gossamer doctor` asks the servers. Changes nothing, and must not know what the answers mean.

Invariant: all servers are asked at the same time, and each step has a time limit. A step that does not end in time is
noted in `Evidence.unanswered`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from gossamer.ops.admin.group_files import MemberFiles, member_files
from gossamer.ops.admin.replication_login import refused_by_shards, stale_logins
from gossamer.ops.common import runtime
from gossamer.ops.common.acl_rules import is_own
from gossamer.ops.common.channel import TUNNEL_TIMEOUT_S
from gossamer.ops.common.client import Connection, Refused, Unreachable, encode, text_of
from gossamer.ops.common.discovery import Connect, DiscoveredNode, as_list, nodes_mentioning
from gossamer.ops.common.errors import TIMEOUTS, ErrorCause
from gossamer.ops.common.parallel import GrowingPool, in_parallel
from gossamer.ops.common.passwords import current
from gossamer.ops.common.refusals import lacks_quorum
from gossamer.ops.common.reports import Report
from gossamer.ops.common.suppress import SuppressIf
from gossamer.ops.common.system_nodes import InspectedServer
from gossamer.ops.common.targets import Access, Address, Target, parse_address
from gossamer.ops.data.server_info import ACROSS_SHARDS
from gossamer.ops.diagnosis.acl_users import may_use_all_keys
from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.doctor.key_evidence import add_surveys
from gossamer.ops.doctor.overload import OverloadWatch
from gossamer.ops.doctor.twins import TwinSearch
from gossamer.ops.sampling.client_list import NEAR_LIMIT
from gossamer.ops.sampling.followed import FollowedSystem
from gossamer.ops.sampling.local_host import (
    ESTABLISHED,
    HostFacts,
    Socket,
    connection_holders,
    facts_of,
    is_local,
    other_listeners,
    process_of,
    reached_file_limit,
    silent_facts,
    sockets_at,
    sockets_of,
)
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.monitor_link import MonitorLink
from gossamer.ops.sampling.patience import connect_briefly, is_stall
from gossamer.ops.sampling.probes import REFUSAL
from gossamer.ops.sampling.samples import PATIENCE_S, PRIMARY, SENTINEL, SLOW, UNKNOWN, NodeSample, Sample
from gossamer.ops.sampling.standby_view import STANDBY, store
from gossamer.ops.sampling.standby_watch import SiteWatch, first_primary, has_copying_client, is_default_user
from gossamer.ops.standby.status import StatusReader
from gossamer.resp.reply_reader import ErrorReply

LOOKS: Final = 5  # for twins, between two samples
PAUSES: Final = 2  # between the samples
STEP_S: Final = 2.0
SITE_S: Final = 10.0  # for the status of a standby site, which takes many round trips
STEP_S_PER_SERVER: Final = 0.05  # for our own work
WAITS: Final = 5  # for one sample of a slow server, which may need a login and a discovery first
INSPECTION_TRIPS: Final = 6
SLOT_ATTEMPTS: Final = 3  # to connect to a server that has reached maxclients
SLOT_PAUSE_S: Final = 0.2
PAUSE_TEST_S: Final = 0.5
FULL_TEST_S: Final = 0.5
FULL_REPLY: Final = b"-ERR max number of clients"  # Gossamer sends it as plain text
WRONG_PASSWORD: Final = ErrorReply(b"WRONGPASS ACL LIST does not have this password")


@dataclass
class Collection:
    """All that one run of the doctor has learned."""

    samples: list[Sample]
    evidence: Evidence = field(default_factory=Evidence)


@dataclass
class Inspection:
    """What one server tells beyond its samples."""

    settings: Report | None = None
    users: list[str] | None = None
    open_slots: list[int] | None = None
    files: dict[str, MemberFiles] = field(default_factory=dict)
    has_shared_indexes: bool = False
    is_open: bool | None = False
    refuses_config: bool = False


def collect_evidence(
    targets: list[Target],
    connect: Connect,
    interval_s: float,
    expects_standby: bool = False,
    tell: Callable[[str], None] = lambda _: None,
) -> Collection:
    with closing(Monitor(targets, STEP_S, is_thorough=True)) as monitor:
        twins = TwinSearch(monitor, connect)
        collection = watch(monitor, twins, interval_s, OverloadWatch(monitor, tell))
        evidence, sample = collection.evidence, collection.samples[-1]
        evidence.undiscovered = {
            each.name: monitor.undiscovered[each.name]
            for each in monitor.systems
            if not each.kind and each.name in monitor.undiscovered
        }
        indexed = inspect_servers(monitor, sample, evidence, connect)
        check_systems(monitor, sample, evidence, twins, indexed, connect)
        read_sites(monitor, sample, evidence, expects_standby)
        read_host(monitor, collection)
        return collection


def pause(seconds: float) -> None:
    runtime.sleep(max(0.0, seconds))


def awaited(sample: Sample, paused: Mapping[str, bool]) -> set[str]:
    """The servers from which an answer can be expected."""
    return {
        node.address
        for node in sample.nodes
        if node.fields or (node.state == SLOW and node.silent_s < PATIENCE_S and not paused.get(node.address))
    }


def patient_sample(monitor: Monitor, paused: dict[str, bool], overloads: OverloadWatch) -> Sample:
    """A sample that has the slow servers too. Adds to `paused` whether they are."""
    sample = monitor.poll()
    for _ in range(WAITS):
        slow = [node.address for node in sample.nodes if node.state == SLOW]
        untested = [address for address in slow if address not in paused]
        paused.update(zip(untested, in_parallel(is_paused, map(monitor.find, untested)), strict=True))
        expected = awaited(sample, paused)
        overloads.add([node for node in sample.nodes if node.address in expected])
        is_complete = expected.isdisjoint(slow) and not any(map(monitor.is_stalled, monitor.systems))
        if is_complete or not monitor.wait_for(expected):
            break
        sample = monitor.poll()
    overloads.mark_working(sample)
    return sample


def watch(monitor: Monitor, twins: TwinSearch, interval_s: float, overloads: OverloadWatch) -> Collection:
    """Take the samples. The time that is spent waiting for a server that hangs counts towards the interval."""
    paused: dict[str, bool] = {}
    first = first_sample(monitor, paused, overloads)
    samples = [first]
    answered_at = max((node.at for node in first.nodes if node.fields), default=0.0)
    waited_s = max(0.0, runtime.unix_time() - answered_at) if answered_at else 0
    began, pause_s = runtime.monotonic() - waited_s, interval_s / PAUSES
    is_reachable = answered_at or any(each.reached_at for each in first.systems)
    for number in range(PAUSES if is_reachable else 0):
        monitor.time_round_trips(pause_s / 2)
        look_for_twins(twins, began + number * pause_s, pause_s)
        sample = patient_sample(monitor, paused, overloads)
        if number == PAUSES - 1:
            monitor.wait_for(awaited(sample, paused))  # the next steps need their connections
            add_surveys(monitor, first, sample)
        samples.append(sample)
    last = samples[-1]
    evidence = Evidence(
        is_collected=True,
        written_bytes=write_rates(first, last),
        paused=[node.address for node in last.nodes if paused.get(node.address) and not node.fields],
        overloads=overloads.overloads(last),
    )
    return Collection(samples, evidence)


def first_sample(monitor: Monitor, paused: dict[str, bool], overloads: OverloadWatch) -> Sample:
    """Take a sample, and a few more while all servers are at maxclients."""
    sample = patient_sample(monitor, paused, overloads)
    for _ in range(SLOT_ATTEMPTS):
        if sample.nodes and all(node.cause is ErrorCause.FULL for node in sample.nodes):
            runtime.sleep(SLOT_PAUSE_S)
            sample = patient_sample(monitor, paused, overloads)
    return sample


def look_for_twins(twins: TwinSearch, began: float, pause_s: float) -> None:
    """Spread the looks over the pause between two samples."""
    looks_until = runtime.monotonic() + STEP_S
    for look in range(LOOKS):
        if runtime.monotonic() < looks_until:
            twins.look()
        pause(began + (look + 1) * pause_s / LOOKS - runtime.monotonic())


def write_rates(first: Sample, last: Sample) -> dict[str, float]:
    """The bytes per second by which each server's replication stream has grown."""
    rates, earlier = {}, {node.address: node for node in first.nodes if node.fields}
    for node in last.nodes:
        if (before := earlier.get(node.address)) is not None and node.fields and node.at > before.at:
            if (written := node.growth_since(before, "master_repl_offset")) is not None:
                rates[node.address] = max(0.0, written) / (node.at - before.at)
    return rates


def in_time[Result](
    monitor: Monitor,
    evidence: Evidence,
    what: str,
    steps: Mapping[str, Callable[[], Result]],
    step_s: float = 0.0,
) -> dict[str, Result]:
    """Run the steps, each named by its server or system, and return the results of those that end in time."""
    accesses = [system.target.access for system in monitor.systems]
    pool = GrowingPool(accesses)
    futures = {where: pool.submit(step) for where, step in steps.items()}
    limit_s = TUNNEL_TIMEOUT_S if any(access.via for access in accesses) else step_s or STEP_S
    done = runtime.wait_for_futures(futures.values(), limit_s + STEP_S_PER_SERVER * len(monitor.links))
    pool.cancel_waiting()
    evidence.unanswered += [(where, what) for where, future in futures.items() if future not in done]
    return {where: future.result() for where, future in futures.items() if future in done}


def inspect_servers(monitor: Monitor, sample: Sample, evidence: Evidence, connect: Connect) -> set[str]:
    """Ask each server for its settings and users. Returns the cluster nodes that have search indexes."""
    nodes = {node.address: node for node in sample.nodes}
    in_clusters = monitor.cluster_addresses()
    steps: dict[str, Callable[[], Inspection]] = {
        str(address): partial(inspect, link, nodes[str(address)], address in in_clusters, connect)
        for address, link in monitor.links.items()
        if link.connection is not None and str(address) in nodes and nodes[str(address)].fields
        if nodes[str(address)].role != SENTINEL
    }
    limit_s = PATIENCE_S + INSPECTION_TRIPS * max(
        (node.answer_ms / 1000 for node in nodes.values()), default=0
    )
    inspections = in_time(monitor, evidence, "the settings and the users", steps, limit_s)
    for address, found in inspections.items():
        add_inspection(evidence, address, found)
    return {address for address, found in inspections.items() if found.has_shared_indexes}


def add_inspection(evidence: Evidence, address: str, found: Inspection) -> None:
    if found.settings is not None:
        evidence.settings[address] = found.settings
    if found.users is not None:
        evidence.users[address] = found.users
    if found.open_slots is not None:
        evidence.open_slots[address] = found.open_slots
    evidence.files |= found.files
    if found.is_open:
        evidence.passwordless.append(address)
    if found.refuses_config:
        evidence.without_config.append(address)
    if found.is_open is None:
        evidence.unanswered.append((address, "access without a password"))


def inspect(link: MonitorLink, node: NodeSample, is_in_cluster: bool, connect: Connect) -> Inspection:
    assert link.connection is not None
    found, server = Inspection(), InspectedServer(DiscoveredNode(link.address), link.connection)
    with suppress(Unreachable):  # `unchecked` reports both
        try:
            found.settings = server.settings()
        except Refused as refused:
            found.refuses_config = refused.is_denial()
    with suppress(Unreachable):  # `gaps` reports it
        try:
            found.users = [*map(text_of, as_list(server.call("ACL", "LIST")))] or None
        except Refused as refused:
            found.users = [] if refused.is_denial() else None
    if is_in_cluster:
        with suppress(Unreachable):  # the settings are then reported as unchecked
            found.open_slots = open_slots_of(link.connection)
        found.has_shared_indexes = has_shared_indexes(server)
    if node.status.quorum.has_member_key:
        found.files = member_files([server])
    # One more connection could be rejected, or take the place of a client.
    if (node.number("connected_clients") or 0) >= (node.number("maxclients") or 0) * NEAR_LIMIT > 0:
        found.is_open = not link.connection.login[1] and not link.access.tls
    else:
        found.is_open = is_open(
            link.address, link.access, unless_refused({node.address: found.users or []}, connect)
        )
    return found


def is_paused(link: MonitorLink) -> bool:
    """Tell a paused server from a hung one: it refuses a malformed request at once, and holds a valid one back."""
    if link.access.via:  # a tunnel opens with a valid request
        return False
    with (
        suppress(Unreachable),
        Connection(link.address, link.access.without_login(), PAUSE_TEST_S) as connection,
    ):
        connection.send_bytes(encode(["CLIENT"]) + encode(["HELLO"]))
        reply = connection.receive()
        try:
            connection.receive()
        except Unreachable as error:
            is_malformed = isinstance(reply, ErrorReply) and b"number of arguments" in reply.message
            return is_malformed and error.cause in TIMEOUTS
    return False


def check_systems(
    monitor: Monitor,
    sample: Sample,
    evidence: Evidence,
    twins: TwinSearch,
    indexed: set[str],
    connect: Connect,
) -> None:
    """Try the logins with which the servers reach each other, and confirm the twins."""
    with_keys = {node.address for node in sample.nodes if node.status.quorum.has_member_key}
    logins = {address: each for address, each in evidence.settings.items() if address not in with_keys}
    connect = unless_refused(evidence.users, connect)

    def check(system: FollowedSystem) -> Evidence:
        found, access = Evidence(), system.target.access
        shards = [
            replace(shard, replicas=[each for each in shard.replicas if str(each.address) in evidence.users])
            for shard in system.shards
            if str(shard.primary.address) in evidence.users
        ]  # only those that answer
        found.stale_logins += stale_logins(shards, logins, access, connect)
        if indexed.intersection(map(str, system.addresses())):
            found.unable_to_search += refused_by_shards(shards, evidence.settings, access, connect)
        return found

    steps: dict[str, Callable[[], Evidence]] = {each.name: partial(check, each) for each in monitor.systems}
    steps["all systems"] = lambda: Evidence(twins=list(twins.confirmed_twins()))
    for found in in_time(monitor, evidence, "masterauth, or twins", steps).values():
        evidence.stale_logins += found.stale_logins
        evidence.unable_to_search += found.unable_to_search
        evidence.twins += found.twins
    evidence.outsiders += monitor.copies


def read_sites(monitor: Monitor, sample: Sample, evidence: Evidence, are_expected: bool) -> None:
    """Add the status of `gossamer standby` to the last sample."""
    steps = {}

    def read(target: Target, primary: Address | None) -> dict[str, str]:
        with closing(SiteWatch(StatusReader(target, connect_briefly), are_expected)) as site:
            site.read(primary)
            return site.fields

    members = {each.name: [n for n in sample.nodes if n.system == each.name] for each in monitor.systems}
    for system in monitor.systems:
        nodes, target = members[system.name], system.target
        primary = first_primary(system, nodes)
        listed = evidence.users.get(str(primary))
        may_run = partial(may_use_all_keys, listed or [], target.access.user or "default")
        is_site = is_standby_site(nodes, evidence)
        if are_expected or (is_site and (not listed or may_run("hgetall"))):
            steps[system.name] = partial(read, target, None)
        elif is_site:
            store(nodes, {REFUSAL + STANDBY.name: "use the user that `gossamer acl doctor --standby` prints"})
        elif primary and may_look_for_site(target, listed):
            steps[system.name] = partial(read, target, primary)
    for name, fields in in_time(monitor, evidence, STANDBY.subject, steps, SITE_S).items():
        store(members[name], fields)


def is_standby_site(nodes: list[NodeSample], evidence: Evidence) -> bool:
    """Whether a system has a client or a user of `gossamer standby`."""
    users = [line for node in nodes for line in evidence.users.get(node.address, [])]
    return has_copying_client(nodes) or any(
        is_own(line.removeprefix("user ").partition(" ")[0]) for line in users
    )


def may_look_for_site(target: Target, users: list[str] | None) -> bool:
    """Whether our user can look for the state of `gossamer standby` without being denied."""
    if not users:
        return is_default_user(target)
    user = target.access.user or "default"
    return may_use_all_keys(users, user, "memory|usage") and may_use_all_keys(users, user, "hgetall")


def read_host(monitor: Monitor, collection: Collection) -> None:
    """Add to the evidence what this host knows about the servers that run, or should run, on it."""
    evidence = collection.evidence
    ports = {str(address): address.port for address, link in monitor.links.items() if not link.access.via}
    nodes = [node for node in collection.samples[-1].nodes if ports.get(node.address)]
    sockets = sockets_at(set(ports.values()))
    steps: dict[str, Callable[[], HostFacts]] = {}
    for node in nodes:
        if node.cause is ErrorCause.TLS and is_full(node, sockets):
            node.cause, node.problem = ErrorCause.FULL, "it closes new connections before the TLS handshake"
        if process := process_of(node, sockets):
            steps[node.address] = partial(facts_of, node, process)
        elif node.cause is ErrorCause.FULL:
            evidence.connection_holders[node.address] = connection_holders(node, sockets)
            if limit := reached_file_limit(node, sockets):
                evidence.file_limits[node.address] = limit
    evidence.hosts = in_time(monitor, evidence, "the log", steps) if steps else {}
    silent = [node for node in nodes if node.cause is ErrorCause.REFUSED or node.state == SLOW]
    read_silent_servers(monitor, collection, silent, sockets)


def is_full(node: NodeSample, sockets: list[Socket]) -> bool:
    """Whether a TLS server on this host is at maxclients, which it cannot say, because it begins no handshake.

    It then holds connections, and closes a new one on which nothing was sent.
    """
    if not sockets_of(node, sockets, ESTABLISHED):
        return False
    address = parse_address(node.address)
    try:
        with closing(runtime.connect(address.host, address.port, FULL_TEST_S)) as connection:
            connection.settimeout(FULL_TEST_S)
            return connection.recv(len(FULL_REPLY)) in (b"", FULL_REPLY)
    except OSError as error:  # after a timeout, the server has accepted the connection
        return isinstance(error, ConnectionResetError)


def read_silent_servers(
    monitor: Monitor, collection: Collection, nodes: list[NodeSample], sockets: list[Socket]
) -> None:
    """Find out whether these servers listen at another address. If not, look for their processes and logs."""
    evidence, known = collection.evidence, set(map(str, monitor.links))
    steps: dict[str, Callable[[], HostFacts]] = {}
    for node in nodes:
        others = known - aliases_of(node, collection.samples[-1])
        if node.cause is ErrorCause.REFUSED and (listeners := other_listeners(node, sockets, others)):
            evidence.other_listeners[node.address] = listeners
        elif is_local(parse_address(node.address).host):
            steps[node.address] = partial(silent_facts, node, sockets)
    evidence.silent_hosts = in_time(monitor, evidence, "the log", steps) if steps else {}
    running = {address for address, facts in evidence.silent_hosts.items() if facts.process_id}
    for node in nodes:
        if node.address in running or node.address in evidence.other_listeners:
            node.sign_of_life = node.sign_of_life or UNKNOWN


def aliases_of(silent: NodeSample, sample: Sample) -> set[str]:
    """The addresses of the primaries that answer with the replication ID which the replicas of this server have."""
    replicas = [node for node in sample.nodes if str(node.status.primary) == silent.address]
    ids = {node.fields.get("master_replid") for node in replicas} - {None}
    return {
        node.address
        for node in sample.nodes
        if node.role == PRIMARY and node.fields.get("master_replid") in ids
    }


def unless_refused(users: Mapping[str, list[str]], connect: Connect) -> Connect:
    """Spare a server the logins that its ACL LIST shows to fail: it would count and log them as an application's."""

    def connect_unless_refused(address: Address, access: Access) -> Connection:
        start = f"user {access.user or 'default'} "
        rules = next((line.split(" ") for line in users.get(str(address), ()) if line.startswith(start)), [])
        hashes = {rule[1:] for rule in rules[2:] if rule.startswith("#")}
        password = current(access.password).encode("utf-8", "surrogateescape")
        if hashes and hashlib.sha256(password).hexdigest() not in hashes:
            raise Refused(address, WRONG_PASSWORD)
        return connect(address, access)

    return connect_unless_refused


def has_shared_indexes(server: InspectedServer) -> bool:
    with suppress(Refused, Unreachable):  # the monitor reports a node that does not answer INFO
        fields = server.info("modules")
        return fields.get(ACROSS_SHARDS) == "1" and fields.get("search_number_of_indexes") != "0"
    return False


def open_slots_of(connection: Connection) -> list[int]:
    """The migrating and importing slots of one node. A node reports only its own."""
    with SuppressIf(Refused, lambda error: error.code() in ("LOADING", "BUSY")):
        nodes = nodes_mentioning(connection, "myself")
        return sorted({slot for node in nodes for slot in (*node.migrating, *node.importing)})
    return []


def is_open(address: Address, access: Access, connect: Connect) -> bool | None:
    """Whether the server accepts commands without a password; None if it is too slow to tell."""
    try:
        with connect(address, access.without_login()) as connection:
            connection.call("PING")
    except Refused as error:
        return lacks_quorum(error.error.message) or error.code() == "GUARDED"
    except Unreachable as error:
        return None if is_stall(error) else False
    return True
