"""The users that `gossamer acl` of an earlier release printed do their jobs, and cause no alert."""

from pathlib import Path

import pytest

from sim.tools.kit import KitWorld
from sim.tools.systems import Cluster, Replicated, keys_in

pytestmark = pytest.mark.slow

USERS = Path(__file__).parents[2] / "data/released/acl-users/0.6.0.txt"
RUNS = 4  # enough for an alert, even with one denial in each


def create_users(servers):
    for server in servers:
        for line in USERS.read_text().splitlines():
            server.value(*line.split())


def findings(world, system):
    document = world.run(f"doctor {system} --json").json()
    return {each["kind"] for each in document["findings"]}


@pytest.mark.parametrize(
    ("line", "check", "expected"),
    [
        ("keys delete {target} * --yes --user gossamer-keys-delete", "EXISTS", 0),
        (
            "keys expire {target} * --in 1h --yes --user gossamer-keys-expire",
            "TTL",
            pytest.approx(3600, abs=10),
        ),
        ("restore {source} {target} --scan --replace --user gossamer-restore", "GET", b"restored"),
    ],
)
def test_a_user_without_wait_is_denied_nothing(line, check, expected):
    with KitWorld() as world:
        source, target = Replicated(world, 0), Replicated(world, 1, "t")
        primary, replica = target.servers
        create_users([*source.servers, *target.servers])
        source.call("SET", "key", "restored")
        for _ in range(RUNS):
            primary.value("SET", "key", "old")
            world.succeed(f"{line.format(source=source, target=primary)} --pass password")
            assert replica.value(check, "key") == expected
        assert "denied-commands" not in findings(world, primary)
        assert primary.value("ACL", "LOG") == []


def test_wait_is_tried_once_if_the_server_does_not_tell_the_rights():
    with KitWorld() as world:
        primary, replica = Replicated(world, 1).servers
        primary.call_each([["SET", "key", 1], ["ACL", "SETUSER", "default", "-wait"]])
        world.succeed(f"keys delete {primary} * --yes")
        assert replica.value("DBSIZE") == 0
        assert [entry[:2] for entry in primary.value("ACL", "LOG")] == [[b"count", 1]]


def test_only_the_cluster_tool_itself_warns_that_it_may_not_save():
    with KitWorld() as world:
        cluster = Cluster(world)
        create_users(cluster.servers)
        source, target = (shard[0] for shard in cluster.shards[:2])
        target.value("CONFIG", "SET", "appendonly", "no", "save", "3600 1")
        source.call_each([["SET", *keys_in([slot]), 1] for slot in range(RUNS)])
        first, second = (each.value("CLUSTER", "MYID").decode() for each in (source, target))
        line = f"cluster reshard {cluster} --from {first} --to {second} --slots 1 --yes"
        for _ in range(RUNS):
            assert "NOPERM" in world.succeed(f"{line} --user gossamer-cluster-reshard --pass password").text
        assert target.value("DBSIZE") == RUNS
        assert "denied-commands" not in findings(world, cluster)

        target.value("ACL", "SETUSER", "default", "-bgsave")
        target.call_each([["BGSAVE"]] * RUNS)
        assert "denied-commands" in findings(world, cluster)
