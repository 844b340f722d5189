"""Subscribers, tracking clients and blocked clients in a handover."""

import pytest

import gossamer
from gossamer.engine.clients.recent_messages import KEPT_MAX_BYTES, REPLAYED_MAX_BYTES, RecentMessages
from gossamer.testing.group import member_of
from replication.group.kit_clients import connect, hand_over, received

EVERYTHING = [b"invalidate", None]


@pytest.fixture
def group():
    with gossamer.Group(real_time=False, seed=1, notify_keyspace_events="E$") as group:
        yield group


def messages(channel, numbers):
    return [[b"message", channel, b"%d" % number] for number in numbers]


@pytest.mark.parametrize("protocol", [2, 3])
def test_subscribers_on_every_member_get_each_message_once_through_handovers(group, protocol):
    subscribers = [connect(node, f"HELLO {protocol}", "SUBSCRIBE c") for node in group.nodes]
    publisher, count = connect(group.nodes[0]), 0
    for _ in range(6):
        former = group.primary
        publisher.send("FAILOVER")
        while not any(node.is_primary for node in group.nodes if node is not former) or count % 7:
            publisher.send("PUBLISH", "c", count)
            count += 1
            group.clock.shift(0.002)
        group.wait_until_ok()
    group.clock.shift(15)
    assert [received(each) for each in subscribers] == [messages(b"c", range(count))] * 3
    assert group.client().pubsub_numsub("c") == [(b"c", 3)]
    assert all(node.running().server.engine.pubsub.recent is None for node in group.nodes)


def test_a_late_subscriber_gets_what_it_has_missed_before_its_replies(group):
    successor, entry = group.replicas
    subscriber = connect(entry, "HELLO 3", "SUBSCRIBE c", "PSUBSCRIBE __key*", "SSUBSCRIBE c")
    entry.pause()
    hand_over(group, successor)
    connect(successor, "SPUBLISH c 1", "SET k v", "PUBLISH other 2", "PUBLISH c 3")
    subscriber.send("GET", "k")
    entry.resume()
    group.clock.shift(3)
    assert received(subscriber) == [
        [b"smessage", b"c", b"1"],
        [b"pmessage", b"__key*", b"__keyevent@0__:set", b"k"],
        [b"message", b"c", b"3"],
        b"v",
    ]


@pytest.mark.parametrize("gap", ["too many messages", "another primary"])
def test_a_subscriber_with_a_gap_gets_its_replies_and_is_closed(group, gap):
    former, (successor, entry) = group.primary, group.replicas
    subscriber = connect(entry, "HELLO 3", "SUBSCRIBE c")
    entry.pause()
    hand_over(group, successor)
    successor.client().publish("c", bytes(KEPT_MAX_BYTES if gap == "too many messages" else 1))
    if gap == "another primary":
        group.clock.shift(0.2)
        hand_over(group, former)
    for request in (("INCR", "n"), ("INCR", "n"), ("BLPOP", "jobs", 0)):
        subscriber.send(*request)
    entry.resume()
    group.clock.shift(3)
    assert received(subscriber) == [1, 2, None]
    assert group.client().rpush("jobs", "j") == group.client().llen("jobs") == 1


def test_a_subscriber_that_has_lost_its_channel_meanwhile_gets_no_message(group):
    successor, entry = group.replicas
    connect(entry, "ACL SETUSER app on >pw &c +@all")
    subscriber = connect(entry, "AUTH app pw", "SUBSCRIBE c")
    group.cut_link(entry, successor)
    hand_over(group, successor)
    connect(successor, "ACL SETUSER app resetchannels", "PUBLISH c secret")
    group.heal()
    group.clock.shift(4)
    assert received(subscriber) == [None]


def test_clients_that_reach_no_primary_lose_their_cache_at_once_and_are_closed_later(group):
    successor, entry = group.replicas
    clients = [connect(entry, "SUBSCRIBE c"), connect(entry, "HELLO 3", "CLIENT TRACKING ON", "GET k")]
    group.cut_link(entry, successor)
    hand_over(group, successor)
    assert [received(each) for each in clients] == [[], [EVERYTHING]]
    group.clock.shift(11)
    assert [received(each) for each in clients] == [[None], [None]]
    assert not member_of(entry).forwarder.suspensions.clients


