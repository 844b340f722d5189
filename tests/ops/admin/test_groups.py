"""The tools on a self-electing group (`group-members`), from the address of any member."""

import json
import shlex
from contextlib import ExitStack, closing

import pytest

from gossamer.ops.common.client import Connection, Refused
from gossamer.ops.common.discovery import discover
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.targets import parse_address, parse_target
from gossamer.ops.data.replica_feed import ReplicaFeed
from ops.admin.readings import findings, reading_of
from support.network.links import Link
from support.servers import ServerProcess, free_port, wait_until
from support.systems.groups import GroupOfProcesses
from support.systems.quorum import lose_disk
from support.systems.sentinels import SentinelGroup
from support.timeouts import NO_SLOW_LOG, failure_timeout_ms
from support.tools.archiving import archived_until, bring, following, now_ms
from support.tools.data_path import at, data, do, fails, succeeds
from support.tools.live_copies import copying
from support.tools.manager import run_tool
from support.tools.paced_writer import PacedWriter
from support.tools.tool_runs import Server
from support.web.browse import Browse, cell

ELECTION_TIMEOUT_MS = 3000
STEADY = ["--repl-diskless-sync-delay", "0", *NO_SLOW_LOG]
OF_THIS_HOST = {
    "restarted",
    "same-host",
    "no-maxmemory",
    "no-password",
    "slow-fork",
    "no-room-to-fork",
    "short-backlog",
}


@pytest.fixture(scope="module")
def shared():
    timeout = ["--group-election-timeout", str(failure_timeout_ms(ELECTION_TIMEOUT_MS))]
    with GroupOfProcesses(arguments=[*STEADY, *timeout]) as started:
        yield started


@pytest.fixture
def group(request, stack):
    if "simulated" in request.fixturenames:
        shared = stack.enter_context(GroupOfProcesses(arguments=STEADY))
    else:
        shared = request.getfixturevalue("shared")
    shared.start()
    do(shared.primary(), "FLUSHALL", *(f"RPUSH list:{number} a b" for number in range(20)), "SET text old")
    return shared


@pytest.fixture
def stack():
    with ExitStack() as entered:
        yield entered


def listed(*servers):
    return ",".join(map(at, servers))


def lists_of(*servers):
    return {each.value("CONFIG", "GET", "group-members")[1].decode() for each in servers}


def problems(server):
    return {kind: each for kind, each in findings(server).items() if kind not in OF_THIS_HOST}


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_members_without_files_lose_only_the_settings_that_they_do_not_share(group):
    member = group.followers()[0]
    wait_until(lambda: all(each.info()["group_shared_version"] != "0" for each in group.followers()))
    assert "will lose" not in succeeds("config", "set", member, "lfu-log-factor", "11", "--yes")
    output = fails("config", "set", member, "lfu-log-factor", "10", "slowlog-max-len", "99", "--yes")
    assert "3 could not save them" in output


