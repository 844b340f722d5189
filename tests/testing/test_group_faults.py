"""Elections and forwarding under faults, on the kit's simulated clock, with clients on every member."""

import itertools

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import gossamer
from gossamer.testing.group import member_of

ONCE = {"retry": Retry(NoBackoff(), 0), "socket_timeout": 30}


class Journal:
    """Appends numbers to one list through the members, and remembers which appends were acknowledged."""

    def __init__(self, group):
        self.group = group
        self.clients = {node: node.client(**ONCE) for node in group.nodes}
        self.numbers = itertools.count()
        self.acknowledged = []

    def append(self, *nodes):
        for node in nodes or self.group.nodes:
            number = b"%d" % next(self.numbers)
            self.clients[node].rpush("journal", number)
            self.acknowledged.append(number)

    def append_in_vain(self, *nodes):
        for node in nodes:
            with pytest.raises(redis.ConnectionError):
                self.append(node)

    def check(self):
        """Every member serves, and holds exactly the acknowledged appends."""
        self.group.wait_until_ok()
        self.append()
        self.group.wait_until_ok()
        for node in self.group.nodes:
            assert self.clients[node].lrange("journal", 0, -1) == self.acknowledged
            assert node.execute("LRANGE", "journal", 0, -1) == self.acknowledged


def new_group(members=3):
    return gossamer.Group(members, real_time=False, seed=1)


@pytest.fixture
def group():
    with new_group() as group:
        yield group


@pytest.fixture
def journal(group):
    journal = Journal(group)
    journal.append()
    return journal


def term(node):
    return node.client().info("replication")["quorum_term"]


@pytest.mark.parametrize("direction", ["both", "to the primary", "from the primary"])
def test_a_broken_link_to_the_primary_affects_only_that_follower(group, journal, direction):
    primary, (lonely, other) = group.primary, group.replicas
    ends = (primary, lonely) if direction == "from the primary" else (lonely, primary)
    group.cut_link(*ends, one_way=direction != "both")
    journal.append(primary, other)
    group.clock.shift(6)
    journal.append(primary, other)
    journal.append_in_vain(lonely)
    with pytest.raises(redis.ResponseError, match="No quorum"):
        lonely.client(**ONCE).ping()
    group.heal()
    journal.check()
    assert group.primary is primary and term(primary) == 1


def test_a_broken_link_between_followers_affects_nobody(group, journal):
    primary = group.primary
    group.cut_link(*group.replicas)
    group.clock.shift(4)
    journal.check()
    assert group.primary is primary and term(primary) == 1


def test_the_member_between_two_others_keeps_them_serving(group, journal):
    old, (first, second) = group.primary, group.replicas
    group.cut_link(first, second)
    old.kill()
    group.clock.shift(2)
    old.restart()
    group.wait_for_failover()
    journal.append(old, group.primary)
    group.heal()
    journal.check()


def test_a_follower_that_forwards_to_a_deposed_primary_gets_no_stale_reply():
    with new_group(5) as group:
        journal = Journal(group)
        journal.append()
        old, (loyal, *others) = group.primary, group.replicas
        reader, writer = loyal.connect(), loyal.connect()
        for connection in (reader, writer):
            connection.sendall(b"LLEN journal\r\n")
            assert connection.recv(100) == b":5\r\n"
        group.partition(old, loyal)
        writer.sendall(b"RPUSH journal unconfirmed\r\n")
        group.wait_for_failover()
        journal.append(*others)
        reader.sendall(b"LLEN journal\r\n")
        assert (reader.recv(100), writer.recv(100)) == (b"", b"")
        group.heal()
        journal.check()


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["partition", "kill", "reset"])
def test_a_minority_fails_ping_from_the_quorum_timeout_on(fault):
    with new_group(5) as group:
        minority, others = [group.primary, group.replicas[0]], group.replicas[1:]
        if fault == "partition":
            group.partition(*others)
        else:
            for node in others:
                getattr(node, fault)()
        group.clock.shift(3)
        assert all(node.client(**ONCE).ping() for node in minority)
        group.clock.shift(2)
        for _ in range(3):
            group.clock.shift(1)
            for node in minority:
                with pytest.raises(redis.ResponseError, match="No quorum"):
                    node.client(**ONCE).ping()


def test_a_paused_primary_answers_nothing_from_its_old_term(group, journal):
    old, followers = group.primary, group.replicas
    direct, forwarded = old.connect(), followers[0].connect()
    forwarded.sendall(b"LLEN journal\r\n")
    assert forwarded.recv(100) == b":3\r\n"
    old.pause()
    forwarded.sendall(b"RPUSH journal unconfirmed\r\n")
    group.wait_for_failover()
    journal.append(*followers)
    direct.sendall(b"LLEN journal\r\n")
    old.resume()
    assert direct.recv(100) in (b"", b":5\r\n") and forwarded.recv(100) == b""
    journal.check()


