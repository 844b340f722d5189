"""The Sentinel events of a group's members."""

import pytest

import gossamer
from replication.group.kit_clients import connect, hand_over, received


@pytest.fixture
def group():
    with gossamer.Group(real_time=False, seed=1, group_name="shop") as group:
        yield group


def switch(former, primary):
    return [b"message", b"+switch-master", b"shop 127.0.0.1 %d 127.0.0.1 %d" % (former.port, primary.port)]


def test_a_quiet_group_publishes_nothing():
    with gossamer.Group(real_time=False, seed=1) as group:
        subscribers = [connect(node, "READONLY", "PSUBSCRIBE *") for node in group.nodes]
        group.clock.shift(5)
        assert [received(each) for each in subscribers] == [[]] * 3


def test_each_handover_is_announced_once_to_the_subscribers_of_every_member(group):
    subscribers = [connect(node, "SUBSCRIBE +switch-master") for node in group.nodes]
    for _ in range(3):
        former = group.primary
        hand_over(group, group.replicas[0])
        group.clock.shift(1)
        assert [received(each) for each in subscribers] == [[switch(former, group.primary)]] * 3


def test_a_primary_that_leads_for_less_than_a_tick_is_named_as_the_former_one(group):
    subscribers = [connect(node, "READONLY", "SUBSCRIBE +switch-master") for node in group.nodes]
    first, second = group.primary, group.replicas[0]
    hand_over(group, second)
    group.wait_until_ok()
    hand_over(group, first)
    group.clock.shift(1)
    assert [received(each)[-1:] for each in subscribers] == [[switch(second, first)]] * 3


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_subscription_that_the_failover_has_closed_gets_the_event_when_it_is_renewed(group, fault):
    former, entries = group.primary, group.replicas
    subscribers = [connect(node, "PSUBSCRIBE *") for node in entries]
    getattr(former, fault)()
    assert [each.read() for each in subscribers] == [None, None]
    for node in entries:
        renewed = connect(node, "SUBSCRIBE +switch-master")
        group.clock.shift(3)
        assert received(renewed) == [switch(former, group.primary)]


def test_a_restarted_primary_announces_its_successor(group):
    former = group.primary
    former.kill()
    group.wait_for_failover()
    group.clock.shift(0.2)
    former.restart()
    subscriber = connect(former, "READONLY", "SUBSCRIBE +switch-master")
    assert subscriber.read().plain() == switch(former, group.primary)


def test_a_client_that_subscribes_again_at_each_event_comes_to_rest(group):
    hand_over(group, group.replicas[0])
    subscriber, events = connect(group.primary, "SUBSCRIBE +switch-master"), 0
    for _ in range(62 * 4):
        group.clock.shift(0.25)
        if received(subscriber):
            subscriber.socket.close()
            subscriber, events = connect(group.primary, "SUBSCRIBE +switch-master"), events + 1
    assert 2 <= events <= 13
    newcomer = connect(group.primary, "CLIENT SETINFO LIB-NAME other", "SUBSCRIBE +switch-master")
    group.clock.shift(1)
    assert received(newcomer) == received(subscriber) == []


def test_a_follower_is_reported_down_and_up_as_a_replica_and_as_a_sentinel(group):
    follower = group.replicas[0]
    subscriber = connect(group.primary, "PSUBSCRIBE *")
    process = follower.execute("SENTINEL", "MYID")
    place = b"127.0.0.1 %d @ shop 127.0.0.1 %d" % (follower.port, group.primary.port)
    for action, channel in ((follower.pause, b"+sdown"), (follower.resume, b"-sdown")):
        action()
        group.clock.shift(3)
        assert [each[2:] for each in received(subscriber)] == [
            [channel, b"slave 127.0.0.1:%d %b" % (follower.port, place)],
            [channel, b"sentinel %b %b" % (process, place)],
        ]
        replicas = group.primary.client().sentinel_slaves("shop")
        down = [each["port"] for each in replicas if "s-down-time" in each]
        assert down == ([follower.port] if channel == b"+sdown" else [])


def test_the_replicas_are_announced_with_a_switch_also_to_a_late_subscription(group):
    early = connect(group.replicas[0], "SUBSCRIBE +slave")
    hand_over(group, group.replicas[1])
    group.clock.shift(1)
    late = connect(group.replicas[0], "SUBSCRIBE +slave")
    group.clock.shift(1)
    for subscriber in (early, late):
        ports = [int(each[2].split()[3]) for each in received(subscriber)]
        assert ports == [node.port for node in group.replicas]