@pytest.mark.processes
def test_discovery_finds_each_member_once_and_its_connections_stay_there(group):
    primary, (first, second) = group.primary(), group.followers()
    second.crash()
    with closing(Link(first.port, 0)) as balancer:
        for seed in (
            at(primary),
            at(first),
            f"localhost:{primary.port}",
            at(balancer),
            f"sentinel://{at(first)}/mymaster",
        ):
            target = parse_target(seed)
            system = discover(target)
            assert (system.kind, system.sentinels) == ("replication", [])
            assert [(str(node.address), node.role) for node in system.nodes()[:1]] == [
                (at(primary), "primary")
            ]
            assert sorted(str(node.address) for node in system.nodes()[1:]) == sorted([at(first), at(second)])
    with Connection(parse_address(at(first)), target.access) as connection:
        connection.call("DBSIZE")
        assert status_of(connection).is_replica
        with pytest.raises(Refused, match="READONLY"):
            connection.call("SET", "text", "new")
    assert first.value("GET", "text") == b"old"


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_backups_and_comparisons_read_the_member_that_they_mean(group, tmp_path, stack):
    primary, (follower, other) = group.primary(), group.followers()
    wanted = data(primary)
    for number, method in enumerate(([], ["--scan"])):
        for source in (primary, follower):
            store = tmp_path / f"{number}-{source.port}"
            succeeds("backup", source, store, *method)
            succeeds("compare", store, other)
    do(primary, "FLUSHALL")
    succeeds("restore", store, follower)
    assert data(primary) == wanted
    copy = stack.enter_context(ServerProcess("gossamer"))
    succeeds("restore", follower, copy)
    assert data(copy) == wanted

    do(follower, "READONLY", "CONFIG RESETSTAT")
    succeeds("compare", primary, f"localhost:{follower.port}")
    assert {"cmdstat_psync", "cmdstat_dump"} <= set(follower.info("commandstats"))


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_restore_replaces_keys_through_a_follower_while_a_member_is_down(group, tmp_path):
    primary, (follower, other) = group.primary(), group.followers()
    wanted = data(primary)
    other.crash()
    succeeds("backup", follower, tmp_path)
    succeeds("keys", "expire", follower, "list:*", "--in", "1h", "--yes")
    do(primary, "SET text new", "SET surplus 1")
    fails("compare", tmp_path, follower, status=3)
    succeeds("restore", tmp_path, follower, "--exact")
    assert data(primary) == wanted
    assert f"{at(other)} does not answer" in fails("config", "set", follower, "hz", 12, "--yes")


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_keys_stat_and_config_work_through_a_follower_as_their_users(group):
    primary, (follower, _) = group.primary(), group.followers()

    def as_its_user(name, *words):
        rule = succeeds("acl", name, *(word for word in words if word == "--keys")).split()
        for member in group.members:
            do(member, rule)
        try:
            return succeeds(*name.split(), follower, *words, "--user", rule[2], "--pass", rule[4][1:])
        finally:
            for member in group.members:
                denied = {entry[7] for entry in do(member, ["ACL", "DELUSER", rule[2]], "ACL LOG")}
                assert denied <= ({b"config|get"} if name == "stat" else set())  # it is optional
                do(member, "ACL LOG RESET")

    assert "20" in as_its_user("keys count", "list:*")
    succeeds("keys", "delete", follower, "list:*", "--dry-run")
    assert len(data(primary)) == 21
    as_its_user("keys delete", "list:*", "--yes")
    assert primary.value("KEYS", "*") == [b"text"]
    assert "3/3 members" in as_its_user("stat", 2, 2, "--keys")
    reading = reading_of(follower)
    assert [row.role for row in reading.rows] == ["primary", "replica", "replica"]
    assert {(each.severity, each.kind) for each in reading.alerts} <= {
        ("notice", "flushed")
    }  # by the fixture
    assert "3 servers have the new settings" in fails(
        "config", "set", follower, "hz", 11, "--yes"
    )  # no files
    assert [each.value("CONFIG", "GET", "hz")[1] for each in group.members] == [b"11"] * 3
    as_its_user("config diff")
    as_its_user("failover", "--to", follower, "--yes")
    assert group.primary() is follower


@pytest.mark.processes
def test_the_browser_follows_a_handover(group):
    follower = group.followers()[0]
    with Browse(at(follower), "--allow-actions") as page:
        assert len(page.names()) == 21
        succeeds("failover", follower, "--yes")
        version = page("value/editable", key="text", type="string")["version"]
        page("change/edit", key="text", type="string", value=cell("new"), version=version)
        assert len(page.names()) == 21
    assert follower.value("GET", "text") == b"new"


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_failover_hands_over_or_waits_for_the_election(group, simulated):
    old, (first, second) = group.primary(), group.followers()
    with PacedWriter([first, second]) as writer:
        succeeds("failover", first, "--dry-run")
        assert "nothing to hand over" in succeeds("failover", first, "--step-down", "--yes")
        assert group.primary() is old
        succeeds("failover", first, "--to", second, "--yes")
        assert group.primary() is second
        assert "is the primary" in succeeds("failover", old, "--to", second, "--yes")
        succeeds("failover", second, "--step-down", "--yes")
        primary, (survivor, other) = group.primary(), group.followers()
        assert primary is not second
        writer.await_more()
        for member in (survivor, other):  # no election until the tool waits for it
            do(member, "CONFIG SET group-election-timeout 600000")
        primary.crash()
        assert "waiting for the members" in fails("failover", survivor, "--yes", "--wait", 0.2)
        waiting = simulated.start(["failover", at(survivor)])
        assert waiting.wait_for_text("waiting for the members")
        for member in (survivor, other):
            do(member, f"CONFIG SET group-election-timeout {ELECTION_TIMEOUT_MS}")
        assert "the members have elected it" in waiting.wait().text
        writer.await_more()
    assert waiting.status == 0 and not writer.lost_on(survivor)
    other.crash()
    assert "gossamer quorum force" in fails("failover", survivor, "--yes")


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_stream_continues_after_two_failovers_that_it_missed(group):
    target = parse_target(at(group.primary()))
    with closing(ReplicaFeed(lambda: discover(target).nodes(), target.access)) as feed:
        snapshot = feed.begin()
        while snapshot.read(1 << 16):
            pass
        feed.read(0)
        feed.close()
        for _ in range(2):
            group.hand_over(group.followers()[0])
        do(group.primary(), "SET missed 1")
        received = bytearray()
        wait_until(lambda: received.extend(feed.read(0.1)) or b"missed" in received)


