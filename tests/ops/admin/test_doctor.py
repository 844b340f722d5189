"""The doctor reports each risk with its remedy, and nothing about a healthy system."""

from __future__ import annotations

import pytest

from gossamer.ops.diagnosis.evidence import Evidence
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding
from gossamer.ops.doctor.collection import Collection
from gossamer.ops.doctor.examination import examine
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample, Sample, SystemSample

MB = 1 << 20
SETTINGS = {"save": "3600 1", "appendonly": "no", "bind": "* -::*", "protected-mode": "no"}
HEALTHY = {
    "maxmemory": 100 * MB, "used_memory": 50 * MB, "used_memory_rss": 60 * MB, "total_system_memory": 1000 * MB,
    "repl_backlog_size": 64 * MB, "uptime_in_seconds": 1000, "connected_slaves": 1, "master_link_status": "up",
    "rdb_last_bgsave_status": "ok", "aof_last_write_status": "ok", "rejected_connections": 0,
    "total_net_repl_input_bytes": 0,
}  # fmt: skip


def node(address: str, role: str, **fields: object) -> NodeSample:
    given = {"run_id": address, "role": "master" if role == PRIMARY else "slave", **HEALTHY, **fields}
    return NodeSample(address, "s", 1, role, fields={name: str(value) for name, value in given.items()})


def findings(
    *nodes: NodeSample,
    kind: str = "sentinel",
    settings: dict[str, str] | None = None,
    written_bytes: float = 0.0,
    is_open: bool = False,
) -> dict[str, Finding]:
    sample = Sample(1.0, [SystemSample("s", kind)], list(nodes))
    addresses = [found.address for found in nodes]
    evidence = Evidence(
        settings={address: SETTINGS | (settings or {}) for address in addresses},
        written_bytes={address: written_bytes for address in addresses},
        passwordless=addresses if is_open else [],
    )
    return {finding.kind: finding for finding in examine(Collection([sample], evidence)).findings}


def test_a_healthy_system_has_no_findings() -> None:
    assert findings(node("a:1", PRIMARY), node("b:1", REPLICA)) == {}


@pytest.mark.parametrize(
    ("kind", "severity", "fields"),
    [
        ("no-maxmemory", WARNING, {"maxmemory": 0}),
        ("no-room-to-fork", WARNING, {"maxmemory": 600 * MB}),
        ("slow-fork", WARNING, {"latest_fork_usec": 900_000}),
        ("persistence", CRITICAL, {"rdb_last_bgsave_status": "err"}),
    ],
)
def test_a_servers_info_is_evaluated(kind: str, severity: str, fields: dict[str, object]) -> None:
    found = findings(node("a:1", PRIMARY, **fields), node("b:1", REPLICA))
    assert list(found) == [kind] and found[kind].severity == severity
    assert found[kind].where.startswith("a") and found[kind].remedy()


@pytest.mark.parametrize("method", ["auto", "fork", "forkless"])
def test_only_a_server_that_always_forks_needs_room_for_a_second_copy(method):
    nodes = node("a:1", PRIMARY, maxmemory=600 * MB), node("b:1", REPLICA)
    found = findings(*nodes, settings={"bgsave-default-method": method})
    assert ("no-room-to-fork" in found) == (method == "fork")


@pytest.mark.parametrize(("method", "needs_room"), [("auto", False), ("fork", True), (None, True)])
def test_a_memory_limit_leaves_room_for_a_fork_only_if_the_server_needs_it(method, needs_room):
    settings = {"bgsave-default-method": method} if method else {}
    found = findings(node("a:1", PRIMARY, maxmemory=0), settings=settings)
    assert ("fork" in found["no-maxmemory"].remedy()) == needs_room


@pytest.mark.parametrize("config_file", ["", "/etc/redis.conf"])
def test_a_risk_of_all_servers_has_one_command_that_also_works_without_a_file(config_file):
    nodes = node("a:1", PRIMARY, config_file="/etc/redis.conf"), node("b:1", REPLICA, config_file=config_file)
    found = findings(*nodes, is_open=True)["no-password"]
    command = 'gossamer config set a:1 masterauth "${NEW_PASSWORD:?}" requirepass "${NEW_PASSWORD:?}"'
    assert found.where == "a:1, b:1"
    assert found.steps[0].command.line() == command + ("" if config_file else " --allow-unsaved")
    assert ("command line" in found.remedy()) == (not config_file)


