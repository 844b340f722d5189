"""The directive itself, and groups that begin with data."""

import shutil
import subprocess
import time

import pytest

from gossamer.base.errors import ConfigError
from gossamer.config.group import member_addresses
from support.servers import ServerProcess, free_port, program_of, server_environment, wait_until
from support.systems.groups import GroupOfProcesses


@pytest.fixture
def group():
    with GroupOfProcesses(arguments=["--quorum-timeout", "60"], start=False) as group:
        yield group


def give_snapshot(member, key):
    with ServerProcess("gossamer") as source:
        assert source.value("SET", key, 1) == source.value("SAVE") == b"OK"
        shutil.copy(source.directory / "dump.rdb", member.directory)


def wait_for_problem(group, member, text):
    group.wait(lambda: text in group.info(member, "replication").get("quorum_problem", ""), text)


def reported_problem(group, member):
    fields = group.info(member, "replication")
    return fields["quorum_problem_code"], set(fields.get("quorum_problem_servers", "").split())


def test_addresses_are_normalized():
    assert member_addresses(b"A:1, [::1]:02 10.0.0.1:3") == [b"a:1", b"::1:2", b"10.0.0.1:3"]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (b"a:1,b:1", "3 to 9 members, not 2"),
        (b",", "not 0"),
        (b"a:1,b:1,A:1", "'A:1' is listed twice"),
        (b"a,b,c", "'a' is not HOST:PORT"),
        (b"a:1,b:1,c:65536", "'c:65536' is not"),
        (b"a:1,b:1,::1:6379", "is not HOST:PORT"),
        (b"a:1,b:1,redis://c:1", "is not HOST:PORT"),
        (b"a:1,b:1,0.0.0.0:1", "not the address of one server"),
    ],
)
def test_a_bad_list_is_refused(text, reason):
    with pytest.raises(ConfigError, match=reason):
        member_addresses(text)


@pytest.mark.processes
def test_a_cluster_node_is_no_member(group, tmp_path):
    words = [
        *program_of("gossamer"),
        "--port",
        "0",
        "--cluster-enabled",
        "yes",
        "--group-members",
        group.listed,
    ]
    ended = subprocess.run(words, cwd=tmp_path, env=server_environment(), capture_output=True, timeout=60)
    assert ended.returncode == 1 and b"cannot be used in cluster mode" in ended.stderr


@pytest.mark.processes
def test_without_the_directive_its_commands_are_unknown():
    with ServerProcess("gossamer") as server:
        assert server.value("SENTINEL", "MASTERS").startswith(b"-ERR unknown command")
        assert server.value("REPLCONF", "GROUP", "WATCH").startswith(b"-ERR Unrecognized REPLCONF option")
        assert not [name for name in server.info() if name.startswith("group_")]


@pytest.mark.processes
def test_a_command_waits_for_the_last_member_and_the_group_begins_with_its_snapshot(group):
    first, second, last = group.members
    give_snapshot(last, "n")
    first.start()
    second.start()
    with first.client() as client:
        client.send("INCR", "n")
        wait_for_problem(group, first, f"the group needs an answer from 127.0.0.1:{last.port}")
        assert reported_problem(group, first) == ("other", set())
        last.start()
        assert client.read().plain() == 2


@pytest.mark.processes
def test_no_data_is_overwritten_until_an_operator_chooses(group):
    first, second, _ = group.members
    give_snapshot(first, "first")
    give_snapshot(second, "second")
    for member in group.members:
        member.start()
    wait_for_problem(group, first, "have data of their own")
    owners = {f"127.0.0.1:{member.port}" for member in (first, second)}
    assert reported_problem(group, first) == ("several-owners", owners)
    assert group.value(second, "REPLICAOF", "127.0.0.1", first.port) == b"OK"
    assert group.value(group.wait_until_whole(), "KEYS", "*") == [b"first"]
    second.crash()
    shutil.rmtree(second.directory)
    second.directory.mkdir()
    give_snapshot(second, "other")
    second.start()
    wait_for_problem(group, second, "the group exists and this server has other data")
    code, (member,) = reported_problem(group, second)
    assert code == "group-exists" and member in group.listed and not member.endswith(f":{second.port}")
    assert group.info(second, "keyspace")["db0"].startswith("keys=1")
    assert group.value(second, "KEYS", "*") == [b"first"]


@pytest.mark.processes
def test_a_member_with_only_its_snapshot_left_returns(group):
    group.start()
    member = group.followers()[0]
    assert group.value(member, "INCR", "n") == 1
    wait_until(lambda: group.own_value(member, "GET", "n") == b"1")
    assert group.value(member, "SAVE") == b"OK"
    member.crash()
    shutil.rmtree(member.directory / "appendonlydir")
    assert group.value(group.primary(), "INCR", "n") == 2
    group.start()
    wait_until(lambda: group.own_value(member, "GET", "n") == b"2")


@pytest.mark.processes
def test_a_server_that_is_not_listed_says_so(group):
    with ServerProcess("gossamer", ["--group-members", group.listed]) as server:
        wait_for_problem(group, server, "at none of the addresses in group-members")


