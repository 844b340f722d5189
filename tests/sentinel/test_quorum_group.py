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