def test_a_backlog_is_measured_in_seconds() -> None:
    pair = node("a:1", PRIMARY), node("b:1", REPLICA)
    assert "short-backlog" not in findings(*pair, written_bytes=1 * MB)
    found = findings(*pair, written_bytes=8 * MB)["short-backlog"]
    assert found.severity == "notice"  # the rate may be that of a burst
    assert found.text == "The backlog lasts 8 s" and "maxmemory (100.0 MiB) has no room" in found.why
    for limit, minutes, size in ((0, 5, "2400mb"), (4000 * MB, 2, "1000mb")):
        advice = f"last {minutes} min: `gossamer config set a:1 repl-backlog-size {size}`"
        roomy = node("a:1", PRIMARY, maxmemory=limit)
        assert advice in findings(roomy, pair[1], written_bytes=8 * MB)["short-backlog"].remedy()


def test_a_group_keeps_more_than_its_backlog_but_only_for_members() -> None:
    primary = node("a:1", PRIMARY, repl_backlog_size=MB, group_state="leading")
    member = node("b:1", REPLICA, group_state="following")
    assert "short-backlog" not in findings(primary, member, written_bytes=MB)
    assert findings(primary, member, written_bytes=8 * MB)["short-backlog"].text == "The backlog lasts 8 s"
    assert "short-backlog" in findings(primary, member, node("c:1", REPLICA), written_bytes=MB)
    primary = node("a:1", PRIMARY, group_state="leading", repl_backlog_disk_limit=1024 * MB)
    assert "short-backlog" not in findings(primary, member, written_bytes=8 * MB)
    assert "disk-size 9000mb" in findings(primary, member, written_bytes=30 * MB)["short-backlog"].remedy()


def test_a_past_bulk_load_is_no_rate_of_writes() -> None:
    primary = node("a:1", PRIMARY, master_repl_offset=9000 * MB, total_net_repl_output_bytes=9000 * MB)
    assert "short-backlog" not in findings(primary, node("b:1", REPLICA))


def test_copies_on_one_host_give_no_redundancy() -> None:
    assert "same-host" in findings(node("a:1", PRIMARY), node("a:2", REPLICA))
    assert "same-host" not in findings(node("a:1", PRIMARY), node("a:2", REPLICA), node("b:1", REPLICA))


def on_nodes(machines: str, members: int = 0) -> dict[str, Finding]:
    """The findings for pods on these nodes, of which the first form a quorum. `?` refuses CONFIG GET."""
    listed = {f"quorum_member{n}": f"id=m{n},address=pod-{n}.svc:1,state=online" for n in range(members)}
    nodes = [
        node(f"10.0.0.{n}:1", REPLICA if n else PRIMARY, quorum_id=f"m{n}", **listed)
        for n in range(len(machines))
    ]
    settings = {
        each.address: SETTINGS | {"cluster-announce-human-nodename": f"pod-{n}_on_{machines[n]}"}
        for n, each in enumerate(nodes)
        if machines[n] != "?"
    }
    sample = Sample(1.0, [SystemSample("s", "sentinel")], nodes)
    return {
        each.kind: each
        for each in examine(Collection([sample], Evidence(settings=settings))).findings
        if "same-host" in each.kind
    }


@pytest.mark.parametrize(
    ("machines", "members", "kinds"),
    [
        ("aa", 0, ["same-host"]),
        ("aab", 0, []),
        ("??", 0, []),
        ("abc", 3, []),
        ("a??", 3, []),
        ("aaa", 3, ["same-host"]),
        ("abb", 3, ["quorum-same-host"]),
        ("aa?", 3, ["quorum-same-host"]),
        ("aaab", 3, ["quorum-same-host"]),  # the replica on b is no member
        ("aabbc", 5, []),
        ("aabc", 4, ["quorum-same-host"]),
    ],
)
def test_pods_are_compared_by_their_nodes(machines: str, members: int, kinds: list[str]) -> None:
    assert list(on_nodes(machines, members)) == kinds


@pytest.mark.parametrize(
    ("shards", "is_found"),
    [("ab bc ca", False), ("ab ac ba", True), ("ab ab ba ba", True), ("aa aa aa", False), ("a a b", False)],
)
def test_a_host_with_the_deciding_votes_of_a_cluster_is_found(shards: str, is_found: bool) -> None:
    nodes = []
    for shard, hosts in enumerate(shards.split(), 1):
        for number, host in enumerate(hosts):
            nodes.append(node(f"{host}:{shard}{number}", REPLICA if number else PRIMARY))
            nodes[-1].shard, nodes[-1].slots = shard, [] if number else [(shard, shard)]
    assert ("primaries-same-host" in findings(*nodes, kind="cluster")) == is_found