@pytest.mark.slow
@pytest.mark.sample(6)
@pytest.mark.parametrize("gap_s", [0, 1.3])
@pytest.mark.parametrize("order", list(itertools.permutations(range(3))), ids=str)
def test_members_start_in_any_order(order, gap_s):
    group = new_group()
    try:
        early = []
        for index in order:
            group.clock.shift(gap_s)
            early.append(group.nodes[index].start().connect())
            early[-1].sendall(b"INCR n\r\n")
        assert sorted(connection.recv(100) for connection in early) == [b":1\r\n", b":2\r\n", b":3\r\n"]
        Journal(group).check()
    finally:
        group.stop()


@pytest.mark.parametrize("role", ["primary", "follower"])
@pytest.mark.parametrize("gap_s", [0, 2])
def test_one_of_three_returns_empty(group, journal, role, gap_s):
    node = group.primary if role == "primary" else group.replicas[0]
    node.stop()
    group.clock.shift(gap_s)
    node.start()
    journal.check()
    group.primary.kill()  # the former member no longer counts, so another failure is tolerated
    group.wait_for_failover()
    assert group.client().lrange("journal", 0, -1) == journal.acknowledged


def test_an_empty_member_does_not_elect_one_that_is_behind(group, journal):
    primary, (behind, emptied) = group.primary, group.replicas
    behind.kill()
    journal.append(primary, emptied)
    primary.kill()
    emptied.reset()
    behind.restart()
    journal.append_in_vain(behind, emptied)
    primary.restart()
    journal.check()


@pytest.mark.parametrize("role", ["primary", "follower"])
def test_two_of_three_return_empty_and_wait_for_the_operator(group, journal, role):
    survivor = group.primary if role == "primary" else group.replicas[0]
    for node in group.nodes:
        if node is not survivor:
            node.reset()
    group.clock.shift(6)
    for node in group.nodes:
        with pytest.raises(redis.ResponseError, match="No quorum"):
            node.client(**ONCE).ping()
    survivor.execute("REPLCONF", "QUORUM", "FORCE")
    journal.check()


def test_two_empty_members_found_no_group_while_the_third_is_away(group, journal):
    survivor, emptied = group.primary, group.replicas
    survivor.kill()
    for node in emptied:
        node.reset()
    journal.append_in_vain(*emptied)
    survivor.restart()
    group.clock.shift(2)
    survivor.execute("REPLCONF", "QUORUM", "FORCE")
    journal.check()


def test_five_members_tolerate_two_failures_but_not_three():
    with new_group(5) as group:
        journal = Journal(group)
        gone = []
        for _ in range(2):
            gone.append(group.primary)
            group.primary.kill()
            group.wait_for_failover()
            journal.append(group.primary, *group.replicas)
        group.primary.kill()
        journal.append_in_vain(*group.replicas)
        gone[0].restart()
        group.wait_for_failover()
        journal.append(group.primary, *group.replicas)
        for node in group.nodes:
            if not node.is_running:
                node.restart()
        journal.check()


def test_two_of_five_return_empty():
    with new_group(5) as group:
        journal = Journal(group)
        journal.append()
        for node in (group.primary, group.replicas[0]):
            node.reset()
        journal.check()


@pytest.mark.parametrize("command", [b"FAILOVER", b"SHUTDOWN"])
def test_a_handover_keeps_the_connections_of_other_members(group, journal, command):
    old, followers = group.primary, group.replicas
    blocked = followers[0].connect()
    blocked.sendall(b"BLPOP jobs 0\r\n")
    began_s = group.clock.time()
    operator = old.connect()
    operator.sendall(command + b"\r\n")
    group.wait_for(lambda: not old.is_primary)
    journal.append(*followers)
    assert group.clock.time() - began_s < 0.5 and group.primary is not old
    journal.clients[followers[1]].rpush("jobs", "a")
    assert blocked.recv(100) == b"*2\r\n$4\r\njobs\r\n$1\r\na\r\n"
    if command == b"SHUTDOWN":
        group.wait_for(lambda: not old.is_running)
        old.restart()
    journal.check()


def test_the_blocked_clients_of_a_vanished_member_pop_nothing(group):
    primary, (vanished, _) = group.primary, group.replicas
    worker = vanished.client(**ONCE).connection_pool.get_connection()
    worker.send_command("BLPOP", "jobs", 0)
    group.clock.shift(3)
    assert primary.client().info("clients")["blocked_clients"] == 1
    group.partition(vanished)
    group.clock.shift(1.5)
    assert primary.client().rpush("jobs", "job") == 1
    assert primary.client().lrange("jobs", 0, -1) == [b"job"]


def test_a_handover_survives_a_new_connection_to_the_successor():
    with gossamer.Group(real_time=False, seed=1, group_election_timeout=60_000) as group:
        former, successor = group.primary, group.replicas[0]
        member = member_of(former)
        successor.pause()
        former.execute("FAILOVER", "TO", "127.0.0.1", successor.port, "TIMEOUT", 1, "FORCE")
        group.wait_for(lambda: not former.is_primary, "the start of the handover")
        member.elector.views[b"127.0.0.1:%d" % successor.port].has_restarted = True
        group.clock.shift(0.2)
        successor.resume()
        group.clock.shift(2)
        assert group.primary is successor and former.client(**ONCE).incr("n") == 1
