"""Incidents and look-alikes that are hard to stage with real servers, on samples that are made by hand."""

import json

import pytest

from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.discovery import System, parse_nodes, shards_of
from gossamer.ops.common.targets import Address, parse_target
from gossamer.ops.diagnosis.actions import Start, Stop
from gossamer.ops.diagnosis.registry import KINDS
from gossamer.ops.sampling.followed import Answer, FollowedSystem
from gossamer.ops.sampling.samples import REPLICA, SENTINEL, Sample
from gossamer.ops.screens.readings import Readings
from support.tools.made_samples import START, down, node, sample

LINKED = {"master_host": "a", "master_port": 1, "master_link_status": "up", "master_replid": "r"}


def problems(nodes_at, kind="replication"):
    """The warnings and critical alerts after three samples, by kind. `nodes_at` takes the second."""
    readings = Readings()
    for second in range(3):
        made = sample(second, *nodes_at(second))
        made.systems[0].kind, made.systems[0].primary_name = kind, "orders"
        alerts = readings.add_sample(made).alerts
    assert all(
        alert.remedy() and alert.kind in (*KINDS, "down") for alert in alerts if alert.kind != "failover"
    )
    return {alert.kind: alert for alert in alerts if alert.severity != "notice"}


OVERFLOWED_DISK = {"client_output_buffer_limit_disconnections": 3, "repl_backlog_disk_limit": 1 << 30}


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [
        (
            {"rdb_last_bgsave_status": "ok", "probe_replication_settings": '{"repl-timeout":"5"}'},
            "repl-timeout 300",
        ),
        ({"client_output_buffer_limit_disconnections": 0}, "log says why"),
        ({}, "Check whether the log of a:1"),  # an old release, which does not count overflows
        (OVERFLOWED_DISK, "repl-backlog-disk-size 4096mb"),
        (OVERFLOWED_DISK | {"repl_backlog_disk_error": "Input/output error"}, "a working disk"),
    ],
)
def test_a_loop_of_full_synchronizations_gets_the_remedy_of_its_cause(fields, remedy):
    def nodes(second):
        replica = node("b:1", REPLICA, **LINKED | {"master_link_status": "down"})
        return node(sync_full=10 + second, **fields), replica

    assert remedy in problems(nodes)["sync-loop"].remedy()


def test_a_replica_that_is_always_a_little_behind_is_not_stalled():
    def nodes(second):
        replica = node("b:1", REPLICA, **LINKED, slave_repl_offset=second * 1000)
        return node(master_replid="r", master_repl_offset=second * 1000 + 5000), replica

    assert problems(nodes) == {}


def test_a_replica_of_a_former_primary_is_pointed_at_the_new_one():
    def nodes(_):
        lost = {"master_link_status": "down", "master_link_down_since_seconds": 60}
        return node("c:1"), down("a:1", REPLICA), node("b:1", REPLICA, **LINKED | lost)

    alert = problems(nodes)["cut-off"]
    assert "-h b -p 1 REPLICAOF c 1" in alert.remedy() and alert.since == START + 2 - 60


def test_a_member_that_cannot_forward_its_clients_says_why():
    problem = "clients cannot be forwarded to a:1: ERR max number of clients reached"
    member = {"group_state": "following", "quorum_state": "follower", "quorum_problem": problem}
    alert = problems(lambda _: [node(), node("b:1", REPLICA, **LINKED, **member)])["quorum-isolated"]
    assert "forward" in alert.text and "max number of clients" in alert.why


def test_the_steps_for_a_conflict_of_data_follow_from_its_code():
    member = {
        "group_state": "seeking",
        "group_node0": "address=a:1,state=leading,listed=1",
        "group_node1": "address=b:1,state=seeking,listed=1",
        "quorum_state": "follower",
        "quorum_problem": "any words",
        "quorum_problem_code": "group-exists",
        "quorum_problem_servers": "a:1",
    }
    finding = problems(lambda _: [node(), node("b:1", REPLICA, **LINKED, **member)])["quorum-isolated"]
    *_, join, stop, start = finding.steps
    assert join.action == cli_command("b:1", "REPLICAOF", "a", 1)
    assert stop.is_alternative and stop.action == Stop(("a:1",))
    assert (
        start.action == Start(("a:1",), is_empty=True) and start.condition.name == "stopped" and start.loses
    )


@pytest.mark.parametrize(("cpu_share", "is_reported"), [(0.95, True), (0.2, False)])
def test_an_uneven_load_is_a_problem_only_near_a_full_core(cpu_share, is_reported):
    def nodes(second):
        for shard, rate in enumerate((90_000, 2000, 3000), 1):
            used = {
                "total_commands_processed": rate * second,
                "used_cpu_user": cpu_share * rate / 90_000 * second,
            }
            made = node(f"a:{shard}", shard=shard, **used)
            made.slots = [(shard, shard)]
            yield made

    assert ("hot-shard" in problems(nodes, "cluster")) == is_reported


def sentinel(address, replicas=(), **primary):
    seen = {
        "name": "orders",
        "ip": "a",
        "port": "1",
        "runid": "x",
        "flags": "master",
        "quorum": "2",
    } | primary
    return node(address, SENTINEL, 0, probe_sentinel_view=json.dumps([seen, replicas, []]))


def test_a_sentinel_behind_a_firewall_flags_a_running_primary():
    blind = {"flags": "s_down,master", "last-ok-ping-reply": "90000", "last-ping-reply": "90000"}
    alert = problems(lambda _: [node(), sentinel("s:1", **blind), sentinel("s:2")], "sentinel")[
        "sentinel-down"
    ]
    assert (alert.severity, alert.since) == ("warning", START + 2 - 90) and "s:1" in alert.why


