"""Users, settings and scripts belong to the group, under faults. The members run in this process, on its clock."""

import contextlib
import os
import random
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import gossamer
from support.in_process.kit import wait_s

ALL = ("~*", "&*", "+@all")


@pytest.fixture
def group():
    with gossamer.Group(real_time=False, seed=1) as group:
        yield group


def session(node, *login):
    """A function that runs commands on one connection, and returns their plain replies."""
    pool = node.client(retry=Retry(NoBackoff(), 0), protocol=2).connection_pool
    connection = pool.make_connection()
    connection.username, connection.password = login or (None, None)
    connection.connect()

    def call(*argv):
        connection.send_command(*argv)
        return connection.read_response()

    return call


def hand_over(group):
    old = group.primary
    assert old.execute("FAILOVER") == b"OK"
    group.wait_for(lambda: not old.is_primary)
    group.wait_until_ok()


def setting(node, name):
    return node.execute("CONFIG", "GET", name)[1]


def test_a_change_through_a_follower_is_everywhere_when_it_returns_and_the_connection_stays(group):
    follower = group.replicas[0]
    call = session(follower)
    assert call("CONFIG", "SET", "maxmemory", "1gb", "hz", 20, "hash-max-ziplist-value", 7) == b"OK"
    assert call("ACL", "SETUSER", "app", "on", ">pw", "~a:*", "+get", "(~b)\t+set)") == b"OK"
    assert call("ROLE")[0] == b"slave"
    sha = call("SCRIPT", "LOAD", "return 1")
    assert call("FT.CONFIG", "SET", "MINPREFIX", 3) == b"OK"
    for node in group.nodes:
        assert (setting(node, "maxmemory"), setting(node, "hash-max-listpack-value")) == (b"1073741824", b"7")
        assert setting(node, "hz") == (b"20" if node is follower else b"10")
        assert node.execute("ACL", "LIST") == group.primary.execute("ACL", "LIST")
        assert node.execute("SCRIPT", "EXISTS", sha) == [1]
        assert node.execute("FT.CONFIG", "GET", "MINPREFIX") == [[b"MINPREFIX", b"3"]]
    assert call("SCRIPT", "FLUSH") == b"OK"
    assert [node.execute("SCRIPT", "EXISTS", sha) for node in group.nodes] == [[0]] * 3


@pytest.mark.parametrize("words", [("hz", 20, "maxmemory", "much"), ("maxmemory", "1gb", "hz", "often")])
def test_a_refused_config_set_changes_neither_kind_of_directive(group, words):
    with pytest.raises(redis.ResponseError, match="CONFIG SET failed"):
        session(group.replicas[0])("CONFIG", "SET", *words)
    assert {(setting(node, "hz"), setting(node, "maxmemory")) for node in group.nodes} == {(b"10", b"0")}


def test_the_kits_execute_on_a_follower_changes_the_group(group):
    assert group.replicas[0].execute("ACL", "SETUSER", "app", "on", ">pw", *ALL) == b"OK"
    assert session(group.replicas[1], "app", "pw")("INCR", "n") == 1


def test_a_member_that_was_down_for_several_rotations_returns_and_can_be_the_only_other_one(group):
    admin = session(group.primary)
    assert admin("CONFIG", "SET", "requirepass", "first") == b"OK"
    absent = group.replicas[0]
    absent.kill()
    for number in range(5):
        assert admin("ACL", "SETUSER", "default", "resetpass", f">pw{number}") == b"OK"
        wait_s(group, 0.3)
    group.primary.kill()
    absent.restart()
    group.wait_for_failover()
    assert session(absent, "default", "pw4")("INCR", "n") == 1
    with pytest.raises(redis.AuthenticationError):
        session(absent, "default", "first")


def test_the_members_need_no_user(group):
    admin = session(group.replicas[0])
    assert (
        admin("ACL", "SETUSER", "admin", "on", ">pw", *ALL)
        == admin("ACL", "SETUSER", "default", "reset")
        == b"OK"
    )
    hand_over(group)
    for node in group.nodes:
        node.kill()
    for node in group.nodes:
        node.restart()
    group.wait_until_ok()
    assert [session(node, "admin", "pw")("INCR", "n") for node in group.nodes] == [1, 2, 3]