@pytest.mark.processes
def test_a_running_server_becomes_a_group_and_leaves_it_while_it_serves(group):
    first, *others = group.members
    file = first.directory / "server.conf"
    file.write_text("appendonly no\n")
    first.command_line = lambda: [*program_of("gossamer"), str(file), "--port", str(first.port)]
    first.start()
    with first.client() as client:
        assert client.call("INCR", "n").plain() == 1
        assert client.call("CONFIG", "SET", "group-members", group.listed).plain() == b"OK"
        assert client.call("INCR", "n").plain() == 2
        group.start()
        assert group.primary() is first
        assert client.call("FAILOVER").plain() == b"OK"
        primary = group.primary(others)
        assert client.call("INCR", "n").plain() == 3
    assert group.value(first, "CONFIG", "REWRITE") == b"OK"
    assert "group-members" in file.read_text() and "replicaof" not in file.read_text()
    for member in (primary, *group.followers()):
        assert group.value(member, "CONFIG", "SET", "group-members", "") == b"OK"
    assert group.value(primary, "INCR", "n") == 4
    assert group.value(first, "INCR", "n").startswith(b"-READONLY")
    assert group.value(first, "SENTINEL", "MASTERS").startswith(b"-ERR unknown command")
    assert group.value(first, "CONFIG", "REWRITE") == b"OK"
    assert f"replicaof 127.0.0.1 {primary.port}" in file.read_text()


@pytest.mark.processes
def test_an_old_aof_does_not_silently_replace_the_snapshot(group):
    member = group.members[0]
    with ServerProcess("gossamer", ["--appendonly", "yes"], directory=member.directory) as former:
        assert former.value("SET", "old", 1) == b"OK"
    time.sleep(1.1)  # snapshots record their time in seconds
    give_snapshot(member, "new")
    with pytest.raises(RuntimeError, match=r"both dump\.rdb and appendonlydir have data"):
        member.start()
    shutil.rmtree(member.directory / "appendonlydir")
    member.start()
    time.sleep(1.1)
    assert member.value("SAVE") == b"OK"  # before the founding, so it has both files again
    assert member.terminate() == 0
    group.start()
    assert group.value(member, "KEYS", "*") == [b"new"]
    member.crash()
    with ServerProcess("gossamer", directory=member.directory) as alone:
        alone.wait_for_log("its append only file is NOT loaded")


@pytest.mark.processes
def test_members_may_announce_other_addresses_than_the_listed_ones(group):
    for member in group.members:
        member.arguments += ["--replica-announce-ip", "localhost"]
    group.start()
    old = group.primary()
    assert group.value(old, "FAILOVER") == b"OK"
    assert group.value(group.primary([each for each in group.members if each is not old]), "INCR", "n") == 1


@pytest.mark.processes
def test_members_name_the_server_whose_list_has_a_typo(group):
    first, second, last = group.members
    give_snapshot(last, "n")
    last.arguments[1] = group.listed.replace(str(second.port), str(free_port()))
    for member in group.members:
        member.start()
    wait_for_problem(group, first, f"127.0.0.1:{last.port} has the data")
    assert group.value(last, "CONFIG", "SET", "group-members", group.listed) == b"OK"
    assert group.value(second, "INCR", "n") == 2


@pytest.mark.processes
@pytest.mark.parametrize("content", [b"REDIS0099" + bytes(50), b"REDIS0010\xfa", b"no snapshot"])
def test_an_unreadable_snapshot_stops_the_start_and_is_kept(group, content):
    member = group.members[0]
    (member.directory / "dump.rdb").write_bytes(content)
    for _ in range(2):
        with pytest.raises(RuntimeError, match="Fatal error loading the DB"):
            member.start()
    assert (member.directory / "dump.rdb").read_bytes() == content


@pytest.mark.processes
def test_an_old_aof_does_not_silently_replace_an_unreadable_snapshot(group):
    member = group.members[0]
    with ServerProcess("gossamer", ["--appendonly", "yes"], directory=member.directory) as former:
        assert former.value("SET", "old", 1) == b"OK"
    (member.directory / "dump.rdb").write_bytes(b"REDIS0099" + bytes(50))
    with pytest.raises(RuntimeError, match=r"dump\.rdb cannot be read, and may be newer"):
        member.start()
    assert (member.directory / "dump.rdb").read_bytes().startswith(b"REDIS0099")


@pytest.mark.processes
@pytest.mark.parametrize("save", ["SAVE", "BGSAVE"])
def test_a_member_returns_beside_an_unreadable_snapshot_and_keeps_it(group, save):
    group.start()
    assert group.value(group.primary(), "SET", "k", "v") == b"OK"
    member = group.followers()[0]
    member.crash()
    (member.directory / "dump.rdb").write_bytes(b"damaged")
    group.start()
    assert group.value(member, "GET", "k") == b"v"
    assert not group.value(member, save).startswith(b"-")
    kept = member.directory / "dump.rdb.kept-unreadable"
    wait_until(lambda: kept.exists() and (member.directory / "dump.rdb").exists())
    assert kept.read_bytes() == b"damaged"
    assert (member.directory / "dump.rdb").read_bytes().startswith(b"REDIS")
