"""Gossamer's Sentinel over a shard with `durability quorum`."""

import pytest

from support.servers import wait_until
from support.systems.quorum import Servers, await_group, restart
from support.systems.sentinels import NAME, SentinelProcess

pytestmark = pytest.mark.timing


def test_a_replica_outside_the_group_is_not_promoted_whatever_its_priority():
    with Servers() as servers:
        primary, *members = servers.group()
        outsider = servers.start(["--replica-priority", "1"], primary)
        outsider.wait_for_info(master_link_status="up")
        assert primary.value("SET", "key", "value") == b"OK"
        lines = [
            f"sentinel monitor {NAME} 127.0.0.1 {primary.port} 1",
            f"sentinel down-after-milliseconds {NAME} 3000",
        ]
        sentinel = servers.enter_context(SentinelProcess("gossamer", lines))
        sentinel.start()

        def knows_all_replicas():
            return sum(bool(each["runid"]) for each in sentinel.states("SENTINEL", "REPLICAS", NAME)) == 3

        wait_until(knows_all_replicas)
        primary.crash()
        wait_until(lambda: sentinel.primary_port() != primary.port)
        promoted = {member.port: member for member in members}[sentinel.primary_port()]
        restart(primary, promoted)
        await_group(promoted)
        assert promoted.value("GET", "key") == b"value"


@pytest.mark.parametrize("kind", ["gossamer", pytest.param("redis-server", marks=pytest.mark.peers)])
@pytest.mark.parametrize("survivors", [3, 2])
def test_a_quorum_whose_members_are_all_primaries_recovers_unaided(kind, survivors):
    with Servers() as servers:
        members = servers.group()
        assert members[0].value("SET", "key", "value") == b"OK"
        lines = [
            f"sentinel monitor {NAME} 127.0.0.1 {members[0].port} 1",
            f"sentinel down-after-milliseconds {NAME} 2000",
            f"sentinel failover-timeout {NAME} 2000",
        ]
        sentinel = servers.enter_context(SentinelProcess(kind, lines))
        sentinel.start()
        wait_until(
            lambda: sum(bool(each["runid"]) for each in sentinel.states("SENTINEL", "REPLICAS", NAME)) == 2
        )

        def fails_ping(member):
            with member.client() as client:
                client.call("CLIENT", "SETNAME", "sentinel-00000000-cmd")
                return client.call("PING").is_error

        def serves(member):
            return b"quorum_state:serving" in member.call("INFO").value

        with sentinel.standing_still():
            while len(members) > survivors:
                members.pop().crash()
            for member in members[1:]:
                assert member.value("REPLICAOF", "NO", "ONE") == b"OK"
            wait_until(lambda: all(map(fails_ping, members)))
        sentinel.crash()  # Redis's would do nothing for 30 s after that pause
        sentinel.start()
        wait_until(lambda: any(map(serves, members)))
        [primary] = filter(serves, members)
        assert primary.call("GET", "key").value == b"value"


def test_only_a_sentinel_that_names_another_member_gets_pong_from_a_stalled_primary():
    with Servers() as servers:
        primary, *others = servers.group()
        for member in others:
            member.crash()
        sentinel = servers.enter_context(primary.client())
        sentinel.call("CLIENT", "SETNAME", "sentinel-00000000-cmd")
        wait_until(lambda: sentinel.call("PING").is_error)
        for port, is_error in (
            (others[0].port, False),
            (primary.port, True),
            (1, True),
            (others[1].port, False),
        ):
            sentinel.call(
                "PUBLISH", "__sentinel__:hello", f"127.0.0.1,26379,{'a' * 40},1,{NAME},127.0.0.1,{port},1"
            )
            assert sentinel.call("PING").is_error == is_error
        sentinel.call("PUBLISH", "__sentinel__:hello", "no hello")
        assert sentinel.call("PING").is_error


def test_a_stalled_primary_that_a_sentinel_promotes_again_answers_its_ping_for_a_while():
    with Servers() as servers:
        primary, *others = servers.group()
        for member in others:
            member.crash()
        sentinel = servers.enter_context(primary.client())
        sentinel.call("CLIENT", "SETNAME", "sentinel-00000000-cmd")
        wait_until(lambda: sentinel.call("PING").is_error)
        promotion, ping = sentinel.pipeline([["SLAVEOF", "NO", "ONE"], ["PING"]])
        assert not promotion.is_error and not ping.is_error
        wait_until(lambda: sentinel.call("PING").is_error)