def test_only_logins_from_before_the_revocation_outlast_it(group):
    admin, cut_off = session(group.primary), group.replicas[0]
    assert admin("ACL", "SETUSER", "app", "on", ">old", *ALL) == b"OK"
    wait_s(group, 0.3)
    earlier = [session(node, "app", "old") for node in group.nodes]
    group.partition(cut_off)
    assert admin("ACL", "SETUSER", "app", "resetpass", ">new") == b"OK"
    later = session(cut_off, "app", "old")
    group.heal()
    with pytest.raises(redis.ConnectionError):
        later("INCR", "n")
    group.wait_until_ok()
    hand_over(group)
    assert [call("INCR", "n") for call in earlier] == [1, 2, 3]


def test_a_login_does_not_pass_to_a_later_user_of_the_same_name(group):
    admin, cut_off = session(group.primary), group.replicas[0]
    assert admin("ACL", "SETUSER", "app", "on", ">old", "+ping") == b"OK"
    wait_s(group, 0.3)
    earlier = session(cut_off, "app", "old")
    group.partition(cut_off)
    assert (admin("ACL", "DELUSER", "app"), admin("ACL", "SETUSER", "app", "on", ">new", *ALL)) == (1, b"OK")
    group.heal()
    with pytest.raises(redis.ConnectionError):
        earlier("INCR", "n")


def test_a_refused_deletion_of_users_deletes_nobody_on_any_member(group):
    members = [session(node) for node in (group.primary, *group.replicas)]
    assert members[0]("ACL", "SETUSER", "app") == b"OK"
    for admin in members:
        with pytest.raises(redis.ResponseError, match="cannot be removed"):
            admin("ACL", "DELUSER", "app", "default")
    wait_s(group, 0.3)
    assert [b"app" in admin("ACL", "USERS") for admin in members] == [True] * 3


def test_a_change_without_a_majority_is_not_acknowledged_and_is_undone(group):
    old = group.primary
    admin = session(old)
    group.partition(old)
    with pytest.raises((redis.ConnectionError, redis.TimeoutError)):
        admin("ACL", "SETUSER", "ghost", "on", "nopass", *ALL)
    group.heal()
    group.wait_until_ok()
    assert [node.execute("ACL", "USERS") for node in group.nodes] == [[b"default"]] * 3


@pytest.mark.parametrize("is_primary", [True, False])
@pytest.mark.parametrize("is_cut_off", [True, False])
def test_a_restart_applies_the_acl_file_whether_or_not_acl_load_succeeded(tmp_path, is_primary, is_cut_off):
    file, original = tmp_path / "users.acl", "user gone on >pw\n"
    file.write_text(original)
    with gossamer.Group(real_time=False, seed=1, aclfile=str(file), quorum_timeout=2) as group:
        node = group.primary if is_primary else group.replicas[0]
        call = session(node)
        file.write_text("")
        if is_cut_off:
            group.partition(node)
            with pytest.raises((redis.ConnectionError, redis.TimeoutError)):
                call("ACL", "LOAD")
            group.wait_for(
                lambda: not node.is_primary or len([each for each in group.nodes if each.is_primary]) > 1
            )
            group.heal()
            group.wait_until_ok()
        else:
            assert call("ACL", "LOAD") == b"OK"
            file.write_text("user new on >pw\n")
            assert call("ACL", "LOAD") == b"OK"
            file.write_text("")
        wait_s(group, 1)
        assert len(group.primary.execute("ACL", "USERS")) == 2
        node.restart()
        group.wait_until_ok()
        wait_s(group, 1)
        assert [each.execute("ACL", "USERS") for each in group.nodes] == [[b"default"]] * 3


def test_a_member_with_a_damaged_file_does_not_help_to_forget_a_change(group):
    primary, (informed, absent) = group.primary, group.replicas
    absent.kill()
    assert session(primary)("CONFIG", "SET", "timeout", 999) == b"OK"
    primary.kill()
    informed.kill()
    file = next(Path(informed.directory).glob("*.quorum-shared"))
    assert os.name == "nt" or file.stat().st_mode & 0o077 == 0
    file.write_bytes(file.read_bytes().replace(b"=999", b"=998"))
    informed.restart()
    absent.restart()
    wait_s(group, 5)
    assert all(b"quorum_state:serving" not in node.execute("INFO") for node in (informed, absent))
    primary.restart()
    group.wait_until_ok()
    assert [setting(node, "timeout") for node in group.nodes] == [b"999"] * 3


def test_a_torn_last_write_on_every_member_loses_no_earlier_change(group):
    assert session(group.primary)("CONFIG", "SET", "timeout", 999) == b"OK"
    for node in group.nodes:
        node.kill()
        with next(Path(node.directory).glob("*.quorum-shared")).open("ab") as file:
            file.write(bytes(512) + b"the second block")
    for node in group.nodes:
        node.restart()
    group.wait_until_ok()
    assert [setting(node, "timeout") for node in group.nodes] == [b"999"] * 3