def test_sentinels_name_an_address_that_only_they_reach():
    assert next(iter(problems(lambda _: [down(), sentinel("s:1")], "sentinel"))) == "announced"


@pytest.mark.parametrize(("since_ms", "is_reported"), [("5000", False), ("60000", True)])
def test_the_old_primary_has_some_time_to_be_demoted(since_ms, is_reported):
    switched = {"config-epoch": "1", "role-reported-time": since_ms}
    found = problems(lambda _: [node(), node("b:1"), sentinel("s:1", **switched)], "sentinel")
    assert ("two-primaries" in found) == is_reported
    assert not is_reported or "-h b -p 1 REPLICAOF a 1" in found["two-primaries"].remedy()


def cluster_lines(count, me, slots=()):
    own = dict(slots)
    return "\n".join(
        f"{port:040} h:{port}@{port + 10000} {'myself,' * (port == me)}master - 0 0 {port} connected "
        + own.get(port, f"{16384 * (port - 1) // count}-{16384 * port // count - 1}")
        for port in range(1, count + 1)
    )


def follow_cluster(count, rounds, view_of):
    """The samples, and the number of nodes that were asked for CLUSTER NODES in each."""
    system, samples, asked = FollowedSystem(parse_target("h:1")), [], []
    system.accept_discovered(System("cluster", shards_of(parse_nodes(view_of(1), Address("h", 1)))))
    for second in range(rounds):
        asked.append(len(system.view_sources))
        answers = {
            each: Answer(
                {"role": "master", "cluster_state": "ok"},
                view_of(each.port) if each in system.view_sources else "",
                second,
            )
            for each in system.addresses()
        }
        system.learn(answers, second)
        samples.append(Sample(second, [system.system_sample()], system.node_samples(answers)))
    return samples, asked


def test_the_monitor_does_not_follow_the_named_node_into_a_larger_cluster():
    first = [cluster_lines(3, 1)]
    other = cluster_lines(5, 1).replace("\n0", "\nf").replace(" h:", " other:")

    def view_of(me):
        return first.pop() if first else other if me == 1 else cluster_lines(3, me)

    samples, _ = follow_cluster(3, 3, view_of)
    assert sorted(each.address for each in samples[-1].nodes) == ["h:1", "h:2", "h:3"]


def test_the_node_whose_view_of_a_slot_differs_from_the_others_is_named():
    disputed = {1: "0-5461", 2: "5462-10921"}
    samples, _ = follow_cluster(3, 3, lambda me: cluster_lines(3, me, disputed if me == 1 else ()))
    [alert] = [*map(Readings().add_sample, samples)][-1].alerts
    assert alert.kind == "cluster-views"
    assert "For h:1, slots 5461-5461 belong to h:1; for the others, to h:2" in alert.why


def test_few_nodes_of_a_large_cluster_are_asked_for_their_view():
    assert follow_cluster(1000, 5, lambda me: cluster_lines(1000, me))[1] == [3, 3, 3, 3, 2]


def test_a_full_synchronization_after_an_outage_is_no_loop():
    syncing = {"master_link_status": "down", "master_sync_in_progress": 1, "master_current_sync_attempts": 90}
    assert problems(lambda _: [node(sync_full=6), node("b:1", REPLICA, **LINKED | syncing)]) == {}


@pytest.mark.parametrize("has_replica", [False, True])
def test_a_primary_that_has_lost_its_id_is_saved_before_its_slots_are_assigned(has_replica):
    def view_of(me):
        lines = cluster_lines(3, me).replace("h:3@10003 master", ":0@0 master,noaddr")
        replica = f"\n{4:040} h:4@10004 slave {3:040} 0 0 3 connected"
        return lines + replica if has_replica else lines

    alerts = [*map(Readings().add_sample, follow_cluster(3, 3, view_of)[0])][-1].alerts
    [alert] = [each for each in alerts if each.kind in ("slots", "cluster-views")]
    first, last = alert.steps
    assert "nodes.conf" in alert.why and first.command is None
    assert last.command.subcommand == "cluster fix" and last.loses and last.is_alternative != has_replica


def without_quorum(port, own_id, peers=()):
    made = sentinel(f"s:{port}")
    primary = json.loads(made.fields["probe_sentinel_view"])[0]
    probes = {"view": [primary, [], peers], "quorum": "NOQUORUM", "id": own_id}
    made.fields.update({f"probe_sentinel_{name}": json.dumps(value) for name, value in probes.items()})
    return made


@pytest.mark.parametrize("own_id", ["same", None])
def test_sentinels_that_do_not_know_each_other_keep_their_quorum(own_id):
    found = problems(lambda _: [node(), without_quorum(1, own_id), without_quorum(2, own_id)], "sentinel")
    alert = found["no-quorum"]
    assert "sentinel myid" in alert.remedy() and "SENTINEL SET" not in alert.remedy()
    assert ("the same ID" in alert.why) == bool(own_id)


@pytest.mark.parametrize(("peer_id", "is_running"), [("two", True), ("three", False)])
def test_a_sentinel_that_answers_at_another_address_is_not_dead(peer_id, is_running):
    peers = [{"ip": "s", "port": "9", "runid": peer_id, "flags": "s_down,sentinel,disconnected"}]
    found = problems(
        lambda _: [node(), without_quorum(1, "one", peers), without_quorum(2, "two")], "sentinel"
    )
    assert ("announce-port of s:2" in found["no-quorum"].remedy()) == ("announced" in found) == is_running