@pytest.mark.processes
@pytest.mark.timing
def test_an_archive_and_a_live_copy_continue_through_failovers(group, tmp_path, stack):
    follower = group.followers()[0]
    copy, restored = (stack.enter_context(ServerProcess("gossamer")) for _ in range(2))
    with (
        following(follower.port, tmp_path) as lines,
        PacedWriter(group.members) as writer,
        copying(follower.port, copy.port) as running,
    ):
        succeeds("failover", follower, "--to", follower, "--yes")
        writer.await_more()
        follower.crash()
        writer.await_more()
        writer.stopping.set()
        writer.join()
        last_ms = archived_until(tmp_path, now_ms() + 1000)
        running.switch_over()
    assert [line for line in lines if "a new backup begins" in line] == []
    bring(tmp_path, restored, to_ms=last_ms)
    for member in (group.primary(), *group.followers()):
        do(member, "CLIENT UNPAUSE")
    assert not writer.lost_on(restored) and data(restored) == data(copy) == data(group.primary())


@pytest.mark.processes
@pytest.mark.usefixtures("mainly_simulated")
def test_the_pause_of_a_switch_outlasts_the_primary(stack):
    group = stack.enter_context(GroupOfProcesses(arguments=STEADY))
    copy, follower = stack.enter_context(ServerProcess("gossamer")), group.followers()[0]
    do(follower, "SET early 1")
    with copying(follower.port, copy.port) as running:
        running.switch_over()
    assert group.primary().terminate() == 0
    primary = group.primary()
    with follower.client() as client:
        client.send("SET", "late", 1)
        wait_until(lambda: b"cmd=set " in primary.value("CLIENT", "LIST"))
        assert primary.value("KEYS", "*") == copy.value("KEYS", "*") == [b"early"]


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_live_copy_into_a_group_continues_through_failovers(group, stack):
    source, follower = stack.enter_context(ServerProcess("gossamer", STEADY)), group.followers()[0]
    do(follower, "FLUSHALL")
    with PacedWriter([source]) as writer, copying(source.port, follower.port) as running:
        succeeds("failover", follower, "--to", follower, "--yes")
        writer.await_more()
        follower.crash()
        primary = group.primary()
        writer.await_more()
        writer.stopping.set()
        writer.join()
        running.switch_over()
    assert not writer.lost_on(primary) and data(primary) == data(source)


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_the_doctor_is_silent_until_members_differ_or_fail(group):
    primary, (first, second) = group.primary(), group.followers()
    for member in group.members:
        do(member, "CONFIG SET hz 10", "CONFIG RESETSTAT")  # the fixture's flush would get a notice
    assert problems(first) == {}

    do(second, "CONFIG SET group-name other", "ACL SETUSER extra on nopass")
    assert problems(first) == {}
    do(second, "CONFIG SET group-name mymaster", "ACL DELUSER extra")

    do(
        second,
        ["CONFIG", "SET", "group-members", ""],
        "CONFIG SET timeout 900",
        "ACL SETUSER extra on nopass",
    )
    wait_until(lambda: "unreachable" in "".join(first.info("replication").values()))
    found = problems(first)
    assert {"users-differ", "config-differs"} <= set(found)
    assert f"{at(second)} has none" in found["group-differs"]["why"]
    assert at(second) in found["group-unreachable"]["text"]

    second.crash()
    primary.wait_for_info(quorum_members_online=2)
    assert {kind: each["where"] for kind, each in problems(first).items()} == {
        "down": at(second),
        "quorum-at-risk": at(primary),
    }
    primary.crash()
    wait_until(lambda: "no majority" in first.info().get("quorum_problem", ""))
    found = problems(first)
    assert "o majority of the members is reachable" in found["quorum-isolated"]["why"]
    assert "gossamer quorum force" in found["quorum-isolated"]["remedy"]
    assert "cluster forget" not in found["down"]["remedy"] and "for 0 s" not in str(found)
    report = fails("quorum", "status", first, status=3)
    assert "1 of 3 members answer, and 2 are needed" in report and "gossamer quorum force" in report
    assert "lacks durability quorum" not in report


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_members_are_added_removed_and_forced(stack):
    group = stack.enter_context(GroupOfProcesses(arguments=STEADY))
    primary, (first, second) = group.primary(), group.followers()
    new = stack.enter_context(Server("gossamer", STEADY))
    with PacedWriter([first]) as writer:
        do(new, "SET own 1")
        assert "has other data" in fails("quorum", "add", first, new, "--yes")
        do(new, "DEL own")
        fails("quorum", "add", first, f"127.0.0.1:{free_port()}", "--yes")
        succeeds("quorum", "add", first, new, "--dry-run")
        assert lists_of(*group.members) == {group.listed} and lists_of(new) == {""}
        second.crash()
        primary.wait_for_info(quorum_members_online=2)
        assert "gossamer quorum add" in fails("quorum", "remove", first, second, "--yes")
        for _ in range(2):
            output = succeeds("quorum", "add", first, new, "--yes")
            assert f"{at(second)} does not answer: start it with --group-members" in output
            assert lists_of(primary, first, new) == {f"{group.listed},{at(new)}"}
        assert "stop it first" in fails("quorum", "remove", new, first, "--yes")
        succeeds("quorum", "remove", new, second, "--yes")
        remaining = listed(*(each for each in group.members if each is not second), new)
        assert lists_of(primary, first, new) == {remaining}
        assert remaining in (new.directory / "server.conf").read_text()
        assert "3 of 3 members online" in succeeds("quorum", "status", new)
        writer.await_more()
    wait_until(lambda: group.own_value(new, "SCARD", "numbers") == primary.value("SCARD", "numbers"))

    assert "nothing needs to be forced" in fails("quorum", "force", new, "--yes")
    for member in (primary, first):
        lose_disk(member)
    wait_until(lambda: new.info()["group_state"] == "seeking")
    assert "start empty servers" in succeeds("quorum", "force", new, "--yes")
    first.arguments = ["--group-members", remaining, *STEADY]
    first.start()
    spare = stack.enter_context(ServerProcess("gossamer", STEADY))
    succeeds("quorum", "add", new, spare, "--yes")
    new.wait_for_info(quorum_state="serving", quorum_members_online=3)
    assert f"{at(primary)} is no member" in succeeds("quorum", "status", spare)
    succeeds("quorum", "remove", spare, primary, "--yes")
    assert lists_of(first, new, spare) == {listed(first, new, spare)}
    assert not writer.lost_on(spare)