def test_a_crash_still_closes_subscribers_and_tracking_clients(group):
    entry = group.replicas[0]
    clients = [connect(entry, "SUBSCRIBE c"), connect(entry, "HELLO 3", "CLIENT TRACKING ON")]
    group.primary.kill()
    group.wait_for_failover()
    assert [received(each) for each in clients] == [[None], [None]]


def test_the_stop_of_a_primary_keeps_the_subscribers_of_the_other_members(group):
    former = group.primary
    subscribers = [connect(node, "SUBSCRIBE c") for node in group.replicas]
    assert connect(former).call("SHUTDOWN") is None
    group.wait_for_failover()
    group.client().publish("c", 1)
    assert [received(each) for each in subscribers] == [messages(b"c", [1])] * 2


@pytest.mark.parametrize("options", ["", "OPTIN", "OPTOUT NOLOOP", "BCAST PREFIX k PREFIX other"])
def test_tracking_continues_with_its_options_and_an_empty_cache(group, options):
    caching = ["CLIENT CACHING YES"] if options == "OPTIN" else []
    clients = [connect(node, "HELLO 3", f"CLIENT TRACKING ON {options}", *caching) for node in group.nodes]
    before = clients[0].call("CLIENT", "TRACKINGINFO")
    hand_over(group, group.replicas[0])
    group.wait_until_ok()
    for client in clients:
        assert received(client) == [EVERYTHING] * (2 if "BCAST" in options else 1)
        assert client.call("CLIENT", "TRACKINGINFO") == before
        assert client.call("GET", "k").is_null
    group.client().set("k", 1)
    assert [received(each) for each in clients] == [[[b"invalidate", [b"k"]]]] * 3


def test_a_redirect_target_that_arrives_late_misses_no_invalidation(group):
    successor, entry = group.replicas
    target = connect(entry)
    target_id = target.call("CLIENT", "ID").plain()
    target.call("SUBSCRIBE", "__redis__:invalidate")
    cache = connect(group.primary, f"CLIENT TRACKING ON REDIRECT {target_id}")
    everything = [b"message", b"__redis__:invalidate", None]
    group.cut_link(entry, successor)
    hand_over(group, successor)
    assert received(target) == [everything]
    cache.call("GET", "k")
    successor.client().set("k", 1)
    group.heal()
    group.clock.shift(4)
    assert received(target) == [everything]
    cache.call("GET", "k")
    successor.client().set("k", 2)
    assert received(target) == [[b"message", b"__redis__:invalidate", [b"k"]]]


def test_the_replay_to_all_subscribers_together_is_bounded():
    recent = RecentMessages()
    recent.add(b"c", bytes(1 << 20), False)
    served = [recent.for_subscriptions([b"c"], [], []) is not None for _ in range(200)]
    assert served.index(False) == sum(served) == (REPLAYED_MAX_BYTES >> 20) - 1


@pytest.mark.parametrize(
    ("command", "reply"), [("BRPOP jobs 3", None), ("XREAD BLOCK 3000 STREAMS s $", None), ("WAIT 9 3000", 2)]
)
def test_a_blocked_command_keeps_its_deadline_through_handovers(group, command, reply):
    clients = [connect(node) for node in group.nodes]
    began_s = group.clock.time()
    for client in clients:
        client.send(*command.split())
        client.send("ECHO", "next")
    for _ in range(2):
        group.clock.shift(1)
        hand_over(group, group.replicas[0])
    group.clock.shift(began_s + 2.9 - group.clock.time())
    assert [received(each) for each in clients] == [[]] * 3
    group.clock.shift(0.3)
    assert [received(each) for each in clients] == [[reply, b"next"]] * 3


def test_a_moved_command_with_a_timeout_is_still_served(group):
    clients = [connect(node) for node in group.nodes]
    for client in clients:
        client.send("BRPOP", "jobs", 30)
    hand_over(group, group.replicas[0])
    group.client().rpush("jobs", "j", "j", "j")
    assert [each.read().plain() for each in clients] == [[b"jobs", b"j"]] * 3