def test_the_pod_to_move_is_named() -> None:
    found = on_nodes("aba", 3)["quorum-same-host"]
    assert found.severity == WARNING and found.why == "2 of the 3 members are on the node a: pod-0, pod-2."
    assert found.remedy().endswith("delete the pod pod-2.")


def test_a_primary_without_persistence_is_more_severe_than_a_cache() -> None:
    off = {"save": ""}
    pair = findings(node("a:1", PRIMARY), node("b:1", REPLICA), settings=off)
    assert pair["persistence-off"].where == "b:1" or pair["persistence-off"].severity == CRITICAL
    alone = findings(node("a:1", PRIMARY, connected_slaves=0), kind="single", settings=off)
    assert alone["persistence-off"].severity == WARNING


@pytest.mark.parametrize(("make", "severity"), [({}, CRITICAL), ({"gossamer_version": "0.8.0"}, WARNING)])
def test_only_a_gossamer_cluster_primary_does_not_empty_its_replicas(make, severity) -> None:
    found = findings(node("a:1", PRIMARY, cluster_enabled=1, **make), kind="cluster", settings={"save": ""})
    assert found["persistence-off"].severity == severity


def test_a_missing_password_is_severe_on_a_public_address() -> None:
    pair = node("a:1", PRIMARY), node("b:1", REPLICA)
    assert findings(*pair, is_open=True)["no-password"].severity == CRITICAL
    assert (
        findings(*pair, is_open=True, settings={"bind": "127.0.0.1 -::1"})["no-password"].severity == NOTICE
    )


def test_the_same_finding_names_all_its_servers_once() -> None:
    found = findings(node("a:1", PRIMARY, maxmemory=0), node("b:1", REPLICA, maxmemory=0))
    assert found["no-maxmemory"].where == "a:1, b:1"


def test_clock_skew_is_told_apart_from_a_slow_reply() -> None:
    pair = node("a:1", PRIMARY, server_time_usec=10**9), node("b:1", REPLICA, server_time_usec=1040 * 10**6)
    found = findings(*pair)["clock-skew"]
    assert found.where == "b:1" and "40 s ahead" in found.text
    pair[0].answer_ms = 39_500
    assert findings(*pair) == {}


@pytest.mark.parametrize("shards", [1, 2, 3])
def test_a_cluster_of_one_or_two_shards_needs_voters(shards: int) -> None:
    nodes = [node(f"{role}{number}:1", role) for number in range(shards) for role in (PRIMARY, REPLICA)]
    for number, primary in enumerate(nodes[::2]):
        primary.slots = [(number, number)]
    assert ("no-failover" in findings(*nodes, kind="cluster")) == (shards < 3)
    assert "no-failover" not in findings(*nodes, kind="cluster", settings={"cluster-voters": "a,b,c"})


def test_a_quorum_is_not_advised_to_force_a_failover() -> None:
    primary = node("a:1", PRIMARY, quorum_state="serving", quorum_group="g")
    assert "--force" not in findings(primary, node("b:1", REPLICA), kind="replication")["no-sentinel"].why


@pytest.mark.parametrize("primary", [node("a:1", PRIMARY), NodeSample("a:1", "s", 1, problem="Refused")])
@pytest.mark.parametrize("is_syncing", [0, 1])
def test_a_missing_link_is_no_reason_to_suspect_a_password(primary: NodeSample, is_syncing: int) -> None:
    replica = node("b:1", REPLICA, master_link_status="down", master_sync_in_progress=is_syncing)
    found = findings(primary, replica)
    assert ("Wait" if is_syncing else "log says why") in found["cut-off"].remedy()
    assert not any("masterauth" in finding.remedy() for finding in found.values())


def test_a_server_that_a_group_keeps_refusing_is_reported() -> None:
    member = {"quorum_state": "serving", "group_state": "leading"}
    assert "group-refused" not in findings(node("a:1", PRIMARY, **member))
    found = findings(node("a:1", PRIMARY, **member, group_refused_hosts="10.0.0.9"))["group-refused"]
    assert found.severity == WARNING
    assert "10.0.0.9" in found.text