def test_connections_to_a_new_group_outlast_its_first_password(group):
    calls = [session(node) for node in group.nodes]
    assert session(group.primary)("CONFIG", "SET", "requirepass", "secret") == b"OK"
    assert [call("INCR", "n") for call in calls] == [1, 2, 3]


@pytest.mark.sample(1)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("GOSSAMER_EXAMPLES", 3))))
def test_no_acknowledged_change_is_lost_under_random_faults(seed):
    choice = random.Random(seed).choice
    with gossamer.Group(choice([3, 3, 5]), real_time=False, seed=seed, quorum_timeout=2) as group:
        acknowledged = set()
        for step in range(25):
            node, other = choice(group.nodes), choice(group.nodes)
            fault = choice(["kill", "restart", "repair", "repair", "partition", "cut", "handover"])
            if fault == "repair":
                group.heal()
                for each in [each for each in group.nodes if not each.is_running]:
                    each.restart()
            elif fault in ("kill", "restart"):
                getattr(node, fault)()
            elif fault == "partition":
                group.partition(node)
            elif fault == "cut" and node is not other:
                group.cut_link(node, other, choice([False, True]))
            with contextlib.suppress(redis.RedisError):
                call = session(other)
                if fault == "handover":
                    call("FAILOVER")
                assert call("ACL", "SETUSER", step) == b"OK"
                acknowledged.add(b"%d" % step)
        group.heal()
        for node in [each for each in group.nodes if not each.is_running]:
            node.restart()
        group.wait_until_ok()
        users = [node.execute("ACL", "USERS") for node in group.nodes]
        assert acknowledged and acknowledged <= set(users[0]) and users == [users[0]] * len(users)


# -- what a client was given ----------------------------------------------------------------------------------


def test_scripts_and_ids_outlast_a_handover_and_eval_costs_no_version(group):
    def version():
        return group.primary.client().info()["group_shared_version"]

    calls = [session(node) for node in group.nodes]
    before = version()
    ids = [call("CLIENT", "ID") for call in calls]
    scripts = [f"return redis.sha1hex(ARGV[1]) -- {number}" for number in range(3)]
    shas = [call("EVAL", script, 0, script) for call, script in zip(calls, scripts, strict=True)]
    assert version() == before
    hand_over(group)
    assert len(session(group.primary)("CLIENT", "LIST", "ID", *ids).splitlines()) == 3
    assert [call("CLIENT", "ID") for call in calls] == ids
    assert [calls[0]("EVALSHA", sha, 0, script) for sha, script in zip(shas, scripts, strict=True)] == shas
    assert [session(group.replicas[0])("CLIENT", "KILL", "ID", each) for each in ids] == [1, 1, 1]


def test_a_client_is_closed_if_its_scripts_do_not_reach_the_next_primary(group):
    old = group.primary
    scripting, plain = session(old), session(old)
    assert scripting("EVAL", "return 1", 0) == plain("INCR", "n") == 1
    group.partition(old)
    group.wait_for_failover()
    group.heal()
    group.wait_until_ok()
    assert plain("INCR", "n") == 2
    with pytest.raises(redis.ConnectionError):
        scripting("INCR", "n")


# -- maintenance ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_primary", [True, False])
def test_a_member_that_is_cut_off_sends_sentinel_clients_elsewhere(group, is_primary):
    node = group.primary if is_primary else group.replicas[0]
    group.partition(node)
    wait_s(group, 0.6)
    for _ in range(20):
        address = node.execute("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        assert address is None or int(address[1]) != node.port
        wait_s(group, 0.1)
    assert address is None and b"s_down,master,disconnected" in node.execute("SENTINEL", "MASTERS")[0]
    manager = group.manager()
    manager.sentinels.insert(0, manager.sentinels.pop(group.nodes.index(node)))
    assert manager.master_for("mymaster").incr("n") == 1


@pytest.mark.parametrize("options", [(), ("TIMEOUT", 600_000)])
def test_a_failover_to_a_frozen_member_does_not_leave_writes_paused(group, options):
    call, frozen = session(group.primary), group.replicas[0]
    frozen.pause()
    assert call("INCR", "n") == 1
    began = group.clock.time()
    assert call("FAILOVER", "TO", "127.0.0.1", frozen.port, *options) == b"OK"
    assert call("INCR", "n") == 2 and group.clock.time() - began < 2
