"""The pods of the topology `group` on real processes."""

import shutil

import pytest

from support.servers import wait_until
from support.systems.pods import ALL_SERVERS, SENTINELS, SERVERS

pytestmark = pytest.mark.long


def start_group(pods):
    pods.topology = "group"
    pods.configure(sentinels=0)
    pods.start(*SERVERS)
    pods.wait_ready()


def assert_all_have(pods, acknowledged):
    assert len(acknowledged) > 10
    for ip in pods.processes:
        assert set(acknowledged) <= set(pods.call(ip, "SMEMBERS", "numbers"))


def test_a_group_keeps_every_write_through_a_new_password_restarts_a_lost_volume_and_scaling(pods):
    def has_members(count):
        info = pods.info(SERVERS[0])
        return f"quorum_member{count - 1}" in info and f"quorum_member{count}" not in info

    start_group(pods)
    with pods.writing() as acknowledged:
        pods.write("secret/REDISCLI_AUTH", "second")
        pods.password = "second"
        wait_until(lambda: all("another password" in pods.log(ip) for ip in SERVERS), 120, "the rotation")

        first = pods.primary()
        pods.stop(first)
        shutil.rmtree(pods.directory / f"data-{first}")
        pods.start(first)
        pods.wait_ready()

        pods.configure(servers=5, sentinels=0)
        pods.start(*ALL_SERVERS[3:])
        pods.wait_ready()
        wait_until(lambda: has_members(5), 60, "the addition")

        pods.stop(*ALL_SERVERS[3:])
        pods.configure(servers=3, sentinels=0)
        wait_until(lambda: has_members(3), 60, "the removal")

        pods.stop(*SERVERS)
        pods.start(*SERVERS)
        pods.wait_ready()
    assert_all_have(pods, acknowledged)


@pytest.mark.timing
def test_a_member_is_ready_only_with_a_majority(pods):
    start_group(pods)
    primary = pods.primary()
    followers = [ip for ip in SERVERS if ip != primary]
    for alone in (primary, followers[0]):
        with pods.frozen(*(ip for ip in SERVERS if ip != alone)):
            wait_until(lambda alone=alone: not pods.is_ready(alone), 60, "the end of readiness")
        pods.wait_ready()


@pytest.mark.sample(1)
@pytest.mark.parametrize("durability", ["async", "quorum"])
def test_a_sentinel_release_becomes_a_group_and_cannot_go_back(pods, durability):
    for ip in SERVERS:
        with (pods.directory / f"config-{ip}/server.conf").open("a") as file:
            file.write(f"\ndurability {durability}")
    pods.start(*SERVERS, *SENTINELS)
    pods.wait_ready()
    with pods.writing() as acknowledged:
        for _ in range(2):  # a hook that is run again
            assert pods.spawn("convert --listen-as-sentinel", "convert").wait(300) == 0
        for ip in SERVERS:
            assert pods.call(ip, "CONFIG", "GET", "group-sentinel-port")[1] == b"%d" % pods.sentinel_port
        pods.topology = "group"
        pods.configure(sentinels=0)
        pods.stop(*SENTINELS)
        for ip in reversed(SERVERS):
            pods.replace(ip)
            pods.wait_ready()
    assert_all_have(pods, acknowledged)
    wait_until(lambda: pods.info(pods.primary())["quorum_members_online"] == "3", 60, "all members")

    pods.topology = "sentinel"
    pods.replace(SERVERS[2])
    assert pods.processes[SERVERS[2]].wait(60) == 1
    assert "holds a group member" in pods.log(SERVERS[2])


def test_the_users_follow_the_chart_through_restarts_and_a_bad_rule_removes_nobody(pods):
    start_group(pods)
    pods.write("secret/USER_shop", "one")
    pods.write("secret/USER_gone", "two")
    pods.configure(sentinels=0, users={"shop": "+ping", "gone": "+ping"})
    files = [pods.directory / f"data-{ip}/.group-users" for ip in SERVERS]
    wait_until(lambda: all(each.exists() and "gone" in each.read_text() for each in files), 60, "the users")
    pods.stop(*SERVERS)
    pods.configure(sentinels=0, users={"shop": "+pingg"})
    pods.start(*SERVERS)
    pods.wait_ready()
    wait_until(lambda: not any(pods.accepts(ip, "two", "gone") for ip in SERVERS), 60, "the removal")
    assert all(pods.accepts(ip, "one", "shop") for ip in SERVERS)
