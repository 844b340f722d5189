"""Only the process at a member's address is that member. `sim/quorum/clone_run.py` has the checks."""

import pytest

import gossamer
from gossamer.testing.group import quorum_of
from gossamer.testing.server import Node
from sim.quorum.clone_run import CloneRun, a_clone_starts, an_address_leads_to_a_copy, keys_of, run_clones


@pytest.mark.parametrize(
    ("disk", "configuration"),
    [
        ("image", "staging"),
        ("copy", "staging"),
        ("copy", "staging with the password"),
        ("copy without the ID file", "staging with the password"),
        ("only the AOF", "staging with the password"),
        ("copy", "unchanged"),
        ("image", "own name"),
        ("image", "replicaof"),
    ],
)
def test_a_clone_neither_changes_nor_reads_its_original(disk, configuration):
    assert CloneRun(0).play(a_clone_starts(disk, configuration, False)).history.violations == []


def test_a_process_that_has_lost_its_address_gets_nothing_more():
    assert CloneRun(0).play(an_address_leads_to_a_copy).history.violations == []


@pytest.mark.parametrize("seed", range(2))
def test_clones_at_random_moments(seed):
    run = run_clones("clones", seed)
    assert run.history.violations == [] and run.outsiders


def test_clones_of_all_members_found_nothing_and_say_why():
    def script(run):
        clones = run.clone(run.members[0], "image", "staging with the password", False, 3)
        run.wait(4000)
        for clone in clones:
            assert quorum_of(clone).vote.term == quorum_of(clone.original).vote.term
            assert b"`gossamer quorum clone`" in clone.execute("INFO", "replication")
            assert b"quorum_problem_code:foreign-log\r\n" in clone.execute("INFO", "replication")
            assert sum("`gossamer quorum clone`" in line for line in clone.log) == 1

    assert CloneRun(0).play(script).history.violations == []


@pytest.fixture
def group():
    with gossamer.Group(seed=1, real_time=False, requirepass="first") as group:
        group.primary.execute("SET", "k", 1)
        yield group


def is_online(group):
    return b"quorum_members_online:3" in group.primary.execute("INFO", "replication")


def test_a_member_that_knows_no_valid_key_or_password_of_the_others_returns(group):
    absent = group.replicas[0]
    absent.kill()
    for number in range(5):
        group.primary.execute("CONFIG", "SET", "requirepass", f"later{number}")
        group.clock.shift(0.5)
    absent.restart()
    group.wait_until_ok()
    assert absent.execute("CONFIG", "GET", "requirepass") == [b"requirepass", b"later4"]


def test_an_empty_server_joins_with_a_user_that_only_the_group_has(group):
    group.primary.execute("ACL", "SETUSER", "joiner", "on", ">pw", "+psync", "+replconf", "+ping")
    for node in group.nodes:
        node.execute("CONFIG", "SET", "masteruser", "joiner", "masterauth", "pw")
    former = group.replicas[0]
    former.stop()
    options = group.options | {"requirepass": "other", "masteruser": "joiner", "masterauth": "pw"}
    group.nodes[group.nodes.index(former)] = new = Node(group.runtime, former.port, **options)
    new.start()
    group.wait_until_ok()
    assert keys_of(new) == {b"k"}


@pytest.mark.parametrize("at_once", [True, False])
def test_the_list_may_spell_the_addresses_of_the_log_differently(group, at_once):
    connect = group.runtime.start_connect
    group.runtime.start_connect = lambda poller, host, port: connect(poller, "127.0.0.1", port)
    for node in group.nodes if at_once else []:
        node.kill()
    for node in group.nodes:
        node.options.directives["group_members"] = group.options["group_members"].replace(
            "127.0.0.1", "localhost"
        )
        node.restart()
        if not at_once:
            group.clock.shift(1)
            assert is_online(group)
    group.clock.shift(2)
    assert is_online(group)
    assert all(each.address.startswith(b"localhost:") for each in quorum_of(group.primary).membership.members)
    assert group.primary.execute("GET", "k") == b"1"


def test_an_unlisted_replica_with_the_password_gets_the_stream_and_no_vote(group):
    options = {
        "durability": "quorum",
        "appendonly": "yes",
        "masterauth": "first",
        "repl_diskless_sync_delay": 0,
    }
    replica = Node(
        group.runtime,
        group.runtime.ports.reserve_port(),
        replicaof=f"127.0.0.1 {group.primary.port}",
        **options,
    )
    with replica:
        group.wait_for(lambda: keys_of(replica) == {b"k"} and quorum_of(replica).committed > 0)
        group.clock.shift(1)
        assert len(quorum_of(group.primary).peers) == 2


def test_members_without_a_list_keep_voting_while_a_quorum_becomes_a_group(group):
    primary, followers = group.primary, group.replicas
    for node in (*followers, primary):
        node.execute("CONFIG", "SET", "group-members", "")
    for number, node in enumerate((primary, *followers)):
        node.execute("CONFIG", "SET", "group-members", group.options["group_members"])
        primary.drop_clients()
        group.clock.shift(1.5)
        assert is_online(group) and primary.execute("INCR", "n") == number + 1
    group.wait_until_ok()
    assert group.primary is primary