def convert(seed, servers, writer):
    """Turn servers into a group, and check that it survives its primary."""
    output = succeeds("config", "set", seed, "group-members", listed(*servers), "--yes")
    assert "3 of 3 members online" in output
    writer.await_more()
    servers[0].crash()
    writer.await_more()
    return output


@pytest.mark.sample(1)
@pytest.mark.parametrize("target_kind", ["redis-server", "valkey-server"])
@pytest.mark.peers
def test_running_servers_become_a_group_and_move_on_without_loss(stack, target_kind):
    primary = stack.enter_context(Server("gossamer", STEADY))
    has_replicas = target_kind == "valkey-server"
    link = ["--replicaof", "127.0.0.1", str(primary.port)] if has_replicas else []
    servers = [primary, *(stack.enter_context(Server("gossamer", [*STEADY, *link])) for _ in range(2))]
    for replica in servers[1:] if has_replicas else ():
        replica.wait_for_info(master_link_status="up")
    target = stack.enter_context(ServerProcess(target_kind))
    with PacedWriter(servers) as writer:
        for others, reason in (
            ([*servers[1:], target], "must be a Gossamer"),
            (servers[1:], "3 to 9 members"),
        ):
            assert reason in fails("config", "set", primary, "group-members", listed(*others), "--yes")
        succeeds("config", "set", primary, "group-members", listed(*servers), "--dry-run")
        assert lists_of(*servers) == {""}
        convert(servers[has_replicas], servers, writer)
        primary.start()  # as a member, from its file
        wait_until(lambda: run_tool(["quorum", "status", listed(*servers)])[0] == 0)

        succeeds("config", "set", primary, "group-members", "", "durability", "async", "--yes")
        writer.await_more()
        [leader] = [each for each in servers if each.info()["role"] == "master"]
        for each in servers:
            assert "quorum_state" not in each.info()
            assert ("replicaof" in (each.directory / "server.conf").read_text()) == (each is not leader)
        with copying(leader.port, target.port) as running:
            writer.await_more()
            writer.stopping.set()
            writer.join()
            running.switch_over()
    assert not writer.lost_on(target)


@pytest.mark.processes
@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", ["gossamer", pytest.param("redis-server", marks=pytest.mark.peers)])
@pytest.mark.usefixtures("mainly_simulated")
def test_a_sentinel_group_becomes_a_group(stack, kind):
    watched = stack.enter_context(SentinelGroup([kind], ["gossamer"] * 3, 1, 30_000, server_arguments=STEADY))
    watched.wait_ready()
    servers = watched.servers
    with PacedWriter(servers) as writer:
        output = fails("config", "set", watched.sentinels[0], "group-members", listed(*servers), "--yes")
        assert "3 of 3 members online" in output and "group-sentinel-port" in output
        assert "3 could not save them" in output  # they have no files
        succeeds("failover", servers[1], "--to", servers[1], "--yes")  # the Sentinel still runs
        writer.await_more()
        servers[1].crash()
        writer.await_more()
    assert not writer.lost_on(servers[2])


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_conversion_that_one_server_refuses_is_undone(stack):
    servers = [stack.enter_context(Server("gossamer", STEADY)) for _ in range(2)]
    servers.append(
        stack.enter_context(
            Server("gossamer", ["--cluster-enabled", "yes", "--cluster-port", str(free_port())])
        )
    )
    do(servers[0], "SET kept 1")
    assert "nothing was changed" in fails(
        "config", "set", servers[0], "group-members", listed(*servers), "--yes"
    )
    assert lists_of(*servers) == {""}
    assert all("quorum_state" not in each.info() and each.info()["aof_enabled"] == "0" for each in servers)
    assert do(servers[0], "INCR kept") == 2


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_members_with_only_requirepass_are_healthy_and_need_masterauth_to_leave(stack):
    group = stack.enter_context(GroupOfProcesses(arguments=STEADY, password="secret"))
    primary, (follower, _) = group.primary(), group.followers()
    found = json.loads(run_tool(["doctor", at(follower), "--json", "--pass", "secret"])[1])["findings"]
    assert {each["kind"] for each in found} <= OF_THIS_HOST - {"no-password"}
    leave = ["config", "set", follower, "--pass", "secret", "--yes", "group-members", ""]
    assert "set masterauth too" in fails(*leave)
    assert "3 servers have the new settings" in fails(*leave, "masterauth", "secret")  # they have no files
    assert group.value(primary, "SET", "after", 1) == b"OK"
    wait_until(lambda: group.value(follower, "GET", "after") == b"1")
    assert "group_state" not in group.info(follower)


@pytest.mark.processes
def test_the_doctors_advice_makes_a_pair_a_group(stack):
    primary, third = (stack.enter_context(ServerProcess("gossamer", STEADY)) for _ in range(2))
    replica = stack.enter_context(
        ServerProcess("gossamer", [*STEADY, "--replicaof", "127.0.0.1", str(primary.port)])
    )
    do(primary, "SET order 1")
    replica.wait_for_info(master_link_status="up")
    command = findings(primary)["no-sentinel"]["remedy"].split("`")[1].replace("NEW_HOST:PORT", at(third))
    listener = stack.enter_context(primary.client(protocol=3))
    listener.send("SUBSCRIBE", "news")
    listener.call("CLIENT", "TRACKING", "ON")
    succeeds(*shlex.split(command)[1:], "--yes")
    assert third.value("PUBLISH", "news", "n") == 1
    assert [listener.read().plain() for _ in range(2)] == [[b"invalidate", None], [b"message", b"news", b"n"]]
    assert third.value("INCR", "order") == primary.value("INCRBY", "order", 0) == 2
    assert "no-sentinel" not in findings(primary)
    assert listener.call("CLIENT", "GETREDIR").plain() == 0
